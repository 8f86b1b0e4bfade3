//! Estimates the memory of a classic group's members, and what JoinGroup and SyncGroup add to it.

use trialog_machine::Growth;
use trialog_wire::{JoinGroupRequest, SyncGroupRequest};

use super::{ClassicGroup, Member, RequestContext, State, member};

/// The memory of a member beside its names and protocols: its map entries and its timer.
const MEMBER_BYTES: usize = 1024;

impl ClassicGroup {
    /// The memory of the members and the pending members.
    pub(crate) fn member_bytes(&self) -> usize {
        (self.members.len() + self.pending.len()) * MEMBER_BYTES + self.held_bytes + self.name_bytes
    }

    /// `None` if the request adds a member.
    pub(crate) fn rejoin_growth(&self, request: &JoinGroupRequest) -> Option<Growth> {
        let instance = request.group_instance_id.as_ref();
        let holder = instance.and_then(|instance| self.instances.get(instance));
        let known = self.members.get(holder.unwrap_or(&request.member_id))?;
        Some(Growth::of_known(
            member::held_bytes(request).saturating_sub(known.held_bytes()),
        ))
    }

    /// The leader's request stores the subscriptions and assignments of all members.
    pub(crate) fn sync_growth(&self, request: &SyncGroupRequest) -> Growth {
        if self.state != State::CompletingRebalance
            || self.leader.as_ref() != Some(&request.member_id)
        {
            return Growth::default();
        }
        let subscriptions = self
            .members
            .values()
            .map(|member| member.metadata(self.protocol.as_ref()).len());
        let assignments = request
            .assignments
            .iter()
            .map(|given| given.assignment.len());
        let stored = self.written.iter().flat_map(|value| &value.members);
        let before = stored.map(|member| member.subscription.len() + member.assignment.len());
        let after: usize = subscriptions.chain(assignments).sum();
        Growth::of_known(2 * after.saturating_sub(before.sum()))
    }
}

impl Member {
    pub(super) fn name_bytes(&self, id: &str) -> usize {
        id.len() + self.client_id.len() + self.instance.as_deref().map_or(0, str::len)
    }
}

/// The memory of the member that a request adds. Its id repeats one of its names.
pub(crate) fn new_member_bytes(client: &RequestContext, request: &JoinGroupRequest) -> usize {
    let names = client.client_id.len() + request.group_instance_id.as_deref().map_or(0, str::len);
    MEMBER_BYTES + 2 * (names + request.protocol_type.len()) + member::held_bytes(request)
}
