//! The second pass of an upload: commits COPY_SEGMENT_STARTED, writes the objects, and commits COPY_SEGMENT_FINISHED.
//!
//! A failed request is repeated with the same name and bytes, so an outage adds no metadata. Each write needs a current catalog in which the
//! copy is still started. That bounds how long after DELETE_SEGMENT_STARTED a write can land.
//!
//! A mount can vanish and return during a transfer, which leaves objects in the directory below it.
//! Such a copy must not finish. So a transfer ends once the marker is missing, and looks for its
//! records again after it has read the marker.

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::mutate;
use trialog_base::object::{ObjectDone, ObjectError, ObjectOp, ObjectResult};
use trialog_base::time::Instant;
use trialog_wire::ids::{LogId, Offset};
use trialog_wire::{Parts, Str};

use crate::backoff::Backoff;
use crate::binding::Marker;
use crate::catalog::PartitionKey;
use crate::checks::is_conclusive;
use crate::consumer::Consumer;
use crate::context::{Completion, Context, Ticket};
use crate::instrumentation::{Mark, Mutant};
use crate::layout::ObjectNames;
use crate::segment::State;
use crate::verification::Verified;

/// The time for a record to come back through the consumer.
const READ_BACK_MS: i64 = 10_000;

/// After so many failed completions in a store that responds, the parts are sent again.
const COMPLETIONS_MAX: u32 = 8;

/// After so many failures of one part, a new multipart upload starts. The store may reject the id.
const PART_FAILURES_MAX: u32 = 16;

/// From so many failures on, a denied transfer is parked.
const DENIALS_MAX: u32 = 3;

/// The operation that fails if the store has acknowledged an object and does not have it.
const CONFIRMATION: &str = "confirm-upload";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    FirstCopy,
    /// The store has lost a finished copy, or the leader has left a gap between two.
    Repair,
}

impl Reason {
    /// A first copy waits until all local records below its `start` have a finished one.
    pub fn may_finish(self, ctx: &mut Context, log: LogId, start: Offset) -> bool {
        let is_next = ctx
            .view(log)
            .is_some_and(|view| start <= view.copied_end.max(view.start));
        mutate!(ctx.cx.mutants, Mutant::FinishUploadsInAnyOrder if self == Reason::FirstCopy
            => let is_next = true);
        is_next || self == Reason::Repair
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Announcing(Instant),
    /// Holds no records and no slot, because a policy may deny only this partition.
    Parked,
    CreatingUpload,
    WritingLog,
    CompletingUpload,
    /// A completion has failed, and may have taken effect.
    FindingLog,
    WritingIndexes,
    WritingManifest,
    /// The objects count only if the store is still the cluster's.
    ReadingMarker,
    ConfirmingLog,
    Finishing,
}

#[derive(Clone, Debug)]
pub struct Transfer {
    log: LogId,
    topic: Str,
    key: PartitionKey,
    verified: Verified,
    reason: Reason,
    stage: Stage,
    waiting: Option<Ticket>,
    retry_at: Instant,
    backoff: Backoff,
    failed_completions: u32,
    /// The id of the multipart upload, and those of its parts.
    upload: Option<(String, Vec<String>)>,
    /// The bytes of the segment that are written, those that follow them, and the offset after these.
    written: usize,
    buffer: Parts,
    next: Offset,
}

impl Transfer {
    pub fn start(
        ctx: &mut Context,
        consumer: &Consumer,
        log: LogId,
        verified: Verified,
        reason: Reason,
    ) -> Option<Transfer> {
        let partition = ctx.logs.partitions.of(log)?;
        let (topic, key) = (
            partition.topic.clone(),
            (partition.topic_id, partition.index),
        );
        let record = ctx
            .author(&topic, key)
            .started(&verified.segment, !verified.has_aborted);
        let shard = consumer.current_shard(ctx, key)?;
        if ctx.io.writer.has_backlog(shard) || !ctx.may_write() {
            return None;
        }
        // It is never repeated: a late duplicate could bring back a deleted segment.
        let waiting = Some(ctx.write(shard, &[record]));
        let stage = Stage::Announcing(ctx.after_ms(READ_BACK_MS));
        Some(Transfer {
            log,
            topic,
            key,
            next: verified.from,
            verified,
            reason,
            stage,
            waiting,
            retry_at: Instant(0),
            backoff: Backoff::default(),
            failed_completions: 0,
            upload: None,
            written: 0,
            buffer: Parts::new(),
        })
    }

    /// `None` once the transfer has ended, with or without success.
    pub fn poll(&mut self, ctx: &mut Context, consumer: &Consumer) -> Option<()> {
        let state = self.state(consumer);
        mutate!(ctx.cx.mutants, Mutant::PutBeforeIntent
            if state.is_none() && matches!(self.stage, Stage::Announcing(_))
            => let state = Some(State::CopyStarted));
        match (state, self.stage) {
            (Some(State::CopyStarted), Stage::Announcing(_)) => self.rewind(ctx),
            (Some(State::CopyStarted), _) => {}
            (None, Stage::Announcing(deadline)) => {
                let has_failed =
                    matches!(ctx.take(self.waiting?), Some(Completion::Written(false)));
                return (!has_failed && !ctx.has_reached(deadline)).then_some(());
            }
            (Some(State::CopyFinished), _) => {
                ctx.cx.out.mark(Mark::SegmentUploaded);
                let segment = &self.verified.segment;
                decision!(
                    ctx.cx.out,
                    Subject::records(&self.topic, self.key.1, segment.start..segment.end),
                    "counts a segment as uploaded",
                    "the remote metadata lists it as finished",
                    id = segment.id,
                    bytes = segment.size,
                    last_epoch = segment.last_epoch()
                );
                return None;
            }
            _ => return None,
        }
        let is_misplaced = !ctx.may_write() && self.stage != Stage::Finishing;
        if is_misplaced {
            return None;
        }
        loop {
            if self.waiting.is_none() && ctx.has_reached(self.retry_at) {
                match consumer
                    .current_shard(ctx, self.key)
                    .filter(|_| ctx.is_connected && ctx.may_write())
                {
                    Some(shard) => self.waiting = self.issue(ctx, shard),
                    None => ctx.wake_at(ctx.after_backoff()),
                }
            }
            let Some(result) = self.waiting.and_then(|ticket| ctx.take(ticket)) else {
                return Some(());
            };
            self.waiting = None;
            self.on_result(ctx, result)?;
        }
    }

    pub fn abort(&mut self, ctx: &mut Context) {
        if let Some((upload, _)) = self.upload.take() {
            ctx.request(self.names().log(), ObjectOp::AbortUpload { upload });
        }
    }

    pub fn is_parked(&self) -> bool {
        self.stage == Stage::Parked
    }

    /// Returns true if a parked transfer starts over, and needs a slot again.
    pub fn unpark(&mut self, ctx: &mut Context) -> bool {
        let is_due = self.is_parked() && ctx.has_reached(self.retry_at);
        if is_due {
            self.rewind(ctx);
            ctx.wake_at(ctx.now());
        }
        is_due
    }

    pub fn is_finished(&self, consumer: &Consumer) -> bool {
        self.state(consumer) == Some(State::CopyFinished)
    }

    fn state(&self, consumer: &Consumer) -> Option<State> {
        let log = consumer.catalog.logs.get(&self.key)?;
        Some(log.segment(self.verified.segment.id)?.state)
    }

    fn names(&self) -> ObjectNames {
        ObjectNames::new(&self.topic, self.key, &self.verified.segment)
    }

    fn unwritten(&self) -> usize {
        self.verified.segment.size as usize - self.written
    }

    fn rewind(&mut self, ctx: &mut Context) {
        self.abort(ctx);
        self.failed_completions = 0;
        (self.written, self.buffer, self.next, self.waiting) =
            (0, Parts::new(), self.verified.from, None);
        self.stage = if self.unwritten() > ctx.part_bytes() {
            Stage::CreatingUpload
        } else {
            Stage::WritingLog
        };
    }

    fn issue(&self, ctx: &mut Context, shard: usize) -> Option<Ticket> {
        let (names, segment) = (self.names(), &self.verified.segment);
        let len = self.unwritten().min(ctx.part_bytes());
        let (key, op) = match self.stage {
            Stage::Announcing(_) | Stage::Parked => return None,
            Stage::CreatingUpload => (names.log(), ObjectOp::CreateUpload),
            Stage::WritingLog if self.buffer.len() < len => {
                return Some(ctx.read(
                    self.log,
                    self.next..segment.end,
                    crate::verification::READ_BYTES,
                ));
            }
            Stage::WritingLog => {
                let (data, _) = split(&self.buffer, len);
                let op = match &self.upload {
                    Some((upload, parts)) => ObjectOp::PutPart {
                        upload: upload.clone(),
                        index: parts.len() as u32,
                        at: self.written as u64,
                        data,
                    },
                    None => ObjectOp::Put(data),
                };
                (names.log(), op)
            }
            Stage::CompletingUpload => {
                let (upload, parts) = self.upload.clone()?;
                (names.log(), ObjectOp::CompleteUpload { upload, parts })
            }
            Stage::WritingIndexes => (
                names.indexes(),
                ObjectOp::Put(self.verified.indexes.clone()),
            ),
            Stage::WritingManifest => (
                names.manifest(),
                ObjectOp::Put(self.verified.manifest.clone()),
            ),
            Stage::FindingLog | Stage::ConfirmingLog => {
                return Some(ctx.check(names.log(), ObjectOp::Head));
            }
            Stage::ReadingMarker => return Some(ctx.marker()?.read(ctx)),
            Stage::Finishing if !self.reason.may_finish(ctx, self.log, segment.start) => {
                return None;
            }
            Stage::Finishing => {
                let record = ctx
                    .author(&self.topic, self.key)
                    .changed(segment.id, State::CopyFinished);
                return Some(ctx.write(shard, &[record]));
            }
        };
        ctx.may_upload().then(|| ctx.request(key, op))
    }

    /// `None` if the local segment is gone or has changed, or the objects may be in another store.
    fn on_result(&mut self, ctx: &mut Context, result: Completion) -> Option<()> {
        match result {
            Completion::Records(records) => {
                let records = records.filter(|records| {
                    (1..=self.unwritten() - self.buffer.len()).contains(&records.parts.len())
                })?;
                self.next = records.next;
                self.buffer.append(records.parts);
            }
            Completion::Object(result)
                if matches!(
                    self.stage,
                    Stage::FindingLog | Stage::ReadingMarker | Stage::ConfirmingLog
                ) =>
            {
                self.on_checked(ctx, &result)?
            }
            Completion::Object(Ok(done)) => self.on_stored(ctx, done)?,
            Completion::Object(Err(error)) => {
                mutate!(ctx.cx.mutants, Mutant::TrustUnknownPut if error == ObjectError::TimedOut
                    => return self.on_stored(ctx, ObjectDone::Done));
                self.on_failed(ctx, error);
            }
            Completion::Written(true) => self.retry_at = ctx.after_ms(READ_BACK_MS),
            _ => self.retry_at = ctx.after_backoff(),
        }
        Some(())
    }

    fn on_failed(&mut self, ctx: &mut Context, error: ObjectError) {
        self.back_off(ctx);
        let failures = self.backoff.failures();
        // The store has consumed or expired the parts.
        let is_upload_gone = self.upload.is_some() && error == ObjectError::NotFound;
        if self.stage == Stage::CompletingUpload {
            self.stage = Stage::FindingLog;
            self.failed_completions += if is_upload_gone { COMPLETIONS_MAX } else { 1 };
        } else if matches!(self.stage, Stage::CreatingUpload | Stage::WritingLog)
            && error == ObjectError::Denied
            && failures >= DENIALS_MAX
        {
            self.rewind(ctx);
            self.stage = Stage::Parked;
        } else if is_upload_gone || (self.upload.is_some() && failures >= PART_FAILURES_MAX) {
            self.rewind(ctx);
        }
    }

    fn on_checked(&mut self, ctx: &mut Context, result: &ObjectResult) -> Option<()> {
        let has_log = *result == Ok(ObjectDone::Size(self.verified.segment.size.into()));
        match self.stage {
            _ if !is_conclusive(result) => self.back_off(ctx),
            Stage::FindingLog if has_log => {
                self.upload = None;
                self.stage = Stage::WritingIndexes;
            }
            Stage::FindingLog if self.failed_completions < COMPLETIONS_MAX => {
                self.stage = Stage::CompletingUpload
            }
            Stage::ReadingMarker if Marker::is_found(ctx, result) => {
                self.stage = Stage::ConfirmingLog
            }
            Stage::ConfirmingLog if has_log => {
                ctx.io.health.set(CONFIRMATION, ctx.now(), false);
                self.stage = Stage::Finishing
            }
            Stage::ConfirmingLog => {
                ctx.io.health.set(CONFIRMATION, ctx.now(), true);
                let key = self.names().log();
                ctx.io.warn(
                    ctx.cx,
                    format_args!("{key} is missing or incomplete just after its upload"),
                );
                return None;
            }
            Stage::FindingLog => {
                self.back_off(ctx);
                self.rewind(ctx);
            }
            _ => return None,
        }
        Some(())
    }

    fn back_off(&mut self, ctx: &mut Context) {
        self.retry_at = self.backoff.after_failure(ctx);
        ctx.io.health.expect_retry(self.retry_at);
    }

    fn on_stored(&mut self, ctx: &Context, done: ObjectDone) -> Option<()> {
        self.backoff.reset();
        let is_multipart = self.upload.is_some();
        self.stage = match (self.stage, done) {
            (Stage::CreatingUpload, ObjectDone::Id(id)) => {
                self.upload = Some((id, Vec::new()));
                Stage::WritingLog
            }
            (Stage::WritingLog, ObjectDone::Id(id)) => {
                self.upload.as_mut()?.1.push(id);
                let len = self.unwritten().min(ctx.part_bytes());
                (_, self.buffer) = split(&self.buffer, len);
                self.written += len;
                if self.unwritten() > 0 {
                    Stage::WritingLog
                } else {
                    Stage::CompletingUpload
                }
            }
            (Stage::WritingLog, ObjectDone::Done) if !is_multipart => Stage::WritingIndexes,
            (Stage::CompletingUpload, ObjectDone::Done) => {
                self.upload = None;
                Stage::WritingIndexes
            }
            (Stage::WritingIndexes, ObjectDone::Done) => Stage::WritingManifest,
            (Stage::WritingManifest, ObjectDone::Done) => Stage::ReadingMarker,
            _ => return None,
        };
        Some(())
    }
}

/// The first `len` bytes, and the others. Some stores need parts of equal size.
fn split(parts: &Parts, len: usize) -> (Parts, Parts) {
    let (mut head, mut tail) = (Parts::new(), Parts::new());
    for slice in parts.slices() {
        let taken = slice.len().min(len - head.len());
        head.push(slice.slice(..taken));
        tail.push(slice.slice(taken..));
    }
    (head, tail)
}
