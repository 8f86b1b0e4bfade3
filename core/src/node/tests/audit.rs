//! The audit trail: each administrative change is reported once, with its client, after its commit.

use std::time::Duration;

use trialog_base::event::{AdminChange, Event, OffsetReset};
use trialog_wire::create_partitions_request::CreatePartitionsTopic;
use trialog_wire::ids::{ConnId, Offset, PartitionIndex, ProducerId};
use trialog_wire::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use trialog_wire::leave_group_request::MemberIdentity;
use trialog_wire::metadata_request::MetadataRequestTopic;
use trialog_wire::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use trialog_wire::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use trialog_wire::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use trialog_wire::{
    ConsumerGroupHeartbeatRequest, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteGroupsRequest, DescribeGroupsRequest, ErrorCode, FindCoordinatorRequest,
    IncrementalAlterConfigsRequest, LeaveGroupRequest, MetadataRequest, OffsetCommitRequest,
    OffsetDeleteRequest, WriteTxnMarkersRequest,
};

use super::clients::{create_topic, topic_request};
use super::cluster::Cluster;
use super::world::World;

const SECOND: Duration = Duration::from_secs(1);

/// Takes the reported changes, and checks that they name the test's client at `address`.
fn take(events: &mut Vec<Event>, address: &str) -> Vec<AdminChange> {
    let mut changes = Vec::new();
    for event in events.extract_if(.., |event| matches!(event, Event::Audit(_))) {
        if let Event::Audit(event) = event {
            let by = [&event.by.user, &event.by.client_id, &event.by.address];
            assert_eq!(by.map(|text| text.as_str()), ["ANONYMOUS", "test", address]);
            changes.extend(event.changes);
        }
    }
    changes
}

impl World {
    fn take_changes(&mut self) -> Vec<AdminChange> {
        take(&mut self.events, "127.0.0.1")
    }
}

impl Cluster {
    /// The changes that any node has reported, once all have had the time to do so.
    pub(super) fn take_changes(&mut self) -> Vec<AdminChange> {
        self.until(SECOND, |_| false);
        let members = self.members.iter_mut();
        Vec::from_iter(members.flat_map(|member| take(&mut member.events, "10.0.0.9")))
    }
}

fn created(changes: &[AdminChange]) -> Vec<(&str, usize)> {
    Vec::from_iter(changes.iter().map(|change| match change {
        AdminChange::TopicCreated {
            topic, partitions, ..
        } => (topic.as_str(), *partitions),
        other => panic!("{other:?}"),
    }))
}

fn set_retention(kind: i8, name: &'static str, ms: &'static str) -> IncrementalAlterConfigsRequest {
    let property = if name.is_empty() {
        "log.retention.ms"
    } else {
        "retention.ms"
    };
    IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: kind,
            resource_name: name.into(),
            configs: vec![AlterableConfig {
                name: property.into(),
                value: Some(ms.into()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[test]
fn a_change_through_any_node_is_reported_once_with_its_client() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    for (at, name) in ["a", "b", "c"].into_iter().enumerate() {
        cluster.create(at, name, 2);
        assert_eq!(created(&cluster.take_changes()), [(name, 2)]);
    }
    for (at, name) in ["x", "y", "z"].into_iter().enumerate() {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some(name.into()),
                ..Default::default()
            }]),
            allow_auto_topic_creation: true,
            ..Default::default()
        };
        cluster.call(at, 9, &request);
        assert_eq!(created(&cluster.take_changes()), [(name, 1)]);
    }
}

#[test]
fn a_change_that_is_lost_with_its_controller_is_not_reported() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    let leader = cluster.leader().expect("a controller");
    cluster.isolate(leader);
    cluster.send_request(leader, 7, &topic_request("lost", 1));
    assert!(cluster.until(60 * SECOND, |cluster| cluster.leader().is_some()));
    cluster.isolated.clear();
    cluster.until(30 * SECOND, |_| false);
    cluster.create(leader, "kept", 1);
    assert_eq!(created(&cluster.take_changes()), [("kept", 1)]);
}

#[test]
fn a_request_that_changes_nothing_is_not_reported() {
    let mut world = World::ready();
    let conn = world.connect();
    create_topic(&mut world, conn, "t", 1);
    world.call(conn, 1, &set_retention(2, "t", "1000"));
    world.call(conn, 1, &set_retention(4, "", "1000"));
    assert_eq!(world.take_changes().len(), 3);

    let validation = CreateTopicsRequest {
        validate_only: true,
        ..topic_request("validated", 1)
    };
    world.call(conn, 7, &validation);
    world.call(conn, 7, &topic_request("t", 1));
    let validation = IncrementalAlterConfigsRequest {
        validate_only: true,
        ..set_retention(2, "t", "5")
    };
    world.call(conn, 1, &validation);
    world.call(conn, 1, &set_retention(2, "t", "soon"));
    world.call(conn, 1, &set_retention(2, "t", "1000"));
    world.call(conn, 1, &set_retention(4, "", "1000"));
    world.restart();
    assert_eq!(world.take_changes(), []);
}

#[test]
fn a_creation_in_several_batches_is_reported_completely() {
    let mut world = World::ready();
    world.node.controller.resize(4);
    let conn = world.connect();
    let mut request = topic_request("b", 7);
    request.topics.extend(topic_request("a", 5).topics);
    world.call(conn, 7, &request);
    assert_eq!(created(&world.take_changes()), [("a", 5), ("b", 7)]);
    for (previous, partitions) in [(5, 6), (6, 16)] {
        let request = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic {
                name: "a".into(),
                count: partitions as i32,
                assignments: None,
                ..Default::default()
            }],
            timeout_ms: 1_000,
            ..Default::default()
        };
        world.call(conn, 3, &request);
        let expected = AdminChange::PartitionsAdded {
            topic: "a".into(),
            partitions,
            previous,
        };
        assert_eq!(world.take_changes(), [expected]);
    }
}

/// A node with the topic `t` and a group coordinator.
fn coordinator() -> World {
    let mut world = World::with(&[("offsets.topic.num.partitions", "1")]);
    let conn = world.connect();
    let find = FindCoordinatorRequest {
        coordinator_keys: vec!["g".into()],
        ..Default::default()
    };
    world.call(conn, 4, &find);
    world.pass(SECOND);
    create_topic(&mut world, conn, "t", 2);
    world.events.clear();
    world
}

fn commit_request(partition: i32, offset: i64, leader_epoch: i32) -> OffsetCommitRequest {
    OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![OffsetCommitRequestPartition {
                partition_index: partition,
                committed_offset: offset,
                committed_leader_epoch: leader_epoch,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Commits without a member, and returns the reported changes.
fn commit(world: &mut World, conn: ConnId, request: &OffsetCommitRequest) -> Vec<AdminChange> {
    world.pass(SECOND);
    let response = world.call(conn, 8, request);
    assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::NONE);
    world.take_changes()
}

fn reset(partition: i32, previous: Option<i64>, offset: i64) -> Vec<AdminChange> {
    vec![AdminChange::OffsetsReset {
        group: "g".into(),
        topic: "t".into(),
        offsets: vec![OffsetReset {
            partition: PartitionIndex(partition),
            offset: Offset(offset),
            previous: previous.map(Offset),
        }],
    }]
}

#[test]
fn a_commit_without_a_member_is_reported_only_if_it_rewinds_or_skips() {
    let mut world = coordinator();
    let [consumer, restarted, tool] = [(); 3].map(|()| world.connect());
    for (conn, partition, offset, leader_epoch, expected) in [
        (consumer, 0, 10, -1, reset(0, None, 10)),
        (restarted, 1, 10, 0, vec![]),
        (consumer, 0, 20, -1, vec![]),
        (consumer, 0, 20, -1, vec![]),
        (restarted, 0, 30, 0, vec![]),
        (restarted, 0, 25, 0, reset(0, Some(30), 25)),
        (tool, 0, 90, -1, reset(0, Some(25), 90)),
        (tool, 1, 90, -1, reset(1, Some(10), 90)),
        (restarted, 0, 95, 0, vec![]),
        (tool, 1, 0, -1, reset(1, Some(90), 0)),
        (tool, 0, 99, -1, reset(0, Some(95), 99)),
    ] {
        let request = commit_request(partition, offset, leader_epoch);
        assert_eq!(commit(&mut world, conn, &request), expected, "{request:?}");
    }
}

#[test]
fn each_skip_of_a_tool_that_keeps_its_connection_is_reported() {
    let mut world = coordinator();
    let tool = world.connect();
    let describe = DescribeGroupsRequest {
        groups: vec!["g".into()],
        ..Default::default()
    };
    for (previous, offset) in [(None, 10), (Some(10), 20), (Some(20), 30)] {
        world.call(tool, 5, &describe);
        let changes = commit(&mut world, tool, &commit_request(0, offset, -1));
        assert_eq!(changes, reset(0, previous, offset));
    }
}

#[test]
fn a_reset_is_reported_only_after_its_commit() {
    let mut world = coordinator();
    let conn = world.connect();
    commit(&mut world, conn, &commit_request(0, 10, -1));
    world.hold_syncs = true;
    world.send(conn, 8, &commit_request(0, 0, -1));
    world.settle();
    world.pass(SECOND);
    assert_eq!(world.take_changes(), []);
    world.hold_syncs = false;
    world.settle();
    world.pass(SECOND);
    assert_eq!(world.take_changes(), reset(0, Some(10), 0));
}

#[test]
fn only_offsets_and_groups_that_exist_are_reported_as_deleted() {
    let mut world = coordinator();
    let conn = world.connect();
    commit(&mut world, conn, &commit_request(1, 10, -1));
    let partition = |partition_index| OffsetDeleteRequestPartition {
        partition_index,
        ..Default::default()
    };
    let offsets = OffsetDeleteRequest {
        group_id: "g".into(),
        topics: vec![OffsetDeleteRequestTopic {
            name: "t".into(),
            partitions: (0..3).map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    world.call(conn, 0, &offsets);
    let groups = DeleteGroupsRequest {
        groups_names: vec!["g".into(), "unknown".into()],
        ..Default::default()
    };
    world.call(conn, 2, &groups);
    let expected = [
        AdminChange::OffsetsDeleted {
            group: "g".into(),
            topic: "t".into(),
            partitions: Some(vec![PartitionIndex(1)]),
        },
        AdminChange::GroupDeleted("g".into()),
    ];
    assert_eq!(world.take_changes(), expected);
}

#[test]
fn a_removed_member_is_reported_once() {
    let mut world = coordinator();
    let conn = world.connect();
    let join = ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        instance_id: Some("worker-1".into()),
        rebalance_timeout_ms: 10_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(world.call(conn, 1, &join).error_code, ErrorCode::NONE);
    let removal = LeaveGroupRequest {
        group_id: "g".into(),
        members: vec![MemberIdentity {
            group_instance_id: join.instance_id,
            ..Default::default()
        }],
        ..Default::default()
    };
    world.call(conn, 5, &removal);
    world.call(conn, 5, &removal);
    let expected = AdminChange::MemberRemoved {
        group: "g".into(),
        member: "worker-1".into(),
    };
    assert_eq!(world.take_changes(), [expected]);
}

#[test]
fn an_administrators_marker_is_reported() {
    let mut world = coordinator();
    let conn = world.connect();
    let abort = WriteTxnMarkersRequest {
        markers: vec![WritableTxnMarker {
            producer_id: 7,
            topics: vec![WritableTxnMarkerTopic {
                name: "t".into(),
                partition_indexes: vec![1, 9],
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    world.call(conn, 1, &abort);
    let expected = AdminChange::TransactionEnded {
        topic: "t".into(),
        partition: PartitionIndex(1),
        producer: ProducerId(7),
        is_commit: false,
    };
    assert_eq!(world.take_changes(), [expected]);
}
