//! A consumer that assigns itself partitions: fetch sessions or none, long polls, lookups of offsets, seeks.
//!
//! Owns positions. What it reads goes to the checker record by record; it resets its position only when the broker says that
//! it is out of range, and looks up timestamps now and then. KIP-227 (sessions), KIP-79 (lookups), KIP-734.

mod answers;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trialog_core::ids::Uuid;
use trialog_core::wire::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use trialog_core::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_core::wire::metadata_request::MetadataRequestTopic;
use trialog_core::wire::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use trialog_core::wire::{
    ApiKey, FetchRequest, ListOffsetsRequest, MetadataRequest, OffsetForLeaderEpochRequest,
};

use super::leaders::Leaders;
use super::session::{Happened, Profile, Session};
use super::{Cx, MILLISECOND, topic_name};
use crate::check::{Bounds, Checker, Invariant, Target, TopicNo, Tp, name_of};
use crate::net::ToClient;

/// `fetch.max.wait.ms` of a consumer that is to make progress within a time.
const LONG_WAIT_MS: i32 = 500;

/// What kind of consumer.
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
    /// Does it use fetch sessions?
    pub sessions: bool,
    /// Typical nanoseconds between lookups by timestamp; 0 for none.
    #[serde(with = "crate::text::nanos")]
    pub lookup_interval: u64,
    /// Typical nanoseconds between seeks to somewhere it has been; 0 for none.
    #[serde(with = "crate::text::nanos")]
    pub seek_interval: u64,
    /// Nanoseconds between a poll without records and the next.
    #[serde(with = "crate::text::nanos")]
    pub pause: u64,
    /// What it reads.
    pub partitions: Vec<Tp>,
    /// Reads each partition once from its first offset to its end, for the last word.
    #[serde(skip)]
    pub verifies: bool,
    /// How it connects.
    pub connection: Profile,
}

#[derive(Clone, Copy, Debug)]
enum Place {
    /// Must be looked up: from the first offset.
    Unknown,
    At(i64),
}

#[derive(Clone, Debug)]
struct Position {
    place: Place,
    start: i64,
    high_watermark: Option<i64>,
    /// Answered without error since the faults ended.
    heard: bool,
    done: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wanted {
    Reset,
    Earliest,
    EarliestLocal,
    Latest,
    /// What tiered storage has, or is to get: there is none.
    Tiered(i64),
    Lookup(Target),
}

#[derive(Clone, Debug)]
enum Tag {
    /// What was asked: partition, offset, and what was promised then.
    Fetch(Vec<(Tp, i64, Bounds)>),
    Offsets(Vec<(Tp, Wanted, Bounds)>),
    /// Where a leader epoch of a partition ends, of which records up to an offset were read.
    EpochEnd(Tp, (i32, i64)),
    Metadata,
}

#[derive(Clone, Debug, Default)]
struct FetchSession {
    id: i32,
    epoch: i32,
    /// What the broker believes to be our positions, with the promise at the time that it was told.
    told: BTreeMap<Tp, (i64, i32)>,
}

/// A consumer.
#[derive(Clone, Debug)]
pub struct Consumer {
    settings: Settings,
    number: u32,
    session: Session<Tag>,
    topics: BTreeMap<TopicNo, Uuid>,
    leaders: Leaders,
    positions: BTreeMap<Tp, Position>,
    /// Partitions of deleted topics: a topic that gets the name of one is read instead.
    orphans: Vec<Tp>,
    fetch: FetchSession,
    busy: bool,
    /// Fetches since the last one that brought records.
    empty_polls: u64,
    not_before: u64,
    ask_metadata_at: Option<u64>,
    next_lookup: u64,
    next_seek: u64,
    turn: usize,
    /// It has just asked where partitions begin: if they cannot tell, the others are read before it asks again.
    reset_last: bool,
    stopped: bool,
    /// It does not wait for the answer that it asked for: it closes the connection.
    leaves: bool,
}

impl Consumer {
    /// The consumer that reads `partitions` from start to end when a run is over.
    #[must_use]
    pub fn final_reader(id: usize, partitions: Vec<Tp>) -> Consumer {
        Consumer::new(Settings {
            id,
            max_wait_ms: 10,
            min_bytes: 1,
            max_bytes: 16 << 20,
            partition_max_bytes: 1 << 20,
            sessions: false,
            lookup_interval: 0,
            seek_interval: 0,
            pause: MILLISECOND,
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
            ask_metadata_at: Some(0),
            next_lookup: never(settings.lookup_interval),
            next_seek: never(settings.seek_interval),
            settings,
            turn: 0,
            empty_polls: 0,
            reset_last: false,
            stopped: false,
            leaves: false,
        }
    }

    pub(super) fn name(&self) -> String {
        match self.settings.verifies {
            true => format!("the final consumer c{}", self.number),
            false => format!("consumer c{}", self.number),
        }
    }

    pub(super) fn waits_for(&self) -> String {
        let places: Vec<String> = self
            .positions
            .iter()
            .map(|(tp, position)| {
                format!(
                    "{tp} {:?} of {:?}{}",
                    position.place,
                    position.high_watermark,
                    if position.heard { "" } else { ", silent" }
                )
            })
            .collect();
        format!("connected: {}, {}", self.session.is_up(), places.join("; "))
    }

    pub(super) fn wind_down(&mut self, _now: u64) {
        self.stopped = true;
        self.next_seek = u64::MAX;
        // Progress is judged by time: from now on it lags for no reason of its own.
        self.settings.max_bytes = self.settings.max_bytes.max(1 << 20);
        self.settings.partition_max_bytes = self.settings.partition_max_bytes.max(1 << 20);
        self.settings.min_bytes = 1;
        self.leaves = self.settings.max_wait_ms > LONG_WAIT_MS;
        self.settings.max_wait_ms = self.settings.max_wait_ms.min(LONG_WAIT_MS);
        self.settings.pause = self.settings.pause.min(20 * MILLISECOND);
        for position in self.positions.values_mut() {
            position.heard = false;
        }
        // A session may leave out a partition that has nothing new: ask for all again.
        self.fetch = FetchSession::default();
    }

    /// It has read all that was promised, and heard of every partition since the faults ended.
    pub(super) fn rests(&self, checker: &Checker) -> bool {
        if self.settings.verifies {
            return self.positions.values().all(|position| position.done);
        }
        self.stopped
            && self.positions.iter().all(|(tp, position)| {
                let read = match position.place {
                    Place::Unknown => false,
                    Place::At(at) => at >= checker.promised_end(*tp),
                };
                (read && position.heard) || checker.is_rotten(*tp)
            })
    }

    /// The last reader has read up to the high watermark and waits for records that are known to stand behind it. At the
    /// end of its time that is the end of the log: what was promised beyond is lost, and not late.
    pub(super) fn settle_for_less(&mut self, checker: &mut Checker) {
        for (tp, position) in &mut self.positions {
            if let Place::At(at) = position.place
                && self.settings.verifies
                && !position.done
                && position.high_watermark == Some(at)
                && at < checker.standing_end(*tp)
            {
                position.done = true;
                checker.read_to_end(*tp, position.start, at);
            }
        }
    }

    pub(super) fn restart(&mut self, cx: &mut Cx<'_>) {
        self.session.restart(cx);
        let kept: Vec<Tp> = self.positions.keys().copied().collect();
        self.positions = positions(&kept);
        self.fetch = FetchSession::default();
        self.topics.clear();
        self.leaders.expire_preferred(u64::MAX);
        self.busy = false;
        self.ask_metadata_at = Some(0);
    }

    pub(super) fn next_wake(&self) -> u64 {
        if self.leaves {
            return 0;
        }
        let mut wake = self.session.next_wake();
        if self.session.is_up() && !self.busy && !self.positions.is_empty() {
            wake = wake.min(self.not_before);
            wake = wake.min(self.ask_metadata_at.unwrap_or(u64::MAX));
        }
        wake
    }

    pub(super) fn happens(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        if std::mem::take(&mut self.leaves) {
            self.session.restart(cx);
            self.busy = false;
            return;
        }
        for happened in self.session.happens(cx, event) {
            match happened {
                Happened::Up => self.ask_metadata_at = Some(cx.now),
                Happened::Answer {
                    tag,
                    version,
                    frame,
                } => {
                    self.busy = false;
                    self.answered(cx, tag, version, frame);
                }
                Happened::Lost(_) => {
                    self.busy = false;
                    self.fetch = FetchSession::default();
                    self.leaders.expire_preferred(u64::MAX);
                }
            }
        }
        self.adopt(cx);
        if self.session.is_up() && !self.busy && !self.positions.is_empty() {
            self.ask(cx);
        }
    }

    /// Reads the topics that have the names of deleted ones now.
    fn adopt(&mut self, cx: &Cx<'_>) {
        if self.stopped || self.orphans.is_empty() {
            return;
        }
        let orphans = std::mem::take(&mut self.orphans);
        for tp in orphans {
            match cx.checker.successor(tp.topic) {
                Some(topic) => {
                    let index = tp.index;
                    self.positions.extend(positions(&[Tp { topic, index }]));
                    self.ask_metadata_at = Some(cx.now);
                }
                None => self.orphans.push(tp),
            }
        }
    }

    fn ask(&mut self, cx: &mut Cx<'_>) {
        if self.ask_metadata_at.is_some_and(|at| at <= cx.now) {
            self.ask_metadata(cx);
            return;
        }
        if self.not_before > cx.now {
            return;
        }
        self.leaders.expire_preferred(cx.now);
        let unread = self.positions.iter().filter(|(_, own)| !own.done);
        let unread = unread.map(|(tp, _)| *tp);
        if self.leaders.go_round(cx, &mut self.session, unread) {
            self.fetch = FetchSession::default();
            return;
        }
        let resets: Vec<(Tp, Wanted)> = self
            .positions
            .iter()
            .filter(|(tp, position)| {
                matches!(position.place, Place::Unknown) && self.is_served(cx, **tp)
            })
            .map(|(tp, _)| (*tp, Wanted::Reset))
            .collect();
        let placed = |(tp, position): (&Tp, &Position)| {
            let is_placed = matches!(position.place, Place::At(_)) && !position.done;
            is_placed && self.leaders.are_at(cx, &self.session, *tp)
        };
        let others = self.reset_last && self.positions.iter().any(placed);
        self.reset_last = !resets.is_empty() && !others;
        if self.reset_last {
            self.ask_offsets(cx, resets);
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
            self.ask_fetch(cx);
        }
    }

    /// Can the node at hand be asked for this partition?
    fn is_served(&self, cx: &Cx<'_>, tp: Tp) -> bool {
        self.topics.contains_key(&tp.topic) && self.leaders.are_at(cx, &self.session, tp)
    }

    fn ask_metadata(&mut self, cx: &mut Cx<'_>) {
        let topics: BTreeSet<TopicNo> = self.positions.keys().map(|tp| tp.topic).collect();
        let body = MetadataRequest {
            topics: Some(
                topics
                    .into_iter()
                    .map(|topic| MetadataRequestTopic {
                        name: Some(topic_name(topic).into()),
                        ..Default::default()
                    })
                    .collect(),
            ),
            allow_auto_topic_creation: self
                .session
                .version(ApiKey::Metadata)
                .is_some_and(|v| v < 4),
            ..Default::default()
        };
        self.ask_metadata_at = None;
        self.busy = self.session.request(cx, &body, Tag::Metadata);
    }

    fn seek(&mut self, cx: &mut Cx<'_>) {
        let partitions: Vec<Tp> = self.positions.keys().copied().collect();
        let tp = partitions[cx.below(partitions.len() as u64, 3) as usize];
        let (from, to) = (cx.checker.kept_from(tp), cx.checker.promised_end(tp));
        let span = u64::try_from(to - from).unwrap_or(0);
        let at = from + i64::try_from(cx.below(span + 1, 4)).unwrap_or(0);
        if let Some(position) = self.positions.get_mut(&tp) {
            position.place = Place::At(at);
        }
    }

    fn look_up(&mut self, cx: &mut Cx<'_>) {
        let partitions: Vec<Tp> = self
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
        let wanted = match cx.below(16, 6) {
            0 | 1 => Wanted::Earliest,
            2 | 3 => Wanted::Latest,
            4 | 5 if version >= 7 => Wanted::Lookup(Target::Greatest),
            6 if version >= 8 => Wanted::EarliestLocal,
            7 if version >= 9 => Wanted::Tiered(-5),
            8 if version >= 11 => Wanted::Tiered(-6),
            9 => return self.ask_epoch_end(cx, tp),
            _ => {
                let lived = u64::try_from(cx.wall_ms - crate::clock::EPOCH_MS).unwrap_or(0);
                let back = cx.below(lived + 10_000, 7);
                let at = cx.wall_ms + 2_000 - i64::try_from(back).unwrap_or(0);
                Wanted::Lookup(Target::AtLeast(at))
            }
        };
        self.ask_offsets(cx, vec![(tp, wanted)]);
    }

    /// Asks where an epoch ends that some record was read in. KIP-101, KIP-320.
    fn ask_epoch_end(&mut self, cx: &mut Cx<'_>, tp: Tp) {
        let epochs = cx.checker.leader_epochs(tp);
        if epochs.is_empty() {
            return;
        }
        let asked = epochs[cx.below(epochs.len() as u64, 9) as usize];
        // Having read that epoch, a consumer knows that the leader's is no older. So a deposed leader refuses.
        let current_leader_epoch = match cx.nodes {
            1 => -1,
            _ => self.leaders.epoch_of(cx, tp).max(asked.0),
        };
        let body = OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: vec![OffsetForLeaderTopic {
                topic: topic_name(tp.topic).into(),
                partitions: vec![OffsetForLeaderPartition {
                    partition: tp.index,
                    current_leader_epoch,
                    leader_epoch: asked.0,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.busy = self.session.request(cx, &body, Tag::EpochEnd(tp, asked));
    }

    fn ask_offsets(&mut self, cx: &mut Cx<'_>, wanted: Vec<(Tp, Wanted)>) {
        let mut topics: BTreeMap<TopicNo, Vec<ListOffsetsPartition>> = BTreeMap::new();
        let mut asked = Vec::new();
        for (tp, wanted) in wanted {
            let timestamp = match wanted {
                Wanted::Reset | Wanted::Earliest => -2,
                Wanted::Latest => -1,
                Wanted::EarliestLocal => -4,
                Wanted::Tiered(which) => which,
                Wanted::Lookup(Target::Greatest) => -3,
                Wanted::Lookup(Target::AtLeast(at)) => at,
            };
            topics
                .entry(tp.topic)
                .or_default()
                .push(ListOffsetsPartition {
                    partition_index: tp.index,
                    timestamp,
                    ..Default::default()
                });
            asked.push((tp, wanted, cx.checker.bounds_at(tp, self.session.node())));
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
        self.busy = self.session.request(cx, &body, Tag::Offsets(asked));
    }

    fn ask_fetch(&mut self, cx: &mut Cx<'_>) {
        let Some(version) = self.session.version(ApiKey::Fetch) else {
            cx.checker.violate(
                Invariant::Protocol,
                "the broker does not offer Fetch".to_owned(),
            );
            return;
        };
        let wanted: BTreeMap<Tp, (i64, i32)> = self
            .positions
            .iter()
            .filter(|(tp, position)| self.is_served(cx, **tp) && !position.done)
            .filter_map(|(tp, position)| match position.place {
                Place::At(at) => Some((*tp, (at, self.leaders.epoch_of(cx, *tp)))),
                Place::Unknown => None,
            })
            .collect();
        if wanted.is_empty() {
            self.ask_metadata_at = Some(cx.now + 200 * MILLISECOND);
            self.not_before = cx.now + 200 * MILLISECOND;
            return;
        }
        let sessions = self.settings.sessions && version >= 7;
        let incremental = sessions && self.fetch.id != 0;
        // A small answer holds the first partitions only: each gets its turn to be the first.
        self.turn = self.turn.wrapping_add(1);
        let (early, late): (Vec<_>, Vec<_>) = wanted
            .iter()
            .enumerate()
            .partition(|(nth, _)| *nth < self.turn % wanted.len());
        let mut topics: Vec<(TopicNo, Vec<FetchPartition>)> = Vec::new();
        for (_, (tp, place)) in late.into_iter().chain(early) {
            if !incremental || self.fetch.told.get(tp) != Some(place) {
                if topics.last().is_none_or(|(topic, _)| *topic != tp.topic) {
                    topics.push((tp.topic, Vec::new()));
                }
                if let Some((_, partitions)) = topics.last_mut() {
                    partitions.push(FetchPartition {
                        partition: tp.index,
                        fetch_offset: place.0,
                        current_leader_epoch: place.1,
                        partition_max_bytes: self.settings.partition_max_bytes,
                        ..Default::default()
                    });
                }
            }
        }
        let mut forgotten: BTreeMap<TopicNo, Vec<i32>> = BTreeMap::new();
        if incremental {
            // Where topics are told by their names, the next one of a name takes the place of the one before.
            let is_wanted = |tp: &Tp| {
                let same = |other: &Tp| {
                    other.index == tp.index && name_of(other.topic) == name_of(tp.topic)
                };
                wanted.contains_key(tp) || (version < 13 && wanted.keys().any(same))
            };
            for tp in self.fetch.told.keys().filter(|tp| !is_wanted(tp)) {
                forgotten.entry(tp.topic).or_default().push(tp.index);
            }
        }
        let node = self.session.node();
        let asked = wanted
            .iter()
            .map(|(tp, (at, _))| (*tp, *at, cx.checker.bounds_at(*tp, node)))
            .collect();
        self.fetch.told = wanted;
        let id = |topic: &TopicNo| self.topics.get(topic).copied().unwrap_or_default();
        let body = FetchRequest {
            replica_id: -1,
            // Progress is judged by time: who has several nodes to ask waits at none.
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
        self.busy = self
            .session
            .request_patiently(cx, &body, Tag::Fetch(asked), waits);
    }
}

fn positions(partitions: &[Tp]) -> BTreeMap<Tp, Position> {
    partitions
        .iter()
        .map(|tp| {
            let position = Position {
                place: Place::Unknown,
                start: 0,
                high_watermark: None,
                heard: false,
                done: false,
            };
            (*tp, position)
        })
        .collect()
}
