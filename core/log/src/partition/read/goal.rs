//! What a read from disk is for.

use std::ops::Range;

use trialog_base::decision;
use trialog_base::io::{Cx, DiskPriority};
use trialog_base::work::{Scanned, ScannedBatch};
use trialog_wire::ids::{LeaderEpoch, Offset};

use super::lookup::Search;
use super::rebuild::Rebuild;
use crate::partition::contents::Contents;
use crate::partition::segment::Scrub;
use crate::types::Read;

#[derive(Clone, Debug)]
pub enum Goal {
    Records(Read),
    Timestamp(Search),
    /// The maximum timestamp of the segment, for retention.
    MaxTimestamp,
    Rebuild(Box<Rebuild>),
    /// One block is verified, and not cached.
    Scrub(Scrub),
}

impl Goal {
    pub(super) fn priority(&self) -> DiskPriority {
        match self {
            Goal::Scrub(_) => DiskPriority::Background,
            Goal::Records(_) | Goal::Timestamp(_) | Goal::MaxTimestamp | Goal::Rebuild(_) => {
                DiskPriority::Bulk
            }
        }
    }

    /// Whether the cursor verifies the medium, so that it must not read the page cache.
    pub(super) fn is_direct(&self) -> bool {
        match self {
            Goal::Scrub(_) => true,
            Goal::Records(read) => read.is_direct,
            Goal::Timestamp(_) | Goal::MaxTimestamp | Goal::Rebuild(_) => false,
        }
    }

    /// Whether a cursor that is in `segment` must not run while the segments in `swap` are replaced. A read of records in an earlier
    /// segment may, because it is parked if it reaches them.
    pub fn conflicts_with(&self, segment: Offset, swap: &Range<Offset>) -> bool {
        !matches!(self, Goal::Records(_)) || swap.contains(&segment)
    }

    /// The offset from which the cursor needs every record.
    pub(super) fn next_offset(&self) -> Option<Offset> {
        match self {
            Goal::Records(read) => Some(read.from),
            Goal::Scrub(scrub) => Some(scrub.next_offset),
            Goal::Timestamp(_) | Goal::MaxTimestamp | Goal::Rebuild(_) => None,
        }
    }

    /// Reports that the cursor keeps a block of `segment` in the cache.
    pub(super) fn report_cached(
        &self,
        cx: &mut Cx<'_>,
        data: &Contents,
        segment: Offset,
        scanned: &Scanned,
    ) {
        if !matches!(self, Goal::Rebuild(_) | Goal::Scrub(_))
            && let Some((first, last)) = scanned.batches.first().zip(scanned.batches.last())
        {
            decision!(
                cx.out,
                (data.identity).records(first.header.base_offset..last.header.next_offset()),
                "caches a block",
                "it has read the block from disk",
                segment
            );
        }
    }

    /// The first hole that the cursor would skip with the batches of a block.
    pub(super) fn hole_in(&self, data: &Contents, scanned: &Scanned) -> Option<Range<Offset>> {
        let mut next = self.next_offset()?;
        let mut valid = scanned.batches.iter().take_while(|batch| batch.crc_holds);
        valid.find_map(|ScannedBatch { header, .. }| {
            let gap = next..header.base_offset;
            next = next.max(header.next_offset());
            // A compressed v0 or v1 message has the offset of its last record, and no epoch.
            (header.leader_epoch != LeaderEpoch::NONE && data.is_hole(&gap)).then_some(gap)
        })
    }
}
