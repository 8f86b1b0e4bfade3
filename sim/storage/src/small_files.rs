//! Checks that a start has understood the small files that it can do without.
//!
//! The store treats such a file as missing if it cannot decode it. That loses no record, so no read
//! shows it. Each is replaced atomically, so only damage excuses that fallback.

use bytes::Bytes;
use trialog_log::format::checkpoint::{CheckpointKind, OffsetsReader};
use trialog_log::format::{incarnations, index_intervals};

use crate::world::{Phase, World};
use crate::{Checked, require};

impl World {
    /// Gives each topic its own `index.interval.bytes`, which recovery takes from a file.
    pub fn reconfigure_then_crash(&mut self) -> Checked {
        for index in 1..self.partitions.len() {
            let Some((id, _)) = self.serving(index).filter(|_| self.phase == Phase::Running) else {
                continue;
            };
            let partition = &mut self.partitions[index];
            let interval = self.process.draws.pick(&[0, 150, 5_000]);
            partition.config.index_interval_bytes = interval;
            self.process
                .trace
                .note(|| format!("{partition}: set index.interval.bytes={interval}"));
            let config = partition.config.clone();
            self.call(|store, _| store.configure(id, config))?;
        }
        let steps = self.process.draws.pick(&[10, 200]);
        self.steps(steps)?;
        self.crash_somehow();
        self.recover()
    }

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
        let file = self
            .process
            .disk
            .content(view.dir, &[], index_intervals::FILE);
        let text = String::from_utf8_lossy(file.unwrap_or_default());
        let interval = view.config.index_interval_bytes;
        for (topic, stored) in text.lines().filter_map(|line| line.split_once(' ')) {
            require!(
                topic != view.topic || stored.parse::<u32>() == Ok(interval),
                Derived,
                "{partition} is recovered with index.interval.bytes={interval} instead of {stored}"
            );
        }
        Ok(())
    }
}
