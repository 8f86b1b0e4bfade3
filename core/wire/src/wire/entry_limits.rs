//! Limits on the entries of one request.
//!
//! A few bytes name a partition, and serving it takes hundreds, so the frame size alone bounds neither memory nor time. The
//! [`Reader`](super::Reader) charges each array when it reads the count, before it allocates or decodes an element. Responses and stored
//! records have no such limits.

use super::api_key::ApiKey;
use super::reader::DecodeErrorKind;

/// The most bytes of names in one request, if each name counts once for every entry nested under it. Handlers look up, copy and store
/// a topic name or a group id for each partition.
pub const REPEATED_NAME_BYTES_MAX: usize = 128 << 20;

/// The most bytes of one request's strings that are not UTF-8, after replacement. They are copies,
/// of up to three times their size in the frame.
pub const REPLACED_TEXT_BYTES_MAX: usize = 16 << 20;

/// The limit that an array counts towards. All arrays of one kind in a request share it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// Topics, partitions, groups and everything else that gets its own lookup or result. Also unknown tagged fields.
    Resource,
    /// Small values that describe a resource and get no result: replicas and property names.
    Attribute,
    /// Lists that do not grow with the data of a cluster: listeners, features, filters, and the partitions of the metadata log.
    Setting,
}

impl EntryKind {
    /// The kind of the array `field`, written `Struct.field`, in a request of `api`. A new array holds resources unless it is listed.
    #[must_use]
    pub fn of(api: ApiKey, field: &str) -> EntryKind {
        match (api, field) {
            (
                ApiKey::AlterPartition,
                "PartitionData.new_isr" | "PartitionData.new_isr_with_epochs",
            )
            | (ApiKey::AlterPartitionReassignments, "ReassignablePartition.replicas")
            | (ApiKey::CreateTopics, "CreatableReplicaAssignment.broker_ids")
            | (ApiKey::CreatePartitions, "CreatePartitionsAssignment.broker_ids")
            | (ApiKey::DescribeConfigs, "DescribeConfigsResource.configuration_keys") => {
                EntryKind::Attribute
            }
            (ApiKey::ListTransactions, "ListTransactionsRequest.state_filters")
            | (
                ApiKey::AddRaftVoter
                | ApiKey::BeginQuorumEpoch
                | ApiKey::BrokerHeartbeat
                | ApiKey::BrokerRegistration
                | ApiKey::ControllerRegistration
                | ApiKey::DescribeClientQuotas
                | ApiKey::DescribeQuorum
                | ApiKey::EndQuorumEpoch
                | ApiKey::FetchSnapshot
                | ApiKey::JoinGroup
                | ApiKey::ListConfigResources
                | ApiKey::ListGroups
                | ApiKey::UpdateFeatures
                | ApiKey::UpdateRaftVoter
                | ApiKey::Vote,
                _,
            ) => EntryKind::Setting,
            _ => EntryKind::Resource,
        }
    }

    /// The most entries of this kind in one request.
    #[must_use]
    pub const fn limit(self) -> usize {
        match self {
            // A node holds 100,000 partitions. If each has its own topic, a request for all of them has 200,000 entries.
            EntryKind::Resource => 500_000,
            EntryKind::Attribute => 2_000_000,
            EntryKind::Setting => 1_000,
        }
    }
}

/// How much of its limits one request has used.
#[derive(Clone, Debug)]
pub(super) struct EntryCounts {
    api: ApiKey,
    /// Indexed by [`EntryKind`].
    entries: [usize; 3],
    repeated_name_bytes: usize,
    replaced_text_bytes: usize,
}

impl EntryCounts {
    pub(super) fn new(api: ApiKey) -> EntryCounts {
        EntryCounts {
            api,
            entries: [0; 3],
            repeated_name_bytes: 0,
            replaced_text_bytes: 0,
        }
    }

    /// Counts an array of `count` elements that is nested under `name_bytes` of names.
    pub(super) fn add_array(
        &mut self,
        field: &str,
        count: usize,
        name_bytes: usize,
    ) -> Result<(), DecodeErrorKind> {
        let kind = EntryKind::of(self.api, field);
        self.add(kind, count)?;
        if kind == EntryKind::Resource {
            let repeated = count.saturating_mul(name_bytes);
            self.repeated_name_bytes = self.repeated_name_bytes.saturating_add(repeated);
        }
        match self.repeated_name_bytes <= REPEATED_NAME_BYTES_MAX {
            true => Ok(()),
            false => Err(DecodeErrorKind::RepeatedNames),
        }
    }

    pub(super) fn add_replaced_text(&mut self, bytes: usize) -> Result<(), DecodeErrorKind> {
        self.replaced_text_bytes += bytes;
        if self.replaced_text_bytes > REPLACED_TEXT_BYTES_MAX {
            return Err(DecodeErrorKind::ReplacedText);
        }
        Ok(())
    }

    pub(super) fn add(&mut self, kind: EntryKind, count: usize) -> Result<(), DecodeErrorKind> {
        let entries = &mut self.entries[kind as usize];
        *entries = entries.saturating_add(count);
        match *entries <= kind.limit() {
            true => Ok(()),
            false => Err(DecodeErrorKind::TooManyEntries(kind)),
        }
    }
}
