//! Writes the markers of decided transactions, and reports to the coordinator when all are committed. Kafka's
//! `TransactionMarkerChannelManager`.
//!
//! A marker is retried until it is committed, its partition is deleted, or this broker stops being the coordinator. Each marker has at
//! most one attempt in flight: before transaction version 2, a second one could end the producer's next transaction.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use trialog_base::config::broker_key;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_coordinator::{Coordinator, Timers};
use trialog_partition::{Acks, LocalLogs, Waiter};
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset, PartitionIndex};
use trialog_wire::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use trialog_wire::{ErrorCode, Str, WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use super::channels::{Channels, Kind, Sent};
use super::{Ending, Marker, TopicPartition, Transactions, by_topic, millis};
use crate::instrumentation::Mutant;

const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The pause after the transaction log has rejected a completion. Each rejection reloads the partition.
const COMPLETION_BACKOFF: Duration = Duration::from_secs(1);
/// The most markers that one poll routes, and that one request carries.
const MARKERS_AT_ONCE: usize = 128;
/// The time for the network, on top of the receiver's wait for replication.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

/// Identifies a job. It is never reused, so a late result cannot count for another transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobId(u64);

/// The markers of one transaction.
#[derive(Clone, Debug)]
struct Job {
    /// The partition of `__transaction_state`, and the leader epoch in which it holds the decision.
    coordinator: (PartitionIndex, LeaderEpoch),
    /// Its partitions are those without a committed marker.
    ending: Ending,
}

/// The next step of a job: a marker for a partition, or the completion if there is none.
type Task = (JobId, Option<TopicPartition>);

/// Writes the markers of decided transactions, and retries until all are committed.
#[derive(Clone, Debug, Default)]
pub struct MarkerSender {
    jobs: BTreeMap<JobId, Job>,
    by_transactional_id: BTreeMap<Str, JobId>,
    last_id: JobId,
    ready: VecDeque<Task>,
    retries: Timers<Task>,
    /// Markers that wait for an idle channel to their leader. No queue is empty.
    queues: BTreeMap<NodeId, VecDeque<(JobId, TopicPartition)>>,
    /// Markers in local logs that are not committed yet, by their end offset.
    appended: BTreeMap<(LogId, Offset), (JobId, TopicPartition)>,
}

impl Job {
    fn marker(&self, topics: Vec<WritableTxnMarkerTopic>) -> WritableTxnMarker {
        let Marker {
            producer,
            commit,
            version,
        } = self.ending.marker;
        WritableTxnMarker {
            producer_id: producer.id.0,
            producer_epoch: producer.epoch,
            transaction_result: commit,
            coordinator_epoch: self.coordinator.1.0,
            transaction_version: i8::try_from(version).unwrap_or(i8::MAX),
            topics,
            ..Default::default()
        }
    }
}

impl MarkerSender {
    /// Starts on a committed decision. A reload repeats the decisions of its partition, and their jobs then just continue.
    pub fn start(
        &mut self,
        cx: &mut Cx,
        coordinator: (PartitionIndex, LeaderEpoch),
        ending: Ending,
    ) {
        if let Some(&id) = self.by_transactional_id.get(&ending.transactional_id) {
            let job = &self.jobs[&id];
            let is_same_marker = job.ending.marker == ending.marker;
            let is_repeated = is_same_marker && job.coordinator == coordinator;
            mutate!(cx.mutants, Mutant::KeepMarkersOfFormerEpoch => let is_repeated = is_same_marker);
            if is_repeated {
                return;
            }
            self.remove(id);
        }
        let id = self.next_id();
        let markers = ending.partitions.iter().cloned();
        self.ready.extend(markers.map(|marker| (id, Some(marker))));
        if ending.partitions.is_empty() {
            self.ready.push_back((id, None));
        }
        self.by_transactional_id
            .insert(ending.transactional_id.clone(), id);
        self.jobs.insert(
            id,
            Job {
                coordinator,
                ending,
            },
        );
    }

    fn next_id(&mut self) -> JobId {
        self.last_id.0 += 1;
        self.last_id
    }

    fn remove(&mut self, id: JobId) {
        if let Some(job) = self.jobs.remove(&id)
            && self.by_transactional_id.get(&job.ending.transactional_id) == Some(&id)
        {
            self.by_transactional_id
                .remove(&job.ending.transactional_id);
        }
    }

    /// Runs a bounded number of tasks, and sends the queued markers. `append` writes a marker to a local partition, and returns the log and
    /// its end. True if anything progressed.
    ///
    /// The broker must be registered. Its image is then at least as new as the one in which any earlier coordinator saw the partitions, so a
    /// partition that is absent has been deleted.
    pub fn poll(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        coordinator: &mut Coordinator<Transactions>,
        channels: &mut Channels,
        mut append: impl FnMut(
            &mut Cx,
            &mut LocalLogs,
            &WritableTxnMarker,
            &TopicPartition,
        ) -> Result<(LogId, Offset), ErrorCode>,
    ) -> bool {
        let progressed = !self.ready.is_empty();
        for _ in 0..cx.chunks.items(MARKERS_AT_ONCE) {
            let Some((id, partition)) = self.ready.pop_front() else {
                break;
            };
            let Some(job) = self.jobs.get(&id) else {
                continue;
            };
            if coordinator.epoch(job.coordinator.0) != Some(job.coordinator.1) {
                self.remove(id);
                continue;
            }
            let Some(partition) = partition else {
                self.complete(cx, logs, coordinator, id);
                continue;
            };
            let topic = logs.image.topics.by_name(&partition.0);
            let state = topic.and_then(|topic| topic.partitions.get(&partition.1));
            let error = match state.map(|state| state.leader) {
                None => ErrorCode::NONE,
                Some(NodeId::NONE) => ErrorCode::LEADER_NOT_AVAILABLE,
                Some(leader) if leader.0 != logs.config.node_id() => {
                    let queue = self.queues.entry(leader).or_default();
                    queue.push_back((id, partition));
                    continue;
                }
                Some(_) => match append(cx, logs, &job.marker(Vec::new()), &partition) {
                    Ok((log, end)) => {
                        self.appended.insert((log, end), (id, partition));
                        let waits = logs.partitions.of_mut(log).is_some_and(|replica| {
                            replica.await_acks(Acks::All, end, Waiter::Markers, cx.mutants)
                        });
                        if !waits {
                            self.on_progress(cx, logs, log);
                        }
                        continue;
                    }
                    Err(error) => error,
                },
            };
            mutate!(cx.mutants, Mutant::SkipMarkerWithoutLeader
                if state.is_some_and(|state| state.leader == NodeId::NONE)
                => let error = ErrorCode::NONE);
            if error == ErrorCode::NONE {
                decision!(
                    cx.out,
                    Subject::Transaction(job.ending.transactional_id.clone()),
                    "skips a marker",
                    "its partition is deleted",
                    partition = format!("{}-{}", partition.0, partition.1),
                    in_metadata = state.is_some(),
                    leader = state.map(|state| state.leader)
                );
            }
            self.on_result(cx, id, partition, error);
        }
        progressed | self.send(cx, logs, channels)
    }

    /// Lets the coordinator write the completion. The job stays until that is appended, so a reload does not repeat the markers.
    fn complete(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        coordinator: &mut Coordinator<Transactions>,
        id: JobId,
    ) {
        let job = &self.jobs[&id];
        let (index, ending) = (job.coordinator.0, &job.ending);
        if !coordinator.is_serving(index) {
            return self.retries.set((id, None), cx.now.mono + RETRY_BACKOFF);
        }
        let mut completed = BTreeSet::new();
        coordinator.act(cx, logs, index, |machine, ctx| {
            completed = machine.complete(ctx, &ending.transactional_id, ending.marker);
        });
        if !coordinator.is_serving(index) {
            return self
                .retries
                .set((id, None), cx.now.mono + COMPLETION_BACKOFF);
        }
        // KAFKA-10080.
        mutate!(cx.mutants, Mutant::CompleteTransactionTwice if !completed.is_empty() => {
            let mut job = job.clone();
            let again = self.next_id();
            for partition in &completed {
                let task = (again, Some(partition.clone()));
                self.retries.set(task, cx.now.mono + RETRY_BACKOFF);
            }
            job.ending.partitions = completed;
            self.jobs.insert(again, job);
        });
        self.remove(id);
    }

    /// Sends one request on each idle channel that has markers queued. True if it sent any.
    fn send(&mut self, cx: &mut Cx, logs: &LocalLogs, channels: &mut Channels) -> bool {
        let mut has_sent = false;
        for (leader, queue) in &mut self.queues {
            let Some(channel) = channels.idle(*leader, Kind::Markers) else {
                continue;
            };
            let count = queue.len().min(cx.chunks.items(MARKERS_AT_ONCE));
            let mut sent: Vec<_> = queue.drain(..count).collect();
            sent.retain(|(id, _)| self.jobs.contains_key(id));
            has_sent = true;
            let mut by_job: BTreeMap<JobId, Vec<&TopicPartition>> = BTreeMap::new();
            for (id, partition) in &sent {
                by_job.entry(*id).or_default().push(partition);
            }
            let markers = by_job.into_iter().map(|(id, partitions)| {
                let topics = by_topic(partitions).map(|(name, indexes)| WritableTxnMarkerTopic {
                    name,
                    partition_indexes: indexes,
                    ..Default::default()
                });
                self.jobs[&id].marker(topics.collect())
            });
            let request = WriteTxnMarkersRequest {
                markers: markers.collect(),
                ..Default::default()
            };
            if !sent.is_empty() {
                let timeout = millis(logs.config, broker_key::REQUEST_TIMEOUT_MS) + TIMEOUT_MARGIN;
                let sent = Sent::Markers(sent);
                channels.send(cx, logs.image, channel, request, timeout, sent);
            }
        }
        self.queues.retain(|_, queue| !queue.is_empty());
        has_sent
    }

    /// Takes the result of a request; `None` if it failed.
    pub fn on_response(
        &mut self,
        cx: &mut Cx,
        sent: Vec<(JobId, TopicPartition)>,
        response: Option<WriteTxnMarkersResponse>,
    ) {
        let mut errors = BTreeMap::new();
        for marker in response.into_iter().flat_map(|response| response.markers) {
            for topic in marker.topics {
                for result in topic.partitions {
                    let partition = (topic.name.clone(), result.partition_index);
                    errors.insert((marker.producer_id, partition), result.error_code);
                }
            }
        }
        for (id, partition) in sent {
            if let Some(job) = self.jobs.get(&id) {
                let error = errors.get(&(job.ending.marker.producer.id.0, partition.clone()));
                let error = error.copied().unwrap_or(ErrorCode::REQUEST_TIMED_OUT);
                mutate!(cx.mutants, Mutant::ConfirmMarkersByTopic if errors.iter().any(|((producer, other), error)| {
                    (*producer, &other.0, *error) == (job.ending.marker.producer.id.0, &partition.0, ErrorCode::NONE)
                }) => let error = ErrorCode::NONE);
                self.on_result(cx, id, partition, error);
            }
        }
    }

    /// Checks whether the markers in a local log are now committed or have failed.
    pub fn on_progress(&mut self, cx: &mut Cx, logs: &LocalLogs, log: LogId) {
        while let Some(end) = self.first_appended(log, Offset(0))
            && let Some(error) = logs.append_result(cx, log, Acks::All, end)
            && let Some((id, partition)) = self.appended.remove(&(log, end))
        {
            self.on_result(cx, id, partition, error);
        }
    }

    /// Retries the markers that a local log has lost from offset `from` on.
    pub fn on_appends_lost(&mut self, cx: &mut Cx, log: LogId, from: Offset) {
        while let Some(end) = self.first_appended(log, from.next())
            && let Some((id, partition)) = self.appended.remove(&(log, end))
        {
            self.on_result(cx, id, partition, ErrorCode::KAFKA_STORAGE_ERROR);
        }
    }

    fn first_appended(&self, log: LogId, from: Offset) -> Option<Offset> {
        let mut appended = self.appended.range((log, from)..=(log, Offset(i64::MAX)));
        appended.next().map(|((_, end), _)| *end)
    }

    fn on_result(&mut self, cx: &mut Cx, id: JobId, partition: TopicPartition, error: ErrorCode) {
        cx.wake(Trigger::Transaction);
        let Some(Job { ending, .. }) = self.jobs.get_mut(&id) else {
            return;
        };
        match error {
            ErrorCode::NONE => {}
            // The partition has seen a later epoch, so no retry can succeed. Kafka would leave the transactional id blocked.
            ErrorCode::INVALID_PRODUCER_EPOCH => {
                let message = format!(
                    "{}-{} rejected the marker of transactional id {}, because it has a later producer epoch",
                    partition.0, partition.1, ending.transactional_id
                );
                let level = Level::Warn;
                cx.out.event(Event::Note { level, message });
            }
            _ => {
                let task = (id, Some(partition));
                return self.retries.set(task, cx.now.mono + RETRY_BACKOFF);
            }
        }
        let was_pending = ending.partitions.remove(&partition);
        let was_last = was_pending && ending.partitions.is_empty();
        mutate!(cx.mutants, Mutant::CompleteAfterFirstMarker => let was_last = was_pending);
        if was_last {
            self.ready.push_back((id, None));
        }
    }

    /// Queues the retries that are due.
    pub fn on_wakeup(&mut self, now: Instant) {
        self.ready
            .extend(std::iter::from_fn(|| self.retries.take_due(now)));
    }

    /// When the next retry is due.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.retries.next()
    }
}
