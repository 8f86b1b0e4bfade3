//! The records of a consumer group: how each is written, and what replaying it does to the state.
//!
//! Replay takes what a log may hold while it is compacted: a tombstone of something that is gone, or a member that got a partition before the
//! record by which another gave it up is read. The later record holds.

use std::collections::BTreeMap;

use super::expressions::Resolved;
use super::member::{LEAVE, MemberState, Position, Subscription};
use super::{ConsumerGroup, Target, TopicPartition};
use crate::group::{Group, Groups, Turn};
use crate::ids::Uuid;
use crate::wire::consumer_group_current_member_assignment_value::TopicPartitions;
use crate::wire::consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol};
use crate::wire::consumer_group_target_assignment_member_value::TopicPartition as TargetTopic;
use crate::wire::{
    ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupMemberMetadataKey, ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataKey,
    ConsumerGroupMetadataValue, ConsumerGroupPartitionMetadataKey,
    ConsumerGroupPartitionMetadataValue, ConsumerGroupRegularExpressionKey,
    ConsumerGroupRegularExpressionValue, ConsumerGroupTargetAssignmentMemberKey,
    ConsumerGroupTargetAssignmentMemberValue, ConsumerGroupTargetAssignmentMetadataKey,
    ConsumerGroupTargetAssignmentMetadataValue, GroupRecordKey, GroupRecordValue, Str,
};

/// Every value of a consumer group has one version.
const VERSION: i16 = 0;

/// What is written of a group.
impl ConsumerGroup {
    /// The records from which replay makes this group as far as it is persistent. Tombstones of their keys in the opposite order delete it.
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
        let value = assignment_value(self.assignment_epoch, self.assigned_at);
        records.push((assignment_key(group), value));
        for (id, target) in &self.targets {
            records.push((target_key(group, id), target_value(target)));
        }
        for (id, member) in &self.members {
            records.push((position_key(group, id), member.position.value()));
        }
        records
    }
}

/// Writing.
impl Groups {
    pub(super) fn put_epoch(&mut self, turn: &mut Turn, group: &Str, epoch: i32, hash: i64) {
        self.put(turn, group_key(group), Some(group_value(epoch, hash)));
    }

    pub(super) fn delete_partition_metadata(&mut self, turn: &mut Turn, group: &Str) {
        self.put(turn, partition_metadata_key(group), None);
    }

    pub(super) fn put_subscription(
        &mut self,
        turn: &mut Turn,
        group: &Str,
        member: &Str,
        subscription: &Subscription,
    ) {
        let value = subscription.value();
        self.put(turn, member_key(group, member), Some(value));
    }

    /// The topics that an expression matches; `None` if nobody needs them any more.
    pub(super) fn put_expression(
        &mut self,
        turn: &mut Turn,
        group: &Str,
        expression: &Str,
        resolved: Option<&Resolved>,
    ) {
        let value = resolved.map(Resolved::value);
        self.put(turn, expression_key(group, expression), value);
    }

    pub(super) fn put_position(
        &mut self,
        turn: &mut Turn,
        group: &Str,
        member: &Str,
        position: &Position,
    ) {
        let value = position.value();
        self.put(turn, position_key(group, member), Some(value));
    }

    pub(super) fn put_target(
        &mut self,
        turn: &mut Turn,
        group: &Str,
        member: &Str,
        target: &Target,
    ) {
        self.put(turn, target_key(group, member), Some(target_value(target)));
    }

    pub(super) fn put_assignment(&mut self, turn: &mut Turn, group: &Str, epoch: i32, at: i64) {
        self.put(
            turn,
            assignment_key(group),
            Some(assignment_value(epoch, at)),
        );
    }

    /// In the order that Apache Kafka's replay asks for.
    pub(super) fn delete_member(&mut self, turn: &mut Turn, group: &Str, member: &Str) {
        self.put(turn, position_key(group, member), None);
        self.put(turn, target_key(group, member), None);
        self.put(turn, member_key(group, member), None);
    }
}

/// Replay.
impl Groups {
    /// Replays a record of a consumer group, from the log or of our own.
    pub(in crate::group) fn replay_consumer(
        &mut self,
        key: GroupRecordKey,
        value: Option<GroupRecordValue>,
    ) {
        use {GroupRecordKey as Key, GroupRecordValue as Value};
        match (key, value) {
            (Key::ConsumerGroupMetadata(key), Some(Value::ConsumerGroupMetadata(value))) => {
                let group = self.replayed_group(&key.group_id);
                group.epoch = value.epoch;
                group.metadata_hash = value.metadata_hash;
            }
            // A pass may have removed the group's own records but not yet its offsets, whose replay has created a simple group.
            (Key::ConsumerGroupMetadata(key), _)
                if match self.groups.get(&key.group_id) {
                    Some(Group::Consumer(_)) => true,
                    Some(Group::Classic(group)) => group.is_simple(),
                    None => false,
                } =>
            {
                self.groups.remove(&key.group_id);
            }
            (Key::ConsumerGroupPartitionMetadata(key), Some(_)) => {
                self.replayed_group(&key.group_id).has_partition_metadata = true;
            }
            (Key::ConsumerGroupPartitionMetadata(key), None) => {
                if let Some(group) = self.consumer_group_mut(&key.group_id) {
                    group.has_partition_metadata = false;
                }
            }
            (
                Key::ConsumerGroupMemberMetadata(key),
                Some(Value::ConsumerGroupMemberMetadata(value)),
            ) => {
                let group = self.replayed_group(&key.group_id);
                group.subscribe(&key.member_id, Subscription::of(&value));
            }
            (Key::ConsumerGroupMemberMetadata(key), _) => {
                if let Some(group) = self.consumer_group_mut(&key.group_id) {
                    group.remove_member(&key.member_id);
                }
            }
            (
                Key::ConsumerGroupRegularExpression(key),
                Some(Value::ConsumerGroupRegularExpression(value)),
            ) => {
                let group = self.replayed_group(&key.group_id);
                let mut topics = value.topics;
                topics.sort_unstable();
                topics.dedup();
                let topics = topics.iter().map(|name| group.topics.interned(name));
                let resolved = Resolved {
                    topics: topics.collect(),
                    version: value.version,
                    timestamp: value.timestamp,
                };
                group.resolve(&key.regular_expression, Some(resolved));
            }
            (Key::ConsumerGroupRegularExpression(key), _) => {
                if let Some(group) = self.consumer_group_mut(&key.group_id) {
                    group.resolve(&key.regular_expression, None);
                }
            }
            (
                Key::ConsumerGroupTargetAssignmentMetadata(key),
                Some(Value::ConsumerGroupTargetAssignmentMetadata(value)),
            ) => {
                let group = self.replayed_group(&key.group_id);
                group.assignment_epoch = value.assignment_epoch;
                group.assigned_at = value.assignment_timestamp;
            }
            (Key::ConsumerGroupTargetAssignmentMetadata(key), _) => {
                if let Some(group) = self.consumer_group_mut(&key.group_id) {
                    group.assignment_epoch = LEAVE;
                    group.assigned_at = 0;
                }
            }
            (
                Key::ConsumerGroupTargetAssignmentMember(key),
                Some(Value::ConsumerGroupTargetAssignmentMember(value)),
            ) => {
                let group = self.replayed_group(&key.group_id);
                let member = group.own_id(&key.member_id);
                group.targets.insert(member, target(&value));
            }
            (Key::ConsumerGroupTargetAssignmentMember(key), _) => {
                if let Some(group) = self.consumer_group_mut(&key.group_id) {
                    group.targets.remove(&key.member_id);
                }
            }
            (
                Key::ConsumerGroupCurrentMemberAssignment(key),
                Some(Value::ConsumerGroupCurrentMemberAssignment(value)),
            ) => {
                let group = self.replayed_group(&key.group_id);
                group.place(&key.member_id, Position::of(&value));
            }
            (Key::ConsumerGroupCurrentMemberAssignment(key), _) => {
                if let Some(group) = self.consumer_group_mut(&key.group_id)
                    && group.members.contains_key(&key.member_id)
                {
                    let gone = Position {
                        epoch: LEAVE,
                        previous_epoch: LEAVE,
                        ..Position::default()
                    };
                    group.place(&key.member_id, gone);
                }
            }
            _ => {}
        }
    }

    /// The group of a record that says something of it. A classic group of the name has only offsets, or its tombstone was compacted away.
    fn replayed_group(&mut self, name: &Str) -> &mut ConsumerGroup {
        if self.consumer_group(name).is_none() {
            let group = Group::Consumer(ConsumerGroup::default());
            self.groups.insert(name.detached(), group);
        }
        match self.groups.get_mut(name) {
            Some(Group::Consumer(group)) => group,
            Some(Group::Classic(_)) | None => unreachable!("it was just made"),
        }
    }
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

fn assignment_key(group: &Str) -> GroupRecordKey {
    let key = ConsumerGroupTargetAssignmentMetadataKey {
        group_id: group.clone(),
        ..Default::default()
    };
    key.into()
}

fn assignment_value(assignment_epoch: i32, at: i64) -> (GroupRecordValue, i16) {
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
    let topics = by_topic(target.iter().copied());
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

fn position_key(group: &Str, member: &Str) -> GroupRecordKey {
    let key = ConsumerGroupCurrentMemberAssignmentKey {
        group_id: group.clone(),
        member_id: member.clone(),
        ..Default::default()
    };
    key.into()
}

impl Position {
    fn value(&self) -> (GroupRecordValue, i16) {
        let value = ConsumerGroupCurrentMemberAssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: match self.state {
                MemberState::Stable => 0,
                MemberState::UnrevokedPartitions => 1,
                MemberState::UnreleasedPartitions => 2,
                MemberState::Unknown => 127,
            },
            assigned_partitions: with_epochs(&self.assigned),
            partitions_pending_revocation: with_epochs(&self.revoking),
            ..Default::default()
        };
        (value.into(), VERSION)
    }

    fn of(value: &ConsumerGroupCurrentMemberAssignmentValue) -> Position {
        let epoch = value.member_epoch;
        Position {
            epoch,
            previous_epoch: value.previous_member_epoch,
            state: match value.state {
                0 => MemberState::Stable,
                1 => MemberState::UnrevokedPartitions,
                2 => MemberState::UnreleasedPartitions,
                _ => MemberState::Unknown,
            },
            assigned: without_gaps(&value.assigned_partitions, epoch),
            revoking: without_gaps(&value.partitions_pending_revocation, epoch),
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

/// A release before 4.3 wrote no epochs: then the member has had its partitions since its own.
fn without_gaps(topics: &[TopicPartitions], member_epoch: i32) -> BTreeMap<TopicPartition, i32> {
    let mut partitions = BTreeMap::new();
    for topic in topics {
        let epochs = topic.assignment_epochs.as_deref().unwrap_or_default();
        for (nth, partition) in topic.partitions.iter().enumerate() {
            let epoch = match epochs.get(nth) {
                Some(epoch) if epochs.len() == topic.partitions.len() => *epoch,
                _ => member_epoch.max(0),
            };
            partitions.insert((topic.topic_id, *partition), epoch);
        }
    }
    partitions
}

/// Partitions in order, gathered by their topics.
pub(super) fn by_topic(partitions: impl Iterator<Item = TopicPartition>) -> Vec<(Uuid, Vec<i32>)> {
    let mut topics: Vec<(Uuid, Vec<i32>)> = Vec::new();
    for (topic, partition) in partitions {
        match topics.last_mut() {
            Some((last, numbers)) if *last == topic => numbers.push(partition),
            _ => topics.push((topic, vec![partition])),
        }
    }
    topics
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

    /// Only the names of the topics still hold the record's memory.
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
        subscription.name_topics(value.subscribed_topic_names.clone());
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
    use super::*;
    use crate::wire::{OffsetCommitKey, OffsetCommitValue};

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
        let group = crate::wire::ConsumerGroupMetadataKey {
            group_id: "g".into(),
            ..Default::default()
        };
        groups.apply(group.into(), None, None);
        assert!(groups.groups.is_empty());
    }
}
