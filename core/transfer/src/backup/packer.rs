//! Packs the runs of many partitions into few data objects, and uploads those.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_wire::Parts;

use super::format::{DATA_HEADER, HistoryId, Pack};
use super::packs::{self, Runs};
use crate::Run;
use crate::io::{Result, Store};
use crate::topic::Topic;

/// The sizes of a backup's objects. The simulator lowers them.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// A pack is written when this much is buffered.
    pub pack_bytes: usize,
    /// A merge copies the packs below this size into larger ones.
    pub small_pack_bytes: u64,
    /// So many indexes are merged into one.
    pub merged_indexes: usize,
    /// A point is written at this many extents, and a merge stops there. That bounds the memory.
    pub extents: usize,
    /// The least that a scrub reads.
    pub scrub_bytes: u64,
}

impl Default for Sizes {
    fn default() -> Sizes {
        Sizes {
            pack_bytes: 12 << 20,
            small_pack_bytes: 256 << 10,
            merged_indexes: 16,
            extents: 200_000,
            scrub_bytes: 64 << 20,
        }
    }
}

/// The class of a topic's packs. Few of them then outlive most of their extents.
pub fn class_of(topic: &Topic) -> u8 {
    match (topic.limit("retention.ms"), topic.limit("retention.bytes")) {
        _ if topic.is_compacted() => 1,
        (None, None) => 2,
        (None, Some(_)) => 3,
        (Some(ms), _) => 4 + ms.max(1).ilog(4) as u8,
    }
}

/// Consecutive runs of one history.
struct Buffer {
    class: u8,
    from: i64,
    to: i64,
    /// A copy, because a small slice would keep its entire response in memory.
    batches: Vec<u8>,
}

pub struct Packer {
    pub sizes: Sizes,
    /// Random, so that no two processes write the same object.
    run_id: u64,
    /// The number of the next point, and of the packs that were written for it.
    point: u64,
    written: usize,
    buffers: BTreeMap<HistoryId, Buffer>,
    buffered_bytes: usize,
    /// The packs since the last [`Packer::flush`], and the number of their extents.
    packs: Vec<Pack>,
    packed_extents: usize,
}

impl Packer {
    pub fn new(sizes: Sizes, run_id: u64, point: u64) -> Packer {
        Packer {
            sizes,
            run_id,
            point,
            written: 0,
            buffers: BTreeMap::new(),
            buffered_bytes: 0,
            packs: Vec::new(),
            packed_extents: 0,
        }
    }

    /// The number of extents since the last point.
    pub fn extents(&self) -> usize {
        self.buffers.len() + self.packed_extents
    }

    /// Adds a run to the next point.
    pub fn add(
        &mut self,
        store: &mut dyn Store,
        history: HistoryId,
        class: u8,
        run: &Run,
    ) -> Result<()> {
        let buffer = self.buffers.entry(history).or_insert(Buffer {
            class,
            from: run.from,
            to: run.from,
            batches: Vec::new(),
        });
        assert_eq!(buffer.to, run.from, "a history has no gap");
        buffer.to = run.to;
        buffer.batches.extend_from_slice(&run.batches);
        self.buffered_bytes += run.batches.len();
        while self.buffered_bytes >= self.sizes.pack_bytes {
            self.upload_largest(store)?;
        }
        Ok(())
    }

    /// Starts to write everything that is buffered. Returns the packs since the last call.
    pub fn flush(&mut self, store: &mut dyn Store) -> Result<Vec<Pack>> {
        while !self.buffers.is_empty() {
            self.upload_largest(store)?;
        }
        self.packed_extents = 0;
        Ok(std::mem::take(&mut self.packs))
    }

    /// Later packs belong to the next point.
    pub fn on_point(&mut self) {
        self.point += 1;
        self.written = 0;
    }

    fn upload_largest(&mut self, store: &mut dyn Store) -> Result<()> {
        let mut sizes = [None; 256];
        for buffer in self.buffers.values() {
            *sizes[usize::from(buffer.class)].get_or_insert(0) += buffer.batches.len();
        }
        let class = (0..=u8::MAX).max_by_key(|class| sizes[usize::from(*class)]);
        let class = class.expect("the range is not empty");
        let mut runs = Runs::new();
        for (history, buffer) in self
            .buffers
            .extract_if(.., |_, buffer| buffer.class == class)
        {
            self.buffered_bytes -= buffer.batches.len();
            let run = Run {
                from: buffer.from,
                to: buffer.to,
                batches: buffer.batches.into(),
            };
            runs.insert(history, run);
        }
        let name = format!("{:012}-{:016x}-{}", self.point, self.run_id, self.written);
        let mut data = Parts::from(Bytes::from_static(DATA_HEADER));
        let pack = packs::append(name, class, &mut data, &runs);
        store.start_put(Pack::key(&pack.name), data)?;
        self.written += 1;
        self.packed_extents += pack.extents.len();
        self.packs.push(pack);
        Ok(())
    }
}
