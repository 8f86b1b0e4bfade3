//! The actions that cause, forbid and disturb the controller's moves.

use trialog_base::config::broker_key;
use trialog_extension::balance::Move;
use trialog_metadata::Resource;
use trialog_sim_base::clock::{EPOCH_MS, MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::text::plain;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_machine::{machine_of, node_id};
use trialog_sim_model::moves::{FOLLOWER, LEADER};

use crate::actions::{Action, FAULT_MAX};
use crate::setup::BALANCE;
use crate::world::World;

/// It extends [`crate::actions::TABLE`].
pub const TABLE: &[(Action, usize, u64)] = &[
    (|world, _| world.kill_or_revive(), 3, 1),
    (World::disturb_move, 8, 1),
    (World::crash_third, 2, 2),
    (World::restart_all, 1, 3),
    (World::pause_healing, 3, 2),
    (World::set_throttle, 3, 1),
    (World::change_balance, 1, 3),
];

impl World {
    /// A broker that returns after its replacement is a new one.
    fn kill_or_revive(&mut self) -> Option<()> {
        self.recover()?;
        if let Some(dead) = self.draws.choose(self.lasting.dead.iter().copied())
            && !self.draws.one_in(4)
        {
            if self.draws.one_in(2) {
                self.await_replacements()?;
            }
            self.revive(dead);
            return Some(());
        }
        let replicas = self.state()?.replicas.clone();
        let victim = machine_of(self.draws.pick(&replicas))?;
        self.kill(victim)
    }

    fn disturb_move(&mut self, node: MachineId) -> Option<()> {
        if self.running_move().is_none() {
            self.kill_or_revive()?;
        }
        let step = self.run_to(self.time_to_heal(), World::running_move)?;
        let (source, target) = (machine_of(step.removed()?)?, machine_of(step.added()?)?);
        self.partition = step.index;
        let disturbance = self.draws.below(10);
        // Beside a dead source, a dead target is usually an outage, in which no move is cancelled.
        let is_first_death = self.lasting.dead.is_empty();
        if disturbance < 2 || (disturbance == 2 && is_first_death) {
            self.kill(target)?;
            return self.await_replacements();
        }
        // The logs are so short that most moves would end first.
        let duration = self.draws.pick(&[MILLISECOND, SECOND, FAULT_MAX]);
        let leader = self.leader().filter(|leader| *leader != target)?;
        self.block(leader, target, duration);
        self.produce();
        match disturbance {
            2 => self.revive(source),
            3 => self.fail_controller()?,
            4..=6 => self.fill_disk(target)?,
            7 => self.override_move(node)?,
            _ => self.reorder_waiting()?,
        }
        self.run_for(duration.max(SECOND / 2));
        Some(())
    }

    fn running_move(&self) -> Option<Move> {
        Some(self.env.host.balance.running.last()?.step.clone())
    }

    fn fail_controller(&mut self) -> Option<()> {
        let controller = self.env.active_controller()?.0;
        if controller < self.env.brokers && self.draws.one_in(3) {
            return self.kill(controller);
        }
        let kind = self
            .draws
            .pick(&[Fault::PowerCut, Fault::ProcessCrash, Fault::Isolation]);
        self.fault(kind, controller)
    }

    fn fill_disk(&mut self, broker: MachineId) -> Option<()> {
        if self.draws.one_in(2) {
            return self.fault(Fault::DiskFull, broker);
        }
        self.lasting.nearly_full.insert(broker);
        self.report_free_space(broker, 5);
        if self.draws.one_in(2) {
            self.run_until(FAULT_MAX, |world| {
                (world.env.host.balance.short_of_space).contains(&node_id(broker))
            })?;
            self.kill(broker)?;
        }
        Some(())
    }

    fn override_move(&mut self, node: MachineId) -> Option<()> {
        match self.draws.below(3) {
            0 => self.reassign(None),
            1 => self.move_replicas(node),
            _ => self.set_throttle(node),
        }
    }

    /// An operator changes the partitions whose planned moves have not started.
    fn reorder_waiting(&mut self) -> Option<()> {
        for index in 0..self.setup.partitions {
            self.partition = index;
            let state = self.state()?;
            if state.adding_replicas.is_empty() {
                let reversed = state.replicas.iter().rev().filter_map(|id| machine_of(*id));
                let target = Vec::from_iter(reversed);
                self.reassign(Some(target))?;
            }
        }
        Some(())
    }

    /// A third of the brokers are down for longer than the delay, and return one by one.
    fn crash_third(&mut self, first: MachineId) -> Option<()> {
        let (brokers, duration) = (self.env.brokers, self.time_to_heal());
        for broker in first..first + brokers.div_ceil(3) {
            let lateness = self.draws.below(FAULT_MAX);
            self.inject(Fault::ProcessCrash, broker % brokers, duration + lateness);
        }
        self.run_for(duration);
        Some(())
    }

    /// A rolling restart moves nothing, if no move was due and each node returns within the delay.
    fn restart_all(&mut self, _: MachineId) -> Option<()> {
        self.recover()?;
        let mut must_stay = self.stays_settled().is_some();
        let before = self.assignments()?;
        // Clocks drift by less than a thousandth.
        let delay = self.balance_delay() - self.balance_delay() / 1000;
        for node in 0..self.env.machines.len() {
            let stopped_at = self.env.now;
            let downtime = self.draws.millis(1, 1200);
            self.inject(Fault::CleanRestart, node, downtime);
            self.recover()?;
            must_stay &= self.env.now - stopped_at < delay;
            let after = self.assignments()?;
            if must_stay && after != before {
                let message = format!(
                    "a rolling restart has changed the replicas from {} to {}",
                    plain(&before),
                    plain(&after)
                );
                self.env
                    .host
                    .model
                    .violate_of(Subject::World, Invariant::SelfHealing, message);
                return None;
            }
        }
        Some(())
    }

    /// A move falls due in a pause, which a jump of the controller's clock may end or extend.
    fn pause_healing(&mut self, _: MachineId) -> Option<()> {
        self.recover()?;
        let end = self.env.now + self.time_to_heal();
        let until = (EPOCH_MS + (end / MILLISECOND) as i64).to_string();
        let name = broker_key::TRIALOG_BALANCE_PAUSE_UNTIL.name;
        self.configure(Resource::all_brokers(), name, Some(&until))?;
        self.kill_or_revive()?;
        if self.draws.one_in(3) {
            let controller = self.env.active_controller()?.0;
            let off_ms = self.draws.around_zero(3000);
            self.env.machines[controller].clock.set(off_ms);
        }
        Some(())
    }

    /// An operator sets or deletes a rate or a list of replicas, perhaps over the controller's.
    fn set_throttle(&mut self, node: MachineId) -> Option<()> {
        // The controller throttles only followers.
        let side = self.draws.pick(&[LEADER, FOLLOWER, FOLLOWER, FOLLOWER]);
        let id = node_id(node % self.env.brokers);
        let (topic, entry) = (
            Resource::topic(self.topic.clone()),
            format!("{}:{id}", self.partition),
        );
        let (resource, property, value) = match self.draws.below(6) {
            0 => (topic, "replicas", "*"),
            1 => (topic, "replicas", entry.as_str()),
            2 => (Resource::all_brokers(), "rate", "20000"),
            // The mark of the `cluster` commands.
            3 => (Resource::broker(id), "rate", "020000"),
            _ => (Resource::broker(id), "rate", "20000"),
        };
        let value = (!self.draws.one_in(4)).then_some(value);
        self.configure(
            resource,
            &format!("{side}.replication.throttled.{property}"),
            value,
        )
    }

    fn change_balance(&mut self, _: MachineId) -> Option<()> {
        let value = if self.draws.one_in(4) {
            ""
        } else {
            self.draws.pick(BALANCE)
        };
        self.configure(
            Resource::all_brokers(),
            broker_key::TRIALOG_BALANCE.name,
            Some(value),
        )
    }
}
