//! Members that leave, are replaced or miss a deadline.

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::EvictionReason::{self, RebalanceTimeout, SessionTimeout};
use trialog_base::event::{Event, GroupEvent, RebalanceReason};
use trialog_base::mutate;
use trialog_wire::{Str, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};

use super::records::{Key, current_value, target_value};
use super::{StreamsContext, Timer, settings};
use crate::epochs::{MemberState, Rejection, STATIC_LEAVE, millis};
use crate::instrumentation::Mutant;

impl StreamsContext<'_, '_> {
    pub(super) fn leave(
        &mut self,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsGroupHeartbeatResponse, Rejection> {
        let id = &request.member_id;
        self.group
            .roster()
            .member(id, request.instance_id.as_ref())?;
        let group = &mut *self.group;
        group.note_reports(request);
        if request.member_epoch == STATIC_LEAVE {
            let value = current_value(&group.members[id].current.suspended());
            self.put(Key::Current(id), value);
            self.cancel_timer(id, RebalanceTimeout);
            self.end_shutdown_if_stopped();
        } else {
            self.fence_member(id, RebalanceReason::MemberLeft);
        }
        Ok(StreamsGroupHeartbeatResponse {
            member_id: id.clone(),
            member_epoch: request.member_epoch,
            ..Default::default()
        })
    }

    /// Moves a static member's metadata and assignments to its new member id.
    pub(super) fn replace_member(&mut self, old: &Str, new: &Str) {
        let group = &*self.group;
        let member = group.members[old].clone();
        let target = group.targets.get(old).cloned().unwrap_or_default();
        // If the new id is that of another member, its tasks need new owners.
        if old != new && group.members.contains_key(new) {
            self.fence_member(new, RebalanceReason::MemberLeft);
        }
        self.remove_member(old);
        self.put(Key::Member(new), member.metadata);
        self.put(Key::Target(new), target_value(&target));
        self.put(
            Key::Current(new),
            current_value(&member.current.inherited()),
        );
    }

    pub(crate) fn on_timer(&mut self, timer: &Timer) {
        decision!(
            self.ctx.out,
            Subject::Group(self.name.clone()),
            "evicts a member",
            timer.timeout.clause(),
            member = timer.member
        );
        let evicted = GroupEvent::MemberEvicted {
            member: timer.member.clone(),
            reason: timer.timeout,
        };
        self.ctx.out.event(Event::Group(self.name.clone(), evicted));
        self.fence_member(&timer.member, RebalanceReason::MemberEvicted);
    }

    /// Starts the timers of the group's members, after the partition has loaded.
    pub(crate) fn resume(&mut self) {
        let members = self.group.members.iter();
        let members = members.map(|(id, member)| {
            (
                id.clone(),
                member.current.state == MemberState::Unrevoked
                    && member.current.epoch != STATIC_LEAVE,
            )
        });
        for (id, is_revoking) in Vec::from_iter(members) {
            self.start_timer(&id, SessionTimeout);
            if is_revoking {
                self.start_timer(&id, RebalanceTimeout);
            }
        }
    }

    pub(super) fn start_timer(&mut self, id: &Str, timeout: EvictionReason) {
        let ms = match timeout {
            SessionTimeout => settings::SESSION_TIMEOUT.of(self.ctx, self.name),
            RebalanceTimeout => self.group.members[id].metadata.rebalance_timeout_ms.into(),
        };
        // A timer must not keep a request frame in memory.
        self.timers.set(
            timer(self.name.clone(), id.detached(), timeout),
            self.ctx.now.mono + millis(ms),
        );
    }

    pub(super) fn cancel_timer(&mut self, id: &Str, timeout: EvictionReason) {
        self.timers
            .cancel(&timer(self.name.clone(), id.clone(), timeout));
    }

    /// Removes a member, and bumps the group epoch so that its tasks are reassigned.
    fn fence_member(&mut self, id: &Str, reason: RebalanceReason) {
        self.remove_member(id);
        let metadata = self.group.metadata.clone();
        self.bump_epoch(metadata, reason, Some(id));
        self.end_shutdown_if_stopped();
        if self.group.members.is_empty() {
            // The next start need not wait for the assignment interval.
            self.complete_assignment(0);
        }
    }

    /// An application may start again once all its members have left, even if static members keep their tasks.
    fn end_shutdown_if_stopped(&mut self) {
        let group = &mut *self.group;
        let mut members = group.members.values();
        group.shutdown_requester.take_if(|_| {
            let is_stopped = members.all(|member| member.current.epoch == STATIC_LEAVE);
            mutate!(self.ctx.mutants, Mutant::KeepShutdownRequest => let is_stopped = false);
            is_stopped
        });
    }

    fn remove_member(&mut self, id: &Str) {
        self.delete_member(id);
        for timeout in [SessionTimeout, RebalanceTimeout] {
            self.cancel_timer(id, timeout);
        }
    }
}

fn timer(group: Str, member: Str, timeout: EvictionReason) -> crate::Timer {
    crate::Timer::Streams(Timer {
        group,
        member,
        timeout,
    })
}
