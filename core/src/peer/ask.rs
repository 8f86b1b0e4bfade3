//! What a node asks another: requests as data, so that they can wait for a connection and be written in the version that both know.

use bytes::Bytes;

use crate::wire::{
    AddPartitionsToTxnRequest, AddRaftVoterRequest, AllocateProducerIdsRequest,
    AlterPartitionRequest, ApiKey, ApiVersionsRequest, AssignReplicasToDirsRequest,
    BeginQuorumEpochRequest, BrokerHeartbeatRequest, BrokerRegistrationRequest,
    ControllerRegistrationRequest, CreateTopicsRequest, EncodeError, EndQuorumEpochRequest,
    EnvelopeRequest, FetchRequest, FetchSnapshotRequest, ListOffsetsRequest, Parts,
    RemoveRaftVoterRequest, Request, SaslAuthenticateRequest, SaslHandshakeRequest, Str,
    UpdateRaftVoterRequest, VoteRequest, WriteTxnMarkersRequest, decode_response, request_frame,
};

macro_rules! asks {
    ($($name:ident($request:ty)),+ $(,)?) => {
        /// A request to another node.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[allow(missing_docs)]
        pub enum Ask {
            $($name($request)),+
        }

        impl Ask {
            /// What is asked.
            #[must_use]
            pub fn api(&self) -> ApiKey {
                match self {
                    $(Ask::$name(_) => <$request as Request>::API),+
                }
            }

            /// The whole frame, in a version.
            pub(super) fn frame(
                &self,
                version: i16,
                correlation_id: i32,
                client_id: Str,
            ) -> Result<Parts, EncodeError> {
                match self {
                    $(Ask::$name(request) => {
                        request_frame(version, correlation_id, Some(client_id), request)
                    }),+
                }
            }
        }

        $(impl From<$request> for Ask {
            fn from(request: $request) -> Ask {
                Ask::$name(request)
            }
        })+
    };
}

asks! {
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
    AddPartitionsToTxn(AddPartitionsToTxnRequest),
    WriteTxnMarkers(WriteTxnMarkersRequest),
}

/// What a node answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The version of the request, and so of the answer.
    pub version: i16,
    /// Header and body.
    pub frame: Bytes,
}

impl Answer {
    /// Reads it as the answer to a request `R`; `None` if it is none.
    #[must_use]
    pub fn read<R: Request>(&self) -> Option<R::Response> {
        let decoded = decode_response::<R>(self.frame.clone(), self.version).ok();
        decoded.map(|(_, response)| response)
    }
}
