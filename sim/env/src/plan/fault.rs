//! One fault of a plan: its id, kind, time and target.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use trialog_sim_base::faults::{Family, Fault};
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::names::parse_partition;
use trialog_sim_base::net::ClientId;
use trialog_sim_base::serde_as_text;
use trialog_sim_base::text::{Nanos, lookup};

use super::names::rack_name;

/// A fault to inject. Its kind decides which of the optional fields it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedFault {
    /// Unique in the plan. It keys the fault's random details, such as the byte to corrupt.
    pub id: u64,
    /// The kind of fault.
    pub kind: Fault,
    /// When it is injected, or starts to wait for its trigger.
    pub at: When,
    /// The target node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeTarget>,
    /// The other end of a link, or the second victim of a lasting fault.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<NodeTarget>,
    /// The target client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<ClientId>,
    /// How long it lasts, or how long the node stays down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration: Option<Nanos>,
    /// The event on its node that a crash or restart waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trigger: Option<Trigger>,
    /// `disks-replaced` also destroys records that no other node has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// A time in the first phase, or a point in a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum When {
    /// At this simulated time, in nanoseconds.
    At(u64),
    /// Once the cluster has recovered from the previous faults. It must then fail over.
    Failover,
    /// After the last failover, while the load continues.
    Recovered,
    /// Once the clients have finished.
    Drained,
}

/// The node that a fault targets. Roles are resolved at the time of injection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeTarget {
    /// The node with this id, from 1.
    Id(usize),
    /// Every node.
    All,
    /// Every node in the rack with this number, from 0.
    Rack(usize),
    /// The active controller.
    Controller,
    /// The broker that leads the most replicated partitions.
    Busiest,
    /// The leader of a partition.
    Leader(TopicPartition),
    /// The first replica of a partition that is not its leader.
    Follower(TopicPartition),
}

/// A state that is too short or rare for a random time to hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Trigger {
    /// A metadata transaction is open.
    MetadataTransaction,
    /// The logs of new partitions are being created.
    LogCreation,
    /// One kind of change to one kind of file. Rare kinds are as likely as common ones.
    FileChange,
    /// Up to 500 disk changes later, or the end of a shutdown. After a restart this hits the recovery.
    DiskActivity,
    /// A disk operation fails.
    DiskError,
}

impl PlannedFault {
    /// A fault without target and duration.
    #[must_use]
    pub fn new(id: u64, kind: Fault, at: When) -> PlannedFault {
        PlannedFault {
            id,
            kind,
            at,
            node: None,
            peer: None,
            client: None,
            duration: None,
            trigger: None,
            force: false,
        }
    }

    /// Its time, if it belongs to the first phase.
    #[must_use]
    pub fn time(&self) -> Option<u64> {
        match self.at {
            When::At(time) => Some(time),
            When::Failover | When::Recovered | When::Drained => None,
        }
    }
}

impl When {
    /// The only point at which `kind` can be injected, if it takes no time.
    pub fn required_by(kind: Fault) -> Option<When> {
        match kind {
            Fault::MemberDies => Some(When::Drained),
            Fault::ControllerLoss => Some(When::Recovered),
            _ => (kind.spec().family == Family::Lasting).then_some(When::Failover),
        }
    }
}

impl fmt::Display for PlannedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>9}  {}", self.at.to_string(), self.kind)?;
        let details = [
            self.node.map(|node| format!("node {node}")),
            self.peer.map(|peer| format!("peer {peer}")),
            self.client.map(|client| format!("client {client}")),
            self.duration.map(|duration| format!("for {duration}")),
            self.trigger
                .map(|trigger| format!("trigger {}", serde_json::json!(trigger))),
            self.force.then(|| "forced".to_owned()),
        ];
        details
            .iter()
            .flatten()
            .try_for_each(|detail| write!(f, ", {detail}"))
    }
}

impl FromStr for When {
    type Err = String;
    fn from_str(text: &str) -> Result<When, String> {
        let phases = [
            ("failover", When::Failover),
            ("recovered", When::Recovered),
            ("drained", When::Drained),
        ];
        let when =
            lookup(&phases, text).or_else(|_| text.parse().map(|Nanos(time)| When::At(time)));
        when.map_err(|why| format!("{why}, or one of failover, recovered, drained"))
    }
}

impl fmt::Display for When {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            When::At(time) => Nanos(*time).fmt(f),
            When::Failover => f.write_str("failover"),
            When::Recovered => f.write_str("recovered"),
            When::Drained => f.write_str("drained"),
        }
    }
}

impl FromStr for NodeTarget {
    type Err = String;
    fn from_str(text: &str) -> Result<NodeTarget, String> {
        let roles = [
            ("all", NodeTarget::All),
            ("controller", NodeTarget::Controller),
            ("busiest", NodeTarget::Busiest),
        ];
        match text.split_once(':') {
            Some(("leader", name)) => parse_partition(name.trim()).map(NodeTarget::Leader),
            Some(("follower", name)) => parse_partition(name.trim()).map(NodeTarget::Follower),
            Some(("rack", name)) => (0..super::NODES_MAX)
                .find(|rack| rack_name(*rack) == name)
                .map(NodeTarget::Rack)
                .ok_or_else(|| format!("unknown rack {name:?}")),
            _ => text
                .parse()
                .map(NodeTarget::Id)
                .or_else(|_| lookup(&roles, text))
                .map_err(|why| {
                    format!("{why}, leader:PARTITION, follower:PARTITION, rack:NAME, or a node id")
                }),
        }
    }
}

impl fmt::Display for NodeTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NodeTarget::Id(id) => id.fmt(f),
            NodeTarget::All => f.write_str("all"),
            NodeTarget::Rack(rack) => write!(f, "rack:{}", rack_name(*rack)),
            NodeTarget::Controller => f.write_str("controller"),
            NodeTarget::Busiest => f.write_str("busiest"),
            NodeTarget::Leader(tp) => write!(f, "leader:{}", tp.directory()),
            NodeTarget::Follower(tp) => write!(f, "follower:{}", tp.directory()),
        }
    }
}

serde_as_text!(When, NodeTarget);
