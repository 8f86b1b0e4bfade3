//! AlterPartitionReassignments and ListPartitionReassignments: moves replicas to other brokers. KIP-455, KIP-860.
//!
//! New replicas are added first, and the old ones stay until the new ones are in sync. The ISR change that adds the last of them completes the
//! reassignment (`election`).

use std::collections::BTreeMap;

use trialog_base::config::topic_key;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_metadata::{Image, Partition, Topic};
use trialog_wire::alter_partition_reassignments_request::ReassignablePartition;
use trialog_wire::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use trialog_wire::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ErrorCode,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, MetadataRecord,
    PartitionChangeRecord,
};

use super::election::RECOVERING;
use super::topics::timed_out;
use super::{ApiError, Controller, Outcome, REQUEST_RECORDS_MAX};
use crate::instrumentation::Mutant;

impl Controller {
    /// Starts, replaces or cancels the reassignment of each valid partition of `request`.
    pub fn alter_partition_reassignments(
        &mut self,
        request: &AlterPartitionReassignmentsRequest,
        mutants: &mut Mutants,
    ) -> Outcome<AlterPartitionReassignmentsResponse> {
        if !request.topics.is_empty() && timed_out(request.timeout_ms) {
            return rejected(request, &ApiError::bare(ErrorCode::REQUEST_TIMED_OUT));
        }
        let mut placed = BTreeMap::new();
        let mut records: Vec<MetadataRecord> = Vec::new();
        let mut forbidden = BTreeMap::new();
        let mut responses = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let partitions = topic.partitions.iter().map(|partition| {
                let may_resize = request.allow_replication_factor_change;
                let outcome =
                    self.reassign(&topic.name, partition, may_resize, &mut placed, mutants);
                let outcome = outcome.map(|change| {
                    forbidden.extend(self.growth_forbidden_by(&topic.name, partition));
                    records.extend(change.map(MetadataRecord::from));
                });
                result(partition.partition_index, outcome.err().as_ref())
            });
            responses.push(ReassignableTopicResponse {
                name: topic.name.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            });
        }
        if records.len() > REQUEST_RECORDS_MAX {
            let why = "Unable to perform excessively large batch operation.";
            return rejected(request, &ApiError::new(ErrorCode::POLICY_VIOLATION, why));
        }
        records.extend(forbidden.into_values());
        let response = AlterPartitionReassignmentsResponse {
            allow_replication_factor_change: request.allow_replication_factor_change,
            responses,
            ..Default::default()
        };
        Outcome {
            records: self.write_because("a reassignment starts or is cancelled", records),
            response,
        }
    }

    /// `placed` counts the new replicas in each directory that the request has placed.
    fn reassign(
        &self,
        name: &str,
        requested: &ReassignablePartition,
        may_resize: bool,
        placed: &mut BTreeMap<Uuid, u64>,
        mutants: &mut Mutants,
    ) -> Result<Option<PartitionChangeRecord>, ApiError> {
        let index = requested.partition_index;
        let unknown = |why: String| ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, why);
        let topic = self.image.topics.by_name(name);
        let topic =
            topic.ok_or_else(|| unknown(format!("Unable to find a topic named {name}.")))?;
        let partition = topic.partitions.get(&index);
        let partition = partition
            .ok_or_else(|| unknown(format!("Unable to find partition {name}:{index}.")))?;
        let next = match &requested.replicas {
            Some(replicas) => {
                self.check_target(partition, replicas, may_resize)?;
                self.with_target(partition, replicas, placed)
            }
            None => self.reverted(topic, index, partition, mutants)?,
        };
        let change = self.reassigned(topic.id, partition, next);
        Ok(change.map(|change| PartitionChangeRecord {
            topic_id: topic.id,
            partition_id: index,
            ..change
        }))
    }

    /// If a valid request takes replicas from a partition, the controller must not add them again.
    fn growth_forbidden_by(
        &self,
        name: &str,
        requested: &ReassignablePartition,
    ) -> Option<(Uuid, MetadataRecord)> {
        let topic = self.image.topics.by_name(name)?;
        let partition = topic.partitions.get(&requested.partition_index)?;
        let without = |some: &[i32]| partition.replicas.len().saturating_sub(some.len());
        let before = without(&partition.removing_replicas);
        let after = (requested.replicas.as_ref())
            .map_or_else(|| without(&partition.adding_replicas), Vec::len);
        let record = self.forbid_growth(topic, after).filter(|_| after < before);
        Some((topic.id, record?))
    }

    fn check_target(
        &self,
        partition: &Partition,
        target: &[i32],
        may_resize: bool,
    ) -> Result<(), ApiError> {
        self.check_replicas(target, None)?;
        let before = partition.replicas.len() - partition.removing_replicas.len();
        if !may_resize && before != target.len() {
            let why = format!(
                "The replication factor is changed from {before} to {}",
                target.len()
            );
            return Err(ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, why));
        }
        Ok(())
    }

    /// The partition's state during a reassignment to `target`: it has both the old and the new replicas.
    pub(super) fn with_target(
        &self,
        partition: &Partition,
        target: &[i32],
        placed: &mut BTreeMap<Uuid, u64>,
    ) -> Partition {
        let beyond = |some: &[i32], others: &[i32]| {
            let mut beyond: Vec<i32> = some.to_vec();
            beyond.retain(|id| !others.contains(id));
            beyond.sort_unstable();
            beyond
        };
        // Replicas that a previous reassignment was still adding are removed at once, unless no other replica has all committed records.
        let former = beyond(&partition.replicas, &partition.adding_replicas);
        let stays = |id: &i32| target.contains(id) || former.contains(id);
        let present = match keeps_committed(partition, stays) {
            true => former,
            false => partition.replicas.clone(),
        };
        let removing = beyond(&present, target);
        let replicas = [target, &removing].concat();
        let has = |id: &i32| replicas.contains(id);
        let left = |ids: &[i32]| ids.iter().copied().filter(has).collect();
        let directories = replicas.iter().map(|id| {
            let known = partition.directory(NodeId(*id));
            known.unwrap_or_else(|| self.in_directories(vec![*id], placed).directories[0])
        });
        Partition {
            directories: directories.collect(),
            isr: left(&partition.isr),
            elr: left(&partition.elr),
            adding_replicas: beyond(target, &present),
            removing_replicas: removing,
            replicas,
            ..partition.clone()
        }
    }

    /// The partition's state after its reassignment is cancelled.
    fn reverted(
        &self,
        topic: &Topic,
        index: i32,
        partition: &Partition,
        mutants: &mut Mutants,
    ) -> Result<Partition, ApiError> {
        if !is_reassigned(partition) {
            return Err(ApiError::bare(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS));
        }
        let stays = |id: &i32| !partition.adding_replicas.contains(id);
        let mut next = partition.clone();
        let kept = partition.replicas.iter().zip(&partition.directories);
        let kept = kept.filter(|(id, _)| stays(id));
        (next.replicas, next.directories) = kept.unzip();
        next.isr.retain(stays);
        next.elr.retain(stays);
        next.adding_replicas.clear();
        next.removing_replicas.clear();
        if !keeps_committed(partition, stays) {
            // Only new replicas are in sync, so an original replica would lead without the latest committed records.
            let permits_loss =
                self.topic_property(topic.id, topic_key::UNCLEAN_LEADER_ELECTION_ENABLE);
            mutate!(mutants, Mutant::CancelToLaggingReplica => let permits_loss = true);
            if !permits_loss {
                let why = format!(
                    "Unable to revert partition assignment for {}:{index} because it would require an unclean leader election.",
                    topic.name
                );
                return Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, why));
            }
            // With an ELR, the ordinary election follows, which prefers its members.
            if next.elr.is_empty() {
                next.isr.extend(next.replicas.first());
                next.leader_recovery_state = RECOVERING;
            }
        }
        Ok(next)
    }
}

/// Whether a replica with all committed records remains. If the ISR is empty, those replicas are the ELR, or else the last known leader.
fn keeps_committed(partition: &Partition, stays: impl Fn(&i32) -> bool) -> bool {
    let sets = [&partition.isr, &partition.elr, &partition.last_known_elr];
    let complete = sets.into_iter().find(|set| !set.is_empty());
    complete.is_none_or(|set| set.iter().any(stays))
}

/// The ongoing reassignments of the topics that `request` names, or of all topics.
#[must_use]
pub fn list_partition_reassignments(
    image: &Image,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let describe = |topic: &Topic, partitions: &mut dyn Iterator<Item = (&i32, &Partition)>| {
        let ongoing = partitions.filter(|(_, partition)| is_reassigned(partition));
        let ongoing = ongoing.map(|(index, partition)| OngoingPartitionReassignment {
            partition_index: *index,
            replicas: partition.replicas.clone(),
            adding_replicas: partition.adding_replicas.clone(),
            removing_replicas: partition.removing_replicas.clone(),
            ..Default::default()
        });
        let partitions: Vec<_> = ongoing.collect();
        (!partitions.is_empty()).then(|| OngoingTopicReassignment {
            name: topic.name.clone(),
            partitions,
            ..Default::default()
        })
    };
    let topics = match &request.topics {
        None => {
            let all = image.topics.iter();
            all.filter_map(|topic| describe(topic, &mut topic.partitions.iter()))
                .collect()
        }
        Some(named) => {
            let named = named.iter().filter_map(|requested| {
                let topic = image.topics.by_name(&requested.name)?;
                let indexes = requested.partition_indexes.iter();
                let mut partitions =
                    indexes.filter_map(|index| Some((index, topic.partitions.get(index)?)));
                describe(topic, &mut partitions)
            });
            named.collect()
        }
    };
    ListPartitionReassignmentsResponse {
        topics,
        ..Default::default()
    }
}

pub(super) fn is_reassigned(partition: &Partition) -> bool {
    !(partition.adding_replicas.is_empty() && partition.removing_replicas.is_empty())
}

fn result(partition_index: i32, error: Option<&ApiError>) -> ReassignablePartitionResponse {
    ReassignablePartitionResponse {
        partition_index,
        error_code: error.map_or(ErrorCode::NONE, |error| error.code),
        error_message: error.and_then(ApiError::text),
        ..Default::default()
    }
}

/// Reassigns nothing, and returns the same error for every partition of `request`.
fn rejected(
    request: &AlterPartitionReassignmentsRequest,
    error: &ApiError,
) -> Outcome<AlterPartitionReassignmentsResponse> {
    let responses = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter();
        let partitions = partitions.map(|partition| result(partition.partition_index, Some(error)));
        ReassignableTopicResponse {
            name: topic.name.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    Outcome {
        records: Vec::new(),
        response: AlterPartitionReassignmentsResponse {
            error_code: error.code,
            error_message: error.text(),
            responses: responses.collect(),
            ..Default::default()
        },
    }
}
