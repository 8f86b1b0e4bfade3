//! Lower limits for the chunks in which long work is done.
//!
//! A chunk holds hundreds of logs or records, which is more than a simulated cluster has. The
//! simulator therefore lowers all sizes at once, and so reaches the code that resumes the work. A
//! size that a file format or the protocol prescribes never goes through these limits.

/// Upper bounds on the size of every chunk. A deployed node has [`ChunkLimits::NONE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkLimits {
    items: usize,
    bytes: u32,
}

impl ChunkLimits {
    /// Every chunk has its deployed size.
    pub const NONE: ChunkLimits = ChunkLimits {
        items: usize::MAX,
        bytes: u32::MAX,
    };

    /// For the simulator. A limit of 0 counts as 1, so that work still proceeds.
    #[must_use]
    pub fn new(items: Option<usize>, bytes: Option<u32>) -> ChunkLimits {
        ChunkLimits {
            items: items.unwrap_or(usize::MAX).max(1),
            bytes: bytes.unwrap_or(u32::MAX).max(1),
        }
    }

    /// The size of a chunk of logs, partitions, records or requests.
    #[inline]
    #[must_use]
    pub fn items(self, deployed: usize) -> usize {
        deployed.min(self.items)
    }

    /// The size of a block that is read, copied or verified at once.
    #[inline]
    #[must_use]
    pub fn bytes<T: Copy + Ord + TryFrom<u32>>(self, deployed: T) -> T {
        T::try_from(self.bytes).map_or(deployed, |limit| deployed.min(limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_only_lowers_a_size() {
        let limits = ChunkLimits::new(Some(3), Some(1000));
        assert_eq!([limits.items(500), limits.items(2)], [3, 2]);
        assert_eq!([limits.bytes(4096_u64), limits.bytes(512)], [1000, 512]);
        assert_eq!(ChunkLimits::new(Some(0), None).items(500), 1);
    }

    #[test]
    fn without_limits_every_size_stays() {
        assert_eq!(ChunkLimits::new(None, None), ChunkLimits::NONE);
        assert_eq!(ChunkLimits::NONE.items(500), 500);
        assert_eq!(ChunkLimits::NONE.bytes(i32::MAX), i32::MAX);
    }
}
