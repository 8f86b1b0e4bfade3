//! The rate, lag and stuck partitions of each group, over a series of samples.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use serde::Serialize;
use trialog_client::{Client, Offsets, TopicPartition, groups};
use trialog_wire::wire::Str;

use super::arrivals::Arrivals;
use super::per_second;
use super::sample::Sample;
use crate::lag::{self, Backlog, Lookahead, Progress, Readable};

/// Consumers commit every few seconds, so their rate is measured over up to this time.
const RATE_WINDOW: Duration = Duration::from_secs(30);
/// Of the partitions in which a group has advanced, only the most lagging are examined.
const EXAMINED_PER_GROUP: usize = 4;

#[derive(Serialize)]
pub struct GroupRow {
    pub group: String,
    pub r#type: String,
    pub state: String,
    pub members: Option<usize>,
    /// The number of partitions that the group reads.
    pub partitions: usize,
    /// How fast the group's committed offsets advance.
    pub records_per_second: Option<f64>,
    pub lag: Option<i64>,
    /// The age of the oldest record that waits.
    pub lag_seconds: Option<u64>,
    pub stuck_partitions: Vec<String>,
    /// The group has no commit in any of the stuck partitions, so it may be healthy.
    pub stuck_without_commit: bool,
}

/// What earlier samples have shown of the groups.
pub struct GroupWatch {
    stuck_after: Duration,
    pub lookahead: Lookahead,
    histories: BTreeMap<Str, History>,
}

#[derive(Default)]
struct History {
    /// The start and length of recent intervals, and the offsets that the group advanced in each.
    advances: VecDeque<(Instant, Duration, u64)>,
    /// How long a record has been seen to wait for a member, since the partition's last commit.
    /// Unlike the coordinator's report, it covers Apache Kafka and a group that keeps rebalancing.
    waits: BTreeMap<TopicPartition, Duration>,
    /// The partitions that have been seen without a backlog, so `waits` has their whole wait. A
    /// record's timestamp can be much older: it may be an event time, or from a long transaction.
    caught_up: BTreeSet<TopicPartition>,
    arrivals: BTreeMap<TopicPartition, Arrivals>,
}

impl GroupWatch {
    pub fn new(stuck_after: Duration) -> GroupWatch {
        GroupWatch {
            stuck_after,
            lookahead: Lookahead::default(),
            histories: BTreeMap::new(),
        }
    }

    pub fn rows(&mut self, client: &mut Client, before: &Sample, after: &Sample) -> Vec<GroupRow> {
        self.look_ahead(client, before, after);
        self.histories.retain(|id, _| after.groups.contains_key(id));
        let mut rows = Vec::new();
        for (id, group) in &after.groups {
            let mut row = GroupRow {
                group: id.to_string(),
                r#type: groups::type_of(&group.listed),
                state: group.listed.group_state.to_string(),
                members: group.members,
                partitions: group.progress.as_ref().map_or(0, |it| it.partitions.len()),
                records_per_second: None,
                lag: None,
                lag_seconds: None,
                stuck_partitions: Vec::new(),
                stuck_without_commit: false,
            };
            if let Some(progress) = &group.progress {
                let backlogs = self.backlogs(progress, &after.readable);
                row.lag = progress.total(|key| match &progress.share_lags {
                    Some(lags) => lags.get(key).copied(),
                    None => Some(backlogs.get(key)?.count()),
                });
                let history = self.histories.entry(id.clone()).or_default();
                history.add_arrivals(&backlogs, [before, after]);
                row.lag_seconds = history.lag_seconds(row.lag, &backlogs, after.time);
                if let Some(earlier) = committed(before, id) {
                    let interval = (before.time, after.time - before.time);
                    row.records_per_second = Some(history.add_advance(interval, earlier, progress));
                    history.add_waits(interval.1, earlier, progress, &backlogs);
                }
                history.add_caught_up(progress, &backlogs);
                let stuck = self.stuck(client, id, progress, &backlogs);
                row.stuck_partitions = stuck.iter().map(ToString::to_string).collect();
                row.stuck_without_commit = lag::is_without_commit(progress, &stuck);
            }
            rows.push(row);
        }
        rows.sort_by_key(|row| {
            let is_stuck = !row.stuck_partitions.is_empty();
            let has_members = row.members.is_some_and(|members| members > 0);
            let rate = row.records_per_second.unwrap_or_default().ceil() as u64;
            let is_certain = is_stuck && !row.stuck_without_commit;
            Reverse((is_certain, is_stuck, has_members || rate > 0, row.lag, rate))
        });
        rows
    }

    /// Examines the partitions without progress first, because they may be stuck.
    fn look_ahead(&mut self, client: &mut Client, before: &Sample, after: &Sample) {
        let (mut standing, mut advancing) = (Vec::new(), Vec::new());
        for (id, group) in &after.groups {
            let Some(progress) = group.progress.as_ref().filter(|it| it.share_lags.is_none())
            else {
                continue;
            };
            let partitions = progress.partitions.iter();
            let unread = partitions.filter_map(|key| after.readable.unread(progress, key));
            let mut unread = Vec::from_iter(unread.filter(|(_, count)| *count > 0));
            unread.sort_by_key(|(_, count)| Reverse(*count));
            let earlier = committed(before, id).unwrap_or(&progress.committed);
            let limit = advancing.len() + EXAMINED_PER_GROUP;
            for (position, _) in unread {
                if earlier.get(&position.0) == progress.committed.get(&position.0) {
                    standing.push(position);
                } else if advancing.len() < limit {
                    advancing.push(position);
                }
            }
        }
        self.lookahead
            .retain(&standing.iter().chain(&advancing).collect());
        self.lookahead.scan(client, &after.readable, &standing);
        self.lookahead.scan(client, &after.readable, &advancing);
    }

    /// Empty for a share group.
    fn backlogs(&self, group: &Progress, readable: &Readable) -> BTreeMap<TopicPartition, Backlog> {
        let partitions = group
            .partitions
            .iter()
            .filter(|_| group.share_lags.is_none());
        BTreeMap::from_iter(partitions.filter_map(|key| {
            let (position, _) = readable.unread(group, key)?;
            Some((key.clone(), self.lookahead.backlog(readable, &position)?))
        }))
    }

    fn stuck<'a>(
        &self,
        client: &mut Client,
        id: &Str,
        group: &'a Progress,
        backlogs: &BTreeMap<TopicPartition, Backlog>,
    ) -> Vec<&'a TopicPartition> {
        let History {
            waits, caught_up, ..
        } = &self.histories[id];
        let is_long = |time: Option<&Duration>| time.is_some_and(|time| *time >= self.stuck_after);
        let is_old = |key: &TopicPartition| {
            let backlog = backlogs.get(key).filter(|_| !caught_up.contains(key));
            backlog.is_some_and(|backlog| backlog.is_older_than(self.stuck_after))
        };
        let mut stalled = BTreeMap::new();
        if group.assigned.iter().any(is_old) {
            stalled = lag::stalled(client, id, group).unwrap_or_default();
        }
        let assigned = group.assigned.iter();
        let stuck = assigned
            .filter(|key| is_long(waits.get(key)) || (is_old(key) && is_long(stalled.get(key))));
        stuck.collect()
    }
}

impl History {
    /// Returns the rate over the recent intervals. A rewind counts as no advance.
    fn add_advance(
        &mut self,
        (start, time): (Instant, Duration),
        earlier: &Offsets,
        group: &Progress,
    ) -> f64 {
        let advances = group.committed.iter().filter_map(|(key, offset)| {
            u64::try_from(offset.saturating_sub(*earlier.get(key)?)).ok()
        });
        let advance = advances.fold(0, u64::saturating_add);
        self.advances
            .retain(|(old, ..)| start + time - *old <= RATE_WINDOW);
        self.advances.push_back((start, time, advance));
        let advances = self.advances.iter().map(|(.., advance)| *advance);
        let time = self.advances.iter().map(|(_, time, _)| *time).sum();
        per_second(advances.fold(0, u64::saturating_add), time)
    }

    /// The first refresh has two samples, and each later refresh adds only `after`.
    fn add_arrivals(
        &mut self,
        backlogs: &BTreeMap<TopicPartition, Backlog>,
        [before, after]: [&Sample; 2],
    ) {
        let arrivals = backlogs.iter().filter_map(|(key, backlog)| {
            let end = after.readable.end(key)?;
            let next = end.saturating_sub(backlog.count());
            let earlier = self.arrivals.get(key).copied().or_else(|| {
                Some(Arrivals::after(
                    None,
                    next,
                    before.readable.end(key)?,
                    before.time,
                ))
            });
            Some((key.clone(), Arrivals::after(earlier, next, end, after.time)))
        });
        self.arrivals = arrivals.collect();
    }

    /// `None` if records may wait, and none of them has been examined.
    fn lag_seconds(
        &self,
        lag: Option<i64>,
        backlogs: &BTreeMap<TopicPartition, Backlog>,
        time: Instant,
    ) -> Option<u64> {
        if lag == Some(0) {
            return Some(0);
        }
        let ages = backlogs.iter().filter_map(|(key, backlog)| {
            Some(backlog.age()?.min(self.arrivals.get(key)?.wait_max(time)))
        });
        ages.max().map(|age| age.as_secs())
    }

    fn add_caught_up(&mut self, group: &Progress, backlogs: &BTreeMap<TopicPartition, Backlog>) {
        self.caught_up.retain(|key| group.partitions.contains(key));
        let empty = backlogs
            .iter()
            .filter(|(_, backlog)| **backlog == Backlog::Empty);
        self.caught_up.extend(empty.map(|(key, _)| key.clone()));
    }

    fn add_waits(
        &mut self,
        time: Duration,
        earlier: &Offsets,
        group: &Progress,
        backlogs: &BTreeMap<TopicPartition, Backlog>,
    ) {
        let waits = backlogs.iter().filter(|(key, backlog)| {
            matches!(backlog, Backlog::Records { .. })
                && earlier.get(key) == group.committed.get(key)
        });
        let waits = waits.map(|(key, _)| {
            let waited = match self.waits.get(key) {
                Some(waited) if group.assigned.contains(key) => *waited + time,
                Some(waited) => *waited,
                None => Duration::ZERO,
            };
            (key.clone(), waited)
        });
        self.waits = waits.collect();
    }
}

fn committed<'a>(sample: &'a Sample, id: &Str) -> Option<&'a Offsets> {
    Some(&sample.groups.get(id)?.progress.as_ref()?.committed)
}
