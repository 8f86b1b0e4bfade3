//! Finds and describes the points of a backup.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::Serialize;
use trialog_client::{Error, Result};

use super::format::{Document, Ended, Index, Point};
use super::store::Store;

/// Which point to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// The newest complete one.
    Newest,
    /// This one, even if it is incomplete.
    Number(u64),
    /// The newest complete one without a record from after this time, in ms since the epoch.
    At(i64),
}

/// A description of a point. Times are in ms since the epoch.
#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    /// Its number.
    pub point: u64,
    /// The source's id.
    pub cluster_id: String,
    /// False if the backup was behind: its partitions end at different times, and may lack keys.
    #[serde(rename = "complete")]
    pub is_complete: bool,
    /// It has no record from after this time.
    pub written_ms: i64,
    /// If it is complete, it has all records from before this time.
    pub covers_ms: Option<i64>,
    /// When its group offsets were read.
    pub groups_ms: Option<i64>,
    /// The offsets of each topic's partitions.
    pub topics: BTreeMap<String, Vec<Range<i64>>>,
    /// The number of groups.
    pub groups: usize,
    /// The number of ACLs.
    pub acls: usize,
    /// The number of entities with quotas.
    pub quotas: usize,
    /// By partition, the last offsets that the source deleted before any point had them.
    pub holes: BTreeMap<String, Range<i64>>,
    /// The topics whose records only earlier points have, oldest first.
    pub ended: Vec<Ended>,
}

impl Summary {
    pub(crate) fn of(point: &Point) -> Summary {
        let topics = point.topics.iter().map(|(name, saved)| {
            (
                name.clone(),
                saved
                    .partitions
                    .iter()
                    .map(|saved| saved.offsets())
                    .collect(),
            )
        });
        let holes = point.partitions().filter_map(|(name, index, saved)| {
            Some((format!("{name}-{index}"), saved.hole.clone()?))
        });
        Summary {
            point: point.number,
            cluster_id: point.cluster_id.clone(),
            is_complete: point.is_complete(),
            written_ms: point.written_ms,
            covers_ms: point.covers_ms.filter(|_| point.is_complete()),
            groups_ms: point.groups_ms,
            topics: topics.collect(),
            groups: point.groups.len(),
            acls: point.access.acls.len(),
            quotas: point.access.quotas.len(),
            holes: holes.collect(),
            ended: point.ended.clone(),
        }
    }
}

/// Returns the numbers of all points, and descriptions of the last `limit` up to `until`. A point
/// that cannot be read is an error in that list.
pub fn list(
    store: &Store,
    until: Choice,
    limit: usize,
) -> Result<(Vec<u64>, Vec<Result<Summary>>)> {
    let mut numbers = store.points()?;
    let all = numbers.clone();
    match until {
        Choice::Newest => {}
        Choice::Number(last) => numbers.retain(|number| *number <= last),
        Choice::At(time_ms) => numbers.truncate(store.count_until(&all, time_ms)?),
    }
    let shown = numbers[numbers.len().saturating_sub(limit)..].iter();
    Ok((
        all,
        shown
            .map(|number| Ok(Summary::of(&store.point(*number)?)))
            .collect(),
    ))
}

impl Store {
    /// The numbers of the points. An index shows that a newer one has been lost, which then counts.
    pub(super) fn points(&self) -> Result<Vec<u64>> {
        let last_index = self.numbers::<Index>()?.pop();
        let mut numbers = self.numbers::<Point>()?;
        numbers.extend(last_index.filter(|index| Some(index) > numbers.last()));
        Ok(numbers)
    }

    /// The newest point, complete or not.
    pub(super) fn newest(&self) -> Result<Option<Point>> {
        let read = |number| {
            self.point(number).map_err(|error| {
                Error::fatal(format_args!("{}. To fall back to the point before, delete {} and {}, or restore with --point", error.message, Point::key(number), Index::key(number)))
            })
        };
        self.points()?.pop().map(read).transpose()
    }

    pub(crate) fn choose(&self, choice: Choice) -> Result<Point> {
        let point = match choice {
            Choice::Number(number) if !self.points()?.contains(&number) => {
                return Err(Error::fatal(format_args!(
                    "{} is missing: that point has expired or was never written, unless it is lost. See `trialog backup list`",
                    Point::key(number)
                )));
            }
            Choice::Number(number) => return self.point(number),
            Choice::Newest => self
                .newest()?
                .ok_or_else(|| Error::fatal("there is no backup at this location"))?,
            Choice::At(time_ms) => self.last_until(time_ms)?.ok_or_else(|| {
                Error::fatal(
                    "the backup has no point from before that time. See `trialog backup list`",
                )
            })?,
        };
        match point.last_complete {
            Some(number) if number == point.number => Ok(point),
            Some(number) => self.point(number),
            None => Err(Error::fatal(format_args!(
                "the backup has no complete point up to point {}. See `trialog backup list`",
                point.number
            ))),
        }
    }

    /// The last point that was written by `time_ms`.
    pub(super) fn last_until(&self, time_ms: i64) -> Result<Option<Point>> {
        let numbers = self.points()?;
        let (earlier, later) = numbers.split_at(self.count_until(&numbers, time_ms)?);
        // If the next point is damaged, its time is unknown, and it may be the requested one.
        later
            .first()
            .map(|number| self.point(*number))
            .transpose()?;
        let last = earlier.last();
        last.map(|number| self.point(*number)).transpose()
    }

    /// The time of the first intact point among `numbers`. The damaged ones before it are no later.
    fn written_ms(&self, numbers: &[u64]) -> Result<Option<i64>> {
        for number in numbers {
            match self.document::<Point>(*number)? {
                Ok(point) => return Ok(Some(point.written_ms)),
                Err(why) => self
                    .reporter()
                    .warn(&format!("{} {why}", Point::key(*number))),
            }
        }
        Ok(None)
    }

    /// A binary search, because a week has 20,000 points.
    fn count_until(&self, numbers: &[u64], time_ms: i64) -> Result<usize> {
        let mut range = 0..numbers.len();
        while !range.is_empty() {
            let middle = range.start.midpoint(range.end);
            if self
                .written_ms(&numbers[middle..range.end])?
                .is_some_and(|ms| ms <= time_ms)
            {
                range.start = middle + 1;
            } else {
                range.end = middle;
            }
        }
        Ok(range.start)
    }
}
