//! The evidence that recovery has about a log before it reads any batch. This separates corruption from a torn tail.

use trialog_base::mutant::Mutants;
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::Offset;

use crate::format::journal_summary::JournaledLog;
use crate::format::truncation::Target;
use crate::instrumentation::Mutant;

#[derive(Clone, Debug)]
pub struct Evidence {
    /// The log directory was shut down cleanly.
    pub(super) clean: bool,
    /// Trialog wrote this log last, so it has no unrecorded gaps above `synced`. Apache Kafka may have compacted it there.
    pub(super) has_frontier: bool,
    /// Records below are intact on disk, with their indexes.
    pub(super) recovery_point: Offset,
    /// Records below are known to have been synced.
    pub(super) synced: Offset,
    /// Records below are known to have been synced or in the journal.
    pub(super) durable: Offset,
    /// The synced offset in the truncation file.
    pub(super) synced_at_truncation: Offset,
    pub(super) truncation: Option<Truncation>,
}

/// A truncation that recovery carries out.
#[derive(Clone, Copy, Debug)]
pub(super) struct Truncation {
    pub(super) target: Target,
    /// The truncation file names it, so the next startup would complete it.
    pub(super) is_recorded: bool,
}

impl Evidence {
    pub fn new(recovery_point: Offset, clean: bool, has_frontier: bool) -> Evidence {
        Evidence {
            clean,
            has_frontier,
            recovery_point,
            synced: recovery_point,
            durable: Offset(0),
            synced_at_truncation: Offset(0),
            truncation: None,
        }
    }

    pub(super) fn for_truncation(
        recovery_point: Offset,
        synced: Offset,
        target: Target,
    ) -> Evidence {
        let truncation = Some(Truncation {
            target,
            is_recorded: false,
        });
        let mut evidence = Evidence {
            synced,
            truncation,
            ..Evidence::new(recovery_point, false, true)
        };
        evidence.limit_to_truncation();
        evidence
    }

    /// Adds the offsets that the journal proves, unless they predate the log's latest truncation.
    pub(super) fn add_journal(
        &mut self,
        log: &JournaledLog,
        truncations: u32,
        mutants: &mut Mutants,
    ) {
        // The first sync round of a log covers everything that Apache Kafka left in it.
        self.has_frontier |= log.synced.is_some();
        if log.durable > Offset(0)
            && (log.truncations >= truncations || mutants.has(Mutant::BelieveProofOfCut))
        {
            self.synced = self.recovery_point.max(log.synced.unwrap_or_default());
            if !log.entries.is_empty() && !mutants.has(Mutant::StopAtJournalDamage) {
                self.durable = log.durable;
            }
        }
        self.limit_to_truncation();
        // Without a frontier, Apache Kafka used the directory last, and may have truncated the log further.
        if !self.clean && self.has_frontier {
            self.synced = self.synced.max(self.synced_at_truncation);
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

    pub(super) fn target(&self) -> Option<Target> {
        Some(self.truncation?.target)
    }

    /// Whether the truncation removes a batch that ends at `offset`, or a segment that starts there.
    pub(super) fn truncates(&self, offset: Offset) -> bool {
        matches!(self.target(), Some(Target::To(to)) if offset > to)
    }

    /// Whether missing offsets from `expected` up to `found` show that unsynced writes reached the disk out of order.
    pub(super) fn is_torn_gap(&self, expected: Offset, found: Offset) -> bool {
        found > expected && expected >= self.synced && self.has_frontier && !self.clean
    }

    /// Whether a gap from `expected`, or the batch after it, spans the synced offset, at which a
    /// batch must end. Only `trialog-gaps` can permit that; otherwise the base offset, which no CRC
    /// covers, is corrupt.
    pub(super) fn is_corrupt_gap(&self, expected: Offset, found: &BatchHeader) -> bool {
        let spans_synced = expected < self.synced && found.next_offset() > self.synced;
        found.base_offset > expected && spans_synced && (self.has_frontier || self.clean)
    }
}
