//! Simulated consumers of the classic protocol, which behave like Kafka's. Eager ones revoke all partitions before they join; cooperative ones
//! revoke those that are not assigned to them again. They work with either group type.

use bytes::Bytes;
use trialog_machine::Waiter;
use trialog_wire::join_group_request::JoinGroupRequestProtocol;
use trialog_wire::leave_group_request::MemberIdentity;
use trialog_wire::sync_group_request::SyncGroupRequestAssignment;
use trialog_wire::{
    ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, Message, SyncGroupRequest, SyncGroupResponse, Writer,
    consumer_protocol_subscription,
};

use super::*;
use crate::consumer::embedded;

#[derive(Clone, Debug, Default)]
pub(super) struct Classic {
    pub(super) instance: Option<Str>,
    pub(super) is_eager: bool,
    pub(super) topics: Vec<Str>,
    pub(super) id: Str,
    pub(super) generation: i32,
    /// The last JoinGroup response named it as the leader.
    pub(super) is_leader: bool,
    pub(super) owned: BTreeSet<TopicPartition>,
    /// The pending JoinGroup or SyncGroup.
    pub(super) pending: Option<Waiter>,
    /// It must rejoin, or has not joined yet.
    pub(super) must_join: bool,
    pub(super) last_heartbeat: Instant,
    pub(super) is_dead: bool,
}

impl Fleet {
    pub(super) fn start_classic(
        &mut self,
        name: &str,
        instance: Option<&'static str>,
        is_eager: bool,
        topics: &[&'static str],
    ) {
        let classic = Classic {
            instance: instance.map(Str::from_static),
            is_eager,
            topics: topics.iter().map(|name| Str::from_static(name)).collect(),
            must_join: true,
            last_heartbeat: self.bench.now.mono,
            ..Classic::default()
        };
        self.classics.insert(name.to_owned().into(), classic);
        self.act(name);
    }

    /// Runs the consumer until it has to wait.
    pub(super) fn act(&mut self, name: &str) {
        // Every step but the last makes progress. A cooperative consumer may join twice.
        for _ in 0..20 {
            let mut classic = self.classics[name].clone();
            let progressed = classic.step(self);
            classic.last_heartbeat = self.bench.now.mono;
            self.classics.insert(name.to_owned().into(), classic);
            self.check_owners();
            if !progressed {
                return;
            }
        }
        panic!("{name} never settles: {:?}", self.classics[name]);
    }

    pub(super) fn leave_classic(&mut self, name: &str) {
        let classic = self.classics.remove(name).expect("a consumer");
        let request = LeaveGroupRequest {
            group_id: GROUP,
            members: vec![MemberIdentity {
                member_id: classic.id,
                group_instance_id: classic.instance,
                ..Default::default()
            }],
            ..Default::default()
        };
        let waiter = self.submit(5, Request::LeaveGroup(request));
        assert!(self.responses.remove(&waiter).is_some());
    }

    pub(super) fn owned_by_classic(&self, name: &str) -> String {
        self.format_partitions(&self.classics[name].owned)
    }
}

impl Classic {
    /// Takes one step. Returns false if the consumer has to wait, or has nothing to do.
    fn step(&mut self, fleet: &mut Fleet) -> bool {
        if let Some(waiter) = self.pending {
            return match fleet.responses.remove(&waiter) {
                Some(Response::JoinGroup(response)) => self.on_join_response(fleet, response),
                Some(Response::SyncGroup(response)) => self.on_sync_response(fleet, &response),
                Some(other) => panic!("{other:?}"),
                None => false,
            };
        }
        if self.must_join {
            if self.is_eager {
                self.owned.clear();
            }
            let request = Request::JoinGroup(self.join_request(fleet));
            self.pending = Some(fleet.submit(9, request));
            return true;
        }
        let error = self.beat_once(fleet);
        self.on_error(error)
    }

    /// Sends one Heartbeat, and does not act on the response.
    pub(super) fn beat_once(&self, fleet: &mut Fleet) -> ErrorCode {
        let request = HeartbeatRequest {
            group_id: GROUP,
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            ..Default::default()
        };
        let waiter = fleet.submit(4, Request::Heartbeat(request));
        match fleet.responses.remove(&waiter) {
            Some(Response::Heartbeat(response)) => response.error_code,
            other => panic!("{other:?}"),
        }
    }

    /// Sends one JoinGroup, which must get its response at once, and does not act on that.
    pub(super) fn join_once(&self, fleet: &mut Fleet) -> JoinGroupResponse {
        let request = Request::JoinGroup(self.join_request(fleet));
        let waiter = fleet.submit(9, request);
        match fleet.responses.remove(&waiter) {
            Some(Response::JoinGroup(response)) => response,
            other => panic!("{other:?}"),
        }
    }

    /// Handles an error code. Returns true if the consumer must rejoin.
    fn on_error(&mut self, error: ErrorCode) -> bool {
        match error {
            ErrorCode::NONE => return false,
            ErrorCode::REBALANCE_IN_PROGRESS => {}
            ErrorCode::ILLEGAL_GENERATION => self.owned.clear(),
            ErrorCode::UNKNOWN_MEMBER_ID => {
                self.id = Str::EMPTY;
                self.owned.clear();
            }
            other => panic!("{other:?}"),
        }
        self.must_join = true;
        true
    }

    fn on_join_response(&mut self, fleet: &mut Fleet, response: JoinGroupResponse) -> bool {
        self.pending = None;
        match response.error_code {
            ErrorCode::NONE => {}
            ErrorCode::MEMBER_ID_REQUIRED => {
                self.id = response.member_id;
                return true;
            }
            error => return self.on_error(error),
        }
        self.must_join = false;
        self.id = response.member_id.clone();
        self.generation = response.generation_id;
        self.is_leader = response.leader == self.id;
        let assignments = if self.is_leader && !response.skip_assignment {
            assign(fleet, &response)
        } else {
            Vec::new()
        };
        let request = SyncGroupRequest {
            group_id: GROUP,
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: response.protocol_type,
            protocol_name: response.protocol_name,
            assignments,
            ..Default::default()
        };
        self.pending = Some(fleet.submit(5, Request::SyncGroup(request)));
        true
    }

    fn on_sync_response(&mut self, fleet: &mut Fleet, response: &SyncGroupResponse) -> bool {
        self.pending = None;
        if response.error_code != ErrorCode::NONE {
            return self.on_error(response.error_code);
        }
        let given = embedded::assignment(&response.assignment, &fleet.bench.image);
        let given = given.expect("an assignment");
        // A consumer that has revoked partitions rejoins, so that they can be reassigned.
        self.must_join = !self.owned.is_subset(&given);
        self.owned = given;
        self.must_join
    }

    pub(super) fn join_request(&self, fleet: &Fleet) -> JoinGroupRequest {
        let protocol = |name| JoinGroupRequestProtocol {
            name: Str::from_static(name),
            metadata: self.subscription(fleet),
            ..Default::default()
        };
        let protocols = if self.is_eager {
            vec![protocol("range"), protocol("sticky")]
        } else {
            vec![protocol("cooperative"), protocol("sticky")]
        };
        JoinGroupRequest {
            group_id: GROUP,
            session_timeout_ms: i32::try_from(SESSION_TIMEOUT.as_millis()).expect("short"),
            rebalance_timeout_ms: i32::try_from(REBALANCE_TIMEOUT.as_millis()).expect("short"),
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: "consumer".into(),
            protocols,
            ..Default::default()
        }
    }

    fn subscription(&self, fleet: &Fleet) -> Bytes {
        let owned = grouped(self.owned.iter().copied()).into_iter();
        let owned =
            owned.map(
                |(topic, partitions)| consumer_protocol_subscription::TopicPartition {
                    topic: fleet.names[&topic].into(),
                    partitions,
                    ..Default::default()
                },
            );
        let subscription = ConsumerProtocolSubscription {
            topics: self.topics.clone(),
            owned_partitions: owned.collect(),
            generation_id: self.generation,
            ..Default::default()
        };
        let mut writer = Writer::new();
        writer.int16(3);
        subscription.encode(&mut writer, 3).expect("valid");
        writer.into_bytes()
    }
}

/// The assignment of a classic leader: round-robin, but without partitions that another member still owns.
fn assign(fleet: &Fleet, response: &JoinGroupResponse) -> Vec<SyncGroupRequestAssignment> {
    let image = &fleet.bench.image;
    let members = response.members.iter();
    let subscriptions: Vec<ConsumerProtocolSubscription> = members
        .map(|member| embedded::subscription(&member.metadata).expect("a subscription"))
        .collect();
    let mut owners: BTreeMap<TopicPartition, usize> = BTreeMap::new();
    for (at, subscription) in subscriptions.iter().enumerate() {
        let owned = subscription.owned_partitions.iter();
        let owned = owned.map(|topic| (&topic.topic, &topic.partitions[..]));
        owners.extend(embedded::by_id(owned, image).map(|partition| (partition, at)));
    }
    let mut assignments = vec![Vec::new(); subscriptions.len()];
    for topic in image.topics.iter() {
        let readers =
            (0..subscriptions.len()).filter(|at| subscriptions[*at].topics.contains(&topic.name));
        let readers: Vec<usize> = readers.collect();
        for (nth, number) in topic.partitions.keys().enumerate() {
            let Some(to) = readers.get(nth % readers.len().max(1)) else {
                continue;
            };
            let partition = (topic.id, *number);
            if owners.get(&partition).is_none_or(|owner| owner == to) {
                assignments[*to].push(partition);
            }
        }
    }
    let members = response.members.iter().zip(assignments);
    let given = members.map(|(member, assignment)| SyncGroupRequestAssignment {
        member_id: member.member_id.clone(),
        assignment: embedded::assigned(assignment.into_iter(), &member.metadata, image),
        ..Default::default()
    });
    given.collect()
}
