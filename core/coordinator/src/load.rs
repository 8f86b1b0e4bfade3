//! Loads a state machine: reads its partition in chunks, from the log start to the log end, and replays the records.
//!
//! Only committed records are read, and the machine serves requests only once the high watermark has reached the log end. Otherwise its state
//! could lack records that an earlier leader appended.
//!
//! The cleaner may replace segments between two reads. A load can therefore replay a record that
//! compaction has since removed, and miss the records that replaced it, except the last one.

use std::collections::VecDeque;
use std::ops::Range;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::{Cx, Effect, Token};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::trigger::Trigger;
use trialog_base::work::{Job, JobResult, UnpackedBatch};
use trialog_log::{ReadError, ReadId, ReadOutcome, Records};
use trialog_partition::read::{Isolation, ReadRequest, read};
use trialog_partition::{Acks, LocalLogs, Waiter};
use trialog_wire::ids::{LogId, Offset, PartitionIndex};

use super::{
    Cause, Committed, Coordinator, LOAD_RETRY_BACKOFF, Ledger, Machine, Record, TraceEvent,
    log_error,
};
use crate::instrumentation::{Mark, Mutant};

/// The most bytes of one read.
const CHUNK_BYTES: i64 = 128 * 1024;
/// One step replays this many records, plus the remainder of the last batch.
const RECORDS_PER_STEP: usize = 1_000;

/// The stage of a load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// The load has not started.
    First,
    /// Ready to read the next chunk.
    Next,
    /// Waiting for a disk read.
    Reading(ReadId),
    /// Waiting for the job that unpacks the records.
    Unpacking(Token),
    /// Ready to replay these batches.
    Replaying(VecDeque<UnpackedBatch>),
    /// Waiting for the high watermark to pass the next offset to read.
    AwaitingCommit,
    /// Waiting for the retry timer.
    Failed,
}

impl<M: Machine> Coordinator<M> {
    /// Does one bounded step of a load. Returns false if no load was ready to continue.
    /// `node_bytes` is the sum of [`Coordinator::loaded_bytes`] over the coordinators of the node.
    pub fn resume_loading(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        node_bytes: usize,
    ) -> bool {
        let Some(index) = self.loading.pop_first() else {
            return false;
        };
        self.sibling_bytes = node_bytes - self.loaded_bytes();
        let Some(shard) = self.shards.get_mut(&index) else {
            return true;
        };
        match shard.load.take() {
            Some(Load::First) => {
                let view = world.store.view(shard.log);
                shard.end = view.map_or(Offset(0), |view| view.start);
                decision!(
                    cx.out,
                    Subject::partition(self.topic, index),
                    "starts to load a coordinator",
                    "it leads the partition, or has discarded its state",
                    from = shard.end,
                    end = view.map(|view| view.end),
                    epoch = shard.epoch
                );
                shard.ledger = Ledger::default();
                shard.oversized = None;
                shard.load = Some(Load::Next);
                self.loading.insert(index);
            }
            Some(Load::Next) => self.read_chunk(cx, world, index),
            Some(Load::Replaying(batches)) => {
                self.replay_chunk(cx, index, batches);
                self.limit_loads(world.config, index);
            }
            other => shard.load = other,
        }
        true
    }

    fn read_chunk(&mut self, cx: &mut Cx, world: &mut LocalLogs, index: PartitionIndex) {
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        let end = world
            .store
            .view(shard.log)
            .map_or(shard.end, |view| view.end);
        if shard.end >= end {
            return self.serve(cx, world, index);
        }
        let committed = world.partitions.of_mut(shard.log).is_none_or(|partition| {
            let next = shard.end.next();
            !partition.await_acks(
                Acks::All,
                next,
                Waiter::Coordinator(self.component),
                &mut Mutants::default(),
            )
        });
        if !committed {
            cx.out.mark(Mark::LoadAwaitedCommit);
            shard.load = Some(Load::AwaitingCommit);
            return;
        }
        let request = ReadRequest {
            component: self.component,
            from: shard.end,
            max_bytes: cx
                .chunks
                .bytes(CHUNK_BYTES)
                .min(M::load_buffer_size(world.config)),
            at_least_one: true,
            current_epoch: Some(shard.epoch),
            last_epoch: None,
            isolation: Isolation::HighWatermark,
            any_replica: shard.is_read_only,
            block_bytes_max: u32::MAX,
            is_direct: false,
        };
        let found = read(cx, world.store, world.partitions, shard.log, request);
        match found.map(|found| (found.outcome, found.high_watermark)) {
            Ok((ReadOutcome::Ready(records), committed)) if records.parts.is_empty() => {
                report_gap(cx, self.topic, index, shard.end..committed);
                shard.end = committed;
                shard.load = Some(Load::Next);
                self.loading.insert(index);
            }
            Ok((ReadOutcome::Ready(records), _)) => self.unpack(cx, index, &records),
            Ok((ReadOutcome::Later(id), _)) => {
                shard.load = Some(Load::Reading(id));
                self.reads.insert(id, index);
            }
            Err(error) => self.fail_load(cx, index, &format!("error {}", error.0)),
        }
    }

    fn unpack(&mut self, cx: &mut Cx, index: PartitionIndex, records: &Records) {
        if let Some(shard) = self.shards.get_mut(&index) {
            let token = self.jobs.wait(shard.log);
            shard.load = Some(Load::Unpacking(token));
            let block = records.parts.to_bytes();
            let job = Job::Unpack { block };
            cx.out.push(Effect::Work { token, job });
        }
    }

    /// Handles the completion of a disk read.
    pub fn on_read(&mut self, cx: &mut Cx, read: ReadId, outcome: Result<Records, ReadError>) {
        cx.wake(Trigger::Loading);
        let Some(index) = self.reads.remove(&read) else {
            return;
        };
        // Ignore a read from before the load restarted: using it would skip all earlier records.
        let shard = self.shards.get(&index);
        if shard.is_none_or(|shard| shard.load != Some(Load::Reading(read))) {
            return;
        }
        match outcome {
            Ok(records) if records.parts.is_empty() => {
                if let Some(shard) = self.shards.get_mut(&index) {
                    report_gap(cx, self.topic, index, shard.end..records.next);
                    shard.end = records.next.max(shard.end);
                    shard.load = Some(Load::Next);
                    self.loading.insert(index);
                }
            }
            Ok(records) => self.unpack(cx, index, &records),
            // The node is shutting down, so the load is abandoned.
            Err(ReadError::Stopping) => {}
            Err(error) => self.fail_load(cx, index, &format!("{error:?}")),
        }
    }

    /// Handles the result of an unpack job.
    pub fn on_worked(&mut self, cx: &mut Cx, token: Token, result: JobResult) {
        cx.wake(Trigger::Loading);
        let JobResult::Unpacked(unpacked) = result else {
            return;
        };
        let Some(log) = self.jobs.complete(token, cx.mutants) else {
            cx.out.mark(trialog_log::Mark::StaleCompletion);
            return;
        };
        let Some(index) = self.shard_that_unpacks(log, token) else {
            return;
        };
        match (unpacked, self.shards.get_mut(&index)) {
            (Ok(batches), Some(shard)) => {
                shard.load = Some(Load::Replaying(batches.into()));
                self.loading.insert(index);
            }
            (Err(fault), _) => self.fail_load(cx, index, &fault.message),
            (Ok(_), None) => {}
        }
    }

    fn shard_that_unpacks(&self, log: LogId, token: Token) -> Option<PartitionIndex> {
        let index = *self.by_log.get(&log)?;
        let shard = self.shards.get(&index)?;
        (shard.load == Some(Load::Unpacking(token))).then_some(index)
    }

    fn replay_chunk(
        &mut self,
        cx: &mut Cx,
        index: PartitionIndex,
        mut batches: VecDeque<UnpackedBatch>,
    ) {
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        let mut replayed = 0;
        while replayed < cx.chunks.items(RECORDS_PER_STEP)
            && let Some(batch) = batches.pop_front()
        {
            replayed += batch.records.len();
            // A chunk may begin with a batch that was already replayed.
            if batch.last < shard.end {
                continue;
            }
            shard.machine.on_position(shard.end);
            let previous_end = std::mem::replace(&mut shard.end, batch.last.next());
            if let (Some(producer), Some(marker)) = (batch.producer, batch.marker) {
                shard.machine.end_transaction(producer, marker.commit);
            }
            let count = batch.records.len() as i64;
            for record in batch.records {
                let Some(key) = record.key else { continue };
                mutate!(cx.mutants, Mutant::SkipTombstonesAfterGap
                    if record.value.is_none() && previous_end.plus(count) < shard.end
                    => continue);
                let value = record.value;
                let record = Record { key, value };
                shard.ledger.charge::<M>(&record, batch.producer);
                if shard.oversized.is_none()
                    && let Err(why) = shard.machine.replay(&record, batch.producer)
                {
                    return self.fail_load(cx, index, &why);
                }
            }
        }
        shard.load = Some(match batches.is_empty() {
            true => Load::Next,
            false => Load::Replaying(batches),
        });
        self.loading.insert(index);
    }

    fn fail_load(&mut self, cx: &mut Cx, index: PartitionIndex, why: &str) {
        cx.wake(self.component.trigger());
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        shard.load = Some(Load::Failed);
        self.timers.set(index, cx.now.mono + LOAD_RETRY_BACKOFF);
        let message = format!(
            "cannot load {}-{index}, so its coordinator is unavailable until a retry succeeds: {why}",
            self.topic
        );
        log_error(cx, message);
    }

    /// Completes the load: all records are replayed, and the machine starts to serve requests.
    fn serve(&mut self, cx: &mut Cx, world: &mut LocalLogs, index: PartitionIndex) {
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        if shard.oversized.is_some() {
            return self.end_measurement(cx, index);
        }
        decision!(
            cx.out,
            Subject::partition(self.topic, index),
            "ends the load of a coordinator",
            "it has replayed the log to its end",
            replayed_end = shard.end,
            end = world.store.view(shard.log).map(|view| view.end),
            epoch = shard.epoch
        );
        self.full = None;
        shard.load = None;
        shard.loaded_at = cx.now.mono;
        shard.committed = Some(Committed::new(shard.machine.clone()));
        self.trace.push(|| {
            let end = world
                .store
                .view(shard.log)
                .map_or(shard.end, |view| view.end);
            let last_epoch = world.store.epoch_at(shard.log, end.previous());
            TraceEvent::Loaded {
                partition: index,
                last_epoch,
                end,
            }
        });
        let removed = std::mem::take(&mut shard.removed);
        self.run_machine(cx, world, index, Cause::Loaded, |machine, ctx| {
            machine.resume(ctx);
            if !removed.is_empty() {
                machine.on_topics(ctx, &[], &removed);
            }
        });
    }
}

fn report_gap(cx: &mut Cx, topic: &str, index: PartitionIndex, offsets: Range<Offset>) {
    decision!(
        cx.out,
        Subject::records(topic, index, offsets.clone()),
        "skips offsets in the load of a coordinator",
        "compaction has left no record there"
    );
}
