//! Limits on the fetches of the metadata log, and on the time of a startup.

use trialog_wire::FetchSnapshotRequest;
use trialog_wire::fetch_snapshot_request::TopicSnapshot;

use super::*;

/// The time that a node needs to catch up with 20 topics.
fn catch_up_time(properties: &[(&str, &str)]) -> Duration {
    let mut cluster = Cluster::with(properties);
    cluster.all_ready();
    let leader = cluster.leader().expect("an active controller");
    let behind = (leader + 1) % 3;
    cluster.kill(behind);
    for name in "a b c d e f g h i j k l m n o p q r s t".split(' ') {
        cluster.create(leader, name, 1);
    }
    let start = cluster.now.mono;
    cluster.start(behind);
    assert!(cluster.until(Duration::from_secs(30), |cluster| {
        let node = cluster.members[behind].node.as_ref();
        node.is_some_and(|node| node.image.topics.len() == 20)
    }));
    cluster.now.mono - start
}

#[test]
fn a_follower_fetches_the_log_and_a_snapshot_in_chunks_of_the_configured_size() {
    let round_trips = 15 * 2 * MESSAGE;
    let limited = [("controller.quorum.fetch.max.bytes", "1")];
    assert!(catch_up_time(&limited) > catch_up_time(&[]) + round_trips);
    let limited = [
        ("controller.quorum.fetch.snapshot.max.bytes", "50"),
        ("metadata.log.max.record.bytes.between.snapshots", "400"),
        ("metadata.max.retention.bytes", "400"),
    ];
    assert!(catch_up_time(&limited) > catch_up_time(&limited[1..]) + round_trips);
}

#[test]
fn a_snapshot_request_must_name_exactly_one_partition() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    let invalid = ErrorCode::INVALID_REQUEST;
    for (topics, partitions, expected) in [
        (1, 1, ErrorCode::NONE),
        (0, 0, invalid),
        (1, 2, invalid),
        (2, 1, invalid),
    ] {
        let topic = TopicSnapshot {
            name: "__cluster_metadata".into(),
            partitions: vec![Default::default(); partitions],
            ..Default::default()
        };
        let request = FetchSnapshotRequest {
            topics: vec![topic; topics],
            ..Default::default()
        };
        let conn = cluster.send_to((0, ListenerId(1)), 1, &request);
        let response = cluster.receive::<FetchSnapshotRequest>(0, 1, conn);
        assert_eq!(response.error_code, expected);
    }
}

const STARTUP_LIMIT: (&str, &str) = ("server.max.startup.time.ms", "10000");

#[test]
#[should_panic(expected = "not ready after 10000 ms")]
fn a_node_without_a_quorum_stops_at_the_startup_limit() {
    let mut cluster = Cluster::formatted(VOTERS, &[STARTUP_LIMIT]);
    cluster.start(0);
    cluster.until(Duration::from_secs(11), |_| false);
}

#[test]
fn a_ready_node_outlives_the_startup_limit() {
    let mut cluster = Cluster::with(&[STARTUP_LIMIT]);
    cluster.until(Duration::from_secs(11), |_| false);
    assert!((0..3).all(|at| cluster.ready(at)));
}
