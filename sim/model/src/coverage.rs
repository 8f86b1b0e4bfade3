//! Which APIs the nodes responded to in a run, and with which error codes.

use std::collections::BTreeSet;

use bytes::Bytes;
use trialog_base::collect::set_of;
use trialog_core::node::api_table;
use trialog_wire::wire::{self, ApiKey, ErrorCode, Request, decode_response};

use crate::traffic::Call;

/// The error codes that the node's source names, one a line. A test keeps the list current.
const NODE_ERRORS: &str = include_str!("error_codes.txt");

/// The APIs and error codes in the responses of one or more runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    apis: BTreeSet<ApiKey>,
    errors: BTreeSet<ErrorCode>,
}

impl Coverage {
    /// Adds the responses of another run.
    pub fn merge(&mut self, other: &Coverage) {
        self.apis.extend(&other.apis);
        self.errors.extend(&other.errors);
    }

    /// The served APIs that no node responded to, by API key.
    #[must_use]
    pub fn unexercised_apis(&self) -> Vec<&'static str> {
        served_apis()
            .difference(&self.apis)
            .map(|api| api.name())
            .collect()
    }

    /// The error codes that the node uses and no response carried, by name.
    #[must_use]
    pub fn unexercised_errors(&self) -> Vec<&'static str> {
        let returned = set_of(self.errors.iter().filter_map(|code| code.name()));
        NODE_ERRORS
            .lines()
            .filter(|name| !returned.contains(name))
            .collect()
    }

    /// Adds a response, which has no length prefix.
    pub fn record(&mut self, api: ApiKey, version: i16, frame: &Bytes) {
        self.apis.insert(api);
        self.errors
            .extend(error_codes(api, version, frame).unwrap_or_default());
    }
}

fn served_apis() -> BTreeSet<ApiKey> {
    [false, true]
        .into_iter()
        .flat_map(api_table::apis)
        .collect()
}

/// Defines [`error_codes`] from the paths to the structs with an `error_code` in each response. `[]` is the response itself.
macro_rules! error_fields {
    ($($request:ident: $([$($path:ident).*])+;)+) => {
        /// The errors in a response, outermost first; `None` if it is malformed.
        pub fn error_codes(api: ApiKey, version: i16, frame: &Bytes) -> Option<Vec<ErrorCode>> {
            let mut codes = Vec::new();
            match api {
                $(wire::$request::API => {
                    let (_, response) = decode_response::<wire::$request>(frame.clone(), version).ok()?;
                    $(
                        let items = std::iter::once(&response)$(.flat_map(|item| &item.$path))*;
                        codes.extend(items.map(|item| item.error_code).filter(|code| *code != ErrorCode::NONE));
                    )+
                })+
                ApiKey::AddPartitionsToTxn => {
                    let (_, response) = decode_response::<wire::AddPartitionsToTxnRequest>(frame.clone(), version).ok()?;
                    let batched = response.results_by_transaction.iter().flat_map(|result| &result.topic_results);
                    let results = batched.chain(&response.results_by_topic_v3_and_below).flat_map(|topic| &topic.results_by_partition);
                    codes.extend(results.map(|result| result.partition_error_code).filter(|code| *code != ErrorCode::NONE));
                }
                _ => return None,
            }
            Some(codes)
        }

        /// Whether a request is well-formed, and its API is served.
        pub fn is_decodable(call: &Call) -> bool {
            match call.api {
                $(wire::$request::API => call.decode::<wire::$request>().is_some(),)+
                ApiKey::AddPartitionsToTxn => call.decode::<wire::AddPartitionsToTxnRequest>().is_some(),
                _ => false,
            }
        }

        #[cfg(test)]
        const DECODED: &[ApiKey] = &[ApiKey::AddPartitionsToTxn, $(wire::$request::API),+];
    };
}

error_fields! {
    AddOffsetsToTxnRequest: [];
    AddRaftVoterRequest: [];
    AllocateProducerIdsRequest: [];
    AlterClientQuotasRequest: [entries];
    AlterConfigsRequest: [responses];
    AlterPartitionRequest: [] [topics.partitions];
    AlterPartitionReassignmentsRequest: [] [responses.partitions];
    AlterReplicaLogDirsRequest: [results.partitions];
    AlterShareGroupOffsetsRequest: [] [responses.partitions];
    AlterUserScramCredentialsRequest: [results];
    ApiVersionsRequest: [];
    AssignReplicasToDirsRequest: [] [directories.topics.partitions];
    BeginQuorumEpochRequest: [] [topics.partitions];
    BrokerHeartbeatRequest: [];
    BrokerRegistrationRequest: [];
    ConsumerGroupDescribeRequest: [groups];
    ConsumerGroupHeartbeatRequest: [];
    ControllerRegistrationRequest: [];
    CreateAclsRequest: [results];
    CreateDelegationTokenRequest: [];
    CreatePartitionsRequest: [results];
    CreateTopicsRequest: [topics];
    DeleteAclsRequest: [filter_results];
    DeleteGroupsRequest: [results];
    DeleteRecordsRequest: [topics.partitions];
    DeleteShareGroupOffsetsRequest: [] [responses];
    DeleteShareGroupStateRequest: [results.partitions];
    DeleteTopicsRequest: [responses];
    DescribeClientQuotasRequest: [];
    DescribeAclsRequest: [];
    DescribeClusterRequest: [];
    DescribeConfigsRequest: [results];
    DescribeDelegationTokenRequest: [];
    DescribeGroupsRequest: [groups];
    DescribeLogDirsRequest: [] [results];
    DescribeProducersRequest: [topics.partitions];
    DescribeQuorumRequest: [] [topics.partitions];
    DescribeShareGroupOffsetsRequest: [groups] [groups.topics.partitions];
    DescribeTopicPartitionsRequest: [topics] [topics.partitions];
    DescribeTransactionsRequest: [transaction_states];
    DescribeUserScramCredentialsRequest: [] [results];
    ElectLeadersRequest: [] [replica_election_results.partition_result];
    EndQuorumEpochRequest: [] [topics.partitions];
    EndTxnRequest: [];
    EnvelopeRequest: [];
    ExpireDelegationTokenRequest: [];
    FetchRequest: [] [responses.partitions];
    FetchSnapshotRequest: [] [topics.partitions];
    FindCoordinatorRequest: [] [coordinators];
    HeartbeatRequest: [];
    IncrementalAlterConfigsRequest: [responses];
    InitProducerIdRequest: [];
    InitializeShareGroupStateRequest: [results.partitions];
    JoinGroupRequest: [];
    LeaveGroupRequest: [] [members];
    ListConfigResourcesRequest: [];
    ListGroupsRequest: [];
    ListOffsetsRequest: [topics.partitions];
    ListPartitionReassignmentsRequest: [];
    ListTransactionsRequest: [];
    MetadataRequest: [] [topics] [topics.partitions];
    OffsetCommitRequest: [topics.partitions];
    OffsetDeleteRequest: [] [topics.partitions];
    OffsetFetchRequest: [] [groups] [topics.partitions] [groups.topics.partitions];
    OffsetForLeaderEpochRequest: [topics.partitions];
    ProduceRequest: [responses.partition_responses];
    ReadShareGroupStateRequest: [results.partitions];
    ReadShareGroupStateSummaryRequest: [results.partitions];
    RemoveRaftVoterRequest: [];
    RenewDelegationTokenRequest: [];
    SaslAuthenticateRequest: [];
    SaslHandshakeRequest: [];
    ShareAcknowledgeRequest: [] [responses.partitions];
    ShareFetchRequest: [] [responses.partitions];
    ShareGroupDescribeRequest: [groups];
    ShareGroupHeartbeatRequest: [];
    StreamsGroupDescribeRequest: [groups];
    StreamsGroupHeartbeatRequest: [];
    StreamsGroupTopologyDescriptionUpdateRequest: [];
    SyncGroupRequest: [];
    TxnOffsetCommitRequest: [topics.partitions];
    UnregisterBrokerRequest: [];
    UnregisterControllerRequest: [];
    UpdateFeaturesRequest: [] [results];
    UpdateRaftVoterRequest: [];
    VoteRequest: [] [topics.partitions];
    WriteShareGroupStateRequest: [results.partitions];
    WriteTxnMarkersRequest: [markers.topics.partitions];
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_served_api_is_decoded() {
        assert_eq!(served_apis(), DECODED.iter().copied().collect());
    }

    #[test]
    fn a_response_exercises_its_api_and_its_nested_errors() {
        let topic = wire::create_topics_response::CreatableTopicResult {
            error_code: ErrorCode::INVALID_CONFIG,
            ..Default::default()
        };
        let response = wire::CreateTopicsResponse {
            topics: vec![topic],
            ..Default::default()
        };
        let frame = wire::response_frame(ApiKey::CreateTopics, 7, 1, &response).expect("valid");
        let (mut run, mut total) = (Coverage::default(), Coverage::default());
        run.record(ApiKey::CreateTopics, 7, &frame.to_bytes().slice(4..));
        let missing = |coverage: &Coverage| {
            [
                coverage
                    .unexercised_apis()
                    .contains(&ApiKey::CreateTopics.name()),
                coverage.unexercised_errors().contains(&"INVALID_CONFIG"),
            ]
        };
        assert_eq!(missing(&total), [true; 2]);
        total.merge(&run);
        assert_eq!(missing(&total), [false; 2]);
    }
}
