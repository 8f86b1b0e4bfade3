//! The producer with which a broker writes its own records to any partition, with `acks=all`.
//!
//! It appends to a partition that this broker leads, and otherwise sends Produce to the leader, which may be Apache Kafka. Either way the
//! batch is validated against the topic's properties.
//!
//! It never retries, and is not idempotent: after an error the batch may still be committed. Batches in flight have no order. Its callers
//! bound their number.
#![forbid(unsafe_code)]

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use trialog_base::config::Config;
use trialog_base::io::{Component, Cx, Effect, Token, Wake};
use trialog_base::peer::{PeerResponse, Peers, SetupTimeout};
use trialog_base::pending::Pending;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_base::work::{Job, JobResult};
use trialog_log::Origin;
use trialog_machine::Timers;
use trialog_metadata::Topic;
use trialog_partition::append::{AppendRejection, append};
use trialog_partition::{Acks, LocalLogs, Waiter};
use trialog_wire::ids::{LogId, NodeId, Offset, PartitionIndex, Uuid};
use trialog_wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::{ErrorCode, ProduceRequest};

/// The longest wait for replication. It is short, because a dead leader is noticed only by this timeout.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for the network, on top of a remote leader's wait for replication.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

/// Identifies one call of [`InternalProducer::send`]. It is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SendId {
    owner: Component,
    nth: u64,
}

/// The base offset of the committed batch, or the error that a Produce response would have.
pub type Outcome = Result<Offset, ErrorCode>;

/// Writes batches for the components of this broker.
#[derive(Clone, Debug)]
pub struct InternalProducer {
    /// The connections to other leaders.
    pub peers: Peers<SendId>,
    /// `inter.broker.listener.name`.
    listener: String,
    sends: u64,
    validating: Pending<(SendId, LogId)>,
    /// The uncommitted batches in local logs, by their end offset, each with its base offset.
    appended: BTreeMap<(LogId, Offset), (SendId, Offset)>,
    timeouts: Timers<(LogId, Offset)>,
    outcomes: BTreeMap<Component, VecDeque<(SendId, Outcome)>>,
}

impl InternalProducer {
    /// Starts without connections.
    #[must_use]
    pub fn new(config: &Config) -> InternalProducer {
        let client_id = format!("broker-{}-producer", config.node_id());
        InternalProducer {
            peers: Peers::new(Component::Producer, client_id, SetupTimeout::of(config))
                .with_login(config.channel_mechanism(Component::Producer.channel())),
            listener: config.inter_broker_listener(),
            sends: 0,
            validating: Pending::new(Component::Producer),
            appended: BTreeMap::new(),
            timeouts: Timers::default(),
            outcomes: BTreeMap::new(),
        }
    }

    /// Writes one encoded batch. Exactly one outcome follows, and raises the trigger of `owner`.
    pub fn send(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        owner: Component,
        (topic_id, index): (Uuid, PartitionIndex),
        batch: Bytes,
    ) -> SendId {
        self.sends += 1;
        let id = SendId {
            owner,
            nth: self.sends,
        };
        let topic = logs.image.topics.by_id(topic_id);
        let leader = topic.and_then(|topic| Some((topic, topic.partitions.get(&index.0)?.leader)));
        let started = match leader {
            None => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            Some((_, leader)) if leader.0 == logs.config.node_id() => logs
                .log_by_id(topic_id, index)
                .and_then(|log| self.validate(cx, logs, id, log, batch)),
            Some((topic, leader)) => {
                self.send_to(cx, logs, id, leader, request(topic, index, batch))
            }
        };
        if let Err(error) = started {
            self.finish(cx, id, Err(error));
        }
        id
    }

    /// The next outcome of the batches of `owner`.
    pub fn next_outcome(&mut self, owner: Component) -> Option<(SendId, Outcome)> {
        self.outcomes.get_mut(&owner)?.pop_front()
    }

    fn send_to(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        id: SendId,
        leader: NodeId,
        request: ProduceRequest,
    ) -> Result<(), ErrorCode> {
        let address = logs.image.broker_address(leader, &self.listener);
        let (host, port) = address.ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?;
        self.peers.set_address(cx, leader, host, port);
        self.peers
            .send(cx, leader, request, COMMIT_TIMEOUT + TIMEOUT_MARGIN, id);
        Ok(())
    }

    fn validate(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        id: SendId,
        log: LogId,
        records: Bytes,
    ) -> Result<(), ErrorCode> {
        if logs.is_importing(log) {
            return Err(ErrorCode::POLICY_VIOLATION);
        }
        let rules = logs.view(log)?.config.rules(cx.now.wall);
        let token = self.validating.wait((id, log));
        let job = Job::Validate { records, rules };
        cx.out.push(Effect::Work { token, job });
        Ok(())
    }

    /// Appends a batch whose validation has ended.
    pub fn on_worked(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        token: Token,
        result: JobResult,
    ) {
        let waiter = self.validating.complete(token, cx.mutants);
        let (Some((id, log)), JobResult::Validated(batch)) = (waiter, result) else {
            return;
        };
        let error = match append(
            cx,
            logs.store,
            logs.partitions,
            log,
            Acks::All,
            Origin::Client,
            batch,
        ) {
            Ok(appended) => {
                let end = appended.last.next();
                self.appended.insert((log, end), (id, appended.base));
                self.timeouts.set((log, end), cx.now.mono + COMMIT_TIMEOUT);
                cx.wake(Trigger::Producer);
                if let Some(replica) = logs.partitions.of_mut(log) {
                    replica.await_acks(Acks::All, end, Waiter::Producer, cx.mutants);
                }
                return self.on_progress(cx, logs, log);
            }
            Err(AppendRejection::Unusable(error)) => error,
            Err(AppendRejection::TooFewReplicas) => ErrorCode::NOT_ENOUGH_REPLICAS,
            Err(AppendRejection::Batch(fault)) => ErrorCode(fault.kind.code()),
            Err(AppendRejection::Log(error)) => ErrorCode(error.code()),
        };
        self.finish(cx, id, Err(error));
    }

    /// Checks whether the batches in a local log are now committed or have failed.
    pub fn on_progress(&mut self, cx: &mut Cx, logs: &LocalLogs, log: LogId) {
        while let Some(end) = self.first_appended(log, Offset(0))
            && let Some(error) = logs.append_result(cx, log, Acks::All, end)
        {
            self.finish_append(cx, (log, end), error);
        }
    }

    /// Fails the batches that a local log has lost from offset `from` on.
    pub fn on_appends_lost(&mut self, cx: &mut Cx, log: LogId, from: Offset) {
        while let Some(end) = self.first_appended(log, from.next()) {
            self.finish_append(cx, (log, end), ErrorCode::KAFKA_STORAGE_ERROR);
        }
    }

    /// Turns the responses of other leaders into outcomes.
    pub fn take_replies(&mut self, cx: &mut Cx) {
        while let Some(reply) = self.peers.next_reply() {
            let outcome = reply
                .outcome
                .ok()
                .and_then(|response| outcome_of(&response));
            self.finish(
                cx,
                reply.waiter,
                outcome.unwrap_or(Err(ErrorCode::NETWORK_EXCEPTION)),
            );
        }
    }

    /// Fails the batches that have timed out.
    pub fn on_wakeup(&mut self, cx: &mut Cx) {
        self.peers.on_wakeup(cx);
        while let Some(key) = self.timeouts.take_due(cx.now.mono) {
            self.finish_append(cx, key, ErrorCode::REQUEST_TIMED_OUT);
        }
    }

    /// When [`InternalProducer::on_wakeup`] is due.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let timeout = self.timeouts.next().map(|at| (at, Wake::Peers));
        timeout.into_iter().chain(self.peers.next_wakeup()).min()
    }

    fn first_appended(&self, log: LogId, from: Offset) -> Option<Offset> {
        let (&(first_log, end), _) = self.appended.range((log, from)..).next()?;
        (first_log == log).then_some(end)
    }

    fn finish_append(&mut self, cx: &mut Cx, key: (LogId, Offset), error: ErrorCode) {
        self.timeouts.cancel(&key);
        cx.wake(Trigger::Producer);
        if let Some((id, base)) = self.appended.remove(&key) {
            self.finish(cx, id, outcome(error, base));
        }
    }

    fn finish(&mut self, cx: &mut Cx, id: SendId, outcome: Outcome) {
        self.outcomes
            .entry(id.owner)
            .or_default()
            .push_back((id, outcome));
        cx.wake(id.owner.trigger());
    }
}

fn request(topic: &Topic, index: PartitionIndex, batch: Bytes) -> ProduceRequest {
    ProduceRequest {
        acks: -1,
        timeout_ms: COMMIT_TIMEOUT.as_millis() as i32,
        topic_data: vec![TopicProduceData {
            name: topic.name.clone(),
            topic_id: topic.id,
            partition_data: vec![PartitionProduceData {
                index: index.0,
                records: Some(batch),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// `None` if the response is malformed.
fn outcome_of(response: &PeerResponse) -> Option<Outcome> {
    let response = response.read::<ProduceRequest>()?;
    let partition = response.responses.first()?.partition_responses.first()?;
    Some(outcome(partition.error_code, Offset(partition.base_offset)))
}

fn outcome(error: ErrorCode, base: Offset) -> Outcome {
    match error {
        ErrorCode::NONE => Ok(base),
        error => Err(error),
    }
}
