//! The errors for the parts that were removed from a request, and how they join its response.

use std::any::Any;

use trialog_wire::{ErrorCode, Message};

/// Where Kafka puts the errors among the other entries of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    First,
    Last,
    AsRequested,
}

/// The entries that a response lacks, because its handler never saw their parts of the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denied {
    entries: Entries,
    /// The index of each entry in the complete list, ascending. An entry without one goes last.
    positions: Vec<usize>,
}

/// Defines [`Entries`] from lines of the form `Response.list: module::Entry`.
macro_rules! entries {
    ($($response:ident.$list:ident: $module:ident::$entry:ident,)*) => {
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[expect(clippy::enum_variant_names, reason = "named after the response types")]
        pub(super) enum Entries {
            $($response(Vec<trialog_wire::$module::$entry>),)*
        }

        $(impl From<Vec<trialog_wire::$module::$entry>> for Entries {
            fn from(entries: Vec<trialog_wire::$module::$entry>) -> Entries {
                Entries::$response(entries)
            }
        })*

        impl Denied {
            fn insert_into(&self, response: &mut dyn Any) {
                match &self.entries {
                    $(Entries::$response(entries) => {
                        let response = response.downcast_mut::<trialog_wire::$response>().expect("the response of the same API");
                        interleave(&mut response.$list, entries, &self.positions);
                    })*
                }
            }
        }
    };
}

entries! {
    AlterConfigsResponse.responses: alter_configs_response::AlterConfigsResourceResponse,
    AlterShareGroupOffsetsResponse.responses: alter_share_group_offsets_response::AlterShareGroupOffsetsResponseTopic,
    ConsumerGroupDescribeResponse.groups: consumer_group_describe_response::DescribedGroup,
    CreatePartitionsResponse.results: create_partitions_response::CreatePartitionsTopicResult,
    CreateTopicsResponse.topics: create_topics_response::CreatableTopicResult,
    DeleteGroupsResponse.results: delete_groups_response::DeletableGroupResult,
    DeleteRecordsResponse.topics: delete_records_response::DeleteRecordsTopicResult,
    DeleteShareGroupOffsetsResponse.responses: delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic,
    DeleteTopicsResponse.responses: delete_topics_response::DeletableTopicResult,
    DescribeConfigsResponse.results: describe_configs_response::DescribeConfigsResult,
    DescribeGroupsResponse.groups: describe_groups_response::DescribedGroup,
    DescribeProducersResponse.topics: describe_producers_response::TopicResponse,
    DescribeTransactionsResponse.transaction_states: describe_transactions_response::TransactionState,
    FindCoordinatorResponse.coordinators: find_coordinator_response::Coordinator,
    IncrementalAlterConfigsResponse.responses: incremental_alter_configs_response::AlterConfigsResourceResponse,
    ListOffsetsResponse.topics: list_offsets_response::ListOffsetsTopicResponse,
    OffsetCommitResponse.topics: offset_commit_response::OffsetCommitResponseTopic,
    OffsetDeleteResponse.topics: offset_delete_response::OffsetDeleteResponseTopic,
    OffsetFetchResponse.groups: offset_fetch_response::OffsetFetchResponseGroup,
    OffsetForLeaderEpochResponse.topics: offset_for_leader_epoch_response::OffsetForLeaderTopicResult,
    ProduceResponse.responses: produce_response::TopicProduceResponse,
    ShareGroupDescribeResponse.groups: share_group_describe_response::DescribedGroup,
    StreamsGroupDescribeResponse.groups: streams_group_describe_response::DescribedGroup,
    TxnOffsetCommitResponse.topics: txn_offset_commit_response::TxnOffsetCommitResponseTopic,
}

impl Denied {
    pub(super) fn new(entries: Entries, order: Order, requested: Vec<usize>) -> Denied {
        let positions = match order {
            Order::First => (0..requested.len()).collect(),
            Order::Last => Vec::new(),
            Order::AsRequested => requested,
        };
        Denied { entries, positions }
    }

    /// The handler's `response` with these errors.
    ///
    /// # Panics
    /// If it is the response of another API.
    pub fn complete<M: Message + 'static>(&self, response: &M) -> M {
        let mut response = response.clone();
        if group_error(&response).is_none_or(|error| error == ErrorCode::NONE) {
            self.insert_into(&mut response);
        }
        response
    }
}

/// The top-level error of the responses in which an error of the group replaces all results.
fn group_error(response: &dyn Any) -> Option<ErrorCode> {
    macro_rules! error_of {
        ($($response:ident)*) => {
            None$(.or(response.downcast_ref().map(|response: &trialog_wire::$response| response.error_code)))*
        };
    }
    error_of!(OffsetDeleteResponse AlterShareGroupOffsetsResponse DeleteShareGroupOffsetsResponse)
}

fn interleave<T: Clone>(list: &mut Vec<T>, entries: &[T], positions: &[usize]) {
    let mut others = std::mem::take(list).into_iter();
    for (index, entry) in entries.iter().enumerate() {
        let before = positions
            .get(index)
            .map_or(usize::MAX, |position| position.saturating_sub(list.len()));
        list.extend(others.by_ref().take(before));
        list.push(entry.clone());
    }
    list.extend(others);
}
