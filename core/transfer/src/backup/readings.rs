//! Decides which group offsets are safe to restore with a topic.
//!
//! Suppose that an application commits its input offset 100 in a transaction with output at offset
//! 40, and the backup reads that commit. If the output's cut ended before the marker, a restore
//! would abort the output, and the group would skip its input. So offsets are safe with a cut only
//! if it has the markers of all transactions that began below the ends read after them.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::mutate;

use super::cuts::Cut;
use super::point::{Point, Reading, SavedTopic, start_of};
use super::survey::Marks;
use crate::Mutant;
use crate::groups::{Group, Groups, INPUT_HOLD_MAX_MS, MARKER_DELAY_MAX_MS};
use crate::io::{Error, Mutants, Offsets};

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
        self.last_groups(point).keys().cloned().collect()
    }

    /// Adds the last known offsets in the topics that deny access, which the source omits.
    pub fn add_hidden(
        &self,
        point: &Point,
        problems: &BTreeMap<String, Error>,
        groups: &mut Groups,
    ) {
        let is_denied = |topic: &str| problems.get(topic).is_some_and(|error| !error.is_retriable);
        for (id, last) in self.last_groups(point) {
            let listed = groups.get(id).map(Group::by_partition).unwrap_or_default();
            let hidden = last.commits.iter().filter(|commit| {
                is_denied(&commit.topic) && !listed.contains_key(&commit.topic_partition())
            });
            let hidden = Vec::from_iter(hidden.cloned());
            if !hidden.is_empty() {
                let group = groups.entry(id.clone()).or_insert_with(|| Group {
                    kind: last.kind,
                    commits: Vec::new(),
                    properties: last.properties.clone(),
                });
                group.commits.extend(hidden);
            }
        }
    }

    /// The highest log starts that the topics `names` may get with `cut`, if another topic lags.
    ///
    /// A restore with that topic takes the point's older group offsets, so it needs their input
    /// even if the source has deleted it. A group without such an offset begins at the log start.
    pub fn held_starts(&self, point: &Point, names: &BTreeSet<String>, cut: &Cut) -> Offsets {
        let mut starts = Offsets::new();
        let newest = self.newest(cut.survey).map_or(0, |reading| reading.survey);
        let mut others = point
            .topics
            .iter()
            .filter(|(name, _)| !names.contains(*name));
        let is_held = others.any(|(_, saved)| {
            let lag_ms = saved
                .cut
                .as_ref()
                .map(|last| last.covers_ms.abs_diff(cut.time_ms));
            saved.groups_survey < newest && lag_ms.is_some_and(|ms| ms < INPUT_HOLD_MAX_MS)
        });
        if !is_held {
            return starts;
        }
        for (id, group) in point.groups.iter().chain(self.last_groups(point)) {
            let older = point
                .groups
                .get(id)
                .map(Group::by_partition)
                .unwrap_or_default();
            for partition in group.by_partition().into_keys() {
                let offset = older.get(&partition).map_or(0, |commit| commit.offset);
                let offset = offset.max(start_of(&point.groups_starts, &partition));
                let start = starts.entry(partition).or_insert(offset);
                *start = offset.min(*start);
            }
        }
        starts
    }

    fn last_groups<'a>(&'a self, point: &'a Point) -> &'a Groups {
        self.open
            .last()
            .map_or(&point.groups, |reading| &reading.groups)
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
    /// for as long as its other parts hold back any topic. That can take offsets back: `orders` has
    /// the commit in a cut that `payments` misses, and loses it in the next one, which has both.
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
            for (name, saved) in topics.iter_mut() {
                let is_safe = obstacle(reading, name, saved, cut).is_none();
                mutate!(mutants, Mutant::SaveUnsafeGroupOffsets => let is_safe = true);
                if is_safe {
                    saved.groups_survey = saved.groups_survey.max(reading.survey);
                }
            }
        }
        let lowest = topics.iter().map(|(_, saved)| saved.groups_survey).min();
        for (_, saved) in topics
            .iter_mut()
            .filter(|(name, _)| revoking.contains(*name))
        {
            mutate!(mutants, Mutant::IgnoreRevokedCommit => continue);
            saved.groups_survey = lowest.unwrap_or(saved.groups_survey);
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
            point.groups_starts = reading.starts();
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
        point.groups_starts.remove(topic);
    }
}

pub fn rewind(groups: &mut Groups, topic: &str, index: Option<i32>) {
    for commit in groups.values_mut().flat_map(|group| &mut group.commits) {
        if commit.topic == topic && index.is_none_or(|index| index == commit.partition) {
            commit.offset = 0;
        }
    }
}

/// Lowers the offsets that lie beyond the ends which were read after them.
///
/// A group can keep offset 23 of an earlier topic while the new one ends at 16. Its consumer then
/// resets its position. A later point with a longer log must not make it skip the records below 23.
pub fn limit_to_ends(
    groups: &mut Groups,
    marks: &BTreeMap<String, Vec<Marks>>,
    mutants: &mut Mutants,
) {
    for commit in groups.values_mut().flat_map(|group| &mut group.commits) {
        let index = usize::try_from(commit.partition).ok();
        let marks = marks.get(&commit.topic).zip(index);
        if let Some(marks) = marks.and_then(|(marks, index)| marks.get(index)) {
            mutate!(mutants, Mutant::KeepOffsetBeyondEnd if commit.offset > marks.before => continue);
            commit.offset = commit.offset.min(marks.before);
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
