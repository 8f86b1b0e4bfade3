//! Divides the memory of one fetch among its partitions.
//!
//! Partitions are read until they have used the fetch's grant. The last one is not truncated to the
//! remainder, because a partition that always came last would get only scraps. Beyond the grant, or
//! without one, a partition is served only if that costs next to nothing. So a follower that copies
//! a backlog still gets the few new records of its other partitions in every response.
//!
//! A fetch that resumes at a later partition first takes one batch of its first partition with
//! records, as `first_partition` demands. The partition whose turn it is then gets at least one
//! batch too, if the client's limits admit it. Otherwise large batches would starve it.
//!
//! The blocks of disk reads are reserved in the same step. If a batch exceeds its block, the log
//! reports its size, and the fetch starts again with a larger reservation.

use trialog_base::config::memory::Budget;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_log::Read;
use trialog_partition::LocalLogs;
use trialog_wire::ErrorCode;
use trialog_wire::ids::LogId;

use super::reader::Reader;
use super::slot::{Limits, Slot};
use crate::api::response_memory::ResponseMemory;
use crate::instrumentation::Mutant;

/// The most partitions for which one fetch requests a block from the object store. More blocks
/// could evict each other before short responses have delivered them.
const REMOTE_LOADS_MAX: usize = 8;

/// The claim of a partition on the grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Portion {
    /// Only its first batch.
    OneBatch,
    /// Its records, even if [`Portion::OneBatch`] has spent the grant.
    Turn,
    /// Its records, unless the grant is spent.
    Remainder,
}

pub(super) struct Allowance<'a> {
    memory: &'a ResponseMemory,
    budget: Budget,
    reader: Reader,
    /// Zero without a grant.
    granted_bytes: u64,
    /// The memory of the records so far, and of the disk reads in flight.
    pub used_bytes: u64,
    /// What is left for partitions beyond the grant.
    spare_bytes: u64,
    /// Each disk read must be able to load a batch of this size.
    batch_bytes: u32,
    /// The partitions so far whose records have to come from the object store.
    remote_misses: usize,
}

impl<'a> Allowance<'a> {
    pub fn new(
        memory: &'a ResponseMemory,
        budget: Budget,
        grant: Option<u64>,
        reader: Reader,
        batch_bytes: u32,
    ) -> Allowance<'a> {
        Allowance {
            memory,
            budget,
            reader,
            granted_bytes: grant.unwrap_or(0),
            used_bytes: 0,
            spare_bytes: memory.small_bytes(budget),
            batch_bytes,
            remote_misses: 0,
        }
    }

    /// Reads as much of `requested` as the memory allows.
    pub fn read(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        slot: &mut Slot,
        log: LogId,
        requested: Limits,
        portion: Portion,
    ) {
        if self.reader.checks_stray() {
            (logs.store).uncache_from(cx, log, slot.result.position.offset);
        }
        let requested = requested.at_most(slot.result.position.max_bytes.into());
        if self.remote_misses >= REMOTE_LOADS_MAX
            && logs.store.awaits_remote(log, slot.result.position.offset)
        {
            slot.read_offsets(cx, logs, log, self.reader);
        } else if self.used_bytes < self.granted_bytes
            || (portion == Portion::Turn && self.granted_bytes > 0)
        {
            self.read_within_grant(cx, logs, slot, log, requested, portion);
        } else {
            self.read_beyond_grant(cx, logs, slot, log, requested);
        }
        self.remote_misses += usize::from(slot.awaits_remote(logs));
    }

    pub fn has_skipped_loads(&self) -> bool {
        self.remote_misses > REMOTE_LOADS_MAX
    }

    fn read_within_grant(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        slot: &mut Slot,
        log: LogId,
        requested: Limits,
        portion: Portion,
    ) {
        let within_grant = requested.at_most(signed(self.granted_bytes));
        let allowed = match portion {
            Portion::OneBatch => requested.at_most(0),
            Portion::Turn => Limits {
                first_bytes_max: requested.max_bytes,
                ..within_grant
            },
            Portion::Remainder => within_grant,
        };
        let is_limited = allowed.max_bytes < requested.max_bytes;
        mutate!(cx.mutants, Mutant::OmitBatchAboveGrant if is_limited
            => let allowed = Limits { first_bytes_max: 0, ..allowed });
        slot.read(cx, logs, log, self.reader, allowed);
        let mut is_shortened = is_limited && slot.result.more;
        if slot.bytes == 0 && slot.result.more && allowed.admits_records() {
            let unread_bytes = slot.unread_bytes(logs, self.reader).max(1);
            let max_bytes = u32::try_from(allowed.max_bytes).unwrap_or(0);
            let block_bytes = Read::block_bytes(max_bytes).min(self.granted_bytes) as u32;
            let block_bytes = block_bytes.max(self.batch_bytes);
            let from_disk = Limits {
                block_bytes,
                ..allowed.at_most(signed(unread_bytes))
            };
            slot.read(cx, logs, log, self.reader, from_disk);
            if slot.reading.is_some() {
                self.used_bytes += unread_bytes.min(slot.bytes.max(block_bytes.into()));
                if portion != Portion::Remainder {
                    // The size of its batch is unknown, and counts towards the client's limit.
                    let bytes_max = unread_bytes.min(requested.max_bytes.unsigned_abs());
                    slot.bytes = slot.bytes.max(bytes_max);
                }
            }
            is_shortened &= signed(unread_bytes) > allowed.max_bytes;
        }
        self.used_bytes += slot.memory_bytes();
        // A partition whose disk read has failed at once leaves its claim to the next.
        let has_failed = slot.result.error != ErrorCode::NONE;
        slot.is_shortened = is_shortened && !has_failed && !slot.awaits_remote(logs);
    }

    fn read_beyond_grant(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        slot: &mut Slot,
        log: LogId,
        requested: Limits,
    ) {
        slot.read(cx, logs, log, self.reader, requested.at_most(0));
        if slot.bytes == 0 && !(slot.result.more && requested.admits_records()) {
            return;
        }
        if slot.unread_bytes(logs, self.reader) <= self.spare_bytes {
            slot.read(cx, logs, log, self.reader, requested);
            self.spare_bytes = self.spare_bytes.saturating_sub(slot.memory_bytes());
        } else if !(slot.buffer).is_some_and(|buffer| self.memory.holds(self.budget, buffer)) {
            slot.read_offsets(cx, logs, log, self.reader);
        }
        slot.is_shortened = slot.result.more;
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
