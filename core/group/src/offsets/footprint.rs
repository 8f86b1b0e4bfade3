//! Estimates the memory of offsets, and what a commit adds to it. The sizes include both the latest
//! and the committed state.

use std::collections::BTreeMap;

use trialog_machine::{Footprint, Growth, GrowthKind};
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

/// An amount of memory for each group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BytesByGroup {
    /// No entry is 0.
    groups: BTreeMap<Str, usize>,
    sum: usize,
}

impl BytesByGroup {
    /// Replaces `before` of the group's bytes with `after`.
    pub(super) fn replace(&mut self, group: &Str, before: usize, after: usize) {
        if before == after {
            return;
        }
        self.sum = self.sum + after - before;
        match self.groups.get_mut(group) {
            Some(bytes) if *bytes + after == before => _ = self.groups.remove(group),
            Some(bytes) => *bytes = *bytes + after - before,
            None => _ = self.groups.insert(group.detached(), after - before),
        }
    }

    fn of(&self, group: &str) -> usize {
        self.groups.get(group).copied().unwrap_or(0)
    }
}

impl Offsets {
    /// The memory of the committed offsets, without what [`of_large_offset`] charges.
    pub(crate) fn plain_bytes(&self) -> usize {
        self.committed.len() * OFFSET_BYTES
            + self.committed.topic_count() * TOPIC_BYTES
            + self.short_metadata_bytes.sum
    }

    /// The memory of the offsets of open transactions.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.pending_bytes.sum
    }

    /// The parts of [`Offsets::pending_bytes`] and [`Offsets::plain_bytes`] that belong to `group`.
    pub(crate) fn footprint(&self, group: &str) -> Footprint {
        let topics = self.committed.group(group).into_iter().flatten();
        let topics = topics.map(|(_, offsets)| TOPIC_BYTES + offsets.len() * OFFSET_BYTES);
        Footprint {
            state_bytes: self.pending_bytes.of(group),
            id_bytes: topics.sum::<usize>() + self.short_metadata_bytes.of(group),
        }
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
                growth.added.id_bytes += TOPIC_BYTES;
            }
            let large = |metadata| of_large_offset(group.len() + name.len() + metadata);
            for offset in &topic.partitions {
                let after = offset.committed_metadata.as_deref().map_or(0, str::len);
                let stored = self.committed.get(group, name, offset.partition_index);
                let before = stored.map(Committed::metadata_len);
                growth.added.state_bytes += large(after).saturating_sub(before.map_or(0, large));
                growth.added.id_bytes +=
                    short_bytes(after).saturating_sub(before.map_or(0, short_bytes));
                if stored.is_none() {
                    growth.added.id_bytes += OFFSET_BYTES;
                    growth.kind = GrowthKind::Addition;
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
        growth.added.state_bytes += pending.sum::<usize>();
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
