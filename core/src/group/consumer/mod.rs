//! Consumer groups: the coordinator assigns the partitions, and each member moves towards its share on its own. KIP-848.
//!
//! A change of what is subscribed to, of who is a member or of the topics bumps the *group epoch*. A *target assignment* is computed for
//! that epoch, and each member is reconciled towards its part of it, one heartbeat after the other: it first gives up what is not its
//! own any more, then gets what others have given up. So no partition is ever owned by two members.

mod admission;
mod assignors;
mod classic_members;
mod departure;
mod describe;
mod embedded;
mod expressions;
mod heartbeat;
mod invariants;
mod member;
mod membership;
mod migration;
mod rebalance;
mod reconciliation;
mod records;
mod settings;
mod target;
mod timers;
mod topics;

pub use target::unknown_assignors;

use std::collections::{BTreeMap, BTreeSet};

use super::{Asked, Group, Groups, Timer as GroupTimer, Turn};
use crate::event::{Event, EvictionReason, GroupEvent, RebalanceReason};
use crate::ids::Uuid;
use crate::mutant::Mutant;
use crate::wire::{ErrorCode, Str};

use expressions::Expressions;
use member::{Member, MemberState};
use topics::Topics;

pub(crate) use expressions::compile as compile_expression;
pub use timers::Awaited;

/// A topic's id and a partition's number.
type TopicPartition = (Uuid, i32);

/// What a member shall have.
type Target = BTreeSet<TopicPartition>;

/// The version from which OffsetCommit knows member epochs.
const COMMIT_WITH_EPOCH_FROM: i16 = 9;

/// What is due in a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// A member has not done what was awaited of it.
    Member {
        /// Whose.
        group: Str,
        /// Who.
        member: Str,
        /// What.
        what: Awaited,
    },
    /// More topics are to be held against the group's regular expressions.
    Resolve {
        /// Whose.
        group: Str,
    },
}

/// One consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroup {
    /// Grows with everything that asks for another assignment.
    epoch: i32,
    /// Of the topics that are subscribed to, as they were at `epoch`.
    metadata_hash: i64,
    /// The epoch that `targets` were computed for: at most `epoch`; -1 while the group is being deleted.
    assignment_epoch: i32,
    /// When that was, in milliseconds of the wall clock; 0 if nobody knows.
    assigned_at: i64,
    members: BTreeMap<Str, Member>,
    /// By member.
    targets: BTreeMap<Str, Target>,
    /// A release before 4.1 left a record of the topics' metadata that nobody needs any more.
    has_partition_metadata: bool,
    /// The topics that each regular expression of `members` matches.
    expressions: Expressions,

    /// What members are subscribed to: follows from `members` and `expressions`.
    topics: Topics,
    /// The member of each `group.instance.id`: follows from `members`.
    static_members: BTreeMap<Str, Str>,
    /// The member that each partition is assigned to or has yet to be revoked from: follows from `members`.
    owners: BTreeMap<TopicPartition, Str>,

    /// Has `metadata_hash` been compared since topics changed? Not persistent.
    is_metadata_current: bool,
}

impl Default for ConsumerGroup {
    fn default() -> ConsumerGroup {
        ConsumerGroup {
            epoch: 1,
            metadata_hash: 0,
            assignment_epoch: 1,
            assigned_at: 0,
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            has_partition_metadata: false,
            expressions: Expressions::default(),
            topics: Topics::default(),
            static_members: BTreeMap::new(),
            owners: BTreeMap::new(),
            is_metadata_current: false,
        }
    }
}

impl ConsumerGroup {
    /// The number of members.
    #[must_use]
    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    /// `Empty`, `Assigning`, `Reconciling`, `Stable` or `Dead`.
    #[must_use]
    pub fn state(&self) -> &'static str {
        let reconciled = |member: &Member| member.position.is_reconciled_to(self.assignment_epoch);
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > self.assignment_epoch {
            "Assigning"
        } else if self.members.values().all(reconciled) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// May this member commit offsets now? As Kafka's `ConsumerGroup.validateOffsetCommit`.
    ///
    /// STALE_MEMBER_EPOCH (for a member of the classic protocol ILLEGAL_GENERATION) may still let single partitions pass:
    /// [`ConsumerGroup::check_commit_of`].
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID, STALE_MEMBER_EPOCH and the others that Kafka gives.
    pub fn check_commit(
        &self,
        member: &str,
        _instance: Option<&str>,
        epoch: i32,
        version: i16,
    ) -> Result<(), ErrorCode> {
        // An administrator, or a consumer that manages its partitions by itself.
        if epoch < 0 && self.members.is_empty() {
            return Ok(());
        }
        let member = self
            .members
            .get(member)
            .ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        if !member.is_classic() && version < COMMIT_WITH_EPOCH_FROM {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        member.check_epoch(epoch)
    }

    /// May a member that [`ConsumerGroup::check_commit`] found at an older epoch commit the offset of this partition all the same? It may if it
    /// has had the partition since `epoch` or longer (KIP-1251).
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID, STALE_MEMBER_EPOCH, ILLEGAL_GENERATION.
    pub fn check_commit_of(
        &self,
        member: &str,
        epoch: i32,
        topic: Uuid,
        partition: i32,
    ) -> Result<(), ErrorCode> {
        let member = self
            .members
            .get(member)
            .ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        let since = member.position.assigned_since(&(topic, partition));
        if epoch < member.position.epoch && since.is_some_and(|since| since <= epoch) {
            return Ok(());
        }
        member.check_epoch(epoch)
    }

    /// May this member fetch offsets? As Kafka's `ConsumerGroup.validateOffsetFetch`.
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID, STALE_MEMBER_EPOCH, ILLEGAL_GENERATION.
    pub fn check_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        match member {
            None if epoch < 0 => Ok(()),
            member => member
                .and_then(|member| self.members.get(member))
                .ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?
                .check_epoch(epoch),
        }
    }

    /// Does a member of the group read `topic`?
    #[must_use]
    pub fn reads(&self, topic: &str) -> bool {
        self.topics.contains(topic)
    }

    /// Is this member subscribed to `topic`, by name or by regular expression?
    fn is_subscribed(&self, member: &Member, topic: &str) -> bool {
        let has = |names: &[Str]| {
            let found = names.binary_search_by(|own| own.as_str().cmp(topic));
            found.is_ok()
        };
        let own = &member.subscription;
        has(&own.topics) || has(self.expressions.topics(&own.regex))
    }
}

impl Groups {
    fn consumer_group(&self, name: &str) -> Option<&ConsumerGroup> {
        match self.groups.get(name) {
            Some(Group::Consumer(group)) => Some(group),
            Some(Group::Classic(_)) | None => None,
        }
    }

    fn consumer_group_mut(&mut self, name: &str) -> Option<&mut ConsumerGroup> {
        match self.groups.get_mut(name) {
            Some(Group::Consumer(group)) => Some(group),
            Some(Group::Classic(_)) | None => None,
        }
    }

    pub(super) fn on_consumer_timer(&mut self, turn: &mut Turn, timer: Timer) {
        match timer {
            Timer::Member {
                what: Awaited::Revocation,
                ..
            } if turn.mutants.has(Mutant::SkipRevocationTimeout) => {}
            Timer::Member {
                group,
                member,
                what,
            } => {
                let reason = match what {
                    Awaited::Heartbeat => EvictionReason::SessionTimeout,
                    Awaited::Revocation | Awaited::Join | Awaited::Sync => {
                        EvictionReason::RebalanceTimeout
                    }
                };
                let evicted = GroupEvent::MemberEvicted {
                    member: member.clone(),
                    reason,
                };
                turn.out.event(Event::Group(group.clone(), evicted));
                self.fence_members(turn, &group, &[member], RebalanceReason::MemberEvicted);
            }
            Timer::Resolve { group } => self.go_on_resolving(turn, &group),
        }
    }

    /// The coordinator has loaded its partition and begins to serve: the members that records tell of are given their time-outs.
    pub(super) fn resume_consumer(&mut self, turn: &mut Turn, group: &str) {
        let Some((group, Group::Consumer(state))) = self.groups.get_key_value(group) else {
            return;
        };
        let group = group.clone();
        let members = state.members.iter().map(|(id, member)| {
            let revokes = member.position.state == MemberState::UnrevokedPartitions;
            (id.clone(), revokes && !member.is_classic())
        });
        for (member, revokes) in members.collect::<Vec<_>>() {
            self.await_heartbeat(turn, &group, &member);
            if revokes {
                self.await_revocation(turn, &group, &member);
            }
        }
    }

    /// Everybody who waits in a consumer group would be answered with `error`; but also members of the classic protocol are answered at
    /// once here.
    pub(super) fn release_consumer(&mut self, _turn: &mut Turn, _group: &str, _error: ErrorCode) {}

    /// Committed metadata has other topics or partitions than before. The next heartbeat of a group that reads them looks whether it needs
    /// another assignment.
    pub(super) fn topics_changed(&mut self, _turn: &mut Turn, changed: &[Str]) {
        let changed: BTreeSet<&Str> = changed.iter().collect();
        for group in self.groups.values_mut() {
            if let Group::Consumer(group) = group {
                group.expressions.note_new_topics();
                if group.topics.forget_hashes(&changed) {
                    group.is_metadata_current = false;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
