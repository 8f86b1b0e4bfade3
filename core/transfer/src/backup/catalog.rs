//! Finds and describes the points of a backup.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::Serialize;

use super::format::{self, Document, ENTIRE, Index};
use super::point::{ClockStep, Ended, Point, Split};
use super::timeline;
use crate::io::{Error, Found, Result, Store, Unusable};

pub const NO_BACKUP: &str = "there is no backup at this location";
/// A clock that goes back by less has made no step.
pub const CLOCK_STEP_MIN_MS: i64 = 60_000;

/// Which point to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// The newest one with a cut.
    Newest,
    /// This one, even without a cut.
    Number(u64),
    /// The newest one with a cut, and without a record from after this time, in ms since the epoch.
    At(i64),
}

/// Which point a time finds, if that depends on which of two clocks was wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The one that the gaps between the points suggest.
    Likelier,
    /// The earlier one, because an expiry cannot be undone.
    Earlier,
}

/// A description of a point. Times are in ms since the epoch.
#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    /// Its number.
    pub point: u64,
    /// The source's id.
    pub cluster_id: String,
    /// False if the backup was behind in any topic, or could not read all topics, groups or ACLs.
    #[serde(rename = "complete")]
    pub is_complete: bool,
    /// It has no record from after this time.
    pub written_ms: i64,
    /// If it is complete, it has all records from before this time.
    pub covers_ms: Option<i64>,
    /// The same for the topics that do not lag. Without a cut, its partitions end at different
    /// times, and may lack keys.
    pub cut_ms: Option<i64>,
    /// When its group offsets were read that are safe with every topic.
    pub groups_ms: Option<i64>,
    /// The offsets of each topic's partitions.
    pub topics: BTreeMap<String, Vec<Range<i64>>>,
    /// The topics that end earlier than the others, or hold back group offsets.
    pub lagging: BTreeMap<String, Lag>,
    /// The transactions that were committing at the cut, and that their markers do not identify.
    pub splits: Vec<Split>,
    /// Release 0.6.0 has ended the partitions of a topic at different times, so `splits` is partial.
    #[serde(rename = "unknown_splits")]
    pub has_unknown_splits: bool,
    /// Why its group offsets or ACLs are those of an earlier point.
    pub omission: Option<String>,
    /// The patterns of selected topics that the user may not describe, so it may lack topics.
    pub hidden: Vec<String>,
    /// The same for groups. They do not make it partial.
    pub hidden_groups: Vec<String>,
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

/// A topic that is behind in a point.
#[derive(Clone, Debug, Serialize)]
pub struct Lag {
    /// The point has its records from before this time. `None` if it has none.
    pub covers_ms: Option<i64>,
    /// The reason, as a clause.
    pub cause: String,
}

impl Summary {
    pub(crate) fn of(point: &Point) -> Summary {
        let topics = point.contents().into_iter().map(|(name, cut)| {
            let partitions = cut.partitions.into_iter();
            (name, partitions.map(|cut| cut.offsets).collect())
        });
        let holes = point.partitions().filter_map(|(name, index, saved)| {
            let hole = saved.hole.clone()?;
            Some((format!("{name}-{index}"), hole))
        });
        let shared = point.last_cut.as_ref().filter(|_| point.has_cut());
        let lagging = point.topics.iter().filter_map(|(name, saved)| {
            let lag = Lag {
                covers_ms: saved.cut.as_ref().map(|cut| cut.covers_ms),
                cause: shared.and(saved.lag.clone())?,
            };
            Some((name.clone(), lag))
        });
        let newer = point.newer_groups.as_ref();
        // Only format 1 has cuts without a survey.
        let mut cuts = point.topics.values().filter_map(|saved| saved.cut.as_ref());
        Summary {
            point: point.number,
            cluster_id: point.cluster_id.clone(),
            is_complete: point.is_complete(),
            written_ms: point.written_ms,
            covers_ms: point.covers_ms.filter(|_| point.is_complete()),
            cut_ms: shared.map(|shared| shared.time_ms),
            groups_ms: point.groups_ms,
            topics: topics.collect(),
            lagging: lagging.collect(),
            splits: shared
                .map(|shared| shared.splits.clone())
                .unwrap_or_default(),
            has_unknown_splits: shared.is_some() && cuts.any(|cut| cut.survey == 0),
            omission: shared.and_then(|shared| shared.omission.clone()),
            hidden: shared
                .map(|shared| shared.hidden.clone())
                .unwrap_or_default(),
            hidden_groups: shared
                .map(|shared| shared.hidden_groups.clone())
                .unwrap_or_default(),
            groups: newer.map_or(&point.groups, |newer| &newer.groups).len(),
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
    store: &mut dyn Store,
    until: Choice,
    limit: usize,
) -> Result<(Vec<u64>, Vec<Result<Summary>>)> {
    let all = numbers(store)?;
    let count = match until {
        Choice::Newest => all.len(),
        Choice::Number(last) => all.partition_point(|number| *number <= last),
        Choice::At(time_ms) => count_until(store, &all, time_ms, Doubt::Likelier)?,
    };
    let shown = all[count.saturating_sub(limit)..count].iter();
    let summaries = shown
        .map(|number| Ok(Summary::of(&point(store, *number)?)))
        .collect();
    Ok((all, summaries))
}

/// The numbers of the points. An index shows that a newer one has been lost, which then counts.
pub fn numbers(store: &mut dyn Store) -> Result<Vec<u64>> {
    let last_index = Index::numbers(store)?.pop();
    let mut numbers = Point::numbers(store)?;
    numbers.extend(last_index.filter(|index| Some(index) > numbers.last()));
    Ok(numbers)
}

pub fn point(store: &mut dyn Store, number: u64) -> Result<Point> {
    let why = match Point::read(store, number)? {
        Ok(point) if point.number == number => return Ok(point),
        Ok(_) => Unusable::damaged("it contradicts its name"),
        Err(why) => why,
    };
    Err(why.of(&Point::key(number)))
}

/// The last of these points, with a cut or not.
pub fn newest(store: &mut dyn Store, numbers: &[u64]) -> Result<Option<Point>> {
    let Some(&number) = numbers.last() else {
        return Ok(None);
    };
    let error = match point(store, number) {
        Ok(point) => return Ok(Some(point)),
        Err(error) => error.message,
    };
    if is_corrupt(store, number)? {
        return Err(Error::fatal(format_args!(
            "{error}. `trialog backup run` continues from the last intact point. Until then, restore with --point"
        )));
    }
    Err(Error::fatal(format_args!(
        "{error}. To fall back to the point before, delete {} and {}, or restore with --point",
        Point::key(number),
        Index::key(number)
    )))
}

/// The point that a backup continues: the last of these that is not corrupt. It warns of the others.
pub fn last_intact(store: &mut dyn Store, numbers: &[u64]) -> Result<Option<Point>> {
    let mut errors = Vec::new();
    for (index, &number) in numbers.iter().enumerate().rev() {
        match point(store, number) {
            Ok(point) => {
                for error in errors {
                    store.warn(&format!(
                        "{error}, so the backup continues from point {number}, and copies the later records again"
                    ));
                }
                return Ok(Some(point));
            }
            Err(error) if is_corrupt(store, number)? => errors.push(error.message),
            Err(_) => return newest(store, &numbers[..=index]),
        }
    }
    match errors.first() {
        None => Ok(None),
        Some(error) => Err(Error::fatal(format_args!(
            "{error}, and no earlier point is intact. Start a new backup in another location"
        ))),
    }
}

/// Whether the store returns wrong bytes for a point. One that it cannot return may be intact, and
/// so may one of a later release.
fn is_corrupt(store: &mut dyn Store, number: u64) -> Result<bool> {
    let Ok(object) = store.read(&Point::key(number), ENTIRE)? else {
        return Ok(false);
    };
    if format::later_version(&object).is_some() {
        // No checksum covers the version, but the index of a point has the same one.
        return Ok(Index::read(store, number)?.is_ok());
    }
    Ok(!Point::decode(&object).is_ok_and(|point| point.number == number))
}

pub fn choose(store: &mut dyn Store, choice: Choice) -> Result<Point> {
    let numbers = numbers(store)?;
    let last = match choice {
        Choice::Number(number) if !numbers.contains(&number) => {
            return Err(Error::fatal(format_args!(
                "{} is missing: that point has expired or was never written, unless it is lost. See `trialog backup list`",
                Point::key(number)
            )));
        }
        Choice::Number(number) => return point(store, number),
        Choice::Newest => newest(store, &numbers)?.ok_or_else(|| Error::fatal(NO_BACKUP))?,
        Choice::At(time_ms) => {
            last_until(store, &numbers, time_ms, Doubt::Likelier)?.ok_or_else(|| {
                Error::fatal(
                    "the backup has no point from before that time. See `trialog backup list`",
                )
            })?
        }
    };
    match last.last_cut_point() {
        Some(number) if number == last.number => Ok(last),
        Some(number) => point(store, number),
        None => Err(Error::fatal(format_args!(
            "the backup has no complete point up to point {}. See `trialog backup list`",
            last.number
        ))),
    }
}

/// The last point that was written by `time_ms`.
pub fn last_until(
    store: &mut dyn Store,
    numbers: &[u64],
    time_ms: i64,
    doubt: Doubt,
) -> Result<Option<Point>> {
    let (earlier, later) = numbers.split_at(count_until(store, numbers, time_ms, doubt)?);
    // If the next point is damaged, its time is unknown, and it may be the requested one.
    if let Some(next) = later.first() {
        point(store, *next)?;
    }
    earlier
        .last()
        .map(|number| point(store, *number))
        .transpose()
}

/// The last point from `time_ms` on the backup's timeline, or from before.
pub fn last_on_timeline(
    store: &mut dyn Store,
    numbers: &[u64],
    time_ms: i64,
) -> Result<Option<Point>> {
    let count = search_by(store, numbers, time_ms, timeline::time_of)?;
    first_intact(
        store,
        &Vec::from_iter(numbers[..count].iter().rev().copied()),
    )
}

/// The step of the clock from the time of `point`'s predecessor back to `now_ms`.
///
/// Suppose that a run at 10:00 is two hours ahead. The times are then 09:58, 09:59, 12:00 and 10:01:
/// the step goes back into a gap, of which at least an ordinary gap remains. Daily runs on Sunday,
/// Monday and Tuesday, and then one that is 36 hours behind, leave only half of one.
pub fn clock_step(
    store: &mut dyn Store,
    numbers: &[u64],
    point: &Point,
    now_ms: i64,
) -> Result<ClockStep> {
    let (ordered, _) = in_order(store, numbers, &point.clock_steps, i64::MAX)?;
    let count = search(store, &ordered, now_ms)?;
    let step_ms = point.written_ms.saturating_sub(now_ms);
    let ordinary_ms = gap_ms(store, &ordered, count.saturating_sub(1))?;
    let gaps = gap_ms(store, &ordered, count)?.zip(ordinary_ms);
    Ok(ClockStep {
        point: point.number,
        previous_ms: point.written_ms,
        // Gaps vary a little. No step into an ordinary gap leaves so much of it.
        was_ahead: gaps.is_some_and(|(gap_ms, ordinary_ms)| {
            let remaining_ms = gap_ms.saturating_sub(step_ms);
            remaining_ms >= 0 && remaining_ms > ordinary_ms.saturating_sub(CLOCK_STEP_MIN_MS)
        }),
    })
}

/// How many of the points end with the last one that was written by `time_ms`.
fn count_until(
    store: &mut dyn Store,
    numbers: &[u64],
    time_ms: i64,
    doubt: Doubt,
) -> Result<usize> {
    let mut steps = Vec::new();
    for number in numbers.iter().rev().take(3) {
        if let Ok(point) = Point::read(store, *number)? {
            steps = point.clock_steps;
            break;
        }
    }
    let (mut count, mut behind) = count_with(store, numbers, &steps, time_ms)?;
    if steps.iter().any(|step| step.was_ahead) {
        steps.iter_mut().for_each(|step| step.was_ahead = false);
        if let (earlier, Some(point)) = count_with(store, numbers, &steps, time_ms)?
            && earlier < count
        {
            match doubt {
                Doubt::Earlier => (count, behind) = (earlier, Some(point)),
                Doubt::Likelier => store.warn(&format!("the backup's clock went back before point {point}, probably because it had been ahead. If it was behind instead, the point for that time has later records. See `trialog backup list`")),
            }
        }
    }
    if let Some(point) = behind {
        store.warn(&format!("the backup's clock went back before point {point}, so no later point counts as written by that time. See `trialog backup list`"));
    }
    Ok(count)
}

/// The same for one explanation of the steps. It also returns the second result of [`in_order`].
fn count_with(
    store: &mut dyn Store,
    numbers: &[u64],
    steps: &[ClockStep],
    time_ms: i64,
) -> Result<(usize, Option<u64>)> {
    let (ordered, behind) = in_order(store, numbers, steps, time_ms)?;
    let count = search(store, &ordered, time_ms)?;
    let last = ordered[..count].last();
    Ok((
        numbers.partition_point(|number| Some(number) <= last),
        behind,
    ))
}

/// The points for a search for `time_ms`, whose times rise, and the step that ends them early.
///
/// The times before a step were wrong if they followed a jump, or are still in the future.
/// Otherwise the later ones may be wrong, so they count as no earlier.
fn in_order(
    store: &mut dyn Store,
    numbers: &[u64],
    steps: &[ClockStep],
    time_ms: i64,
) -> Result<(Vec<u64>, Option<u64>)> {
    let now_ms = store.now_ms();
    let (mut ordered, mut later) = (Vec::new(), numbers);
    for &ClockStep {
        point,
        previous_ms,
        was_ahead,
    } in steps
    {
        let earlier;
        (earlier, later) = later.split_at(later.partition_point(|number| *number < point));
        ordered.extend(earlier);
        if ordered.is_empty() {
            continue;
        }
        let Some(next_ms) = written_ms(store, later)? else {
            break;
        };
        if !was_ahead && previous_ms > time_ms && previous_ms <= now_ms {
            return Ok((ordered, Some(point)));
        }
        let count = search(store, &ordered, next_ms)?;
        ordered.truncate(count);
    }
    ordered.extend(later);
    Ok((ordered, None))
}

/// The time between the first `count` points and the others, if it is known.
fn gap_ms(store: &mut dyn Store, numbers: &[u64], count: usize) -> Result<Option<i64>> {
    let Some(last) = count.checked_sub(1) else {
        return Ok(None);
    };
    let times = written_ms(store, &numbers[last..])?.zip(written_ms(store, &numbers[count..])?);
    Ok(times.map(|(from_ms, to_ms)| to_ms.saturating_sub(from_ms)))
}

fn search(store: &mut dyn Store, numbers: &[u64], time_ms: i64) -> Result<usize> {
    search_by(store, numbers, time_ms, |point| point.written_ms)
}

/// A binary search, because a week has 20,000 points.
fn search_by(
    store: &mut dyn Store,
    numbers: &[u64],
    time_ms: i64,
    time_of: fn(&Point) -> i64,
) -> Result<usize> {
    let mut range = 0..numbers.len();
    while !range.is_empty() {
        let middle = range.start.midpoint(range.end);
        let point = first_intact(store, &numbers[middle..range.end])?;
        if point.is_some_and(|point| time_of(&point) <= time_ms) {
            range.start = middle + 1;
        } else {
            range.end = middle;
        }
    }
    Ok(range.start)
}

/// The time of the first intact point among `numbers`. The damaged ones before it are no later.
fn written_ms(store: &mut dyn Store, numbers: &[u64]) -> Result<Option<i64>> {
    Ok(first_intact(store, numbers)?.map(|point| point.written_ms))
}

fn first_intact(store: &mut dyn Store, numbers: &[u64]) -> Result<Option<Point>> {
    for number in numbers {
        match Point::read(store, *number)? {
            Ok(point) => return Ok(Some(point)),
            Err(why) => store.warn(&why.of(&Point::key(*number)).message),
        }
    }
    Ok(None)
}

/// While its point exists, an index has a second copy there.
pub fn index(store: &mut dyn Store, number: u64, backup_id: &str) -> Result<Found<Index>> {
    let index = match Index::read(store, number)? {
        Err(_) => match Point::read(store, number)? {
            Ok(point) => Ok(point.index),
            // An expiry may just have repaired the index, and deleted the point.
            Err(_) => Index::read(store, number)?,
        },
        index => index,
    };
    Ok(index.and_then(|index| {
        let foreign = || Unusable::Damaged("belongs to another backup".to_owned());
        (index.backup_id == backup_id)
            .then_some(index)
            .ok_or_else(foreign)
    }))
}

/// The numbers of the indexes that a point needs, oldest first.
pub fn chain(store: &mut dyn Store, point: &Point) -> Result<Vec<u64>> {
    if let Some(chain) = &point.chain {
        return Ok(chain.iter().map(|link| link.0).collect());
    }
    let first = point
        .partitions()
        .map(|(_, _, saved)| saved.history.first_point)
        .min();
    let mut numbers = [Index::numbers(store)?, Point::numbers(store)?].concat();
    numbers.retain(|number| (first.unwrap_or(u64::MAX)..=point.number).contains(number));
    numbers.sort_unstable();
    numbers.dedup();
    Ok(numbers)
}

/// Repeats a read that the store has failed, because an outage is no damage, even if it ends just
/// now. Fails if the store cannot return the point `number` either.
pub fn read_despite_outage<T>(
    store: &mut dyn Store,
    number: u64,
    read: impl Fn(&mut dyn Store) -> Result<T>,
    has_failed: impl Fn(&T) -> bool,
) -> Result<T> {
    let found = read(store)?;
    if !has_failed(&found) {
        return Ok(found);
    }
    require_readable(store, number)?;
    read(store)
}

pub fn is_unreadable<T>(found: &Found<T>) -> bool {
    matches!(found, Err(Unusable::Unreadable(_)))
}

/// Fails unless the store can return a point. Only then does another failure concern one object.
pub fn require_readable(store: &mut dyn Store, number: u64) -> Result<()> {
    let key = Point::key(number);
    match store.read(&key, 0..1)? {
        Ok(_) => Ok(()),
        Err(Unusable::Missing) => Err(Error::fatal(format_args!(
            "point {number} has expired while it was read. Use a later point"
        ))),
        Err(why) => Err(why.of(&key)),
    }
}

#[cfg(test)]
mod tests;
