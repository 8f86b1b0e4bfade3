//! The offsets that bound a log, and how much of it is durable.

use std::ops::Deref;

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::ids::Offset;

use super::tier::Tier;
use crate::format::frontier;
use crate::instrumentation::Mutant;

/// `first_base <= durable_start <= start <= end`, `synced <= filled <= written`, and
/// `synced <= durable <= acknowledged <= written <= end`.
///
/// It dereferences to its [`DurableOffsets`], so those can be read like fields but not assigned.
#[derive(Clone, Copy, Debug, Default)]
pub struct Offsets {
    on_disk: DurableOffsets,
    /// The log start offset.
    pub start: Offset,
    /// Records below are in their segment files. Later ones stay in memory.
    pub filled: Offset,
    /// The end of the last journal entry, which may be in flight. A replay would restore the
    /// records below, so none is rolled back.
    pub journaled: Offset,
    /// Records below may be committed: they are durable or, with relaxed flushing, only written.
    pub acknowledged: Offset,
    /// Records below survive a process crash.
    pub written: Offset,
    /// The log end offset.
    pub end: Offset,
    pub high_watermark: Offset,
    /// How often the log was truncated. A sync that began before the latest truncation proves
    /// nothing.
    pub truncations: u32,
}

/// The offsets that no power loss takes back. Only the `on_*` methods of [`Offsets`] raise them,
/// and each of those stands for a completed sync or for a file that recovery has read.
#[derive(Clone, Copy, Debug, Default)]
pub struct DurableOffsets {
    /// No power loss brings back a segment below this offset.
    pub first_base: Offset,
    /// No power loss brings back a record below this offset: it is checkpointed, or no segment has
    /// such a record.
    pub durable_start: Offset,
    /// The checkpoint on disk has at least this start. It is at most `durable_start`.
    pub checkpointed_start: Offset,
    /// Records below are in synced segments.
    pub synced: Offset,
    /// Records below survive power loss: they are synced, or in the journal.
    pub durable: Offset,
}

/// A log start offset that survives power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DurableStart(Offset);

impl std::fmt::Display for Offsets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let offsets = [
            ("first_base", self.first_base),
            ("checkpointed_start", self.checkpointed_start),
            ("durable_start", self.durable_start),
            ("start", self.start),
            ("high_watermark", self.high_watermark),
            ("synced", self.synced),
            ("durable", self.durable),
            ("filled", self.filled),
            ("journaled", self.journaled),
            ("acknowledged", self.acknowledged),
            ("written", self.written),
        ];
        for (name, offset) in offsets {
            write!(f, "{name} is {offset}, ")?;
        }
        write!(f, "and end is {}", self.end)
    }
}

impl DurableOffsets {
    /// The start of a tiered log may be in the object store.
    pub fn log_start(&self, tier: Option<Tier>) -> DurableStart {
        DurableStart(tier.map_or(self.durable_start, |tier| tier.durable_start))
    }
}

impl DurableStart {
    pub fn offset(self) -> Offset {
        self.0
    }
}

impl Deref for Offsets {
    type Target = DurableOffsets;

    fn deref(&self) -> &DurableOffsets {
        &self.on_disk
    }
}

impl Offsets {
    /// The start that a checkpoint may record. A start above `durable` could exceed the log end
    /// after a power loss.
    pub fn checkpointable_start(&self) -> Offset {
        self.start.min(self.durable).max(self.durable_start)
    }

    /// Whether the log must be synced before its start can be checkpointed.
    pub fn start_awaits_sync(&self) -> bool {
        self.checkpointable_start() < self.start
    }

    /// Whether the synced segments have every batch that the journal has.
    pub fn is_drained(&self) -> bool {
        self.journaled <= self.synced
    }

    /// Batches below may leave memory.
    pub fn evictable_end(&self) -> Offset {
        self.acknowledged.min(self.filled)
    }

    /// A sync round has covered the log up to `mark`. Returns false if it predates a truncation.
    pub(super) fn on_round_synced(&mut self, mark: frontier::Mark, mutants: &mut Mutants) -> bool {
        // The counter saturates, and a file can set it to its maximum. It then no longer identifies
        // an outdated sync.
        if self.truncations == u32::MAX && mark.end > self.filled {
            return false;
        }
        let is_outdated = mark.truncations != self.truncations;
        mutate!(mutants, Mutant::VouchForLaterAppends => let is_outdated = false);
        if is_outdated {
            return false;
        }
        self.on_segments_synced(mark.end);
        true
    }

    pub(super) fn on_segments_synced(&mut self, end: Offset) {
        self.on_disk.synced = self.synced.max(end);
        self.on_journal_synced(end);
    }

    pub(super) fn on_journal_synced(&mut self, end: Offset) {
        self.on_disk.durable = self.durable.max(end);
        self.acknowledged = self.acknowledged.max(end);
        self.written = self.written.max(end);
    }

    /// The log's directory is synced, and its first segment has this base.
    pub(super) fn on_directory_synced(&mut self, first_base: Offset) {
        self.on_disk.first_base = first_base;
        self.on_disk.durable_start = self.durable_start.max(first_base);
    }

    pub(super) fn on_start_checkpointed(&mut self, start: Offset) {
        self.on_disk.durable_start = self.durable_start.max(start);
        self.on_disk.checkpointed_start = self.checkpointed_start.max(start);
    }

    /// Recovery has found this end, and evidence that the records below `synced` were synced.
    pub(super) fn on_recovered(&mut self, end: Offset, synced: Offset) {
        let synced = synced.min(end);
        self.end = end;
        self.written = end;
        self.filled = end;
        self.on_disk.synced = synced;
        self.on_disk.durable = synced;
        self.journaled = synced;
        self.acknowledged = synced;
    }

    /// A recorded truncation ends the log at `limit`.
    pub(super) fn limit_start(&mut self, limit: Offset) {
        self.start = self.start.min(limit);
        self.on_disk.durable_start = self.durable_start.min(self.start);
        self.on_disk.checkpointed_start = self.checkpointed_start.min(self.start);
        self.on_disk.first_base = self.first_base.min(self.start);
    }
}
