//! Tracks new producers whose first batch was rejected, for lack of disk space, replicas or leadership. Such a producer may have sent more batches
//! already. If the log accepted one of those, every retry of the first would be out of order.
//!
//! This state is not persisted: after a restart any first sequence is accepted, as in Kafka.

use std::collections::BTreeMap;

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::ids::ProducerId;

use crate::instrumentation::Mutant;

/// The limit per log. Beyond it, the oldest entry is dropped.
const PRODUCERS_MAX: usize = 1_000;

/// The earliest rejected sequence of each such producer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rejected {
    firsts: BTreeMap<ProducerId, First>,
    count: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct First {
    epoch: i16,
    sequence: i32,
    nth: u64,
}

impl Rejected {
    /// Records a rejected batch of an unknown producer.
    pub fn note(&mut self, id: ProducerId, epoch: i16, sequence: i32, mutants: &mut Mutants) {
        self.count += 1;
        let first = First {
            epoch,
            sequence,
            nth: self.count,
        };
        let known = self.firsts.entry(id).or_insert(first);
        if epoch > known.epoch
            || epoch == known.epoch && precedes(sequence, known.sequence, mutants)
        {
            *known = first;
        }
        if self.firsts.len() > PRODUCERS_MAX {
            let oldest = self.firsts.iter().min_by_key(|(_, first)| first.nth);
            let oldest = oldest.map(|(id, _)| *id);
            oldest.map(|id| self.firsts.remove(&id));
        }
    }

    /// Whether an earlier batch must be retried first.
    pub fn holds_back(
        &self,
        id: ProducerId,
        epoch: i16,
        sequence: i32,
        mutants: &mut Mutants,
    ) -> bool {
        let first = self.firsts.get(&id);
        first.is_some_and(|first| {
            epoch == first.epoch && precedes(first.sequence, sequence, mutants)
        })
    }

    /// The log knows the producer now.
    pub fn forget(&mut self, id: ProducerId) {
        if !self.firsts.is_empty() {
            self.firsts.remove(&id);
        }
    }
}

/// Sequences continue with 0 after `i32::MAX`, so the order of two is that of the shorter way around.
fn precedes(earlier: i32, later: i32, mutants: &mut Mutants) -> bool {
    let distance = later.wrapping_sub(earlier) & i32::MAX;
    let precedes = (1..=i32::MAX / 2).contains(&distance);
    mutate!(mutants, Mutant::CompareSequencesWithoutWrap => let precedes = earlier < later);
    precedes
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: ProducerId = ProducerId(7);

    #[test]
    fn later_batches_wait_for_the_first_that_was_rejected() {
        let mutants = &mut Mutants::default();
        for (first, second) in [(3, 5), (i32::MAX - 1, 0), (i32::MAX, 2)] {
            for order in [[first, second], [second, first]] {
                let mut rejected = Rejected::default();
                assert!(!rejected.holds_back(ID, 0, second, mutants));
                for sequence in order {
                    rejected.note(ID, 0, sequence, mutants);
                }
                assert!(rejected.holds_back(ID, 0, second, mutants));
                assert!(!rejected.holds_back(ID, 0, first, mutants));
                assert!(!rejected.holds_back(ID, 1, second, mutants), "a new epoch");
                rejected.forget(ID);
                assert!(!rejected.holds_back(ID, 0, second, mutants));
            }
        }
    }

    #[test]
    fn only_so_many_are_remembered() {
        let mut rejected = Rejected::default();
        for id in (0..=PRODUCERS_MAX as i64).rev() {
            rejected.note(ProducerId(id), 0, 0, &mut Mutants::default());
        }
        assert_eq!(rejected.firsts.len(), PRODUCERS_MAX);
        assert!(
            !rejected
                .firsts
                .contains_key(&ProducerId(PRODUCERS_MAX as i64))
        );
    }
}
