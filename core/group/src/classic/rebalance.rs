//! Rebalances of a classic group: the transitions between generations, and their timeouts.

use std::time::Duration;

use bytes::Bytes;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::{Event, EvictionReason, GroupEvent, RebalanceReason};
use trialog_base::mutate;
use trialog_wire::join_group_response::JoinGroupResponseMember;
use trialog_wire::{ErrorCode, JoinGroupResponse, Str};

use super::join::{reject_join, respond_join};
use super::member::PendingJoin;
use super::sync::reject_sync;
use super::{GroupContext, InitialDelay, Member, State, Timer, millis};
use crate::instrumentation::Mutant;

/// The minimum delay before rechecking a rebalance that no member has joined.
const RECHECK_DELAY_MIN: Duration = Duration::from_secs(1);

impl GroupContext<'_, '_> {
    /// Starts a rebalance after a membership change, or completes the current one if all members have now joined.
    pub(super) fn rebalance(&mut self, reason: RebalanceReason, member: Option<&Str>) {
        match self.group.state {
            State::Empty | State::CompletingRebalance | State::Stable => {
                self.prepare_rebalance(reason, member)
            }
            State::PreparingRebalance => self.complete_if_all_joined(),
        }
    }

    /// Rebalances after members were removed, unless the group's state is already Empty.
    pub(super) fn rebalance_after_removal(
        &mut self,
        reason: RebalanceReason,
        member: Option<&Str>,
    ) {
        if self.group.state != State::Empty {
            self.rebalance(reason, member);
        }
    }

    /// Starts a rebalance, in which all members must rejoin. An empty group first waits for the initial rebalance delay.
    pub(super) fn prepare_rebalance(&mut self, reason: RebalanceReason, member: Option<&Str>) {
        self.report(GroupEvent::RebalanceStarted {
            generation: self.group.generation,
            reason,
            member: member.cloned(),
        });
        if self.group.state == State::CompletingRebalance {
            self.reset_assignments(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        self.group.unsynced.clear();
        self.cancel(Timer::Sync {
            group: self.name.clone(),
        });
        let was_empty = self.group.state == State::Empty;
        self.enter(State::PreparingRebalance);
        if was_empty {
            let delay = self.configured_initial_delay();
            self.group.initial_delay = Some(InitialDelay {
                delay,
                remaining: self.group.rebalance_timeout().saturating_sub(delay),
                has_new_member: false,
            });
            self.wait_for_joins(delay);
        } else if self.group.all_joined() {
            self.complete_rebalance();
        } else {
            mutate!(self.ctx.mutants, Mutant::BeginWithoutOthers
                => return self.complete_rebalance());
            self.wait_for_joins(self.group.rebalance_timeout());
        }
    }

    fn configured_initial_delay(&self) -> Duration {
        millis(self.ctx.config.group_initial_rebalance_delay_ms())
    }

    /// Completes the join phase if all members have joined, except during the initial delay.
    pub(super) fn complete_if_all_joined(&mut self) {
        if self.group.initial_delay.is_none() {
            self.try_complete_join();
        }
    }

    fn try_complete_join(&mut self) {
        if self.group.state == State::PreparingRebalance && self.group.all_joined() {
            self.complete_rebalance();
        }
    }

    pub(super) fn on_join_timeout(&mut self) {
        if self.group.state != State::PreparingRebalance {
            return;
        }
        if let Some(wait) = self.group.initial_delay
            && wait.has_new_member
            && !wait.remaining.is_zero()
        {
            let delay = self.configured_initial_delay().min(wait.remaining);
            self.group.initial_delay = Some(InitialDelay {
                delay,
                remaining: wait.remaining.saturating_sub(wait.delay),
                has_new_member: false,
            });
            return self.wait_for_joins(delay);
        }
        self.complete_rebalance();
    }

    /// Starts the next generation with the members that have joined. Static members are kept even if they have not, because they may be
    /// restarting.
    fn complete_rebalance(&mut self) {
        self.cancel(Timer::Join {
            group: self.name.clone(),
        });
        self.group.initial_delay = None;
        let members = self.group.members.iter();
        let missing =
            members.filter(|(_, member)| member.join.is_none() && member.instance.is_none());
        let missing: Vec<Str> = missing.map(|(id, _)| id.clone()).collect();
        for id in missing {
            self.evict(&id, EvictionReason::RebalanceTimeout);
        }
        if self.group.members.is_empty() {
            return self.begin_empty_generation();
        }
        if !self.group.elect_joined_leader() {
            // Only static members are left, and none has joined: wait until one does or their sessions expire. Their rebalance timeout may be
            // zero.
            return self.wait_for_joins(self.group.rebalance_timeout().max(RECHECK_DELAY_MIN));
        }
        self.begin_generation();
    }

    fn next_generation(&mut self) {
        self.group.generation = next(self.group.generation);
        self.report(GroupEvent::RebalanceCompleted {
            generation: self.group.generation,
            members: self.group.members.len(),
        });
    }

    fn evict(&mut self, id: &Str, reason: EvictionReason) {
        if let Some(member) = self.group.members.get(id) {
            decision!(
                self.ctx.out,
                Subject::Group(self.name.clone()),
                "evicts a member",
                reason.clause(),
                member = id,
                session_timeout_ms = member.session_timeout_ms,
                rebalance_timeout_ms = self.group.rebalance_timeout()
            );
        }
        if self.drop_member(id) {
            let member = id.clone();
            self.report(GroupEvent::MemberEvicted { member, reason });
        }
    }

    fn report(&mut self, event: GroupEvent) {
        self.ctx.out.event(Event::Group(self.name.clone(), event));
    }

    fn begin_empty_generation(&mut self) {
        self.next_generation();
        self.group.protocol = None;
        self.group.topics = self.group.subscribed_topics();
        self.enter(State::Empty);
        self.write_record();
    }

    fn begin_generation(&mut self) {
        self.next_generation();
        self.group.protocol = self.group.voted_protocol();
        self.group.topics = self.group.subscribed_topics();
        decision!(
            self.ctx.out,
            Subject::Group(self.name.clone()),
            "elects the group leader",
            "the join phase has ended",
            member = self.group.leader,
            generation = self.group.generation,
            members = self.group.members.len(),
            max_size = self.size_max()
        );
        self.enter(State::CompletingRebalance);
        let ids: Vec<Str> = self.group.members.keys().cloned().collect();
        for id in ids {
            if let Some(pending) = self.group.take_join(&id) {
                let response = self.join_response(&id);
                respond_join(self.ctx, pending, response);
            }
            if let Some(member) = self.group.members.get_mut(&id) {
                member.is_new = false;
            }
            self.restart_session(&id);
            self.group.unsynced.insert(id);
        }
        let timer = Timer::Sync {
            group: self.name.clone(),
        };
        self.set(timer, self.group.rebalance_timeout());
    }

    /// The JoinGroup response for a member of this generation. Only the leader's lists the members.
    pub(super) fn join_response(&self, id: &Str) -> JoinGroupResponse {
        let group = &*self.group;
        let is_leader = group.leader.as_ref() == Some(id);
        let members = if is_leader {
            self.response_members()
        } else {
            Vec::new()
        };
        JoinGroupResponse {
            generation_id: group.generation,
            protocol_type: group.protocol_type.clone(),
            protocol_name: group.protocol.clone(),
            leader: group.leader.clone().unwrap_or_default(),
            member_id: id.clone(),
            members,
            ..Default::default()
        }
    }

    fn response_members(&self) -> Vec<JoinGroupResponseMember> {
        let protocol = self.group.protocol.as_ref();
        let members = self.group.members.iter();
        let members = members.map(|(id, member)| JoinGroupResponseMember {
            member_id: id.clone(),
            group_instance_id: member.instance.clone(),
            metadata: member.metadata(protocol),
            ..Default::default()
        });
        members.collect()
    }

    /// Evicts the members that did not send SyncGroup in time.
    pub(super) fn on_sync_timeout(&mut self) {
        let missing = std::mem::take(&mut self.group.unsynced);
        if missing.is_empty() {
            return;
        }
        mutate!(self.ctx.mutants, Mutant::SkipSyncTimeout => return);
        for id in missing {
            self.evict(&id, EvictionReason::RebalanceTimeout);
        }
        self.rebalance_after_removal(RebalanceReason::MemberEvicted, None);
    }
}

/// Member removal and session expiry.
impl GroupContext<'_, '_> {
    pub(super) fn on_session_timeout(&mut self, id: &Str) {
        if self.drop_pending(id) {
            return self.try_complete_join();
        }
        if self
            .group
            .members
            .get(id)
            .is_none_or(Member::is_heartbeat_exempt)
        {
            return;
        }
        mutate!(self.ctx.mutants, Mutant::KeepSilentMember => return);
        self.evict(id, EvictionReason::SessionTimeout);
        match self.group.state {
            State::Stable | State::CompletingRebalance => {
                self.prepare_rebalance(RebalanceReason::MemberEvicted, Some(id))
            }
            State::Empty | State::PreparingRebalance => self.try_complete_join(),
        }
    }

    /// Removes a pending member. Returns false if `id` is not pending.
    pub(super) fn drop_pending(&mut self, id: &Str) -> bool {
        let was_pending = self.group.remove_pending(id);
        if was_pending {
            self.cancel_session(id);
        }
        was_pending
    }

    /// Removes a member and fails its pending requests, so that it rejoins if it is alive. Returns false if there is no such member.
    pub(super) fn drop_member(&mut self, id: &Str) -> bool {
        let Some(member) = self.group.remove(id) else {
            return false;
        };
        self.cancel_session(id);
        self.fail_pending_requests(&member, &Str::EMPTY, ErrorCode::UNKNOWN_MEMBER_ID);
        true
    }

    /// Fails the pending JoinGroup and SyncGroup of a removed member.
    pub(super) fn fail_pending_requests(&mut self, member: &Member, id: &Str, error: ErrorCode) {
        if let Some(pending) = member.join {
            reject_join(self.ctx, pending, id.clone(), error);
        }
        if let Some(waiter) = member.sync {
            reject_sync(self.ctx, waiter, error);
        }
    }

    /// Clears all assignments, and fails the pending SyncGroup requests with `error`.
    pub(super) fn reset_assignments(&mut self, error: ErrorCode) {
        let mut waiting = Vec::new();
        for (id, member) in &mut self.group.members {
            member.assignment = Bytes::new();
            waiting.extend(member.sync.take().map(|waiter| (id.clone(), waiter)));
        }
        for (id, waiter) in waiting {
            reject_sync(self.ctx, waiter, error);
            self.restart_session(&id);
        }
    }
}

/// Coordinator load and unload.
impl GroupContext<'_, '_> {
    pub(super) fn resume(&mut self) {
        mutate!(self.ctx.mutants, Mutant::CountGenerationsAnew if self.group.generation != 0
            => self.group.generation = 0);
        let ids: Vec<Str> = self.group.members.keys().cloned().collect();
        for id in ids {
            mutate!(self.ctx.mutants, Mutant::ForgetMembersAtLoad => continue);
            self.restart_session(&id);
        }
        // A record with members and no leader comes from a consumer group whose partitions were not all assigned yet.
        let written = self.group.written.as_ref();
        let is_unfinished =
            written.is_some_and(|record| record.leader.is_none() && !record.members.is_empty());
        // If `group.max.size` was lowered, the rebalance rejects the last members to rejoin.
        if is_unfinished || self.group.members.len() > self.size_max() {
            self.prepare_rebalance(RebalanceReason::AssignmentMissing, None);
        }
    }

    pub(super) fn release(&mut self, error: ErrorCode) {
        let group = self.name.clone();
        self.cancel(Timer::Join {
            group: group.clone(),
        });
        self.cancel(Timer::Sync { group });
        let pending: Vec<Str> = self.group.pending.iter().cloned().collect();
        for id in pending {
            self.cancel_session(&id);
        }
        let ids: Vec<Str> = self.group.members.keys().cloned().collect();
        for id in ids {
            self.cancel_session(&id);
            let joining = self.group.take_join(&id);
            let member = self.group.members.get_mut(&id);
            let sync = member.and_then(|member| member.sync.take());
            let released = Member {
                join: joining,
                sync,
                ..Default::default()
            };
            self.fail_pending_requests(&released, &id, error);
        }
    }

    pub(super) fn size_max(&self) -> usize {
        usize::try_from(self.ctx.config.group_max_size()).unwrap_or(usize::MAX)
    }
}

/// State and timers.
impl GroupContext<'_, '_> {
    pub(super) fn enter(&mut self, state: State) {
        self.group.enter(state, self.ctx.now.wall);
    }

    fn set(&mut self, timer: Timer, after: Duration) {
        let at = self.ctx.now.mono + after;
        self.timers.set(crate::Timer::Classic(timer), at);
    }

    pub(super) fn cancel(&mut self, timer: Timer) {
        self.timers.cancel(&crate::Timer::Classic(timer));
    }

    fn wait_for_joins(&mut self, time: Duration) {
        let timer = Timer::Join {
            group: self.name.clone(),
        };
        self.set(timer, time);
    }

    /// Restarts the member's session timer, after a request from it or a response to it.
    pub(super) fn restart_session(&mut self, id: &str) {
        if let Some((id, member)) = self.group.members.get_key_value(id) {
            let (id, time) = (id.clone(), millis(member.session_timeout_ms));
            self.set_session(id, time);
        }
    }

    pub(super) fn set_session(&mut self, member: Str, time: Duration) {
        let group = self.name.clone();
        self.set(Timer::Session { group, member }, time);
    }

    pub(super) fn cancel_session(&mut self, member: &Str) {
        self.cancel(Timer::Session {
            group: self.name.clone(),
            member: member.clone(),
        });
    }

    /// Fails a pending JoinGroup that a retry from the same member has replaced. The client no longer waits for this response.
    pub(super) fn supersede(&mut self, older: Option<PendingJoin>, id: &Str) {
        if let Some(pending) = older {
            let error = ErrorCode::REBALANCE_IN_PROGRESS;
            reject_join(self.ctx, pending, id.clone(), error);
        }
    }
}

fn next(generation: i32) -> i32 {
    generation.checked_add(1).unwrap_or(0)
}
