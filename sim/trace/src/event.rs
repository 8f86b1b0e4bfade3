//! The event types. Their serialised form is the output of `sim replay --json`.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::activity::Activity;
use crate::cleaning::Cleaning;
use crate::decision::Decision;
use crate::injection::{Injection, Phase};
use crate::recovery::Recovery;
use crate::transaction_event::{Batch, Transaction};

/// The metadata log. Traces treat it as a partition that the quorum leader leads.
pub const METADATA_LOG: &str = "__cluster_metadata-0";

/// One thing that happened.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Event {
    /// Nanoseconds since the start of the run or recording.
    pub at_ns: u64,
    /// The node where it happened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<i32>,
    /// The client that takes part.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// The topic, if the event concerns all its partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The partition, as `topic-index`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<String>,
    /// The consumer group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The transactional id of the producer that takes part.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transactional_id: Option<String>,
    /// The kind of event, with its fields.
    #[serde(flatten)]
    pub kind: Kind,
}

/// The payload of an [`Event`].
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[expect(missing_docs, reason = "each variant documents its fields")]
pub enum Kind {
    /// A fault acts on the node or client.
    Fault(Injection),
    /// The run enters a phase.
    Phase(Phase),
    /// The node's process has a new status.
    Process { status: Status },
    /// The node's replica has changed.
    Replica(Box<Change<Replica>>),
    /// The committed metadata of the partition has changed.
    Partition(Box<Change<Partition>>),
    /// The partition's topic was deleted.
    PartitionDeleted,
    /// The committed registration of the node has changed.
    Broker {
        status: &'static str,
        broker_epoch: i64,
        /// Whether the broker epoch is new.
        is_registration: bool,
    },
    /// The node uses other voters of a dynamic quorum. The change may not be committed yet.
    Voters { voters: Vec<String> },
    /// The timeouts and election settings of the first node when it starts.
    Settings {
        properties: BTreeMap<&'static str, Value>,
    },
    /// The dynamic properties of a topic, group or broker have changed.
    Config {
        properties: BTreeMap<String, String>,
    },
    /// The node is `loading` or `serving` the groups of an offsets partition, or has `resigned`.
    Coordinator { status: &'static str },
    /// The coordinator has changed the group. The change may not be committed yet.
    Group(Box<Change<Group>>),
    /// The coordinator has changed these offsets of the group; `None` is a removal.
    Offsets {
        offsets: BTreeMap<String, Option<i64>>,
    },
    /// A transaction takes a step in its coordinator. The partition is the coordinator's.
    Transaction(Box<Transaction>),
    /// The leader writes records of a transaction, or a marker.
    Batch(Batch),
    /// The node deletes, truncates, skips or elects, and reports why.
    Decision(Box<Decision>),
    /// The node's cleaner takes a step.
    #[serde(rename = "log", serialize_with = "cleaning_as_log")]
    Cleaning(Cleaning),
    /// The node repairs or opens the log at its start.
    #[serde(rename = "log", serialize_with = "recovery_as_log")]
    Recovery(Recovery),
    /// The part of a request or response that concerns one partition, topic or group.
    Message(Box<Message>),
    /// The segment files end at `end`, and would end at `synced` after a power loss.
    Disk { start: i64, end: i64, synced: i64 },
    /// Another file of the log has changed; without `bytes`, it is gone.
    File {
        name: String,
        bytes: Option<usize>,
        synced_bytes: usize,
    },
    /// The node reports something to its operator.
    Log { message: String },
    /// A raw input or effect of a node, or a client's internal state. The text is for debugging and may change.
    Io { detail: String },
    /// A checker has found an invariant violated.
    Violation {
        invariant: &'static str,
        message: String,
    },
}

/// How much an event matters to a reader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// Raw inputs and effects.
    Io,
    /// A message that repeats the previous one or carries no state, and the decisions of a read.
    Idle,
    /// Appends, syncs, reads and commits.
    #[default]
    Routine,
    /// An error, a step of a transaction, cleaner or recovery, or a message that changes a leader, ISR or group.
    Notable,
    /// A fault, or a change of roles or membership.
    Change,
}

/// The status of a node's process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    /// It runs, and does not serve clients yet.
    Starting,
    /// It serves.
    Up,
    /// It is shutting down.
    Stopping,
    /// It does not run.
    #[default]
    Down,
}

/// A new state, with the one that it replaces.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Change<T> {
    #[serde(flatten)]
    pub now: T,
    #[serde(skip)]
    pub before: Option<T>,
}

/// A replica as its own node sees it.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Replica {
    pub role: Role,
    pub leader: Option<i32>,
    pub epoch: i32,
    pub isr: Vec<i32>,
    /// The ISR that the leader has requested from the controller.
    pub proposed_isr: Option<Vec<i32>>,
    pub start: i64,
    pub end: i64,
    pub synced: i64,
    pub high_watermark: i64,
    /// The leader epoch of the last record; -1 without one.
    pub last_epoch: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    Leader,
    Follower,
    Leaderless,
    Offline,
    Removed,
}

/// A partition in the committed metadata.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Partition {
    pub leader: Option<i32>,
    pub epoch: i32,
    pub partition_epoch: i32,
    pub isr: Vec<i32>,
    pub elr: Vec<i32>,
    pub last_known_elr: Vec<i32>,
    pub replicas: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
    /// Whether the leader has yet to recover from an unclean election (KIP-704).
    pub recovering: bool,
}

/// A group in its coordinator.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Group {
    pub state: String,
    /// The group epoch (KIP-848).
    pub epoch: Option<i32>,
    /// The trigger of the coordinator's step: `request`, `timer`, `topic change` or `load`.
    pub cause: &'static str,
    /// By member id.
    pub members: BTreeMap<String, Member>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Member {
    pub client: String,
    pub epoch: Option<i32>,
    pub assigned: Vec<String>,
    pub target: Option<Vec<String>>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Message {
    pub api: &'static str,
    pub version: i16,
    pub correlation_id: i32,
    pub response: bool,
    /// Whether the event's node sends it, rather than receives it.
    pub outgoing: bool,
    /// The other node, unless the other side is a client.
    pub peer: Option<i32>,
    /// For a response, the time since its request.
    pub latency_ns: Option<u64>,
    /// Between simulated nodes, the time in the network.
    pub transit_ns: Option<u64>,
    /// It was lost, or overdue at its simulated peer when the run ended.
    pub undelivered: bool,
    #[serde(flatten)]
    pub body: Body,
}

/// The decoded content of a message. Never record keys or values.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Body {
    #[serde(serialize_with = "as_map")]
    pub fields: Vec<(&'static str, Value)>,
    /// The first and last offset that it acknowledges, returns or deletes.
    pub offsets: Option<[i64; 2]>,
    /// `OK` or the name of an error code; `None` for a request, and for an API that is not decoded.
    pub result: Option<String>,
    #[serde(skip)]
    pub rank: Rank,
}

pub fn as_map<S: Serializer>(fields: &[(&'static str, Value)], to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(fields.iter().map(|(name, value)| (name, value)))
}

fn cleaning_as_log<S: Serializer>(step: &Cleaning, to: S) -> Result<S::Ok, S::Error> {
    json!({"message": step.message(), "cleaning": step}).serialize(to)
}

fn recovery_as_log<S: Serializer>(step: &Recovery, to: S) -> Result<S::Ok, S::Error> {
    json!({"message": step.message(), "recovery": step}).serialize(to)
}

impl Body {
    pub fn is_ok(&self) -> bool {
        self.result.as_deref() == Some("OK")
    }

    pub fn field(&self, name: &str) -> Option<&Value> {
        self.fields
            .iter()
            .find_map(|(key, value)| (*key == name).then_some(value))
    }
}

impl Replica {
    pub fn has_role_of(&self, other: &Replica) -> bool {
        (self.role, self.leader, self.epoch) == (other.role, other.leader, other.epoch)
    }
}

impl Partition {
    /// Whether the change from `before` has elected a leader.
    pub fn is_election(&self, before: Option<&Partition>) -> bool {
        self.leader.is_some() && before.is_some_and(|before| before.leader != self.leader)
    }

    /// The leader that the change from `before` has elected, if it may lack committed records.
    pub fn unclean_leader(&self, before: &Partition) -> Option<i32> {
        let leader = self.leader?;
        let is_outsider = !before.isr.contains(&leader) && !before.elr.contains(&leader);
        // Under a leader, one change can add a replica to the ISR and elect it. That is clean.
        let is_unclean = (is_outsider && (self.recovering || before.leader.is_none()))
            || (self.recovering && !before.recovering);
        is_unclean.then_some(leader)
    }
}

impl Event {
    /// An event without a client, topic, partition or group.
    #[must_use]
    pub fn new(at_ns: u64, node: Option<i32>, kind: Kind) -> Event {
        Event {
            at_ns,
            node,
            client: None,
            topic: None,
            partition: None,
            group: None,
            transactional_id: None,
            kind,
        }
    }

    /// Sets the partition that the event concerns.
    #[must_use]
    pub fn in_partition(mut self, partition: &str) -> Event {
        self.partition = Some(partition.to_owned());
        self
    }

    /// How much it matters.
    #[must_use]
    pub fn rank(&self) -> Rank {
        match &self.kind {
            Kind::Io { .. } => Rank::Io,
            Kind::Message(message) => message.body.rank,
            Kind::Fault(Injection::Armed { .. }) => Rank::Idle,
            Kind::Decision(decision)
                if matches!(
                    decision.activity,
                    Some(Activity::Serving | Activity::Reading)
                ) =>
            {
                Rank::Idle
            }
            // Retention and the cleaner decide all the time.
            Kind::Decision(_) if self.partition.is_some() => Rank::Routine,
            Kind::Disk { .. } | Kind::File { .. } => Rank::Routine,
            Kind::Offsets { offsets } if offsets.values().all(Option::is_some) => Rank::Routine,
            Kind::Batch(batch) if batch.marker.is_none() => Rank::Routine,
            Kind::Cleaning(Cleaning::SwapInterrupted { .. })
            | Kind::Recovery(Recovery::SwapCompleted { .. }) => Rank::Change,
            Kind::Log { .. }
            | Kind::Decision(_)
            | Kind::Transaction(_)
            | Kind::Batch(_)
            | Kind::Cleaning(_)
            | Kind::Recovery(_) => Rank::Notable,
            Kind::Replica(change) => {
                let now = &change.now;
                let only_advanced = change.before.as_ref().is_some_and(|before| {
                    now.has_role_of(before)
                        && (&now.isr, &now.proposed_isr) == (&before.isr, &before.proposed_isr)
                        && now.end >= before.end
                        && now.high_watermark >= before.high_watermark
                });
                if only_advanced {
                    Rank::Routine
                } else {
                    Rank::Change
                }
            }
            _ => Rank::Change,
        }
    }

    /// The message, if the event is one.
    pub fn message(&self) -> Option<&Message> {
        match &self.kind {
            Kind::Message(message) => Some(message),
            _ => None,
        }
    }

    /// Whether it happened on this node, or is a message to or from it.
    pub fn involves(&self, node: i32) -> bool {
        self.node == Some(node)
            || self
                .message()
                .is_some_and(|message| message.peer == Some(node))
    }

    /// Whether it concerns this partition, directly, through its topic, or as part of a transaction.
    pub(crate) fn concerns(&self, partition: &str) -> bool {
        self.partition.as_deref() == Some(partition)
            || self.topic.as_deref() == Some(topic_of(partition))
            || self
                .decision()
                .is_some_and(|decision| decision.lists(partition))
            || matches!(&self.kind, Kind::Transaction(transaction) if transaction.partitions.iter().any(|name| name == partition))
    }

    /// Whether it can affect any partition or group.
    pub(crate) fn is_context(&self) -> bool {
        matches!(
            self.kind,
            Kind::Fault(_)
                | Kind::Phase(_)
                | Kind::Process { .. }
                | Kind::Broker { .. }
                | Kind::Violation { .. }
        )
    }
}

/// The topic of `topic-index`.
pub fn topic_of(partition: &str) -> &str {
    partition
        .rsplit_once('-')
        .map_or(partition, |(topic, _)| topic)
}
