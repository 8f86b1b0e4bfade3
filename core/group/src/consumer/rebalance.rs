//! The steps that both protocols share: update the member's subscription, bump the group epoch, and reconcile the member.

use trialog_base::collect::set_of;
use trialog_base::event::{Event, GroupEvent, RebalanceReason};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::Str;

use super::member::{Member, Subscription};
use super::timers::{Awaited, stop_awaiting_all};
use super::{ConsumerContext, ConsumerGroup, Target, TopicPartition};
use crate::epochs::{EpochMember, Goal, MemberState};
use crate::instrumentation::Mutant;

/// The changes to a member's subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Change {
    /// The member is new.
    pub(super) joined: bool,
    pub(super) names: bool,
    pub(super) expression: bool,
    /// The replaced expression matched topics. Their partitions must move even if the new one turns out to match none.
    pub(super) lost_matches: bool,
    /// The member's vote has changed the group's assignor.
    pub(super) assignor: bool,
}

impl ConsumerContext<'_, '_> {
    /// Moves a static member's subscription and assignments to its new member id.
    pub(super) fn replace_member(&mut self, old: &Str, new: &Str) {
        let Some(Member {
            subscription,
            current,
        }) = self.group.members.get(old).cloned()
        else {
            return;
        };
        let target = self.group.targets.get(old).cloned().unwrap_or_default();
        // The new id may be that of another member, whose subscription then ends.
        if old != new && self.group.members.contains_key(new) {
            self.group.is_metadata_current = false;
        }
        self.delete_member(old);
        stop_awaiting_all(self.timers, self.name, old);
        self.put_subscription(new, &subscription);
        self.put_target(new, &target);
        self.put_current_assignment(new, &current.inherited());
    }

    /// Applies `update` to a member's subscription, and writes the result if it changed or the member is new.
    pub(super) fn update_subscription(
        &mut self,
        member: &Str,
        update: impl FnOnce(Subscription, &mut Mutants) -> Subscription,
    ) -> Change {
        let known = self.group.members.get(member);
        let before = known.map(|member| member.subscription.clone());
        let before = before.unwrap_or_default();
        let after = update(before.clone(), self.ctx.mutants);
        let vote_changed = after.assignor != before.assignor;
        let assignor = vote_changed.then(|| self.group.assignor(self.ctx.config));
        let joined = known.is_none();
        if joined || after != before {
            self.put_subscription(member, &after);
        }
        let assignor =
            assignor.is_some_and(|before| before != self.group.assignor(self.ctx.config));
        let expression = after.regex != before.regex;
        let lost_matches = expression && !self.group.expressions.topics(&before.regex).is_empty();
        if expression {
            self.forget_abandoned_expressions();
        }
        Change {
            joined,
            names: after.topics != before.topics,
            expression,
            lost_matches,
            assignor,
        }
    }

    /// Deletes the resolved topics of expressions that no member uses any more.
    pub(super) fn forget_abandoned_expressions(&mut self) {
        for expression in self.group.expressions.abandoned() {
            self.put_expression(&expression, None);
        }
    }

    /// Bumps the group epoch if the subscriptions, or the metadata of the subscribed topics, have changed.
    pub(super) fn bump_epoch_if_due(
        &mut self,
        request_ctx: &super::RequestContext,
        member: &Str,
        change: Change,
    ) {
        // Apache Kafka assigns the topics subscribed by name before those of a regular expression, and clients that use both wait for that
        // assignment.
        let subscriber = self.group.members.get(member);
        let names_topics =
            subscriber.is_some_and(|subscriber| !subscriber.subscription.topics.is_empty());
        let resolved = self.resolve_if_due(request_ctx, !(change.names && names_topics));
        if resolved || self.group.needs_assignment(member, change) {
            let (reason, member) = match change {
                Change { joined: true, .. } => (RebalanceReason::MemberJoined, Some(member)),
                _ if change == Change::default() => (RebalanceReason::TopicsChanged, None),
                _ => (RebalanceReason::SubscriptionChanged, Some(member)),
            };
            return self.bump_epoch(reason, member);
        }
        let group = &mut *self.group;
        if group.is_metadata_current {
            return;
        }
        group.is_metadata_current = true;
        if group.topics.hash(self.ctx.image) != group.metadata_hash {
            self.bump_epoch(RebalanceReason::TopicsChanged, None);
        }
    }

    /// Increments the group epoch, which makes a new target assignment due.
    pub(super) fn bump_epoch(&mut self, reason: RebalanceReason, member: Option<&Str>) {
        let group = &mut *self.group;
        group.is_metadata_current = true;
        let hash = group.topics.hash(self.ctx.image);
        let started = GroupEvent::RebalanceStarted {
            generation: group.epoch,
            reason,
            member: member.cloned(),
        };
        self.ctx.out.event(Event::Group(self.name.clone(), started));
        let epoch = group.epoch.saturating_add(1);
        mutate!(self.ctx.mutants, Mutant::TruncateGroupEpoch => let epoch = epoch.min(i16::MAX.into()));
        let has_partition_metadata = group.has_partition_metadata;
        self.put_epoch(epoch, hash);
        if has_partition_metadata {
            self.delete_partition_metadata();
        }
    }

    /// Moves a member towards its target assignment. Returns true if its assigned partitions changed.
    pub(super) fn reconcile(
        &mut self,
        id: &Str,
        change: Change,
        owned: Option<&[TopicPartition]>,
    ) -> bool {
        let group = &*self.group;
        let Some(member) = group.members.get(id) else {
            return false;
        };
        let before = &member.current;
        let subscription_changed = change.names || change.expression;
        if !subscription_changed && before.is_reconciled_to(group.assignment_epoch) {
            return false;
        }
        let none = Target::new();
        let target = group.targets.get(id).unwrap_or(&none);
        let partitions = target.iter().chain(before.assigned.keys());
        let mut subscribed = set_of(partitions.map(|(topic, _)| *topic));
        subscribed.retain(|topic| {
            let topic = self.ctx.image.topics.by_id(*topic);
            topic.is_some_and(|topic| group.is_member_subscribed(member, &topic.name))
        });
        let reconciled = |is_taken: &dyn Fn(&TopicPartition) -> bool| {
            let goal = Goal {
                epoch: group.assignment_epoch,
                target,
                is_subscribed: &|(topic, _)| subscribed.contains(topic),
                is_taken,
                subscription_changed,
                owned,
            };
            goal.next(before)
        };
        let owner = |partition: &_| group.owners.get(partition).filter(|owner| *owner != id);
        let next = reconciled(&|partition| owner(partition).is_some());
        mutate!(self.ctx.mutants, Mutant::GiveBeforeRevoked => let next = reconciled(&|partition| {
            let owner = owner(partition).and_then(|owner| group.members.get(owner));
            owner.is_some_and(|owner| !owner.current.revoking.contains_key(partition))
        }));
        if next == *before {
            return false;
        }
        let reassigned = next.assigned != before.assigned;
        let is_classic = member.is_classic();
        self.put_current_assignment(id, &next);
        // A classic member revokes partitions by rejoining, which has a timer of its own.
        if next.state == MemberState::Unrevoked && !is_classic {
            self.await_revocation(id);
        } else {
            self.stop_awaiting(id, Awaited::Revocation);
        }
        reassigned
    }
}

impl ConsumerGroup {
    /// Whether `change` needs a new assignment. A new regular expression needs one only once it is
    /// resolved.
    fn needs_assignment(&self, member: &Str, change: Change) -> bool {
        let is_known = || {
            let expression = &self.members.get(member)?.subscription.regex;
            Some(expression.is_empty() || self.expressions.is_resolved(expression))
        };
        change.names
            || change.assignor
            || change.lost_matches
            || (change.expression && is_known() == Some(true))
    }
}
