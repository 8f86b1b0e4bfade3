//! The positions at which reads may split a remote segment. A block consists of one or more chunks.

use std::ops::Range;

use trialog_log::format::index::SegmentIndex;
use trialog_wire::ids::Offset;

use crate::segment::Segment;

/// A block of the full size has about so many chunks.
const CHUNKS_PER_BLOCK: u32 = 16;

/// A larger segment has larger chunks, so that the default cache holds 1,000 segments' indexes.
const CHUNKS_MAX: u32 = 2048;

/// Consecutive chunks that one request reads.
#[derive(Clone, Debug)]
pub struct Span {
    pub chunks: Range<usize>,
    /// No offset from here on is in an earlier chunk.
    pub from: Offset,
    /// The offset in the index, which the first batch must not exceed.
    pub indexed: Option<Offset>,
    pub bytes: Range<u64>,
}

impl Span {
    pub fn size(&self) -> u64 {
        self.bytes.end - self.bytes.start
    }
}

/// The start of a chunk. Its offsets are relative to the segment's start.
#[derive(Clone, Copy, Debug, Default)]
struct Boundary {
    /// An index names the last offset of a batch, so this is exact only after the read of the
    /// previous chunk.
    from: u32,
    indexed: u32,
    position: u32,
}

#[derive(Clone, Debug)]
pub struct Chunks {
    base: Offset,
    size: u32,
    /// Not empty.
    boundaries: Box<[Boundary]>,
}

impl Chunks {
    /// Takes the boundaries from `index`, and leaves it one entry for each block of the full size.
    pub fn new(segment: &Segment, index: &mut SegmentIndex, block_bytes: u32) -> Chunks {
        let spacing = block_bytes
            .div_ceil(CHUNKS_PER_BLOCK)
            .max(segment.size / CHUNKS_MAX);
        let later = index
            .thin(Offset(0), spacing)
            .into_iter()
            .map(|(offset, position)| Boundary {
                from: offset.0 as u32,
                indexed: offset.0 as u32,
                position,
            });
        index.thin(Offset(0), block_bytes);
        Chunks {
            base: segment.start,
            size: segment.size,
            boundaries: [Boundary::default()].into_iter().chain(later).collect(),
        }
    }

    pub fn memory(&self) -> usize {
        size_of_val(&*self.boundaries)
    }

    /// The chunk at which a read of `offset` begins.
    pub fn find(&self, offset: Offset) -> Option<usize> {
        self.boundaries
            .partition_point(|boundary| self.absolute(boundary.from) <= offset)
            .checked_sub(1)
    }

    /// The lowest offset that is known to be in a chunk; `None` after the last chunk.
    pub fn start_of(&self, chunk: usize) -> Option<Offset> {
        Some(self.absolute(self.boundaries.get(chunk)?.from))
    }

    /// A read has shown that the batches before `chunk` end at `offset`.
    pub fn note_start(&mut self, chunk: usize, offset: Offset) {
        if let Some(boundary) = self.boundaries.get_mut(chunk)
            && let Ok(relative) = u32::try_from(offset.since(self.base))
        {
            boundary.from = boundary.from.min(relative);
        }
    }

    /// The chunk `first`, and the following ones that are needed, until they have `bytes`.
    pub fn span(
        &self,
        first: usize,
        bytes: u64,
        is_needed: impl Fn(usize, Offset) -> bool,
    ) -> Span {
        let start = self.boundaries[first];
        let mut later = self.boundaries.iter().enumerate().skip(first + 1);
        let next = later.find(|(chunk, next)| {
            u64::from(next.position - start.position) >= bytes
                || !is_needed(*chunk, self.absolute(next.from))
        });
        let (end, position) = next.map_or((self.boundaries.len(), self.size), |(chunk, next)| {
            (chunk, next.position)
        });
        Span {
            chunks: first..end,
            from: self.absolute(start.from),
            indexed: (first > 0).then(|| self.absolute(start.indexed)),
            bytes: start.position.into()..position.into(),
        }
    }

    fn absolute(&self, relative: u32) -> Offset {
        self.base.plus(i64::from(relative))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Four chunks of 100 bytes and ten offsets. The first batch of each has three records.
    fn chunks() -> Chunks {
        let later = (1..4).map(|chunk| Boundary {
            from: chunk * 10 + 2,
            indexed: chunk * 10 + 2,
            position: chunk * 100,
        });
        Chunks {
            base: Offset(1000),
            size: 400,
            boundaries: [Boundary::default()].into_iter().chain(later).collect(),
        }
    }

    #[test]
    fn a_span_ends_at_its_size_or_before_a_chunk_that_is_not_needed() {
        for (bytes, end) in [(0, 200), (100, 200), (101, 300), (999, 400)] {
            assert_eq!(chunks().span(1, bytes, |_, _| true).bytes, 100..end);
        }
        assert_eq!(
            chunks().span(0, 999, |_, from| from < Offset(1020)).chunks,
            0..2
        );
    }

    #[test]
    fn a_reader_at_the_end_of_a_block_does_not_load_its_last_chunk_again() {
        let mut chunks = chunks();
        assert_eq!(chunks.find(Offset(1020)), Some(1));
        chunks.note_start(2, Offset(1020));
        assert_eq!(chunks.find(Offset(1020)), Some(2));
        assert_eq!(chunks.span(2, 0, |_, _| true).indexed, Some(Offset(1022)));
    }
}
