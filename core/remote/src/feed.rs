//! Replays one partition of the metadata topic: first its snapshot, then its records, from the local log or from the consumer's fetches.

use std::collections::BTreeSet;

use bytes::Bytes;
use trialog_base::config::tiering::METADATA_TOPIC;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::work::{Job, JobResult};
use trialog_wire::ids::{LogId, Offset, PartitionIndex, Uuid};
use trialog_wire::{Parts, RemoteLogRecord};

use crate::binding::STAMP_SHARD;
use crate::catalog::{Catalog, PartitionKey};
use crate::context::{Completion, Context, Ticket};
use crate::instrumentation::{Mark, Mutant};

/// One step applies the records of one read.
pub const READ_BYTES: u32 = 128 << 10;

#[derive(Clone, Debug, Default)]
pub struct Feed {
    /// The offset of the next record.
    pub next: Offset,
    /// The leader does not have `next`, so the replay continues at its log start.
    pub is_out_of_range: bool,
    /// The replay includes everything that was committed at this time. `None` while it is loading.
    pub current_at: Option<Instant>,
    pub retry_at: Instant,
    /// The last known high watermark, and when it was requested.
    target: Option<(Offset, Instant)>,
    /// The last leader epoch in which the leader has confirmed that it knows the high watermark.
    confirmed_epoch: Option<i32>,
    /// The next request is a ListOffsets for that confirmation.
    pub needs_confirmation: bool,
    has_started: bool,
    waiting: Option<Ticket>,
    /// The batches that are being checked.
    block: Bytes,
    /// The offset and the size of the last snapshot.
    saved: (Offset, usize),
    saving: Option<Ticket>,
}

impl Feed {
    pub fn is_idle(&self) -> bool {
        self.has_started && self.waiting.is_none()
    }

    pub fn on_records(&mut self, ctx: &mut Context, records: &Parts) {
        if !records.is_empty() {
            self.block = records.to_bytes();
            self.waiting = Some(ctx.work(Job::Scan {
                block: self.block.clone(),
            }));
        }
    }

    /// The leader of `epoch` has sent this high watermark in a Fetch response.
    ///
    /// A new leader's can be too low. For example, a restarted one has 341 records, and reports 0
    /// until its followers have fetched. A replay up to 0 lacks copies, so it must not count as
    /// current. ListOffsets fails for as long as that can happen (KIP-207).
    pub fn on_fetched(&mut self, epoch: i32, high_watermark: Offset, requested_at: Instant) {
        self.needs_confirmation = self.confirmed_epoch != Some(epoch);
        if !self.needs_confirmation {
            self.note_high_watermark(high_watermark, requested_at);
        }
    }

    /// The leader of `epoch` has returned its latest offset.
    pub fn on_confirmed(&mut self, epoch: i32, latest: Offset, requested_at: Instant) {
        self.confirmed_epoch = Some(epoch);
        self.note_high_watermark(latest, requested_at);
    }

    fn note_high_watermark(&mut self, offset: Offset, requested_at: Instant) {
        self.target = Some((offset, requested_at));
        if self.next >= offset {
            self.current_at = Some(requested_at);
        }
    }

    pub fn restart_at(&mut self, start: Offset) {
        (
            self.next,
            self.is_out_of_range,
            self.current_at,
            self.target,
        ) = (start, false, None, None);
    }

    /// Adds the partitions whose segments have changed to `changed`.
    pub fn poll(
        &mut self,
        ctx: &mut Context,
        catalog: &mut Catalog,
        (topic, shard): (Uuid, usize),
        changed: &mut BTreeSet<PartitionKey>,
    ) {
        if !std::mem::replace(&mut self.has_started, true) {
            self.waiting =
                snapshot_log(ctx).map(|log| ctx.read_file(log, crate::snapshot::name(shard)));
        }
        self.saving.take_if(|ticket| ctx.take(*ticket).is_some());
        loop {
            if self.waiting.is_none() {
                self.read_locally(ctx, (topic, shard));
            }
            let Some(result) = self.waiting.and_then(|ticket| ctx.take(ticket)) else {
                return;
            };
            self.waiting = None;
            match result {
                Completion::File(file) => {
                    let file = file.unwrap_or_default();
                    if let Some((loaded, next)) =
                        crate::snapshot::decode(&file, topic, shard, ctx.now())
                    {
                        ctx.cx.out.mark(Mark::RemoteSnapshotLoaded);
                        catalog.logs.extend(loaded.logs);
                        if shard == STAMP_SHARD {
                            catalog.stamps = loaded.stamps;
                        }
                        (self.next, self.saved) = (next, (next, file.len()));
                    }
                }
                Completion::Records(Some(records)) if !records.parts.is_empty() => {
                    self.on_records(ctx, &records.parts)
                }
                // A response of Kafka may end with a part of a batch.
                Completion::Worked(JobResult::Scanned(ref scanned))
                    if let Some(last) = scanned.batches.last().filter(|last| last.crc_holds) =>
                {
                    let block = std::mem::take(&mut self.block)
                        .slice(..last.at as usize + last.header.size());
                    self.waiting = Some(ctx.work(Job::Unpack { block }));
                }
                Completion::Worked(JobResult::Unpacked(Ok(batches))) => {
                    for batch in batches {
                        self.next = self.next.max(batch.last.next());
                        for value in batch.records.into_iter().filter_map(|record| record.value) {
                            match RemoteLogRecord::decode_value(value) {
                                Ok((record, _)) => changed.extend(catalog.apply(shard, record, ctx.now(), ctx.cx.mutants)),
                                Err(_) => ctx.report_damage(format_args!("skipped an unreadable record of {}-{shard} at or before offset {}", METADATA_TOPIC, batch.last)),
                            }
                        }
                    }
                    if let Some((offset, requested_at)) = self.target {
                        self.note_high_watermark(offset, requested_at);
                    }
                    self.save_if_due(ctx, catalog, (topic, shard));
                }
                _ => self.retry_at = ctx.after_backoff(),
            }
        }
    }

    fn read_locally(&mut self, ctx: &mut Context, (topic, shard): (Uuid, usize)) -> Option<()> {
        let partition = ctx
            .logs
            .partitions
            .find(topic, PartitionIndex(shard as i32))?;
        partition.usable(None).ok()?;
        let (log, committed, view) = (
            partition.log,
            partition.high_watermark(),
            ctx.view(partition.log)?,
        );
        if !(view.start..=view.end).contains(&self.next) {
            self.restart_at(view.start);
        }
        self.is_out_of_range = false;
        // An earlier leader may have committed all that precedes this epoch.
        let end = committed.max(partition.epoch_start());
        mutate!(ctx.cx.mutants, Mutant::TrustNewLeadersHighWatermark => let end = committed);
        self.note_high_watermark(end, ctx.now());
        if self.next < committed && ctx.has_reached(self.retry_at) {
            self.waiting = Some(ctx.read(log, self.next..committed, READ_BYTES));
        }
        Some(())
    }

    /// The records between two snapshots grow with the snapshot, so that each record pays a constant share.
    fn save_if_due(&mut self, ctx: &mut Context, catalog: &Catalog, (topic, shard): (Uuid, usize)) {
        let (offset, bytes) = self.saved;
        if self.next.0.abs_diff(offset.0) >= 32 + bytes as u64 / 256
            && self.current_at.is_some()
            && self.saving.is_none()
            && let Some(log) = snapshot_log(ctx)
        {
            let file = crate::snapshot::encode(catalog, topic, shard, self.next);
            self.saved = (self.next, file.len());
            let write =
                ctx.logs
                    .store
                    .replace_file(ctx.cx, log, crate::snapshot::name(shard), file);
            self.saving = Some(ctx.await_store(write));
        }
    }
}

/// The snapshots are in the directory of the cluster's metadata log, which every broker has.
fn snapshot_log(ctx: &Context) -> Option<LogId> {
    ctx.logs.store.find(Uuid::METADATA_TOPIC, PartitionIndex(0))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_new_leaders_high_watermark_counts_only_once_it_is_confirmed() {
        let at = |seconds| Instant::default() + Duration::from_secs(seconds);
        let mut feed = Feed::default();
        feed.on_fetched(5, Offset(0), at(1));
        assert_eq!((feed.current_at, feed.needs_confirmation), (None, true));
        feed.on_confirmed(5, Offset(341), at(2));
        assert_eq!(feed.current_at, None);
        feed.next = Offset(341);
        feed.on_fetched(5, Offset(341), at(3));
        assert_eq!(
            (feed.current_at, feed.needs_confirmation),
            (Some(at(3)), false)
        );
        feed.on_fetched(6, Offset(341), at(4));
        assert_eq!(
            (feed.current_at, feed.needs_confirmation),
            (Some(at(3)), true)
        );
    }
}
