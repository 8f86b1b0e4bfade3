//! Converts between the share coordinator's operations and its five APIs, for both the server and the client.

use trialog_wire::{ErrorCode, Request, Str};

use super::ranges::convert;
use super::{Operation, Outcome, State};
use crate::{TopicPartition, by_topic};

/// A request to the share coordinator: the same kind of operation for some partitions of one group.
pub trait StateRequest: Request {
    /// The request for `operations`.
    ///
    /// # Panics
    /// If one belongs to another API.
    fn from_operations(group: Str, operations: Vec<(TopicPartition, Operation)>) -> Self;
    /// The group id and the operations.
    fn into_operations(self) -> (Str, Vec<(TopicPartition, Operation)>);
    /// The response with these outcomes.
    fn response(outcomes: Vec<(TopicPartition, Outcome)>) -> Self::Response;
    /// The outcomes in a response.
    fn outcomes(response: Self::Response) -> Vec<(TopicPartition, Outcome)>;
}

/// Implements [`StateRequest`]. The messages nest alike, and differ in the fields of a partition:
///
/// - `operation`: a pattern for the operation, and the request fields that it gives.
/// - `decoded`: the operation of a partition of the request.
/// - `result`: the response fields for a state.
/// - `state`: the state's fields for a partition of the response.
macro_rules! state_request {
    (
        $request:ident, $requests:ident::$topic:ident, $response:ident, $responses:ident::$topic_result:ident,
        operation: $pattern:pat => { $($field:ident: $value:expr),* },
        decoded: |$data:ident| $operation:expr,
        result: |$state:ident| { $($result_field:ident: $result_value:expr),* },
        state: |$result:ident| { $($state_field:ident: $state_value:expr),* },
    ) => {
        impl StateRequest for trialog_wire::$request {
            fn from_operations(group_id: Str, operations: Vec<(TopicPartition, Operation)>) -> Self {
                use trialog_wire::$requests::{PartitionData, $topic};
                let partitions = operations.into_iter().map(|((topic, partition), operation)| match operation {
                    $pattern => (topic, PartitionData { partition, $($field: $value,)* ..Default::default() }),
                    other => unreachable!("{other:?} in a request of {:?}", Self::API),
                });
                let topics = by_topic(partitions).map(|(topic_id, partitions)| $topic { topic_id, partitions, ..Default::default() });
                Self { group_id, topics: topics.collect(), ..Default::default() }
            }

            fn into_operations(self) -> (Str, Vec<(TopicPartition, Operation)>) {
                let mut operations = Vec::new();
                for topic in self.topics {
                    for $data in topic.partitions {
                        operations.push(((topic.topic_id, $data.partition), $operation));
                    }
                }
                (self.group_id, operations)
            }

            fn response(outcomes: Vec<(TopicPartition, Outcome)>) -> Self::Response {
                use trialog_wire::$responses::{PartitionResult, $topic_result};
                let partitions = outcomes.into_iter().map(|((topic, partition), outcome)| match outcome {
                    Ok($state) => (topic, PartitionResult { partition, $($result_field: $result_value,)* ..Default::default() }),
                    Err(error_code) => (topic, PartitionResult { partition, error_code, ..Default::default() }),
                });
                let results = by_topic(partitions).map(|(topic_id, partitions)| $topic_result { topic_id, partitions, ..Default::default() });
                trialog_wire::$response { results: results.collect(), ..Default::default() }
            }

            fn outcomes(response: Self::Response) -> Vec<(TopicPartition, Outcome)> {
                let mut outcomes = Vec::new();
                for topic in response.results {
                    for $result in topic.partitions {
                        let outcome = match $result.error_code {
                            ErrorCode::NONE => Ok(State { $($state_field: $state_value,)* ..State::default() }),
                            error => Err(error),
                        };
                        outcomes.push(((topic.topic_id, $result.partition), outcome));
                    }
                }
                outcomes
            }
        }
    };
}

state_request! {
    InitializeShareGroupStateRequest, initialize_share_group_state_request::InitializeStateData,
    InitializeShareGroupStateResponse, initialize_share_group_state_response::InitializeStateResult,
    operation: Operation::Initialize { state_epoch: epoch, start } => { state_epoch: epoch, start_offset: start },
    decoded: |data| Operation::Initialize { state_epoch: data.state_epoch, start: data.start_offset },
    result: |_state| {},
    state: |result| {},
}

state_request! {
    ReadShareGroupStateRequest, read_share_group_state_request::ReadStateData,
    ReadShareGroupStateResponse, read_share_group_state_response::ReadStateResult,
    operation: Operation::Read(epoch) => { leader_epoch: epoch },
    decoded: |data| Operation::Read(data.leader_epoch),
    result: |state| { state_epoch: state.state_epoch, start_offset: state.start, state_batches: convert(&state.ranges) },
    state: |result| { state_epoch: result.state_epoch, start: result.start_offset, ranges: convert(result.state_batches) },
}

state_request! {
    WriteShareGroupStateRequest, write_share_group_state_request::WriteStateData,
    WriteShareGroupStateResponse, write_share_group_state_response::WriteStateResult,
    operation: Operation::Write(change) => {
        state_epoch: change.state_epoch,
        leader_epoch: change.leader_epoch,
        start_offset: change.start,
        delivery_complete_count: change.completed,
        state_batches: convert(&change.ranges)
    },
    decoded: |data| Operation::Write(State {
        state_epoch: data.state_epoch,
        leader_epoch: data.leader_epoch,
        start: data.start_offset,
        completed: data.delivery_complete_count,
        ranges: convert(data.state_batches),
    }),
    result: |_state| {},
    state: |result| {},
}

state_request! {
    DeleteShareGroupStateRequest, delete_share_group_state_request::DeleteStateData,
    DeleteShareGroupStateResponse, delete_share_group_state_response::DeleteStateResult,
    operation: Operation::Delete => {},
    decoded: |data| Operation::Delete,
    result: |_state| {},
    state: |result| {},
}

state_request! {
    ReadShareGroupStateSummaryRequest, read_share_group_state_summary_request::ReadStateSummaryData,
    ReadShareGroupStateSummaryResponse, read_share_group_state_summary_response::ReadStateSummaryResult,
    operation: Operation::Summarize => {},
    decoded: |data| Operation::Summarize,
    result: |state| {
        state_epoch: state.state_epoch,
        leader_epoch: state.leader_epoch,
        start_offset: state.start,
        delivery_complete_count: state.completed
    },
    state: |result| {
        state_epoch: result.state_epoch,
        leader_epoch: result.leader_epoch,
        start: result.start_offset,
        completed: result.delivery_complete_count
    },
}
