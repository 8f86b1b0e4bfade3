//! Some faults bring companions, such as a slow disk before a power loss. Those are entries of their
//! own, so they can be excluded or shrunk away.

use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::text::Nanos;

use crate::plan::{NodeTarget, PlannedFault, Trigger, When};

/// A drawn fault with its companions on the same node.
pub(super) struct Combination {
    pub main: PlannedFault,
    pub at: u64,
    pub draws: Draws,
}

impl Combination {
    pub fn faults(mut self) -> Vec<PlannedFault> {
        match self.main.kind {
            // Much is unsynced while the disk is slow.
            Fault::PowerCut if self.draws.one_in(3) => {
                let delay = self.draws.millis(50, 2000);
                vec![
                    self.lasting(Fault::SlowDisk, delay + MILLISECOND),
                    self.after(Fault::PowerCut, delay),
                ]
            }
            Fault::PowerCut | Fault::ProcessCrash => self.crash(),
            // The node, or the one that it would compare its clock with, restarts meanwhile.
            Fault::WrongClock if self.draws.one_in(3) => {
                let delay = self.draws.millis(0, 4000);
                vec![self.main, self.after(Fault::ProcessCrash, delay)]
            }
            Fault::DiskError => self.disk_error(),
            Fault::DiskFull => self.disk_full(),
            Fault::RemoveVoter if self.draws.one_in(3) => vec![PlannedFault {
                node: Some(NodeTarget::Controller),
                ..self.main
            }],
            _ => vec![self.main],
        }
    }

    fn crash(&mut self) -> Vec<PlannedFault> {
        let kind = self.main.kind;
        match self.draws.below(15) {
            0 => vec![self.on(kind, Trigger::MetadataTransaction)],
            1 => vec![self.on(kind, Trigger::LogCreation)],
            2..=6 => vec![self.on(kind, Trigger::FileChange)],
            // A second crash during the recovery.
            7 | 8 => vec![self.main, self.on(kind, Trigger::DiskActivity)],
            // A crash during a shutdown, or a power loss right after it.
            9 => {
                let kind = self.draws.pick(&[kind, Fault::PowerCut]);
                vec![
                    self.on(kind, Trigger::DiskActivity),
                    self.after(Fault::CleanRestart, 0),
                ]
            }
            _ => vec![self.main],
        }
    }

    /// The operation may fail during a startup or shutdown, on a full disk, or while jobs are slow.
    fn disk_error(&mut self) -> Vec<PlannedFault> {
        let mut faults = Vec::from_iter(
            self.draws
                .one_in(4)
                .then(|| self.lasting(Fault::ProcessCrash, 100 * MILLISECOND)),
        );
        faults.push(self.main);
        if self.draws.one_in(3) {
            faults.push(self.on(Fault::CleanRestart, Trigger::DiskError));
        }
        if self.draws.one_in(4) {
            faults.extend(self.disk_full());
        }
        if self.draws.one_in(2) {
            faults.push(PlannedFault {
                kind: Fault::SlowWork,
                ..self.main
            });
        }
        faults
    }

    /// Records that are acknowledged as soon as there is space again must survive a power loss.
    fn disk_full(&mut self) -> Vec<PlannedFault> {
        let mut faults = vec![PlannedFault {
            kind: Fault::DiskFull,
            ..self.main
        }];
        if self.draws.one_in(3) {
            let delay = self.main.duration.unwrap_or_default().0 + self.draws.millis(0, 1000);
            faults.push(self.after(Fault::PowerCut, delay));
        }
        faults
    }

    fn after(&mut self, kind: Fault, delay: u64) -> PlannedFault {
        PlannedFault {
            kind,
            at: When::At(self.at + delay),
            duration: kind.draw_duration(&mut self.draws),
            ..self.main
        }
    }

    fn on(&mut self, kind: Fault, trigger: Trigger) -> PlannedFault {
        PlannedFault {
            trigger: Some(trigger),
            ..self.after(kind, 0)
        }
    }

    fn lasting(&self, kind: Fault, duration: u64) -> PlannedFault {
        PlannedFault {
            kind,
            duration: Some(Nanos(duration)),
            ..self.main
        }
    }
}
