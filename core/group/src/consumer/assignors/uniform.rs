//! The uniform assignor: balance first, then as few moves as possible.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use trialog_wire::ids::Uuid;

use super::{Group, Target};

/// The maximum number of balancing rounds over all topics, for heterogeneous subscriptions. One round is enough unless subscriptions partly
/// overlap.
const ROUNDS_MAX: usize = 16;

pub(super) fn assign(group: &Group) -> Vec<Target> {
    let mut subscriptions = group
        .subscribers
        .iter()
        .map(|subscriber| &subscriber.topics);
    let Some(first) = subscriptions.next() else {
        return Vec::new();
    };
    if subscriptions.all(|topics| topics == first) {
        homogeneous(group)
    } else {
        Heterogeneous::of(group).assign()
    }
}

/// Assigns a group whose members all subscribe to the same topics. Their partition counts differ by at most one.
fn homogeneous(group: &Group) -> Vec<Target> {
    let all = group.partitions.iter();
    let mut free: Target = all
        .flat_map(|(topic, partitions)| (0..*partitions).map(|number| (*topic, number)))
        .collect();
    let members = group.subscribers.len();
    let (quota, mut extra) = (free.len() / members, free.len() % members);

    let mut targets = Vec::with_capacity(members);
    for subscriber in &group.subscribers {
        let mut target = Target::new();
        for partition in subscriber.previous.into_iter().flatten() {
            let is_below_quota = target.len() < quota || (target.len() == quota && extra > 0);
            if !is_below_quota {
                break;
            }
            if free.remove(partition) {
                target.insert(*partition);
                extra -= usize::from(target.len() > quota);
            }
        }
        targets.push(target);
    }

    let mut free = free.into_iter();
    for target in &mut targets {
        let missing = quota.saturating_sub(target.len());
        target.extend(free.by_ref().take(missing));
    }
    for target in targets.iter_mut().filter(|target| target.len() == quota) {
        target.extend(free.next());
    }
    targets
}

/// Assigns a group whose members subscribe to different topics. For each topic, the least loaded subscribers get the unassigned partitions, and
/// then take partitions from the most loaded.
struct Heterogeneous<'a> {
    group: &'a Group<'a>,
    /// The subscribers of each topic, and the owner of each of its partitions.
    topics: Vec<Topic>,
    /// How many partitions each subscriber gets.
    loads: Vec<usize>,
}

struct Topic {
    id: Uuid,
    subscribers: Vec<usize>,
    owners: Vec<Option<usize>>,
}

impl<'a> Heterogeneous<'a> {
    /// Starts from the previous assignment: each member keeps the partitions of the topics that it still subscribes to.
    fn of(group: &'a Group<'a>) -> Heterogeneous<'a> {
        let mut loads = vec![0; group.subscribers.len()];
        let mut owners: BTreeMap<Uuid, Vec<Option<usize>>> = BTreeMap::new();
        for (topic, partitions) in &group.partitions {
            let partitions = usize::try_from(*partitions).unwrap_or(0);
            owners.insert(*topic, vec![None; partitions]);
        }
        for (index, subscriber) in group.subscribers.iter().enumerate() {
            for (topic, partition) in subscriber.previous.into_iter().flatten() {
                let number = usize::try_from(*partition).ok();
                let owner = owners
                    .get_mut(topic)
                    .zip(number)
                    .and_then(|(owners, number)| owners.get_mut(number));
                let Some(owner @ None) = owner else { continue };
                if subscriber.topics.binary_search(topic).is_ok() {
                    *owner = Some(index);
                    loads[index] += 1;
                }
            }
        }
        let topics = group.grouped().into_iter().map(|(id, subscribers)| Topic {
            id,
            subscribers,
            owners: owners.remove(&id).unwrap_or_default(),
        });
        let mut topics: Vec<Topic> = topics.collect();
        // Sort by most partitions per subscriber, then by fewest subscribers, so that the later topics can even out the load.
        topics.sort_by(|one, other| {
            let per_subscriber =
                |topic: &Topic, of: &Topic| topic.owners.len() * of.subscribers.len();
            let more = per_subscriber(other, one).cmp(&per_subscriber(one, other));
            more.then(one.subscribers.len().cmp(&other.subscribers.len()))
        });
        Heterogeneous {
            group,
            topics,
            loads,
        }
    }

    fn assign(mut self) -> Vec<Target> {
        for topic in &mut self.topics {
            assign_free(topic, &mut self.loads);
        }
        for _ in 0..ROUNDS_MAX {
            let mut moved = false;
            for topic in &mut self.topics {
                moved |= even_out(topic, &mut self.loads);
            }
            if !moved {
                break;
            }
        }
        let mut targets = vec![Target::new(); self.group.subscribers.len()];
        for topic in &self.topics {
            for (partition, owner) in (0_i32..).zip(&topic.owners) {
                if let Some(owner) = owner {
                    targets[*owner].insert((topic.id, partition));
                }
            }
        }
        targets
    }
}

/// Gives the free partitions of a topic to its least loaded subscribers.
fn assign_free(topic: &mut Topic, loads: &mut [usize]) {
    if topic.owners.iter().all(Option::is_some) {
        return;
    }
    let subscribers = topic.subscribers.iter();
    let mut by_load: BTreeSet<(usize, usize)> =
        subscribers.map(|index| (loads[*index], *index)).collect();
    for owner in topic.owners.iter_mut().filter(|owner| owner.is_none()) {
        if let Some((load, index)) = by_load.pop_first() {
            *owner = Some(index);
            loads[index] = load + 1;
            by_load.insert((load + 1, index));
        }
    }
}

/// Moves partitions of a topic from its most loaded to its least loaded subscribers while that helps. True if any moved.
fn even_out(topic: &mut Topic, loads: &mut [usize]) -> bool {
    let of = |index: &usize| loads[*index];
    let min = topic.subscribers.iter().map(of).min().unwrap_or(0);
    let max = topic.subscribers.iter().map(of).max().unwrap_or(0);
    if max - min <= 1 {
        return false;
    }
    let mut partitions: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (number, owner) in topic.owners.iter().enumerate() {
        if let Some(owner) = owner {
            partitions.entry(*owner).or_default().push(number);
        }
    }
    let subscribers = topic.subscribers.iter();
    let mut takers: BTreeSet<(usize, usize)> =
        subscribers.map(|index| (loads[*index], *index)).collect();
    // The owners of this topic's partitions, the most loaded first.
    let mut givers: BTreeSet<(Reverse<usize>, usize)> = partitions
        .keys()
        .map(|index| (Reverse(loads[*index]), *index))
        .collect();
    let mut moved = false;
    while let (Some((Reverse(max), from)), Some((min, to))) =
        (givers.first().copied(), takers.first().copied())
    {
        if max <= min + 1 {
            break;
        }
        givers.pop_first();
        takers.remove(&(max, from));
        takers.pop_first();
        let Some(number) = partitions.get_mut(&from).and_then(Vec::pop) else {
            // This member has no partition of the topic left to give. Its load is unchanged.
            takers.insert((max, from));
            takers.insert((min, to));
            continue;
        };
        givers.remove(&(Reverse(min), to));
        topic.owners[number] = Some(to);
        partitions.entry(to).or_default().push(number);
        for (index, load) in [(from, max - 1), (to, min + 1)] {
            loads[index] = load;
            takers.insert((load, index));
            givers.insert((Reverse(load), index));
        }
        moved = true;
    }
    moved
}
