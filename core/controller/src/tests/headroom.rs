//! `trialog.max.replicas`.

use trialog_base::config::replica_limit;
use trialog_metadata::OFFSETS_TOPIC;
use trialog_wire::create_topics_request::CreatableReplicaAssignment;

use super::*;

const OK: ErrorCode = ErrorCode::NONE;
const REJECTED: ErrorCode = ErrorCode::POLICY_VIOLATION;

/// Broker 1 reports no limit, and broker 2 has one of 10.
fn world() -> World {
    let mut world = World::started(&[]);
    let file = Config::single(2, &["/a"], &[("trialog.max.replicas", "10")]).expect("valid");
    let mut broker = Registration {
        node_id: NodeId(2),
        log_dirs: vec![Uuid([112; 16])],
        ..me(2)
    };
    broker.features.extend(replica_limit::feature(&file));
    world.controller.register(broker, false);
    world.controller.unfence(NodeId(2));
    world.start(1);
    world
}

/// Creates topics in one request, each with so many partitions on one broker.
fn create(world: &mut World, topics: &[(&str, i32, i32)]) -> Vec<ErrorCode> {
    let topics = topics.iter().map(|&(name, partitions, broker)| {
        let assignments = (0..partitions).map(|partition_index| CreatableReplicaAssignment {
            partition_index,
            broker_ids: vec![broker],
            ..Default::default()
        });
        CreatableTopic {
            assignments: assignments.collect(),
            ..topic(name, -1)
        }
    });
    let results = world.create(topics.collect());
    results.into_iter().map(|(_, code, _)| code).collect()
}

#[test]
fn a_broker_counts_its_own_replicas_and_all_topics() {
    let world = &mut world();
    let topics = [("elsewhere", 100, 1), ("large", 9, 2), ("fits", 7, 2)];
    assert_eq!(create(world, &topics), [OK, REJECTED, OK]);
    assert_eq!(create(world, &[("a", 1, 2), ("b", 1, 1)]), [REJECTED, OK]);
    assert_eq!(create(world, &[("c", 1, 1)]), [REJECTED]);
    assert_eq!(create(world, &[(OFFSETS_TOPIC, 50, 2)]), [OK]);

    world.delete(&[OFFSETS_TOPIC, "fits"]);
    while world.controller.forget_removed() {}
    assert_eq!(create(world, &[("c", 7, 2)]), [OK]);
}

#[test]
fn a_stored_value_overrides_the_reported_one() {
    let world = &mut world();
    for (name, resource, value, expected) in [
        ("a", "", "30", OK),
        ("b", "2", "40", REJECTED),
        ("c", "2", "42", OK),
    ] {
        let record = trialog_wire::ConfigRecord {
            resource_type: Resource::BROKER,
            resource_name: resource.into(),
            name: "trialog.max.replicas".into(),
            value: Some(value.into()),
            ..Default::default()
        };
        let records = world.controller.write(vec![record.into()]);
        world.append(records);
        assert_eq!(create(world, &[(name, 20, 2)]), [expected]);
    }
}
