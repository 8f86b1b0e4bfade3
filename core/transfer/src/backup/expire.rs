//! Deletes old points, and then the objects that no point needs. A backup may run meanwhile.
//!
//! The oldest remaining point decides. A later one needs an older object only for a history that
//! this point has too, and never below its start. Nothing newer than this point is deleted. A pack
//! that has mostly expired is replaced by its rest, so at most half of any object is waste.
//!
//! A point that the backup has abandoned never decides, because the later ones do not build on it.
//!
//! A point must be old both on this machine's clock and on the backup's `timeline`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use trialog_base::mutate;
use trialog_wire::batch;

use super::catalog::{self, Doubt, NO_BACKUP};
use super::extents::Walk;
use super::format::{Document, HistoryId, Index, Pack};
use super::hold;
use super::packs::{self, REST_SUFFIX, Runs};
use super::point::{Needs, Point, TopicCut};
use super::scrub::Inspection;
use super::timeline;
use crate::io::{Error, Result, Store, Unusable};
use crate::{Mutant, Run};

/// Whether an expiry changes the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// It deletes the objects.
    Delete,
    /// It only counts them.
    DryRun,
}

/// What an expiry has deleted.
#[derive(Debug, Default, Serialize)]
pub struct Expiry {
    /// The oldest point that remains.
    pub oldest_point: u64,
    /// The number of deleted points.
    pub points: usize,
    /// The number of deleted data objects.
    pub objects: usize,
    /// The number of deleted indexes.
    pub indexes: usize,
    /// The number of data objects that were replaced by the part that is still needed.
    pub shrunk: usize,
}

/// What the remaining points no longer need.
#[derive(Default)]
struct Waste {
    objects: Vec<String>,
    indexes: Vec<String>,
    /// The packs that may be mostly waste, each with its stored size.
    sparse: Vec<(Pack, u64)>,
}

/// Keeps what is needed to restore to any time in the last `keep_ms`, each topic's last intact
/// point, and the points that restores hold.
pub fn expire(store: &mut dyn Store, keep_ms: i64, removal: Removal) -> Result<Expiry> {
    let mut points = catalog::numbers(store)?;
    let newest = catalog::newest(store, &points)?.ok_or_else(|| Error::fatal(NO_BACKUP))?;
    let mut abandoned =
        Vec::from_iter(points.extract_if(.., |number| newest.abandoned.contains(number)));
    let oldest = choose_oldest(store, &points, &newest, keep_ms)?;
    points.retain(|number| *number < oldest.number);
    abandoned.retain(|number| *number < oldest.number);
    let needs = oldest.needs();
    mutate!(store.mutants(), Mutant::ExpireNeededObject => let needs = needs_of_newest(store)?);
    let waste = find_waste(store, &oldest, &needs)?;
    let mut expiry = Expiry {
        oldest_point: oldest.number,
        points: abandoned.len() + points.len(),
        ..Expiry::default()
    };
    // In this order, every point that survives a kill is intact, and the next run finds the rest.
    if removal == Removal::Delete {
        for number in catalog::chain(store, &oldest)? {
            if points.binary_search(&number).is_ok() {
                repair_index(store, number)?;
            }
        }
        // Otherwise a kill could leave one as the oldest point.
        delete(
            store,
            "abandoned points",
            abandoned.into_iter().map(Point::key).collect(),
        )?;
        delete(
            store,
            "points",
            points.into_iter().map(Point::key).collect(),
        )?;
    }
    if held_point(store, &newest, removal)?.is_some_and(|held| held < oldest.number) {
        store.warn("no data is deleted, because a restore reads a point that has just expired");
        return Ok(expiry);
    }
    expiry.objects = waste.objects.len();
    expiry.indexes = waste.indexes.len();
    if removal == Removal::Delete {
        delete(store, "data objects", waste.objects)?;
        delete(store, "indexes", waste.indexes)?;
    }
    for (pack, stored_bytes) in &waste.sparse {
        expiry.shrunk += usize::from(shrink(store, pack, *stored_bytes, &needs, removal)?);
    }
    Ok(expiry)
}

fn choose_oldest(
    store: &mut dyn Store,
    points: &[u64],
    newest: &Point,
    keep_ms: i64,
) -> Result<Point> {
    let mut oldest = oldest_by_age(store, points, newest, keep_ms)?;
    if let Some(held) = held_point(store, newest, Removal::DryRun)?.filter(|held| *held < oldest) {
        store.note(&format!("point {held} stays, because a restore holds it"));
        oldest = cut_until(store, points, held)?.map_or(0, |point| point.number);
    }
    if oldest > points[0] {
        let damaged = damaged_topics(store, points, oldest)?;
        let intact = last_intact(store, points, newest, &damaged)?;
        mutate!(store.mutants(), Mutant::ExpireLastGoodPoint => let intact = None);
        if let Some(intact) = intact.filter(|intact| *intact < oldest) {
            store.warn(&format!("point {intact} stays, because later points are damaged. `trialog backup run` repairs them"));
            oldest = intact;
        }
    }
    let index = points.partition_point(|number| *number <= oldest);
    catalog::point(store, points[index.saturating_sub(1)])
}

/// The point that restores the time `keep_ms` ago, or 0.
fn oldest_by_age(
    store: &mut dyn Store,
    points: &[u64],
    newest: &Point,
    keep_ms: i64,
) -> Result<u64> {
    let cut_of = |last: Option<Point>| last.and_then(|point| point.last_cut_point()).unwrap_or(0);
    let now_ms = store.now_ms();
    let time_ms = now_ms.saturating_sub(keep_ms);
    let by_clock = cut_of(catalog::last_until(store, points, time_ms, Doubt::Earlier)?);
    let time_ms = timeline::present_ms(newest, now_ms).saturating_sub(keep_ms);
    let by_timeline = cut_of(catalog::last_on_timeline(store, points, time_ms)?);
    let oldest = by_clock.min(by_timeline);
    mutate!(store.mutants(), Mutant::ExpireByWallClock => let oldest = by_clock);
    let first = oldest.max(points[0]);
    if first < by_clock {
        store.note(&format!("point {first} stays, although it is too old by this machine's clock. The time since the newest point does not count, and neither does an unusual pause of the backup, because a clock may be wrong"));
    }
    Ok(oldest)
}

/// The last remaining point with a cut, up to point `number`.
fn cut_until(store: &mut dyn Store, points: &[u64], number: u64) -> Result<Option<Point>> {
    for number in points.iter().rev().filter(|other| **other <= number) {
        if let Ok(point) = Point::read(store, *number)?
            && point.has_cut()
        {
            return Ok(Some(point));
        }
    }
    Ok(None)
}

/// The topics that an expiring point may restore, although the point `first_kept` cannot.
///
/// It skips the packs that the first point has too, because their damage spares none of the points
/// between. So successive expiries read each pack once.
fn damaged_topics(store: &mut dyn Store, points: &[u64], first_kept: u64) -> Result<Vec<String>> {
    let Some(point) = cut_until(store, points, first_kept)? else {
        return Ok(Vec::new());
    };
    let shared =
        Point::read(store, points[0])?.map(|first| needs_of(cuts_of(&first).values().copied()));
    let shared = shared.unwrap_or_default();
    let is_new = |pack: &Pack| {
        Pack::point_of(&pack.name).is_none_or(|number| number > points[0])
            || pack.extents.iter().any(|extent| {
                shared
                    .get(&extent.history)
                    .is_none_or(|offsets| extent.to > offsets.end)
            })
    };
    let mut cuts = cuts_of(&point);
    let damage = find_damage(store, &point, &needs_of(cuts.values().copied()), &is_new)?;
    cuts.retain(|_, cut| {
        cut.partitions
            .iter()
            .any(|cut| damage.contains_key(&cut.history))
    });
    Ok(cuts.into_keys().map(str::to_owned).collect())
}

fn cuts_of(point: &Point) -> BTreeMap<&str, &TopicCut> {
    let topics = point.topics.iter();
    topics
        .filter_map(|(name, saved)| Some((name.as_str(), saved.cut.as_ref()?)))
        .collect()
}

fn needs_of<'a>(cuts: impl Iterator<Item = &'a TopicCut>) -> Needs {
    let partitions = cuts.flat_map(|cut| &cut.partitions);
    let needs = partitions.map(|cut| (cut.history, cut.offsets.clone()));
    needs.filter(|(_, offsets)| !offsets.is_empty()).collect()
}

/// The oldest among the last intact points of these topics, apart from deleted ones.
fn last_intact(
    store: &mut dyn Store,
    points: &[u64],
    newest: &Point,
    topics: &[String],
) -> Result<Option<u64>> {
    let mut oldest = None;
    let names = topics
        .iter()
        .filter(|name| newest.topics.contains_key(*name));
    // For each topic, the point to look at next.
    let mut candidates = BTreeMap::from_iter(names.map(|name| (name.as_str(), newest.number)));
    while let Some(number) = candidates.values().max().copied()
        && let Some(point) = cut_until(store, points, number)?
    {
        let due = candidates.extract_if(.., |_, candidate| *candidate >= point.number);
        let all = cuts_of(&point);
        let cuts = Vec::from_iter(due.filter_map(|(name, _)| Some((name, *all.get(name)?))));
        let needs = needs_of(cuts.iter().map(|(_, cut)| *cut));
        let damage = find_damage(store, &point, &needs, &|_| true)?;
        for (name, cut) in cuts {
            let mut next = None;
            for first in cut
                .partitions
                .iter()
                .filter_map(|cut| damage.get(&cut.history))
            {
                let spared = last_spared(store, points, point.number, name, first)?;
                next = Some(spared.min(next.unwrap_or(spared)));
            }
            match next {
                Some(number) => _ = candidates.insert(name, number),
                None => oldest = Some(point.number),
            }
        }
    }
    Ok(oldest)
}

/// The first damage in a history.
struct FirstDamage {
    history: HistoryId,
    offset: i64,
    /// No earlier point uses the damaged object.
    point: u64,
}

/// The last point before `damaged` whose cut may not need the damaged offsets. The copy runs ahead
/// of the cuts, so that can be a point that was written after them.
fn last_spared(
    store: &mut dyn Store,
    points: &[u64],
    damaged: u64,
    topic: &str,
    damage: &FirstDamage,
) -> Result<u64> {
    let position = |limit: u64| points.partition_point(|number| *number < limit);
    let mut range = position(damage.point)..position(damaged);
    let mut spared = damage.point.min(damaged).saturating_sub(1);
    while !range.is_empty() {
        let middle = range.start.midpoint(range.end);
        let is_spared = Point::read(store, points[middle])?.is_ok_and(|point| {
            let cut = point.topics.get(topic).and_then(|saved| saved.cut.as_ref());
            let mut partitions = cut.iter().flat_map(|cut| &cut.partitions);
            partitions.all(|cut| cut.history != damage.history || cut.offsets.end <= damage.offset)
        });
        if is_spared {
            (spared, range.start) = (points[middle], middle + 1);
        } else {
            range.end = middle;
        }
    }
    Ok(spared)
}

fn find_damage(
    store: &mut dyn Store,
    point: &Point,
    needs: &Needs,
    is_read: &dyn Fn(&Pack) -> bool,
) -> Result<BTreeMap<HistoryId, FirstDamage>> {
    let mut inspection = Inspection::list(store, point, needs)?;
    inspection.read(store, point, needs, is_read)?;
    let lost = inspection
        .lost_links
        .last()
        .copied()
        .unwrap_or(point.number);
    let mut found = Vec::from_iter(
        inspection
            .gaps
            .iter()
            .map(|(history, offset)| (*history, *offset, lost)),
    );
    for (pack, _) in &inspection.packs {
        let number = Pack::point_of(&pack.name).unwrap_or(point.number);
        found.extend(
            pack.extents
                .iter()
                .map(|extent| (extent.history, extent.from, number)),
        );
    }
    found.sort_unstable();
    found.dedup_by_key(|(history, ..)| *history);
    Ok(found
        .into_iter()
        .map(|(history, offset, point)| {
            (
                history,
                FirstDamage {
                    history,
                    offset,
                    point,
                },
            )
        })
        .collect())
}

/// The oldest point that a restore holds. It may delete the holds that have lapsed.
fn held_point(store: &mut dyn Store, newest: &Point, removal: Removal) -> Result<Option<u64>> {
    mutate!(store.mutants(), Mutant::ExpireHeldPoint => return Ok(None));
    let mut holds = hold::list(store)?;
    let lapsed = Vec::from_iter(
        holds
            .extract_if(.., |hold| hold.has_lapsed(store, newest))
            .map(|hold| hold.key),
    );
    // Another user may own them, and they do no harm.
    if removal == Removal::Delete
        && let Err(error) = store.delete(lapsed)
    {
        store.warn(&error.message);
    }
    Ok(holds.iter().map(|hold| hold.point).min())
}

fn needs_of_newest(store: &mut dyn Store) -> Result<Needs> {
    Ok(catalog::choose(store, catalog::Choice::Newest)?.needs())
}

/// The packs of an index that cannot be read stay.
fn find_waste(store: &mut dyn Store, oldest: &Point, needs: &Needs) -> Result<Waste> {
    let stored = store.list(Pack::FOLDER)?;
    let exists = |name: &String| stored.binary_search(name).is_ok();
    let (mut used_packs, mut used_indexes, mut unknown) =
        (BTreeSet::new(), BTreeSet::new(), Vec::new());
    let (mut waste, mut previous) = (Waste::default(), 0);
    let mut walk = Walk::new(store, oldest, needs.clone())?;
    while let Some((number, packs)) = walk.read(store)? {
        if let Err(why) = &packs {
            unknown.push(previous + 1..=number);
            if *why != Unusable::Missing {
                store.warn(&format!(
                    "{}, so its objects stay",
                    why.of(&Index::key(number)).message
                ));
            }
        }
        previous = number;
        used_indexes.extend((packs != Ok(Vec::new())).then_some(number));
        for pack in packs.into_iter().flatten() {
            let has_rest = exists(&(pack.name.clone() + REST_SUFFIX));
            let rest = if has_rest {
                packs::describe_rest(store, &pack.name)?
            } else {
                None
            };
            let own_bytes = if exists(&pack.name) { pack.bytes } else { 0 };
            let stored_bytes = own_bytes + rest.as_ref().map_or(0, |rest| rest.bytes);
            let extents = rest
                .as_ref()
                .filter(|_| own_bytes == 0)
                .map_or(&pack.extents, |rest| &rest.extents);
            let entire = extents.iter().filter(|extent| {
                needs
                    .get(&extent.history)
                    .is_some_and(|offsets| extent.from >= offsets.start)
            });
            used_packs.insert(pack.name.clone());
            if 2 * entire.map(|extent| u64::from(extent.len)).sum::<u64>() < stored_bytes {
                waste.sparse.push((pack, stored_bytes));
            }
        }
    }
    for name in &stored {
        let is_known = Pack::point_of(name).is_some_and(|number| {
            number <= oldest.number && !unknown.iter().any(|numbers| numbers.contains(&number))
        });
        if is_known && !used_packs.contains(name.trim_end_matches(REST_SUFFIX)) {
            waste.objects.push(Pack::key(name));
        }
    }
    let mut indexes = Index::numbers(store)?;
    indexes.retain(|number| *number < oldest.number && !used_indexes.contains(number));
    waste.indexes = indexes.into_iter().map(Index::key).collect();
    Ok(waste)
}

/// Replaces a pack by its needed batches, if those are intact and take at most half the space.
fn shrink(
    store: &mut dyn Store,
    pack: &Pack,
    stored_bytes: u64,
    needs: &Needs,
    removal: Removal,
) -> Result<bool> {
    let mut runs = Runs::new();
    for (extent, run) in pack.extents.iter().zip(packs::load(store, pack)?) {
        let Ok(run) = run else {
            return Ok(false);
        };
        runs.insert(
            extent.history,
            without_expired(run, needs[&extent.history].start),
        );
    }
    let rest = packs::encode_rest(&pack.name, &runs)?;
    let is_smaller = 2 * rest.len() as u64 <= stored_bytes;
    if is_smaller && removal == Removal::Delete {
        store.put(&packs::rest_key(&pack.name), rest)?;
        store.delete(vec![Pack::key(&pack.name)])?;
    }
    Ok(is_smaller)
}

fn without_expired(run: Run, start: i64) -> Run {
    let batches = batch::batches(&run.batches).map_while(std::result::Result::ok);
    let expired = batches
        .take_while(|batch| batch.header.next_offset().0 <= start)
        .last();
    Run {
        from: run.from.max(start),
        to: run.to,
        batches: run
            .batches
            .slice(expired.map_or(0, |batch| batch.at + batch.bytes.len())..),
    }
}

/// Replaces a missing or damaged index by the copy in its point, before that expires.
fn repair_index(store: &mut dyn Store, number: u64) -> Result<()> {
    if Index::read(store, number)?.is_err()
        && let Ok(point) = Point::read(store, number)?
    {
        store.put(&Index::key(number), point.index.encode()?.into())?;
    }
    Ok(())
}

fn delete(store: &mut dyn Store, kind: &str, keys: Vec<String>) -> Result<()> {
    if !keys.is_empty() {
        store.note(&format!("deleting {kind}: {}", keys.len()));
    }
    store.delete(keys)
}
