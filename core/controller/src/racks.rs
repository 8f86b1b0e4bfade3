//! Rack-aware placement: round-robin over the racks, and over the brokers of each rack. KIP-36.
//!
//! A partition's replicas span as many racks as possible, and the brokers of a rack lead about equally many partitions. A fenced broker gets a
//! replica only if its rack has no other broker left, and never the first replica, which will lead.

use std::collections::BTreeMap;

use trialog_base::rng::{Purpose, Rng};

/// The brokers that can get replicas, at least one of them not fenced.
pub(super) struct Racks<'a> {
    racks: Vec<Rack>,
    /// The rack that the next partition begins with.
    next: usize,
    /// The number of unfenced brokers. The order is shuffled after this many partitions.
    unfenced: usize,
    /// Partitions placed since the last shuffle.
    placed: usize,
    draws: Draws<'a>,
}

#[derive(Default)]
struct Rack {
    unfenced: RoundRobin,
    fenced: RoundRobin,
}

/// A list of brokers that are chosen round-robin.
#[derive(Default)]
struct RoundRobin {
    brokers: Vec<i32>,
    /// The index at which the current partition starts, modulo the length.
    first: usize,
    /// The number of brokers chosen for the current partition.
    taken: usize,
}

/// The sequence of random choices for one topic.
struct Draws<'a> {
    rng: &'a Rng,
    topic: u64,
    nth: u64,
}

impl Draws<'_> {
    fn below(&mut self, bound: usize) -> usize {
        self.nth += 1;
        let purpose = Purpose::ReplicaPlacement;
        self.rng.below(bound as u64, purpose, self.topic, self.nth) as usize
    }

    fn shuffle<T>(&mut self, items: &mut [T]) {
        for left in (1..items.len()).rev() {
            items.swap(left, self.below(left + 1));
        }
    }
}

impl RoundRobin {
    fn next(&mut self) -> Option<i32> {
        let at = (self.taken < self.brokers.len()).then(|| self.first + self.taken)?;
        self.taken += 1;
        Some(self.brokers[at % self.brokers.len()])
    }

    /// Moves to the next partition. It starts at the next broker, if the current one used this list.
    fn advance(&mut self) {
        self.first += usize::from(self.taken > 0);
        self.taken = 0;
    }
}

impl Rack {
    fn lists(&mut self) -> [&mut RoundRobin; 2] {
        [&mut self.unfenced, &mut self.fenced]
    }

    fn next(&mut self) -> Option<i32> {
        self.unfenced.next().or_else(|| self.fenced.next())
    }
}

impl<'a> Racks<'a> {
    /// Takes each broker's id, rack and fenced flag. `topic` keys the random choices.
    pub(super) fn new<'b>(
        brokers: impl Iterator<Item = (i32, Option<&'b str>, bool)>,
        rng: &'a Rng,
        topic: u64,
    ) -> Racks<'a> {
        let mut racks: BTreeMap<Option<&str>, Rack> = BTreeMap::new();
        for (id, rack, fenced) in brokers {
            let [unfenced, others] = racks.entry(rack).or_default().lists();
            let list = if fenced { others } else { unfenced };
            list.brokers.push(id);
        }
        let mut racks: Vec<Rack> = racks.into_values().collect();
        let mut draws = Draws { rng, topic, nth: 0 };
        for list in racks.iter_mut().flat_map(Rack::lists) {
            list.first = draws.below(list.brokers.len());
        }
        Racks {
            next: draws.below(racks.len()),
            unfenced: racks.iter().map(|rack| rack.unfenced.brokers.len()).sum(),
            placed: 0,
            racks,
            draws,
        }
    }

    /// The replicas of the next partition, the leader first. `factor` must not exceed the number of brokers.
    pub(super) fn next_replicas(&mut self, factor: usize) -> Vec<i32> {
        if self.placed == self.unfenced {
            self.draws.shuffle(&mut self.racks);
            for list in self.racks.iter_mut().flat_map(Rack::lists) {
                self.draws.shuffle(&mut list.brokers);
            }
            self.placed = 0;
        }
        let count = self.racks.len();
        let order = (0..count).map(|nth| (self.next + nth) % count);
        let mut first = None;
        let mut replicas = Vec::with_capacity(factor);
        for rack in order.clone() {
            if let Some(leader) = self.racks[rack].unfenced.next() {
                first = Some(rack);
                replicas.push(leader);
                break;
            }
        }
        // The first round skips the leader's rack, which already has a replica.
        for rack in order
            .clone()
            .filter(|rack| first != Some(*rack))
            .chain(order.cycle())
        {
            if replicas.len() >= factor {
                break;
            }
            replicas.extend(self.racks[rack].next());
        }
        for list in self.racks.iter_mut().flat_map(Rack::lists) {
            list.advance();
        }
        self.next = (self.next + 1) % count;
        self.placed += 1;
        replicas
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    type Broker = (i32, Option<&'static str>, bool);

    fn placed(brokers: &[Broker], partitions: usize, factor: usize, seed: u8) -> Vec<Vec<i32>> {
        let rng = Rng::new([seed; 32]);
        let mut racks = Racks::new(brokers.iter().copied(), &rng, 3);
        (0..partitions)
            .map(|_| racks.next_replicas(factor))
            .collect()
    }

    fn leaderships(placed: &[Vec<i32>]) -> BTreeMap<i32, usize> {
        let mut count = BTreeMap::new();
        for replicas in placed {
            *count.entry(replicas[0]).or_insert(0) += 1;
        }
        count
    }

    #[test]
    fn every_broker_leads_as_many_partitions_as_any_other() {
        let brokers: Vec<Broker> = (1..=5).map(|id| (id, None, false)).collect();
        for (seed, factor) in (0..20).flat_map(|seed| (1..=5).map(move |factor| (seed, factor))) {
            let placed = placed(&brokers, 20, factor, seed);
            for replicas in &placed {
                let distinct: BTreeSet<&i32> = replicas.iter().collect();
                assert_eq!((replicas.len(), distinct.len()), (factor, factor));
            }
            let counts: Vec<usize> = leaderships(&placed).into_values().collect();
            assert_eq!(counts, [4; 5], "{placed:?}");
        }
    }

    #[test]
    fn replicas_lie_in_as_many_racks_as_there_are() {
        let rack = |id| Some(["a", "b", "c"][id as usize % 3]);
        let brokers: Vec<Broker> = (0..9).map(|id| (id, rack(id), false)).collect();
        for seed in 0..20 {
            for replicas in placed(&brokers, 30, 3, seed) {
                let racks: BTreeSet<_> = replicas.iter().map(|id| rack(*id)).collect();
                assert_eq!(racks.len(), 3, "{replicas:?}");
            }
            for replicas in placed(&brokers, 30, 4, seed) {
                let racks: BTreeSet<_> = replicas[..3].iter().map(|id| rack(*id)).collect();
                assert_eq!(racks.len(), 3, "{replicas:?}");
            }
        }
    }

    #[test]
    fn a_fenced_broker_never_leads_and_comes_last_in_its_rack() {
        let brokers = [(1, None, false), (2, None, true), (3, None, false)];
        for seed in 0..20 {
            for replicas in placed(&brokers, 10, 3, seed) {
                assert_eq!(replicas[2], 2);
            }
        }
        // As in Kafka, a rack with no other broker contributes its fenced one.
        let brokers = [
            (1, Some("a"), false),
            (2, Some("b"), true),
            (3, Some("a"), false),
        ];
        for seed in 0..20 {
            for replicas in placed(&brokers, 10, 2, seed) {
                assert_eq!(replicas[1], 2);
            }
        }
        let lone = [(1, Some("a"), false), (2, Some("b"), true)];
        assert_eq!(placed(&lone, 3, 2, 1), vec![vec![1, 2]; 3]);
    }
}
