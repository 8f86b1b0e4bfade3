//! ElectLeaders: an operator asks for the preferred leaders, or for any leader at any price. KIP-460.
//!
//! What it elects `unclean.leader.election.enable` need not allow: the operator has decided.

use super::election::Election;
use super::topics::timed_out;
use super::{Controller, Outcome, REQUEST_RECORDS_MAX, Refusal};
use crate::ids::NodeId;
use crate::metadata::{Partition, Topic};
use crate::wire::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use crate::wire::{
    ElectLeadersRequest, ElectLeadersResponse, ErrorCode, MetadataRecord, PartitionChangeRecord,
    Str,
};

impl Controller {
    /// Elects a leader for each partition that `request` names; for all that need one if it names none.
    pub fn elect_leaders(
        &mut self,
        request: &ElectLeadersRequest,
    ) -> Outcome<ElectLeadersResponse> {
        let named = request.topic_partitions.as_deref();
        let election = match request.election_type {
            0 => Election::Preferred,
            1 => Election::Unclean,
            other => {
                let why = format!("Unknown election type {other}");
                return refused(request, &Refusal::new(ErrorCode::INVALID_REQUEST, why));
            }
        };
        if named.is_none_or(|named| !named.is_empty()) && timed_out(request.timeout_ms) {
            return refused(request, &Refusal::bare(ErrorCode::REQUEST_TIMED_OUT));
        }
        let mut records = Vec::new();
        let mut elect = |name: &Str, topic: Option<&Topic>, index: i32| {
            let elected = self.elect_leader(name, topic, index, election);
            elected.map(|record| records.push(MetadataRecord::from(record)))
        };
        let results = match named {
            Some(named) => {
                let results = named.iter().map(|own| {
                    let topic = self.image.topics.by_name(&own.topic);
                    let partitions = own.partitions.iter();
                    let partitions =
                        partitions.map(|index| result(*index, elect(&own.topic, topic, *index)));
                    topic_result(&own.topic, partitions.collect())
                });
                results.collect()
            }
            None => {
                let results = self.image.topics.iter().map(|topic| {
                    let partitions = topic.partitions.keys();
                    let partitions = partitions
                        .map(|index| result(*index, elect(&topic.name, Some(topic), *index)));
                    // Who has the leader that was asked for is not told.
                    let told =
                        partitions.filter(|own| own.error_code != ErrorCode::ELECTION_NOT_NEEDED);
                    topic_result(&topic.name, told.collect())
                });
                results.collect()
            }
        };
        if records.len() > REQUEST_RECORDS_MAX {
            let why = "Unable to perform excessively large batch operation.";
            return refused(request, &Refusal::new(ErrorCode::POLICY_VIOLATION, why));
        }
        let response = ElectLeadersResponse {
            replica_election_results: results,
            ..Default::default()
        };
        Outcome {
            records: self.write(records),
            response,
        }
    }

    fn elect_leader(
        &self,
        name: &Str,
        topic: Option<&Topic>,
        index: i32,
        election: Election,
    ) -> Result<PartitionChangeRecord, Refusal> {
        let unknown = |why: String| Refusal::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, why);
        let topic = topic.ok_or_else(|| unknown(format!("No such topic as {name}")))?;
        let partition = topic.partitions.get(&index);
        let partition =
            partition.ok_or_else(|| unknown(format!("No such partition as {name}-{index}")))?;
        let (is_needed, unavailable) = match election {
            Election::Unclean => (
                partition.leader == NodeId::NONE,
                Refusal::new(
                    ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
                    "Eligible topic partition leaders are not available.",
                ),
            ),
            Election::Online | Election::Preferred => (
                !has_preferred_leader(partition),
                Refusal::new(
                    ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
                    "The preferred leader was not available.",
                ),
            ),
        };
        if !is_needed {
            return Err(Refusal::new(
                ErrorCode::ELECTION_NOT_NEEDED,
                "Leader election not needed for topic partition.",
            ));
        }
        let change = self.elected(topic.id, partition, election);
        let change = match (change, election) {
            (None, Election::Unclean) => self.elected_empty(topic.id, partition),
            (change, _) => change,
        };
        let change = change.ok_or(unavailable)?;
        Ok(PartitionChangeRecord {
            topic_id: topic.id,
            partition_id: index,
            ..change
        })
    }
}

/// Does the first replica lead?
pub(super) fn has_preferred_leader(partition: &Partition) -> bool {
    partition.replicas.first() == Some(&partition.leader.0)
}

fn topic_result(name: &Str, partition_result: Vec<PartitionResult>) -> ReplicaElectionResult {
    ReplicaElectionResult {
        topic: name.clone(),
        partition_result,
        ..Default::default()
    }
}

fn result(partition_id: i32, outcome: Result<(), Refusal>) -> PartitionResult {
    let refusal = outcome.err();
    PartitionResult {
        partition_id,
        error_code: refusal.as_ref().map_or(ErrorCode::NONE, |own| own.code),
        error_message: refusal.and_then(|own| own.text()),
        ..Default::default()
    }
}

/// Nothing is elected, and everything that `request` names has the same reason.
fn refused(request: &ElectLeadersRequest, refusal: &Refusal) -> Outcome<ElectLeadersResponse> {
    let named = request.topic_partitions.iter().flatten();
    let results = named.map(|own| {
        let partitions = own.partitions.iter();
        let partitions = partitions.map(|index| result(*index, Err(refusal.clone())));
        topic_result(&own.topic, partitions.collect())
    });
    Outcome {
        records: Vec::new(),
        response: ElectLeadersResponse {
            error_code: refusal.code,
            replica_election_results: results.collect(),
            ..Default::default()
        },
    }
}
