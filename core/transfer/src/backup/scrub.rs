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
    /// The needed bytes of each pack that exists.
    sizes: BTreeMap<String, u64>,
}

impl Findings {
    /// Whether any partition must be copied again.
    #[must_use]
    pub fn has_damage(&self) -> bool {
        !self.damaged.is_empty()
    }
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
        let needs = point.needs();
        let mut inspection = Inspection::list(store, &point, &needs)?;
        let total = u128::from(inspection.sizes.values().sum::<u64>());
        let bytes = total * share / self.interval_ms.max(1) as u128;
        let mut chosen =
            inspection.packs_after(&self.previous.pack, self.bytes_min.max(bytes as u64));
        let last_read = chosen.last().cloned().unwrap_or_default();
        chosen.sort_unstable();
        inspection.read(store, &point, &needs, &|pack| {
            chosen.binary_search(&pack.name).is_ok()
        })?;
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
            pack: last_read,
            time_ms: Some(now_ms),
        };
        Ok(Findings {
            damaged,
            unused_links,
            scrubbed,
        })
    }
}

impl Inspection {
    /// Checks that all needed extents have an object.
    pub fn list(store: &mut dyn Store, point: &Point, needs: &Needs) -> Result<Inspection> {
        let stored = store.list(Pack::FOLDER)?;
        let exists = |name: &String| stored.binary_search(name).is_ok();
        let mut inspection = Inspection::default();
        let mut unread = needs.clone();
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
                    let bytes = pack.listed_bytes().max(OBJECT_BYTES_MIN);
                    inspection.sizes.insert(pack.name, bytes);
                } else if !pack.extents.is_empty() {
                    inspection.packs.push((pack, Unusable::Missing));
                }
            }
        }
        for (history, offsets) in unread.iter().filter(|(_, offsets)| !offsets.is_empty()) {
            inspection.gaps.entry(*history).or_insert(offsets.start);
        }
        Ok(inspection)
    }

    /// Also reads the chosen ones among the packs that exist.
    pub fn read(
        &mut self,
        store: &mut dyn Store,
        point: &Point,
        needs: &Needs,
        is_chosen: &dyn Fn(&Pack) -> bool,
    ) -> Result<()> {
        let mut walk = Walk::new(store, point, needs.clone())?;
        while let Some((_, packs)) = walk.read(store)? {
            for pack in packs.into_iter().flatten() {
                if self.sizes.contains_key(&pack.name) && is_chosen(&pack) {
                    self.packs.extend(damaged_part(store, point, pack)?);
                }
            }
        }
        catalog::require_readable(store, point.number)
    }

    /// The packs that follow the name `after`, and then the first ones, up to `budget` bytes.
    fn packs_after(&self, after: &str, mut budget: u64) -> Vec<String> {
        let (earlier, later): (Vec<_>, Vec<_>) = self
            .sizes
            .iter()
            .partition(|(name, _)| name.as_str() <= after);
        let mut chosen = Vec::new();
        for (name, bytes) in later.into_iter().chain(earlier) {
            if budget == 0 {
                break;
            }
            budget = budget.saturating_sub(*bytes);
            chosen.push(name.clone());
        }
        chosen
    }
}

fn damaged_part(
    store: &mut dyn Store,
    point: &Point,
    mut pack: Pack,
) -> Result<Option<(Pack, Unusable)>> {
    let runs = packs::load_despite_outage(store, point.number, &pack)?;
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
    let read = |store: &mut dyn Store| packs::read_rest(store, &pack.name);
    match catalog::read_despite_outage(store, point.number, read, catalog::is_unreadable)? {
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
