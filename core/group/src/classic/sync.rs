//! SyncGroup, which distributes the leader's assignment, and Heartbeat.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::collect::map_of;
use trialog_base::event::{Event, Level, RebalanceReason};
use trialog_base::mutate;
use trialog_machine::Waiter;
use trialog_wire::sync_group_request::SyncGroupRequestAssignment;
use trialog_wire::{
    ErrorCode, HeartbeatRequest, HeartbeatResponse, Str, SyncGroupRequest, SyncGroupResponse,
};

use super::{
    CoordinatorContext, Group, GroupContext, Groups, RequestContext, Response, State, Timer,
};
use crate::instrumentation::Mutant;

/// From this version on, the request must name the group's protocol type and protocol. KIP-559.
const PROTOCOL_REQUIRED_FROM: i16 = 5;

impl Groups {
    pub(crate) fn sync_group(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        request: SyncGroupRequest,
    ) {
        let waiter = request_ctx.waiter;
        let names_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
        if !names_protocol && request_ctx.version >= PROTOCOL_REQUIRED_FROM {
            return reject_sync(ctx, waiter, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        if request.group_id.is_empty() {
            return reject_sync(ctx, waiter, ErrorCode::INVALID_GROUP_ID);
        }
        match self.groups.get(&request.group_id) {
            Some(Group::Consumer(group)) if group.state() != "Empty" => {
                return match self.consumer(ctx, &request.group_id).classic_sync(&request) {
                    Ok(response) => ctx.reply(waiter, Response::SyncGroup(response)),
                    Err(error) => reject_sync(ctx, waiter, error),
                };
            }
            Some(_) | None => {}
        }
        if let Some(mut group) = self.classic(ctx, &request.group_id) {
            return group.sync(waiter, &request);
        }
        reject_sync(ctx, waiter, ErrorCode::UNKNOWN_MEMBER_ID);
    }

    pub(crate) fn heartbeat(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        request: HeartbeatRequest,
    ) {
        let error_code = if let Some(Group::Consumer(_)) = self.groups.get(&request.group_id) {
            let mut group = self.consumer(ctx, &request.group_id);
            let result = group.classic_heartbeat(&request);
            result.err().unwrap_or(ErrorCode::NONE)
        } else if request.group_id.is_empty() {
            ErrorCode::INVALID_GROUP_ID
        } else if let Some(mut group) = self.classic(ctx, &request.group_id) {
            group.heartbeat(&request)
        } else {
            ErrorCode::UNKNOWN_MEMBER_ID
        };
        let response = HeartbeatResponse {
            error_code,
            ..Default::default()
        };
        ctx.reply(request_ctx.waiter, Response::Heartbeat(response));
    }
}

/// Responds to a SyncGroup with an error.
pub(super) fn reject_sync(ctx: &mut CoordinatorContext, waiter: Waiter, error_code: ErrorCode) {
    let response = SyncGroupResponse {
        error_code,
        ..Default::default()
    };
    ctx.reply(waiter, Response::SyncGroup(response));
}

impl GroupContext<'_, '_> {
    fn sync(&mut self, waiter: Waiter, request: &SyncGroupRequest) {
        let id = &request.member_id;
        if let Err(error) = self.check_sync(request) {
            return reject_sync(self.ctx, waiter, error);
        }
        match self.group.state {
            State::Empty | State::PreparingRebalance => {
                reject_sync(self.ctx, waiter, ErrorCode::REBALANCE_IN_PROGRESS);
            }
            State::CompletingRebalance => {
                self.mark_synced(id);
                let member = self.group.members.get_mut(id);
                if let Some(older) = member.and_then(|member| member.sync.replace(waiter)) {
                    // A retry has replaced this request. The client no longer waits for its response.
                    reject_sync(self.ctx, older, ErrorCode::REBALANCE_IN_PROGRESS);
                }
                if self.group.leader.as_ref() == Some(id) {
                    self.assign(&request.assignments);
                }
            }
            State::Stable => {
                self.mark_synced(id);
                self.respond_sync(waiter, id);
                // Unlike in Kafka, a JoinGroup response may have waited for replication and used up most of the session.
                self.restart_session(id);
            }
        }
    }

    fn check_sync(&mut self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        let instance = request.group_instance_id.as_deref();
        self.group.check_member(&request.member_id, instance)?;
        let is_stale = request.generation_id != self.group.generation;
        mutate!(self.ctx.mutants, Mutant::AcceptStaleSync => let is_stale = false);
        if is_stale {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        let differs = |requested: &Option<Str>, actual: &Option<Str>| {
            requested.is_some() && actual.is_some() && requested != actual
        };
        if differs(&request.protocol_type, &self.group.protocol_type)
            || differs(&request.protocol_name, &self.group.protocol)
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        Ok(())
    }

    fn mark_synced(&mut self, id: &str) {
        self.group.unsynced.remove(id);
        if self.group.unsynced.is_empty() {
            self.cancel(Timer::Sync {
                group: self.name.clone(),
            });
        }
    }

    /// Stores the leader's assignment, and responds to the pending SyncGroup requests.
    fn assign(&mut self, assignments: &[SyncGroupRequestAssignment]) {
        let given = assignments.iter();
        let given: BTreeMap<&Str, &Bytes> =
            map_of(given.map(|given| (&given.member_id, &given.assignment)));
        for (id, member) in &mut self.group.members {
            let assigned = given.get(id).map(|assignment| &assignment[..]);
            let new = Bytes::copy_from_slice(assigned.unwrap_or_default());
            mutate!(self.ctx.mutants, Mutant::KeepFormerShare if assigned.is_none()
                => let new = member.assignment.clone());
            member.assignment = new;
        }
        self.enter(State::Stable);
        if !self.write_record() {
            // The record is too large. The assignment would not survive a coordinator change, so no member may get it.
            self.report_oversized_assignment();
            self.enter(State::CompletingRebalance);
            self.reset_assignments(ErrorCode::UNKNOWN_SERVER_ERROR);
            return self.prepare_rebalance(RebalanceReason::AssignmentMissing, None);
        }
        let members = self.group.members.iter_mut();
        let waiting = members.filter_map(|(id, member)| Some((id.clone(), member.sync.take()?)));
        let waiting: Vec<(Str, Waiter)> = waiting.collect();
        for (id, waiter) in waiting {
            self.respond_sync(waiter, &id);
            self.restart_session(&id);
        }
    }

    fn report_oversized_assignment(&mut self) {
        let message = format!(
            "The group {:?} cannot finish a rebalance, because the subscriptions and assignments of its {} members exceed the {} bytes of a record. Raise max.message.bytes of __consumer_offsets, or split the group.",
            self.name,
            self.group.members.len(),
            self.record_bytes_max()
        );
        self.ctx.out.event(Event::Note {
            level: Level::Warn,
            message,
        });
    }

    fn respond_sync(&mut self, waiter: Waiter, id: &str) {
        let member = self.group.members.get(id);
        let response = SyncGroupResponse {
            protocol_type: self.group.protocol_type.clone(),
            protocol_name: self.group.protocol.clone(),
            assignment: member.map_or_else(Bytes::new, |member| member.assignment.clone()),
            ..Default::default()
        };
        self.ctx.reply(waiter, Response::SyncGroup(response));
    }

    fn heartbeat(&mut self, request: &HeartbeatRequest) -> ErrorCode {
        let instance = request.group_instance_id.as_deref();
        if let Err(error) = self.group.check_member(&request.member_id, instance) {
            return error;
        }
        if request.generation_id != self.group.generation {
            return ErrorCode::ILLEGAL_GENERATION;
        }
        let error = match self.group.state {
            State::Empty => ErrorCode::UNKNOWN_MEMBER_ID,
            State::PreparingRebalance => ErrorCode::REBALANCE_IN_PROGRESS,
            State::CompletingRebalance | State::Stable => ErrorCode::NONE,
        };
        mutate!(self.ctx.mutants, Mutant::IgnoreHeartbeat => return error);
        self.restart_session(&request.member_id);
        error
    }
}
