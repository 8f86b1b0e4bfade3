//! Keeps the topics of the next point in step with the source, and starts and ends their histories.

use std::collections::BTreeMap;

use trialog_client::TopicPartition;
use trialog_cursor::{Cursor, Run, Stop};

use super::format::{Ended, History, HistoryId, Point, SavedPartition, SavedTopic};
use crate::now_ms;
use crate::reader::{Reading, Readings};
use crate::report::Reporter;
use crate::topics::{self, Topic};

const ENDED_MAX: usize = 1000;

/// One of the two histories that a partition can have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Current,
    Successor,
}

pub struct Histories {
    /// The next point.
    pub point: Point,
    /// The partitions that cannot be copied. Each survey lets them try again.
    pub stopped: BTreeMap<TopicPartition, Stop>,
    /// The topics whose offsets have changed their meaning. The caller takes them.
    pub replaced: Vec<String>,
    pub skipped_offsets: i64,
    /// This process has started the histories from this id on.
    first_own: HistoryId,
    reporter: Reporter,
}

impl Histories {
    pub fn new(point: Point, reporter: Reporter) -> Histories {
        Histories {
            first_own: HistoryId(point.histories),
            point,
            stopped: BTreeMap::new(),
            replaced: Vec::new(),
            skipped_offsets: 0,
            reporter,
        }
    }

    /// Takes the present topics of the source.
    pub fn follow(&mut self, topics: BTreeMap<String, Topic>) {
        self.stopped.clear();
        let mut previous = std::mem::take(&mut self.point.topics);
        for (name, topic) in topics {
            let mut partitions = match previous.remove(&name) {
                Some(saved)
                    if saved.topic.id == topic.id && saved.topic.partitions <= topic.partitions =>
                {
                    saved.partitions
                }
                Some(_) => {
                    self.end(&name, "deleted and created again");
                    Vec::new()
                }
                None => Vec::new(),
            };
            partitions.resize_with(topic.partitions as usize, || self.start_partition());
            self.point
                .topics
                .insert(name, SavedTopic { topic, partitions });
        }
        for name in previous.keys() {
            self.end(name, "deleted, hidden or excluded");
        }
    }

    /// Copies the compacted partitions again once their histories have doubled in total size, and
    /// are older than `age_ms`. Otherwise the backup would keep every value that a key ever had.
    /// They share their objects, so one that changes slowly must be copied with the others.
    pub fn start_successors(&mut self, age_ms: i64) {
        let changed = Vec::from_iter(self.point.partitions().filter(|(name, _, saved)| {
            let history = &saved.history;
            self.point.topics[*name].topic.is_compacted()
                && saved.successor.is_none()
                && history
                    .covers_ms
                    .is_some_and(|ms| ms.saturating_sub(history.started_ms) >= age_ms)
                && history.bytes > history.initial_bytes
        }));
        let total = |size: fn(&History) -> u64| {
            changed
                .iter()
                .map(|(_, _, saved)| size(&saved.history))
                .fold(0, u64::saturating_add)
        };
        if total(|history| history.bytes) / 2 <= total(|history| history.initial_bytes) {
            return;
        }
        let due = changed.into_iter();
        for partition in Vec::from_iter(due.map(|(name, index, _)| topics::partition(name, index)))
        {
            self.partition(&partition).successor = Some(self.start_history());
        }
    }

    pub fn readings(&mut self, role: Role) -> Readings<'_> {
        let mut readings = Readings::new();
        for (name, SavedTopic { topic, partitions }) in &mut self.point.topics {
            let window_ms = topic.tombstone_window_ms();
            for (partition, saved) in topic.partitions(name).zip(partitions) {
                let Some(history) = saved
                    .history(role)
                    .filter(|_| !self.stopped.contains_key(&partition))
                else {
                    continue;
                };
                let since = match history.covers_ms {
                    // Another start would take just as long.
                    None if history.id >= self.first_own => i64::MAX,
                    covers_ms => covers_ms.unwrap_or(history.started_ms),
                };
                let reading = Reading {
                    topic_id: &topic.id,
                    removals: topics::removals(since.saturating_add(window_ms)),
                    cursor: &mut history.cursor,
                };
                readings.insert(partition, reading);
            }
        }
        readings
    }

    /// Counts a run that a cursor has passed, and returns its history.
    pub fn on_run(&mut self, partition: &TopicPartition, role: Role, run: &Run) -> HistoryId {
        let saved = self.partition(partition);
        let history = saved.history(role).expect("it was read");
        history.bytes = history.bytes.saturating_add(run.batches.len() as u64);
        let id = history.id;
        let end = saved.history.cursor.end();
        if let Some(next) = saved
            .successor
            .take_if(|next| next.cursor.has_reached(end) && next.cursor.has_every_key())
        {
            saved.history = next;
        }
        id
    }

    pub fn on_stop(&mut self, partition: &TopicPartition, role: Role, stop: Stop) {
        match (stop, role) {
            (Stop::Overtaken { from, to }, _) => {
                let saved = self.partition(partition);
                saved.start = saved.start.max(to);
                let history = saved.history(role).expect("it was read");
                let is_new = history.covers_ms.is_none() && history.bytes == 0;
                history.cursor.skip_to(to);
                if role == Role::Current && !is_new {
                    saved.hole = Some(from..to);
                    self.skipped_offsets =
                        self.skipped_offsets.saturating_add(to.saturating_sub(from));
                    self.reporter
                        .warn(&format!("the backup of {partition} has a hole: {stop}"));
                }
            }
            (_, Role::Successor) => self.partition(partition).successor = None,
            (Stop::Truncated { .. } | Stop::Compacted { .. }, Role::Current) => {
                self.reporter
                    .warn(&format!("{partition} is copied again, because {stop}"));
                *self.partition(partition) = self.start_partition();
                if matches!(stop, Stop::Truncated { .. }) {
                    self.end(&partition.topic, "truncated");
                }
            }
            (
                Stop::OldFormat { .. } | Stop::Corrupt { .. } | Stop::ProducerId { .. },
                Role::Current,
            ) => {
                self.stopped.insert(partition.clone(), stop);
            }
        }
    }

    /// Whether no compacted partition lacks a key.
    pub fn have_every_key(&self) -> bool {
        self.point
            .partitions()
            .all(|(_, _, saved)| saved.history.cursor.has_every_key())
    }

    /// Makes the next point a complete one, with all records from before `covers_ms`.
    pub fn complete_point(&mut self, covers_ms: i64) {
        self.point.last_complete = Some(self.point.number);
        self.point.covers_ms = Some(covers_ms);
        for (name, saved) in &mut self.point.topics {
            for SavedPartition { history, .. } in &mut saved.partitions {
                if history
                    .covers_ms
                    .replace(covers_ms.max(history.started_ms))
                    .is_some()
                {
                    continue;
                }
                history.initial_bytes = history.bytes;
                if covers_ms.saturating_sub(history.started_ms) > saved.topic.tombstone_window_ms()
                {
                    self.reporter.warn(&format!("copying topic {name} took longer than its delete.retention.ms, so the backup may have keys that were deleted meanwhile"));
                }
            }
        }
    }

    fn end(&mut self, topic: &str, cause: &str) {
        self.replaced.push(topic.to_owned());
        let Some(last_point) = self.point.last_complete else {
            return;
        };
        self.reporter.warn(&format!(
            "topic {topic} was {cause} after point {last_point}"
        ));
        let ended = &mut self.point.ended;
        ended.retain(|old| old.topic != topic || old.last_point != last_point);
        ended.drain(..ended.len().saturating_sub(ENDED_MAX - 1));
        ended.push(Ended {
            topic: topic.to_owned(),
            cause: cause.to_owned(),
            time_ms: now_ms(),
            last_point,
        });
    }

    fn start_partition(&mut self) -> SavedPartition {
        SavedPartition {
            start: 0,
            history: self.start_history(),
            successor: None,
            hole: None,
        }
    }

    fn start_history(&mut self) -> History {
        self.point.histories += 1;
        History {
            id: HistoryId(self.point.histories - 1),
            first_point: self.point.number,
            started_ms: now_ms(),
            covers_ms: None,
            cursor: Cursor::default(),
            bytes: 0,
            initial_bytes: 0,
        }
    }

    fn partition(&mut self, partition: &TopicPartition) -> &mut SavedPartition {
        let saved = self.point.topics.get_mut(partition.topic.as_str());
        &mut saved.expect("it is in the point").partitions[partition.index as usize]
    }
}

impl SavedPartition {
    fn history(&mut self, role: Role) -> Option<&mut History> {
        match role {
            Role::Current => Some(&mut self.history),
            Role::Successor => self.successor.as_mut(),
        }
    }
}

#[cfg(test)]
mod tests;
