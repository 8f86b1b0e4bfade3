//! The GroupMetadata record of a classic group, which stores its last completed generation.

use bytes::Bytes;
use trialog_base::mutate;
use trialog_base::time::WallMs;
use trialog_wire::group_metadata_value::MemberMetadata;
use trialog_wire::{GroupMetadataKey, GroupMetadataValue, GroupRecordKey, Str};

use super::{ClassicGroup, GroupContext, Member, Protocol, State};
use crate::instrumentation::Mutant;

/// The version that Kafka writes. Kafka also reads version 4, which has the same fields.
const VERSION: i16 = 3;

/// An upper estimate of the batch and record overhead, beyond the key and value.
const BATCH_BYTES: usize = 128;

impl ClassicGroup {
    /// A new, empty group, for its first JoinGroup.
    pub(super) fn created(now: WallMs) -> ClassicGroup {
        ClassicGroup {
            since: Some(now),
            ..Default::default()
        }
    }

    /// Restores a group from its record.
    #[must_use]
    pub fn restored(value: GroupMetadataValue) -> ClassicGroup {
        let value = detached(&value);
        let mut group = ClassicGroup {
            since: Some(WallMs(value.current_state_timestamp)).filter(|since| since.0 >= 0),
            generation: value.generation,
            protocol_type: Some(value.protocol_type.clone()).filter(|name| !name.is_empty()),
            protocol: value.protocol.clone(),
            leader: value.leader.clone(),
            ..Default::default()
        };
        for stored in &value.members {
            group.add(
                stored.member_id.clone(),
                member(stored, value.protocol.as_ref()),
            );
        }
        if !group.members.is_empty() {
            group.state = State::Stable;
        }
        group.topics = group.subscribed_topics();
        group.written = Some(value);
        group
    }

    /// The record value and version from which [`ClassicGroup::restored`] rebuilds the persistent state; `None` if the group has no record.
    #[must_use]
    pub fn record(&self) -> Option<(GroupMetadataValue, i16)> {
        Some((self.written.clone()?, VERSION))
    }

    fn to_value(&self) -> GroupMetadataValue {
        let members = self.members.iter().map(|(id, member)| MemberMetadata {
            member_id: id.clone(),
            group_instance_id: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout: member.rebalance_timeout_ms,
            session_timeout: member.session_timeout_ms,
            subscription: member.metadata(self.protocol.as_ref()),
            assignment: member.assignment.clone(),
            ..Default::default()
        });
        GroupMetadataValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            current_state_timestamp: self.since.map_or(-1, |since| since.0),
            members: members.collect(),
            ..Default::default()
        }
    }
}

/// Copies the value, so that it does not keep the batch that it was read from in memory.
fn detached(value: &GroupMetadataValue) -> GroupMetadataValue {
    let members = value.members.iter().map(|member| MemberMetadata {
        member_id: member.member_id.detached(),
        group_instance_id: member.group_instance_id.as_ref().map(Str::detached),
        client_id: member.client_id.detached(),
        client_host: member.client_host.detached(),
        rebalance_timeout: member.rebalance_timeout,
        session_timeout: member.session_timeout,
        subscription: Bytes::copy_from_slice(&member.subscription),
        assignment: Bytes::copy_from_slice(&member.assignment),
        ..Default::default()
    });
    GroupMetadataValue {
        protocol_type: value.protocol_type.detached(),
        generation: value.generation,
        protocol: value.protocol.as_ref().map(Str::detached),
        leader: value.leader.as_ref().map(Str::detached),
        current_state_timestamp: value.current_state_timestamp,
        members: members.collect(),
        ..Default::default()
    }
}

fn member(stored: &MemberMetadata, protocol: Option<&Str>) -> Member {
    let protocol = protocol.map(|name| Protocol {
        name: name.clone(),
        metadata: stored.subscription.clone(),
    });
    Member {
        instance: stored.group_instance_id.clone(),
        client_id: stored.client_id.clone(),
        client_host: stored.client_host.clone(),
        // Version 0 of the record has no rebalance timeout.
        rebalance_timeout_ms: match stored.rebalance_timeout {
            -1 => stored.session_timeout,
            timeout => timeout,
        },
        session_timeout_ms: stored.session_timeout,
        protocols: protocol.into_iter().collect(),
        assignment: stored.assignment.clone(),
        ..Default::default()
    }
}

impl GroupContext<'_, '_> {
    /// Writes the group's current state. Returns false, and writes nothing, if the record exceeds the partition's size limit.
    pub(super) fn write_record(&mut self) -> bool {
        let key = GroupRecordKey::from(GroupMetadataKey {
            group: self.name.clone(),
        });
        let value = self.group.to_value();
        mutate!(self.ctx.mutants, Mutant::ForgetEmptySince if value.members.is_empty()
            => let value = GroupMetadataValue { current_state_timestamp: -1, ..value.clone() });
        mutate!(self.ctx.mutants, Mutant::TruncateStoredGeneration
            => let value = GroupMetadataValue { generation: value.generation & 0xffff, ..value.clone() });
        let record = crate::encode(&key, Some(&(value.clone().into(), VERSION)));
        let value_bytes = record.value.as_ref().map_or(0, Bytes::len);
        if BATCH_BYTES + record.key.len() + value_bytes > self.record_bytes_max() {
            return false;
        }
        self.group.written = Some(value);
        self.ctx.records.push(record);
        true
    }

    /// The largest record that the partition accepts, in bytes.
    pub(super) fn record_bytes_max(&self) -> usize {
        crate::record_bytes_max(self.ctx)
    }
}
