//! Messages of share groups. Each range of offsets is a part of its own, so that a report can follow one record.

use trialog_share::state::messages::StateRequest;
use trialog_share::state::{Operation, State};
use trialog_wire::wire::{
    AlterShareGroupOffsetsRequest, ErrorCode, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest,
};

use super::{Exchange, Part, Parts, each};

impl Part {
    fn covering(mut self, name: &'static str, first: i64, last: i64) -> Part {
        self.body.offsets = Some([first, last]);
        self.with(name, format!("{first}..={last}")).notable()
    }

    /// One part for each stretch of an acknowledgement batch that has the same type.
    fn acknowledging(&self, mut first: i64, last: i64, types: &[i8]) -> Vec<Part> {
        let parts = types.chunk_by(|a, b| a == b).map(|same| {
            let last = if types.len() == 1 {
                last
            } else {
                first.saturating_add(same.len() as i64 - 1)
            };
            let name = ["gap", "accept", "release", "reject", "renew"]
                .get(same[0] as usize)
                .unwrap_or(&"invalid");
            self.clone().covering(
                name,
                std::mem::replace(&mut first, last.saturating_add(1)),
                last,
            )
        });
        parts.collect()
    }

    fn share_state(self, state: &State) -> Part {
        let ranges = state.ranges.iter().map(|range| {
            format!(
                "{}..{}:{}x{}",
                range.first, range.end, range.state, range.count
            )
        });
        self.with("state_epoch", state.state_epoch)
            .with("start", state.start)
            .with("ranges", Vec::from_iter(ranges))
    }
}

/// The acknowledgements of either request, with the result from the field `$error` of the response if there is one.
macro_rules! acknowledgements {
    ($exchange:ident, $request:ident, $response:ident, $error:ident) => {{
        let mut parts = Vec::new();
        for topic in &$request.topics {
            for partition in &topic.partitions {
                let mut part = $exchange.partition("", topic.topic_id, partition.partition_index);
                if let Some(response) = &$response {
                    let topics = response
                        .responses
                        .iter()
                        .filter(|result| result.topic_id == topic.topic_id);
                    let result = topics
                        .flat_map(|result| &result.partitions)
                        .find(|result| result.partition_index == partition.partition_index);
                    part = part.error(result.map_or(response.error_code, |result| result.$error));
                }
                for batch in &partition.acknowledgement_batches {
                    parts.extend(part.acknowledging(
                        batch.first_offset,
                        batch.last_offset,
                        &batch.acknowledge_types,
                    ));
                }
            }
        }
        parts
    }};
}

fn in_session(
    mut parts: Vec<Part>,
    group: &str,
    member: &str,
    epoch: i32,
    error: Option<ErrorCode>,
) -> Parts {
    if parts.is_empty() {
        parts.push(error.into_iter().fold(Part::default(), Part::error));
    }
    Some(
        parts
            .into_iter()
            .map(|part| {
                part.group(group)
                    .with("member", member)
                    .with("session_epoch", epoch)
            })
            .collect(),
    )
}

pub fn fetch(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<ShareFetchRequest>()?;
    let mut parts = acknowledgements!(exchange, request, response, acknowledge_error_code);
    for topic in response.iter().flat_map(|response| &response.responses) {
        for result in &topic.partitions {
            let part = exchange
                .partition("", topic.topic_id, result.partition_index)
                .error(result.error_code);
            let acquired = result.acquired_records.iter();
            parts.extend(acquired.map(|range| {
                part.clone()
                    .covering("acquired", range.first_offset, range.last_offset)
                    .with("delivery", range.delivery_count)
            }));
            parts.extend((result.error_code != ErrorCode::NONE).then_some(part));
        }
    }
    in_session(
        parts,
        &request.group_id?,
        &request.member_id?,
        request.share_session_epoch,
        response.map(|response| response.error_code),
    )
}

pub fn acknowledge(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<ShareAcknowledgeRequest>()?;
    let parts = acknowledgements!(exchange, request, response, error_code);
    in_session(
        parts,
        &request.group_id?,
        &request.member_id?,
        request.share_session_epoch,
        response.map(|response| response.error_code),
    )
}

pub fn heartbeat(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<ShareGroupHeartbeatRequest>()?;
    let part = Part::default()
        .group(&request.group_id)
        .with("member", &*request.member_id);
    let Some(response) = response else {
        return Some(vec![part.with("epoch", request.member_epoch)]);
    };
    let assigned = response.assignment.map(|assignment| {
        let topics = assignment.topic_partitions.iter();
        Vec::from_iter(topics.flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|index| exchange.names.partition("", topic.topic_id, *index))
        }))
    });
    Some(vec![part.result(response.error_code, |part| {
        part.with("epoch", response.member_epoch)
            .with("assignment", assigned)
    })])
}

pub fn reset(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<AlterShareGroupOffsetsRequest>()?;
    Some(each(
        &request.topics,
        |topic| &topic.partitions,
        |topic, partition| {
            let part = exchange
                .named(&topic.topic_name, partition.partition_index)
                .group(&request.group_id)
                .with("start", partition.start_offset);
            response
                .iter()
                .map(|response| response.error_code)
                .fold(part.notable(), Part::error)
        },
    ))
}

pub fn state<R: StateRequest>(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<R>()?;
    let (group, operations) = request.into_operations();
    let outcomes = response.map(R::outcomes).unwrap_or_default();
    let parts = operations.into_iter().map(|(partition, operation)| {
        let part = exchange
            .partition("", partition.0, partition.1)
            .group(&group);
        let outcome = outcomes
            .iter()
            .find(|(found, _)| *found == partition)
            .map(|(_, outcome)| outcome);
        let part = match (operation, outcome) {
            (Operation::Read(_) | Operation::Summarize, Some(Ok(state))) => part.share_state(state),
            (Operation::Read(epoch), _) => part.with("leader_epoch", epoch),
            (Operation::Write(change), _) => part
                .with("leader_epoch", change.leader_epoch)
                .share_state(&change),
            (Operation::Initialize { state_epoch, start }, _) => {
                part.with("state_epoch", state_epoch).with("start", start)
            }
            (Operation::Delete | Operation::Summarize, _) => part,
        };
        outcome
            .map(|outcome| outcome.clone().err().unwrap_or(ErrorCode::NONE))
            .into_iter()
            .fold(part, Part::error)
    });
    Some(parts.collect())
}
