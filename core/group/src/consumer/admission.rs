//! Validation of ConsumerGroupHeartbeat. Every check runs before any state changes.

use std::borrow::Cow;

use trialog_wire::{ConsumerGroupHeartbeatRequest, ErrorCode, Str};

use super::migration::upgraded;
use super::{ConsumerGroup, target};
use crate::epochs::{CommonFields, JOIN, LEAVE, Rejection, reject};
use crate::{CoordinatorContext, Group, Groups, record_bytes_max};

/// From this version on, the client generates its member id (KIP-1082).
const CLIENT_MEMBER_ID_FROM: i16 = 1;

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
            Some(_) | None => {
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
    let invalid = |message: &str| Err(reject(ErrorCode::INVALID_REQUEST, message));
    let epoch = request.member_epoch;
    let needs_id = version >= CLIENT_MEMBER_ID_FROM || epoch > JOIN || epoch == LEAVE;
    let fields = CommonFields {
        group: &request.group_id,
        member: needs_id.then_some(&request.member_id),
        instance: request.instance_id.as_ref(),
        rack: request.rack_id.as_ref(),
        epoch,
        rebalance_timeout_ms: request.rebalance_timeout_ms,
    };
    fields.check()?;
    if !fits_a_record(ctx, request) {
        return invalid("The subscribed topic names are too long.");
    }
    match epoch {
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
