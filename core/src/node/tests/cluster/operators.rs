//! The requests of operators and partition leaders to the controller about replicas, sent through every node.

use trialog_base::event::AdminChange;
use trialog_wire::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use trialog_wire::alter_partition_request::{BrokerState, PartitionData, TopicData};
use trialog_wire::describe_topic_partitions_request::{Cursor, TopicRequest};
use trialog_wire::elect_leaders_request::TopicPartitions;
use trialog_wire::ids::PartitionIndex;
use trialog_wire::{
    AlterPartitionReassignmentsRequest, AlterPartitionRequest, DescribeLogDirsRequest,
    DescribeTopicPartitionsRequest, ElectLeadersRequest, ListPartitionReassignmentsRequest,
};

use super::*;

/// The listener of controllers.
const CONTROLLER: ListenerId = ListenerId(1);

impl Cluster {
    /// A topic `t` with a replica on every node.
    fn replicated(&mut self) -> Uuid {
        let topic = CreatableTopic {
            name: "t".into(),
            num_partitions: 1,
            replication_factor: 3,
            ..Default::default()
        };
        let request = CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: 10_000,
            ..Default::default()
        };
        let response = self.call(0, 7, &request);
        assert_eq!(response.topics[0].error_code, ErrorCode::NONE);
        self.all_led();
        response.topics[0].topic_id
    }

    fn partition(&self, id: Uuid) -> trialog_metadata::Partition {
        let node = self.members[0].node.as_ref().expect("it runs");
        let partition = node.image().topics.partition(id, 0);
        partition.expect("created").clone()
    }
}

#[test]
fn operators_order_replicas_and_elect_leaders_through_every_node() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    let id = cluster.replicated();
    cluster.take_changes();
    for at in 0..3 {
        let before = cluster.partition(id);
        let mut replicas = before.replicas.clone();
        replicas.rotate_left(1);
        let reassign = AlterPartitionReassignmentsRequest {
            timeout_ms: 10_000,
            topics: vec![ReassignableTopic {
                name: "t".into(),
                partitions: vec![ReassignablePartition {
                    replicas: Some(replicas.clone()),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = cluster.call(at, 1, &reassign);
        let result = &response.responses[0].partitions[0];
        assert_eq!(result.error_code, ErrorCode::NONE, "{result:?}");
        let listed = cluster.call(at, 0, &ListPartitionReassignmentsRequest::default());
        assert_eq!(
            (listed.error_code, listed.topics.len()),
            (ErrorCode::NONE, 0)
        );
        let elect = ElectLeadersRequest {
            topic_partitions: Some(vec![TopicPartitions {
                topic: "t".into(),
                partitions: vec![0],
                ..Default::default()
            }]),
            timeout_ms: 10_000,
            ..Default::default()
        };
        let response = cluster.call(at, 2, &elect);
        let result = &response.replica_election_results[0].partition_result[0];
        assert_eq!(result.error_code, ErrorCode::NONE, "{result:?}");
        cluster.all_led();
        let now = cluster.partition(id);
        assert_eq!(
            (now.replicas.clone(), now.leader.0),
            (replicas, now.replicas[0])
        );
        let changes = [
            AdminChange::Reassignment {
                topic: "t".into(),
                partition: PartitionIndex(0),
                replicas: now.replicas,
                previous: before.replicas,
            },
            AdminChange::Election {
                topic: "t".into(),
                partition: PartitionIndex(0),
                leader: now.leader,
                previous: before.leader,
                is_unclean: false,
            },
        ];
        assert_eq!(cluster.take_changes(), changes);
    }
}

#[test]
fn the_active_controller_alone_alters_an_isr() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    let id = cluster.replicated();
    let active = cluster.leader().expect("a controller");
    for at in 0..3 {
        let now = cluster.partition(id);
        let node = cluster.members[0].node.as_ref().expect("it runs");
        let epoch = |id: i32| node.image().brokers[&id].broker_epoch;
        let leader = now.leader.0;
        let request = AlterPartitionRequest {
            broker_id: leader,
            broker_epoch: epoch(leader),
            topics: vec![TopicData {
                topic_id: id,
                partitions: vec![PartitionData {
                    leader_epoch: now.leader_epoch.0,
                    partition_epoch: now.partition_epoch,
                    new_isr_with_epochs: vec![BrokerState {
                        broker_id: leader,
                        broker_epoch: epoch(leader),
                        ..Default::default()
                    }],
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let conn = cluster.send_to((at, CONTROLLER), 3, &request);
        let response = cluster.receive::<AlterPartitionRequest>(at, 3, conn);
        if at != active {
            assert_eq!(response.error_code, ErrorCode::NOT_CONTROLLER);
            continue;
        }
        let result = &response.topics[0].partitions[0];
        assert_eq!(
            (result.error_code, &result.isr),
            (ErrorCode::NONE, &vec![leader])
        );
        assert_eq!(result.partition_epoch, now.partition_epoch + 1);
        let node = cluster.members[at].node.as_ref().expect("it runs");
        let committed = node.image().topics.partition(id, 0).expect("created");
        assert!(
            committed.partition_epoch >= result.partition_epoch,
            "an acknowledged change is committed"
        );
    }
}

#[test]
fn a_node_describes_the_log_directories_of_its_replicas() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    cluster.replicated();
    let request = DescribeLogDirsRequest {
        topics: None,
        ..Default::default()
    };
    for at in 0..3 {
        let response = cluster.call(at, 5, &request);
        let [directory] = response.results.as_slice() else {
            panic!("{response:?}");
        };
        assert_eq!(
            (&*directory.log_dir, directory.error_code),
            ("/data", ErrorCode::NONE)
        );
        let topics: Vec<&str> = directory.topics.iter().map(|topic| &*topic.name).collect();
        assert_eq!(topics, ["t"], "and not the metadata log");
    }
}

/// The topics and partition indexes in each page of DescribeTopicPartitions.
fn describe_partitions(
    cluster: &mut Cluster,
    topics: &[&'static str],
    response_partition_limit: i32,
) -> Vec<Vec<(String, Vec<i32>)>> {
    let mut pages = Vec::new();
    let mut cursor = None;
    loop {
        let topics = topics.iter().map(|name| TopicRequest {
            name: (*name).into(),
            ..Default::default()
        });
        let request = DescribeTopicPartitionsRequest {
            topics: topics.collect(),
            response_partition_limit,
            cursor,
            ..Default::default()
        };
        let response = cluster.call(1, 0, &request);
        let topics = response.topics.into_iter().map(|topic| {
            let indexes = topic
                .partitions
                .iter()
                .map(|partition| partition.partition_index);
            (topic.name.expect("a name").to_string(), indexes.collect())
        });
        pages.push(topics.collect());
        let Some(next) = response.next_cursor else {
            return pages;
        };
        cursor = Some(Cursor {
            topic_name: next.topic_name,
            partition_index: next.partition_index,
            ..Default::default()
        });
    }
}

#[test]
fn partitions_are_described_in_pages_of_bounded_size() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    cluster.create(0, "a", 3);
    cluster.create(0, "b", 2);
    let topic = |name: &str, partitions: &[i32]| (name.to_owned(), partitions.to_vec());
    let expected = [
        vec![topic("a", &[0, 1])],
        vec![topic("a", &[2]), topic("b", &[0])],
        vec![topic("b", &[1])],
    ];
    assert_eq!(describe_partitions(&mut cluster, &[], 2), expected);
    let all = [vec![topic("a", &[0, 1, 2]), topic("b", &[0, 1])]];
    assert_eq!(describe_partitions(&mut cluster, &[], 2000), all);
    let named = [vec![topic("b", &[0, 1])], vec![topic("c", &[])]];
    assert_eq!(describe_partitions(&mut cluster, &["c", "b"], 2), named);

    let foreign = DescribeTopicPartitionsRequest {
        topics: vec![TopicRequest {
            name: "a".into(),
            ..Default::default()
        }],
        cursor: Some(Cursor {
            topic_name: "b".into(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let response = cluster.call(0, 0, &foreign);
    assert_eq!(response.topics[0].error_code, ErrorCode::INVALID_REQUEST);
}

#[test]
fn a_broker_rejects_invalid_properties_whichever_node_is_the_controller() {
    use trialog_wire::IncrementalAlterConfigsRequest;
    use trialog_wire::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let mut cluster = Cluster::new();
    cluster.all_ready();
    for at in 0..3 {
        for (name, value, expected) in [
            ("log.retention.hours", "24", ErrorCode::INVALID_REQUEST),
            ("max.connections", "1000", ErrorCode::NONE),
        ] {
            let request = IncrementalAlterConfigsRequest {
                resources: vec![AlterConfigsResource {
                    resource_type: 4,
                    configs: vec![AlterableConfig {
                        name: name.into(),
                        value: Some(value.into()),
                        ..Default::default()
                    }],
                    ..Default::default()
                }],
                ..Default::default()
            };
            let response = cluster.call(at, 1, &request);
            let result = &response.responses[0];
            assert_eq!(result.error_code, expected, "{name} at {at}: {result:?}");
        }
    }
}

#[test]
fn a_malformed_alteration_fails_alone_whichever_node_is_the_controller() {
    use trialog_metadata::Resource;
    use trialog_wire::IncrementalAlterConfigsRequest;
    use trialog_wire::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let resource =
        |resource_type, of: &'static str, name: &'static str, values: &[Option<&'static str>]| {
            let configs = values.iter().map(|value| AlterableConfig {
                name: name.into(),
                value: value.map(Into::into),
                ..Default::default()
            });
            AlterConfigsResource {
                resource_type,
                resource_name: of.into(),
                configs: configs.collect(),
                ..Default::default()
            }
        };
    let alter = |cluster: &mut Cluster, at, resources| {
        let request = IncrementalAlterConfigsRequest {
            resources,
            ..Default::default()
        };
        let results = cluster.call(at, 1, &request).responses;
        Vec::from_iter(results.iter().map(|result| result.error_code))
    };
    let retention = |values| resource(Resource::TOPIC, "t", "retention.ms", values);
    let group = |id, values| resource(Resource::GROUP, id, "share.auto.offset.reset", values);
    let (none, malformed) = (ErrorCode::NONE, ErrorCode::INVALID_REQUEST);
    let mut cluster = Cluster::new();
    cluster.all_ready();
    cluster.replicated();
    assert_eq!(
        alter(&mut cluster, 0, vec![retention(&[Some("-1")])]),
        [none]
    );
    for (at, id) in ["a", "b", "c"].into_iter().enumerate() {
        assert_eq!(
            alter(&mut cluster, at, vec![retention(&[None])]),
            [malformed]
        );
        let mixed = vec![
            retention(&[Some("1"), Some("2")]),
            group(id, &[Some("earliest")]),
            group("null", &[None]),
            group("invalid", &[Some("never")]),
            group("twice", &[Some("earliest")]),
            group("twice", &[Some("earliest")]),
        ];
        assert_eq!(
            alter(&mut cluster, at, mixed),
            [
                malformed,
                none,
                malformed,
                ErrorCode::INVALID_CONFIG,
                malformed,
                malformed
            ]
        );
    }
    let nodes = cluster
        .members
        .iter()
        .filter_map(|member| member.node.as_ref());
    let image = nodes
        .map(Node::image)
        .max_by_key(|image| image.offset)
        .expect("they run");
    assert_eq!(
        image.config(&Resource::topic("t".into()))["retention.ms"],
        "-1"
    );
    let is_set = |id: &'static str| {
        let (kind, name) = (Resource::GROUP, id.into());
        !image.config(&Resource { kind, name }).is_empty()
    };
    assert_eq!(
        ["a", "b", "c", "twice"].map(is_set),
        [true, true, true, false]
    );
}

#[test]
fn a_client_without_the_right_gets_no_validation_of_broker_properties() {
    use trialog_base::config::authorizer::STANDARD;
    use trialog_wire::IncrementalAlterConfigsRequest;
    use trialog_wire::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let mut cluster = Cluster::new();
    cluster.all_ready();
    // Only one follower has an authorizer, since anonymous voters could not elect a leader.
    let at = (cluster.leader().expect("an active controller") + 1) % 3;
    cluster.kill(at);
    let mut properties = cluster.members[at].config.set().clone();
    properties.insert("authorizer.class.name".into(), STANDARD.into());
    cluster.members[at].config = Config::parse(&properties).expect("valid");
    cluster.start(at);
    cluster.all_ready();
    assert_ne!(cluster.leader(), Some(at));
    let invalid = AlterableConfig {
        name: "log.retention.ms".into(),
        value: Some("long".into()),
        ..Default::default()
    };
    let brokers = AlterConfigsResource {
        resource_type: trialog_metadata::Resource::BROKER,
        configs: vec![invalid],
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![brokers],
        ..Default::default()
    };
    let results = cluster.call(at, 1, &request).responses;
    assert_eq!(
        results[0].error_code,
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED
    );
}
