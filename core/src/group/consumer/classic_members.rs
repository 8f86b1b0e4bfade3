//! Members that speak the classic protocol in a consumer group, while the others are being upgraded.
//!
//! For them the coordinator plays the other members and the leader: JoinGroup takes what a heartbeat of the consumer protocol would bring,
//! SyncGroup asks for the assignment, and an answer REBALANCE_IN_PROGRESS to a heartbeat calls the member to join again for its next step.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::member::{Member, MemberState, Subscription};
use super::migration::Policy;
use super::timers::Awaited;
use super::{Asked, ConsumerGroup, TopicPartition, embedded};
use crate::event::RebalanceReason;
use crate::group::classic::{SKIP_ASSIGNMENT_FROM, distinct};
use crate::group::{Groups, Turn, record_bytes_max};
use crate::metadata::Image;
use crate::wire::consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol};
use crate::wire::leave_group_request::MemberIdentity;
use crate::wire::{
    ConsumerProtocolSubscription, ErrorCode, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse,
    Str, SyncGroupRequest, SyncGroupResponse,
};

/// What all members of a consumer group speak within the classic protocol.
const CONSUMER: &str = "consumer";

/// From this version on a member must know its id before it counts. KIP-394.
const MEMBER_ID_REQUIRED_FROM: i16 = 4;

impl Groups {
    /// JoinGroup.
    pub(in crate::group) fn join_consumer_group(
        &mut self,
        turn: &mut Turn,
        asked: &Asked,
        request: &JoinGroupRequest,
    ) -> Result<JoinGroupResponse, ErrorCode> {
        let group = self.consumer_group(&request.group_id);
        let group = group.ok_or(ErrorCode::GROUP_ID_NOT_FOUND)?;
        let is_new = request.member_id.is_empty();
        let id = match &request.member_id {
            _ if is_new => Str::from(turn.new_id().to_string()),
            id => id.clone(),
        };
        group.check_classic(turn, &id, request)?;
        if is_new && request.group_instance_id.is_none() && asked.version >= MEMBER_ID_REQUIRED_FROM
        {
            return Ok(JoinGroupResponse {
                error_code: ErrorCode::MEMBER_ID_REQUIRED,
                member_id: id,
                ..Default::default()
            });
        }
        let replaced = group.static_place(&id, request)?;
        let told = request.protocols.first();
        let told = told.and_then(|first| embedded::subscription(&first.metadata));
        let told = told.ok_or(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)?;
        let owned = owned(&told, turn.image);
        let brings_classic_group = replaced
            .as_ref()
            .is_some_and(|old| group.is_last_consumer(old));

        let name = self.open_consumer_group(turn, &request.group_id, None);
        if let Some(replaced) = replaced {
            self.replace_member(turn, &name, &replaced, &id);
        }
        let change = self.update_subscription(turn, &name, &id, |before| {
            before.told_by_classic(asked, request, told)
        });
        self.bump_epoch_if_due(turn, asked, &name, &id, change);
        let group = self.consumer_group(&name);
        let is_stale = group.is_none_or(|group| group.assignment_epoch < group.epoch);
        let brings_classic_group =
            brings_classic_group && group.is_some_and(|group| group.may_be_classic(turn));
        if !brings_classic_group {
            self.assign_if_due(turn, &name);
        }
        if !brings_classic_group || !is_stale {
            self.reconcile(turn, &name, &id, change, Some(&owned));
        }
        let response = self.joined(&name, &id);
        // Partitions that come later get an owner only if somebody knows that it leads the classic group.
        let leader = (asked.version >= SKIP_ASSIGNMENT_FROM).then_some(&id);
        if brings_classic_group && self.downgrade(turn, &name, leader) {
            let leads = self.told_to_lead_on(turn, &name, &id);
            return Ok(leads.unwrap_or(response));
        }
        self.stop_awaiting(&name, &id, Awaited::Join);
        self.await_heartbeat(turn, &name, &id);
        self.await_sync(turn, &name, &id);
        Ok(response)
    }

    /// What a member is told that has joined: nobody is the leader.
    fn joined(&self, name: &Str, id: &Str) -> JoinGroupResponse {
        let group = self.consumer_group(name);
        let member = group.and_then(|group| group.members.get(id));
        JoinGroupResponse {
            member_id: id.clone(),
            generation_id: member.map_or(-1, |member| member.position.epoch),
            protocol_type: Some(CONSUMER.into()),
            protocol_name: member.and_then(Member::classic_protocol).cloned(),
            ..Default::default()
        }
    }

    /// SyncGroup.
    pub(in crate::group) fn sync_consumer_group(
        &mut self,
        turn: &mut Turn,
        request: &SyncGroupRequest,
    ) -> Result<SyncGroupResponse, ErrorCode> {
        let (name, id) = (&request.group_id, &request.member_id);
        let instance = request.group_instance_id.as_ref();
        let group = self.consumer_group(name);
        let group = group.ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        let member = group.classic_member(id, instance, request.generation_id)?;
        let told_type = request.protocol_type.as_deref();
        let told_name = request.protocol_name.as_ref();
        if told_type.is_some_and(|own| own != CONSUMER)
            || told_name.is_some_and(|own| Some(own) != member.classic_protocol())
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        // A member that has yet to give up partitions does that first.
        let position = &member.position;
        if group.assignment_epoch > position.epoch
            && position.state != MemberState::UnrevokedPartitions
        {
            self.await_join(turn, name, id);
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        let response = SyncGroupResponse {
            protocol_type: request.protocol_type.clone(),
            protocol_name: request.protocol_name.clone(),
            assignment: member.classic_assignment(turn.image),
            ..Default::default()
        };
        self.stop_awaiting(name, id, Awaited::Sync);
        self.await_heartbeat(turn, name, id);
        Ok(response)
    }

    /// Heartbeat.
    pub(in crate::group) fn beat_in_consumer_group(
        &mut self,
        turn: &mut Turn,
        request: &HeartbeatRequest,
    ) -> Result<(), ErrorCode> {
        let (name, id) = (&request.group_id, &request.member_id);
        let instance = request.group_instance_id.as_ref();
        let group = self.consumer_group(name);
        let group = group.ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        let member = group.classic_member(id, instance, request.generation_id)?;
        let has_next_step = group.assignment_epoch > member.position.epoch
            || match member.position.state {
                MemberState::UnrevokedPartitions => true,
                MemberState::UnreleasedPartitions => !group.waits_for_others(id, member),
                MemberState::Stable | MemberState::Unknown => false,
            };
        self.await_heartbeat(turn, name, id);
        if has_next_step {
            self.await_join(turn, name, id);
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        Ok(())
    }

    /// LeaveGroup, also of members of the consumer protocol: an operator may take anybody out. One result for each.
    pub(in crate::group) fn leave_consumer_group(
        &mut self,
        turn: &mut Turn,
        name: &Str,
        members: &[MemberIdentity],
    ) -> Vec<ErrorCode> {
        let Some(group) = self.consumer_group(name) else {
            return vec![ErrorCode::UNKNOWN_MEMBER_ID; members.len()];
        };
        let found = members.iter().map(|member| group.leaver(member));
        let found: Vec<Result<Str, ErrorCode>> = found.collect();
        let leavers: BTreeSet<Str> = found.iter().flatten().cloned().collect();
        let leavers: Vec<Str> = leavers.into_iter().collect();
        self.fence_members(turn, name, &leavers, RebalanceReason::MemberLeft);
        let results = found.into_iter();
        results
            .map(|found| found.err().unwrap_or(ErrorCode::NONE))
            .collect()
    }
}

impl ConsumerGroup {
    /// May this client of the classic protocol be in the group?
    fn check_classic(
        &self,
        turn: &Turn,
        id: &Str,
        request: &JoinGroupRequest,
    ) -> Result<(), ErrorCode> {
        let policy = Policy::of(turn);
        if !policy.upgrade && !policy.downgrade {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        let most = turn.config.int("group.consumer.max.size");
        self.check_size(id, request.group_instance_id.as_ref(), most)
            .map_err(|refused| refused.error_code)?;
        // Everything that a member says is kept in one record.
        let protocols = request.protocols.iter();
        let bytes: usize = protocols
            .map(|own| own.name.len() + own.metadata.len() + 8)
            .sum();
        let most = record_bytes_max(turn);
        if bytes > most / 2 {
            return Err(ErrorCode::GROUP_MAX_SIZE_REACHED);
        }
        let members = self.classic_members().count();
        let supporters = self.classic_protocols();
        let is_common = |name: &Str| supporters.get(name).copied().unwrap_or(0) == members;
        let mut names = request.protocols.iter().map(|own| &own.name);
        if request.protocol_type != CONSUMER || !names.any(is_common) {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        Ok(())
    }

    /// The static member whose place this one takes: whoever comes without an id is a new life of it.
    fn static_place(&self, id: &Str, request: &JoinGroupRequest) -> Result<Option<Str>, ErrorCode> {
        let Some(instance) = &request.group_instance_id else {
            return Ok(None);
        };
        if request.member_id.is_empty() {
            return Ok(self.static_members.get(instance).cloned());
        }
        let member = self.static_member(instance, id);
        member.map(|_| None).map_err(|refused| refused.error_code)
    }

    /// Do all others speak the classic protocol?
    fn is_last_consumer(&self, id: &Str) -> bool {
        let mut consumers = self.members.iter().filter(|(_, own)| !own.is_classic());
        consumers.next().is_some_and(|(own, _)| own == id) && consumers.next().is_none()
    }

    fn classic_member(
        &self,
        id: &Str,
        instance: Option<&Str>,
        generation: i32,
    ) -> Result<&Member, ErrorCode> {
        let member = match instance {
            Some(instance) => self.static_member(instance, id),
            None => self.member(id),
        };
        let member = member.map_err(|refused| refused.error_code)?;
        if !member.is_classic() {
            return Err(ErrorCode::UNKNOWN_MEMBER_ID);
        }
        member.check_epoch(generation)?;
        Ok(member)
    }

    /// Does another member still own what this one shall have?
    fn waits_for_others(&self, id: &Str, member: &Member) -> bool {
        let target = self.targets.get(id).into_iter().flatten();
        let mut missing = target.filter(|own| !member.position.assigned.contains_key(own));
        missing.any(|own| self.owners.contains_key(own))
    }

    /// An operator names a static member by its instance alone.
    fn leaver(&self, member: &MemberIdentity) -> Result<Str, ErrorCode> {
        let known = match &member.group_instance_id {
            None => self.member(&member.member_id),
            Some(instance) if member.member_id.is_empty() => {
                let id = self.static_members.get(instance);
                return id.cloned().ok_or(ErrorCode::UNKNOWN_MEMBER_ID);
            }
            Some(instance) => self.static_member(instance, &member.member_id),
        };
        known.map_err(|refused| refused.error_code)?;
        Ok(member.member_id.clone())
    }
}

impl Member {
    /// The way of assigning that a member of the classic protocol is told: its own first, as nobody assigns by it.
    fn classic_protocol(&self) -> Option<&Str> {
        let classic = self.subscription.classic.as_ref()?;
        classic.supported_protocols.first().map(|own| &own.name)
    }

    fn classic_assignment(&self, image: &Image) -> Bytes {
        let classic = self.subscription.classic.as_ref();
        let first = classic.and_then(|classic| classic.supported_protocols.first());
        let metadata = first.map_or_else(Bytes::new, |own| own.metadata.clone());
        let partitions = self.position.assigned.keys().copied();
        embedded::assigned(partitions, &metadata, image)
    }
}

impl Subscription {
    /// With what a JoinGroup tells.
    fn told_by_classic(
        mut self,
        asked: &Asked,
        request: &JoinGroupRequest,
        told: ConsumerProtocolSubscription,
    ) -> Subscription {
        let rack = told.rack_id.filter(|rack| !rack.is_empty());
        self.instance = request.group_instance_id.clone().or(self.instance);
        self.rack = rack.or(self.rack);
        if request.rebalance_timeout_ms != -1 {
            self.rebalance_timeout_ms = request.rebalance_timeout_ms;
        }
        self.name_topics(told.topics);
        self.regex = Str::EMPTY;
        self.client_id = asked.client_id.clone();
        self.client_host = asked.client_host.clone();
        let protocols = distinct(&request.protocols).map(|own| ClassicProtocol {
            name: own.name.clone(),
            metadata: own.metadata.clone(),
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

fn owned(told: &ConsumerProtocolSubscription, image: &Image) -> Vec<TopicPartition> {
    let topics = told.owned_partitions.iter();
    let topics = topics.map(|topic| (&topic.topic, &topic.partitions[..]));
    embedded::by_id(topics, image).collect()
}
