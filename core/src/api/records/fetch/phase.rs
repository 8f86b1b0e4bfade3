//! The phases of a Fetch request, and the transitions between them.
//!
//! ```text
//! Running -> LongPoll             -> Running, reads its slots again
//! Running -> AwaitingMemory       -> Running, reads its slots again
//! Running -> Reading              -> Running, has its records
//! Running -> Reading -> Rereading -> Running, reads its slots again
//! ```
//!
//! A fetch may wait several times. It responds only from `Running`.

use std::collections::BTreeMap;

use trialog_base::time::Instant;
use trialog_log::ReadId;
use trialog_wire::ids::LogId;

/// The slot of each disk read in flight.
pub(super) type DiskReads = BTreeMap<ReadId, usize>;

/// What a fetch waits for.
#[derive(Clone, Debug)]
pub(super) enum FetchPhase {
    /// Nothing: it responds or begins a wait in this step.
    Running(WithoutGrant),
    /// More records in its partitions. It holds none meanwhile.
    LongPoll(LongPoll),
    /// Its turn in the queue of its budget. It holds no records meanwhile.
    AwaitingMemory { deadline: Option<Instant> },
    /// Its disk reads, whose memory is reserved.
    Reading(DiskReads, WithoutGrant),
    /// Its remaining disk reads, whose records it then drops. One has returned nothing, or has
    /// found a batch that exceeds the reservation.
    Rereading(DiskReads),
}

/// What a fetch does if it has records to return, but no grant of memory for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WithoutGrant {
    Wait,
    /// Its wait for memory has timed out, so it responds with what needs no grant.
    Respond,
}

/// Finds the slot of a changed partition without scanning thousands.
#[derive(Clone, Debug, Default)]
pub(super) struct LongPoll {
    /// Empty in a session, which knows the slots itself.
    pub by_log: BTreeMap<LogId, usize>,
    /// The sum of [`Slot::readable`](super::slot::Slot::readable).
    pub readable: u64,
    /// It only waits for the other changes of this step.
    pub is_satisfied: bool,
}

impl FetchPhase {
    pub fn is_running(&self) -> bool {
        matches!(self, FetchPhase::Running(_))
    }

    pub fn is_polling(&self) -> bool {
        matches!(self, FetchPhase::LongPoll(_))
    }

    pub fn has_reads(&self) -> bool {
        matches!(self, FetchPhase::Reading(reads, _) | FetchPhase::Rereading(reads) if !reads.is_empty())
    }

    pub fn await_data(&mut self, long_poll: LongPoll) {
        assert!(self.is_running(), "{self:?} cannot begin a long poll");
        *self = FetchPhase::LongPoll(long_poll);
    }

    pub fn await_memory(&mut self, deadline: Option<Instant>) {
        assert!(self.is_running(), "{self:?} cannot wait for memory");
        *self = FetchPhase::AwaitingMemory { deadline };
    }

    pub fn await_reads(&mut self, reads: DiskReads) {
        let FetchPhase::Running(without_grant) = *self else {
            unreachable!("{self:?} cannot read from disk");
        };
        *self = FetchPhase::Reading(reads, without_grant);
    }

    /// A disk read has ended. Returns its slot.
    pub fn end_read(&mut self, read: ReadId) -> usize {
        let (FetchPhase::Reading(reads, _) | FetchPhase::Rereading(reads)) = self else {
            unreachable!("a disk read has ended in {self:?}");
        };
        reads.remove(&read).expect("it watches only its own reads")
    }

    /// Has all slots read again once the remaining disk reads have ended.
    pub fn reread(&mut self) {
        let (FetchPhase::Reading(reads, _) | FetchPhase::Rereading(reads)) = self else {
            unreachable!("{self:?} has no disk read to repeat");
        };
        *self = FetchPhase::Rereading(std::mem::take(reads));
    }

    /// Ends any wait.
    pub fn resume(&mut self, without_grant: WithoutGrant) {
        assert!(
            !self.is_running() && !self.has_reads(),
            "{self:?} cannot resume"
        );
        *self = FetchPhase::Running(without_grant);
    }
}
