//! Before a partition accepts the first write of a transaction, its leader has the coordinator confirm or add the partition (KIP-890).
//! Otherwise a late write could open a transaction that nothing ever ends. Kafka's `AddPartitionsToTxnManager` and `VerificationGuard`.
//!
//! The leader holds the write, and the later requests of its connection, until then. If a
//! transaction marker of that producer arrives meanwhile, the leader verifies again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use trialog_base::config::{Config, broker_key};
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_coordinator::{Coordinator, Timers, Waiter};
use trialog_metadata::TRANSACTIONS_TOPIC;
use trialog_partition::LocalLogs;
use trialog_wire::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset};
use trialog_wire::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ErrorCode, Str};

use super::channels::{Channels, Kind, Sent};
use super::{
    Producer, Reply, Request, Response, Sender, TopicPartition, Transactions, Write, by_topic,
    millis, parking_time, state_partition,
};
use crate::instrumentation::Mutant;

/// The most verifications of one request. It needs another whenever a marker overtakes the coordinator's response.
pub const ROUNDS_MAX: u32 = 4;
/// The most verifications that one poll routes, and that one request carries.
const VERIFICATIONS_AT_ONCE: usize = 128;
/// The most transactions and partitions, together, in an AddPartitionsToTxn request for several transactions.
pub const BATCH_ENTRIES_MAX: usize = 100_000;
/// The time for the network, on top of the coordinator's waits.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

/// The verification that the version of a Produce or TxnOffsetCommit request implies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The client adds partitions itself, and does not know TRANSACTION_ABORTABLE.
    Legacy,
    /// The client adds partitions itself.
    Verify,
    /// Transaction version 2: the leader adds the partition.
    Add,
}

/// The state of a partition when a verification began. The result is void once this changes, because the transaction may have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Guard {
    leader_epoch: LeaderEpoch,
    last_marker: Option<Offset>,
}

/// Whether a transactional write may be appended now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// It needs no further verification.
    Append,
    /// The partition has seen a later producer epoch.
    Fenced,
    /// Verify it, and then check again with this guard.
    Verify(Guard),
}

/// A question to the coordinator.
#[derive(Clone, Debug)]
pub struct Verification {
    /// Selects the coordinator.
    pub transactional_id: Str,
    /// The producer id and epoch of the write.
    pub producer: Producer,
    /// The partitions to add or confirm.
    pub partitions: BTreeSet<TopicPartition>,
    /// The transaction protocol that the producer uses.
    pub protocol: Protocol,
}

/// The partitions that failed a verification. NETWORK_EXCEPTION means that the coordinator did not respond.
pub type Rejections = BTreeMap<TopicPartition, ErrorCode>;

/// The verifications in progress. Each gets exactly one result.
#[derive(Clone, Debug, Default)]
pub struct Verifier {
    pending: BTreeMap<Waiter, Verification>,
    deadlines: Timers<Waiter>,
    unrouted: VecDeque<Waiter>,
    /// Those that wait for an idle channel to their coordinator. No queue is empty.
    queues: BTreeMap<NodeId, VecDeque<Waiter>>,
    results: VecDeque<(Waiter, Rejections)>,
}

/// Decides on a transactional write to `log`. `verified` is the guard of its last successful verification. The append must follow in the
/// same step.
pub fn admit(
    cx: &mut Cx,
    logs: &LocalLogs,
    log: LogId,
    producer: Producer,
    protocol: Protocol,
    verified: Option<Guard>,
) -> Admission {
    let replica = logs.partitions.of(log);
    let Some(replica) = replica.filter(|replica| replica.usable(None).is_ok()) else {
        // The append fails with the right error.
        return Admission::Append;
    };
    let known = logs.store.producer(log, producer.id);
    if known.is_some_and(|known| known.epoch > producer.epoch) {
        return Admission::Fenced;
    }
    let guard = Guard {
        leader_epoch: replica.assignment().leader_epoch,
        last_marker: known.and_then(|known| known.last_marker),
    };
    let is_open =
        known.is_some_and(|known| known.epoch == producer.epoch && known.transaction.is_some());
    if is_open || verified == Some(guard) {
        return Admission::Append;
    }
    let is_enabled = || logs.config.transaction_partition_verification_enable();
    let is_exempt = protocol != Protocol::Add && !is_enabled();
    mutate!(cx.mutants, Mutant::SkipVerification if !is_exempt && protocol != Protocol::Add
        => let is_exempt = true);
    // KAFKA-14884.
    mutate!(cx.mutants, Mutant::TrustStaleVerification if !is_exempt && verified.is_some()
        => let is_exempt = true);
    if is_exempt {
        decision!(
            cx.out,
            Subject::partition(&replica.topic, replica.index),
            "skips the verification of a transactional write",
            "verification is disabled",
            producer = producer.id,
            epoch = producer.epoch,
            verification_enabled = is_enabled(),
            last_marker = guard.last_marker,
            verified_in_leader_epoch = verified.map(|guard| guard.leader_epoch),
            verified_at_marker = verified.and_then(|guard| guard.last_marker)
        );
        return Admission::Append;
    }
    Admission::Verify(guard)
}

fn timeout(config: &Config) -> Duration {
    parking_time(config) + millis(config, broker_key::OFFSETS_COMMIT_TIMEOUT_MS) + TIMEOUT_MARGIN
}

impl Verifier {
    /// `waiter` must be unique: the id of the client's request, and the number of the round.
    pub fn start(&mut self, cx: &mut Cx, config: &Config, waiter: Waiter, what: Verification) {
        cx.wake(Trigger::Transaction);
        self.pending.insert(waiter, what);
        self.deadlines.set(waiter, cx.now.mono + timeout(config));
        self.unrouted.push_back(waiter);
    }

    /// Passes a bounded number of verifications to their coordinators. True if there were any.
    pub fn poll(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        coordinator: &mut Coordinator<Transactions>,
        channels: &mut Channels,
    ) -> bool {
        let progressed = !self.unrouted.is_empty();
        for _ in 0..cx.chunks.items(VERIFICATIONS_AT_ONCE) {
            let Some(waiter) = self.unrouted.pop_front() else {
                break;
            };
            let Some(what) = self.pending.get(&waiter) else {
                continue;
            };
            let index = state_partition(logs.image, &what.transactional_id);
            let topic = logs.image.topics.by_name(TRANSACTIONS_TOPIC);
            let state = topic
                .zip(index)
                .and_then(|(topic, index)| topic.partitions.get(&index.0));
            match index.zip(state.map(|state| state.leader)) {
                None | Some((_, NodeId::NONE)) => {
                    self.fail(waiter, ErrorCode::COORDINATOR_NOT_AVAILABLE)
                }
                Some((index, leader)) if leader.0 == logs.config.node_id() => {
                    let sender = Sender {
                        waiter,
                        spare: None,
                    };
                    coordinator.submit(cx, logs, (index, waiter), sender, what.request());
                }
                Some((_, leader)) => self.queues.entry(leader).or_default().push_back(waiter),
            }
        }
        progressed | self.send(cx, logs, channels)
    }

    /// Sends one request on each idle channel that has verifications queued. True if it sent any.
    fn send(&mut self, cx: &mut Cx, logs: &LocalLogs, channels: &mut Channels) -> bool {
        let mut has_sent = false;
        for (leader, queue) in &mut self.queues {
            let Some(channel) = channels.idle(*leader, Kind::Verifications) else {
                continue;
            };
            let (mut request, mut sent) = (AddPartitionsToTxnRequest::default(), Vec::new());
            // The response identifies its results by transactional id, so a request can name each only once.
            let mut ids = BTreeSet::new();
            let mut entries = 0;
            queue.retain(|waiter| {
                let Some(what) = self.pending.get(waiter) else {
                    return false;
                };
                let with_it = entries + 1 + what.partitions.len();
                let fits = sent.len() < cx.chunks.items(VERIFICATIONS_AT_ONCE)
                    && (sent.is_empty() || with_it <= BATCH_ENTRIES_MAX)
                    && ids.insert(&what.transactional_id);
                if fits {
                    entries = with_it;
                    request.transactions.push(what.transaction());
                    sent.push(*waiter);
                }
                !fits
            });
            if !sent.is_empty() {
                let (timeout, sent) = (timeout(logs.config), Sent::Verifications(sent));
                channels.send(cx, logs.image, channel, request, timeout, sent);
                has_sent = true;
            }
        }
        self.queues.retain(|_, queue| !queue.is_empty());
        has_sent
    }

    /// Handles a response of this broker's own coordinator. Ignores one that belongs to another request.
    pub fn on_local_response(&mut self, waiter: Waiter, response: &Response) {
        match response {
            Ok(Reply::Rejected(rejected)) => self.finish(waiter, |partition| {
                rejected.get(partition).copied().unwrap_or(ErrorCode::NONE)
            }),
            Ok(Reply::Producer(_) | Reply::Described(_) | Reply::Listed(_)) => {}
            Err(error) => self.fail(waiter, *error),
        }
    }

    /// Takes the result of a request to another broker; `None` if it failed.
    pub fn on_response(&mut self, sent: Vec<Waiter>, response: Option<AddPartitionsToTxnResponse>) {
        let mut errors: BTreeMap<Str, Rejections> = BTreeMap::new();
        let response = response.filter(|response| response.error_code == ErrorCode::NONE);
        for result in response.into_iter().flat_map(|r| r.results_by_transaction) {
            let errors = errors.entry(result.transactional_id).or_default();
            for topic in result.topic_results {
                for result in topic.results_by_partition {
                    let partition = (topic.name.clone(), result.partition_index);
                    errors.insert(partition, result.partition_error_code);
                }
            }
        }
        for waiter in sent {
            let what = self.pending.get(&waiter);
            let errors = what.and_then(|what| errors.get(&what.transactional_id));
            self.finish(waiter, |partition| {
                let error = errors.and_then(|errors| errors.get(partition));
                error.copied().unwrap_or(ErrorCode::NETWORK_EXCEPTION)
            });
        }
    }

    fn fail(&mut self, waiter: Waiter, error: ErrorCode) {
        self.finish(waiter, |_| error);
    }

    fn finish(&mut self, waiter: Waiter, error_of: impl Fn(&TopicPartition) -> ErrorCode) {
        let Some(what) = self.pending.remove(&waiter) else {
            return;
        };
        self.deadlines.cancel(&waiter);
        let rejections = what.partitions.into_iter().filter_map(|partition| {
            let error = match error_of(&partition) {
                ErrorCode::NONE => return None,
                // Producers treat this as abortable, and learn from the coordinator whether they are fenced.
                ErrorCode::PRODUCER_FENCED => ErrorCode::INVALID_PRODUCER_EPOCH,
                ErrorCode::TRANSACTION_ABORTABLE if what.protocol == Protocol::Legacy => {
                    ErrorCode::INVALID_TXN_STATE
                }
                // The coordinator's metadata lags behind this broker's.
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::OPERATION_NOT_ATTEMPTED => {
                    ErrorCode::COORDINATOR_NOT_AVAILABLE
                }
                error => error,
            };
            Some((partition, error))
        });
        self.results.push_back((waiter, rejections.collect()));
    }

    /// The next completed verification, with the partitions that it rejected.
    pub fn next_result(&mut self) -> Option<(Waiter, Rejections)> {
        self.results.pop_front()
    }

    /// Fails the verifications that have timed out.
    pub fn on_wakeup(&mut self, now: Instant) {
        while let Some(waiter) = self.deadlines.take_due(now) {
            self.fail(waiter, ErrorCode::NETWORK_EXCEPTION);
        }
    }

    /// When the next verification times out.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.next()
    }
}

impl Verification {
    /// The request for a local coordinator.
    fn request(&self) -> Request {
        let (id, producer) = (self.transactional_id.clone(), self.producer);
        let partitions = self.partitions.clone();
        match self.protocol {
            Protocol::Legacy | Protocol::Verify => Request::Verify(id, producer, partitions),
            Protocol::Add => Request::Write(
                id,
                Write::Add {
                    producer,
                    partitions,
                    bumps_epoch: true,
                },
            ),
        }
    }

    /// The entry of a request to another broker.
    fn transaction(&self) -> AddPartitionsToTxnTransaction {
        let topics = by_topic(&self.partitions).map(|(name, partitions)| AddPartitionsToTxnTopic {
            name,
            partitions,
            ..Default::default()
        });
        AddPartitionsToTxnTransaction {
            transactional_id: self.transactional_id.clone(),
            producer_id: self.producer.id.0,
            producer_epoch: self.producer.epoch,
            verify_only: self.protocol != Protocol::Add,
            topics: topics.collect(),
            ..Default::default()
        }
    }
}
