//! `load-during-compaction`: the cleaner replaces segments between two reads of a coordinator's load.
//!
//! The load then replays outdated records, and misses some that came later. Kafka's group coordinator
//! failed on such a sequence (KAFKA-19862).
//!
//! The fault waits for a cleaning pass of the offsets log or the transaction log on the node that
//! would be the next coordinator, and stops the current one. A lone replica repeats the pass after
//! its restart. The next coordinator is slowed down until the pass has overtaken its load. The log of
//! the share coordinator is never compacted.

use trialog_base::io::DiskOp;
use trialog_coordinator::{Coordinator, Machine};
use trialog_core::node::Node;
use trialog_metadata::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use trialog_partition::Partition;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault::{CleanRestart, ProcessCrash, SlowWork};
use trialog_sim_base::net::MachineId;
use trialog_sim_base::text::Nanos;
use trialog_sim_env::Signal;
use trialog_sim_env::inject::inject_after;
use trialog_sim_machine::machine_of;
use trialog_sim_trace::Injection;
use trialog_wire::ids::{LogId, PartitionIndex};

use super::{Active, Done, Targeted};
use crate::plan::PlannedFault;
use crate::world::host::Env;

/// The fault gives up if no swap has fallen into a load this long after it has stopped the coordinator.
const TIMEOUT: u64 = 10 * SECOND;
/// The length of each period of slowness.
const SLOWNESS: u64 = 500 * MILLISECOND;

#[derive(Clone, Debug)]
enum Phase {
    AwaitingPass,
    Begun(Load),
}

/// The load that the fault has caused.
#[derive(Clone, Debug)]
struct Load {
    machine: MachineId,
    topic: &'static str,
    index: PartitionIndex,
    slow_until: u64,
    has_met_swap: bool,
    deadline: u64,
}

pub fn arm(env: &mut Env, fault: Active) {
    super::arm(env, fault, Phase::AwaitingPass);
}

impl Targeted for Phase {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        match self {
            Phase::AwaitingPass => {
                matches!(signal, Signal::DiskOperation { subject, .. } if subject.role == "cleaned")
                    .then_some(())?;
                *self = Phase::Begun(begin(env, fault, machine)?);
                None
            }
            Phase::Begun(load) if env.now > load.deadline => Some(Done),
            Phase::Begun(load) if load.machine == machine => load.observe(env, fault, signal),
            Phase::Begun(_) => None,
        }
    }

    fn has_begun(&self) -> bool {
        matches!(self, Phase::Begun(_))
    }
}

/// Stops the coordinator of a partition that `machine` is cleaning and would lead next.
fn begin(env: &mut Env, fault: &mut Active, machine: MachineId) -> Option<Load> {
    let replicas = env.machines[machine].node()?.partitions();
    let (topic, replica) = replicas.iter().find_map(|replica| {
        let mut topics = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].into_iter();
        let topic = topics.find(|topic| replica.topic.as_str() == *topic)?;
        (successor(replica) == Some(machine)
            && !cleaned_files(env, machine, replica.log).is_empty())
        .then_some((topic, replica))
    })?;
    let mut load = Load {
        machine,
        topic,
        index: replica.index,
        slow_until: 0,
        has_met_swap: false,
        deadline: env.now + TIMEOUT,
    };
    let leader = machine_of(replica.assignment().leader.0)?;
    env.emit_fault(machine, || Injection::Begin {
        fault: fault.name(),
    });
    // A crash keeps the pass from completing, and a controlled shutdown hands over at once.
    let kind = if leader == machine {
        ProcessCrash
    } else {
        load.slow_down(env, fault);
        CleanRestart
    };
    let stop = PlannedFault {
        duration: Some(Nanos(100 * MILLISECOND)),
        ..fault.step(kind, leader)
    };
    inject_after(env, 0, stop);
    Some(load)
}

impl Load {
    fn observe(&mut self, env: &mut Env, fault: &mut Active, signal: &Signal<'_>) -> Option<Done> {
        let node = env.machines[self.machine].node()?;
        if !self.is_under_way(node) {
            return self.has_met_swap.then_some(Done);
        }
        if let Signal::DiskRequest(DiskOp::Rename { from, .. }) = signal
            && !self.has_met_swap
            && let Some(topic_id) = node.image().topics.id(self.topic)
            && let Some(log) = node.store().find(topic_id, self.index)
            && cleaned_files(env, self.machine, log)
                .iter()
                .any(|name| name == from.as_str())
        {
            // The later segments of the pass are swapped meanwhile.
            self.deadline = env.now + fault.duration;
            self.has_met_swap = true;
            env.count(fault.name());
        }
        self.slow_down(env, fault);
        None
    }

    fn is_under_way(&self, node: &Node) -> bool {
        if self.topic == OFFSETS_TOPIC {
            is_loading(node.groups(), self.index)
        } else {
            is_loading(node.transaction_states(), self.index)
        }
    }

    fn slow_down(&mut self, env: &mut Env, fault: &mut Active) {
        if self.slow_until <= env.now {
            self.slow_until = env.now + SLOWNESS / 2;
            let slowness = PlannedFault {
                duration: Some(Nanos(SLOWNESS)),
                ..fault.step(SlowWork, self.machine)
            };
            inject_after(env, 0, slowness);
        }
    }
}

fn is_loading<M: Machine>(coordinator: &Coordinator<M>, index: PartitionIndex) -> bool {
    coordinator.partitions().any(|other| other == index) && !coordinator.is_serving(index)
}

/// The machine that leads the partition after its leader has restarted.
fn successor(replica: &Partition) -> Option<MachineId> {
    let state = replica.assignment();
    let mut others = state.replicas.iter().filter(|id| **id != state.leader);
    let next = others.find(|id| state.isr.contains(id));
    machine_of(next.unwrap_or(&state.leader).0)
}

/// The segments that a cleaning pass is writing for the log.
fn cleaned_files(env: &Env, machine: MachineId, log: LogId) -> Vec<String> {
    let host = &env.machines[machine];
    let view = host.node().and_then(|node| node.store().view(log));
    let names = view.and_then(|view| {
        let dir = format!("{}-{}", view.topic, view.partition);
        host.disk.list(view.dir, &[&dir])
    });
    let mut names = names.unwrap_or_default();
    names.retain(|name| name.ends_with(".log.cleaned"));
    names
}
