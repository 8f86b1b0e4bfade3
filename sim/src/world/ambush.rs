//! Deaths that lie in wait: they come in a moment that is short, or rare, and that a random time would hardly ever meet.
//!
//! Such a moment is an operation that is not synced yet, of any kind and on any kind of file, each as likely as the others however rare it
//! is; a start; a stop, or the time after it; a metadata transaction; and the making of logs. Owns when the death comes; what it does
//! is [`strike`](super::strike)'s.

use trialog_core::node::Node;

use super::{Event, World};
use crate::choice::Subsystem;
use crate::client::SECOND;
use crate::disk::{Subject, is_change};
use crate::faults::Fault;
use crate::net::MachineId;

/// When a death strikes that lies in wait.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Moment {
    /// A metadata transaction is open.
    Transaction,
    /// The logs of new partitions are being made.
    MakingLogs,
    /// The disk is asked for an operation of this kind on this kind of file.
    Operation(&'static str, String),
    /// The disk was asked for so many operations more; or the process ended before.
    Operations(u64),
}

/// A death and its moment.
#[derive(Clone, Debug)]
pub(super) struct Ambush {
    machine: MachineId,
    moment: Moment,
    death: Fault,
    /// When it began to wait.
    since: u64,
}

/// After so many nanoseconds in vain an ambush gives way to the next.
const PATIENCE: u64 = 10 * SECOND;

impl World {
    /// Most deaths wait for their moment. Some come now, and once more in the start after that.
    pub(super) fn lies_in_wait(&mut self, machine: MachineId, death: Fault) -> bool {
        if self
            .ambush
            .as_ref()
            .is_some_and(|own| self.now < own.since + PATIENCE)
        {
            return false;
        }
        let runs = self.machines[machine].runs() && !self.machines[machine].stopping;
        let moment = match self.choices.below(12, Subsystem::FaultShape, 211) {
            0 => Moment::Transaction,
            1 => Moment::MakingLogs,
            2..=6 => {
                let seen = self.operations.len() as u64;
                let nth = self.choices.below(seen, Subsystem::FaultShape, 213);
                let nth = usize::try_from(nth).unwrap_or(0);
                let Some((kind, role)) = self.operations.values().nth(nth) else {
                    return false;
                };
                Moment::Operation(kind, role.clone())
            }
            7 | 8 => Moment::Operations(self.few(9)),
            9 if runs => Moment::Operations(self.few(7)),
            _ => return false,
        };
        self.note_of(machine, || {
            format!("FAULT {} is armed for {moment:?}", death.name())
        });
        let counts = matches!(moment, Moment::Operations(_));
        self.ambush = Some(Ambush {
            since: self.now,
            machine,
            moment,
            death,
        });
        match counts {
            false => true,
            true if runs && self.choices.below(3, Subsystem::FaultShape, 214) == 0 => {
                self.ask_to_stop(machine);
                true
            }
            true => false,
        }
    }

    /// A number of so many bits at most, each count of them as likely as the others.
    fn few(&mut self, bits: u64) -> u64 {
        let bits = self.choices.below(bits, Subsystem::FaultShape, 215);
        let few = 1 << bits;
        few + self.choices.below(few, Subsystem::FaultShape, 216)
    }

    /// Lets a death come that has waited for what the node is doing now.
    pub(super) fn spring(&mut self, machine: MachineId) {
        let ambush = self.ambush.as_ref();
        let ambush = ambush.filter(|ambush| ambush.machine == machine);
        let come = |node: &Node| match ambush.map(|ambush| &ambush.moment) {
            Some(Moment::Transaction) => node.in_transaction(),
            Some(Moment::MakingLogs) => node.makes_logs(),
            Some(Moment::Operation(..) | Moment::Operations(_)) | None => false,
        };
        if !self.machines[machine].node().is_some_and(come) {
            return;
        }
        let pace = self.machines[machine].pace;
        let span = 2 * pace.sync + 4 * pace.piece;
        let after = self.choices.below(span, Subsystem::FaultShape, 212);
        self.sprung(after);
    }

    /// The disk was asked for an operation that will take so long: a death may have waited for it. It comes before it is done, right after
    /// that, or when it has had consequences, and mostly before it is synced.
    pub(super) fn spring_at(&mut self, machine: MachineId, about: &Subject, key: u64, delay: u64) {
        if !is_change(about.kind) {
            return;
        }
        let seen = || (about.kind, about.role.clone());
        self.operations.entry(key).or_insert_with(seen);
        if self.awaits_truncation && (about.kind, about.role.as_str()) == ("truncate", "log") {
            self.awaits_truncation = false;
            let deaths = [Fault::ProcessCrash, Fault::PowerCut];
            self.ambush = Some(Ambush {
                since: self.now,
                machine,
                moment: Moment::Operations(1),
                death: self.choices.pick(&deaths, Subsystem::FaultShape, 218),
            });
            self.count(Fault::DeathInTruncation.name());
        }
        let ambush = self.ambush.as_mut();
        let Some(ambush) = ambush.filter(|ambush| ambush.machine == machine) else {
            return;
        };
        let come = match &mut ambush.moment {
            Moment::Operation(kind, role) => *kind == about.kind && *role == about.role,
            Moment::Operations(left) => {
                *left = left.saturating_sub(1);
                *left == 0
            }
            Moment::Transaction | Moment::MakingLogs => false,
        };
        if !come {
            return;
        }
        let pace = self.machines[machine].pace;
        let mut below = |bound| self.choices.below(bound, Subsystem::FaultShape, 217);
        let after = match below(4) {
            0 => below(delay),
            1 => delay + 1,
            2 => delay + below(2 * pace.sync),
            _ => delay + (pace.disk << below(10)),
        };
        self.sprung(after);
    }

    fn sprung(&mut self, after: u64) {
        if let Some(Ambush { machine, death, .. }) = self.ambush.take() {
            self.schedule(self.now + after, Event::Death(machine, death));
        }
    }

    /// The process has stopped before a death came that waited for that: the power fails while it is down.
    pub(super) fn spring_after_stop(&mut self, machine: MachineId) -> bool {
        let counts = |ambush: &mut Ambush| {
            ambush.machine == machine && matches!(ambush.moment, Moment::Operations(_))
        };
        self.ambush.take_if(counts).is_some()
    }
}
