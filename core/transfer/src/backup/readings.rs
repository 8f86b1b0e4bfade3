//! Decides which group offsets are safe to restore with a topic.
//!
//! Suppose that an application commits its input offset 100 in a transaction with output at offset
//! 40, and the backup reads that commit. If the output's cut ended before the marker, a restore
//! would abort the output, and the group would skip its input. So offsets are safe with a cut only
//! if it has the markers of all transactions that began below the ends read after them.

use std::collections::BTreeSet;

use trialog_base::mutate;

use super::cuts::Cut;
use super::point::{Point, Reading, SavedTopic};
use crate::Mutant;
use crate::groups::{Groups, MARKER_DELAY_MAX_MS};
use crate::io::Mutants;

/// The group offsets that are not yet safe with every topic, oldest first.
pub struct Readings {
    open: Vec<Reading>,
    /// The survey of the newest one that is safe with the topics that have the shared cut.
    settled: u64,
}

/// An open transaction that holds back group offsets.
pub struct Obstacle {
    pub index: usize,
    pub offset: i64,
}

impl Readings {
    pub fn new(point: &Point) -> Readings {
        Readings {
            open: Vec::from_iter(point.newer_groups.clone()),
            settled: 0,
        }
    }

    /// The oldest ones stay, because a slow topic or a long transaction would never reach the newest.
    pub fn push(&mut self, reading: Reading) {
        let unsettled = self
            .open
            .partition_point(|open| open.survey <= self.settled);
        self.open.truncate(unsettled + 2);
        if unsettled > 2 {
            self.open.drain(1..unsettled - 1);
        }
        self.open.push(reading);
    }

    /// The ids of all groups that the backup has.
    pub fn ids(&self, point: &Point) -> BTreeSet<String> {
        let newest = self
            .open
            .last()
            .map_or(&point.groups, |reading| &reading.groups);
        newest.keys().cloned().collect()
    }

    /// The newest one from before the offsets of this survey.
    pub fn newest(&self, survey: u64) -> Option<&Reading> {
        self.open.iter().rfind(|reading| reading.survey <= survey)
    }

    /// What keeps the newest offsets from being safe with a topic that has reached `cut`.
    pub fn obstacle(&self, name: &str, saved: &SavedTopic, cut: &Cut) -> Option<Obstacle> {
        obstacle(self.newest(cut.survey)?, name, saved, cut)
    }

    /// Notes the newest offsets that are safe with each of the topics that take `cut`.
    ///
    /// The `revoking` ones have a marker that a restore turns into an abort. So they lack an output
    /// for as long as its other parts hold back any topic.
    pub fn review(
        &self,
        topics: &mut [(&String, &mut SavedTopic)],
        revoking: &BTreeSet<String>,
        cut: &Cut,
        mutants: &mut Mutants,
    ) {
        for reading in self
            .open
            .iter()
            .filter(|reading| reading.survey <= cut.survey)
        {
            let held = Vec::from_iter(
                topics
                    .iter()
                    .map(|(name, saved)| obstacle(reading, name, saved, cut).is_some()),
            );
            let is_any_held = held.contains(&true);
            for ((name, saved), is_held) in topics.iter_mut().zip(held) {
                let is_safe = !(is_held || (is_any_held && revoking.contains(*name)));
                mutate!(mutants, Mutant::SaveUnsafeGroupOffsets => let is_safe = true);
                if is_safe {
                    saved.groups_survey = saved.groups_survey.max(reading.survey);
                }
            }
        }
    }

    /// Gives the point its group offsets. `settled` is the lowest `groups_survey` at the shared cut.
    pub fn save(&mut self, point: &mut Point, settled: u64) {
        self.settled = settled;
        let safe = point.topics.values().map(|saved| saved.groups_survey).min();
        let count = self
            .open
            .partition_point(|reading| Some(reading.survey) <= safe);
        if let Some(reading) = self.open.drain(..count).next_back() {
            point.groups = reading.groups;
            point.groups_ms = Some(reading.time_ms);
        }
        point.newer_groups = self
            .newest(settled)
            .or(self.newest(point.cut_survey()))
            .cloned();
    }

    /// Rewinds the groups to the start of a topic or partition whose offsets have a new meaning.
    pub fn rewind(&mut self, point: &mut Point, topic: &str, index: Option<i32>) {
        let readings = self.open.iter_mut().chain(&mut point.newer_groups);
        for groups in readings
            .map(|reading| &mut reading.groups)
            .chain([&mut point.groups])
        {
            rewind(groups, topic, index);
        }
        for reading in self.open.iter_mut().chain(&mut point.newer_groups) {
            reading.offsets.remove(topic);
        }
    }
}

pub fn rewind(groups: &mut Groups, topic: &str, index: Option<i32>) {
    for commit in groups.values_mut().flat_map(|group| &mut group.commits) {
        if commit.topic == topic && index.is_none_or(|index| index == commit.partition) {
            commit.offset = 0;
        }
    }
}

fn obstacle(reading: &Reading, name: &str, saved: &SavedTopic, cut: &Cut) -> Option<Obstacle> {
    let is_overdue = cut.time_ms.saturating_sub(reading.time_ms) >= MARKER_DELAY_MAX_MS;
    if is_overdue || reading.groups.is_empty() || saved.groups_survey >= reading.survey {
        return None;
    }
    let offsets = reading.offsets.get(name);
    let mut partitions = saved.partitions.iter().zip(&cut.marks[name]).enumerate();
    partitions.find_map(|(index, (saved, marks))| {
        let end = offsets
            .and_then(|offsets| offsets.get(index))
            .map_or(i64::MAX, |offsets| offsets.end);
        let first = saved.history.ledger.first_unstable(marks);
        first
            .filter(|first| *first < end)
            .map(|offset| Obstacle { index, offset })
    })
}
