//! The model of one group id: routes each request to the rules of the group's current type.

use trialog_base::time::Instant;
use trialog_group::{Request, RequestContext};
use trialog_wire::ids::{ProducerId, Uuid};
use trialog_wire::wire::leave_group_request::MemberIdentity;
use trialog_wire::wire::{
    ConsumerGroupHeartbeatRequest, ErrorCode, JoinGroupRequest, LeaveGroupRequest, Str,
};

use super::classic::{Classic, State};
use super::consumer::{self, Consumer, STATIC_LEAVE_EPOCH};
use super::context::{Context, require};
use super::migration;
use super::outcome::{ByPartition, Description, Fetched, Outcome};
use super::streams::Streams;

#[derive(Clone, Debug)]
pub(super) struct StoredOffset {
    pub value: Fetched,
    pub topic_id: Uuid,
    pub committed_at_ms: i64,
    /// From the retention time in OffsetCommit v2 to v4.
    pub expires_at_ms: Option<i64>,
}

/// An offset that counts if its transaction commits.
#[derive(Clone, Debug)]
pub(super) struct PendingOffset {
    pub producer: ProducerId,
    pub key: (Str, i32),
    /// `None` once an offset with a later record counts (KAFKA-14505).
    pub offset: Option<StoredOffset>,
}

#[derive(Clone, Debug, Default)]
pub(super) enum Kind {
    #[default]
    Absent,
    Classic(Classic),
    Consumer(Consumer),
    Streams(Streams),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Group {
    pub kind: Kind,
    pub offsets: ByPartition<StoredOffset>,
    /// The offsets of open transactions, in the order of their records.
    pub pending: Vec<PendingOffset>,
    /// Compaction has removed the group from one replica, without a tombstone. Another replica may still have its outdated records.
    pub was_compacted_away: bool,
}

impl Group {
    /// Applies a request that is not a read, and adds the responses that it causes to `cx`.
    pub(super) fn handle(
        &mut self,
        cx: &mut Context,
        from: &RequestContext,
        request: &Request,
    ) -> Result<(), ErrorCode> {
        let has_id = require(!cx.group.is_empty(), ErrorCode::INVALID_GROUP_ID);
        let outcome = match request {
            Request::JoinGroup(request) => {
                return has_id.and_then(|()| self.join(cx, from, request.clone()));
            }
            Request::SyncGroup(request) => {
                let names_protocol =
                    request.protocol_type.is_some() && request.protocol_name.is_some();
                require(
                    from.version < 5 || names_protocol,
                    ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
                )?;
                match &mut self.kind {
                    Kind::Classic(group) if has_id.is_ok() => {
                        return group.sync(cx, from.waiter, request);
                    }
                    Kind::Consumer(group) => group.classic_sync(cx, request)?,
                    _ => return has_id.and(Err(ErrorCode::UNKNOWN_MEMBER_ID)),
                }
            }
            Request::Heartbeat(request) => {
                has_id?;
                match &mut self.kind {
                    Kind::Classic(group) => group.heartbeat(cx, request)?,
                    Kind::Consumer(group) => group.classic_heartbeat(cx, request)?,
                    Kind::Streams(_) | Kind::Absent => return Err(ErrorCode::UNKNOWN_MEMBER_ID),
                }
                Outcome::OK
            }
            Request::LeaveGroup(request) => {
                has_id.and_then(|()| self.leave(cx, from.version, request))?
            }
            Request::ConsumerGroupHeartbeat(request) => {
                self.consumer_heartbeat(cx, from, request)?
            }
            Request::OffsetCommit(request) => self.commit(cx, from.version, request, None),
            Request::TxnOffsetCommit { commit, producer } => {
                // Version 6 names topics by id, as OffsetCommit does from version 10 on.
                let version = if from.version < 6 { 9 } else { 10 };
                self.commit(cx, version, commit, Some(producer.0))
            }
            Request::OffsetFetch { group, .. } => {
                self.stable(self.fetch(cx, from.version, group)?)
            }
            Request::StreamsGroupHeartbeat(request) => {
                Outcome::StreamsHeartbeat(self.streams_heartbeat(cx, request)?)
            }
            Request::OffsetDelete(request) => {
                has_id.and_then(|()| self.delete_offsets(cx, request))?
            }
            Request::DeleteGroup(_) => {
                require(
                    !matches!(self.kind, Kind::Absent),
                    ErrorCode::GROUP_ID_NOT_FOUND,
                )?;
                require(self.is_empty(), ErrorCode::NON_EMPTY_GROUP)?;
                *self = Group::default();
                cx.must_write = true;
                Outcome::OK
            }
            Request::StreamsGroupDescribe(_)
            | Request::DescribeGroup(_)
            | Request::ConsumerGroupDescribe(_)
            | Request::ListGroups { .. }
            | Request::Share(_) => return Ok(()),
        };
        cx.respond(from.waiter, outcome);
        Ok(())
    }

    fn join(
        &mut self,
        cx: &mut Context,
        from: &RequestContext,
        mut request: JoinGroupRequest,
    ) -> Result<(), ErrorCode> {
        let allowed =
            cx.config.group_min_session_timeout_ms()..=cx.config.group_max_session_timeout_ms();
        require(
            allowed.contains(&request.session_timeout_ms.into()),
            ErrorCode::INVALID_SESSION_TIMEOUT,
        )?;
        if from.version == 0 {
            request.rebalance_timeout_ms = request.session_timeout_ms;
        }
        match &mut self.kind {
            Kind::Classic(group) => group.join(cx, from, &request),
            Kind::Consumer(group) if !group.members.is_empty() => {
                if let Some(classic) = group.classic_join(cx, from, &request)? {
                    self.kind = Kind::Classic(classic);
                }
                Ok(())
            }
            Kind::Streams(group) if !group.is_empty() => {
                Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)
            }
            Kind::Streams(_) | Kind::Consumer(_) | Kind::Absent => {
                require(request.member_id.is_empty(), ErrorCode::UNKNOWN_MEMBER_ID)?;
                require(!cx.is_at_limit, ErrorCode::POLICY_VIOLATION)?;
                let mut group = Classic::default();
                group.store(cx);
                self.kind = Kind::Classic(group);
                self.join(cx, from, request)
            }
        }
    }

    fn leave(
        &mut self,
        cx: &mut Context,
        version: i16,
        request: &LeaveGroupRequest,
    ) -> Result<Outcome, ErrorCode> {
        let single = [MemberIdentity {
            member_id: request.member_id.clone(),
            ..Default::default()
        }];
        let members = if version < 3 {
            &single[..]
        } else {
            &request.members
        };
        let mut leavers = Vec::new();
        let codes = match &mut self.kind {
            Kind::Streams(_) | Kind::Absent => vec![ErrorCode::UNKNOWN_MEMBER_ID; members.len()],
            Kind::Classic(group) => group.leave(cx, members),
            Kind::Consumer(group) => {
                let codes = members.iter().map(|member| {
                    let instance = member.group_instance_id.as_ref();
                    let holder = group
                        .holder_of(instance)
                        .filter(|_| member.member_id.is_empty());
                    let id = holder.unwrap_or(member.member_id.clone());
                    let error = group.identify(&id, instance).err();
                    leavers.extend(error.is_none().then_some(id));
                    error.unwrap_or(ErrorCode::NONE)
                });
                codes.collect()
            }
        };
        self.evict(cx, &leavers);
        if version < 3 {
            return require(codes[0] == ErrorCode::NONE, codes[0])
                .map(|()| Outcome::Left(Vec::new()));
        }
        let results = members.iter().cloned().zip(codes);
        let results =
            results.map(|(member, code)| (member.member_id, member.group_instance_id, code));
        Ok(Outcome::Left(results.collect()))
    }

    fn consumer_heartbeat(
        &mut self,
        cx: &mut Context,
        from: &RequestContext,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<Outcome, ErrorCode> {
        consumer::validate(cx, from.version, request)?;
        let (id, epoch) = (&request.member_id, request.member_epoch);
        let created = match &mut self.kind {
            Kind::Consumer(group) if epoch >= 0 => return group.heartbeat(cx, from, request),
            Kind::Consumer(group) => {
                let member = group.identify(id, request.instance_id.as_ref())?;
                match epoch {
                    STATIC_LEAVE_EPOCH => Consumer::suspend(member),
                    _ => self.evict(cx, std::slice::from_ref(id)),
                }
                cx.must_write = true;
                return Ok(Outcome::Heartbeat {
                    member: id.clone(),
                    epoch,
                    interval_ms: 0,
                    assignment: None,
                });
            }
            Kind::Streams(_) => None,
            _ if epoch != 0 => None,
            Kind::Absent if cx.is_at_limit => return Err(ErrorCode::POLICY_VIOLATION),
            Kind::Absent => Some(Consumer::new(1)),
            Kind::Classic(group) => migration::upgrade(cx, group),
        };
        let mut group = created.ok_or(ErrorCode::GROUP_ID_NOT_FOUND)?;
        let outcome = group.heartbeat(cx, from, request)?;
        if let Kind::Classic(classic) = std::mem::replace(&mut self.kind, Kind::Consumer(group)) {
            for mut member in classic.members.into_values() {
                member.reject_waiting(cx, ErrorCode::REBALANCE_IN_PROGRESS);
            }
        }
        Ok(outcome)
    }

    /// Removes members of a consumer group.
    fn evict(&mut self, cx: &mut Context, ids: &[Str]) {
        if let Kind::Consumer(group) = &mut self.kind
            && !ids.is_empty()
        {
            group.members.retain(|id, _| !ids.contains(id));
            match group.must_downgrade(cx) {
                true => self.kind = Kind::Classic(group.downgrade(cx, None)),
                false => group.next_epoch(cx),
            }
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        match &self.kind {
            Kind::Absent => None,
            Kind::Classic(group) => group.next_deadline(),
            Kind::Streams(group) => group.next_eviction().map(|(deadline, _)| deadline),
            Kind::Consumer(group) => group
                .next_eviction()
                .map(|(deadline, _)| deadline)
                .into_iter()
                .chain(group.regexes.due)
                .min(),
        }
    }

    /// Adopts the regular expressions that a timer of the coordinator has resolved.
    pub(super) fn adopt_regexes(&mut self, cx: &mut Context) {
        if let Kind::Consumer(group) = &mut self.kind {
            group.regexes.due = None;
            if group.regexes.adopt(cx) {
                group.next_epoch(cx);
            }
        }
    }

    /// Acts on each deadline up to `until`, in order.
    pub(super) fn time_out(&mut self, cx: &mut Context, until: Instant) {
        loop {
            match &mut self.kind {
                Kind::Classic(group)
                    if group
                        .next_deadline()
                        .is_some_and(|deadline| deadline <= until) =>
                {
                    group.time_out(cx)
                }
                Kind::Streams(group) => return group.time_out(cx, until),
                Kind::Consumer(group) => match group.next_eviction() {
                    Some((deadline, id)) if deadline <= until => {
                        let ids = [id.clone()];
                        self.evict(cx, &ids);
                    }
                    _ => return,
                },
                _ => return,
            }
        }
    }

    /// A coordinator has loaded the group: only its stored state is left, and every timeout starts again.
    pub(super) fn resume(&mut self, cx: &mut Context) {
        match &mut self.kind {
            Kind::Absent => {}
            Kind::Classic(group) => {
                *group = group.restored();
                group.resume(cx);
            }
            Kind::Streams(group) => group.resume(cx),
            Kind::Consumer(group) => group.resume(cx),
        }
    }

    /// Whether no live record mentions the group, so that compaction may drop it.
    pub(super) fn has_no_records(&self) -> bool {
        self.offsets.is_empty()
            && matches!(&self.kind, Kind::Classic(group) if group.stored.is_none())
    }

    pub(super) fn is_empty(&self) -> bool {
        match &self.kind {
            Kind::Absent => true,
            Kind::Streams(group) => group.is_empty(),
            Kind::Classic(group) => group.state == State::Empty,
            Kind::Consumer(group) => group.members.is_empty(),
        }
    }

    pub(super) fn describe(&self, cx: &Context) -> Option<Description> {
        match &self.kind {
            Kind::Absent => None,
            Kind::Streams(group) => Some(group.describe()),
            Kind::Classic(group) => Some(group.describe()),
            Kind::Consumer(group) => Some(group.describe(cx)),
        }
    }
}
