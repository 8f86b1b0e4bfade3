//! `held-operation`: one change to a file takes seconds, while the disk completes all others.

use trialog_base::config::broker_key;
use trialog_core::node::Node;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::Signal;
use trialog_sim_env::inject::network::isolate;
use trialog_sim_machine::{Held, Target};
use trialog_sim_trace::Injection;

use super::trigger::FileChanges;
use super::{Active, Done, Targeted};
use crate::world::host::Env;

#[derive(Clone, Debug)]
enum Operation {
    /// This kind of operation on this kind of file.
    OfKind(&'static str, String),
    /// A journal write of a leader, which is then isolated until its session expires. It has records
    /// that its successor lacks, and learns that while the write is still in flight.
    AcrossElection,
}

pub fn arm(env: &mut Env, mut fault: Active) {
    if env.brokers > 1 && fault.draws.one_in(2) {
        return super::arm(env, fault, Operation::AcrossElection);
    }
    if let Some((kind, role)) = env.actor::<FileChanges>().draw(&mut fault.draws, |_| true) {
        super::arm(env, fault, Operation::OfKind(kind, role));
    }
}

impl Targeted for Operation {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let Signal::DiskSubmitted(subject) = signal else {
            return None;
        };
        let isolation = match self {
            Operation::OfKind(kind, role) => {
                let is_meant = subject.kind == *kind && subject.role == *role;
                (machine == fault.machine && is_meant).then_some(0)?
            }
            Operation::AcrossElection => {
                let is_meant = subject.role.contains("journal")
                    && subject.bytes > 0
                    && has_uncommitted_records(env.machines[machine].node()?);
                is_meant.then(|| env.timeout(broker_key::BROKER_SESSION_TIMEOUT_MS) * 9 / 8)?
            }
        };
        let duration = isolation + fault.duration;
        env.count(fault.name());
        env.emit_fault(machine, || Injection::HeldOperation {
            operation: format!("{} ({})", subject.kind, subject.role),
            duration_ns: duration,
        });
        let target = Target {
            what: subject.kind.to_owned(),
            root: None,
        };
        env.machines[machine].held = Some(Held { target, duration });
        if isolation > 0 {
            isolate(env, machine, isolation);
        }
        Some(Done)
    }
}

fn has_uncommitted_records(node: &Node) -> bool {
    node.partitions().iter().any(|replica| {
        let end = node.store().view(replica.log).map(|log| log.end);
        replica.leads()
            && replica.assignment().isr.len() > 1
            && end > Some(replica.high_watermark())
    })
}
