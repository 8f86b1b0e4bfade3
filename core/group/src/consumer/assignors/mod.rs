//! Server-side assignors: pure functions from the subscriptions and the previous target assignment to the next one.
//!
//! As in Apache Kafka 4.3, a change of racks triggers a new assignment, but the assignors are not rack-aware.

mod range;
mod uniform;

use std::collections::BTreeMap;
use std::sync::Arc;

use trialog_wire::Str;
use trialog_wire::ids::Uuid;

use super::Target;

/// Kafka's built-in assignors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Assignor {
    /// Balances the partition counts of the members, with as few moves as possible.
    Uniform,
    /// Gives each member a contiguous range of each topic. For topics with equal partition counts, a member gets the same partition indexes.
    Range,
}

/// The input of an assignor.
pub(super) struct Group<'a> {
    pub(super) subscribers: Vec<Subscriber<'a>>,
    /// The partition count of each subscribed topic.
    pub(super) partitions: BTreeMap<Uuid, i32>,
}

/// A member as an assignor sees it.
pub(super) struct Subscriber<'a> {
    pub(super) id: &'a Str,
    /// `group.instance.id` of a static member.
    pub(super) instance: Option<&'a Str>,
    /// The subscribed topics that exist, sorted.
    pub(super) topics: Arc<[Uuid]>,
    /// The member's previous target assignment.
    pub(super) previous: Option<&'a Target>,
}

impl Assignor {
    /// Looks up an assignor by the name that members use in `ServerAssignor`.
    pub(super) fn named(name: &str) -> Option<Assignor> {
        match name {
            "uniform" => Some(Assignor::Uniform),
            "range" => Some(Assignor::Range),
            _ => None,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// The target assignment of each subscriber, in the order of `subscribers`. Every partition of a subscribed topic goes to exactly one
    /// member.
    pub(super) fn assign(self, group: &Group) -> Vec<Target> {
        match self {
            Assignor::Uniform => uniform::assign(group),
            Assignor::Range => range::assign(group),
        }
    }
}

impl Group<'_> {
    /// The subscribers of each topic, as indexes into `subscribers`.
    fn grouped(&self) -> BTreeMap<Uuid, Vec<usize>> {
        let mut topics: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
        for (index, subscriber) in self.subscribers.iter().enumerate() {
            for topic in subscriber.topics.iter() {
                topics.entry(*topic).or_default().push(index);
            }
        }
        topics
    }
}

#[cfg(test)]
mod tests;
