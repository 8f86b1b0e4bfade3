//! Builds the request of each admin task, and reports to the checker what it may change.

use trialog_metadata::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use trialog_sim_base::names::topic_name;
use trialog_sim_model::topics::TopicRules;
use trialog_wire::wire::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use trialog_wire::wire::create_partitions_request::CreatePartitionsTopic;
use trialog_wire::wire::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use trialog_wire::wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use trialog_wire::wire::delete_topics_request::DeleteTopicState;
use trialog_wire::wire::elect_leaders_request::TopicPartitions;
use trialog_wire::wire::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use trialog_wire::wire::{
    AlterPartitionReassignmentsRequest, ApiKey, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteRecordsRequest, DeleteTopicsRequest, ElectLeadersRequest, IncrementalAlterConfigsRequest,
};

use super::{SentTask, Task, Topics};
use crate::admin::Sender;
use crate::{Cx, lookup};

/// The resource type of a topic in the config APIs.
const TOPIC_RESOURCE: i8 = 2;
/// The election types of ElectLeaders.
const PREFERRED_ELECTION: i8 = 0;
const UNCLEAN_ELECTION: i8 = 1;

impl Topics {
    pub(super) fn send(&self, cx: &mut Cx<'_>, sender: &mut Sender<SentTask>, task: Task) {
        let sent = SentTask {
            task: task.clone(),
            expected: cx.checker.topics.expected(),
            start_corruptions: cx.checker.partitions.start_corruptions(),
        };
        match task {
            Task::Configure(topic, name, value) => {
                let body = alteration(topic_name(topic), name, value);
                sender.session.request(cx, &body, sent)
            }
            Task::ShrinkOffsets => {
                let small = |topic: &str| {
                    alteration(topic.to_owned(), "internal.segment.bytes", Some("5000"))
                };
                let mut body = small(OFFSETS_TOPIC);
                // Only the first result counts, because most runs have no transaction log.
                body.resources.extend(small(TRANSACTIONS_TOPIC).resources);
                sender.session.request(cx, &body, sent)
            }
            Task::Move(name, topic, index, replicas) => {
                let name = match name.is_empty() {
                    true => topic_name(topic).into(),
                    false => name.into(),
                };
                let partition = ReassignablePartition {
                    partition_index: index,
                    replicas: Some(replicas),
                    ..Default::default()
                };
                let body = AlterPartitionReassignmentsRequest {
                    timeout_ms: 10_000,
                    topics: vec![ReassignableTopic {
                        name,
                        partitions: vec![partition],
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                sender.session.request(cx, &body, sent)
            }
            Task::Elect(topic, index) => {
                let body = ElectLeadersRequest {
                    election_type: UNCLEAN_ELECTION,
                    topic_partitions: Some(vec![TopicPartitions {
                        topic,
                        partitions: vec![index],
                        ..Default::default()
                    }]),
                    timeout_ms: 10_000,
                    ..Default::default()
                };
                // Version 0 has no election type.
                let version = ApiKey::ElectLeaders.latest_stable_version();
                sender.session.request_in(cx, version, &body, sent)
            }
            Task::ElectPreferred => {
                let body = ElectLeadersRequest {
                    election_type: PREFERRED_ELECTION,
                    topic_partitions: None,
                    timeout_ms: 10_000,
                    ..Default::default()
                };
                let version = ApiKey::ElectLeaders.latest_stable_version();
                sender.session.request_in(cx, version, &body, sent)
            }
            Task::Create(new) | Task::Wrong(new) => {
                cx.checker.topics.declare_name(new.id, &topic_name(new.id));
                if matches!(sent.task, Task::Create(_)) {
                    let rules = TopicRules {
                        replicated: (new.replication_factor != 1 && cx.nodes > 1)
                            || cx.checker.moves_single_replicas,
                        ..cx.checker.topics.rules_with(&new.configs)
                    };
                    cx.checker
                        .topics
                        .creating(new.id, &topic_name(new.id), new.partitions, rules);
                }
                let body = CreateTopicsRequest {
                    topics: vec![CreatableTopic {
                        name: topic_name(new.id).into(),
                        num_partitions: new.partitions,
                        replication_factor: new.replication_factor,
                        configs: new
                            .configs
                            .iter()
                            .map(|(name, value)| CreatableTopicConfig {
                                name: name.clone().into(),
                                value: Some(value.clone().into()),
                                ..Default::default()
                            })
                            .collect(),
                        ..Default::default()
                    }],
                    timeout_ms: 10_000,
                    ..Default::default()
                };
                sender.session.request(cx, &body, sent)
            }
            Task::Grow(topic, count) => {
                cx.checker.topics.growing(topic, count);
                let body = CreatePartitionsRequest {
                    topics: vec![CreatePartitionsTopic {
                        name: topic_name(topic).into(),
                        count,
                        assignments: None,
                        ..Default::default()
                    }],
                    timeout_ms: 10_000,
                    ..Default::default()
                };
                sender.session.request(cx, &body, sent)
            }
            Task::Delete(topic) => {
                cx.checker.topics.deleting(topic);
                let by_state = sender
                    .session
                    .version(ApiKey::DeleteTopics)
                    .is_some_and(|version| version >= 6);
                let mut body = DeleteTopicsRequest {
                    timeout_ms: 10_000,
                    ..Default::default()
                };
                match by_state {
                    true => body.topics.push(DeleteTopicState {
                        name: Some(topic_name(topic).into()),
                        ..Default::default()
                    }),
                    false => body.topic_names.push(topic_name(topic).into()),
                }
                sender.session.request(cx, &body, sent)
            }
            Task::DeleteRecords(tp, offset) => {
                cx.checker.partitions.may_delete(tp, offset);
                let body = DeleteRecordsRequest {
                    topics: vec![DeleteRecordsTopic {
                        name: topic_name(tp.topic).into(),
                        partitions: vec![DeleteRecordsPartition {
                            partition_index: tp.index,
                            offset,
                            ..Default::default()
                        }],
                        ..Default::default()
                    }],
                    timeout_ms: 10_000,
                    ..Default::default()
                };
                sender.session.request(cx, &body, sent)
            }
            Task::List => {
                let body = lookup::metadata_of_all(&sender.session);
                sender.session.request(cx, &body, sent)
            }
        };
    }
}

fn alteration(
    topic: String,
    name: &'static str,
    value: Option<&'static str>,
) -> IncrementalAlterConfigsRequest {
    let config = AlterableConfig {
        name: name.into(),
        config_operation: i8::from(value.is_none()),
        value: value.map(Into::into),
        ..Default::default()
    };
    IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.into(),
            configs: vec![config],
            ..Default::default()
        }],
        ..Default::default()
    }
}
