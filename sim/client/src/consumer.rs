//! A consumer with manually assigned partitions: fetches with or without sessions, long polls, offset lookups and seeks.
//!
//! Owns its positions, and reports every record that it reads to the checker. It resets a position only on OFFSET_OUT_OF_RANGE, and
//! occasionally looks up timestamps. KIP-227 (sessions), KIP-79 (lookups), KIP-734.

mod responses;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trialog_base::collect::{map_of, set_of};
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::ids::{Bounds, TopicNo, TopicPartition, name_of};
use trialog_sim_base::names::topic_name;
use trialog_sim_base::net::ToClient;
use trialog_sim_base::text::plain;
use trialog_sim_check::Checker;
use trialog_sim_model::lookup::Target;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use trialog_wire::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::wire::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use trialog_wire::wire::{ApiKey, FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest};

use crate::lookup::{self, Leaders};
use crate::session::{Profile, Session, SessionEvent};
use crate::{Client, Cx, Line, NetAction};

/// The upper limit of `fetch.max.wait.ms` once the consumer must make progress by a deadline.
const LONG_WAIT_MS: i32 = 500;

/// The behaviour of a consumer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Its client id in the plan.
    pub id: usize,
    /// `fetch.max.wait.ms`.
    pub max_wait_ms: i32,
    /// `fetch.min.bytes`.
    pub min_bytes: i32,
    /// `fetch.max.bytes`.
    pub max_bytes: i32,
    /// `max.partition.fetch.bytes`.
    pub partition_max_bytes: i32,
    /// Whether it uses fetch sessions.
    pub sessions: bool,
    /// Typical nanoseconds between lookups by timestamp; 0 for none.
    #[serde(with = "trialog_sim_base::text::nanos")]
    pub lookup_interval: u64,
    /// Typical nanoseconds between seeks to a random committed offset; 0 for none.
    #[serde(with = "trialog_sim_base::text::nanos")]
    pub seek_interval: u64,
    /// Nanoseconds between requests for the metadata of all topics, which a subscription by pattern
    /// causes; 0 for none.
    #[serde(with = "trialog_sim_base::text::nanos")]
    pub listing_interval: u64,
    /// Nanoseconds between a poll without records and the next.
    #[serde(with = "trialog_sim_base::text::nanos")]
    pub pause: u64,
    /// The rate at which it reads responses; 0 for that of its link.
    pub bytes_per_second: u64,
    /// The percentage of responses that it does not read, so that their requests time out.
    pub stall_percent: u64,
    /// Whether every fetch lists its partitions in the same order.
    pub fixed_order: bool,
    /// The partitions that it reads.
    pub partitions: Vec<TopicPartition>,
    /// Set for the final consumer, which reads each partition once from start to end after the run.
    #[serde(skip)]
    pub verifies: bool,
    /// How it connects.
    pub connection: Profile,
}

#[derive(Clone, Copy, Debug)]
enum FetchOffset {
    /// Must be reset to the earliest offset.
    Unknown,
    At(i64),
}

#[derive(Clone, Debug)]
struct Position {
    offset: FetchOffset,
    start: i64,
    high_watermark: Option<i64>,
    /// Whether a fetch of the partition has succeeded since the faults ended.
    has_response: bool,
    done: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OffsetQuery {
    Reset,
    Earliest,
    EarliestLocal,
    Latest,
    /// A special timestamp of tiered storage. Unless the topic is tiered, the result must be -1.
    Tiered(i64),
    Lookup(Target),
}

#[derive(Clone, Debug)]
enum Tag {
    /// Each requested partition, with its fetch offset and its bounds when the request was sent.
    Fetch(Vec<(TopicPartition, i64, Bounds)>),
    Offsets(Vec<(TopicPartition, OffsetQuery, Bounds)>),
    /// OffsetForLeaderEpoch, with the leader epoch and the last offset that was read in it.
    EpochEnd(TopicPartition, (i32, i64)),
    Metadata,
    /// Metadata for all topics. Only the checkers read the response.
    Listing,
}

#[derive(Clone, Debug, Default)]
struct FetchSession {
    id: i32,
    epoch: i32,
    /// The fetch offset and leader epoch of each partition, as last sent to the broker.
    sent: BTreeMap<TopicPartition, (i64, i32)>,
}

/// A consumer.
#[derive(Clone, Debug)]
pub struct Consumer {
    settings: Settings,
    number: u32,
    session: Session<Tag>,
    topics: BTreeMap<TopicNo, Uuid>,
    leaders: Leaders,
    positions: BTreeMap<TopicPartition, Position>,
    /// Partitions of deleted topics. When such a topic is recreated, the consumer reads the new one.
    orphans: Vec<TopicPartition>,
    fetch: FetchSession,
    busy: bool,
    /// Consecutive fetches without records.
    empty_polls: u64,
    not_before: u64,
    next_metadata_at: Option<u64>,
    next_lookup: u64,
    next_seek: u64,
    next_listing: u64,
    rotation: usize,
    /// Whether the last request was an offset reset. If it failed, the other partitions are fetched before the next one.
    reset_last: bool,
    stopped: bool,
    /// Whether it must close the connection, to abandon a long poll.
    must_reconnect: bool,
}

impl Consumer {
    /// The consumer that reads `partitions` from start to end when a run is over.
    #[must_use]
    pub fn final_reader(id: usize, partitions: Vec<TopicPartition>) -> Consumer {
        Consumer::new(Settings {
            id,
            max_wait_ms: 10,
            min_bytes: 1,
            max_bytes: 16 << 20,
            partition_max_bytes: 1 << 20,
            sessions: false,
            lookup_interval: 0,
            seek_interval: 0,
            listing_interval: 0,
            pause: MILLISECOND,
            bytes_per_second: 0,
            stall_percent: 0,
            fixed_order: false,
            partitions,
            verifies: true,
            connection: Profile {
                age: 0,
                request_timeout: 30_000 * MILLISECOND,
                backoff: 50 * MILLISECOND,
            },
        })
    }

    /// A consumer that starts at once.
    #[must_use]
    pub fn new(settings: Settings) -> Consumer {
        let never = |interval: u64| if interval == 0 { u64::MAX } else { interval };
        Consumer {
            number: settings.id as u32,
            session: Session::new(settings.connection),
            topics: BTreeMap::new(),
            leaders: Leaders::default(),
            positions: positions(&settings.partitions),
            orphans: Vec::new(),
            fetch: FetchSession::default(),
            busy: false,
            not_before: 0,
            next_metadata_at: Some(0),
            next_lookup: never(settings.lookup_interval),
            next_seek: never(settings.seek_interval),
            next_listing: never(settings.listing_interval),
            settings,
            rotation: 0,
            empty_polls: 0,
            reset_last: false,
            stopped: false,
            must_reconnect: false,
        }
    }

    /// Starts reading the topics that have replaced deleted ones of the same name.
    fn adopt_recreated_topics(&mut self, cx: &Cx<'_>) {
        if self.stopped || self.orphans.is_empty() {
            return;
        }
        let orphans = std::mem::take(&mut self.orphans);
        for tp in orphans {
            match cx.checker.topics.successor(tp.topic) {
                Some(topic) => {
                    let index = tp.index;
                    self.positions
                        .extend(positions(&[TopicPartition { topic, index }]));
                    self.next_metadata_at = Some(cx.now);
                }
                None => self.orphans.push(tp),
            }
        }
    }

    /// Sets the rate at which it reads the response to the request that it has just sent.
    fn limit_reading(&self, cx: &mut Cx<'_>) {
        let Settings {
            stall_percent,
            bytes_per_second,
            ..
        } = self.settings;
        if stall_percent > 0 && cx.below(100, 10) < stall_percent {
            cx.actions.push(NetAction::LimitReading(Line::First, 1));
        } else if bytes_per_second > 0 {
            cx.actions
                .push(NetAction::LimitReading(Line::First, bytes_per_second));
        }
    }

    fn send_next(&mut self, cx: &mut Cx<'_>) {
        if self.next_metadata_at.is_some_and(|at| at <= cx.now) {
            self.request_metadata(cx);
            return;
        }
        if self.not_before > cx.now {
            return;
        }
        self.leaders.expire_preferred(cx.now);
        let unread = self.positions.iter().filter(|(_, position)| !position.done);
        let unread = unread.map(|(tp, _)| *tp);
        if self.leaders.rotate(cx, &mut self.session, unread) {
            self.fetch = FetchSession::default();
            return;
        }
        let resets: Vec<(TopicPartition, OffsetQuery)> = self
            .positions
            .iter()
            .filter(|(tp, position)| {
                matches!(position.offset, FetchOffset::Unknown) && self.is_served(cx, **tp)
            })
            .map(|(tp, _)| (*tp, OffsetQuery::Reset))
            .collect();
        let is_fetchable = |(tp, position): (&TopicPartition, &Position)| {
            let has_offset = matches!(position.offset, FetchOffset::At(_)) && !position.done;
            has_offset && self.leaders.is_at(cx, &self.session, *tp)
        };
        let others = self.reset_last && self.positions.iter().any(is_fetchable);
        self.reset_last = !resets.is_empty() && !others;
        if self.reset_last {
            self.request_offsets(cx, resets);
        } else if self.next_listing <= cx.now {
            self.next_listing = u64::MAX;
            let body = lookup::metadata_of_all(&self.session);
            self.busy = self.session.request(cx, &body, Tag::Listing);
        } else if self.next_lookup <= cx.now {
            let spread = cx.below(self.settings.lookup_interval, 1);
            self.next_lookup = cx.now + self.settings.lookup_interval / 2 + spread;
            self.look_up(cx);
        } else {
            if self.next_seek <= cx.now {
                let spread = cx.below(self.settings.seek_interval, 2);
                self.next_seek = cx.now + self.settings.seek_interval / 2 + spread;
                self.seek(cx);
            }
            self.request_fetch(cx);
            // A fetch lies between two listings, however long each takes.
            if self.settings.listing_interval > 0 && !self.stopped {
                let next = cx.now + self.settings.listing_interval;
                self.next_listing = self.next_listing.min(next);
            }
        }
    }

    /// Whether this partition can be requested from the connected node.
    fn is_served(&self, cx: &Cx<'_>, tp: TopicPartition) -> bool {
        self.topics.contains_key(&tp.topic) && self.leaders.is_at(cx, &self.session, tp)
    }

    fn request_metadata(&mut self, cx: &mut Cx<'_>) {
        let topics: BTreeSet<TopicNo> = set_of(self.positions.keys().map(|tp| tp.topic));
        let body = lookup::metadata_of(&self.session, topics);
        self.next_metadata_at = None;
        self.busy = self.session.request(cx, &body, Tag::Metadata);
    }

    fn seek(&mut self, cx: &mut Cx<'_>) {
        let partitions: Vec<TopicPartition> = self.positions.keys().copied().collect();
        let tp = partitions[cx.below(partitions.len() as u64, 3) as usize];
        let (from, to) = (
            cx.checker.partitions.kept_from(tp),
            cx.checker.partitions.committed_end(tp),
        );
        let span = u64::try_from(to - from).unwrap_or(0);
        let at = from + i64::try_from(cx.below(span + 1, 4)).unwrap_or(0);
        if let Some(position) = self.positions.get_mut(&tp) {
            position.offset = FetchOffset::At(at);
        }
    }

    fn look_up(&mut self, cx: &mut Cx<'_>) {
        let partitions: Vec<TopicPartition> = self
            .positions
            .keys()
            .filter(|tp| self.is_served(cx, **tp) && !self.leaders.has_preferred(**tp))
            .copied()
            .collect();
        if partitions.is_empty() {
            return;
        }
        let tp = partitions[cx.below(partitions.len() as u64, 5) as usize];
        let version = self.session.version(ApiKey::ListOffsets).unwrap_or(0);
        let query = match cx.below(16, 6) {
            0 | 1 => OffsetQuery::Earliest,
            2 | 3 => OffsetQuery::Latest,
            4 | 5 if version >= 7 => OffsetQuery::Lookup(Target::Greatest),
            6 if version >= 8 => OffsetQuery::EarliestLocal,
            7 if version >= 9 => OffsetQuery::Tiered(-5),
            8 if version >= 11 => OffsetQuery::Tiered(-6),
            9 => return self.request_epoch_end(cx, tp),
            _ => {
                let elapsed =
                    u64::try_from(cx.wall_ms - trialog_sim_base::clock::EPOCH_MS).unwrap_or(0);
                let back = cx.below(elapsed + 10_000, 7);
                let at = cx.wall_ms + 2_000 - i64::try_from(back).unwrap_or(0);
                OffsetQuery::Lookup(Target::AtLeast(at))
            }
        };
        self.request_offsets(cx, vec![(tp, query)]);
    }

    /// Requests the end offset of a leader epoch in which some record was read. KIP-101, KIP-320.
    fn request_epoch_end(&mut self, cx: &mut Cx<'_>, tp: TopicPartition) {
        let epochs = cx.checker.leader_epochs(tp);
        if epochs.is_empty() {
            return;
        }
        let read_epoch = epochs[cx.below(epochs.len() as u64, 9) as usize];
        // A consumer that has read this epoch knows that the current one is no older. So a deposed leader rejects the request.
        let current_leader_epoch = match cx.nodes {
            1 => -1,
            _ => self.leaders.epoch_of(cx, tp).max(read_epoch.0),
        };
        let body = OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: vec![OffsetForLeaderTopic {
                topic: topic_name(tp.topic).into(),
                partitions: vec![OffsetForLeaderPartition {
                    partition: tp.index,
                    current_leader_epoch,
                    leader_epoch: read_epoch.0,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.busy = self
            .session
            .request(cx, &body, Tag::EpochEnd(tp, read_epoch));
    }

    fn request_offsets(&mut self, cx: &mut Cx<'_>, queries: Vec<(TopicPartition, OffsetQuery)>) {
        let mut topics: BTreeMap<TopicNo, Vec<ListOffsetsPartition>> = BTreeMap::new();
        let mut requested = Vec::new();
        for (tp, query) in queries {
            let timestamp = match query {
                OffsetQuery::Reset | OffsetQuery::Earliest => -2,
                OffsetQuery::Latest => -1,
                OffsetQuery::EarliestLocal => -4,
                OffsetQuery::Tiered(which) => which,
                OffsetQuery::Lookup(Target::Greatest) => -3,
                OffsetQuery::Lookup(Target::AtLeast(at)) => at,
            };
            topics
                .entry(tp.topic)
                .or_default()
                .push(ListOffsetsPartition {
                    partition_index: tp.index,
                    timestamp,
                    ..Default::default()
                });
            requested.push((tp, query, cx.checker.bounds_at(tp, self.session.node())));
        }
        let body = ListOffsetsRequest {
            replica_id: -1,
            topics: topics
                .into_iter()
                .map(|(topic, partitions)| ListOffsetsTopic {
                    name: topic_name(topic).into(),
                    partitions,
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        self.busy = self.session.request(cx, &body, Tag::Offsets(requested));
    }

    fn request_fetch(&mut self, cx: &mut Cx<'_>) {
        let Some(version) = self.session.version(ApiKey::Fetch) else {
            cx.violate(
                Invariant::Protocol,
                "the broker does not offer Fetch".to_owned(),
            );
            return;
        };
        let fetchable: BTreeMap<TopicPartition, (i64, i32)> = map_of(
            self.positions
                .iter()
                .filter(|(tp, position)| self.is_served(cx, **tp) && !position.done)
                .filter_map(|(tp, position)| match position.offset {
                    FetchOffset::At(at) => Some((*tp, (at, self.leaders.epoch_of(cx, *tp)))),
                    FetchOffset::Unknown => None,
                }),
        );
        if fetchable.is_empty() {
            self.next_metadata_at = Some(cx.now + 200 * MILLISECOND);
            self.not_before = cx.now + 200 * MILLISECOND;
            return;
        }
        let sessions = self.settings.sessions && version >= 7;
        let incremental = sessions && self.fetch.id != 0;
        // A small response holds only the first partitions, so rotate their order.
        if !self.settings.fixed_order {
            self.rotation = self.rotation.wrapping_add(1);
        }
        let (early, late): (Vec<_>, Vec<_>) = fetchable
            .iter()
            .enumerate()
            .partition(|(nth, _)| *nth < self.rotation % fetchable.len());
        let mut topics: Vec<(TopicNo, Vec<FetchPartition>)> = Vec::new();
        for (_, (tp, position)) in late.into_iter().chain(early) {
            if !incremental || self.fetch.sent.get(tp) != Some(position) {
                if topics.last().is_none_or(|(topic, _)| *topic != tp.topic) {
                    topics.push((tp.topic, Vec::new()));
                }
                if let Some((_, partitions)) = topics.last_mut() {
                    partitions.push(FetchPartition {
                        partition: tp.index,
                        fetch_offset: position.0,
                        current_leader_epoch: position.1,
                        partition_max_bytes: self.settings.partition_max_bytes,
                        ..Default::default()
                    });
                }
            }
        }
        let mut forgotten: BTreeMap<TopicNo, Vec<i32>> = BTreeMap::new();
        if incremental {
            // Before version 13 a session identifies topics by name, so a recreated topic replaces the deleted one.
            let is_kept = |tp: &TopicPartition| {
                let same = |other: &TopicPartition| {
                    other.index == tp.index && name_of(other.topic) == name_of(tp.topic)
                };
                fetchable.contains_key(tp) || (version < 13 && fetchable.keys().any(same))
            };
            for tp in self.fetch.sent.keys().filter(|tp| !is_kept(tp)) {
                forgotten.entry(tp.topic).or_default().push(tp.index);
            }
        }
        let node = self.session.node();
        let requested = fetchable
            .iter()
            .map(|(tp, (at, _))| (*tp, *at, cx.checker.bounds_at(*tp, node)))
            .collect();
        self.fetch.sent = fetchable;
        let id = |topic: &TopicNo| self.topics.get(topic).copied().unwrap_or_default();
        let body = FetchRequest {
            replica_id: -1,
            // Progress has a deadline, so a consumer that must visit several nodes long-polls none.
            max_wait_ms: match self.stopped && cx.nodes > 1 {
                true => 0,
                false => self.settings.max_wait_ms,
            },
            // The final consumer needs the leader's log end.
            rack_id: match version >= 11 && !self.settings.verifies {
                true => format!("rack-{}", self.number % 3).into(),
                false => "".into(),
            },
            min_bytes: self.settings.min_bytes,
            max_bytes: self.settings.max_bytes,
            session_id: if sessions { self.fetch.id } else { 0 },
            session_epoch: if sessions { self.fetch.epoch } else { -1 },
            topics: topics
                .iter()
                .map(|(topic, partitions)| FetchTopic {
                    topic: topic_name(*topic).into(),
                    topic_id: id(topic),
                    partitions: partitions.clone(),
                    ..Default::default()
                })
                .collect(),
            forgotten_topics_data: forgotten
                .iter()
                .map(|(topic, partitions)| ForgottenTopic {
                    topic: topic_name(*topic).into(),
                    topic_id: id(topic),
                    partitions: partitions.clone(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        let waits = u64::try_from(self.settings.max_wait_ms).unwrap_or(0) * MILLISECOND;
        self.busy =
            self.session
                .request_with_extra_timeout(cx, &body, Tag::Fetch(requested), waits);
    }
}

impl Client for Consumer {
    fn name(&self) -> String {
        match self.settings.verifies {
            true => format!("the final consumer c{}", self.number),
            false => format!("consumer c{}", self.number),
        }
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        if std::mem::take(&mut self.must_reconnect) {
            self.session.restart(cx);
            self.busy = false;
            return;
        }
        for session_event in self.session.on_event(cx, event) {
            match session_event {
                SessionEvent::Up => self.next_metadata_at = Some(cx.now),
                SessionEvent::Response {
                    tag,
                    version,
                    frame,
                } => {
                    self.busy = false;
                    self.on_response(cx, tag, version, frame);
                }
                SessionEvent::Lost(_) => {
                    self.busy = false;
                    self.fetch = FetchSession::default();
                    self.leaders.expire_preferred(u64::MAX);
                }
            }
        }
        self.adopt_recreated_topics(cx);
        if self.session.is_up() && !self.busy && !self.positions.is_empty() {
            self.send_next(cx);
            if self.busy {
                self.limit_reading(cx);
            }
        }
    }

    fn next_wake(&self) -> u64 {
        if self.must_reconnect {
            return 0;
        }
        let mut wake = self.session.next_wake();
        if self.session.is_up() && !self.busy && !self.positions.is_empty() {
            wake = wake.min(self.not_before);
            wake = wake.min(self.next_metadata_at.unwrap_or(u64::MAX));
        }
        wake
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.session.restart(cx);
        let kept: Vec<TopicPartition> = self.positions.keys().copied().collect();
        self.positions = positions(&kept);
        self.fetch = FetchSession::default();
        self.topics.clear();
        self.leaders.expire_preferred(u64::MAX);
        self.busy = false;
        self.next_metadata_at = Some(0);
    }

    fn wind_down(&mut self, _now: u64) {
        self.stopped = true;
        self.next_seek = u64::MAX;
        self.next_listing = u64::MAX;
        // Progress has a deadline, so from now on the consumer's own settings must not slow it down.
        self.settings.max_bytes = self.settings.max_bytes.max(1 << 20);
        self.settings.partition_max_bytes = self.settings.partition_max_bytes.max(1 << 20);
        self.settings.min_bytes = 1;
        let is_slow = self.settings.bytes_per_second > 0 || self.settings.stall_percent > 0;
        self.settings.bytes_per_second = 0;
        self.settings.stall_percent = 0;
        self.must_reconnect = is_slow || self.settings.max_wait_ms > LONG_WAIT_MS;
        self.settings.max_wait_ms = self.settings.max_wait_ms.min(LONG_WAIT_MS);
        self.settings.pause = self.settings.pause.min(20 * MILLISECOND);
        for position in self.positions.values_mut() {
            position.has_response = false;
        }
        // A session may omit a partition that has nothing new, so start with a full fetch.
        self.fetch = FetchSession::default();
    }

    /// Whether it has read all committed records, and has fetched every partition successfully since the faults ended.
    fn is_done(&self, checker: &Checker) -> bool {
        if self.settings.verifies {
            return self.positions.values().all(|position| position.done);
        }
        self.stopped
            && self.positions.iter().all(|(tp, position)| {
                let read = match position.offset {
                    FetchOffset::Unknown => false,
                    FetchOffset::At(at) => at >= checker.partitions.committed_end(*tp),
                };
                (read && position.has_response) || checker.may_be_unavailable(*tp)
            })
    }

    fn describe_wait(&self) -> String {
        // The explanation follows the first partition, so those that lag come first.
        let mut positions = Vec::from_iter(&self.positions);
        positions.sort_by_key(|(_, position)| match position.offset {
            FetchOffset::At(at) => position.has_response && Some(at) >= position.high_watermark,
            FetchOffset::Unknown => false,
        });
        let descriptions: Vec<String> = positions
            .into_iter()
            .map(|(tp, position)| {
                format!(
                    "{tp} at offset {} of {}{}",
                    match position.offset {
                        FetchOffset::At(offset) => offset.to_string(),
                        FetchOffset::Unknown => "unknown".to_owned(),
                    },
                    plain(&position.high_watermark),
                    if position.has_response {
                        ""
                    } else {
                        ", silent"
                    }
                )
            })
            .collect();
        format!(
            "connected: {}, {}",
            self.session.is_up(),
            descriptions.join("; ")
        )
    }

    /// The final consumer may be at the high watermark, waiting for records that are known to exist above it. At the deadline it reports its
    /// position as the log end, so that any committed records beyond it count as lost rather than late.
    fn on_deadline(&mut self, checker: &mut Checker) {
        for (tp, position) in &mut self.positions {
            if let FetchOffset::At(at) = position.offset
                && self.settings.verifies
                && !position.done
                && position.high_watermark == Some(at)
                && at < checker.partitions.known_end(*tp)
            {
                position.done = true;
                checker.read_to_end(*tp, position.start, at);
            }
        }
    }
}

fn positions(partitions: &[TopicPartition]) -> BTreeMap<TopicPartition, Position> {
    partitions
        .iter()
        .map(|tp| {
            let position = Position {
                offset: FetchOffset::Unknown,
                start: 0,
                high_watermark: None,
                has_response: false,
                done: false,
            };
            (*tp, position)
        })
        .collect()
}
