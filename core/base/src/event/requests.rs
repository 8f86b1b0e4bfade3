//! Events of the request path. They are frequent, so building one never allocates.

use std::time::Duration;

use trialog_wire::ids::{ConnId, ListenerId};
use trialog_wire::{ApiKey, ErrorCounts};

/// A request whose response is queued for sending, or that ended without one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompletedRequest {
    /// The API. For a request that arrived in an Envelope, the inner one.
    pub api: ApiKey,
    /// The version in the header. A client chooses it, and it may be unsupported.
    pub version: i16,
    /// The connection.
    pub conn: ConnId,
    /// The listener that accepted the connection.
    pub listener: ListenerId,
    /// True for a Fetch from a replica of a partition or of the metadata log.
    pub from_replica: bool,
    /// The size of the request frame.
    pub request_bytes: u32,
    /// The size of the response frame; 0 for `acks=0` and for a closed connection.
    pub response_bytes: u32,
    /// From the arrival of the frame. The clock stands still within a step, so an immediate response has 0.
    pub latency: Duration,
    /// The error codes at all levels of the response.
    pub errors: ErrorCounts,
}

/// The direction of record bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Flow {
    /// Appended for a producer.
    Produced,
    /// Returned to a consumer.
    Consumed,
    /// Fetched from a leader.
    ReplicatedIn,
    /// Returned to a follower.
    ReplicatedOut,
    /// The part of [`Flow::ReplicatedIn`] that counts towards the follower's throttle.
    ThrottledIn,
    /// The part of [`Flow::ReplicatedOut`] that counts towards the leader's throttle.
    ThrottledOut,
}
