//! Events of partitions, brokers, the metadata quorum and the connections between nodes.

use std::time::Duration;

use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex};
use trialog_wire::{ApiKey, Str};

/// A change in the cluster, as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterEvent {
    /// A partition with a replica on this broker has another leader.
    LeaderChanged {
        /// The topic's name.
        topic: Str,
        /// The partition.
        partition: PartitionIndex,
        /// The new leader, or [`NodeId::NONE`].
        leader: NodeId,
        /// The previous leader, or [`NodeId::NONE`].
        previous: NodeId,
        /// The new leader epoch.
        epoch: LeaderEpoch,
    },
    /// The ISR of a partition that this broker leads has changed in the committed metadata.
    IsrChanged {
        /// The topic's name.
        topic: Str,
        /// The partition.
        partition: PartitionIndex,
        /// The new ISR.
        isr: Vec<NodeId>,
        /// The previous ISR.
        previous: Vec<NodeId>,
    },
    /// This node, as the active controller, elected a leader that may lack committed records.
    UncleanElection {
        /// The topic's name.
        topic: Str,
        /// The partition.
        partition: PartitionIndex,
        /// The new leader.
        leader: NodeId,
    },
    /// This broker leads after a restart, although no other electable replica has confirmed its log.
    LeaderUnverified {
        /// The topic's name.
        topic: Str,
        /// The partition.
        partition: PartitionIndex,
        /// The end of its log.
        end: Offset,
        /// The replicas that it has waited for.
        awaited: Vec<NodeId>,
    },
    /// A follower on this broker has committed records that its leader lacks.
    CommittedRecordsMissing {
        /// The topic's name.
        topic: Str,
        /// The partition.
        partition: PartitionIndex,
        /// The leader.
        leader: NodeId,
        /// The first missing offset.
        first: Offset,
        /// The last offset that the follower knows to be committed.
        last: Offset,
    },
    /// The committed metadata shows a broker in another state.
    BrokerChanged {
        /// The broker.
        broker: NodeId,
        /// Its new state.
        state: BrokerState,
    },
    /// This node is a candidate in a controller election.
    ElectionStarted {
        /// The epoch that it wants to lead.
        epoch: LeaderEpoch,
    },
    /// This node has learned of a new active controller.
    ControllerElected {
        /// The active controller, which may be this node.
        leader: NodeId,
        /// Its epoch.
        epoch: LeaderEpoch,
    },
    /// This node, as the active controller, has committed the replacement of a failed node.
    Failover {
        /// The failed node.
        node: NodeId,
        /// The role in which it was replaced.
        role: FailoverRole,
        /// The evidence of its failure.
        reason: FailoverReason,
        /// Since this node first suspected it or, after a timeout, last had contact with it.
        duration: Duration,
    },
    /// The latest voter set in this node's metadata log is committed.
    VotersChanged {
        /// The voters.
        voters: Vec<NodeId>,
        /// The offset of their record.
        offset: Offset,
    },
    /// This node has known no active controller for longer than an election takes. Repeats while that lasts.
    QuorumUnavailable {
        /// For how long.
        seconds: u64,
        /// The visible cause and the advice for the operator, in complete sentences.
        cause: String,
    },
    /// A connection to another node failed while a request needed it.
    PeerFailed {
        /// The other node.
        peer: NodeId,
        /// `host:port`.
        address: String,
        /// The failure.
        cause: PeerFailure,
        /// Consecutive failures of this connection, including this one.
        failures: u32,
    },
    /// Another node's authorizer denied a request of this node. The sender retries.
    PeerDenied {
        /// The other node.
        peer: NodeId,
        /// The request's API.
        api: ApiKey,
    },
    /// A connection works again after [`ClusterEvent::PeerFailed`].
    PeerRecovered {
        /// The other node.
        peer: NodeId,
    },
}

/// A broker's state in the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    /// Unfenced: it may lead partitions.
    Active,
    /// In controlled shutdown.
    ShuttingDown,
    /// Fenced after a controlled shutdown, or unregistered.
    Stopped,
    /// Fenced without a controlled shutdown.
    Fenced,
}

/// The role that a failed node has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailoverRole {
    /// It is fenced, and its partitions have other leaders.
    Broker,
    /// Another node is the active controller.
    Controller,
}

impl FailoverRole {
    /// Every role.
    pub const ALL: [FailoverRole; 2] = [FailoverRole::Broker, FailoverRole::Controller];

    /// The value for log fields and metric labels.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            FailoverRole::Broker => "broker",
            FailoverRole::Controller => "controller",
        }
    }
}

/// How the failure of a node was detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailoverReason {
    /// Its connection closed, and its address refused a new one.
    ConnectionRefused,
    /// It was silent for the session timeout of a broker, or the fetch timeout of the quorum.
    Timeout,
}

impl FailoverReason {
    /// Every reason.
    pub const ALL: [FailoverReason; 2] =
        [FailoverReason::ConnectionRefused, FailoverReason::Timeout];

    /// The value for log fields and metric labels.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            FailoverReason::ConnectionRefused => "connection_refused",
            FailoverReason::Timeout => "timeout",
        }
    }
}

/// Why a connection to another node failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PeerFailure {
    /// Nothing listens at the address.
    ConnectionRefused,
    /// The connection was not established in time.
    ConnectTimeout,
    /// The host name has no address.
    UnresolvedHost,
    /// Any other error while connecting.
    Unreachable,
    /// The peer or the network closed the connection.
    Disconnected,
    /// A response did not arrive in time.
    RequestTimeout,
    /// A frame was not the expected response.
    InvalidResponse,
    /// The TLS handshake failed.
    TlsHandshake,
    /// The SASL login failed.
    Login,
}

impl PeerFailure {
    /// The value for log fields and metric labels.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            PeerFailure::ConnectionRefused => "connection_refused",
            PeerFailure::ConnectTimeout => "connect_timeout",
            PeerFailure::UnresolvedHost => "unresolved_host",
            PeerFailure::Unreachable => "unreachable",
            PeerFailure::Disconnected => "disconnected",
            PeerFailure::RequestTimeout => "request_timeout",
            PeerFailure::InvalidResponse => "invalid_response",
            PeerFailure::TlsHandshake => "tls_handshake",
            PeerFailure::Login => "login",
        }
    }
}
