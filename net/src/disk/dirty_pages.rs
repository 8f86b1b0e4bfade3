//! The written bytes of a log directory that no [flusher](super::flusher) has taken yet.
//!
//! A file's bytes collect in the page cache until they are worth an operation of the device. Only
//! speed depends on this list: a sync writes whatever is dirty.

use std::ops::Range;
use std::sync::{Arc, Mutex, Weak};

use super::descriptors::Handle;
use super::scheduler::OPERATION_BYTES;
use crate::id_map::IdMap;
use crate::pool::lock;

/// Dirty bytes of one file.
pub(super) struct Extent {
    pub(super) file: Weak<Handle>,
    pub(super) range: Range<u64>,
}

/// By the key of each file's handle.
#[derive(Default)]
pub(super) struct DirtyPages(Mutex<IdMap<u64, Extent>>);

impl Extent {
    /// The bytes that it counts as for the scheduler.
    pub(super) fn cost(&self) -> u64 {
        (self.range.end - self.range.start).max(OPERATION_BYTES)
    }
}

impl DirtyPages {
    /// Notes completed writes, and returns the extents that have reached `bytes_min`.
    pub(super) fn add<'a>(
        &self,
        writes: impl Iterator<Item = (&'a Arc<Handle>, Range<u64>)>,
        bytes_min: u64,
    ) -> Vec<Extent> {
        let (mut files, mut large) = (lock(&self.0), Vec::new());
        for (file, mut range) in writes {
            if let Some(earlier) = files.remove(&file.key()) {
                range.start = range
                    .start
                    .saturating_sub(earlier.range.end - earlier.range.start);
            }
            let extent = Extent {
                file: Arc::downgrade(file),
                range,
            };
            if extent.cost() >= bytes_min {
                large.push(extent);
            } else {
                files.insert(file.key(), extent);
            }
        }
        large
    }

    /// Call when the file with this key is about to be written out, synced or closed.
    pub(super) fn take(&self, key: u64) -> Option<Extent> {
        lock(&self.0).remove(&key)
    }

    pub(super) fn clear(&self) {
        lock(&self.0).clear();
    }

    pub(super) fn keys(&self) -> Vec<u64> {
        lock(&self.0).keys().copied().collect()
    }

    pub(super) fn file_count(&self) -> usize {
        lock(&self.0).len()
    }
}
