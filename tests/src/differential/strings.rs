//! Strings that are not UTF-8.

use trialog_wire::wire::{ErrorCode, Request};

use super::{Pair, comparable, groups};
use crate::authorization::message;
use crate::wait::until;
use crate::windows_1252::{PLACEHOLDER, call};

fn compare_from<R: Request>(pair: &mut Pair, client_id: &str, version: i16, request: &R) {
    let [expected, found] = [&mut pair.kafka, &mut pair.ours].map(|side| {
        let response = call(side.client(), client_id, version, request);
        comparable(&format!("{:#?}", response.expect("a response")))
    });
    pair.note(&format!("{:?} {version}", R::API), &expected, &found);
}

fn compare<R: Request>(pair: &mut Pair, version: i16, request: &R) {
    compare_from(pair, "client-¤", version, request);
}

/// Each invalid byte becomes U+FFFD, in the header and in the body.
pub fn strings_in_windows_1252(pair: &mut Pair) {
    pair.both(groups::prepare);
    let group_id = || "group-¤".into();

    let topics = Some(vec![message!(metadata_request::MetadataRequestTopic {
        name: Some("topic-¤".into())
    })]);
    let metadata = message!(MetadataRequest { topics });
    compare(pair, 4, &metadata);
    // Three times this length is more than a string can have.
    compare_from(pair, &PLACEHOLDER.repeat(16_000), 12, &metadata);
    compare(
        pair,
        3,
        &message!(FindCoordinatorRequest { key: group_id() }),
    );
    let mechanism = "¤".into();
    compare(pair, 1, &message!(SaslHandshakeRequest { mechanism }));

    let protocols = vec![message!(join_group_request::JoinGroupRequestProtocol {
        name: "protocol-¤".into()
    })];
    let join = message!(JoinGroupRequest {
        group_id: group_id(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "type-¤".into(),
        protocols,
    });
    compare(pair, 3, &join);
    let groups = vec![group_id()];
    compare(pair, 5, &message!(DescribeGroupsRequest { groups }));
    compare(pair, 4, &message!(ListGroupsRequest {}));

    // `offset.metadata.max.bytes` counts characters, so the first fits and the second does not.
    let partitions = [(0, 2048), (1, 2049)].map(|(partition_index, repeats)| {
        message!(offset_commit_request::OffsetCommitRequestPartition {
            partition_index,
            committed_offset: 7,
            committed_metadata: Some(PLACEHOLDER.repeat(repeats).into()),
        })
    });
    let topics = vec![message!(offset_commit_request::OffsetCommitRequestTopic {
        name: "t".into(),
        partitions: partitions.into(),
    })];
    let group_id = || "offsets-¤".into();
    compare(
        pair,
        8,
        &message!(OffsetCommitRequest {
            group_id: group_id(),
            topics
        }),
    );
    compare(
        pair,
        7,
        &message!(OffsetFetchRequest {
            group_id: group_id(),
            topics: None
        }),
    );
    let groups_names = vec![group_id()];
    compare(pair, 2, &message!(DeleteGroupsRequest { groups_names }));

    let find = message!(FindCoordinatorRequest {
        key: "id-¤".into(),
        key_type: 1
    });
    let init = message!(InitProducerIdRequest {
        transactional_id: Some("id-¤".into()),
        transaction_timeout_ms: 60_000,
    });
    pair.both(|side| {
        until("the producer has an id", || {
            call(side.client(), "", 3, &find).expect("a response");
            let response = call(side.client(), "", 4, &init).expect("a response");
            response.error_code == ErrorCode::NONE
        });
        Ok(())
    });
    compare(pair, 0, &message!(ListTransactionsRequest {}));
}
