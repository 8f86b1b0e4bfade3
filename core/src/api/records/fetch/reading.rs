//! Reads the partitions of a fetch within its memory, or queues the fetch for that memory.

use trialog_base::config::memory::Budget;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::rng::keyed;
use trialog_base::trigger::Trigger;
use trialog_partition::LocalLogs;
use trialog_partition::selector::{Location, preferred_read_replica};
use trialog_wire::ErrorCode;
use trialog_wire::ids::{ConnId, LogId};

use super::Fetches;
use super::allowance::{Allowance, Portion};
use super::phase::{DiskReads, FetchPhase, WithoutGrant};
use super::request::PendingFetch;
use super::slot::{Limits, Slot};
use super::throttling::LeaderThrottle;
use crate::api::connection::Connections;
use crate::api::delayed::DelayedOperations;
use crate::api::response_memory::{FETCH_WAIT, Payload, ResponseMemory};
use crate::instrumentation::{Mark, Mutant};

/// A consumer is at the end of its logs while it lags by at most this fraction of that budget.
const TAIL_DIVISOR: u64 = 16;
const TAIL_BYTES_MAX: u64 = 4 << 20;

/// What a fetch passes on to the next one of its connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Hints {
    /// The first partition that the memory did not cover. A session rotates its partitions itself.
    resume_at: Option<LogId>,
    /// The size of a batch on disk that did not fit into an ordinary block.
    batch_bytes: u32,
}

/// The memory of one fetch.
#[derive(Clone, Debug)]
pub(super) struct FetchMemory {
    pub budget: Budget,
    hints: Hints,
    /// The grant of the last read.
    pub grant: Option<u64>,
    /// The slot that it began with.
    first_slot: usize,
    /// The slot that got only one batch, because it precedes `first_slot`.
    one_batch_slot: Option<usize>,
    /// It has left the blocks of some partitions in the object store to a later fetch.
    has_skipped_loads: bool,
}

impl Default for FetchMemory {
    fn default() -> FetchMemory {
        FetchMemory {
            budget: Budget::TailFetches,
            hints: Hints::default(),
            grant: None,
            first_slot: 0,
            one_batch_slot: None,
            has_skipped_loads: false,
        }
    }
}

impl FetchMemory {
    pub fn has_grant(&self) -> bool {
        self.grant.is_some()
    }

    /// Whether one disk read may return this many bytes.
    pub fn covers(&self, bytes: usize) -> bool {
        bytes as u64 <= self.grant.unwrap_or(0).max(self.hints.batch_bytes.into())
    }
}

impl PendingFetch {
    /// Whether it has records to return, and should wait for a grant for them.
    pub(super) fn needs_grant(&self) -> bool {
        self.memory.grant.is_none()
            && matches!(self.phase, FetchPhase::Running(WithoutGrant::Wait))
            && self.is_shortened()
    }

    /// A disk read has found a batch that exceeds its reservation.
    pub(super) fn on_large_batch(&mut self, bytes: u32) {
        let hints = &mut self.memory.hints;
        hints.batch_bytes = hints.batch_bytes.max(with_margin(bytes));
        self.phase.reread();
    }

    /// The disk read of a slot has failed, or has found no batch. As in Kafka, that slot spends neither the
    /// response's bytes nor its right to one batch of any size. Otherwise a corrupt batch would starve later partitions.
    pub(super) fn on_fruitless_read(&mut self, index: usize) {
        let is_unserved = |slot: &Slot| slot.result.more && slot.result.records.is_empty();
        let mut slots = self.slots.iter().enumerate();
        if slots.any(|(other, slot)| other != index && is_unserved(slot)) {
            let slot = &mut self.slots[index];
            slot.log = None;
            slot.is_shortened = false;
            self.phase.reread();
        }
    }

    pub(super) fn is_shortened(&self) -> bool {
        self.slots.iter().any(|slot| slot.is_shortened)
    }

    pub(super) fn payload(&self) -> Payload {
        let shortened_to = self.memory.grant.filter(|_| self.is_shortened());
        let mut payload = Payload::new(self.memory.budget, shortened_to);
        for slot in &self.slots {
            payload.add(slot.result.records.len() as u64, slot.buffer);
        }
        payload
    }

    fn choose_budget(&self, cx: &mut Cx, memory: &ResponseMemory, logs: &LocalLogs) -> Budget {
        let is_follower = self.ctx.from_replica;
        mutate!(cx.mutants, Mutant::QueueFollowersWithConsumers => let is_follower = false);
        if is_follower {
            return Budget::ReplicaFetches;
        }
        let lag_max = (memory.limit_bytes(Budget::TailFetches) / TAIL_DIVISOR).min(TAIL_BYTES_MAX);
        let mut lags = (self.slots.iter()).map(|slot| slot.unread_bytes(logs, self.reader));
        let is_at_end = lags.try_fold(lag_max, u64::checked_sub).is_some();
        mutate!(cx.mutants, Mutant::ReadBacklogFromTailBudget => let is_at_end = true);
        mutate!(cx.mutants, Mutant::QueueTailBehindBacklog => let is_at_end = false);
        if is_at_end {
            Budget::TailFetches
        } else {
            memory.backlog_budget(self.ctx.conn)
        }
    }

    /// A client may list its partitions in the same order every time, which would starve the last
    /// ones. The response keeps the order of the request.
    fn choose_first_slot(&self) -> usize {
        let resume_at = self.memory.hints.resume_at;
        if resume_at.is_none() || self.session.session().is_some() {
            return 0;
        }
        let listed = self.slots.iter().position(|slot| slot.log == resume_at);
        // The client alternates between lists, so chance has to be fair.
        listed.unwrap_or_else(|| {
            (keyed(self.ctx.id.0, 0, [0; 4]) % self.slots.len().max(1) as u64) as usize
        })
    }

    /// Where the next fetch should begin, if the memory has limited this one.
    fn first_unserved(&self) -> Option<LogId> {
        if !self.is_shortened() && !self.memory.has_skipped_loads {
            return None;
        }
        // With a grant, the first slot has had its turn, even if it could return nothing.
        let mut later = (self.reading_order()).skip(usize::from(self.memory.grant.is_some()));
        let unserved = later.find(|&index| {
            let result = &self.slots[index].result;
            result.more && (result.records.is_empty() || Some(index) == self.memory.one_batch_slot)
        });
        self.slots[unserved?].log
    }

    fn reading_order(&self) -> impl Iterator<Item = usize> + use<> {
        (self.memory.first_slot..self.slots.len()).chain(0..self.memory.first_slot)
    }
}

impl Fetches {
    /// Chooses the budget of a new fetch, which keeps it to its end.
    pub(super) fn plan_memory(
        &self,
        cx: &mut Cx,
        conns: &Connections,
        logs: &LocalLogs,
        fetch: &mut PendingFetch,
    ) {
        fetch.memory.budget = fetch.choose_budget(cx, &conns.memory, logs);
        fetch.memory.hints = self.hints.get(&fetch.ctx.conn).copied().unwrap_or_default();
        let first_slot = fetch.choose_first_slot();
        if first_slot > 0 {
            cx.out.mark(Mark::FetchRotated);
        }
        mutate!(cx.mutants, Mutant::StarveLastPartitions => let first_slot = 0);
        fetch.memory.first_slot = first_slot;
    }

    /// Reads every partition, within the limits of the request, its memory and the replication
    /// throttle. `is_recorded`: the leader has recorded the fetch as its follower's progress.
    pub(super) fn read_all(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        fetch: &mut PendingFetch,
        is_recorded: bool,
    ) {
        let reader = fetch.reader;
        let FetchMemory { budget, hints, .. } = fetch.memory;
        let grant = conns.memory.grant(fetch.ctx.conn, budget);
        mutate!(cx.mutants, Mutant::ReadWithoutGrant if grant.is_none()
            => let grant = Some(conns.memory.small_bytes(budget)));
        mutate!(cx.mutants, Mutant::IgnoreReaderRate if grant.is_some()
            => let grant = Some(conns.memory.limit_bytes(budget) / 4));
        fetch.memory.grant = grant;
        let mut reading = Reading {
            throttling: &mut self.throttling,
            allowance: Allowance::new(&conns.memory, budget, grant, reader, hints.batch_bytes),
            left: Limits {
                max_bytes: fetch.max_bytes,
                first_bytes_max: Limits::ANY_SIZE,
                block_bytes: 0,
            },
            is_recorded,
            reads: DiskReads::new(),
        };
        let first = reading.read_first_partition(cx, logs, fetch);
        fetch.memory.one_batch_slot = first;
        let mut portion = first.map_or(Portion::Remainder, |_| Portion::Turn);
        for index in fetch.reading_order().filter(|index| Some(*index) != first) {
            if reading.read_slot(cx, logs, fetch, index, portion) > 0 {
                portion = Portion::Remainder;
            }
        }
        let Reading {
            allowance, reads, ..
        } = reading;
        fetch.memory.has_skipped_loads = allowance.has_skipped_loads();
        let used_bytes = allowance.used_bytes;
        if !reads.is_empty() {
            fetch.phase.await_reads(reads);
            mutate!(cx.mutants, Mutant::ReadDiskWithoutReservation => let used_bytes = 0);
            conns.memory.reserve(cx, fetch.ctx.conn, budget, used_bytes);
        }
    }

    pub(super) fn await_grant(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        mut fetch: PendingFetch,
    ) {
        self.drop_records(cx, &mut fetch);
        fetch.charge_wait(conns);
        // It reads as soon as it gets its turn, and reserves the exact size then.
        conns.memory.wait(cx, &fetch.ctx, fetch.memory.budget, 0);
        cx.out.mark(Mark::FetchAwaitedMemory);
        let deadline = fetch.poll_deadline.max(cx.now.mono + FETCH_WAIT);
        let deadline = (!fetch.must_return_records()).then_some(deadline);
        fetch.phase.await_memory(deadline);
        fetch.wait(cx, logs, delayed);
    }

    /// A waiting fetch holds no records. It reads them again when it completes.
    pub(super) fn drop_records(&mut self, cx: &mut Cx, fetch: &mut PendingFetch) {
        for slot in &mut fetch.slots {
            slot.drop_records();
            self.throttling.refund(slot);
        }
        cx.wake(Trigger::Fetches);
    }

    /// Keeps what the next fetch of the connection should know of this one, which is complete.
    pub(super) fn save_hints(&mut self, conns: &Connections, fetch: &PendingFetch) {
        let mut hints = fetch.memory.hints;
        hints.resume_at = fetch.first_unserved();
        if hints.batch_bytes > 0 && fetch.memory.grant.is_some() {
            let largest = fetch
                .slots
                .iter()
                .map(|slot| slot.result.records.len())
                .max();
            hints.batch_bytes = hints
                .batch_bytes
                .min(with_margin(largest.unwrap_or(0) as u32));
        }
        if hints == Hints::default() {
            self.hints.remove(&fetch.ctx.conn);
        } else if !conns.is_gone(&fetch.ctx) {
            self.hints.insert(fetch.ctx.conn, hints);
        }
    }

    pub fn on_disconnect(&mut self, conn: ConnId) {
        self.hints.remove(&conn);
    }
}

/// One pass over the partitions of a fetch.
struct Reading<'a> {
    throttling: &'a mut LeaderThrottle,
    allowance: Allowance<'a>,
    /// What remains of the client's limits.
    left: Limits,
    is_recorded: bool,
    reads: DiskReads,
}

impl Reading<'_> {
    /// If a consumer's fetch resumes beyond its first partition with records, reads one batch of that
    /// partition, and returns its index.
    fn read_first_partition(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        fetch: &mut PendingFetch,
    ) -> Option<usize> {
        if !fetch.reader.is_client() {
            return None;
        }
        for index in 0..fetch.memory.first_slot {
            let slot = &fetch.slots[index];
            let is_loading = |log| logs.store.awaits_remote(log, slot.result.position.offset);
            if slot.unread_bytes(logs, fetch.reader) == 0 || slot.log.is_some_and(is_loading) {
                continue;
            }
            mutate!(cx.mutants, Mutant::RotatePastFirstPartition => return None);
            let bytes = self.read_slot(cx, logs, fetch, index, Portion::OneBatch);
            let slot = &mut fetch.slots[index];
            if bytes > 0 || slot.is_shortened {
                return Some(index);
            }
            if slot.result.error != ErrorCode::NONE {
                // A second read, without memory for the disk, would succeed without a batch.
                slot.log = None;
            }
        }
        None
    }

    /// Returns the bytes that the slot has read, or may read from disk.
    fn read_slot(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        fetch: &mut PendingFetch,
        index: usize,
        portion: Portion,
    ) -> u64 {
        let (reader, fetcher) = (fetch.reader, fetch.fetcher());
        let slot = &mut fetch.slots[index];
        let Some(log) = slot.log else {
            return 0;
        };
        let preferred = fetch.rack.as_deref().and_then(|rack| {
            let listener = fetch.ctx.listener_name(logs.config);
            let location = Location { rack, listener };
            let (partition, offset) = (logs.partitions.of(log)?, slot.result.position.offset);
            preferred_read_replica(logs.image, partition, location, offset, cx.mutants)
        });
        let (throttling, left) = (&mut *self.throttling, self.left);
        match throttling.limit(cx, logs, reader, slot, self.is_recorded) {
            _ if preferred.is_some() => {
                slot.read_offsets(cx, logs, log, reader);
                slot.result.preferred_replica = preferred.filter(|_| !slot.is_urgent());
            }
            Some(0) => {
                slot.read_offsets(cx, logs, log, reader);
                throttling.hold(cx, slot, reader, fetcher);
            }
            Some(limit) => {
                let limits = left.at_most(i64::try_from(limit).unwrap_or(i64::MAX));
                self.allowance.read(cx, logs, slot, log, limits, portion);
                throttling.reserve(cx.now.mono, slot);
            }
            None => self.allowance.read(cx, logs, slot, log, left, portion),
        }
        if let Some(read) = slot.reading {
            self.reads.insert(read, index);
        }
        let unspent = left.max_bytes.saturating_sub_unsigned(slot.bytes).max(0);
        mutate!(cx.mutants, Mutant::ForgetSpentBytes => let unspent = left.max_bytes);
        self.left.max_bytes = unspent;
        if slot.bytes > 0 {
            self.left.first_bytes_max = 0;
        }
        slot.bytes
    }
}

/// The batches of one producer differ a little in size.
fn with_margin(batch_bytes: u32) -> u32 {
    batch_bytes.saturating_add(batch_bytes / 8)
}
