//! Values in Kafka's messages and records to which Trialog gives a meaning of its own.

use bytes::{Buf, BufMut, Bytes};
use trialog_wire::alter_partition_request::PartitionData;
use trialog_wire::assign_replicas_to_dirs_request::DirectoryData;
use trialog_wire::ids::{Offset, Uuid};
use trialog_wire::{Str, TaggedFields};

/// The end of an epoch that may continue on an absent replica. A consumer only checks that its
/// position is not above the end (KIP-320), so it keeps that position, and fetches.
pub const UNKNOWN_EPOCH_END: Offset = Offset(i64::MAX);

/// With an empty ISR, this `leader_recovery_state` requests a new leader epoch.
const RECOVERING: i8 = 1;
/// The start of the topic name in a stamp, which the stamp's nonce follows. No topic has a colon in
/// its name.
const STAMP_TOPIC: &str = "__trialog_store:";
/// The tag of [`Ages`] in a partition of a Fetch response. Kafka counts its tags from 0, and
/// only Trialog's followers get this one.
const TAG: u32 = 0x7472;
/// The most segments in one report, and the size of each entry.
const SEGMENTS_MAX: usize = 64;
const ENTRY_BYTES: usize = 16;

/// How long ago the fetched batches arrived at least: the end offset of each of their segments,
/// with its age in milliseconds. An age stays right if the follower's clock differs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ages(Vec<(Offset, i64)>);

impl Ages {
    /// The first of `ages`, as many as a response carries.
    pub fn new(ages: impl Iterator<Item = (Offset, i64)>) -> Ages {
        Ages(ages.take(SEGMENTS_MAX).collect())
    }

    /// The tagged fields of the partition in a response to a follower.
    #[must_use]
    pub fn to_tagged_fields(&self) -> TaggedFields {
        let mut value = Vec::with_capacity(self.0.len() * ENTRY_BYTES);
        for (end, age_ms) in &self.0 {
            value.put_i64(end.0);
            value.put_i64(*age_ms);
        }
        TaggedFields::from_iter((!value.is_empty()).then(|| (TAG, Bytes::from(value))))
    }

    /// Empty if the leader has reported none.
    #[must_use]
    pub fn from_tagged_fields(fields: &TaggedFields) -> Ages {
        let values = fields.as_slice().iter().filter(|(tag, _)| *tag == TAG);
        let entries = values.flat_map(|(_, value)| value.as_chunks::<ENTRY_BYTES>().0);
        let ages = entries
            .map(|entry| entry.as_slice())
            .map(|mut entry| (Offset(entry.get_i64()), entry.get_i64()));
        Ages::new(ages)
    }

    /// When the batch that ends with the offset `last` has arrived, if that is reported.
    #[must_use]
    pub fn arrival_ms(&self, last: Offset, now_ms: i64) -> Option<i64> {
        let (_, age_ms) = self.0.iter().find(|(end, _)| last < *end)?;
        (0..=now_ms).contains(age_ms).then(|| now_ms - age_ms)
    }
}

/// Turns a `proposal` of AlterPartition into a request for a new leader epoch, and nothing else.
#[must_use]
pub fn new_epoch_request(proposal: PartitionData) -> PartitionData {
    PartitionData {
        leader_recovery_state: RECOVERING,
        new_isr: Vec::new(),
        new_isr_with_epochs: Vec::new(),
        ..proposal
    }
}

/// Whether `proposal` is a [`new_epoch_request`].
#[must_use]
pub fn requests_new_epoch(proposal: &PartitionData) -> bool {
    proposal.leader_recovery_state == RECOVERING
        && proposal.new_isr.is_empty()
        && proposal.new_isr_with_epochs.is_empty()
}

/// A directory of AssignReplicasToDirs without replicas: self-healing may use its broker again.
#[must_use]
pub fn free_space_report(id: Uuid) -> DirectoryData {
    DirectoryData {
        id,
        ..Default::default()
    }
}

/// Whether `directory` is a [`free_space_report`].
#[must_use]
pub fn reports_free_space(directory: &DirectoryData) -> bool {
    directory.topics.is_empty()
}

/// The topic in the record that binds a cluster to its object store. The record deletes a partition
/// of that topic, which does not exist.
#[must_use]
pub fn stamp_topic(nonce: u64) -> Str {
    format!("{STAMP_TOPIC}{nonce}").into()
}

/// The inverse of [`stamp_topic`].
#[must_use]
pub fn stamp_nonce(topic: &str) -> Option<u64> {
    topic.strip_prefix(STAMP_TOPIC)?.parse().ok()
}
