//! Recognizes a response in which another node denies this node's principal, so that it is logged in one place.
//!
//! The sender of the request treats the error like any other, and retries.

use trialog_wire::{ApiKey, ErrorCode};

use super::PeerResponse;

/// The first error code of a response lies within this many bytes: at most one topic name precedes it.
const HEAD_BYTES: usize = 320;
const EMPTY_FETCH_BYTES_MAX: usize = 32;
const DENIALS: [ErrorCode; 2] = [
    ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
];

pub(super) fn is_denial(api: ApiKey, response: &PeerResponse) -> bool {
    may_be_denial(api, &response.frame)
        && first_error(api, response).is_some_and(|code| DENIALS.contains(&code))
}

/// Looks for the bytes of an error code, which spares almost every response a second decoding.
fn may_be_denial(api: ApiKey, frame: &[u8]) -> bool {
    // In a Fetch response with partitions, a high watermark of -1 follows the code. That distinguishes it from an index or an epoch.
    let suffix: &[u8] = if api == ApiKey::Fetch && frame.len() > EMPTY_FETCH_BYTES_MAX {
        &[0xff; 8]
    } else {
        &[]
    };
    let mut windows = frame[..frame.len().min(HEAD_BYTES)].windows(2 + suffix.len());
    windows.any(|bytes| {
        DENIALS
            .iter()
            .any(|code| bytes[..2] == code.0.to_be_bytes())
            && bytes[2..] == *suffix
    })
}

fn first_error(api: ApiKey, response: &PeerResponse) -> Option<ErrorCode> {
    macro_rules! error_of {
        ($request:ident $(. $list:ident)*) => {
            response.read::<trialog_wire::$request>()?$(.$list.first()?)*.error_code
        };
    }
    Some(match api {
        ApiKey::Fetch => {
            let fetch = response.read::<trialog_wire::FetchRequest>()?;
            match fetch.error_code {
                ErrorCode::NONE => fetch.responses.first()?.partitions.first()?.error_code,
                error => error,
            }
        }
        ApiKey::AddPartitionsToTxn => error_of!(AddPartitionsToTxnRequest),
        ApiKey::AllocateProducerIds => error_of!(AllocateProducerIdsRequest),
        ApiKey::AlterPartition => error_of!(AlterPartitionRequest),
        ApiKey::AssignReplicasToDirs => error_of!(AssignReplicasToDirsRequest),
        ApiKey::BeginQuorumEpoch => error_of!(BeginQuorumEpochRequest),
        ApiKey::BrokerHeartbeat => error_of!(BrokerHeartbeatRequest),
        ApiKey::BrokerRegistration => error_of!(BrokerRegistrationRequest),
        ApiKey::ControllerRegistration => error_of!(ControllerRegistrationRequest),
        ApiKey::CreateTopics => error_of!(CreateTopicsRequest.topics),
        ApiKey::EndQuorumEpoch => error_of!(EndQuorumEpochRequest),
        ApiKey::Envelope => error_of!(EnvelopeRequest),
        ApiKey::FetchSnapshot => error_of!(FetchSnapshotRequest),
        ApiKey::ListOffsets => error_of!(ListOffsetsRequest.topics.partitions),
        ApiKey::Produce => error_of!(ProduceRequest.responses.partition_responses),
        ApiKey::InitializeShareGroupState => {
            error_of!(InitializeShareGroupStateRequest.results.partitions)
        }
        ApiKey::ReadShareGroupState => error_of!(ReadShareGroupStateRequest.results.partitions),
        ApiKey::WriteShareGroupState => error_of!(WriteShareGroupStateRequest.results.partitions),
        ApiKey::DeleteShareGroupState => error_of!(DeleteShareGroupStateRequest.results.partitions),
        ApiKey::ReadShareGroupStateSummary => {
            error_of!(ReadShareGroupStateSummaryRequest.results.partitions)
        }
        ApiKey::Vote => error_of!(VoteRequest),
        ApiKey::WriteTxnMarkers => error_of!(WriteTxnMarkersRequest.markers.topics.partitions),
        _ => return None,
    })
}
