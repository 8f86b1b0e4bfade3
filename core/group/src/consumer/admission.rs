//! Validation of ConsumerGroupHeartbeat. Every check runs before any state changes.

use std::borrow::Cow;

use trialog_wire::{ConsumerGroupHeartbeatRequest, ErrorCode, Str};

use super::member::{CurrentAssignment, JOIN, LEAVE, Member, MemberState, STATIC_LEAVE};
use super::migration::upgraded;
use super::{ConsumerGroup, TopicPartition, target};
use crate::{CoordinatorContext, Group, Groups, record_bytes_max};

/// From this version on, the client generates its member id (KIP-1082).
const CLIENT_MEMBER_ID_FROM: i16 = 1;

/// The error with which a heartbeat is rejected.
pub(super) struct Rejection {
    pub(super) error_code: ErrorCode,
    /// The error message for the client.
    pub(super) message: String,
}

pub(super) fn reject(error_code: ErrorCode, message: impl Into<String>) -> Rejection {
    let message = message.into();
    Rejection {
        error_code,
        message,
    }
}

/// Whether the cluster's feature level and this broker's configuration enable consumer groups.
pub(super) fn is_enabled(ctx: &CoordinatorContext) -> bool {
    let protocols = ctx.config.group_coordinator_rebalance_protocols();
    let finalized = ctx.image.features.get("group.version");
    finalized.is_some_and(|level| *level >= 1) && protocols.iter().any(|name| name == "consumer")
}

impl Groups {
    /// The group that a heartbeat addresses. For a joining member this can be a new group or an upgraded classic group, which is not stored
    /// yet.
    pub(super) fn group_for_heartbeat(
        &self,
        ctx: &CoordinatorContext,
        name: &Str,
        joins: bool,
    ) -> Result<Cow<'_, ConsumerGroup>, Rejection> {
        match self.groups.get(name) {
            Some(Group::Consumer(group)) => Ok(Cow::Borrowed(group)),
            None if joins => Ok(Cow::Owned(ConsumerGroup::default())),
            Some(Group::Classic(group)) if joins => upgraded(ctx, group).map(Cow::Owned),
            Some(Group::Classic(_)) | None => {
                let message = format!("There is no consumer group {name}.");
                Err(reject(ErrorCode::GROUP_ID_NOT_FOUND, message))
            }
        }
    }
}

/// Validates the parts of a request that do not depend on the group's state.
pub(super) fn check(
    ctx: &CoordinatorContext,
    version: i16,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<(), Rejection> {
    if !is_enabled(ctx) {
        let message = "Consumer groups are not enabled in this cluster.";
        return Err(reject(ErrorCode::UNSUPPORTED_VERSION, message));
    }
    let invalid = |message: &str| Err(reject(ErrorCode::INVALID_REQUEST, message));
    let is_blank = |text: &Option<Str>| {
        text.as_ref()
            .is_some_and(|text| text.trim_ascii().is_empty())
    };
    let epoch = request.member_epoch;
    let needs_id = version >= CLIENT_MEMBER_ID_FROM || epoch > JOIN || epoch == LEAVE;
    if needs_id && request.member_id.trim_ascii().is_empty() {
        return invalid("MemberId must not be empty.");
    }
    if request.group_id.trim_ascii().is_empty() {
        return invalid("GroupId must not be empty.");
    }
    if is_blank(&request.instance_id) {
        return invalid("InstanceId must not be empty.");
    }
    if is_blank(&request.rack_id) {
        return invalid("RackId must not be empty.");
    }
    if !fits_a_record(ctx, request) {
        return invalid("The subscribed topic names are too long.");
    }
    match epoch {
        JOIN if request.rebalance_timeout_ms == -1 => {
            return invalid("RebalanceTimeoutMs is required when joining.");
        }
        JOIN if request
            .topic_partitions
            .as_ref()
            .is_none_or(|partitions| !partitions.is_empty()) =>
        {
            return invalid("TopicPartitions must be empty when joining.");
        }
        JOIN if request.subscribed_topic_names.is_none()
            && request.subscribed_topic_regex.is_none() =>
        {
            return invalid(
                "SubscribedTopicNames or SubscribedTopicRegex is required when joining.",
            );
        }
        STATIC_LEAVE if request.instance_id.is_none() => {
            return invalid("Only a member with an InstanceId leaves with epoch -2.");
        }
        ..STATIC_LEAVE => return invalid("Invalid MemberEpoch."),
        _ => {}
    }
    let Some(named) = &request.server_assignor else {
        return Ok(());
    };
    let offered: Vec<&str> = target::configured_assignors(ctx.config)
        .map(|assignor| assignor.name())
        .collect();
    if offered.contains(&named.as_str()) {
        return Ok(());
    }
    let message = format!(
        "There is no assignor {named}; this cluster has: {}.",
        offered.join(", ")
    );
    Err(reject(ErrorCode::UNSUPPORTED_ASSIGNOR, message))
}

/// A member's subscription is stored in one record, which `max.message.bytes` limits. The topic names may use half of that; the other half is
/// for the member's other strings.
fn fits_a_record(ctx: &CoordinatorContext, request: &ConsumerGroupHeartbeatRequest) -> bool {
    let names = request.subscribed_topic_names.iter().flatten();
    let bytes: usize = names.map(|name| name.len() + 3).sum();
    let max = record_bytes_max(ctx);
    bytes <= max / 2
}

/// Member validation.
impl ConsumerGroup {
    /// Checks the group's size limit. A known member always passes, and so does a known instance id with any member id.
    pub(super) fn check_size(
        &self,
        id: &Str,
        instance: Option<&Str>,
        max: i64,
    ) -> Result<(), Rejection> {
        let members = i64::try_from(self.members.len()).unwrap_or(i64::MAX);
        let returns = instance.is_some_and(|instance| self.static_members.contains_key(instance));
        if members < max || returns || self.members.contains_key(id) {
            return Ok(());
        }
        let message = format!("The group has {max} members: more are not allowed.");
        Err(reject(ErrorCode::GROUP_MAX_SIZE_REACHED, message))
    }

    /// Validates the member id, instance id and epoch. Returns the id of the static member that this one replaces, if any.
    pub(super) fn check_member(
        &self,
        id: &Str,
        request: &ConsumerGroupHeartbeatRequest,
        owned: Option<&[TopicPartition]>,
    ) -> Result<Option<Str>, Rejection> {
        let joins = request.member_epoch == JOIN;
        let member = match &request.instance_id {
            Some(instance) if joins => return self.check_static_join(instance),
            Some(instance) => self.static_member(instance, id)?,
            None if joins => return Ok(None),
            None => self.member(id)?,
        };
        member
            .current
            .check_heartbeat(request.member_epoch, owned)?;
        Ok(None)
    }

    /// A joining static member may replace the holder of its instance id only if that has left with epoch -2, or uses the classic protocol.
    fn check_static_join(&self, instance: &Str) -> Result<Option<Str>, Rejection> {
        let Some(id) = self.static_members.get(instance) else {
            return Ok(None);
        };
        let member = self.members.get(id);
        if member.is_some_and(|member| member.current.epoch == STATIC_LEAVE || member.is_classic())
        {
            return Ok(Some(id.clone()));
        }
        let message = format!("Member {id} has the instance id {instance} and has not left.");
        Err(reject(ErrorCode::UNRELEASED_INSTANCE_ID, message))
    }

    pub(super) fn member(&self, id: &Str) -> Result<&Member, Rejection> {
        let message = || format!("The group has no member {id}.");
        let member = self.members.get(id);
        member.ok_or_else(|| reject(ErrorCode::UNKNOWN_MEMBER_ID, message()))
    }

    pub(super) fn static_member(&self, instance: &Str, id: &Str) -> Result<&Member, Rejection> {
        let Some(owner) = self.static_members.get(instance) else {
            let message = format!("The group has no member with the instance id {instance}.");
            return Err(reject(ErrorCode::UNKNOWN_MEMBER_ID, message));
        };
        if owner != id {
            let message = format!("Member {owner} has the instance id {instance} now.");
            return Err(reject(ErrorCode::FENCED_INSTANCE_ID, message));
        }
        self.member(id)
    }
}

impl CurrentAssignment {
    /// Checks the member epoch of a heartbeat.
    fn check_heartbeat(
        &self,
        epoch: i32,
        owned: Option<&[TopicPartition]>,
    ) -> Result<(), Rejection> {
        let fenced = |message: String| {
            let message = format!("{message} The member must give up its partitions and rejoin.");
            Err(reject(ErrorCode::FENCED_MEMBER_EPOCH, message))
        };
        // The response with the new epoch may have been lost. Accept the previous epoch if the member owns only partitions that are assigned
        // to it.
        let missed_response = epoch == self.previous_epoch
            && owned.is_some_and(|owned| {
                owned
                    .iter()
                    .all(|partition| self.assigned.contains_key(partition))
            });
        if epoch > self.epoch || (epoch < self.epoch && !missed_response) {
            return fenced(format!("The epoch is {}, not {epoch}.", self.epoch));
        }
        if self.state == MemberState::Unknown && owned.is_none_or(|owned| !owned.is_empty()) {
            return fenced(
                "The member's state was written by a newer coordinator version.".to_owned(),
            );
        }
        Ok(())
    }
}
