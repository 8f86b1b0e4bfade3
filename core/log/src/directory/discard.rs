//! Decides whether a log directory may discard evidence: a journal file, or an entry of a checkpoint.
//!
//! Beside records, these hold the proof that a log existed and how far it reached. Once they are
//! gone, the next start would take a short or missing log for complete. So each is discarded only
//! after its replacement is durable.
//!
//! Only [`Progress::may_discard`] can make a [`Permit`], and every function that unlinks or reuses a
//! journal file with records consumes one. A spare file needs none: it is new, or a permit has
//! freed it.
//!
//! These removals need no permit, because the directory's progress does not decide them:
//!
//! - The manifest entry of a log that is deleted or set aside, or of a vanished one that is no
//!   longer assigned (`store/commands`, `store/vanished`). The caller has given up that log, so
//!   nothing replaces the entry. If it stayed, the next start would report a loss.
//! - The manifest entry of a log that has moved. It waits for the manifest of the other directory.
//! - A log's [journal markers](super::markers). Its own segments replace them, so each waits until
//!   that log is synced. The start ends only after the removal of the inherited ones, so the permit
//!   for [`Discard::InheritedFiles`] depends on it, and not the reverse.
//! - The manifest entry of a journal of which a start finds no file (`startup/phases`). A log with
//!   its marker stays offline without the entry too. If no log has a marker yet, the entry stays.

use trialog_base::mutant::Mutants;
use trialog_base::mutate;

use crate::format::checkpoint::CheckpointKind;
use crate::format::journal_link::JournalLink;
use crate::instrumentation::Mutant;
use crate::verdict::LastRun;

/// The journal that the last process has left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Previous {
    Nothing,
    WithLogs,
    /// Holds the link, unless that is damaged.
    Separate(Option<JournalLink>),
}

/// What is to be discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Discard {
    /// The journal files and the link that a start finds in the log directory, without a replay.
    UnreadFiles,
    /// The files that a start finds in its folder in `trialog.journal.dir`, without a replay.
    Folder,
    /// The journal and frontier files that the start has replayed. The next checkpoint of recovery
    /// points that covers all logs removes them.
    InheritedFiles { found_logs: Additions },
    /// The entries in a checkpoint file whose logs are not open.
    Orphans(CheckpointKind),
    /// The full journal files whose batches a cycle of the writeback has synced.
    FullFiles {
        /// How many, from the oldest.
        count: usize,
        /// The version of the recovery points that the cycle has requested after its syncs.
        recovery_points: u64,
        /// The logs that existed when the cycle began.
        logs: Additions,
    },
    /// All journal files. The clean shutdown marker voids them, so it needs this permit too.
    Journal,
}

/// Shows that [`Progress::may_discard`] has agreed to one removal. It is `Clone` only because the
/// whole node is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permit(Discard);

/// The first condition that does not hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaiting {
    /// Some log of the node is neither open nor offline, and may need the evidence.
    Logs,
    /// The start has found a sign of lost records, and the list of incarnations does not say so yet.
    Incarnations,
    /// A checkpoint file is not durable.
    Checkpoint,
    /// A log is not in the durable manifest.
    Manifest,
    /// The next start needs the evidence.
    Restart,
}

/// Counts the logs that were added to the [manifest](super::manifest).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Additions(pub(super) u64);

/// The state of a log directory, as far as the rules need it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress<'a> {
    /// `None` once the start has ended.
    pub(super) starting_after: Option<LastRun>,
    /// Where the last run has left its journal; `None` until the start knows, and after its end.
    pub(super) previous_journal: Option<&'a Previous>,
    pub(super) has_failed: bool,
    /// A log could not be closed, or an offline one has batches in the journal.
    pub(super) needs_recovery: bool,
    /// The list of incarnations on disk may be wrong.
    pub(super) is_doubted: bool,
    /// The durable version of the recovery points.
    pub(super) recovery_points: u64,
    /// No requested checkpoint has yet to be started.
    pub(super) are_checkpoints_current: bool,
    /// The additions so far, and those that the durable manifest has.
    pub(super) added: Additions,
    pub(super) listed: Additions,
}

impl Progress<'_> {
    pub(super) fn may_discard(
        &self,
        mutants: &mut Mutants,
        what: Discard,
    ) -> Result<Permit, Awaiting> {
        let has_started = self.starting_after.is_none();
        match what {
            Discard::UnreadFiles => {
                require(self.starting_after == Some(LastRun::Clean), Awaiting::Logs)?;
            }
            // After a crash, even the files that the link omits stay: the link may be outdated.
            Discard::Folder => {
                let is_elsewhere = matches!(
                    self.previous_journal,
                    Some(Previous::Nothing | Previous::WithLogs)
                );
                require(is_elsewhere, Awaiting::Restart)?;
            }
            Discard::InheritedFiles { found_logs } => {
                require(has_started, Awaiting::Logs)?;
                require(!self.is_doubted, Awaiting::Incarnations)?;
                require(self.listed >= found_logs, Awaiting::Manifest)?;
            }
            Discard::Orphans(kind) => {
                require(has_started, Awaiting::Logs)?;
                // A recovery point may be the only proof that a log is missing.
                let is_proof = kind == CheckpointKind::RecoveryPoints && self.is_doubted;
                require(!is_proof, Awaiting::Incarnations)?;
            }
            Discard::FullFiles {
                recovery_points,
                logs,
                ..
            } => {
                require(has_started, Awaiting::Logs)?;
                let is_durable = self.recovery_points >= recovery_points;
                mutate!(mutants, Mutant::RetireFrontierTooSoon => let is_durable = true);
                require(is_durable, Awaiting::Checkpoint)?;
                require(self.listed >= logs, Awaiting::Manifest)?;
            }
            Discard::Journal => {
                require(has_started, Awaiting::Logs)?;
                require(!self.has_failed && !self.needs_recovery, Awaiting::Restart)?;
                require(!self.is_doubted, Awaiting::Incarnations)?;
                require(self.are_checkpoints_current, Awaiting::Checkpoint)?;
                require(self.listed >= self.added, Awaiting::Manifest)?;
            }
        }
        Ok(Permit(what))
    }
}

impl Permit {
    pub(super) fn redeem(self) -> Discard {
        self.0
    }
}

fn require(holds: bool, otherwise: Awaiting) -> Result<(), Awaiting> {
    if holds { Ok(()) } else { Err(otherwise) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_evidence_waits_for_its_own_replacements() {
        let logs = Additions(3);
        let evidence = [
            Discard::InheritedFiles { found_logs: logs },
            Discard::Orphans(CheckpointKind::RecoveryPoints),
            Discard::Orphans(CheckpointKind::HighWatermarks),
            Discard::FullFiles {
                count: 1,
                recovery_points: 2,
                logs,
            },
            Discard::Journal,
        ];
        // An `x` for each of the above that must wait.
        let table: [(fn(&mut Progress), Awaiting, &str); 8] = [
            (
                |it| it.starting_after = Some(LastRun::Clean),
                Awaiting::Logs,
                "xxxxx",
            ),
            (|it| it.is_doubted = true, Awaiting::Incarnations, "xx..x"),
            (|it| it.listed = Additions(2), Awaiting::Manifest, "x..xx"),
            (|it| it.added = Additions(4), Awaiting::Manifest, "....x"),
            (|it| it.recovery_points = 1, Awaiting::Checkpoint, "...x."),
            (
                |it| it.are_checkpoints_current = false,
                Awaiting::Checkpoint,
                "....x",
            ),
            (|it| it.needs_recovery = true, Awaiting::Restart, "....x"),
            (|it| it.has_failed = true, Awaiting::Restart, "....x"),
        ];
        for (change, awaiting, waits) in table {
            let mut progress = Progress {
                recovery_points: 2,
                are_checkpoints_current: true,
                added: logs,
                listed: logs,
                ..Progress::default()
            };
            change(&mut progress);
            for (what, cell) in evidence.into_iter().zip(waits.chars()) {
                let decision = progress.may_discard(&mut Mutants::default(), what);
                let expected = (cell == 'x').then_some(awaiting);
                assert_eq!(decision.err(), expected, "{what:?} with {progress:?}");
            }
        }
    }

    #[test]
    fn a_start_removes_no_unread_file_that_a_crash_may_have_left() {
        let permits = |last_run, what| {
            let progress = Progress {
                starting_after: Some(last_run),
                ..Progress::default()
            };
            progress.may_discard(&mut Mutants::default(), what).is_ok()
        };
        assert!(permits(LastRun::Clean, Discard::UnreadFiles));
        assert!(!permits(LastRun::TrialogCrashed, Discard::UnreadFiles));
        assert!(!permits(LastRun::KafkaCrashed, Discard::UnreadFiles));
    }

    #[test]
    fn a_start_empties_only_a_folder_that_the_last_run_has_not_used() {
        let permits = |previous_journal: Option<&Previous>| {
            let progress = Progress {
                previous_journal,
                ..Progress::default()
            };
            progress
                .may_discard(&mut Mutants::default(), Discard::Folder)
                .is_ok()
        };
        assert!(permits(Some(&Previous::Nothing)));
        assert!(!permits(Some(&Previous::Separate(None))));
        assert!(!permits(None));
    }
}
