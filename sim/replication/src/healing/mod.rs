//! The seeds with self-healing: brokers that die for good, and the actions around the moves.

mod actions;
mod goals;

use std::collections::BTreeSet;

use trialog_base::config::broker_key;
use trialog_base::io::Input;
use trialog_extension::balance::Reason;
use trialog_metadata::{Image, Resource};
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::newest;
use trialog_sim_machine::{machine_of, node_id};
use trialog_wire::ids::{NodeId, Uuid};

use crate::actions::FAULT_MAX;
use crate::world::World;
pub use actions::TABLE;

/// Longer than any run.
const FOR_GOOD: u64 = 30 * 24 * 3600 * SECOND;
const DEAD_MAX: usize = 2;

/// The faults that do not end by themselves.
#[derive(Debug, Default)]
pub struct LastingFaults {
    /// A recovery does not restart these brokers.
    pub dead: BTreeSet<MachineId>,
    /// These report little free space until the next recovery.
    nearly_full: BTreeSet<MachineId>,
}

impl World {
    pub fn is_dead(&self, id: i32) -> bool {
        machine_of(id).is_some_and(|machine| self.lasting.dead.contains(&machine))
    }

    /// A dead broker without which the partition's restarted leader stays read-only. That leader
    /// waits for a member of the ELR, and until enough replicas for a commit are present, or all but
    /// one. An incomplete replica does not count. The leader of a pair never waits for a replica that
    /// self-healing replaces.
    pub fn awaited_dead_broker(&self) -> Option<MachineId> {
        let state = self.state()?;
        let leader = self.replica(machine_of(state.leader.0)?)?;
        leader.is_read_only().then_some(())?;
        let is_dead = |broker: &MachineId| self.lasting.dead.contains(broker);
        let mut absent = self.followers();
        absent.retain(|broker| {
            is_dead(broker)
                || state.adding_replicas.contains(&node_id(*broker))
                || state.directory(NodeId(node_id(*broker))) == Some(Uuid::LOST)
                || self
                    .log(*broker)
                    .is_some_and(|log| log.log_start == log.end)
        });
        let min_isr = self.min_isr(newest(&self.env.machines)?);
        let is_replacing = self.env.host.balance.running.iter().any(|running| {
            let step = &running.step;
            step.reason == Reason::DeadBroker
                && step.index == self.partition
                && step.removed() != Some(state.leader.0)
        });
        let tolerated = 1 + usize::from(is_replacing);
        let is_replaced_pair = is_replacing && state.replicas.len() == 3;
        if !is_replaced_pair
            && !state.elr.is_empty()
            && state.elr.iter().all(|id| self.is_dead(*id))
        {
            return machine_of(state.elr[0]);
        }
        (absent.len() > tolerated && state.replicas.len() - absent.len() < min_isr).then_some(())?;
        absent.into_iter().find(is_dead)
    }

    /// Call while no process is paused.
    pub fn free_disks(&mut self) {
        for broker in std::mem::take(&mut self.lasting.nearly_full) {
            self.report_free_space(broker, 50);
        }
    }

    /// Stops a broker for good, unless the quorum needs it. It returns if it stays electable,
    /// because it might become the last complete replica.
    fn kill(&mut self, broker: MachineId) -> Option<()> {
        let (machines, dead) = (&self.env.machines, &self.lasting.dead);
        let is_voter = |machine: &MachineId| machines[*machine].roles().controller;
        let may_die = dead.len() < DEAD_MAX
            && !(is_voter(&broker) && dead.iter().any(is_voter))
            && machines[broker].serves()
            && newest(machines)?.is_active(node_id(broker));
        may_die.then_some(())?;
        let kind = self.draws.pick(&[Fault::PowerCut, Fault::ProcessCrash]);
        self.inject(kind, broker, FOR_GOOD);
        self.lasting.dead.insert(broker);
        let spared = self.run_until(self.time_to_heal(), |world| {
            world.can_spare(node_id(broker))
        });
        if spared.is_none() {
            self.revive(broker);
        }
        spared
    }

    pub fn revive(&mut self, broker: MachineId) {
        if !self.is_violated() && self.lasting.dead.remove(&broker) {
            self.env.start(broker);
        }
    }

    fn can_spare(&self, id: i32) -> bool {
        newest(&self.env.machines).is_some_and(|image| {
            !image.is_unfenced(id)
                && image.topics.partitions_after(None).all(|(.., state)| {
                    // A cancellation may leave only the original replicas.
                    let remains = |other: &i32| {
                        !state.adding_replicas.contains(other) && !self.is_dead(*other)
                    };
                    state.leader != NodeId::NONE
                        && state.replicas.iter().any(remains)
                        && !state.isr.contains(&id)
                        && !state.elr.contains(&id)
                })
        })
    }

    fn report_free_space(&mut self, broker: MachineId, percent: u64) {
        let machine = &self.env.machines[broker];
        if machine.runs() && machine.paused_until <= self.env.now && !self.is_violated() {
            let usage = Input::DiskUsage {
                dir: 0,
                total_bytes: 100 << 40,
                usable_bytes: percent << 40,
            };
            self.env.step_node(broker, usage);
        }
    }

    pub fn min_isr(&self, image: &Image) -> usize {
        let configs = image.config(&Resource::topic(self.topic.clone()));
        let value = configs.get("min.insync.replicas");
        value.and_then(|value| value.parse().ok()).unwrap_or(1)
    }

    fn balance_delay(&self) -> u64 {
        self.env.timeout(broker_key::TRIALOG_BALANCE_DELAY_MS)
    }

    /// How long actions wait for the first move after a crash. No check depends on it.
    fn time_to_heal(&self) -> u64 {
        FAULT_MAX + self.balance_delay() + 2 * SECOND
    }
}
