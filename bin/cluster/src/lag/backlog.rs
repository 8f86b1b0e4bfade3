//! The records that wait for a group, as a `read_committed` consumer sees them.
//!
//! Offsets alone cannot tell them: a consumer that has read everything often stands before a
//! transaction marker. So this fetches the next batches, and looks only at their headers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use trialog_client::offsets::{self, EARLIEST, epoch_ms};
use trialog_client::{Client, Offsets, TopicPartition, fetcher};
use trialog_extension::report::activity::PartitionCounters;
use trialog_wire::wire::Str;

use super::Progress;

/// One call of [`Lookahead::scan`] stops at these limits, and the next call continues.
const ROUNDS_MAX: usize = 32;
const BYTES_MAX: u64 = 16 << 20;

/// A partition, and the offset at which a group continues in it.
pub type Position = (TopicPartition, i64);

/// The offsets that a `read_committed` consumer can read.
pub struct Readable {
    starts: Offsets,
    /// The last stable offsets.
    ends: Offsets,
}

/// What waits for a group in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backlog {
    /// No record.
    Empty,
    /// At least one record.
    Records {
        /// The offsets from the first record to the readable end.
        count: i64,
        /// The age of the first record's batch, if that has a timestamp.
        age: Option<Duration>,
    },
    /// This many offsets, which may be only markers and aborted records.
    Unexamined(i64),
}

/// Remembers what follows the positions of groups, so that one that stands still costs one fetch.
#[derive(Default)]
pub struct Lookahead {
    scans: BTreeMap<Position, Scan>,
    /// The topics that the ACLs do not allow this user to read.
    pub denied: BTreeSet<Str>,
    /// Its own fetches, which the brokers count like any other.
    pub fetches: BTreeMap<TopicPartition, PartitionCounters>,
}

#[derive(Clone, Copy)]
struct Scan {
    /// No record lies between the position and this offset.
    next: i64,
    /// Set if a record follows at `next`: the highest timestamp of its batch.
    timestamp: Option<i64>,
}

impl Readable {
    /// Omits the partitions whose leader does not respond.
    pub fn read(client: &mut Client, partitions: &[TopicPartition]) -> Readable {
        Readable {
            starts: offsets::list_available(client, partitions, EARLIEST),
            ends: offsets::list_stable(client, partitions),
        }
    }

    pub fn end(&self, partition: &TopicPartition) -> Option<i64> {
        self.ends.get(partition).copied()
    }

    /// Where `group` continues in `partition`, and the number of readable offsets from there.
    pub fn unread(&self, group: &Progress, partition: &TopicPartition) -> Option<(Position, i64)> {
        let start = *self.starts.get(partition)?;
        let committed = group.committed.get(partition);
        let offset = committed.map_or(start, |committed| start.max(*committed));
        let count = self.ends.get(partition)?.saturating_sub(offset).max(0);
        Some(((partition.clone(), offset), count))
    }
}

impl Backlog {
    pub fn count(self) -> i64 {
        match self {
            Backlog::Empty => 0,
            Backlog::Records { count, .. } | Backlog::Unexamined(count) => count,
        }
    }

    /// The age of its first record, if it is known to have one.
    pub fn age(self) -> Option<Duration> {
        match self {
            Backlog::Records { age, .. } => age,
            Backlog::Empty | Backlog::Unexamined(_) => None,
        }
    }

    pub fn is_older_than(self, time: Duration) -> bool {
        self.age().is_some_and(|age| age >= time)
    }
}

impl Lookahead {
    /// Looks for the first record after each of `positions`.
    pub fn scan(&mut self, client: &mut Client, readable: &Readable, positions: &[Position]) {
        let (mut pending, mut bytes) = (BTreeSet::from_iter(positions), 0);
        for _ in 0..ROUNDS_MAX {
            pending.retain(|position| {
                let backlog = self.backlog(readable, position);
                matches!(backlog, Some(Backlog::Unexamined(_)))
                    && !self.denied.contains(&position.0.topic)
            });
            if pending.is_empty() || bytes > BYTES_MAX {
                return;
            }
            // A fetch names each partition once.
            let round =
                BTreeMap::from_iter(pending.iter().map(|position| (&position.0, *position)));
            let from = round
                .values()
                .map(|at| (at.0.clone(), self.scan_of(at).next));
            let fetched = fetcher::peek(client, &from.collect());
            self.denied
                .extend(fetched.denied.into_iter().map(|key| key.topic));
            for (partition, size) in &fetched.sizes {
                let counters = self.fetches.entry(partition.clone()).or_default();
                counters.count_fetch(*size);
                bytes += size;
            }
            if fetched.batches.is_empty() {
                // These cannot be read now, but other positions in their partitions may.
                pending.retain(|position| round.get(&position.0) != Some(position));
            }
            for batch in &fetched.batches {
                let (position, header) = (round[&batch.partition], &batch.view.header);
                let mut scan = self.scan_of(position);
                if scan.timestamp.is_some() || header.last_offset().0 < scan.next {
                    continue;
                }
                if batch.is_visible && header.count > 0 {
                    scan.next = scan.next.max(header.base_offset.0);
                    scan.timestamp = Some(header.max_timestamp);
                } else {
                    scan.next = header.next_offset().0;
                }
                self.scans.insert(position.clone(), scan);
            }
        }
    }

    /// What is known to wait at `position`. `None` if the end of its partition is unknown.
    pub fn backlog(&self, readable: &Readable, position: &Position) -> Option<Backlog> {
        let scan = self.scan_of(position);
        let count = readable.ends.get(&position.0)?.saturating_sub(scan.next);
        Some(match scan.timestamp {
            _ if count <= 0 => Backlog::Empty,
            None => Backlog::Unexamined(count),
            Some(timestamp) => {
                let age_ms = epoch_ms(SystemTime::now()).saturating_sub(timestamp);
                let age = Duration::from_millis(age_ms.max(0).unsigned_abs());
                let age = (timestamp >= 0).then_some(age);
                Backlog::Records { count, age }
            }
        })
    }

    /// Forgets all other positions.
    pub fn retain(&mut self, positions: &BTreeSet<&Position>) {
        self.scans
            .retain(|position, _| positions.contains(position));
    }

    fn scan_of(&self, position: &Position) -> Scan {
        self.scans.get(position).copied().unwrap_or(Scan {
            next: position.1,
            timestamp: None,
        })
    }
}
