//! The classic protocol: JoinGroup, SyncGroup, Heartbeat, LeaveGroup. KIP-62, KIP-345, KIP-394, KIP-429.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_core::wire::join_group_request::JoinGroupRequestProtocol;
use trialog_core::wire::leave_group_request::MemberIdentity;
use trialog_core::wire::sync_group_request::SyncGroupRequestAssignment;
use trialog_core::wire::{
    ApiKey, ErrorCode, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    SyncGroupRequest,
};

use super::assignor::{self, Strategy, Subscription};
use super::{Asked, Cx, GroupConsumer, Invariant, MILLISECOND, Phase, Protocol, Session, What};

const CONSUMER: &str = "consumer";

impl GroupConsumer {
    /// Joins, asks for its share, or says that it is there.
    pub(super) fn ask_classic(&mut self, cx: &mut Cx<'_>) -> bool {
        match &self.phase {
            Phase::Outside => self.join(cx),
            Phase::Joined(shares) => {
                let shares = shares.clone();
                self.sync(cx, &shares)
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
                self.request(cx, &body, What::Heartbeat)
            }
            Phase::Stable => false,
        }
    }

    fn strategies(&self) -> Vec<Strategy> {
        match self.protocol() {
            Protocol::Classic(strategies) => strategies.clone(),
            Protocol::Modern => Vec::new(),
        }
    }

    fn is_cooperative(&self) -> bool {
        self.strategy == Some(Strategy::Cooperative)
    }

    fn join(&mut self, cx: &mut Cx<'_>) -> bool {
        let strategies = self.strategies();
        // Who is eager gives up everything before it joins.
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
        let longer = u64::try_from(self.settings.rebalance_timeout_ms).unwrap_or(0) * MILLISECOND;
        let what = What::Join;
        let asked = Asked { at: cx.now, what };
        self.joining = self.member_id.is_empty();
        self.join_asked.get_or_insert(cx.now);
        self.session
            .request_patiently(cx, &body, asked, 2 * longer + 5000 * MILLISECOND)
    }

    pub(super) fn joined(&mut self, cx: &mut Cx<'_>, version: i16, frame: Bytes) {
        self.joining = false;
        // Who has asked before, and missed the answer, may hear it once more: that it asks again does not count as a sign of life.
        self.joined_from = self.join_asked.take().unwrap_or(0);
        let answer = Session::<Asked>::decode::<JoinGroupRequest>(cx, version, frame);
        let Some(answer) = answer else { return };
        match answer.error_code {
            ErrorCode::NONE => {}
            ErrorCode::MEMBER_ID_REQUIRED => {
                self.member_id = answer.member_id;
                return;
            }
            error => return self.refused(cx, error),
        }
        let name = answer.protocol_name.as_deref().unwrap_or_default();
        self.strategy = Strategy::named(name);
        if self.strategy.is_none() {
            let message = format!("{} was given the unknown assignor {name:?}", self.name());
            return cx.checker.violate(Invariant::Protocol, message);
        }
        // The checker takes no JoinGroup for proof of membership: a classic group writes nothing before SyncGroup, and a consumer group
        // admits a member that it had removed.
        self.has_loaded = true;
        self.member_id = answer.member_id.detached();
        self.epoch = answer.generation_id;
        self.is_leader = answer.leader == answer.member_id;
        // A static leader that comes back has nothing to share out, and does not know what it had shared out. KIP-814.
        self.shared_out.clear();
        let mut shares = BTreeMap::new();
        if self.is_leader && !answer.skip_assignment {
            self.shared_out.clone_from(&self.topics);
            shares = self.assign(&answer);
        }
        self.phase = Phase::Joined(shares);
    }

    fn assign(&self, answer: &JoinGroupResponse) -> BTreeMap<super::Str, Vec<super::Tp>> {
        let members = answer.members.iter().map(|member| {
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

    fn sync(&mut self, cx: &mut Cx<'_>, shares: &BTreeMap<super::Str, Vec<super::Tp>>) -> bool {
        let body = SyncGroupRequest {
            group_id: self.group_id(),
            generation_id: self.epoch,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance(),
            protocol_type: Some(CONSUMER.into()),
            protocol_name: self.strategy.map(|strategy| strategy.name().into()),
            assignments: shares
                .iter()
                .map(|(member, share)| SyncGroupRequestAssignment {
                    member_id: member.clone(),
                    assignment: assignor::encoded(share),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        let longer = u64::try_from(self.settings.rebalance_timeout_ms).unwrap_or(0) * MILLISECOND;
        let what = What::Sync;
        let asked = Asked { at: cx.now, what };
        self.session.request_patiently(cx, &body, asked, longer)
    }

    pub(super) fn synced(&mut self, cx: &mut Cx<'_>, version: i16, frame: Bytes) {
        let answer = Session::<Asked>::decode::<SyncGroupRequest>(cx, version, frame);
        let Some(answer) = answer else { return };
        if answer.error_code != ErrorCode::NONE {
            return self.refused(cx, answer.error_code);
        }
        let Some(share) = assignor::decoded(&answer.assignment) else {
            let message = format!("{} cannot decode its assignment", self.name());
            return cx.checker.violate(Invariant::Protocol, message);
        };
        // Who only hears its share once more, after the coordinator has loaded its state, has not said that it lives. Neither has who asks when
        // the leader has brought the shares already: from the beginning of the generation on it is waited for.
        let asked = match self.has_loaded {
            true => self.joined_from,
            false => 0,
        };
        self.has_loaded = true;
        self.phase = Phase::Stable;
        self.next_heartbeat = cx.now + self.settings.heartbeat_interval;
        let lost: BTreeSet<_> = self.owned.keys().copied().collect();
        let lost: Vec<_> = lost.difference(&share).copied().collect();
        for tp in &lost {
            self.owned.remove(tp);
        }
        let gives_up = !lost.is_empty() && self.is_cooperative();
        cx.checker.gives_up(self.member(cx), lost);
        self.owns(cx, asked, share);
        if gives_up {
            // Now somebody else can have them.
            self.rejoin();
        }
    }

    pub(super) fn heartbeat_told(
        &mut self,
        cx: &mut Cx<'_>,
        asked: u64,
        version: i16,
        frame: Bytes,
    ) {
        let answer = Session::<Asked>::decode::<HeartbeatRequest>(cx, version, frame);
        match answer.map(|answer| answer.error_code) {
            Some(ErrorCode::NONE) if self.has_loaded => {
                let (member, until) = (self.member(cx), self.lives_until(cx, asked));
                cx.checker.member_lives(member, asked, until);
            }
            Some(ErrorCode::NONE) => {}
            Some(error) => self.refused(cx, error),
            None => {}
        }
    }

    /// Leaves the group, and will join as somebody new.
    pub(super) fn leave(&mut self, cx: &mut Cx<'_>) -> bool {
        self.lose_all(cx);
        if *self.protocol() == Protocol::Modern {
            return self.leave_modern(cx);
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
        self.forget_member();
        self.request(cx, &body, What::Leave)
    }
}
