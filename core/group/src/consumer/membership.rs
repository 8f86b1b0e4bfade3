//! Updates the members of a group together with the derived indexes: partition owners, subscribed topics and static members.

use std::sync::Arc;

use trialog_wire::Str;

use super::ConsumerGroup;
use super::expressions::Resolved;
use super::member::{CurrentAssignment, Subscription};

impl ConsumerGroup {
    /// The group's existing copy of the member id, or a new copy that keeps no frame or batch in memory.
    pub(super) fn interned_id(&self, member: &Str) -> Str {
        let known = self.members.get_key_value(member);
        known.map_or_else(|| member.detached(), |(id, _)| id.clone())
    }

    /// Adds a member, or replaces its subscription.
    pub(super) fn subscribe(&mut self, member_id: &Str, mut subscription: Subscription) {
        // Most members of a group subscribe to the same topics, so they share one list.
        if let Some((list, _)) = self.lists.get_key_value(&subscription.topics) {
            subscription.topics = Arc::clone(list);
        } else {
            let names = subscription.topics.iter();
            subscription.topics = names.map(|name| self.topics.interned(name)).collect();
        }

        let id = self.interned_id(member_id);
        self.topics.add(&subscription.topics);
        if !subscription.topics.is_empty() {
            *self
                .lists
                .entry(Arc::clone(&subscription.topics))
                .or_default() += 1;
        }
        self.expressions.add_member(&subscription.regex);
        if let Some(instance) = &subscription.instance {
            self.static_members.insert(instance.clone(), id.clone());
        }
        let member = self.members.entry(id).or_default();
        let instance = subscription.instance.clone();
        let before = std::mem::replace(&mut member.subscription, subscription);
        self.release_list(&before.topics);
        self.expressions.remove_member(&before.regex);
        if let Some(before) = before
            .instance
            .filter(|before| Some(before) != instance.as_ref())
            // A load during a compaction may already have replayed the instance id's next holder.
            && self.static_members.get(&before) == Some(member_id)
        {
            self.static_members.remove(&before);
        }
    }

    fn release_list(&mut self, list: &[Str]) {
        self.topics.remove(list);
        match self.lists.get_mut(list) {
            Some(1) => _ = self.lists.remove(list),
            Some(members) => *members -= 1,
            None => {}
        }
    }

    /// Sets or clears the resolved topics of a regular expression.
    pub(super) fn resolve(&mut self, expression: &Str, resolved: Option<Resolved>) {
        if let Some(resolved) = &resolved {
            self.topics.add(&resolved.topics);
        }
        let before = self.expressions.set(expression, resolved);
        self.topics.remove(&before);
    }

    /// Replaces a member's current assignment, and updates `owners`.
    pub(super) fn set_current_assignment(&mut self, member: &Str, current: CurrentAssignment) {
        let id = self.interned_id(member);
        let member = self.members.entry(id.clone()).or_default();
        for partition in member.current.owned() {
            if self.owners.get(partition) == Some(&id) {
                self.owners.remove(partition);
            }
        }
        for partition in current.owned() {
            self.owners.insert(*partition, id.clone());
        }
        member.current = current;
    }

    /// Removes a member and its index entries.
    pub(super) fn remove_member(&mut self, id: &Str) {
        let Some(member) = self.members.remove(id) else {
            return;
        };
        for partition in member.current.owned() {
            if self.owners.get(partition) == Some(id) {
                self.owners.remove(partition);
            }
        }
        self.release_list(&member.subscription.topics);
        self.expressions.remove_member(&member.subscription.regex);
        if let Some(instance) = &member.subscription.instance
            && self.static_members.get(instance) == Some(id)
        {
            self.static_members.remove(instance);
        }
    }
}
