//! Decides which time the copy covers, and which group offsets are safe to restore with it.
//!
//! Suppose that an application commits its input offset 100 in a transaction with output at offset
//! 40, and the backup reads that commit. If the point ended before the output's marker, a restore
//! would abort the output, and the group would skip its input. So offsets enter a point only when
//! the copy has the markers of all transactions that began below the ends read after them.

use std::collections::VecDeque;

use trialog_client::{Offsets, TopicPartition};
use trialog_cursor::Cursor;

use super::format::Point;
use crate::groups::{Groups, MARKER_DELAY_MAX_MS};

/// The oldest goals stay, because a backup that is behind would never reach the newest.
const GOALS_MAX: usize = 4;

/// The group offsets of the source after `time_ms`, and its high watermarks after those.
pub struct Goal {
    pub time_ms: i64,
    pub groups: Groups,
    /// They take effect with the group offsets, because a restore raises those to the log start.
    pub starts: Offsets,
    pub ends: Offsets,
}

/// The goals whose group offsets are not in the point yet, oldest first.
#[derive(Default)]
pub struct Goals {
    open: VecDeque<Goal>,
    /// The newest goal whose offsets are in the point. A restarted history must reach it again.
    settled: Option<Goal>,
}

impl Goals {
    pub fn push(&mut self, goal: Goal) {
        self.open.truncate(GOALS_MAX - 1);
        self.open.push_back(goal);
    }

    /// Moves the newest safe group offsets into `point`. Returns the time that the copy covers.
    pub fn review(&mut self, point: &mut Point) -> Option<i64> {
        let mut newest_first = self.open.iter().rev().chain(&self.settled);
        let covers_ms = newest_first.find(|goal| goal.is_reached(point))?.time_ms;
        let is_safe = |goal: &Goal| {
            goal.time_ms <= covers_ms
                && (covers_ms.saturating_sub(goal.time_ms) >= MARKER_DELAY_MAX_MS
                    || goal.open_transaction(point).is_none())
        };
        if let Some(index) = self.open.iter().rposition(is_safe)
            && let Some(mut goal) = self.open.drain(..=index).next_back()
        {
            point.groups = std::mem::take(&mut goal.groups);
            point.groups_ms = Some(goal.time_ms);
            goal.move_starts(point);
            self.settled = Some(goal);
        }
        Some(covers_ms)
    }

    /// The partition and first offset of a transaction that has held back two goals.
    pub fn obstacle(&self, point: &Point) -> Option<(TopicPartition, i64)> {
        self.open.get(1).filter(|goal| goal.is_reached(point))?;
        self.open[0].open_transaction(point)
    }

    /// The source's high watermark at the newest goal.
    pub fn end(&self, partition: &TopicPartition) -> Option<i64> {
        self.open
            .back()
            .or(self.settled.as_ref())?
            .ends
            .get(partition)
            .copied()
    }

    /// Rewinds the groups to the start of a topic whose offsets now belong to other records.
    pub fn rewind(&mut self, point: &mut Point, topic: &str) {
        let all = self
            .open
            .iter_mut()
            .map(|goal| &mut goal.groups)
            .chain([&mut point.groups]);
        let commits = all
            .flat_map(Groups::values_mut)
            .flat_map(|group| &mut group.commits);
        commits
            .filter(|commit| commit.topic == topic)
            .for_each(|commit| commit.offset = 0);
    }
}

impl Goal {
    fn move_starts(&self, point: &mut Point) {
        for (partition, start) in &self.starts {
            let topic = point.topics.get_mut(partition.topic.as_str());
            let saved = topic.and_then(|topic| topic.partitions.get_mut(partition.index as usize));
            // An older log start may belong to the history before a truncation.
            if let Some(saved) = saved.filter(|saved| self.time_ms > saved.history.started_ms) {
                saved.start = saved.start.max(*start);
            }
        }
    }

    fn is_reached(&self, point: &Point) -> bool {
        self.cursors(point)
            .all(|(_, end, cursor)| cursor.has_reached(end))
    }

    fn open_transaction(&self, point: &Point) -> Option<(TopicPartition, i64)> {
        self.cursors(point).find_map(|(partition, end, cursor)| {
            let first = cursor.first_unstable().filter(|first| *first < end)?;
            Some((partition.clone(), first))
        })
    }

    /// It omits the topics that were deleted since.
    fn cursors<'a>(
        &'a self,
        point: &'a Point,
    ) -> impl Iterator<Item = (&'a TopicPartition, i64, &'a Cursor)> {
        self.ends.iter().filter_map(|(partition, end)| {
            let saved = point
                .topics
                .get(partition.topic.as_str())?
                .partitions
                .get(partition.index as usize)?;
            Some((partition, *end, &saved.history.cursor))
        })
    }
}

#[cfg(test)]
mod tests;
