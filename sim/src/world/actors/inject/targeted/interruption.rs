//! `interrupted-operation`: something else happens in the middle of a node's long operation.
//!
//! The fault waits for one of the [`Operation`]s that it has drawn. It then slows that node down,
//! so that timers, cleaning passes and other requests overtake the operation. Mostly it also causes
//! an election, a power loss, or an admin's change of the same partition.

use trialog_base::io::DiskOp;
use trialog_coordinator::{Coordinator, Machine};
use trialog_core::node::Node;
use trialog_metadata::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use trialog_partition::Partition;
use trialog_sim_base::Subject;
use trialog_sim_base::faults::Fault::{
    CleanRestart, Isolation, PowerCut, ProcessCrash, SlowDisk, SlowWork,
};
use trialog_sim_base::net::MachineId;
use trialog_sim_base::text::Nanos;
use trialog_sim_client::admin::{Admin, Aim, Topics};
use trialog_sim_env::inject::inject_after;
use trialog_sim_env::{Signal, newest};
use trialog_sim_machine::machine_of;
use trialog_sim_trace::Injection;

use super::{Active, Done, Targeted};
use crate::plan::{ADMIN, PlannedFault};
use crate::world::host::{Env, clients};

#[derive(Clone, Copy, Debug)]
enum Operation {
    /// A new leader compares its log with those of its followers.
    Comparison,
    Truncation,
    /// A corrupt log is replicated again.
    Repair,
    /// A log is copied to another log directory.
    DirectoryMove,
    /// A replica that a reassignment or self-healing has added catches up.
    Reassignment,
    GroupLoad,
    TransactionLoad,
    ShareLoad,
    Cleaning,
    LogCreation,
    ControlledShutdown,
}

/// Each operation, and in one of how many faults it counts. The frequent ones would otherwise
/// always come first.
const OPERATIONS: [(Operation, u64); 11] = [
    (Operation::Comparison, 1),
    (Operation::Truncation, 2),
    (Operation::Repair, 1),
    (Operation::DirectoryMove, 4),
    (Operation::Reassignment, 3),
    (Operation::GroupLoad, 2),
    (Operation::TransactionLoad, 2),
    (Operation::ShareLoad, 2),
    (Operation::Cleaning, 4),
    (Operation::LogCreation, 5),
    (Operation::ControlledShutdown, 3),
];

/// What an operation works on.
enum Object {
    /// The partition whose log has this name.
    Log(String),
    Node,
}

#[derive(Clone, Debug)]
struct Interruption {
    awaited: Vec<Operation>,
}

pub fn arm(env: &mut Env, mut fault: Active) {
    let drawn = OPERATIONS
        .iter()
        .filter(|(_, odds)| fault.draws.one_in(*odds));
    let awaited = drawn.map(|(operation, _)| *operation).collect();
    super::arm(env, fault, Interruption { awaited });
}

impl Targeted for Interruption {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let node = env.machines[machine].node()?;
        let mut awaited = self.awaited.iter();
        let object = awaited.find_map(|operation| operation.under_way(node, signal))?;
        env.emit_fault(machine, || Injection::Begin {
            fault: fault.name(),
        });
        env.count(fault.name());
        for kind in [SlowDisk, SlowWork] {
            let slowness = PlannedFault {
                duration: Some(Nanos(fault.duration)),
                ..fault.step(kind, machine)
            };
            inject_after(env, 0, slowness);
        }
        let (kind, victim) = match fault.draws.below(8) {
            0 => return Some(Done),
            1 => (PowerCut, machine),
            2..=4 if env.is_cluster => {
                let kind = fault.draws.pick(&[ProcessCrash, CleanRestart, Isolation]);
                (kind, leader(env, &object).unwrap_or(machine))
            }
            2 => (CleanRestart, machine),
            _ => {
                direct_admin(env, &object);
                return Some(Done);
            }
        };
        let delay = fault.draws.below(20 * env.machines[machine].pace.sync);
        let outage = PlannedFault {
            duration: Some(Nanos(fault.duration)),
            ..fault.step(kind, victim)
        };
        inject_after(env, delay, outage);
        Some(Done)
    }
}

impl Operation {
    fn under_way(self, node: &Node, signal: &Signal<'_>) -> Option<Object> {
        let stepped = || matches!(signal, Signal::Stepped).then_some(node);
        match self {
            Operation::Comparison => replica(stepped()?, Partition::is_verifying),
            Operation::Truncation => replica(stepped()?, Partition::is_truncating),
            Operation::Repair => {
                let Signal::DiskRequest(DiskOp::Rename { to, .. }) = signal else {
                    return None;
                };
                let (log, _) = to.as_str().split_once(".repairing-")?;
                Some(Object::Log(log.to_owned()))
            }
            Operation::DirectoryMove => {
                let Signal::DiskRequest(DiskOp::MakeDir { name, .. }) = signal else {
                    return None;
                };
                let (log, _) = name.as_str().strip_suffix("-future")?.rsplit_once('.')?;
                Some(Object::Log(log.to_owned()))
            }
            Operation::Reassignment => replica(stepped()?, |replica| {
                let state = || (node.image().topics).partition(replica.topic_id, replica.index.0);
                replica.assignment().isr.len() < replica.assignment().replicas.len()
                    && state().is_some_and(|state| !state.adding_replicas.is_empty())
            }),
            Operation::GroupLoad => load(OFFSETS_TOPIC, stepped()?.groups()),
            Operation::TransactionLoad => load(TRANSACTIONS_TOPIC, stepped()?.transaction_states()),
            Operation::ShareLoad => load(SHARE_STATE_TOPIC, stepped()?.share_states()),
            Operation::Cleaning => {
                matches!(signal, Signal::DiskOperation { subject, .. } if subject.role == "cleaned")
                    .then_some(Object::Node)
            }
            Operation::LogCreation => stepped()?.makes_logs().then_some(Object::Node),
            Operation::ControlledShutdown => {
                (stepped()?.awaits_controlled_shutdown()).then_some(Object::Node)
            }
        }
    }
}

fn replica(node: &Node, is_busy: impl Fn(&Partition) -> bool) -> Option<Object> {
    let replica = node.partitions().iter().find(|replica| is_busy(replica))?;
    Some(Object::Log(format!("{}-{}", replica.topic, replica.index)))
}

fn load<M: Machine>(topic: &str, coordinator: &Coordinator<M>) -> Option<Object> {
    coordinator.is_busy().then_some(())?;
    let mut partitions = coordinator.partitions();
    let index = partitions.find(|index| !coordinator.is_serving(*index))?;
    Some(Object::Log(format!("{topic}-{index}")))
}

/// The leader of the partition, or the active controller.
fn leader(env: &Env, object: &Object) -> Option<MachineId> {
    let Object::Log(name) = object else {
        return env.active_controller().map(|(machine, _)| machine);
    };
    let (topic, index) = name.rsplit_once('-')?;
    let topic = newest(&env.machines)?.topics.by_name(topic)?;
    machine_of(topic.partitions.get(&index.parse().ok()?)?.leader.0)
}

fn direct_admin(env: &mut Env, object: &Object) {
    let aim = match object {
        Object::Log(name) => match env.host.checker.topics.subject_of_dir(name, None) {
            Subject::Partition(tp, _) => Aim::Partition(tp),
            _ => Aim::Coordinator,
        },
        Object::Node => Aim::Any,
    };
    if let Some(admin) = env.host.clients[ADMIN].downcast_mut::<Admin<Topics>>() {
        admin.hurry(env.now, aim);
    }
    clients::wake(env, ADMIN, 0);
}
