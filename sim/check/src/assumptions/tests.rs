//! Each test breaks a correct response in the ways that the rules must notice.

use trialog_metadata::Image;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::join_group_request::JoinGroupRequestProtocol;
use trialog_wire::wire::join_group_response::JoinGroupResponseMember;
use trialog_wire::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::wire::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use trialog_wire::wire::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use trialog_wire::wire::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use trialog_wire::wire::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::wire::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use trialog_wire::wire::{
    ErrorCode, JoinGroupRequest, JoinGroupResponse, ListOffsetsRequest, ListOffsetsResponse,
    MetadataRequest, MetadataResponse, OffsetFetchRequest, OffsetFetchResponse, ProduceRequest,
    ProduceResponse,
};

use super::*;

/// A part of the expected message, and the change that causes it.
type Fault<R> = (&'static str, fn(&mut R));

fn assert_notices<Q, R: Clone>(
    rules: fn(&Q, &R, Context<'_>) -> Checked,
    (request, response): (Q, R),
    faults: &[Fault<R>],
) {
    let image = Image::default();
    let cx = Context {
        version: 12,
        image: Some(&image),
    };
    assert_eq!(rules(&request, &response, cx), Ok(()));
    for (expected, fault) in faults {
        let mut broken = response.clone();
        fault(&mut broken);
        let message = rules(&request, &broken, cx).expect_err(expected);
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn a_produce_response_has_one_offset_for_each_partition() {
    let request = ProduceRequest {
        topic_data: vec![TopicProduceData {
            partition_data: vec![PartitionProduceData::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = ProduceResponse {
        responses: vec![TopicProduceResponse {
            partition_responses: vec![PartitionProduceResponse::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    fn result(response: &mut ProduceResponse) -> &mut PartitionProduceResponse {
        &mut response.responses[0].partition_responses[0]
    }
    assert_notices(
        produce::produce,
        (request, response),
        &[
            ("has results for []", |response| response.responses.clear()),
            ("has results for", |response| result(response).index = 1),
            ("repeats a topic", |response| {
                response.responses.push(Default::default())
            }),
            ("without an offset", |response| {
                result(response).base_offset = -1
            }),
            ("errors for the records", |response| {
                result(response).record_errors.push(Default::default())
            }),
        ],
    );
}

#[test]
fn metadata_lists_every_partition_and_its_leader() {
    let request = MetadataRequest {
        topics: None,
        ..Default::default()
    };
    let response = MetadataResponse {
        brokers: vec![MetadataResponseBroker {
            host: "a".into(),
            port: 9092,
            ..Default::default()
        }],
        topics: vec![MetadataResponseTopic {
            name: Some("t".into()),
            topic_id: Uuid([1; 16]),
            partitions: vec![MetadataResponsePartition {
                leader_epoch: 0,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    fn partition(response: &mut MetadataResponse) -> &mut MetadataResponsePartition {
        &mut response.topics[0].partitions[0]
    }
    assert_notices(
        metadata::metadata,
        (request, response),
        &[
            ("names the controller", |response| {
                response.controller_id = 1
            }),
            ("has broker 0 at", |response| response.brokers[0].port = -1),
            ("has 0 partitions", |response| {
                response.topics[0].partitions.clear()
            }),
            ("the indexes [1]", |response| {
                partition(response).partition_index = 1
            }),
            ("the leader 1", |response| partition(response).leader_id = 1),
            ("the leader -1", |response| {
                partition(response).leader_id = -1
            }),
            ("the leader 0", |response| {
                partition(response).error_code = ErrorCode::LEADER_NOT_AVAILABLE
            }),
            ("no leader epoch", |response| {
                partition(response).leader_epoch = -1
            }),
        ],
    );
}

#[test]
fn only_the_leader_of_a_group_gets_its_members() {
    let request = JoinGroupRequest {
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = JoinGroupResponse {
        generation_id: 1,
        protocol_name: Some("range".into()),
        leader: "a".into(),
        member_id: "a".into(),
        members: vec![JoinGroupResponseMember {
            member_id: "a".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_notices(
        groups::join_group,
        (request, response),
        &[
            ("generation -1", |response| response.generation_id = -1),
            ("which the member lacks", |response| {
                response.protocol_name = None
            }),
            ("instead of", |response| {
                response.protocol_type = Some("connect".into())
            }),
            ("the members []", |response| response.members.clear()),
            ("the leader `b`", |response| response.leader = "b".into()),
        ],
    );
}

#[test]
fn a_log_has_a_start() {
    let request = ListOffsetsRequest {
        topics: vec![ListOffsetsTopic {
            partitions: vec![ListOffsetsPartition {
                timestamp: -2,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = ListOffsetsResponse {
        topics: vec![ListOffsetsTopicResponse {
            partitions: vec![ListOffsetsPartitionResponse {
                offset: 0,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_notices(
        offsets::list_offsets,
        (request, response),
        &[
            ("has results for []", |response| {
                response.topics[0].partitions.clear()
            }),
            ("the offset -1", |response| {
                response.topics[0].partitions[0].offset = -1
            }),
        ],
    );
}

#[test]
fn a_group_without_an_error_has_every_requested_offset() {
    let request = OffsetFetchRequest {
        groups: vec![OffsetFetchRequestGroup {
            topics: Some(vec![OffsetFetchRequestTopics {
                partition_indexes: vec![0],
                ..Default::default()
            }]),
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = OffsetFetchResponse {
        groups: vec![OffsetFetchResponseGroup {
            topics: vec![OffsetFetchResponseTopics {
                partitions: vec![OffsetFetchResponsePartitions::default()],
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    fn fail(response: &mut OffsetFetchResponse, error: ErrorCode) {
        response.groups[0].topics[0].partitions[0].error_code = error;
    }
    assert_notices(
        offsets::offset_fetch,
        (request, response),
        &[
            ("has results for []", |response| response.groups.clear()),
            ("has results for []", |response| {
                response.groups[0].topics.clear()
            }),
            ("NOT_COORDINATOR", |response| {
                fail(response, ErrorCode::NOT_COORDINATOR)
            }),
            ("UNSTABLE", |response| {
                fail(response, ErrorCode::UNSTABLE_OFFSET_COMMIT)
            }),
        ],
    );
}
