//! What the small files and the journal prove about a log, before any of its batches is read.

use std::ops::Range;

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::{LeaderEpoch, Offset};

use super::gaps::GapEvidence;
use super::kinds::{Proof, Verdict};
use crate::format::journal_summary::JournaledLog;
use crate::format::truncation::{Target, TruncationFile};
use crate::instrumentation::Mutant;

/// How the last process that used a log has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LastRun {
    Clean,
    /// Trialog crashed. Its journal shows how far the log was synced, and it has left no
    /// unrecorded gap above that.
    TrialogCrashed,
    /// Apache Kafka crashed. Its recovery point may be far below the synced data, and it may have
    /// compacted or truncated the log above that.
    KafkaCrashed,
    /// The partition is outside its log directory.
    #[default]
    Unknown,
}

/// Call [`Evidence::add_truncation_file`], [`Evidence::add_last_snapshot`] and
/// [`Evidence::add_journal`] in that order, before any finding is classified.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    last_run: LastRun,
    recovery_point: Offset,
    synced: Offset,
    durable: Offset,
    /// The synced offset in the truncation file.
    synced_at_truncation: Offset,
    truncation: Option<Truncation>,
}

/// A truncation that recovery carries out.
#[derive(Clone, Copy, Debug)]
pub struct Truncation {
    pub target: Target,
    /// The truncation file names it, so the next startup would complete it.
    pub is_recorded: bool,
}

/// What the journal has about a log.
#[derive(Clone, Copy, Debug, Default)]
pub struct JournalEvidence {
    /// The log's count of truncations when the journal recorded the offsets.
    pub truncations: u32,
    pub synced: Option<Offset>,
    /// The end of the batches that the journal has committed.
    pub durable: Offset,
}

impl From<&JournaledLog> for JournalEvidence {
    fn from(log: &JournaledLog) -> JournalEvidence {
        JournalEvidence {
            truncations: log.truncations,
            synced: log.synced,
            durable: log.durable,
        }
    }
}

impl LastRun {
    /// From a log directory's clean shutdown marker, and its journal or frontier files.
    pub fn of_directory(is_clean: bool, has_trialog_files: bool) -> LastRun {
        if is_clean {
            LastRun::Clean
        } else if has_trialog_files {
            LastRun::TrialogCrashed
        } else {
            LastRun::KafkaCrashed
        }
    }
}

impl Evidence {
    pub fn new(recovery_point: Offset, last_run: LastRun) -> Evidence {
        Evidence {
            last_run,
            recovery_point,
            synced: recovery_point,
            ..Evidence::default()
        }
    }

    /// The evidence with which an online log is truncated.
    pub fn for_truncation(recovery_point: Offset, synced: Offset, target: Target) -> Evidence {
        let truncation = Some(Truncation {
            target,
            is_recorded: false,
        });
        let mut evidence = Evidence {
            synced,
            truncation,
            ..Evidence::new(recovery_point, LastRun::TrialogCrashed)
        };
        evidence.limit_to_truncation();
        evidence
    }

    /// Trialog never stops cleanly with a pending truncation. Apache Kafka has then used the log
    /// since, so all its records stay.
    pub fn add_truncation_file(&mut self, file: TruncationFile) {
        self.synced_at_truncation = file.synced;
        self.truncation = file.pending.map(|target| Truncation {
            target: if self.is_clean() {
                Target::To(Offset(i64::MAX))
            } else {
                target
            },
            is_recorded: true,
        });
    }

    /// A clean shutdown writes a producer snapshot at the log end.
    pub fn add_last_snapshot(&mut self, offset: Offset) {
        if self.is_clean() {
            self.recovery_point = self.recovery_point.max(offset);
            self.synced = self.synced.max(offset);
        }
    }

    /// Adds the journal's offsets, unless they predate the last of the log's `truncations`.
    pub fn add_journal(&mut self, journal: JournalEvidence, truncations: u32) {
        // The first sync round of a log covers everything that Apache Kafka left in it.
        if self.last_run == LastRun::KafkaCrashed && journal.synced.is_some() {
            self.last_run = LastRun::TrialogCrashed;
        }
        if journal.truncations >= truncations {
            self.synced = self.synced.max(journal.synced.unwrap_or_default());
            self.durable = journal.durable;
        }
        self.limit_to_truncation();
        if self.last_run == LastRun::TrialogCrashed {
            self.synced = self.synced.max(self.synced_at_truncation);
        }
    }

    /// A closed segment that ended at `end` was removed. Its marker shows that it was synced, so the
    /// later segments are no torn tail.
    pub fn add_removed_segment(&mut self, end: Offset) {
        if self.target().is_none_or(|target| end <= target.offset()) {
            self.synced = self.synced.max(end);
        }
    }

    /// Recovery has copied the journal's batches below `end`. A later recovery may copy them again,
    /// so no others may take their place.
    pub fn add_replayed(&mut self, mutants: &mut Mutants, end: Offset) {
        self.durable = self.durable.max(end);
        mutate!(mutants, Mutant::TrustReplayedPageCache => self.synced = end);
    }

    /// Recovery removes the batches from `end` on. A truncation inside a batch removes all of it.
    pub fn add_removed_tail(&mut self, end: Offset) {
        self.synced = self.synced.min(end);
    }

    /// The scan has ended at `end`. If Apache Kafka has truncated the log further than the
    /// truncation file says, that file must be rewritten.
    pub fn add_log_end(&mut self, end: Offset) {
        if self.synced_at_truncation > end {
            self.truncation.get_or_insert(Truncation {
                target: Target::To(end),
                is_recorded: true,
            });
        }
    }

    fn limit_to_truncation(&mut self) {
        let Some(target) = self.target() else { return };
        self.recovery_point = self.recovery_point.min(target.offset());
        self.synced = match target {
            Target::To(offset) => self.synced.min(offset),
            Target::All(offset) => offset,
        };
    }

    pub fn last_run(&self) -> LastRun {
        self.last_run
    }

    /// Records below are intact on disk, with their indexes.
    pub fn recovery_point(&self) -> Offset {
        self.recovery_point
    }

    /// Records below are known to have been synced.
    pub fn synced(&self) -> Offset {
        self.synced
    }

    /// Records below are known to have been synced or in the journal.
    pub fn durable(&self) -> Offset {
        self.durable
    }

    /// The journal's batches below are not replayed: compaction may have replaced their segments.
    pub fn replay_start(&self) -> Offset {
        self.synced.max(self.synced_at_truncation)
    }

    pub fn truncation(&self) -> Option<Truncation> {
        self.truncation
    }

    pub fn is_clean(&self) -> bool {
        self.last_run == LastRun::Clean
    }

    pub fn target(&self) -> Option<Target> {
        Some(self.truncation?.target)
    }

    /// Whether the truncation removes a batch that ends at `offset`, or a segment that starts there.
    pub fn truncates(&self, offset: Offset) -> bool {
        matches!(self.target(), Some(Target::To(to)) if offset > to)
    }

    /// The log has had all records below this offset.
    pub fn proven_end(&self) -> Offset {
        self.synced.max(self.durable)
    }

    /// Why the log cannot end at `end`; `None` if it can. This also holds after a clean shutdown:
    /// the recovery point may lag behind the end, but never exceeds it.
    pub fn disproves_end(&self, end: Offset) -> Option<Proof> {
        if end < self.synced {
            Some(Proof::Synced(self.synced))
        } else {
            (end < self.durable).then_some(Proof::Journaled(self.durable))
        }
    }

    /// Why a log cannot be without segments; `None` if its creation or truncation was interrupted.
    ///
    /// Only a truncation removes the last segment, and Apache Kafka leaves no record of one.
    /// Retention needs no checkpoint to advance the start, but leaves the producer snapshot there.
    pub fn disproves_no_segments(&self, log_start: Offset, last_snapshot: Offset) -> Option<Proof> {
        let start = log_start.max(last_snapshot);
        let had_segments = self.last_run == LastRun::TrialogCrashed
            && self.truncation.is_none()
            && start > Offset(0);
        self.disproves_end(log_start.max(Offset(0)))
            .or(had_segments.then_some(Proof::Synced(start)))
    }

    /// Classifies invalid data where `offset` should be. The length marker of a segment that
    /// `is_closed` is evidence even if the journal and the recovery point have lost theirs.
    pub fn classify_invalid(&self, offset: Offset, is_closed: bool) -> Verdict {
        let closed = (is_closed && self.truncation.is_none()).then_some(Proof::Closed);
        match (self.last_run, self.disproves_end(offset).or(closed)) {
            (LastRun::Clean, _) => Verdict::Corrupt(Proof::CleanShutdown),
            (LastRun::Unknown, _) | (LastRun::KafkaCrashed, None) => Verdict::Undecided,
            (LastRun::TrialogCrashed | LastRun::KafkaCrashed, Some(proof)) => {
                Verdict::Corrupt(proof)
            }
            (LastRun::TrialogCrashed, None) => Verdict::Torn,
        }
    }

    /// Whether a batch that should begin at `expected` is invalid because it begins later.
    ///
    /// Above the synced offset, a gap shows that writes reached the disk out of order. And a batch
    /// must end at that offset, so one that a gap has moved across it has a corrupt base offset,
    /// which no CRC covers. Only `trialog-gaps` permits either.
    pub(super) fn rejects_gap(
        &self,
        expected: Offset,
        found: &BatchHeader,
        gaps: &GapEvidence,
    ) -> bool {
        let spans_synced = matches!(self.last_run, LastRun::Clean | LastRun::TrialogCrashed)
            && expected < self.synced
            && found.next_offset() > self.synced;
        found.base_offset > expected.max(gaps.recorded)
            && (spans_synced || self.is_unsynced_gap(&(expected..found.base_offset)))
    }

    /// Whether the data after `gap` is invalid, because the gap is above the synced offset.
    pub(super) fn is_unsynced_gap(&self, gap: &Range<Offset>) -> bool {
        !gap.is_empty() && gap.start >= self.synced && self.last_run == LastRun::TrialogCrashed
    }

    /// Whether a crash may have left `gap` between two segments.
    ///
    /// Apache Kafka and releases before 0.5.0 create a segment before its predecessor is synced, so
    /// a power loss can take the end of that one. Below the recovery point both were synced.
    pub fn is_gap_of_crash(&self, gap: &Range<Offset>, gaps: &GapEvidence) -> bool {
        !gap.is_empty()
            && !self.is_clean()
            && self.recovery_point < gap.end
            && !gaps.covers(gap.end)
    }

    /// Whether the epoch of a batch, which no CRC covers, contradicts the `listed` entries of
    /// `leader-epoch-checkpoint`. That file is exact before the recovery point passes the batch.
    /// Apache Kafka removes an entry only in the background.
    pub(super) fn rejects_epoch(
        &self,
        header: &BatchHeader,
        listed: &[(LeaderEpoch, Offset)],
    ) -> bool {
        let epoch = header.leader_epoch;
        let is_checkpointed = self.is_clean() || header.next_offset() <= self.recovery_point;
        listed.last().is_some_and(|&(latest, start)| {
            let is_earlier =
                (LeaderEpoch(0)..latest).contains(&epoch) && start <= header.base_offset;
            is_checkpointed
                && (latest < epoch || (is_earlier && self.last_run != LastRun::KafkaCrashed))
        })
    }
}
