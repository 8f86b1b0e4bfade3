//! One partition of a coordinator's topic, in memory.

use std::collections::BTreeSet;

use trialog_coordinator::{Machine, Record};
use trialog_sim_base::choice::Draws;
use trialog_wire::ids::{LeaderEpoch, Offset, ProducerId};

#[derive(Clone, Debug)]
pub enum Batch {
    Records(Vec<Record>, Option<ProducerId>),
    Marker { producer: ProducerId, commit: bool },
}

impl Batch {
    pub fn replay(&self, machine: &mut impl Machine) {
        match self {
            Batch::Records(records, producer) => {
                for record in records {
                    machine
                        .replay(record, *producer)
                        .expect("a readable record");
                }
            }
            Batch::Marker { producer, commit } => machine.end_transaction(*producer, *commit),
        }
    }
}

#[derive(Debug, Default)]
pub struct Log {
    /// Each with its epoch and its end offset.
    batches: Vec<(Batch, LeaderEpoch, Offset)>,
    /// So many first batches are compacted, and can no longer be lost.
    cleaned: usize,
}

impl Log {
    /// The epoch and the end offset of the last batch.
    pub fn end(&self) -> (LeaderEpoch, Offset) {
        self.batches
            .last()
            .map_or((LeaderEpoch::NONE, Offset(0)), |(_, epoch, end)| {
                (*epoch, *end)
            })
    }

    /// Returns the new end offset.
    pub fn append(&mut self, batch: Batch, epoch: LeaderEpoch) -> Offset {
        let count = match &batch {
            Batch::Records(records, _) => records.len(),
            Batch::Marker { .. } => 1,
        };
        let end = Offset(self.end().1.0 + count as i64);
        self.batches.push((batch, epoch, end));
        end
    }

    pub fn lose_tail(&mut self, batches: usize) {
        self.batches.truncate(self.before_tail(batches));
    }

    /// Keeps the last record of each key, apart from the `tail` last batches and transactions.
    /// Like the cleaner, it stops at the last stable offset.
    pub fn compact(&mut self, tail: usize) {
        self.cleaned = self.stable(self.before_tail(tail));
        let mut keys = BTreeSet::new();
        for (batch, ..) in self.batches[..self.cleaned].iter_mut().rev() {
            if let Batch::Records(records, None) = batch {
                records.reverse();
                records.retain(|record| keys.insert(record.key.clone()));
                records.reverse();
            }
        }
    }

    pub fn load<M: Machine>(&self) -> M {
        let mut machine = M::default();
        for (batch, ..) in &self.batches {
            batch.replay(&mut machine);
        }
        machine
    }

    /// Loads the log while it is compacted. The load reads one range of batches before the cleaner
    /// has replaced them, and the others afterwards.
    pub fn load_during_compaction<M: Machine>(&mut self, draws: &mut Draws) -> M {
        let end = draws.index(self.batches.len() + 1);
        let start = if draws.one_in(3) {
            draws.index(end + 1)
        } else {
            0
        };
        let outdated = self.batches[start..end].to_vec();
        self.compact(draws.index(6));
        let (before, after) = (&self.batches[..start], &self.batches[end..]);
        let mut machine = M::default();
        for (batch, ..) in before.iter().chain(&outdated).chain(after) {
            batch.replay(&mut machine);
        }
        machine
    }

    /// The greatest number of first batches, up to `max`, that leaves no transaction open.
    fn stable(&self, max: usize) -> usize {
        let mut open = BTreeSet::new();
        let mut stable = 0;
        for ((batch, ..), count) in self.batches.iter().zip(1..=max) {
            match batch {
                Batch::Records(_, producer) => open.extend(*producer),
                Batch::Marker { producer, .. } => _ = open.remove(producer),
            }
            if open.is_empty() {
                stable = count;
            }
        }
        stable
    }

    fn before_tail(&self, batches: usize) -> usize {
        self.batches.len().saturating_sub(batches).max(self.cleaned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_stops_before_a_transaction_whose_marker_can_be_lost() {
        let (mut log, producer) = (Log::default(), ProducerId(1));
        for writer in [None, Some(producer), None] {
            log.append(Batch::Records(Vec::new(), writer), LeaderEpoch(0));
        }
        log.append(
            Batch::Marker {
                producer,
                commit: true,
            },
            LeaderEpoch(0),
        );
        log.compact(1);
        assert_eq!(log.cleaned, 1);
        log.compact(0);
        assert_eq!(log.cleaned, 4);
    }
}
