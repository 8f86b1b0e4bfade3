//! Runs the controller's planner for the kinds of moves that are off.
//!
//! The result is an estimate. A client does not know how long a broker has been fenced, so every
//! fenced one counts as dead. It also ignores a pause, and `min.insync.replicas`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use trialog_base::work::placement::healing::{
    self, Broker, Cluster, Conditions, Health, Partition,
};
use trialog_client::TopicPartition;
use trialog_client::balance::Settings;
use trialog_extension::balance::{Obstacle, Reason};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::ErrorCode;

use super::Observed;

/// Stands for every failed log directory. A client does not know their ids.
const FAILED_DIRECTORY: Uuid = Uuid::LOST;

/// The moves of a kind that is off.
#[derive(Serialize)]
pub(super) struct WouldMove {
    pub reason: &'static str,
    pub partitions: usize,
}

/// Omits the moves that would wait for anything but their turn.
pub(super) fn would_move(observed: &Observed, settings: &Settings) -> Vec<WouldMove> {
    let all = BTreeSet::from(Reason::ALL);
    let off = &all - &settings.state.enabled;
    if off.is_empty() {
        return Vec::new();
    }
    let partitions = partitions(observed);
    let plan = healing::plan(&Cluster {
        conditions: Conditions {
            enabled: all,
            brokers: brokers(observed, settings, &partitions),
            dead_directories: [FAILED_DIRECTORY].into(),
            is_paused: false,
            is_operator_busy: false,
        },
        is_rebalancing: false,
        partitions,
    });
    let counts = off.into_iter().map(|reason| {
        let listed = plan.moves.iter().filter(|step| step.reason == reason);
        let mut groups = plan.waiting.iter();
        let queued = groups.find(|each| each.reason == reason && each.obstacle == Obstacle::Queued);
        WouldMove {
            reason: reason.name(),
            partitions: listed
                .count()
                .saturating_add(queued.map_or(0, |group| group.partitions)),
        }
    });
    counts.filter(|moves| moves.partitions > 0).collect()
}

fn partitions(observed: &Observed) -> Vec<Partition> {
    let has_failed_directory = |id| {
        let mut dirs = observed
            .probe(id)
            .into_iter()
            .flat_map(|probe| &probe.log_dirs);
        dirs.any(|dir| dir.error_code == ErrorCode::KAFKA_STORAGE_ERROR)
    };
    let mut partitions = Vec::new();
    for topic in observed.topics {
        let Some(name) = &topic.name else { continue };
        let assigned = topic
            .partitions
            .iter()
            .filter(|each| !each.replica_nodes.is_empty());
        partitions.extend(assigned.map(|each| {
            Partition {
                name: TopicPartition::new(name, each.partition_index),
                topic_id: topic.topic_id,
                replicas: each.replica_nodes.clone(),
                failed: each
                    .offline_replicas
                    .iter()
                    .filter(|id| has_failed_directory(**id))
                    .map(|id| (*id, FAILED_DIRECTORY))
                    .collect(),
                in_sync: if each.leader_id < 0 {
                    0
                } else {
                    each.isr_nodes.len()
                },
                min_in_sync: 1,
                mover: None,
            }
        }));
    }
    partitions
}

fn brokers(
    observed: &Observed,
    settings: &Settings,
    partitions: &[Partition],
) -> BTreeMap<i32, Broker> {
    let mut brokers = BTreeMap::new();
    for registered in observed.brokers {
        let id = registered.broker_id;
        let is_cordoned = observed.probe(id).is_some_and(|probe| {
            !probe.log_dirs.is_empty() && probe.log_dirs.iter().all(|dir| dir.is_cordoned)
        });
        let is_closed =
            is_cordoned || settings.excluded.contains(&id) || settings.state.full.contains(&id);
        let broker = Broker {
            rack: registered.rack.as_deref().map(str::to_owned),
            is_registered: true,
            health: if registered.is_fenced {
                Health::Dead
            } else {
                Health::Up
            },
            is_open: !is_closed,
            has_replicas: false,
        };
        brokers.insert(id, broker);
    }
    for id in partitions.iter().flat_map(|each| &each.replicas) {
        let unregistered = Broker {
            rack: None,
            is_registered: false,
            health: Health::Dead,
            is_open: false,
            has_replicas: true,
        };
        brokers.entry(*id).or_insert(unregistered).has_replicas = true;
    }
    brokers
}
