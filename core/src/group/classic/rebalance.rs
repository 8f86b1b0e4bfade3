//! From one generation to the next: who is waited for, and what happens when the time is over.

use std::time::Duration;

use bytes::Bytes;

use super::join::{answer_join, refuse_join};
use super::member::Joining;
use super::sync::refuse_sync;
use super::{FirstWait, GroupTurn, Member, State, Timer, millis};
use crate::event::{Event, EvictionReason, GroupEvent, RebalanceReason};
use crate::group;
use crate::mutant::Mutant;
use crate::wire::join_group_response::JoinGroupResponseMember;
use crate::wire::{ErrorCode, JoinGroupResponse, Str};

/// Until a group of which nobody has joined is looked at again, at least.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

impl GroupTurn<'_, '_> {
    /// Somebody has joined: the others are to join, too, or the rebalance under way may be complete now.
    pub(super) fn rebalance(&mut self, reason: RebalanceReason, member: Option<&Str>) {
        match self.group.state {
            State::Empty | State::CompletingRebalance | State::Stable => {
                self.prepare_rebalance(reason, member)
            }
            State::PreparingRebalance => self.complete_if_all_joined(),
        }
    }

    /// Somebody has gone: what was his goes to the others.
    pub(super) fn rebalance_without_leavers(
        &mut self,
        reason: RebalanceReason,
        member: Option<&Str>,
    ) {
        if self.group.state != State::Empty {
            self.rebalance(reason, member);
        }
    }

    /// Calls the members to join anew. An empty group gives the first ones time to come together.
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
            let delay = self.first_delay();
            self.group.first_wait = Some(FirstWait {
                delay,
                remaining: self.group.rebalance_timeout().saturating_sub(delay),
                somebody_came: false,
            });
            self.wait_for_joins(delay);
        } else if self.group.all_joined() || self.turn.mutants.has(Mutant::BeginWithoutOthers) {
            self.complete_rebalance();
        } else {
            self.wait_for_joins(self.group.rebalance_timeout());
        }
    }

    fn first_delay(&self) -> Duration {
        millis(self.turn.config.int("group.initial.rebalance.delay.ms"))
    }

    /// Ends the wait for members when nobody is missing; but the first wait of an empty group takes its time.
    pub(super) fn complete_if_all_joined(&mut self) {
        if self.group.first_wait.is_none() {
            self.complete_if_nobody_is_missing();
        }
    }

    fn complete_if_nobody_is_missing(&mut self) {
        if self.group.state == State::PreparingRebalance && self.group.all_joined() {
            self.complete_rebalance();
        }
    }

    pub(super) fn on_join_over(&mut self) {
        if self.group.state != State::PreparingRebalance {
            return;
        }
        if let Some(wait) = self.group.first_wait
            && wait.somebody_came
            && !wait.remaining.is_zero()
        {
            let delay = self.first_delay().min(wait.remaining);
            self.group.first_wait = Some(FirstWait {
                delay,
                remaining: wait.remaining.saturating_sub(wait.delay),
                somebody_came: false,
            });
            return self.wait_for_joins(delay);
        }
        self.complete_rebalance();
    }

    /// Begins the next generation with those who have joined, and with static members: they may be restarting.
    fn complete_rebalance(&mut self) {
        self.cancel(Timer::Join {
            group: self.name.clone(),
        });
        self.group.first_wait = None;
        let members = self.group.members.iter();
        let missing = members.filter(|(_, own)| own.join.is_none() && own.instance.is_none());
        let missing: Vec<Str> = missing.map(|(id, _)| id.clone()).collect();
        for id in missing {
            self.evict(&id, EvictionReason::RebalanceTimeout);
        }
        if self.group.members.is_empty() {
            return self.begin_empty_generation();
        }
        if !self.group.elect_joined_leader() {
            // Only static members are left, and none has joined: their session time-outs decide. They may ask to be waited for no time at all.
            return self.wait_for_joins(self.group.rebalance_timeout().max(LOOK_AGAIN));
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
        if self.drop_member(id) {
            let member = id.clone();
            self.report(GroupEvent::MemberEvicted { member, reason });
        }
    }

    fn report(&mut self, event: GroupEvent) {
        self.turn.out.event(Event::Group(self.name.clone(), event));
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
        self.enter(State::CompletingRebalance);
        let ids: Vec<Str> = self.group.members.keys().cloned().collect();
        for id in ids {
            if let Some(joining) = self.group.take_join(&id) {
                let response = self.joined(&id);
                answer_join(self.turn, joining, response);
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

    /// What a member of this generation is told; the leader hears of everybody.
    pub(super) fn joined(&self, id: &Str) -> JoinGroupResponse {
        let group = &*self.group;
        let is_leader = group.leader.as_ref() == Some(id);
        let members = if is_leader {
            self.everybody()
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

    fn everybody(&self) -> Vec<JoinGroupResponseMember> {
        let protocol = self.group.protocol.as_ref();
        let members = self.group.members.iter();
        let told = members.map(|(id, member)| JoinGroupResponseMember {
            member_id: id.clone(),
            group_instance_id: member.instance.clone(),
            metadata: member.metadata(protocol),
            ..Default::default()
        });
        told.collect()
    }

    /// Who has joined and not asked for its assignment in time, is out.
    pub(super) fn on_sync_over(&mut self) {
        let missing = std::mem::take(&mut self.group.unsynced);
        if missing.is_empty() || self.turn.mutants.has(Mutant::SkipSyncTimeout) {
            return;
        }
        for id in missing {
            self.evict(&id, EvictionReason::RebalanceTimeout);
        }
        self.rebalance_without_leavers(RebalanceReason::MemberEvicted, None);
    }
}

/// Members that go, and members that are silent.
impl GroupTurn<'_, '_> {
    pub(super) fn on_session_over(&mut self, id: &Str) {
        if self.drop_pending(id) {
            return self.complete_if_nobody_is_missing();
        }
        if self.group.members.get(id).is_none_or(Member::is_excused)
            || self.turn.mutants.has(Mutant::KeepSilentMember)
        {
            return;
        }
        self.evict(id, EvictionReason::SessionTimeout);
        match self.group.state {
            State::Stable | State::CompletingRebalance => {
                self.prepare_rebalance(RebalanceReason::MemberEvicted, Some(id))
            }
            State::Empty | State::PreparingRebalance => self.complete_if_nobody_is_missing(),
        }
    }

    /// Takes back an id that nobody has used yet. False if there is no such one.
    pub(super) fn drop_pending(&mut self, id: &Str) -> bool {
        let was_pending = self.group.remove_pending(id);
        if was_pending {
            self.cancel_session(id);
        }
        was_pending
    }

    /// Takes a member out, and answers what it waits for: should it live, it joins anew. False if there is no such member.
    pub(super) fn drop_member(&mut self, id: &Str) -> bool {
        let Some(member) = self.group.remove(id) else {
            return false;
        };
        self.cancel_session(id);
        self.dismiss(&member, &Str::EMPTY, ErrorCode::UNKNOWN_MEMBER_ID);
        true
    }

    /// Answers what somebody waits for who is no member any more.
    pub(super) fn dismiss(&mut self, member: &Member, id: &Str, error: ErrorCode) {
        if let Some(joining) = member.join {
            refuse_join(self.turn, joining, id.clone(), error);
        }
        if let Some(waiter) = member.sync {
            refuse_sync(self.turn, waiter, error);
        }
    }

    /// No member has an assignment from now on; who waits for one hears why.
    pub(super) fn reset_assignments(&mut self, error: ErrorCode) {
        let mut waiting = Vec::new();
        for (id, member) in &mut self.group.members {
            member.assignment = Bytes::new();
            waiting.extend(member.sync.take().map(|waiter| (id.clone(), waiter)));
        }
        for (id, waiter) in waiting {
            refuse_sync(self.turn, waiter, error);
            self.restart_session(&id);
        }
    }
}

/// The life of the coordinator.
impl GroupTurn<'_, '_> {
    pub(super) fn resume(&mut self) {
        let generation = self.group.generation;
        let rule = Mutant::CountGenerationsAnew;
        self.group.generation = self.turn.mutants.instead(rule, generation, || 0);
        let ids: Vec<Str> = self.group.members.keys().cloned().collect();
        for id in ids {
            if !self.turn.mutants.has(Mutant::ForgetMembersAtLoad) {
                self.restart_session(&id);
            }
        }
        // A record with members and no leader comes from a consumer group whose partitions were not all assigned yet.
        let written = self.group.written.as_ref();
        let is_unfinished =
            written.is_some_and(|own| own.leader.is_none() && !own.members.is_empty());
        // Where `group.max.size` is smaller than it was, who joins last stays outside.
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
            self.dismiss(&released, &id, error);
        }
    }

    pub(super) fn size_max(&self) -> usize {
        usize::try_from(self.turn.config.int("group.max.size")).unwrap_or(usize::MAX)
    }
}

/// State and timers.
impl GroupTurn<'_, '_> {
    pub(super) fn enter(&mut self, state: State) {
        self.group.enter(state, self.turn.now.wall);
    }

    fn set(&mut self, timer: Timer, after: Duration) {
        let at = self.turn.now.mono + after;
        self.timers.set(group::Timer::Classic(timer), at);
    }

    pub(super) fn cancel(&mut self, timer: Timer) {
        self.timers.cancel(&group::Timer::Classic(timer));
    }

    fn wait_for_joins(&mut self, time: Duration) {
        let timer = Timer::Join {
            group: self.name.clone(),
        };
        self.set(timer, time);
    }

    /// The member was heard of, or it has just been answered.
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

    /// Answers a JoinGroup that a newer one of the same member takes the place of: it was sent again, and nobody reads this answer.
    pub(super) fn supersede(&mut self, older: Option<Joining>, id: &Str) {
        if let Some(joining) = older {
            let error = ErrorCode::REBALANCE_IN_PROGRESS;
            refuse_join(self.turn, joining, id.clone(), error);
        }
    }
}

fn next(generation: i32) -> i32 {
    generation.checked_add(1).unwrap_or(0)
}
