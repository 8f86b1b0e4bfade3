//! Scenario tests of offsets. Results are strings such as `orders-0 at 5`: the partition, then its offset or error code.

mod commits;
mod expiry;
mod members;
mod transactions;

use std::time::Duration;

use trialog_wire::join_group_request::JoinGroupRequestProtocol;
use trialog_wire::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use trialog_wire::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use trialog_wire::{
    ConsumerGroupHeartbeatRequest, ConsumerProtocolSubscription, ErrorCode, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, Message, OffsetCommitRequest, Str, SyncGroupRequest,
    Writer,
};

use crate::testing::Bench;
use crate::{Request, Response};

/// The request version for tests in which the version does not matter.
pub(crate) const VERSION: i16 = 9;

/// A coordinator with some topics.
pub(crate) fn bench(properties: &[(&str, &str)]) -> Bench {
    Bench::new(properties, &[("orders", 3), ("bills", 1)])
}

/// A commit of these topics, partitions and offsets by a client that is not a group member.
pub(crate) fn commit_of(
    group: &'static str,
    offsets: &[(&'static str, i32, i64)],
) -> OffsetCommitRequest {
    let mut request = OffsetCommitRequest {
        group_id: group.into(),
        ..Default::default()
    };
    for (name, partition_index, committed_offset) in offsets {
        let partition = OffsetCommitRequestPartition {
            partition_index: *partition_index,
            committed_offset: *committed_offset,
            ..Default::default()
        };
        match request.topics.last_mut() {
            Some(last) if last.name == *name => last.partitions.push(partition),
            Some(_) | None => request.topics.push(OffsetCommitRequestTopic {
                name: (*name).into(),
                partitions: vec![partition],
                ..Default::default()
            }),
        }
    }
    request
}

/// A member of a group.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) id: Str,
    /// The generation id, or the member epoch in a consumer group.
    pub(crate) generation: i32,
}

impl Member {
    pub(crate) fn commits(
        &self,
        group: &'static str,
        offsets: &[(&'static str, i32, i64)],
    ) -> OffsetCommitRequest {
        OffsetCommitRequest {
            member_id: self.id.clone(),
            generation_id_or_member_epoch: self.generation,
            ..commit_of(group, offsets)
        }
    }
}

/// Properties that allow session timeouts of several weeks.
pub(crate) const LONG_SESSIONS: [(&str, &str); 3] = [
    ("group.max.session.timeout.ms", "2000000000"),
    ("group.consumer.max.session.timeout.ms", "2000000000"),
    ("group.consumer.session.timeout.ms", "2000000000"),
];

/// Sends a JoinGroup with the protocol `range`, and waits for the initial rebalance delay. Returns the response, if one was sent.
fn try_join(
    bench: &mut Bench,
    group: &'static str,
    protocol_type: &'static str,
    topic: &'static str,
    session: Duration,
) -> Option<JoinGroupResponse> {
    let subscription = ConsumerProtocolSubscription {
        topics: vec![topic.into()],
        ..Default::default()
    };
    let mut metadata = Writer::new();
    metadata.int16(0);
    subscription.encode(&mut metadata, 0).expect("valid");
    let protocol = JoinGroupRequestProtocol {
        name: "range".into(),
        metadata: metadata.into_bytes(),
        ..Default::default()
    };
    let request = Request::JoinGroup(JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: i32::try_from(session.as_millis()).expect("short"),
        rebalance_timeout_ms: i32::MAX,
        protocol_type: protocol_type.into(),
        protocols: vec![protocol],
        ..Default::default()
    });
    // Members get their id at once in version 3.
    let (waiter, mut replies) = bench.send("client", 3, request);
    replies.extend(bench.pass(Duration::from_secs(3)));
    let reply = replies.into_iter().find(|(to, _)| *to == waiter);
    reply.map(|(_, response)| match response {
        Response::JoinGroup(response) => response,
        other => panic!("{other:?}"),
    })
}

/// The first member of a classic group joins and syncs.
pub(crate) fn join(
    bench: &mut Bench,
    group: &'static str,
    protocol_type: &'static str,
    topic: &'static str,
    session: Duration,
) -> Member {
    let joined = try_join(bench, group, protocol_type, topic, session).expect("alone");
    let request = Request::SyncGroup(SyncGroupRequest {
        group_id: group.into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        ..Default::default()
    });
    let Response::SyncGroup(synced) = bench.call("client", 2, request) else {
        panic!("a response of another type");
    };
    assert_eq!(synced.error_code, ErrorCode::NONE);
    Member {
        id: joined.member_id,
        generation: joined.generation_id,
    }
}

/// A member leaves a classic group.
pub(crate) fn leave(bench: &mut Bench, group: &'static str, member: &Member) {
    let request = Request::LeaveGroup(LeaveGroupRequest {
        group_id: group.into(),
        member_id: member.id.clone(),
        ..Default::default()
    });
    let Response::LeaveGroup(left) = bench.call("client", 1, request) else {
        panic!("a response of another type");
    };
    assert_eq!(left.error_code, ErrorCode::NONE);
}

/// Sends a ConsumerGroupHeartbeat. Epoch 0 joins, and -1 leaves.
pub(crate) fn beat(
    bench: &mut Bench,
    group: &'static str,
    id: &'static str,
    epoch: i32,
    topic: &'static str,
) -> Member {
    bench.image.features.insert("group.version".into(), 1);
    let request = Request::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: id.into(),
        member_epoch: epoch,
        rebalance_timeout_ms: if epoch == 0 { 60_000 } else { -1 },
        subscribed_topic_names: (epoch == 0).then(|| vec![topic.into()]),
        topic_partitions: (epoch == 0).then(Vec::new),
        ..Default::default()
    });
    let Response::ConsumerGroupHeartbeat(response) = bench.call("client", 1, request) else {
        panic!("a response of another type");
    };
    assert_eq!(response.error_code, ErrorCode::NONE, "{response:?}");
    Member {
        id: id.into(),
        generation: response.member_epoch,
    }
}

/// Sends a commit, and returns the result of each partition: `orders-0 NONE`.
fn commit_results(bench: &mut Bench, version: i16, request: OffsetCommitRequest) -> Vec<String> {
    let request = Request::OffsetCommit(request);
    let Response::OffsetCommit(response) = bench.call("client", version, request) else {
        panic!("a response of another type");
    };
    let mut results = Vec::new();
    for topic in response.topics {
        for partition in topic.partitions {
            let (index, error) = (partition.partition_index, partition.error_code);
            results.push(format!("{}-{index} {error}", topic.name));
        }
    }
    results
}

/// Commits offsets, and asserts that all are accepted.
pub(crate) fn commit(bench: &mut Bench, group: &'static str, offsets: &[(&'static str, i32, i64)]) {
    let results = commit_results(bench, VERSION, commit_of(group, offsets));
    assert_eq!(results.len(), offsets.len());
    assert!(
        results.iter().all(|result| result.ends_with(" NONE")),
        "{results:?}"
    );
}

/// A fetch of these topics and partitions, or of all.
fn fetch_of(
    group: &'static str,
    topics: Option<&[(&'static str, &[i32])]>,
) -> OffsetFetchRequestGroup {
    let topics = topics.map(|topics| {
        let topics = topics
            .iter()
            .map(|(name, partitions)| OffsetFetchRequestTopics {
                name: (*name).into(),
                partition_indexes: partitions.to_vec(),
                ..Default::default()
            });
        topics.collect()
    });
    OffsetFetchRequestGroup {
        group_id: group.into(),
        topics,
        ..Default::default()
    }
}

/// Sends a fetch, and returns the result of each partition: `orders-0 at 5`, or the error.
fn fetch(
    bench: &mut Bench,
    version: i16,
    group: OffsetFetchRequestGroup,
    require_stable: bool,
) -> Vec<String> {
    let request = Request::OffsetFetch {
        group,
        require_stable,
    };
    let Response::OffsetFetch(response) = bench.call("client", version, request) else {
        panic!("a response of another type");
    };
    if response.error_code != ErrorCode::NONE {
        return vec![response.error_code.to_string()];
    }
    let mut results = Vec::new();
    for topic in response.topics {
        for partition in topic.partitions {
            let at = match partition.error_code {
                ErrorCode::NONE => format!("at {}", partition.committed_offset),
                error => error.to_string(),
            };
            results.push(format!("{}-{} {at}", topic.name, partition.partition_index));
        }
    }
    results
}

/// Fetches all offsets of the group.
pub(crate) fn all(bench: &mut Bench, group: &'static str) -> Vec<String> {
    fetch(bench, VERSION, fetch_of(group, None), false)
}
