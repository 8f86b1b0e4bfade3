//! Classic groups: the members meet at a barrier, the leader assigns the partitions, and each member receives its assignment.
//!
//! JoinGroup is the barrier: the responses are sent when every member has joined, or when the rebalance timeout expires. The leader then sends
//! all assignments in its SyncGroup, and each SyncGroup response carries its sender's assignment. Only completed generations are written; a
//! rebalance that a restart interrupts starts over. KIP-62, KIP-134, KIP-345, KIP-394, KIP-814.

mod describe;
mod footprint;
mod invariants;
mod join;
mod leave;
mod member;
mod membership;
mod rebalance;
mod record;
mod subscription;
mod sync;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use trialog_base::time::WallMs;
use trialog_machine::Timers;
use trialog_wire::{ErrorCode, GroupMetadataValue, JoinGroupResponse, Str};

use super::{CoordinatorContext, Group, Groups, RequestContext, Response, errors};

pub(super) use footprint::new_member_bytes;
pub(super) use join::SKIP_ASSIGNMENT_FROM;
pub(super) use member::distinct;
pub use member::{Member, Protocol};

/// A timer of a classic group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// A member's session timeout.
    Session {
        /// The group id.
        group: Str,
        /// The member id.
        member: Str,
    },
    /// The deadline for the members to send JoinGroup.
    Join {
        /// The group id.
        group: Str,
    },
    /// The deadline for the members of a new generation to send SyncGroup.
    Sync {
        /// The group id.
        group: Str,
    },
}

impl Timer {
    pub(crate) fn group(&self) -> &Str {
        match self {
            Timer::Session { group, .. } | Timer::Join { group } | Timer::Sync { group } => group,
        }
    }
}

/// The state of a classic group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// No members. The offsets and the generation id are kept.
    #[default]
    Empty,
    /// Waiting for the members to join.
    PreparingRebalance,
    /// The join phase is complete; waiting for the leader's assignment.
    CompletingRebalance,
    /// The assignment is known. Every member has it, or can get it with SyncGroup.
    Stable,
}

/// The initial rebalance delay of an empty group (KIP-134). It is extended each time that it expires after a new member has joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct InitialDelay {
    /// The length of the current delay.
    delay: Duration,
    /// The total time left for extensions, out of the rebalance timeout.
    remaining: Duration,
    /// A member has joined during the current delay.
    has_new_member: bool,
}

/// A classic group. A simple group, which has offsets and never had members, is also one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassicGroup {
    state: State,
    /// When the group entered `state`.
    since: Option<WallMs>,
    generation: i32,
    /// The protocol type of all members: `consumer`, `connect`, …. It is kept after the last member leaves.
    protocol_type: Option<Str>,
    /// The protocol of this generation.
    protocol: Option<Str>,
    /// The leader's member id. It is in `members`, unless the group is empty.
    leader: Option<Str>,
    /// The members, by id.
    members: BTreeMap<Str, Member>,
    /// The member of each `group.instance.id`.
    pub(crate) instances: BTreeMap<Str, Str>,
    /// Pending members: ids that were returned with MEMBER_ID_REQUIRED and have not joined yet. KIP-394.
    pending: BTreeSet<Str>,
    /// The number of members with a pending JoinGroup.
    joined: usize,
    /// Members of this generation that have not sent their SyncGroup.
    unsynced: BTreeSet<Str>,
    /// How many members support each protocol.
    supporters: BTreeMap<Str, usize>,
    /// The topics that this generation is subscribed to; `None` if the members are not consumers, or a subscription cannot be decoded.
    topics: Option<BTreeSet<Str>>,
    /// Set only during the first rebalance of an empty group.
    initial_delay: Option<InitialDelay>,
    /// The estimated memory of the members' protocols and the pending ids: their bytes, plus a fixed overhead for each.
    held_bytes: usize,
    /// The bytes of the members' ids, client ids and instance ids.
    name_bytes: usize,
    /// The group's latest record in the log.
    written: Option<GroupMetadataValue>,
}

/// A classic group, borrowed together with the timers and the coordinator context for one call.
struct GroupContext<'a, 't> {
    name: Str,
    group: &'a mut ClassicGroup,
    timers: &'a mut Timers<super::Timer>,
    ctx: &'a mut CoordinatorContext<'t>,
}

impl Groups {
    /// The classic group of this name, if there is one.
    fn classic<'a, 't>(
        &'a mut self,
        ctx: &'a mut CoordinatorContext<'t>,
        name: &str,
    ) -> Option<GroupContext<'a, 't>> {
        let only = (Bound::Included(name), Bound::Included(name));
        match self.groups.range_mut::<str, _>(only).next()? {
            (name, Group::Classic(group)) => Some(GroupContext {
                name: name.clone(),
                group,
                timers: &mut self.timers,
                ctx,
            }),
            (_, Group::Consumer(_) | Group::Streams(_)) => None,
        }
    }

    /// Restarts the session of a member that has committed offsets: the commit counts as a heartbeat.
    pub(super) fn restart_classic_session(
        &mut self,
        ctx: &mut CoordinatorContext,
        group: &str,
        member: &str,
    ) {
        if let Some(mut group) = self.classic(ctx, group) {
            match group.group.state {
                State::Stable | State::PreparingRebalance => group.restart_session(member),
                State::Empty | State::CompletingRebalance => {}
            }
        }
    }

    pub(super) fn on_classic_timer(&mut self, ctx: &mut CoordinatorContext, timer: Timer) {
        match timer {
            Timer::Session { group, member } => {
                if let Some(mut group) = self.classic(ctx, &group) {
                    group.on_session_timeout(&member);
                }
            }
            Timer::Join { group } => {
                if let Some(mut group) = self.classic(ctx, &group) {
                    group.on_join_timeout();
                }
            }
            Timer::Sync { group } => {
                if let Some(mut group) = self.classic(ctx, &group) {
                    group.on_sync_timeout();
                }
            }
        }
    }

    /// Starts the session timers of the group's members. Called after the partition has loaded, and after a downgrade from a consumer group.
    pub(super) fn resume_classic(&mut self, ctx: &mut CoordinatorContext, group: &str) {
        if let Some(mut group) = self.classic(ctx, group) {
            group.resume();
        }
    }

    /// Forces a rebalance, as if the assignments were out of date after a downgrade.
    #[cfg(test)]
    pub(super) fn rebalance_classic(&mut self, ctx: &mut CoordinatorContext, group: &str) {
        if let Some(mut group) = self.classic(ctx, group) {
            group.prepare_rebalance(
                trialog_base::event::RebalanceReason::AssignmentMissing,
                None,
            );
        }
    }

    /// The JoinGroup response for the leader of a group that was just downgraded and keeps its assignment. `None` if the members must rejoin.
    pub(crate) fn downgraded_leader_response(
        &mut self,
        ctx: &mut CoordinatorContext,
        group: &str,
        leader: &Str,
    ) -> Option<JoinGroupResponse> {
        let group = self.classic(ctx, group)?;
        (group.group.state == State::Stable).then(|| JoinGroupResponse {
            skip_assignment: true,
            ..group.join_response(leader)
        })
    }

    /// Fails the group's pending requests with `error` and cancels its timers. Called when the coordinator unloads, and before the group is
    /// deleted or upgraded to a consumer group.
    pub(super) fn release_classic(
        &mut self,
        ctx: &mut CoordinatorContext,
        group: &str,
        error: ErrorCode,
    ) {
        if let Some(mut group) = self.classic(ctx, group) {
            group.release(error);
        }
    }
}

/// Converts a timeout from a request or a property. A negative one becomes zero.
fn millis(ms: impl Into<i64>) -> Duration {
    Duration::from_millis(u64::try_from(ms.into()).unwrap_or(0))
}

#[cfg(test)]
mod tests;
