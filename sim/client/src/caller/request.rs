//! Builds the requests for a scenario's calls.

use trialog_metadata::Resource;
use trialog_sim_base::message;
use trialog_sim_check::ShareRules;
use trialog_wire::ids::{ProducerId, Uuid};
use trialog_wire::wire::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::wire::create_partitions_request::CreatePartitionsTopic;
use trialog_wire::wire::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use trialog_wire::wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use trialog_wire::wire::delete_topics_request::DeleteTopicState;
use trialog_wire::wire::describe_quorum_request::{PartitionData, TopicData};
use trialog_wire::wire::describe_topic_partitions_request::TopicRequest;
use trialog_wire::wire::elect_leaders_request::TopicPartitions;
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use trialog_wire::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_wire::wire::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use trialog_wire::wire::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::wire::update_features_request::FeatureUpdateKey;
use trialog_wire::wire::{
    AlterPartitionReassignmentsRequest, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteRecordsRequest, DeleteTopicsRequest, DescribeQuorumRequest,
    DescribeTopicPartitionsRequest, ElectLeadersRequest, FetchRequest, FindCoordinatorRequest,
    IncrementalAlterConfigsRequest, InitProducerIdRequest, ListOffsetsRequest, MetadataRequest,
    OffsetCommitRequest, OffsetFetchRequest, OffsetForLeaderEpochRequest, ProduceRequest, Str,
    UpdateFeaturesRequest,
};

use super::{Call, Caller, Placement};
use crate::Cx;

const SHARE_MEMBER: &str = "member";

/// `config_operation`: set a value, or restore the default.
const SET: i8 = 0;
const DELETE: i8 = 1;
/// `upgrade_type`: an upgrade, or a downgrade that loses no metadata.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;

impl Caller {
    pub(super) fn topic_id(&self, name: &str) -> Uuid {
        self.topics.get(name).copied().unwrap_or_default()
    }

    pub(super) fn send(&mut self, cx: &mut Cx<'_>, call: Call) {
        match call.clone() {
            Call::Create {
                topic,
                partitions,
                placement,
                configs,
            } => {
                let configs = configs
                    .into_iter()
                    .map(|(name, value)| CreatableTopicConfig {
                        name: name.into(),
                        value: Some(value.into()),
                        ..Default::default()
                    })
                    .collect();
                // With manual assignments, the partition count and replication factor must be -1.
                let (partitions, factor, assignments) = match placement {
                    Placement::ReplicationFactor(factor) => (partitions, factor, Vec::new()),
                    Placement::Manual(nodes) => (-1, -1, assignments(nodes)),
                };
                let body = CreateTopicsRequest {
                    topics: vec![CreatableTopic {
                        name: topic.into(),
                        num_partitions: partitions,
                        replication_factor: factor,
                        assignments,
                        configs,
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::Delete(topic) => {
                let body = DeleteTopicsRequest {
                    topics: vec![DeleteTopicState {
                        name: Some(topic.into()),
                        ..Default::default()
                    }],
                    timeout_ms: 10_000,
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::Grow(topic, count) => {
                let body = CreatePartitionsRequest {
                    topics: vec![CreatePartitionsTopic {
                        name: topic.into(),
                        count,
                        assignments: None,
                        ..Default::default()
                    }],
                    timeout_ms: 10_000,
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::List => {
                let body = MetadataRequest {
                    topics: None,
                    allow_auto_topic_creation: false,
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::Produce {
                tp,
                values,
                timestamp,
                step,
                acks,
                timeout_ms,
                writer,
            } => {
                let records: Vec<RecordToWrite> = (0..)
                    .zip(values)
                    .map(|(nth, value)| RecordToWrite {
                        timestamp: timestamp + nth * step,
                        key: value.split_once(':').map(|(key, _)| key.to_owned().into()),
                        value: (!value.ends_with(':')).then(|| value.into()),
                        ..RecordToWrite::default()
                    })
                    .collect();
                let options = writer.map_or_else(BatchOptions::default, |writer| BatchOptions {
                    producer_id: ProducerId(writer.producer_id),
                    producer_epoch: writer.epoch,
                    base_sequence: writer.sequence,
                    ..BatchOptions::default()
                });
                let body = ProduceRequest {
                    acks,
                    timeout_ms,
                    topic_data: vec![TopicProduceData {
                        topic_id: self.topic_id(&tp.0),
                        name: tp.0.into(),
                        partition_data: vec![PartitionProduceData {
                            index: tp.1,
                            records: Some(encode_batch(options, &records)),
                            ..Default::default()
                        }],
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                if acks == 0 {
                    self.session.request_without_response(cx, &body);
                    self.output = Some("sent".to_owned());
                } else {
                    self.session.request(cx, &body, call);
                }
            }
            Call::Read { tp, from, rack } => {
                let body = FetchRequest {
                    rack_id: rack.into(),
                    replica_id: -1,
                    max_wait_ms: 0,
                    max_bytes: 1 << 20,
                    topics: vec![FetchTopic {
                        topic_id: self.topic_id(&tp.0),
                        topic: tp.0.into(),
                        partitions: vec![FetchPartition {
                            partition: tp.1,
                            fetch_offset: from,
                            partition_max_bytes: 1 << 20,
                            ..Default::default()
                        }],
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::OpenSession(tp) => {
                let body = FetchRequest {
                    session_epoch: 0,
                    topics: vec![FetchTopic {
                        topic_id: self.topic_id(&tp.0),
                        topic: tp.0.into(),
                        partitions: vec![FetchPartition {
                            partition: tp.1,
                            ..Default::default()
                        }],
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::Offset { tp, timestamp } => {
                let body = ListOffsetsRequest {
                    replica_id: -1,
                    topics: vec![ListOffsetsTopic {
                        name: tp.0.into(),
                        partitions: vec![ListOffsetsPartition {
                            partition_index: tp.1,
                            timestamp,
                            ..Default::default()
                        }],
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::Trim { tp, offset } => {
                let body = DeleteRecordsRequest {
                    topics: vec![DeleteRecordsTopic {
                        name: tp.0.into(),
                        partitions: vec![DeleteRecordsPartition {
                            partition_index: tp.1,
                            offset,
                            ..Default::default()
                        }],
                        ..Default::default()
                    }],
                    timeout_ms: 10_000,
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::Epoch { tp, epoch } => {
                let body = OffsetForLeaderEpochRequest {
                    replica_id: -1,
                    topics: vec![OffsetForLeaderTopic {
                        topic: tp.0.into(),
                        partitions: vec![OffsetForLeaderPartition {
                            partition: tp.1,
                            current_leader_epoch: -1,
                            leader_epoch: epoch,
                            ..Default::default()
                        }],
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::Init(id) => {
                let body = InitProducerIdRequest {
                    transaction_timeout_ms: if id.is_some() { 60_000 } else { i32::MAX },
                    transactional_id: id.map(Str::from),
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::Describe(topic) => {
                let body = DescribeTopicPartitionsRequest {
                    topics: vec![TopicRequest {
                        name: topic.into(),
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::Configure(name, configs) | Call::ConfigureBroker(name, configs) => {
                let configs = configs.into_iter().map(|(name, value)| AlterableConfig {
                    name: name.into(),
                    config_operation: if value.is_some() { SET } else { DELETE },
                    value: value.map(Str::from),
                    ..Default::default()
                });
                let body = IncrementalAlterConfigsRequest {
                    resources: vec![AlterConfigsResource {
                        resource_type: match call {
                            Call::ConfigureBroker(..) => Resource::BROKER,
                            _ => Resource::TOPIC,
                        },
                        resource_name: name.into(),
                        configs: configs.collect(),
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::LimitConsumers(rate) => {
                let body = crate::admin::quotas::limit_consumers(rate);
                self.session.request(cx, &body, call);
            }
            Call::Relocate((name, index), path) => {
                let topics = vec![message!(
                    alter_replica_log_dirs_request::AlterReplicaLogDirTopic {
                        name: name.into(),
                        partitions: vec![index]
                    }
                )];
                let dirs = vec![message!(
                    alter_replica_log_dirs_request::AlterReplicaLogDir {
                        path: path.into(),
                        topics
                    }
                )];
                self.session
                    .request(cx, &message!(AlterReplicaLogDirsRequest { dirs }), call);
            }
            Call::Elect { tp, unclean } => {
                let body = ElectLeadersRequest {
                    election_type: i8::from(unclean),
                    topic_partitions: Some(vec![TopicPartitions {
                        topic: tp.0.into(),
                        partitions: vec![tp.1],
                        ..Default::default()
                    }]),
                    timeout_ms: 10_000,
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::Move { tp, replicas } => {
                let body = AlterPartitionReassignmentsRequest {
                    timeout_ms: 10_000,
                    topics: vec![ReassignableTopic {
                        name: tp.0.into(),
                        partitions: vec![ReassignablePartition {
                            partition_index: tp.1,
                            replicas: Some(replicas),
                            ..Default::default()
                        }],
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::Feature(feature, level) => {
                let body = UpdateFeaturesRequest {
                    timeout_ms: 10_000,
                    feature_updates: vec![FeatureUpdateKey {
                        feature: feature.into(),
                        max_version_level: level,
                        upgrade_type: if level > 0 { UPGRADE } else { SAFE_DOWNGRADE },
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::Controller => {
                let body = DescribeQuorumRequest {
                    topics: vec![TopicData {
                        topic_name: "__cluster_metadata".into(),
                        partitions: vec![PartitionData::default()],
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::Coordinator(key) | Call::TransactionCoordinator(key) => {
                let body = FindCoordinatorRequest {
                    key_type: matches!(call, Call::TransactionCoordinator(_)).into(),
                    coordinator_keys: vec![key.into()],
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::Commit { group, tp, offset } => {
                let body = OffsetCommitRequest {
                    group_id: group.into(),
                    topics: vec![OffsetCommitRequestTopic {
                        topic_id: self.topic_id(&tp.0),
                        name: tp.0.into(),
                        partitions: vec![OffsetCommitRequestPartition {
                            partition_index: tp.1,
                            committed_offset: offset,
                            ..Default::default()
                        }],
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
            Call::ShareJoin { group, topic } => {
                let id = Str::from(group);
                cx.checker
                    .follow_share_group(id.clone(), ShareRules::default());
                let body = message!(ShareGroupHeartbeatRequest {
                    group_id: id,
                    member_id: SHARE_MEMBER.into(),
                    subscribed_topic_names: Some(vec![topic.into()])
                });
                self.session.request(cx, &body, call);
            }
            Call::ShareFetch { group, tp } => {
                let partition = message!(share_fetch_request::FetchPartition {
                    partition_index: tp.1
                });
                let topic = message!(share_fetch_request::FetchTopic {
                    topic_id: self.topic_id(&tp.0),
                    partitions: vec![partition]
                });
                let body = message!(ShareFetchRequest {
                    group_id: Some(group.into()),
                    member_id: Some(SHARE_MEMBER.into()),
                    max_wait_ms: 500,
                    max_records: 500,
                    batch_size: 500,
                    topics: vec![topic]
                });
                self.session.request(cx, &body, call);
            }
            Call::Committed { group, tp } => {
                let topic = OffsetFetchRequestTopics {
                    topic_id: self.topic_id(&tp.0),
                    name: tp.0.into(),
                    partition_indexes: vec![tp.1],
                    ..Default::default()
                };
                let body = OffsetFetchRequest {
                    groups: vec![OffsetFetchRequestGroup {
                        group_id: group.into(),
                        topics: Some(vec![topic]),
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                self.session.request(cx, &body, call);
            }
        }
    }
}

fn assignments(nodes: Vec<Vec<i32>>) -> Vec<CreatableReplicaAssignment> {
    let assignments = (0..).zip(nodes);
    let assignments = assignments.map(|(partition_index, broker_ids)| CreatableReplicaAssignment {
        partition_index,
        broker_ids,
        ..Default::default()
    });
    assignments.collect()
}
