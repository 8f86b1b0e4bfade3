//! The model of a classic group: the join barrier, the sync phase, sessions and static members. KIP-62, KIP-134, KIP-345, KIP-394, KIP-814.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_base::config::broker_key;
use trialog_base::time::Instant;
use trialog_coordinator::Waiter;
use trialog_group::RequestContext;
use trialog_wire::wire::leave_group_request::MemberIdentity;
use trialog_wire::wire::{
    ErrorCode, HeartbeatRequest, JoinGroupRequest, OffsetCommitRequest, Str, SyncGroupRequest,
};

use super::context::{Context, require};
use super::embedded::{self, Protocols};
use super::outcome::{Client, Description, Joined, MemberDescription, Outcome, client_of};

/// Kafka's `CLASSIC_GROUP_NEW_MEMBER_JOIN_TIMEOUT_MS`.
const NEW_MEMBER_TIMEOUT_MS: i32 = 300_000;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum State {
    #[default]
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
}

impl State {
    fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::PreparingRebalance => "PreparingRebalance",
            State::CompletingRebalance => "CompletingRebalance",
            State::Stable => "Stable",
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Member {
    pub instance: Option<Str>,
    pub client: Client,
    pub session_timeout_ms: i32,
    pub rebalance_timeout_ms: i32,
    pub protocols: Protocols,
    pub assignment: Bytes,
    pub session: Session,
}

/// The part of a member that does not survive a failover.
#[derive(Clone, Debug, Default)]
pub(super) struct Session {
    deadline: Option<Instant>,
    join: Option<Waiter>,
    sync: Option<Waiter>,
    must_sync: bool,
    /// The member is not part of any generation yet.
    is_new: bool,
}

/// The delay of the first rebalance, which each new member extends.
#[derive(Clone, Copy, Debug)]
struct InitialDelay {
    remaining_ms: i64,
    extend: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Classic {
    pub state: State,
    /// Wall-clock time at which the group last became empty.
    pub empty_since_ms: i64,
    pub generation: i32,
    pub protocol_type: Str,
    pub protocol: Str,
    pub members: BTreeMap<Str, Member>,
    leader: Option<Str>,
    /// Ids from MEMBER_ID_REQUIRED responses, and when each expires.
    pending: BTreeMap<Str, Instant>,
    /// The end of the join phase or, after it, of the sync phase.
    phase_deadline: Option<Instant>,
    initial_delay: Option<InitialDelay>,
    /// The subscriptions at the start of the generation, if they can be decoded.
    topics: Option<BTreeSet<Str>>,
    /// The state that the next coordinator must load; `None` for a group that has only offsets.
    pub stored: Option<Box<Classic>>,
}

impl Member {
    fn renew_session(&mut self, cx: &Context) {
        self.session.deadline = Some(cx.after(self.session_timeout_ms));
    }

    pub(super) fn reject_waiting(&mut self, cx: &mut Context, error: ErrorCode) {
        cx.reject(self.session.join.take(), error);
        cx.reject(self.session.sync.take(), error);
    }

    fn join(&mut self, cx: &mut Context, waiter: Waiter, request: &JoinGroupRequest) {
        self.protocols = Protocols::of(request);
        self.session_timeout_ms = request.session_timeout_ms;
        self.rebalance_timeout_ms = request.rebalance_timeout_ms;
        cx.reject(
            self.session.join.replace(waiter),
            ErrorCode::REBALANCE_IN_PROGRESS,
        );
    }
}

/// Requests.
impl Classic {
    pub(super) fn join(
        &mut self,
        cx: &mut Context,
        from: &RequestContext,
        request: &JoinGroupRequest,
    ) -> Result<(), ErrorCode> {
        let (id, instance) = (&request.member_id, request.group_instance_id.as_ref());
        if self.is_full_for(cx, id) {
            if self.pending.remove(id).is_some() {
                self.try_end_join_phase(cx);
            } else if self.members.contains_key(id) {
                self.remove(cx, id);
                self.rebalance(cx);
            }
            return Err(ErrorCode::GROUP_MAX_SIZE_REACHED);
        }
        let protocols = Protocols::of(request);
        let type_matches = match self.state {
            State::Empty => !request.protocol_type.is_empty(),
            _ => request.protocol_type == self.protocol_type,
        };
        require(
            type_matches && protocols.vote(&self.offers()).is_some(),
            ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        )?;
        if id.is_empty() {
            let id = cx.new_member_id(from.waiter, |id| {
                self.members.contains_key(id) || self.pending.contains_key(id)
            });
            if let Some(previous) = self.holder_of(instance) {
                self.replace(cx, from, request, &previous, id);
            } else if instance.is_none() && from.version >= 4 {
                self.pending
                    .insert(id.clone(), cx.after(request.session_timeout_ms));
                cx.respond(from.waiter, Outcome::MemberIdRequired(id));
            } else {
                self.add(cx, from, request, id);
            }
        } else if instance.is_none() && self.pending.remove(id).is_some() {
            self.add(cx, from, request, id.clone());
        } else {
            let always_rebalances = self.state == State::PreparingRebalance
                || (self.state == State::Stable && self.leader.as_ref() == Some(id));
            let member = self.identify(id, instance)?;
            if always_rebalances || member.protocols != protocols {
                member.join(cx, from.waiter, request);
                self.rebalance(cx);
            } else {
                cx.respond(from.waiter, Outcome::Joined(self.joined(id)));
            }
        }
        Ok(())
    }

    fn is_full_for(&self, cx: &Context, id: &Str) -> bool {
        let counts = |member: &&Member| {
            self.state != State::PreparingRebalance || member.session.join.is_some()
        };
        self.members.get(id).filter(counts).is_none()
            && self.members.values().filter(counts).count() >= cx.limit(broker_key::GROUP_MAX_SIZE)
    }

    fn add(
        &mut self,
        cx: &mut Context,
        from: &RequestContext,
        request: &JoinGroupRequest,
        id: Str,
    ) {
        let mut member = Member {
            instance: request.group_instance_id.clone(),
            client: client_of(from),
            ..Member::default()
        };
        member.join(cx, from.waiter, request);
        member.session.is_new = true;
        member.session.deadline = Some(cx.after(NEW_MEMBER_TIMEOUT_MS));
        self.protocol_type = request.protocol_type.clone();
        self.leader.get_or_insert(id.clone());
        self.members.insert(id, member);
        if let Some(delay) = &mut self.initial_delay {
            delay.extend = true;
        }
        self.rebalance(cx);
    }

    /// A restarted static member causes no rebalance of a stable group, unless it changes the selected protocol.
    fn replace(
        &mut self,
        cx: &mut Context,
        from: &RequestContext,
        request: &JoinGroupRequest,
        previous: &Str,
        id: Str,
    ) {
        let mut member = self.members.remove(previous).unwrap_or_default();
        member.reject_waiting(cx, ErrorCode::FENCED_INSTANCE_ID);
        member.join(cx, from.waiter, request);
        member.session.is_new = false;
        member.renew_session(cx);
        self.members.insert(id.clone(), member);
        let previous_leader = self.leader.clone().unwrap_or_default();
        let is_leader = previous_leader == *previous;
        if is_leader {
            self.leader = Some(id.clone());
        }
        if self.state != State::Stable || self.select_protocol() != self.protocol {
            return self.rebalance(cx);
        }
        self.store(cx);
        let mut joined = self.joined(&id);
        if from.version >= 9 {
            joined.skip_assignment = is_leader;
        } else {
            joined.leader = previous_leader;
            joined.members.clear();
        }
        self.members.entry(id).or_default().session.join = None;
        cx.respond(from.waiter, Outcome::Joined(joined));
    }

    pub(super) fn sync(
        &mut self,
        cx: &mut Context,
        waiter: Waiter,
        request: &SyncGroupRequest,
    ) -> Result<(), ErrorCode> {
        let (state, protocol) = (self.state, self.named_protocol());
        let matches = |sent: &Option<Str>, actual: &Str| {
            actual.is_empty() || sent.as_ref().is_none_or(|sent| sent == actual)
        };
        let is_consistent = matches(&request.protocol_type, &self.protocol_type)
            && matches(&request.protocol_name, &self.protocol);
        let member = self.current_member(
            &request.member_id,
            request.group_instance_id.as_ref(),
            request.generation_id,
        )?;
        require(is_consistent, ErrorCode::INCONSISTENT_GROUP_PROTOCOL)?;
        require(
            state != State::PreparingRebalance,
            ErrorCode::REBALANCE_IN_PROGRESS,
        )?;
        member.session.must_sync = false;
        if state == State::Stable {
            cx.respond(waiter, Outcome::Synced(member.assignment.clone(), protocol));
            member.renew_session(cx);
        } else {
            cx.reject(
                member.session.sync.replace(waiter),
                ErrorCode::REBALANCE_IN_PROGRESS,
            );
            if self.leader.as_ref() == Some(&request.member_id) {
                self.assign(cx, request);
            }
        }
        if self
            .members
            .values()
            .all(|member| !member.session.must_sync)
        {
            self.phase_deadline = None;
        }
        Ok(())
    }

    fn named_protocol(&self) -> [Option<Str>; 2] {
        [&self.protocol_type, &self.protocol].map(|name| Some(name.clone()))
    }

    fn assign(&mut self, cx: &mut Context, request: &SyncGroupRequest) {
        let protocol = self.named_protocol();
        for (id, member) in &mut self.members {
            let given = request
                .assignments
                .iter()
                .rfind(|given| given.member_id == *id);
            member.assignment = given
                .map(|given| given.assignment.clone())
                .unwrap_or_default();
            if let Some(waiter) = member.session.sync.take() {
                cx.respond(
                    waiter,
                    Outcome::Synced(member.assignment.clone(), protocol.clone()),
                );
                member.renew_session(cx);
            }
        }
        self.state = State::Stable;
        self.store(cx);
    }

    pub(super) fn heartbeat(
        &mut self,
        cx: &Context,
        request: &HeartbeatRequest,
    ) -> Result<(), ErrorCode> {
        self.current_member(
            &request.member_id,
            request.group_instance_id.as_ref(),
            request.generation_id,
        )?
        .renew_session(cx);
        require(
            self.state != State::PreparingRebalance,
            ErrorCode::REBALANCE_IN_PROGRESS,
        )
    }

    pub(super) fn leave(&mut self, cx: &mut Context, members: &[MemberIdentity]) -> Vec<ErrorCode> {
        let mut leave = |member: &MemberIdentity| {
            let instance = member.group_instance_id.as_ref();
            let holder = self
                .holder_of(instance)
                .filter(|_| member.member_id.is_empty());
            let id = holder.as_ref().unwrap_or(&member.member_id);
            if self.pending.remove(id).is_none() {
                self.identify(id, instance)?;
                self.remove(cx, id);
            }
            Ok(())
        };
        let codes: Vec<_> = members
            .iter()
            .map(|member| leave(member).err().unwrap_or(ErrorCode::NONE))
            .collect();
        if codes.contains(&ErrorCode::NONE) && self.state != State::Empty {
            self.rebalance(cx);
        }
        codes
    }

    /// An accepted commit also counts as a heartbeat. A transactional one does not, and need not wait for the assignment.
    pub(super) fn admit_commit(
        &mut self,
        cx: &Context,
        request: &OffsetCommitRequest,
        is_transactional: bool,
    ) -> Result<(), ErrorCode> {
        let (state, generation) = (self.state, request.generation_id_or_member_epoch);
        if generation >= 0 || state != State::Empty {
            let member = self.current_member(
                &request.member_id,
                request.group_instance_id.as_ref(),
                generation,
            )?;
            if is_transactional {
                return Ok(());
            }
            require(
                state != State::CompletingRebalance,
                ErrorCode::REBALANCE_IN_PROGRESS,
            )?;
            member.renew_session(cx);
        }
        Ok(())
    }

    fn holder_of(&self, instance: Option<&Str>) -> Option<Str> {
        let instance = instance?;
        let holder = self
            .members
            .iter()
            .find(|(_, member)| member.instance.as_ref() == Some(instance));
        holder.map(|(id, _)| id.clone())
    }

    fn identify(&mut self, id: &Str, instance: Option<&Str>) -> Result<&mut Member, ErrorCode> {
        if instance.is_some() {
            let holder = self
                .holder_of(instance)
                .ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
            require(holder == *id, ErrorCode::FENCED_INSTANCE_ID)?;
        }
        self.members.get_mut(id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)
    }

    fn current_member(
        &mut self,
        id: &Str,
        instance: Option<&Str>,
        generation: i32,
    ) -> Result<&mut Member, ErrorCode> {
        let is_current = generation == self.generation;
        let member = self.identify(id, instance)?;
        require(is_current, ErrorCode::ILLEGAL_GENERATION).map(|()| member)
    }
}

/// Rebalances and timeouts.
impl Classic {
    fn remove(&mut self, cx: &mut Context, id: &Str) {
        if let Some(mut member) = self.members.remove(id) {
            member.reject_waiting(cx, ErrorCode::UNKNOWN_MEMBER_ID);
        }
        if self.leader.as_ref() == Some(id) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    fn ids(&self, predicate: impl Fn(&Member) -> bool) -> Vec<Str> {
        self.members
            .iter()
            .filter(|(_, member)| predicate(member))
            .map(|(id, _)| id.clone())
            .collect()
    }

    fn rebalance_timeout_ms(&self) -> i64 {
        self.members
            .values()
            .map(|member| member.rebalance_timeout_ms.into())
            .max()
            .unwrap_or(0)
    }

    /// Starts the join phase unless it is running, and ends it if no member is missing.
    fn rebalance(&mut self, cx: &mut Context) {
        let before = std::mem::replace(&mut self.state, State::PreparingRebalance);
        for member in self.members.values_mut() {
            member.session.must_sync = false;
            if before == State::CompletingRebalance {
                member.assignment.clear();
            }
            if member.session.sync.is_some() {
                cx.reject(member.session.sync.take(), ErrorCode::REBALANCE_IN_PROGRESS);
                member.renew_session(cx);
            }
        }
        match before {
            State::Empty => {
                let delay_ms = cx.config.group_initial_rebalance_delay_ms();
                self.delay(cx, delay_ms, self.rebalance_timeout_ms());
            }
            State::PreparingRebalance => {}
            State::CompletingRebalance | State::Stable => {
                self.phase_deadline = Some(cx.after(self.rebalance_timeout_ms()))
            }
        }
        self.try_end_join_phase(cx);
    }

    fn delay(&mut self, cx: &Context, delay_ms: i64, budget_ms: i64) {
        self.phase_deadline = Some(cx.after(delay_ms));
        self.initial_delay = Some(InitialDelay {
            remaining_ms: budget_ms - delay_ms,
            extend: false,
        });
    }

    fn all_joined(&self) -> bool {
        self.state == State::PreparingRebalance
            && self.pending.is_empty()
            && self
                .members
                .values()
                .all(|member| member.session.join.is_some())
    }

    fn try_end_join_phase(&mut self, cx: &mut Context) {
        if self.initial_delay.is_none() && self.all_joined() {
            self.end_join_phase(cx);
        }
    }

    /// Dynamic members that have not joined are evicted. Static ones stay until their sessions expire.
    fn end_join_phase(&mut self, cx: &mut Context) {
        self.initial_delay = None;
        for id in self.ids(|member| member.session.join.is_none() && member.instance.is_none()) {
            self.remove(cx, &id);
        }
        let joined = self.ids(|member| member.session.join.is_some());
        if joined.is_empty() && !self.members.is_empty() {
            self.phase_deadline = Some(cx.after(self.rebalance_timeout_ms().max(1000)));
            return;
        }
        self.leader = self
            .leader
            .take()
            .filter(|id| joined.contains(id))
            .or(joined.first().cloned());
        self.generation += 1;
        self.protocol = self.select_protocol();
        self.topics = self.subscriptions();
        if self.members.is_empty() {
            self.state = State::Empty;
            self.empty_since_ms = cx.now.wall.0;
            self.phase_deadline = None;
            return self.store(cx);
        }
        self.state = State::CompletingRebalance;
        self.phase_deadline = Some(cx.after(self.rebalance_timeout_ms()));
        for (id, member) in &self.members {
            if let Some(waiter) = member.session.join {
                cx.respond(waiter, Outcome::Joined(self.joined(id)));
            }
        }
        for member in self.members.values_mut() {
            member.session = Session {
                must_sync: true,
                ..Session::default()
            };
            member.renew_session(cx);
        }
    }

    fn offers(&self) -> Vec<&Protocols> {
        self.members
            .values()
            .map(|member| &member.protocols)
            .collect()
    }

    /// The protocol with the most votes. The leader's preference breaks a tie.
    fn select_protocol(&self) -> Str {
        let offers = self.offers();
        let leader = self.leader.as_ref().and_then(|id| self.members.get(id));
        let candidates = leader
            .into_iter()
            .flat_map(|leader| leader.protocols.names());
        candidates
            .min_by_key(|name| Reverse(embedded::votes(name, &offers)))
            .cloned()
            .unwrap_or_default()
    }

    /// The next session to expire.
    fn next_session(&self) -> Option<(Instant, &Str)> {
        let members = self
            .members
            .iter()
            .filter_map(|(id, member)| Some((member.session.deadline?, id)));
        members
            .chain(self.pending.iter().map(|(id, deadline)| (*deadline, id)))
            .min()
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.next_session()
            .map(|(deadline, _)| deadline)
            .into_iter()
            .chain(self.phase_deadline)
            .min()
    }

    /// Acts on the earliest deadline.
    pub(super) fn time_out(&mut self, cx: &mut Context) {
        if let Some((deadline, id)) = self.next_session()
            && Some(deadline) == self.next_deadline()
        {
            return self.expire_session(cx, &id.clone());
        }
        match self.initial_delay {
            Some(InitialDelay {
                remaining_ms,
                extend: true,
            }) if remaining_ms > 0 => {
                let delay_ms = cx.config.group_initial_rebalance_delay_ms();
                self.delay(cx, delay_ms.min(remaining_ms), remaining_ms);
            }
            _ if self.state == State::PreparingRebalance => self.end_join_phase(cx),
            _ => {
                for id in self.ids(|member| member.session.must_sync) {
                    self.remove(cx, &id);
                }
                self.rebalance(cx);
            }
        }
    }

    fn expire_session(&mut self, cx: &mut Context, id: &Str) {
        self.pending.remove(id);
        if let Some(Member { session, .. }) = self.members.get_mut(id) {
            // A member cannot send heartbeats while it waits for a response.
            if !session.is_new && session.join.or(session.sync).is_some() {
                session.deadline = None;
                return;
            }
            self.remove(cx, id);
            self.rebalance(cx);
        }
        if self.all_joined() {
            self.end_join_phase(cx);
        }
    }
}

/// Failover and descriptions.
impl Classic {
    /// The result of a downgrade. Without a leader, it rebalances at once.
    pub(super) fn downgraded(
        cx: &mut Context,
        generation: i32,
        protocol: Str,
        leader: Option<Str>,
        members: BTreeMap<Str, Member>,
    ) -> Classic {
        let mut group = Classic {
            state: State::Stable,
            generation,
            protocol_type: "consumer".into(),
            protocol,
            leader,
            members,
            ..Classic::default()
        };
        group.store(cx);
        group.resume(cx);
        group
    }

    pub(super) fn store(&mut self, cx: &mut Context) {
        cx.must_write = true;
        self.stored = None;
        let mut stored = self.clone();
        stored.pending.clear();
        stored.phase_deadline = None;
        for member in stored.members.values_mut() {
            member.session = Session::default();
            member
                .protocols
                .0
                .retain(|(name, _)| *name == self.protocol);
        }
        self.stored = Some(Box::new(stored));
    }

    /// The group as the log has it.
    pub(super) fn restored(&self) -> Classic {
        Classic {
            stored: self.stored.clone(),
            ..*self.stored.clone().unwrap_or_default()
        }
    }

    pub(super) fn resume(&mut self, cx: &mut Context) {
        self.topics = self.subscriptions();
        for member in self.members.values_mut() {
            member.renew_session(cx);
        }
        if let Some(first) = self.members.keys().next()
            && (self.leader.is_none() || self.members.len() > cx.limit(broker_key::GROUP_MAX_SIZE))
        {
            self.leader.get_or_insert(first.clone());
            self.rebalance(cx);
        }
    }

    pub(super) fn has_consumers(&self) -> bool {
        self.protocol_type == "consumer"
    }

    fn subscriptions(&self) -> Option<BTreeSet<Str>> {
        let mut topics = self.has_consumers().then(BTreeSet::new)?;
        for member in self.members.values() {
            topics.extend(embedded::topics(member.protocols.metadata(&self.protocol))?);
        }
        Some(topics)
    }

    pub(super) fn is_subscribed(&self, topic: &Str) -> bool {
        self.topics
            .as_ref()
            .map_or(self.has_consumers(), |topics| topics.contains(topic))
    }

    pub(super) fn joined(&self, id: &Str) -> Joined {
        let leader = self.leader.clone().unwrap_or_default();
        let members = self.members.iter().filter(|_| leader == *id);
        let members = members.map(|(id, member)| {
            (
                id.clone(),
                (
                    member.instance.clone(),
                    member.protocols.metadata(&self.protocol),
                ),
            )
        });
        Joined {
            member: id.clone(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            members: members.collect(),
            leader,
            skip_assignment: false,
        }
    }

    pub(super) fn describe(&self) -> Description {
        let protocol = match self.state {
            State::Stable => self.protocol.clone(),
            _ => Str::EMPTY,
        };
        let members = self.members.iter().map(|(id, member)| {
            let description = MemberDescription::Classic {
                instance: member.instance.clone(),
                client: member.client.clone(),
                metadata: member.protocols.metadata(&protocol),
                assignment: member.assignment.clone(),
            };
            (id.clone(), description)
        });
        Description {
            state: self.state.name().into(),
            protocol_type: self.protocol_type.clone(),
            members: members.collect(),
            protocol,
            epochs: None,
        }
    }
}
