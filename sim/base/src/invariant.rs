//! The invariants that the checkers verify, with their names and rules.

use crate::Subject;

/// A property that every run must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "`rule` describes each variant")]
pub enum Invariant {
    Lost,
    Undeleted,
    InconsistentOffset,
    Duplicate,
    Order,
    PollSkip,
    AboveHighWatermark,
    HighWatermarkRegressed,
    RefusedRead,
    Altered,
    Damaged,
    Unsynced,
    Derived,
    Tiered,
    Retained,
    Compaction,
    Configured,
    Oversized,
    Late,
    Memory,
    Bystander,
    DiskSpace,
    TimestampLookup,
    LeaderEpoch,
    Fencing,
    BrokerSession,
    Isr,
    Election,
    VoterSet,
    Assignment,
    Throttle,
    SelfHealing,
    GroupOwner,
    CommittedOffset,
    GroupSkip,
    GroupFenced,
    GroupModel,
    Atomicity,
    ExactlyOnce,
    TransactionModel,
    ShareDelivery,
    ShareState,
    DeadLetter,
    Replay,
    Progress,
    Protocol,
    Unexplained,
    Authentication,
    Authorization,
    NodeInvariant,
    Boundary,
    /// With `--expect no-loss`: no acknowledged record is lost, even where the configuration permits it.
    PermittedLoss,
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
            Invariant::Tiered => "tiered",
            Invariant::Retained => "retained",
            Invariant::Compaction => "compaction",
            Invariant::Configured => "configured",
            Invariant::Oversized => "oversized",
            Invariant::Late => "late",
            Invariant::Memory => "memory",
            Invariant::Bystander => "bystander",
            Invariant::DiskSpace => "disk-space",
            Invariant::TimestampLookup => "timestamp-lookup",
            Invariant::LeaderEpoch => "leader-epoch",
            Invariant::Fencing => "fencing",
            Invariant::BrokerSession => "broker-session",
            Invariant::Isr => "isr",
            Invariant::Election => "election",
            Invariant::VoterSet => "voter-set",
            Invariant::Assignment => "assignment",
            Invariant::Throttle => "throttle",
            Invariant::SelfHealing => "self-healing",
            Invariant::GroupOwner => "group-owner",
            Invariant::CommittedOffset => "committed-offset",
            Invariant::GroupSkip => "group-skip",
            Invariant::GroupFenced => "group-fenced",
            Invariant::GroupModel => "group-model",
            Invariant::Atomicity => "atomicity",
            Invariant::ExactlyOnce => "exactly-once",
            Invariant::TransactionModel => "transaction-model",
            Invariant::ShareDelivery => "share-delivery",
            Invariant::ShareState => "share-state",
            Invariant::DeadLetter => "dead-letter",
            Invariant::Replay => "replay",
            Invariant::Progress => "progress",
            Invariant::Protocol => "protocol",
            Invariant::Unexplained => "unexplained",
            Invariant::Authentication => "authentication",
            Invariant::Authorization => "authorization",
            Invariant::NodeInvariant => "node-invariant",
            Invariant::Boundary => "boundary",
            Invariant::PermittedLoss => "permitted-loss",
        }
    }

    /// The rule that must hold, for the reader of a report.
    #[must_use]
    pub fn rule(self) -> &'static str {
        match self {
            Invariant::PermittedLoss => {
                "No acknowledged record is lost, even where the configuration permits it (--expect no-loss)."
            }
            Invariant::Lost => {
                "An acknowledged or consumed record survives. Every replica that can be elected has synced all committed records."
            }
            Invariant::Undeleted => {
                "Data stays deleted once its deletion is acknowledged. No replica keeps a value whose tombstone is gone."
            }
            Invariant::InconsistentOffset => "An offset always holds the same record.",
            Invariant::Duplicate => {
                "An idempotent producer causes no duplicates, and a plain one none without a retry."
            }
            Invariant::Order => {
                "A producer's records keep their order, and an idempotent producer leaves no gap."
            }
            Invariant::PollSkip => "A fetch skips no offset, unless the topic is compacted.",
            Invariant::AboveHighWatermark => "No consumer reads above the high watermark.",
            Invariant::HighWatermarkRegressed => {
                "No replica truncates below its high watermark, and the one that a consumer sees never decreases within a leader epoch."
            }
            Invariant::RefusedRead => "No consumer reads a rejected record.",
            Invariant::Altered => "A record keeps its bytes, timestamp and partition.",
            Invariant::Damaged => {
                "Committed batches are intact on disk, unless a fault corrupted them."
            }
            Invariant::Unsynced => {
                "A commit, deletion or vote is synced before a response reports it."
            }
            Invariant::Derived => "Indexes, snapshots and checkpoints agree with their log.",
            Invariant::Tiered => {
                "Each retained record is on the local disk or in a committed, intact object. Objects never change, and none lacks metadata."
            }
            Invariant::Retained => "Records past their retention are deleted.",
            Invariant::Compaction => {
                "A cleaning pass leaves one record per key, and keeps records for min.compaction.lag.ms and tombstones for delete.retention.ms."
            }
            Invariant::Configured => "Partitions follow their topic's configuration.",
            Invariant::Oversized => "A response respects the requested size limits.",
            Invariant::Late => {
                "A request gets its response by its deadline, with the data that is available."
            }
            Invariant::Memory => {
                "Responses keep to their memory budgets and return what they reserve. Readers take turns, and only an overdue one is closed."
            }
            Invariant::Bystander => {
                "Without a fault, a modest client on its own topic is never rejected or left waiting."
            }
            Invariant::DiskSpace => {
                "No repair or move makes a healthy partition reject writes. In the end, every log is a live replica, waits for its deletion, or is reported as a stray."
            }
            Invariant::TimestampLookup => {
                "A lookup returns the first record at or after the timestamp."
            }
            Invariant::LeaderEpoch => {
                "An epoch has one leader. Leader epochs increase along a log, and each ends where the next begins."
            }
            Invariant::Fencing => "Stale epochs are rejected, and a voter votes once per epoch.",
            Invariant::BrokerSession => {
                "A broker is fenced exactly when its session ends, and unfenced only when it has caught up. Heartbeats are timely and accurate."
            }
            Invariant::Isr => {
                "The ISR and ELR (eligible leader replicas) hold exactly the replicas that qualify, and min.insync.replicas is enforced."
            }
            Invariant::VoterSet => {
                "The voters change one at a time, and every node uses the last voter set of its log."
            }
            Invariant::Election => {
                "A partition or quorum leader changes only for a cause, and to a valid candidate. No partition with an electable replica stays leaderless."
            }
            Invariant::Assignment => {
                "Replicas are placed, spread over racks, moved and removed as requested."
            }
            Invariant::Throttle => {
                "Throttled replicas keep to their rate. In-sync replicas count towards it, but are not held back."
            }
            Invariant::SelfHealing => {
                "The controller's own moves have a cause, are throttled, and keep the replication factor and the racks. An operator's moves and throttles stay."
            }
            Invariant::GroupOwner => "A partition has one owner per group and generation.",
            Invariant::CommittedOffset => "Committed offsets do not go back.",
            Invariant::GroupSkip => "A partition's next owner skips no record.",
            Invariant::GroupFenced => {
                "A static member is fenced only if another member has its instance id."
            }
            Invariant::GroupModel => {
                "Every coordinator response and group change follows Kafka's group protocols, as a reference model predicts them."
            }
            Invariant::Atomicity => {
                "The records and offsets of a transaction become visible together, and only if its producer commits it."
            }
            Invariant::ExactlyOnce => {
                "A consume-transform-produce loop writes each committed input to its output exactly once."
            }
            Invariant::TransactionModel => {
                "The records and responses of the transaction coordinator, and the markers, follow Kafka's transaction protocol."
            }
            Invariant::ShareDelivery => {
                "A share group receives every visible record, under one lock at a time, within its limits, and never after a confirmed accept or reject."
            }
            Invariant::ShareState => {
                "The share coordinator stores, combines and fences the state of share partitions as a reference model does."
            }
            Invariant::DeadLetter => {
                "Each record that a share group rejects or fails to process gets a dead letter, and no other record does."
            }
            Invariant::Replay => {
                "Metadata responses, the metadata image and group state equal the replay of their logs."
            }
            Invariant::Progress => {
                "The cluster fails over and recovers in time, and clients and replication finish."
            }
            Invariant::Protocol => "Every response is one that the protocol allows.",
            Invariant::Unexplained => {
                "A node rejects a request or closes a connection only for a cause."
            }
            Invariant::Authorization => {
                "A node serves a request exactly if the ACLs that it has applied allow it. A starting node does not use outdated ones."
            }
            Invariant::Authentication => {
                "A SASL listener serves only valid sessions, and nodes renew theirs in time."
            }
            Invariant::NodeInvariant => "The node does not panic or fail its own assertions.",
            Invariant::Boundary => "The node keeps the contract of its I/O interface.",
        }
    }
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant.
    pub invariant: Invariant,
    /// Simulated time in nanoseconds.
    pub at: u64,
    /// The expected and the observed behaviour.
    pub message: String,
    /// The affected partition, group or client.
    pub subject: Subject,
}
