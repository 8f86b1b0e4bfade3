//! The times at which a node looks for expired records and producers.

use std::time::Duration;

use trialog_wire::ErrorCode;
use trialog_wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::ids::{PartitionIndex, ProducerId};

use super::clients::{create_topic, fetch, fetched, produce, produced};
use super::world::World;

#[test]
fn retention_waits_for_the_initial_delay() {
    let mut world = World::with(&[
        ("log.retention.ms", "1000"),
        ("log.retention.check.interval.ms", "1000"),
        ("log.initial.task.delay.ms", "60000"),
    ]);
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    world.call(conn, 13, &produce(-1, topic, 0, &["a"]));
    for expected in [ErrorCode::NONE, ErrorCode::OFFSET_OUT_OF_RANGE] {
        world.pass(Duration::from_secs(50));
        let response = world.call(conn, 13, &fetch(topic, 0));
        assert_eq!(fetched(&response).error_code, expected);
    }
}

#[test]
fn producers_expire_between_retention_checks() {
    let mut world = World::with(&[
        ("producer.id.expiration.ms", "5000"),
        ("producer.id.expiration.check.interval.ms", "500"),
    ]);
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let options = BatchOptions {
        producer_id: ProducerId(7),
        producer_epoch: 0,
        base_sequence: 0,
        attributes: 0,
    };
    let record = RecordToWrite {
        timestamp: world.now.wall.0,
        ..Default::default()
    };
    let mut request = produce(-1, topic, 0, &["a"]);
    request.topic_data[0].partition_data[0].records = Some(encode_batch(options, &[record]));
    let response = world.call(conn, 13, &request);
    assert_eq!(produced(&response).error_code, ErrorCode::NONE);
    let log = world
        .node
        .partitions
        .find(topic, PartitionIndex(0))
        .expect("a replica")
        .log;
    for expected in [1, 0] {
        world.pass(Duration::from_secs(3));
        assert_eq!(world.node.store.producers(log).count(), expected);
    }
}
