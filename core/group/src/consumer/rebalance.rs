//! The steps that both protocols share: update the member's subscription, bump the group epoch, and reconcile the member.

use std::collections::BTreeSet;

use trialog_base::event::{Event, GroupEvent, RebalanceReason};
use trialog_wire::Str;

use super::member::{Member, Subscription};
use super::timers::Awaited;
use super::{Target, TopicPartition};
use crate::epochs::{EpochMember, Goal, MemberState};
use crate::instrumentation::Mutant;
use crate::{CoordinatorContext, Groups};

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

impl Groups {
    /// Moves a static member's subscription and assignments to its new member id.
    pub(super) fn replace_member(
        &mut self,
        ctx: &mut CoordinatorContext,
        group: &Str,
        old: &Str,
        new: &Str,
    ) {
        let Some(state) = self.consumer_group(group) else {
            return;
        };
        let Some(Member {
            subscription,
            current,
        }) = state.members.get(old).cloned()
        else {
            return;
        };
        let target = state.targets.get(old).cloned().unwrap_or_default();
        // The new id may be that of another member, whose subscription then ends.
        if old != new
            && state.members.contains_key(new)
            && let Some(state) = self.consumer_group_mut(group)
        {
            state.is_metadata_current = false;
        }
        self.delete_member(ctx, group, old);
        self.stop_awaiting_all(group, old);
        self.put_subscription(ctx, group, new, &subscription);
        self.put_target(ctx, group, new, &target);
        self.put_current_assignment(ctx, group, new, &current.inherited());
    }

    /// Applies `update` to a member's subscription, and writes the result if it changed or the member is new.
    pub(super) fn update_subscription(
        &mut self,
        ctx: &mut CoordinatorContext,
        group: &Str,
        member: &Str,
        update: impl FnOnce(Subscription) -> Subscription,
    ) -> Change {
        let state = self.consumer_group(group);
        let known = state.and_then(|state| state.members.get(member));
        let before = known.map(|member| member.subscription.clone());
        let before = before.unwrap_or_default();
        let after = update(before.clone());
        let vote_changed = after.assignor != before.assignor;
        let assignor = vote_changed.then(|| self.assignor_of(ctx, group));
        let joined = known.is_none();
        if joined || after != before {
            self.put_subscription(ctx, group, member, &after);
        }
        let assignor = assignor.is_some_and(|before| before != self.assignor_of(ctx, group));
        let expression = after.regex != before.regex;
        let state = self.consumer_group(group);
        let lost_matches = expression
            && state.is_some_and(|state| !state.expressions.topics(&before.regex).is_empty());
        if expression {
            self.forget_abandoned_expressions(ctx, group);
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
    pub(super) fn forget_abandoned_expressions(
        &mut self,
        ctx: &mut CoordinatorContext,
        name: &Str,
    ) {
        let group = self.consumer_group(name);
        let abandoned = group.map(|group| group.expressions.abandoned());
        for expression in abandoned.into_iter().flatten() {
            self.put_expression(ctx, name, &expression, None);
        }
    }

    /// Whether `change` needs a new assignment. A new regular expression needs one only once it is resolved.
    fn needs_assignment(&self, group: &Str, member: &Str, change: Change) -> bool {
        let is_known = || {
            let group = self.consumer_group(group)?;
            let expression = &group.members.get(member)?.subscription.regex;
            Some(expression.is_empty() || group.expressions.is_resolved(expression))
        };
        change.names
            || change.assignor
            || change.lost_matches
            || (change.expression && is_known() == Some(true))
    }

    /// Bumps the group epoch if the subscriptions, or the metadata of the subscribed topics, have changed.
    pub(super) fn bump_epoch_if_due(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: &super::RequestContext,
        name: &Str,
        member: &Str,
        change: Change,
    ) {
        // Apache Kafka assigns the topics subscribed by name before those of a regular expression, and clients that use both wait for that
        // assignment.
        let group = self.consumer_group(name);
        let subscriber = group.and_then(|group| group.members.get(member));
        let names_topics =
            subscriber.is_some_and(|subscriber| !subscriber.subscription.topics.is_empty());
        let resolved = self.resolve_if_due(ctx, request_ctx, name, !(change.names && names_topics));
        if resolved || self.needs_assignment(name, member, change) {
            let (reason, member) = match change {
                Change { joined: true, .. } => (RebalanceReason::MemberJoined, Some(member)),
                _ if change == Change::default() => (RebalanceReason::TopicsChanged, None),
                _ => (RebalanceReason::SubscriptionChanged, Some(member)),
            };
            return self.bump_epoch(ctx, name, reason, member);
        }
        let Some(group) = self.consumer_group_mut(name) else {
            return;
        };
        if group.is_metadata_current {
            return;
        }
        group.is_metadata_current = true;
        if group.topics.hash(ctx.image) != group.metadata_hash {
            self.bump_epoch(ctx, name, RebalanceReason::TopicsChanged, None);
        }
    }

    /// Increments the group epoch, which makes a new target assignment due.
    pub(super) fn bump_epoch(
        &mut self,
        ctx: &mut CoordinatorContext,
        name: &Str,
        reason: RebalanceReason,
        member: Option<&Str>,
    ) {
        let Some(group) = self.consumer_group_mut(name) else {
            return;
        };
        group.is_metadata_current = true;
        let hash = group.topics.hash(ctx.image);
        let started = GroupEvent::RebalanceStarted {
            generation: group.epoch,
            reason,
            member: member.cloned(),
        };
        ctx.out.event(Event::Group(name.clone(), started));
        let epoch = group.epoch + 1;
        let has_partition_metadata = group.has_partition_metadata;
        self.put_epoch(ctx, name, epoch, hash);
        if has_partition_metadata {
            self.delete_partition_metadata(ctx, name);
        }
    }

    /// Moves a member towards its target assignment. Returns true if its assigned partitions changed.
    pub(super) fn reconcile(
        &mut self,
        ctx: &mut CoordinatorContext,
        name: &Str,
        id: &Str,
        change: Change,
        owned: Option<&[TopicPartition]>,
    ) -> bool {
        let Some(group) = self.consumer_group(name) else {
            return false;
        };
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
        let mut subscribed = BTreeSet::from_iter(partitions.map(|(topic, _)| *topic));
        subscribed.retain(|topic| {
            let topic = ctx.image.topics.by_id(*topic);
            topic.is_some_and(|topic| group.is_member_subscribed(member, &topic.name))
        });
        let next = |is_taken: &dyn Fn(&TopicPartition) -> bool| {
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
        let correct = next(&|partition| owner(partition).is_some());
        let next = ctx.mutants.instead(Mutant::GiveBeforeRevoked, correct, || {
            next(&|partition| {
                let owner = owner(partition).and_then(|owner| group.members.get(owner));
                owner.is_some_and(|owner| !owner.current.revoking.contains_key(partition))
            })
        });
        if next == *before {
            return false;
        }
        let reassigned = next.assigned != before.assigned;
        let is_classic = member.is_classic();
        self.put_current_assignment(ctx, name, id, &next);
        // A classic member revokes partitions by rejoining, which has a timer of its own.
        if next.state == MemberState::Unrevoked && !is_classic {
            self.await_revocation(ctx, name, id);
        } else {
            self.stop_awaiting(name, id, Awaited::Revocation);
        }
        reassigned
    }
}
