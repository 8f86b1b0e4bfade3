//! SyncGroup and Heartbeat: the leader's assignment, everybody's share of it, and who is still there.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Asked, Group, GroupTurn, Groups, Response, State, Timer, Turn};
use crate::coordinator::Waiter;
use crate::event::RebalanceReason;
use crate::mutant::Mutant;
use crate::wire::sync_group_request::SyncGroupRequestAssignment;
use crate::wire::{
    ErrorCode, HeartbeatRequest, HeartbeatResponse, Str, SyncGroupRequest, SyncGroupResponse,
};

/// From this version on a member says which protocol it believes the group has. KIP-559.
const PROTOCOL_REQUIRED_FROM: i16 = 5;

impl Groups {
    pub(in crate::group) fn sync_group(
        &mut self,
        turn: &mut Turn,
        asked: Asked,
        request: SyncGroupRequest,
    ) {
        let waiter = asked.waiter;
        let names_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
        if !names_protocol && asked.version >= PROTOCOL_REQUIRED_FROM {
            return refuse_sync(turn, waiter, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        if request.group_id.is_empty() {
            return refuse_sync(turn, waiter, ErrorCode::INVALID_GROUP_ID);
        }
        match self.groups.get(&request.group_id) {
            Some(Group::Consumer(group)) if group.state() != "Empty" => {
                return self.classic_sync_to_consumer_group(turn, asked, request);
            }
            Some(Group::Consumer(_) | Group::Classic(_)) | None => {}
        }
        if let Some(mut group) = self.classic(turn, &request.group_id) {
            return group.sync(waiter, &request);
        }
        refuse_sync(turn, waiter, ErrorCode::UNKNOWN_MEMBER_ID);
    }

    pub(in crate::group) fn heartbeat(
        &mut self,
        turn: &mut Turn,
        asked: Asked,
        request: HeartbeatRequest,
    ) {
        if let Some(Group::Consumer(_)) = self.groups.get(&request.group_id) {
            return self.classic_heartbeat_to_consumer_group(turn, asked, request);
        }
        let error_code = if request.group_id.is_empty() {
            ErrorCode::INVALID_GROUP_ID
        } else if let Some(mut group) = self.classic(turn, &request.group_id) {
            group.heartbeat(&request)
        } else {
            ErrorCode::UNKNOWN_MEMBER_ID
        };
        let response = HeartbeatResponse {
            error_code,
            ..Default::default()
        };
        turn.reply(asked.waiter, Response::Heartbeat(response));
    }
}

/// Answers a SyncGroup with nothing but an error.
pub(super) fn refuse_sync(turn: &mut Turn, waiter: Waiter, error_code: ErrorCode) {
    let response = SyncGroupResponse {
        error_code,
        ..Default::default()
    };
    turn.reply(waiter, Response::SyncGroup(response));
}

impl GroupTurn<'_, '_> {
    fn sync(&mut self, waiter: Waiter, request: &SyncGroupRequest) {
        let id = &request.member_id;
        if let Err(error) = self.check_sync(request) {
            return refuse_sync(self.turn, waiter, error);
        }
        match self.group.state {
            State::Empty | State::PreparingRebalance => {
                refuse_sync(self.turn, waiter, ErrorCode::REBALANCE_IN_PROGRESS);
            }
            State::CompletingRebalance => {
                self.has_synced(id);
                let member = self.group.members.get_mut(id);
                if let Some(older) = member.and_then(|own| own.sync.replace(waiter)) {
                    // It was sent again, and nobody reads this answer.
                    refuse_sync(self.turn, older, ErrorCode::REBALANCE_IN_PROGRESS);
                }
                if self.group.leader.as_ref() == Some(id) {
                    self.assign(&request.assignments);
                }
            }
            State::Stable => {
                self.has_synced(id);
                self.answer_assignment(waiter, id);
                // Unlike in Kafka, a JoinGroup response may have waited for replication and used up most of the session.
                self.restart_session(id);
            }
        }
    }

    fn check_sync(&mut self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        let instance = request.group_instance_id.as_deref();
        self.group.check_member(&request.member_id, instance)?;
        if request.generation_id != self.group.generation
            && !self.turn.mutants.has(Mutant::AcceptStaleSync)
        {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        let differs =
            |told: &Option<Str>, own: &Option<Str>| told.is_some() && own.is_some() && told != own;
        if differs(&request.protocol_type, &self.group.protocol_type)
            || differs(&request.protocol_name, &self.group.protocol)
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        Ok(())
    }

    fn has_synced(&mut self, id: &str) {
        self.group.unsynced.remove(id);
        if self.group.unsynced.is_empty() {
            self.cancel(Timer::Sync {
                group: self.name.clone(),
            });
        }
    }

    /// The leader has decided: everybody who waits hears its share, and who comes later finds it.
    fn assign(&mut self, assignments: &[SyncGroupRequestAssignment]) {
        let given = assignments.iter();
        let given: BTreeMap<&Str, &Bytes> = given
            .map(|given| (&given.member_id, &given.assignment))
            .collect();
        for (id, member) in &mut self.group.members {
            let own = given.get(id).map(|assignment| &assignment[..]);
            let new = Bytes::copy_from_slice(own.unwrap_or_default());
            let former = || own.map_or(member.assignment.clone(), Bytes::copy_from_slice);
            let rule = Mutant::KeepFormerShare;
            member.assignment = self.turn.mutants.instead(rule, new, former);
        }
        self.enter(State::Stable);
        if !self.write_record() {
            // Nobody can have it: what the log does not take would not outlive the coordinator.
            self.enter(State::CompletingRebalance);
            self.reset_assignments(ErrorCode::UNKNOWN_SERVER_ERROR);
            return self.prepare_rebalance(RebalanceReason::AssignmentMissing, None);
        }
        let members = self.group.members.iter_mut();
        let waiting = members.filter_map(|(id, own)| Some((id.clone(), own.sync.take()?)));
        let waiting: Vec<(Str, Waiter)> = waiting.collect();
        for (id, waiter) in waiting {
            self.answer_assignment(waiter, &id);
            self.restart_session(&id);
        }
    }

    fn answer_assignment(&mut self, waiter: Waiter, id: &str) {
        let member = self.group.members.get(id);
        let response = SyncGroupResponse {
            protocol_type: self.group.protocol_type.clone(),
            protocol_name: self.group.protocol.clone(),
            assignment: member.map_or_else(Bytes::new, |own| own.assignment.clone()),
            ..Default::default()
        };
        self.turn.reply(waiter, Response::SyncGroup(response));
    }

    fn heartbeat(&mut self, request: &HeartbeatRequest) -> ErrorCode {
        let instance = request.group_instance_id.as_deref();
        if let Err(error) = self.group.check_member(&request.member_id, instance) {
            return error;
        }
        if request.generation_id != self.group.generation {
            return ErrorCode::ILLEGAL_GENERATION;
        }
        if !self.turn.mutants.has(Mutant::IgnoreHeartbeat) {
            self.restart_session(&request.member_id);
        }
        match self.group.state {
            State::Empty => ErrorCode::UNKNOWN_MEMBER_ID,
            State::PreparingRebalance => ErrorCode::REBALANCE_IN_PROGRESS,
            State::CompletingRebalance | State::Stable => ErrorCode::NONE,
        }
    }
}
