//! The target assignment: when it is computed, with which assignor, and what changes by it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::assignors::{Assignor, Group, Subscriber};
use super::expressions::Expressions;
use super::member::Subscription;
use super::{ConsumerGroup, Target, settings};
use crate::config::Config;
use crate::event::{Event, GroupEvent};
use crate::group::{Groups, Turn};
use crate::ids::Uuid;
use crate::metadata::Image;
use crate::mutant::Mutant;
use crate::wire::Str;

impl Groups {
    /// The assignor of a group, also of one that is yet to be made.
    pub(super) fn assignor_of(&self, turn: &Turn, group: &Str) -> Assignor {
        let group = self.consumer_group(group);
        group.map_or_else(
            || ConsumerGroup::default().assignor(turn.config),
            |group| group.assignor(turn.config),
        )
    }

    /// Computes a new target assignment if the group's epoch asks for one. Many members that join at once are assigned together: the last
    /// target assignment stands for `consumer.assignment.interval.ms` at least.
    pub(super) fn assign_if_due(&mut self, turn: &mut Turn, name: &Str) {
        let Some(group) = self.consumer_group(name) else {
            return;
        };
        let now = turn.now.wall.0;
        let interval = settings::ASSIGNMENT_INTERVAL.ms(turn, name);
        let age = now - group.assigned_at;
        // A clock that was set back must not keep the group from an assignment.
        let is_recent = group.assigned_at != 0 && 0 <= age && age < interval;
        if group.assignment_epoch >= group.epoch || is_recent {
            return;
        }
        let epoch = group.epoch;
        let completed = GroupEvent::RebalanceCompleted {
            generation: epoch,
            members: group.members.len(),
        };
        turn.out.event(Event::Group(name.clone(), completed));
        let assignor = group.assignor(turn.config);
        let is_sticky = assignor == Assignor::Range || !turn.mutants.has(Mutant::AssignFromScratch);
        for (member, target) in group.changed_targets(assignor, is_sticky, turn.image) {
            self.put_target(turn, name, &member, &target);
        }
        self.put_assignment(turn, name, epoch, now);
    }
}

impl ConsumerGroup {
    /// The one that most members vote for, else the first of `group.consumer.assignors`.
    pub(super) fn assignor(&self, config: &Config) -> Assignor {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            if let Some(name) = &member.subscription.assignor {
                *votes.entry(name.as_str()).or_default() += 1;
            }
        }
        let votes = |assignor: &Assignor| votes.get(assignor.name()).copied().unwrap_or(0);
        // Of those with as many votes the last one is taken: the first of the list, then.
        let offered = offered(config).collect::<Vec<_>>().into_iter().rev();
        offered.max_by_key(votes).unwrap_or(Assignor::Uniform)
    }

    /// The members whose target is another one than before.
    fn changed_targets(
        &self,
        assignor: Assignor,
        is_sticky: bool,
        image: &Image,
    ) -> Vec<(Str, Target)> {
        let mut subscriptions = Subscriptions::default();
        let subscribers = self.members.iter().map(|(id, member)| Subscriber {
            id,
            instance: member.subscription.instance.as_ref(),
            topics: subscriptions.topics(&member.subscription, &self.expressions, image),
            before: self.targets.get(id).filter(|_| is_sticky),
        });
        let group = Group {
            subscribers: subscribers.collect(),
            partitions: subscriptions.partitions,
        };
        let targets = assignor.assign(&group).into_iter();
        let members = group.subscribers.iter().zip(targets);
        members
            .filter(|(subscriber, target)| subscriber.before != Some(target))
            .map(|(subscriber, target)| (subscriber.id.clone(), target))
            .collect()
    }
}

/// `group.consumer.assignors` as far as they are Kafka's own, by their name or class.
pub(super) fn offered(config: &Config) -> impl Iterator<Item = Assignor> {
    let names = config.list("group.consumer.assignors").iter();
    names.filter_map(|name| built_in(name))
}

/// The entries of `group.consumer.assignors` that name a custom Java class.
pub fn unknown_assignors(config: &Config) -> impl Iterator<Item = &String> {
    let names = config.list("group.consumer.assignors").iter();
    names.filter(|name| built_in(name).is_none())
}

fn built_in(name: &str) -> Option<Assignor> {
    match name {
        "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => Some(Assignor::Uniform),
        "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => Some(Assignor::Range),
        name => Assignor::named(name),
    }
}

/// The ids of the topics of each different subscription: members with the same share them.
#[derive(Default)]
struct Subscriptions {
    known: BTreeMap<(Arc<[Str]>, Str), Arc<[Uuid]>>,
    partitions: BTreeMap<Uuid, i32>,
}

impl Subscriptions {
    fn topics(
        &mut self,
        subscription: &Subscription,
        expressions: &Expressions,
        image: &Image,
    ) -> Arc<[Uuid]> {
        let key = (Arc::clone(&subscription.topics), subscription.regex.clone());
        if let Some(known) = self.known.get(&key) {
            return Arc::clone(known);
        }
        let matched = expressions.topics(&subscription.regex).iter();
        let names = subscription.topics.iter().chain(matched);
        let mut ids = Vec::new();
        for topic in names.filter_map(|name| image.topics.by_name(name)) {
            let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
            self.partitions.insert(topic.id, partitions);
            ids.push(topic.id);
        }
        ids.sort_unstable();
        ids.dedup();
        let ids: Arc<[Uuid]> = ids.into();
        self.known.insert(key, Arc::clone(&ids));
        ids
    }
}
