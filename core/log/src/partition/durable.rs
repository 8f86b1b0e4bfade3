//! Rule C: the part of a log that no power loss takes back.
//!
//! Retention, the cleaner and the trimming of leader epochs decide from a [`DurableLog`]. It has no
//! accessor for the log end, the plain high watermark, or a segment that is still being written, so
//! they cannot destroy something because of a record that a crash would remove.

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::ExpiryTime;
use trialog_wire::ids::Offset;

use super::arrival;
use super::contents::Contents;
use super::offsets::DurableStart;
use super::segment::Segment;
use super::tier::Tier;
use crate::config::LogConfig;
use crate::format::checkpoint::CheckpointKind;
use crate::instrumentation::Mutant;
use crate::types::Role;

#[derive(Clone, Copy)]
pub struct DurableLog<'a>(&'a Contents);

/// The log's end and size at some moment. They count only once the log is durable that far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measurement {
    end: Offset,
    size_bytes: u64,
}

impl Measurement {
    pub fn of(data: &Contents) -> Measurement {
        Measurement {
            end: data.offsets.end,
            size_bytes: data.size_bytes(),
        }
    }

    /// The size that the log will have once its writes are durable. It justifies no deletion.
    pub fn expected_bytes(&self) -> u64 {
        self.size_bytes
    }

    pub fn note_deleted(&mut self, bytes: u32) {
        self.size_bytes = self.size_bytes.saturating_sub(bytes.into());
    }
}

impl<'a> DurableLog<'a> {
    pub fn of(data: &'a Contents) -> DurableLog<'a> {
        DurableLog(data)
    }

    pub fn config(self) -> &'a LogConfig {
        &self.0.config
    }

    pub fn role(self) -> Role {
        self.0.role
    }

    /// How long ago the records of the oldest segment have arrived at least.
    pub fn oldest_arrival_age_ms(self, time: ExpiryTime) -> i64 {
        arrival::first_age_ms(&self.0.segments, time)
    }

    /// A time by which the records of the segment at `index` had arrived.
    pub fn arrival_ms(self, index: usize, time: ExpiryTime) -> i64 {
        time.cutoff_ms(arrival::first_age_ms(&self.0.segments[index..], time))
    }

    pub fn tier(self) -> Option<Tier> {
        self.0.tier
    }

    pub fn start(self) -> DurableStart {
        self.0.offsets.log_start(self.0.tier)
    }

    /// Whether the records below `end` were deleted on request, or by the retention of a tiered log.
    ///
    /// A local log need not wait for the checkpoint of its start, which a full disk may prevent:
    /// the removal of a segment records the start too. That of a tiered log does not.
    pub fn is_deleted_below(self, end: Offset) -> bool {
        end <= self
            .0
            .tier
            .map_or(self.0.offsets.start, |tier| tier.durable_start)
    }

    /// Whether the log start is in the object store.
    pub fn starts_remotely(self) -> bool {
        self.0.log_start() != self.0.offsets.start
    }

    /// The end of the records that are both committed and durable.
    pub fn committed_end(self) -> Offset {
        self.0.offsets.high_watermark.min(self.0.offsets.durable)
    }

    /// The end of the committed records that are in synced segments.
    pub fn synced_committed_end(self) -> Offset {
        self.committed_end().min(self.0.offsets.synced)
    }

    /// Whether the epoch file has the leader epochs of all records below `end`.
    pub fn has_epochs_below(self, end: Offset) -> bool {
        self.0.epochs.unsynced_from().is_none_or(|from| from >= end)
    }

    /// Every transaction with a record below this offset has a committed and durable marker.
    pub fn stable_end(self, mutants: &mut Mutants) -> Offset {
        let (data, committed) = (self.0, self.committed_end());
        let end = data.last_stable_offset(committed);
        mutate!(mutants, Mutant::CleanByUnsyncedMarker
            => let end = committed.min(data.last_stable_offset(data.offsets.high_watermark)));
        end
    }

    /// Earlier cleaning passes have mapped the records below this offset.
    pub fn cleaned_end(self, mutants: &mut Mutants) -> Offset {
        let checkpoint = self.0.checkpointed.or_zero(CheckpointKind::CleanerOffsets);
        let end = checkpoint.min(self.0.compacted_end);
        mutate!(mutants, Mutant::TrustCleanerCheckpoint => let end = checkpoint);
        end.max(self.0.oldest_base())
    }

    /// The oldest segments that no longer change, each with its end offset. Their batches and
    /// indexes are synced, and so is the name of their successor, which preserves the log's offsets.
    pub fn sealed_segments(self) -> impl Iterator<Item = (&'a Segment, Offset)> {
        let pairs = self.0.created_segments().windows(2);
        pairs
            .map(|pair| (&pair[0], pair[1].base))
            .take_while(move |(segment, end)| segment.sealed && *end <= self.0.offsets.synced)
    }

    /// The measured size, if no power loss can make the log smaller than that.
    pub fn size_bytes(self, measurement: Measurement) -> Option<u64> {
        (measurement.end <= self.0.offsets.durable).then_some(measurement.size_bytes)
    }
}
