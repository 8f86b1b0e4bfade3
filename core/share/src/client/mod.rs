//! A broker's calls to share coordinators, local or remote, and to partition leaders for the end offsets that a lag needs.
//!
//! A call is retried for a few seconds. A broker serves the requests of a connection one at a time, so each connection has one in
//! flight, and the calls that accumulate meanwhile share the next.

mod wire;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::io::{Component, Cx, Wake};
use trialog_base::peer::{Peers, SetupTimeout};
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_coordinator::{Coordinator, Timers, Waiter};
use trialog_metadata::{Image, SHARE_STATE_TOPIC};
use trialog_partition::LocalLogs;
use trialog_wire::ErrorCode;
use trialog_wire::ids::{NodeId, Offset, PartitionIndex, RequestId, Uuid};

use crate::ShareKey;
use crate::leader::LoadId;
use crate::state::{Operation, Outcome, ShareStates, State};

/// Connections to each broker. With several, a write that waits for a stalled partition does not hold up all others.
const LANES: u8 = 4;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// No attempt starts later than this after the call.
const RETRY_PERIOD: Duration = Duration::from_secs(5);
/// The time for the network, on top of the coordinator's wait for replication.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);
/// The most calls that one poll routes, and that one request carries.
const CALLS_AT_ONCE: usize = 128;
/// Marks the waiters of this client at the local coordinator. No request has so many parts.
const LOCAL_PART: u32 = u32::MAX;

/// The receiver of a call's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A share partition that this broker leads.
    Leader(LoadId),
    /// The search for pending dead letters.
    Recovery,
    /// The group coordinator of this partition of `__consumer_offsets`, for the change with this id.
    Group(PartitionIndex, Uuid),
    /// A client's request.
    Request(RequestId),
}

/// The content of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// For the share coordinator.
    State(Operation),
    /// For the partition's leader: its high watermark.
    EndOffset,
}

/// The result of the [`Query`] of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "as the queries")]
pub enum Reply {
    State(Result<State, ErrorCode>),
    EndOffset(Result<Offset, ErrorCode>),
}

/// One of the connections to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane(NodeId, u8);

impl From<Lane> for NodeId {
    fn from(lane: Lane) -> NodeId {
        lane.0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CallId(u64);

#[derive(Clone, Debug)]
struct Call {
    caller: Caller,
    key: ShareKey,
    query: Query,
    retry_until: Instant,
}

/// Routes, batches and retries calls. Each call is in exactly one of the queues, in flight, or at the local coordinator.
#[derive(Clone, Debug)]
pub struct StateClient {
    /// The connections to other brokers.
    pub peers: Peers<(), Lane>,
    /// `inter.broker.listener.name`.
    listener: String,
    calls: BTreeMap<CallId, Call>,
    last_id: CallId,
    unrouted: VecDeque<CallId>,
    retries: Timers<CallId>,
    /// The calls that wait for an idle lane. No queue is empty.
    queues: BTreeMap<NodeId, VecDeque<CallId>>,
    in_flight: BTreeMap<Lane, Vec<CallId>>,
    replies: VecDeque<(Caller, ShareKey, Reply)>,
    lacks_topic: bool,
}

impl StateClient {
    /// Starts without connections.
    #[must_use]
    pub fn new(config: &Config) -> StateClient {
        let client_id = format!("broker-{}-share", config.node_id());
        StateClient {
            peers: Peers::new(Component::Share, client_id, SetupTimeout::of(config))
                .with_login(config.channel_mechanism(Component::Share.channel())),
            listener: config.inter_broker_listener(),
            calls: BTreeMap::new(),
            last_id: CallId(0),
            unrouted: VecDeque::new(),
            retries: Timers::default(),
            queues: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            replies: VecDeque::new(),
            lacks_topic: false,
        }
    }

    /// Starts a call. Exactly one reply follows. After an error, a change may still take effect.
    pub fn call(&mut self, cx: &mut Cx, caller: Caller, key: ShareKey, query: Query) {
        // A deletion has no epoch, so only a group coordinator that is still in charge may repeat it.
        let period = if query == Query::State(Operation::Delete) {
            Duration::ZERO
        } else {
            RETRY_PERIOD
        };
        self.last_id.0 += 1;
        self.calls.insert(
            self.last_id,
            Call {
                caller,
                key,
                query,
                retry_until: cx.now.mono + period,
            },
        );
        self.unrouted.push_back(self.last_id);
        cx.wake(Trigger::Share);
    }

    /// The next call that has ended.
    pub fn next_reply(&mut self) -> Option<(Caller, ShareKey, Reply)> {
        self.replies.pop_front()
    }

    /// True if a call has found that `__share_group_state` must be created, since this was last called.
    pub fn take_missing_topic(&mut self) -> bool {
        std::mem::take(&mut self.lacks_topic)
    }

    /// Takes the responses of other brokers, and starts a bounded number of attempts.
    pub fn poll(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        coordinator: &mut Coordinator<ShareStates>,
    ) {
        self.take_responses(cx, logs.image);
        for _ in 0..cx.chunks.items(CALLS_AT_ONCE) {
            let Some(id) = self.unrouted.pop_front() else {
                break;
            };
            self.route(cx, logs, coordinator, id);
        }
        if !self.unrouted.is_empty() {
            cx.wake(Trigger::Share);
        }
        for broker in Vec::from_iter(self.queues.keys().copied()) {
            for lane in (0..LANES).map(|index| Lane(broker, index)) {
                if !self.in_flight.contains_key(&lane)
                    && let Some(batch) = self.next_batch(cx, broker)
                {
                    self.send(cx, logs, lane, batch);
                }
            }
        }
    }

    /// Takes a response of the local coordinator. Returns it if it is for a client's request instead.
    pub fn on_local_response(
        &mut self,
        cx: &mut Cx,
        waiter: Waiter,
        outcome: Outcome,
    ) -> Option<Outcome> {
        if waiter.part != LOCAL_PART {
            return Some(outcome);
        }
        self.finish(cx, CallId(waiter.request.0), Reply::State(outcome));
        None
    }

    /// Fails the requests to fenced brokers, whose partitions have other leaders. Their calls are
    /// routed again without waiting for the timeout.
    pub fn abandon_fenced_brokers(&mut self, cx: &mut Cx, image: &Image) {
        self.peers
            .forget(cx, |Lane(broker, _)| !image.is_unfenced(broker.0));
    }

    /// Times out requests, and queues the retries that are due.
    pub fn on_wakeup(&mut self, cx: &mut Cx) {
        self.peers.on_wakeup(cx);
        self.unrouted
            .extend(std::iter::from_fn(|| self.retries.take_due(cx.now.mono)));
    }

    /// When [`StateClient::on_wakeup`] is due.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let retry = self.retries.next().map(|at| (at, Wake::Peers));
        retry.into_iter().chain(self.peers.next_wakeup()).min()
    }

    fn route(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        coordinator: &mut Coordinator<ShareStates>,
        id: CallId,
    ) {
        let Call { key, query, .. } = &self.calls[&id];
        let target = match query {
            Query::State(_) => logs
                .image
                .topics
                .id(SHARE_STATE_TOPIC)
                .zip(key.state_partition(logs.image)),
            Query::EndOffset => Some((key.topic, PartitionIndex(key.partition))),
        };
        let Some((topic, index)) = target else {
            self.lacks_topic = true;
            return self.fail(cx, id);
        };
        let partition = logs.image.topics.partition(topic, index.0);
        match (
            partition.map_or(NodeId::NONE, |partition| partition.leader),
            query,
        ) {
            (NodeId::NONE, _) => self.fail(cx, id),
            (leader, _) if leader.0 != logs.config.node_id() => {
                self.queues.entry(leader).or_default().push_back(id)
            }
            (_, Query::State(operation)) => {
                let waiter = Waiter {
                    request: RequestId(id.0),
                    part: LOCAL_PART,
                };
                coordinator.submit(
                    cx,
                    logs,
                    (index, waiter),
                    waiter,
                    (key.clone(), operation.clone()),
                );
            }
            (_, Query::EndOffset) => {
                let end = crate::leader::led(logs, key).and_then(crate::leader::latest_offset);
                self.finish(cx, id, Reply::EndOffset(end));
            }
        }
    }

    /// Takes the oldest call for `broker`, and those that can share its request.
    fn next_batch(&mut self, cx: &Cx, broker: NodeId) -> Option<Vec<CallId>> {
        let queue = self.queues.get_mut(&broker)?;
        let first = &self.calls[queue.front()?];
        let mut keys = BTreeSet::new();
        let (mut batch, others): (Vec<_>, Vec<_>) = queue
            .drain(..queue.len().min(cx.chunks.items(CALLS_AT_ONCE)))
            .partition(|id| {
                let call = &self.calls[id];
                call.key.group == first.key.group
                    && wire::is_same_api(&call.query, &first.query)
                    && keys.insert(&call.key)
            });
        others.into_iter().rev().for_each(|id| queue.push_front(id));
        if queue.is_empty() {
            self.queues.remove(&broker);
        }
        batch.sort_by_key(|id| self.calls[id].key.topic);
        Some(batch)
    }

    fn send(&mut self, cx: &mut Cx, logs: &LocalLogs, lane: Lane, batch: Vec<CallId>) {
        if let Some((host, port)) = logs.image.broker_address(lane.0, &self.listener) {
            self.peers.set_address(cx, lane, host, port);
        }
        let calls = Vec::from_iter(batch.iter().map(|id| &self.calls[id]));
        let timeout = Duration::from_millis(
            logs.config
                .share_coordinator_write_timeout_ms()
                .unsigned_abs(),
        );
        self.peers.send(
            cx,
            lane,
            wire::request(logs.image, &calls),
            timeout + TIMEOUT_MARGIN,
            (),
        );
        self.in_flight.insert(lane, batch);
    }

    fn take_responses(&mut self, cx: &mut Cx, image: &Image) {
        while let Some(reply) = self.peers.next_reply() {
            let mut batch = self
                .in_flight
                .remove(&reply.from)
                .expect("a reply has a request");
            let query = &self.calls[&batch[0]].query;
            let replies = reply
                .outcome
                .ok()
                .and_then(|response| wire::replies(image, query, &response));
            if replies.is_none() {
                // The broker may be dead, so the calls that wait for it must be routed again.
                batch.extend(self.queues.remove(&reply.from.0).unwrap_or_default());
            }
            let mut replies = replies.unwrap_or_default();
            for id in batch {
                let key = &self.calls[&id].key;
                match replies.remove(&(key.topic, key.partition)) {
                    Some(reply) => self.finish(cx, id, reply),
                    None => self.fail(cx, id),
                }
            }
        }
    }

    /// Ends an attempt that got no response.
    fn fail(&mut self, cx: &mut Cx, id: CallId) {
        let reply = match self.calls[&id].query {
            Query::State(_) => Reply::State(Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)),
            Query::EndOffset => Reply::EndOffset(Err(ErrorCode::LEADER_NOT_AVAILABLE)),
        };
        self.finish(cx, id, reply);
    }

    fn finish(&mut self, cx: &mut Cx, id: CallId, reply: Reply) {
        cx.wake(Trigger::Share);
        if let Reply::State(Err(error)) | Reply::EndOffset(Err(error)) = reply
            && error.is_retriable()
            && error != ErrorCode::FENCED_LEADER_EPOCH
            && cx.now.mono < self.calls[&id].retry_until
        {
            self.retries.set(id, cx.now.mono + RETRY_BACKOFF);
        } else if let Some(call) = self.calls.remove(&id) {
            self.replies.push_back((call.caller, call.key, reply));
        }
    }
}
