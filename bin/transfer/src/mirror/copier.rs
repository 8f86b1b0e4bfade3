//! Joins the reader to the writer. Each round imports what the previous one has fetched.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use trialog_client::{Client, Error, Result, TopicPartition};
use trialog_cursor::{Cursor, Removals, Run, Stop};

use crate::reader::{Reader, Reading};
use crate::report::Reporter;
use crate::target::imports::Import;
use crate::target::writer::Writer;
use crate::topics::{self, Topic};

/// The delay between two attempts to open partitions.
const OPEN_INTERVAL: Duration = Duration::from_millis(250);

/// A topic that is being copied.
pub struct Followed {
    pub source: Topic,
    pub import: Import,
    /// The partitions whose end in the target is known, by index.
    open: BTreeMap<i32, Open>,
    /// The committed end of each partition before its last failed import.
    last_ends: BTreeMap<i32, i64>,
}

struct Open {
    cursor: Cursor,
    /// Fetched, and not imported yet.
    run: Option<Run>,
}

pub struct Copier {
    pub topics: BTreeMap<String, Followed>,
    pub bytes: u64,
    pub skipped_offsets: i64,
    reader: Reader,
    writer: Writer,
    open_at: Instant,
}

impl Followed {
    pub fn new(source: Topic, import: Import) -> Followed {
        Followed {
            source,
            import,
            open: BTreeMap::new(),
            last_ends: BTreeMap::new(),
        }
    }

    /// The committed end of a partition in the target.
    pub fn end(&self, index: i32) -> Option<i64> {
        let open = self.open.get(&index)?;
        Some(open.run.as_ref().map_or(open.cursor.end(), |run| run.from))
    }

    pub fn last_known_end(&self, index: i32) -> Option<i64> {
        self.end(index).or(self.last_ends.get(&index).copied())
    }

    pub fn has_reached(&self, index: i32, offset: i64) -> bool {
        self.end(index) >= Some(offset) && self.open[&index].cursor.has_reached(offset)
    }

    fn readings(&mut self, name: &str) -> impl Iterator<Item = (TopicPartition, Reading<'_>)> {
        let since = self.import.covers_ms.unwrap_or(self.import.started_ms);
        let removals = if self.import.accepts_gaps {
            Removals::Harmless
        } else {
            topics::removals(since.saturating_add(self.source.tombstone_window_ms()))
        };
        let (topic_id, is_stopped) = (&self.source.id, self.import.stop.is_some());
        self.open
            .iter_mut()
            .filter(move |_| !is_stopped)
            .map(move |(index, open)| {
                let cursor = &mut open.cursor;
                (
                    topics::partition(name, *index),
                    Reading {
                        topic_id,
                        cursor,
                        removals,
                    },
                )
            })
    }
}

impl Copier {
    pub fn new(source: &Client, target: &Client) -> Copier {
        Copier {
            topics: BTreeMap::new(),
            bytes: 0,
            skipped_offsets: 0,
            reader: Reader::new(source),
            writer: Writer::new(target),
            open_at: Instant::now(),
        }
    }

    /// Copies what it can. The error concerns some partitions, which the next round tries again.
    pub fn round(&mut self, reporter: &Reporter) -> Result<()> {
        self.open_partitions();
        let mut runs = BTreeMap::new();
        for (name, topic) in &mut self.topics {
            let open = topic.open.iter_mut();
            runs.extend(open.filter_map(|(index, open)| {
                Some((topics::partition(name, *index), open.run.take()?))
            }));
        }
        let written = Vec::from_iter(
            runs.iter()
                .map(|(partition, run)| (partition.clone(), run.from)),
        );
        let (committed, mut polled) = std::thread::scope(|scope| {
            let writing = scope.spawn(|| self.writer.write(runs));
            let readings = self
                .topics
                .iter_mut()
                .flat_map(|(name, topic)| topic.readings(name));
            let polled = self.reader.poll(readings.collect());
            (writing.join().expect("a panic ends the process"), polled)
        });
        for (partition, end) in written
            .iter()
            .filter(|(partition, _)| !committed.contains(partition))
        {
            let topic = self.topic(partition);
            topic.open.remove(&partition.index);
            topic.last_ends.insert(partition.index, *end);
        }
        for (partition, run) in polled.runs {
            if let Some(open) = self.topic(&partition).open.get_mut(&partition.index) {
                open.run = Some(run);
            }
        }
        for (partition, stop) in polled.stops {
            self.on_stop(&partition, stop, reporter);
        }
        self.bytes += polled.bytes;
        polled.errors.extend(self.writer.take_error().err());
        Error::most_severe(polled.errors)
    }

    fn open_partitions(&mut self) {
        if Instant::now() < self.open_at {
            return;
        }
        let closed = self.topics.iter().flat_map(|(name, topic)| {
            topic
                .source
                .partitions(name)
                .filter(|partition| !topic.open.contains_key(&partition.index))
        });
        for (partition, cursor) in self.writer.open(closed.collect()) {
            self.topic(&partition)
                .open
                .insert(partition.index, Open { cursor, run: None });
        }
        self.open_at = Instant::now() + OPEN_INTERVAL;
    }

    fn on_stop(&mut self, partition: &TopicPartition, stop: Stop, reporter: &Reporter) {
        let topic = self.topic(partition);
        let Some(Open { cursor, .. }) = topic.open.get_mut(&partition.index) else {
            return;
        };
        match stop {
            // A first copy begins in the oldest segments, which retention is about to delete.
            Stop::Overtaken { from, to }
                if topic.import.accepts_gaps || topic.import.covers_ms.is_none() =>
            {
                let has_begun = topic.import.covers_ms.is_some() || cursor.has_last_batch();
                cursor.skip_to(to);
                self.writer.note_hole(partition);
                if has_begun {
                    self.skipped_offsets =
                        self.skipped_offsets.saturating_add(to.saturating_sub(from));
                    reporter.warn(&format!("{partition} continues, although {stop}"));
                }
            }
            Stop::Truncated { .. } => topic.import.stop = Some((partition.index, stop)),
            _ => topic.import.stop = topic.import.stop.or(Some((partition.index, stop))),
        }
    }

    fn topic(&mut self, partition: &TopicPartition) -> &mut Followed {
        self.topics
            .get_mut(partition.topic.as_str())
            .expect("a round removes no topic")
    }
}
