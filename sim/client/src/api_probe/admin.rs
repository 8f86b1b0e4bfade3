//! Admin requests to the active controller. Only preferred elections and reassignments change anything.

use trialog_base::config::topic_key;
use trialog_metadata::{Image, Partition, Resource, Topic, features};
use trialog_sim_base::message;
use trialog_sim_model::moves::is_fully_cordoned;
use trialog_wire::ids::PartitionIndex;
use trialog_wire::wire::{AlterPartitionReassignmentsRequest, ErrorCode};

use super::quorum::METADATA_TOPIC;
use super::{Builder, Probe, TIMEOUT_MS, Target, UNKNOWN_NODE, UNKNOWN_PARTITION, UNKNOWN_TOPIC};

pub(super) const BUILDERS: &[Builder] = &[
    create_topic,
    create_partitions,
    unknown_entity,
    alter_config,
    elect_preferred,
    elect_needlessly,
    invalid_reassignment,
    reassign,
    cancel_reassignment,
    list_reassignments,
    describe_quorum,
    delete_unknown_credential,
    describe_unknown_credential,
];

fn delete_unknown_credential(_: &mut Target<'_>) -> Option<Probe> {
    let deletions = vec![message!(
        alter_user_scram_credentials_request::ScramCredentialDeletion {
            name: "nobody".into(),
            mechanism: 1
        }
    )];
    let request = message!(AlterUserScramCredentialsRequest { deletions });
    Some(Probe::new(
        &request,
        "an unknown user",
        ErrorCode::RESOURCE_NOT_FOUND,
    ))
}

fn describe_unknown_credential(_: &mut Target<'_>) -> Option<Probe> {
    let users = Some(vec![message!(
        describe_user_scram_credentials_request::UserName {
            name: "nobody".into()
        }
    )]);
    let request = message!(DescribeUserScramCredentialsRequest { users });
    Some(Probe::new(
        &request,
        "an unknown user",
        ErrorCode::RESOURCE_NOT_FOUND,
    ))
}

/// An assignment that is empty, repeats a broker, or names an unknown one.
fn invalid_replicas(target: &mut Target<'_>) -> Option<Vec<i32>> {
    let broker = *target.pick(target.metadata().brokers.keys())?;
    target.pick([vec![], vec![broker, broker], vec![broker, UNKNOWN_NODE]])
}

fn create_topic(target: &mut Target<'_>) -> Option<Probe> {
    let metadata = target.metadata();
    let mut topic = message!(create_topics_request::CreatableTopic {
        name: UNKNOWN_TOPIC.into(),
        num_partitions: 1,
        replication_factor: 1
    });
    let (case, code) = match target.below(4) {
        0 => {
            topic.name = "no spaces".into();
            ("an invalid name", ErrorCode::INVALID_TOPIC_EXCEPTION)
        }
        1 => {
            let broker_ids = invalid_replicas(target)?;
            (topic.num_partitions, topic.replication_factor) = (-1, -1);
            topic.assignments = vec![message!(
                create_topics_request::CreatableReplicaAssignment { broker_ids }
            )];
            (
                "an invalid assignment",
                ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            )
        }
        2 if metadata
            .brokers
            .iter()
            .any(|(id, broker)| metadata.is_active(*id) && !is_fully_cordoned(broker)) =>
        {
            // A broker that is down counts, however it has stopped.
            let usable = metadata
                .brokers
                .values()
                .filter(|broker| broker.fenced || !broker.in_controlled_shutdown)
                .filter(|broker| !is_fully_cordoned(broker));
            topic.replication_factor = i16::try_from(usable.count()).ok()?;
            ("validate_only", ErrorCode::NONE)
        }
        _ => {
            topic.replication_factor = i16::try_from(metadata.brokers.len() + 1).ok()?;
            (
                "more replicas than brokers",
                ErrorCode::INVALID_REPLICATION_FACTOR,
            )
        }
    };
    let request = message!(CreateTopicsRequest {
        topics: vec![topic],
        validate_only: code == ErrorCode::NONE
    });
    Some(
        Probe::new(&request, case, code).leaving(metadata.topics.len(), |image| image.topics.len()),
    )
}

fn create_partitions(target: &mut Target<'_>) -> Option<Probe> {
    let topic = target.pick(target.metadata().topics.iter())?;
    let count = i32::try_from(topic.partitions.len()).ok()?;
    let invalid = message!(create_partitions_request::CreatePartitionsAssignment {
        broker_ids: invalid_replicas(target)?
    });
    let (count, assignments, case, code) = target.pick([
        (
            count,
            None,
            "no more partitions",
            ErrorCode::INVALID_PARTITIONS,
        ),
        (
            count + 1,
            Some(vec![invalid]),
            "an invalid assignment",
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
        ),
    ])?;
    let topics = vec![message!(create_partitions_request::CreatePartitionsTopic {
        name: topic.name.clone(),
        count,
        assignments
    })];
    Some(Probe::new(
        &message!(CreatePartitionsRequest {
            topics,
            timeout_ms: TIMEOUT_MS
        }),
        case,
        code,
    ))
}

fn unknown_entity(target: &mut Target<'_>) -> Option<Probe> {
    Some(match target.below(3) {
        0 => Probe::new(
            &message!(UnregisterBrokerRequest {
                broker_id: UNKNOWN_NODE
            }),
            "an unknown broker",
            ErrorCode::BROKER_ID_NOT_REGISTERED,
        ),
        1 => {
            let topics = vec![message!(delete_topics_request::DeleteTopicState {
                name: Some(UNKNOWN_TOPIC.into())
            })];
            Probe::new(
                &message!(DeleteTopicsRequest {
                    topics,
                    timeout_ms: TIMEOUT_MS
                }),
                "an unknown topic",
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            )
        }
        _ => {
            let max_version_level =
                target.pick([target.metadata().metadata_version() - 1, i16::MAX])?;
            let update = message!(update_features_request::FeatureUpdateKey {
                feature: features::METADATA_VERSION.into(),
                max_version_level
            });
            Probe::new(
                &message!(UpdateFeaturesRequest {
                    feature_updates: vec![update]
                }),
                "an upgrade to a lower or unknown level",
                ErrorCode::INVALID_UPDATE_VERSION,
            )
        }
    })
}

fn alter_config(target: &mut Target<'_>) -> Option<Probe> {
    let resource_name = target.pick(target.metadata().topics.iter())?.name.clone();
    let (values, case, code) = target.pick([
        (
            vec![Some("0")],
            "an invalid value",
            ErrorCode::INVALID_CONFIG,
        ),
        (vec![Some("7")], "validate_only", ErrorCode::NONE),
        (vec![None], "a null value", ErrorCode::INVALID_REQUEST),
        (
            vec![Some("1"); 2],
            "a repeated property",
            ErrorCode::INVALID_REQUEST,
        ),
    ])?;
    let values = values.into_iter().map(|value| value.map(Into::into));
    let name = || "min.insync.replicas".into();
    let (resource_type, validate_only) = (Resource::TOPIC, code == ErrorCode::NONE);
    // AlterConfigs replaces all properties, which would disable tiered storage.
    let is_tiered = target
        .metadata()
        .config(&Resource::topic(resource_name.clone()))
        .get("remote.storage.enable")
        .is_some_and(|value| value == "true");
    let probe = if target.below(2) == 0 {
        let code = if is_tiered && code == ErrorCode::NONE {
            ErrorCode::INVALID_CONFIG
        } else {
            code
        };
        let configs = Vec::from_iter(values.map(|value| {
            message!(alter_configs_request::AlterableConfig {
                name: name(),
                value
            })
        }));
        let resources = vec![message!(alter_configs_request::AlterConfigsResource {
            resource_type,
            resource_name,
            configs
        })];
        Probe::new(
            &message!(AlterConfigsRequest {
                resources,
                validate_only
            }),
            case,
            code,
        )
    } else {
        let configs = Vec::from_iter(values.map(|value| {
            message!(incremental_alter_configs_request::AlterableConfig {
                name: name(),
                value
            })
        }));
        let resources = vec![message!(
            incremental_alter_configs_request::AlterConfigsResource {
                resource_type,
                resource_name,
                configs
            }
        )];
        Probe::new(
            &message!(IncrementalAlterConfigsRequest {
                resources,
                validate_only
            }),
            case,
            code,
        )
    };
    Some(probe.leaving(target.metadata().configs.clone(), |image| {
        image.configs.clone()
    }))
}

fn election(
    topic: &Topic,
    index: i32,
    election_type: i8,
    case: &'static str,
    code: ErrorCode,
) -> Probe {
    let named = message!(elect_leaders_request::TopicPartitions {
        topic: topic.name.clone(),
        partitions: vec![index]
    });
    Probe::new(
        &message!(ElectLeadersRequest {
            election_type,
            topic_partitions: Some(vec![named])
        }),
        case,
        code,
    )
}

fn elect_preferred(target: &mut Target<'_>) -> Option<Probe> {
    let metadata = target.metadata();
    let is_stable = |state: &Partition| {
        state.leader.0 < 0 || state.isr.iter().all(|id| metadata.is_active(*id))
    };
    let (topic, index, state) = target.partition(metadata, |state| {
        state.leader.0 != state.replicas[0] && is_stable(state) && !is_reassigning(state)
    })?;
    let (leader, case, code) = match state.leader.0 >= 0 && state.isr.contains(&state.replicas[0]) {
        true => (
            state.replicas[0],
            "a preferred replica in sync",
            ErrorCode::NONE,
        ),
        false => (
            state.leader.0,
            "a preferred replica out of sync",
            ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
        ),
    };
    let id = topic.id;
    Some(
        election(topic, index, 0, case, code).leaving(Some(leader), move |image| {
            Some(image.topics.partition(id, index)?.leader.0)
        }),
    )
}

fn elect_needlessly(target: &mut Target<'_>) -> Option<Probe> {
    let metadata = target.metadata();
    let (topic, index, state) = target.partition(metadata, |_| true)?;
    if state.leader.0 >= 0 {
        let election_type = i8::from(state.leader.0 != state.replicas[0]);
        // An unclean election would end the wait of a read-only leader.
        let replica = (target.node.partitions()).find(topic.id, PartitionIndex(index));
        if replica.is_some_and(|replica| replica.is_read_only()) {
            return None;
        }
        return Some(election(
            topic,
            index,
            election_type,
            "the requested leader in place",
            ErrorCode::ELECTION_NOT_NEEDED,
        ));
    }
    let are_all_down = !state.replicas.iter().any(|id| metadata.is_active(*id));
    are_all_down.then(|| {
        election(
            topic,
            index,
            1,
            "no live replica",
            ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
        )
    })
}

fn reassignment(
    topic: &Topic,
    partition_index: i32,
    replicas: Option<Vec<i32>>,
) -> AlterPartitionReassignmentsRequest {
    let partitions = vec![message!(
        alter_partition_reassignments_request::ReassignablePartition {
            partition_index,
            replicas
        }
    )];
    let topics = vec![message!(
        alter_partition_reassignments_request::ReassignableTopic {
            name: topic.name.clone(),
            partitions
        }
    )];
    message!(AlterPartitionReassignmentsRequest { topics })
}

fn invalid_reassignment(target: &mut Target<'_>) -> Option<Probe> {
    let (topic, index, state) =
        target.partition(target.metadata(), |state| !is_reassigning(state))?;
    Some(match target.below(5) {
        0 => Probe::new(
            &reassignment(topic, index, None),
            "nothing to cancel",
            ErrorCode::NO_REASSIGNMENT_IN_PROGRESS,
        ),
        1 => Probe::new(
            &reassignment(topic, UNKNOWN_PARTITION, None),
            "an unknown partition",
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ),
        2 if state.replicas.len() > 1
            && !target.metadata().brokers.values().any(is_fully_cordoned) =>
        {
            let mut request = reassignment(topic, index, Some(state.replicas[1..].to_vec()));
            request.allow_replication_factor_change = false;
            Probe::new(
                &request,
                "a forbidden change of the replication factor",
                ErrorCode::INVALID_REPLICATION_FACTOR,
            )
        }
        _ => Probe::new(
            &reassignment(topic, index, Some(invalid_replicas(target)?)),
            "an invalid assignment",
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
        ),
    })
}

/// Moves a replicated partition while a broker is down or a replica lags, so that the reassignment may have to wait.
fn reassign(target: &mut Target<'_>) -> Option<Probe> {
    let metadata = target.metadata();
    let has_fenced = metadata.brokers.values().any(|broker| broker.fenced);
    let (topic, index, _) = target.partition(metadata, |state| {
        state.replicas.len() > 1 && (has_fenced || state.isr.len() < state.replicas.len())
    })?;
    let mut brokers: Vec<i32> = metadata.brokers.keys().copied().collect();
    let count = brokers.len().min(2 + target.below(2));
    let replicas: Vec<i32> = (0..count)
        .map(|_| brokers.remove(target.below(brokers.len())))
        .collect();
    if replicas
        .iter()
        .any(|id| is_fully_cordoned(&metadata.brokers[id]))
    {
        let request = reassignment(topic, index, Some(replicas));
        return Some(Probe::new(
            &request,
            "a cordoned broker",
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
        ));
    }
    let probe = Probe::new(
        &reassignment(topic, index, Some(replicas.clone())),
        "a valid assignment",
        ErrorCode::NONE,
    );
    Some(probe.leaving(Some(replicas), target_replicas(topic, index)))
}

fn cancel_reassignment(target: &mut Target<'_>) -> Option<Probe> {
    let (topic, index, state) = target.partition(target.metadata(), |state| {
        is_reassigning(state) && state.leader.0 >= 0
    })?;
    let (request, original) = (
        reassignment(topic, index, None),
        replicas_except(state, &state.adding_replicas),
    );
    // Kafka's `ReplicationControlManager.cancelPartitionReassignment` also accepts an unclean
    // cancellation if the topic permits unclean elections.
    let overrides = target
        .metadata()
        .config(&Resource::topic(topic.name.clone()));
    let key = topic_key::UNCLEAN_LEADER_ELECTION_ENABLE;
    let may_be_unclean = target.node.config().topic_value(key, overrides);
    Some(
        match may_be_unclean || original.iter().any(|id| state.isr.contains(id)) {
            true => Probe::new(&request, "a cancellation", ErrorCode::NONE)
                .leaving(Some(original), target_replicas(topic, index)),
            false => Probe::new(
                &request,
                "a cancellation that needs an unclean election",
                ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            ),
        },
    )
}

fn list_reassignments(target: &mut Target<'_>) -> Option<Probe> {
    let metadata =
        Some(target.metadata()).filter(|metadata| metadata.offset == target.node.image().offset)?;
    let ongoing = metadata
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .filter(|(_, state)| is_reassigning(state));
    let expected: Vec<_> = ongoing
        .map(|(index, state)| {
            (
                *index,
                [
                    &state.replicas,
                    &state.adding_replicas,
                    &state.removing_replicas,
                ]
                .map(Vec::clone),
            )
        })
        .collect();
    Some(Probe::returning(
        &message!(ListPartitionReassignmentsRequest {}),
        expected,
        |response| {
            let listed = response
                .topics
                .into_iter()
                .flat_map(|topic| topic.partitions);
            listed
                .map(|state| {
                    (
                        state.partition_index,
                        [
                            state.replicas,
                            state.adding_replicas,
                            state.removing_replicas,
                        ],
                    )
                })
                .collect()
        },
    ))
}

fn describe_quorum(target: &mut Target<'_>) -> Option<Probe> {
    let quorum = target.node.quorum();
    let topics = vec![message!(describe_quorum_request::TopicData {
        topic_name: METADATA_TOPIC.into(),
        partitions: vec![Default::default()]
    })];
    let expected = (
        target.id,
        quorum.epoch().0,
        quorum.high_watermark().0,
        target.voters.clone(),
    );
    Some(Probe::returning(
        &message!(DescribeQuorumRequest { topics }),
        Some(expected),
        |response| {
            let state = response.topics.first()?.partitions.first()?;
            let voters = state.current_voters.iter().map(|voter| voter.replica_id);
            Some((
                state.leader_id,
                state.leader_epoch,
                state.high_watermark,
                voters.collect(),
            ))
        },
    ))
}

fn is_reassigning(state: &Partition) -> bool {
    !(state.adding_replicas.is_empty() && state.removing_replicas.is_empty())
}

fn replicas_except(state: &Partition, excluded: &[i32]) -> Vec<i32> {
    state
        .replicas
        .iter()
        .copied()
        .filter(|id| !excluded.contains(id))
        .collect()
}

/// Reads the replicas that a partition will have when its reassignment is complete.
fn target_replicas(
    topic: &Topic,
    index: i32,
) -> impl Fn(&Image) -> Option<Vec<i32>> + Clone + use<> {
    let id = topic.id;
    move |image| {
        image
            .topics
            .partition(id, index)
            .map(|state| replicas_except(state, &state.removing_replicas))
    }
}
