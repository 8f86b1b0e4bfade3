//! `held-operation`: one change to a file takes seconds, while the disk completes all others.
//!
//! The node may be isolated at the same time. A leader then appends records that its successor
//! lacks, and truncates them while the operation is still in flight.

use trialog_sim_base::disk::is_change;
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
    /// The next change of any kind, which is usually a write of the journal.
    Next,
    /// This kind of operation on this kind of file.
    Rare(&'static str, String),
}

pub fn arm(env: &mut Env, mut fault: Active) {
    let rare = env.actor::<FileChanges>().draw(&mut fault.draws, |_| true);
    let rare = rare.filter(|_| fault.draws.one_in(2));
    let operation = rare.map_or(Operation::Next, |(kind, role)| Operation::Rare(kind, role));
    super::arm(env, fault, operation);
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
        let is_meant = match self {
            Operation::Next => is_change(subject.kind),
            Operation::Rare(kind, role) => subject.kind == *kind && subject.role == *role,
        };
        (machine == fault.machine && is_meant).then_some(())?;
        env.count(fault.name());
        env.emit_fault(machine, || Injection::HeldOperation {
            operation: format!("{} ({})", subject.kind, subject.role),
            duration_ns: fault.duration,
        });
        env.machines[machine].held = Some(Held {
            target: Target {
                what: subject.kind.to_owned(),
                root: None,
            },
            duration: fault.duration,
        });
        if env.machines.len() > 1 && fault.draws.one_in(2) {
            isolate(env, machine, fault.duration * 2 / 3);
        }
        Some(Done)
    }
}
