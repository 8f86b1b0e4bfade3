//! The promises that a run is judged by, each with the name that reports give it.

use super::About;

/// The promise that a run found broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// An acknowledged write, or one that a consumer has read, survives what its promise survives.
    Lost,
    /// What an answer said to be deleted is gone for ever.
    Undeleted,
    /// One offset holds one record for ever.
    InconsistentOffset,
    /// An idempotent producer causes no duplicate, a plain one none without a retry.
    Duplicate,
    /// Records of one producer keep their order, and an idempotent producer leaves no gap.
    Order,
    /// Offsets are dense: a poll skips nothing.
    PollSkip,
    /// Nobody reads above the high watermark.
    AboveHighWatermark,
    /// The high watermark of a reader never goes back.
    HighWatermarkRegressed,
    /// Nobody reads what was refused (the aborted read, G1a).
    RefusedRead,
    /// A record is as it was sent: its bytes, timestamp and partition.
    Altered,
    /// What was promised stands on the disk in whole batches, unless it rotted there.
    Damaged,
    /// What an answer says to be committed, or deleted, is so on the medium: no power cut can take it back.
    Unsynced,
    /// A file that is derived from a log says what the log says.
    Derived,
    /// Records that are past their retention are deleted.
    Retained,
    /// Partitions go by the properties of their topic.
    Configured,
    /// An answer holds no more than was asked for.
    Oversized,
    /// A request is answered soon after what it waits for, and with what is there.
    Late,
    /// A lookup by timestamp names the first record that is not older.
    TimestampLookup,
    /// Leader epochs ascend along a log, and end where the next one begins.
    LeaderEpoch,
    /// A node refuses what carries an outdated epoch, and a voter votes once an epoch.
    Fencing,
    /// A broker is fenced exactly when its session ends, and unfenced only when it is ready.
    BrokerSession,
    /// The ISR and ELR hold exactly the replicas that qualify, and `min.insync.replicas` is enforced.
    Isr,
    /// The leader of a partition or of the quorum changes only for a cause, and to a valid candidate.
    Election,
    /// Replicas are placed, moved and removed as the operator requested.
    Assignment,
    /// A partition has one owner in a group and generation.
    GroupOwner,
    /// The offsets that a group has committed do not go back.
    CommittedOffset,
    /// The next owner of a partition goes on where the group has been.
    GroupSkip,
    /// A static member is fenced only when another one has its instance id.
    GroupFenced,
    /// Each response of a group coordinator, and each change of a group, is the one that the reference model predicts.
    GroupModel,
    /// What clients see of the metadata, the image and the state of groups equal the replay of their logs.
    Replay,
    /// Progress after the faults end.
    Progress,
    /// An answer that the protocol does not allow.
    Protocol,
    /// The node panicked, or a check of its own failed.
    NodeInvariant,
    /// The node broke the contract of the boundary.
    Boundary,
}

impl Invariant {
    /// Its name in reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Invariant::Lost => "lost",
            Invariant::Undeleted => "undeleted",
            Invariant::InconsistentOffset => "inconsistent-offset",
            Invariant::Duplicate => "duplicate",
            Invariant::Order => "order",
            Invariant::PollSkip => "poll-skip",
            Invariant::AboveHighWatermark => "above-high-watermark",
            Invariant::HighWatermarkRegressed => "high-watermark-regressed",
            Invariant::RefusedRead => "refused-read",
            Invariant::Altered => "altered",
            Invariant::Damaged => "damaged",
            Invariant::Unsynced => "unsynced",
            Invariant::Derived => "derived",
            Invariant::Retained => "retained",
            Invariant::Configured => "configured",
            Invariant::Oversized => "oversized",
            Invariant::Late => "late",
            Invariant::TimestampLookup => "timestamp-lookup",
            Invariant::LeaderEpoch => "leader-epoch",
            Invariant::Fencing => "fencing",
            Invariant::BrokerSession => "broker-session",
            Invariant::Isr => "isr",
            Invariant::Election => "election",
            Invariant::Assignment => "assignment",
            Invariant::GroupOwner => "group-owner",
            Invariant::CommittedOffset => "committed-offset",
            Invariant::GroupSkip => "group-skip",
            Invariant::GroupFenced => "group-fenced",
            Invariant::GroupModel => "group-model",
            Invariant::Replay => "replay",
            Invariant::Progress => "progress",
            Invariant::Protocol => "protocol",
            Invariant::NodeInvariant => "node-invariant",
            Invariant::Boundary => "boundary",
        }
    }
}

/// A broken promise: which, when and the sentence about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Which promise.
    pub invariant: Invariant,
    /// Simulated time in nanoseconds.
    pub at: u64,
    /// What was promised and what happened.
    pub message: String,
    /// Whose promise it was.
    pub about: About,
}
