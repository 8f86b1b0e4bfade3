//! Fills the buffer of a share partition: a read of the log, and then a job that finds the batch boundaries.

use trialog_base::config::memory::Budget;
use trialog_base::io::{Component, Cx, Effect};
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::work::{BatchSpan, Job};
use trialog_log::{ReadOutcome, Records};
use trialog_partition::LocalLogs;
use trialog_partition::read::{Isolation, ReadRequest, read};
use trialog_wire::ErrorCode;
use trialog_wire::ids::Offset;

use super::buffer::{Buffer, Source};
use super::{Purpose, Resources, SharePartition};
use crate::Mutant;
use crate::window::Batch;

/// The most reads and jobs in flight on a broker.
const READS_MAX: usize = 32;
const READ_BYTES_MIN: usize = 64 << 10;
const READ_BYTES_MAX: usize = 4 << 20;
/// A read aims at this many records, which serve several fetches.
const READ_RECORDS: usize = 4_000;
/// The estimate before the first read.
const RECORD_BYTES: usize = 256;

#[derive(Clone, Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Requested(Instant),
    Reading(Source),
    Listing(Source, Records),
    /// A read at this time has requested the offset from the object store. The block wakes the fetches, like a commit.
    Remote(i64, Instant),
    Failed(ErrorCode, Instant),
}

/// The read of one share partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Reading {
    stage: Stage,
    /// The mean size of a record in the last read.
    record_bytes: Option<usize>,
}

impl Resources {
    pub(super) fn may_read(&self) -> bool {
        self.reads.len() + self.jobs.len() < READS_MAX
    }
}

impl SharePartition {
    /// The end of the offsets that the group may receive.
    pub(super) fn visible_end(&self, logs: &LocalLogs) -> i64 {
        let high_watermark = logs
            .partitions
            .of(self.log)
            .map_or(Offset(0), |replica| replica.high_watermark());
        match self.settings.is_read_committed {
            true => logs.store.last_stable_offset(self.log, high_watermark).0,
            false => high_watermark.0,
        }
    }

    /// Whether `offset` was requested from the object store since `received_at`, and has not arrived.
    pub(super) fn awaits_remote(
        &self,
        logs: &LocalLogs,
        offset: i64,
        received_at: Instant,
    ) -> bool {
        matches!(self.reading.stage, Stage::Remote(from, at) if from == offset && at >= received_at)
            && logs.store.awaits_remote(self.log, Offset(offset))
    }

    /// Requests a read unless one is in progress, and returns since when it is. Fails if a read has failed since `received_at`.
    pub(super) fn request_read(
        &mut self,
        cx: &mut Cx,
        resources: &mut Resources,
        received_at: Instant,
    ) -> Result<Instant, ErrorCode> {
        match self.reading.stage {
            Stage::Failed(error, at) if at >= received_at => Err(error),
            Stage::Requested(at) => Ok(at),
            Stage::Reading(source) | Stage::Listing(source, _) => Ok(source.requested_at),
            Stage::Idle | Stage::Remote(..) | Stage::Failed(..) => {
                self.reading.stage = Stage::Requested(cx.now.mono);
                resources.mark_changed(cx, self.id);
                Ok(cx.now.mono)
            }
        }
    }

    /// Starts a requested read. `loaded` share partitions divide the memory for buffers.
    pub(super) fn start_read(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        resources: &mut Resources,
        loaded: usize,
    ) {
        let Stage::Requested(requested_at) = self.reading.stage else {
            return;
        };
        let visible = self.visible_end(logs);
        let Some(from) = self
            .window
            .next_available(&self.settings)
            .filter(|from| *from < visible)
        else {
            self.reading.stage = Stage::Idle;
            return;
        };
        if !resources.may_read() {
            resources.deferred.insert(self.id);
            return;
        }
        let is_read_committed = self.settings.is_read_committed;
        self.reading.stage = Stage::Reading(Source {
            from,
            visible,
            is_read_committed,
            requested_at,
        });
        resources.buffers.bytes_max = logs.config.budget(Budget::ShareBuffers) as usize;
        let bytes = self.reading.record_bytes.unwrap_or(RECORD_BYTES) * READ_RECORDS;
        let bytes = bytes
            .min(resources.buffers.bytes_max / loaded)
            .clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        self.read(cx, logs, resources, Purpose::Delivery, from, bytes);
    }

    /// Reads from the log. [`SharePartition::on_read`] gets the result, at once or later.
    pub(super) fn read(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        resources: &mut Resources,
        purpose: Purpose,
        from: i64,
        bytes: usize,
    ) {
        let request = ReadRequest {
            block_bytes_max: u32::MAX,
            is_direct: false,
            component: Component::Share,
            from: Offset(from),
            max_bytes: bytes as i64,
            at_least_one: true,
            current_epoch: Some(self.leader_epoch),
            last_epoch: None,
            isolation: match purpose == Purpose::Delivery && self.settings.is_read_committed {
                true => Isolation::LastStableOffset,
                false => Isolation::HighWatermark,
            },
            any_replica: false,
        };
        match read(cx, logs.store, logs.partitions, self.log, request).map(|result| result.outcome)
        {
            Ok(ReadOutcome::Later(read)) => _ = resources.reads.insert(read, (self.id, purpose)),
            Ok(ReadOutcome::Ready(_)) if logs.store.awaits_remote(self.log, Offset(from)) => {
                match purpose {
                    Purpose::Delivery => self.reading.stage = Stage::Remote(from, cx.now.mono),
                    Purpose::DeadLetters
                        if logs.store.is_remote_unavailable(self.log, Offset(from)) =>
                    {
                        self.on_originals_read(cx, resources, Err(ErrorCode::REPLICA_NOT_AVAILABLE))
                    }
                    Purpose::DeadLetters => self.postpone_dead_letters(cx),
                }
            }
            Ok(ReadOutcome::Ready(records)) => self.on_read(cx, resources, purpose, Ok(records)),
            Err(error) => self.on_read(cx, resources, purpose, Err(error)),
        }
    }

    /// The segment has left the disk during the read. The next read finds its copy.
    pub(super) fn on_moved_to_remote(&mut self, cx: &Cx, purpose: Purpose) {
        match purpose {
            Purpose::Delivery => self.reading.stage = Stage::Idle,
            Purpose::DeadLetters => self.postpone_dead_letters(cx),
        }
    }

    pub(super) fn on_read(
        &mut self,
        cx: &mut Cx,
        resources: &mut Resources,
        purpose: Purpose,
        outcome: Result<Records, ErrorCode>,
    ) {
        if purpose == Purpose::DeadLetters {
            return self.on_originals_read(cx, resources, outcome);
        }
        let Stage::Reading(source) = self.reading.stage else {
            return;
        };
        self.reading.stage = match outcome {
            Ok(records) => {
                let (token, job) = (
                    resources.jobs.wait(self.id),
                    Job::ListBatches(records.parts.clone()),
                );
                cx.out.push(Effect::Work { token, job });
                Stage::Listing(source, records)
            }
            // Retention has overtaken the read. Share consumers do not know that error, and the next fetch skips ahead.
            Err(ErrorCode::OFFSET_OUT_OF_RANGE) => {
                Stage::Failed(ErrorCode::OFFSET_NOT_AVAILABLE, cx.now.mono)
            }
            Err(error) => Stage::Failed(error, cx.now.mono),
        };
    }

    pub(super) fn on_listed(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        resources: &mut Resources,
        spans: &[BatchSpan],
    ) {
        let Stage::Listing(source, records) = std::mem::take(&mut self.reading.stage) else {
            return;
        };
        // The aborted transactions are unknown if the records have left the disk or the cache meanwhile. The fetch reads them again.
        let is_unknown = |span: &BatchSpan| {
            span.producer.is_some()
                && (logs.store.awaits_remote(self.log, span.last)
                    || logs.check_aborted_known(self.log, span.last).is_err())
        };
        if source.is_read_committed && spans.iter().any(is_unknown) {
            return;
        }
        let (mut batches, mut next, mut position) =
            (Vec::with_capacity(spans.len()), source.from, 0);
        let mut push = |end: i64, len: usize, is_deliverable: bool| {
            if end > next {
                batches.push(Batch {
                    offsets: next..end,
                    bytes: position..position + len,
                    is_deliverable,
                });
                next = end;
            }
            position += len;
        };
        for span in spans {
            mutate!(cx.mutants, Mutant::StallShareAtMarker if !span.has_records => break);
            if let Some(first) = span.first {
                push(first.0, 0, false);
            }
            // The response has no list of aborted transactions, so the client cannot filter them.
            let is_aborted = source.is_read_committed
                && span.producer.is_some_and(|producer| {
                    logs.store
                        .aborted(self.log, span.last, span.last.next())
                        .any(|(id, _)| id == producer)
                });
            mutate!(cx.mutants, Mutant::ShareAbortedRecords => let is_aborted = false);
            push(
                span.last.next().0,
                span.len as usize,
                span.has_records && !is_aborted,
            );
        }
        if records.parts.is_empty() {
            push(records.next.0.min(source.visible), 0, false);
        }
        self.reading.record_bytes = position.checked_div((next - source.from) as usize);
        resources
            .buffers
            .insert(self.id, Buffer::new(source, batches, records.parts));
    }
}
