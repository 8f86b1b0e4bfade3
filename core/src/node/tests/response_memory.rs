//! Clients that share the memory for responses. A response stays unsent until the test receives it.

use std::time::Duration;

use trialog_base::config::memory::{Budget, BudgetUsage};
use trialog_base::io::{CloseWhy, DiskOp, Effect};
use trialog_log::Sizes;
use trialog_wire::fetch_request::FetchPartition;
use trialog_wire::ids::{ConnId, Uuid};
use trialog_wire::{ErrorCode, FetchRequest, FetchResponse, JoinGroupRequest, MetadataRequest};

use super::clients::{bytes, create_topic, fetch, produce, produced};
use super::world::World;

/// The size of each budget. A first response aims at a sixteenth of it.
const LIMIT: usize = 160_000;
const SECOND: Duration = Duration::from_secs(1);

#[test]
fn readers_wait_in_order_and_none_is_closed() {
    let (mut world, topic) = backlog(8, 1, 100_000, Sizes::default());
    let readers = start_readers(&mut world, topic, 8);
    assert_eq!(usage(&world, Budget::SlowFetches).waiting, 6);
    for (conn, id) in readers {
        assert!(total(&world.receive::<FetchRequest>(conn, id)) > 100_000);
    }
    assert_eq!(usage(&world, Budget::SlowFetches).used_bytes, 0);
}

#[test]
fn a_shared_batch_counts_once_even_if_it_exceeds_the_budget() {
    let (mut world, topic) = backlog(1, 0, 0, Sizes::default());
    let readers = [(); 80].map(|()| start(&mut world, &fetch(topic, 0)));
    append(&mut world, topic, 0, 2 * LIMIT);
    assert!(readers.iter().all(|(conn, _)| world.has_response(*conn)));
    assert!(usage(&world, Budget::TailFetches).used_bytes < 3 * LIMIT as u64);
}

#[test]
fn stalled_readers_delay_neither_the_log_end_nor_a_fast_reader() {
    let (mut world, topic) = backlog(4, 1, 100_000, Sizes::default());
    let fast = world.connect();
    world.call(fast, 17, &fetch_of(topic, 3..4));
    start_readers(&mut world, topic, 3);
    assert_eq!(usage(&world, Budget::SlowFetches).waiting, 1);

    assert!(total(&world.call(fast, 17, &fetch_of(topic, 3..4))) > 100_000);
    let (conn, id) = start(&mut world, &fetch(topic, 1));
    append(&mut world, topic, 0, 50_000);
    assert!(total(&world.receive::<FetchRequest>(conn, id)) > 50_000);
}

#[test]
fn a_stalled_reader_is_closed_only_after_the_timeout_and_while_another_waits() {
    let (mut world, topic) = backlog(3, 1, LIMIT, Sizes::default());
    let (stalled, _) = start(&mut world, &fetch(topic, 0));
    world.pass(69 * SECOND);
    let (other, id) = start(&mut world, &fetch_of(topic, 1..3));
    world.pass(100 * SECOND);
    assert_eq!(world.receive::<FetchRequest>(other, id).responses, []);
    assert_eq!(world.closed(stalled), None);

    assert!(total(&world.call(other, 17, &fetch_of(topic, 1..2))) > LIMIT);
    assert_eq!(world.closed(stalled), Some(&CloseWhy::Stalled));
}

#[test]
fn a_fetch_that_times_out_keeps_its_position() {
    let (mut world, topic) = backlog(3, 1, LIMIT, Sizes::default());
    let (holder, _) = start(&mut world, &fetch(topic, 0));
    let (early, id) = start(&mut world, &fetch_of(topic, 1..3));
    world.pass(SECOND);
    let response = world.receive::<FetchRequest>(early, id);
    assert_eq!((response.throttle_time_ms, response.responses), (1, vec![]));
    let (late, _) = start(&mut world, &fetch_of(topic, 2..3));
    world.send(early, 17, &fetch_of(topic, 1..2));
    world.hang_up(holder);
    assert!(world.has_response(early) && !world.has_response(late));
}

#[test]
fn a_fetch_of_one_partition_waits_for_memory_beyond_its_deadline() {
    let (mut world, topic) = backlog(2, 1, LIMIT, Sizes::default());
    let readers = start_readers(&mut world, topic, 2);
    let [(holder, _), (waiter, id)] = [readers[0], readers[1]];
    world.pass(10 * SECOND);
    assert!(!world.has_response(waiter));
    world.hang_up(holder);
    assert!(total(&world.receive::<FetchRequest>(waiter, id)) > LIMIT);
}

#[test]
fn a_fetch_of_one_partition_does_not_delay_the_heartbeats_of_its_connection() {
    let (mut world, topic) = backlog(2, 1, LIMIT, Sizes::default());
    start(&mut world, &fetch(topic, 0));
    let member = world.connect();
    world.call(member, 5, &JoinGroupRequest::default());
    let id = world.send(member, 17, &fetch_of(topic, 1..2));
    world.pass(SECOND);
    assert_eq!(world.receive::<FetchRequest>(member, id).responses, []);
}

#[test]
fn responses_follow_the_rate_of_the_reader() {
    let (mut world, topic) = backlog(1, 60, 1_000, Sizes::default());
    let conn = world.connect();
    let kilobytes = [0, 0, 0, 4, 0].map(|seconds| {
        let id = world.send(conn, 17, &fetch(topic, 0));
        world.pass(seconds * SECOND);
        total(&world.receive::<FetchRequest>(conn, id)).div_ceil(5_000) * 5
    });
    assert_eq!(kilobytes, [10, 20, 40, 40, 5]);
}

#[test]
fn short_responses_rotate_behind_the_first_partition_and_ignore_min_bytes() {
    let (mut world, topic) = backlog(3, 2, 50_000, Sizes::default());
    let conn = world.connect();
    let request = FetchRequest {
        min_bytes: 1_000_000,
        ..fetch_of(topic, 0..3)
    };
    let served = [(); 4].map(|()| {
        let response = world.call(conn, 17, &request);
        let partitions = response.responses[0].partitions.iter();
        Vec::from_iter(partitions.map(|partition| bytes(partition) / 50_000))
    });
    assert_eq!(served, [[1, 0, 0], [1, 1, 0], [1, 0, 1], [1, 0, 0]]);
}

#[test]
fn the_rotation_keeps_to_the_limits_of_the_client() {
    let (mut world, topic) = backlog(3, 1, 50_000, Sizes::default());
    let conn = world.connect();
    let mut request = fetch_of(topic, 0..3);
    request.topics[0].partitions[1].partition_max_bytes = 40_000;
    let served = [(); 2].map(|()| {
        let response = world.call(conn, 17, &request);
        let partitions = response.responses[0].partitions.iter();
        Vec::from_iter(partitions.map(|partition| bytes(partition) / 50_000))
    });
    assert_eq!(served, [[1, 0, 0], [1, 0, 1]]);
}

#[test]
fn a_producer_whose_writes_stall_leaves_memory_to_others() {
    let mut world = World::with(&[("trialog.memory.bytes", "67108864")]);
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let request = produce(-1, topic, 0, &["x".repeat(500_000).leak()]);
    while !world.paused(conn) {
        world.send(conn, 13, &request);
    }
    assert!(world.node.accepts_large_produce());
}

#[test]
fn a_large_batch_is_reserved_before_it_is_read_from_disk() {
    let uncached = Sizes {
        hot_bytes: 0,
        cold_bytes: 0,
        ..Sizes::default()
    };
    let (mut world, topic) = backlog(6, 2, 2 * LIMIT, uncached);
    let mut readers = start_readers(&mut world, topic, 6);
    while !readers.is_empty() {
        while let Some(effect) = world.waiting.pop_front() {
            world.happen(effect);
            let reading = world.waiting.iter().map(|effect| match effect {
                Effect::Disk {
                    op: DiskOp::Read { len, .. },
                    ..
                } => u64::from(*len),
                _ => 0,
            });
            let used_bytes = usage(&world, Budget::SlowFetches).used_bytes;
            assert!(used_bytes < 4 * LIMIT as u64, "{used_bytes}");
            // The cache pays for one block that is read ahead.
            assert!(reading.sum::<u64>() <= used_bytes + (256 << 10));
        }
        let served = readers
            .iter()
            .position(|(conn, _)| world.has_response(*conn));
        let (conn, id) = readers.remove(served.expect("one batch always proceeds"));
        assert!(total(&world.receive::<FetchRequest>(conn, id)) > 2 * LIMIT);
    }
}

#[test]
fn a_large_query_waits_and_a_small_one_does_not() {
    let (mut world, _) = backlog(200, 0, 0, Sizes::default());
    let request = |topics| MetadataRequest {
        topics,
        ..Default::default()
    };
    let mut clients = Vec::new();
    while usage(&world, Budget::Responses).waiting < 3 {
        let conn = world.connect();
        clients.push((conn, world.send(conn, 12, &request(None))));
        world.settle();
    }
    let other = world.connect();
    world.call(other, 12, &request(Some(Vec::new())));
    world.hang_up(clients.pop().unwrap().0);
    for (conn, id) in clients {
        let response = world.receive::<MetadataRequest>(conn, id);
        assert_eq!(response.topics[0].partitions.len(), 200);
        world.settle();
    }
    assert_eq!(usage(&world, Budget::Responses).used_bytes, 0);
}

/// A topic whose partitions each have so many batches.
fn backlog(partitions: i32, batches: usize, value_bytes: usize, sizes: Sizes) -> (World, Uuid) {
    let sizes = Sizes {
        response_bytes: Some(LIMIT as u64),
        ..sizes
    };
    let mut world = World::sized(&[], sizes);
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", partitions);
    for partition in 0..partitions {
        (0..batches).for_each(|_| append(&mut world, topic, partition, value_bytes));
    }
    (world, topic)
}

fn append(world: &mut World, topic: Uuid, partition: i32, value_bytes: usize) {
    let conn = world.connect();
    let request = produce(-1, topic, partition, &["x".repeat(value_bytes).leak()]);
    assert_eq!(
        produced(&world.call(conn, 13, &request)).error_code,
        ErrorCode::NONE
    );
}

fn fetch_of(topic: Uuid, partitions: std::ops::Range<i32>) -> FetchRequest {
    let mut request = fetch(topic, 0);
    request.topics[0].partitions = Vec::from_iter(partitions.map(|partition| FetchPartition {
        partition,
        partition_max_bytes: 1_000_000,
        ..Default::default()
    }));
    request
}

fn start(world: &mut World, request: &FetchRequest) -> (ConnId, i32) {
    let conn = world.connect();
    (conn, world.send(conn, 17, request))
}

/// Each reads another partition, so they share no memory.
fn start_readers(world: &mut World, topic: Uuid, count: i32) -> Vec<(ConnId, i32)> {
    Vec::from_iter((0..count).map(|index| start(world, &fetch_of(topic, index..index + 1))))
}

fn total(response: &FetchResponse) -> usize {
    response.responses[0].partitions.iter().map(bytes).sum()
}

fn usage(world: &World, budget: Budget) -> BudgetUsage {
    let mut all = world.node.memory_usage().into_iter();
    all.find(|usage| usage.budget == budget).unwrap()
}
