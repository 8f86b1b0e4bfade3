//! What a member does with its partitions: it goes on where the group has committed to be, reads, and commits how far it is.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_core::ids::Uuid;
use trialog_core::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_core::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_core::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_core::wire::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use trialog_core::wire::{
    ApiKey, ErrorCode, FetchRequest, ListOffsetsRequest, OffsetCommitRequest, OffsetFetchRequest,
    Str,
};

use super::{Asked, Cx, GroupConsumer, Invariant, MILLISECOND, Protocol, SECOND, Session, What};
use crate::check::{Bounds, CommitEnd, CommitNo, Poll, TopicNo, Tp};
use crate::client::{idle_pause, number_in, records, topic_name};

/// `ListOffsets`: the first offset.
const EARLIEST: i64 = -2;

/// Where the member is in one of its partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Place {
    /// It must ask how far the group is.
    #[default]
    Unknown,
    /// Nothing is committed: it must ask for the first record.
    First,
    At(i64),
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    place: Place,
    /// What it knows to be committed.
    committed: Option<i64>,
    /// It was answered for the partition since the faults ended.
    pub(super) heard: bool,
}

impl Position {
    pub(super) fn is_committed_to(&self, promised: i64) -> bool {
        matches!(self.place, Place::At(at) if at >= promised && self.committed == Some(at))
    }

    /// It will commit where it is, once more.
    pub(super) fn forget_committed(&mut self) {
        self.committed = None;
    }

    /// What is to be committed.
    fn news(&self) -> Option<i64> {
        match self.place {
            Place::At(at) if self.committed != Some(at) => Some(at),
            Place::At(_) | Place::Unknown | Place::First => None,
        }
    }
}

/// Partitions by topic, in order.
fn by_topic<T>(all: impl IntoIterator<Item = (Tp, T)>) -> BTreeMap<TopicNo, Vec<(i32, T)>> {
    let mut topics: BTreeMap<TopicNo, Vec<(i32, T)>> = BTreeMap::new();
    for (tp, own) in all {
        topics.entry(tp.topic).or_default().push((tp.index, own));
    }
    topics
}

impl GroupConsumer {
    fn id_of(&self, topic: TopicNo) -> Uuid {
        self.topics.get(&topic).map_or(Uuid::ZERO, |(id, _)| *id)
    }

    /// Which topic an answer is about.
    fn topic_of(&self, name: &str, id: Uuid) -> Option<TopicNo> {
        let mut known = self.topics.iter();
        let by_id = known.find(|(_, (own, _))| *own == id && id != Uuid::ZERO);
        by_id.map(|(topic, _)| *topic).or_else(|| number_in(name))
    }

    fn placed(&self, place: Place) -> BTreeMap<TopicNo, Vec<(i32, ())>> {
        let owned = self.owned.iter();
        by_topic(owned.filter_map(|(tp, own)| (own.place == place).then_some((*tp, ()))))
    }

    /// Must it ask how far the group is somewhere?
    pub(super) fn is_unplaced(&self) -> bool {
        self.owned.values().any(|own| own.place == Place::Unknown)
    }

    /// Keeps the partitions that the node leads to which the reader is connected; `None` if it goes elsewhere first, or nobody leads any of them.
    fn led_here<T>(&mut self, cx: &mut Cx<'_>, wanted: Vec<(Tp, T)>) -> Option<Vec<(Tp, T)>> {
        if cx.nodes == 1 {
            return Some(wanted);
        }
        if !std::mem::take(&mut self.reads_here) {
            let all = wanted.iter().map(|(tp, _)| *tp);
            if self.leaders.go_round(cx, &mut self.reader, all) {
                self.reads_here = true;
                self.next_poll = cx.now;
                return None;
            }
        }
        let (leaders, session) = (&self.leaders, &self.reader);
        let here = wanted.into_iter();
        let here: Vec<_> = here
            .filter(|(tp, _)| leaders.are_at(cx, session, *tp))
            .collect();
        if here.is_empty() {
            self.ask_metadata_at = self.ask_metadata_at.min(cx.now + 200 * MILLISECOND);
        }
        (!here.is_empty()).then_some(here)
    }

    /// When it commits next; never if it has nothing new.
    pub(super) fn next_commit_due(&self) -> u64 {
        let mut owned = self.owned.values();
        match owned.any(|own| own.news().is_some()) {
            true => self.next_commit,
            false => u64::MAX,
        }
    }

    /// Commits how far it is, or asks where to begin: whatever is due.
    pub(super) fn go_on(&mut self, cx: &mut Cx<'_>) -> bool {
        if self.next_commit_due() <= cx.now {
            return self.commit(cx);
        }
        let unknown = self.placed(Place::Unknown);
        if unknown.is_empty() || self.next_poll > cx.now {
            return false;
        }
        self.next_poll = cx.now + self.settings.poll_interval;
        self.ask_committed(cx, &unknown)
    }

    /// Reads on where it is, or asks where the first record is.
    pub(super) fn read(&mut self, cx: &mut Cx<'_>) -> bool {
        self.next_poll = cx.now + self.settings.poll_interval;
        let first = self
            .owned
            .iter()
            .filter(|(_, own)| own.place == Place::First);
        let first: Vec<(Tp, ())> = first.map(|(tp, _)| (*tp, ())).collect();
        // A partition without a leader does not keep the member from reading the others.
        let is_led = first.iter().any(|(tp, ())| self.leaders.knows(cx, *tp));
        if !first.is_empty() && !is_led {
            self.ask_metadata_at = self.ask_metadata_at.min(cx.now + 200 * MILLISECOND);
        }
        match is_led && self.next_reset <= cx.now {
            true => self.ask_earliest(cx, first),
            false => self.fetch(cx),
        }
    }

    fn ask_committed(
        &mut self,
        cx: &mut Cx<'_>,
        topics: &BTreeMap<TopicNo, Vec<(i32, ())>>,
    ) -> bool {
        let version = self.session.version(ApiKey::OffsetFetch).unwrap_or(0);
        let indexes = |own: &[(i32, ())]| own.iter().map(|(index, ())| *index).collect();
        let mut body = OffsetFetchRequest::default();
        if version >= 8 {
            let modern = *self.protocol() == Protocol::Modern;
            body.groups.push(OffsetFetchRequestGroup {
                group_id: self.group_id(),
                member_id: modern.then(|| self.member_id.clone()),
                member_epoch: if modern { self.epoch } else { -1 },
                topics: Some(
                    topics
                        .iter()
                        .map(|(topic, own)| OffsetFetchRequestTopics {
                            name: topic_name(*topic).into(),
                            topic_id: self.id_of(*topic),
                            partition_indexes: indexes(own),
                            ..Default::default()
                        })
                        .collect(),
                ),
                ..Default::default()
            });
        } else {
            body.group_id = self.group_id();
            body.topics = Some(
                topics
                    .iter()
                    .map(|(topic, own)| OffsetFetchRequestTopic {
                        name: topic_name(*topic).into(),
                        partition_indexes: indexes(own),
                        ..Default::default()
                    })
                    .collect(),
            );
        }
        self.request(cx, &body, What::Committed)
    }

    pub(super) fn committed_told(
        &mut self,
        cx: &mut Cx<'_>,
        asked: u64,
        version: i16,
        frame: Bytes,
    ) {
        let answer = Session::<Asked>::decode::<OffsetFetchRequest>(cx, version, frame);
        let Some(mut answer) = answer else { return };
        let mut told: Vec<(Option<TopicNo>, i32, i64, ErrorCode)> = Vec::new();
        let mut error = answer.error_code;
        for topic in &answer.topics {
            let number = self.topic_of(&topic.name, Uuid::ZERO);
            let own = topic.partitions.iter();
            told.extend(own.map(|p| (number, p.partition_index, p.committed_offset, p.error_code)));
        }
        if let Some(group) = answer.groups.pop() {
            error = group.error_code;
            for topic in &group.topics {
                let number = self.topic_of(&topic.name, topic.topic_id);
                let own = topic.partitions.iter();
                told.extend(
                    own.map(|p| (number, p.partition_index, p.committed_offset, p.error_code)),
                );
            }
        }
        if error != ErrorCode::NONE {
            return self.refused(cx, error);
        }
        for (topic, index, offset, error) in told {
            let Some(topic) = topic else { continue };
            if error != ErrorCode::NONE {
                return self.refused(cx, error);
            }
            self.placed_at(cx, Tp { topic, index }, offset, asked);
        }
    }

    fn placed_at(&mut self, cx: &mut Cx<'_>, tp: Tp, offset: i64, asked: u64) {
        let Some(position) = self.owned.get_mut(&tp) else {
            return;
        };
        let group = self.settings.group;
        let known = (offset >= 0).then_some(offset);
        cx.checker.committed_told(group, tp, known, asked);
        position.committed = known;
        position.place = match known {
            Some(offset) => {
                cx.checker.resumes(group, tp, offset);
                Place::At(offset)
            }
            None => Place::First,
        };
        self.next_poll = cx.now;
    }

    fn ask_earliest(&mut self, cx: &mut Cx<'_>, first: Vec<(Tp, ())>) -> bool {
        let Some(first) = self.led_here(cx, first) else {
            return false;
        };
        self.next_reset = cx.now + SECOND;
        let topics = by_topic(first);
        let mut asked = Vec::new();
        let body = ListOffsetsRequest {
            replica_id: -1,
            topics: topics
                .iter()
                .map(|(topic, own)| ListOffsetsTopic {
                    name: topic_name(*topic).into(),
                    partitions: own
                        .iter()
                        .map(|(index, ())| {
                            let tp = Tp {
                                topic: *topic,
                                index: *index,
                            };
                            asked.push((tp, cx.checker.bounds_at(tp, self.reader.node())));
                            ListOffsetsPartition {
                                partition_index: *index,
                                timestamp: EARLIEST,
                                ..Default::default()
                            }
                        })
                        .collect(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        self.request_to_read(cx, &body, What::Earliest(asked))
    }

    pub(super) fn earliest_told(
        &mut self,
        cx: &mut Cx<'_>,
        asked: &[(Tp, Bounds)],
        version: i16,
        frame: Bytes,
    ) {
        let answer = Session::<Asked>::decode::<ListOffsetsRequest>(cx, version, frame);
        let name = self.name();
        for topic in answer.map(|answer| answer.topics).unwrap_or_default() {
            let number = self.topic_of(&topic.name, Uuid::ZERO);
            for told in topic.partitions {
                let same = |tp: &Tp| Some(tp.topic) == number && tp.index == told.partition_index;
                let Some((tp, bounds)) = asked.iter().find(|(tp, _)| same(tp)) else {
                    continue;
                };
                if told.error_code != ErrorCode::NONE {
                    self.refused(cx, told.error_code);
                    continue;
                }
                cx.checker.begins(&name, *tp, told.offset, *bounds);
                let position = self.owned.get_mut(tp);
                if let Some(position) = position.filter(|own| own.place == Place::First) {
                    position.place = Place::At(told.offset);
                    cx.checker.resets(self.settings.group, *tp, told.offset);
                }
            }
        }
        self.next_poll = cx.now;
    }

    /// Commits what it has read; false if there is nothing new.
    pub(super) fn commit(&mut self, cx: &mut Cx<'_>) -> bool {
        self.next_commit = cx.now + self.settings.commit_interval;
        let group = self.settings.group;
        let news = self.owned.iter();
        let news: Vec<(Tp, i64, CommitNo)> = news
            .filter_map(|(tp, own)| Some((*tp, own.news()?)))
            .map(|(tp, offset)| (tp, offset, cx.checker.commits(group, tp, offset)))
            .collect();
        if news.is_empty() {
            return false;
        }
        let topics = by_topic(news.iter().map(|(tp, offset, _)| (*tp, *offset)));
        let body = OffsetCommitRequest {
            group_id: self.group_id(),
            generation_id_or_member_epoch: self.epoch,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance(),
            topics: topics
                .into_iter()
                .map(|(topic, own)| OffsetCommitRequestTopic {
                    name: topic_name(topic).into(),
                    topic_id: self.id_of(topic),
                    partitions: own
                        .into_iter()
                        .map(
                            |(partition_index, committed_offset)| OffsetCommitRequestPartition {
                                partition_index,
                                committed_offset,
                                committed_metadata: Some(Str::EMPTY),
                                ..Default::default()
                            },
                        )
                        .collect(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        self.request(cx, &body, What::Commit(news))
    }

    pub(super) fn commit_told(
        &mut self,
        cx: &mut Cx<'_>,
        commits: &[(Tp, i64, CommitNo)],
        version: i16,
        frame: Bytes,
    ) {
        let answer = Session::<Asked>::decode::<OffsetCommitRequest>(cx, version, frame);
        let member = self.member(cx);
        let mut failed = None;
        for topic in answer.map(|answer| answer.topics).unwrap_or_default() {
            let number = self.topic_of(&topic.name, topic.topic_id);
            for told in topic.partitions {
                let same = |tp: &Tp| Some(tp.topic) == number && tp.index == told.partition_index;
                let Some((tp, offset, no)) = commits.iter().find(|(tp, ..)| same(tp)) else {
                    continue;
                };
                match told.error_code {
                    ErrorCode::NONE => {
                        cx.checker.commit_ended(member, *tp, *no, CommitEnd::Acked);
                        if let Some(position) = self.owned.get_mut(tp) {
                            position.committed = Some(*offset);
                        }
                    }
                    error => {
                        // Where the coordinator has lost its log, nobody knows what the next one finds in it.
                        if !error.is_retriable() {
                            cx.checker
                                .commit_ended(member, *tp, *no, CommitEnd::Refused);
                        }
                        failed = Some(error);
                    }
                }
            }
        }
        match failed {
            Some(error) => self.refused(cx, error),
            None => {
                self.has_loaded = true;
                cx.checker.acknowledged();
            }
        }
    }

    fn fetch(&mut self, cx: &mut Cx<'_>) -> bool {
        let places = self.owned.iter().filter_map(|(tp, own)| match own.place {
            Place::At(at) => Some((*tp, at)),
            Place::Unknown | Place::First => None,
        });
        let places: Vec<(Tp, i64)> = places.collect();
        if places.is_empty() {
            return false;
        }
        let Some(places) = self.led_here(cx, places) else {
            return false;
        };
        let node = self.reader.node();
        let asked = places.iter();
        let asked = asked.map(|(tp, at)| (*tp, *at, cx.checker.bounds_at(*tp, node)));
        let asked = asked.collect();
        let body = FetchRequest {
            replica_id: -1,
            max_wait_ms: 0,
            min_bytes: 1,
            max_bytes: 50 << 20,
            session_epoch: -1,
            topics: by_topic(places)
                .into_iter()
                .map(|(topic, own)| FetchTopic {
                    topic: topic_name(topic).into(),
                    topic_id: self.id_of(topic),
                    partitions: own
                        .into_iter()
                        .map(|(partition, fetch_offset)| FetchPartition {
                            partition,
                            fetch_offset,
                            current_leader_epoch: self.leaders.epoch_of(
                                cx,
                                Tp {
                                    topic,
                                    index: partition,
                                },
                            ),
                            partition_max_bytes: 1 << 20,
                            ..Default::default()
                        })
                        .collect(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        self.request_to_read(cx, &body, What::Fetch(asked))
    }

    pub(super) fn fetched(
        &mut self,
        cx: &mut Cx<'_>,
        asked: &[(Tp, i64, Bounds)],
        version: i16,
        frame: Bytes,
    ) {
        let answer = Session::<Asked>::decode::<FetchRequest>(cx, version, frame);
        let Some(answer) = answer else { return };
        if answer.error_code != ErrorCode::NONE {
            return self.refused(cx, answer.error_code);
        }
        let mut brought = false;
        for topic in answer.responses {
            let number = self.topic_of(&topic.topic, topic.topic_id);
            for told in topic.partitions {
                let same = |tp: &Tp| Some(tp.topic) == number && tp.index == told.partition_index;
                let Some((tp, from, bounds)) = asked.iter().find(|(tp, ..)| same(tp)) else {
                    continue;
                };
                match told.error_code {
                    ErrorCode::NONE => {}
                    ErrorCode::OFFSET_OUT_OF_RANGE => {
                        self.out_of_range(cx, *tp, *from, *bounds);
                        continue;
                    }
                    // In the end a partition that has rotted must not slow down the reading of the others.
                    ErrorCode::KAFKA_STORAGE_ERROR if self.stopped && cx.checker.is_rotten(*tp) => {
                        continue;
                    }
                    error => {
                        self.refused(cx, error);
                        continue;
                    }
                }
                let block = told.records.as_ref().map(|records| records.to_bytes());
                let block = block.unwrap_or_default();
                match records::read(&block, *from) {
                    Ok(records) => {
                        let poll = Poll {
                            tp: *tp,
                            from: *from,
                            bounds: *bounds,
                            high_watermark: told.high_watermark,
                            records,
                        };
                        let next = records::next_offset(&block, *from);
                        brought |= next > *from;
                        self.polled(cx, &poll, next);
                    }
                    Err(why) => {
                        let message = format!("{} fetched {tp} from {from}: {why}", self.name());
                        cx.checker.violate(Invariant::Altered, message);
                    }
                }
            }
        }
        if self.stopped {
            self.leaders.reads_to_end(cx, brought);
            self.empty_polls = if brought { 0 } else { self.empty_polls + 1 };
            self.next_poll = self.next_poll.max(cx.now + idle_pause(self.empty_polls));
        }
    }

    fn polled(&mut self, cx: &mut Cx<'_>, poll: &Poll, next: i64) {
        let name = self.name();
        cx.checker.polled_up_to(&name, poll, next);
        // What it had asked for before the partition was given to somebody else, and back, is no news.
        let position = self.owned.get_mut(&poll.tp);
        let Some(position) = position.filter(|own| own.place == Place::At(poll.from)) else {
            return;
        };
        position.heard = true;
        if next > poll.from {
            position.place = Place::At(next);
            cx.checker
                .count_redeliveries(self.settings.group, poll.tp, poll.from..next);
            cx.checker.reads_on(self.settings.group, poll.tp, next);
        }
    }

    /// Records up to its place are deleted: it goes on at the first one that is left.
    fn out_of_range(&mut self, cx: &mut Cx<'_>, tp: Tp, from: i64, bounds: Bounds) {
        let kept = cx.checker.kept_from(tp);
        if (kept..=bounds.promised).contains(&from) && !cx.checker.retains(tp) {
            let (name, promised) = (self.name(), bounds.promised);
            let message = format!(
                "{name} got OFFSET_OUT_OF_RANGE for {tp} at {from}, between the retained offset {kept} and the committed offset {promised}"
            );
            cx.checker.violate_of(tp, Invariant::Lost, message);
        }
        let position = self.owned.get_mut(&tp);
        if let Some(position) = position.filter(|own| own.place == Place::At(from)) {
            position.place = Place::First;
        }
        self.next_poll = cx.now + 100 * MILLISECOND;
    }
}
