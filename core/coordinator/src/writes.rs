//! Appends a machine's records, and holds its responses and actions until those are committed.

use std::ops::Range;
use std::time::Duration;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::AuditEvent;
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_base::work::ValidBatch;
use trialog_base::{invariant, mutate};
use trialog_log::{AppendError, Origin};
use trialog_partition::append::{AppendRejection, append};
use trialog_partition::{Acks, LocalLogs, Partition};
use trialog_wire::ErrorCode;
use trialog_wire::batch::{ATTRIBUTE_TRANSACTIONAL, BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::ids::{LogId, Offset, PartitionIndex, ProducerId};

use super::committed::Write;
use super::load::Load;
use super::{Coordinator, Machine, Mark, Mutant, Record, TraceEvent, Waiter, budgets};

/// The responses of one call of the machine, which wait until the high watermark reaches `end`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Held<R> {
    pub(super) end: Offset,
    pub(super) deadline: Instant,
    pub(super) replies: Vec<(Waiter, R)>,
    /// A range whose length is the memory of `replies`. It starts where the range of the previous
    /// entry ends.
    pub(super) bytes: Range<usize>,
}

impl<M: Machine> Coordinator<M> {
    /// Appends the records of one call of the machine, and holds its output until they are committed.
    pub(super) fn commit(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        index: PartitionIndex,
        (records, producer): (Vec<Record>, Option<(ProducerId, i16)>),
        replies: Vec<(Waiter, M::Response)>,
        (actions, audit): (Vec<M::Action>, Vec<AuditEvent>),
    ) {
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        if !records.is_empty() {
            invariant!(
                cx.mutants,
                shard.load.is_none(),
                "{}-{index}: writing before the state is loaded",
                self.topic
            );
            let batch = Ok::<_, Never>(batch(&records, producer, cx.now.wall.0));
            let (store, partitions) = (&mut *world.store, &*world.partitions);
            // All transactional batches have sequence 0, so the log must not take one for a retry.
            let origin = Origin::Coordinator;
            mutate!(cx.mutants, Mutant::DeduplicateOffsetBatches if producer.is_some()
                => let origin = Origin::Client);
            match append(cx, store, partitions, shard.log, Acks::All, origin, batch) {
                Ok(appended) => {
                    invariant!(
                        cx.mutants,
                        !appended.duplicate && appended.base >= shard.end,
                        "{}-{index}: the state includes the offsets below {}, but its next write is at offset {}, or skipped as a duplicate",
                        self.topic,
                        shard.end,
                        appended.base
                    );
                    let end = appended.last.next();
                    shard.end = end;
                    let producer = producer.map(|(id, _)| id);
                    for record in &records {
                        shard.ledger.charge::<M>(record, producer);
                    }
                    if let Some(committed) = &mut shard.committed {
                        committed.appended(end, Write::Records(records, producer));
                    }
                    self.trace.push(|| TraceEvent::Appended {
                        partition: index,
                        end,
                    });
                }
                Err(rejection) => {
                    self.trace.push(|| TraceEvent::AppendFailed {
                        partition: index,
                        from: shard.end,
                    });
                    let error = append_error_code(&rejection);
                    let replies = replies.into_iter();
                    let failed =
                        replies.map(|(waiter, response)| (waiter, M::fail(response, error)));
                    self.responses.extend(failed);
                    mutate!(cx.mutants, Mutant::KeepRefusedState => return);
                    self.reload(cx, world, index);
                    return;
                }
            }
        }
        let partition = world.partitions.of_mut(shard.log);
        let waits = partition.is_some_and(|partition| {
            let waiter = trialog_partition::Waiter::Coordinator(self.component);
            partition.await_acks(Acks::All, shard.end, waiter, cx.mutants)
        });
        for event in audit {
            if waits {
                shard.held_audit.push_back((shard.end, event));
            } else {
                cx.out.event(event.into());
            }
        }
        for action in actions {
            mutate!(cx.mutants, Mutant::ActBeforeCommit => let waits = false);
            if waits {
                shard.held_actions.push_back((shard.end, action));
            } else {
                self.actions.push_back(((index, shard.epoch), action));
            }
        }
        if replies.is_empty() {
            // No response to hold.
        } else if waits {
            mutate!(cx.mutants, Mutant::AnswerBeforeCommit => return self.respond_now(replies));
            let timeout_ms = M::write_timeout_ms(world.config);
            let deadline = cx.now.mono + Duration::from_millis(timeout_ms.unsigned_abs());
            invariant!(
                cx.mutants,
                shard.held.back().is_none_or(|held| held.end <= shard.end),
                "{}-{index}: an earlier response waits for a write beyond offset {}",
                self.topic,
                shard.end
            );
            let held_bytes = shard.held.back().map_or(0, |held| held.bytes.end);
            shard.held.push_back(Held {
                bytes: held_bytes..held_bytes + budgets::reply_bytes::<M>(&replies),
                end: shard.end,
                deadline,
                replies,
            });
            self.schedule_write_timeout(index);
        } else {
            self.respond_now(replies);
        }
    }

    fn schedule_write_timeout(&mut self, index: PartitionIndex) {
        match self.shards.get(&index).and_then(|shard| shard.held.front()) {
            Some(oldest) => self.write_timeouts.set(index, oldest.deadline),
            None => {
                self.write_timeouts.cancel(&index);
            }
        }
    }

    /// Fails the responses that have waited for `offsets.commit.timeout.ms`.
    pub(super) fn time_out_writes(&mut self, cx: &mut Cx) {
        while let Some(index) = self.write_timeouts.take_due(cx.now.mono) {
            let Some(shard) = self.shards.get_mut(&index) else {
                continue;
            };
            mutate!(cx.mutants, Mutant::NeverTimeOutGroupWrites => {
                for held in &mut shard.held {
                    held.deadline = cx.now.mono + Duration::from_secs(3600);
                }
                self.schedule_write_timeout(index);
                continue;
            });
            if let Some(held) = shard.held.pop_front() {
                cx.out.mark(Mark::CoordinatorWriteTimedOut);
                decision!(
                    cx.out,
                    Subject::partition(self.topic, index),
                    "times out the responses of a coordinator",
                    "their records are not committed by the deadline",
                    responses = held.replies.len()
                );
                let replies = held.replies.into_iter();
                self.responses
                    .extend(replies.map(|(waiter, response)| (waiter, M::time_out(response))));
            }
            self.schedule_write_timeout(index);
        }
    }

    /// Applies a transaction marker that was appended to a log, which now ends at `end`. A loading machine reads the marker from the log
    /// instead.
    pub fn transaction_ended(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        (log, end): (LogId, Offset),
        producer: ProducerId,
        commit: bool,
    ) {
        let replica = world.partitions.of_mut(log);
        let Some(replica) = replica.filter(|replica| replica.topic == self.topic) else {
            return;
        };
        self.trace.push(|| TraceEvent::Marker {
            partition: replica.index,
            previous_epoch: world.store.epoch_at(log, Offset(end.0 - 2)),
            epoch: replica.assignment().leader_epoch,
            end,
            producer,
            commit,
        });
        // The state must follow the log if the marker is lost.
        let waiter = trialog_partition::Waiter::Coordinator(self.component);
        replica.await_acks(Acks::All, end, waiter, cx.mutants);
        let Some(index) = self.by_log.get(&log).copied() else {
            return;
        };
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        if let Some(committed) = &mut shard.committed {
            committed.appended(end, Write::Marker { producer, commit });
        }
        if shard.load.is_none() {
            invariant!(
                cx.mutants,
                end > shard.end,
                "{}-{index}: applying a marker that ends at offset {end} to the state at offset {}",
                self.topic,
                shard.end
            );
            shard.machine.end_transaction(producer, commit);
            shard.end = end;
        }
    }

    /// Handles an advance of the high watermark: releases the responses and actions that waited for it, and resumes a waiting load.
    pub fn on_committed(&mut self, cx: &mut Cx, partition: &Partition) {
        let Some(index) = self.by_log.get(&partition.log) else {
            return;
        };
        let Some(shard) = self.shards.get_mut(index) else {
            return;
        };
        if let Some(committed) = &mut shard.committed {
            committed.advance(partition.high_watermark());
        }
        while let Some(held) = shard.held.pop_front() {
            if !partition.is_acknowledged(Acks::All, held.end, cx.mutants) {
                shard.held.push_front(held);
                break;
            }
            self.responses.extend(held.replies);
            mutate!(cx.mutants, Mutant::AnswerOneAtATime
                if shard.held.front().is_some_and(|next| next.end <= partition.high_watermark())
                => break);
        }
        let is_committed = |end: Offset| {
            end <= partition.high_watermark() && partition.usable(Some(shard.epoch)).is_ok()
        };
        while let Some((_, action)) = shard
            .held_actions
            .pop_front_if(|(end, _)| is_committed(*end))
        {
            self.actions.push_back(((*index, shard.epoch), action));
        }
        while let Some((_, event)) = shard.held_audit.pop_front_if(|(end, _)| is_committed(*end)) {
            cx.out.event(event.into());
        }
        if shard.load == Some(Load::AwaitingCommit) {
            shard.load = Some(Load::Next);
            self.loading.insert(*index);
            cx.wake(Trigger::Loading);
        }
        cx.wake(self.component.trigger());
        self.schedule_write_timeout(*index);
    }

    /// Handles the loss of the appends at and after `from`: fails their responses, and reloads the state from the log.
    pub fn on_lost(&mut self, cx: &mut Cx, world: &mut LocalLogs, log: LogId, from: Offset) {
        let Some(index) = self.by_log.get(&log).copied() else {
            return;
        };
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        self.trace.push(|| TraceEvent::AppendFailed {
            partition: index,
            from,
        });
        if let Some(committed) = &mut shard.committed {
            committed.truncate(from);
        }
        let lost = shard.held.partition_point(|held| held.end <= from);
        let lost = shard.held.split_off(lost);
        self.schedule_write_timeout(index);
        let error = ErrorCode::COORDINATOR_NOT_AVAILABLE;
        let failed = lost.into_iter().flat_map(|held| held.replies);
        self.responses
            .extend(failed.map(|(waiter, response)| (waiter, M::fail(response, error))));
        self.reload(cx, world, index);
    }
}

fn batch(records: &[Record], producer: Option<(ProducerId, i16)>, timestamp: i64) -> ValidBatch {
    let records = records.iter().cloned().map(|record| RecordToWrite {
        timestamp,
        key: Some(record.key),
        value: record.value,
        headers: Vec::new(),
    });
    let records: Vec<RecordToWrite> = records.collect();
    let options = match producer {
        Some((producer_id, producer_epoch)) => BatchOptions {
            attributes: ATTRIBUTE_TRANSACTIONAL,
            producer_id,
            producer_epoch,
            base_sequence: 0,
        },
        None => BatchOptions::default(),
    };
    let batch = encode_batch(options, &records);
    ValidBatch::trusted(&batch).unwrap_or_else(|| panic!("our own batch cannot be read"))
}

/// The validation error of a batch that the coordinator built itself, which is never invalid.
enum Never {}

/// The error code that Kafka returns for a coordinator's failed append.
fn append_error_code(rejection: &AppendRejection<Never>) -> ErrorCode {
    match rejection {
        AppendRejection::Unusable(_) => ErrorCode::NOT_COORDINATOR,
        // A retry would fail too, so the error is not retriable.
        AppendRejection::Log(AppendError::TooLarge { .. }) => ErrorCode::UNKNOWN_SERVER_ERROR,
        AppendRejection::TooFewReplicas | AppendRejection::Log(_) => {
            ErrorCode::COORDINATOR_NOT_AVAILABLE
        }
        AppendRejection::Batch(never) => match *never {},
    }
}
