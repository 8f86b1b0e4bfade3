//! A fetch reads all its partitions again if a batch on disk exceeds its reservation.

use std::time::Duration;

use trialog_log::Sizes;
use trialog_wire::fetch_request::FetchPartition;
use trialog_wire::{ErrorCode, FetchRequest};

use super::clients::{bytes, create_topic, fetch, fetched, produce, produced};
use super::world::{World, batch};
use crate::instrumentation::Mark;

/// The leader has not recorded that position, so the follower must send it again.
#[test]
fn a_partition_of_a_follower_stays_rejected_in_the_second_read() {
    // The only replica's id is enough to make it the fetch of a follower.
    assert_eq!(error_after_second_read(1), ErrorCode::OFFSET_OUT_OF_RANGE);
}

#[test]
fn a_partition_of_a_consumer_may_succeed_in_the_second_read() {
    assert_eq!(error_after_second_read(-1), ErrorCode::NONE);
}

/// The error of a partition whose log reaches the fetch offset between the two reads.
fn error_after_second_read(replica_id: i32) -> ErrorCode {
    let sizes = Sizes {
        hot_bytes: 0,
        ..Sizes::default()
    };
    let mut world = World::sized(&[], sizes);
    let (fetcher, producer) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, producer, "t", 2);
    let write = |world: &mut World, partition: i32, value: &'static str| {
        let response = world.call(producer, 13, &produce(-1, topic, partition, &[value]));
        assert_eq!(produced(&response).error_code, ErrorCode::NONE);
    };
    let large: &'static str = "x".repeat(400_000).leak();
    write(&mut world, 0, large);
    // The second batch pushes the first one out of memory.
    write(&mut world, 0, "a");
    world.pass(Duration::from_secs(10));

    let mut request = fetch(topic, 0);
    request.replica_state.replica_id = replica_id;
    let partitions = &mut request.topics[0].partitions;
    partitions[0].partition_max_bytes = 1000;
    partitions.push(FetchPartition {
        partition: 1,
        fetch_offset: 1,
        ..Default::default()
    });
    let id = world.send(fetcher, 17, &request);
    let disk_reads = std::mem::take(&mut world.waiting);
    write(&mut world, 1, "b");
    assert!(!world.marked(Mark::LargeBatchReread));
    world.waiting.extend(disk_reads);
    world.settle();
    assert!(world.marked(Mark::LargeBatchReread));

    let response = world.receive::<FetchRequest>(fetcher, id);
    assert_eq!(bytes(fetched(&response)), batch(&[large]).len());
    response.responses[0].partitions[1].error_code
}
