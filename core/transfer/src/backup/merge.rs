//! Merges the newest indexes and their small packs, so that the cost of a restore follows the size
//! of its data, and not the number of points.
//!
//! Sixteen indexes of one level become one of the next. The next point stores the result. Earlier
//! points keep their own chains, so what was merged expires with them.

use std::collections::{BTreeMap, BTreeSet};

use super::extents::needed;
use super::format::{HistoryId, Pack};
use super::packer::Packer;
use super::point::{Link, Point};
use super::{catalog, packs};
use crate::Run;
use crate::io::{Result, Store, Unusable};

/// The level of an index that is too large to be merged again, or follows an unreadable one.
const SEALED: u8 = u8::MAX;
const READS_AHEAD: usize = 16;

/// Gives the next point its index, which has the `new` packs, and adds that to its chain.
pub fn extend_chain(
    store: &mut dyn Store,
    packer: &mut Packer,
    point: &mut Point,
    new: Vec<Pack>,
) -> Result<()> {
    point.index.packs = new;
    if point.index.packs.is_empty() {
        return Ok(());
    }
    let mut chain = point.chain.take().unwrap_or_default();
    let (mut kept, mut level) = (chain.len(), 0);
    while level < SEALED {
        let peers = chain[..kept]
            .iter()
            .rev()
            .take_while(|link| link.1 == level)
            .count();
        if peers + 1 < packer.sizes.merged_indexes {
            break;
        }
        kept -= peers;
        level += 1;
    }
    if kept < chain.len() {
        let needs = point.needs();
        let mut newest_first = vec![needed(std::mem::take(&mut point.index.packs), &needs)];
        let count = |packs: &[Pack]| packs.iter().map(|pack| pack.extents.len()).sum::<usize>();
        let mut extents = count(&newest_first[0]);
        while chain.len() > kept {
            let packs = match catalog::index(store, chain[chain.len() - 1].0, &point.backup_id)? {
                Ok(index) => Some(needed(index.packs, &needs)),
                // An expiry deletes the indexes that no point needs. A scrub finds any other loss.
                Err(Unusable::Missing) => Some(Vec::new()),
                Err(Unusable::Unreadable(_) | Unusable::Damaged(_)) => None,
            };
            let Some(packs) = packs.filter(|packs| extents + count(packs) <= packer.sizes.extents)
            else {
                level = SEALED;
                break;
            };
            extents += count(&packs);
            newest_first.push(packs);
            chain.pop();
        }
        let packs = newest_first.into_iter().rev().flatten();
        point.index.packs = join_small(store, packer, packs.collect())?;
        store.finish_puts()?;
    }
    chain.push(Link(point.number, level));
    point.chain = Some(chain);
    Ok(())
}

/// Small packs of one class, which no other pack separates in any history.
#[derive(Default)]
struct Series {
    packs: Vec<Pack>,
    histories: BTreeSet<HistoryId>,
    bytes: u64,
}

fn join_small(store: &mut dyn Store, packer: &mut Packer, packs: Vec<Pack>) -> Result<Vec<Pack>> {
    let (mut joined, mut pending) = (Vec::new(), BTreeMap::<u8, Series>::new());
    for pack in packs {
        let is_small = pack.listed_bytes() < packer.sizes.small_pack_bytes;
        let limit = packer.sizes.pack_bytes as u64;
        let ended = pending.extract_if(.., |class, series| {
            if is_small && *class == pack.class {
                series.bytes + pack.listed_bytes() >= limit
            } else {
                pack.extents
                    .iter()
                    .any(|extent| series.histories.contains(&extent.history))
            }
        });
        for (_, series) in Vec::from_iter(ended) {
            joined.extend(join(store, packer, series.packs)?);
        }
        if is_small {
            let series = pending.entry(pack.class).or_default();
            series
                .histories
                .extend(pack.extents.iter().map(|extent| extent.history));
            series.bytes += pack.listed_bytes();
            series.packs.push(pack);
        } else {
            joined.push(pack);
        }
    }
    for series in pending.into_values() {
        joined.extend(join(store, packer, series.packs)?);
    }
    Ok(joined)
}

/// Copies the packs into one. They stay as they are if an extent is damaged or missing.
fn join(store: &mut dyn Store, packer: &mut Packer, packs: Vec<Pack>) -> Result<Vec<Pack>> {
    if packs.len() == 1 {
        return Ok(packs);
    }
    let mut runs: Vec<(HistoryId, Run)> = Vec::new();
    let (mut ends, mut is_intact) = (BTreeMap::new(), true);
    for chunk in packs.chunks(READS_AHEAD) {
        chunk.iter().for_each(|pack| packs::prefetch(store, pack));
        for pack in chunk {
            for (extent, run) in pack.extents.iter().zip(packs::load(store, pack)?) {
                let previous = ends.insert(extent.history, extent.to);
                match run {
                    Ok(run) if previous.is_none_or(|end| end == run.from) => {
                        runs.push((extent.history, run))
                    }
                    Ok(_) | Err(_) => is_intact = false,
                }
            }
        }
    }
    if !is_intact {
        return Ok(packs);
    }
    for (history, run) in &runs {
        packer.add(store, *history, packs[0].class, run)?;
    }
    packer.flush(store)
}
