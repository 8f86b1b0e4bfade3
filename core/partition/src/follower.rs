//! The replica fetchers. A follower fetches, appends and syncs before it fetches again, so its fetch offset is always synced. KIP-101, KIP-279,
//! KIP-595.
//!
//! Owns `num.replica.fetchers` fetchers per leader, each with its fetch session, request in flight and backoff. A replica that has diverged
//! from the leader's log is truncated first. Never chooses leaders or serves requests.
//!
//! This file has the phase of each replica. A fetch passes through `sending`, `responses` and `append`.

mod append;
mod bounds;
mod declining;
mod fetcher;
mod fetcher_id;
mod requests;
mod responses;
mod sending;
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
use trialog_base::indexed_map::IndexedMap;
use trialog_base::io::{Component, Cx, Wake};
use trialog_base::mutate;
use trialog_base::peer::{Peers, SetupTimeout};
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_extension::client_id;
use trialog_log::{LogStore, LogView, RestorePoint};
use trialog_metadata::Image;
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset, PartitionIndex, Uuid};

use append::Checks;
use fetcher::Fetcher;
use fetcher_id::FetcherId;
use tail_copy::TailCopies;
use throttling::{FollowerThrottle, SyncState};

use super::{Partition, Partitions};
use crate::instrumentation::Mutant;

pub use requests::Bound;
pub use strays::{Obstacle, StrayDeletion, deletion_id};
pub use trialog_log::format::names::TAIL_FILE_PREFIX;
pub use truncation_guard::TruncationGuard;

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
    /// The broker epoch of each leader when it was last fetched from, and whether it was fenced.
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
    /// Self-healing is adding the replica. It waits for disk space, or for the move's cancellation.
    Declined,
    /// The new log of a repair has reached its size limit.
    AwaitingRepairSpace,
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
                client_id::fetcher(node),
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
    pub fn review(&mut self, cx: &mut Cx, partitions: &mut Partitions, log: LogId) {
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
                mutate!(cx.mutants, Mutant::AwaitListOffsetsOfFormerEpoch
                    if current.is_some_and(|current| current.phase == Phase::ListingOffsets)
                    => assigned.phase = Phase::ListingOffsets);
                self.forget(partitions, log);
                self.replicas.insert(log, assigned);
                self.set_phase(cx, log, assigned.phase);
            }
            (_, None) => self.forget(partitions, log),
        }
    }

    fn forget(&mut self, partitions: &mut Partitions, log: LogId) {
        partitions.repairs.on_leader_changed(log);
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
                self.stop_repairs(cx, store, partitions, image, id);
                self.hold_throttled(cx, store, partitions, id);
                self.grant_held(cx);
            }
            self.fetch(cx, store, &mut partitions.repairs, image, id);
        }
        moved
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
        decision!(
            cx.out,
            Subject::partition(&partition.topic, partition.index),
            "follows its leader's log start",
            "the records below it are committed",
            leader_start = start,
            high_watermark = committed
        );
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
