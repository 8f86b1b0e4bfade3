//! Checks clean stops.
//!
//! A broker never abandons a controlled shutdown that is making progress. In a healthy cluster a stop leaves no write gap: the node
//! serves until every broker knows the new leaders, and the voters elect its successor without waiting for their fetch timeout.

use std::collections::BTreeMap;

use trialog_base::config::broker_key;
use trialog_core::mark::Mark;
use trialog_core::node::Node;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_env::{Actor, Hook, Signal};

use crate::world::host::{Env, Simulation};

/// A broker waits 5 s for progress, by a clock that may run 0.05% fast. In nanoseconds.
const STALL_TIMEOUT: u64 = 5 * SECOND - 3 * MILLISECOND;

/// The stops in progress.
#[derive(Clone, Debug, Default)]
pub struct Handovers {
    /// By machine and incarnation: how many ISRs its broker has yet to leave, and since when.
    progress: BTreeMap<(MachineId, u64), (usize, u64)>,
    /// The node that is stopping in a healthy cluster and still serves.
    graceful: Option<MachineId>,
    /// The same if it was the quorum leader and has no successor yet, with the number of fetch timeouts before its stop.
    resigning: Option<(MachineId, u64)>,
}

impl Actor<Simulation> for Handovers {
    fn hooks(&self) -> &'static [Hook] {
        &[Hook::Stepped]
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, _: &mut Signal<'_>) {
        self.check_handover(env, machine);
    }
}

impl Handovers {
    /// The node of `machine` is about to be stopped in a healthy cluster. Timeouts may still expire where the hardware is that slow.
    pub fn expect_handover(&mut self, env: &mut Env, machine: MachineId) {
        let work = env.work_bound();
        let leads = env
            .active_controller()
            .is_some_and(|(active, _)| active == machine);
        let is_fast = work < env.timeout(broker_key::CONTROLLER_QUORUM_FETCH_TIMEOUT_MS);
        // Without `controlled.shutdown.enable`, a broker keeps its partitions until it is fenced (Kafka's `BrokerServer.shutdown`).
        let hands_over = env.machines[machine].config().controlled_shutdown_enable();
        self.graceful = (hands_over && work < STALL_TIMEOUT).then_some(machine);
        self.resigning = (leads && is_fast).then(|| (machine, fetch_timeouts(env)));
    }

    /// The node of `machine` has made a step.
    fn check_handover(&mut self, env: &mut Env, machine: MachineId) {
        let problem = self.unannounced_resignation(env).or_else(|| {
            let is_stopping = env.is_cluster && env.machines[machine].stopping;
            is_stopping.then(|| {
                self.abandoned_shutdown(env, machine)
                    .or_else(|| self.write_gap(env, machine))
            })?
        });
        if let Some(message) = problem {
            env.host.checker.violate_of(
                Subject::Node(machine),
                Invariant::Progress.suspected(),
                message,
            );
        }
    }

    fn abandoned_shutdown(&mut self, env: &mut Env, machine: MachineId) -> Option<String> {
        let node = env.machines[machine]
            .node()
            .filter(|node| node.awaits_controlled_shutdown())?;
        let (id, key) = (
            i32::try_from(machine + 1).ok()?,
            (machine, env.machines[machine].incarnation),
        );
        if !node.is_ready() {
            let idle = env.now - self.progress.remove(&key)?.1;
            let ms = idle / MILLISECOND;
            return (idle < STALL_TIMEOUT).then(|| {
                format!(
                    "broker {id} gave up its controlled shutdown {ms} ms after the last progress"
                )
            });
        }
        if node.image().brokers.get(&id)?.in_controlled_shutdown {
            let partitions = node.image().topics.partitions_after(None);
            let remaining = partitions
                .filter(|(.., partition)| partition.isr.contains(&id))
                .count();
            let progress = self.progress.entry(key).or_insert((remaining, env.now));
            if remaining < progress.0 {
                *progress = (remaining, env.now);
            }
        }
        None
    }

    fn write_gap(&mut self, env: &mut Env, machine: MachineId) -> Option<String> {
        let stopped = &env.machines[machine];
        self.graceful
            .take_if(|graceful| *graceful == machine && !stopped.serves())?;
        let id = i32::try_from(machine + 1).ok()?;
        if stopped.node().is_some_and(Node::awaits_controlled_shutdown) {
            return Some(format!(
                "the controlled shutdown of broker {id} timed out in a healthy cluster"
            ));
        }
        (0..env.brokers).filter(|other| *other != machine).find_map(|other| {
            let topics = &env.machines[other].node()?.image().topics;
            let (topic, index, _) = topics.partitions_after(None).find(|(.., partition)| partition.isr.contains(&id) && partition.isr.len() > 1)?;
            Some(format!(
                "broker {id} stopped serving in a healthy cluster while broker {} still had it in the ISR of {}-{index}",
                other + 1,
                topics.by_id(topic)?.name
            ))
        })
    }

    fn unannounced_resignation(&mut self, env: &mut Env) -> Option<String> {
        let (stopped, before) = self.resigning?;
        env.active_controller()
            .filter(|(active, _)| *active != stopped)?;
        self.resigning = None;
        (fetch_timeouts(env) > before).then(|| {
            format!("node {} led the quorum and stopped cleanly, but its successor was elected only after a fetch timeout", stopped + 1)
        })
    }
}

fn fetch_timeouts(env: &Env) -> u64 {
    env.marks
        .get(&Mark::from(trialog_quorum::Mark::LeaderLost))
        .copied()
        .unwrap_or(0)
}
