//! The fuzzer as a member: joins, syncs, heartbeats and leaves, in either protocol.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::ids::{TopicNo, TopicPartition};
use trialog_sim_base::names::topic_name;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::consumer_group_heartbeat_request::TopicPartitions;
use trialog_wire::wire::join_group_request::JoinGroupRequestProtocol;
use trialog_wire::wire::leave_group_request::MemberIdentity;
use trialog_wire::wire::sync_group_request::SyncGroupRequestAssignment;
use trialog_wire::wire::{
    ApiKey, ConsumerGroupHeartbeatRequest, ErrorCode, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, Str, SyncGroupRequest,
};

use super::{GroupFuzzer, Identity, decode, one_in, pick, pick_instance, pick_version};
use crate::Cx;
use crate::group::assignor::{self, Strategy, Subscription};

/// Protocol lists that overlap, so that the vote matters. The last two exclude each other.
const OFFERS: [&[&str]; 7] = [
    &["b", "b", "a"],
    &["a", "b"],
    &["b", "a"],
    &["c", "b", "a"],
    &["c", "a", "b"],
    &["a"],
    &["b"],
];
/// The model understands only these forms. An expression must match an entire name: `topic-1` must not match `topic-101`.
const REGEXES: [&str; 9] = [
    "topic-1|opic-2",
    r"\Qtopic-\E.*",
    r"\Qtopic-.*\E|topic-3",
    "topic-.*",
    "topic-1.*",
    "topic-1",
    "topic-0|topic-3",
    "none",
    "",
];

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Step {
    #[default]
    Join,
    Sync,
    Heartbeat,
}

/// One incarnation of a member.
#[derive(Clone, Debug, Default)]
pub(super) struct Membership {
    pub identity: Identity,
    is_classic: bool,
    next: Step,
    topics: Vec<TopicNo>,
    /// KIP-848: it subscribes with this expression too.
    regex: Option<&'static str>,
    /// The partitions of its last two assignments.
    recent: [Vec<TopicPartition>; 2],
    /// Until then the member only heartbeats: it does not join, sync or revoke.
    stuck_until: u64,
    classic: ClassicState,
    /// KIP-848: the last assignment, and what the member reports as owned.
    assigned: Vec<TopicPartitions>,
    owned: Vec<TopicPartitions>,
}

#[derive(Clone, Debug, Default)]
struct ClassicState {
    protocol_type: &'static str,
    offer: &'static [&'static str],
    /// The version of its subscription; `None` if that is malformed.
    version: Option<i16>,
    /// A cooperative member keeps its partitions when it joins again.
    is_cooperative: bool,
    owned: Vec<TopicPartition>,
    joined: JoinGroupResponse,
}

/// Any topics in any order, perhaps twice.
fn pick_topics(cx: &mut Cx<'_>) -> Vec<TopicNo> {
    (0..cx.below(5, 16))
        .map(|_| pick(cx, &[0, 1, 2, 3, 4]))
        .collect()
}

fn pick_rack(cx: &mut Cx<'_>) -> Option<Str> {
    one_in(cx, 4).then(|| pick(cx, &["a", "b"]).into())
}

impl GroupFuzzer {
    /// Partitions that the member owns, or has just lost.
    pub(super) fn partitions_of_member(&self) -> Vec<TopicPartition> {
        let member = self.membership.as_ref();
        member.map_or_else(Vec::new, |member| member.recent.concat())
    }

    fn new_membership(&self, cx: &mut Cx<'_>) -> Membership {
        let is_classic = cx.below(4, 7) < self.settings.classic_share;
        let member = match is_classic || one_in(cx, 4) {
            true => Str::EMPTY,
            false => format!("member-{:08x}", cx.below(1 << 32, 8)).into(),
        };
        // An expression is refreshed only if it stays in use for ten seconds, so most members share one.
        let regex = match cx.below(6, 18) {
            _ if is_classic => None,
            0 | 1 => Some("topic-.*"),
            2 => Some(pick(cx, &REGEXES)),
            _ => None,
        };
        let topics = match cx.below(4, 15) {
            0 | 1 if regex.is_some() => Vec::new(),
            0 => pick_topics(cx),
            _ => self.settings.topics.clone(),
        };
        Membership {
            identity: Identity {
                member,
                instance: one_in(cx, 3).then(|| pick_instance(cx)),
                epoch: 0,
            },
            is_classic,
            topics,
            regex,
            classic: ClassicState {
                protocol_type: if self.misbehaves(cx, 2) {
                    "connect"
                } else {
                    "consumer"
                },
                offer: pick(cx, &OFFERS),
                version: (!self.misbehaves(cx, 2)).then(|| pick(cx, &[0, 1, 2, 3, 3, 4])),
                is_cooperative: one_in(cx, 2),
                ..ClassicState::default()
            },
            ..Membership::default()
        }
    }

    /// Sends the member's next request.
    pub(super) fn participate(&mut self, cx: &mut Cx<'_>) {
        let mut member = self
            .membership
            .take()
            .unwrap_or_else(|| self.new_membership(cx));
        if self.misbehaves(cx, 3) {
            self.remember(member.identity.clone());
            let instance = member.identity.instance;
            member = self.new_membership(cx);
            member.identity.instance = instance;
        }
        let resubscribes = self.misbehaves(cx, 3);
        if resubscribes {
            match cx.below(4, 17) {
                0 if member.is_classic => member.classic.offer = pick(cx, &OFFERS),
                0 => member.regex = Some(pick(cx, &REGEXES)),
                1 if member.regex.is_some() => member.regex = Some(""),
                _ => member.topics = pick_topics(cx),
            }
        }
        if member.identity.epoch > 0 && self.misbehaves(cx, 2) {
            member.stuck_until = cx.now + cx.below(5 * SECOND, 9);
        }
        let step = if member.stuck_until > cx.now {
            Step::Heartbeat
        } else if self.misbehaves(cx, 1) {
            pick(cx, &[Step::Join, Step::Sync, Step::Heartbeat])
        } else {
            member.owned.clone_from(&member.assigned);
            if resubscribes && member.is_classic {
                Step::Join
            } else {
                member.next
            }
        };
        // A client may revoke its partitions before it reports a new subscription.
        if resubscribes && one_in(cx, 3) {
            member.owned.clear();
        }
        self.membership = Some(member.clone());
        let (group_id, identity) = (self.group_id(cx), self.identity(cx));
        match step {
            // Rarely, a member of the consumer protocol sends a classic Heartbeat.
            _ if !member.is_classic && (step != Step::Heartbeat || !self.misbehaves(cx, 4)) => {
                self.consumer_heartbeat(cx, group_id, identity, member, step, resubscribes)
            }
            Step::Join => self.join(cx, group_id, identity, member),
            Step::Sync => {
                self.sync(cx, group_id, identity, member.classic);
                // The retry on a new connection replaces a request that still waits.
                if self.misbehaves(cx, 1) {
                    self.session.restart(cx);
                }
            }
            Step::Heartbeat => {
                self.is_forged |= !member.is_classic;
                let version = pick_version(cx, ApiKey::Heartbeat, 0);
                let request = HeartbeatRequest {
                    group_id,
                    generation_id: identity.epoch,
                    member_id: identity.member,
                    group_instance_id: identity.instance.filter(|_| version >= 3),
                    ..Default::default()
                };
                self.send(cx, version, &request);
            }
        }
    }

    fn join(&mut self, cx: &mut Cx<'_>, group_id: Str, identity: Identity, member: Membership) {
        let version = pick_version(
            cx,
            ApiKey::JoinGroup,
            if identity.instance.is_some() { 5 } else { 0 },
        );
        let subscription = Subscription {
            topics: member.topics,
            owned: member.classic.owned,
        };
        // A constant rack lets a member repeat its JoinGroup unchanged.
        let rack = [None, Some("a"), Some("")][member.classic.offer.len() % 3];
        let metadata = |rank| match member.classic.version {
            Some(version) => subscription.encoded_as(version, rank, rack),
            None => Bytes::from_static(&[0, 0, 1]),
        };
        // The metadata differs between protocols, so that a mix-up shows.
        let protocols =
            member
                .classic
                .offer
                .iter()
                .zip(0..)
                .map(|(name, rank)| JoinGroupRequestProtocol {
                    name: (*name).into(),
                    metadata: metadata(rank),
                    ..Default::default()
                });
        let mut request = JoinGroupRequest {
            group_id,
            session_timeout_ms: pick(cx, &[1000, 2500, 2500, 4000]),
            rebalance_timeout_ms: pick(cx, &[700, 1500, 2000]),
            member_id: identity.member,
            group_instance_id: identity.instance,
            protocol_type: member.classic.protocol_type.into(),
            protocols: protocols.collect(),
            ..Default::default()
        };
        if self.misbehaves(cx, 2) {
            match cx.below(4, 10) {
                // The session timeout is checked first, and this is its limit.
                0 => (request.protocols, request.session_timeout_ms) = (Vec::new(), 1_800_000),
                1 => request.protocol_type = Str::EMPTY,
                _ => request.session_timeout_ms = pick(cx, &[999, 1_800_001]),
            }
        }
        self.send(cx, version, &request);
    }

    fn sync(&mut self, cx: &mut Cx<'_>, group_id: Str, identity: Identity, classic: ClassicState) {
        let version = pick_version(cx, ApiKey::SyncGroup, 0);
        let members = classic
            .joined
            .members
            .iter()
            .filter(|_| !self.misbehaves(cx, 1));
        let members = members.map(|member| {
            (
                member.member_id.clone(),
                Subscription::decoded(&member.metadata).unwrap_or_default(),
            )
        });
        let counts = self
            .topics
            .iter()
            .map(|(topic, (_, count))| (*topic, *count));
        let assignment_by_member =
            assignor::assign(Strategy::RoundRobin, &members.collect(), &counts.collect());
        // A consumer group cannot keep user data, so it prevents an upgrade.
        let user_data = pick(cx, &[None, None, None, Some(""), Some(""), Some("data")]);
        let assignments = assignment_by_member
            .into_iter()
            .map(|(member_id, partitions)| SyncGroupRequestAssignment {
                member_id,
                assignment: assignor::encoded_with(&partitions, user_data.map(Bytes::from)),
                ..Default::default()
            });
        let mut request = SyncGroupRequest {
            group_id,
            generation_id: identity.epoch,
            member_id: identity.member,
            group_instance_id: identity.instance.filter(|_| version >= 3),
            protocol_type: Some(classic.protocol_type.into()),
            protocol_name: classic.joined.protocol_name,
            assignments: assignments.collect(),
            ..Default::default()
        };
        if self.misbehaves(cx, 2) {
            let field = if one_in(cx, 2) {
                &mut request.protocol_type
            } else {
                &mut request.protocol_name
            };
            *field = pick(cx, &[None, Some("other".into())]);
        }
        self.send(cx, version, &request);
    }

    fn consumer_heartbeat(
        &mut self,
        cx: &mut Cx<'_>,
        group_id: Str,
        identity: Identity,
        member: Membership,
        step: Step,
        resubscribes: bool,
    ) {
        let version = i16::from(!identity.member.is_empty());
        let regex = member.regex.filter(|_| version >= 1);
        let joins = step == Step::Join;
        let is_full = joins || one_in(cx, 4);
        let names_topics = regex.is_none() || !member.topics.is_empty();
        let topics = member.topics.iter().map(|topic| topic_name(*topic).into());
        let mut request = ConsumerGroupHeartbeatRequest {
            group_id,
            member_id: identity.member,
            member_epoch: if joins { 0 } else { identity.epoch },
            instance_id: identity.instance.filter(|_| is_full || self.is_forged),
            rebalance_timeout_ms: if is_full {
                pick(cx, &[700, 1500, 5000])
            } else {
                -1
            },
            rack_id: pick_rack(cx),
            subscribed_topic_names: (resubscribes || (is_full && names_topics))
                .then(|| topics.collect()),
            subscribed_topic_regex: regex.filter(|_| is_full || resubscribes).map(Str::from),
            server_assignor: self
                .misbehaves(cx, 2)
                .then(|| pick(cx, &["range", "uniform"]).into()),
            topic_partitions: match joins {
                true => Some(Vec::new()),
                false => (is_full || !one_in(cx, 3)).then_some(member.owned),
            },
            ..Default::default()
        };
        if self.misbehaves(cx, 2) {
            match cx.below(11, 11) {
                0 => request.server_assignor = Some("other".into()),
                1 if version >= 1 => {
                    request.subscribed_topic_regex = Some(pick(cx, &["(", "a)(b"]).into())
                }
                2 => request.instance_id = Some(Str::EMPTY),
                3 => request.rebalance_timeout_ms = -1,
                4 => request.member_id = Str::EMPTY,
                5 => request.rack_id = Some(" ".into()),
                6 => request.member_epoch = pick(cx, &[-3, -2]),
                7 => {
                    (
                        request.subscribed_topic_names,
                        request.subscribed_topic_regex,
                    ) = (None, None)
                }
                8 => request.topic_partitions = None,
                _ => request.topic_partitions = Some(member.assigned),
            }
        }
        self.send(cx, version, &request);
    }

    pub(super) fn leave(&mut self, cx: &mut Cx<'_>) {
        let is_classic = self
            .membership
            .as_ref()
            .is_some_and(|member| member.is_classic);
        let identity = self.identity(cx);
        self.end_membership();
        if is_classic {
            return self.remove_members(cx, vec![identity]);
        }
        let returns = identity.instance.is_some() && !one_in(cx, 3);
        if returns && !one_in(cx, 3) {
            let mut next = self.new_membership(cx);
            next.identity.instance.clone_from(&identity.instance);
            self.membership = Some(next);
            self.is_forged = true;
        }
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group_id(cx),
            member_id: identity.member,
            member_epoch: if returns { -2 } else { -1 },
            instance_id: identity.instance,
            ..Default::default()
        };
        self.send(cx, 1, &request);
    }

    pub(super) fn remove_members(&mut self, cx: &mut Cx<'_>, members: Vec<Identity>) {
        let version = pick_version(cx, ApiKey::LeaveGroup, 0);
        let mut request = LeaveGroupRequest {
            group_id: self.group_id(cx),
            ..Default::default()
        };
        for identity in members {
            match version {
                ..3 => request.member_id = identity.member,
                _ => request.members.push(MemberIdentity {
                    member_id: identity.member,
                    group_instance_id: identity.instance,
                    ..Default::default()
                }),
            }
        }
        self.send(cx, version, &request);
    }

    pub(super) fn on_member_response(
        &mut self,
        cx: &mut Cx<'_>,
        api: ApiKey,
        version: i16,
        frame: Bytes,
    ) -> Option<ErrorCode> {
        let member = self.membership.as_mut().filter(|_| !self.is_forged)?;
        let error = member.on_response(cx, api, version, frame, &self.topics)?;
        match error {
            ErrorCode::REBALANCE_IN_PROGRESS
            | ErrorCode::ILLEGAL_GENERATION
            | ErrorCode::FENCED_MEMBER_EPOCH => member.next = Step::Join,
            ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::FENCED_INSTANCE_ID
            | ErrorCode::GROUP_ID_NOT_FOUND
            | ErrorCode::UNRELEASED_INSTANCE_ID => self.end_membership(),
            ErrorCode::INCONSISTENT_GROUP_PROTOCOL if api == ApiKey::JoinGroup => {
                self.end_membership()
            }
            _ => {}
        }
        Some(error)
    }
}

impl Membership {
    fn note_assignment(&mut self, partitions: Vec<TopicPartition>) {
        if self.recent[0] != partitions {
            self.recent[1] = std::mem::replace(&mut self.recent[0], partitions);
        }
    }

    fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        api: ApiKey,
        version: i16,
        frame: Bytes,
        known: &BTreeMap<TopicNo, (Uuid, i32)>,
    ) -> Option<ErrorCode> {
        match api {
            ApiKey::JoinGroup => {
                let response = decode::<JoinGroupRequest>(cx, version, frame)?;
                let error = response.error_code;
                if matches!(error, ErrorCode::NONE | ErrorCode::MEMBER_ID_REQUIRED) {
                    self.identity.member = response.member_id.clone();
                }
                if error == ErrorCode::NONE {
                    self.identity.epoch = response.generation_id;
                    self.classic.joined = response;
                    self.next = Step::Sync;
                }
                Some(error)
            }
            ApiKey::SyncGroup => {
                let response = decode::<SyncGroupRequest>(cx, version, frame)?;
                if response.error_code == ErrorCode::NONE {
                    let assigned = assignor::decoded(&response.assignment).unwrap_or_default();
                    self.note_assignment(assigned.iter().copied().collect());
                    let kept = assigned.into_iter().filter(|_| self.classic.is_cooperative);
                    self.classic.owned = kept.collect();
                    self.next = Step::Heartbeat;
                }
                Some(response.error_code)
            }
            ApiKey::Heartbeat => Some(decode::<HeartbeatRequest>(cx, version, frame)?.error_code),
            _ => {
                let response = decode::<ConsumerGroupHeartbeatRequest>(cx, version, frame)?;
                // Some responses are dropped, as if the network had lost them.
                if response.error_code == ErrorCode::NONE && !one_in(cx, 10) {
                    self.identity.member = response.member_id?;
                    self.identity.epoch = response.member_epoch;
                    self.next = Step::Heartbeat;
                    let topics = response.assignment?.topic_partitions.into_iter();
                    let topics = topics.map(|topic| TopicPartitions {
                        topic_id: topic.topic_id,
                        partitions: topic.partitions,
                        ..Default::default()
                    });
                    self.assigned = topics.collect();
                    let partitions = known.iter().flat_map(|(topic, (id, _))| {
                        let assigned = self
                            .assigned
                            .iter()
                            .filter(move |entry| entry.topic_id == *id);
                        let indexes = assigned.flat_map(|entry| &entry.partitions);
                        indexes.map(|index| TopicPartition {
                            topic: *topic,
                            index: *index,
                        })
                    });
                    self.note_assignment(partitions.collect());
                }
                Some(response.error_code)
            }
        }
    }
}
