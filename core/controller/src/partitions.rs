//! CreatePartitions: more partitions for a topic, never fewer.
//!
//! Moves no partition that exists.

use std::collections::{BTreeMap, VecDeque};

use trialog_base::rng::Rng;
use trialog_quota::MutationBudget;
use trialog_wire::create_partitions_request::CreatePartitionsTopic;
use trialog_wire::create_partitions_response::CreatePartitionsTopicResult;
use trialog_wire::ids::Uuid;
use trialog_wire::{CreatePartitionsRequest, CreatePartitionsResponse, ErrorCode, Str};

use super::creation::NewPartitions;
use super::placement::{Factor, Placed};
use super::topics::{names_once_and_more, timed_out};
use super::{ApiError, Controller, Outcome, REQUEST_RECORDS_MAX, quotas};

impl Controller {
    /// Adds partitions to each valid topic of `request`, and returns an error for each other one.
    pub fn create_partitions(
        &mut self,
        request: &CreatePartitionsRequest,
        rng: &Rng,
        budget: &mut MutationBudget,
    ) -> Outcome<CreatePartitionsResponse> {
        let (once, twice) = names_once_and_more(request.topics.iter().map(|topic| &topic.name));
        if timed_out(request.timeout_ms) && !once.is_empty() {
            let rejected = ApiError::bare(ErrorCode::REQUEST_TIMED_OUT);
            let topics = request.topics.iter();
            let results = topics.map(|topic| result(&topic.name, Err(rejected.clone())));
            let response = CreatePartitionsResponse {
                results: results.collect(),
                ..Default::default()
            };
            return Outcome {
                records: Vec::new(),
                response,
            };
        }
        let duplicate = ApiError::new(ErrorCode::INVALID_REQUEST, "Duplicate topic name.");
        let mut results: Vec<_> = twice
            .iter()
            .map(|name| result(name, Err(duplicate.clone())))
            .collect();
        let mut added: Vec<NewPartitions> = Vec::new();
        let mut extra = BTreeMap::new();
        let mut headroom = self.headroom();
        for topic in request
            .topics
            .iter()
            .filter(|topic| once.contains(&topic.name))
        {
            let records: usize = added.iter().map(NewPartitions::records).sum();
            let records_left = REQUEST_RECORDS_MAX.saturating_sub(records);
            let outcome = self.added_partitions(topic, records_left, rng, &mut extra);
            let outcome = outcome.and_then(|addition| {
                self.protect_remote_metadata(&topic.name)?;
                headroom.take(&topic.name, &addition)?;
                quotas::spend(budget, addition.placed.len()).map(|()| added.push(addition))
            });
            results.push(result(&topic.name, outcome));
        }
        let records = if request.validate_only {
            Vec::new()
        } else {
            self.write_new_partitions(added)
        };
        let response = CreatePartitionsResponse {
            results,
            ..Default::default()
        };
        Outcome { records, response }
    }

    fn added_partitions(
        &self,
        topic: &CreatePartitionsTopic,
        records_left: usize,
        rng: &Rng,
        extra: &mut BTreeMap<Uuid, u64>,
    ) -> Result<NewPartitions, ApiError> {
        let existing = self
            .image
            .topics
            .by_name(&topic.name)
            .ok_or_else(|| ApiError::bare(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))?;
        let count = i32::try_from(existing.partitions.len()).unwrap_or(i32::MAX);
        let invalid = |message: String| Err(ApiError::new(ErrorCode::INVALID_PARTITIONS, message));
        if topic.count == count {
            return invalid(format!("Topic already has {count} partition(s)."));
        }
        if topic.count < count {
            return invalid(format!(
                "The topic {} currently has {count} partition(s); {} would not be an increase.",
                topic.name, topic.count
            ));
        }
        let additional = topic.count - count;
        if additional.unsigned_abs() as usize > records_left {
            return Err(ApiError::new(
                ErrorCode::POLICY_VIOLATION,
                "Unable to perform excessively large batch operation.",
            ));
        }
        let factor = existing
            .partitions
            .values()
            .next()
            .map_or(1, |partition| partition.replicas.len());
        let placed = match &topic.assignments {
            None => {
                let factor = i16::try_from(factor).unwrap_or(i16::MAX);
                self.place_partitions(additional, Factor::Set(factor), rng, extra)?
            }
            Some(assignments) if assignments.len() != additional.unsigned_abs() as usize => {
                return Err(ApiError::new(
                    ErrorCode::INVALID_REPLICA_ASSIGNMENT,
                    format!(
                        "Attempted to add {additional} additional partition(s), but only {} assignment(s) were specified.",
                        assignments.len()
                    ),
                ));
            }
            Some(assignments) => {
                let replicas = assignments
                    .iter()
                    .map(|assignment| assignment.broker_ids.as_slice());
                self.assign_added(replicas, factor, count, extra)?
            }
        };
        if placed
            .iter()
            .any(|placed| self.first_isr(&placed.replicas).is_empty())
        {
            return Err(ApiError::new(
                ErrorCode::INVALID_REPLICATION_FACTOR,
                format!(
                    "Unable to replicate the partition {factor} time(s): All brokers are currently fenced or in controlled shutdown."
                ),
            ));
        }
        Ok(NewPartitions {
            id: existing.id,
            head: VecDeque::new(),
            next: count,
            placed: placed.into(),
        })
    }

    fn assign_added<'a>(
        &self,
        assignments: impl Iterator<Item = &'a [i32]>,
        factor: usize,
        first: i32,
        extra: &mut BTreeMap<Uuid, u64>,
    ) -> Result<Vec<Placed>, ApiError> {
        (first..)
            .zip(assignments)
            .map(|(index, replicas)| {
                self.check_replicas(replicas, Some(factor))?;
                if self.first_isr(replicas).is_empty() {
                    return Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, format!("All brokers specified in the manual partition assignment for partition {index} are fenced or in controlled shutdown.")));
                }
                Ok(self.in_directories(replicas.to_vec(), extra))
            })
            .collect()
    }
}

fn result(name: &Str, outcome: Result<(), ApiError>) -> CreatePartitionsTopicResult {
    let (code, message) = match outcome {
        Ok(()) => (ErrorCode::NONE, None),
        Err(error) => (error.code, error.text()),
    };
    CreatePartitionsTopicResult {
        name: name.clone(),
        error_code: code,
        error_message: message,
        ..Default::default()
    }
}
