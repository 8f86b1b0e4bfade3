//! Copies of partitions that other brokers lead: a follower fetches, appends, syncs, and only then asks for more, so that what it asks from is what it
//! has synced. KIP-101, KIP-279, KIP-595.
//!
//! Owns `num.replica.fetchers` fetchers for each leader: its session, what it asked, and when it asks again. Where the leader's log has parted from the copy, the copy loses its
//! end first. Never decides who leads; never serves.

mod append;
mod catch_up;
mod fetcher_id;
mod throttling;
mod truncation_guard;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use append::{Check, append, awaits_gap, begins_within};
pub use catch_up::CatchUp;
use fetcher_id::FetcherId;
use throttling::{FollowerThrottle, SyncState};
pub use truncation_guard::TruncationGuard;

use super::{Partition, Partitions};
use crate::config::Config;
use crate::event::{Event, Flow, Level};
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset, PartitionIndex, Uuid};
use crate::io::{Cx, Effect, Room, Token, Wake};
use crate::log::{LogStore, LogView};
use crate::mark::Mark;
use crate::metadata::Image;
use crate::mutant::{Mutant, Mutants};
use crate::peer::{Peers, Reply, SetupTimeout};
use crate::pending::Pending;
use crate::time::Instant;
use crate::wire::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState};
use crate::wire::fetch_response::PartitionData;
use crate::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::wire::{
    ErrorCode, FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse,
};
use crate::work::{Facts, Job};

/// So long a fetcher waits for the syncs of its last answer; copies that take longer are asked for later.
const LINGER: Duration = Duration::from_millis(10);
/// The leader may wait so long, in ms, while copies of this fetcher are still to be asked for.
const SHORT_WAIT_MS: i32 = 10;
/// ListOffsets: where a log ends, and starts.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
/// After an answer that this broker cannot go on with: the metadata is about to say something else.
const PAUSE: Duration = Duration::from_millis(50);

/// What an answer is to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Asked {
    /// A fetch.
    Fetch,
    /// Where the leader's log starts or ends.
    Place(LogId, LeaderEpoch, Bound),
}

/// One end of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Bound {
    Start,
    End,
}

/// Every partition that this broker copies.
#[derive(Clone, Debug)]
pub struct Followers {
    /// Decides whether committed records may be truncated.
    pub guard: TruncationGuard,
    /// The progress of the replicas that are being repaired.
    pub catch_up: CatchUp,
    /// The truncations that the response being handled calls for.
    diverged: Vec<(LogId, Offset)>,
    node: NodeId,
    listener: String,
    fetchers_per_leader: u32,
    wait_ms: i32,
    min_bytes: i32,
    max_bytes: i32,
    partition_bytes: i32,
    patience: Duration,
    backoff: Duration,
    peers: Peers<Asked, FetcherId>,
    /// The [`registration`] of each leader when it was last fetched from.
    registrations: BTreeMap<FetcherId, Option<(i64, bool)>>,
    fetchers: BTreeMap<FetcherId, Fetcher>,
    copies: BTreeMap<LogId, Copy>,
    /// Batches whose checksums are being looked at.
    checks: Pending<Check>,
    resting: BTreeSet<(Instant, LogId)>,
    /// Empty copies whose leader's log starts within a batch, and where: they are to begin with the whole batch, and the leader has nothing before
    /// its start.
    within: BTreeMap<LogId, Offset>,
    throttling: FollowerThrottle,
}

/// What is fetched from one leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Fetcher {
    /// An answer is awaited.
    asked: bool,
    /// The session and its next epoch; 0 and 0 before there is one.
    session: (i32, i32),
    /// What the session has, by log.
    known: BTreeMap<LogId, Known>,
    /// Copies of which the session does not know the present state.
    changed: BTreeSet<LogId>,
    /// Copies that are being written, synced or cut.
    busy: BTreeSet<LogId>,
    /// Until then it waits for them.
    lingers_until: Instant,
    /// Nothing is asked before.
    rests_until: Instant,
}

impl Fetcher {
    fn is_due(&self, now: Instant) -> bool {
        let lingers = !self.busy.is_empty() && self.lingers_until > now;
        !self.asked && !lingers && self.rests_until <= now
    }
}

/// What the leader was told of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Known {
    topic_id: Uuid,
    index: PartitionIndex,
    from: Offset,
    epoch: LeaderEpoch,
    max_bytes: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Copy {
    topic_id: Uuid,
    index: PartitionIndex,
    fetcher: FetcherId,
    epoch: LeaderEpoch,
    /// The leader's log start offset. A fetch session tells it once, perhaps before the copy reaches that far.
    leader_start: Offset,
    sync: SyncState,
    /// The smallest grant of the throttle that may fit the next batch.
    grant_min: u64,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Everything that came is synced: more can be asked for.
    Ready,
    /// What came is checked, written, or synced.
    Writing,
    /// The copy loses what the leader does not have.
    Truncating,
    /// The leader is asked where its log starts and ends.
    Placing,
    /// Nothing is asked before that time.
    Resting(Instant),
    /// The replica waits for a grant of the throttle.
    Held,
}

/// A broker's epoch, and whether it is fenced.
fn registration(image: &Image, broker: NodeId) -> Option<(i64, bool)> {
    let broker = image.brokers.get(&broker.0)?;
    Some((broker.broker_epoch, broker.fenced))
}

/// Logs whose high watermark has moved.
pub type Moved = Vec<LogId>;

impl Followers {
    /// Nothing is copied yet.
    #[must_use]
    pub fn new(config: &Config) -> Followers {
        let own = |name: &str| i32::try_from(config.int(name)).unwrap_or(i32::MAX);
        let ms = |name: &str| Duration::from_millis(u64::try_from(config.int(name)).unwrap_or(0));
        let node = NodeId(config.node_id());
        Followers {
            guard: TruncationGuard::default(),
            catch_up: CatchUp::default(),
            diverged: Vec::new(),
            node,
            listener: config.inter_broker_listener(),
            fetchers_per_leader: own("num.replica.fetchers").unsigned_abs(),
            wait_ms: own("replica.fetch.wait.max.ms").max(0),
            // With none the leader would never wait.
            min_bytes: own("replica.fetch.min.bytes").max(1),
            max_bytes: own("replica.fetch.response.max.bytes").max(1),
            partition_bytes: own("replica.fetch.max.bytes"),
            patience: ms("replica.socket.timeout.ms"),
            backoff: ms("replica.fetch.backoff.ms"),
            peers: Peers::new(
                Room::Follow,
                format!("broker-{node}-fetcher"),
                SetupTimeout::of(config),
            )
            .with_login(config.channel_mechanism(Room::Follow.channel())),
            registrations: BTreeMap::new(),
            fetchers: BTreeMap::new(),
            copies: BTreeMap::new(),
            checks: Pending::new(Room::Follow),
            resting: BTreeSet::new(),
            within: BTreeMap::new(),
            throttling: FollowerThrottle::new(config),
        }
    }

    /// The channel to the leaders.
    pub fn peers(&mut self) -> &mut Peers<Asked, FetcherId> {
        &mut self.peers
    }

    /// Something has happened to the partition of `log`: its leader, its epoch, or whether it can be written.
    pub fn review(&mut self, cx: &mut Cx, partitions: &Partitions, log: LogId) {
        let wanted = partitions.of(log).and_then(|partition| {
            Some(Copy {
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
        let known = self.copies.get(&log).copied();
        match (known, wanted) {
            (Some(known), Some(wanted))
                if known.fetcher == wanted.fetcher
                    && (known.epoch == wanted.epoch
                        || cx.mutants.has(Mutant::IgnoreEpochOfSameLeader)) =>
            {
                // It may have joined the ISR.
                if known.phase == Phase::Held {
                    self.set(cx, log, Phase::Ready);
                }
            }
            (_, Some(mut wanted)) => {
                // What an earlier leader sent is still on its way to the disk: the new one is asked from behind it.
                let busy = |known: &Copy| matches!(known.phase, Phase::Writing | Phase::Truncating);
                if let Some(known) = known.filter(busy) {
                    wanted.phase = known.phase;
                }
                self.forget(log);
                self.copies.insert(log, wanted);
                self.set(cx, log, wanted.phase);
            }
            (_, None) => self.forget(log),
        }
    }

    fn forget(&mut self, log: LogId) {
        self.catch_up.forget(log);
        let Some(copy) = self.copies.remove(&log) else {
            return;
        };
        self.throttling.forget(log);
        if let Phase::Resting(until) = copy.phase {
            self.resting.remove(&(until, log));
        }
        if let Some(fetcher) = self.fetchers.get_mut(&copy.fetcher) {
            fetcher.busy.remove(&log);
            fetcher.changed.insert(log);
        }
    }

    fn set(&mut self, cx: &Cx, log: LogId, phase: Phase) {
        let Some(copy) = self.copies.get_mut(&log) else {
            return;
        };
        if let Phase::Resting(until) = copy.phase {
            self.resting.remove(&(until, log));
        }
        match phase {
            Phase::Held => self.throttling.held.push(log),
            _ => self.throttling.held.remove(log),
        }
        copy.phase = phase;
        let fetcher = self.fetchers.entry(copy.fetcher).or_default();
        fetcher.changed.insert(log);
        match phase {
            Phase::Writing | Phase::Truncating => {
                if fetcher.busy.is_empty() {
                    fetcher.lingers_until = cx.now.mono + LINGER;
                }
                fetcher.busy.insert(log);
            }
            Phase::Ready | Phase::Placing | Phase::Resting(_) | Phase::Held => {
                fetcher.busy.remove(&log);
            }
        }
        if let Phase::Resting(until) = phase {
            self.resting.insert((until, log));
        }
    }

    fn rest(&mut self, cx: &Cx, log: LogId, pause: Duration) {
        self.set(cx, log, Phase::Resting(cx.now.mono + pause));
    }

    /// A log is safe up to its end, or lost what was not: its leader can be asked for more.
    pub fn on_synced(&mut self, cx: &Cx, store: &LogStore, log: LogId) {
        let is_writing = |copy: &Copy| copy.phase == Phase::Writing;
        if !self.copies.get(&log).is_some_and(is_writing) || self.is_checking(log) {
            return;
        }
        if store.view(log).is_some_and(|view| view.durable >= view.end) {
            self.set(cx, log, Phase::Ready);
        }
    }

    /// A copy starts elsewhere for good: its leader waits for that.
    pub fn on_start_moved(&mut self, log: LogId) {
        let copy = self.copies.get(&log);
        if let Some(fetcher) = copy.and_then(|copy| self.fetchers.get_mut(&copy.fetcher)) {
            fetcher.changed.insert(log);
        }
    }

    /// A log has lost appends: the disk may be full.
    pub fn on_lost(&mut self, cx: &Cx, log: LogId) {
        if self.copies.contains_key(&log) && !self.is_checking(log) {
            self.rest(cx, log, self.backoff);
        }
    }

    fn is_checking(&self, log: LogId) -> bool {
        self.checks.iter().any(|(_, check)| check.log == log)
    }

    /// A log was cut.
    pub fn on_truncated(&mut self, cx: &Cx, log: LogId) {
        if self.copies.contains_key(&log) {
            self.set(cx, log, Phase::Ready);
        }
    }

    /// Takes what leaders answered, and asks where something is due.
    pub fn go_on(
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
        while let Some(&(until, log)) = self.resting.first()
            && until <= cx.now.mono
        {
            self.set(cx, log, Phase::Ready);
        }
        self.grant_held(cx);
        let mut next = self.fetchers.keys().next().copied();
        while let Some(id) = next {
            next = self.fetchers.keys().copied().find(|other| *other > id);
            // This runs after every step, so it must not visit the partitions of a waiting fetcher.
            if !self.fetchers[&id].is_due(cx.now.mono) {
                continue;
            }
            self.await_syncs(cx, store, id);
            let changed = self.fetchers.get(&id);
            for log in changed.into_iter().flat_map(|own| &own.changed) {
                let ready = self
                    .copies
                    .get(log)
                    .filter(|copy| copy.phase == Phase::Ready);
                if let Some((copy, partition)) = ready.zip(partitions.of(*log)) {
                    follow_start(cx, store, partition, copy.leader_start);
                }
            }
            self.hold_throttled(cx, store, partitions, id);
            self.grant_held(cx);
            self.fetch(cx, store, image, id);
        }
        moved
    }

    /// A fetch from a broker that lost power hangs until `replica.socket.timeout.ms`, and would block replication if that broker leads
    /// again sooner. So the connection is dropped when the broker is fenced or registers again.
    fn drop_stale_connections(&mut self, cx: &mut Cx, image: &Image) {
        self.registrations.retain(|id, known| {
            let is_current = *known == registration(image, id.leader);
            if !is_current && !cx.mutants.has(Mutant::AwaitFetchOfDeadLeader) {
                self.peers.forget(cx, |node| node == *id);
            }
            is_current
        });
    }

    fn truncate_diverged(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        settings: (&Config, &Image),
    ) {
        for (log, to) in std::mem::take(&mut self.diverged) {
            let Some(partition) = partitions.of_mut(log) else {
                continue;
            };
            if self.guard.permits(cx, store, settings, partition, to) {
                cx.out.mark(Mark::ReplicaTruncated);
                partition.on_truncation();
                store.truncate(cx, log, to);
            } else {
                self.rest(cx, log, self.backoff.max(PAUSE));
            }
        }
    }

    /// Records that this node appended as the leader may not be synced yet. A fetch from their end would report them as durable.
    fn await_syncs(&mut self, cx: &mut Cx, store: &mut LogStore, id: FetcherId) {
        let changed = self.fetchers.get(&id).map(|own| &own.changed);
        let is_ready = |log: &LogId| {
            let copy = self.copies.get(log);
            copy.is_some_and(|copy| copy.fetcher == id && copy.phase == Phase::Ready)
        };
        let is_behind = |log: &LogId| store.view(*log).is_some_and(|v| v.durable < v.end);
        let behind = changed.into_iter().flatten();
        let behind = behind.filter(|log| is_ready(log) && is_behind(log));
        for log in behind.copied().collect::<Vec<LogId>>() {
            if cx.mutants.has(Mutant::FollowBeforeSync) || cx.mutants.has(Mutant::CopyBeforeSync) {
                continue;
            }
            store.await_sync(cx, log);
            self.set(cx, log, Phase::Writing);
        }
    }

    /// Asks `leader` for what comes next, if it is time.
    fn fetch(&mut self, cx: &mut Cx, store: &LogStore, image: &Image, id: FetcherId) {
        let Some(fetcher) = self.fetchers.get_mut(&id) else {
            return;
        };
        if !fetcher.is_due(cx.now.mono) {
            return;
        }
        let (mut asked, mut forgotten) = (Vec::new(), Vec::new());
        for log in std::mem::take(&mut fetcher.changed) {
            let copy = self.copies.get(&log).filter(|copy| copy.fetcher == id);
            let ready = copy.filter(|copy| copy.phase == Phase::Ready);
            match (ready, store.view(log)) {
                (Some(copy), Some(view)) => {
                    let grant = self.throttling.send_grant(log, id);
                    let known = Known {
                        topic_id: copy.topic_id,
                        index: copy.index,
                        from: next_offset(&self.within, log, &view),
                        epoch: copy.epoch,
                        max_bytes: grant.unwrap_or(self.partition_bytes),
                    };
                    fetcher.known.insert(log, known);
                    self.catch_up.on_fetch(log, view.end);
                    // An epoch in which nothing was written says nothing of what the copy has.
                    let tells = !cx.mutants.has(Mutant::ForgetLastEpoch);
                    let last = match view.end > view.start && tells {
                        true => store.epoch_at(log, Offset(view.end.0 - 1)),
                        false => LeaderEpoch::NONE,
                    };
                    asked.push((known, last, view.durable_start));
                }
                _ => forgotten.extend(fetcher.known.remove(&log)),
            }
        }
        // A replica that moved away and back has a new log. A leader forgets a partition that one request both asks for and forgets.
        forgotten.retain(|old| {
            let new = store.find(old.topic_id, old.index);
            !new.is_some_and(|log| fetcher.known.contains_key(&log))
        });
        if fetcher.known.is_empty() {
            // The next request closes this session and opens another. Abandoned sessions would fill the leader's cache.
            fetcher.session.1 = 0;
            if fetcher.busy.is_empty() && !self.copies.values().any(|copy| copy.fetcher == id) {
                self.fetchers.remove(&id);
            }
            return;
        }
        let broker = image.brokers.get(&id.leader.0);
        let points = broker.into_iter().flat_map(|broker| &broker.end_points);
        let place = points
            .into_iter()
            .find(|own| own.name.as_str() == self.listener);
        let Some(place) = place else {
            // The metadata is about to name the leader, or another one.
            fetcher.changed.extend(fetcher.known.keys().copied());
            fetcher.session = (0, 0);
            fetcher.rests_until = cx.now.mono + PAUSE;
            return;
        };
        self.peers.place(cx, id, &place.host, place.port);
        self.registrations
            .insert(id, registration(image, id.leader));
        let me = image.brokers.get(&self.node.0);
        let request = FetchRequest {
            replica_state: ReplicaState {
                replica_id: self.node.0,
                replica_epoch: me.map_or(-1, |broker| broker.broker_epoch),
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
            topics: topics(&asked, cx.mutants),
            forgotten_topics_data: forgotten
                .iter()
                .map(|known| ForgottenTopic {
                    topic_id: known.topic_id,
                    partitions: vec![known.index.0],
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        fetcher.asked = true;
        let wait = Duration::from_millis(u64::from(request.max_wait_ms.unsigned_abs()));
        self.peers
            .ask(cx, id, request, self.patience + wait, Asked::Fetch);
    }

    fn on_reply(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        reply: &Reply<Asked, FetcherId>,
        moved: &mut Moved,
    ) {
        let answer = reply.outcome.as_ref().ok();
        match reply.waiter {
            Asked::Fetch => {
                let answer = answer.and_then(|answer| answer.read::<FetchRequest>());
                let topics = answer.iter().flat_map(|answer| &answer.responses);
                let has_records = topics.flat_map(|topic| &topic.partitions).any(|data| {
                    data.records
                        .as_ref()
                        .is_some_and(|records| !records.is_empty())
                });
                let is_lost = answer.is_none();
                self.fetched(cx, store, partitions, reply.from, answer, moved);
                self.settle_grants(reply.from, has_records, is_lost);
            }
            Asked::Place(log, epoch, bound) => {
                let answer = answer.and_then(|answer| answer.read::<ListOffsetsRequest>());
                let is_current = |copy: &Copy| copy.epoch == epoch && copy.phase == Phase::Placing;
                if self.copies.get(&log).is_some_and(is_current) {
                    self.placed(cx, store, partitions, log, bound, answer);
                }
            }
        }
    }

    fn fetched(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        id: FetcherId,
        answer: Option<FetchResponse>,
        moved: &mut Moved,
    ) {
        let Some(fetcher) = self.fetchers.get_mut(&id) else {
            return;
        };
        fetcher.asked = false;
        let answer = answer.filter(|answer| answer.error_code == ErrorCode::NONE);
        let Some(answer) = answer else {
            // The leader has forgotten the session, or is gone: everything is told anew, a little later.
            fetcher.session = (0, 0);
            for log in std::mem::take(&mut fetcher.known).into_keys() {
                fetcher.changed.insert(log);
            }
            let ready = self.copies.iter();
            let ready = ready.filter(|(_, copy)| copy.fetcher == id && copy.phase == Phase::Ready);
            let ready: Vec<LogId> = ready.map(|(log, _)| *log).collect();
            for log in ready {
                self.rest(cx, log, PAUSE);
            }
            return;
        };
        let next = if fetcher.session.1 == i32::MAX {
            1
        } else {
            fetcher.session.1 + 1
        };
        fetcher.session = match answer.session_id {
            0 => (0, 0),
            id => (id, next),
        };
        if answer.session_id == 0 {
            fetcher.changed.extend(fetcher.known.keys().copied());
        }
        for topic in answer.responses {
            for told in topic.partitions {
                let log = store.find(topic.topic_id, PartitionIndex(told.partition_index));
                if let Some(log) = log {
                    if let Some((partition, records)) =
                        partitions.of(log).zip(told.records.as_ref())
                    {
                        self.charge_fetched(cx, store, partition, records.len() as u64);
                    }
                    self.take(cx, store, partitions, (id, log), told, moved);
                }
            }
        }
    }

    /// What the leader answered of one partition.
    fn take(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        (id, log): (FetcherId, LogId),
        told: PartitionData,
        moved: &mut Moved,
    ) {
        let fetcher = self.fetchers.get(&id);
        let known = fetcher.and_then(|fetcher| fetcher.known.get(&log)).copied();
        let (Some(copy), Some(known), Some(view), Some(partition)) = (
            self.copies.get(&log).copied(),
            known,
            store.view(log),
            partitions.of_mut(log),
        ) else {
            return;
        };
        if (copy.fetcher, copy.epoch) != (id, known.epoch) {
            return;
        }
        if told.error_code == ErrorCode::NONE && told.diverging_epoch.epoch < 0 {
            self.note_high_watermark(cx, log, view.end, Offset(told.high_watermark));
        }
        let is_current =
            copy.phase == Phase::Ready && known.from == next_offset(&self.within, log, &view);
        if !is_current {
            return;
        }
        match told.error_code {
            ErrorCode::NONE if self.catch_up.needs_target(store, log) => {
                return self.ask_place(cx, partition, copy, Bound::End);
            }
            ErrorCode::NONE => {}
            ErrorCode::OFFSET_OUT_OF_RANGE => {
                return self.ask_place(cx, partition, copy, Bound::End);
            }
            _ => return self.rest(cx, log, PAUSE),
        }
        if told.diverging_epoch.epoch >= 0 {
            if cx.mutants.has(Mutant::BelieveBeforeCut) {
                partition.on_told(Offset(told.high_watermark));
            }
            let theirs = &told.diverging_epoch;
            let (ours, own) = store.epoch_end_offset(log, LeaderEpoch(theirs.epoch));
            let theirs = Offset(theirs.end_offset.max(0));
            let same = match ours {
                LeaderEpoch::NONE => theirs,
                _ => cx
                    .mutants
                    .instead(Mutant::CutWithoutEpoch, theirs.min(own), || theirs),
            };
            if same >= view.end || cx.mutants.has(Mutant::KeepDivergingCopy) {
                return self.rest(cx, log, PAUSE);
            }
            self.diverged.push((log, same));
            return self.set(cx, log, Phase::Truncating);
        }
        // The leader has no epochs below its log start, so it cannot tell whether a log that ends there has diverged. Advancing only the
        // log start, as Kafka does, would keep the producer state of uncommitted batches, and their retries would pass as duplicates.
        if view.end == Offset(told.log_start_offset)
            && view.start < view.end
            && partition.high_watermark() < view.end
            && store.epoch_at(log, Offset(view.end.0 - 1)) != copy.epoch
            && !cx.mutants.has(Mutant::KeepDivergedBelowStart)
        {
            cx.out.mark(Mark::ReplicaTruncated);
            partition.on_truncation();
            store.truncate_fully(cx, log, Offset(told.log_start_offset));
            return self.set(cx, log, Phase::Truncating);
        }
        if partition.on_told(Offset(told.high_watermark)) {
            moved.push(log);
        }
        if let Some(copy) = self.copies.get_mut(&log) {
            copy.leader_start = Offset(told.log_start_offset);
            follow_start(cx, store, partition, copy.leader_start);
        }
        let block = told.records.unwrap_or_default();
        if block.is_empty() {
            return;
        }
        let (epoch, block) = (copy.epoch, block.to_bytes());
        let token = self.checks.wait(Check {
            log,
            epoch,
            block: block.clone(),
            high_watermark: Offset(told.high_watermark),
        });
        let job = Job::Scan { block };
        cx.out.push(Effect::Work { token, job });
        self.set(cx, log, Phase::Writing);
    }

    /// Batches were checked: those that fit are appended.
    pub fn on_worked(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        token: Token,
        facts: Facts,
    ) {
        let Some(check) = self.checks.complete(token, cx.mutants) else {
            return;
        };
        let log = check.log;
        let Some(copy) = self.copies.get(&log).copied() else {
            return;
        };
        let Facts::Scanned(found) = facts else {
            return;
        };
        if let Some(base) = begins_within(store, log, &found)
            && copy.epoch == check.epoch
            && let Some(partition) = partitions.of_mut(log)
        {
            let start = store.view(log).map_or(base, |view| view.end);
            self.within.insert(log, start);
            partition.on_truncation();
            store.truncate_fully(cx, log, base);
            return self.set(cx, log, Phase::Truncating);
        }
        self.within.remove(&log);
        let mut refused = None;
        // What an earlier leader sent does not count for the new one.
        let batches = found.batches.iter().filter(|_| copy.epoch == check.epoch);
        for batch in batches {
            if awaits_gap(cx, store, &check, batch) {
                return self.rest(cx, log, PAUSE);
            }
            if let Err(why) = append(cx, store, &check, batch) {
                refused = Some(why);
                break;
            }
        }
        let topic = partitions
            .of(log)
            .map(|partition| partition.topic.clone())
            .unwrap_or_default();
        if let Some(why) = refused {
            // The store reports a full disk once, not for each partition and retry.
            if store.view(log).is_some_and(|view| store.is_full(view.dir)) {
                return self.rest(cx, log, self.backoff);
            }
            cx.out.event(Event::Note {
                level: Level::Warn,
                message: format!(
                    "rejected the fetch response from broker {}, the leader of {topic}-{}: {why}",
                    copy.fetcher.leader, copy.index
                ),
            });
            return self.rest(cx, log, self.backoff);
        }
        cx.out.event(Event::Traffic {
            topic,
            flow: Flow::ReplicatedIn,
            bytes: check.block.len() as u64,
            records: 0,
        });
        if cx.mutants.has(Mutant::CopyBeforeSync) {
            return self.set(cx, log, Phase::Ready);
        }
        self.on_synced(cx, store, log);
    }

    /// The leader's log has nothing at the end of the copy: where does it end, and start?
    fn ask_place(&mut self, cx: &mut Cx, partition: &Partition, copy: Copy, bound: Bound) {
        let (log, epoch) = (partition.log, copy.epoch);
        self.set(cx, log, Phase::Placing);
        let asked = ListOffsetsPartition {
            partition_index: copy.index.0,
            current_leader_epoch: epoch.0,
            timestamp: match bound {
                Bound::Start => EARLIEST,
                Bound::End => LATEST,
            },
            ..Default::default()
        };
        let request = ListOffsetsRequest {
            replica_id: self.node.0,
            topics: vec![ListOffsetsTopic {
                name: partition.topic.clone(),
                partitions: vec![asked],
                ..Default::default()
            }],
            ..Default::default()
        };
        let waiter = Asked::Place(log, epoch, bound);
        self.peers
            .ask(cx, copy.fetcher, request, self.patience, waiter);
    }

    /// The leader has told where its log ends or starts: the copy loses what is behind that, or begins anew.
    fn placed(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        log: LogId,
        bound: Bound,
        answer: Option<ListOffsetsResponse>,
    ) {
        let topic = answer.and_then(|answer| answer.topics.into_iter().next());
        let told = topic.and_then(|topic| topic.partitions.into_iter().next());
        let told = told.filter(|told| told.error_code == ErrorCode::NONE && told.offset >= 0);
        let (Some(told), Some(view), Some(partition), Some(copy)) = (
            told.map(|told| Offset(told.offset)),
            store.view(log),
            partitions.of_mut(log),
            self.copies.get(&log).copied(),
        ) else {
            return self.rest(cx, log, self.backoff);
        };
        if bound == Bound::End {
            self.catch_up.on_leader_end(store, log, told);
        }
        match bound {
            Bound::End if told >= view.end => {
                return self.ask_place(cx, partition, copy, Bound::Start);
            }
            Bound::Start if told <= view.end => return self.rest(cx, log, PAUSE),
            Bound::End => self.diverged.push((log, told)),
            Bound::Start => {
                cx.out.mark(Mark::ReplicaTruncated);
                partition.on_truncation();
                store.truncate_fully(cx, log, told);
            }
        }
        self.set(cx, log, Phase::Truncating);
    }

    /// When [`Followers::go_on`] is due.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let rested = self.resting.first().map(|(until, _)| *until);
        let idle = self.fetchers.values().filter(|fetcher| {
            let has_any = !fetcher.known.is_empty() || !fetcher.changed.is_empty();
            has_any && !fetcher.asked
        });
        let lingers = idle.map(|fetcher| match fetcher.busy.is_empty() {
            true => fetcher.rests_until,
            false => fetcher.rests_until.max(fetcher.lingers_until),
        });
        let lingers = lingers.min();
        let granted = self.throttling.next_wakeup();
        let own = rested.into_iter().chain(lingers).chain(granted).min();
        let own = own.map(|at| (at, Wake::Replicas));
        own.into_iter().chain(self.peers.next_wakeup()).min()
    }
}

/// Deletes the records below the leader's log start offset, once the copy is committed that far.
fn follow_start(cx: &mut Cx, store: &mut LogStore, partition: &Partition, start: Offset) {
    let (log, committed) = (partition.log, partition.high_watermark());
    if start <= committed && store.view(log).is_some_and(|view| view.start < start) {
        store.note_high_watermark(log, committed);
        // After a refusal the next fetch tries again.
        let _ = store.delete_records(cx, log, start);
    }
}

/// From where a copy is asked for.
fn next_offset(within: &BTreeMap<LogId, Offset>, log: LogId, view: &LogView<'_>) -> Offset {
    let start = within.get(&log).filter(|_| view.start == view.end);
    start.map_or(view.end, |start| view.end.max(*start))
}

/// The partitions of a fetch, those of a topic together.
fn topics(asked: &[(Known, LeaderEpoch, Offset)], mutants: &mut Mutants) -> Vec<FetchTopic> {
    let mut topics: BTreeMap<Uuid, Vec<FetchPartition>> = BTreeMap::new();
    for (known, last_epoch, start) in asked {
        let partition = FetchPartition {
            partition: known.index.0,
            current_leader_epoch: mutants.instead(Mutant::FetchWithoutEpoch, known.epoch.0, || -1),
            fetch_offset: known.from.0,
            last_fetched_epoch: last_epoch.0,
            log_start_offset: start.0,
            partition_max_bytes: known.max_bytes,
            ..Default::default()
        };
        topics.entry(known.topic_id).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(topic_id, partitions)| FetchTopic {
        topic_id,
        partitions,
        ..Default::default()
    });
    topics.collect()
}
