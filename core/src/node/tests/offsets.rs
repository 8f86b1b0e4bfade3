//! The offsets topic on a node: it keeps the latest commits, and does not grow with their number.

use std::time::Duration;

use trialog_base::io::{Cx, Effect, Effects, Input};
use trialog_base::mutant::Mutants;
use trialog_base::rng::Rng;
use trialog_base::work::Job;
use trialog_log::Sizes;
use trialog_wire::find_coordinator_request::FindCoordinatorRequest;
use trialog_wire::ids::{ConnId, LogId, PartitionIndex};
use trialog_wire::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use trialog_wire::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use trialog_wire::update_features_request::FeatureUpdateKey;
use trialog_wire::{
    ConsumerGroupHeartbeatRequest, DeleteTopicsRequest, DescribeGroupsRequest, ErrorCode,
    OffsetCommitRequest, OffsetFetchRequest, Str, UpdateFeaturesRequest,
};

use super::clients::create_topic;
use super::world::World;

const PARTITIONS: i32 = 8;

/// The `nth` commit, by one of `groups` groups.
fn commit(nth: i64, groups: i64) -> OffsetCommitRequest {
    let partition = |index| OffsetCommitRequestPartition {
        partition_index: index,
        committed_offset: nth,
        committed_metadata: Some(Str::from("x".repeat(4000))),
        ..Default::default()
    };
    OffsetCommitRequest {
        group_id: name(nth % groups),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: (0..PARTITIONS).map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn name(group: i64) -> Str {
    format!("g{group}").into()
}

fn committed(world: &mut World, group: i64) -> Vec<i64> {
    let conn = world.connect();
    let group = OffsetFetchRequestGroup {
        group_id: name(group),
        topics: Some(vec![OffsetFetchRequestTopics {
            name: "t".into(),
            partition_indexes: (0..PARTITIONS).collect(),
            ..Default::default()
        }]),
        ..Default::default()
    };
    let request = OffsetFetchRequest {
        groups: vec![group],
        ..Default::default()
    };
    let response = world.call(conn, 8, &request);
    assert_eq!(response.groups[0].error_code, ErrorCode::NONE);
    let partitions = &response.groups[0].topics[0].partitions;
    partitions.iter().map(|p| p.committed_offset).collect()
}

fn log(world: &World) -> LogId {
    let node = &world.node;
    let topic = node.image.topics.by_name("__consumer_offsets");
    let id = topic.expect("a topic").id;
    let partition = node.partitions.find(id, PartitionIndex(0));
    partition.expect("a partition").log
}

fn log_bytes(world: &World) -> u64 {
    let view = world.node.store.view(log(world));
    view.expect("a log").size_bytes()
}

/// A node with the topic `t`, one coordinator, and small segments.
fn world(more: &[(&str, &str)], sizes: Sizes) -> (World, ConnId) {
    let small = [
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.segment.bytes", "1048576"),
        ("log.segment.delete.delay.ms", "0"),
    ];
    let mut world = World::sized(&[&small, more].concat(), sizes);
    let conn = world.connect();
    let find = FindCoordinatorRequest {
        coordinator_keys: vec!["g".into()],
        ..Default::default()
    };
    world.call(conn, 4, &find);
    world.pass(Duration::from_secs(1));
    create_topic(&mut world, conn, "t", PARTITIONS);
    (world, conn)
}

fn commits(world: &mut World, conn: ConnId, nths: std::ops::Range<i64>, groups: i64) {
    for nth in nths {
        let response = world.call(conn, 8, &commit(nth, groups));
        let code = response.topics[0].partitions[0].error_code;
        assert_eq!(code, ErrorCode::NONE);
    }
}

/// Each commit takes 32 KB. The log keeps the latest ones, and little else.
fn stays_small(more: &[(&str, &str)], groups: i64, most: u64) {
    let (mut world, conn) = world(more, Sizes::default());
    commits(&mut world, conn, 0..300, groups);
    world.pass(Duration::from_secs(600));
    let size = log_bytes(&world);
    assert!(size < most, "{size} bytes");
    for _ in 0..2 {
        for last in 300 - groups..300 {
            let offsets = committed(&mut world, last % groups);
            assert_eq!(offsets, [last; PARTITIONS as usize]);
        }
        world.restart();
    }
}

#[test]
fn obsolete_commits_are_compacted_away() {
    stays_small(&[], 3, 2 << 20);
}

/// The latest commits fill more than one segment.
#[test]
fn the_latest_commits_of_many_groups_stay() {
    stays_small(&[], 50, 4 << 20);
}

#[test]
fn a_loosely_flushed_log_is_compacted_too() {
    stays_small(&[("log.flush.interval.messages", "100000")], 3, 2 << 20);
}

#[test]
fn a_log_does_not_grow_with_restarts() {
    let (mut world, mut conn) = world(&[], Sizes::default());
    for incarnation in 0..12 {
        commits(
            &mut world,
            conn,
            incarnation * 25..(incarnation + 1) * 25,
            3,
        );
        world.restart();
        world.pass(Duration::from_secs(600));
        conn = world.connect();
    }
    let size = log_bytes(&world);
    assert!(size < 4 << 20, "{size} bytes");
    assert_eq!(committed(&mut world, 299 % 3), [299; PARTITIONS as usize]);
}

/// The crash comes before the coordinator has forgotten the offsets of the topic.
#[test]
fn a_new_topic_has_no_offsets_of_a_deleted_one() {
    let (mut world, conn) = world(&[], Sizes::default());
    commits(&mut world, conn, 7..8, 1);
    let delete = DeleteTopicsRequest {
        topic_names: vec!["t".into()],
        timeout_ms: 1000,
        ..Default::default()
    };
    let id = world.send(conn, 5, &delete);
    while !world.has_response(conn) {
        resume(&mut world);
    }
    let response = world.receive::<DeleteTopicsRequest>(conn, id);
    assert_eq!(response.responses[0].error_code, ErrorCode::NONE);
    world.restart();
    let conn = world.connect();
    create_topic(&mut world, conn, "t", PARTITIONS);
    assert_eq!(committed(&mut world, 0), [-1; PARTITIONS as usize]);
}

/// Runs the next step that needs no time.
fn resume(world: &mut World) {
    let wakeup = world.node.next_wakeup();
    if wakeup.is_some_and(|(due, _)| due <= world.now.mono) {
        world.step(Input::Wakeup);
    } else if let Some(effect) = world.waiting.pop_front() {
        world.happen(effect);
    }
}

/// Loses the coordinator's last append, so that it reloads its state from the log.
fn lose(world: &mut World) {
    let log = log(world);
    let node = &mut world.node;
    let end = node.store.view(log).expect("a log").end;
    let (groups, mut around) = (&mut node.coordinators.groups, logs!(node));
    let (mut out, rng, mut mutants) = (Effects::default(), Rng::new([1; 32]), Mutants::NONE);
    let mut cx = Cx::new(world.now, &mut out, &rng, &mut mutants);
    groups.on_lost(&mut cx, &mut around, log, end);
    node.run_tasks(&mut cx);
    world.step(Input::Wakeup);
}

#[test]
fn a_load_reads_its_buffer_size_or_one_batch() {
    for (size, expected) in [("1", 3), ("1000000", 1)] {
        let (mut world, conn) = world(&[("offsets.load.buffer.size", size)], Sizes::default());
        commits(&mut world, conn, 0..3, 3);
        lose(&mut world);
        let mut reads = 0;
        for _ in 0..100 {
            world.step(Input::Wakeup);
            if let Some(effect) = world.waiting.pop_front() {
                reads += usize::from(matches!(
                    effect,
                    Effect::Work {
                        job: Job::Unpack { .. },
                        ..
                    }
                ));
                world.happen(effect);
            }
        }
        assert_eq!(reads, expected);
        assert_eq!(committed(&mut world, 2), [2; PARTITIONS as usize]);
    }
}

/// A read of the abandoned load may still be in flight.
#[test]
fn a_restarted_load_leaves_nothing_out() {
    let sizes = Sizes {
        hot_bytes: 0,
        cold_bytes: 0,
        ..Sizes::default()
    };
    let (mut world, conn) = world(&[], sizes);
    commits(&mut world, conn, 0..20, 20);
    for steps in 0..60 {
        lose(&mut world);
        for _ in 0..steps {
            resume(&mut world);
        }
        lose(&mut world);
        for _ in 0..3 {
            world.step(Input::Wakeup);
        }
        world.settle();
        for group in 0..20 {
            let offsets = committed(&mut world, group);
            assert_eq!(offsets, [group; PARTITIONS as usize], "{steps} steps");
        }
    }
}

/// No offset is lost, and the node becomes idle.
#[test]
fn commits_through_the_journal_fail_within_their_timeout_on_a_full_disk() {
    let (mut world, conn) = world(&[], Sizes::default());
    commits(&mut world, conn, 0..40, 3);
    world.full = true;
    world.pass(Duration::from_secs(6));
    // The first commit times out. The second is rejected, which starts a reload that waits for the first.
    for expected in [
        ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ] {
        let id = world.send(conn, 8, &commit(41, 3));
        world.settle();
        world.pass(Duration::from_secs(6));
        let response = world.receive::<OffsetCommitRequest>(conn, id);
        let code = response.topics[0].partitions[0].error_code;
        assert_eq!(code, expected);
        assert_eq!(committed(&mut world, 2), [38; PARTITIONS as usize]);
        world.pass(Duration::from_secs(60));
    }
    world.full = false;
    world.pass(Duration::from_secs(60));
    commits(&mut world, conn, 44..45, 3);
    assert_eq!(committed(&mut world, 2), [44; PARTITIONS as usize]);
}

#[test]
fn a_full_disk_rejects_commits_and_keeps_the_offsets() {
    let sizes = Sizes {
        journal_bypass_bytes: 0,
        ..Sizes::default()
    };
    let (mut world, conn) = world(&[], sizes);
    commits(&mut world, conn, 0..40, 3);
    world.full = true;
    for _ in 0..3 {
        let response = world.call(conn, 8, &commit(41, 3));
        let code = response.topics[0].partitions[0].error_code;
        assert_eq!(code, ErrorCode::COORDINATOR_NOT_AVAILABLE);
        assert_eq!(committed(&mut world, 2), [38; PARTITIONS as usize]);
        world.pass(Duration::from_secs(60));
    }
    world.full = false;
    world.pass(Duration::from_secs(60));
    commits(&mut world, conn, 41..42, 3);
    assert_eq!(committed(&mut world, 2), [41; PARTITIONS as usize]);
}

#[test]
fn duplicates_in_a_request_are_returned_and_written_once() {
    let mut world = World::with(&[("offsets.topic.num.partitions", "1")]);
    let conn = world.connect();
    let find = FindCoordinatorRequest {
        coordinator_keys: vec!["g".into()],
        ..Default::default()
    };
    world.call(conn, 4, &find);
    world.pass(Duration::from_secs(1));
    create_topic(&mut world, conn, "t", PARTITIONS);
    world.call(conn, 8, &commit(0, 1));

    let topic = OffsetFetchRequestTopics {
        name: "t".into(),
        partition_indexes: vec![0, 1],
        ..Default::default()
    };
    let group = OffsetFetchRequestGroup {
        group_id: "g0".into(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let request = OffsetFetchRequest {
        groups: vec![group.clone(), group],
        ..Default::default()
    };
    let response = world.call(conn, 8, &request);
    assert_eq!(response.groups.len(), 1);
    let request = DescribeGroupsRequest {
        groups: vec!["g0".into(), "g0".into()],
        ..Default::default()
    };
    assert_eq!(world.call(conn, 5, &request).groups.len(), 1);

    // Each record would repeat the name of the group: gigabytes from a request of a megabyte.
    let mut large = commit(1, 1);
    large.group_id = Str::from("g".repeat(32_000));
    let partition = OffsetCommitRequestPartition {
        committed_offset: 1,
        ..Default::default()
    };
    large.topics[0].partitions = vec![partition; 2_000];
    let response = world.call(conn, 8, &large);
    let partitions = &response.topics[0].partitions;
    assert_eq!(partitions.len(), 2_000);
    let expected = ErrorCode::UNKNOWN_SERVER_ERROR;
    assert!(
        partitions
            .iter()
            .all(|partition| partition.error_code == expected)
    );
}

#[test]
fn errors_for_the_longest_names_can_be_encoded() {
    let mut world = World::with(&[("offsets.topic.num.partitions", "1")]);
    let conn = world.connect();
    let name = Str::from("é".repeat(16_383));
    let find = FindCoordinatorRequest {
        coordinator_keys: vec![name.clone()],
        ..Default::default()
    };
    world.call(conn, 4, &find);
    world.pass(Duration::from_secs(1));
    let request = DescribeGroupsRequest {
        groups: vec![name.clone()],
        ..Default::default()
    };
    let response = world.call(conn, 6, &request);
    assert_eq!(response.groups[0].error_code, ErrorCode::GROUP_ID_NOT_FOUND);
    let request = ConsumerGroupHeartbeatRequest {
        group_id: name.clone(),
        member_id: "m".into(),
        member_epoch: 1,
        ..Default::default()
    };
    let response = world.call(conn, 1, &request);
    assert_eq!(response.error_code, ErrorCode::GROUP_ID_NOT_FOUND);
    let request = UpdateFeaturesRequest {
        feature_updates: vec![FeatureUpdateKey {
            feature: name,
            max_version_level: 1,
            upgrade_type: 1,
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = world.call(conn, 1, &request);
    assert_eq!(response.error_code, ErrorCode::INVALID_UPDATE_VERSION);
}

#[test]
fn writes_are_rejected_while_too_many_wait_for_their_commit() {
    let (mut world, conn) = world(&[], Sizes::default());
    let mut large = commit(1, 1);
    let partitions = &mut large.topics[0].partitions;
    *partitions = partitions.iter().cycle().take(240).cloned().collect();
    world.hold_syncs = true;
    for _ in 0..70 {
        let conn = world.connect();
        world.send(conn, 8, &large);
    }
    let rejected = world.call(conn, 8, &commit(2, 1));
    assert_eq!(
        rejected.topics[0].partitions[0].error_code,
        ErrorCode::COORDINATOR_NOT_AVAILABLE
    );
    assert_eq!(committed(&mut world, 0), [-1; PARTITIONS as usize]);

    world.hold_syncs = false;
    world.settle();
    assert_eq!(committed(&mut world, 0), [1; PARTITIONS as usize]);
    commits(&mut world, conn, 3..4, 1);
}
