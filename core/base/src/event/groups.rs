//! Events of consumer groups. Clients choose group and member ids, so escape them before printing.

use trialog_wire::Str;

/// A change in one group. `generation` is the group epoch in the consumer protocol (KIP-848).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupEvent {
    /// The group needs a new assignment.
    RebalanceStarted {
        /// The generation that ends.
        generation: i32,
        /// The trigger.
        reason: RebalanceReason,
        /// The member that caused it, if a single one did.
        member: Option<Str>,
    },
    /// A classic group has a new generation, or a consumer group a new target assignment.
    RebalanceCompleted {
        /// The new generation.
        generation: i32,
        /// The number of members.
        members: usize,
    },
    /// The coordinator removed a member that did not leave by itself.
    MemberEvicted {
        /// The member id.
        member: Str,
        /// The timeout that expired.
        reason: EvictionReason,
    },
}

/// Why a group rebalances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RebalanceReason {
    /// A new member joined.
    MemberJoined,
    /// A member of a classic group joined again, for example with another subscription.
    MemberRejoined,
    /// A member left, or an administrator removed it.
    MemberLeft,
    /// See [`GroupEvent::MemberEvicted`].
    MemberEvicted,
    /// A member changed its topics or its assignor.
    SubscriptionChanged,
    /// A subscribed topic was created, deleted or extended.
    TopicsChanged,
    /// The group has no usable assignment, for example after a change of protocol.
    AssignmentMissing,
}

impl RebalanceReason {
    /// The value for log fields and metric labels.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            RebalanceReason::MemberJoined => "member_joined",
            RebalanceReason::MemberRejoined => "member_rejoined",
            RebalanceReason::MemberLeft => "member_left",
            RebalanceReason::MemberEvicted => "member_evicted",
            RebalanceReason::SubscriptionChanged => "subscription_changed",
            RebalanceReason::TopicsChanged => "topics_changed",
            RebalanceReason::AssignmentMissing => "assignment_missing",
        }
    }
}

/// Why a member was evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EvictionReason {
    /// It sent no heartbeat within its session timeout.
    SessionTimeout,
    /// It did not rejoin, sync or revoke partitions within its rebalance timeout.
    RebalanceTimeout,
}

impl EvictionReason {
    /// The reason of the decision to evict.
    #[must_use]
    pub fn clause(self) -> &'static str {
        match self {
            EvictionReason::SessionTimeout => "its session timeout has expired",
            EvictionReason::RebalanceTimeout => "its rebalance timeout has expired",
        }
    }

    /// The value for log fields and metric labels.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            EvictionReason::SessionTimeout => "session_timeout",
            EvictionReason::RebalanceTimeout => "rebalance_timeout",
        }
    }
}
