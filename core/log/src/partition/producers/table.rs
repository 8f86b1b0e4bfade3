//! The producers of one log by their ids. It packs the idle ones, and unpacks one that writes again.
//!
//! Only new producers trigger the packing. So a fixed set of producers, however large, stays
//! unpacked, and their batches pay nothing.

use std::borrow::Cow;
use std::collections::BTreeMap;

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::ids::{Offset, ProducerId};

use super::packed::Packed;
use super::producer::Producer;
use crate::instrumentation::Mutant;

/// The memory of an unpacked producer.
const UNPACKED_BYTES: usize = 400;
/// The fewest new producers between two packings.
const ADDED_MIN: usize = 4;

/// Two tables are equal if they have the same producers, whichever of them are packed.
#[derive(Clone, Debug, Default)]
pub(super) struct ProducerTable {
    /// An id is either here or in `packed`.
    unpacked: BTreeMap<ProducerId, Unpacked>,
    packed: Packed,
    /// The number of new producers since the last packing.
    added: usize,
}

#[derive(Clone, Debug, Default)]
struct Unpacked {
    producer: Producer,
    /// The producer has not changed since the last packing.
    is_idle: bool,
}

impl ProducerTable {
    pub fn len(&self) -> usize {
        self.unpacked.len() + self.packed.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.unpacked.len() * UNPACKED_BYTES + self.packed.memory_bytes()
    }

    pub fn get(&self, id: ProducerId) -> Option<Cow<'_, Producer>> {
        match self.unpacked.get(&id) {
            Some(unpacked) => Some(Cow::Borrowed(&unpacked.producer)),
            None => self.packed.get(id).map(Cow::Owned),
        }
    }

    /// The producer against which a batch is checked.
    pub fn get_for_check(
        &self,
        id: ProducerId,
        mutants: &mut Mutants,
    ) -> Option<Cow<'_, Producer>> {
        mutate!(mutants, Mutant::TruncateProducerId => let id = ProducerId((id.0 as i32).into()));
        let producer = self.get(id)?;
        mutate!(mutants, Mutant::ForgetPackedProducer if matches!(producer, Cow::Owned(_))
            => return None);
        Some(producer)
    }

    pub fn get_mut(&mut self, id: ProducerId) -> Option<&mut Producer> {
        if self.packed.len() > 0 && !self.unpacked.contains_key(&id) {
            let producer = self.packed.remove(id)?;
            let is_idle = false;
            self.unpacked.insert(id, Unpacked { producer, is_idle });
        }
        let unpacked = self.unpacked.get_mut(&id)?;
        unpacked.is_idle = false;
        Some(&mut unpacked.producer)
    }

    /// The producer `id`, which is added if it is unknown.
    pub fn get_or_add(&mut self, id: ProducerId) -> &mut Producer {
        if self.get_mut(id).is_none() {
            if self.added >= ADDED_MIN.max(self.unpacked.len() / 3) {
                self.pack();
            }
            self.added += 1;
        }
        &mut self.unpacked.entry(id).or_default().producer
    }

    pub fn remove(&mut self, id: ProducerId) -> Option<Producer> {
        let unpacked = self.unpacked.remove(&id).map(|unpacked| unpacked.producer);
        unpacked.or_else(|| self.packed.remove(id))
    }

    /// In the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, Cow<'_, Producer>)> {
        let mut packed = self.packed.iter().peekable();
        let mut unpacked = self.unpacked.iter().peekable();
        std::iter::from_fn(move || {
            let next_id = unpacked.peek().map(|(id, _)| **id);
            match packed.next_if(|entry| next_id.is_none_or(|id| entry.0 < id)) {
                Some((id, producer)) => Some((id, Cow::Owned(producer))),
                None => (unpacked.next()).map(|(id, next)| (*id, Cow::Borrowed(&next.producer))),
            }
        })
    }

    /// Removes each unpacked producer that `stays` rejects.
    pub fn retain_unpacked(&mut self, mut stays: impl FnMut(&Producer) -> bool) {
        (self.unpacked).retain(|_, unpacked| stays(&unpacked.producer));
    }

    /// Removes each packed producer whose last timestamp `is_old`, and whose last batch is below `old_end`.
    pub fn expire_packed(
        &mut self,
        is_old: impl Fn(i64) -> bool,
        old_end: Offset,
        mutants: &mut Mutants,
    ) {
        self.packed.expire(is_old, old_end, mutants);
    }

    fn pack(&mut self) {
        let mut idle = Vec::new();
        self.unpacked.retain(|id, unpacked| {
            let was_idle = std::mem::replace(&mut unpacked.is_idle, true);
            let is_packed = was_idle && unpacked.producer.transaction.is_none();
            if is_packed {
                idle.push((*id, std::mem::take(&mut unpacked.producer)));
            }
            !is_packed
        });
        self.packed.extend(idle);
        self.added = 0;
    }
}

impl PartialEq for ProducerTable {
    fn eq(&self, other: &ProducerTable) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for ProducerTable {}

#[cfg(test)]
mod tests {
    use trialog_base::rng::keyed;

    use super::*;
    use crate::partition::producers::producer::ProducedBatch;

    /// Any numbers, including the extremes.
    fn random_producer(seed: u64) -> Producer {
        let mut numbers = (0..).map(|index| keyed(seed, index, [0; 4]));
        let mut next = || numbers.next().unwrap().cast_signed();
        let mut batches = |count_max: i64| {
            let count = next().rem_euclid(count_max + 1);
            FromIterator::from_iter((0..count).map(|_| ProducedBatch {
                last_sequence: next() as i32,
                last_offset: Offset(next()),
                offset_delta: next() as i32,
                timestamp: next(),
            }))
        };
        Producer {
            batches: batches(5),
            inherited: batches(15),
            epoch: next() as i16,
            coordinator_epoch: next() as i32,
            last_timestamp: next(),
            transaction: (next() % 10 == 0).then_some(Offset(1)),
            last_marker: (next() % 2 == 0).then(|| Offset(next())),
        }
    }

    #[test]
    fn it_behaves_like_a_map() {
        let (mut table, mut map) = (ProducerTable::default(), BTreeMap::new());
        let mut packed_max = 0;
        for step in 0..4000 {
            let id = ProducerId((keyed(1, step, [0; 4]) % 600).cast_signed() - 5);
            assert_eq!(table.get(id).as_deref(), map.get(&id));
            match keyed(2, step, [0; 4]) % 1000 {
                0 => {
                    let stays = |producer: &Producer| {
                        producer.transaction.is_some()
                            || producer.last_timestamp >= 0
                            || producer.last_offset() >= Offset(0)
                    };
                    table.retain_unpacked(stays);
                    table.expire_packed(
                        |timestamp| timestamp < 0,
                        Offset(0),
                        &mut Mutants::default(),
                    );
                    map.retain(|_, producer| stays(producer));
                }
                1..200 => assert_eq!(table.remove(id), map.remove(&id)),
                200..400 => assert_eq!(table.get_mut(id), map.get_mut(&id)),
                _ => {
                    *table.get_or_add(id) = random_producer(step);
                    map.insert(id, random_producer(step));
                }
            }
            assert_eq!(table.len(), map.len());
            packed_max = packed_max.max(table.packed.len());
        }
        let producers = table.iter().map(|(id, each)| (id, each.into_owned()));
        assert!(producers.eq(map));
        assert!(packed_max > 100, "{packed_max}");
    }

    #[test]
    fn a_finished_transaction_takes_little_memory() {
        let mut table = ProducerTable::default();
        for index in 0..10_000 {
            let timestamp = 1_800_000_000_000 + index * 15_000;
            let producer = table.get_or_add(ProducerId(index));
            producer.epoch = 0;
            producer.remember(ProducedBatch {
                last_sequence: 99,
                last_offset: Offset(index * 101 + 99),
                offset_delta: 99,
                timestamp,
            });
            producer.last_timestamp = timestamp + 100;
            producer.last_marker = Some(Offset(index * 101 + 100));
        }
        assert!(
            table.memory_bytes() < 25 * 10_000,
            "{}",
            table.memory_bytes()
        );
    }

    #[test]
    fn producers_that_keep_writing_stay_unpacked() {
        let mut table = ProducerTable::default();
        for index in 0..2000 {
            table.get_or_add(ProducerId(index % 1000));
        }
        assert_eq!(table.packed.len(), 0);
    }
}
