//! AlterPartitionReassignments and ListPartitionReassignments: replicas move to other brokers. KIP-455, KIP-860.
//!
//! New replicas come first; who is to go stays until they are in sync. The change of the ISR that completes them ends the reassignment
//! (`election`).

use std::collections::BTreeMap;

use super::changes::UNCLEAN_ELECTION;
use super::election::RECOVERING;
use super::topics::timed_out;
use super::{Controller, Outcome, REQUEST_RECORDS_MAX, Refusal};
use crate::config::Value;
use crate::ids::{NodeId, Uuid};
use crate::metadata::{Image, Partition, Topic};
use crate::wire::alter_partition_reassignments_request::ReassignablePartition;
use crate::wire::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use crate::wire::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use crate::wire::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ErrorCode,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, MetadataRecord,
    PartitionChangeRecord,
};

impl Controller {
    /// Begins, changes or takes back the reassignment of each partition of `request` for which that may be.
    pub fn alter_partition_reassignments(
        &mut self,
        request: &AlterPartitionReassignmentsRequest,
    ) -> Outcome<AlterPartitionReassignmentsResponse> {
        if !request.topics.is_empty() && timed_out(request.timeout_ms) {
            return refused(request, &Refusal::bare(ErrorCode::REQUEST_TIMED_OUT));
        }
        let mut placed = BTreeMap::new();
        let mut records: Vec<MetadataRecord> = Vec::new();
        let mut responses = Vec::with_capacity(request.topics.len());
        for asked in &request.topics {
            let partitions = asked.partitions.iter().map(|own| {
                let may_resize = request.allow_replication_factor_change;
                let outcome = self.reassign(&asked.name, own, may_resize, &mut placed);
                let outcome =
                    outcome.map(|change| records.extend(change.map(MetadataRecord::from)));
                result(own.partition_index, outcome.err().as_ref())
            });
            responses.push(ReassignableTopicResponse {
                name: asked.name.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            });
        }
        if records.len() > REQUEST_RECORDS_MAX {
            let why = "Unable to perform excessively large batch operation.";
            return refused(request, &Refusal::new(ErrorCode::POLICY_VIOLATION, why));
        }
        let response = AlterPartitionReassignmentsResponse {
            allow_replication_factor_change: request.allow_replication_factor_change,
            responses,
            ..Default::default()
        };
        Outcome {
            records: self.write(records),
            response,
        }
    }

    /// `placed` counts the new replicas in each directory that the request has placed.
    fn reassign(
        &self,
        name: &str,
        asked: &ReassignablePartition,
        may_resize: bool,
        placed: &mut BTreeMap<Uuid, u64>,
    ) -> Result<Option<PartitionChangeRecord>, Refusal> {
        let index = asked.partition_index;
        let unknown = |why: String| Refusal::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, why);
        let topic = self.image.topics.by_name(name);
        let topic =
            topic.ok_or_else(|| unknown(format!("Unable to find a topic named {name}.")))?;
        let partition = topic.partitions.get(&index);
        let partition = partition
            .ok_or_else(|| unknown(format!("Unable to find partition {name}:{index}.")))?;
        let next = match &asked.replicas {
            Some(replicas) => self.moved(partition, replicas, may_resize, placed)?,
            None => self.moved_back(topic, index, partition)?,
        };
        let change = self.reassigned(topic.id, partition, next);
        Ok(change.map(|change| PartitionChangeRecord {
            topic_id: topic.id,
            partition_id: index,
            ..change
        }))
    }

    /// A partition on its way to `target`: with all replicas that it has and is to have.
    fn moved(
        &self,
        partition: &Partition,
        target: &[i32],
        may_resize: bool,
        placed: &mut BTreeMap<Uuid, u64>,
    ) -> Result<Partition, Refusal> {
        self.check_replicas(target, None)?;
        let before = partition.replicas.len() - partition.removing_replicas.len();
        if !may_resize && before != target.len() {
            let why = format!(
                "The replication factor is changed from {before} to {}",
                target.len()
            );
            return Err(Refusal::new(ErrorCode::INVALID_REPLICATION_FACTOR, why));
        }
        let beyond = |some: &[i32], others: &[i32]| {
            let mut beyond: Vec<i32> = some.to_vec();
            beyond.retain(|id| !others.contains(id));
            beyond.sort_unstable();
            beyond
        };
        // What another reassignment was adding has never belonged to it. It goes at once, unless no other replica has all committed records.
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
        Ok(Partition {
            directories: directories.collect(),
            isr: left(&partition.isr),
            elr: left(&partition.elr),
            adding_replicas: beyond(target, &present),
            removing_replicas: removing,
            replicas,
            ..partition.clone()
        })
    }

    /// A partition as it was before its reassignment began.
    fn moved_back(
        &self,
        topic: &Topic,
        index: i32,
        partition: &Partition,
    ) -> Result<Partition, Refusal> {
        if !is_reassigned(partition) {
            return Err(Refusal::bare(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS));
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
            // All that is in sync is new: one of the former replicas would lead without what came since.
            if self.topic_property(topic.id, UNCLEAN_ELECTION) != Value::Boolean(true) {
                let why = format!(
                    "Unable to revert partition assignment for {}:{index} because it would require an unclean leader election.",
                    topic.name
                );
                return Err(Refusal::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, why));
            }
            next.isr.extend(next.replicas.first());
            next.leader_recovery_state = RECOVERING;
        }
        Ok(next)
    }
}

/// Does a replica stay that has all committed records? Where the ISR is empty, those are in the ELR, or else with the last known leader.
fn keeps_committed(partition: &Partition, stays: impl Fn(&i32) -> bool) -> bool {
    let sets = [&partition.isr, &partition.elr, &partition.last_known_elr];
    let complete = sets.into_iter().find(|set| !set.is_empty());
    complete.is_none_or(|set| set.iter().any(stays))
}

/// The reassignments that go on, of all topics or of those that `request` names.
#[must_use]
pub fn list_partition_reassignments(
    image: &Image,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let told = |topic: &Topic, partitions: &mut dyn Iterator<Item = (&i32, &Partition)>| {
        let ongoing = partitions.filter(|(_, own)| is_reassigned(own));
        let ongoing = ongoing.map(|(index, own)| OngoingPartitionReassignment {
            partition_index: *index,
            replicas: own.replicas.clone(),
            adding_replicas: own.adding_replicas.clone(),
            removing_replicas: own.removing_replicas.clone(),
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
            all.filter_map(|topic| told(topic, &mut topic.partitions.iter()))
                .collect()
        }
        Some(named) => {
            let named = named.iter().filter_map(|asked| {
                let topic = image.topics.by_name(&asked.name)?;
                let indexes = asked.partition_indexes.iter();
                let mut partitions =
                    indexes.filter_map(|index| Some((index, topic.partitions.get(index)?)));
                told(topic, &mut partitions)
            });
            named.collect()
        }
    };
    ListPartitionReassignmentsResponse {
        topics,
        ..Default::default()
    }
}

fn is_reassigned(partition: &Partition) -> bool {
    !(partition.adding_replicas.is_empty() && partition.removing_replicas.is_empty())
}

fn result(partition_index: i32, refusal: Option<&Refusal>) -> ReassignablePartitionResponse {
    ReassignablePartitionResponse {
        partition_index,
        error_code: refusal.map_or(ErrorCode::NONE, |own| own.code),
        error_message: refusal.and_then(Refusal::text),
        ..Default::default()
    }
}

/// Nothing is reassigned, and every partition has the same reason.
fn refused(
    request: &AlterPartitionReassignmentsRequest,
    refusal: &Refusal,
) -> Outcome<AlterPartitionReassignmentsResponse> {
    let responses = request.topics.iter().map(|asked| {
        let partitions = asked.partitions.iter();
        let partitions = partitions.map(|own| result(own.partition_index, Some(refusal)));
        ReassignableTopicResponse {
            name: asked.name.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    Outcome {
        records: Vec::new(),
        response: AlterPartitionReassignmentsResponse {
            error_code: refusal.code,
            error_message: refusal.text(),
            responses: responses.collect(),
            ..Default::default()
        },
    }
}
