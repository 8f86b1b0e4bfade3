//! The events that record the deletion of data. Each `log` is `topic-partition`.

use std::ops::Range;

use trialog_wire::Str;
use trialog_wire::ids::{Offset, Uuid};

/// A deletion of a topic, a replica or records.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum DeletionEvent {
    /// The committed metadata no longer has the topic.
    Topic {
        topic: Str,
        id: Uuid,
        partitions: usize,
    },
    /// The partition was reassigned to other brokers.
    Replica { log: String },
    /// A local segment is deleted.
    Segment {
        log: String,
        offsets: Range<Offset>,
        bytes: u64,
        reason: DeletionReason,
    },
    /// The start of a tiered log has advanced, so both tiers will delete these records.
    Tiered {
        log: String,
        offsets: Range<Offset>,
        reason: DeletionReason,
    },
}

/// The client that has sent a request. For a forwarded request, this is the original client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requester {
    /// The name of its principal.
    pub user: Str,
    /// Its `client.id`.
    pub client_id: Str,
    /// Its IP address.
    pub address: Str,
}

/// Why a broker deletes records by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionReason {
    /// They exceed this topic property, which has this value.
    Retention(&'static str, i64),
    /// An earlier decision, perhaps of another replica, has moved the log start past them.
    LogStart,
}
