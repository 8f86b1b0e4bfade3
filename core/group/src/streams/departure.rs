//! Members that leave, are replaced or miss a deadline.

use trialog_base::event::EvictionReason::{self, RebalanceTimeout, SessionTimeout};
use trialog_base::event::{Event, GroupEvent, RebalanceReason};
use trialog_wire::{Str, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};

use super::records::{Key, current_value, target_value};
use super::{Timer, settings};
use crate::epochs::{MemberState, Rejection, STATIC_LEAVE, millis};
use crate::instrumentation::Mutant;
use crate::{CoordinatorContext, Groups};

impl Groups {
    pub(super) fn leave_streams_group(
        &mut self,
        ctx: &mut CoordinatorContext,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsGroupHeartbeatResponse, Rejection> {
        let (name, id) = (&request.group_id, &request.member_id);
        self.existing_streams_group(name)?
            .roster()
            .member(id, request.instance_id.as_ref())?;
        let group = self.admitted(name);
        group.note_reports(request);
        if request.member_epoch == STATIC_LEAVE {
            let value = current_value(&group.members[id].current.suspended());
            self.put_streams(ctx, name, Key::Current(id), value);
            self.cancel_streams_timer(name, id, RebalanceTimeout);
            self.end_shutdown_if_stopped(ctx, name);
        } else {
            self.fence_streams_member(ctx, name, id, RebalanceReason::MemberLeft);
        }
        Ok(StreamsGroupHeartbeatResponse {
            member_id: id.clone(),
            member_epoch: request.member_epoch,
            ..Default::default()
        })
    }

    /// Moves a static member's metadata and assignments to its new member id.
    pub(super) fn replace_streams_member(
        &mut self,
        ctx: &mut CoordinatorContext,
        name: &Str,
        old: &Str,
        new: &Str,
    ) {
        let group = self.admitted(name);
        let member = group.members[old].clone();
        let target = group.targets.get(old).cloned().unwrap_or_default();
        // If the new id is that of another member, its tasks need new owners.
        if old != new && group.members.contains_key(new) {
            self.fence_streams_member(ctx, name, new, RebalanceReason::MemberLeft);
        }
        self.remove_streams_member(ctx, name, old);
        self.put_streams(ctx, name, Key::Member(new), member.metadata);
        self.put_streams(ctx, name, Key::Target(new), target_value(&target));
        self.put_streams(
            ctx,
            name,
            Key::Current(new),
            current_value(&member.current.inherited()),
        );
    }

    pub(crate) fn on_streams_timer(
        &mut self,
        ctx: &mut CoordinatorContext,
        Timer {
            group,
            member,
            timeout,
        }: Timer,
    ) {
        let evicted = GroupEvent::MemberEvicted {
            member: member.clone(),
            reason: timeout,
        };
        ctx.out.event(Event::Group(group.clone(), evicted));
        self.fence_streams_member(ctx, &group, &member, RebalanceReason::MemberEvicted);
    }

    /// Starts the timers of the group's members, after the partition has loaded.
    pub(crate) fn resume_streams(&mut self, ctx: &CoordinatorContext, name: &Str) {
        let members = self.admitted(name).members.iter();
        let members = members.map(|(id, member)| {
            (
                id.clone(),
                member.current.state == MemberState::Unrevoked
                    && member.current.epoch != STATIC_LEAVE,
            )
        });
        for (id, is_revoking) in Vec::from_iter(members) {
            self.start_streams_timer(ctx, name, &id, SessionTimeout);
            if is_revoking {
                self.start_streams_timer(ctx, name, &id, RebalanceTimeout);
            }
        }
    }

    pub(super) fn start_streams_timer(
        &mut self,
        ctx: &CoordinatorContext,
        name: &Str,
        id: &Str,
        timeout: EvictionReason,
    ) {
        let ms = match timeout {
            SessionTimeout => settings::SESSION_TIMEOUT.of(ctx, name),
            RebalanceTimeout => self.admitted(name).members[id]
                .metadata
                .rebalance_timeout_ms
                .into(),
        };
        // A timer must not keep a request frame in memory.
        self.timers.set(
            timer(name.detached(), id.detached(), timeout),
            ctx.now.mono + millis(ms),
        );
    }

    pub(super) fn cancel_streams_timer(&mut self, name: &Str, id: &Str, timeout: EvictionReason) {
        self.timers
            .cancel(&timer(name.clone(), id.clone(), timeout));
    }

    /// Removes a member, and bumps the group epoch so that its tasks are reassigned.
    fn fence_streams_member(
        &mut self,
        ctx: &mut CoordinatorContext,
        name: &Str,
        id: &Str,
        reason: RebalanceReason,
    ) {
        self.remove_streams_member(ctx, name, id);
        let metadata = self.admitted(name).metadata.clone();
        self.bump_streams_epoch(ctx, name, metadata, reason, Some(id));
        self.end_shutdown_if_stopped(ctx, name);
        if self.admitted(name).members.is_empty() {
            // The next start need not wait for the assignment interval.
            self.complete_assignment(ctx, name, 0);
        }
    }

    /// An application may start again once all its members have left, even if static members keep their tasks.
    fn end_shutdown_if_stopped(&mut self, ctx: &mut CoordinatorContext, name: &Str) {
        let group = self.admitted(name);
        let mut members = group.members.values();
        group.shutdown_requester.take_if(|_| {
            members.all(|member| member.current.epoch == STATIC_LEAVE)
                && !ctx.mutants.has(Mutant::KeepShutdownRequest)
        });
    }

    fn remove_streams_member(&mut self, ctx: &mut CoordinatorContext, name: &Str, id: &Str) {
        self.delete_streams_member(ctx, name, id);
        for timeout in [SessionTimeout, RebalanceTimeout] {
            self.cancel_streams_timer(name, id, timeout);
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
