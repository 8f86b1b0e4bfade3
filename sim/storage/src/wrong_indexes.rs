//! Corrupts the offset indexes of a log, and reads through them while the disk is full.
//!
//! The first read rebuilds an index, whose new file then waits for space. Once the small cache has
//! dropped that index for another, the next read finds the corrupt file again.

use trialog_sim_base::damage::{Cell, How, Kind};

use crate::Checked;
use crate::world::{Phase, World};

const CELL: Cell = Cell {
    kind: Kind::OffsetIndex,
    how: How::Flipped,
};

impl World {
    /// The restart empties the caches. The damage follows it, so that recovery cannot find it first.
    pub fn read_through_wrong_indexes(&mut self) -> Checked {
        self.crash_somehow();
        self.open()?;
        self.match_logs()?;
        let index = 1 + self.process.draws.index(self.partitions.len() - 1);
        if self.phase != Phase::Running || !self.corrupt_indexes(index) {
            return Ok(());
        }
        self.limit_space();
        self.process.disk.set_contended();
        let partition = &self.partitions[index];
        // Backwards, because a read that continues another needs no index.
        let batches = partition.batches_from(partition.start).rev().take(24);
        let offsets = Vec::from_iter(batches.map(|batch| batch.header.last_offset()));
        for offset in offsets.repeat(2) {
            if self.serving(index).is_some() {
                self.read(index, offset, offset.next())?;
                self.wait_for("the read", |world| world.requests.is_empty())?;
            }
        }
        self.process.call(|store, _| store.check())?;
        self.free_disk();
        self.overtake()?;
        if self.phase == Phase::Fatal {
            return Ok(());
        }
        self.check_logs()
    }

    /// Moves the first entry of each closed segment beyond its offsets. False if none has an entry.
    fn corrupt_indexes(&mut self, index: usize) -> bool {
        let (partition, disk) = (&mut self.partitions[index], &mut self.process.disk);
        let (root, log) = (partition.dir, partition.to_string());
        let mut names = disk.list(root, &[&log]).unwrap_or_default();
        names.retain(|name| name.ends_with(".index"));
        names.sort();
        names.pop();
        let mut is_corrupt = false;
        for name in names {
            let content = disk.content(root, &[&log], &name).unwrap_or_default();
            if !content.is_empty() {
                disk.corrupt(root, &[&log], &name, 0);
                partition.damage = CELL.outcome();
                is_corrupt = true;
                self.process
                    .trace
                    .note(|| format!("damage: a bit flips in byte 0 of /d{root}/{log}/{name}"));
            }
        }
        is_corrupt
    }
}
