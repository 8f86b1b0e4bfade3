//! The deadlines of members. A member that misses one is fenced.

use trialog_machine::Timers;
use trialog_wire::Str;

use super::{ConsumerContext, Timer, settings};
use crate::Timer as GroupTimer;
use crate::epochs::{EpochMember, MemberState, millis};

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

impl ConsumerContext<'_, '_> {
    /// Starts the session and revocation timers of the group's members, after the partition has
    /// loaded.
    pub(crate) fn resume(&mut self) {
        let members = self.group.members.iter().map(|(id, member)| {
            let revokes = member.current.state == MemberState::Unrevoked;
            (id.clone(), revokes && !member.is_classic())
        });
        for (member, revokes) in members.collect::<Vec<_>>() {
            self.await_heartbeat(&member);
            if revokes {
                self.await_revocation(&member);
            }
        }
    }

    /// Restarts the member's session timer. A classic member uses the timeout from its JoinGroup.
    pub(super) fn await_heartbeat(&mut self, member: &Str) {
        let known = self.group.members.get(member);
        let classic = known.and_then(|member| member.subscription.classic.as_ref());
        let timeout_ms = match classic {
            Some(classic) => classic.session_timeout_ms.into(),
            None => settings::SESSION_TIMEOUT.of(self.ctx, self.name),
        };
        self.wait(member, Awaited::Heartbeat, timeout_ms);
    }

    pub(super) fn await_revocation(&mut self, member: &Str) {
        let timeout_ms = self.rebalance_timeout_ms(member);
        self.wait(member, Awaited::Revocation, timeout_ms);
    }

    /// Starts the join timer, unless it is already running.
    pub(super) fn await_join(&mut self, member: &Str) {
        let timer = timer(self.name.clone(), member.clone(), Awaited::Join);
        if self.timers.when(&timer).is_none() {
            let timeout_ms = self.rebalance_timeout_ms(member);
            self.wait(member, Awaited::Join, timeout_ms);
        }
    }

    pub(super) fn await_sync(&mut self, member: &Str) {
        let timeout_ms = self.rebalance_timeout_ms(member);
        self.wait(member, Awaited::Sync, timeout_ms);
    }

    pub(super) fn stop_awaiting(&mut self, member: &Str, awaited: Awaited) {
        self.timers
            .cancel(&timer(self.name.clone(), member.clone(), awaited));
    }

    fn rebalance_timeout_ms(&self, member: &Str) -> i64 {
        let known = self.group.members.get(member);
        known.map_or(0, |member| member.subscription.rebalance_timeout_ms.into())
    }

    fn wait(&mut self, member: &Str, awaited: Awaited, timeout_ms: i64) {
        if let Some((member, _)) = self.group.members.get_key_value(member) {
            // The stored copies of the ids: a timer must not keep a request frame in memory.
            let timer = timer(self.name.clone(), member.clone(), awaited);
            let due = self.ctx.now.mono + millis(timeout_ms);
            self.timers.set(timer, due);
        }
    }
}

/// Cancels all deadlines of a member.
pub(super) fn stop_awaiting_all(timers: &mut Timers<GroupTimer>, group: &Str, member: &Str) {
    for awaited in [
        Awaited::Heartbeat,
        Awaited::Revocation,
        Awaited::Join,
        Awaited::Sync,
    ] {
        timers.cancel(&timer(group.clone(), member.clone(), awaited));
    }
}

fn timer(group: Str, member: Str, awaited: Awaited) -> GroupTimer {
    GroupTimer::Consumer(Timer::Member {
        group,
        member,
        awaited,
    })
}
