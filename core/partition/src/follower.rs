//! The replica fetchers. A follower fetches, appends and syncs before it fetches again, so its fetch offset is always synced. KIP-101, KIP-279,
//! KIP-595.
//!
//! Owns `num.replica.fetchers` fetchers per leader, each with its fetch session, request in flight and backoff. A replica that has diverged
//! from the leader's log is truncated first. Never chooses leaders or serves requests.

mod append;
mod bounds;
mod catch_up;
mod declining;
mod fetcher;
mod fetcher_id;
mod repair_queue;
mod requests;
mod strays;
mod tail_copy;
mod throttling;
mod truncating;
mod truncation_guard;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::{Event, Flow, Level};
use trialog_base::indexed_map::IndexedMap;
use trialog_base::io::{Component, Cx, Token, Wake};
use trialog_base::mutate;
use trialog_base::peer::{Peers, Reply, SetupTimeout};
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_base::work::{JobResult, ScanRest, Scanned};
use trialog_log::{LogStore, LogView, RestorePoint};
use trialog_metadata::Image;
use trialog_wire::fetch_request::ReplicaState;
use trialog_wire::fetch_response::PartitionData;
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset, PartitionIndex, Uuid};
use trialog_wire::{ErrorCode, FetchRequest, FetchResponse, ListOffsetsRequest};

use append::{Check, Checks, append, awaits_gap, begins_within};
use fetcher::{Fetcher, SessionPartition};
use fetcher_id::FetcherId;
use tail_copy::TailCopies;
use throttling::{FollowerThrottle, SyncState};

use super::verification::LogEnd;
use super::{Partition, Partitions};
use crate::instrumentation::Mutant;

pub use catch_up::CatchUp;
pub use repair_queue::{Repair, RepairQueue};
pub use requests::Bound;
pub use strays::{Obstacle, StrayDeletion, deletion_id};
pub use trialog_log::format::names::TAIL_FILE_PREFIX;
pub use truncation_guard::TruncationGuard;

/// The `max_wait_ms` of a fetch that omits replicas which are still syncing or truncating.
const SHORT_WAIT_MS: i32 = 10;
/// The backoff after an error that a metadata update is expected to resolve.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The request to a leader that a response belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InFlight {
    /// A Fetch.
    Fetch,
    /// A ListOffsets for the start or end of the leader's log.
    ListOffsets(LogId, LeaderEpoch, Bound),
    /// The request with this number, for the check of a stray.
    Stray(u64),
}

/// The follower replicas of this broker, and their fetchers.
#[derive(Clone, Debug)]
pub struct Followers {
    /// Decides whether committed records may be truncated.
    pub guard: TruncationGuard,
    /// The progress of the replicas that are being repaired.
    pub catch_up: CatchUp,
    /// The space that those may take.
    pub repair_queue: RepairQueue,
    /// The repairs that are stopped for lack of it.
    queued: BTreeSet<LogId>,
    /// The deletion of strays, which fetches their records from other replicas.
    pub strays: StrayDeletion,
    /// The truncations that the response being handled calls for.
    diverged: Vec<(LogId, Offset)>,
    tail_copies: TailCopies,
    node: NodeId,
    listener: String,
    fetchers_per_leader: u32,
    wait_ms: i32,
    min_bytes: i32,
    max_bytes: i32,
    partition_bytes: i32,
    socket_timeout: Duration,
    backoff: Duration,
    peers: Peers<InFlight, FetcherId>,
    /// The [`registration`] of each leader when it was last fetched from.
    registrations: BTreeMap<FetcherId, Option<(i64, bool)>>,
    fetchers: BTreeMap<FetcherId, Fetcher>,
    replicas: IndexedMap<LogId, Replica>,
    /// Fetched batches whose checksums are being verified.
    checks: Checks,
    backoffs: BTreeSet<(Instant, LogId)>,
    /// The leader's log start offset, for empty replicas where it falls inside a batch. Such a replica restarts at the batch's base offset, but
    /// must fetch from the log start offset, because the leader serves nothing below it.
    mid_batch_starts: BTreeMap<LogId, Offset>,
    throttling: FollowerThrottle,
    /// The new replicas for which the broker has no space.
    declined: BTreeSet<LogId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Replica {
    topic_id: Uuid,
    index: PartitionIndex,
    fetcher: FetcherId,
    epoch: LeaderEpoch,
    /// The leader's log start offset. A fetch session reports it only once, possibly before the replica has reached it.
    leader_start: Offset,
    sync: SyncState,
    /// The smallest grant of the throttle that may fit the next batch.
    grant_min: u64,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// All fetched records are synced, so the replica can fetch again.
    Ready,
    /// Fetched records are being verified, written or synced.
    Writing,
    /// The replica is truncating records that the leader does not have.
    Truncating,
    /// A ListOffsets for the leader's log start or end is in flight.
    ListingOffsets,
    /// The replica does not fetch before this time.
    Backoff(Instant),
    /// The replica waits for a grant of the throttle.
    Held,
    /// The replica waits for disk space, or for the cancellation of its move.
    Declined,
}

/// A broker's epoch, and whether it is fenced.
fn registration(image: &Image, broker: NodeId) -> Option<(i64, bool)> {
    let broker = image.brokers.get(&broker.0)?;
    Some((broker.broker_epoch, broker.fenced))
}

/// Logs whose high watermark has moved.
pub type Moved = Vec<LogId>;

impl Followers {
    /// Starts without replicas.
    #[must_use]
    pub fn new(config: &Config) -> Followers {
        let int = |value: i64| i32::try_from(value).unwrap_or(i32::MAX);
        let ms = |value: i64| Duration::from_millis(u64::try_from(value).unwrap_or(0));
        let node = NodeId(config.node_id());
        Followers {
            guard: TruncationGuard::default(),
            catch_up: CatchUp::default(),
            repair_queue: RepairQueue::default(),
            queued: BTreeSet::new(),
            strays: StrayDeletion::default(),
            diverged: Vec::new(),
            tail_copies: TailCopies::default(),
            node,
            listener: config.inter_broker_listener(),
            fetchers_per_leader: int(config.num_replica_fetchers()).unsigned_abs(),
            wait_ms: int(config.replica_fetch_wait_max_ms()).max(0),
            // With 0 the leader would never delay a fetch.
            min_bytes: int(config.replica_fetch_min_bytes()).max(1),
            max_bytes: int(config.replica_fetch_response_max_bytes()).max(1),
            partition_bytes: int(config.replica_fetch_max_bytes()),
            socket_timeout: ms(config.replica_socket_timeout_ms()),
            backoff: ms(config.replica_fetch_backoff_ms()),
            peers: Peers::new(
                Component::Follow,
                format!("broker-{node}-fetcher"),
                SetupTimeout::of(config),
            )
            .with_login(config.channel_mechanism(Component::Follow.channel())),
            registrations: BTreeMap::new(),
            fetchers: BTreeMap::new(),
            replicas: IndexedMap::default(),
            checks: Checks::new(),
            backoffs: BTreeSet::new(),
            mid_batch_starts: BTreeMap::new(),
            throttling: FollowerThrottle::new(config),
            declined: BTreeSet::new(),
        }
    }

    /// The channel to the leaders.
    pub fn peers(&mut self) -> &mut Peers<InFlight, FetcherId> {
        &mut self.peers
    }

    /// Starts, reassigns or stops fetching for `log` after its leader, leader epoch or log state has changed.
    pub fn review(&mut self, cx: &mut Cx, partitions: &Partitions, log: LogId) {
        let assigned = partitions.of(log).and_then(|partition| {
            Some(Replica {
                topic_id: partition.topic_id,
                index: partition.index,
                fetcher: FetcherId::assign(
                    partition.follows()?,
                    partition.topic_id,
                    partition.index,
                    self.fetchers_per_leader,
                ),
                epoch: partition.assignment().leader_epoch,
                leader_start: Offset(0),
                sync: SyncState::default(),
                grant_min: 0,
                phase: if partition.is_truncating() {
                    Phase::Truncating
                } else {
                    Phase::Ready
                },
            })
        });
        if partitions.of(log).is_none() {
            self.mid_batch_starts.remove(&log);
            self.guard.forget(log);
        }
        let current = self.replicas.get(&log).copied();
        let both = current.zip(assigned);
        let is_same_fetcher = both.is_some_and(|(old, new)| old.fetcher == new.fetcher);
        let is_same_epoch = both.is_some_and(|(old, new)| old.epoch == new.epoch);
        mutate!(cx.mutants, Mutant::IgnoreEpochOfSameLeader if is_same_fetcher
            => let is_same_epoch = true);
        match (current, assigned) {
            (Some(current), Some(_)) if is_same_fetcher && is_same_epoch => {
                // It may have joined the ISR.
                if current.phase == Phase::Held {
                    self.set_phase(cx, log, Phase::Ready);
                }
            }
            (_, Some(mut assigned)) => {
                // Data from the previous leader is still being written or truncated. Fetch from the new leader only after that.
                let busy =
                    |current: &Replica| matches!(current.phase, Phase::Writing | Phase::Truncating);
                if let Some(current) = current.filter(busy) {
                    assigned.phase = current.phase;
                }
                self.forget(log);
                self.replicas.insert(log, assigned);
                self.set_phase(cx, log, assigned.phase);
            }
            (_, None) => self.forget(log),
        }
    }

    fn forget(&mut self, log: LogId) {
        self.catch_up.forget(log);
        let Some(replica) = self.replicas.remove(&log) else {
            return;
        };
        self.throttling.forget(log);
        if let Phase::Backoff(until) = replica.phase {
            self.backoffs.remove(&(until, log));
        }
        if let Some(fetcher) = self.fetchers.get_mut(&replica.fetcher) {
            fetcher.busy.remove(log);
            fetcher.changed.insert(log);
        }
    }

    fn set_phase(&mut self, cx: &mut Cx, log: LogId, phase: Phase) {
        let Some(replica) = self.replicas.get_mut(&log) else {
            return;
        };
        if let Phase::Backoff(until) = replica.phase {
            self.backoffs.remove(&(until, log));
        }
        match phase {
            Phase::Held => self.throttling.held.push(log),
            _ => self.throttling.held.remove(log),
        }
        replica.phase = phase;
        cx.wake(Trigger::Follow);
        let fetcher = self.fetchers.entry(replica.fetcher).or_default();
        fetcher.note_change(
            cx.now.mono,
            log,
            matches!(phase, Phase::Writing | Phase::Truncating),
        );
        if let Phase::Backoff(until) = phase {
            self.backoffs.insert((until, log));
        }
    }

    fn back_off(&mut self, cx: &mut Cx, log: LogId, backoff: Duration) {
        self.set_phase(cx, log, Phase::Backoff(cx.now.mono + backoff));
    }

    /// A log has finished a sync. If it is synced to its end, the replica can fetch again.
    pub fn on_acknowledged(&mut self, cx: &mut Cx, store: &LogStore, log: LogId) {
        let is_writing = |replica: &Replica| replica.phase == Phase::Writing;
        if !self.replicas.get(&log).is_some_and(is_writing) || self.checks.contains(log) {
            return;
        }
        if store
            .view(log)
            .is_some_and(|view| view.acknowledged >= view.end)
        {
            self.set_phase(cx, log, Phase::Ready);
        }
    }

    /// A replica's durable log start offset has moved. The next fetch reports it, because the leader may be waiting for it.
    pub fn on_start_moved(&mut self, cx: &mut Cx, log: LogId) {
        let replica = self.replicas.get(&log);
        if let Some(fetcher) = replica.and_then(|replica| self.fetchers.get_mut(&replica.fetcher)) {
            fetcher.changed.insert(log);
            cx.wake(Trigger::Follow);
        }
    }

    /// A log has lost appends. The replica backs off, because the disk may be full.
    pub fn on_lost(&mut self, cx: &mut Cx, log: LogId) {
        if self.replicas.contains_key(&log) && !self.checks.contains(log) {
            self.back_off(cx, log, self.backoff);
        }
    }

    /// A log's truncation has finished.
    pub fn on_truncated(&mut self, cx: &mut Cx, log: LogId) {
        if self.replicas.contains_key(&log) {
            self.set_phase(cx, log, Phase::Ready);
        }
    }

    /// Handles the leaders' responses, and sends the fetches that are due.
    pub fn resume(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        config: &Config,
        image: &Image,
    ) -> Moved {
        let mut moved = Moved::new();
        self.drop_stale_connections(cx, image);
        while let Some(reply) = self.peers.next_reply() {
            self.on_reply(cx, store, partitions, &reply, &mut moved);
            self.truncate_diverged(cx, store, partitions, (config, image));
        }
        self.truncate_copied(cx, store, partitions);
        while let Some(&(until, log)) = self.backoffs.first()
            && until <= cx.now.mono
        {
            self.set_phase(cx, log, Phase::Ready);
        }
        if self
            .throttling
            .next_wakeup()
            .is_some_and(|at| at <= cx.now.mono)
        {
            self.grant_held(cx);
        }
        let mut next = self.fetchers.keys().next().copied();
        while let Some(id) = next {
            next = self.fetchers.keys().copied().find(|other| *other > id);
            // This runs after every response and sync, so it must not visit the partitions of a waiting fetcher.
            if !self.fetchers[&id].is_due(cx.now.mono) {
                continue;
            }
            self.truncate_gaps(cx, store, partitions, id);
            self.await_syncs(cx, store, id);
            for log in self.fetchers[&id].changed.iter() {
                let ready = self
                    .replicas
                    .get(&log)
                    .filter(|replica| replica.phase == Phase::Ready);
                if let Some((replica, partition)) = ready.zip(partitions.of(log)) {
                    follow_start(cx, store, partition, replica.leader_start);
                }
            }
            if self.fetchers[&id].has_partitions() {
                self.stop_declined(cx, store, partitions, image, id);
                self.stop_queued(cx, store, (partitions, image), id);
                self.hold_throttled(cx, store, partitions, id);
                self.grant_held(cx);
            }
            self.fetch(cx, store, image, id);
        }
        moved
    }

    /// A fetch from a broker that lost power hangs until `replica.socket.timeout.ms`, and would block replication if that broker leads
    /// again sooner. So the connection is dropped when the broker is fenced or registers again.
    fn drop_stale_connections(&mut self, cx: &mut Cx, image: &Image) {
        self.registrations.retain(|id, known| {
            let is_current = *known == registration(image, id.leader);
            if !is_current {
                mutate!(cx.mutants, Mutant::AwaitFetchOfDeadLeader => return false);
                self.peers.forget(cx, |node| node == *id);
            }
            is_current
        });
    }

    /// Records that this node appended as the leader may not be synced yet. A fetch from their end would report them as durable.
    fn await_syncs(&mut self, cx: &mut Cx, store: &LogStore, id: FetcherId) {
        let is_ready = |log: &LogId| {
            let replica = self.replicas.get(log);
            replica.is_some_and(|replica| replica.fetcher == id && replica.phase == Phase::Ready)
        };
        let is_behind = |log: &LogId| store.view(*log).is_some_and(|v| v.acknowledged < v.end);
        let behind = self.fetchers[&id].changed.iter();
        let behind = behind.filter(|log| is_ready(log) && is_behind(log));
        for log in behind.collect::<Vec<LogId>>() {
            mutate!(cx.mutants, Mutant::CopyBeforeSync => continue);
            self.set_phase(cx, log, Phase::Writing);
        }
    }

    /// Sends the next Fetch of fetcher `id`, if it is due.
    fn fetch(&mut self, cx: &mut Cx, store: &LogStore, image: &Image, id: FetcherId) {
        let Some(fetcher) = self.fetchers.get_mut(&id) else {
            return;
        };
        if !fetcher.is_due(cx.now.mono) {
            return;
        }
        // The leader admits a replica to the ISR only under its current broker epoch, and does not revisit the idle partitions of a session.
        let broker_epoch = registration(image, self.node).map_or(-1, |(epoch, _)| epoch);
        if std::mem::replace(&mut fetcher.broker_epoch, broker_epoch) != broker_epoch {
            fetcher.changed.extend(fetcher.partitions.keys().copied());
        }
        let (mut requested, mut forgotten) = (Vec::new(), Vec::new());
        for log in std::mem::take(&mut fetcher.changed).iter() {
            let replica = self
                .replicas
                .get(&log)
                .filter(|replica| replica.fetcher == id);
            let ready = replica.filter(|replica| replica.phase == Phase::Ready);
            match (ready, store.view(log)) {
                (Some(replica), Some(view)) => {
                    let grant = self.throttling.send_grant(log, id);
                    let space = self
                        .repair_queue
                        .allowance(store, log)
                        .filter(|bytes| *bytes > 0);
                    let space = space.and_then(|bytes| i32::try_from(bytes).ok());
                    let entry = SessionPartition {
                        topic_id: replica.topic_id,
                        index: replica.index,
                        fetch_offset: next_offset(&self.mid_batch_starts, log, &view),
                        epoch: replica.epoch,
                        max_bytes: grant
                            .unwrap_or(self.partition_bytes)
                            .min(space.unwrap_or(i32::MAX)),
                    };
                    fetcher.partitions.insert(log, entry);
                    self.catch_up.on_fetch(log, view.end);
                    // Send the epoch of the last record: an epoch without records says nothing about the replica's content.
                    let last_epoch = LogEnd::of(store, log, view.end).epoch;
                    mutate!(cx.mutants, Mutant::ForgetLastEpoch => let last_epoch = None);
                    let last_epoch = last_epoch.unwrap_or(LeaderEpoch::NONE);
                    // Without a start, the replica cannot join the ISR before it has compared that.
                    let start = if view.health.lacks_head {
                        Offset(-1)
                    } else {
                        view.durable_start
                    };
                    requested.push((entry, last_epoch, start));
                }
                _ => forgotten.extend(fetcher.partitions.remove(&log)),
            }
        }
        // A replica that moved away and back has a new log. The leader would drop a partition that one request both fetches and forgets.
        forgotten.retain(|old| {
            let new = store.find(old.topic_id, old.index);
            !new.is_some_and(|log| fetcher.partitions.contains_key(&log))
        });
        if fetcher.partitions.is_empty() {
            // The next request closes this session and opens another. Abandoned sessions would fill the leader's cache.
            fetcher.session.1 = 0;
            if fetcher.busy.is_empty()
                && !self
                    .replicas
                    .iter()
                    .any(|(_, replica)| replica.fetcher == id)
            {
                self.fetchers.remove(&id);
            }
            return;
        }
        let broker = image.brokers.get(&id.leader.0);
        let endpoints = broker.into_iter().flat_map(|broker| &broker.end_points);
        let endpoint = endpoints
            .into_iter()
            .find(|endpoint| endpoint.name.as_str() == self.listener);
        let Some(endpoint) = endpoint else {
            // A metadata update will bring the leader's endpoint, or another leader.
            fetcher.changed.extend(fetcher.partitions.keys().copied());
            fetcher.session = (0, 0);
            fetcher.backoff_until = cx.now.mono + RETRY_BACKOFF;
            return;
        };
        self.peers
            .set_address(cx, id, &endpoint.host, endpoint.port);
        self.registrations
            .insert(id, registration(image, id.leader));
        let request = FetchRequest {
            replica_state: ReplicaState {
                replica_id: self.node.0,
                replica_epoch: broker_epoch,
                ..Default::default()
            },
            max_wait_ms: match fetcher.busy.is_empty() {
                true => self.throttling.limit_wait(cx.now.mono, self.wait_ms),
                false => SHORT_WAIT_MS.min(self.wait_ms),
            },
            min_bytes: self.min_bytes,
            max_bytes: self.max_bytes,
            session_id: fetcher.session.0,
            session_epoch: fetcher.session.1,
            topics: requests::fetch_topics(&requested, cx.mutants),
            forgotten_topics_data: requests::forgotten_topics(&forgotten),
            ..Default::default()
        };
        fetcher.in_flight = true;
        let wait = Duration::from_millis(u64::from(request.max_wait_ms.unsigned_abs()));
        self.peers
            .send(cx, id, request, self.socket_timeout + wait, InFlight::Fetch);
    }

    fn on_reply(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        reply: &Reply<InFlight, FetcherId>,
        moved: &mut Moved,
    ) {
        let response = reply.outcome.as_ref().ok();
        match reply.waiter {
            InFlight::Fetch => {
                let response = response.and_then(|response| response.read::<FetchRequest>());
                let topics = response.iter().flat_map(|response| &response.responses);
                let has_records = topics.flat_map(|topic| &topic.partitions).any(|data| {
                    data.records
                        .as_ref()
                        .is_some_and(|records| !records.is_empty())
                });
                let is_lost = response.is_none();
                self.on_fetch_response(cx, store, partitions, reply.from, response, moved);
                self.checks.submit(cx);
                self.settle_grants(reply.from, has_records, is_lost);
            }
            InFlight::Stray(request) => self.strays.on_reply(request, response),
            InFlight::ListOffsets(log, epoch, bound) => {
                let response = response.and_then(|response| response.read::<ListOffsetsRequest>());
                let is_current = |replica: &Replica| {
                    replica.epoch == epoch && replica.phase == Phase::ListingOffsets
                };
                if self.replicas.get(&log).is_some_and(is_current) {
                    self.on_list_offsets_response(
                        cx,
                        store,
                        partitions,
                        (log, bound),
                        response,
                        moved,
                    );
                }
            }
        }
    }

    fn on_fetch_response(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        id: FetcherId,
        response: Option<FetchResponse>,
        moved: &mut Moved,
    ) {
        let Some(fetcher) = self.fetchers.get_mut(&id) else {
            return;
        };
        fetcher.in_flight = false;
        let response = response.filter(|response| response.error_code == ErrorCode::NONE);
        let Some(response) = response else {
            // The leader has lost the session or is unreachable. Send a full fetch after a backoff.
            fetcher.lose_session();
            let ready = self.replicas.iter();
            let ready =
                ready.filter(|(_, replica)| replica.fetcher == id && replica.phase == Phase::Ready);
            let ready: Vec<LogId> = ready.map(|(log, _)| *log).collect();
            for log in ready {
                self.back_off(cx, log, RETRY_BACKOFF);
            }
            return;
        };
        fetcher.advance_session(response.session_id);
        for topic in response.responses {
            for data in topic.partitions {
                let log = store.find(topic.topic_id, PartitionIndex(data.partition_index));
                if let Some(log) = log {
                    if let Some((partition, records)) =
                        partitions.of(log).zip(data.records.as_ref())
                    {
                        self.charge_fetched(cx, store, partition, records.len() as u64);
                    }
                    self.on_partition_data(cx, store, partitions, (id, log), data, moved);
                }
            }
        }
    }

    /// Handles one partition of a Fetch response.
    fn on_partition_data(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        (id, log): (FetcherId, LogId),
        data: PartitionData,
        moved: &mut Moved,
    ) {
        let fetcher = self.fetchers.get(&id);
        let sent = fetcher
            .and_then(|fetcher| fetcher.partitions.get(&log))
            .copied();
        let (Some(replica), Some(sent), Some(view), Some(partition)) = (
            self.replicas.get(&log).copied(),
            sent,
            store.view(log),
            partitions.of_mut(log),
        ) else {
            return;
        };
        if (replica.fetcher, replica.epoch) != (id, sent.epoch) {
            return;
        }
        if let Some(comparison) = partition.comparison_mut() {
            comparison.on_response(id.leader);
        }
        if data.error_code == ErrorCode::NONE && data.diverging_epoch.epoch < 0 {
            self.note_high_watermark(cx, log, view.end, Offset(data.high_watermark));
        }
        let is_current = replica.phase == Phase::Ready
            && sent.fetch_offset == next_offset(&self.mid_batch_starts, log, &view);
        if !is_current {
            return;
        }
        match data.error_code {
            ErrorCode::NONE if self.catch_up.needs_target(store, log) => {
                return self.request_offset(cx, partition, replica, Bound::End);
            }
            ErrorCode::NONE => {}
            ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE if view.config.tiering.is_some() => {
                mutate!(cx.mutants, Mutant::RetryMovedOffset
                    => return self.back_off(cx, log, RETRY_BACKOFF));
                return self.request_offset(cx, partition, replica, Bound::LocalStart);
            }
            ErrorCode::OFFSET_OUT_OF_RANGE => {
                return self.request_offset(cx, partition, replica, Bound::End);
            }
            _ => return self.back_off(cx, log, RETRY_BACKOFF),
        }
        if data.diverging_epoch.epoch >= 0 {
            mutate!(cx.mutants, Mutant::BelieveBeforeCut
                => partition.on_leader_high_watermark(Offset(data.high_watermark)));
            let diverging = &data.diverging_epoch;
            let (local_epoch, local_end) =
                store.epoch_end_offset(log, LeaderEpoch(diverging.epoch));
            let leader_end = Offset(diverging.end_offset.max(0));
            let common_end = match local_epoch {
                LeaderEpoch::NONE => leader_end,
                _ => leader_end.min(local_end),
            };
            mutate!(cx.mutants, Mutant::CutWithoutEpoch => let common_end = leader_end);
            decision!(
                cx.out,
                Subject::records(&partition.topic, partition.index, common_end..view.end),
                "finds a diverging tail",
                "the leader ends an epoch earlier",
                leader_epoch = diverging.epoch,
                leader_epoch_end = leader_end,
                local_epoch,
                local_epoch_end = local_end,
                high_watermark = partition.high_watermark()
            );
            let keeps_all = common_end >= view.end;
            mutate!(cx.mutants, Mutant::KeepDivergingCopy => let keeps_all = true);
            if keeps_all {
                return self.back_off(cx, log, RETRY_BACKOFF);
            }
            mutate!(cx.mutants, Mutant::TruncateSharedRecords
                => let common_end = common_end.min(partition.high_watermark()));
            self.diverged.push((log, common_end));
            return self.set_phase(cx, log, Phase::Truncating);
        }
        if view.health.lacks_head && !partition.is_verifying() {
            let start = view.log_start;
            mutate!(cx.mutants, Mutant::SpreadRemovedHead => {
                store.accept_holes(cx, log, start);
                return self.back_off(cx, log, RETRY_BACKOFF);
            });
            store.compare_start(cx, log, Offset(data.log_start_offset));
            store.accept_holes(cx, log, start);
            return self.back_off(cx, log, RETRY_BACKOFF);
        }
        // A fetch cannot show whether a log that ends at the leader's log start has diverged. Advancing only the log start, as Kafka does,
        // would keep the producer state of uncommitted batches, and their retries would pass as duplicates.
        let may_have_diverged = view.end == Offset(data.log_start_offset)
            && view.log_start < view.end
            && partition.high_watermark() < view.end
            && store.epoch_at(log, view.end.previous()) != replica.epoch;
        mutate!(cx.mutants, Mutant::KeepDivergedBelowStart => let may_have_diverged = false);
        if may_have_diverged {
            return self.request_offset(cx, partition, replica, Bound::LastDeleted);
        }
        if partition.on_leader_high_watermark(Offset(data.high_watermark)) {
            moved.push(log);
        }
        if let Some(replica) = self.replicas.get_mut(&log) {
            replica.leader_start = Offset(data.log_start_offset);
            follow_start(cx, store, partition, replica.leader_start);
        }
        let block = data.records.unwrap_or_default();
        if block.is_empty() {
            return;
        }
        let check = Check {
            log,
            epoch: replica.epoch,
            block: block.to_bytes(),
            ages: trialog_log::Ages::from_tagged_fields(&data.unknown_tagged),
            high_watermark: Offset(data.high_watermark),
        };
        self.checks.add(cx, check);
        self.set_phase(cx, log, Phase::Writing);
    }

    /// Appends fetched batches once their checksums are verified.
    pub fn on_worked(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        token: Token,
        result: JobResult,
    ) {
        cx.wake(Trigger::Follow);
        let checks = self.checks.complete(token, cx.mutants);
        if let JobResult::ScannedEach(scans) = result {
            for (check, scanned) in checks.iter().zip(&scans) {
                self.append_checked(cx, store, partitions, check, scanned);
            }
        }
    }

    fn append_checked(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        check: &Check,
        scanned: &Scanned,
    ) {
        let log = check.log;
        let Some(replica) = self.replicas.get(&log).copied() else {
            return;
        };
        if let Some(base) = begins_within(store, log, scanned)
            && replica.epoch == check.epoch
            && let Some(partition) = partitions.of_mut(log)
        {
            let start = store.view(log).map_or(base, |view| view.end);
            self.mid_batch_starts.insert(log, start);
            partition.on_truncation();
            store.truncate_fully(cx, log, base);
            return self.set_phase(cx, log, Phase::Truncating);
        }
        self.mid_batch_starts.remove(&log);
        let mut rejection = None;
        // Discard batches that were fetched in an earlier leader epoch.
        let batches = scanned
            .batches
            .iter()
            .filter(|_| replica.epoch == check.epoch);
        for batch in batches {
            if awaits_gap(cx, store, check, batch) {
                return self.back_off(cx, log, RETRY_BACKOFF);
            }
            if let Err(why) = append(cx, store, check, batch) {
                rejection = Some(why);
                break;
            }
        }
        if matches!(scanned.rest, ScanRest::Damage { .. }) && replica.epoch == check.epoch {
            rejection.get_or_insert_with(|| "a batch has a malformed header".to_owned());
        }
        let topic = partitions
            .of(log)
            .map(|partition| partition.topic.clone())
            .unwrap_or_default();
        if let Some(why) = rejection {
            // The store reports a full disk once, not for each partition and retry.
            if store.view(log).is_some_and(|view| store.is_full(view.dir)) {
                return self.back_off(cx, log, self.backoff);
            }
            cx.out.event(Event::Note {
                level: Level::Warn,
                message: format!(
                    "rejected the fetch response from broker {}, the leader of {topic}-{}: {why}",
                    replica.fetcher.leader, replica.index
                ),
            });
            return self.back_off(cx, log, self.backoff);
        }
        cx.out.event(Event::Traffic {
            topic,
            flow: Flow::ReplicatedIn,
            bytes: check.block.len() as u64,
            records: 0,
        });
        mutate!(cx.mutants, Mutant::CopyBeforeSync => return self.set_phase(cx, log, Phase::Ready));
        self.on_acknowledged(cx, store, log);
    }

    /// Restarts a replica at the end of a remote segment. Its next fetch has the last restored epoch, so the leader detects a segment of
    /// another history. A replica that is busy requests the point again if it still needs it.
    pub fn restore(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partition: &mut Partition,
        point: RestorePoint,
    ) {
        let log = partition.log;
        if self
            .replicas
            .get(&log)
            .is_some_and(|replica| !matches!(replica.phase, Phase::Writing | Phase::Truncating))
        {
            self.mid_batch_starts.remove(&log);
            partition.on_truncation();
            store.restore(cx, log, point);
            self.set_phase(cx, log, Phase::Truncating);
        }
    }

    /// When [`Followers::resume`] is due.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let backoff_end = self.backoffs.first().map(|(until, _)| *until);
        let lingers = self
            .fetchers
            .values()
            .filter_map(Fetcher::next_wakeup)
            .min();
        let granted = self.throttling.next_wakeup();
        let next = backoff_end.into_iter().chain(lingers).chain(granted).min();
        let next = next.into_iter().chain(self.strays.next_review()).min();
        let next = next.map(|at| (at, Wake::Replicas));
        next.into_iter().chain(self.peers.next_wakeup()).min()
    }
}

/// Deletes the records below the leader's log start offset, once the replica's high watermark has reached it.
fn follow_start(cx: &mut Cx, store: &mut LogStore, partition: &Partition, start: Offset) {
    let (log, committed) = (partition.log, partition.high_watermark());
    // The source of an elected replica may be the one that has lost its oldest segments.
    if start <= committed
        && !partition.is_verifying()
        && store.view(log).is_some_and(|view| view.log_start < start)
    {
        store.note_high_watermark(log, committed);
        mutate!(cx.mutants, Mutant::DeleteBeyondLeaderStart
            => let start = committed.min(start.next()));
        // If the store rejects this, the next fetch tries again.
        let _ = store.delete_records(cx, log, start);
    }
}

/// The offset from which a replica fetches.
fn next_offset(
    mid_batch_starts: &BTreeMap<LogId, Offset>,
    log: LogId,
    view: &LogView<'_>,
) -> Offset {
    let start = mid_batch_starts
        .get(&log)
        .filter(|_| view.log_start == view.end);
    start.map_or(view.end, |start| view.end.max(*start))
}
