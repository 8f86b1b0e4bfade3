//! The actions in which changes of a partition overtake a broker: it still waits for a response of
//! the previous leader epoch, or it applies several states at once.

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::damage::{Cell, How, Kind, Snapshot};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::repair;
use trialog_sim_env::newest;
use trialog_sim_model::traffic::Call;
use trialog_wire::wire::{ApiKey, BrokerHeartbeatRequest};

use crate::actions::FAULT_MAX;
use crate::restarts::LATENESS;
use crate::world::World;

/// A broker's pending fetch of the metadata has returned by then. Its next one gets all later records.
const METADATA_WAIT: u64 = 600 * MILLISECOND;

impl World {
    /// The leader epoch changes while a follower's Fetch or ListOffsets is in flight.
    pub fn elect_during_request(&mut self, _: MachineId) -> Option<()> {
        let (leader, follower) = self.restore_isr()?;
        let api = (self.draws).pick(&[ApiKey::Fetch, ApiKey::ListOffsets, ApiKey::ListOffsets]);
        if api == ApiKey::ListOffsets {
            self.delete_past_follower(leader, follower)?;
        } else {
            self.produce();
        }
        // A follower requests the end of the leader's log, and then its start.
        if self.draws.one_in(2) {
            self.await_request(api)?;
            self.run_for(1);
        }
        let (sender, call) = self.await_request(api)?;
        self.delay(sender, &call, SECOND)?;
        let mut successors = self.followers();
        successors.retain(|successor| self.is_in_isr(*successor));
        let successor = self.draws.choose(successors)?;
        self.hand_over(successor)?;
        match self.draws.below(3) {
            0 => self.hand_over(leader)?,
            1 => self.lose_response(sender, &call, 0),
            _ => {}
        }
        self.recover()
    }

    /// A broker receives no metadata while its partition changes two or three times.
    pub fn skip_states(&mut self, _: MachineId) -> Option<()> {
        self.restore_isr()?;
        let (broker, call) = self.await_request(ApiKey::BrokerHeartbeat)?;
        self.delay_metadata(broker, &call, 2 * METADATA_WAIT);
        self.run_for(METADATA_WAIT);
        for _ in 0..self.draws.between(2, 3) {
            let other = self.draws.index(self.env.brokers);
            match self.draws.below(4) {
                0 => self.move_replicas(other)?,
                1 if other != broker => self.inject(Fault::ProcessCrash, other, MILLISECOND),
                _ => self.elect_follower(other)?,
            }
            self.run_for(SECOND / 10);
            self.produce();
        }
        self.run_for(METADATA_WAIT);
        Some(())
    }

    /// All nodes crash. While the first broker waits to be unfenced, a second one registers as
    /// unclean. The first applies that together with its own election, and the others are late.
    pub fn skip_state_before_election(&mut self, _: MachineId) -> Option<()> {
        (!self.setup.heals).then_some(())?;
        let (first, second) = self.prepare_damage()?;
        self.protected_logs(second)?;
        let previous = self.min_isr(newest(&self.env.machines)?);
        // The election then clears the ELR, so only the skipped state names the witnesses.
        self.set_min_isr(1)?;
        self.commit_batch()?;
        self.crash_all(Fault::ProcessCrash, |_, node| match node {
            _ if node == first => LATENESS,
            _ if node == second => LATENESS + METADATA_WAIT + SECOND / 4,
            _ => 2 * LATENESS,
        });
        let cell = Cell {
            kind: Kind::Incarnations,
            how: How::Missing,
        };
        self.damage_disk(second, cell, &Snapshot::default(), |_| true);
        if let Some(call) = self.await_unfencing_request(first) {
            let controller = self.env.active_controller()?.0;
            self.block(first, controller, 2 * METADATA_WAIT);
            self.delay_metadata(first, &call, 2 * METADATA_WAIT + SECOND / 4);
            self.run_for(FAULT_MAX);
        }
        self.recover()?;
        self.set_min_isr(previous as u64)
    }

    /// Moves the leader's log start beyond the end of a follower, which may then fetch again.
    fn delete_past_follower(&mut self, leader: MachineId, follower: MachineId) -> Option<()> {
        self.shrink_isr(leader, follower)?;
        // The response to its pending fetch still brings the follower one batch.
        self.commit_batch()?;
        self.delete_records(self.replica(leader)?.high_watermark().0)?;
        self.run_for(20 * MILLISECOND);
        repair(&mut self.env, false);
        Some(())
    }

    fn await_unfencing_request(&mut self, broker: MachineId) -> Option<Call> {
        self.run_to(LATENESS + FAULT_MAX, |world| {
            let (_, call) = world.env.host.sent.iter().find(|(sender, call)| {
                let heartbeat = || call.decode::<BrokerHeartbeatRequest>();
                *sender == broker && heartbeat().is_some_and(|request| !request.want_fence)
            })?;
            Some(call.clone())
        })
    }
}
