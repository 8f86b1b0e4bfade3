//! JoinGroup: who may come into a group, under which id, and whether the others must hear of it.

use std::time::Duration;

use super::member::{self, Joining};
use super::{Asked, ClassicGroup, Group, GroupTurn, Groups, Member, Response, State, Turn, millis};
use crate::event::RebalanceReason;
use crate::ids::Uuid;
use crate::mutant::Mutant;
use crate::wire::reader::STRING_BYTES_MAX;
use crate::wire::{ErrorCode, JoinGroupRequest, JoinGroupResponse, Str};

/// A member that has never had an answer cannot send heartbeats: this long its first JoinGroup may wait. One that has gone would
/// otherwise be waited for for ever, and one that still lives asks again.
const NEW_MEMBER_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// From this version on a member must know its id before it counts. KIP-394.
const MEMBER_ID_REQUIRED_FROM: i16 = 4;

/// From this version on a leader can be told that nothing is to be assigned. KIP-814.
pub(in crate::group) const SKIP_ASSIGNMENT_FROM: i16 = 9;

/// What members send is held for each protocol that they support, while a record has that of one: a group that holds more than this many
/// times what a record may have could hardly be written.
const HELD_PER_RECORD: usize = 8;

impl Groups {
    pub(in crate::group) fn join_group(
        &mut self,
        turn: &mut Turn,
        asked: Asked,
        mut request: JoinGroupRequest,
    ) {
        if asked.version == 0 {
            request.rebalance_timeout_ms = request.session_timeout_ms;
        }
        let refuse = |turn: &mut Turn, error| {
            refuse_join(turn, Joining::of(&asked), request.member_id.clone(), error);
        };
        if let Err(error) = check(turn, &request) {
            return refuse(turn, error);
        }
        let created = match self.groups.get(&request.group_id) {
            Some(Group::Classic(_)) => false,
            Some(Group::Consumer(group)) if group.state() != "Empty" => {
                return self.classic_join_to_consumer_group(turn, asked, request);
            }
            Some(Group::Consumer(_)) | None if !request.member_id.is_empty() => {
                return refuse(turn, ErrorCode::UNKNOWN_MEMBER_ID);
            }
            Some(Group::Consumer(_)) => {
                self.remove_empty_consumer_group(turn, &request.group_id);
                true
            }
            None if self.check_limits(turn, &request.group_id).is_err() => {
                return refuse(turn, ErrorCode::POLICY_VIOLATION);
            }
            None => true,
        };
        if created {
            let group = ClassicGroup::created(turn.now.wall);
            let name = request.group_id.detached();
            self.groups.insert(name, Group::Classic(group));
        }
        if let Some(mut group) = self.classic(turn, &request.group_id) {
            if created {
                group.write_record();
            }
            group.join(&asked, &request);
        }
    }

    /// A consumer group without members gives way to a classic one of its name; its offsets stay.
    fn remove_empty_consumer_group(&mut self, turn: &mut Turn, name: &Str) {
        if let Some(Group::Consumer(group)) = self.groups.get(name) {
            let records = group.records(name);
            for (key, _) in records.into_iter().rev() {
                self.put(turn, key, None);
            }
        }
    }
}

fn check(turn: &Turn, request: &JoinGroupRequest) -> Result<(), ErrorCode> {
    if request.group_id.is_empty() {
        return Err(ErrorCode::INVALID_GROUP_ID);
    }
    let least = turn.config.int("group.min.session.timeout.ms");
    let most = turn.config.int("group.max.session.timeout.ms");
    if !(least..=most).contains(&request.session_timeout_ms.into()) {
        return Err(ErrorCode::INVALID_SESSION_TIMEOUT);
    }
    Ok(())
}

pub(super) fn answer_join(turn: &mut Turn, to: Joining, response: JoinGroupResponse) {
    turn.reply(to.waiter, Response::JoinGroup(response));
}

pub(super) fn refuse_join(turn: &mut Turn, to: Joining, member_id: Str, error_code: ErrorCode) {
    let response = JoinGroupResponse {
        error_code,
        member_id,
        ..Default::default()
    };
    answer_join(turn, to, response);
}

impl GroupTurn<'_, '_> {
    fn join(&mut self, asked: &Asked, request: &JoinGroupRequest) {
        let to = Joining::of(asked);
        let id = &request.member_id;
        let is_full = !self.has_seat(id) && !self.turn.mutants.has(Mutant::ExceedGroupMaxSize);
        if is_full || !self.has_room(request) {
            refuse_join(self.turn, to, Str::EMPTY, ErrorCode::GROUP_MAX_SIZE_REACHED);
            if self.drop_pending(id) {
                self.complete_if_all_joined();
            } else if self.drop_member(id) {
                self.rebalance_without_leavers(RebalanceReason::MemberEvicted, Some(id));
            }
        } else if !self
            .group
            .supports(&request.protocol_type, &request.protocols)
        {
            let error = ErrorCode::INCONSISTENT_GROUP_PROTOCOL;
            refuse_join(self.turn, to, id.clone(), error);
        } else if id.is_empty() {
            self.join_without_id(asked, request);
        } else if self.group.pending.contains(id) && request.group_instance_id.is_none() {
            self.add_member(asked, request, id.detached());
        } else {
            self.join_again(to, request);
        }
    }

    /// Is there a place for one more? While a rebalance waits for its members, the last ones to come stay outside: so a group shrinks to
    /// a `group.max.size` that was lowered.
    fn has_seat(&self, id: &str) -> bool {
        let member = self.group.members.get(id);
        match self.group.state {
            State::Empty => true,
            State::PreparingRebalance => {
                member.is_some_and(|own| own.join.is_some()) || self.group.joined < self.size_max()
            }
            State::CompletingRebalance | State::Stable => {
                member.is_some() || self.group.members.len() < self.size_max()
            }
        }
    }

    /// Kafka has no such bound. Who sends no more than before is let through.
    fn has_room(&self, request: &JoinGroupRequest) -> bool {
        let before = self.group.members.get(&request.member_id);
        let before = before.map_or(0, Member::held_bytes);
        let new = member::held_bytes(request);
        let held = self.group.held_bytes.saturating_sub(before);
        new <= before
            || held.saturating_add(new) <= self.record_bytes_max().saturating_mul(HELD_PER_RECORD)
    }

    fn join_without_id(&mut self, asked: &Asked, request: &JoinGroupRequest) {
        let instance = request.group_instance_id.as_ref();
        let id = new_member_id(self.turn, instance.unwrap_or(&asked.client_id));
        let owner = instance.and_then(|instance| self.group.instances.get(instance));
        if let Some(owner) = owner.cloned() {
            self.replace_static_member(asked, request, &owner, id);
        } else if instance.is_none() && asked.version >= MEMBER_ID_REQUIRED_FROM {
            self.group.add_pending(id.clone());
            self.set_session(id.clone(), millis(request.session_timeout_ms));
            let error = ErrorCode::MEMBER_ID_REQUIRED;
            refuse_join(self.turn, Joining::of(asked), id, error);
        } else {
            self.add_member(asked, request, id);
        }
    }

    fn add_member(&mut self, asked: &Asked, request: &JoinGroupRequest, id: Str) {
        if let Some(wait) = &mut self.group.first_wait {
            wait.somebody_came = true;
        }
        if self.group.members.is_empty() {
            self.group.protocol_type = Some(request.protocol_type.detached());
        }
        let member = Member {
            instance: request.group_instance_id.as_ref().map(Str::detached),
            client_id: asked.client_id.detached(),
            client_host: asked.client_host.detached(),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            session_timeout_ms: request.session_timeout_ms,
            protocols: member::detached(&request.protocols),
            join: Some(Joining::of(asked)),
            is_new: true,
            ..Default::default()
        };
        self.group.add(id.clone(), member);
        self.set_session(id.clone(), NEW_MEMBER_TIMEOUT);
        self.rebalance(RebalanceReason::MemberJoined, Some(&id));
    }

    /// Somebody joins with the id that it was given. Who has nothing new to say and may only have missed an answer hears how things stand.
    fn join_again(&mut self, to: Joining, request: &JoinGroupRequest) {
        let id = &request.member_id;
        let instance = request.group_instance_id.as_deref();
        if let Err(error) = self.group.check_member(id, instance) {
            return refuse_join(self.turn, to, id.clone(), error);
        }
        let is_leader = self.group.leader.as_ref() == Some(id);
        let is_rebalance = match self.group.state {
            State::Empty | State::PreparingRebalance => true,
            State::CompletingRebalance => !self.group.has_same_protocols(id, request),
            // By joining, a leader asks for a rebalance: topics may have changed, which no member's protocols show.
            State::Stable => is_leader || !self.group.has_same_protocols(id, request),
        };
        if is_rebalance || self.turn.mutants.has(Mutant::RebalanceOnRepeatedJoin) {
            let older = self.group.update(id, request, Some(to));
            self.supersede(older, id);
            self.rebalance(RebalanceReason::MemberRejoined, Some(id));
        } else {
            let response = self.joined(id);
            answer_join(self.turn, to, response);
        }
    }
}

/// Static members. KIP-345.
impl GroupTurn<'_, '_> {
    /// A static member has come back and does not know its old id: it gets a new one, and whoever uses the old one is fenced.
    fn replace_static_member(
        &mut self,
        asked: &Asked,
        request: &JoinGroupRequest,
        old: &Str,
        id: Str,
    ) {
        let to = Joining::of(asked);
        let old_leader = self.group.leader.clone();
        let Some(member) = self.group.replace(old, id.clone()) else {
            return;
        };
        self.cancel_session(old);
        self.dismiss(&member, old, ErrorCode::FENCED_INSTANCE_ID);
        self.group.update(&id, request, Some(to));
        self.restart_session(&id);
        match self.group.state {
            State::Empty | State::PreparingRebalance => self.complete_if_all_joined(),
            // The leader may be assigning to the old id.
            State::CompletingRebalance => {
                self.prepare_rebalance(RebalanceReason::MemberRejoined, Some(&id))
            }
            // KAFKA-10284: the new id must be in the log, or the next coordinator knows the old one only.
            State::Stable => {
                if self.keeps_protocol()
                    && (self.turn.mutants.has(Mutant::ForgetReplacement) || self.write_record())
                {
                    self.spare_rebalance(to, &id, old_leader);
                } else {
                    self.prepare_rebalance(RebalanceReason::MemberRejoined, Some(&id));
                }
            }
        }
    }

    /// The static member takes the place that it had, and the others do not notice.
    fn spare_rebalance(&mut self, to: Joining, id: &Str, old_leader: Option<Str>) {
        self.group.take_join(id);
        let mut response = self.joined(id);
        if to.version >= SKIP_ASSIGNMENT_FROM {
            response.skip_assignment = response.leader == *id;
        } else {
            // A client that does not find itself the leader assigns nothing.
            response.leader = old_leader.unwrap_or_default();
            response.members.clear();
        }
        answer_join(self.turn, to, response);
    }

    fn keeps_protocol(&self) -> bool {
        self.group.voted_protocol() == self.group.protocol
    }
}

/// An id that nobody else has, which begins as the client calls itself.
fn new_member_id(turn: &mut Turn, prefix: &str) -> Str {
    let suffix = format!("-{}", hyphenated(turn.new_id()));
    // With it the longest names would be too long to be written.
    let end = prefix.floor_char_boundary(STRING_BYTES_MAX - suffix.len());
    Str::from(format!("{}{suffix}", &prefix[..end]))
}

/// An id as Java writes it: 8-4-4-4-12 hexadecimal digits.
fn hyphenated(id: Uuid) -> String {
    let digits = format!("{:032x}", u128::from_be_bytes(id.0));
    let parts = [0..8, 8..12, 12..16, 16..20, 20..32];
    parts.map(|part| &digits[part]).join("-")
}
