//! Requests that need one operation on the cluster, and the responses that reject them.

use std::fmt;

use trialog_base::acl::Operation;
use trialog_wire::{ErrorCode, Request, Str};

use super::{Checked, Gate, Permission};

const DENIED: ErrorCode = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;

/// The request needs this operation on the cluster.
pub struct Cluster(pub Operation);

/// A request that can fail entirely with CLUSTER_AUTHORIZATION_FAILED.
pub trait ClusterRequest: Request {
    fn rejection(&self, gate: &mut Gate, message: Option<Str>) -> Self::Response;
}

impl<R: ClusterRequest> Permission<R> for Cluster {
    fn check(&self, gate: &mut Gate, request: &mut R) -> Checked<R> {
        let message = || Some(format!("The request needs the permission {self}.").into());
        gate.cluster(self.0)
            .map_err(|_| request.rejection(gate, message()))
    }
}

impl fmt::Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on Cluster", self.0.name())
    }
}

/// For responses that have nothing but a top-level error code, and a message in the field that follows the comma.
macro_rules! top_level {
    ($($request:ident => $response:ident $(, $message:ident)?;)*) => {$(
        impl ClusterRequest for trialog_wire::$request {
            fn rejection(&self, _: &mut Gate, _message: Option<Str>) -> trialog_wire::$response {
                trialog_wire::$response { error_code: DENIED, $($message: _message,)? ..Default::default() }
            }
        }
    )*};
}

top_level! {
    AddPartitionsToTxnRequest => AddPartitionsToTxnResponse;
    AddRaftVoterRequest => AddRaftVoterResponse, error_message;
    AllocateProducerIdsRequest => AllocateProducerIdsResponse;
    AlterPartitionRequest => AlterPartitionResponse;
    AssignReplicasToDirsRequest => AssignReplicasToDirsResponse;
    BeginQuorumEpochRequest => BeginQuorumEpochResponse;
    BrokerHeartbeatRequest => BrokerHeartbeatResponse;
    BrokerRegistrationRequest => BrokerRegistrationResponse;
    ControllerRegistrationRequest => ControllerRegistrationResponse, error_message;
    DescribeAclsRequest => DescribeAclsResponse, error_message;
    DescribeClusterRequest => DescribeClusterResponse, error_message;
    DescribeLogDirsRequest => DescribeLogDirsResponse;
    DescribeQuorumRequest => DescribeQuorumResponse, error_message;
    EndQuorumEpochRequest => EndQuorumEpochResponse;
    EnvelopeRequest => EnvelopeResponse;
    FetchSnapshotRequest => FetchSnapshotResponse;
    ListConfigResourcesRequest => ListConfigResourcesResponse;
    RemoveRaftVoterRequest => RemoveRaftVoterResponse, error_message;
    UnregisterBrokerRequest => UnregisterBrokerResponse, error_message;
    UnregisterControllerRequest => UnregisterControllerResponse, error_message;
    UpdateFeaturesRequest => UpdateFeaturesResponse, error_message;
    UpdateRaftVoterRequest => UpdateRaftVoterResponse;
    VoteRequest => VoteResponse;
}

impl ClusterRequest for trialog_wire::AlterReplicaLogDirsRequest {
    fn rejection(&self, _: &mut Gate, _: Option<Str>) -> trialog_wire::AlterReplicaLogDirsResponse {
        crate::api::records::alter_replica_log_dirs::respond(self, |_, _, _| DENIED)
    }
}

impl ClusterRequest for trialog_wire::FetchRequest {
    fn rejection(&self, gate: &mut Gate, _: Option<Str>) -> trialog_wire::FetchResponse {
        use trialog_wire::fetch_response::{FetchableTopicResponse, PartitionData};
        // Before version 13 each partition repeats the error.
        let is_repeated = gate.ctx.version < 13;
        let topics = self.topics.iter().filter(|_| is_repeated);
        let responses = gate.list(topics, |gate, topic| FetchableTopicResponse {
            topic: topic.topic.clone(),
            partitions: gate.list(&topic.partitions, |_, partition| PartitionData {
                partition_index: partition.partition,
                error_code: DENIED,
                high_watermark: -1,
                records: Some(trialog_wire::Parts::new()),
                ..Default::default()
            }),
            ..Default::default()
        });
        trialog_wire::FetchResponse {
            error_code: DENIED,
            session_id: self.session_id,
            responses,
            ..Default::default()
        }
    }
}

impl ClusterRequest for trialog_wire::CreateAclsRequest {
    fn rejection(&self, gate: &mut Gate, message: Option<Str>) -> trialog_wire::CreateAclsResponse {
        let results = gate.list(&self.creations, |_, _| {
            trialog_wire::create_acls_response::AclCreationResult {
                error_code: DENIED,
                error_message: message.clone(),
                ..Default::default()
            }
        });
        trialog_wire::CreateAclsResponse {
            results,
            ..Default::default()
        }
    }
}

impl ClusterRequest for trialog_wire::DeleteAclsRequest {
    fn rejection(&self, gate: &mut Gate, message: Option<Str>) -> trialog_wire::DeleteAclsResponse {
        let filter_results = gate.list(&self.filters, |_, _| {
            trialog_wire::delete_acls_response::DeleteAclsFilterResult {
                error_code: DENIED,
                error_message: message.clone(),
                ..Default::default()
            }
        });
        trialog_wire::DeleteAclsResponse {
            filter_results,
            ..Default::default()
        }
    }
}

impl ClusterRequest for trialog_wire::ElectLeadersRequest {
    fn rejection(
        &self,
        gate: &mut Gate,
        message: Option<Str>,
    ) -> trialog_wire::ElectLeadersResponse {
        use trialog_wire::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
        let replica_election_results =
            gate.list(self.topic_partitions.iter().flatten(), |gate, topic| {
                ReplicaElectionResult {
                    topic: topic.topic.clone(),
                    partition_result: gate.list(&topic.partitions, |_, index| PartitionResult {
                        partition_id: *index,
                        error_code: DENIED,
                        error_message: message.clone(),
                        ..Default::default()
                    }),
                    ..Default::default()
                }
            });
        trialog_wire::ElectLeadersResponse {
            error_code: if gate.ctx.version == 0 {
                ErrorCode::NONE
            } else {
                DENIED
            },
            replica_election_results,
            ..Default::default()
        }
    }
}

impl ClusterRequest for trialog_wire::AlterPartitionReassignmentsRequest {
    fn rejection(&self, gate: &mut Gate, message: Option<Str>) -> Self::Response {
        use trialog_wire::alter_partition_reassignments_response::{
            ReassignablePartitionResponse, ReassignableTopicResponse,
        };
        let responses = gate.list(&self.topics, |gate, topic| ReassignableTopicResponse {
            name: topic.name.clone(),
            partitions: gate.list(&topic.partitions, |_, partition| {
                ReassignablePartitionResponse {
                    partition_index: partition.partition_index,
                    error_code: DENIED,
                    error_message: message.clone(),
                    ..Default::default()
                }
            }),
            ..Default::default()
        });
        trialog_wire::AlterPartitionReassignmentsResponse {
            error_code: DENIED,
            error_message: message,
            responses,
            ..Default::default()
        }
    }
}

impl ClusterRequest for trialog_wire::ListPartitionReassignmentsRequest {
    fn rejection(&self, gate: &mut Gate, message: Option<Str>) -> Self::Response {
        use trialog_wire::list_partition_reassignments_response::{
            OngoingPartitionReassignment, OngoingTopicReassignment,
        };
        let topics = gate.list(self.topics.iter().flatten(), |gate, topic| {
            OngoingTopicReassignment {
                name: topic.name.clone(),
                partitions: gate.list(&topic.partition_indexes, |_, index| {
                    OngoingPartitionReassignment {
                        partition_index: *index,
                        ..Default::default()
                    }
                }),
                ..Default::default()
            }
        });
        trialog_wire::ListPartitionReassignmentsResponse {
            error_code: DENIED,
            error_message: message,
            topics,
            ..Default::default()
        }
    }
}

impl ClusterRequest for trialog_wire::WriteTxnMarkersRequest {
    fn rejection(&self, gate: &mut Gate, _: Option<Str>) -> Self::Response {
        use trialog_wire::write_txn_markers_response::{
            WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
        };
        let markers = gate.list(&self.markers, |gate, marker| WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            topics: gate.list(&marker.topics, |gate, topic| WritableTxnMarkerTopicResult {
                name: topic.name.clone(),
                partitions: gate.list(&topic.partition_indexes, |_, index| {
                    WritableTxnMarkerPartitionResult {
                        partition_index: *index,
                        error_code: DENIED,
                        ..Default::default()
                    }
                }),
                ..Default::default()
            }),
            ..Default::default()
        });
        trialog_wire::WriteTxnMarkersResponse {
            markers,
            ..Default::default()
        }
    }
}

impl ClusterRequest for trialog_wire::DescribeClientQuotasRequest {
    fn rejection(&self, _: &mut Gate, _: Option<Str>) -> Self::Response {
        trialog_wire::DescribeClientQuotasResponse {
            error_code: DENIED,
            error_message: None,
            entries: None,
            ..Default::default()
        }
    }
}

impl ClusterRequest for trialog_wire::AlterClientQuotasRequest {
    fn rejection(&self, gate: &mut Gate, message: Option<Str>) -> Self::Response {
        use trialog_wire::alter_client_quotas_response::{EntityData, EntryData};
        let entries = gate.list(&self.entries, |gate, entry| EntryData {
            error_code: DENIED,
            error_message: message.clone(),
            entity: gate.list(&entry.entity, |_, part| EntityData {
                entity_type: part.entity_type.clone(),
                entity_name: part.entity_name.clone(),
                ..Default::default()
            }),
            ..Default::default()
        });
        trialog_wire::AlterClientQuotasResponse {
            entries,
            ..Default::default()
        }
    }
}

impl ClusterRequest for trialog_wire::DescribeUserScramCredentialsRequest {
    fn rejection(&self, gate: &mut Gate, _: Option<Str>) -> Self::Response {
        use trialog_wire::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
        let results = gate.list(self.users.iter().flatten(), |_, _| {
            DescribeUserScramCredentialsResult {
                error_code: DENIED,
                error_message: None,
                ..Default::default()
            }
        });
        trialog_wire::DescribeUserScramCredentialsResponse {
            error_code: DENIED,
            error_message: None,
            results,
            ..Default::default()
        }
    }
}

impl ClusterRequest for trialog_wire::AlterUserScramCredentialsRequest {
    fn rejection(&self, gate: &mut Gate, message: Option<Str>) -> Self::Response {
        use trialog_wire::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
        let deleted = self.deletions.iter().map(|deletion| &deletion.name);
        let users: std::collections::BTreeSet<&Str> = deleted
            .chain(self.upsertions.iter().map(|upsertion| &upsertion.name))
            .collect();
        let results = gate.list(users, |_, user| AlterUserScramCredentialsResult {
            user: user.clone(),
            error_code: DENIED,
            error_message: message.clone(),
            ..Default::default()
        });
        trialog_wire::AlterUserScramCredentialsResponse {
            results,
            ..Default::default()
        }
    }
}
