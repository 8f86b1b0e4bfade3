//! The records of a streams group: their keys, their encoding and their replay.
//!
//! Replay tolerates the effects of compaction: records in any order, and tombstones for something that does not exist. Kafka's replay does not
//! tolerate tombstones in another order than the one here.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::mutate;
use trialog_wire::streams_group_current_member_assignment_value::TaskIds as CurrentTasks;
use trialog_wire::streams_group_target_assignment_member_value::TaskIds as TargetTasks;
use trialog_wire::{
    DecodeError, GroupRecordKey, GroupRecordValue, Str, StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupTargetAssignmentMemberValue,
};

use super::task::{ROLES, Role, from_lists, to_lists};
use super::{StreamsContext, StreamsGroup, Target, Task, Topology};
use crate::epochs::{CurrentAssignment, LEAVE, MemberState, Topics, with_stored_epochs};
use crate::instrumentation::Mutant;
use crate::{CoordinatorContext, Group, Groups, append, encode};

/// Every value of a streams group has one version.
pub(super) const VERSION: i16 = 0;

/// Defines [`Key`] from lines of the form `Variant(member_id): GroupRecordKey variant, key type;`.
macro_rules! keys {
    ($($variant:ident $(($member:ident: $id:ty))?: $wire:ident, $type:ident;)+) => {
        /// The key of a record within its group.
        #[derive(Clone, Copy)]
        pub(super) enum Key<'a> {
            $($variant $((&'a $id))?,)+
        }

        impl Key<'_> {
            fn in_group(self, group: &Str) -> GroupRecordKey {
                match self {
                    $(Key::$variant $(($member))? => trialog_wire::$type { group_id: group.clone(), $($member: $member.clone(),)? ..Default::default() }.into(),)+
                }
            }

            /// The group id and the key; `None` for a record of another group type.
            fn parse(key: &GroupRecordKey) -> Option<(&Str, Key<'_>)> {
                match key {
                    $(GroupRecordKey::$wire(key) => Some((&key.group_id, Key::$variant $((&key.$member))?)),)+
                    _ => None,
                }
            }
        }
    };
}

keys! {
    Topology: StreamsGroupTopology, StreamsGroupTopologyKey;
    Group: StreamsGroupMetadata, StreamsGroupMetadataKey;
    Assignment: StreamsGroupTargetAssignmentMetadata, StreamsGroupTargetAssignmentMetadataKey;
    Member(member_id: Str): StreamsGroupMemberMetadata, StreamsGroupMemberMetadataKey;
    Target(member_id: Str): StreamsGroupTargetAssignmentMember, StreamsGroupTargetAssignmentMemberKey;
    Current(member_id: Str): StreamsGroupCurrentMemberAssignment, StreamsGroupCurrentMemberAssignmentKey;
}

pub(crate) fn is_streams_key(key: &GroupRecordKey) -> bool {
    Key::parse(key).is_some()
}

impl Groups {
    /// Deletes a group that has no members, but not its offsets.
    pub(crate) fn delete_streams_group(&mut self, ctx: &mut CoordinatorContext, group: &Str) {
        let keys = [Key::Assignment, Key::Group, Key::Topology];
        mutate!(ctx.mutants, Mutant::ReverseStreamsTombstones => {
            for key in keys.into_iter().rev() {
                self.put(ctx, key.in_group(group), None);
            }
            return;
        });
        for key in keys {
            self.put(ctx, key.in_group(group), None);
        }
    }

    /// Replays a record of a streams group, either loaded from the log or just written.
    pub(crate) fn replay_streams(
        &mut self,
        key: &GroupRecordKey,
        value: Option<&[u8]>,
    ) -> Result<(), DecodeError> {
        let value = decode_detached(key, value)?;
        let Some((name, key)) = Key::parse(key) else {
            return Ok(());
        };
        match (self.groups.get_mut(name), key, value) {
            (Some(Group::Streams(_)), Key::Group, None) => self.groups.remove(name),
            // Compaction may have removed the group's records but not yet its offsets, whose replay has created a simple group.
            (Some(Group::Classic(group)), Key::Group, None) if group.is_simple() => {
                self.groups.remove(name)
            }
            (Some(Group::Streams(group)), key, value) => group.apply(key, value),
            (_, key, Some(value)) => {
                let mut group = Box::new(StreamsGroup::new());
                group.apply(key, Some(value));
                self.groups.insert(name.detached(), Group::Streams(group));
            }
            (_, _, None) => {}
        }
        Ok(())
    }
}

impl StreamsContext<'_, '_> {
    pub(super) fn put(&mut self, key: Key, value: impl Into<GroupRecordValue>) {
        self.write(key, Some((value.into(), VERSION)));
    }

    pub(super) fn delete_member(&mut self, id: &Str) {
        for key in [Key::Current(id), Key::Target(id), Key::Member(id)] {
            self.write(key, None);
        }
    }

    /// Writes a record, and applies its encoded value, as a replay would.
    fn write(&mut self, key: Key, value: Option<(GroupRecordValue, i16)>) {
        let record_key = key.in_group(self.name);
        let record = encode(&record_key, value.as_ref());
        let value = decode_detached(&record_key, record.value.as_deref());
        self.group
            .apply(key, value.expect("the value was just encoded"));
        append(self.ctx, record);
    }
}

impl StreamsGroup {
    /// The records whose replay rebuilds this group's persistent state.
    pub(crate) fn records(&self, group: &Str) -> Vec<(GroupRecordKey, (GroupRecordValue, i16))> {
        let mut records = Vec::new();
        let mut add = |key: Key, value: GroupRecordValue| {
            records.push((key.in_group(group), (value, VERSION)))
        };
        if let Some(topology) = &self.topology {
            add(Key::Topology, topology.value().clone().into());
        }
        add(Key::Group, self.metadata.clone().into());
        add(Key::Assignment, self.assignment.clone().into());
        for (id, member) in &self.members {
            add(Key::Member(id), member.metadata.clone().into());
            add(Key::Current(id), current_value(&member.current));
        }
        for (id, target) in &self.targets {
            add(Key::Target(id), target_value(target));
        }
        records
    }

    fn apply(&mut self, key: Key, value: Option<GroupRecordValue>) {
        use GroupRecordValue as Value;
        match (key, value) {
            (_, Some(Value::StreamsGroupTopology(value))) => {
                self.set_topology(Some(Topology::new(value)))
            }
            (_, Some(Value::StreamsGroupMetadata(value))) => self.metadata = value,
            (_, Some(Value::StreamsGroupTargetAssignmentMetadata(value))) => {
                self.assignment = value
            }
            (Key::Member(id), Some(Value::StreamsGroupMemberMetadata(value))) => {
                self.set_metadata(id, value)
            }
            (Key::Current(id), Some(Value::StreamsGroupCurrentMemberAssignment(value))) => {
                self.update_member(id, |member| member.current = current_of(&value))
            }
            (Key::Target(id), Some(Value::StreamsGroupTargetAssignmentMember(value))) => {
                let lists = [
                    &value.active_tasks[..],
                    &value.standby_tasks,
                    &value.warmup_tasks,
                ];
                let tasks = from_lists(lists, |tasks| (&tasks.subtopology_id, &tasks.partitions));
                self.targets.insert(id.detached(), Target::from_iter(tasks));
            }
            (Key::Topology, _) => self.set_topology(None),
            (Key::Assignment, _) => self.assignment.assignment_epoch = LEAVE,
            (Key::Member(id), _) => drop(self.remove_member(id)),
            (Key::Target(id), _) => drop(self.targets.remove(id)),
            (Key::Current(id), _) if self.members.contains_key(id) => {
                self.update_member(id, |member| member.current = CurrentAssignment::deleted())
            }
            (Key::Current(_) | Key::Group, _) => {}
        }
    }

    fn set_topology(&mut self, topology: Option<Topology>) {
        (self.topics, self.layout) = (Topics::default(), None);
        if let Some(topology) = &topology {
            let internal = topology.internal_topics().map(|topic| &topic.name);
            self.topics.add(&Vec::from_iter(
                topology.source_topics().chain(internal).cloned(),
            ));
        }
        self.topology = topology.map(Box::new);
    }
}

/// The state keeps the strings of the value, which must not keep its batch in memory.
fn decode_detached(
    key: &GroupRecordKey,
    value: Option<&[u8]>,
) -> Result<Option<GroupRecordValue>, DecodeError> {
    let value = value.map(|value| key.decode_value(Bytes::copy_from_slice(value)));
    Ok(value.transpose()?.map(|(value, _)| value))
}

pub(super) fn target_value(target: &Target) -> GroupRecordValue {
    let [active_tasks, standby_tasks, warmup_tasks] =
        to_lists(target.iter(), |subtopology_id, partitions| TargetTasks {
            subtopology_id,
            partitions,
            ..Default::default()
        });
    StreamsGroupTargetAssignmentMemberValue {
        active_tasks,
        standby_tasks,
        warmup_tasks,
        ..Default::default()
    }
    .into()
}

pub(super) fn current_value(current: &CurrentAssignment<Task>) -> GroupRecordValue {
    let lists = |tasks: &BTreeMap<Task, i32>| {
        let mut lists = to_lists(tasks.keys(), |subtopology_id, partitions| CurrentTasks {
            subtopology_id,
            partitions,
            ..Default::default()
        });
        // Only active tasks commit offsets, so only they store their epochs.
        for active in &mut lists[Role::Active as usize] {
            let epoch = |partition: &i32| {
                tasks[&Role::Active.of((active.subtopology_id.clone(), *partition))]
            };
            active.assignment_epochs = Some(active.partitions.iter().map(epoch).collect());
        }
        lists
    };
    let mut value = StreamsGroupCurrentMemberAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: match current.state {
            MemberState::Stable => 1,
            MemberState::Unrevoked => 2,
            MemberState::Unreleased => 3,
            MemberState::Unknown => 127,
        },
        ..Default::default()
    };
    [value.active_tasks, value.standby_tasks, value.warmup_tasks] = lists(&current.assigned);
    [
        value.active_tasks_pending_revocation,
        value.standby_tasks_pending_revocation,
        value.warmup_tasks_pending_revocation,
    ] = lists(&current.revoking);
    value.into()
}

fn current_of(value: &StreamsGroupCurrentMemberAssignmentValue) -> CurrentAssignment<Task> {
    let tasks = |lists: [&[CurrentTasks]; 3]| {
        let mut tasks = BTreeMap::new();
        for (role, list) in ROLES.into_iter().zip(lists) {
            for entry in list {
                let epochs = with_stored_epochs(
                    &entry.partitions,
                    entry.assignment_epochs.as_deref(),
                    value.member_epoch,
                );
                tasks.extend(epochs.map(|(partition, epoch)| {
                    (role.of((entry.subtopology_id.clone(), partition)), epoch)
                }));
            }
        }
        tasks
    };
    CurrentAssignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: match value.state {
            1 => MemberState::Stable,
            2 => MemberState::Unrevoked,
            3 => MemberState::Unreleased,
            _ => MemberState::Unknown,
        },
        assigned: tasks([
            &value.active_tasks,
            &value.standby_tasks,
            &value.warmup_tasks,
        ]),
        revoking: tasks([
            &value.active_tasks_pending_revocation,
            &value.standby_tasks_pending_revocation,
            &value.warmup_tasks_pending_revocation,
        ]),
    }
}
