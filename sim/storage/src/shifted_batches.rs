//! Shifts the base offset of a stored batch, which its CRC does not cover, and starts a read in it.
//!
//! A read from the log start sees the batch overlap a neighbour. A read from an index entry never
//! sees the predecessor, so it must compare the batch with the entry. A read in small blocks sees
//! each neighbour in another block.

use bytes::Bytes;
use trialog_base::io::Component;
use trialog_log::Read;
use trialog_sim_base::damage::Outcome;
use trialog_wire::ids::Offset;
use trialog_wire::wire::batch::{self, BatchHeader};

use crate::world::World;
use crate::{Checked, require};

struct StoredBatch {
    segment: String,
    position: usize,
    header: BatchHeader,
    predecessor: BatchHeader,
}

impl World {
    /// The restart empties the caches. The damage follows it, so that recovery cannot find it first.
    pub fn read_shifted_batches(&mut self) -> Checked {
        self.crash_somehow();
        self.open()?;
        self.match_logs()?;
        (1..self.partitions.len()).try_for_each(|index| self.read_shifted_batch(index))
    }

    fn read_shifted_batch(&mut self, index: usize) -> Checked {
        let candidates = self.enclosed_batches(index);
        let Some(stored) = self.process.draws.choose(candidates) else {
            return Ok(());
        };
        self.shift_batch(index, &stored);
        let (header, draws) = (stored.header, &mut self.process.draws);
        // An index entry has the last offset of its batch.
        let from = draws.pick(&[
            header.last_offset(),
            header.last_offset(),
            header.base_offset,
        ]);
        let block_bytes_max = draws.pick(&[u32::MAX, header.size() as u32]);
        // A sequential reader continues where its last block ended, without the index.
        if draws.one_in(3) {
            let predecessor = stored.predecessor;
            self.read_batch(
                index,
                &predecessor,
                predecessor.base_offset,
                predecessor.size() as u32,
            )?;
        }
        self.read_batch(index, &header, from, block_bytes_max)?;
        let partition = &self.partitions[index];
        let view = partition.id.and_then(|id| self.process.store.view(id));
        require!(
            view.is_none_or(|view| !view.health.has_hole()),
            Lost,
            "a read of {partition} from offset {from} skips a corrupt batch, and reports a hole"
        );
        Ok(())
    }

    fn read_batch(
        &mut self,
        index: usize,
        header: &BatchHeader,
        from: Offset,
        block_bytes_max: u32,
    ) -> Checked {
        let read = Read {
            from,
            max_bytes: 1 << 20,
            below: header.next_offset(),
            at_least_one: true,
            skips_empty: false,
            component: Component::Api,
            block_bytes_max,
            is_direct: false,
        };
        self.start_read(index, read)?;
        self.wait_for("the read", |world| world.requests.is_empty())
    }

    /// The readable batches that adjoin two others in their segment. Beside a gap, a shift could
    /// pass for the result of compaction.
    fn enclosed_batches(&self, index: usize) -> Vec<StoredBatch> {
        let mut enclosed = Vec::new();
        let Some((_, view)) = self.serving(index) else {
            return enclosed;
        };
        let (disk, folder) = (&self.process.disk, self.partitions[index].to_string());
        let names = disk.list(view.dir, &[&folder]).unwrap_or_default();
        for name in names.iter().filter(|name| name.ends_with(".log")) {
            let content = disk.content(view.dir, &[&folder], name).unwrap_or_default();
            let batches = batch::batches(&Bytes::copy_from_slice(content)).map_while(Result::ok);
            let headers = Vec::from_iter(batches.map(|batch| batch.header));
            let mut position = 0;
            for window in headers.windows(3) {
                let (previous, header, next) = (window[0], window[1], window[2]);
                position += previous.size();
                if previous.next_offset() == header.base_offset
                    && header.next_offset() == next.base_offset
                    && previous.base_offset >= view.start
                    && next.next_offset() <= view.acknowledged
                {
                    enclosed.push(StoredBatch {
                        segment: name.clone(),
                        position,
                        header,
                        predecessor: previous,
                    });
                }
            }
        }
        enclosed
    }

    fn shift_batch(&mut self, index: usize, stored: &StoredBatch) {
        let (process, partition) = (&mut self.process, &mut self.partitions[index]);
        let (root, folder, segment) = (partition.dir, partition.to_string(), &stored.segment);
        let base = stored.header.base_offset;
        let shifted = Offset(base.0 + process.draws.pick(&[-1_i64, -1, 1]));
        for (at, mask) in (stored.position..).zip((base.0 ^ shifted.0).to_be_bytes()) {
            process.disk.flip(root, &[&folder], segment, at, mask);
        }
        process.trace.note(|| {
            format!("damage: base offset {base} becomes {shifted} in /d{root}/{folder}/{segment}")
        });
        partition.damage = Outcome::Reported;
    }
}
