//! Decides where the replicas and the preferred leader of each partition belong. Pure: it sends no request.
//!
//! It states what a rebalance or a drain may change, and `balance` finds the optimum: first for the replicas, then for the leaders among them.

use std::collections::{BTreeMap, BTreeSet};

use super::TopicPartition;
use super::balance::{self, Item};

/// Only an active broker gets new replicas or leaders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// It runs, and has an open log directory.
    Active,
    /// All its log directories are cordoned or offline.
    Cordoned,
    /// It is registered, but down.
    Fenced,
    /// A replica names it, but the cluster does not know it.
    Unregistered,
}

/// A broker that is registered or has replicas.
#[derive(Debug)]
pub struct Broker {
    /// Brokers without a rack share one, as in the controller's own placement.
    pub rack: Option<String>,
    /// Whether it can take replicas.
    pub state: State,
    /// The usable space of its log directories, if it is known.
    pub free_bytes: Option<u64>,
}

/// A partition as it is, or as it will be after its reassignment in progress.
#[derive(Debug)]
pub struct Partition {
    /// Its name.
    pub name: TopicPartition,
    /// Never empty. The first is the preferred leader.
    pub replicas: Vec<i32>,
    /// Without one, the partition cannot move.
    pub leader: Option<i32>,
    /// The size of its largest replica.
    pub bytes: u64,
}

/// The operator's goal.
#[derive(Debug)]
pub enum Goal {
    /// Replicas on fenced brokers stay there, unless a lower replication factor drops them.
    Rebalance {
        /// `None` keeps that of each partition.
        replication_factor: Option<usize>,
    },
    /// Only the replicas of `brokers` move.
    Drain {
        /// The brokers to empty.
        brokers: BTreeSet<i32>,
        /// Drop the replicas that no broker can take.
        may_lower: bool,
    },
    /// The operator has chosen the replicas of one partition.
    Reassign {
        /// The partition.
        partition: TopicPartition,
        /// Its new replicas.
        replicas: Vec<i32>,
    },
}

/// A partition needs more brokers than it can have.
#[derive(Debug)]
pub struct TooFewBrokers {
    /// The first such partition.
    pub partition: TopicPartition,
    /// Its replication factor.
    pub needed: usize,
    /// The brokers that can hold it.
    pub available: usize,
}

impl Goal {
    /// Whether the goal is to empty this broker.
    pub fn drains(&self, id: i32) -> bool {
        matches!(self, Goal::Drain { brokers, .. } if brokers.contains(&id))
    }

    /// Whether a partition has the requested replication factor, and no replica on a drained broker.
    pub fn is_met_by(&self, replicas: &[i32]) -> bool {
        match self {
            Goal::Rebalance { replication_factor } => {
                replication_factor.is_none_or(|count| count == replicas.len())
            }
            Goal::Drain { .. } => !replicas.iter().any(|id| self.drains(*id)),
            Goal::Reassign {
                replicas: target, ..
            } => replicas == target,
        }
    }
}

impl Partition {
    /// New replicas need a leader to fetch from. The controller rejects a target that names a cordoned or unregistered broker, even if
    /// that broker already has the replica.
    pub fn can_move(&self, brokers: &BTreeMap<i32, Broker>, goal: &Goal) -> bool {
        let is_rejected =
            |id: &i32| matches!(brokers[id].state, State::Cordoned | State::Unregistered);
        let blocks = |id: &i32| is_rejected(id) && !goal.drains(*id);
        self.leader.is_some() && !self.replicas.iter().any(blocks)
    }
}

/// Returns the new replicas of each partition. `brokers` must include all that have replicas, and the partitions of a topic must be adjacent.
pub fn assign(
    brokers: &BTreeMap<i32, Broker>,
    partitions: &[Partition],
    goal: &Goal,
) -> Result<Vec<Vec<i32>>, TooFewBrokers> {
    if let Goal::Reassign {
        partition,
        replicas,
    } = goal
    {
        let target = |each: &Partition| match each.name == *partition {
            true => replicas.clone(),
            false => each.replicas.clone(),
        };
        return Ok(partitions.iter().map(target).collect());
    }
    let planner = Planner::new(brokers, partitions, goal);
    let items = (0..partitions.len()).map(|index| planner.replica_item(index));
    let replicas = balance::assign(&planner.racks, &items.collect::<Result<Vec<_>, _>>()?);

    let eligible = Vec::from_iter(replicas.iter().map(|replicas| {
        let targets = planner.targets.iter().copied();
        Vec::from_iter(targets.filter(|target| replicas.contains(target)))
    }));
    let items = (0..partitions.len())
        .map(|index| planner.leader_item(index, &replicas[index], &eligible[index]));
    let leaders = balance::assign(&planner.racks, &Vec::from_iter(items));

    let placed = replicas.into_iter().zip(leaders).zip(&planner.current);
    let ordered = placed.map(|((mut replicas, leader), current)| {
        replicas.sort_by_key(|broker| {
            let position = current.iter().position(|old| old == broker);
            (!leader.contains(broker), position.unwrap_or(usize::MAX))
        });
        replicas.iter().map(|index| planner.ids[*index]).collect()
    });
    Ok(ordered.collect())
}

/// The cluster in the terms of `balance`, where a broker is an index into `ids`.
struct Planner<'a> {
    brokers: &'a BTreeMap<i32, Broker>,
    partitions: &'a [Partition],
    goal: &'a Goal,
    ids: Vec<i32>,
    racks: Vec<usize>,
    /// The brokers that may get replicas and leaders.
    targets: Vec<usize>,
    /// By partition: its replicas, and the index of its topic.
    current: Vec<Vec<usize>>,
    topics: Vec<usize>,
}

impl<'a> Planner<'a> {
    fn new(
        brokers: &'a BTreeMap<i32, Broker>,
        partitions: &'a [Partition],
        goal: &'a Goal,
    ) -> Planner<'a> {
        let ids = Vec::from_iter(brokers.keys().copied());
        let index_of = |id: &i32| ids.partition_point(|other| other < id);
        let racks = brokers.values().map(|broker| {
            let before = brokers
                .values()
                .take_while(|other| other.rack != broker.rack);
            before.count()
        });
        let is_target = |id: &&i32| brokers[*id].state == State::Active && !goal.drains(**id);
        let current = partitions
            .iter()
            .map(|partition| partition.replicas.iter().map(index_of).collect());
        let topics = partitions.chunk_by(|a, b| a.name.topic == b.name.topic);
        let topics = topics
            .enumerate()
            .flat_map(|(topic, partitions)| std::iter::repeat_n(topic, partitions.len()));
        Planner {
            brokers,
            partitions,
            goal,
            racks: racks.collect(),
            targets: ids.iter().filter(is_target).map(index_of).collect(),
            current: current.collect(),
            topics: topics.collect(),
            ids,
        }
    }

    fn replica_item(&self, index: usize) -> Result<Item<'_>, TooFewBrokers> {
        let (partition, current) = (&self.partitions[index], &self.current[index]);
        let mut item = Item {
            topic: self.topics[index],
            count: current.len(),
            current,
            fixed: current.clone(),
            candidates: &self.targets,
        };
        if !partition.can_move(self.brokers, self.goal) {
            return Ok(item);
        }
        let is_outside = |broker: &usize| !self.targets.contains(broker);
        match self.goal {
            Goal::Rebalance { replication_factor } => {
                item.count = replication_factor.unwrap_or(item.count);
                item.fixed.retain(is_outside);
                // A lower replication factor drops the replicas on fenced brokers first.
                let on_targets = current.len() - item.fixed.len();
                item.fixed.truncate(item.count.saturating_sub(on_targets));
            }
            Goal::Reassign { .. } => unreachable!("`assign` returns the given replicas"),
            Goal::Drain { brokers, .. } => {
                item.fixed.retain(|old| !brokers.contains(&self.ids[*old]));
            }
        }
        let outside = item.fixed.iter().copied().filter(is_outside);
        let available = self.targets.len() + outside.count();
        let may_lower = matches!(self.goal, Goal::Drain { may_lower, .. } if *may_lower);
        if item.count > available && !(may_lower && available > 0) {
            return Err(TooFewBrokers {
                partition: partition.name.clone(),
                needed: item.count,
                available,
            });
        }
        item.count = item.count.min(available);
        // A reassignment to fewer replicas ends only when all of them are in sync.
        let is_fenced = |broker: &usize| self.brokers[&self.ids[*broker]].state == State::Fenced;
        if item.count < current.len() && item.fixed.iter().any(is_fenced) {
            (item.count, item.fixed) = (current.len(), current.clone());
        }
        Ok(item)
    }

    /// `eligible` holds the targets among the partition's new `replicas`.
    fn leader_item<'b>(
        &'b self,
        index: usize,
        replicas: &[usize],
        eligible: &'b [usize],
    ) -> Item<'b> {
        let current = &self.current[index][..1];
        let may_change = matches!(self.goal, Goal::Rebalance { .. })
            && self.targets.contains(&current[0])
            && self.partitions[index].can_move(self.brokers, self.goal);
        let fixed = match (replicas.contains(&current[0]) && !may_change, eligible) {
            (true, _) => current.to_vec(),
            (false, []) => replicas[..1].to_vec(),
            (false, _) => Vec::new(),
        };
        Item {
            topic: self.topics[index],
            count: 1,
            current,
            fixed,
            candidates: eligible,
        }
    }
}

#[cfg(test)]
mod tests;
