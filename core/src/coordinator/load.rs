//! Loading a machine: its partition is read from the first record to the last that this leader found, a piece at a time.
//!
//! Only committed records are read, and the machine serves when the high watermark has passed the end that this leader found: what an
//! earlier leader appended may otherwise still be missing from its state.

use std::collections::VecDeque;

use super::{Cause, Committed, Coordinator, Machine, Record, TRY_AGAIN, TraceEvent, note};
use crate::ids::{LogId, Offset, PartitionIndex};
use crate::io::{Cx, Effect, Token};
use crate::log::{ReadError, ReadId, ReadOutcome, Records};
use crate::mark::Mark;
use crate::mutant::{Mutant, Mutants};
use crate::partition::read::{Ask, Isolation, read};
use crate::partition::{Acks, LocalLogs, Waiter};
use crate::work::{Facts, Job, UnpackedBatch};

/// Bytes that are read at a time.
const PIECE_BYTES: i64 = 128 * 1024;
/// So many records are replayed in one step, and what is left of the batch of the last.
const RECORDS: usize = 1_000;

/// What a machine that does not serve yet waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// Nothing is read yet.
    First,
    /// For its turn to read the next piece.
    Next,
    /// For the disk.
    Reading(ReadId),
    /// For the records to be taken apart.
    Unpacking(Token),
    /// For its turn to replay.
    Replaying(VecDeque<UnpackedBatch>),
    /// Until everything that this leader found is committed.
    AwaitingCommit,
    /// Until it is tried again.
    Failed,
}

impl<M: Machine> Coordinator<M> {
    /// Does a piece of loading: true if there was any.
    pub fn go_on_loading(&mut self, cx: &mut Cx, world: &mut LocalLogs) -> bool {
        let Some(index) = self.loading.pop_first() else {
            return false;
        };
        let Some(shard) = self.shards.get_mut(&index) else {
            return true;
        };
        match shard.load.take() {
            Some(Load::First) => {
                let view = world.store.view(shard.log);
                shard.end = view.map_or(Offset(0), |view| view.start);
                shard.load = Some(Load::Next);
                self.loading.insert(index);
            }
            Some(Load::Next) => self.read_piece(cx, world, index),
            Some(Load::Replaying(batches)) => self.replay_piece(cx, index, batches),
            other => shard.load = other,
        }
        true
    }

    fn read_piece(&mut self, cx: &mut Cx, world: &mut LocalLogs, index: PartitionIndex) {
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
            let next = Offset(shard.end.0 + 1);
            !partition.await_acks(
                Acks::All,
                next,
                Waiter::Coordinator,
                &mut Mutants::default(),
            )
        });
        if !committed {
            shard.load = Some(Load::AwaitingCommit);
            return;
        }
        let ask = Ask {
            room: self.room,
            from: shard.end,
            max_bytes: PIECE_BYTES,
            at_least_one: true,
            current_epoch: Some(shard.epoch),
            last_epoch: None,
            isolation: Isolation::HighWatermark,
            any_replica: false,
        };
        let found = read(cx, world.store, world.partitions, shard.log, ask);
        match found.map(|found| (found.outcome, found.high_watermark)) {
            Ok((ReadOutcome::Ready(records), committed)) if records.parts.is_empty() => {
                // Compaction has left nothing from here to the high watermark.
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

    /// A read of the disk has ended.
    pub fn on_read(&mut self, cx: &mut Cx, read: ReadId, outcome: Result<Records, ReadError>) {
        let Some(index) = self.reads.remove(&read) else {
            return;
        };
        // One that was asked for before loading began anew would leave out everything before it.
        let shard = self.shards.get(&index);
        if shard.is_none_or(|shard| shard.load != Some(Load::Reading(read))) {
            return;
        }
        match outcome {
            Ok(records) if records.parts.is_empty() => {
                if let Some(shard) = self.shards.get_mut(&index) {
                    shard.end = records.next.max(shard.end);
                    shard.load = Some(Load::Next);
                    self.loading.insert(index);
                }
            }
            Ok(records) => self.unpack(cx, index, &records),
            // A stop in the middle: there is nothing left to load for.
            Err(ReadError::Stopping) => {}
            Err(error) => self.fail_load(cx, index, &format!("{error:?}")),
        }
    }

    /// Records were taken apart.
    pub fn on_worked(&mut self, cx: &mut Cx, token: Token, facts: Facts) {
        let Facts::Unpacked(unpacked) = facts else {
            return;
        };
        let Some(log) = self.jobs.complete(token, cx.mutants) else {
            cx.out.mark(Mark::StaleCompletion);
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

    fn replay_piece(
        &mut self,
        cx: &mut Cx,
        index: PartitionIndex,
        mut batches: VecDeque<UnpackedBatch>,
    ) {
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        let mut replayed = 0;
        while replayed < RECORDS
            && let Some(batch) = batches.pop_front()
        {
            replayed += batch.records.len();
            // A piece may begin with a batch that was replayed before.
            if batch.last < shard.end {
                continue;
            }
            shard.end = batch.last.next();
            if let (Some(producer), Some(marker)) = (batch.producer, batch.marker) {
                shard.machine.end_transaction(producer, marker.commit);
            }
            for record in batch.records {
                let Some(key) = record.key else { continue };
                let value = record.value;
                let record = Record { key, value };
                if let Err(why) = shard.machine.replay(&record, batch.producer) {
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
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        shard.load = Some(Load::Failed);
        self.timers.set(index, cx.now.mono + TRY_AGAIN);
        let message = format!(
            "cannot load {}-{index}, so its coordinator is unavailable until a retry succeeds: {why}",
            self.topic
        );
        note(cx, message);
    }

    /// Everything is replayed.
    fn serve(&mut self, cx: &mut Cx, world: &mut LocalLogs, index: PartitionIndex) {
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        shard.load = None;
        shard.committed = Some(Committed::new(shard.machine.clone()));
        self.trace.push(|| {
            let end = world
                .store
                .view(shard.log)
                .map_or(shard.end, |view| view.end);
            let last_epoch = world.store.epoch_at(shard.log, Offset(end.0 - 1));
            TraceEvent::Loaded {
                partition: index,
                last_epoch,
                end,
            }
        });
        let removed = std::mem::take(&mut shard.removed);
        self.turn(cx, world, index, Cause::Loaded, |machine, turn| {
            machine.resume(turn);
            if !removed.is_empty() && !turn.mutants.has(Mutant::ForgetDeletionWhileLoading) {
                machine.on_topics(turn, &[], &removed);
            }
        });
    }
}
