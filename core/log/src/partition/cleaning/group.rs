//! Chooses the segments that one new segment replaces.
//!
//! Kafka merges all that fit, and so copies a large segment again for each small one. Here a segment
//! that loses nothing is copied only if it is small, or if that at least doubles it.

use std::ops::Range;

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::ids::Offset;

use crate::format::index::{TIME_ENTRY, relative};
use crate::instrumentation::Mutant;
use crate::partition::contents::Contents;
use crate::partition::segment::Segment;

/// A segment up to this size is always worth a merge.
const SMALL_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) offsets: Range<Offset>,
    /// The group is rewritten even if its first segment loses nothing.
    pub(super) is_worth_merging: bool,
}

impl Group {
    /// Groups the segment `base` with following ones that start below `end`.
    pub(super) fn starting_at(
        data: &Contents,
        base: Offset,
        end: Offset,
        mutants: &mut Mutants,
    ) -> Group {
        let mut members = fitting(data, base, end, mutants);
        // A dominant segment begins the next group.
        while let Some(index @ 1..) = dominant(members) {
            members = &members[..index];
        }
        let last = members.last().map_or(base, |last| last.base);
        Group {
            offsets: base..data.end_of(last),
            is_worth_merging: members.len() > 1 && dominant(members).is_none(),
        }
    }
}

/// The segment `base`, and the following ones below `end` that fit into one segment with it.
fn fitting<'a>(
    data: &'a Contents,
    base: Offset,
    end: Offset,
    mutants: &mut Mutants,
) -> &'a [Segment] {
    let config = &data.config;
    let indexable = u64::from(config.segment_index_bytes) / TIME_ENTRY as u64
        * (u64::from(config.index_interval_bytes) + 1);
    let bytes_max = indexable.min(config.segment_bytes.into());
    let (segments, mut bytes) = (&data.segments[data.segment_at(base).unwrap_or(0)..], 0);
    let fitting = segments.iter().take_while(|segment| {
        bytes += u64::from(segment.size);
        let last_offset = data.end_of(segment.base).previous();
        let fits = bytes <= bytes_max && relative(base, last_offset).is_some();
        mutate!(mutants, Mutant::MergeDistantSegments if segment.base < end
            => let fits = bytes <= bytes_max);
        segment.base <= base || (segment.base < end && fits)
    });
    &segments[..fitting.count()]
}

/// The index of the segment that is not small, and larger than all the others together.
fn dominant(segments: &[Segment]) -> Option<usize> {
    let sizes = || segments.iter().map(|segment| u64::from(segment.size));
    let total: u64 = sizes().sum();
    sizes().position(|size| size > SMALL_BYTES.max(total - size))
}

#[cfg(test)]
mod tests {
    use trialog_base::time::WallMs;

    use super::*;

    #[test]
    fn only_a_large_segment_among_smaller_ones_dominates() {
        let dominant_of = |sizes_kib: &[u32]| {
            dominant(&Vec::from_iter(sizes_kib.iter().map(|kib| Segment {
                size: kib << 10,
                ..Segment::new(Offset(0), WallMs(0))
            })))
        };
        assert_eq!(dominant_of(&[1000, 1]), None);
        assert_eq!(dominant_of(&[9000, 1, 1]), Some(0));
        assert_eq!(dominant_of(&[1, 9000, 1]), Some(1));
        assert_eq!(dominant_of(&[9000, 5000, 5000]), None);
    }
}
