//! What controllers ask each other, and what tools ask of the quorum: Vote, BeginQuorumEpoch, EndQuorumEpoch, Fetch of the metadata log,
//! DescribeQuorum. KIP-595.
//!
//! Owns the waits: a fetch that finds nothing new, and an answer that must not leave before `quorum-state` is on disk. The rules are the quorum's.

use bytes::Bytes;

use super::connection::Answer;
use super::{Api, Asked, Rooms, Waiting, millis};
use crate::ids::RequestId;
use crate::io::Cx;
use crate::log::{ReadError, ReadId, Records};
use crate::mutant::Mutant;
use crate::quorum::Fetched;
use crate::wire::fetch_response::{FetchableTopicResponse, PartitionData};
use crate::wire::{
    BeginQuorumEpochRequest, BeginQuorumEpochResponse, DescribeQuorumRequest,
    DescribeQuorumResponse, EndQuorumEpochRequest, EndQuorumEpochResponse, ErrorCode, FetchRequest,
    FetchResponse, FetchSnapshotRequest, Message, Str, VoteRequest, VoteResponse,
    begin_quorum_epoch_response, describe_quorum_response, end_quorum_epoch_response,
};

const TOPIC: &str = "__cluster_metadata";

/// A controller or broker that copies the metadata log, and waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct QuorumFetch {
    asked: Asked,
    request: Box<FetchRequest>,
    /// The disk reads what it is told; else it waits for something new.
    reading: Option<Box<PartitionData>>,
}

impl Api {
    pub(super) fn vote(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &VoteRequest,
    ) {
        let partition = request
            .topics
            .first()
            .and_then(|topic| topic.partitions.first());
        let sender = partition.map(|partition| partition.replica_id);
        let cluster_id = request.cluster_id.as_ref();
        let response = match self.cluster_id.rejects(rooms, cx, sender, cluster_id) {
            true => VoteResponse {
                error_code: ErrorCode::INCONSISTENT_CLUSTER_ID,
                ..Default::default()
            },
            false => rooms.quorum.on_vote(cx, &mut rooms.store, request),
        };
        self.reply_saved(rooms, cx, asked, &response);
    }

    pub(super) fn begin_quorum_epoch(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &BeginQuorumEpochRequest,
    ) {
        use begin_quorum_epoch_response::TopicData;
        let partition = request
            .topics
            .first()
            .and_then(|topic| topic.partitions.first());
        let sender = partition.map(|partition| partition.leader_id);
        let cluster_id = request.cluster_id.as_ref();
        let response = match self.cluster_id.rejects(rooms, cx, sender, cluster_id) {
            true => BeginQuorumEpochResponse {
                error_code: ErrorCode::INCONSISTENT_CLUSTER_ID,
                ..Default::default()
            },
            false => {
                let told = rooms.quorum.on_begin_epoch(cx, &mut rooms.store, request);
                BeginQuorumEpochResponse {
                    topics: vec![TopicData {
                        topic_name: Str::from_static(TOPIC),
                        partitions: vec![told],
                        ..Default::default()
                    }],
                    ..Default::default()
                }
            }
        };
        self.reply_saved(rooms, cx, asked, &response);
    }

    pub(super) fn end_quorum_epoch(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &EndQuorumEpochRequest,
    ) {
        use end_quorum_epoch_response::{PartitionData, TopicData};
        let partition = request
            .topics
            .first()
            .and_then(|topic| topic.partitions.first());
        let sender = partition.map(|partition| partition.leader_id);
        let cluster_id = request.cluster_id.as_ref();
        let error_code = match self.cluster_id.rejects(rooms, cx, sender, cluster_id) {
            true => ErrorCode::INCONSISTENT_CLUSTER_ID,
            false => rooms.quorum.on_end_epoch(cx, request),
        };
        let told = PartitionData {
            error_code,
            leader_id: rooms.quorum.leader().map_or(-1, |leader| leader.0),
            leader_epoch: rooms.quorum.epoch().0,
            ..Default::default()
        };
        let response = EndQuorumEpochResponse {
            topics: vec![TopicData {
                topic_name: Str::from_static(TOPIC),
                partitions: vec![told],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.reply_saved(rooms, cx, asked, &response);
    }

    /// What an answer says of an epoch must be on disk before it leaves.
    fn reply_saved<M: Message>(&mut self, rooms: &Rooms, cx: &mut Cx, asked: Asked, response: &M) {
        let answer = self.encode(cx, asked, asked.version, response);
        if rooms.quorum.is_saving() && !cx.mutants.has(Mutant::VoteBeforeSaved) {
            self.unsaved.push((asked.id, answer));
        } else {
            self.connections.finish(asked.id, answer, cx.out);
        }
    }

    pub(super) fn describe_quorum(
        &mut self,
        rooms: &Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &DescribeQuorumRequest,
    ) {
        use describe_quorum_response::{PartitionData, TopicData};
        let (mut known, nodes) = rooms.quorum.describe(cx.now.wall.0);
        if asked.version < 2 {
            let all = known.current_voters.iter_mut().chain(&mut known.observers);
            all.for_each(|replica| replica.replica_directory_id = Default::default());
        }
        let topics = request.topics.iter().map(|topic| TopicData {
            topic_name: topic.topic_name.clone(),
            partitions: topic
                .partitions
                .iter()
                .map(|partition| match partition.partition_index {
                    0 if topic.topic_name.as_str() == TOPIC => known.clone(),
                    partition_index => PartitionData {
                        partition_index,
                        error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                        ..Default::default()
                    },
                })
                .collect(),
            ..Default::default()
        });
        let response = DescribeQuorumResponse {
            topics: topics.collect(),
            nodes: if asked.version < 2 { Vec::new() } else { nodes },
            ..Default::default()
        };
        self.reply(cx, asked, &response);
    }

    pub(super) fn begin_quorum_fetch(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: FetchRequest,
    ) {
        // Version 15 moved the replica id; the unused field is -1.
        let sender = Some(request.replica_id.max(request.replica_state.replica_id));
        let cluster_id = request.cluster_id.as_ref();
        if self.cluster_id.rejects(rooms, cx, sender, cluster_id) {
            let response = FetchResponse {
                error_code: ErrorCode::INCONSISTENT_CLUSTER_ID,
                ..Default::default()
            };
            return self.reply(cx, asked, &response);
        }
        let waits = request.max_wait_ms > 0;
        let wait = QuorumFetch {
            asked,
            request: Box::new(request),
            reading: None,
        };
        self.go_on_with_quorum_fetch(rooms, cx, wait, waits);
    }

    fn go_on_with_quorum_fetch(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        mut wait: QuorumFetch,
        waits: bool,
    ) {
        let id = wait.asked.id;
        match rooms.quorum.on_fetch(cx, &mut rooms.store, &wait.request) {
            Fetched::Nothing(_) if waits => {
                if self.quorum_fetches.insert(id) {
                    let due = cx.now.mono + millis(wait.request.max_wait_ms);
                    self.timers.insert((due, id));
                }
                self.requests.insert(id, Waiting::Quorum(wait));
            }
            Fetched::Told(told) | Fetched::Nothing(told) => {
                self.answer_quorum_fetch(cx, &wait, *told);
            }
            Fetched::Reading(read, told) => {
                wait.reading = Some(told);
                self.reads.insert(read, (id, 0));
                self.requests.insert(id, Waiting::Quorum(wait));
            }
        }
    }

    fn answer_quorum_fetch(&mut self, cx: &mut Cx, wait: &QuorumFetch, told: PartitionData) {
        self.quorum_fetches.remove(&wait.asked.id);
        let topic = wait.request.topics.first();
        let response = FetchResponse {
            responses: vec![FetchableTopicResponse {
                topic: topic.map(|topic| topic.topic.clone()).unwrap_or_default(),
                topic_id: topic.map(|topic| topic.topic_id).unwrap_or_default(),
                partitions: vec![told],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.reply(cx, wait.asked, &response);
    }

    /// The disk has read what a replica of the metadata log asked for.
    pub(super) fn on_quorum_read(
        &mut self,
        cx: &mut Cx,
        wait: QuorumFetch,
        outcome: Result<Records, ReadError>,
    ) {
        let mut told = wait.reading.clone().map(|told| *told).unwrap_or_default();
        match outcome {
            Ok(records) => told.records = Some(records.parts),
            Err(error) => told.error_code = ErrorCode(error.code()),
        }
        self.answer_quorum_fetch(cx, &wait, told);
    }

    pub(super) fn begin_fetch_snapshot(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: FetchSnapshotRequest,
    ) {
        let sender = Some(request.replica_id);
        let cluster_id = request.cluster_id.as_ref();
        let read = match self.cluster_id.rejects(rooms, cx, sender, cluster_id) {
            true => Err(ErrorCode::INCONSISTENT_CLUSTER_ID),
            false => rooms
                .quorum
                .on_fetch_snapshot(cx, &mut rooms.store, &request),
        };
        match read {
            Ok(read) => {
                self.reads.insert(read, (asked.id, 0));
                let wait = Waiting::Snapshot((asked, Box::new(request)));
                self.requests.insert(asked.id, wait);
            }
            Err(code) => {
                let response = rooms.quorum.snapshot_piece(&request, Err(code));
                self.reply(cx, asked, &response);
            }
        }
    }

    /// A small file was read.
    pub fn on_file_read(
        &mut self,
        rooms: &Rooms,
        cx: &mut Cx,
        read: ReadId,
        content: Result<Option<Bytes>, String>,
    ) {
        let Some((id, _)) = self.reads.remove(&read) else {
            return;
        };
        if let Some(Waiting::Snapshot((asked, request))) = self.requests.remove(&id) {
            // A snapshot may have been retired meanwhile: there is a newer one.
            let content = content.ok().flatten().ok_or(ErrorCode::SNAPSHOT_NOT_FOUND);
            let response = rooms.quorum.snapshot_piece(&request, content);
            self.reply(cx, asked, &response);
        }
    }

    /// A fetch of the metadata log has waited long enough.
    pub(super) fn expire_quorum_fetch(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        wait: QuorumFetch,
    ) {
        if wait.reading.is_some() {
            self.requests.insert(wait.asked.id, Waiting::Quorum(wait));
            return;
        }
        self.go_on_with_quorum_fetch(rooms, cx, wait, false);
    }

    /// Lets go what waited for the quorum: answers whose epoch is on disk, fetches that find something new, requests to a former controller.
    pub fn on_quorum(&mut self, rooms: &mut Rooms, cx: &mut Cx) {
        self.follow_controller(rooms, cx);
        if !rooms.quorum.is_saving() {
            for (id, answer) in std::mem::take(&mut self.unsaved) {
                self.connections.finish(id, answer, cx.out);
            }
        }
        let news = rooms.quorum.news();
        if self.quorum_news == Some(news) {
            return;
        }
        self.quorum_news = Some(news);
        let waiting: Vec<RequestId> = self.quorum_fetches.iter().copied().collect();
        for id in waiting {
            match self.requests.remove(&id) {
                Some(Waiting::Quorum(wait)) if wait.reading.is_none() => {
                    self.go_on_with_quorum_fetch(rooms, cx, wait, true);
                }
                Some(other) => {
                    self.requests.insert(id, other);
                }
                None => {
                    self.quorum_fetches.remove(&id);
                }
            }
        }
    }

    /// This node decides no more on metadata. Whoever waits for one of its decisions is not told what became of it, and asks again.
    pub fn on_resigned(&mut self, cx: &mut Cx) {
        self.producer_ids = Default::default();
        self.creator = None;
        self.commits.clear();
        let waits = |waiting: &Waiting| {
            matches!(
                waiting,
                Waiting::Commit { .. } | Waiting::Creation { .. } | Waiting::Registration(_)
            )
        };
        let given_up = self.requests.iter().filter(|(_, waiting)| waits(waiting));
        let given_up: Vec<RequestId> = given_up.map(|(id, _)| *id).collect();
        for id in given_up {
            self.requests.remove(&id);
            let why = crate::io::CloseWhy::NewController;
            self.connections.finish(id, Answer::Close(why), cx.out);
        }
    }
}
