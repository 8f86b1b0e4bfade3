//! The first phase of a pass: chooses the batches whose keys enter the map, and finds the offset at which the pass ends.

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::work::clean::{KeyMap, MapKeys, Mapped};
use trialog_wire::batch::NO_TIMESTAMP;
use trialog_wire::ids::Offset;

use super::dirty::{DirtySection, is_too_young};
use super::rules::{AbortedRanges, LastBatches};
use crate::instrumentation::{Mark, Mutant};
use crate::partition::contents::Contents;
use crate::partition::durable::DurableLog;
use crate::partition::segment::is_stamped_by_broker;
use crate::partition::segment_reader::Block;

#[derive(Clone, Debug)]
pub(super) struct Mapper {
    /// Empty while a job has the map.
    pub(super) keys: KeyMap,
    pub(super) start: Offset,
    /// The end of the dirty section, until a record is too young or does not fit into the map.
    pub(super) end: Offset,
    /// The end of the batches that have been read.
    position: Offset,
    pub(super) last_batches: LastBatches,
}

impl Mapper {
    pub(super) fn new(section: DirtySection, keys: KeyMap) -> Mapper {
        Mapper {
            keys,
            start: section.start,
            end: section.end,
            position: section.start,
            last_batches: LastBatches::default(),
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.position >= self.end
    }

    /// Returns the job for a block of the segment `base`, unless it has nothing to map.
    pub(super) fn on_block(
        &mut self,
        cx: &mut Cx<'_>,
        data: &Contents,
        base: Offset,
        block: Block,
    ) -> Option<MapKeys> {
        let aborted = AbortedRanges::of(data, &block);
        let arrival_ms = (data.segment_at(base))
            .map_or(0, |index| DurableLog::of(data).arrival_ms(index, cx.expiry));
        let mut batches = Vec::new();
        for batch in &block.batches {
            let header = &batch.header;
            if header.next_offset() <= self.start {
                continue;
            }
            let timestamp = match header.max_timestamp {
                NO_TIMESTAMP => arrival_ms,
                ms if is_stamped_by_broker(header) && cx.expiry.is_future(ms) => arrival_ms,
                timestamp => timestamp,
            };
            if is_too_young(&data.config, timestamp, cx.expiry, cx.mutants) {
                self.end = self.position;
                break;
            }
            self.position = header.next_offset();
            self.last_batches.note(data, batch);
            // All commit markers have the same key, and an aborted record must not replace a committed one.
            let should_map = !header.is_control() && !aborted.contains(header);
            mutate!(cx.mutants, Mutant::MapAbortedRecords => let should_map = !header.is_control());
            if should_map {
                batches.push(batch.at);
            }
        }
        (!batches.is_empty()).then(|| MapKeys {
            block: block.data,
            batches,
            keys: std::mem::take(&mut self.keys),
        })
    }

    pub(super) fn on_mapped(&mut self, cx: &mut Cx<'_>, mapped: Mapped) {
        self.keys = mapped.keys;
        if let Some(offset) = mapped.full_at {
            cx.out.mark(Mark::KeyMapFull);
            mutate!(cx.mutants, Mutant::CleanBeyondFullMap => return);
            self.end = offset;
        }
    }
}
