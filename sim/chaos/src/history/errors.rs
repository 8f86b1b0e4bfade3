//! Finds the error code in a response of any API that a consumer or a producer depends on.

use bytes::Bytes;
use trialog_wire::ids::NodeId;
use trialog_wire::wire::{self, ApiKey, ErrorCode, Message, Request, Writer};

/// A request that has failed.
#[derive(Clone, Copy, Debug)]
pub struct Failure {
    pub at: u64,
    pub node: NodeId,
    pub api: ApiKey,
    /// `None` if the broker closed the connection without a response.
    pub code: Option<ErrorCode>,
}

/// The first error of a response, at any depth.
pub fn first_error(api: ApiKey, version: i16, frame: &Bytes) -> Option<ErrorCode> {
    let find = match api {
        ApiKey::Produce => find::<wire::ProduceRequest>,
        ApiKey::Fetch => find::<wire::FetchRequest>,
        ApiKey::ListOffsets => find::<wire::ListOffsetsRequest>,
        ApiKey::OffsetCommit => find::<wire::OffsetCommitRequest>,
        ApiKey::OffsetFetch => find::<wire::OffsetFetchRequest>,
        ApiKey::FindCoordinator => find::<wire::FindCoordinatorRequest>,
        ApiKey::JoinGroup => find::<wire::JoinGroupRequest>,
        ApiKey::SyncGroup => find::<wire::SyncGroupRequest>,
        ApiKey::Heartbeat => find::<wire::HeartbeatRequest>,
        ApiKey::ConsumerGroupHeartbeat => find::<wire::ConsumerGroupHeartbeatRequest>,
        ApiKey::StreamsGroupHeartbeat => find::<wire::StreamsGroupHeartbeatRequest>,
        ApiKey::ShareGroupHeartbeat => find::<wire::ShareGroupHeartbeatRequest>,
        ApiKey::ShareFetch => find::<wire::ShareFetchRequest>,
        ApiKey::ShareAcknowledge => find::<wire::ShareAcknowledgeRequest>,
        ApiKey::InitProducerId => find::<wire::InitProducerIdRequest>,
        ApiKey::AddPartitionsToTxn => find::<wire::AddPartitionsToTxnRequest>,
        ApiKey::AddOffsetsToTxn => find::<wire::AddOffsetsToTxnRequest>,
        ApiKey::TxnOffsetCommit => find::<wire::TxnOffsetCommitRequest>,
        ApiKey::EndTxn => find::<wire::EndTxnRequest>,
        _ => return None,
    };
    // Each first join gets this code, with its member id (KIP-394).
    find(frame.clone(), version).filter(|code| *code != ErrorCode::MEMBER_ID_REQUIRED)
}

/// The encoder notes each error code that it writes, and copies no records.
fn find<R: Request>(frame: Bytes, version: i16) -> Option<ErrorCode> {
    let (_, response) = wire::decode_response::<R>(frame, version).ok()?;
    let mut writer = Writer::new();
    response.encode(&mut writer, version).ok()?;
    writer.errors().iter().next().map(|(code, _)| code)
}
