//! Members that use the classic protocol in a consumer group, during a rolling upgrade.
//!
//! The coordinator acts as their group leader. JoinGroup carries the same information as a ConsumerGroupHeartbeat, SyncGroup returns the
//! assignment, and REBALANCE_IN_PROGRESS in a Heartbeat response makes the member rejoin for its next reconciliation step.

use std::collections::BTreeSet;

use bytes::Bytes;
use trialog_base::collect::set_of;
use trialog_base::event::RebalanceReason;
use trialog_metadata::Image;
use trialog_wire::consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol};
use trialog_wire::leave_group_request::MemberIdentity;
use trialog_wire::{
    ConsumerProtocolSubscription, ErrorCode, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse,
    Str, SyncGroupRequest, SyncGroupResponse,
};

use super::member::{Member, Subscription};
use super::migration::Policy;
use super::timers::Awaited;
use super::{ConsumerContext, ConsumerGroup, RequestContext, TopicPartition, embedded};
use crate::classic::{SKIP_ASSIGNMENT_FROM, distinct};
use crate::epochs::{EpochMember, MemberState};
use crate::{CoordinatorContext, Groups, record_bytes_max};

/// The only protocol type that a classic member of a consumer group may have.
const CONSUMER: &str = "consumer";

/// From this version on, a new dynamic member must first get an id and then join with it. KIP-394.
const MEMBER_ID_REQUIRED_FROM: i16 = 4;

/// What remains to be done for a JoinGroup.
enum JoinOutcome {
    Respond(JoinGroupResponse),
    /// The member has replaced the last one of the consumer protocol. Its timers have not started.
    Downgrade(JoinGroupResponse),
}

impl Groups {
    /// JoinGroup, for a consumer group that exists.
    pub(crate) fn join_consumer_group(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: &RequestContext,
        request: &JoinGroupRequest,
    ) -> Result<JoinGroupResponse, ErrorCode> {
        let name = &request.group_id;
        let mut group = self.consumer(ctx, name);
        let response = match group.classic_join(request_ctx, request)? {
            JoinOutcome::Respond(response) => return Ok(response),
            JoinOutcome::Downgrade(response) => response,
        };
        let id = &response.member_id;
        // The downgraded group needs a member that knows that it is the leader, or partitions that
        // are added later would never be assigned.
        let leader = (request_ctx.version >= SKIP_ASSIGNMENT_FROM).then_some(id);
        if self.downgrade(ctx, name, leader) {
            let leads = self.downgraded_leader_response(ctx, name, id);
            return Ok(leads.unwrap_or(response));
        }
        self.consumer(ctx, name).complete_classic_join(id);
        Ok(response)
    }

    /// LeaveGroup. It also applies to members of the consumer protocol, because an operator can
    /// remove any member. Returns one result per member.
    pub(crate) fn leave_consumer_group(
        &mut self,
        ctx: &mut CoordinatorContext,
        name: &Str,
        members: &[MemberIdentity],
    ) -> Vec<ErrorCode> {
        let Some(group) = self.consumer_group(name) else {
            return vec![ErrorCode::UNKNOWN_MEMBER_ID; members.len()];
        };
        let found = members.iter().map(|member| group.leaving_member_id(member));
        let found: Vec<Result<Str, ErrorCode>> = found.collect();
        let leavers: BTreeSet<Str> = set_of(found.iter().flatten().cloned());
        let leavers: Vec<Str> = leavers.into_iter().collect();
        self.fence_members(ctx, name, &leavers, RebalanceReason::MemberLeft);
        let results = found.into_iter();
        results
            .map(|found| found.err().unwrap_or(ErrorCode::NONE))
            .collect()
    }
}

impl ConsumerContext<'_, '_> {
    fn classic_join(
        &mut self,
        request_ctx: &RequestContext,
        request: &JoinGroupRequest,
    ) -> Result<JoinOutcome, ErrorCode> {
        let group = &*self.group;
        let is_new = request.member_id.is_empty();
        let id = match &request.member_id {
            _ if is_new => Str::from(self.ctx.new_id().to_string()),
            id => id.clone(),
        };
        group.check_classic(self.ctx, &id, request)?;
        if is_new
            && request.group_instance_id.is_none()
            && request_ctx.version >= MEMBER_ID_REQUIRED_FROM
        {
            return Ok(JoinOutcome::Respond(JoinGroupResponse {
                error_code: ErrorCode::MEMBER_ID_REQUIRED,
                member_id: id,
                ..Default::default()
            }));
        }
        let replaced = group.replaced_static_member(&id, request)?;
        let subscription = request.protocols.first();
        let subscription = subscription.and_then(|first| embedded::subscription(&first.metadata));
        let subscription = subscription.ok_or(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)?;
        let owned = owned(&subscription, self.ctx.image);
        let downgrades = replaced
            .as_ref()
            .is_some_and(|old| group.is_last_consumer(old));

        if let Some(replaced) = replaced {
            self.replace_member(&replaced, &id);
        }
        let change = self.update_subscription(&id, |before, _| {
            before.updated_by_join(request_ctx, request, subscription)
        });
        self.bump_epoch_if_due(request_ctx, &id, change);
        let is_stale = self.group.assignment_epoch < self.group.epoch;
        let downgrades = downgrades && self.group.can_downgrade(self.ctx);
        if !downgrades {
            self.assign_if_due();
        }
        if !downgrades || !is_stale {
            self.reconcile(&id, change, Some(&owned));
        }
        let response = self.group.join_response(&id);
        if downgrades {
            return Ok(JoinOutcome::Downgrade(response));
        }
        self.complete_classic_join(&id);
        Ok(JoinOutcome::Respond(response))
    }

    fn complete_classic_join(&mut self, id: &Str) {
        self.stop_awaiting(id, Awaited::Join);
        self.await_heartbeat(id);
        self.await_sync(id);
    }

    /// SyncGroup.
    pub(crate) fn classic_sync(
        &mut self,
        request: &SyncGroupRequest,
    ) -> Result<SyncGroupResponse, ErrorCode> {
        let id = &request.member_id;
        let instance = request.group_instance_id.as_ref();
        let group = &*self.group;
        let member = group.classic_member(id, instance, request.generation_id)?;
        let protocol_type = request.protocol_type.as_deref();
        let protocol_name = request.protocol_name.as_ref();
        if protocol_type.is_some_and(|name| name != CONSUMER)
            || protocol_name.is_some_and(|name| Some(name) != member.classic_protocol())
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        // The member must rejoin for the new epoch, unless it first has partitions to revoke.
        let current = &member.current;
        if group.assignment_epoch > current.epoch && current.state != MemberState::Unrevoked {
            self.await_join(id);
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        let response = SyncGroupResponse {
            protocol_type: request.protocol_type.clone(),
            protocol_name: request.protocol_name.clone(),
            assignment: member.classic_assignment(self.ctx.image),
            ..Default::default()
        };
        self.stop_awaiting(id, Awaited::Sync);
        self.await_heartbeat(id);
        Ok(response)
    }

    /// Heartbeat.
    pub(crate) fn classic_heartbeat(
        &mut self,
        request: &HeartbeatRequest,
    ) -> Result<(), ErrorCode> {
        let id = &request.member_id;
        let instance = request.group_instance_id.as_ref();
        let group = &*self.group;
        let member = group.classic_member(id, instance, request.generation_id)?;
        // Without a member of the consumer protocol, only a JoinGroup computes the next assignment.
        let needs_join = self.is_assignment_due() && group.members.values().all(Member::is_classic);
        let has_next_step = group.assignment_epoch > member.current.epoch
            || match member.current.state {
                MemberState::Unrevoked => true,
                MemberState::Unreleased => !group.waits_for_others(id, member),
                MemberState::Stable | MemberState::Unknown => false,
            };
        self.await_heartbeat(id);
        if has_next_step || needs_join {
            self.await_join(id);
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        Ok(())
    }
}

impl ConsumerGroup {
    /// The JoinGroup response for a classic member. It names no leader, because the coordinator
    /// assigns.
    fn join_response(&self, id: &Str) -> JoinGroupResponse {
        let member = self.members.get(id);
        JoinGroupResponse {
            member_id: id.clone(),
            generation_id: member.map_or(-1, |member| member.current.epoch),
            protocol_type: Some(CONSUMER.into()),
            protocol_name: member.and_then(Member::classic_protocol).cloned(),
            ..Default::default()
        }
    }

    /// Checks that a client of the classic protocol can join.
    fn check_classic(
        &self,
        ctx: &CoordinatorContext,
        id: &Str,
        request: &JoinGroupRequest,
    ) -> Result<(), ErrorCode> {
        let policy = Policy::of(ctx);
        if !policy.upgrade && !policy.downgrade {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        let max = ctx.config.group_consumer_max_size();
        self.roster()
            .check_size(id, request.group_instance_id.as_ref(), max)
            .map_err(|rejection| rejection.error_code)?;
        // The metadata of all of a member's protocols is stored in one record.
        let protocols = request.protocols.iter();
        let bytes: usize = protocols
            .map(|protocol| protocol.name.len() + protocol.metadata.len() + 8)
            .sum();
        let max = record_bytes_max(ctx);
        if bytes > max / 2 {
            return Err(ErrorCode::GROUP_MAX_SIZE_REACHED);
        }
        let members = self.classic_members().count();
        let supporters = self.classic_protocols();
        let is_common = |name: &Str| supporters.get(name).copied().unwrap_or(0) == members;
        let mut names = request.protocols.iter().map(|protocol| &protocol.name);
        if request.protocol_type != CONSUMER || !names.any(is_common) {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        Ok(())
    }

    /// The id of the static member that this one replaces. A join without a member id is a new incarnation of its instance.
    fn replaced_static_member(
        &self,
        id: &Str,
        request: &JoinGroupRequest,
    ) -> Result<Option<Str>, ErrorCode> {
        let Some(instance) = &request.group_instance_id else {
            return Ok(None);
        };
        if request.member_id.is_empty() {
            return Ok(self.static_members.get(instance).cloned());
        }
        let member = self.roster().member(id, Some(instance));
        member
            .map(|_| None)
            .map_err(|rejection| rejection.error_code)
    }

    /// Whether `id` is the only member that uses the consumer protocol.
    fn is_last_consumer(&self, id: &Str) -> bool {
        let mut consumers = self
            .members
            .iter()
            .filter(|(_, member)| !member.is_classic());
        consumers.next().is_some_and(|(first, _)| first == id) && consumers.next().is_none()
    }

    fn classic_member(
        &self,
        id: &Str,
        instance: Option<&Str>,
        generation: i32,
    ) -> Result<&Member, ErrorCode> {
        let member = self.roster().member(id, instance);
        let member = member.map_err(|rejection| rejection.error_code)?;
        if !member.is_classic() {
            return Err(ErrorCode::UNKNOWN_MEMBER_ID);
        }
        member.check_epoch(generation)?;
        Ok(member)
    }

    /// Whether another member still owns a partition of this member's target assignment.
    fn waits_for_others(&self, id: &Str, member: &Member) -> bool {
        let target = self.targets.get(id).into_iter().flatten();
        let mut missing =
            target.filter(|partition| !member.current.assigned.contains_key(partition));
        missing.any(|partition| self.owners.contains_key(partition))
    }

    /// Validates a leaving member and returns its id. An operator can identify a static member by its instance id alone.
    fn leaving_member_id(&self, member: &MemberIdentity) -> Result<Str, ErrorCode> {
        let known = match &member.group_instance_id {
            None => self.roster().member(&member.member_id, None),
            Some(instance) if member.member_id.is_empty() => {
                let id = self.static_members.get(instance);
                return id.cloned().ok_or(ErrorCode::UNKNOWN_MEMBER_ID);
            }
            Some(instance) => self.roster().member(&member.member_id, Some(instance)),
        };
        known.map_err(|rejection| rejection.error_code)?;
        Ok(member.member_id.clone())
    }
}

impl Member {
    /// The protocol name to return to a classic member. It is the member's first choice, since no client assigns with it.
    fn classic_protocol(&self) -> Option<&Str> {
        let classic = self.subscription.classic.as_ref()?;
        classic
            .supported_protocols
            .first()
            .map(|protocol| &protocol.name)
    }

    fn classic_assignment(&self, image: &Image) -> Bytes {
        let classic = self.subscription.classic.as_ref();
        let first = classic.and_then(|classic| classic.supported_protocols.first());
        let metadata = first.map_or_else(Bytes::new, |protocol| protocol.metadata.clone());
        let partitions = self.current.assigned.keys().copied();
        embedded::assigned(partitions, &metadata, image)
    }
}

impl Subscription {
    /// Updates the subscription from a JoinGroup.
    fn updated_by_join(
        mut self,
        request_ctx: &RequestContext,
        request: &JoinGroupRequest,
        subscription: ConsumerProtocolSubscription,
    ) -> Subscription {
        let rack = subscription.rack_id.filter(|rack| !rack.is_empty());
        self.instance = request.group_instance_id.clone().or(self.instance);
        self.rack = rack.or(self.rack);
        if request.rebalance_timeout_ms != -1 {
            self.rebalance_timeout_ms = request.rebalance_timeout_ms;
        }
        self.set_topics(subscription.topics);
        self.regex = Str::EMPTY;
        self.client_id = request_ctx.client_id.clone();
        self.client_host = request_ctx.client_host.clone();
        let protocols = distinct(&request.protocols).map(|protocol| ClassicProtocol {
            name: protocol.name.clone(),
            metadata: protocol.metadata.clone(),
            ..Default::default()
        });
        self.classic = Some(ClassicMemberMetadata {
            session_timeout_ms: request.session_timeout_ms,
            supported_protocols: protocols.collect(),
            ..Default::default()
        });
        self
    }
}

fn owned(subscription: &ConsumerProtocolSubscription, image: &Image) -> Vec<TopicPartition> {
    let topics = subscription.owned_partitions.iter();
    let topics = topics.map(|topic| (&topic.topic, &topic.partitions[..]));
    embedded::by_id(topics, image).collect()
}
