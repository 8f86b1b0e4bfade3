//! Checks what a `read_committed` consumer relies on: the last stable offset, the list of aborted
//! transactions, and that a marker outlives the records of its transaction.

use trialog_sim_base::damage::Outcome;
use trialog_wire::ids::{LogId, Offset};
use trialog_wire::wire::batch::BatchHeader;

use crate::model::{Batch, Content, Partition};
use crate::world::World;
use crate::{Checked, require};

impl World {
    /// No open transaction is stable, and only one without a committed marker is unstable. As in
    /// Kafka, a producer snapshot does not keep the transactions whose marker is uncommitted.
    pub fn check_stable_offset(&self, index: usize, id: LogId, committed: Offset) -> Checked {
        let partition = &self.partitions[index];
        let high_watermark = committed.max(partition.start);
        let first_undecided_at = |end: Offset| {
            let mut headers = partition.batches_from(Offset(0)).map(|batch| &batch.header);
            let first = headers.find(|header| {
                header.is_transactional()
                    && !header.is_control()
                    && partition
                        .marker_of(header)
                        .is_none_or(|marker| marker.header.base_offset >= end)
            });
            first.map_or(high_watermark, |first| {
                first.base_offset.clamp(partition.start, high_watermark)
            })
        };
        let (min, max) = (
            first_undecided_at(high_watermark),
            first_undecided_at(partition.end),
        );
        let stable = self.process.store.last_stable_offset(id, high_watermark);
        require!(
            (min..=max).contains(&stable),
            Atomicity,
            "the last stable offset of {partition} is {stable} at the high watermark {high_watermark}, instead of {min} to {max}"
        );
        Ok(())
    }

    /// A read has returned these records of a transaction.
    pub fn check_transactional(&self, index: usize, id: LogId, header: &BatchHeader) -> Checked {
        let (partition, base) = (&self.partitions[index], header.base_offset);
        if partition.damage == Outcome::WrongProducers {
            return Ok(());
        }
        require!(
            partition
                .marker_of(header)
                .is_none_or(|marker| !marker.is_removed),
            Atomicity,
            "{partition} serves offset {base}, but no longer the marker of its transaction"
        );
        let mut aborted = self.process.store.aborted(id, base, header.next_offset());
        let is_listed = aborted.any(|(producer, _)| producer == header.producer_id);
        let outcome = partition.outcome(header);
        require!(
            is_listed == (outcome == Some(Content::Abort)),
            Derived,
            "{partition} {} offset {base} as aborted, but its transaction is {}",
            if is_listed { "lists" } else { "does not list" },
            match outcome {
                Some(Content::Abort) => "aborted",
                Some(Content::Commit | Content::Key(_)) => "committed",
                None => "open",
            }
        );
        Ok(())
    }

    /// A read lacks the marker at `offset`. The first time, reads the records before it again.
    pub fn on_marker_removed(&mut self, index: usize, offset: Offset) -> Checked {
        let partition = &mut self.partitions[index];
        let mut batches = partition.batches.iter_mut();
        match batches.find(|batch| batch.header.base_offset == offset) {
            Some(marker) if !marker.is_removed => marker.is_removed = true,
            _ => return Ok(()),
        }
        let start = partition.start;
        self.read(index, start, offset)
    }
}

impl Partition {
    /// The marker that ends the transaction of a data batch.
    pub fn marker_of(&self, header: &BatchHeader) -> Option<&Batch> {
        let mut later = self.batches_from(header.next_offset());
        later.find(|later| {
            later.header.is_control() && later.header.producer_id == header.producer_id
        })
    }
}
