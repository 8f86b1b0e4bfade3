//! The responses of fetch sessions, and their cost.

use std::time::Duration;

use trialog_base::io::{DiskOp, Effect};
use trialog_log::Sizes;
use trialog_wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use trialog_wire::delete_topics_request::DeleteTopicState;
use trialog_wire::fetch_request::{FetchPartition, ForgottenTopic};
use trialog_wire::ids::{ConnId, Uuid};
use trialog_wire::{DeleteRecordsRequest, DeleteTopicsRequest, ErrorCode, FetchRequest};

use super::clients::{bytes, create_topic, fetch, fetched, produce, produced};
use super::world::World;

fn delete_topic(topic_id: Uuid) -> DeleteTopicsRequest {
    DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            topic_id,
            ..Default::default()
        }],
        timeout_ms: 1000,
        ..Default::default()
    }
}

fn next(session_id: i32, session_epoch: i32) -> FetchRequest {
    FetchRequest {
        session_id,
        session_epoch,
        min_bytes: 1,
        max_bytes: 1_000_000,
        ..Default::default()
    }
}

#[test]
fn a_session_knows_a_topic_that_gave_way_to_another_of_its_name() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let opening = FetchRequest {
        session_epoch: 0,
        max_wait_ms: 0,
        ..fetch(topic, 0)
    };
    let id = world.call(conn, 17, &opening).session_id;
    world.call(conn, 6, &delete_topic(topic));
    let gone = world.call(conn, 17, &next(id, 1));
    assert_eq!(
        fetched(&gone).error_code,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    );
    create_topic(&mut world, conn, "t", 1);
    let other = world.call(conn, 17, &next(id, 2));
    assert_eq!(fetched(&other).error_code, ErrorCode::INCONSISTENT_TOPIC_ID);
    // Without a session the broker does not remember the name.
    let unknown = world.call(conn, 17, &fetch(topic, 0));
    assert_eq!(fetched(&unknown).error_code, ErrorCode::UNKNOWN_TOPIC_ID);
}

/// Opens a session over all partitions of a topic and fetches until it has nothing to report. Its requests wait 500 ms.
fn quiet_session(world: &mut World, conn: ConnId, topic: Uuid, partitions: i32) -> (i32, i32) {
    let mut opening = FetchRequest {
        session_epoch: 0,
        max_wait_ms: 0,
        ..fetch(topic, 0)
    };
    let one = opening.topics[0].partitions[0].clone();
    opening.topics[0].partitions = (0..partitions)
        .map(|partition| FetchPartition {
            partition,
            ..one.clone()
        })
        .collect();
    let response = world.call(conn, 17, &opening);
    let count: usize = response.responses.iter().map(|t| t.partitions.len()).sum();
    assert_eq!(count, partitions.unsigned_abs() as usize);
    let id = response.session_id;
    // Each partition is read once more, up to 1,000 per request.
    let epochs = 1 + (partitions - 1) / 1000;
    for epoch in 1..=epochs {
        assert_eq!(world.call(conn, 17, &next(id, epoch)).responses, []);
    }
    (id, epochs + 1)
}

fn patient(session_id: i32, session_epoch: i32) -> FetchRequest {
    FetchRequest {
        max_wait_ms: 500,
        ..next(session_id, session_epoch)
    }
}

#[test]
fn a_fetch_in_a_session_is_woken_by_whatever_moves_in_it() {
    let mut world = World::ready();
    let (conn, other) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, conn, "t", 3);
    let (id, epoch) = quiet_session(&mut world, conn, topic, 3);
    let waits = world.send(conn, 17, &patient(id, epoch));
    world.settle();
    assert!(!world.has_response(conn));
    world.call(other, 13, &produce(-1, topic, 2, &["a"]));
    let response = world.receive::<FetchRequest>(conn, waits);
    assert_eq!(fetched(&response).partition_index, 2);
    // The client has not fetched from the new end, so the partition is returned again. Once forgotten, it is not.
    let again = world.call(conn, 17, &patient(id, epoch + 1));
    assert_eq!(fetched(&again).partition_index, 2);
    let mut forgets = patient(id, epoch + 2);
    forgets.forgotten_topics_data = vec![ForgottenTopic {
        topic_id: topic,
        partitions: vec![2],
        ..Default::default()
    }];
    let waits = world.send(conn, 17, &forgets);
    world.call(other, 13, &produce(-1, topic, 2, &["b"]));
    world.settle();
    assert!(!world.has_response(conn));
    world.pass(Duration::from_millis(500));
    assert_eq!(
        world.receive::<FetchRequest>(conn, waits).responses,
        Vec::new()
    );
    // A waiting fetch reports the deletion of its topic.
    let waits = world.send(conn, 17, &patient(id, epoch + 3));
    world.settle();
    assert!(!world.has_response(conn));
    world.call(other, 6, &delete_topic(topic));
    let response = world.receive::<FetchRequest>(conn, waits);
    assert_eq!(
        fetched(&response).error_code,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    );
}

#[test]
fn a_waiting_fetch_reports_a_new_log_start_when_it_times_out() {
    let mut world = World::ready();
    let (conn, other) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, conn, "t", 1);
    world.call(other, 13, &produce(-1, topic, 0, &["a"]));
    let opening = FetchRequest {
        session_epoch: 0,
        max_wait_ms: 0,
        ..fetch(topic, 1)
    };
    let id = world.call(conn, 17, &opening).session_id;
    assert_eq!(world.call(conn, 17, &next(id, 1)).responses, []);
    let waits = world.send(conn, 17, &patient(id, 2));
    let deletion = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: "t".into(),
            partitions: vec![DeleteRecordsPartition {
                offset: 1,
                ..Default::default()
            }],
            ..Default::default()
        }],
        timeout_ms: 100,
        ..Default::default()
    };
    world.call(other, 2, &deletion);
    assert!(!world.has_response(conn));
    world.pass(Duration::from_millis(500));
    let response = world.receive::<FetchRequest>(conn, waits);
    assert_eq!(fetched(&response).log_start_offset, 1);
}

#[test]
fn what_a_lost_fetch_looked_at_is_due_for_the_next() {
    let mut world = World::ready();
    let (conn, other) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, conn, "t", 2);
    let (id, epoch) = quiet_session(&mut world, conn, topic, 2);
    let hungry = FetchRequest {
        min_bytes: 100_000,
        ..patient(id, epoch)
    };
    world.send(conn, 17, &hungry);
    world.call(other, 13, &produce(-1, topic, 1, &["a"]));
    assert!(!world.has_response(conn), "it wants more than there is");
    // The client retries over another connection.
    let response = world.call(other, 17, &patient(id, epoch + 1));
    assert_eq!(fetched(&response).partition_index, 1);
    // The same after the client has disconnected.
    let last = FetchRequest {
        min_bytes: 100_000,
        ..patient(id, epoch + 2)
    };
    let lost = world.connect();
    world.send(lost, 17, &last);
    world.settle();
    world.hang_up(lost);
    let response = world.call(other, 17, &patient(id, epoch + 3));
    assert_eq!(fetched(&response).partition_index, 1);
}

#[test]
fn a_large_session_is_served_in_chunks() {
    let mut world = World::ready();
    let (conn, other) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, conn, "t", 1100);
    let (id, mut epoch) = quiet_session(&mut world, conn, topic, 1100);
    for index in [0, 600, 1099] {
        world.call(other, 13, &produce(-1, topic, index, &["a"]));
    }
    let response = world.call(conn, 17, &patient(id, epoch));
    let indexes: Vec<i32> = response.responses[0]
        .partitions
        .iter()
        .map(|partition| partition.partition_index)
        .collect();
    assert_eq!(indexes, [0, 600, 1099]);
    // All partitions fail at once, and each is reported eventually.
    world.call(other, 6, &delete_topic(topic));
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..2 {
        epoch += 1;
        let response = world.call(conn, 17, &patient(id, epoch));
        let returned = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        seen.extend(returned.map(|partition| partition.partition_index));
    }
    assert_eq!(seen.len(), 1100);
    // Another session replaces it, and the partitions forget the old one.
    let ends = FetchRequest {
        session_id: id,
        session_epoch: -1,
        ..Default::default()
    };
    world.call(conn, 17, &ends);
    world.settle();
}

#[test]
fn a_rejection_by_the_log_includes_the_log_start_offset() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let mut request = produce(-1, topic, 0, &["a"]);
    let good = request.topic_data[0].partition_data[0].records.clone();
    let good = good.expect("records");
    let mut outcome = |records: bytes::Bytes| {
        request.topic_data[0].partition_data[0].records = Some(records);
        let response = world.call(conn, 13, &request);
        let partition = produced(&response);
        (partition.error_code, partition.log_start_offset)
    };
    // Two batches, or a corrupt one, are rejected before the log. The log itself rejects a sequence without a producer id.
    let twice = bytes::Bytes::from([&good[..], &good[..]].concat());
    assert_eq!(outcome(twice), (ErrorCode::INVALID_RECORD, -1));
    let mut damaged = good.to_vec();
    damaged[20] ^= 1;
    assert_eq!(outcome(damaged.into()), (ErrorCode::CORRUPT_MESSAGE, -1));
    let mut empty = good.to_vec();
    empty[57..61].copy_from_slice(&0_i32.to_be_bytes());
    let crc = trialog_wire::batch::checksum(&empty);
    empty[17..21].copy_from_slice(&crc.to_be_bytes());
    assert_eq!(outcome(empty.into()), (ErrorCode::INVALID_RECORD, 0));
}

#[test]
fn a_waiting_fetch_gathers_no_more_partitions_than_one_step_serves() {
    let mut world = World::ready();
    let (conn, other) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, conn, "t", 1010);
    let (id, epoch) = quiet_session(&mut world, conn, topic, 1010);
    let hungry = FetchRequest {
        min_bytes: 1_000_000,
        ..patient(id, epoch)
    };
    let waits = world.send(conn, 17, &hungry);
    let mut to_all = produce(-1, topic, 0, &["a"]);
    let others = (1..1010).flat_map(|index| produce(-1, topic, index, &["a"]).topic_data);
    to_all.topic_data.extend(others);
    world.call(other, 13, &to_all);
    world.pass(Duration::from_millis(500));
    let first = world.receive::<FetchRequest>(conn, waits);
    assert_eq!(first.responses[0].partitions.len(), 1000);
    let second = world.call(conn, 17, &next(id, epoch + 1));
    let returned = [&first, &second].map(|response| &response.responses[0].partitions);
    let served = returned
        .into_iter()
        .flatten()
        .filter(|partition| bytes(partition) > 0);
    let served: std::collections::BTreeSet<i32> =
        served.map(|partition| partition.partition_index).collect();
    assert_eq!(served.len(), 1010);
}

#[test]
fn a_waiting_fetch_reads_the_disk_only_when_its_wait_ends() {
    // Records on disk count as the 1,000 bytes that the fetch requests from the partition.
    for (min_bytes, is_enough) in [(500, true), (2000, false)] {
        let sizes = Sizes {
            hot_bytes: 0,
            ..Sizes::default()
        };
        let mut world = World::sized(&[], sizes);
        let (conn, other) = (world.connect(), world.connect());
        let topic = create_topic(&mut world, conn, "t", 1);
        let mut request = FetchRequest {
            min_bytes,
            ..fetch(topic, 0)
        };
        request.topics[0].partitions[0].partition_max_bytes = 1000;
        let waits = world.send(conn, 17, &request);
        world.call(other, 13, &produce(-1, topic, 0, &["a"]));
        // The second batch pushes the first one out of memory.
        world.send(other, 13, &produce(-1, topic, 0, &["b"]));
        let mut reads = 0;
        while let Some(effect) = world.waiting.pop_front() {
            if let Effect::Disk {
                op: DiskOp::Read { .. },
                ..
            } = effect
            {
                reads += 1;
            }
            world.happen(effect);
        }
        assert_eq!(
            (world.has_response(conn), reads),
            (is_enough, usize::from(is_enough))
        );
        world.pass(Duration::from_millis(500));
        assert!(bytes(fetched(&world.receive::<FetchRequest>(conn, waits))) > 0);
    }
}

#[test]
fn one_response_has_all_partitions_of_a_sync_round() {
    let sizes = trialog_log::Sizes {
        journal_bypass_bytes: 0,
        ..Default::default()
    };
    let mut world = World::sized(&[], sizes);
    let (conn, other) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, conn, "t", 3);
    let unread = create_topic(&mut world, conn, "unread", 1);
    let (id, epoch) = quiet_session(&mut world, conn, topic, 3);
    let waits = world.send(conn, 17, &patient(id, epoch));
    // The appends gather behind a round that is in flight.
    world.hold_syncs = true;
    for (topic, partition) in [(unread, 0), (topic, 0), (topic, 1), (topic, 2)] {
        world.send(other, 13, &produce(-1, topic, partition, &["a"]));
        world.settle();
    }
    world.hold_syncs = false;
    world.settle();
    let response = world.receive::<FetchRequest>(conn, waits);
    let partitions = response.responses[0].partitions.iter();
    assert!(
        partitions
            .map(|partition| partition.high_watermark)
            .eq([1; 3])
    );
}
