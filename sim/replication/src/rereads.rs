//! The action in which a broker becomes a leader between two reads of one fetch.
//!
//! The first read rejects that partition, and finds a batch of the other one too large for its
//! reservation. The follower must join the ISRs of both without a further write.

use trialog_sim_base::Invariant;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::network::block;
use trialog_sim_machine::{Held, Target, node_id};
use trialog_sim_trace::Direction;
use trialog_wire::ids::NodeId;

use crate::actions::FAULT_MAX;
use crate::world::{World, topic_partition};

impl World {
    /// A follower returns to a large batch, and learns of an election before the elected broker.
    pub fn elect_during_read(&mut self, _: MachineId) -> Option<()> {
        (self.setup.partitions == 2 && self.setup.cluster.controllers == 1).then_some(())?;
        let (leader, follower) = self.restore_isr()?;
        self.recover()?;
        self.leave_backlog_on_disk(leader, follower)?;
        self.env.start(follower);
        // All partitions of a new session are due again, so an earlier fetch must create it.
        self.await_fetch(follower, |_| true)?;
        block(
            &mut self.env,
            leader,
            follower,
            Direction::Outgoing,
            SECOND / 5,
        );
        self.await_position(leader, follower)?;
        // The leader reads the small batch by then, and may be about to read ahead.
        let lateness = self.draws.below(MILLISECOND / 10);
        self.run_for(lateness);
        self.env.machines[leader].held = Some(Held::briefly(Target {
            what: "read".to_owned(),
            root: None,
        }));
        self.partition = 1 - self.partition;
        if self.elect_unnoticed(leader).is_some() {
            self.check_first_response(leader, follower);
        }
        self.env.machines[leader].held = None;
        self.recover()
    }

    /// The broker learns of its election shortly before a held read ends.
    fn elect_unnoticed(&mut self, broker: MachineId) -> Option<()> {
        self.block(broker, self.env.active_controller()?.0, 3 * SECOND / 4);
        self.elect(broker)
    }

    /// A leader that reports its high watermark to a follower must have recorded that follower's
    /// position. Otherwise the session may omit the partition, and the follower stays out of the ISR.
    fn check_first_response(&mut self, leader: MachineId, follower: MachineId) -> Option<()> {
        let epoch = self.run_to(SECOND / 2, |world| {
            let replica = world.replica(follower)?;
            (replica.follows() == Some(NodeId(node_id(leader))))
                .then(|| replica.assignment().leader_epoch)
        })?;
        let known = self.replica(follower)?.high_watermark();
        self.run_until(2 * SECOND, |world| {
            (world.replica(follower)).is_some_and(|replica| replica.high_watermark() > known)
        })?;
        let replica = self.replica(leader)?;
        let position = replica.fetch_offset(NodeId(node_id(follower)));
        if replica.assignment().leader_epoch == epoch && position.is_none() {
            let (model, tp) = (&mut self.env.host.model, topic_partition(self.partition));
            let message = format!(
                "{}: its leader has served broker {} without recording its position",
                model.label(tp),
                node_id(follower)
            );
            model.violate_of(tp, Invariant::Progress.suspected(), message);
        }
        Some(())
    }

    /// The follower is down, and lacks a small and a large batch. The leader has neither in its
    /// cache, and follows in the other partition.
    fn leave_backlog_on_disk(&mut self, leader: MachineId, follower: MachineId) -> Option<()> {
        let third = (self.followers().into_iter()).find(|other| *other != follower)?;
        self.inject(Fault::ProcessCrash, follower, 10 * FAULT_MAX);
        self.await_removal(follower)?;
        self.commit_batch()?;
        self.commit_large_batch()?;
        self.inject(Fault::CleanRestart, leader, MILLISECOND);
        self.await_removal(leader)?;
        for successor in [third, leader] {
            self.partition = 1 - self.partition;
            self.run_until(FAULT_MAX, |world| world.is_in_isr(leader))?;
            self.hand_over(successor)?;
        }
        (!self.env.machines[follower].runs()).then_some(())
    }

    /// Runs until the leader has recorded a fetch of the follower.
    pub fn await_position(&mut self, leader: MachineId, follower: MachineId) -> Option<()> {
        self.run_to(SECOND / 5, |world| {
            let replica = world.replica(leader)?;
            replica.fetch_offset(NodeId(node_id(follower))).map(drop)
        })
    }
}
