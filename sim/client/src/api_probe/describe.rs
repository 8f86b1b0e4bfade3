//! Requests that describe the cluster, compared with the broker's metadata and logs.

use trialog_base::collect::set_of;
use trialog_log::LogView;
use trialog_metadata::{Image, Partition, Resource, Topic};
use trialog_sim_base::message;
use trialog_sim_machine::root_at;
use trialog_wire::ids::{LogId, PartitionIndex};
use trialog_wire::wire::{ErrorCode, RegisterBrokerRecord};

use super::{Builder, Probe, Target, UNKNOWN_TOPIC};

pub(super) const BUILDERS: &[Builder] = &[
    metadata,
    topic_partitions,
    cluster,
    configs,
    config_resources,
    log_dirs,
    unknown_log_dir,
    producers,
    delegation_tokens,
    invalid,
];

/// The replicas whose broker is fenced or has lost their log directory.
fn offline_replicas(image: &Image, state: &Partition) -> Vec<i32> {
    let offline = state
        .replicas
        .iter()
        .zip(&state.directories)
        .filter(|(id, directory)| {
            image.brokers.get(id).is_none_or(|broker| {
                broker.fenced
                    || (directory.names_directory()
                        && !broker.log_dirs.is_empty()
                        && !broker.log_dirs.contains(directory))
            })
        });
    offline.map(|(id, _)| *id).collect()
}

/// Fenced brokers are listed while there is no other.
fn is_listed(target: &Target<'_>, broker: &RegisterBrokerRecord) -> bool {
    let mut all = target.node.image().brokers.values();
    !broker.fenced || all.all(|other| other.fenced)
}

fn metadata(target: &mut Target<'_>) -> Option<Probe> {
    let image = target.node.image();
    let topic = target.pick(image.topics.iter())?;
    let brokers = set_of(
        image
            .brokers
            .values()
            .filter(|broker| is_listed(target, broker))
            .map(|broker| (broker.broker_id, broker.rack.clone())),
    );
    let partitions: Vec<_> = topic
        .partitions
        .values()
        .map(|state| {
            (
                state.leader.0,
                state.leader_epoch.0,
                [
                    state.replicas.clone(),
                    state.isr.clone(),
                    offline_replicas(image, state),
                ],
            )
        })
        .collect();
    let topics = Some(vec![message!(metadata_request::MetadataRequestTopic {
        name: Some(topic.name.clone())
    })]);
    let probe = Probe::returning(
        &message!(MetadataRequest { topics }),
        (brokers, partitions),
        |response| {
            let brokers = response
                .brokers
                .into_iter()
                .map(|broker| (broker.node_id, broker.rack));
            let partitions = response
                .topics
                .into_iter()
                .flat_map(|topic| topic.partitions);
            let partitions = partitions.map(|state| {
                (
                    state.leader_id,
                    state.leader_epoch,
                    [state.replica_nodes, state.isr_nodes, state.offline_replicas],
                )
            });
            (brokers.collect(), partitions.collect())
        },
    );
    has_its_logs(target, topic).then(|| probe.or(&[ErrorCode::LEADER_NOT_AVAILABLE]))
}

/// A broker does not name itself as the leader of a partition whose log it has lost.
fn has_its_logs(target: &Target<'_>, topic: &Topic) -> bool {
    let mut led = topic
        .partitions
        .iter()
        .filter(|(_, state)| state.leader.0 == target.id);
    led.all(|(index, _)| {
        target
            .node
            .partitions()
            .find(topic.id, PartitionIndex(*index))
            .is_some()
    })
}

/// One page of one partition.
fn topic_partitions(target: &mut Target<'_>) -> Option<Probe> {
    let (topic, index, state) = target.partition(target.node.image(), |_| true)?;
    let topics = vec![message!(describe_topic_partitions_request::TopicRequest {
        name: topic.name.clone()
    })];
    let cursor = Some(message!(describe_topic_partitions_request::Cursor {
        topic_name: topic.name.clone(),
        partition_index: index
    }));
    let request = message!(DescribeTopicPartitionsRequest {
        topics,
        cursor,
        response_partition_limit: 1
    });
    let next = topic
        .partitions
        .contains_key(&(index + 1))
        .then_some(index + 1);
    let expected = (
        state.leader.0,
        state.leader_epoch.0,
        [
            &state.replicas,
            &state.isr,
            &state.elr,
            &state.last_known_elr,
        ]
        .map(Vec::clone),
        next,
    );
    let probe = Probe::returning(&request, Some(expected), |mut response| {
        let state = response.topics.pop()?.partitions.pop()?;
        let sets = [
            state.replica_nodes,
            state.isr_nodes,
            state.eligible_leader_replicas?,
            state.last_known_elr?,
        ];
        Some((
            state.leader_id,
            state.leader_epoch,
            sets,
            response.next_cursor.map(|cursor| cursor.partition_index),
        ))
    });
    has_its_logs(target, topic).then_some(probe)
}

fn cluster(target: &mut Target<'_>) -> Option<Probe> {
    let include_fenced_brokers = target.below(2) == 0;
    let brokers = target
        .node
        .image()
        .brokers
        .values()
        .filter(|broker| include_fenced_brokers || is_listed(target, broker));
    let expected =
        set_of(brokers.map(|broker| (broker.broker_id, broker.fenced, broker.rack.clone())));
    Some(Probe::returning(
        &message!(DescribeClusterRequest {
            include_fenced_brokers
        }),
        expected,
        |response| {
            response
                .brokers
                .into_iter()
                .map(|broker| (broker.broker_id, broker.is_fenced, broker.rack))
                .collect()
        },
    ))
}

fn configs(target: &mut Target<'_>) -> Option<Probe> {
    let topics = target
        .node
        .image()
        .configs
        .iter()
        .filter(|(resource, _)| resource.kind == Resource::TOPIC);
    let (resource, values) = target.pick(topics)?;
    let (name, value) = target.pick(values)?;
    let resources = vec![message!(
        describe_configs_request::DescribeConfigsResource {
            resource_type: resource.kind,
            resource_name: resource.name.clone(),
            configuration_keys: Some(vec![name.clone().into()]),
        }
    )];
    // Kafka prints the parsed value (`ConfigHelper.createTopicConfigEntry`).
    let is_integral_double = name.ends_with(".ratio") && value.parse::<u8>().is_ok();
    let value = value
        .parse::<i64>()
        .map_or(value.clone(), |number| number.to_string());
    let fraction = if is_integral_double { ".0" } else { "" };
    Some(Probe::returning(
        &message!(DescribeConfigsRequest { resources }),
        Some(format!("{value}{fraction}")),
        |mut response| Some(response.results.pop()?.configs.pop()?.value?.to_string()),
    ))
}

fn config_resources(target: &mut Target<'_>) -> Option<Probe> {
    let expected = set_of(
        target
            .node
            .image()
            .topics
            .iter()
            .map(|topic| topic.name.clone()),
    );
    Some(Probe::returning(
        &message!(ListConfigResourcesRequest {
            resource_types: vec![Resource::TOPIC]
        }),
        expected,
        |response| {
            response
                .config_resources
                .into_iter()
                .map(|resource| resource.resource_name)
                .collect()
        },
    ))
}

fn log_dirs(target: &mut Target<'_>) -> Option<Probe> {
    let log = open_log(target)?.1;
    let topics = Some(vec![message!(
        describe_log_dirs_request::DescribableLogDirTopic {
            topic: log.topic.to_owned().into(),
            partitions: vec![log.partition.0]
        }
    )]);
    let probe = Probe::returning(
        &message!(DescribeLogDirsRequest { topics }),
        vec![log.dir],
        |response| {
            let holding = response.results.iter().filter(|result| {
                result
                    .topics
                    .iter()
                    .flat_map(|topic| &topic.partitions)
                    .any(|log| !log.is_future_key)
            });
            holding
                .filter_map(|result| root_at(&result.log_dir))
                .collect()
        },
    );
    // A log directory may have failed or stalled. `causes` checks that a fault has hit a disk.
    Some(probe.or(&[ErrorCode::KAFKA_STORAGE_ERROR, ErrorCode::REQUEST_TIMED_OUT]))
}

fn unknown_log_dir(target: &mut Target<'_>) -> Option<Probe> {
    let log = open_log(target)?.1;
    let topics = vec![message!(
        alter_replica_log_dirs_request::AlterReplicaLogDirTopic {
            name: log.topic.to_owned().into(),
            partitions: vec![log.partition.0]
        }
    )];
    let dirs = vec![message!(
        alter_replica_log_dirs_request::AlterReplicaLogDir {
            path: "/elsewhere".into(),
            topics
        }
    )];
    let request = message!(AlterReplicaLogDirsRequest { dirs });
    Some(Probe::new(
        &request,
        "an unknown directory",
        ErrorCode::LOG_DIR_NOT_FOUND,
    ))
}

fn producers(target: &mut Target<'_>) -> Option<Probe> {
    let (id, log) = open_log(target)?;
    let expected = set_of(
        target
            .node
            .store()
            .producers(id)
            .map(|producer| (producer.id.0, producer.last_sequence)),
    );
    let topics = vec![message!(describe_producers_request::TopicRequest {
        name: log.topic.to_owned().into(),
        partition_indexes: vec![log.partition.0]
    })];
    Some(Probe::returning(
        &message!(DescribeProducersRequest { topics }),
        expected,
        |response| {
            let partitions = response
                .topics
                .into_iter()
                .flat_map(|topic| topic.partitions);
            partitions
                .flat_map(|partition| partition.active_producers)
                .map(|producer| (producer.producer_id, producer.last_sequence))
                .collect()
        },
    ))
}

fn open_log<'a>(target: &mut Target<'a>) -> Option<(LogId, LogView<'a>)> {
    let id = target
        .pick(
            target
                .node
                .partitions()
                .iter()
                .filter(|replica| replica.is_open()),
        )?
        .log;
    Some((
        id,
        target
            .node
            .store()
            .view(id)
            .filter(|log| log.health.is_online())?,
    ))
}

fn delegation_tokens(target: &mut Target<'_>) -> Option<Probe> {
    let (case, code) = (
        "a plaintext listener",
        ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
    );
    Some(match target.below(4) {
        0 => Probe::new(&message!(CreateDelegationTokenRequest {}), case, code),
        1 => Probe::new(&message!(RenewDelegationTokenRequest {}), case, code),
        2 => Probe::new(&message!(ExpireDelegationTokenRequest {}), case, code),
        _ => Probe::new(&message!(DescribeDelegationTokenRequest {}), case, code),
    })
}

/// Requests that are invalid in any state.
fn invalid(target: &mut Target<'_>) -> Option<Probe> {
    Some(match target.below(7) {
        0 => Probe::new(
            &message!(SaslHandshakeRequest {
                mechanism: "PLAIN".into()
            }),
            "a plaintext listener",
            ErrorCode::ILLEGAL_SASL_STATE,
        ),
        1 => Probe::new(
            &message!(SaslAuthenticateRequest {}),
            "a plaintext listener",
            ErrorCode::ILLEGAL_SASL_STATE,
        ),
        2 => Probe::new(
            &message!(DescribeClusterRequest { endpoint_type: 2 }),
            "the controller endpoint type",
            ErrorCode::MISMATCHED_ENDPOINT_TYPE,
        ),
        3 => Probe::new(
            &message!(DescribeClusterRequest { endpoint_type: 9 }),
            "an unknown endpoint type",
            ErrorCode::UNSUPPORTED_ENDPOINT_TYPE,
        ),
        4 => Probe::new(
            &message!(ListTransactionsRequest {
                transactional_id_pattern: Some("(".into())
            }),
            "an invalid pattern",
            ErrorCode::INVALID_REGULAR_EXPRESSION,
        ),
        5 => Probe::new(
            &message!(InitProducerIdRequest {
                transactional_id: None,
                producer_id: 5
            }),
            "a producer id but no epoch",
            ErrorCode::INVALID_REQUEST,
        ),
        _ => {
            let topics = Some(vec![message!(metadata_request::MetadataRequestTopic {
                name: Some(UNKNOWN_TOPIC.into())
            })]);
            Probe::new(
                &message!(MetadataRequest {
                    topics,
                    allow_auto_topic_creation: false
                }),
                "an unknown topic",
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            )
        }
    })
}
