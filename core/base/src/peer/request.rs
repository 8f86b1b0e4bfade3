//! Requests to other nodes and their responses. A request stays unencoded while it waits for a connection, and is then encoded in a version
//! that both nodes support.

use bytes::Bytes;
use trialog_wire::{
    AddPartitionsToTxnRequest, AddRaftVoterRequest, AllocateProducerIdsRequest,
    AlterPartitionRequest, ApiKey, ApiVersionsRequest, AssignReplicasToDirsRequest,
    BeginQuorumEpochRequest, BrokerHeartbeatRequest, BrokerRegistrationRequest,
    ControllerRegistrationRequest, CreateTopicsRequest, EncodeError, EndQuorumEpochRequest,
    EnvelopeRequest, FetchRequest, FetchSnapshotRequest, ListOffsetsRequest, Parts, ProduceRequest,
    RemoveRaftVoterRequest, Request, SaslAuthenticateRequest, SaslHandshakeRequest, Str,
    UpdateRaftVoterRequest, VoteRequest, WriteTxnMarkersRequest, decode_response, request_frame,
};

macro_rules! peer_requests {
    ($($name:ident($request:ty)),+ $(,)?) => {
        /// A request to another node.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[allow(missing_docs)]
        pub enum PeerRequest {
            $($name($request)),+
        }

        impl PeerRequest {
            /// The request's API key.
            #[must_use]
            pub fn api(&self) -> ApiKey {
                match self {
                    $(PeerRequest::$name(_) => <$request as Request>::API),+
                }
            }

            /// Encodes the complete frame in `version`.
            pub(super) fn frame(
                &self,
                version: i16,
                correlation_id: i32,
                client_id: Str,
            ) -> Result<Parts, EncodeError> {
                match self {
                    $(PeerRequest::$name(request) => {
                        request_frame(version, correlation_id, Some(client_id), request)
                    }),+
                }
            }
        }

        $(impl From<$request> for PeerRequest {
            fn from(request: $request) -> PeerRequest {
                PeerRequest::$name(request)
            }
        })+
    };
}

peer_requests! {
    ApiVersions(ApiVersionsRequest),
    SaslHandshake(SaslHandshakeRequest),
    SaslAuthenticate(SaslAuthenticateRequest),
    Vote(VoteRequest),
    BeginQuorumEpoch(BeginQuorumEpochRequest),
    EndQuorumEpoch(EndQuorumEpochRequest),
    Fetch(FetchRequest),
    FetchSnapshot(FetchSnapshotRequest),
    AddRaftVoter(AddRaftVoterRequest),
    RemoveRaftVoter(RemoveRaftVoterRequest),
    UpdateRaftVoter(UpdateRaftVoterRequest),
    BrokerRegistration(BrokerRegistrationRequest),
    BrokerHeartbeat(BrokerHeartbeatRequest),
    ControllerRegistration(ControllerRegistrationRequest),
    AllocateProducerIds(AllocateProducerIdsRequest),
    Envelope(EnvelopeRequest),
    CreateTopics(CreateTopicsRequest),
    AlterPartition(AlterPartitionRequest),
    AssignReplicasToDirs(AssignReplicasToDirsRequest),
    ListOffsets(ListOffsetsRequest),
    DescribeConfigs(trialog_wire::DescribeConfigsRequest),
    DescribeLogDirs(trialog_wire::DescribeLogDirsRequest),
    AddPartitionsToTxn(AddPartitionsToTxnRequest),
    WriteTxnMarkers(WriteTxnMarkersRequest),
    Produce(ProduceRequest),
    InitializeShareGroupState(trialog_wire::InitializeShareGroupStateRequest),
    ReadShareGroupState(trialog_wire::ReadShareGroupStateRequest),
    WriteShareGroupState(trialog_wire::WriteShareGroupStateRequest),
    DeleteShareGroupState(trialog_wire::DeleteShareGroupStateRequest),
    ReadShareGroupStateSummary(trialog_wire::ReadShareGroupStateSummaryRequest),
}

/// Another node's response, not yet decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerResponse {
    /// The version of the request, and so of the response.
    pub version: i16,
    /// Header and body.
    pub frame: Bytes,
}

impl PeerResponse {
    /// Decodes the response to a request `R`; `None` if it is malformed.
    #[must_use]
    pub fn read<R: Request>(&self) -> Option<R::Response> {
        let decoded = decode_response::<R>(self.frame.clone(), self.version).ok();
        decoded.map(|(_, response)| response)
    }
}
