//! The fed records of several inputs. One clock releases them in the order of the feed, because
//! the distance between two records of a join decides how long the application must keep the first.

use std::collections::{BTreeMap, VecDeque};

use trialog_sim_base::clock::SECOND;
use trialog_wire::wire::batch::RecordToWrite;

use super::positions::Positions;
use super::records::{batch, numbered, partition_of, shared_key};
use crate::history::Partition;
use crate::rule::{Feed, IdField, Line, Source};

/// Each input of a numbered join gets an id this long after the one before it, so that a fault
/// always finds records that wait for their partners.
const JOIN_DELAY: u64 = SECOND;

#[derive(Debug)]
pub struct Interleaving {
    feed: Feed,
    pub positions: Positions,
    /// The records that are due, in billionths.
    credit: u64,
    /// The number of released records, in all inputs.
    released: u64,
    /// The released records that have yet to be written, each with the time at which it is due.
    queues: BTreeMap<Partition, VecDeque<(u64, RecordToWrite)>>,
}

impl Interleaving {
    pub fn new(feed: Feed, id_field: &IdField) -> Interleaving {
        Interleaving {
            feed,
            positions: Positions::new(id_field),
            credit: 0,
            released: 0,
            queues: BTreeMap::new(),
        }
    }

    /// Whether listed records have yet to be released. `None` for a source without an end.
    pub fn has_more(&self) -> Option<bool> {
        match &self.feed.source {
            Source::Numbered { .. } => None,
            Source::Listed(lines) => Some(self.released < lines.len() as u64),
        }
    }

    pub fn has_queued(&self, partition: Partition) -> bool {
        let queue = self.queues.get(&partition);
        queue.is_some_and(|queue| !queue.is_empty())
    }

    /// Queues the records of the `elapsed` time. `partitions` has those of each input.
    pub fn release(&mut self, now: u64, elapsed: u64, partitions: &[Vec<Partition>]) {
        self.credit += elapsed * u64::from(self.feed.rate);
        // The end of the faults must not leave an id in only some inputs.
        let step = if self.is_numbered_join() {
            partitions.len() as u64
        } else {
            1
        };
        while self.credit >= step * SECOND {
            self.credit -= step * SECOND;
            for delay in (0..step).map(|index| index * JOIN_DELAY) {
                let Some(Line { input, record }) = self.next() else {
                    return;
                };
                // A deleted topic has no partitions.
                if let Some(all @ [_, ..]) = partitions.get(input).map(Vec::as_slice) {
                    let queue = self.queues.entry(all[partition_of(&record, all.len())]);
                    queue.or_default().push_back((now + delay, record));
                }
            }
        }
    }

    /// The next batch of a partition. A record has the `timestamp` of the time at which it was
    /// due, so that a failover does not move it out of a join's window.
    pub fn draw(
        &mut self,
        partition: Partition,
        now: u64,
        timestamp: impl Fn(u64) -> i64,
    ) -> Vec<RecordToWrite> {
        let queue = self.queues.entry(partition).or_default();
        batch(std::iter::from_fn(|| {
            let (due, mut record) = queue.pop_front_if(|(due, _)| *due <= now)?;
            record.timestamp = timestamp(due);
            Some(record)
        }))
    }

    fn is_numbered_join(&self) -> bool {
        self.feed.inputs.is_join && matches!(self.feed.source, Source::Numbered { .. })
    }

    fn next(&mut self) -> Option<Line> {
        let inputs = self.feed.inputs.topics.len() as u64;
        let round = self.released / inputs + 1;
        let id = if self.is_numbered_join() {
            round
        } else {
            self.released + 1
        };
        let Line { input, record } = match &self.feed.source {
            Source::Listed(lines) => lines.get(self.released as usize)?.clone(),
            Source::Numbered { value, keys } => {
                let key = keys.map(|keys| shared_key((round - 1) % u64::from(keys) + 1));
                Line {
                    input: (self.released % inputs) as usize,
                    record: numbered(key, value, id),
                }
            }
        };
        self.released += 1;
        let record = self.positions.number(record, id, self.released);
        Some(Line { input, record })
    }
}
