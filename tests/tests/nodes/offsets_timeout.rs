//! A group coordinator whose follower is unreachable: writes time out, and reads return the committed state.

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    CreateTopicsRequest, FindCoordinatorRequest, GroupId, ListGroupsRequest, OffsetCommitRequest,
    OffsetFetchRequest, TopicName,
};
use trialog_tests::client::{Client, text};
use trialog_tests::cluster::Cluster;
use trialog_tests::links::Links;
use trialog_tests::wait::until;

const COORDINATOR_NOT_AVAILABLE: i16 = 15;
const NOT_COORDINATOR: i16 = 16;

fn commit(client: &mut Client, group: &str, offset: i64) -> i16 {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(TopicName(text("t")))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(vec![topic]);
    client.call(8, &request).expect("a response").topics[0].partitions[0].error_code
}

fn fetch(client: &mut Client, group: &str, require_stable: bool) -> Result<i64, i16> {
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(None)
        .with_require_stable(require_stable);
    let response = client.call(7, &request).expect("a response");
    match response.error_code {
        0 => Ok(response.topics[0].partitions[0].committed_offset),
        error => Err(error),
    }
}

#[test]
fn commits_time_out_and_reads_continue_while_a_follower_is_isolated() {
    let disk = tempfile::tempdir().expect("a directory");
    let mut links = Links::default();
    let properties = [
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.replication.factor", "3"),
        ("offsets.commit.timeout.ms", "300"),
        // The follower stays in the ISR throughout the test.
        ("broker.session.timeout.ms", "120000"),
        ("replica.lag.time.max.ms", "120000"),
    ];
    let cluster = Cluster::start_apart(disk.path(), &mut links, &properties);
    let bootstraps = cluster.bootstraps();
    let mut client = Client::connect(&bootstraps[0]).expect("a connection");
    let topic = CreatableTopic::default()
        .with_name(TopicName(text("t")))
        .with_num_partitions(1)
        .with_replication_factor(1);
    let created = client.call(7, &CreateTopicsRequest::default().with_topics(vec![topic]));
    assert_eq!(created.expect("a response").topics[0].error_code, 0);
    let request = FindCoordinatorRequest::default().with_key(text("a"));
    let mut find = |version| client.call(version, &request).expect("a response");
    until("the group has a coordinator", || find(3).error_code == 0);
    for version in 1..=3 {
        assert_eq!(find(version).error_message, Some(text("NONE")));
    }
    let coordinator = usize::try_from(find(3).node_id.0).expect("a node");
    let client = &mut Client::connect(&bootstraps[coordinator - 1]).expect("a connection");
    until("both groups have committed", || {
        commit(client, "a", 5) == 0 && commit(client, "b", 7) == 0
    });

    links.isolate(coordinator % 3 + 1);
    assert_eq!(commit(client, "a", 6), COORDINATOR_NOT_AVAILABLE);
    assert_eq!(commit(client, "new", 1), COORDINATOR_NOT_AVAILABLE);
    assert_eq!(fetch(client, "a", false), Ok(5));
    assert_eq!(fetch(client, "b", false), Ok(7));
    assert_eq!(fetch(client, "a", true), Err(NOT_COORDINATOR));
    let listed = client
        .call(4, &ListGroupsRequest::default())
        .expect("a response");
    let names: Vec<&str> = listed
        .groups
        .iter()
        .map(|group| group.group_id.as_str())
        .collect();
    assert_eq!(names, ["a", "b"]);

    links.heal();
    until("the commit that timed out is replicated", || {
        fetch(client, "a", false) == Ok(6)
    });
}
