//! Packs the runs of many partitions into few data objects, and uploads those.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_client::Result;
use trialog_core::wire::Parts;
use trialog_core::wire::batch::crc32c;
use trialog_cursor::Run;

use super::format::{DATA_HEADER, Extent, HistoryId, Pack};
use super::store::Store;
use super::threads::Jobs;
use crate::topics::Topic;

/// An object is written when this much is buffered.
const BUFFER_BYTES: usize = 12 << 20;
const UPLOADS_MAX: usize = 3;

/// An object stays while any of its extents is needed, so it has only topics that expire alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lifetime {
    Compacted,
    /// The logarithm of `retention.ms`.
    Timed(u32),
    /// The topic has `retention.bytes`.
    Sized,
    Unlimited,
}

impl Lifetime {
    pub fn of(topic: &Topic) -> Lifetime {
        match (topic.limit("retention.ms"), topic.limit("retention.bytes")) {
            _ if topic.is_compacted() => Lifetime::Compacted,
            (Some(ms), _) => Lifetime::Timed(ms.max(1).ilog(4)),
            (None, Some(_)) => Lifetime::Sized,
            (None, None) => Lifetime::Unlimited,
        }
    }
}

/// Consecutive runs of one history.
struct Buffer {
    lifetime: Lifetime,
    from: i64,
    to: i64,
    /// A copy, because a small slice would keep its entire response in memory.
    batches: Vec<u8>,
}

pub struct Packer {
    store: Store,
    /// Random, so that no two processes write the same object.
    run_id: u64,
    buffers: BTreeMap<HistoryId, Buffer>,
    buffered_bytes: usize,
    uploads: Jobs<Result<()>>,
    /// The objects of the next point.
    packs: Vec<Pack>,
}

impl Packer {
    pub fn new(store: Store) -> Packer {
        Packer {
            store,
            run_id: rand::random(),
            buffers: BTreeMap::new(),
            buffered_bytes: 0,
            uploads: Jobs::new(),
            packs: Vec::new(),
        }
    }

    /// The number of extents since the last point.
    pub fn extents(&self) -> usize {
        self.buffers.len()
            + self
                .packs
                .iter()
                .map(|pack| pack.extents.len())
                .sum::<usize>()
    }

    /// Adds a run to the point with this `number`. It waits while the store is behind.
    pub fn add(
        &mut self,
        number: u64,
        history: HistoryId,
        lifetime: Lifetime,
        run: &Run,
    ) -> Result<()> {
        let buffer = self.buffers.entry(history).or_insert(Buffer {
            lifetime,
            from: run.from,
            to: run.from,
            batches: Vec::new(),
        });
        assert_eq!(buffer.to, run.from, "a history has no gap");
        buffer.to = run.to;
        buffer.batches.extend_from_slice(&run.batches);
        self.buffered_bytes += run.batches.len();
        while self.buffered_bytes >= BUFFER_BYTES {
            self.upload_largest(number)?;
        }
        Ok(())
    }

    /// Returns the objects of the point once all of them are stored.
    pub fn finish(&mut self, number: u64) -> Result<Vec<Pack>> {
        while !self.buffers.is_empty() {
            self.upload_largest(number)?;
        }
        while self.uploads.finish_beyond(0).transpose()?.is_some() {}
        Ok(std::mem::take(&mut self.packs))
    }

    fn upload_largest(&mut self, number: u64) -> Result<()> {
        self.uploads.finish_beyond(UPLOADS_MAX - 1).transpose()?;
        let mut sizes: BTreeMap<Lifetime, usize> = BTreeMap::new();
        for buffer in self.buffers.values() {
            *sizes.entry(buffer.lifetime).or_default() += buffer.batches.len();
        }
        let (lifetime, bytes) = sizes
            .into_iter()
            .max_by_key(|(_, bytes)| *bytes)
            .expect("there is a buffer");
        self.buffered_bytes -= bytes;
        let mut data = Parts::from(Bytes::from_static(DATA_HEADER));
        let mut extents = Vec::new();
        let size = |len: usize| u32::try_from(len).expect("a response is far below 4 GiB");
        for (history, buffer) in self
            .buffers
            .extract_if(.., |_, buffer| buffer.lifetime == lifetime)
        {
            extents.push(Extent {
                history,
                from: buffer.from,
                to: buffer.to,
                at: size(data.len()),
                len: size(buffer.batches.len()),
                crc: crc32c(&buffer.batches),
            });
            data.push(buffer.batches.into());
        }
        let name = format!("{number:012}-{:016x}-{}", self.run_id, self.packs.len());
        let (store, key) = (self.store.clone(), Pack::key(&name));
        self.uploads.start(move || store.put(&key, &data));
        self.packs.push(Pack { name, extents });
        Ok(())
    }
}
