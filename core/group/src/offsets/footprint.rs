//! Estimates the memory of offsets, and what a commit adds to it. The sizes include both the latest
//! and the committed state.

use trialog_machine::Growth;
use trialog_metadata::Image;
use trialog_wire::{OffsetCommitRequest, Str};

use super::{Committed, Offsets};
use crate::footprint::{PLAIN_RECORD_BYTES, of_large_offset};

/// An offset without metadata.
const OFFSET_BYTES: usize = 256;
/// The map of one group's offsets in one topic.
const TOPIC_BYTES: usize = 1_500;
/// An offset of an open transaction, which has a map of its own.
const PENDING_BYTES: usize = 2_000;
/// What metadata takes beside its text: its boxes, and the other fields of its record.
const METADATA_BYTES: usize = 192;

impl Offsets {
    /// The memory of the committed offsets, without what [`of_large_offset`] charges.
    pub(crate) fn plain_bytes(&self) -> usize {
        self.committed.len() * OFFSET_BYTES
            + self.committed.topic_count() * TOPIC_BYTES
            + self.short_metadata_bytes
    }

    /// The memory of the offsets of open transactions.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    pub(crate) fn growth(&self, image: &Image, commit: &OffsetCommitRequest) -> Growth {
        let group = commit.group_id.as_str();
        let mut growth = Growth::of_known(0);
        for topic in &commit.topics {
            let name = image
                .topics
                .by_id(topic.topic_id)
                .map_or(&topic.name, |topic| &topic.name);
            if !self
                .committed
                .group(group)
                .is_some_and(|topics| topics.contains_key(name))
            {
                growth.id_bytes += TOPIC_BYTES;
            }
            let large = |metadata| of_large_offset(group.len() + name.len() + metadata);
            for offset in &topic.partitions {
                let after = offset.committed_metadata.as_deref().map_or(0, str::len);
                let stored = self.committed.get(group, name, offset.partition_index);
                let before = stored.map(Committed::metadata_len);
                growth.state_bytes += large(after).saturating_sub(before.map_or(0, large));
                growth.id_bytes += short_bytes(after).saturating_sub(before.map_or(0, short_bytes));
                if stored.is_none() {
                    growth.id_bytes += OFFSET_BYTES;
                    growth.is_known = false;
                }
            }
        }
        growth
    }

    /// A transaction's offsets exist beside those that they will replace.
    pub(crate) fn transactional_growth(
        &self,
        image: &Image,
        commit: &OffsetCommitRequest,
    ) -> Growth {
        let offsets = commit.topics.iter().flat_map(|topic| &topic.partitions);
        let metadata =
            offsets.map(|offset| offset.committed_metadata.as_deref().map_or(0, str::len));
        // Less than `PENDING_BYTES`, because a healthy transaction frees them at once.
        let pending = metadata.map(|len| size_of::<Committed>() + commit.group_id.len() + len);
        let mut growth = self.growth(image, commit);
        growth.state_bytes += pending.sum::<usize>();
        growth
    }
}

impl Committed {
    pub(super) fn short_metadata_bytes(&self) -> usize {
        short_bytes(self.metadata_len())
    }

    pub(super) fn pending_bytes(&self, group: &Str) -> usize {
        PENDING_BYTES + 2 * group.len() + self.metadata_len()
    }

    fn metadata_len(&self) -> usize {
        self.metadata
            .as_ref()
            .map_or(0, |text| text.as_bytes().len())
    }
}

/// The memory of metadata that is too short for [`of_large_offset`].
fn short_bytes(len: usize) -> usize {
    if (1..=PLAIN_RECORD_BYTES).contains(&len) {
        METADATA_BYTES + len
    } else {
        0
    }
}
