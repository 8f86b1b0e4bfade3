//! Tracks new producers whose first batch was rejected, for lack of disk space, replicas or leadership. Such a producer may have sent more batches
//! already. If the log accepted one of those, every retry of the first would be out of order.
//!
//! This state is not persisted: after a restart any first sequence is accepted, as in Kafka.

use std::collections::BTreeMap;

use trialog_wire::ids::ProducerId;

/// The limit per log. Beyond it, the oldest entry is dropped.
const PRODUCERS_MAX: usize = 1_000;

/// The lowest rejected sequence of each such producer.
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
    pub fn note(&mut self, id: ProducerId, epoch: i16, sequence: i32) {
        self.count += 1;
        let first = First {
            epoch,
            sequence,
            nth: self.count,
        };
        let known = self.firsts.entry(id).or_insert(first);
        if epoch > known.epoch || epoch == known.epoch && sequence < known.sequence {
            *known = first;
        }
        if self.firsts.len() > PRODUCERS_MAX {
            let oldest = self.firsts.iter().min_by_key(|(_, first)| first.nth);
            let oldest = oldest.map(|(id, _)| *id);
            oldest.map(|id| self.firsts.remove(&id));
        }
    }

    /// Whether an earlier batch must be retried first.
    pub fn holds_back(&self, id: ProducerId, epoch: i16, sequence: i32) -> bool {
        let first = self.firsts.get(&id);
        first.is_some_and(|first| epoch == first.epoch && sequence > first.sequence)
    }

    /// The log knows the producer now.
    pub fn forget(&mut self, id: ProducerId) {
        if !self.firsts.is_empty() {
            self.firsts.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: ProducerId = ProducerId(7);

    #[test]
    fn later_batches_wait_for_the_first_that_was_rejected() {
        let mut rejected = Rejected::default();
        assert!(!rejected.holds_back(ID, 0, 3));
        rejected.note(ID, 0, 3);
        rejected.note(ID, 0, 5);
        assert!(rejected.holds_back(ID, 0, 5) && !rejected.holds_back(ID, 0, 3));
        assert!(!rejected.holds_back(ID, 1, 5), "a newer epoch begins anew");
        rejected.forget(ID);
        assert!(!rejected.holds_back(ID, 0, 5));
    }

    #[test]
    fn only_so_many_are_remembered() {
        let mut rejected = Rejected::default();
        for id in (0..=PRODUCERS_MAX as i64).rev() {
            rejected.note(ProducerId(id), 0, 0);
        }
        assert_eq!(rejected.firsts.len(), PRODUCERS_MAX);
        assert!(
            !rejected
                .firsts
                .contains_key(&ProducerId(PRODUCERS_MAX as i64))
        );
    }
}
