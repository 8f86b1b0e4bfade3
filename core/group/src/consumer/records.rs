//! The records of a consumer group: their encoding and replay.
//!
//! Replay tolerates the effects of compaction: a tombstone for something that does not exist, or a partition that is assigned to one member
//! before the record in which another revoked it. The later record wins.

use std::collections::BTreeMap;

use trialog_wire::consumer_group_current_member_assignment_value::TopicPartitions;
use trialog_wire::consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol};
use trialog_wire::consumer_group_target_assignment_member_value::TopicPartition as TargetTopic;
use trialog_wire::{
    ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupMemberMetadataKey, ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataKey,
    ConsumerGroupMetadataValue, ConsumerGroupPartitionMetadataKey,
    ConsumerGroupPartitionMetadataValue, ConsumerGroupRegularExpressionKey,
    ConsumerGroupRegularExpressionValue, ConsumerGroupTargetAssignmentMemberKey,
    ConsumerGroupTargetAssignmentMemberValue, ConsumerGroupTargetAssignmentMetadataKey,
    ConsumerGroupTargetAssignmentMetadataValue, GroupRecordKey, GroupRecordValue, Str,
};

use super::expressions::Resolved;
use super::member::{CurrentAssignment, Subscription};
use super::{ConsumerContext, ConsumerGroup, Target, TopicPartition};
use crate::epochs::{LEAVE, MemberState, grouped, with_stored_epochs};
use crate::{Group, Groups, append, decode_written, encode};

/// Every value of a consumer group has one version.
const VERSION: i16 = 0;

/// The persistent state as records.
impl ConsumerGroup {
    /// The records whose replay rebuilds this group's persistent state. Tombstones of their keys, in reverse order, delete the group.
    #[must_use]
    pub fn records(&self, group: &Str) -> Vec<(GroupRecordKey, (GroupRecordValue, i16))> {
        let mut records = vec![(
            group_key(group),
            group_value(self.epoch, self.metadata_hash),
        )];
        if self.has_partition_metadata {
            let value = ConsumerGroupPartitionMetadataValue::default();
            records.push((partition_metadata_key(group), (value.into(), VERSION)));
        }
        for (id, member) in &self.members {
            records.push((member_key(group, id), member.subscription.value()));
        }
        for (expression, resolved) in self.expressions.iter() {
            records.push((expression_key(group, expression), resolved.value()));
        }
        let value = target_metadata_value(self.assignment_epoch, self.assigned_at);
        records.push((target_metadata_key(group), value));
        for (id, target) in &self.targets {
            records.push((target_key(group, id), target_value(target)));
        }
        for (id, member) in &self.members {
            records.push((current_assignment_key(group, id), member.current.value()));
        }
        records
    }
}

/// Writing.
impl ConsumerContext<'_, '_> {
    /// Writes a record of this group, and applies it. Only [`Groups`] can delete the group itself.
    fn put(&mut self, key: GroupRecordKey, value: Option<(GroupRecordValue, i16)>) {
        let record = encode(&key, value.as_ref());
        let (key, value) = decode_written(&record);
        self.group.apply(&key, value);
        append(self.ctx, record);
    }

    pub(super) fn put_epoch(&mut self, epoch: i32, hash: i64) {
        self.put(group_key(self.name), Some(group_value(epoch, hash)));
    }

    pub(super) fn delete_partition_metadata(&mut self) {
        self.put(partition_metadata_key(self.name), None);
    }

    pub(super) fn put_subscription(&mut self, member: &Str, subscription: &Subscription) {
        let value = subscription.value();
        self.put(member_key(self.name, member), Some(value));
    }

    /// Writes the resolved topics of an expression, or with `None` a tombstone.
    pub(super) fn put_expression(&mut self, expression: &Str, resolved: Option<&Resolved>) {
        let value = resolved.map(Resolved::value);
        self.put(expression_key(self.name, expression), value);
    }

    pub(super) fn put_current_assignment(&mut self, member: &Str, current: &CurrentAssignment) {
        let value = current.value();
        self.put(current_assignment_key(self.name, member), Some(value));
    }

    pub(super) fn put_target(&mut self, member: &Str, target: &Target) {
        self.put(target_key(self.name, member), Some(target_value(target)));
    }

    pub(super) fn put_target_metadata(&mut self, epoch: i32, at: i64) {
        self.put(
            target_metadata_key(self.name),
            Some(target_metadata_value(epoch, at)),
        );
    }

    /// Writes a member's tombstones in the order that Apache Kafka's replay requires.
    pub(super) fn delete_member(&mut self, member: &Str) {
        self.put(current_assignment_key(self.name, member), None);
        self.put(target_key(self.name, member), None);
        self.put(member_key(self.name, member), None);
    }
}

/// Replay.
impl Groups {
    /// Replays a record of a consumer group, either loaded from the log or just written.
    pub(crate) fn replay_consumer(&mut self, key: GroupRecordKey, value: Option<GroupRecordValue>) {
        let Some(name) = group_id_of(&key) else {
            return;
        };
        if value.is_some() {
            return self.consumer_group_or_new(name).apply(&key, value);
        }
        let deletes_group = matches!(key, GroupRecordKey::ConsumerGroupMetadata(_));
        match self.groups.get_mut(name) {
            Some(Group::Consumer(_)) if deletes_group => self.groups.remove(name),
            // Compaction may have removed the group's records but not yet its offsets, whose replay
            // has created a simple group.
            Some(Group::Classic(group)) if deletes_group && group.is_simple() => {
                self.groups.remove(name)
            }
            Some(Group::Consumer(group)) => group.apply(&key, None),
            Some(_) | None => {}
        }
    }

    /// The consumer group of this id, created if needed. It replaces a classic group of the same
    /// id, which is either a simple group or one whose tombstone was compacted away.
    pub(super) fn consumer_group_or_new(&mut self, name: &Str) -> &mut ConsumerGroup {
        if self.consumer_group(name).is_none() {
            let group = Group::Consumer(ConsumerGroup::default());
            self.groups.insert(name.detached(), group);
        }
        match self.groups.get_mut(name) {
            Some(Group::Consumer(group)) => group,
            Some(_) | None => unreachable!("it was just made"),
        }
    }
}

impl ConsumerGroup {
    fn apply(&mut self, key: &GroupRecordKey, value: Option<GroupRecordValue>) {
        use {GroupRecordKey as Key, GroupRecordValue as Value};
        match (key, value) {
            (Key::ConsumerGroupMetadata(_), Some(Value::ConsumerGroupMetadata(value))) => {
                self.epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
            }
            (Key::ConsumerGroupPartitionMetadata(_), Some(_)) => {
                self.has_partition_metadata = true;
            }
            (Key::ConsumerGroupPartitionMetadata(_), None) => {
                self.has_partition_metadata = false;
            }
            (
                Key::ConsumerGroupMemberMetadata(key),
                Some(Value::ConsumerGroupMemberMetadata(value)),
            ) => {
                self.subscribe(&key.member_id, Subscription::of(&value));
            }
            (Key::ConsumerGroupMemberMetadata(key), _) => {
                self.remove_member(&key.member_id);
            }
            (
                Key::ConsumerGroupRegularExpression(key),
                Some(Value::ConsumerGroupRegularExpression(value)),
            ) => {
                let mut topics = value.topics;
                topics.sort_unstable();
                topics.dedup();
                let topics = topics.iter().map(|name| self.topics.interned(name));
                let resolved = Resolved {
                    topics: topics.collect(),
                    version: value.version,
                    timestamp: value.timestamp,
                };
                self.resolve(&key.regular_expression, Some(resolved));
            }
            (Key::ConsumerGroupRegularExpression(key), _) => {
                self.resolve(&key.regular_expression, None);
            }
            (
                Key::ConsumerGroupTargetAssignmentMetadata(_),
                Some(Value::ConsumerGroupTargetAssignmentMetadata(value)),
            ) => {
                self.assignment_epoch = value.assignment_epoch;
                self.assigned_at = value.assignment_timestamp;
            }
            (Key::ConsumerGroupTargetAssignmentMetadata(_), _) => {
                self.assignment_epoch = LEAVE;
                self.assigned_at = 0;
            }
            (
                Key::ConsumerGroupTargetAssignmentMember(key),
                Some(Value::ConsumerGroupTargetAssignmentMember(value)),
            ) => {
                let member = self.interned_id(&key.member_id);
                self.targets.insert(member, target(&value));
            }
            (Key::ConsumerGroupTargetAssignmentMember(key), _) => {
                self.targets.remove(&key.member_id);
            }
            (
                Key::ConsumerGroupCurrentMemberAssignment(key),
                Some(Value::ConsumerGroupCurrentMemberAssignment(value)),
            ) => {
                self.set_current_assignment(&key.member_id, CurrentAssignment::of(&value));
            }
            (Key::ConsumerGroupCurrentMemberAssignment(key), _)
                if self.members.contains_key(&key.member_id) =>
            {
                self.set_current_assignment(&key.member_id, CurrentAssignment::deleted());
            }
            _ => {}
        }
    }
}

/// The group id, if this is the key of a consumer group's record.
fn group_id_of(key: &GroupRecordKey) -> Option<&Str> {
    Some(match key {
        GroupRecordKey::ConsumerGroupMetadata(key) => &key.group_id,
        GroupRecordKey::ConsumerGroupPartitionMetadata(key) => &key.group_id,
        GroupRecordKey::ConsumerGroupMemberMetadata(key) => &key.group_id,
        GroupRecordKey::ConsumerGroupRegularExpression(key) => &key.group_id,
        GroupRecordKey::ConsumerGroupTargetAssignmentMetadata(key) => &key.group_id,
        GroupRecordKey::ConsumerGroupTargetAssignmentMember(key) => &key.group_id,
        GroupRecordKey::ConsumerGroupCurrentMemberAssignment(key) => &key.group_id,
        _ => return None,
    })
}

fn group_key(group: &Str) -> GroupRecordKey {
    let key = ConsumerGroupMetadataKey {
        group_id: group.clone(),
        ..Default::default()
    };
    key.into()
}

fn group_value(epoch: i32, metadata_hash: i64) -> (GroupRecordValue, i16) {
    let value = ConsumerGroupMetadataValue {
        epoch,
        metadata_hash,
        ..Default::default()
    };
    (value.into(), VERSION)
}

fn partition_metadata_key(group: &Str) -> GroupRecordKey {
    let key = ConsumerGroupPartitionMetadataKey {
        group_id: group.clone(),
        ..Default::default()
    };
    key.into()
}

fn member_key(group: &Str, member: &Str) -> GroupRecordKey {
    let key = ConsumerGroupMemberMetadataKey {
        group_id: group.clone(),
        member_id: member.clone(),
        ..Default::default()
    };
    key.into()
}

fn expression_key(group: &Str, expression: &Str) -> GroupRecordKey {
    let key = ConsumerGroupRegularExpressionKey {
        group_id: group.clone(),
        regular_expression: expression.clone(),
        ..Default::default()
    };
    key.into()
}

impl Resolved {
    fn value(&self) -> (GroupRecordValue, i16) {
        let value = ConsumerGroupRegularExpressionValue {
            topics: self.topics.to_vec(),
            version: self.version,
            timestamp: self.timestamp,
            ..Default::default()
        };
        (value.into(), VERSION)
    }
}

fn target_metadata_key(group: &Str) -> GroupRecordKey {
    let key = ConsumerGroupTargetAssignmentMetadataKey {
        group_id: group.clone(),
        ..Default::default()
    };
    key.into()
}

fn target_metadata_value(assignment_epoch: i32, at: i64) -> (GroupRecordValue, i16) {
    let value = ConsumerGroupTargetAssignmentMetadataValue {
        assignment_epoch,
        assignment_timestamp: at,
        ..Default::default()
    };
    (value.into(), VERSION)
}

fn target_key(group: &Str, member: &Str) -> GroupRecordKey {
    let key = ConsumerGroupTargetAssignmentMemberKey {
        group_id: group.clone(),
        member_id: member.clone(),
        ..Default::default()
    };
    key.into()
}

fn target_value(target: &Target) -> (GroupRecordValue, i16) {
    let topics = grouped(target.iter().copied());
    let topics = topics
        .into_iter()
        .map(|(topic_id, partitions)| TargetTopic {
            topic_id,
            partitions,
            ..Default::default()
        });
    let value = ConsumerGroupTargetAssignmentMemberValue {
        topic_partitions: topics.collect(),
        ..Default::default()
    };
    (value.into(), VERSION)
}

fn target(value: &ConsumerGroupTargetAssignmentMemberValue) -> Target {
    let topics = value.topic_partitions.iter();
    topics
        .flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|number| (topic.topic_id, *number))
        })
        .collect()
}

fn current_assignment_key(group: &Str, member: &Str) -> GroupRecordKey {
    let key = ConsumerGroupCurrentMemberAssignmentKey {
        group_id: group.clone(),
        member_id: member.clone(),
        ..Default::default()
    };
    key.into()
}

impl CurrentAssignment {
    fn value(&self) -> (GroupRecordValue, i16) {
        let value = ConsumerGroupCurrentMemberAssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: match self.state {
                MemberState::Stable => 0,
                MemberState::Unrevoked => 1,
                MemberState::Unreleased => 2,
                MemberState::Unknown => 127,
            },
            assigned_partitions: with_epochs(&self.assigned),
            partitions_pending_revocation: with_epochs(&self.revoking),
            ..Default::default()
        };
        (value.into(), VERSION)
    }

    fn of(value: &ConsumerGroupCurrentMemberAssignmentValue) -> CurrentAssignment {
        let epoch = value.member_epoch;
        CurrentAssignment {
            epoch,
            previous_epoch: value.previous_member_epoch,
            state: match value.state {
                0 => MemberState::Stable,
                1 => MemberState::Unrevoked,
                2 => MemberState::Unreleased,
                _ => MemberState::Unknown,
            },
            assigned: assignment_epochs(&value.assigned_partitions, epoch),
            revoking: assignment_epochs(&value.partitions_pending_revocation, epoch),
        }
    }
}

fn with_epochs(partitions: &BTreeMap<TopicPartition, i32>) -> Vec<TopicPartitions> {
    let mut topics: Vec<TopicPartitions> = Vec::new();
    for ((topic_id, partition), epoch) in partitions {
        if topics.last().is_none_or(|last| last.topic_id != *topic_id) {
            topics.push(TopicPartitions {
                topic_id: *topic_id,
                assignment_epochs: Some(Vec::new()),
                ..Default::default()
            });
        }
        if let Some(last) = topics.last_mut() {
            last.partitions.push(*partition);
            last.assignment_epochs.get_or_insert_default().push(*epoch);
        }
    }
    topics
}

/// Maps each partition to its assignment epoch.
fn assignment_epochs(
    topics: &[TopicPartitions],
    member_epoch: i32,
) -> BTreeMap<TopicPartition, i32> {
    let mut partitions = BTreeMap::new();
    for topic in topics {
        let epochs = topic.assignment_epochs.as_deref();
        for (partition, epoch) in with_stored_epochs(&topic.partitions, epochs, member_epoch) {
            partitions.insert((topic.topic_id, partition), epoch);
        }
    }
    partitions
}

impl Subscription {
    fn value(&self) -> (GroupRecordValue, i16) {
        let value = ConsumerGroupMemberMetadataValue {
            instance_id: self.instance.clone(),
            rack_id: self.rack.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            subscribed_topic_names: self.topics.to_vec(),
            subscribed_topic_regex: Some(self.regex.clone()),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            server_assignor: self.assignor.clone(),
            classic_member_metadata: self.classic.clone(),
            ..Default::default()
        };
        (value.into(), VERSION)
    }

    /// Copies every field out of the record's buffer, except the topic names.
    fn of(value: &ConsumerGroupMemberMetadataValue) -> Subscription {
        let detached = |text: &Option<Str>| text.as_ref().map(Str::detached);
        let mut subscription = Subscription {
            instance: detached(&value.instance_id),
            rack: detached(&value.rack_id),
            client_id: value.client_id.detached(),
            client_host: value.client_host.detached(),
            topics: Default::default(),
            regex: detached(&value.subscribed_topic_regex).unwrap_or(Str::EMPTY),
            rebalance_timeout_ms: value.rebalance_timeout_ms,
            assignor: detached(&value.server_assignor),
            classic: value.classic_member_metadata.as_ref().map(detached_classic),
        };
        subscription.set_topics(value.subscribed_topic_names.clone());
        subscription
    }
}

fn detached_classic(member: &ClassicMemberMetadata) -> ClassicMemberMetadata {
    let protocols = member.supported_protocols.iter();
    ClassicMemberMetadata {
        session_timeout_ms: member.session_timeout_ms,
        supported_protocols: protocols
            .map(|protocol| ClassicProtocol {
                name: protocol.name.detached(),
                metadata: bytes::Bytes::copy_from_slice(&protocol.metadata),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use trialog_wire::{OffsetCommitKey, OffsetCommitValue};

    use super::*;

    #[test]
    fn a_deleted_group_stays_deleted_if_only_its_offsets_were_left_uncleaned() {
        let mut groups = Groups::default();
        let offset = OffsetCommitKey {
            group: "g".into(),
            ..Default::default()
        };
        let value = GroupRecordValue::OffsetCommit(OffsetCommitValue::default());
        groups.apply(offset.clone().into(), Some(value), None);
        groups.apply(offset.into(), None, None);
        assert!(groups.groups.contains_key(&Str::from("g")));
        let group = trialog_wire::ConsumerGroupMetadataKey {
            group_id: "g".into(),
            ..Default::default()
        };
        groups.apply(group.into(), None, None);
        assert!(groups.groups.is_empty());
    }
}
