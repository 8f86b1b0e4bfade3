//! The invariants that the checkers verify, with their names, grades and rules.
//!
//! The table in `docs/invariants.md` is generated from the one here.

use serde::{Deserialize, Serialize};

use crate::Subject;

/// What a broken rule proves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Grade {
    /// A checker expected something else, and may itself be wrong: a deadline, the size or shape of
    /// a response, the use of memory, or the cause of an error. A new rule starts with this grade.
    Suspicion,
    /// A disk, a replica or a decision is in a state that a further fault can turn into harm. No
    /// deadline or prediction has this grade.
    UnsafeState,
    /// A client has seen the bug, a node has failed, or a stall does not end.
    Harm,
}

impl Grade {
    /// Its name in text.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Grade::Suspicion => "suspicion",
            Grade::UnsafeState => "unsafe state",
            Grade::Harm => "harm",
        }
    }
}

macro_rules! invariants {
    ($($variant:ident = $name:literal, $grade:ident, $rule:literal;)+) => {
        /// A property that every run must have.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Invariant {
            $(#[doc = $rule] $variant,)+
        }

        impl Invariant {
            /// The catalogue.
            pub const ALL: &[Invariant] = &[$(Invariant::$variant),+];

            /// Its name in reports.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Invariant::$variant => $name,)+
                }
            }

            /// The grade of its rules, unless a checker reports one [with another](Self::graded).
            #[must_use]
            pub fn grade(self) -> Grade {
                match self {
                    $(Invariant::$variant => Grade::$grade,)+
                }
            }

            /// What must hold, for the reader of a report.
            #[must_use]
            pub fn rule(self) -> &'static str {
                match self {
                    $(Invariant::$variant => $rule,)+
                }
            }
        }
    };
}

invariants! {
    Lost = "lost", Harm,
        "An acknowledged or consumed record survives. Every replica that can be elected has synced all committed records, and no internal log ends below its commits.";
    Undeleted = "undeleted", Harm,
        "Data stays deleted once its deletion is acknowledged. No replica keeps a key without its tombstone, and a tombstone stays until every replica has it.";
    InconsistentOffset = "inconsistent-offset", Harm,
        "An offset always holds the same record.";
    Duplicate = "duplicate", Harm,
        "An idempotent producer causes no duplicates, and a plain one none without a retry.";
    Order = "order", Harm,
        "A producer's records keep their order, and an idempotent producer leaves no gap.";
    PollSkip = "poll-skip", Harm,
        "A fetch skips no offset, except those that compaction may have removed.";
    AboveHighWatermark = "above-high-watermark", Harm,
        "No consumer reads above the high watermark.";
    HighWatermarkRegressed = "high-watermark-regressed", Harm,
        "No replica truncates below its high watermark, and the one that a consumer sees never decreases within a leader epoch. A new leader reports no latest offset below the log end that it has inherited.";
    RefusedRead = "refused-read", Harm,
        "No consumer reads a rejected record.";
    Altered = "altered", Harm,
        "A record keeps its bytes, timestamp and partition.";
    Damaged = "damaged", UnsafeState,
        "Committed batches are intact on disk, unless a fault corrupted them.";
    Unsynced = "unsynced", UnsafeState,
        "A commit or deletion is synced before a response reports it, and each replica has on its medium what it counts as synced. A controller reports success only for committed records, and the metadata log starts within a synced snapshot.";
    Derived = "derived", UnsafeState,
        "Indexes, snapshots and checkpoints agree with their log.";
    Tiered = "tiered", UnsafeState,
        "Each retained record is on the local disk or in a committed, intact object, and a deletion follows the sync of the log start. Objects never change, none lacks metadata, and no segment is uploaded again and again.";
    Retained = "retained", Suspicion,
        "In a quiet cluster, no segment stays past its retention.";
    Compaction = "compaction", UnsafeState,
        "A cleaned log has one record per key. Records outlast `min.compaction.lag.ms`, and tombstones and markers outlast `delete.retention.ms`, counted from the pass.";
    Configured = "configured", UnsafeState,
        "Each log has the properties that its node's metadata gives it, from the step that applies them.";
    Oversized = "oversized", Suspicion,
        "A response respects the requested size limits.";
    Late = "late", Suspicion,
        "A request gets its response by its deadline. No fetch sleeps until its timeout although it has data, and no partition of a fetch starves.";
    Memory = "memory", Suspicion,
        "Responses keep to their memory budgets and return what they reserve. Clients that wait for memory take turns, and only a client that is overdue is disconnected.";
    Bystander = "bystander", Suspicion,
        "In a run without faults, no other client can get the requests of a light client on its own topic rejected or delayed.";
    DiskSpace = "disk-space", UnsafeState,
        "On finite disks, no repair or move makes a healthy partition reject writes. In the end, every log is in use, is being deleted, or is a stray that the node reports.";
    TimestampLookup = "timestamp-lookup", Harm,
        "A lookup returns the first record at or after the timestamp.";
    LeaderEpoch = "leader-epoch", UnsafeState,
        "An epoch has one leader. Leader epochs increase along a log, and each ends where the next begins.";
    Fencing = "fencing", UnsafeState,
        "Stale epochs are rejected, and a voter votes once per epoch.";
    BrokerSession = "broker-session", UnsafeState,
        "A broker is fenced exactly when its session ends, and unfenced only when it has caught up. Heartbeats are timely and accurate.";
    Isr = "isr", UnsafeState,
        "The ISR and ELR (eligible leader replicas) hold exactly the replicas that qualify, and `min.insync.replicas` is enforced. A broker with a faultless disk stays eligible after a crash, except where a power loss took acknowledged records.";
    Election = "election", UnsafeState,
        "A partition or quorum leader changes only for a cause, and to a valid candidate. No partition with an electable replica stays leaderless, and a restarted replica or voter first compares its log.";
    VoterSet = "voter-set", UnsafeState,
        "The voters change one at a time, on request, and only after the leader has committed in its epoch. Every node and snapshot has the voter set of its log. Responses to voter changes are true.";
    Assignment = "assignment", UnsafeState,
        "Replicas are placed, spread over racks, moved and removed as requested.";
    Throttle = "throttle", Suspicion,
        "Throttled replicas keep to their rate. In-sync replicas count towards it, but are not held back.";
    SelfHealing = "self-healing", UnsafeState,
        "The controller's own moves have a cause, are throttled, and keep the replication factor and the racks. An operator's moves and throttles stay.";
    GroupOwner = "group-owner", Harm,
        "A partition has one owner per group and generation.";
    CommittedOffset = "committed-offset", Harm,
        "Committed offsets do not go back.";
    GroupSkip = "group-skip", Harm,
        "A partition's next owner skips no record.";
    GroupFenced = "group-fenced", Harm,
        "A static member is fenced only if another member has its instance id.";
    GroupModel = "group-model", UnsafeState,
        "Every coordinator response and group change matches a reference model, also across coordinator failover.";
    Atomicity = "atomicity", Harm,
        "The records and offsets of a transaction become visible together, and only if its producer commits it. Replicas and fetches report the correct last stable offset and aborted transactions, and a marker stays until every replica has it.";
    ExactlyOnce = "exactly-once", Harm,
        "A consume-transform-produce loop writes each committed input to its output exactly once.";
    TransactionModel = "transaction-model", UnsafeState,
        "Every record and response of the transaction coordinator, and every transaction marker, matches a reference model.";
    ShareDelivery = "share-delivery", Harm,
        "A share group's record has one holder at a time, who alone can acknowledge it. It stays within its delivery limit, and is not delivered after a confirmed acceptance.";
    ShareState = "share-state", UnsafeState,
        "A confirmed acknowledgement is committed, no record is skipped, and the share coordinator's responses agree with its log.";
    DeadLetter = "dead-letter", Harm,
        "A rejected or exhausted record is complete only after its dead letter is committed.";
    Replay = "replay", UnsafeState,
        "Metadata responses, the metadata image and group state equal the replay of their logs.";
    Progress = "progress", Harm,
        "The cluster fails over and recovers in time, and clients, transactions, replication and uploads finish. The high watermark waits for an eligible follower that has reached the log end outside the ISR.";
    Protocol = "protocol", Suspicion,
        "Every response is one that the protocol allows, and has the shape that clients assume. A fetch session reports the partitions that have changed, and no others.";
    Unexplained = "unexplained", Suspicion,
        "A node rejects a request or closes a connection only for a cause that the checker can confirm.";
    Authentication = "authentication", Harm,
        "A SASL listener starts requests only within a valid session, nodes renew theirs in time, and no request changes a listener's mechanisms.";
    Authorization = "authorization", Harm,
        "A node serves a request exactly if the ACLs that it has applied allow it. A starting node does not use outdated ones. Listings, authorized operations and ACL filters are exact.";
    NodeInvariant = "node-invariant", Harm,
        "The node does not panic or fail its own assertions, and no task of an idle node has work that nothing woke it for.";
    Boundary = "boundary", UnsafeState,
        "The node keeps the contract of its I/O interface, and syncs each structural change of a log before the next. It destroys a file, or writes a checkpoint, marker or snapshot, only once all that justifies this is synced.";
    PermittedLoss = "permitted-loss", Harm,
        "Only with `--expect no-loss`: no acknowledged record is lost, even where the configuration permits it.";
}

impl Invariant {
    /// A rule of this invariant that proves more or less than its others.
    #[must_use]
    pub fn graded(self, grade: Grade) -> Rule {
        Rule {
            invariant: self,
            grade,
        }
    }

    /// A deadline, a prediction or a new rule of this invariant.
    #[must_use]
    pub fn suspected(self) -> Rule {
        self.graded(Grade::Suspicion)
    }
}

/// What a checker reports: an invariant, and the grade of the part that is broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The invariant.
    pub invariant: Invariant,
    /// What a violation proves.
    pub grade: Grade,
}

impl From<Invariant> for Rule {
    fn from(invariant: Invariant) -> Rule {
        invariant.graded(invariant.grade())
    }
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant.
    pub invariant: Invariant,
    /// What the violation proves.
    pub grade: Grade,
    /// Simulated time in nanoseconds.
    pub at: u64,
    /// The expected and the observed behaviour.
    pub message: String,
    /// The affected partition, group or client.
    pub subject: Subject,
}

impl Violation {
    /// A violation at the simulated time `at`.
    #[must_use]
    pub fn new(rule: impl Into<Rule>, at: u64, subject: Subject, message: String) -> Violation {
        let Rule { invariant, grade } = rule.into();
        Violation {
            invariant,
            grade,
            at,
            message,
            subject,
        }
    }
}
