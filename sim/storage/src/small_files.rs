//! Checks that a start has understood the small files that it can do without.
//!
//! The store treats such a file as missing if it cannot decode it. That loses no record, so no read
//! shows it. Each is replaced atomically, so only damage excuses that fallback.

use bytes::Bytes;
use trialog_core::log::format::checkpoint::{CheckpointKind, OffsetsReader};
use trialog_core::log::format::incarnations;

use crate::world::{Phase, World};
use crate::{Checked, require};

impl World {
    /// Call after the recovery of an undamaged disk, before the logs are configured.
    pub fn check_small_files(&self) -> Checked {
        if self.phase != Phase::Running {
            return Ok(());
        }
        for dir in 0..self.setup.dirs {
            if self.process.store.directory_online(dir) {
                self.check_directory_files(dir)?;
            }
        }
        (0..self.partitions.len()).try_for_each(|index| self.check_loaded_log(index))
    }

    fn check_directory_files(&self, dir: usize) -> Checked {
        let (disk, store) = (&self.process.disk, &self.process.store);
        require!(
            disk.content(dir, &[], incarnations::FILE).is_none() || store.lists_incarnations(dir),
            Derived,
            "the store ignores /d{dir}/{}, which is intact",
            incarnations::FILE
        );
        for name in CheckpointKind::ALL.map(CheckpointKind::file) {
            let content = disk.content(dir, &[], name).unwrap_or_default();
            let reader = OffsetsReader::new(Bytes::copy_from_slice(content));
            require!(
                reader.is_some_and(|reader| !reader.has_wrong_checksum()),
                Derived,
                "the store cannot decode /d{dir}/{name}, which nothing has damaged"
            );
        }
        Ok(())
    }

    fn check_loaded_log(&self, index: usize) -> Checked {
        let Some((id, view)) = self.serving(index) else {
            return Ok(());
        };
        let partition = &self.partitions[index];
        let epochs = self.process.store.epochs(id);
        let deleted_epoch = epochs.and_then(|epochs| epochs.before_start(view.start.next()));
        require!(
            deleted_epoch.is_none() || view.start == view.end,
            Derived,
            "{partition} starts at {}, but its leader epochs list that record as deleted",
            view.start
        );
        Ok(())
    }
}
