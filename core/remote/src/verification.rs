//! The first pass of an upload: reads a closed segment, checks every batch, and derives its metadata and indexes from them.

use std::ops::ControlFlow;
use std::ops::Range;

use bytes::Bytes;
use trialog_base::work::{Job, JobResult, ScanRest};
use trialog_log::format::checkpoint::encode_epochs;
use trialog_log::format::names::{PRODUCER_SNAPSHOT, file_name};
use trialog_log::{Epochs, SegmentSummary, decode_producer_snapshot};
use trialog_wire::Parts;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, Uuid};

use crate::context::{Completion, Context, Ticket};
use crate::layout::Manifest;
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
    base: Offset,
    offsets: Range<Offset>,
    waiting: Ticket,
    /// The producer snapshot at the segment's end.
    producers: Option<Bytes>,
    /// That snapshot is unusable, and is rebuilt from the one at `base`.
    rebuilds_producers: bool,
    summary: Option<SegmentSummary>,
}

impl Verification {
    pub fn start(
        ctx: &mut Context,
        log: LogId,
        id: Uuid,
        base: Offset,
        offsets: Range<Offset>,
    ) -> Verification {
        let waiting = ctx.read_file(log, file_name(offsets.end, PRODUCER_SNAPSHOT));
        Verification {
            log,
            id,
            base,
            offsets,
            waiting,
            producers: None,
            rebuilds_producers: false,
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
            Completion::File(mut file) => {
                if !self.rebuilds_producers {
                    self.producers = file
                        .take()
                        .filter(|file| decode_producer_snapshot(file.clone()).is_some());
                    self.rebuilds_producers = self.producers.is_none();
                    if self.rebuilds_producers {
                        return Some(
                            ctx.read_file(self.log, file_name(self.base, PRODUCER_SNAPSHOT)),
                        );
                    }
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

    fn finish(&mut self, ctx: &mut Context) -> Option<Verified> {
        // The segment may have been deleted meanwhile, and its aborted transactions with it.
        ctx.view(self.log)
            .filter(|view| view.start <= self.offsets.start)?;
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
        let segment = Segment {
            id: self.id,
            start: summary.start(),
            end,
            size: summary.size(),
            max_timestamp: Some(summary.max_timestamp())
                .filter(|ms| *ms >= 0)
                .unwrap_or(ctx.cx.now.wall.0),
            epochs: epochs.entries().into(),
            state: State::CopyStarted,
            since: ctx.now(),
        };
        let aborted = ctx
            .logs
            .store
            .local_aborted(self.log)?
            .encode(segment.start, end);
        let has_aborted = aborted.is_some();
        let [offsets, times, rebuilt] = summary.into_files(ctx.cx.mutants);
        let files = [
            offsets,
            times,
            self.producers.take().unwrap_or(rebuilt),
            history,
            aborted.unwrap_or_default(),
        ];
        let (indexes, manifest) = Manifest::encode(segment.size, files);
        Some(Verified {
            segment,
            from: self.offsets.start,
            has_aborted,
            indexes,
            manifest,
        })
    }
}
