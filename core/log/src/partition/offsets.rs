//! The offsets that bound a log, and how much of it is durable.

use trialog_base::mutant::Mutants;
use trialog_wire::ids::Offset;

use crate::format::frontier;
use crate::instrumentation::Mutant;

/// `first_base <= durable_start <= start <= end`, `synced <= durable <= acknowledged <= written <= end`, and
/// `synced <= filled <= written`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Offsets {
    /// No power loss brings back a segment below this offset.
    pub first_base: Offset,
    /// No power loss brings back a record below this offset: it is checkpointed, or no segment has such a record.
    pub durable_start: Offset,
    /// The log start offset.
    pub start: Offset,
    /// Records below are in synced segments.
    pub synced: Offset,
    /// Records below are written to their segments. Later ones stay in memory.
    pub filled: Offset,
    /// The end of the last journal entry, which may be in flight. A replay would restore the records below, so none is rolled back.
    pub journaled: Offset,
    /// Records below survive power loss: they are synced, or in the journal.
    pub durable: Offset,
    /// Records below were reported as durable: with relaxed flushing, they may only be written.
    pub acknowledged: Offset,
    /// Records below survive a process crash.
    pub written: Offset,
    /// The log end offset.
    pub end: Offset,
    pub high_watermark: Offset,
    /// How often the log was truncated. A sync that began before the latest truncation proves nothing.
    pub truncations: u32,
}

impl Offsets {
    /// The start that a checkpoint may record. A start above `durable` could exceed the log end after a power loss.
    pub fn checkpointable_start(&self) -> Offset {
        self.start.min(self.durable).max(self.durable_start)
    }

    /// Whether the log must be synced before its start can be checkpointed.
    pub fn start_awaits_sync(&self) -> bool {
        self.checkpointable_start() < self.start
    }

    /// Applies a completed sync. Returns false if it predates a truncation.
    pub fn apply_sync(&mut self, mark: frontier::Mark, mutants: &mut Mutants) -> bool {
        // The counter saturates, and a file can set it to its maximum. It then no longer identifies an outdated sync.
        if self.truncations == u32::MAX && mark.end > self.filled {
            return false;
        }
        if mark.truncations != self.truncations && !mutants.has(Mutant::VouchForLaterAppends) {
            return false;
        }
        self.synced = self.synced.max(mark.end);
        self.advance_durable(mark.end);
        true
    }

    pub fn advance_durable(&mut self, end: Offset) {
        self.durable = self.durable.max(end);
        self.acknowledged = self.acknowledged.max(end);
        self.written = self.written.max(end);
    }

    /// Whether the synced segments have every batch that the journal has.
    pub fn is_drained(&self) -> bool {
        self.journaled <= self.synced
    }

    /// Batches below may leave memory.
    pub fn evictable_end(&self) -> Offset {
        self.acknowledged.min(self.filled)
    }

    /// Sets the end that recovery has found, and how much is known to be synced.
    pub fn reset_end(&mut self, end: Offset, synced: Offset) {
        (self.end, self.written, self.filled) = (end, end, end);
        self.synced = synced.min(end);
        (self.journaled, self.durable, self.acknowledged) = (self.synced, self.synced, self.synced);
    }

    pub fn limit_start(&mut self, limit: Offset) {
        self.start = self.start.min(limit);
        self.durable_start = self.durable_start.min(self.start);
        self.first_base = self.first_base.min(self.start);
    }
}
