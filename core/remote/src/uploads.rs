//! Chooses the segments to upload: on a leader the oldest ones without a copy, and on any replica
//! one whose copy is lost, or which the leader has skipped.
//!
//! The uploads of a partition overlap, but finish in the order of their offsets. So a gap before a
//! finished copy never stands for records that the leader has yet to upload.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use trialog_base::config::memory::Budget;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::mutate;
use trialog_base::rng::Purpose;
use trialog_log::ClosedSegment;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, Uuid};

use crate::consumer::Consumer;
use crate::context::Context;
use crate::instrumentation::Mutant;
use crate::queue::LogQueue;
use crate::transfer::{Reason, Transfer};
use crate::verification::Verification;

const PER_PARTITION_MAX: usize = 4;

#[derive(Clone, Debug)]
enum Pass {
    First(Box<Verification>),
    Second(Box<Transfer>),
}

#[derive(Clone, Debug)]
struct Upload {
    offsets: Range<Offset>,
    reason: Reason,
    source: Source,
    pass: Pass,
}

impl Upload {
    fn is_parked(&self) -> bool {
        matches!(&self.pass, Pass::Second(transfer) if transfer.is_parked())
    }
}

/// An upload ends if this changes, because the log may then have other records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Source {
    leader_epoch: LeaderEpoch,
    /// The epoch of the segment's last record. A follower truncates within a leader epoch.
    record_epoch: LeaderEpoch,
}

#[derive(Clone, Debug, Default)]
pub struct Uploads {
    /// By the end of the segment.
    running: BTreeMap<(LogId, Offset), Upload>,
    /// The partitions that may have a segment to upload.
    candidates: LogQueue,
    /// The segments that have lost their copies, each by one of its offsets.
    repairs: BTreeMap<LogId, (Offset, Source)>,
    /// The ends of the segments that a repair could not read in the last poll.
    unreadable: Vec<(LogId, Offset)>,
    attempts: u64,
    /// The partition that the rate limit serves first.
    next_grant: LogId,
}

impl Uploads {
    pub fn running_count(&self) -> usize {
        self.running.len()
    }

    pub fn consider(&mut self, log: LogId) {
        self.candidates.push(log);
    }

    /// The catalog must list a copy that reaches the end of the segment of `offset`, or a later one.
    pub fn repair(&mut self, ctx: &mut Context, log: LogId, offset: Offset) {
        let segment = ctx.logs.store.closed_segment(log, offset);
        if let Some(source) = segment.and_then(|segment| source(ctx, log, segment.offsets.end)) {
            self.repairs.insert(log, (offset, source));
            ctx.wake_at(ctx.now());
        }
    }

    pub fn unreadable_ends(&self, log: LogId) -> impl Iterator<Item = Offset> {
        let entries = self.unreadable.iter().filter(move |entry| entry.0 == log);
        entries.map(|entry| entry.1)
    }

    /// Returns the number of uploads that have finished.
    pub fn poll(&mut self, ctx: &mut Context, consumer: &Consumer) -> usize {
        let mut finished = 0;
        self.unreadable.clear();
        let mut last = std::mem::take(&mut self.running);
        let first = last.split_off(&(self.next_grant, Offset(0)));
        for ((log, end), mut upload) in first.into_iter().chain(last) {
            let pace = ctx.io.upload_pace;
            if self.advance(ctx, consumer, log, &mut upload).is_some() {
                self.running.insert((log, end), upload);
            } else if let Pass::Second(transfer) = &mut upload.pass {
                finished += usize::from(transfer.is_finished(consumer));
                transfer.abort(ctx);
            }
            if ctx.io.upload_pace != pace {
                self.next_grant = LogId(log.0 + 1);
            }
        }
        if ctx.may_write() {
            self.fill_slots(ctx);
        }
        finished
    }

    fn fill_slots(&mut self, ctx: &mut Context) {
        let config = ctx.logs.config;
        let parts = config.budget(Budget::RemoteUploads) as usize / ctx.part_bytes();
        let slots = parts
            .max(1)
            .min(config.remote_log_manager_copier_thread_pool_size() as usize);
        let mut used = self
            .running
            .values()
            .filter(|upload| !upload.is_parked())
            .count();
        for upload in self.running.values_mut() {
            if used < slots
                && let Pass::Second(transfer) = &mut upload.pass
            {
                used += usize::from(transfer.unpark(ctx));
            }
        }
        while used < slots {
            let started = if let Some((log, (offset, source))) = self.repairs.pop_first() {
                self.start_repair(ctx, log, offset, source)
            } else if let Some(log) = self.candidates.pop() {
                self.start_next(ctx, log)
            } else {
                break;
            };
            used += usize::from(started.is_some());
        }
    }

    /// `None` once the upload has ended.
    fn advance(
        &mut self,
        ctx: &mut Context,
        consumer: &Consumer,
        log: LogId,
        upload: &mut Upload,
    ) -> Option<()> {
        let Range { start, end } = upload.offsets;
        // An upload whose predecessor has failed would keep the slot that the next attempt needs.
        let can_finish =
            self.running.contains_key(&(log, start)) || upload.reason.may_finish(ctx, log, start);
        source(ctx, log, end).filter(|source| *source == upload.source && can_finish)?;
        if let Pass::First(verification) = &mut upload.pass
            && let ControlFlow::Break(verified) = verification.poll(ctx)
        {
            if verified.is_none() && upload.reason == Reason::Repair {
                self.unreadable.push((log, end));
            }
            let transfer = Transfer::start(ctx, consumer, log, verified?, upload.reason)?;
            upload.pass = Pass::Second(Box::new(transfer));
            self.candidates.push(log);
        }
        match &mut upload.pass {
            Pass::First(_) => Some(()),
            Pass::Second(transfer) => transfer.poll(ctx, consumer),
        }
    }

    fn start_next(&mut self, ctx: &mut Context, log: LogId) -> Option<()> {
        ctx.leader_epoch(log)?;
        let view = ctx.view(log)?;
        let mut next = view.copied_end.max(view.start);
        let running = self
            .running
            .range((log, next.next())..(log, Offset(i64::MAX)));
        for ((_, upload), count) in running.zip(1..) {
            // No upload starts behind a segment that may be damaged.
            (count < PER_PARTITION_MAX && matches!(upload.pass, Pass::Second(_))).then_some(())?;
            next = upload.offsets.end;
        }
        let (tiering, segment) = (
            view.config.tiering?,
            ctx.logs.store.closed_segment(log, next)?,
        );
        let age_ms = ctx.cx.now.wall.0.saturating_sub(segment.newest_ms).max(0);
        let is_due = (0..=age_ms).contains(&tiering.copy_lag_ms)
            || (0..=segment.bytes_after.cast_signed()).contains(&tiering.copy_lag_bytes);
        let is_stable = segment.offsets.end <= ctx.last_stable_offset(log);
        mutate!(ctx.cx.mutants, Mutant::UploadUnstableRecords if is_due => let is_stable = true);
        (is_due && is_stable).then(|| self.start(ctx, log, segment, Reason::FirstCopy))?
    }

    /// Records up to the end of a finished copy are stable, even if this replica has not learned that.
    fn start_repair(
        &mut self,
        ctx: &mut Context,
        log: LogId,
        offset: Offset,
        requested: Source,
    ) -> Option<()> {
        mutate!(ctx.cx.mutants, Mutant::RepairOnLeaderOnly if ctx.leader_epoch(log).is_none()
            => return None);
        let segment = ctx.logs.store.closed_segment(log, offset)?;
        source(ctx, log, segment.offsets.end).filter(|source| *source == requested)?;
        self.start(ctx, log, segment, Reason::Repair)
    }

    fn start(
        &mut self,
        ctx: &mut Context,
        log: LogId,
        segment: ClosedSegment,
        reason: Reason,
    ) -> Option<()> {
        let (offsets, local_start) = (segment.offsets.clone(), ctx.view(log)?.start);
        // The log may have deleted the segment's records since a repair was requested.
        (local_start < offsets.end).then_some(())?;
        let key = (log, offsets.end);
        let source = source(ctx, log, offsets.end).filter(|_| !self.running.contains_key(&key))?;
        self.attempts += 1;
        let id = Uuid(ctx.cx.rng.bits(Purpose::RemoteSegmentId, 0, self.attempts));
        if let Some(view) = ctx.logs.store.view(log) {
            decision!(
                ctx.cx.out,
                Subject::records(view.topic, view.partition, offsets.clone()),
                "starts an upload",
                "the remote tier lacks these records",
                id,
                last_stable_offset = ctx.last_stable_offset(log),
                uploaded_end = view.copied_end
            );
        }
        let pass = Pass::First(Box::new(Verification::start(
            ctx,
            log,
            id,
            segment,
            local_start,
        )));
        self.running.insert(
            key,
            Upload {
                offsets,
                reason,
                source,
                pass,
            },
        );
        Some(())
    }
}

/// `None` if the log may not upload the segment that ends at `end`.
fn source(ctx: &Context, log: LogId, end: Offset) -> Option<Source> {
    let view = ctx.view(log).filter(|view| end <= view.end)?;
    view.config
        .tiering
        .filter(|tiering| !tiering.is_copy_disabled)?;
    Some(Source {
        leader_epoch: ctx.logs.partitions.of(log)?.assignment().leader_epoch,
        record_epoch: ctx.logs.store.epochs(log)?.at(end.previous()),
    })
}
