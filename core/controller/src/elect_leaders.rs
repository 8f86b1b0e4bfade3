//! ElectLeaders: an operator requests a preferred or an unclean election. KIP-460.
//!
//! An operator's unclean election does not need `unclean.leader.election.enable`.

use trialog_metadata::{Partition, Topic};
use trialog_wire::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use trialog_wire::ids::NodeId;
use trialog_wire::{
    ElectLeadersRequest, ElectLeadersResponse, ErrorCode, MetadataRecord, PartitionChangeRecord,
    Str,
};

use super::election::Election;
use super::topics::timed_out;
use super::{ApiError, Controller, Outcome, REQUEST_RECORDS_MAX};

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
                return rejected(request, &ApiError::new(ErrorCode::INVALID_REQUEST, why));
            }
        };
        if named.is_none_or(|named| !named.is_empty()) && timed_out(request.timeout_ms) {
            return rejected(request, &ApiError::bare(ErrorCode::REQUEST_TIMED_OUT));
        }
        let mut records = Vec::new();
        let mut elect = |name: &Str, topic: Option<&Topic>, index: i32| {
            let elected = self.elect_leader(name, topic, index, election);
            elected.map(|record| records.push(MetadataRecord::from(record)))
        };
        let results = match named {
            Some(named) => {
                let results = named.iter().map(|requested| {
                    let topic = self.image.topics.by_name(&requested.topic);
                    let partitions = requested.partitions.iter();
                    let partitions = partitions
                        .map(|index| result(*index, elect(&requested.topic, topic, *index)));
                    topic_result(&requested.topic, partitions.collect())
                });
                results.collect()
            }
            None => {
                let results = self.image.topics.iter().map(|topic| {
                    let partitions = topic.partitions.keys();
                    let partitions = partitions
                        .map(|index| result(*index, elect(&topic.name, Some(topic), *index)));
                    // Partitions that need no election are left out of the response.
                    let reported = partitions
                        .filter(|result| result.error_code != ErrorCode::ELECTION_NOT_NEEDED);
                    topic_result(&topic.name, reported.collect())
                });
                results.collect()
            }
        };
        if records.len() > REQUEST_RECORDS_MAX {
            let why = "Unable to perform excessively large batch operation.";
            return rejected(request, &ApiError::new(ErrorCode::POLICY_VIOLATION, why));
        }
        let response = ElectLeadersResponse {
            replica_election_results: results,
            ..Default::default()
        };
        Outcome {
            records: self.write_because("an admin requests an election", records),
            response,
        }
    }

    fn elect_leader(
        &self,
        name: &Str,
        topic: Option<&Topic>,
        index: i32,
        election: Election,
    ) -> Result<PartitionChangeRecord, ApiError> {
        let unknown = |why: String| ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, why);
        let topic = topic.ok_or_else(|| unknown(format!("No such topic as {name}")))?;
        let partition = topic.partitions.get(&index);
        let partition =
            partition.ok_or_else(|| unknown(format!("No such partition as {name}-{index}")))?;
        let (is_needed, unavailable) = match election {
            Election::Unclean => (
                partition.leader == NodeId::NONE,
                ApiError::new(
                    ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
                    "Eligible topic partition leaders are not available.",
                ),
            ),
            Election::Online | Election::Preferred => (
                !has_preferred_leader(partition),
                ApiError::new(
                    ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
                    "The preferred leader was not available.",
                ),
            ),
        };
        if !is_needed {
            return Err(ApiError::new(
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

/// Whether the first replica is the leader.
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

fn result(partition_id: i32, outcome: Result<(), ApiError>) -> PartitionResult {
    let error = outcome.err();
    PartitionResult {
        partition_id,
        error_code: error.as_ref().map_or(ErrorCode::NONE, |error| error.code),
        error_message: error.and_then(|error| error.text()),
        ..Default::default()
    }
}

/// Elects nothing, and returns the same error for every partition of `request`.
fn rejected(request: &ElectLeadersRequest, error: &ApiError) -> Outcome<ElectLeadersResponse> {
    let named = request.topic_partitions.iter().flatten();
    let results = named.map(|topic| {
        let partitions = topic.partitions.iter();
        let partitions = partitions.map(|index| result(*index, Err(error.clone())));
        topic_result(&topic.topic, partitions.collect())
    });
    Outcome {
        records: Vec::new(),
        response: ElectLeadersResponse {
            error_code: error.code,
            replica_election_results: results.collect(),
            ..Default::default()
        },
    }
}
