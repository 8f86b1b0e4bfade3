//! Which heartbeats are refused, and why: everything that is checked before anything changes.

use std::borrow::Cow;

use super::member::{AWAY, JOIN, LEAVE, Member, MemberState, Position};
use super::migration::upgraded;
use super::{ConsumerGroup, TopicPartition, target};
use crate::group::{Group, Groups, Turn, record_bytes_max};
use crate::wire::{ConsumerGroupHeartbeatRequest, ErrorCode, Str};

/// The version from which a member makes its own id (KIP-1082).
const OWN_MEMBER_ID_FROM: i16 = 1;

/// Why a heartbeat is refused.
pub(super) struct Refused {
    pub(super) error_code: ErrorCode,
    /// A sentence for people.
    pub(super) why: String,
}

pub(super) fn refuse(error_code: ErrorCode, why: impl Into<String>) -> Refused {
    let why = why.into();
    Refused { error_code, why }
}

/// Do the cluster's feature level and this broker's configuration let consumer groups be?
pub(super) fn is_offered(turn: &Turn) -> bool {
    let protocols = turn.config.list("group.coordinator.rebalance.protocols");
    let finalized = turn.image.features.get("group.version");
    finalized.is_some_and(|level| *level >= 1) && protocols.iter().any(|name| name == "consumer")
}

impl Groups {
    /// The group that a member speaks of. If it joins, that may be a new one, or what a classic group would be as a consumer group.
    pub(super) fn heard_group(
        &self,
        turn: &Turn,
        name: &Str,
        joins: bool,
    ) -> Result<Cow<'_, ConsumerGroup>, Refused> {
        match self.groups.get(name) {
            Some(Group::Consumer(group)) => Ok(Cow::Borrowed(group)),
            None if joins => Ok(Cow::Owned(ConsumerGroup::default())),
            Some(Group::Classic(group)) if joins => upgraded(turn, group).map(Cow::Owned),
            Some(Group::Classic(_)) | None => {
                let why = format!("There is no consumer group {name}.");
                Err(refuse(ErrorCode::GROUP_ID_NOT_FOUND, why))
            }
        }
    }
}

/// What may not be asked, whatever the group is.
pub(super) fn check(
    turn: &Turn,
    version: i16,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<(), Refused> {
    if !is_offered(turn) {
        let why = "Consumer groups are not enabled in this cluster.";
        return Err(refuse(ErrorCode::UNSUPPORTED_VERSION, why));
    }
    let invalid = |why: &str| Err(refuse(ErrorCode::INVALID_REQUEST, why));
    let is_blank = |text: &Option<Str>| {
        text.as_ref()
            .is_some_and(|text| text.trim_ascii().is_empty())
    };
    let epoch = request.member_epoch;
    let needs_id = version >= OWN_MEMBER_ID_FROM || epoch > JOIN || epoch == LEAVE;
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
    if !fits_a_record(turn, request) {
        return invalid("The subscribed topic names are too long.");
    }
    match epoch {
        JOIN if request.rebalance_timeout_ms == -1 => {
            return invalid("RebalanceTimeoutMs is required when joining.");
        }
        JOIN if request
            .topic_partitions
            .as_ref()
            .is_none_or(|own| !own.is_empty()) =>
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
        AWAY if request.instance_id.is_none() => {
            return invalid("Only a member with an InstanceId leaves with epoch -2.");
        }
        ..AWAY => return invalid("Invalid MemberEpoch."),
        _ => {}
    }
    let Some(named) = &request.server_assignor else {
        return Ok(());
    };
    let offered: Vec<&str> = target::offered(turn.config).map(|own| own.name()).collect();
    if offered.contains(&named.as_str()) {
        return Ok(());
    }
    let why = format!(
        "There is no assignor {named}; this cluster has: {}.",
        offered.join(", ")
    );
    Err(refuse(ErrorCode::UNSUPPORTED_ASSIGNOR, why))
}

/// What a member is subscribed to is kept in one record, and the partition takes no longer one than `max.message.bytes`. Half of it is for the
/// member's other texts.
fn fits_a_record(turn: &Turn, request: &ConsumerGroupHeartbeatRequest) -> bool {
    let names = request.subscribed_topic_names.iter().flatten();
    let bytes: usize = names.map(|name| name.len() + 3).sum();
    let most = record_bytes_max(turn);
    bytes <= most / 2
}

/// Who may speak.
impl ConsumerGroup {
    /// Is there a place for this member? A static member has its own, whichever id it comes with.
    pub(super) fn check_size(
        &self,
        id: &Str,
        instance: Option<&Str>,
        most: i64,
    ) -> Result<(), Refused> {
        let members = i64::try_from(self.members.len()).unwrap_or(i64::MAX);
        let returns = instance.is_some_and(|own| self.static_members.contains_key(own));
        if members < most || returns || self.members.contains_key(id) {
            return Ok(());
        }
        let why = format!("The group has {most} members: more are not allowed.");
        Err(refuse(ErrorCode::GROUP_MAX_SIZE_REACHED, why))
    }

    /// The static member whose place this one takes.
    pub(super) fn check_member(
        &self,
        id: &Str,
        request: &ConsumerGroupHeartbeatRequest,
        owned: Option<&[TopicPartition]>,
    ) -> Result<Option<Str>, Refused> {
        let joins = request.member_epoch == JOIN;
        let member = match &request.instance_id {
            Some(instance) if joins => return self.check_return(instance),
            Some(instance) => self.static_member(instance, id)?,
            None if joins => return Ok(None),
            None => self.member(id)?,
        };
        member
            .position
            .check_heartbeat(request.member_epoch, owned)?;
        Ok(None)
    }

    /// A static member may take the place of another that has told to be away.
    fn check_return(&self, instance: &Str) -> Result<Option<Str>, Refused> {
        let Some(id) = self.static_members.get(instance) else {
            return Ok(None);
        };
        let member = self.members.get(id);
        if member.is_some_and(|member| member.position.epoch == AWAY || member.is_classic()) {
            return Ok(Some(id.clone()));
        }
        let why = format!("Member {id} has the instance id {instance} and has not left.");
        Err(refuse(ErrorCode::UNRELEASED_INSTANCE_ID, why))
    }

    pub(super) fn member(&self, id: &Str) -> Result<&Member, Refused> {
        let why = || format!("The group has no member {id}.");
        let member = self.members.get(id);
        member.ok_or_else(|| refuse(ErrorCode::UNKNOWN_MEMBER_ID, why()))
    }

    pub(super) fn static_member(&self, instance: &Str, id: &Str) -> Result<&Member, Refused> {
        let Some(own) = self.static_members.get(instance) else {
            let why = format!("The group has no member with the instance id {instance}.");
            return Err(refuse(ErrorCode::UNKNOWN_MEMBER_ID, why));
        };
        if own != id {
            let why = format!("Member {own} has the instance id {instance} now.");
            return Err(refuse(ErrorCode::FENCED_INSTANCE_ID, why));
        }
        self.member(id)
    }
}

impl Position {
    /// May a member that believes to be at `epoch` go on?
    fn check_heartbeat(&self, epoch: i32, owned: Option<&[TopicPartition]>) -> Result<(), Refused> {
        let fenced = |why: String| {
            let why = format!("{why} The member must give up its partitions and rejoin.");
            Err(refuse(ErrorCode::FENCED_MEMBER_EPOCH, why))
        };
        // The answer that told the new epoch may have been lost: the member then owns nothing that it was not assigned.
        let missed_answer = epoch == self.previous_epoch
            && owned.is_some_and(|owned| owned.iter().all(|own| self.assigned.contains_key(own)));
        if epoch > self.epoch || (epoch < self.epoch && !missed_answer) {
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
