//! Deletes old points, and then the objects that no point needs. A backup may run meanwhile.
//!
//! The oldest remaining point decides. A later one needs an older object only for a history that
//! this point has too, and never below its start. Nothing newer than this point is deleted.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use trialog_client::{Error, Result};

use super::format::{Document, Index, Pack, Point};
use super::store::Store;
use super::threads::run_ahead;

const INDEXES_AHEAD: usize = 3;
const DELETIONS_AHEAD: usize = 15;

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
}

/// Keeps what is needed to restore to `time_ms` or later, so always the newest complete point.
pub fn expire(store: &Store, time_ms: i64, removal: Removal) -> Result<Expiry> {
    let mut points = store.points()?;
    let first = *points
        .first()
        .ok_or_else(|| Error::fatal("there is no backup at this location"))?;
    let last_complete = store
        .last_until(time_ms)?
        .and_then(|point| point.last_complete);
    let oldest = store.point(last_complete.unwrap_or(first).max(first))?;
    points.retain(|number| *number < oldest.number);
    let (objects, indexes) = find_unused(store, &oldest, &points, removal)?;
    let expiry = Expiry {
        oldest_point: oldest.number,
        points: points.len(),
        objects: objects.len(),
        indexes: indexes.len(),
    };
    if removal == Removal::Delete {
        // In this order, every point that survives a kill is intact, and the next run finds the rest.
        for (kind, keys) in [
            ("points", points.into_iter().map(Point::key).collect()),
            ("data objects", objects),
            ("indexes", indexes),
        ] {
            delete_all(store, kind, keys)?;
        }
    }
    Ok(expiry)
}

/// The keys of the unused data objects and indexes. The objects of a damaged index stay.
fn find_unused(
    store: &Store,
    oldest: &Point,
    expiring: &[u64],
    removal: Removal,
) -> Result<(Vec<String>, Vec<String>)> {
    let starts = BTreeMap::from_iter(oldest.partitions().flat_map(|(_, _, saved)| {
        [&saved.history]
            .into_iter()
            .chain(&saved.successor)
            .map(|history| (history.id, saved.start))
    }));
    let mut numbers = BTreeSet::from_iter(store.numbers::<Index>()?);
    numbers.retain(|number| *number <= oldest.number);
    numbers.extend(expiring);
    let indexes = run_ahead(
        INDEXES_AHEAD,
        numbers.into_iter().map(|number| {
            let (store, backup_id) = (store.clone(), oldest.backup_id.clone());
            let loses_copy = removal == Removal::Delete && expiring.binary_search(&number).is_ok();
            move || -> Result<_> {
                if loses_copy {
                    store.repair_index(number)?;
                }
                Ok((number, store.index(number, &backup_id)?))
            }
        }),
    );
    let (mut known, mut used, mut unused_indexes) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for result in indexes {
        let (number, mut packs) = match result? {
            (number, Ok(index)) => (number, index.packs),
            (number, Err(why)) => {
                store.reporter().warn(&format!(
                    "{} {why}, so its objects stay",
                    Index::key(number)
                ));
                continue;
            }
        };
        packs.retain(|pack| {
            pack.extents.iter().any(|extent| {
                starts
                    .get(&extent.history)
                    .is_some_and(|start| extent.to > *start)
            })
        });
        unused_indexes
            .extend((packs.is_empty() && number < oldest.number).then(|| Index::key(number)));
        used.extend(packs.into_iter().map(|pack| pack.name));
        known.insert(number);
    }
    let mut names = store.list(Pack::FOLDER)?;
    names.retain(|name| {
        Pack::point_of(name).is_some_and(|number| known.contains(&number)) && !used.contains(name)
    });
    Ok((
        names.iter().map(|name| Pack::key(name)).collect(),
        unused_indexes,
    ))
}

fn delete_all(store: &Store, kind: &str, keys: Vec<String>) -> Result<()> {
    if !keys.is_empty() {
        store
            .reporter()
            .note(&format!("deleting {kind}: {}", keys.len()));
    }
    let deletions = keys.into_iter().map(|key| {
        let store = store.clone();
        move || store.delete(&key)
    });
    run_ahead(DELETIONS_AHEAD, deletions).collect()
}
