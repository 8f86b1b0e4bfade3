//! The deadlines of members. A member that misses one is fenced.

use trialog_wire::Str;

use super::member::Member;
use super::{Timer, settings};
use crate::epochs::millis;
use crate::{CoordinatorContext, Group, Groups, Timer as GroupTimer};

/// An action that a member must take before a deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Awaited {
    /// Send a heartbeat, within the session timeout.
    Heartbeat,
    /// Revoke partitions, within the rebalance timeout.
    Revocation,
    /// A classic member must rejoin, within its rebalance timeout.
    Join,
    /// A classic member must send SyncGroup, within its rebalance timeout.
    Sync,
}

impl Groups {
    /// Restarts the member's session timer. A classic member uses the timeout from its JoinGroup.
    pub(super) fn await_heartbeat(&mut self, ctx: &CoordinatorContext, group: &Str, member: &Str) {
        let known = self.named_member(group, member);
        let classic = known.and_then(|(.., member)| member.subscription.classic.as_ref());
        let timeout_ms = match classic {
            Some(classic) => classic.session_timeout_ms.into(),
            None => settings::SESSION_TIMEOUT.of(ctx, group),
        };
        self.wait(ctx, group, member, Awaited::Heartbeat, timeout_ms);
    }

    pub(super) fn await_revocation(&mut self, ctx: &CoordinatorContext, group: &Str, member: &Str) {
        let timeout_ms = self.rebalance_timeout_ms(group, member);
        self.wait(ctx, group, member, Awaited::Revocation, timeout_ms);
    }

    /// Starts the join timer, unless it is already running.
    pub(super) fn await_join(&mut self, ctx: &CoordinatorContext, group: &Str, member: &Str) {
        let timer = timer(group.clone(), member.clone(), Awaited::Join);
        if self.timers.when(&timer).is_none() {
            let timeout_ms = self.rebalance_timeout_ms(group, member);
            self.wait(ctx, group, member, Awaited::Join, timeout_ms);
        }
    }

    pub(super) fn await_sync(&mut self, ctx: &CoordinatorContext, group: &Str, member: &Str) {
        let timeout_ms = self.rebalance_timeout_ms(group, member);
        self.wait(ctx, group, member, Awaited::Sync, timeout_ms);
    }

    pub(super) fn stop_awaiting(&mut self, group: &Str, member: &Str, awaited: Awaited) {
        self.timers
            .cancel(&timer(group.clone(), member.clone(), awaited));
    }

    pub(super) fn stop_awaiting_all(&mut self, group: &Str, member: &Str) {
        for awaited in [
            Awaited::Heartbeat,
            Awaited::Revocation,
            Awaited::Join,
            Awaited::Sync,
        ] {
            self.stop_awaiting(group, member, awaited);
        }
    }

    fn rebalance_timeout_ms(&self, group: &Str, member: &Str) -> i64 {
        let known = self.named_member(group, member);
        known.map_or(0, |(.., member)| {
            member.subscription.rebalance_timeout_ms.into()
        })
    }

    fn wait(
        &mut self,
        ctx: &CoordinatorContext,
        group: &Str,
        member: &Str,
        awaited: Awaited,
        timeout_ms: i64,
    ) {
        if let Some((group, member, _)) = self.named_member(group, member) {
            let timer = timer(group.clone(), member.clone(), awaited);
            let due = ctx.now.mono + millis(timeout_ms);
            self.timers.set(timer, due);
        }
    }

    /// A member, with the stored copies of the group id and member id: a timer must not keep a request frame in memory.
    fn named_member(&self, group: &Str, member: &Str) -> Option<(&Str, &Str, &Member)> {
        let (group, Group::Consumer(state)) = self.groups.get_key_value(group)? else {
            return None;
        };
        let (member, state) = state.members.get_key_value(member)?;
        Some((group, member, state))
    }
}

fn timer(group: Str, member: Str, awaited: Awaited) -> GroupTimer {
    GroupTimer::Consumer(Timer::Member {
        group,
        member,
        awaited,
    })
}
