//! The second pass of an upload: commits COPY_SEGMENT_STARTED, writes the objects, and commits COPY_SEGMENT_FINISHED.
//!
//! A failed request is repeated with the same name and bytes, so an outage adds no metadata. Each write needs a current catalog in which the
//! copy is still started. That bounds how long after DELETE_SEGMENT_STARTED a write can land.

use trialog_base::object::{ObjectDone, ObjectError, ObjectOp};
use trialog_base::time::Instant;
use trialog_wire::ids::{LogId, Offset};
use trialog_wire::{Parts, Str};

use crate::catalog::PartitionKey;
use crate::consumer::Consumer;
use crate::context::{Completion, Context, Ticket};
use crate::instrumentation::{Mark, Mutant};
use crate::layout::ObjectNames;
use crate::segment::State;
use crate::verification::Verified;

/// The time for a record to come back through the consumer.
const READ_BACK_MS: i64 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Announcing(Instant),
    CreatingUpload,
    WritingLog,
    CompletingUpload,
    WritingIndexes,
    WritingManifest,
    Finishing,
}

#[derive(Clone, Debug)]
pub struct Transfer {
    log: LogId,
    topic: Str,
    key: PartitionKey,
    verified: Verified,
    stage: Stage,
    waiting: Option<Ticket>,
    retry_at: Instant,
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
    ) -> Option<Transfer> {
        let partition = ctx.logs.partitions.of(log)?;
        let (topic, key) = (
            partition.topic.clone(),
            (partition.topic_id, partition.index),
        );
        let record = ctx
            .author(&topic, key)
            .started(&verified.segment, !verified.has_aborted);
        // It is never repeated: a late duplicate could bring back a deleted segment.
        let waiting = Some(ctx.write(consumer.current_shard(ctx, key)?, &[record]));
        let stage = Stage::Announcing(ctx.after_ms(READ_BACK_MS));
        Some(Transfer {
            log,
            topic,
            key,
            next: verified.from,
            verified,
            stage,
            waiting,
            retry_at: Instant(0),
            upload: None,
            written: 0,
            buffer: Parts::new(),
        })
    }

    /// `None` once the transfer has ended, with or without success.
    pub fn poll(&mut self, ctx: &mut Context, consumer: &Consumer) -> Option<()> {
        let segment = consumer
            .catalog
            .logs
            .get(&self.key)
            .and_then(|log| log.segment(self.verified.segment.id));
        match (segment.map(|segment| segment.state), self.stage) {
            (Some(State::CopyStarted), Stage::Announcing(_)) => self.rewind(ctx),
            (Some(State::CopyStarted), _) => {}
            (None, Stage::Announcing(_)) if ctx.cx.mutants.has(Mutant::PutBeforeIntent) => {
                self.rewind(ctx)
            }
            (None, Stage::Announcing(deadline)) => {
                let has_failed =
                    matches!(ctx.take(self.waiting?), Some(Completion::Written(false)));
                return (!has_failed && !ctx.has_reached(deadline)).then_some(());
            }
            (Some(State::CopyFinished), _) => {
                ctx.cx.out.mark(Mark::SegmentUploaded);
                return None;
            }
            _ => return None,
        }
        loop {
            if self.waiting.is_none() && ctx.has_reached(self.retry_at) {
                match consumer
                    .current_shard(ctx, self.key)
                    .filter(|_| ctx.is_connected)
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

    fn names(&self) -> ObjectNames {
        ObjectNames::new(&self.topic, self.key, &self.verified.segment)
    }

    fn unwritten(&self) -> usize {
        self.verified.segment.size as usize - self.written
    }

    fn rewind(&mut self, ctx: &mut Context) {
        self.abort(ctx);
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
            Stage::Announcing(_) => return None,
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
            Stage::Finishing => {
                let record = ctx
                    .author(&self.topic, self.key)
                    .changed(segment.id, State::CopyFinished);
                return Some(ctx.write(shard, &[record]));
            }
        };
        ctx.may_upload().then(|| ctx.request(key, op))
    }

    /// `None` if the local segment is gone, or is no longer the verified one.
    fn on_result(&mut self, ctx: &mut Context, result: Completion) -> Option<()> {
        match result {
            Completion::Records(records) => {
                let records = records.filter(|records| {
                    (1..=self.unwritten() - self.buffer.len()).contains(&records.parts.len())
                })?;
                self.next = records.next;
                self.buffer.append(records.parts);
            }
            Completion::Object(Ok(done)) => self.on_stored(ctx, done)?,
            Completion::Object(Err(ObjectError::TimedOut))
                if ctx.cx.mutants.has(Mutant::TrustUnknownPut) =>
            {
                self.on_stored(ctx, ObjectDone::Done)?
            }
            Completion::Object(Err(error)) => {
                self.retry_at = ctx.after_backoff();
                // The store may have consumed or expired the parts.
                if self.stage == Stage::CompletingUpload
                    || (self.upload.is_some() && error == ObjectError::NotFound)
                {
                    self.rewind(ctx);
                }
            }
            Completion::Written(true) => self.retry_at = ctx.after_ms(READ_BACK_MS),
            _ => self.retry_at = ctx.after_backoff(),
        }
        Some(())
    }

    fn on_stored(&mut self, ctx: &Context, done: ObjectDone) -> Option<()> {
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
            (Stage::WritingManifest, ObjectDone::Done) => Stage::Finishing,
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
