//! Actions of several steps, which lead to states that independent faults rarely reach.

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::middlebox::reject;
use trialog_sim_env::inject::network::block;
use trialog_sim_env::inject::repair;
use trialog_sim_machine::node_id;
use trialog_sim_trace::Direction;
use trialog_wire::wire::ApiKey;

use crate::actions::FAULT_MAX;
use crate::world::World;

impl World {
    /// A lagging follower is elected, and is replaced before the others have truncated (KIP-279).
    pub fn elect_twice(&mut self, _: MachineId) -> Option<()> {
        let (first, second) = self.restore_isr()?;
        self.block(first, second, SECOND / 2);
        for _ in 0..3 {
            self.produce();
            self.take_steps();
        }
        self.hand_over(second)?;
        for follower in self.followers() {
            self.block(second, follower, SECOND / 2);
        }
        self.produce();
        let third = self.draws.choose(self.followers())?;
        self.hand_over(third)
    }

    /// A follower that knows of commits beyond its log is elected uncleanly. It then loses and regains
    /// the lead while it has uncommitted records at those offsets.
    pub fn elect_lagging_follower(&mut self, _: MachineId) -> Option<()> {
        let mut configs = self.setup.topic_configs.iter();
        let is_unclean = configs.any(|(name, _)| name == "unclean.leader.election.enable");
        (is_unclean && self.setup.cluster.controllers == 1).then_some(())?;
        let (leader, follower) = self.restore_isr()?;
        self.shrink_isr(leader, follower)?;
        for _ in 0..4 {
            self.commit_batch()?;
        }
        let end = self.log(follower)?.end;
        repair(&mut self.env, false);
        self.run_until(FAULT_MAX, |world| {
            world.log(follower).is_some_and(|log| log.end > end)
        })?;
        for broker in (0..self.env.brokers).filter(|broker| *broker != follower) {
            self.inject(Fault::PowerCut, broker, 2 * FAULT_MAX);
        }
        self.run_until(2 * FAULT_MAX, |world| world.leads(follower))?;
        self.recover()?;
        let successor = self.draws.choose(self.followers())?;
        for other in self.followers() {
            self.block(follower, other, SECOND / 4);
        }
        self.produce();
        self.run_for(20 * MILLISECOND);
        self.hand_over(successor)?;
        self.hand_over(follower)
    }

    /// A firewall makes the leader look dead, in a state that forbids an early fence.
    pub fn suspect_live_leader(&mut self, _: MachineId) -> Option<()> {
        let (leader, follower) = self.restore_isr()?;
        match self.draws.below(4) {
            0 => self.shrink_isr(leader, follower)?,
            1 => self.inject(Fault::PowerCut, follower, SECOND),
            2 => {
                self.inject(Fault::ProcessCrash, leader, MILLISECOND);
                reject(&mut self.env, leader, Direction::Incoming, FAULT_MAX);
                self.run_for(SECOND);
            }
            _ => {
                let direction = self.draws.pick(&[Direction::Incoming, Direction::Both]);
                reject(&mut self.env, leader, direction, SECOND / 4);
                self.run_for(SECOND);
            }
        }
        self.produce();
        reject(&mut self.env, leader, Direction::Both, SECOND / 2);
        self.run_for(SECOND / 2);
        Some(())
    }

    /// A follower's abandoned fetch arrives after its log start has moved, and while it is fenced.
    pub fn delay_last_fetch(&mut self, _: MachineId) -> Option<()> {
        self.restore_isr()?;
        self.produce();
        let (sender, call) = self.await_request(ApiKey::Fetch)?;
        self.delay(sender, &call, FAULT_MAX)?;
        self.lose_response(sender, &call, 0);
        self.block(sender, self.env.active_controller()?.0, FAULT_MAX);
        self.delete_records(self.replica(self.leader()?)?.high_watermark().0)?;
        self.run_for(FAULT_MAX);
        self.recover()
    }

    /// A follower rejoins the ISR. The request or its response is late, and the cluster changes.
    pub fn disturb_expansion(&mut self, _: MachineId) -> Option<()> {
        let (leader, follower) = self.restore_isr()?;
        self.shrink_isr(leader, follower)?;
        repair(&mut self.env, false);
        let (sender, call) = self.await_request(ApiKey::AlterPartition)?;
        if self.draws.one_in(2) {
            self.delay(sender, &call, SECOND)?;
        } else {
            self.delay_metadata(sender, &call, SECOND);
            self.lose_response(sender, &call, SECOND / 4);
            self.run_for(20 * MILLISECOND);
        }
        match self.draws.below(4) {
            0 => self.inject(Fault::ProcessCrash, follower, MILLISECOND),
            1 => self.fault(Fault::CleanRestart, follower)?,
            2 => self.block(leader, follower, SECOND),
            _ => self.elect(
                self.followers()
                    .into_iter()
                    .find(|other| *other != follower)?,
            )?,
        }
        self.produce();
        self.run_for(SECOND);
        Some(())
    }

    /// A leader is away while its successor deletes the records up to its end. Then it leads again.
    pub fn delete_past_old_leader(&mut self, _: MachineId) -> Option<()> {
        let (old, new) = self.restore_isr()?;
        if self.draws.one_in(2) {
            self.inject(Fault::Isolation, old, FAULT_MAX);
            self.produce();
        } else {
            self.commit_batch();
        }
        self.take_steps();
        let end = self.log(old)?.end;
        self.inject(Fault::ProcessCrash, old, FAULT_MAX);
        self.hand_over(new)?;
        self.await_removal(old)?;
        while self.log(self.leader()?)?.end < end {
            self.commit_batch()?;
        }
        self.run_for(20 * MILLISECOND);
        self.delete_records(end.0)?;
        self.recover()?;
        self.hand_over(old)?;
        self.retry()
    }

    /// `min.insync.replicas` falls while the ISR is below it, perhaps after the leader was deposed.
    pub fn lower_min_isr(&mut self, _: MachineId) -> Option<()> {
        let (leader, follower) = self.restore_isr()?;
        self.set_min_isr(3)?;
        self.shrink_isr(leader, follower)?;
        if self.draws.one_in(2) {
            self.run_for(50 * MILLISECOND);
            for broker in (0..self.env.brokers).filter(|broker| *broker != follower) {
                self.inject(Fault::Isolation, broker, FAULT_MAX);
            }
            self.run_until(FAULT_MAX, |world| world.leads(follower));
        }
        self.set_min_isr(2)?;
        self.run_for(SECOND / 10);
        self.recover()
    }

    /// A reassignment is cancelled when only an added replica is in sync.
    pub fn cancel_late(&mut self, _: MachineId) -> Option<()> {
        let (leader, follower) = self.restore_isr()?;
        let absent = (0..self.env.brokers).find(|other| ![leader, follower].contains(other))?;
        self.reassign(Some(vec![leader]))?;
        self.await_removal(follower)?;
        self.block(leader, absent, FAULT_MAX);
        self.block(follower, absent, FAULT_MAX);
        self.reassign(Some(vec![follower, absent, leader]))?;
        self.run_until(SECOND, |world| world.is_in_isr(follower))?;
        self.inject(Fault::CleanRestart, leader, SECOND);
        self.await_removal(leader)?;
        self.reassign(None)
    }

    /// Gets three replicas in sync, and usually ends all faults. Returns the leader and a follower.
    pub fn restore_isr(&mut self) -> Option<(MachineId, MachineId)> {
        let is_ready = |world: &World| {
            world.leader().is_some() && world.state().is_some_and(|state| state.isr.len() >= 3)
        };
        if !is_ready(self) || !self.draws.one_in(3) {
            repair(&mut self.env, false);
            if self.state()?.replicas.len() < 3 {
                self.reassign(Some(vec![0, 1, 2]))?;
            }
            self.run_until(FAULT_MAX, is_ready)?;
            self.commit_batch();
        }
        let mut followers = self.followers();
        followers.retain(|follower| self.is_in_isr(*follower));
        self.leader().zip(self.draws.choose(followers))
    }

    pub fn is_in_isr(&self, broker: MachineId) -> bool {
        self.state()
            .is_some_and(|state| state.isr.contains(&node_id(broker)))
    }

    pub fn block(&mut self, one: MachineId, other: MachineId, duration: u64) {
        block(&mut self.env, one, other, Direction::Both, duration);
    }

    pub fn hand_over(&mut self, successor: MachineId) -> Option<()> {
        self.elect(successor)?;
        self.run_until(SECOND, |world| world.leader() == Some(successor))
    }

    pub fn shrink_isr(&mut self, leader: MachineId, follower: MachineId) -> Option<()> {
        self.block(leader, follower, FAULT_MAX);
        self.produce();
        self.await_removal(follower)
    }

    pub fn await_removal(&mut self, broker: MachineId) -> Option<()> {
        self.run_until(FAULT_MAX, |world| !world.is_in_isr(broker))
    }
}
