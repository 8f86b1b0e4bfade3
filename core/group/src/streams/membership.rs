//! The members of a group, and the indexes that are derived from them: task owners and static members.

use std::collections::BTreeMap;

use trialog_wire::{Str, StreamsGroupMemberMetadataValue};

use super::StreamsGroup;
use super::task::{Role, Task, TaskId};
use crate::epochs::{CurrentAssignment, EpochMember};

/// One stream thread. `metadata` and `current` are one record each, and the other fields are never stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Member {
    pub(super) metadata: StreamsGroupMemberMetadataValue,
    pub(super) current: CurrentAssignment<Task>,
    /// For each task with local state, the sum of its changelog offsets, as the member last reported it.
    pub(super) offsets: BTreeMap<TaskId, i64>,
    /// The same for the ends of the changelogs.
    pub(super) end_offsets: BTreeMap<TaskId, i64>,
    /// This coordinator has sent the endpoints to the member.
    pub(super) has_endpoints: bool,
}

impl EpochMember for Member {
    type Unit = Task;

    fn current(&self) -> &CurrentAssignment<Task> {
        &self.current
    }

    fn instance(&self) -> Option<&Str> {
        self.metadata.instance_id.as_ref()
    }
}

impl StreamsGroup {
    /// The members other than `member` that own the task `id` in any role.
    pub(super) fn other_owners(
        &self,
        id: &TaskId,
        member: &Str,
    ) -> impl Iterator<Item = (&Task, &Member)> {
        let owners = self
            .owners
            .range((Role::Active.of(id.clone()), Str::EMPTY)..);
        let owners = owners.take_while(move |(task, _)| task.id == *id);
        owners
            .filter(move |(_, owner)| owner != member)
            .map(|(task, owner)| (task, &self.members[owner]))
    }

    /// Replaces the metadata of a member, which is added if it is new.
    ///
    /// Only this takes an instance id from another member. A load during a compaction can miss
    /// that the former holder has left, and then replay other records of it.
    pub(super) fn set_metadata(&mut self, id: &Str, metadata: StreamsGroupMemberMetadataValue) {
        if let Some(instance) = &metadata.instance_id {
            self.static_members.remove(instance);
        }
        self.update_member(id, |member| member.metadata = metadata);
    }

    /// Changes a member, which is added if it is new.
    pub(super) fn update_member(&mut self, id: &Str, update: impl FnOnce(&mut Member)) {
        let (id, mut member) = self
            .remove_member(id)
            .unwrap_or_else(|| (id.detached(), Member::default()));
        update(&mut member);
        self.owners.extend(
            member
                .current
                .owned()
                .map(|task| (task.clone(), id.clone())),
        );
        if let Some(instance) = member.instance() {
            let holder = self.static_members.entry(instance.clone());
            holder.or_insert_with(|| id.clone());
        }
        if member.metadata.user_endpoint.is_some() {
            self.invalidate_endpoints();
        }
        self.members.insert(id, member);
    }

    /// Removes a member and its index entries.
    pub(super) fn remove_member(&mut self, id: &Str) -> Option<(Str, Member)> {
        let (id, member) = self.members.remove_entry(id)?;
        for task in member.current.owned() {
            self.owners.remove(&(task.clone(), id.clone()));
        }
        if let Some(instance) = member.instance()
            && self.static_members.get(instance) == Some(&id)
        {
            self.static_members.remove(instance);
        }
        if member.metadata.user_endpoint.is_some() {
            self.invalidate_endpoints();
        }
        Some((id, member))
    }
}
