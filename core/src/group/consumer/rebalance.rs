//! What every change of a group goes through: the member's subscription, the group's epoch, and the member's next step.

use super::member::{Member, MemberState, Position, Subscription};
use super::reconciliation::{self, Goal};
use super::timers::Awaited;
use super::{Target, TopicPartition};
use crate::event::{Event, GroupEvent, RebalanceReason};
use crate::group::{Groups, Turn};
use crate::mutant::Mutant;
use crate::wire::Str;

/// What is new in a member's subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Change {
    /// The member is new.
    pub(super) joined: bool,
    pub(super) names: bool,
    pub(super) expression: bool,
    /// The replaced expression matched topics. Their partitions must move even if the new one turns out to match none.
    pub(super) lost_matches: bool,
    /// By its vote the group has another assignor.
    pub(super) assignor: bool,
}

impl Groups {
    /// A static member has come back under a new id: it gets what it had.
    pub(super) fn replace_member(&mut self, turn: &mut Turn, group: &Str, old: &Str, new: &Str) {
        let Some(state) = self.consumer_group(group) else {
            return;
        };
        let Some(Member {
            subscription,
            position,
        }) = state.members.get(old).cloned()
        else {
            return;
        };
        let target = state.targets.get(old).cloned().unwrap_or_default();
        let position = Position {
            epoch: 0,
            previous_epoch: 0,
            ..position
        };
        self.delete_member(turn, group, old);
        self.stop_awaiting_all(group, old);
        self.put_subscription(turn, group, new, &subscription);
        self.put_target(turn, group, new, &target);
        self.put_position(turn, group, new, &position);
    }

    /// Writes what a member tells of itself, if that is news.
    pub(super) fn update_subscription(
        &mut self,
        turn: &mut Turn,
        group: &Str,
        member: &Str,
        tell: impl FnOnce(Subscription) -> Subscription,
    ) -> Change {
        let state = self.consumer_group(group);
        let known = state.and_then(|state| state.members.get(member));
        let before = known.map(|member| member.subscription.clone());
        let before = before.unwrap_or_default();
        let after = tell(before.clone());
        let votes_otherwise = after.assignor != before.assignor;
        let assignor = votes_otherwise.then(|| self.assignor_of(turn, group));
        let joined = known.is_none();
        if joined || after != before {
            self.put_subscription(turn, group, member, &after);
        }
        let assignor = assignor.is_some_and(|before| before != self.assignor_of(turn, group));
        let expression = after.regex != before.regex;
        let state = self.consumer_group(group);
        let lost_matches = expression
            && state.is_some_and(|state| !state.expressions.topics(&before.regex).is_empty());
        if expression {
            self.forget_abandoned_expressions(turn, group);
        }
        Change {
            joined,
            names: after.topics != before.topics,
            expression,
            lost_matches,
            assignor,
        }
    }

    /// Of expressions that no member has any more nobody needs the topics.
    pub(super) fn forget_abandoned_expressions(&mut self, turn: &mut Turn, name: &Str) {
        let group = self.consumer_group(name);
        let abandoned = group.map(|group| group.expressions.abandoned());
        for expression in abandoned.into_iter().flatten() {
            self.put_expression(turn, name, &expression, None);
        }
    }

    /// A regular expression that nobody has looked up yet asks for an assignment when its topics are known, not before.
    fn asks_for_assignment(&self, group: &Str, member: &Str, change: Change) -> bool {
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

    /// Other subscriptions, or other topics than the last assignment was made for, ask for a new one.
    pub(super) fn bump_epoch_if_due(
        &mut self,
        turn: &mut Turn,
        asked: &super::Asked,
        name: &Str,
        member: &Str,
        change: Change,
    ) {
        // Clients that subscribe by name and by expression wait for the topics that they name, as Apache Kafka assigns them first.
        let group = self.consumer_group(name);
        let subscriber = group.and_then(|group| group.members.get(member));
        let names_topics = subscriber.is_some_and(|own| !own.subscription.topics.is_empty());
        let resolved = self.resolve_if_due(turn, asked, name, !(change.names && names_topics));
        if resolved || self.asks_for_assignment(name, member, change) {
            let (reason, member) = match change {
                Change { joined: true, .. } => (RebalanceReason::MemberJoined, Some(member)),
                _ if change == Change::default() => (RebalanceReason::TopicsChanged, None),
                _ => (RebalanceReason::SubscriptionChanged, Some(member)),
            };
            return self.bump_epoch(turn, name, reason, member);
        }
        let Some(group) = self.consumer_group_mut(name) else {
            return;
        };
        if group.is_metadata_current {
            return;
        }
        group.is_metadata_current = true;
        if group.topics.hash(turn.image) != group.metadata_hash {
            self.bump_epoch(turn, name, RebalanceReason::TopicsChanged, None);
        }
    }

    /// The group needs another assignment.
    pub(super) fn bump_epoch(
        &mut self,
        turn: &mut Turn,
        name: &Str,
        reason: RebalanceReason,
        member: Option<&Str>,
    ) {
        let Some(group) = self.consumer_group_mut(name) else {
            return;
        };
        group.is_metadata_current = true;
        let hash = group.topics.hash(turn.image);
        let started = GroupEvent::RebalanceStarted {
            generation: group.epoch,
            reason,
            member: member.cloned(),
        };
        turn.out.event(Event::Group(name.clone(), started));
        let epoch = group.epoch + 1;
        let has_partition_metadata = group.has_partition_metadata;
        self.put_epoch(turn, name, epoch, hash);
        if has_partition_metadata {
            self.delete_partition_metadata(turn, name);
        }
    }

    /// Moves a member towards its target. True if it is assigned other partitions than before.
    pub(super) fn reconcile(
        &mut self,
        turn: &mut Turn,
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
        let before = &member.position;
        let subscription_changed = change.names || change.expression;
        if !subscription_changed && before.is_reconciled_to(group.assignment_epoch) {
            return false;
        }
        let none = Target::new();
        let image = turn.image;
        let next = |is_taken: &dyn Fn(&TopicPartition) -> bool| {
            let goal = Goal {
                epoch: group.assignment_epoch,
                target: group.targets.get(id).unwrap_or(&none),
                is_subscribed: &|topic| {
                    let topic = image.topics.by_id(topic);
                    topic.is_some_and(|topic| group.is_subscribed(member, &topic.name))
                },
                is_taken,
                subscription_changed,
                owned,
            };
            reconciliation::next(before, &goal)
        };
        let owner = |partition: &_| group.owners.get(partition).filter(|owner| *owner != id);
        let right = next(&|partition| owner(partition).is_some());
        let next = turn.mutants.instead(Mutant::GiveBeforeRevoked, right, || {
            next(&|partition| {
                let owner = owner(partition).and_then(|owner| group.members.get(owner));
                owner.is_some_and(|owner| !owner.position.revoking.contains_key(partition))
            })
        });
        if next == *before {
            return false;
        }
        let reassigned = next.assigned != before.assigned;
        let is_classic = member.is_classic();
        self.put_position(turn, name, id, &next);
        // A member of the classic protocol gives up partitions by joining anew, and has its time for that.
        if next.state == MemberState::UnrevokedPartitions && !is_classic {
            self.await_revocation(turn, name, id);
        } else {
            self.stop_awaiting(name, id, Awaited::Revocation);
        }
        reassigned
    }
}
