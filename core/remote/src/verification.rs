//! The first pass of an upload: reads a closed segment, checks every batch, and derives its metadata and indexes from them.

use std::ops::ControlFlow;
use std::ops::Range;

use bytes::Bytes;
use trialog_base::work::{Job, JobResult, ScanRest};
use trialog_log::format::checkpoint::encode_epochs;
use trialog_log::format::names::{PRODUCER_SNAPSHOT, file_name};
use trialog_log::{ClosedSegment, Epochs, SegmentSummary, decode_producer_snapshot};
use trialog_wire::Parts;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, Uuid};

use crate::context::{Completion, Context, Ticket};
use crate::layout::{Batches, Manifest};
use crate::retention::arrival_to_store;
use crate::segment::{Segment, State};

pub const READ_BYTES: u32 = 1 << 20;

/// A segment that is ready for its transfer.
#[derive(Clone, Debug)]
pub struct Verified {
    pub segment: Segment,
    /// The offset to read from. The log may start inside the first batch.
    pub from: Offset,
    pub has_aborted: bool,
    pub indexes: Parts,
    pub manifest: Parts,
}

#[derive(Clone, Debug)]
pub struct Verification {
    log: LogId,
    id: Uuid,
    closed: ClosedSegment,
    /// The part of the segment from the log start on.
    offsets: Range<Offset>,
    /// The offset after the verified batches.
    next: Offset,
    batches: Batches,
    waiting: Ticket,
    /// The producer snapshots at the segment's end and at its base, in that order; `None` for an unusable one.
    snapshots: Vec<Option<Bytes>>,
    summary: Option<SegmentSummary>,
}

impl Verification {
    pub fn start(
        ctx: &mut Context,
        log: LogId,
        id: Uuid,
        closed: ClosedSegment,
        log_start: Offset,
    ) -> Verification {
        let offsets = closed.offsets.start.max(log_start)..closed.offsets.end;
        let waiting = ctx.read_file(log, file_name(offsets.end, PRODUCER_SNAPSHOT));
        Verification {
            log,
            id,
            closed,
            next: offsets.start,
            offsets,
            batches: Batches::Regular,
            waiting,
            snapshots: Vec::new(),
            summary: None,
        }
    }

    /// Ends with `None` if the segment cannot be read.
    pub fn poll(&mut self, ctx: &mut Context) -> ControlFlow<Option<Verified>> {
        while let Some(result) = ctx.take(self.waiting) {
            if matches!(&result, Completion::Records(Some(records)) if records.parts.is_empty()) {
                return ControlFlow::Break(self.finish(ctx));
            }
            match self.advance(ctx, result) {
                Some(ticket) => self.waiting = ticket,
                None => return ControlFlow::Break(None),
            }
        }
        ControlFlow::Continue(())
    }

    fn advance(&mut self, ctx: &mut Context, result: Completion) -> Option<Ticket> {
        match result {
            Completion::File(file) => {
                let file = file.filter(|file| decode_producer_snapshot(file.clone()).is_some());
                self.snapshots.push(file.clone());
                if self.snapshots.len() == 1 {
                    return Some(ctx.read_file(
                        self.log,
                        file_name(self.closed.offsets.start, PRODUCER_SNAPSHOT),
                    ));
                }
                // Readers split the segment at index entries, so those must not be too far apart.
                let interval = ctx
                    .view(self.log)?
                    .config
                    .index_interval_bytes
                    .min(READ_BYTES);
                self.summary = Some(SegmentSummary::new(self.offsets.start, interval, file));
                Some(ctx.read(self.log, self.offsets.clone(), READ_BYTES))
            }
            Completion::Records(records) => Some(ctx.work(Job::Scan {
                block: records?.parts.to_bytes(),
            })),
            Completion::Worked(JobResult::Scanned(scanned)) => {
                let last = scanned
                    .batches
                    .last()
                    .filter(|last| last.crc_holds && scanned.rest == ScanRest::Nothing)?;
                for batch in &scanned.batches {
                    self.check_no_gap(ctx, batch.header.base_offset)?;
                    if batch.header.leader_epoch.0 < 0 {
                        self.batches = Batches::Unknown;
                    }
                    self.next = batch.header.next_offset();
                    self.summary.as_mut()?.add(batch, ctx.cx.mutants);
                }
                Some(ctx.read(
                    self.log,
                    last.header.next_offset()..self.offsets.end,
                    READ_BYTES,
                ))
            }
            _ => None,
        }
    }

    /// No CRC shows a file that is short or missing. The other replicas would delete their intact records after such an upload.
    fn check_no_gap(&mut self, ctx: &mut Context, offset: Offset) -> Option<()> {
        if offset > self.next {
            self.batches = Batches::Unknown;
        }
        if offset <= self.next.max(self.closed.compacted_end) {
            return Some(());
        }
        let name = ctx
            .view(self.log)
            .map(|view| format!("{}-{}", view.topic, view.partition))?;
        ctx.report_damage(format_args!("{name} lacks the offsets {} to {} on this broker, and is not uploaded. Let another replica lead", self.next, offset.0 - 1));
        None
    }

    fn finish(&mut self, ctx: &mut Context) -> Option<Verified> {
        // The segment may have been deleted meanwhile, and its aborted transactions with it.
        ctx.view(self.log)
            .filter(|view| view.start <= self.offsets.start)?;
        self.check_no_gap(ctx, self.offsets.end)?;
        let (summary, end) = (self.summary.take()?, self.offsets.end);
        // The batches supply the epochs that the log does not know. Old message formats have none, but Kafka needs one.
        let known = ctx.logs.store.epochs(self.log)?.entries();
        let earlier = summary
            .epochs()
            .entries()
            .iter()
            .filter(|entry| known.first().is_none_or(|first| entry.1 < first.1));
        let mut epochs =
            Epochs::from_entries(earlier.chain(known).copied().filter(|entry| entry.1 < end));
        let history = encode_epochs(epochs.entries()).into();
        epochs.truncate_start(summary.start());
        epochs = Epochs::from_entries(
            [(LeaderEpoch(0), summary.start())]
                .iter()
                .chain(epochs.entries())
                .copied(),
        );
        let arrival_ms = arrival_to_store(
            ctx.cx.expiry,
            self.closed.arrival_ms.min(ctx.cx.now.wall.0),
            summary.max_timestamp(),
            summary.producer_max_timestamp(),
        );
        let segment = Segment {
            id: self.id,
            start: summary.start(),
            end,
            size: summary.size(),
            max_timestamp: Some(summary.max_timestamp())
                .filter(|ms| *ms >= 0)
                .unwrap_or(ctx.cx.now.wall.0),
            arrival_ms,
            epochs: epochs.entries().into(),
            state: State::CopyStarted,
            since: ctx.now(),
        };
        // The transaction index has no checksum, so it is used only if the batches do not suffice.
        let base = self.closed.offsets.start;
        let is_complete = segment.start == base
            && self.closed.compacted_end <= base
            && (base == Offset(0) || self.snapshots[1].is_some());
        let aborted = match is_complete {
            true => summary.aborted(),
            false => ctx.logs.store.local_aborted(self.log)?,
        };
        let aborted = aborted.encode(segment.start, end);
        let has_aborted = aborted.is_some();
        let [offsets, times, rebuilt] = summary.into_files(ctx.cx.mutants);
        let files = [
            offsets,
            times,
            self.snapshots[0].take().unwrap_or(rebuilt),
            history,
            aborted.unwrap_or_default(),
        ];
        let partition = ctx.logs.partitions.of(self.log)?;
        let author = ctx.author(&partition.topic, (partition.topic_id, partition.index));
        let (indexes, manifest) = Manifest::encode(&author, &segment, self.batches, files);
        Some(Verified {
            segment,
            from: self.offsets.start,
            has_aborted,
            indexes,
            manifest,
        })
    }
}
