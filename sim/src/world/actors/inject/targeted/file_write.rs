//! `file-write-fails`: one kind of change to one kind of file finds the disk full, or fails.
//!
//! Most disk operations are on segments and the journal, so `disk-error` rarely hits a checkpoint,
//! a snapshot or a marker. Here every kind that the run has seen is equally likely.

use trialog_base::io::DiskError;
use trialog_sim_base::disk::KINDS;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::Signal;
use trialog_sim_env::inject::disk::{exhaust, schedule_repair};
use trialog_sim_machine::{Failing, Target};
use trialog_sim_trace::Injection;

use super::trigger::FileChanges;
use super::{Active, Done, Targeted};
use crate::world::host::Env;

#[derive(Clone, Debug)]
struct FileWrite {
    kind: &'static str,
    role: String,
    error: DiskError,
}

pub fn arm(env: &mut Env, mut fault: Active) {
    // An I/O error usually ends the process, and a full disk leaves more to test.
    let (error, kinds) = if fault.draws.one_in(3) {
        (DiskError::Failed, KINDS.as_slice())
    } else {
        (DiskError::Full, ["create", "write"].as_slice())
    };
    let changes = env.actor::<FileChanges>();
    if let Some((kind, role)) = changes.draw(&mut fault.draws, |kind| kinds.contains(&kind)) {
        super::arm(env, fault, FileWrite { kind, role, error });
    }
}

impl Targeted for FileWrite {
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
        (machine == fault.machine && subject.kind == self.kind && subject.role == self.role)
            .then_some(())?;
        env.count(fault.name());
        if self.error == DiskError::Full {
            exhaust(env, fault);
            return Some(Done);
        }
        env.emit_fault(machine, || Injection::DiskError {
            operation: format!("{} ({})", self.kind, self.role),
        });
        env.machines[machine].failing = Some(Failing {
            target: Target {
                what: self.kind.to_owned(),
                root: None,
            },
            passes: 0,
            error: DiskError::Failed,
        });
        schedule_repair(env, fault);
        Some(Done)
    }
}
