//! Lists the batches of a block from a segment or the object store, and selects those of one read.

use std::ops::Range;

use bytes::Bytes;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::work::ScannedBatch;
use trialog_wire::Parts;
use trialog_wire::ids::Offset;

use crate::instrumentation::Mutant;
use crate::types::{Buffer, READ_AHEAD_FACTOR, Read, Records, Source};

/// One batch of a block.
#[derive(Clone, Copy, Debug)]
pub struct BlockBatch {
    /// Its position in the block.
    pub at: u32,
    /// Its size.
    pub len: u32,
    /// Its first offset.
    pub base: Offset,
    /// Its last offset.
    pub last: Offset,
    /// It has no records. Compaction, imports and `trialog recover` write such batches.
    pub is_empty: bool,
}

impl BlockBatch {
    /// Its bytes in the block.
    #[must_use]
    pub fn span(&self) -> Range<usize> {
        self.at as usize..self.at as usize + self.len as usize
    }
}

impl From<&ScannedBatch> for BlockBatch {
    fn from(batch: &ScannedBatch) -> BlockBatch {
        BlockBatch {
            at: batch.at,
            len: u32::try_from(batch.header.size()).unwrap_or(u32::MAX),
            base: batch.header.base_offset,
            last: batch.header.last_offset(),
            is_empty: batch.header.count == 0,
        }
    }
}

/// Slices a block. Copies the part if the block is more than `factor_max` times as large, because a slice keeps all of it in memory.
pub fn part_of(block: &Bytes, part: Range<usize>, factor_max: usize) -> Bytes {
    match part.len() < block.len() / factor_max {
        true => Bytes::copy_from_slice(&block[part]),
        false => block.slice(part),
    }
}

/// The batches that have offsets from `from` on.
pub(crate) fn batches_from(batches: &[BlockBatch], from: Offset) -> &[BlockBatch] {
    &batches[batches.partition_point(|batch| batch.last < from)..]
}

/// The result of `read` from a `block` with these `batches`.
///
/// It shares the block's memory, unless it is small beside the block or omits batches in between.
pub(crate) fn select(
    mutants: &mut Mutants,
    read: Read,
    (block, source): (&Bytes, Source),
    batches: &[BlockBatch],
) -> Records {
    let mut records = Records::empty(read.from);
    // The batches before the last omitted one, and the adjacent batches since then.
    let (mut copied, mut span) = (Vec::new(), 0..0);
    for batch in batches_from(batches, read.from) {
        let taken = copied.len() + span.len();
        let is_omitted = batch.is_empty && read.skips_empty_to(batch.last.next());
        mutate!(mutants, Mutant::ServeEmptyBatchesAfterRecords if is_omitted && taken > 0
            => let is_omitted = false);
        if is_omitted {
            continue;
        }
        if !read.admits(taken, batch.last, batch.len as usize) {
            if taken == 0 {
                records.next = read.next_before(batch.base);
            }
            break;
        }
        if taken == 0 {
            records.first = batch.base;
        }
        if span.end != batch.span().start {
            copied.extend_from_slice(&block[span.clone()]);
            span.start = batch.span().start;
        }
        span.end = batch.span().end;
        records.next = batch.last.next();
    }
    if !copied.is_empty() {
        copied.extend_from_slice(&block[span]);
        // The budgets count only the length of a private copy.
        records.parts = Parts::from(Bytes::from(copied.into_boxed_slice()));
    } else if !span.is_empty() {
        let is_slice = span.len() >= block.len() / READ_AHEAD_FACTOR;
        let bytes = block.len() as u64;
        records.buffer = is_slice.then_some(Buffer { source, bytes });
        records.parts = Parts::from(part_of(block, span, READ_AHEAD_FACTOR));
    }
    records
}

#[cfg(test)]
mod tests {
    use trialog_base::io::Component;

    use super::*;

    /// Reads a block in which each byte is a batch with one offset, and `_` is an empty one.
    fn read(block: &'static str, from: i64, max_bytes: u32, skips_empty: bool) -> (String, i64) {
        let batch = |(byte, at): (u8, u32)| BlockBatch {
            at,
            len: 1,
            base: Offset(at.into()),
            last: Offset(at.into()),
            is_empty: byte == b'_',
        };
        let batches = Vec::from_iter(block.bytes().zip(0..).map(batch));
        let read = Read {
            from: Offset(from),
            max_bytes,
            below: Offset(block.len() as i64),
            at_least_one: true,
            skips_empty,
            block_bytes_max: 0,
            is_direct: false,
            component: Component::Api,
        };
        let block = (&Bytes::from_static(block.as_bytes()), Source::Block(0));
        let records = select(&mut Mutants::default(), read, block, &batches);
        let text = String::from_utf8(records.parts.to_bytes().into()).expect("ASCII");
        (text, records.next.0)
    }

    #[test]
    fn a_consumer_gets_an_empty_batch_only_at_the_end_of_the_log() {
        assert_eq!(read("__a___bc_d", 0, 99, true), ("abcd".into(), 10));
        assert_eq!(read("a___", 0, 99, true), ("a_".into(), 4));
        assert_eq!(read("a___", 1, 99, true), ("_".into(), 4));
        assert_eq!(read("a__b__c", 0, 2, true), ("ab".into(), 4));
        assert_eq!(read("a__b__c", 1, 0, true), ("b".into(), 4));
    }

    #[test]
    fn a_follower_gets_every_batch() {
        assert_eq!(read("__a___b_", 1, 99, false), ("_a___b_".into(), 8));
    }
}
