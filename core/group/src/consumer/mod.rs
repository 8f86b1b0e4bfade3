//! Consumer groups: the coordinator assigns the partitions, and each member converges on its assignment independently. KIP-848.
//!
//! [`crate::epochs`] has the reconciliation, by which no partition is ever owned by two members.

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
mod re2;
mod rebalance;
mod records;
mod settings;
mod target;
mod timers;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::{Event, EvictionReason, GroupEvent, RebalanceReason};
use trialog_base::mutate;
use trialog_machine::Timers;
use trialog_wire::Str;
use trialog_wire::ids::Uuid;

use super::{CoordinatorContext, Group, Groups, RequestContext, Timer as GroupTimer};
use crate::epochs::{Roster, Topics, Unit};
use crate::instrumentation::Mutant;
pub use target::unknown_assignors;

use expressions::Expressions;
use member::Member;

pub use expressions::compile as compile_expression;
pub use timers::Awaited;

/// A topic id and a partition index.
type TopicPartition = (Uuid, i32);

/// The target assignment of one member.
type Target = BTreeSet<TopicPartition>;

impl Unit for TopicPartition {}

/// A timer of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// A deadline for a member, which is fenced if it expires.
    Member {
        /// The group id.
        group: Str,
        /// The member id.
        member: Str,
        /// The action that the member must take.
        awaited: Awaited,
    },
    /// The next step of resolving the group's regular expressions.
    Resolve {
        /// The group id.
        group: Str,
    },
}

/// One consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroup {
    /// The group epoch. Every change that needs a new assignment increments it.
    epoch: i32,
    /// The hash of the subscribed topics' metadata at `epoch`.
    metadata_hash: i64,
    /// The epoch that `targets` were computed for: at most `epoch`; -1 while the group is being deleted.
    assignment_epoch: i32,
    /// When `targets` were computed, in milliseconds since 1970; 0 if unknown.
    assigned_at: i64,
    members: BTreeMap<Str, Member>,
    /// The target assignment, by member id.
    targets: BTreeMap<Str, Target>,
    /// The log has an obsolete ConsumerGroupPartitionMetadata record, which Kafka wrote before 4.1.
    has_partition_metadata: bool,
    /// The topics that each regular expression of `members` matches.
    expressions: Expressions,

    /// The subscribed topics. Derived from `members` and `expressions`.
    topics: Topics,
    /// Each distinct list of subscribed topics, with the number of its members. None is empty.
    lists: BTreeMap<member::TopicList, usize>,
    /// The member id of each `group.instance.id`. Derived from `members`.
    static_members: BTreeMap<Str, Str>,
    /// The member that each partition is assigned to, or is pending revocation from. Derived from `members`.
    owners: BTreeMap<TopicPartition, Str>,

    /// Whether `metadata_hash` has been checked since topics last changed. Not persistent.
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
            lists: BTreeMap::new(),
            static_members: BTreeMap::new(),
            owners: BTreeMap::new(),
            is_metadata_current: false,
        }
    }
}

impl ConsumerGroup {
    /// The sorted topic names of a member.
    pub(crate) fn subscription(&self, member: &Str) -> Option<&[Str]> {
        Some(&self.members.get(member)?.subscription.topics)
    }

    /// The number of members.
    #[must_use]
    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn assigned_at(&self) -> i64 {
        self.assigned_at
    }

    pub(crate) fn subscribed_topics(&self) -> impl Iterator<Item = &Str> {
        self.topics.names()
    }

    /// `Empty`, `Assigning`, `Reconciling` or `Stable`.
    #[must_use]
    pub fn state(&self) -> &'static str {
        self.roster().state()
    }

    pub(crate) fn roster(&self) -> Roster<'_, Member> {
        Roster {
            members: &self.members,
            static_members: &self.static_members,
            epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
        }
    }

    /// Whether a member of the group is subscribed to `topic`.
    #[must_use]
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.topics.contains(topic)
    }

    /// Makes the next heartbeat check whether the `changed` topics need a new assignment.
    pub(crate) fn on_topics(&mut self, changed: &BTreeSet<&Str>) {
        self.expressions.note_new_topics();
        if self.topics.forget_hashes(changed) {
            self.is_metadata_current = false;
        }
    }

    /// Whether this member is subscribed to `topic`, by name or by regular expression.
    fn is_member_subscribed(&self, member: &Member, topic: &str) -> bool {
        let has = |names: &[Str]| {
            let found = names.binary_search_by(|name| name.as_str().cmp(topic));
            found.is_ok()
        };
        let subscription = &member.subscription;
        has(&subscription.topics) || has(self.expressions.topics(&subscription.regex))
    }
}

/// A consumer group, borrowed together with the timers and the coordinator context for one call.
pub(crate) struct ConsumerContext<'a, 't> {
    /// The stored copy of the group id, which keeps no request frame in memory.
    name: &'a Str,
    group: &'a mut ConsumerGroup,
    timers: &'a mut Timers<crate::Timer>,
    ctx: &'a mut CoordinatorContext<'t>,
}

impl Groups {
    /// Borrows a consumer group that the caller has found or created.
    pub(crate) fn consumer<'a, 't>(
        &'a mut self,
        ctx: &'a mut CoordinatorContext<'t>,
        name: &str,
    ) -> ConsumerContext<'a, 't> {
        let only = (Bound::Included(name), Bound::Included(name));
        let Some((name, Group::Consumer(group))) = self.groups.range_mut::<str, _>(only).next()
        else {
            panic!("{name} is not a consumer group");
        };
        ConsumerContext {
            name,
            group,
            timers: &mut self.timers,
            ctx,
        }
    }

    fn consumer_group(&self, name: &str) -> Option<&ConsumerGroup> {
        match self.groups.get(name) {
            Some(Group::Consumer(group)) => Some(group),
            Some(_) | None => None,
        }
    }

    pub(super) fn on_consumer_timer(&mut self, ctx: &mut CoordinatorContext, timer: Timer) {
        match timer {
            Timer::Member {
                group,
                member,
                awaited,
            } => {
                mutate!(ctx.mutants, Mutant::SkipRevocationTimeout
                    if matches!(awaited, Awaited::Revocation)
                    => return);
                let reason = match awaited {
                    Awaited::Heartbeat => EvictionReason::SessionTimeout,
                    Awaited::Revocation | Awaited::Join | Awaited::Sync => {
                        EvictionReason::RebalanceTimeout
                    }
                };
                decision!(
                    ctx.out,
                    Subject::Group(group.clone()),
                    "evicts a member",
                    reason.clause(),
                    member
                );
                let evicted = GroupEvent::MemberEvicted {
                    member: member.clone(),
                    reason,
                };
                ctx.out.event(Event::Group(group.clone(), evicted));
                self.fence_members(ctx, &group, &[member], RebalanceReason::MemberEvicted);
            }
            Timer::Resolve { group } => {
                if self.consumer_group(&group).is_some() {
                    self.consumer(ctx, &group).resume_resolving();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
