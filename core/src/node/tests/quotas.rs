//! Each quota holds a greedy client to its rate, in simulated time.

use std::time::Duration;

use trialog_base::config::quotas::QuotaKind;
use trialog_base::event::Event;
use trialog_base::io::CloseWhy;
use trialog_wire::alter_client_quotas_request::{EntityData, EntryData, OpData};
use trialog_wire::create_partitions_request::CreatePartitionsTopic;
use trialog_wire::describe_client_quotas_request::ComponentData;
use trialog_wire::ids::{ConnId, ListenerId};
use trialog_wire::metadata_request::MetadataRequestTopic;
use trialog_wire::{
    AlterClientQuotasRequest, ApiVersionsRequest, BrokerHeartbeatRequest, CreatePartitionsRequest,
    DeleteTopicsRequest, DescribeClientQuotasRequest, ErrorCode, F64Bits, FetchRequest,
    MetadataRequest, ProduceRequest,
};

use super::clients::{bytes, create_topic, fetch, fetched, produce, topic_request};
use super::world::World;

type Entity = &'static [(&'static str, Option<&'static str>)];

const CLIENT: Entity = &[("client-id", Some("test"))];
const TICK: Duration = Duration::from_millis(10);
/// The burst with the default windows, and the length of a measurement.
const BURST_SECONDS: u64 = 10;
const SECONDS: u64 = 60;

fn entry(entity: Entity, key: &'static str, value: Option<f64>) -> EntryData {
    let parts = entity.iter().map(|(kind, name)| EntityData {
        entity_type: (*kind).into(),
        entity_name: name.map(Into::into),
        ..Default::default()
    });
    EntryData {
        entity: parts.collect(),
        ops: vec![OpData {
            key: key.into(),
            value: F64Bits(value.unwrap_or(0.0).to_bits()),
            remove: value.is_none(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn alter(world: &mut World, conn: ConnId, entries: Vec<EntryData>) -> Vec<ErrorCode> {
    let request = AlterClientQuotasRequest {
        entries,
        ..Default::default()
    };
    let entries = world.call(conn, 1, &request).entries;
    entries.iter().map(|entry| entry.error_code).collect()
}

fn set(world: &mut World, entity: Entity, kind: QuotaKind, value: Option<f64>) {
    let conn = world.connect();
    let codes = alter(world, conn, vec![entry(entity, kind.key(), value)]);
    assert_eq!(codes, [ErrorCode::NONE]);
}

fn value(len: usize) -> &'static str {
    "v".repeat(len).leak()
}

/// Calls `act` for [`SECONDS`], as often as the node reads the connection, and returns the sum of its results.
fn greedily(world: &mut World, conn: ConnId, mut act: impl FnMut(&mut World) -> u64) -> u64 {
    let (end, mut sum) = (world.now.mono + Duration::from_secs(SECONDS), 0);
    while world.now.mono < end {
        match world.paused(conn) {
            true => world.pass(TICK),
            false => sum += act(world),
        }
    }
    sum
}

#[track_caller]
fn assert_rate(total: u64, per_second: u64, tolerance: u64) {
    let expected = per_second * (SECONDS + BURST_SECONDS);
    assert!(
        total.abs_diff(expected) <= tolerance,
        "{total}, not {expected}"
    );
}

#[test]
fn a_producer_is_held_to_its_rate_with_and_without_responses() {
    for acks in [0, -1] {
        let mut world = World::ready();
        let conn = world.connect();
        let topic = create_topic(&mut world, conn, "t", 1);
        set(&mut world, CLIENT, QuotaKind::Produce, Some(10_000.0));
        let request = produce(acks, topic, 0, &[value(9880)]);
        let total = greedily(&mut world, conn, |world| {
            let id = world.send(conn, 13, &request);
            world.settle();
            if acks != 0 {
                let response = world.receive::<ProduceRequest>(conn, id);
                assert_eq!(response.throttle_time_ms > 0, world.paused(conn));
                assert!(response.throttle_time_ms <= 1010);
            }
            10_000
        });
        assert_rate(total, 10_000, 20_000);
    }
}

#[test]
fn pipelined_requests_wait_for_the_throttle_and_survive_a_disconnect() {
    let mut world = World::with(&[("queued.max.requests", "2")]);
    let (conn, other) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, conn, "t", 1);
    set(&mut world, CLIENT, QuotaKind::Produce, Some(100.0));
    for _ in 0..10 {
        world.send(conn, 13, &produce(0, topic, 0, &[value(2000)]));
    }
    world.settle();
    assert_eq!(
        fetched(&world.call(other, 17, &fetch(topic, 0))).high_watermark,
        1
    );
    world.send(other, 17, &fetch(topic, 1));
    assert!(
        !world.paused(other),
        "the nine queued requests starve others"
    );
    world.hang_up(conn);
    world.settle();
    world.read_all(other);
    assert_eq!(
        fetched(&world.call(other, 17, &fetch(topic, 0))).high_watermark,
        10
    );
}

#[test]
fn a_raised_quota_takes_effect_at_once_and_a_restart_keeps_it() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    set(&mut world, CLIENT, QuotaKind::Produce, Some(1.0));
    let request = produce(-1, topic, 0, &[value(20_000)]);
    assert!(world.call(conn, 13, &request).throttle_time_ms > 20_000_000);
    set(&mut world, CLIENT, QuotaKind::Produce, Some(1000.0));
    assert!(!world.paused(conn));
    world.restart();
    let conn = world.connect();
    let millis = world.call(conn, 13, &request).throttle_time_ms;
    assert!((10_000..10_200).contains(&millis), "{millis}");
}

#[test]
fn a_consumer_is_held_to_its_rate() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    world.call(conn, 13, &produce(-1, topic, 0, &[value(9900)]));
    set(
        &mut world,
        &[("user", None)],
        QuotaKind::Fetch,
        Some(10_000.0),
    );
    let total = greedily(&mut world, conn, |world| {
        let response = world.call(conn, 17, &fetch(topic, 0));
        assert_eq!(response.throttle_time_ms > 0, response.responses.is_empty());
        match response.throttle_time_ms {
            0 => bytes(fetched(&response)) as u64,
            _ => 0,
        }
    });
    assert_rate(total, 10_000, 20_000);
}

#[test]
fn a_throttled_fetch_leaves_its_partitions_due() {
    let mut world = World::ready();
    let (conn, producer) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, conn, "t", 1);
    world.call(producer, 13, &produce(-1, topic, 0, &[value(5000)]));
    world.call(producer, 13, &produce(-1, topic, 0, &["second"]));
    set(&mut world, CLIENT, QuotaKind::Fetch, Some(100.0));
    let in_session = |session_id, session_epoch, offset| FetchRequest {
        session_id,
        session_epoch,
        ..fetch(topic, offset)
    };
    // A batch above the burst is served, but nothing after it.
    let first = world.call(conn, 17, &in_session(0, 0, 0));
    assert!((5000..5100).contains(&bytes(fetched(&first))));
    let id = first.session_id;
    let throttled = world.call(conn, 17, &in_session(id, 1, 1));
    assert_eq!((throttled.session_id, throttled.responses.len()), (id, 0));
    let unchanged = FetchRequest {
        topics: Vec::new(),
        ..in_session(id, 2, 1)
    };
    let request = world.send(conn, 17, &unchanged);
    world.pass(Duration::from_millis(throttled.throttle_time_ms as u64 - 1));
    assert!(!world.has_response(conn));
    world.pass(Duration::from_millis(1));
    assert!(bytes(fetched(&world.receive::<FetchRequest>(conn, request))) > 0);
}

#[test]
fn requests_are_held_to_their_share_of_time() {
    let mut world = World::ready();
    let conn = world.connect();
    // 200 µs per second, and a request costs 20 µs and about 100 bytes.
    set(&mut world, CLIENT, QuotaKind::Request, Some(0.02));
    let request = MetadataRequest::default();
    let total = greedily(&mut world, conn, |world| {
        let response = world.call(conn, 12, &request);
        assert_eq!(response.throttle_time_ms > 0, world.paused(conn));
        21
    });
    assert_rate(total, 200, 300);
}

#[test]
fn handshakes_replicas_and_brokers_are_exempt() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    for kind in [QuotaKind::Fetch, QuotaKind::Request] {
        set(
            &mut world,
            CLIENT,
            kind,
            Some(if kind == QuotaKind::Fetch { 1.0 } else { 1e-9 }),
        );
    }
    let controller = world.connect_at(ListenerId(1));
    let mut replica = fetch(topic, 0);
    replica.replica_state.replica_id = 2;
    replica.max_wait_ms = 0;
    for _ in 0..3 {
        assert_eq!(world.call(conn, 17, &replica).throttle_time_ms, 0);
        let heartbeat = world.call(controller, 1, &BrokerHeartbeatRequest::default());
        assert_eq!(heartbeat.throttle_time_ms, 0);
    }
    let versions = ApiVersionsRequest::default();
    assert_eq!(world.call(conn, 2, &versions).throttle_time_ms, 0);
    assert_eq!(world.call(conn, 2, &versions).throttle_time_ms, 1000);
}

#[test]
fn topic_changes_are_held_to_their_rate() {
    // Version 7 is rejected, and version 5 is delayed.
    for version in [7, 5] {
        let mut world = World::with(&[("controller.quota.window.num", "10")]);
        let conn = world.connect();
        set(&mut world, CLIENT, QuotaKind::Mutation, Some(2.0));
        let mut request = topic_request("t", 4);
        request.validate_only = true;
        let total = greedily(&mut world, conn, |world| {
            let response = world.call(conn, version, &request);
            assert_eq!(response.throttle_time_ms > 0, world.paused(conn));
            let code = response.topics[0].error_code;
            let is_rejected = version == 7 && world.paused(conn);
            assert_eq!(code == ErrorCode::THROTTLING_QUOTA_EXCEEDED, is_rejected);
            4 * u64::from(code == ErrorCode::NONE)
        });
        assert_rate(total, 2, 4);
    }
}

#[test]
fn automatic_creations_are_held_to_the_rate() {
    let mut world = World::with(&[("num.partitions", "12")]);
    let conn = world.connect();
    set(&mut world, CLIENT, QuotaKind::Mutation, Some(1.0));
    let topics = ["a", "b"].map(|name| MetadataRequestTopic {
        name: Some(name.into()),
        ..Default::default()
    });
    let request = MetadataRequest {
        topics: Some(topics.into()),
        ..Default::default()
    };
    for (wait_ms, created) in [(0, 1), (999, 1), (1, 2)] {
        world.pass(Duration::from_millis(wait_ms));
        world.call(conn, 12, &request);
        assert_eq!(world.node.image.topics.len(), created);
    }
}

#[test]
fn growth_and_deletion_count_as_mutations() {
    let mut world = World::ready();
    let conn = world.connect();
    create_topic(&mut world, conn, "t", 1);
    set(&mut world, CLIENT, QuotaKind::Mutation, Some(1.0));
    let grow = |count| CreatePartitionsRequest {
        topics: vec![CreatePartitionsTopic {
            name: "t".into(),
            count,
            assignments: None,
            ..Default::default()
        }],
        timeout_ms: 1000,
        ..Default::default()
    };
    let delete = DeleteTopicsRequest {
        topic_names: vec!["t".into()],
        timeout_ms: 1000,
        ..Default::default()
    };
    let exceeded = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
    assert_eq!(world.call(conn, 3, &grow(15)).throttle_time_ms, 0);
    let response = world.call(conn, 3, &grow(16));
    assert_eq!(
        (response.results[0].error_code, response.throttle_time_ms),
        (exceeded, 3000)
    );
    let other = world.connect();
    assert_eq!(
        world.call(other, 5, &delete).responses[0].error_code,
        exceeded
    );
    world.pass(Duration::from_secs(3));
    let response = world.call(conn, 4, &delete);
    assert_eq!(
        (response.responses[0].error_code, response.throttle_time_ms),
        (ErrorCode::NONE, 15_000)
    );
}

#[test]
fn connections_above_the_rate_of_their_address_are_closed_after_a_delay() {
    let mut world = World::ready();
    set(
        &mut world,
        &[("ip", Some("::ffff:127.0.0.1"))],
        QuotaKind::Connection,
        Some(2.0),
    );
    let mut accepted = 0;
    for _ in 0..SECONDS * 10 {
        let conn = world.connect();
        let is_held = world.paused(conn);
        assert_eq!(world.closed(conn), None);
        accepted += u64::from(!is_held);
        world.pass(TICK * 10);
    }
    assert_rate(accepted, 2, 1);
    world.pass(Duration::from_secs(1));
    let rate = CloseWhy::ConnectionRate { of_address: true };
    let closed = world
        .events
        .iter()
        .filter(|event| matches!(event, Event::ConnectionClosed { why, .. } if *why == rate));
    assert_eq!(closed.count() as u64, SECONDS * 10 - accepted);
}

#[test]
fn connections_above_the_rate_of_the_broker_wait() {
    for name in [
        "max.connection.creation.rate",
        "listener.name.plaintext.max.connection.creation.rate",
    ] {
        let mut world = World::with(&[(name, "3"), ("socket.listen.backlog.size", "300")]);
        let conns: Vec<ConnId> = (0..300).map(|_| world.connect()).collect();
        let controller = world.connect_at(ListenerId(1));
        assert!(!world.paused(controller));
        world.pass(Duration::from_secs(SECONDS));
        let admitted = conns.iter().take_while(|conn| !world.paused(**conn));
        assert_rate(admitted.count() as u64, 3, 1);
        assert!(conns.iter().all(|conn| world.closed(*conn).is_none()));
    }
}

#[test]
fn invalid_quotas_are_rejected() {
    let mut world = World::ready();
    let conn = world.connect();
    let (bytes, connections) = (QuotaKind::Produce.key(), QuotaKind::Connection.key());
    let cases: [(Entity, _, f64); 10] = [
        (&[], bytes, 1.0),
        (&[("group", None)], bytes, 1.0),
        (&[("user", Some(""))], bytes, 1.0),
        (&[("ip", None), ("user", None)], connections, 1.0),
        (&[("ip", Some("app.example"))], connections, 1.0),
        (&[("ip", None)], bytes, 1.0),
        (&[("ip", None)], connections, 3e9),
        (CLIENT, connections, 1.0),
        (CLIENT, bytes, 0.0),
        (CLIENT, bytes, 1.5),
    ];
    let invalid = cases.map(|(entity, key, value)| vec![entry(entity, key, Some(value))]);
    for entries in invalid
        .into_iter()
        .chain([vec![entry(CLIENT, bytes, Some(1.0)); 2]])
    {
        let codes = alter(&mut world, conn, entries.clone());
        assert_eq!(codes, [ErrorCode::INVALID_REQUEST], "{entries:?}");
    }
    assert!(world.node.image.quotas.is_empty());
}

#[test]
fn filters_select_entities_whatever_the_order_of_their_parts() {
    let mut world = World::ready();
    let conn = world.connect();
    let entities: [Entity; 4] = [
        &[("user", Some("alice"))],
        &[("user", None)],
        &[("user", Some("alice")), ("client-id", Some("app"))],
        &[("client-id", Some("app")), ("user", Some("alice"))],
    ];
    for (entity, value) in entities.into_iter().zip([1.0, 2.0, 3.0, 4.0]) {
        set(&mut world, entity, QuotaKind::Produce, Some(value));
    }
    let mut values = |match_type, name: Option<&'static str>, strict| {
        let request = DescribeClientQuotasRequest {
            components: vec![ComponentData {
                entity_type: "user".into(),
                match_type,
                r#match: name.map(Into::into),
                ..Default::default()
            }],
            strict,
            ..Default::default()
        };
        let entries = world.call(conn, 1, &request).entries?;
        let values = entries.iter().flat_map(|entry| &entry.values);
        Some(Vec::from_iter(
            values.map(|value| f64::from_bits(value.value.0)),
        ))
    };
    assert_eq!(values(0, Some("alice"), false), Some(vec![4.0, 1.0]));
    assert_eq!(values(0, Some("alice"), true), Some(vec![1.0]));
    assert_eq!(values(1, None, false), Some(vec![2.0]));
    assert_eq!(values(2, None, true), Some(vec![2.0, 1.0]));
    assert_eq!(values(0, None, false), None);
}
