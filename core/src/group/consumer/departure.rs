//! Members leave, for good or for a while, or are fenced because they were silent for too long.

use super::admission::Refused;
use super::member::{AWAY, Position};
use super::timers::Awaited;
use crate::event::RebalanceReason;
use crate::group::{Groups, Turn};
use crate::mutant::Mutant;
use crate::wire::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, Str};

impl Groups {
    pub(super) fn leave(
        &mut self,
        turn: &mut Turn,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, Refused> {
        let (name, id) = (&request.group_id, &request.member_id);
        let group = self.heard_group(turn, name, false)?;
        let member = match &request.instance_id {
            None => group.member(id)?,
            Some(instance) => group.static_member(instance, id)?,
        };
        if request.instance_id.is_some() && request.member_epoch == AWAY {
            // Its next life gets its partitions, and what this one commits from now on does not count.
            let position = Position {
                epoch: AWAY,
                assigned: member
                    .position
                    .assigned
                    .keys()
                    .map(|own| (*own, 0))
                    .collect(),
                revoking: Default::default(),
                ..member.position.clone()
            };
            self.put_position(turn, name, id, &position);
            self.stop_awaiting(name, id, Awaited::Revocation);
        } else {
            self.fence_members(
                turn,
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

    /// Nothing is left to assign, and who joins next need not wait for `consumer.assignment.interval.ms`.
    fn forget_assignment_time_if_empty(&mut self, turn: &mut Turn, name: &Str) {
        if let Some(group) = self.consumer_group(name)
            && group.members.is_empty()
        {
            let epoch = group.epoch;
            self.put_assignment(turn, name, epoch, 0);
        }
    }

    /// Members are members no longer: what they owned is free, and the others share it. If all of those speak the classic protocol, the
    /// group becomes a classic one.
    pub(super) fn fence_members(
        &mut self,
        turn: &mut Turn,
        name: &Str,
        members: &[Str],
        reason: RebalanceReason,
    ) {
        let mut any = false;
        for member in members {
            let group = self.consumer_group(name);
            if group.is_some_and(|group| group.members.contains_key(member)) {
                self.delete_member(turn, name, member);
                self.stop_awaiting_all(name, member);
                any = true;
            }
        }
        if any {
            self.forget_abandoned_expressions(turn, name);
            if !self.downgrade_if_due(turn, name) && !turn.mutants.has(Mutant::LeaveShareOfGone) {
                self.bump_epoch(
                    turn,
                    name,
                    reason,
                    members.first().filter(|_| members.len() == 1),
                );
                self.forget_assignment_time_if_empty(turn, name);
            }
        }
    }
}
