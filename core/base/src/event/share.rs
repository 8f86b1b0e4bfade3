//! Events of share partitions. Clients choose group ids, so escape them before printing.

use trialog_wire::Str;

/// An event at the leader of a partition that a share group consumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareEvent {
    /// This many records have reached a step of their delivery.
    Records(Delivery, u64),
    /// The leader has loaded the group's state.
    Loaded {
        /// The group id.
        group: Str,
        /// `topic-partition`.
        log: String,
        /// The first offset whose delivery is not complete.
        start: i64,
    },
    /// The leader cannot read or write the group's state.
    StateUnavailable {
        /// The group id.
        group: Str,
        /// `topic-partition`.
        log: String,
        /// The share coordinator's error.
        error: trialog_wire::ErrorCode,
    },
    /// Dead letters cannot be written. Their records are kept, and hold back the start offset.
    DeadLettersBlocked {
        /// The group id.
        group: Str,
        /// `topic-partition` of the records.
        log: String,
        /// The text for the operator.
        reason: String,
    },
    /// Records have used up their attempts, and get no letters in the default dead-letter topic.
    DeadLettersSkipped {
        /// The group id.
        group: Str,
        /// `topic-partition` of the records.
        log: String,
        /// The offset of the first record.
        first: i64,
        /// The number of records.
        count: u64,
        /// The text for the operator.
        reason: String,
    },
}

/// A step in the delivery of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// A member has received the record, and holds its lock.
    Acquired,
    /// The member has processed the record.
    Accepted,
    /// The member has given the record back, or has closed its session.
    Released,
    /// The member cannot process the record.
    Rejected,
    /// The member has extended the record's lock.
    Renewed,
    /// The record's lock has expired.
    Expired,
    /// The record's last attempt has failed.
    Exhausted,
    /// The record's dead letter is committed.
    DeadLettered,
    /// The record's letter for the default dead-letter topic could not be written.
    DeadLetterSkipped,
}

impl Delivery {
    /// The values for metric labels, in the order of the discriminants.
    pub const NAMES: [&str; 9] = [
        "acquired",
        "accepted",
        "released",
        "rejected",
        "renewed",
        "expired",
        "exhausted",
        "dead_lettered",
        "dead_letter_skipped",
    ];
}
