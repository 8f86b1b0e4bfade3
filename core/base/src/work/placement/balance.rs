//! Places items on brokers optimally. An item is the replica set of a partition, or its preferred leader. Brokers are indexes here.
//!
//! The result minimizes, in this order:
//! 1. the pairs of an item's brokers that share a rack;
//! 2. the sum of the squared broker loads, so that they differ by at most one wherever the racks allow it;
//! 3. the moves: brokers that an item does not have today.
//!
//! This is a minimum-cost flow problem, solved with successive shortest paths. Each item starts at its own optimum. Each step then shifts
//! one unit of load along the cheapest chain of transfers between brokers. The graph has only the brokers as nodes, so a step does
//! not visit all items. Among equally cheap items, a heuristic picks the one that evens out its topic most.

use std::collections::BTreeMap;
use std::ops::{Add, Range};

/// How many topics a transfer compares at a time.
const SAMPLE: usize = 256;

/// Something that needs `count` different brokers.
pub struct Item<'a> {
    /// The index of its topic. Topics are numbered from 0, in the order of the items.
    pub topic: usize,
    /// At least `fixed.len()`, and at most the size of the union of `fixed` and `candidates`.
    pub count: usize,
    /// The brokers that it has today.
    pub current: &'a [usize],
    /// The brokers that it must have.
    pub fixed: Vec<usize>,
    /// The brokers that it may have, in ascending order.
    pub candidates: &'a [usize],
}

/// Returns the brokers of each item. `racks` holds the rack of each broker.
pub fn assign(racks: &[usize], items: &[Item]) -> Vec<Vec<usize>> {
    let mut placement = Placement::new(racks, items);
    while let Some(path) = placement.best_path() {
        // All items are chosen first, because the costs of the path hold for the placement before it.
        let chosen = path.iter().map(|&(from, to)| placement.choose(from, to));
        for (index, (from, to)) in Vec::from_iter(chosen).into_iter().zip(path) {
            placement.transfer(index, from, to);
        }
    }
    placement.brokers
}

/// A change of the objective. Fields are compared in their order.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    shared_racks: i64,
    imbalance: i64,
    moves: i64,
    /// Of the cheapest paths, one with the fewest transfers is exact even if it uses an item twice.
    transfers: i64,
}

impl Add for Cost {
    type Output = Cost;

    fn add(self, other: Cost) -> Cost {
        Cost {
            shared_racks: self.shared_racks + other.shared_racks,
            imbalance: self.imbalance + other.imbalance,
            moves: self.moves + other.moves,
            transfers: self.transfers + other.transfers,
        }
    }
}

/// Invariant: no other placement with the same loads is cheaper, so the transfers form no cycle of negative cost.
struct Placement<'a> {
    racks: &'a [usize],
    items: &'a [Item<'a>],
    /// By item.
    brokers: Vec<Vec<usize>>,
    /// By broker.
    loads: Vec<i64>,
    topics: Vec<Topic>,
    /// By source and destination: how many items can make that transfer at each cost.
    transfers: Vec<Vec<BTreeMap<Cost, i64>>>,
    /// The topic at which the next sample starts.
    cursor: usize,
}

struct Topic {
    items: Range<usize>,
    /// By broker.
    loads: Vec<i64>,
    /// The item at which the next search starts.
    cursor: usize,
}

impl<'a> Placement<'a> {
    fn new(racks: &'a [usize], items: &'a [Item<'a>]) -> Placement<'a> {
        let mut end = 0;
        let topics = items.chunk_by(|a, b| a.topic == b.topic).map(|same| {
            let start = end;
            end += same.len();
            Topic {
                items: start..end,
                loads: vec![0; racks.len()],
                cursor: start,
            }
        });
        let mut placement = Placement {
            racks,
            items,
            brokers: items.iter().map(|item| item.current.to_vec()).collect(),
            loads: vec![0; racks.len()],
            topics: topics.collect(),
            transfers: vec![vec![BTreeMap::new(); racks.len()]; racks.len()],
            cursor: 0,
        };
        (0..items.len()).for_each(|index| placement.count_loads(index, 1));
        for (index, item) in items.iter().enumerate() {
            placement.count_loads(index, -1);
            placement.brokers[index] = placement.best_alone(item);
            placement.count_loads(index, 1);
            placement.count_transfers(index, 1);
        }
        placement
    }

    /// The best brokers for an item if loads only break ties.
    fn best_alone(&self, item: &Item) -> Vec<usize> {
        let mut brokers = item.fixed.clone();
        for _ in brokers.len()..item.count {
            let free = item.candidates.iter().filter(|to| !brokers.contains(to));
            let best = free.min_by_key(|&&to| {
                let same_rack = |other: &&usize| self.racks[**other] == self.racks[to];
                (
                    brokers.iter().filter(same_rack).count(),
                    !item.current.contains(&to),
                    self.topics[item.topic].loads[to],
                    self.loads[to],
                )
            });
            brokers.extend(best.copied());
        }
        brokers
    }

    /// The cost of replacing broker `from` of an item with `to`, if that is allowed.
    fn cost(&self, index: usize, from: usize, to: usize) -> Option<Cost> {
        let (item, brokers) = (&self.items[index], &self.brokers[index]);
        let can_leave = brokers.contains(&from) && !item.fixed.contains(&from);
        if !can_leave || brokers.contains(&to) || item.candidates.binary_search(&to).is_err() {
            return None;
        }
        let rack_mates = |broker: usize| {
            let others = brokers.iter().filter(|other| **other != from);
            let mates = others.filter(|other| self.racks[**other] == self.racks[broker]);
            mates.count() as i64
        };
        let is_new = |broker: usize| i64::from(!item.current.contains(&broker));
        Some(Cost {
            shared_racks: rack_mates(to) - rack_mates(from),
            imbalance: 0,
            moves: is_new(to) - is_new(from),
            transfers: 1,
        })
    }

    /// The transfers, as (source, destination), of the chain that lowers the objective most. Uses the Bellman-Ford algorithm.
    fn best_path(&self) -> Option<Vec<(usize, usize)>> {
        let imbalance = |imbalance| Cost {
            imbalance,
            ..Cost::default()
        };
        // The square of a load changes by 1 - 2 * load at the start of a chain, and by 1 + 2 * load at its end.
        let mut costs = Vec::from_iter(self.loads.iter().map(|load| imbalance(1 - 2 * load)));
        let mut sources = vec![None; costs.len()];
        let mut is_pending = vec![true; costs.len()];
        while is_pending.contains(&true) {
            for (from, transfers) in self.transfers.iter().enumerate() {
                if !std::mem::take(&mut is_pending[from]) {
                    continue;
                }
                for (to, by_cost) in transfers.iter().enumerate() {
                    if let Some((&cost, _)) = by_cost.first_key_value()
                        && costs[from] + cost < costs[to]
                    {
                        costs[to] = costs[from] + cost;
                        (sources[to], is_pending[to]) = (Some(from), true);
                    }
                }
            }
        }
        let totals = (0..costs.len()).map(|to| (costs[to] + imbalance(1 + 2 * self.loads[to]), to));
        let (_, mut to) = totals.min().filter(|(total, _)| *total < Cost::default())?;
        let mut path = Vec::new();
        while let Some(from) = sources[to] {
            path.push((from, to));
            to = from;
        }
        Some(path)
    }

    /// One of the cheapest items for a transfer of the best path. Prefers the topic with the largest surplus on `from`.
    fn choose(&mut self, from: usize, to: usize) -> usize {
        let cheapest = self.transfers[from][to].keys().next().copied();
        let count = self.topics.len();
        for _ in 0..count.div_ceil(SAMPLE) {
            let sample = (self.cursor..count).chain(0..self.cursor).take(SAMPLE);
            let mut sample = Vec::from_iter(sample);
            self.cursor = (self.cursor + sample.len()) % count;
            sample.sort_by_key(|topic| {
                self.topics[*topic].loads[to] - self.topics[*topic].loads[from]
            });
            for topic in sample {
                let Topic { items, cursor, .. } = &self.topics[topic];
                let mut indexes = (*cursor..items.end).chain(items.start..*cursor);
                if let Some(index) = indexes.find(|index| self.cost(*index, from, to) == cheapest) {
                    self.topics[topic].cursor = index;
                    return index;
                }
            }
        }
        unreachable!("`transfers` counts an item for each transfer of a path")
    }

    fn transfer(&mut self, index: usize, from: usize, to: usize) {
        self.count_loads(index, -1);
        self.count_transfers(index, -1);
        self.brokers[index].retain(|broker| *broker != from);
        self.brokers[index].push(to);
        self.count_loads(index, 1);
        self.count_transfers(index, 1);
    }

    fn count_loads(&mut self, index: usize, change: i64) {
        for &broker in &self.brokers[index] {
            self.loads[broker] += change;
            self.topics[self.items[index].topic].loads[broker] += change;
        }
    }

    fn count_transfers(&mut self, index: usize, change: i64) {
        for &from in &self.brokers[index] {
            for &to in self.items[index].candidates {
                let Some(cost) = self.cost(index, from, to) else {
                    continue;
                };
                let by_cost = &mut self.transfers[from][to];
                let count = by_cost.entry(cost).or_default();
                *count += change;
                if *count == 0 {
                    by_cost.remove(&cost);
                }
            }
        }
    }
}
