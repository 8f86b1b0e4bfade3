//! Changes of the members of a group, with everything that follows from them: who owns a partition, what the group is subscribed to.

use std::sync::Arc;

use super::ConsumerGroup;
use super::expressions::Resolved;
use super::member::{Position, Subscription};
use crate::wire::Str;

impl ConsumerGroup {
    /// The member's id as the group has it already, or a copy that holds nobody's memory.
    pub(super) fn own_id(&self, member: &Str) -> Str {
        let known = self.members.get_key_value(member);
        known.map_or_else(|| member.detached(), |(id, _)| id.clone())
    }

    /// A member is new or tells something else of itself.
    pub(super) fn subscribe(&mut self, member: &Str, mut subscription: Subscription) {
        // Most members of a group have the same topics: one list serves them all.
        let first = self.members.values().next();
        if let Some(first) = first.filter(|first| first.subscription.topics == subscription.topics)
        {
            subscription.topics = Arc::clone(&first.subscription.topics);
        } else {
            let names = subscription.topics.iter();
            subscription.topics = names.map(|name| self.topics.interned(name)).collect();
        }

        let id = self.own_id(member);
        self.topics.add(&subscription.topics);
        self.expressions.add_member(&subscription.regex);
        if let Some(instance) = &subscription.instance {
            self.static_members.insert(instance.clone(), id.clone());
        }
        let member = self.members.entry(id).or_default();
        let instance = subscription.instance.clone();
        let before = std::mem::replace(&mut member.subscription, subscription);
        self.topics.remove(&before.topics);
        self.expressions.remove_member(&before.regex);
        if let Some(before) = before
            .instance
            .filter(|before| Some(before) != instance.as_ref())
        {
            self.static_members.remove(&before);
        }
    }

    /// The topics of a regular expression are known, are others, or are forgotten.
    pub(super) fn resolve(&mut self, expression: &Str, resolved: Option<Resolved>) {
        if let Some(resolved) = &resolved {
            self.topics.add(&resolved.topics);
        }
        let before = self.expressions.set(expression, resolved);
        self.topics.remove(&before);
    }

    /// A member has come further, or was taken everything from.
    pub(super) fn place(&mut self, member: &Str, position: Position) {
        let id = self.own_id(member);
        let member = self.members.entry(id.clone()).or_default();
        for partition in member.position.owned() {
            if self.owners.get(partition) == Some(&id) {
                self.owners.remove(partition);
            }
        }
        for partition in position.owned() {
            self.owners.insert(*partition, id.clone());
        }
        member.position = position;
    }

    /// A member is gone.
    pub(super) fn remove_member(&mut self, id: &Str) {
        let Some(member) = self.members.remove(id) else {
            return;
        };
        for partition in member.position.owned() {
            if self.owners.get(partition) == Some(id) {
                self.owners.remove(partition);
            }
        }
        self.topics.remove(&member.subscription.topics);
        self.expressions.remove_member(&member.subscription.regex);
        if let Some(instance) = &member.subscription.instance
            && self.static_members.get(instance) == Some(id)
        {
            self.static_members.remove(instance);
        }
    }
}
