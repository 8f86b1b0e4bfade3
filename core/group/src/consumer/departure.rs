//! Members that leave, permanently or temporarily, and members that are fenced after a timeout.

use trialog_base::event::RebalanceReason;
use trialog_wire::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, Str};

use super::timers::Awaited;
use crate::epochs::{Rejection, STATIC_LEAVE};
use crate::instrumentation::Mutant;
use crate::{CoordinatorContext, Groups};

impl Groups {
    pub(super) fn leave(
        &mut self,
        ctx: &mut CoordinatorContext,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, Rejection> {
        let (name, id) = (&request.group_id, &request.member_id);
        let group = self.group_for_heartbeat(ctx, name, false)?;
        let member = group.roster().member(id, request.instance_id.as_ref())?;
        if request.instance_id.is_some() && request.member_epoch == STATIC_LEAVE {
            let current = member.current.suspended();
            self.put_current_assignment(ctx, name, id, &current);
            self.stop_awaiting(name, id, Awaited::Revocation);
        } else {
            self.fence_members(
                ctx,
                name,
                std::slice::from_ref(id),
                RebalanceReason::MemberLeft,
            );
        }
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(id.clone()),
            member_epoch: request.member_epoch,
            ..Default::default()
        })
    }

    /// Clears the assignment timestamp of an empty group, so that its next member need not wait for `consumer.assignment.interval.ms`.
    fn forget_assignment_time_if_empty(&mut self, ctx: &mut CoordinatorContext, name: &Str) {
        if let Some(group) = self.consumer_group(name)
            && group.members.is_empty()
        {
            let epoch = group.epoch;
            self.put_target_metadata(ctx, name, epoch, 0);
        }
    }

    /// Removes members, and bumps the group epoch so that their partitions are reassigned. If all remaining members use the classic protocol,
    /// the group is downgraded instead, where allowed.
    pub(super) fn fence_members(
        &mut self,
        ctx: &mut CoordinatorContext,
        name: &Str,
        members: &[Str],
        reason: RebalanceReason,
    ) {
        let mut any = false;
        for member in members {
            let group = self.consumer_group(name);
            if group.is_some_and(|group| group.members.contains_key(member)) {
                self.delete_member(ctx, name, member);
                self.stop_awaiting_all(name, member);
                any = true;
            }
        }
        if any {
            self.forget_abandoned_expressions(ctx, name);
            if !self.downgrade_if_due(ctx, name) && !ctx.mutants.has(Mutant::LeaveShareOfGone) {
                self.bump_epoch(
                    ctx,
                    name,
                    reason,
                    members.first().filter(|_| members.len() == 1),
                );
                self.forget_assignment_time_if_empty(ctx, name);
            }
        }
    }
}
