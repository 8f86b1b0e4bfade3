//! The audit trail: which client has made which administrative change.
//!
//! The one node that has decided a change reports it, once it has taken effect. Clients choose the
//! texts, so they may be long and contain anything.

use std::ops::Range;

use trialog_sasl::Mechanism;
use trialog_wire::ids::{NodeId, Offset, PartitionIndex, ProducerId, Uuid};
use trialog_wire::{F64Bits, Str};

use super::Requester;
use crate::acl::Acl;

/// The changes that one request has made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditEvent {
    /// The sender of the request.
    pub by: Requester,
    /// Never empty.
    pub changes: Vec<AdminChange>,
}

/// One administrative change. Each `previous` is the value that it has replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum AdminChange {
    AclCreated(Acl),
    AclDeleted(Acl),
    /// A dynamic property is set or deleted. Its values may be secrets.
    Config {
        /// `topic`, `broker`, `group` or `client-metrics`.
        kind: &'static str,
        /// Empty for the default of all brokers.
        resource: Str,
        property: Str,
        value: Option<Str>,
        previous: Option<Str>,
    },
    CredentialSet {
        name: Str,
        mechanism: Mechanism,
        is_replacement: bool,
    },
    CredentialDeleted {
        name: Str,
        mechanism: Mechanism,
    },
    Quota {
        /// Entity types with their names. No name means the default.
        entity: Vec<(Str, Option<Str>)>,
        key: Str,
        value: Option<F64Bits>,
        previous: Option<F64Bits>,
    },
    TopicCreated {
        topic: Str,
        id: Uuid,
        partitions: usize,
        replication_factor: usize,
        configs: Vec<(String, String)>,
    },
    TopicDeleted {
        topic: Str,
        id: Uuid,
    },
    PartitionsAdded {
        topic: Str,
        partitions: usize,
        previous: usize,
    },
    /// The leader has advanced the start of the log `topic-partition`.
    RecordsDeleted {
        log: String,
        offsets: Range<Offset>,
    },
    /// A partition has other target replicas. A cancellation restores the original ones.
    Reassignment {
        topic: Str,
        partition: PartitionIndex,
        replicas: Vec<i32>,
        previous: Vec<i32>,
    },
    /// The replica on this broker moves to, or stays in, the log directory at `path`.
    LogDirectory {
        topic: Str,
        partition: PartitionIndex,
        path: Str,
    },
    Election {
        topic: Str,
        partition: PartitionIndex,
        leader: NodeId,
        previous: NodeId,
        is_unclean: bool,
    },
    Feature {
        name: Str,
        level: i16,
        previous: i16,
    },
    VoterAdded(NodeId, Uuid),
    VoterRemoved(NodeId, Uuid),
    BrokerUnregistered(NodeId),
    ControllerUnregistered(NodeId),
    /// A client has appended a transaction marker in place of the coordinator.
    TransactionEnded {
        topic: Str,
        partition: PartitionIndex,
        producer: ProducerId,
        is_commit: bool,
    },
    GroupDeleted(Str),
    /// `member` is the instance id, if the request has one.
    MemberRemoved {
        group: Str,
        member: Str,
    },
    /// A group's position in these partitions is rewound or skips records.
    OffsetsReset {
        group: Str,
        topic: Str,
        offsets: Vec<OffsetReset>,
    },
    OffsetsDeleted {
        group: Str,
        topic: Str,
        /// `None` for all partitions.
        partitions: Option<Vec<PartitionIndex>>,
    },
}

/// The new position of a group in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetReset {
    /// The partition.
    pub partition: PartitionIndex,
    /// The new offset.
    pub offset: Offset,
    /// `None` if there was none, and for a share group, whose coordinator does not know its offsets.
    pub previous: Option<Offset>,
}

impl AuditEvent {
    /// `None` if nothing has changed.
    pub fn new(
        by: impl FnOnce() -> Requester,
        changes: impl IntoIterator<Item = AdminChange>,
    ) -> Option<AuditEvent> {
        let changes = Vec::from_iter(changes);
        (!changes.is_empty()).then(|| AuditEvent { by: by(), changes })
    }
}
