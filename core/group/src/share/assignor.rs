//! The `simple` assignor. Every partition gets the same number of members: the fewest with which no member is left without one.

use std::collections::{BTreeMap, BTreeSet};

use trialog_wire::ids::Uuid;

use super::{Partitions, of_topic};

pub const NAME: &str = "simple";

/// A member, as the assignor sees it.
pub struct Subscriber<'a> {
    pub topics: BTreeSet<Uuid>,
    pub previous: Option<&'a Partitions>,
}

/// The target assignment of each member, in their order. Topics with the same subscribers are balanced together.
pub fn assign(members: &[Subscriber], assignable: &Partitions) -> Vec<Partitions> {
    let mut subscribers: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        for topic in &member.topics {
            subscribers.entry(*topic).or_default().push(index);
        }
    }
    let mut pools: BTreeMap<Vec<usize>, Partitions> = BTreeMap::new();
    for (topic, indexes) in subscribers {
        pools
            .entry(indexes)
            .or_default()
            .extend(of_topic(assignable, topic));
    }
    let mut targets = vec![Partitions::new(); members.len()];
    for (indexes, pool) in pools.iter().filter(|(_, pool)| !pool.is_empty()) {
        let previous = Vec::from_iter(indexes.iter().map(|index| members[*index].previous));
        for (index, partitions) in indexes.iter().zip(spread(pool, &previous)) {
            targets[*index].extend(partitions);
        }
    }
    targets
}

/// Divides `pool` evenly. Members keep their `previous` partitions as far as the balance allows.
fn spread(pool: &Partitions, previous: &[Option<&Partitions>]) -> Vec<Partitions> {
    let sharing = previous.len().div_ceil(pool.len());
    let total = sharing * pool.len();
    let (quota, mut extras) = (total / previous.len(), total % previous.len());
    let mut vacancies: BTreeMap<_, _> =
        pool.iter().map(|partition| (*partition, sharing)).collect();
    let mut targets = vec![Partitions::new(); previous.len()];
    for (target, previous) in targets.iter_mut().zip(previous) {
        for partition in previous
            .iter()
            .flat_map(|previous| previous.intersection(pool))
        {
            if target.len() < quota + extras.min(1)
                && let Some(vacant @ 1..) = vacancies.get_mut(partition)
            {
                *vacant -= 1;
                target.insert(*partition);
            }
        }
        extras -= usize::from(target.len() > quota);
    }
    let mut by_load: BTreeSet<(usize, usize)> =
        targets.iter().map(Partitions::len).zip(0..).collect();
    for (partition, vacant) in vacancies {
        let candidates = by_load
            .iter()
            .filter(|(_, index)| !targets[*index].contains(&partition));
        for (load, index) in Vec::from_iter(candidates.take(vacant).copied()) {
            targets[index].insert(partition);
            by_load.remove(&(load, index));
            by_load.insert((load + 1, index));
        }
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_are_complete_balanced_and_sticky() {
        for partitions in 1..12 {
            let pool = Partitions::from_iter((0..partitions).map(|index| (Uuid::ZERO, index)));
            let mut targets = Vec::new();
            for members in (1..15_usize).chain((1..15).rev()) {
                targets = spread(
                    &pool,
                    &Vec::from_iter((0..members).map(|index| targets.get(index))),
                );
                for partition in &pool {
                    let owners = targets.iter().filter(|target| target.contains(partition));
                    assert_eq!(owners.count(), members.div_ceil(pool.len()));
                }
                let min = targets.iter().map(Partitions::len).min().unwrap_or(0);
                assert!(
                    min > 0 && targets.iter().all(|target| target.len() <= min + 1),
                    "{targets:?}"
                );
                assert_eq!(
                    spread(&pool, &Vec::from_iter(targets.iter().map(Some))),
                    targets
                );
            }
        }
    }
}
