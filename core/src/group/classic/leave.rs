//! LeaveGroup: members that go by themselves, and static members that an operator takes out. KIP-345.

use super::{Asked, Group, GroupTurn, Groups, Response, Turn, refused};
use crate::event::RebalanceReason;
use crate::wire::leave_group_request::MemberIdentity;
use crate::wire::leave_group_response::MemberResponse;
use crate::wire::{ErrorCode, LeaveGroupRequest, LeaveGroupResponse, Str};

/// From this version on a request names several members, and the answer tells of each. Before, it is one, and its error is the answer's.
const BATCHES_FROM: i16 = 3;

impl Groups {
    pub(in crate::group) fn leave_group(
        &mut self,
        turn: &mut Turn,
        asked: Asked,
        mut request: LeaveGroupRequest,
    ) {
        if asked.version < BATCHES_FROM {
            request.members = vec![MemberIdentity {
                member_id: request.member_id.clone(),
                ..Default::default()
            }];
        }
        let mut response = if request.group_id.is_empty() {
            refused::leave(&request, ErrorCode::INVALID_GROUP_ID)
        } else if let Some(Group::Consumer(_)) = self.groups.get(&request.group_id) {
            let results = self.leave_consumer_group(turn, &request.group_id, &request.members);
            answer(request.members.iter().zip(results))
        } else if let Some(mut group) = self.classic(turn, &request.group_id) {
            group.leave(&request.members)
        } else {
            let members = request.members.iter();
            answer(members.map(|member| (member, ErrorCode::UNKNOWN_MEMBER_ID)))
        };
        if asked.version < BATCHES_FROM {
            let members = std::mem::take(&mut response.members);
            if let Some(only) = members.first() {
                response.error_code = only.error_code;
            }
        }
        turn.reply(asked.waiter, Response::LeaveGroup(response));
    }
}

/// An answer that tells of each member.
fn answer<'a>(
    members: impl Iterator<Item = (&'a MemberIdentity, ErrorCode)>,
) -> LeaveGroupResponse {
    let members = members.map(|(member, error_code)| MemberResponse {
        member_id: member.member_id.clone(),
        group_instance_id: member.group_instance_id.clone(),
        error_code,
        ..Default::default()
    });
    LeaveGroupResponse {
        members: members.collect(),
        ..Default::default()
    }
}

impl GroupTurn<'_, '_> {
    fn leave(&mut self, members: &[MemberIdentity]) -> LeaveGroupResponse {
        let mut results = Vec::with_capacity(members.len());
        for member in members {
            let result = self.remove(member).err().unwrap_or(ErrorCode::NONE);
            results.push((member, result));
        }
        if results.iter().any(|(_, error)| *error == ErrorCode::NONE) {
            let only = members
                .first()
                .filter(|_| members.len() == 1)
                .map(|member| &member.member_id);
            self.rebalance_without_leavers(RebalanceReason::MemberLeft, only);
        }
        answer(results.into_iter())
    }

    fn remove(&mut self, member: &MemberIdentity) -> Result<(), ErrorCode> {
        if self.drop_pending(&member.member_id) {
            return Ok(());
        }
        let id = self.id_of(member)?;
        self.drop_member(&id);
        Ok(())
    }

    /// An operator names a static member by its instance alone.
    fn id_of(&self, member: &MemberIdentity) -> Result<Str, ErrorCode> {
        let instance = member.group_instance_id.as_deref();
        if member.member_id.is_empty() {
            let owner = instance.and_then(|instance| self.group.instances.get(instance));
            return owner.cloned().ok_or(ErrorCode::UNKNOWN_MEMBER_ID);
        }
        self.group.check_member(&member.member_id, instance)?;
        Ok(member.member_id.clone())
    }
}
