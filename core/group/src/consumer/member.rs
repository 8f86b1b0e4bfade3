//! A member of a consumer group. Its two parts, the subscription and the current assignment, are one record each.

use std::collections::BTreeMap;
use std::sync::Arc;

use trialog_wire::consumer_group_member_metadata_value::ClassicMemberMetadata;
use trialog_wire::{ErrorCode, Str};

use super::TopicPartition;

/// The epoch with which a member joins or rejoins.
pub(super) const JOIN: i32 = 0;
/// The epoch with which a member leaves. Also the epoch of a member whose current assignment was deleted.
pub(super) const LEAVE: i32 = -1;
/// The epoch of a static member that has left temporarily, and is expected back within its session timeout.
pub(super) const STATIC_LEAVE: i32 = -2;

/// One member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) subscription: Subscription,
    pub(super) current: CurrentAssignment,
}

/// The subscription and other metadata that a member reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subscription {
    /// `group.instance.id` of a static member.
    pub(super) instance: Option<Str>,
    pub(super) rack: Option<Str>,
    pub(super) client_id: Str,
    pub(super) client_host: Str,
    /// The topic names, sorted and distinct. Members with equal lists share one allocation.
    pub(super) topics: Arc<[Str]>,
    /// The subscribed regular expression; empty if there is none.
    pub(super) regex: Str,
    /// -1 until the member has sent one.
    pub(super) rebalance_timeout_ms: i32,
    /// The server-side assignor that the member prefers.
    pub(super) assignor: Option<Str>,
    /// Set only for a member that uses the classic protocol.
    pub(super) classic: Option<ClassicMemberMetadata>,
}

impl Default for Subscription {
    fn default() -> Subscription {
        Subscription {
            instance: None,
            rack: None,
            client_id: Str::EMPTY,
            client_host: Str::EMPTY,
            topics: Arc::default(),
            regex: Str::EMPTY,
            rebalance_timeout_ms: -1,
            assignor: None,
            classic: None,
        }
    }
}

/// A member's current assignment, and its progress towards the target assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CurrentAssignment {
    /// The member epoch: 0 before the first reconciliation, and [`STATIC_LEAVE`] while a static member has left temporarily.
    pub(super) epoch: i32,
    /// The previous member epoch. A member that lost a response still sends it.
    pub(super) previous_epoch: i32,
    pub(super) state: MemberState,
    /// The assigned partitions, each with the epoch in which it was assigned.
    pub(super) assigned: BTreeMap<TopicPartition, i32>,
    /// The partitions pending revocation, each with the epoch in which it was assigned.
    pub(super) revoking: BTreeMap<TopicPartition, i32>,
}

impl Default for CurrentAssignment {
    fn default() -> CurrentAssignment {
        CurrentAssignment {
            epoch: 0,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: BTreeMap::new(),
            revoking: BTreeMap::new(),
        }
    }
}

/// A member's reconciliation state, as in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberState {
    /// The member has its full assignment for its epoch.
    Stable,
    /// The member must revoke partitions.
    UnrevokedPartitions,
    /// The member waits for partitions that other members have not revoked yet.
    UnreleasedPartitions,
    /// A newer release wrote this state. The member must give up its partitions and rejoin.
    Unknown,
}

impl Member {
    /// Whether the member uses the classic protocol.
    pub(super) fn is_classic(&self) -> bool {
        self.subscription.classic.is_some()
    }

    /// Checks that `epoch` is the member's current epoch.
    pub(super) fn check_epoch(&self, epoch: i32) -> Result<(), ErrorCode> {
        if epoch == self.current.epoch {
            Ok(())
        } else if self.is_classic() {
            Err(ErrorCode::ILLEGAL_GENERATION)
        } else {
            Err(ErrorCode::STALE_MEMBER_EPOCH)
        }
    }
}

impl CurrentAssignment {
    /// Whether the member is stable at the epoch of the target assignment.
    pub(super) fn is_reconciled_to(&self, assignment_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == assignment_epoch
    }

    /// The partitions that no other member may get: those assigned and those pending revocation.
    pub(super) fn owned(&self) -> impl Iterator<Item = &TopicPartition> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// The epoch in which the member was assigned `partition`, if it still owns it.
    pub(super) fn assigned_since(&self, partition: &TopicPartition) -> Option<i32> {
        let since = self.assigned.get(partition);
        since.or_else(|| self.revoking.get(partition)).copied()
    }
}
