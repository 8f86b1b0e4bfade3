//! DescribeConfigs that takes many steps, and requests on the controller listener.

use trialog_base::event::Event;
use trialog_base::io::Input;
use trialog_metadata::Resource;
use trialog_wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::ids::{ConnId, ListenerId};
use trialog_wire::*;

use super::clients::{create_topic, topic_request};
use super::world::World;
use crate::node::Phase;
use crate::node::scheduler::Scheduler;

fn of(kind: i8, names: &[Str]) -> DescribeConfigsRequest {
    let resources = names.iter().map(|name| DescribeConfigsResource {
        resource_type: kind,
        resource_name: name.clone(),
        ..Default::default()
    });
    DescribeConfigsRequest {
        resources: resources.collect(),
        ..Default::default()
    }
}

#[test]
fn many_resources_are_described_in_chunks_with_the_same_result() {
    let mut world = World::ready();
    let conn = world.connect();
    let mut request = topic_request("t", 1);
    let one = request.topics[0].clone();
    request.topics = (0..150)
        .map(|n| create_topics_request::CreatableTopic {
            name: format!("t{n}").into(),
            ..one.clone()
        })
        .collect();
    let names: Vec<Str> = request.topics.iter().map(|t| t.name.clone()).collect();
    world.call(conn, 7, &request);
    for version in 1..=4 {
        let combined = world.call(conn, version, &of(Resource::TOPIC, &names));
        assert_eq!(combined.results.len(), 150, "version {version}");
        for (name, result) in names.iter().zip(combined.results) {
            let alone = of(Resource::TOPIC, std::slice::from_ref(name));
            let alone = world.call_now(conn, version, &alone);
            assert_eq!(alone.results, [result], "version {version}");
        }
    }
}

/// One chunk has the properties of ten brokers.
#[test]
fn other_requests_complete_during_a_large_description() {
    let mut world = World::ready();
    let (many, few) = (world.connect(), world.connect());
    let repeated = of(Resource::BROKER, &vec!["1".into(); 305]);
    let described = world.send(many, 4, &repeated);
    for _ in 0..4 {
        world.call_now(few, 4, &ApiVersionsRequest::default());
        assert!(!world.has_response(many));
    }
    // Two requests make progress alternately.
    let second = world.send(few, 4, &of(Resource::BROKER, &vec!["1".into(); 25]));
    let mut steps = 0;
    while !world.has_response(many) {
        assert!(steps <= 8 || world.has_response(few), "the short one waits");
        world.step(Input::Wakeup);
        steps += 1;
    }
    assert!((20..=30).contains(&steps), "{steps} steps for what is left");
    let combined = world.receive::<DescribeConfigsRequest>(many, described);
    assert_eq!(combined.results.len(), 305);
    let first = &combined.results[0];
    assert!(first.configs.len() > 300);
    assert!(combined.results.iter().all(|result| result == first));
    let other = world.receive::<DescribeConfigsRequest>(few, second);
    assert_eq!(other.results, combined.results[..25]);
}

#[test]
fn a_description_ends_when_its_connection_closes() {
    let mut world = World::ready();
    let (gone, conn) = (world.connect(), world.connect());
    world.send(gone, 4, &of(Resource::BROKER, &vec!["1".into(); 500]));
    world.hang_up(gone);
    world.step(Input::Wakeup);
    let alone = world.call_now(conn, 4, &of(Resource::BROKER, &["1".into()]));
    assert_eq!(alone.results.len(), 1);
}

/// Sends DescribeCluster as an admin client that bootstraps from a controller.
fn describe_controllers(world: &mut World, conn: ConnId, version: i16) -> DescribeClusterResponse {
    let request = DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        endpoint_type: if version == 0 { 1 } else { 2 },
        ..Default::default()
    };
    world.call_now(conn, version, &request)
}

#[test]
fn a_controller_describes_the_controllers() {
    let mut world = World::ready();
    let conn = world.connect_at(ListenerId(1));
    for version in 1..=2 {
        let response = describe_controllers(&mut world, conn, version);
        assert_eq!(response.error_code, ErrorCode::NONE);
        assert_eq!((response.endpoint_type, response.controller_id), (2, 1));
        assert_eq!(response.cluster_authorized_operations, 0x1fa0);
        assert!(!response.cluster_id.is_empty());
        let brokers = response.brokers.iter();
        let endpoints: Vec<_> = brokers
            .map(|broker| (broker.broker_id, broker.host.as_str(), broker.port))
            .collect();
        assert_eq!(endpoints, [(1, "127.0.0.1", 9093)]);
    }
    let old = describe_controllers(&mut world, conn, 0);
    assert_eq!(old.error_code, ErrorCode::INVALID_REQUEST);
    let codes = [
        (1, ErrorCode::MISMATCHED_ENDPOINT_TYPE),
        (3, ErrorCode::UNSUPPORTED_ENDPOINT_TYPE),
    ];
    for (endpoint_type, code) in codes {
        let request = DescribeClusterRequest {
            endpoint_type,
            ..Default::default()
        };
        let rejected = world.call_now(conn, 1, &request);
        assert_eq!((rejected.error_code, rejected.brokers.len()), (code, 0));
    }
}

#[test]
fn a_controller_describes_what_a_broker_describes() {
    let mut world = World::ready();
    let broker = world.connect();
    create_topic(&mut world, broker, "t", 1);
    let controller = world.connect_at(ListenerId(1));
    for (kind, name) in [(Resource::BROKER, "1"), (Resource::TOPIC, "t")] {
        let request = of(kind, &[name.into()]);
        let response = world.call_now(controller, 4, &request);
        assert_eq!(response.results[0].error_code, ErrorCode::NONE);
        assert_eq!(response, world.call_now(broker, 4, &request));
    }
}

/// Apache Kafka accepts such a quota.
#[test]
fn a_quota_for_a_host_name_is_reported_at_the_start() {
    let mut world = World::ready();
    let is_warning = |event: &Event| matches!(event, Event::Note { message, .. } if message.contains("quota of app.example"));
    assert!(!world.events.iter().any(is_warning));
    let quota = (
        vec![("ip".into(), Some("app.example".into()))],
        "connection_creation_rate".into(),
    );
    world.node.image.quotas.insert(quota, F64Bits(0));
    world.node.phase = Phase::Starting;
    world.node.scheduler = Scheduler::new();
    world.step(Input::Wakeup);
    assert!(world.events.iter().any(is_warning));
}
