//! Reads the records of a point in order, and accounts for every offset.
//!
//! The extents of a history must follow each other from its start to its end. So a missing index
//! shows as a gap, although the indexes of expired records are missing too.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::Range;

use serde::Serialize;

use super::format::{Document, ENTIRE, HistoryId, Index, Pack};
use super::point::{Needs, PartitionCut, Point};
use super::{catalog, packs};
use crate::Run;
use crate::io::{Found, Progress, Result, Store, TopicPartition, Unusable};

const INDEXES_AHEAD: usize = 3;
const PACKS_AHEAD: usize = 12;
const BYTES_AHEAD: u64 = 36 << 20;
const PROGRESS_INTERVAL_MS: i64 = 500;
const NO_INDEX: &str = "their index is missing or damaged";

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

impl Damage {
    pub(crate) fn new(partition: &TopicPartition, offsets: Range<i64>, cause: &str) -> Damage {
        Damage {
            topic: partition.topic.to_string(),
            partition: partition.index,
            offsets,
            cause: cause.to_owned(),
        }
    }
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

/// Reads the indexes of a point, oldest first.
pub struct Walk {
    links: VecDeque<u64>,
    /// So many of the first links are being read.
    prefetched: usize,
    needs: Needs,
    point: u64,
    backup_id: String,
}

impl Walk {
    pub fn new(store: &mut dyn Store, point: &Point, needs: Needs) -> Result<Walk> {
        Ok(Walk {
            links: catalog::chain(store, point)?.into(),
            prefetched: 0,
            needs,
            point: point.number,
            backup_id: point.backup_id.clone(),
        })
    }

    /// The number of the next index, and its packs with their needed extents.
    pub fn read(&mut self, store: &mut dyn Store) -> Result<Option<(u64, Found<Vec<Pack>>)>> {
        while self.prefetched < self.links.len().min(INDEXES_AHEAD) {
            store.prefetch(&Index::key(self.links[self.prefetched]), ENTIRE);
            self.prefetched += 1;
        }
        let Some(number) = self.links.pop_front() else {
            return Ok(None);
        };
        self.prefetched -= 1;
        let index = catalog::read_despite_outage(
            store,
            self.point,
            |store| catalog::index(store, number, &self.backup_id),
            catalog::is_unreadable,
        )?;
        Ok(Some((
            number,
            index.map(|index| needed(index.packs, &self.needs)),
        )))
    }
}

/// The packs that have needed extents, each with only those.
pub fn needed(mut packs: Vec<Pack>, needs: &Needs) -> Vec<Pack> {
    packs.retain_mut(|pack| {
        pack.extents.retain(|extent| {
            let offsets = needs.get(&extent.history);
            offsets.is_some_and(|offsets| extent.to > offsets.start && extent.from < offsets.end)
        });
        !pack.extents.is_empty()
    });
    packs
}

/// The next offsets of a partition.
pub enum Chunk {
    /// It may begin before them, and end after the cut.
    Run(Run),
    Gap(Damage),
}

/// A reading of some partitions of a point.
pub struct Extents {
    walk: Walk,
    point: u64,
    requested: BTreeMap<HistoryId, Requested>,
    packs: VecDeque<Pack>,
    /// So many of the first packs are being read.
    prefetched: usize,
    is_finished: bool,
    progress_at_ms: i64,
    /// The size of the intact extents that it has read.
    pub bytes: u64,
}

struct Requested {
    partition: TopicPartition,
    /// The offsets that are not read yet.
    offsets: Range<i64>,
    /// The size of all extents of its cut, read or not.
    size: u64,
    is_damaged: bool,
}

impl Extents {
    /// Reads each cut from the given offset on, and reports it under the given name.
    pub fn new(
        store: &mut dyn Store,
        point: &Point,
        cuts: &[(TopicPartition, &PartitionCut, i64)],
    ) -> Result<Extents> {
        let (mut needs, mut requested) = (Needs::new(), BTreeMap::new());
        for (partition, cut, from) in cuts.iter().filter(|(_, cut, _)| !cut.offsets.is_empty()) {
            needs.insert(cut.history, cut.offsets.clone());
            let entry = Requested {
                partition: partition.clone(),
                offsets: cut.offsets.start.max(*from)..cut.offsets.end,
                size: 0,
                is_damaged: false,
            };
            requested.insert(cut.history, entry);
        }
        Ok(Extents {
            walk: Walk::new(store, point, needs)?,
            point: point.number,
            requested,
            packs: VecDeque::new(),
            prefetched: 0,
            is_finished: false,
            progress_at_ms: i64::MIN,
            bytes: 0,
        })
    }

    /// The chunks of the next pack. A partition has at most one run, which follows its gaps.
    pub fn read(&mut self, store: &mut dyn Store) -> Result<Option<Vec<(TopicPartition, Chunk)>>> {
        if self.is_finished {
            return Ok(None);
        }
        if store.uptime_ms() >= self.progress_at_ms {
            self.report(store);
        }
        self.read_ahead(store)?;
        let mut chunks = Vec::new();
        if let Some(pack) = self.packs.pop_front() {
            self.prefetched -= 1;
            self.read_pack(store, &pack, &mut chunks)?;
        } else {
            for requested in self.requested.values_mut() {
                chunks.extend(requested.skip_to(i64::MAX, NO_INDEX));
            }
            self.is_finished = true;
            self.report(store);
        }
        if chunks
            .iter()
            .any(|(_, chunk)| matches!(chunk, Chunk::Gap(_)))
        {
            catalog::require_readable(store, self.point)?;
        }
        Ok(Some(chunks))
    }

    /// After the last chunk: the size of each partition that has records.
    pub fn sizes(&self) -> BTreeMap<TopicPartition, u64> {
        let requested = self.requested.values();
        requested
            .map(|requested| (requested.partition.clone(), requested.size))
            .collect()
    }

    fn read_ahead(&mut self, store: &mut dyn Store) -> Result<()> {
        while self.packs.len() < PACKS_AHEAD
            && let Some((number, packs)) = self.walk.read(store)?
        {
            match packs {
                Ok(packs) => packs.into_iter().for_each(|pack| self.enqueue(pack)),
                // It may have had only expired extents. Otherwise they show as a gap.
                Err(Unusable::Missing) => {}
                Err(why) => {
                    catalog::require_readable(store, self.point)?;
                    store.warn(&why.of(&Index::key(number)).message);
                }
            }
        }
        let mut bytes = 0;
        for (index, pack) in self.packs.iter().enumerate().take(PACKS_AHEAD) {
            if index == self.prefetched && bytes <= BYTES_AHEAD {
                packs::prefetch(store, pack);
                self.prefetched += 1;
            }
            bytes += pack.bytes;
        }
        Ok(())
    }

    fn enqueue(&mut self, mut pack: Pack) {
        pack.extents.retain(|extent| {
            let requested = self
                .requested
                .get_mut(&extent.history)
                .expect("it is needed");
            requested.size += u64::from(extent.len);
            extent.to > requested.offsets.start && !requested.offsets.is_empty()
        });
        if !pack.extents.is_empty() {
            self.packs.push_back(pack);
        }
    }

    fn read_pack(
        &mut self,
        store: &mut dyn Store,
        pack: &Pack,
        chunks: &mut Vec<(TopicPartition, Chunk)>,
    ) -> Result<()> {
        let runs = packs::load_despite_outage(store, self.point, pack)?;
        let key = Pack::key(&pack.name);
        for (extent, run) in pack.extents.iter().zip(runs) {
            let requested = self
                .requested
                .get_mut(&extent.history)
                .expect("it is needed");
            chunks.extend(requested.skip_to(extent.from, NO_INDEX));
            match run {
                Ok(run) => {
                    if run.from > requested.offsets.start {
                        chunks.extend(requested.skip_to(run.from, &format!("{key} has expired")));
                    }
                    self.bytes += run.batches.len() as u64;
                    requested.offsets.start = run.to;
                    chunks.push((requested.partition.clone(), Chunk::Run(run)));
                }
                Err(why) => chunks.extend(requested.skip_to(extent.to, &why.of(&key).message)),
            }
        }
        Ok(())
    }

    fn report(&mut self, store: &mut dyn Store) {
        let mut progress = Progress {
            bytes: self.bytes,
            ..Progress::default()
        };
        for requested in self.requested.values() {
            let topic = &requested.partition.topic;
            progress.add_lag(topic, requested.offsets.clone());
            progress
                .stopped
                .extend(requested.is_damaged.then(|| topic.to_string()));
        }
        self.progress_at_ms = store.uptime_ms() + PROGRESS_INTERVAL_MS;
        store.progress(progress);
    }
}

impl Requested {
    fn skip_to(&mut self, offset: i64, cause: &str) -> Option<(TopicPartition, Chunk)> {
        let offsets = self.offsets.start..offset.min(self.offsets.end);
        if offsets.is_empty() {
            return None;
        }
        self.offsets.start = offsets.end;
        self.is_damaged = true;
        let damage = Damage::new(&self.partition, offsets, cause);
        Some((self.partition.clone(), Chunk::Gap(damage)))
    }
}
