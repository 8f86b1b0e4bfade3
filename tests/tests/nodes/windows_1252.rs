//! A client whose strings are not UTF-8 is served, and its state is loaded again after a restart.

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::client::Client;
use trialog_tests::differential::groups::PROPERTIES;
use trialog_tests::wait::until_some;
use trialog_tests::windows_1252::{PLACEHOLDER, call, replaced};
use trialog_wire::wire::join_group_request::JoinGroupRequestProtocol;
use trialog_wire::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_wire::wire::{
    DescribeGroupsRequest, ErrorCode, FindCoordinatorRequest, JoinGroupRequest,
    OffsetCommitRequest, OffsetFetchRequest, Str, SyncGroupRequest,
};

/// Joins the group `id` with that client id, and commits an offset with metadata.
fn consume(client: &mut Client, id: &Str) {
    let find = FindCoordinatorRequest {
        key: id.clone(),
        ..Default::default()
    };
    let join = JoinGroupRequest {
        group_id: id.clone(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let joined = until_some("the member has joined", || {
        call(client, id, 3, &find).expect("a response");
        call(client, id, 3, &join).filter(|response| response.error_code == ErrorCode::NONE)
    });
    let sync = SyncGroupRequest {
        group_id: id.clone(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        ..Default::default()
    };
    let synced = call(client, id, 3, &sync).expect("a response");
    assert_eq!(synced.error_code, ErrorCode::NONE);
    let commit = OffsetCommitRequest {
        group_id: id.clone(),
        generation_id_or_member_epoch: joined.generation_id,
        member_id: joined.member_id,
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![OffsetCommitRequestPartition {
                committed_offset: 7,
                committed_metadata: Some(PLACEHOLDER.into()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let committed = call(client, id, 8, &commit).expect("a response");
    assert_eq!(
        committed.topics[0].partitions[0].error_code,
        ErrorCode::NONE
    );
}

fn assert_loaded(client: &mut Client, id: &Str) {
    let fetch = OffsetFetchRequest {
        group_id: id.clone(),
        topics: None,
        ..Default::default()
    };
    let fetched = until_some("the group is loaded", || {
        call(client, id, 7, &fetch).filter(|response| response.error_code == ErrorCode::NONE)
    });
    let offset = &fetched.topics[0].partitions[0];
    assert_eq!(offset.committed_offset, 7);
    assert_eq!(offset.metadata, Some(replaced(PLACEHOLDER).into()));

    let describe = DescribeGroupsRequest {
        groups: vec![id.clone()],
        ..Default::default()
    };
    let group = &call(client, id, 5, &describe).expect("a response").groups[0];
    // This truncates it to the longest string.
    let expected = Str::sentence(replaced(id));
    assert_eq!(group.group_id, expected);
    assert_eq!(group.members[0].client_id, expected);
}

#[test]
fn ids_are_served_and_survive_a_restart() {
    let (_home, mut broker) = Setup::serve_with(Kind::Trialog, PROPERTIES);
    let mut client = broker.client();
    client.create_topic("t", 1, &[]).expect("a topic");
    // The second id outgrows its length field when its bytes are replaced.
    let ids = ["M¤ller".to_owned(), PLACEHOLDER.repeat(16_000)].map(Str::from);
    for id in &ids {
        consume(&mut client, id);
    }
    broker.restart();
    for id in &ids {
        assert_loaded(&mut broker.client(), id);
    }
}
