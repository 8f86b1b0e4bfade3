//! Classic groups: members meet at a barrier, one of them assigns the partitions, everybody hears of its share.
//!
//! JoinGroup is the barrier: it is answered when every member has joined, or when the time for it is over. The leader then sends what
//! each member is to read with its SyncGroup, and every SyncGroup is answered with the share of who sent it. Only finished generations
//! are written; one that a restart interrupts begins anew. KIP-62, KIP-134, KIP-345, KIP-394, KIP-814.

mod describe;
mod invariants;
mod join;
mod leave;
mod member;
mod membership;
mod rebalance;
mod record;
mod subscription;
mod sync;
mod to_consumer_group;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use super::{Asked, Group, Groups, Response, Turn, refused};
use crate::coordinator::Timers;
use crate::time::WallMs;
use crate::wire::{ErrorCode, GroupMetadataValue, JoinGroupResponse, Str};

pub(super) use join::SKIP_ASSIGNMENT_FROM;
pub(super) use member::distinct;
pub use member::{Member, Protocol};

/// What is due in a classic group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// A member has not been heard of for its session timeout.
    Session {
        /// Whose.
        group: Str,
        /// Who.
        member: Str,
    },
    /// The members had their time to join.
    Join {
        /// Which.
        group: Str,
    },
    /// The members that have joined had their time to ask for their assignment.
    Sync {
        /// Which.
        group: Str,
    },
}

/// Where a classic group stands between two generations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// Without members; the offsets and the generation stay.
    #[default]
    Empty,
    /// Members are to join.
    PreparingRebalance,
    /// All have joined, and the leader is to assign.
    CompletingRebalance,
    /// Every member has its share, or can ask for it.
    Stable,
}

/// The wait for the first members of an empty group. Each time that it is over and somebody new came meanwhile, it goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FirstWait {
    /// How long the wait under way is.
    delay: Duration,
    /// How much longer the group may wait after it.
    remaining: Duration,
    /// Somebody came during the wait under way.
    somebody_came: bool,
}

/// One classic group. One that has offsets and never had members is one, too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassicGroup {
    state: State,
    /// When the group came into its state.
    since: Option<WallMs>,
    generation: i32,
    /// `consumer`, `connect`, …: what all members speak. It stays when the last one has gone.
    protocol_type: Option<Str>,
    /// The protocol of this generation.
    protocol: Option<Str>,
    /// A member, if there are any.
    leader: Option<Str>,
    /// By id.
    members: BTreeMap<Str, Member>,
    /// The member of each `group.instance.id`.
    instances: BTreeMap<Str, Str>,
    /// Ids that were given out and not used yet. KIP-394.
    pending: BTreeSet<Str>,
    /// How many members have a JoinGroup that waits.
    joined: usize,
    /// Members of this generation that have not sent their SyncGroup.
    unsynced: BTreeSet<Str>,
    /// How many members support each protocol.
    supporters: BTreeMap<Str, usize>,
    /// What the members of this generation read; `None` if the group does not say, or not in a way that we can read.
    topics: Option<BTreeSet<Str>>,
    /// Only in the first rebalance of an empty group.
    first_wait: Option<FirstWait>,
    /// Bytes of everything that members sent in their JoinGroups, and a fixed part for each piece of it.
    held_bytes: usize,
    /// What the log says of the group.
    written: Option<GroupMetadataValue>,
}

/// One classic group in one turn: the group, and what it may reach around it.
struct GroupTurn<'a, 't> {
    name: Str,
    group: &'a mut ClassicGroup,
    timers: &'a mut Timers<super::Timer>,
    turn: &'a mut Turn<'t>,
}

impl Groups {
    /// The classic group of this name, if there is one.
    fn classic<'a, 't>(
        &'a mut self,
        turn: &'a mut Turn<'t>,
        name: &str,
    ) -> Option<GroupTurn<'a, 't>> {
        let only = (Bound::Included(name), Bound::Included(name));
        match self.groups.range_mut::<str, _>(only).next()? {
            (name, Group::Classic(group)) => Some(GroupTurn {
                name: name.clone(),
                group,
                timers: &mut self.timers,
                turn,
            }),
            (_, Group::Consumer(_)) => None,
        }
    }

    /// A member was heard of: it committed offsets.
    pub(super) fn classic_member_lives(&mut self, turn: &mut Turn, group: &str, member: &str) {
        if let Some(mut group) = self.classic(turn, group) {
            match group.group.state {
                State::Stable | State::PreparingRebalance => group.restart_session(member),
                State::Empty | State::CompletingRebalance => {}
            }
        }
    }

    pub(super) fn on_classic_timer(&mut self, turn: &mut Turn, timer: Timer) {
        match timer {
            Timer::Session { group, member } => {
                if let Some(mut group) = self.classic(turn, &group) {
                    group.on_session_over(&member);
                }
            }
            Timer::Join { group } => {
                if let Some(mut group) = self.classic(turn, &group) {
                    group.on_join_over();
                }
            }
            Timer::Sync { group } => {
                if let Some(mut group) = self.classic(turn, &group) {
                    group.on_sync_over();
                }
            }
        }
    }

    /// The coordinator has loaded its partition and begins to serve: the members that records tell of are given their session time-outs.
    /// Also for a group that was a consumer group until now, and has the members that it had.
    pub(super) fn resume_classic(&mut self, turn: &mut Turn, group: &str) {
        if let Some(mut group) = self.classic(turn, group) {
            group.resume();
        }
    }

    /// The members of a group that was a consumer group until now are to join anew: what they were assigned is out of date.
    #[cfg(test)]
    pub(super) fn rebalance_classic(&mut self, turn: &mut Turn, group: &str) {
        if let Some(mut group) = self.classic(turn, group) {
            group.prepare_rebalance(crate::event::RebalanceReason::AssignmentMissing, None);
        }
    }

    /// What the leader of a group is told that was a consumer group until now and goes on as it is. `None` if its members are to join anew.
    pub(in crate::group) fn told_to_lead_on(
        &mut self,
        turn: &mut Turn,
        group: &str,
        leader: &Str,
    ) -> Option<JoinGroupResponse> {
        let group = self.classic(turn, group)?;
        (group.group.state == State::Stable).then(|| JoinGroupResponse {
            skip_assignment: true,
            ..group.joined(leader)
        })
    }

    /// The coordinator ends, or the group is about to go or to become a consumer group: everybody who waits in it is answered with
    /// `error`, and nothing is due any more.
    pub(super) fn release_classic(&mut self, turn: &mut Turn, group: &str, error: ErrorCode) {
        if let Some(mut group) = self.classic(turn, group) {
            group.release(error);
        }
    }
}

/// What a timeout of a request or a property says; a negative one is over at once.
fn millis(ms: impl Into<i64>) -> Duration {
    Duration::from_millis(u64::try_from(ms.into()).unwrap_or(0))
}

#[cfg(test)]
mod tests;
