//! Finds lost and damaged objects, and repairs them while the source has their records.
//!
//! Each scrub finds every missing object from a listing, and reads a share of the others. A repair
//! fetches the same batches again, and stores them as the pack's rest, which also serves the earlier
//! points. If the source has compacted them since, the writer copies the partition again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_base::mutate;
use trialog_wire::batch::{self, crc32c};
use trialog_wire::ids::Uuid;

use super::catalog;
use super::extents::Walk;
use super::format::{Extent, HistoryId, Pack};
use super::packs::{self, REST_SUFFIX, Runs};
use super::point::{Needs, Point, Scrubbed};
use crate::io::{Response, Result, Store, TopicPartition, Unusable};
use crate::topic::partition;
use crate::{Mutant, Run};

/// A smaller object counts as this large, which bounds the number of requests.
const OBJECT_BYTES_MIN: u64 = 64 << 10;

/// A backup and its source.
pub trait Repairer {
    /// The backup.
    fn store(&mut self) -> &mut dyn Store;
    /// Fetches the batches from `offset` on, with retries.
    fn fetch(
        &mut self,
        partition: &TopicPartition,
        topic_id: Uuid,
        offset: i64,
    ) -> Result<Response>;
}

/// A scrub that the writer wants. It may run on another thread.
pub struct Scrub {
    pub(super) point: u64,
    pub(super) previous: Scrubbed,
    pub(super) interval_ms: i64,
    pub(super) bytes_min: u64,
}

/// The result of a [`Scrub`].
pub struct Findings {
    /// The histories that it could not repair.
    pub(super) damaged: BTreeSet<HistoryId>,
    /// The indexes that no later point needs.
    pub(super) unused_links: BTreeSet<u64>,
    pub(super) scrubbed: Scrubbed,
}

/// What is wrong with the objects of a point.
#[derive(Default)]
pub struct Inspection {
    /// Each with only its damaged extents, and the reason.
    pub packs: Vec<(Pack, Unusable)>,
    /// The histories with offsets that no readable index has, each with the first of those.
    pub gaps: BTreeMap<HistoryId, i64>,
    pub lost_links: Vec<u64>,
    unused_links: BTreeSet<u64>,
    last_read: String,
}

impl Scrub {
    /// Checks the point's objects, and repairs what it can.
    pub fn run(self, io: &mut dyn Repairer) -> Result<Findings> {
        let store = io.store();
        let (point, now_ms) = (catalog::point(store, self.point)?, store.now_ms());
        let elapsed_ms = self
            .previous
            .time_ms
            .map_or(0, |ms| now_ms.saturating_sub(ms));
        let share = elapsed_ms.clamp(0, self.interval_ms) as u128;
        let budget = |total: u64| {
            let bytes = u128::from(total) * share / self.interval_ms.max(1) as u128;
            self.bytes_min.max(bytes as u64)
        };
        let reading = Reading {
            after: &self.previous.pack,
            through_point: 0,
            budget: &budget,
        };
        let inspection = inspect(store, &point, &point.needs(), &reading)?;
        let (mut damaged, mut unused_links) = (
            BTreeSet::from_iter(inspection.gaps.into_keys()),
            inspection.unused_links,
        );
        if damaged.is_empty() {
            unused_links.extend(inspection.lost_links);
        }
        for (pack, why) in inspection.packs {
            mutate!(io.store().mutants(), Mutant::IgnoreDamagedObject => continue);
            io.store().warn(&format!(
                "{}, so it is repaired from the source",
                why.of(&Pack::key(&pack.name)).message
            ));
            damaged.extend(repair(io, &point, &pack)?);
        }
        let scrubbed = Scrubbed {
            pack: inspection.last_read,
            time_ms: Some(now_ms),
        };
        Ok(Findings {
            damaged,
            unused_links,
            scrubbed,
        })
    }
}

/// The packs that an inspection reads: those that follow the name `after`, and then the first ones.
pub struct Reading<'a> {
    pub after: &'a str,
    /// The packs that follow `after` are all read up to this point's, whatever the budget.
    pub through_point: u64,
    /// Returns the bytes of the others to read, given the total size.
    pub budget: &'a dyn Fn(u64) -> u64,
}

/// Checks that all needed extents have an object, and reads some of those.
pub fn inspect(
    store: &mut dyn Store,
    point: &Point,
    needs: &Needs,
    reading: &Reading<'_>,
) -> Result<Inspection> {
    let Reading { after, budget, .. } = *reading;
    let stored = store.list(Pack::FOLDER)?;
    let exists = |name: &String| stored.binary_search(name).is_ok();
    let mut inspection = Inspection::default();
    let (mut unread, mut sizes) = (needs.clone(), BTreeMap::new());
    let mut walk = Walk::new(store, point, needs.clone())?;
    while let Some((number, packs)) = walk.read(store)? {
        let Ok(packs) = packs else {
            inspection.lost_links.push(number);
            continue;
        };
        inspection
            .unused_links
            .extend(packs.is_empty().then_some(number));
        for mut pack in packs {
            for extent in &pack.extents {
                let offsets = unread.get_mut(&extent.history).expect("it is needed");
                if extent.from > offsets.start {
                    inspection
                        .gaps
                        .entry(extent.history)
                        .or_insert(offsets.start);
                }
                offsets.start = extent.to;
            }
            pack.extents.retain(|extent| extent.len > 0);
            if exists(&pack.name) || exists(&(pack.name.clone() + REST_SUFFIX)) {
                sizes.insert(pack.name.clone(), pack.listed_bytes().max(OBJECT_BYTES_MIN));
            } else if !pack.extents.is_empty() {
                inspection.packs.push((pack, Unusable::Missing));
            }
        }
    }
    for (history, offsets) in unread.iter().filter(|(_, offsets)| !offsets.is_empty()) {
        inspection.gaps.entry(*history).or_insert(offsets.start);
    }

    let (mut budget, mut chosen) = (budget(sizes.values().sum()), BTreeSet::new());
    let (earlier, later): (Vec<_>, Vec<_>) =
        sizes.iter().partition(|(name, _)| name.as_str() <= after);
    for (name, bytes) in later.into_iter().chain(earlier) {
        let is_required = name.as_str() > after
            && Pack::point_of(name).is_some_and(|number| number <= reading.through_point);
        if !is_required {
            if budget == 0 {
                break;
            }
            budget = budget.saturating_sub(*bytes);
        }
        inspection.last_read.clone_from(name);
        chosen.insert(name);
    }
    let mut walk = Walk::new(store, point, needs.clone())?;
    while let Some((_, packs)) = walk.read(store)? {
        for pack in packs
            .into_iter()
            .flatten()
            .filter(|pack| chosen.contains(&pack.name))
        {
            inspection.packs.extend(damaged_part(store, point, pack)?);
        }
    }
    catalog::require_readable(store, point.number)?;
    Ok(inspection)
}

fn damaged_part(
    store: &mut dyn Store,
    point: &Point,
    mut pack: Pack,
) -> Result<Option<(Pack, Unusable)>> {
    let runs = packs::load(store, &pack)?;
    let Some(why) = runs.iter().find_map(|run| run.clone().err()) else {
        return Ok(None);
    };
    catalog::require_readable(store, point.number)?;
    let mut runs = runs.iter();
    pack.extents
        .retain(|_| runs.next().is_some_and(|run| run.is_err()));
    Ok(Some((pack, why)))
}

/// Adds the damaged extents to the pack's rest. Returns the histories that stay damaged.
fn repair(io: &mut dyn Repairer, point: &Point, pack: &Pack) -> Result<Vec<HistoryId>> {
    let mut origins = BTreeMap::new();
    for (name, index, saved) in point.partitions() {
        for history in [&saved.history].into_iter().chain(&saved.successor) {
            origins.insert(history.id, (name, index, history.start));
        }
    }
    let (mut repaired, mut damaged) = (Runs::new(), Vec::new());
    for extent in &pack.extents {
        let Some(&(name, index, start)) = origins.get(&extent.history) else {
            continue;
        };
        match fetch_again(
            io,
            &partition(name, index),
            point.topics[name].topic.uuid(),
            extent,
            start,
        ) {
            Some(batches) => drop(repaired.insert(
                extent.history,
                Run {
                    from: extent.from,
                    to: extent.to,
                    batches,
                },
            )),
            None => damaged.push(extent.history),
        }
    }
    if repaired.is_empty() {
        return Ok(damaged);
    }
    let store = io.store();
    match packs::read_rest(store, &pack.name)? {
        Ok(intact) => repaired = intact.into_iter().chain(repaired).collect(),
        Err(Unusable::Missing | Unusable::Damaged(_)) => {}
        // It may return from an archive, with extents that the source has deleted.
        Err(Unusable::Unreadable(_)) => {
            return Ok(damaged.into_iter().chain(repaired.into_keys()).collect());
        }
    }
    store.put(
        &packs::rest_key(&pack.name),
        packs::encode_rest(&pack.name, &repaired)?,
    )?;
    Ok(damaged)
}

/// The batches of an extent, if the source has exactly those. None is below `start`.
fn fetch_again(
    io: &mut dyn Repairer,
    partition: &TopicPartition,
    topic_id: Uuid,
    extent: &Extent,
    start: i64,
) -> Option<Bytes> {
    let (mut offset, mut batches) = (extent.from.max(start), Vec::new());
    while offset < extent.to && batches.len() < extent.len as usize {
        let before = offset;
        match io.fetch(partition, topic_id, offset).ok()? {
            Response::Records { block, .. } => {
                for batch in batch::batches(&block).map_while(std::result::Result::ok) {
                    let next = batch.header.next_offset().0;
                    if next > offset && next <= extent.to {
                        batches.extend_from_slice(&batch.bytes);
                    }
                    offset = offset.max(next);
                }
            }
            Response::OutOfRange { start, .. } => offset = start,
            Response::Diverged { .. } => return None,
        }
        if offset <= before {
            return None;
        }
    }
    (batches.len() == extent.len as usize && crc32c(&batches) == extent.crc).then(|| batches.into())
}
