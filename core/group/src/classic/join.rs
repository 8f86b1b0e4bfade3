//! JoinGroup: admits members, gives them ids, and decides whether a join starts a rebalance.

use std::time::Duration;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::RebalanceReason;
use trialog_base::mutate;
use trialog_wire::ids::Uuid;
use trialog_wire::reader::STRING_BYTES_MAX;
use trialog_wire::{ErrorCode, JoinGroupRequest, JoinGroupResponse, Str};

use super::member::{self, PendingJoin};
use super::{
    ClassicGroup, CoordinatorContext, Group, GroupContext, Groups, Member, RequestContext,
    Response, State, millis,
};
use crate::instrumentation::{Mark, Mutant};

/// How long a new member's first JoinGroup may wait. The member cannot send heartbeats before its first response, so without this timeout a
/// dead one would stay in the group forever. A live one retries.
const NEW_MEMBER_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// From this version on, a new dynamic member must first get an id and then join with it. KIP-394.
const MEMBER_ID_REQUIRED_FROM: i16 = 4;

/// From this version on, the response can instruct the leader to skip the assignment. KIP-814.
pub(crate) const SKIP_ASSIGNMENT_FROM: i16 = 9;

/// A group may hold this many times the maximum record size in member metadata. Memory has the metadata of every protocol that a member
/// supports, but the record only that of the selected one. A larger group would be unlikely to fit in a record.
const HELD_PER_RECORD: usize = 8;

impl Groups {
    pub(crate) fn join_group(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        mut request: JoinGroupRequest,
    ) {
        if request_ctx.version == 0 {
            request.rebalance_timeout_ms = request.session_timeout_ms;
        }
        let reject = |ctx: &mut CoordinatorContext, error| {
            reject_join(
                ctx,
                PendingJoin::of(&request_ctx),
                request.member_id.clone(),
                error,
            );
        };
        if let Err(error) = check(ctx, &request) {
            return reject(ctx, error);
        }
        let created = match self.groups.get(&request.group_id) {
            Some(Group::Classic(_)) => false,
            Some(Group::Consumer(group)) if group.state() != "Empty" => {
                let pending = PendingJoin::of(&request_ctx);
                return match self.join_consumer_group(ctx, &request_ctx, &request) {
                    Ok(response) => respond_join(ctx, pending, response),
                    // Unlike in a classic group, the error response does not echo the member id.
                    Err(error) => reject_join(ctx, pending, Str::EMPTY, error),
                };
            }
            // A join that cannot succeed must leave even an empty streams group alone.
            Some(Group::Streams(group))
                if group.member_count() > 0
                    || request.protocol_type.is_empty()
                    || request.protocols.is_empty() =>
            {
                return reject(ctx, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
            }
            Some(Group::Consumer(_) | Group::Streams(_)) | None
                if !request.member_id.is_empty() =>
            {
                return reject(ctx, ErrorCode::UNKNOWN_MEMBER_ID);
            }
            // The classic group takes the id of the empty group, and keeps its offsets.
            Some(Group::Consumer(_) | Group::Streams(_)) => {
                self.delete_records(ctx, &request.group_id);
                true
            }
            None if self.check_limits(ctx, &request.group_id).is_err() => {
                return reject(ctx, ErrorCode::POLICY_VIOLATION);
            }
            None => true,
        };
        if created {
            let group = ClassicGroup::created(ctx.now.wall);
            let name = request.group_id.detached();
            self.groups.insert(name, Group::Classic(group));
        }
        if let Some(mut group) = self.classic(ctx, &request.group_id) {
            if created {
                group.write_record();
            }
            group.join(&request_ctx, &request);
        }
    }
}

fn check(ctx: &CoordinatorContext, request: &JoinGroupRequest) -> Result<(), ErrorCode> {
    if request.group_id.is_empty() {
        return Err(ErrorCode::INVALID_GROUP_ID);
    }
    let min = ctx.config.group_min_session_timeout_ms();
    let max = ctx.config.group_max_session_timeout_ms();
    if !(min..=max).contains(&request.session_timeout_ms.into()) {
        return Err(ErrorCode::INVALID_SESSION_TIMEOUT);
    }
    Ok(())
}

pub(super) fn respond_join(
    ctx: &mut CoordinatorContext,
    pending: PendingJoin,
    response: JoinGroupResponse,
) {
    ctx.reply(pending.waiter, Response::JoinGroup(response));
}

pub(super) fn reject_join(
    ctx: &mut CoordinatorContext,
    pending: PendingJoin,
    member_id: Str,
    error_code: ErrorCode,
) {
    let response = JoinGroupResponse {
        error_code,
        member_id,
        ..Default::default()
    };
    respond_join(ctx, pending, response);
}

impl GroupContext<'_, '_> {
    fn join(&mut self, request_ctx: &RequestContext, request: &JoinGroupRequest) {
        let pending = PendingJoin::of(request_ctx);
        let id = &request.member_id;
        let is_full = !self.fits_max_size(id);
        mutate!(self.ctx.mutants, Mutant::ExceedGroupMaxSize => let is_full = false);
        if is_full || !self.fits_memory_limit(request) {
            reject_join(
                self.ctx,
                pending,
                Str::EMPTY,
                ErrorCode::GROUP_MAX_SIZE_REACHED,
            );
            if self.drop_pending(id) {
                self.complete_if_all_joined();
            } else if self.drop_member(id) {
                self.rebalance_after_removal(RebalanceReason::MemberEvicted, Some(id));
            }
        } else if !self
            .group
            .supports(&request.protocol_type, &request.protocols)
        {
            let error = ErrorCode::INCONSISTENT_GROUP_PROTOCOL;
            reject_join(self.ctx, pending, id.clone(), error);
        } else if id.is_empty() {
            self.join_without_id(request_ctx, request);
        } else if self.group.pending.contains(id) && request.group_instance_id.is_none() {
            self.add_member(request_ctx, request, id.detached());
        } else {
            self.rejoin(pending, request);
        }
    }

    /// Whether `group.max.size` leaves space for this member. During PreparingRebalance only members that have rejoined count, and the last to
    /// rejoin are rejected: this shrinks a group whose limit was lowered.
    fn fits_max_size(&self, id: &str) -> bool {
        let member = self.group.members.get(id);
        match self.group.state {
            State::Empty => true,
            State::PreparingRebalance => {
                member.is_some_and(|member| member.join.is_some())
                    || self.group.joined < self.size_max()
            }
            State::CompletingRebalance | State::Stable => {
                member.is_some() || self.group.members.len() < self.size_max()
            }
        }
    }

    /// Whether the group's member metadata stays within its memory limit. Kafka has no such limit. A member whose metadata does not grow always
    /// passes.
    fn fits_memory_limit(&self, request: &JoinGroupRequest) -> bool {
        let before = self.group.members.get(&request.member_id);
        let before = before.map_or(0, Member::held_bytes);
        let new = member::held_bytes(request);
        let held = self.group.held_bytes.saturating_sub(before);
        new <= before
            || held.saturating_add(new) <= self.record_bytes_max().saturating_mul(HELD_PER_RECORD)
    }

    fn join_without_id(&mut self, request_ctx: &RequestContext, request: &JoinGroupRequest) {
        let instance = request.group_instance_id.as_ref();
        let id = new_member_id(self.ctx, instance.unwrap_or(&request_ctx.client_id));
        let owner = instance.and_then(|instance| self.group.instances.get(instance));
        if let Some(owner) = owner.cloned() {
            self.replace_static_member(request_ctx, request, &owner, id);
        } else if instance.is_none() && request_ctx.version >= MEMBER_ID_REQUIRED_FROM {
            self.group.add_pending(id.clone());
            self.set_session(id.clone(), millis(request.session_timeout_ms));
            let error = ErrorCode::MEMBER_ID_REQUIRED;
            reject_join(self.ctx, PendingJoin::of(request_ctx), id, error);
        } else {
            self.add_member(request_ctx, request, id);
        }
    }

    fn add_member(&mut self, request_ctx: &RequestContext, request: &JoinGroupRequest, id: Str) {
        if let Some(wait) = &mut self.group.initial_delay {
            wait.has_new_member = true;
        }
        if self.group.members.is_empty() {
            self.group.protocol_type = Some(request.protocol_type.detached());
        }
        let member = Member {
            instance: request.group_instance_id.as_ref().map(Str::detached),
            client_id: request_ctx.client_id.detached(),
            client_host: request_ctx.client_host.detached(),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            session_timeout_ms: request.session_timeout_ms,
            protocols: member::detached(&request.protocols),
            join: Some(PendingJoin::of(request_ctx)),
            is_new: true,
            ..Default::default()
        };
        self.group.add(id.clone(), member);
        self.set_session(id.clone(), NEW_MEMBER_TIMEOUT);
        self.rebalance(RebalanceReason::MemberJoined, Some(&id));
    }

    /// Handles a JoinGroup from a known member. If nothing has changed, the member may have lost a response, and gets the current generation
    /// without a rebalance.
    fn rejoin(&mut self, pending: PendingJoin, request: &JoinGroupRequest) {
        let id = &request.member_id;
        let instance = request.group_instance_id.as_deref();
        if let Err(error) = self.group.check_member(id, instance) {
            return reject_join(self.ctx, pending, id.clone(), error);
        }
        let is_leader = self.group.leader.as_ref() == Some(id);
        let is_rebalance = match self.group.state {
            State::Empty | State::PreparingRebalance => true,
            State::CompletingRebalance => !self.group.has_same_protocols(id, request),
            // A JoinGroup from the leader always starts a rebalance: topic metadata may have changed, which the members' protocols do not
            // show.
            State::Stable => is_leader || !self.group.has_same_protocols(id, request),
        };
        mutate!(self.ctx.mutants, Mutant::RebalanceOnRepeatedJoin => let is_rebalance = true);
        if is_rebalance {
            let older = self.group.update(id, request, Some(pending));
            self.supersede(older, id);
            self.rebalance(RebalanceReason::MemberRejoined, Some(id));
        } else {
            let response = self.join_response(id);
            respond_join(self.ctx, pending, response);
        }
    }
}

/// Static members. KIP-345.
impl GroupContext<'_, '_> {
    /// Handles a static member that rejoins without a member id: it gets a new id, and the old id is fenced.
    fn replace_static_member(
        &mut self,
        request_ctx: &RequestContext,
        request: &JoinGroupRequest,
        old: &Str,
        id: Str,
    ) {
        let pending = PendingJoin::of(request_ctx);
        let old_leader = self.group.leader.clone();
        let Some(member) = self.group.replace(old, id.clone()) else {
            return;
        };
        self.cancel_session(old);
        self.fail_pending_requests(&member, old, ErrorCode::FENCED_INSTANCE_ID);
        self.group.update(&id, request, Some(pending));
        self.restart_session(&id);
        match self.group.state {
            State::Empty | State::PreparingRebalance => self.complete_if_all_joined(),
            // The leader may be assigning to the old id.
            State::CompletingRebalance => {
                self.prepare_rebalance(RebalanceReason::MemberRejoined, Some(&id))
            }
            // KAFKA-10284: the new id must be written to the log, or the next coordinator would know only the old one.
            State::Stable => {
                mutate!(self.ctx.mutants, Mutant::ForgetReplacement if self.keeps_protocol()
                    => return self.skip_rebalance(pending, &id, old_leader));
                if self.keeps_protocol() && self.write_record() {
                    self.skip_rebalance(pending, &id, old_leader);
                } else {
                    self.prepare_rebalance(RebalanceReason::MemberRejoined, Some(&id));
                }
            }
        }
    }

    /// Responds to a replaced static member with the current generation, so that the other members are not disturbed.
    fn skip_rebalance(&mut self, pending: PendingJoin, id: &Str, old_leader: Option<Str>) {
        self.ctx.mark(Mark::RebalanceSkipped);
        decision!(
            self.ctx.out,
            Subject::Group(self.name.clone()),
            "skips a rebalance",
            "a static member returns with the same protocol",
            member = id,
            generation = self.group.generation
        );
        self.group.take_join(id);
        let mut response = self.join_response(id);
        if pending.version >= SKIP_ASSIGNMENT_FROM {
            response.skip_assignment = response.leader == *id;
        } else {
            // Older versions have no `skip_assignment`. Name the previous leader, so that this client does not compute an assignment.
            response.leader = old_leader.unwrap_or_default();
            response.members.clear();
        }
        respond_join(self.ctx, pending, response);
    }

    fn keeps_protocol(&self) -> bool {
        self.group.voted_protocol() == self.group.protocol
    }
}

/// A unique member id that starts with `prefix`, the instance id or client id.
fn new_member_id(ctx: &mut CoordinatorContext, prefix: &str) -> Str {
    let suffix = format!("-{}", hyphenated(ctx.new_id()));
    // Truncate the prefix so that the id fits in a protocol string.
    let end = prefix.floor_char_boundary(STRING_BYTES_MAX - suffix.len());
    Str::from(format!("{}{suffix}", &prefix[..end]))
}

/// Formats a UUID as Java does: 8-4-4-4-12 hexadecimal digits.
fn hyphenated(id: Uuid) -> String {
    let digits = format!("{:032x}", u128::from_be_bytes(id.0));
    let parts = [0..8, 8..12, 12..16, 16..20, 20..32];
    parts.map(|part| &digits[part]).join("-")
}
