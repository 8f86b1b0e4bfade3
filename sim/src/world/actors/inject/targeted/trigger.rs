//! Crashes and restarts that wait for a [`Trigger`], and `death-in-truncation`.

use std::collections::BTreeMap;

use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::disk::is_change;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::hardware::Pace;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::{inject, inject_after};
use trialog_sim_env::{Actor, Hook, Signal};
use trialog_sim_trace::Injection;

use super::{Active, Done, Targeted};
use crate::plan::Trigger;
use crate::world::host::{Env, Simulation};

/// A fault whose trigger has not occurred within this time is dropped.
const TIMEOUT: u64 = 20 * SECOND;

/// Collects the kinds of disk change, from which [`Trigger::FileChange`] draws one.
#[derive(Clone, Debug, Default)]
pub struct FileChanges {
    /// Each kind of change, with the kind of file.
    seen: BTreeMap<u64, (&'static str, String)>,
}

impl FileChanges {
    /// Draws a kind of operation that `is_eligible`, and a kind of file that has had one.
    pub(super) fn draw(
        &self,
        draws: &mut Draws,
        is_eligible: impl Fn(&'static str) -> bool,
    ) -> Option<(&'static str, String)> {
        // Rendezvous hashing: the choice rarely changes when a smaller plan sees fewer kinds.
        let key = draws.word();
        self.seen
            .iter()
            .filter(|(_, change)| is_eligible(change.0))
            .max_by_key(|(id, _)| Draws::new(key, "change", **id).word())
            .map(|(_, change)| change.clone())
    }
}

impl Actor<Simulation> for FileChanges {
    fn hooks(&self) -> &'static [Hook] {
        &[Hook::Disk]
    }

    fn observe(&mut self, _: &mut Env, _: MachineId, signal: &mut Signal<'_>) {
        if let Signal::DiskOperation { subject, key, .. } = signal
            && is_change(subject.kind)
        {
            self.seen
                .entry(*key)
                .or_insert_with(|| (subject.kind, subject.role.clone()));
        }
    }
}

#[derive(Clone, Debug)]
struct Triggered {
    condition: Condition,
    deadline: u64,
}

#[derive(Clone, Debug)]
enum Condition {
    MetadataTransaction,
    LogCreation,
    /// This kind of operation on this kind of file.
    FileChange(&'static str, String),
    /// This many more disk changes.
    Countdown(u64),
    DiskError,
}

pub fn arm(env: &mut Env, mut fault: Active, trigger: Trigger) {
    let condition = match trigger {
        Trigger::MetadataTransaction => Condition::MetadataTransaction,
        Trigger::LogCreation => Condition::LogCreation,
        Trigger::DiskError => Condition::DiskError,
        Trigger::FileChange => {
            let change = env.actor::<FileChanges>().draw(&mut fault.draws, |_| true);
            change.map_or(Condition::Countdown(1), |(kind, role)| {
                Condition::FileChange(kind, role)
            })
        }
        Trigger::DiskActivity => {
            let magnitude = 1 << fault.draws.below(9);
            Condition::Countdown(magnitude + fault.draws.below(magnitude))
        }
    };
    env.emit_fault(fault.machine, || Injection::Armed {
        fault: fault.name(),
        trigger: condition.describe(),
    });
    super::arm(
        env,
        fault,
        Triggered {
            condition,
            deadline: env.now + TIMEOUT,
        },
    );
}

impl Condition {
    fn describe(&self) -> String {
        match self {
            Condition::MetadataTransaction => "the next metadata transaction".to_owned(),
            Condition::LogCreation => "the next log creation".to_owned(),
            Condition::FileChange(kind, role) => format!("the next {kind} ({role})"),
            Condition::Countdown(count) => format!("disk change number {count} from now"),
            Condition::DiskError => "the next disk error".to_owned(),
        }
    }
}

impl Targeted for Triggered {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        if env.now > self.deadline {
            return Some(Done);
        }
        let host = (machine == fault.machine).then_some(&env.machines[machine])?;
        let (pace, draws) = (&host.pace, &mut fault.draws);
        let few_steps = 2 * pace.sync + 4 * pace.chunk;
        let delay = match (&mut self.condition, &*signal) {
            (Condition::MetadataTransaction, Signal::Stepped) if host.node()?.in_transaction() => {
                draws.below(few_steps)
            }
            (Condition::LogCreation, Signal::Stepped) if host.node()?.makes_logs() => {
                draws.below(few_steps)
            }
            (Condition::FileChange(kind, role), Signal::DiskOperation { subject, delay, .. })
                if *kind == subject.kind && *role == subject.role =>
            {
                around(*delay, pace, draws)
            }
            (Condition::Countdown(left), Signal::DiskOperation { subject, delay, .. })
                if is_change(subject.kind) =>
            {
                *left -= 1;
                (*left == 0).then(|| around(*delay, pace, draws))?
            }
            (
                Condition::DiskError,
                Signal::DiskOperation {
                    delay, fails: true, ..
                },
            ) => draws.below(2 * delay + 5 * MILLISECOND),
            // This must precede the restart, which is already scheduled.
            (Condition::Countdown(_), Signal::Stopped) if fault.planned.kind == Fault::PowerCut => {
                inject(env, &fault.immediate());
                return Some(Done);
            }
            _ => return None,
        };
        inject_after(env, delay, fault.immediate());
        Some(Done)
    }
}

#[derive(Clone, Debug)]
struct InTruncation;

pub fn arm_for_truncation(env: &mut Env, fault: Active) {
    super::arm(env, fault, InTruncation);
}

impl Targeted for InTruncation {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let Signal::DiskOperation { subject, delay, .. } = signal else {
            return None;
        };
        (subject.kind == "truncate" && subject.role == "log").then_some(())?;
        let delay = around(*delay, &env.machines[machine].pace, &mut fault.draws);
        let kind = fault.draws.pick(&[Fault::ProcessCrash, Fault::PowerCut]);
        env.emit_fault(machine, || Injection::Begin {
            fault: fault.name(),
        });
        inject_after(env, delay, fault.step(kind, machine));
        env.count(fault.name());
        Some(Done)
    }
}

/// A time before, right after or somewhat after the end of an operation that takes `delay`; mostly before its sync.
fn around(delay: u64, pace: &Pace, draws: &mut Draws) -> u64 {
    match draws.below(4) {
        0 => draws.below(delay),
        1 => delay + 1,
        2 => delay + draws.below(2 * pace.sync),
        _ => delay + (pace.disk << draws.below(10)),
    }
}
