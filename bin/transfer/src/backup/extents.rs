//! Reads the records of a point in order, and accounts for every offset.
//!
//! The extents of a history must follow each other from its start to its end. So a missing index
//! shows as a gap, although the indexes of expired records are missing too.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use serde::Serialize;
use trialog_client::{Error, Result, TopicPartition};
use trialog_core::wire::batch::crc32c;
use trialog_cursor::Run;

use super::format::{Document, Extent, History, HistoryId, Index, OBJECT_BYTES_MAX, Pack, Point};
use super::store::{Found, Store};
use super::threads::run_ahead;
use crate::Progress;

const INDEXES_AHEAD: usize = 3;
const PACKS_AHEAD: usize = 3;

/// Offsets that a point should have, but cannot return.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Damage {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The offsets.
    pub offsets: Range<i64>,
    /// The object, and what is wrong with it.
    pub cause: String,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Damage {
            topic,
            partition,
            offsets,
            cause,
        } = self;
        write!(
            f,
            "the backup lacks offsets {} to {} of {topic}-{partition}: {cause}",
            offsets.start,
            offsets.end.saturating_sub(1)
        )
    }
}

/// A reading of some partitions of a point.
#[derive(Default)]
pub struct Extents {
    requested: BTreeMap<HistoryId, Requested>,
    first_point: Option<u64>,
    damage: Vec<Damage>,
    bytes: u64,
}

struct Requested {
    partition: TopicPartition,
    /// The offsets that are not read yet.
    offsets: Range<i64>,
    is_damaged: bool,
}

/// The requested extents of an object, and the bytes from the first to the last of them.
type Loaded = (Pack, u64, Found<Bytes>);

impl Extents {
    /// Adds the `offsets` of a history, which are reported as those of `partition`.
    pub fn request(&mut self, partition: TopicPartition, history: &History, offsets: Range<i64>) {
        if !offsets.is_empty() {
            self.first_point = Some(
                history
                    .first_point
                    .min(self.first_point.unwrap_or(u64::MAX)),
            );
            self.requested.insert(
                history.id,
                Requested {
                    partition,
                    offsets,
                    is_damaged: false,
                },
            );
        }
    }

    /// Passes the runs of each object to `take`, but none from after damage in its partition.
    /// Returns all damage, and the bytes that it has read.
    pub fn read(
        mut self,
        store: &Store,
        point: &Point,
        mut take: impl FnMut(BTreeMap<TopicPartition, Run>) -> Result<()>,
    ) -> Result<(Vec<Damage>, u64)> {
        let mut reporter = store.reporter();
        let first = self.first_point.unwrap_or(u64::MAX);
        let mut numbers = [store.numbers::<Index>()?, store.numbers::<Point>()?].concat();
        numbers.retain(|number| (first..=point.number).contains(number));
        numbers.sort_unstable();
        numbers.dedup();
        let starts = BTreeMap::from_iter(
            self.requested
                .iter()
                .map(|(id, requested)| (*id, requested.offsets.start)),
        );
        let packs = run_ahead(
            INDEXES_AHEAD,
            numbers.into_iter().map(|number| {
                let (store, backup_id) = (store.clone(), point.backup_id.clone());
                move || packs_of(&store, number, &backup_id)
            }),
        );
        let loads = packs.flatten().filter_map(|mut pack| {
            if let Ok(pack) = &mut pack {
                pack.extents.retain(|extent| {
                    starts
                        .get(&extent.history)
                        .is_some_and(|start| extent.to > *start)
                });
                pack.extents.first()?;
            }
            let store = store.clone();
            Some(move || load(&store, pack?))
        });
        reporter.progress(self.progress());
        for loaded in run_ahead(PACKS_AHEAD, loads) {
            take(self.check(loaded?))?;
            if reporter.is_progress_due() {
                reporter.progress(self.progress());
            }
        }
        for requested in self.requested.values_mut() {
            self.damage
                .extend(requested.skip_to(requested.offsets.end, NO_INDEX));
        }
        reporter.progress(self.progress());
        if !self.damage.is_empty() && store.numbers::<Point>()?.first() > Some(&point.number) {
            return Err(Error::fatal(format_args!(
                "point {} has expired while it was read. Pause `trialog backup expire`, and use a later point",
                point.number
            )));
        }
        Ok((self.damage, self.bytes))
    }

    fn check(&mut self, (pack, at, object): Loaded) -> BTreeMap<TopicPartition, Run> {
        let mut runs = BTreeMap::new();
        for extent in &pack.extents {
            let requested = self
                .requested
                .get_mut(&extent.history)
                .expect("it was requested");
            self.damage.extend(requested.skip_to(extent.from, NO_INDEX));
            match object.clone().and_then(|object| slice(&object, at, extent)) {
                Ok(batches) => {
                    self.bytes += batches.len() as u64;
                    requested.offsets.start = extent.to;
                    let run = Run {
                        from: extent.from,
                        to: extent.to,
                        batches,
                    };
                    runs.extend(
                        (!requested.is_damaged).then(|| (requested.partition.clone(), run)),
                    );
                }
                Err(why) => self.damage.extend(
                    requested.skip_to(extent.to, &format!("{} {why}", Pack::key(&pack.name))),
                ),
            }
        }
        runs
    }

    fn progress(&self) -> Progress {
        let mut progress = Progress {
            bytes: self.bytes,
            ..Progress::default()
        };
        for Requested {
            partition,
            offsets,
            is_damaged,
        } in self.requested.values()
        {
            progress.add_lag(&partition.topic, offsets.start..offsets.end);
            progress
                .stopped
                .extend(is_damaged.then(|| partition.topic.to_string()));
        }
        progress
    }
}

const NO_INDEX: &str = "their index is missing or damaged";

impl Requested {
    fn skip_to(&mut self, offset: i64, cause: &str) -> Option<Damage> {
        let offsets = Some(self.offsets.start..offset).filter(|offsets| !offsets.is_empty())?;
        self.offsets.start = offset;
        self.is_damaged = true;
        Some(Damage {
            topic: self.partition.topic.to_string(),
            partition: self.partition.index,
            offsets,
            cause: cause.to_owned(),
        })
    }
}

fn packs_of(store: &Store, number: u64, backup_id: &str) -> Vec<Result<Pack>> {
    match store.index(number, backup_id) {
        Ok(Ok(index)) => index.packs.into_iter().map(Ok).collect(),
        Ok(Err(why)) => {
            store
                .reporter()
                .warn(&format!("{} {why}", Index::key(number)));
            Vec::new()
        }
        Err(error) => vec![Err(error)],
    }
}

fn load(store: &Store, pack: Pack) -> Result<Loaded> {
    let ranges = pack.extents.iter().map(Extent::bytes);
    let start = ranges.clone().map(|range| range.start).min().unwrap_or(0);
    let end = ranges.map(|range| range.end).max().unwrap_or(0);
    let object = store.read(
        &Pack::key(&pack.name),
        start..end.clamp(start + 1, start + OBJECT_BYTES_MAX),
    )?;
    Ok((pack, start, object))
}

/// The batches of `extent` in a part of its object that starts at byte `at`.
fn slice(part: &Bytes, at: u64, extent: &Extent) -> Found<Bytes> {
    let range = extent.bytes();
    match part.get((range.start - at) as usize..(range.end - at) as usize) {
        Some(batches) if crc32c(batches) == extent.crc => Ok(part.slice_ref(batches)),
        Some(_) => Err("is damaged: a checksum is wrong".to_owned()),
        None => Err("is truncated".to_owned()),
    }
}
