//! One partition of a coordinator's topic, in memory.

use std::collections::BTreeSet;

use trialog_core::coordinator::{Machine, Record};
use trialog_core::ids::{LeaderEpoch, Offset, ProducerId};

#[derive(Debug)]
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
    pub fn compact(&mut self, tail: usize) {
        self.cleaned = self.before_tail(tail);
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

    fn before_tail(&self, batches: usize) -> usize {
        self.batches.len().saturating_sub(batches).max(self.cleaned)
    }
}
