//! Connection limits, request budgets, and the responses for partitions whose logs are not open yet.

use std::time::Duration;

use trialog_base::io::{CloseWhy, Effect, Input};
use trialog_wire::fetch_request::FetchPartition;
use trialog_wire::ids::Uuid;
use trialog_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::metadata_request::MetadataRequestTopic;
use trialog_wire::{ErrorCode, ListOffsetsRequest, MetadataRequest, ProduceRequest};

use super::clients::{create_topic, fetch, fetched, produce, produced, topic_request};
use super::world::World;

/// A request for the end offset of partition 0 of `t`.
fn end() -> ListOffsetsRequest {
    ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: "t".into(),
            partitions: vec![ListOffsetsPartition {
                timestamp: -1,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[test]
fn a_connection_too_many_is_closed_until_another_ends() {
    let mut world = World::with(&[("max.connections.per.ip", "2")]);
    let (first, second) = (world.connect(), world.connect());
    let third = world.connect();
    let limit = CloseWhy::TooManyConnections {
        of: Some("127.0.0.1".to_owned()),
        limit: 2,
    };
    assert_eq!(world.closed(third), Some(&limit));
    create_topic(&mut world, second, "t", 1);
    world.hang_up(first);
    let fourth = world.connect();
    assert_eq!(world.closed(fourth), None);
    create_topic(&mut world, fourth, "u", 1);
}

#[test]
fn a_connection_beyond_the_limit_waits_for_a_free_slot() {
    let mut world = World::with(&[
        ("listener.name.plaintext.max.connections", "2"),
        ("socket.listen.backlog.size", "2"),
    ]);
    let (first, second) = (world.connect(), world.connect());
    let (third, fourth) = (world.connect(), world.connect());
    assert!(!world.paused(second) && world.paused(third) && world.paused(fourth));
    // Further connections are not queued.
    let fifth = world.connect();
    let (of, limit) = (None, 2);
    let too_many = CloseWhy::TooManyConnections { of, limit };
    assert_eq!(world.closed(fifth), Some(&too_many));
    world.hang_up(fifth);
    assert!(world.paused(third), "it never counted");
    world.hang_up(first);
    assert!(!world.paused(third) && world.paused(fourth));
    create_topic(&mut world, third, "t", 1);
    // A queued connection that closes leaves the queue.
    let sixth = world.connect();
    world.hang_up(fourth);
    assert!(world.paused(sixth));
    world.hang_up(third);
    assert!(!world.paused(sixth));
    create_topic(&mut world, sixth, "u", 1);
    let waits = world.connect();
    world.step(Input::Shutdown);
    world.settle();
    assert_eq!(world.closed(waits), Some(&CloseWhy::Shutdown));
}

#[test]
fn a_sender_is_paused_while_too_many_requests_wait() {
    let mut world = World::with(&[("queued.max.requests", "2")]);
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let busy = world.connect();
    for _ in 0..3 {
        // A waiting fetch blocks the later requests of its connection.
        world.send(busy, 17, &fetch(topic, 0));
    }
    assert!(!world.paused(busy), "one has begun, two wait");
    world.send(busy, 17, &fetch(topic, 0));
    assert!(world.paused(busy));
    world.call(conn, 13, &produce(-1, topic, 0, &["a"]));
    world.settle();
    assert!(!world.paused(busy), "its requests have completed");
}

/// Two connections whose requests wait behind a long poll fill the shared request queue, and keep it full.
#[test]
fn who_has_one_request_at_a_time_is_served_though_the_queue_is_full() {
    let mut world = World::with(&[("queued.max.requests", "20")]);
    let honest = world.connect();
    let topic = create_topic(&mut world, honest, "t", 1);
    let (mut request, strangers) = (fetch(topic, 0), [world.connect(), world.connect()]);
    request.max_wait_ms = i32::MAX;
    request.min_bytes = i32::MAX;
    for conn in strangers {
        for _ in 0..15 {
            world.send(conn, 17, &request);
        }
    }
    world.settle();
    assert!(!world.paused(strangers[0]) && world.paused(strangers[1]));
    for _ in 0..3 {
        world.call(honest, 13, &produce(-1, topic, 0, &["a"]));
        assert!(!world.paused(honest));
    }
    let newcomer = world.connect();
    world.call(newcomer, 8, &end());
    assert!(!world.paused(newcomer));
    // A client that sends a second request before the first response is paused until that response.
    let first = world.send(honest, 13, &produce(-1, topic, 0, &["a"]));
    assert!(world.paused(honest));
    world.settle();
    world.receive::<trialog_wire::ProduceRequest>(honest, first);
    assert!(!world.paused(honest));
    // Once the budget has space again, all connections resume.
    world.hang_up(strangers[0]);
    world.settle();
    assert!(!world.paused(strangers[1]));
}

/// A request frees its queue space when it starts, not only when it completes.
#[test]
fn a_request_that_starts_frees_queue_space() {
    let mut world = World::with(&[("queued.max.requests", "2")]);
    let (conn, other) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, conn, "t", 1);
    let mut request = fetch(topic, 0);
    request.max_wait_ms = 10;
    world.send(conn, 17, &request);
    request.max_wait_ms = i32::MAX;
    world.send(conn, 17, &request);
    for _ in 0..3 {
        world.send(other, 17, &request);
    }
    world.settle();
    assert!(world.paused(other), "three requests wait");
    world.pass(std::time::Duration::from_millis(10));
    assert!(!world.paused(other));
}

/// The frames of three large waiting fetches could exhaust the budget indefinitely.
#[test]
fn who_has_one_request_at_a_time_is_served_though_the_budget_is_spent() {
    let mut world = World::with(&[
        ("socket.request.max.bytes", "200"),
        ("queued.max.request.bytes", "200"),
    ]);
    let honest = world.connect();
    let topic = create_topic(&mut world, honest, "t", 1);
    let mut request = fetch(topic, 0);
    request.max_wait_ms = i32::MAX;
    request.min_bytes = i32::MAX;
    for _ in 0..3 {
        let stranger = world.connect();
        world.send(stranger, 17, &request);
    }
    world.settle();
    for _ in 0..3 {
        world.call(honest, 13, &produce(-1, topic, 0, &["a"]));
        assert!(!world.paused(honest));
    }
}

/// A waiting fetch uses many times the memory of its frame: ten of them would use gigabytes.
#[test]
fn a_fetch_of_many_partitions_waits_only_if_it_fits_the_budget() {
    let mut world = World::with(&[
        ("socket.request.max.bytes", "1000000"),
        ("queued.max.request.bytes", "1000000"),
    ]);
    let (first, second) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, first, "t", 1);
    let mut request = fetch(topic, 0);
    request.max_wait_ms = 1000;
    let small = request.clone();
    let one = request.topics[0].partitions[0].clone();
    let unknown = (1..1500).map(|partition| FetchPartition {
        partition,
        ..one.clone()
    });
    request.topics[0].partitions.extend(unknown);
    let waits = world.send(first, 17, &request);
    world.settle();
    assert!(!world.has_response(first));
    world.call(second, 17, &request);
    // Other fetches still wait.
    let waits_too = world.send(second, 17, &small);
    world.settle();
    assert!(!world.has_response(second));
    world.pass(std::time::Duration::from_secs(1));
    world.receive::<trialog_wire::FetchRequest>(first, waits);
    world.receive::<trialog_wire::FetchRequest>(second, waits_too);
    // A completed request holds none of the budget.
    world.send(second, 17, &request);
    world.settle();
    assert!(!world.has_response(second));
}

#[test]
fn metadata_of_many_topics_is_built_in_chunks_with_the_same_result() {
    let mut world = World::ready();
    let conn = world.connect();
    let mut names = Vec::new();
    for nth in 0..6 {
        let mut request = topic_request("t", 3);
        let one = request.topics[0].clone();
        request.topics = (0..25)
            .map(|n| trialog_wire::create_topics_request::CreatableTopic {
                name: format!("t{nth}-{n}").into(),
                ..one.clone()
            })
            .collect();
        names.extend(request.topics.iter().map(|topic| topic.name.clone()));
        world.call(conn, 7, &request);
    }
    names.sort_unstable();
    for version in 0..=13 {
        let by_name = |name: &trialog_wire::Str| MetadataRequestTopic {
            name: Some(name.clone()),
            ..Default::default()
        };
        let operations = version >= 8;
        let request = |topics| MetadataRequest {
            topics,
            allow_auto_topic_creation: true,
            include_cluster_authorized_operations: operations && version <= 10,
            include_topic_authorized_operations: operations,
            ..Default::default()
        };
        let all = if version == 0 { Some(Vec::new()) } else { None };
        let all = world.call(conn, version, &request(all));
        let named = names.iter().map(by_name).collect();
        let named = world.call(conn, version, &request(Some(named)));
        assert_eq!(all, named, "version {version}");
        assert_eq!(all.topics.len(), 150);
    }
}

/// The response for very many partitions is built in chunks, and equals the responses for a few topics at a time.
#[test]
fn metadata_of_many_named_partitions_is_built_in_chunks_with_the_same_result() {
    let mut world = World::ready();
    let conn = world.connect();
    let mut requested = Vec::new();
    for name in ["a", "b", "c", "d"] {
        let created = world.call(conn, 7, &topic_request(name, 300));
        requested.push((name, created.topics[0].topic_id));
    }
    let metadata = |world: &mut World, version, topics: Vec<MetadataRequestTopic>| {
        let request = MetadataRequest {
            topics: Some(topics),
            allow_auto_topic_creation: true,
            ..Default::default()
        };
        world.call(conn, version, &request)
    };
    for (version, by_id) in [(1, false), (9, false), (13, false), (13, true)] {
        let topic = |(name, id): &(&'static str, Uuid)| MetadataRequestTopic {
            name: (!by_id).then(|| (*name).into()),
            topic_id: if by_id { *id } else { Uuid::ZERO },
            ..Default::default()
        };
        let few: Vec<_> = requested
            .iter()
            .flat_map(|one| metadata(&mut world, version, vec![topic(one)]).topics)
            .collect();
        // Each topic appears once, however often the request names it.
        let twice = requested.iter().chain(&requested).map(topic).collect();
        let many = metadata(&mut world, version, twice);
        assert_eq!(many.topics, few, "version {version}");
        assert_eq!(many.brokers.len(), 1);
    }
    let mut topics: Vec<_> = ["a", "b", "c", "new", "d"]
        .map(|name| MetadataRequestTopic {
            name: Some(name.into()),
            ..Default::default()
        })
        .into();
    let first = metadata(&mut world, 12, topics.clone());
    let new = first
        .topics
        .iter()
        .find(|t| t.name.as_deref() == Some("new"));
    assert!(new.expect("listed").error_code.is_retriable());
    topics.reverse();
    let second = metadata(&mut world, 12, topics);
    assert!(
        second
            .topics
            .iter()
            .all(|t| t.error_code == ErrorCode::NONE)
    );
}

/// The responses match Kafka's while a new topic is in the metadata but has no log yet.
#[test]
fn a_partition_that_opens_is_not_led_yet() {
    let mut world = World::ready();
    let conn = world.connect();
    let creating = world.send(conn, 7, &topic_request("t", 1));
    // The operations on the new log's directory are held, while its metadata record becomes durable.
    let other = world.connect();
    let mut held = Vec::new();
    let topic = loop {
        let metadata = world.call_now(
            other,
            12,
            &MetadataRequest {
                topics: Some(vec![MetadataRequestTopic {
                    name: Some("t".into()),
                    ..Default::default()
                }]),
                ..Default::default()
            },
        );
        if metadata.topics[0].error_code == ErrorCode::NONE {
            break metadata.topics[0].topic_id;
        }
        let effect = world.waiting.pop_front().expect("the topic comes");
        world.happen(effect);
    };
    held.extend(world.waiting.drain(..));
    assert!(held.iter().any(|e| matches!(e, Effect::Disk { .. })));
    let early = world.call_now(other, 17, &fetch(topic, 0));
    assert_eq!(
        fetched(&early).error_code,
        ErrorCode::NOT_LEADER_OR_FOLLOWER
    );
    let early = world.call_now(other, 8, &end());
    assert_eq!(
        early.topics[0].partitions[0].error_code,
        ErrorCode::NOT_LEADER_OR_FOLLOWER
    );
    // A produce waits for the log: rejecting it would break its producer's sequence.
    let waits = world.send(other, 13, &produce(-1, topic, 0, &["a"]));
    world.waiting.extend(held);
    world.settle();
    let response = world.receive::<trialog_wire::ProduceRequest>(other, waits);
    assert_eq!(produced(&response).error_code, ErrorCode::NONE);
    world.receive::<trialog_wire::CreateTopicsRequest>(conn, creating);
    let now = world.call(other, 8, &end());
    assert_eq!(now.topics[0].partitions[0].offset, 1);
}

/// KIP-207's OFFSET_NOT_AVAILABLE is for a new leader that has not caught up: a restart alone never shows it.
#[test]
fn the_end_is_known_at_once_after_a_crash() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    for acks in [-1, 1] {
        world.call(conn, 13, &produce(acks, topic, 0, &["a", "b"]));
    }
    world.restart();
    let conn = world.connect();
    let response = world.call_now(conn, 8, &end());
    let partition = &response.topics[0].partitions[0];
    assert_eq!(partition.error_code, ErrorCode::NONE);
    assert_eq!(partition.offset, 4);
}

#[test]
fn a_half_closed_connection_ends_after_its_last_response() {
    let mut world = World::ready();
    let (conn, idle) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, conn, "t", 1);
    let produce_id = world.send(conn, 13, &produce(-1, topic, 0, &["a"]));
    let lookup_id = world.send(conn, 7, &end());
    world.step(Input::HalfClosed { conn });
    world.step(Input::HalfClosed { conn: idle });
    assert_eq!(world.closed(idle), Some(&CloseWhy::HalfClosed));
    world.settle();
    let response = world.receive::<ProduceRequest>(conn, produce_id);
    assert_eq!(produced(&response).error_code, ErrorCode::NONE);
    assert_eq!(world.closed(conn), None);
    world.receive::<ListOffsetsRequest>(conn, lookup_id);
    assert_eq!(world.closed(conn), Some(&CloseWhy::HalfClosed));
}

#[test]
fn connections_that_clients_leave_behind_do_not_pile_up() {
    let mut world = World::ready();
    let admin = world.connect();
    let topic = create_topic(&mut world, admin, "t", 1);
    let mut long_poll = fetch(topic, 0);
    long_poll.min_bytes = 1;
    long_poll.max_wait_ms = i32::MAX;
    let left = [(); 100].map(|()| {
        let conn = world.connect();
        world.send(conn, 17, &long_poll);
        world.step(Input::HalfClosed { conn });
        conn
    });
    let open = |world: &World| {
        left.iter()
            .filter(|conn| world.closed(**conn).is_none())
            .count()
    };
    world.pass(Duration::from_millis(4_999));
    assert_eq!(open(&world), 100);
    world.pass(Duration::from_millis(1));
    assert_eq!(open(&world), 64);
    assert_eq!(world.closed(left[0]), Some(&CloseWhy::Abandoned));
    world.pass(Duration::from_secs(600));
    assert_eq!(open(&world), 0);
}

#[test]
fn a_connection_that_is_left_behind_keeps_its_queued_records() {
    let mut world = World::ready();
    let admin = world.connect();
    let [polled, written] = ["p", "w"].map(|name| create_topic(&mut world, admin, name, 1));
    let mut long_poll = fetch(polled, 0);
    long_poll.min_bytes = 1;
    long_poll.max_wait_ms = 20_000;
    for _ in 0..100 {
        let conn = world.connect();
        world.send(conn, 17, &long_poll);
        world.send(conn, 13, &produce(0, written, 0, &["a"]));
        world.step(Input::HalfClosed { conn });
    }
    world.pass(Duration::from_secs(30));
    let response = world.call(admin, 13, &produce(-1, written, 0, &["b"]));
    assert_eq!(produced(&response).base_offset, 100);
}
