//! The target assignment: when it is computed, with which assignor, and which records that writes.

use std::collections::BTreeMap;
use std::sync::Arc;

use trialog_base::config::Config;
use trialog_base::event::{Event, GroupEvent};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_metadata::Image;
use trialog_wire::Str;
use trialog_wire::ids::Uuid;

use super::assignors::{Assignor, Group, Subscriber};
use super::expressions::Expressions;
use super::member::Subscription;
use super::{ConsumerContext, ConsumerGroup, Target, settings};
use crate::epochs::is_recent;
use crate::instrumentation::Mutant;

impl ConsumerContext<'_, '_> {
    /// Computes a new target assignment if the group epoch is ahead of it, but at most once per `consumer.assignment.interval.ms`. Members that
    /// join in a burst are thus assigned together.
    pub(super) fn assign_if_due(&mut self) {
        let group = &*self.group;
        let now = self.ctx.now.wall.0;
        if !self.is_assignment_due() {
            return;
        }
        let epoch = group.epoch;
        let completed = GroupEvent::RebalanceCompleted {
            generation: epoch,
            members: group.members.len(),
        };
        self.ctx
            .out
            .event(Event::Group(self.name.clone(), completed));
        let assignor = group.assignor(self.ctx.config);
        for (member, target) in group.changed_targets(assignor, self.ctx.image, self.ctx.mutants) {
            self.put_target(&member, &target);
        }
        self.put_target_metadata(epoch, now);
    }

    /// Whether the target assignment is outdated, and its interval has passed.
    pub(super) fn is_assignment_due(&self) -> bool {
        let interval = || settings::ASSIGNMENT_INTERVAL.of(self.ctx, self.name);
        self.group.assignment_epoch < self.group.epoch
            && !is_recent(self.ctx, self.group.assigned_at, interval())
    }
}

impl ConsumerGroup {
    /// The assignor that most members prefer, or else the first of `group.consumer.assignors`.
    pub(super) fn assignor(&self, config: &Config) -> Assignor {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            if let Some(name) = &member.subscription.assignor {
                *votes.entry(name.as_str()).or_default() += 1;
            }
        }
        let votes = |assignor: &Assignor| votes.get(assignor.name()).copied().unwrap_or(0);
        // `max_by_key` returns the last maximum, which in reverse order is the first configured.
        let offered = configured_assignors(config)
            .collect::<Vec<_>>()
            .into_iter()
            .rev();
        offered.max_by_key(votes).unwrap_or(Assignor::Uniform)
    }

    /// Runs the assignor, and returns the members whose target assignment changed.
    fn changed_targets(
        &self,
        assignor: Assignor,
        image: &Image,
        mutants: &mut Mutants,
    ) -> Vec<(Str, Target)> {
        let mut subscriptions = Subscriptions::default();
        let subscribers = self.members.iter().map(|(id, member)| {
            let previous = self.targets.get(id);
            mutate!(mutants, Mutant::AssignFromScratch if assignor != Assignor::Range
                => let previous = None);
            Subscriber {
                id,
                instance: member.subscription.instance.as_ref(),
                topics: subscriptions.topics(&member.subscription, &self.expressions, image),
                previous,
            }
        });
        let group = Group {
            subscribers: subscribers.collect(),
            partitions: subscriptions.partitions,
        };
        let targets = assignor.assign(&group).into_iter();
        let members = group.subscribers.iter().zip(targets);
        members
            .filter(|(subscriber, target)| subscriber.previous != Some(target))
            .map(|(subscriber, target)| (subscriber.id.clone(), target))
            .collect()
    }
}

/// The built-in assignors that `group.consumer.assignors` lists, by name or by class.
pub(super) fn configured_assignors(config: &Config) -> impl Iterator<Item = Assignor> {
    let names = config.group_consumer_assignors().iter();
    names.filter_map(|name| built_in(name))
}

/// The entries of `group.consumer.assignors` that name a custom Java class.
pub fn unknown_assignors(config: &Config) -> impl Iterator<Item = &String> {
    let names = config.group_consumer_assignors().iter();
    names.filter(|name| built_in(name).is_none())
}

fn built_in(name: &str) -> Option<Assignor> {
    match name {
        "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => Some(Assignor::Uniform),
        "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => Some(Assignor::Range),
        name => Assignor::named(name),
    }
}

/// Caches the topic ids of each distinct subscription, and collects the partition counts of those topics.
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
