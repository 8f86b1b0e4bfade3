//! The classic protocol: JoinGroup, SyncGroup, Heartbeat, LeaveGroup. KIP-62, KIP-345, KIP-394, KIP-429.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::collect::set_of;
use trialog_wire::wire::join_group_request::JoinGroupRequestProtocol;
use trialog_wire::wire::leave_group_request::MemberIdentity;
use trialog_wire::wire::sync_group_request::SyncGroupRequestAssignment;
use trialog_wire::wire::{
    ApiKey, ErrorCode, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    SyncGroupRequest,
};

use super::assignor::{self, Strategy, Subscription};
use super::{
    Cx, GroupConsumer, Invariant, MILLISECOND, Phase, Protocol, RequestKind, SentRequest, Session,
};
use crate::Client;

const CONSUMER: &str = "consumer";

impl GroupConsumer {
    /// Sends JoinGroup, SyncGroup or Heartbeat, if one is due.
    pub(super) fn send_classic(&mut self, cx: &mut Cx<'_>) -> bool {
        match &self.phase {
            Phase::Outside => self.join(cx),
            Phase::Joined(assignments) => {
                let assignments = assignments.clone();
                self.sync(cx, &assignments)
            }
            Phase::Stable if self.next_heartbeat <= cx.now => {
                let body = HeartbeatRequest {
                    group_id: self.group_id(),
                    generation_id: self.epoch,
                    member_id: self.member_id.clone(),
                    group_instance_id: self.instance(),
                    ..Default::default()
                };
                self.next_heartbeat = cx.now + self.settings.heartbeat_interval;
                self.request(cx, &body, RequestKind::Heartbeat)
            }
            Phase::Stable => false,
        }
    }

    fn strategies(&self) -> Vec<Strategy> {
        match self.protocol() {
            Protocol::Classic(strategies) => strategies.clone(),
            Protocol::Consumer => Vec::new(),
        }
    }

    fn is_cooperative(&self) -> bool {
        self.strategy == Some(Strategy::Cooperative)
    }

    fn join(&mut self, cx: &mut Cx<'_>) -> bool {
        let strategies = self.strategies();
        // An eager member revokes all its partitions before it joins.
        if strategies.first() != Some(&Strategy::Cooperative) {
            self.lose_all(cx);
        }
        let subscription = Subscription {
            topics: self.settings.topics.clone(),
            owned: self.owned.keys().copied().collect(),
        };
        let metadata = subscription.encoded(self.epoch);
        let body = JoinGroupRequest {
            group_id: self.group_id(),
            session_timeout_ms: self.settings.session_timeout_ms,
            rebalance_timeout_ms: self.settings.rebalance_timeout_ms,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance(),
            protocol_type: CONSUMER.into(),
            protocols: strategies
                .iter()
                .map(|strategy| JoinGroupRequestProtocol {
                    name: strategy.name().into(),
                    metadata: metadata.clone(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        let extra_timeout =
            u64::try_from(self.settings.rebalance_timeout_ms).unwrap_or(0) * MILLISECOND;
        let kind = RequestKind::Join;
        let sent = SentRequest { at: cx.now, kind };
        self.joining = self.member_id.is_empty();
        self.first_join_at.get_or_insert(cx.now);
        self.session.request_with_extra_timeout(
            cx,
            &body,
            sent,
            2 * extra_timeout + 5000 * MILLISECOND,
        )
    }

    pub(super) fn on_join(&mut self, cx: &mut Cx<'_>, version: i16, frame: Bytes) {
        self.joining = false;
        // A member that missed the first response may get the same one for its retry, and the retry does not renew its session.
        self.joined_from = self.first_join_at.take().unwrap_or(0);
        let response = Session::<SentRequest>::decode::<JoinGroupRequest>(cx, version, frame);
        let Some(response) = response else { return };
        match response.error_code {
            ErrorCode::NONE => {}
            ErrorCode::MEMBER_ID_REQUIRED => {
                self.member_id = response.member_id;
                return;
            }
            error => return self.on_error(cx, error),
        }
        let name = response.protocol_name.as_deref().unwrap_or_default();
        self.strategy = Strategy::named(name);
        if self.strategy.is_none() {
            let message = format!("{} was given the unknown assignor {name:?}", self.name());
            return cx.violate(Invariant::Protocol, message);
        }
        // The checker does not take JoinGroup as proof of membership: a classic group writes nothing before SyncGroup, and a consumer group
        // admits a member that it had removed.
        self.has_loaded = true;
        self.member_id = response.member_id.detached();
        self.epoch = response.generation_id;
        self.is_leader = response.leader == response.member_id;
        // A returning static leader skips the assignment, and does not know which metadata its last assignment used. KIP-814.
        self.assigned_topics.clear();
        let mut assignments = BTreeMap::new();
        if self.is_leader && !response.skip_assignment {
            self.assigned_topics.clone_from(&self.topics);
            assignments = self.assign(&response);
        }
        self.phase = Phase::Joined(assignments);
    }

    fn assign(
        &self,
        response: &JoinGroupResponse,
    ) -> BTreeMap<super::Str, Vec<super::TopicPartition>> {
        let members = response.members.iter().map(|member| {
            let subscription = Subscription::decoded(&member.metadata);
            (
                member.member_id.detached(),
                subscription.unwrap_or_default(),
            )
        });
        let members = members.collect();
        let counts = self.topics.iter();
        let counts = counts.map(|(topic, (_, count))| (*topic, *count)).collect();
        let strategy = self.strategy.unwrap_or(Strategy::Range);
        assignor::assign(strategy, &members, &counts)
    }

    fn sync(
        &mut self,
        cx: &mut Cx<'_>,
        assignments: &BTreeMap<super::Str, Vec<super::TopicPartition>>,
    ) -> bool {
        let body = SyncGroupRequest {
            group_id: self.group_id(),
            generation_id: self.epoch,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance(),
            protocol_type: Some(CONSUMER.into()),
            protocol_name: self.strategy.map(|strategy| strategy.name().into()),
            assignments: assignments
                .iter()
                .map(|(member, assignment)| SyncGroupRequestAssignment {
                    member_id: member.clone(),
                    assignment: assignor::encoded(assignment),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        let extra_timeout =
            u64::try_from(self.settings.rebalance_timeout_ms).unwrap_or(0) * MILLISECOND;
        let kind = RequestKind::Sync;
        let sent = SentRequest { at: cx.now, kind };
        self.session
            .request_with_extra_timeout(cx, &body, sent, extra_timeout)
    }

    pub(super) fn on_sync(&mut self, cx: &mut Cx<'_>, version: i16, frame: Bytes) {
        let response = Session::<SentRequest>::decode::<SyncGroupRequest>(cx, version, frame);
        let Some(response) = response else { return };
        if response.error_code != ErrorCode::NONE {
            return self.on_error(cx, response.error_code);
        }
        let Some(assignment) = assignor::decoded(&response.assignment) else {
            let message = format!("{} cannot decode its assignment", self.name());
            return cx.violate(Invariant::Protocol, message);
        };
        // A SyncGroup that only repeats the assignment after the coordinator has loaded does not renew the session. Neither does one that
        // arrives after the leader's: the session timeout runs from the start of the generation.
        let sent_at = match self.has_loaded {
            true => self.joined_from,
            false => 0,
        };
        self.has_loaded = true;
        self.phase = Phase::Stable;
        self.next_heartbeat = cx.now + self.settings.heartbeat_interval;
        let lost = set_of(self.owned.keys().copied());
        let lost: Vec<_> = lost.difference(&assignment).copied().collect();
        for tp in &lost {
            self.owned.remove(tp);
        }
        let has_revoked = !lost.is_empty() && self.is_cooperative();
        cx.checker.revoked(self.member(cx), lost);
        self.on_assignment(cx, sent_at, assignment);
        if has_revoked {
            // Rejoin, so that the revoked partitions can be assigned to other members.
            self.rejoin();
        }
    }

    pub(super) fn on_heartbeat(
        &mut self,
        cx: &mut Cx<'_>,
        sent_at: u64,
        version: i16,
        frame: Bytes,
    ) {
        let response = Session::<SentRequest>::decode::<HeartbeatRequest>(cx, version, frame);
        match response.map(|response| response.error_code) {
            Some(ErrorCode::NONE) if self.has_loaded => {
                let (member, until) = (self.member(cx), self.member_until(cx, sent_at));
                cx.checker.session_renewed(member, sent_at, until);
            }
            Some(ErrorCode::NONE) => {}
            Some(error) => self.on_error(cx, error),
            None => {}
        }
    }

    /// Leaves the group. The next join is as a new member.
    pub(super) fn leave(&mut self, cx: &mut Cx<'_>) -> bool {
        self.lose_all(cx);
        if *self.protocol() == Protocol::Consumer {
            return self.leave_consumer_group(cx);
        }
        let version = self.session.version(ApiKey::LeaveGroup);
        let mut body = LeaveGroupRequest {
            group_id: self.group_id(),
            ..Default::default()
        };
        match version.is_some_and(|version| version >= 3) {
            true => body.members.push(MemberIdentity {
                member_id: self.member_id.clone(),
                group_instance_id: self.instance(),
                ..Default::default()
            }),
            false => body.member_id = self.member_id.clone(),
        }
        self.forget_member(cx.now);
        self.request(cx, &body, RequestKind::Leave)
    }
}
