//! LeaveGroup: members that leave, and static members that an operator removes. KIP-345.

use trialog_base::event::{AdminChange, RebalanceReason};
use trialog_wire::leave_group_request::MemberIdentity;
use trialog_wire::leave_group_response::MemberResponse;
use trialog_wire::{ErrorCode, LeaveGroupRequest, LeaveGroupResponse, Str};

use super::{CoordinatorContext, Group, GroupContext, Groups, RequestContext, Response, errors};

/// From this version on, a request lists several members and the response has an error code for each. Earlier versions name one member, and
/// return its error at the top level.
const BATCHES_FROM: i16 = 3;
/// The `reason` that Java's admin client sends unless its caller gives one.
const ADMIN_REASON: &str = "member was removed by an admin";

impl Groups {
    pub(crate) fn leave_group(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        mut request: LeaveGroupRequest,
    ) {
        if request_ctx.version < BATCHES_FROM {
            request.members = vec![MemberIdentity {
                member_id: request.member_id.clone(),
                ..Default::default()
            }];
        }
        let mut response = if request.group_id.is_empty() {
            errors::leave(&request, ErrorCode::INVALID_GROUP_ID)
        } else if let Some(Group::Consumer(_)) = self.groups.get(&request.group_id) {
            let results = self.leave_consumer_group(ctx, &request.group_id, &request.members);
            leave_response(request.members.iter().zip(results))
        } else if let Some(mut group) = self.classic(ctx, &request.group_id) {
            group.leave(&request.members)
        } else {
            let members = request.members.iter();
            leave_response(members.map(|member| (member, ErrorCode::UNKNOWN_MEMBER_ID)))
        };
        let results = request.members.iter().zip(&response.members);
        let removed = results
            .filter(|(member, result)| is_removal(member) && result.error_code == ErrorCode::NONE)
            .map(|(member, _)| AdminChange::MemberRemoved {
                group: request.group_id.clone(),
                member: (member.group_instance_id.as_ref())
                    .unwrap_or(&member.member_id)
                    .clone(),
            });
        if response.error_code == ErrorCode::NONE {
            ctx.audit(|| request_ctx.requester(), removed);
        }
        if request_ctx.version < BATCHES_FROM {
            let members = std::mem::take(&mut response.members);
            if let Some(only) = members.first() {
                response.error_code = only.error_code;
            }
        }
        ctx.reply(request_ctx.waiter, Response::LeaveGroup(response));
    }
}

/// Whether an operator sends this, and not the member itself, which knows its id.
fn is_removal(member: &MemberIdentity) -> bool {
    member.member_id.is_empty() || member.reason.as_deref() == Some(ADMIN_REASON)
}

/// A response with one result per member.
fn leave_response<'a>(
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

impl GroupContext<'_, '_> {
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
            self.rebalance_after_removal(RebalanceReason::MemberLeft, only);
        }
        leave_response(results.into_iter())
    }

    fn remove(&mut self, member: &MemberIdentity) -> Result<(), ErrorCode> {
        if self.drop_pending(&member.member_id) {
            return Ok(());
        }
        let id = self.id_of(member)?;
        self.drop_member(&id);
        Ok(())
    }

    /// Validates a leaving member and returns its id. An operator can identify a static member by its instance id alone.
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
