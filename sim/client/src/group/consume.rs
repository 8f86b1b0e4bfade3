//! A member's work on its partitions: it resumes at the group's committed offsets, fetches, and commits.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_sim_base::ids::{Bounds, TopicNo, TopicPartition};
use trialog_sim_base::names::{topic_name, topic_number};
use trialog_sim_base::records;
use trialog_sim_check::{CommitEnd, CommitNo};
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::observation::Poll;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_wire::wire::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use trialog_wire::wire::{
    ApiKey, ErrorCode, FetchRequest, ListOffsetsRequest, OffsetCommitRequest, OffsetFetchRequest,
    Str,
};

use super::{
    Cx, GroupConsumer, Invariant, MILLISECOND, Protocol, RequestKind, SECOND, SentRequest, Session,
};
use crate::Client;
use crate::idle_pause;

/// `ListOffsets`: the first offset.
const EARLIEST: i64 = -2;

/// The member's fetch offset in one of its partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum FetchOffset {
    /// The group's committed offset must be fetched.
    #[default]
    Unknown,
    /// No usable offset is committed: it must be reset to the earliest one.
    Earliest,
    At(i64),
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    offset: FetchOffset,
    /// The last offset that it knows to be committed.
    committed: Option<i64>,
    /// Whether a fetch of the partition has succeeded since the faults ended.
    pub(super) has_response: bool,
}

impl Position {
    pub(super) fn is_committed_to(&self, end: i64) -> bool {
        matches!(self.offset, FetchOffset::At(at) if at >= end && self.committed == Some(at))
    }

    pub(super) fn describe(&self, tp: TopicPartition) -> String {
        match (self.offset, self.committed) {
            (FetchOffset::Unknown, _) => format!("needs the committed offset of {tp}"),
            (FetchOffset::Earliest, _) => format!("needs the earliest offset of {tp}"),
            (FetchOffset::At(at), None) => format!("has read {tp} up to {at} without a commit"),
            (FetchOffset::At(at), Some(committed)) if committed == at => {
                format!("has committed {tp} at {at}")
            }
            (FetchOffset::At(at), Some(committed)) => {
                format!("has read {tp} up to {at} but committed {committed}")
            }
        }
    }

    /// Makes the next commit include this position again.
    pub(super) fn forget_committed(&mut self) {
        self.committed = None;
    }

    /// The offset to commit, if it differs from the committed one.
    fn uncommitted(&self) -> Option<i64> {
        match self.offset {
            FetchOffset::At(at) if self.committed != Some(at) => Some(at),
            FetchOffset::At(_) | FetchOffset::Unknown | FetchOffset::Earliest => None,
        }
    }
}

/// Partitions by topic, in order.
fn by_topic<T>(
    all: impl IntoIterator<Item = (TopicPartition, T)>,
) -> BTreeMap<TopicNo, Vec<(i32, T)>> {
    let mut topics: BTreeMap<TopicNo, Vec<(i32, T)>> = BTreeMap::new();
    for (tp, value) in all {
        topics.entry(tp.topic).or_default().push((tp.index, value));
    }
    topics
}

impl GroupConsumer {
    fn id_of(&self, topic: TopicNo) -> Uuid {
        self.topics.get(&topic).map_or(Uuid::ZERO, |(id, _)| *id)
    }

    /// The topic that a response identifies by id or by name.
    fn topic_of(&self, name: &str, id: Uuid) -> Option<TopicNo> {
        let mut known = self.topics.iter();
        let by_id = known.find(|(_, (known_id, _))| *known_id == id && id != Uuid::ZERO);
        by_id
            .map(|(topic, _)| *topic)
            .or_else(|| topic_number(name))
    }

    fn partitions_at(&self, offset: FetchOffset) -> BTreeMap<TopicNo, Vec<(i32, ())>> {
        let owned = self.owned.iter();
        by_topic(
            owned.filter_map(|(tp, position)| (position.offset == offset).then_some((*tp, ()))),
        )
    }

    /// Whether any owned partition still needs the group's committed offset.
    pub(super) fn needs_committed_offsets(&self) -> bool {
        self.owned
            .values()
            .any(|position| position.offset == FetchOffset::Unknown)
    }

    /// Keeps the partitions that the reader's node leads. `None` if the reader first moves to another node, or if this one leads none of them.
    fn led_here<T>(
        &mut self,
        cx: &mut Cx<'_>,
        partitions: Vec<(TopicPartition, T)>,
    ) -> Option<Vec<(TopicPartition, T)>> {
        if cx.nodes == 1 {
            return Some(partitions);
        }
        if !std::mem::take(&mut self.has_moved_reader) {
            let all = partitions.iter().map(|(tp, _)| *tp);
            if self.leaders.rotate(cx, &mut self.reader, all) {
                self.has_moved_reader = true;
                self.next_poll = cx.now;
                return None;
            }
        }
        let (leaders, session) = (&self.leaders, &self.reader);
        let here = partitions.into_iter();
        let here: Vec<_> = here
            .filter(|(tp, _)| leaders.is_at(cx, session, *tp))
            .collect();
        if here.is_empty() {
            self.next_metadata_at = self.next_metadata_at.min(cx.now + 200 * MILLISECOND);
        }
        (!here.is_empty()).then_some(here)
    }

    /// The time of the next commit; never if there is nothing to commit.
    pub(super) fn next_commit_due(&self) -> u64 {
        let mut owned = self.owned.values();
        match owned.any(|position| position.uncommitted().is_some()) {
            true => self.next_commit,
            false => u64::MAX,
        }
    }

    /// Sends OffsetCommit or OffsetFetch, if one is due.
    pub(super) fn commit_or_fetch_offsets(&mut self, cx: &mut Cx<'_>) -> bool {
        if self.next_commit_due() <= cx.now {
            return self.commit(cx);
        }
        let unknown = self.partitions_at(FetchOffset::Unknown);
        if unknown.is_empty() || self.next_poll > cx.now {
            return false;
        }
        self.next_poll = cx.now + self.settings.poll_interval;
        self.request_committed(cx, &unknown)
    }

    /// Fetches from the current positions, or looks up the earliest offsets.
    pub(super) fn read(&mut self, cx: &mut Cx<'_>) -> bool {
        self.next_poll = cx.now + self.settings.poll_interval;
        let first = self
            .owned
            .iter()
            .filter(|(_, position)| position.offset == FetchOffset::Earliest);
        let mut first: Vec<(TopicPartition, ())> = first.map(|(tp, _)| (*tp, ())).collect();
        // Resets and fetches share one rotation among the nodes, so every reset could go to a corrupt partition that never recovers.
        if self.stopped
            && first
                .iter()
                .any(|(tp, ())| !cx.checker.may_be_unavailable(*tp))
        {
            first.retain(|(tp, ())| !cx.checker.may_be_unavailable(*tp));
        }
        // A partition without a leader does not keep the member from reading the others.
        let is_led = first.iter().any(|(tp, ())| self.leaders.knows(cx, *tp));
        if !first.is_empty() && !is_led {
            self.next_metadata_at = self.next_metadata_at.min(cx.now + 200 * MILLISECOND);
        }
        match is_led && self.next_reset <= cx.now {
            true => self.request_earliest(cx, first),
            false => self.fetch(cx),
        }
    }

    fn request_committed(
        &mut self,
        cx: &mut Cx<'_>,
        topics: &BTreeMap<TopicNo, Vec<(i32, ())>>,
    ) -> bool {
        let version = self.session.version(ApiKey::OffsetFetch).unwrap_or(0);
        let indexes =
            |partitions: &[(i32, ())]| partitions.iter().map(|(index, ())| *index).collect();
        let mut body = OffsetFetchRequest::default();
        if version >= 8 {
            let is_consumer_protocol = *self.protocol() == Protocol::Consumer;
            body.groups.push(OffsetFetchRequestGroup {
                group_id: self.group_id(),
                member_id: is_consumer_protocol.then(|| self.member_id.clone()),
                member_epoch: if is_consumer_protocol { self.epoch } else { -1 },
                topics: Some(
                    topics
                        .iter()
                        .map(|(topic, partitions)| OffsetFetchRequestTopics {
                            name: topic_name(*topic).into(),
                            topic_id: self.id_of(*topic),
                            partition_indexes: indexes(partitions),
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
                    .map(|(topic, partitions)| OffsetFetchRequestTopic {
                        name: topic_name(*topic).into(),
                        partition_indexes: indexes(partitions),
                        ..Default::default()
                    })
                    .collect(),
            );
        }
        self.request(cx, &body, RequestKind::Committed)
    }

    pub(super) fn on_committed(
        &mut self,
        cx: &mut Cx<'_>,
        sent_at: u64,
        version: i16,
        frame: Bytes,
    ) {
        let response = Session::<SentRequest>::decode::<OffsetFetchRequest>(cx, version, frame);
        let Some(mut response) = response else { return };
        let mut results: Vec<(Option<TopicNo>, i32, i64, ErrorCode)> = Vec::new();
        let mut error = response.error_code;
        for topic in &response.topics {
            let number = self.topic_of(&topic.name, Uuid::ZERO);
            let partitions = topic.partitions.iter();
            results.extend(
                partitions.map(|p| (number, p.partition_index, p.committed_offset, p.error_code)),
            );
        }
        if let Some(group) = response.groups.pop() {
            error = group.error_code;
            for topic in &group.topics {
                let number = self.topic_of(&topic.name, topic.topic_id);
                let partitions = topic.partitions.iter();
                results.extend(
                    partitions
                        .map(|p| (number, p.partition_index, p.committed_offset, p.error_code)),
                );
            }
        }
        if error != ErrorCode::NONE {
            return self.on_error(cx, error);
        }
        for (topic, index, offset, error) in results {
            let Some(topic) = topic else { continue };
            if error != ErrorCode::NONE {
                return self.on_error(cx, error);
            }
            self.resume_at(cx, TopicPartition { topic, index }, offset, sent_at);
        }
    }

    fn resume_at(&mut self, cx: &mut Cx<'_>, tp: TopicPartition, offset: i64, sent_at: u64) {
        let Some(position) = self.owned.get_mut(&tp) else {
            return;
        };
        let group = self.settings.group;
        let known = (offset >= 0).then_some(offset);
        // A deposed coordinator responds from its old state. So does Kafka's `GroupCoordinatorService.fetchOffsets`, which appends nothing.
        if cx.checker.coordinates(group, self.session.node()) {
            cx.checker
                .committed_offset_fetched(group, tp, known, sent_at);
        } else {
            cx.checker.exempt(Exemption::DeposedLeader);
        }
        position.committed = known;
        position.offset = match known {
            Some(offset) => {
                cx.checker.resumes(group, tp, offset);
                FetchOffset::At(offset)
            }
            None => FetchOffset::Earliest,
        };
        self.next_poll = cx.now;
    }

    fn request_earliest(&mut self, cx: &mut Cx<'_>, first: Vec<(TopicPartition, ())>) -> bool {
        let Some(first) = self.led_here(cx, first) else {
            return false;
        };
        self.next_reset = cx.now + SECOND;
        let topics = by_topic(first);
        let mut requested = Vec::new();
        let body = ListOffsetsRequest {
            replica_id: -1,
            topics: topics
                .iter()
                .map(|(topic, partitions)| ListOffsetsTopic {
                    name: topic_name(*topic).into(),
                    partitions: partitions
                        .iter()
                        .map(|(index, ())| {
                            let tp = TopicPartition {
                                topic: *topic,
                                index: *index,
                            };
                            requested.push((tp, cx.checker.bounds_at(tp, self.reader.node())));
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
        self.request_to_read(cx, &body, RequestKind::Earliest(requested))
    }

    pub(super) fn on_earliest(
        &mut self,
        cx: &mut Cx<'_>,
        requested: &[(TopicPartition, Bounds)],
        version: i16,
        frame: Bytes,
    ) {
        let response = Session::<SentRequest>::decode::<ListOffsetsRequest>(cx, version, frame);
        let name = self.name();
        for topic in response.map(|response| response.topics).unwrap_or_default() {
            let number = self.topic_of(&topic.name, Uuid::ZERO);
            for result in topic.partitions {
                let same = |tp: &TopicPartition| {
                    Some(tp.topic) == number && tp.index == result.partition_index
                };
                let Some((tp, bounds)) = requested.iter().find(|(tp, _)| same(tp)) else {
                    continue;
                };
                if result.error_code != ErrorCode::NONE {
                    self.on_error(cx, result.error_code);
                    continue;
                }
                cx.checker
                    .check_log_start(&name, *tp, result.offset, *bounds);
                let position = self.owned.get_mut(tp);
                if let Some(position) =
                    position.filter(|position| position.offset == FetchOffset::Earliest)
                {
                    position.offset = FetchOffset::At(result.offset);
                    cx.checker.resets(self.settings.group, *tp, result.offset);
                }
            }
        }
        self.next_poll = cx.now;
    }

    /// Commits what it has read; false if there is nothing new.
    pub(super) fn commit(&mut self, cx: &mut Cx<'_>) -> bool {
        self.next_commit = cx.now + self.settings.commit_interval;
        let group = self.settings.group;
        let owned = self.owned.iter();
        let commits: Vec<(TopicPartition, i64, CommitNo)> = owned
            .filter_map(|(tp, position)| Some((*tp, position.uncommitted()?)))
            .map(|(tp, offset)| (tp, offset, cx.checker.commits(group, tp, offset)))
            .collect();
        if commits.is_empty() {
            return false;
        }
        let topics = by_topic(commits.iter().map(|(tp, offset, _)| (*tp, *offset)));
        let body = OffsetCommitRequest {
            group_id: self.group_id(),
            generation_id_or_member_epoch: self.epoch,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance(),
            topics: topics
                .into_iter()
                .map(|(topic, offsets)| OffsetCommitRequestTopic {
                    name: topic_name(topic).into(),
                    topic_id: self.id_of(topic),
                    partitions: offsets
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
        self.request(cx, &body, RequestKind::Commit(commits))
    }

    pub(super) fn on_commit(
        &mut self,
        cx: &mut Cx<'_>,
        commits: &[(TopicPartition, i64, CommitNo)],
        version: i16,
        frame: Bytes,
    ) {
        let response = Session::<SentRequest>::decode::<OffsetCommitRequest>(cx, version, frame);
        let member = self.member(cx);
        let mut failed = None;
        for topic in response.map(|response| response.topics).unwrap_or_default() {
            let number = self.topic_of(&topic.name, topic.topic_id);
            for result in topic.partitions {
                let same = |tp: &TopicPartition| {
                    Some(tp.topic) == number && tp.index == result.partition_index
                };
                let Some((tp, offset, no)) = commits.iter().find(|(tp, ..)| same(tp)) else {
                    continue;
                };
                match result.error_code {
                    ErrorCode::NONE => {
                        cx.checker.commit_ended(member, *tp, *no, CommitEnd::Acked);
                        if let Some(position) = self.owned.get_mut(tp) {
                            position.committed = Some(*offset);
                        }
                    }
                    error => {
                        // After a retriable error the outcome is unknown: the next coordinator may find the commit in the log.
                        if !error.is_retriable() {
                            cx.checker
                                .commit_ended(member, *tp, *no, CommitEnd::Rejected);
                        }
                        failed = Some(error);
                    }
                }
            }
        }
        match failed {
            Some(error) => self.on_error(cx, error),
            None => {
                self.has_loaded = true;
                cx.checker.acknowledged();
            }
        }
    }

    fn fetch(&mut self, cx: &mut Cx<'_>) -> bool {
        let offsets = self
            .owned
            .iter()
            .filter_map(|(tp, position)| match position.offset {
                FetchOffset::At(at) => Some((*tp, at)),
                FetchOffset::Unknown | FetchOffset::Earliest => None,
            });
        let offsets: Vec<(TopicPartition, i64)> = offsets.collect();
        if offsets.is_empty() {
            return false;
        }
        let Some(offsets) = self.led_here(cx, offsets) else {
            return false;
        };
        let node = self.reader.node();
        let requested = offsets.iter();
        let requested = requested.map(|(tp, at)| (*tp, *at, cx.checker.bounds_at(*tp, node)));
        let requested = requested.collect();
        let body = FetchRequest {
            replica_id: -1,
            max_wait_ms: 0,
            min_bytes: 1,
            max_bytes: 50 << 20,
            session_epoch: -1,
            topics: by_topic(offsets)
                .into_iter()
                .map(|(topic, partitions)| FetchTopic {
                    topic: topic_name(topic).into(),
                    topic_id: self.id_of(topic),
                    partitions: partitions
                        .into_iter()
                        .map(|(partition, fetch_offset)| FetchPartition {
                            partition,
                            fetch_offset,
                            current_leader_epoch: self.leaders.epoch_of(
                                cx,
                                TopicPartition {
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
        self.request_to_read(cx, &body, RequestKind::Fetch(requested))
    }

    pub(super) fn on_fetch(
        &mut self,
        cx: &mut Cx<'_>,
        requested: &[(TopicPartition, i64, Bounds)],
        version: i16,
        frame: Bytes,
    ) {
        let response = Session::<SentRequest>::decode::<FetchRequest>(cx, version, frame);
        let Some(response) = response else { return };
        if response.error_code != ErrorCode::NONE {
            return self.on_error(cx, response.error_code);
        }
        let mut has_records = false;
        for topic in response.responses {
            let number = self.topic_of(&topic.topic, topic.topic_id);
            for result in topic.partitions {
                let same = |tp: &TopicPartition| {
                    Some(tp.topic) == number && tp.index == result.partition_index
                };
                let Some((tp, from, bounds)) = requested.iter().find(|(tp, ..)| same(tp)) else {
                    continue;
                };
                match result.error_code {
                    ErrorCode::NONE => {}
                    ErrorCode::OFFSET_OUT_OF_RANGE => {
                        self.out_of_range(cx, *tp, *from, *bounds);
                        continue;
                    }
                    // After the faults, a corrupt partition must not slow down the reading of the others.
                    ErrorCode::KAFKA_STORAGE_ERROR
                        if self.stopped && cx.checker.may_be_unavailable(*tp) =>
                    {
                        continue;
                    }
                    error => {
                        self.on_error(cx, error);
                        continue;
                    }
                }
                let block = result.records.as_ref().map(|records| records.to_bytes());
                let block = block.unwrap_or_default();
                match records::read(&block, *from) {
                    Ok(records) => {
                        let poll = Poll {
                            tp: *tp,
                            from: *from,
                            bounds: *bounds,
                            high_watermark: result.high_watermark,
                            records,
                        };
                        let next = records::next_offset(&block, *from);
                        has_records |= next > *from;
                        self.polled(cx, &poll, next);
                    }
                    Err(why) => {
                        let message = format!("{} fetched {tp} from {from}: {why}", self.name());
                        cx.violate(Invariant::Altered, message);
                    }
                }
            }
        }
        if self.stopped {
            self.leaders.on_final_fetch(cx, has_records);
            self.empty_polls = if has_records { 0 } else { self.empty_polls + 1 };
            self.next_poll = self.next_poll.max(cx.now + idle_pause(self.empty_polls));
        }
    }

    fn polled(&mut self, cx: &mut Cx<'_>, poll: &Poll, next: i64) {
        let name = self.name();
        cx.checker.polled_up_to(&name, poll, next);
        // Ignore the response to a fetch from before the partition was revoked and assigned again.
        let position = self.owned.get_mut(&poll.tp);
        let Some(position) =
            position.filter(|position| position.offset == FetchOffset::At(poll.from))
        else {
            return;
        };
        position.has_response = true;
        if next > poll.from {
            position.offset = FetchOffset::At(next);
            cx.checker
                .count_redeliveries(self.settings.group, poll.tp, poll.from..next);
            cx.checker.read_up_to(self.settings.group, poll.tp, next);
        }
    }

    /// The records at its position are deleted: it resets to the earliest offset.
    fn out_of_range(&mut self, cx: &mut Cx<'_>, tp: TopicPartition, from: i64, bounds: Bounds) {
        let kept = cx.checker.partitions.kept_from(tp);
        let bounds = cx.checker.partitions.revise(tp, bounds);
        if (kept..=bounds.committed).contains(&from) && !cx.checker.topics.has_retention(tp) {
            let (name, committed) = (self.name(), bounds.committed);
            let message = format!(
                "{name} got OFFSET_OUT_OF_RANGE for {tp} at {from}, between the retained offset {kept} and the committed offset {committed}"
            );
            cx.checker.violate_of(tp, Invariant::Lost, message);
        }
        let position = self.owned.get_mut(&tp);
        if let Some(position) = position.filter(|position| position.offset == FetchOffset::At(from))
        {
            position.offset = FetchOffset::Earliest;
        }
        self.next_poll = cx.now + 100 * MILLISECOND;
    }
}
