//! Members that leave, permanently or temporarily, and members that are fenced after a timeout.

use trialog_base::event::RebalanceReason;
use trialog_base::mutate;
use trialog_wire::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, Str};

use super::ConsumerContext;
use super::timers::{Awaited, stop_awaiting_all};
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
            let mut group = self.consumer(ctx, name);
            group.put_current_assignment(id, &current);
            group.stop_awaiting(id, Awaited::Revocation);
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

    /// Removes members, and bumps the group epoch so that their partitions are reassigned. If all remaining members use the classic protocol,
    /// the group is downgraded instead, where allowed.
    pub(super) fn fence_members(
        &mut self,
        ctx: &mut CoordinatorContext,
        name: &Str,
        members: &[Str],
        reason: RebalanceReason,
    ) {
        if self.consumer_group(name).is_none() || !self.consumer(ctx, name).remove_members(members)
        {
            return;
        }
        if !self.downgrade_if_due(ctx, name) {
            mutate!(ctx.mutants, Mutant::LeaveShareOfGone => return);
            let mut group = self.consumer(ctx, name);
            group.bump_epoch(reason, members.first().filter(|_| members.len() == 1));
            group.forget_assignment_time_if_empty();
        }
    }
}

impl ConsumerContext<'_, '_> {
    /// Removes members with their timers and expressions. Returns whether the group had any of
    /// them.
    fn remove_members(&mut self, members: &[Str]) -> bool {
        let mut any = false;
        for member in members {
            if self.group.members.contains_key(member) {
                self.delete_member(member);
                stop_awaiting_all(self.timers, self.name, member);
                any = true;
            }
        }
        if any {
            self.forget_abandoned_expressions();
        }
        any
    }

    /// Clears the assignment timestamp of an empty group, so that its next member need not wait for
    /// `consumer.assignment.interval.ms`.
    fn forget_assignment_time_if_empty(&mut self) {
        if self.group.members.is_empty() {
            self.put_target_metadata(self.group.epoch, 0);
        }
    }
}
