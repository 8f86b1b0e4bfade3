//! The records of share groups in `__consumer_offsets`, in Kafka's format.

use trialog_machine::Record;
use trialog_wire::ids::Uuid;
use trialog_wire::share_group_current_member_assignment_value::TopicPartitions;
use trialog_wire::share_group_state_partition_metadata_value::{TopicInfo, TopicPartitionsInfo};
use trialog_wire::share_group_target_assignment_member_value::TopicPartition;
use trialog_wire::{self as wire, GroupRecordKey as Key, GroupRecordValue as Value, Str};

use super::partitions::Stored;
use super::{Member, Partitions, ShareContext, ShareGroup, ShareGroups, by_topic};
use crate::{append, decode_written, encode};

/// The epoch that new groups inherit wraps here, so that each has enough epochs left.
const INHERITED_EPOCH_LIMIT: i32 = 1 << 30;

/// One record of a group. `None` is a tombstone.
pub(super) enum Entry<'a> {
    /// The group epoch and the metadata hash.
    Epoch(Option<(i32, i64)>),
    /// The assignment epoch and its time.
    Assigned(Option<(i32, i64)>),
    Stored(Option<&'a Stored>),
    Subscription(&'a Str, Option<wire::ShareGroupMemberMetadataValue>),
    Target(&'a Str, Option<&'a Partitions>),
    Current(&'a Str, Option<&'a Member>),
}

impl Entry<'_> {
    fn encode(self, id: &Str) -> (Key, Option<(Value, i16)>) {
        macro_rules! key {
            ($key:ident $(, $member:ident)?) => {
                Key::from(wire::$key { group_id: id.clone(), $(member_id: $member.clone(),)? ..Default::default() })
            };
        }
        let (key, value) = match self {
            Entry::Epoch(value) => (key!(ShareGroupMetadataKey), value.map(epoch_value)),
            Entry::Assigned(value) => (
                key!(ShareGroupTargetAssignmentMetadataKey),
                value.map(assigned_value),
            ),
            Entry::Stored(value) => (
                key!(ShareGroupStatePartitionMetadataKey),
                value.map(stored_value),
            ),
            Entry::Subscription(member, value) => (
                key!(ShareGroupMemberMetadataKey, member),
                value.map(Value::from),
            ),
            Entry::Target(member, value) => (
                key!(ShareGroupTargetAssignmentMemberKey, member),
                value.map(target_value),
            ),
            Entry::Current(member, value) => (
                key!(ShareGroupCurrentMemberAssignmentKey, member),
                value.map(current_value),
            ),
        };
        (key, value.map(|value| (value, 0)))
    }
}

impl ShareContext<'_, '_> {
    /// Writes a record of this group, and applies it.
    pub(super) fn put(&mut self, entry: Entry) {
        let (key, value) = entry.encode(self.id);
        let record = encode(&key, value.as_ref());
        let (key, value) = decode_written(&record);
        self.share.replay(self.id, &key, value);
        append(self.ctx, record);
    }
}

/// The group id, if this is the key of a share group's record.
pub(crate) fn group_id_of(key: &Key) -> Option<&Str> {
    Some(match key {
        Key::ShareGroupMetadata(key) => &key.group_id,
        Key::ShareGroupTargetAssignmentMetadata(key) => &key.group_id,
        Key::ShareGroupStatePartitionMetadata(key) => &key.group_id,
        Key::ShareGroupMemberMetadata(key) => &key.group_id,
        Key::ShareGroupTargetAssignmentMember(key) => &key.group_id,
        Key::ShareGroupCurrentMemberAssignment(key) => &key.group_id,
        _ => return None,
    })
}

impl ShareGroups {
    /// After a compaction, any record may be the first of its group or member.
    pub fn replay(&mut self, id: &Str, key: &Key, value: Option<Value>) {
        if value.is_some() && !self.groups.contains_key(id) {
            self.groups.insert(id.detached(), ShareGroup::new());
        }
        let Some(group) = self.groups.get_mut(id) else {
            return;
        };
        self.partitions -= group.stored.count();
        if matches!((key, &value), (Key::ShareGroupMetadata(_), None)) {
            self.deleted_epoch = self.deleted_epoch.max(group.epoch) % INHERITED_EPOCH_LIMIT;
            return self.groups.remove(id);
        }
        group.apply(key, value);
        self.partitions += group.stored.count();
    }

    /// The records whose replay rebuilds a group.
    pub fn records(&self, id: &Str) -> Vec<Record> {
        let Some(group) = self.groups.get(id) else {
            return Vec::new();
        };
        let mut entries = vec![
            Entry::Epoch(Some((group.epoch, group.metadata_hash))),
            Entry::Stored(Some(&group.stored)),
        ];
        entries.extend(
            group
                .assigned
                .map(|assigned| Entry::Assigned(Some(assigned))),
        );
        entries.extend(
            group
                .target
                .iter()
                .map(|(member, target)| Entry::Target(member, Some(target))),
        );
        for (member_id, member) in &group.members {
            entries.push(Entry::Subscription(
                member_id,
                Some(member.metadata.clone()),
            ));
            entries.push(Entry::Current(member_id, Some(member)));
        }
        let encoded = entries.into_iter().map(|entry| entry.encode(id));
        encoded
            .map(|(key, value)| encode(&key, value.as_ref()))
            .collect()
    }
}

impl ShareGroup {
    fn apply(&mut self, key: &Key, value: Option<Value>) {
        match (key, value) {
            (_, Some(Value::ShareGroupMetadata(value))) => {
                (self.epoch, self.metadata_hash) = (value.epoch, value.metadata_hash)
            }
            (_, Some(Value::ShareGroupTargetAssignmentMetadata(value))) => {
                self.assigned = Some((value.assignment_epoch, value.assignment_timestamp))
            }
            (_, Some(Value::ShareGroupStatePartitionMetadata(value))) => {
                self.stored = stored(&value)
            }
            (
                Key::ShareGroupMemberMetadata(key),
                Some(Value::ShareGroupMemberMetadata(mut value)),
            ) => {
                value.subscribed_topic_names.sort_unstable();
                self.members
                    .entry(key.member_id.detached())
                    .or_default()
                    .metadata = value;
            }
            (
                Key::ShareGroupTargetAssignmentMember(key),
                Some(Value::ShareGroupTargetAssignmentMember(value)),
            ) => {
                let target = flattened(
                    value
                        .topic_partitions
                        .iter()
                        .map(|topic| (topic.topic_id, &topic.partitions)),
                );
                self.target.insert(key.member_id.detached(), target);
            }
            (
                Key::ShareGroupCurrentMemberAssignment(key),
                Some(Value::ShareGroupCurrentMemberAssignment(value)),
            ) => {
                let member = self.members.entry(key.member_id.detached()).or_default();
                (member.epoch, member.previous_epoch) =
                    (value.member_epoch, value.previous_member_epoch);
                member.assignment = flattened(
                    value
                        .assigned_partitions
                        .iter()
                        .map(|topic| (topic.topic_id, &topic.partitions)),
                );
            }
            (Key::ShareGroupTargetAssignmentMetadata(_), _) => self.assigned = None,
            (Key::ShareGroupStatePartitionMetadata(_), _) => self.stored = Stored::default(),
            (Key::ShareGroupMemberMetadata(key), _) => _ = self.members.remove(&key.member_id),
            (Key::ShareGroupTargetAssignmentMember(key), _) => {
                _ = self.target.remove(&key.member_id)
            }
            // The tombstone of a current assignment is always followed by that of its member.
            _ => {}
        }
    }
}

fn flattened<'a>(topics: impl Iterator<Item = (Uuid, &'a Vec<i32>)>) -> Partitions {
    topics
        .flat_map(|(topic, indexes)| indexes.iter().map(move |index| (topic, *index)))
        .collect()
}

fn stored(value: &wire::ShareGroupStatePartitionMetadataValue) -> Stored {
    let partitions = |topics: &[TopicPartitionsInfo]| {
        flattened(
            topics
                .iter()
                .map(|topic| (topic.topic_id, &topic.partitions)),
        )
    };
    let in_use = value
        .initializing_topics
        .iter()
        .chain(&value.initialized_topics);
    let deleting = value
        .deleting_topics
        .iter()
        .map(|topic| (topic.topic_id, topic.topic_name.clone()));
    Stored {
        initializing: partitions(&value.initializing_topics),
        initialized: partitions(&value.initialized_topics),
        deleting: value
            .deleting_topics
            .iter()
            .map(|topic| topic.topic_id)
            .collect(),
        names: in_use
            .map(|topic| (topic.topic_id, topic.topic_name.clone()))
            .chain(deleting)
            .collect(),
    }
}

fn stored_value(stored: &Stored) -> Value {
    let name = |topic| stored.names.get(&topic).cloned().unwrap_or(Str::EMPTY);
    let info = |topic_id, partitions| TopicPartitionsInfo {
        topic_id,
        topic_name: name(topic_id),
        partitions,
        ..Default::default()
    };
    let deleting = stored.deleting.iter().map(|&topic_id| TopicInfo {
        topic_id,
        topic_name: name(topic_id),
        ..Default::default()
    });
    Value::from(wire::ShareGroupStatePartitionMetadataValue {
        initializing_topics: by_topic(&stored.initializing, info),
        initialized_topics: by_topic(&stored.initialized, info),
        deleting_topics: deleting.collect(),
        ..Default::default()
    })
}

fn epoch_value((epoch, metadata_hash): (i32, i64)) -> Value {
    Value::from(wire::ShareGroupMetadataValue {
        epoch,
        metadata_hash,
        ..Default::default()
    })
}

fn assigned_value((assignment_epoch, assignment_timestamp): (i32, i64)) -> Value {
    Value::from(wire::ShareGroupTargetAssignmentMetadataValue {
        assignment_epoch,
        assignment_timestamp,
        ..Default::default()
    })
}

fn target_value(target: &Partitions) -> Value {
    Value::from(wire::ShareGroupTargetAssignmentMemberValue {
        topic_partitions: by_topic(target, |topic_id, partitions| TopicPartition {
            topic_id,
            partitions,
            ..Default::default()
        }),
        ..Default::default()
    })
}

fn current_value(member: &Member) -> Value {
    Value::from(wire::ShareGroupCurrentMemberAssignmentValue {
        member_epoch: member.epoch,
        previous_member_epoch: member.previous_epoch,
        assigned_partitions: by_topic(&member.assignment, |topic_id, partitions| TopicPartitions {
            topic_id,
            partitions,
            ..Default::default()
        }),
        ..Default::default()
    })
}
