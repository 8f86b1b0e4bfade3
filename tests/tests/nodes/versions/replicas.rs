//! The admin APIs for a partition's replicas, on a single node: there is nothing to move, and each response says so.

use trialog_wire::ids::Uuid;
use trialog_wire::wire::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use trialog_wire::wire::{
    AddRaftVoterRequest, AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest,
    DescribeLogDirsRequest, DescribeTopicPartitionsRequest, ElectLeadersRequest, ErrorCode,
    ListConfigResourcesRequest, ListPartitionReassignmentsRequest, RemoveRaftVoterRequest,
    UnregisterBrokerRequest, UnregisterControllerRequest, add_raft_voter_request,
    alter_partition_reassignments_request, describe_log_dirs_request, elect_leaders_request,
};

use super::{Caller, made};

pub fn moved(caller: &mut Caller) {
    let topic = || made(7).into();
    caller.each_of_ours(
        |_| ElectLeadersRequest {
            topic_partitions: Some(vec![elect_leaders_request::TopicPartitions {
                topic: topic(),
                partitions: vec![1],
                ..Default::default()
            }]),
            ..Default::default()
        },
        |_, response| {
            let result = &response.replica_election_results[0].partition_result[0];
            assert_eq!(response.error_code, ErrorCode::NONE);
            assert_eq!(
                (result.partition_id, result.error_code),
                (1, ErrorCode::ELECTION_NOT_NEEDED)
            );
        },
    );
    let partition = |replicas| alter_partition_reassignments_request::ReassignablePartition {
        replicas,
        ..Default::default()
    };
    caller.each_of_ours(
        |_| AlterPartitionReassignmentsRequest {
            topics: vec![alter_partition_reassignments_request::ReassignableTopic {
                name: topic(),
                partitions: vec![partition(Some(vec![1])), partition(None)],
                ..Default::default()
            }],
            ..Default::default()
        },
        |_, response| {
            let partitions = response.responses[0].partitions.iter();
            let codes: Vec<ErrorCode> = partitions.map(|partition| partition.error_code).collect();
            assert_eq!(
                codes,
                [ErrorCode::NONE, ErrorCode::NO_REASSIGNMENT_IN_PROGRESS]
            );
        },
    );
    caller.each_of_ours(
        |_| ListPartitionReassignmentsRequest::default(),
        |_, response| {
            assert_eq!(
                (response.error_code, response.topics.len()),
                (ErrorCode::NONE, 0)
            )
        },
    );
    let log_dir = std::cell::RefCell::new(trialog_wire::wire::Str::EMPTY);
    caller.each_of_ours(
        |version| DescribeLogDirsRequest {
            topics: (version > 1).then(|| {
                vec![describe_log_dirs_request::DescribableLogDirTopic {
                    topic: "t".into(),
                    partitions: vec![0, 7],
                    ..Default::default()
                }]
            }),
            ..Default::default()
        },
        |version, response| {
            let directory = &response.results[0];
            log_dir.replace(directory.log_dir.clone());
            assert_eq!(directory.error_code, ErrorCode::NONE);
            let found = directory.topics.iter().find(|topic| topic.name == "t");
            let partition = &found.expect("its log").partitions[0];
            assert!(partition.partition_size > 0, "it has a record");
            assert_eq!(version > 1, directory.topics.len() == 1);
        },
    );
    let dir = |path, partitions| AlterReplicaLogDir {
        path,
        topics: vec![AlterReplicaLogDirTopic {
            name: "t".into(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    caller.each_of_ours(
        |_| AlterReplicaLogDirsRequest {
            dirs: vec![
                dir(log_dir.borrow().clone(), vec![0, 700]),
                dir("/elsewhere".into(), vec![701]),
            ],
            ..Default::default()
        },
        |_, response| {
            let results = response.results[0].partitions.iter();
            let results: Vec<_> = results
                .map(|result| (result.partition_index, result.error_code))
                .collect();
            assert_eq!(
                results,
                [
                    (0, ErrorCode::NONE),
                    (700, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
                    (701, ErrorCode::LOG_DIR_NOT_FOUND)
                ]
            );
        },
    );
    caller.each_of_ours(
        |_| DescribeTopicPartitionsRequest::default(),
        |_, response| {
            let topics = response.topics.iter();
            let found = { topics }.find(|topic| topic.name.as_deref() == Some("t"));
            let partition = &found.expect("there").partitions[0];
            assert_eq!((partition.leader_id, &partition.isr_nodes), (1, &vec![1]));
            assert_eq!(partition.eligible_leader_replicas, Some(Vec::new()));
        },
    );
    caller.each_of_ours(
        |_| ListConfigResourcesRequest::default(),
        |version, response| {
            let mut resources = response.config_resources.iter();
            let has_topic = resources
                .any(|resource| resource.resource_type == 2 && resource.resource_name == "t");
            assert_eq!(
                (response.error_code, has_topic),
                (ErrorCode::NONE, version > 0)
            );
        },
    );
    caller.each_of_ours(
        |_| UnregisterBrokerRequest {
            broker_id: 7,
            ..Default::default()
        },
        |_, response| assert_eq!(response.error_code, ErrorCode::BROKER_ID_NOT_REGISTERED),
    );
}

/// The quorum of this node is static, so its voters cannot change.
pub fn voters(caller: &mut Caller) {
    caller.each_of_ours(
        |_| AddRaftVoterRequest {
            cluster_id: None,
            voter_id: 7,
            voter_directory_id: Uuid([7; 16]),
            listeners: vec![add_raft_voter_request::Listener {
                name: "CONTROLLER".into(),
                host: "127.0.0.1".into(),
                ..Default::default()
            }],
            ..Default::default()
        },
        |_, response| assert_eq!(response.error_code, ErrorCode::UNSUPPORTED_VERSION),
    );
    caller.each_of_ours(
        |_| RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: 7,
            voter_directory_id: Uuid([7; 16]),
            ..Default::default()
        },
        |_, response| assert_eq!(response.error_code, ErrorCode::UNSUPPORTED_VERSION),
    );
    caller.each_of_ours(
        |_| UnregisterControllerRequest {
            controller_id: 7,
            ..Default::default()
        },
        |_, response| assert_eq!(response.error_code, ErrorCode::CONTROLLER_ID_NOT_REGISTERED),
    );
}
