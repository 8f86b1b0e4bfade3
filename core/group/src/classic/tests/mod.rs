//! Scenario tests of classic groups, with simulated clients.

mod any_order;
mod basic;
mod leave;
mod limits;
mod queries;
mod rebalance;
mod restart;
mod static_members;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use trialog_machine::Waiter;
use trialog_wire::join_group_request::JoinGroupRequestProtocol;
use trialog_wire::leave_group_request::MemberIdentity;
use trialog_wire::sync_group_request::SyncGroupRequestAssignment;
use trialog_wire::{
    ConsumerProtocolSubscription, ErrorCode, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, LeaveGroupResponse, Message, Str, SyncGroupRequest, SyncGroupResponse,
    Writer,
};

use super::{ClassicGroup, Group, State};
use crate::testing::Bench;
use crate::{Request, Response};

const GROUP: &str = "g";
const SESSION: Duration = Duration::from_secs(10);
const REBALANCE: Duration = Duration::from_secs(60);
/// Kafka's default `group.initial.rebalance.delay.ms`.
const INITIAL_DELAY: Duration = Duration::from_secs(3);

/// The state of a simulated client.
#[derive(Clone, Debug)]
struct Client {
    name: &'static str,
    instance: Option<&'static str>,
    protocols: Vec<(&'static str, Bytes)>,
    /// The JoinGroup version.
    version: i16,
    id: Str,
    generation: i32,
    assignment: Bytes,
}

/// A consumer that subscribes to `topic`.
fn consumer(name: &'static str) -> Client {
    Client {
        name,
        instance: None,
        protocols: vec![("range", subscription(&["topic"]))],
        version: 9,
        id: Str::EMPTY,
        generation: -1,
        assignment: Bytes::new(),
    }
}

impl Client {
    fn with_instance(self, instance: &'static str) -> Client {
        let instance = Some(instance);
        Client { instance, ..self }
    }

    fn with_protocols(self, names: &[&'static str]) -> Client {
        let protocols = names.iter().map(|name| (*name, subscription(&["topic"])));
        Client {
            protocols: protocols.collect(),
            ..self
        }
    }

    fn with_version(self, version: i16) -> Client {
        Client { version, ..self }
    }

    /// Uses the member id of another client.
    fn with_id(self, of: &Client) -> Client {
        let id = of.id.clone();
        Client { id, ..self }
    }

    /// The same client after a restart, without its member id and generation.
    fn restarted(&self) -> Client {
        Client {
            id: Str::EMPTY,
            generation: -1,
            ..self.clone()
        }
    }

    fn join_request(&self) -> JoinGroupRequest {
        let protocols = self
            .protocols
            .iter()
            .map(|(name, metadata)| JoinGroupRequestProtocol {
                name: (*name).into(),
                metadata: metadata.clone(),
                ..Default::default()
            });
        JoinGroupRequest {
            group_id: GROUP.into(),
            session_timeout_ms: ms(SESSION),
            rebalance_timeout_ms: ms(REBALANCE),
            member_id: self.id.clone(),
            group_instance_id: self.instance.map(Str::from),
            protocol_type: "consumer".into(),
            protocols: protocols.collect(),
            ..Default::default()
        }
    }
}

fn ms(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).expect("short")
}

/// A subscription, encoded in version 3.
fn subscription(topics: &[&'static str]) -> Bytes {
    let subscription = ConsumerProtocolSubscription {
        topics: topics.iter().map(|topic| (*topic).into()).collect(),
        ..Default::default()
    };
    let mut writer = Writer::new();
    writer.int16(3);
    subscription.encode(&mut writer, 3).expect("valid");
    writer.into_bytes()
}

/// A coordinator, and the responses that the test has not consumed yet.
struct Scenario {
    bench: Bench,
    responses: BTreeMap<Waiter, Response>,
}

impl Scenario {
    fn new(properties: &[(&str, &str)]) -> Scenario {
        Scenario {
            bench: Bench::new(properties, &[("topic", 4)]),
            responses: BTreeMap::new(),
        }
    }

    fn send(&mut self, client: &Client, version: i16, request: Request) -> Waiter {
        let (waiter, responses) = self.bench.send(client.name, version, request);
        self.deliver(responses);
        waiter
    }

    fn deliver(&mut self, responses: Vec<(Waiter, Response)>) {
        for (waiter, response) in responses {
            let before = self.responses.insert(waiter, response);
            assert_eq!(before, None, "{waiter:?} got two responses");
        }
        if let Some(Group::Classic(group)) = self.bench.groups.groups.get(GROUP) {
            check(group);
        }
    }

    fn pass(&mut self, time: Duration) {
        let responses = self.bench.pass(time);
        self.deliver(responses);
    }

    fn restart(&mut self) {
        self.bench.restart();
        self.responses.clear();
    }

    fn group(&self) -> &ClassicGroup {
        match self.bench.groups.groups.get(GROUP) {
            Some(Group::Classic(group)) => group,
            other => panic!("no classic group: {other:?}"),
        }
    }

    /// The group's state; `Empty` if the group does not exist.
    fn state(&self) -> State {
        match self.bench.groups.groups.get(GROUP) {
            Some(_) => self.group().state,
            None => State::Empty,
        }
    }

    fn join(&mut self, client: &Client) -> Waiter {
        let request = Request::JoinGroup(client.join_request());
        self.send(client, client.version, request)
    }

    /// Takes the JoinGroup response, if it has been sent.
    fn joined(&mut self, waiter: Waiter) -> Option<JoinGroupResponse> {
        match self.responses.remove(&waiter)? {
            Response::JoinGroup(response) => Some(response),
            other => panic!("{other:?}"),
        }
    }

    /// Joins, and retries with the new member id after MEMBER_ID_REQUIRED.
    fn join_with_id(&mut self, client: &mut Client) -> Waiter {
        let waiter = self.join(client);
        match self.responses.get(&waiter) {
            Some(Response::JoinGroup(first))
                if first.error_code == ErrorCode::MEMBER_ID_REQUIRED =>
            {
                client.id = first.member_id.clone();
                self.responses.remove(&waiter);
                self.join(client)
            }
            _ => waiter,
        }
    }

    /// Expects a successful JoinGroup response, and updates the client from it.
    fn expect_joined(&mut self, client: &mut Client, waiter: Waiter) -> JoinGroupResponse {
        let response = self.joined(waiter).expect("a response");
        assert_eq!(response.error_code, ErrorCode::NONE, "{}", client.name);
        client.id = response.member_id.clone();
        client.generation = response.generation_id;
        response
    }

    /// Sends SyncGroup, with an assignment for each of `members` that contains the member's id.
    fn sync(&mut self, client: &Client, members: &[Str]) -> Waiter {
        let assignments = members.iter().map(|id| SyncGroupRequestAssignment {
            member_id: id.clone(),
            assignment: Bytes::from(format!("assignment of {id}")),
            ..Default::default()
        });
        let request = SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: client.generation,
            member_id: client.id.clone(),
            group_instance_id: client.instance.map(Str::from),
            protocol_type: Some("consumer".into()),
            protocol_name: Some(self.protocol()),
            assignments: assignments.collect(),
            ..Default::default()
        };
        self.send(client, 5, Request::SyncGroup(request))
    }

    fn protocol(&self) -> Str {
        match self.bench.groups.groups.get(GROUP) {
            Some(Group::Classic(group)) => group.protocol.clone().unwrap_or_default(),
            Some(_) | None => Str::EMPTY,
        }
    }

    fn synced(&mut self, waiter: Waiter) -> Option<SyncGroupResponse> {
        match self.responses.remove(&waiter)? {
            Response::SyncGroup(response) => Some(response),
            other => panic!("{other:?}"),
        }
    }

    fn heartbeat(&mut self, client: &Client) -> ErrorCode {
        let request = HeartbeatRequest {
            group_id: GROUP.into(),
            generation_id: client.generation,
            member_id: client.id.clone(),
            group_instance_id: client.instance.map(Str::from),
            ..Default::default()
        };
        let waiter = self.send(client, 4, Request::Heartbeat(request));
        match self.responses.remove(&waiter) {
            Some(Response::Heartbeat(response)) => response.error_code,
            other => panic!("{other:?}"),
        }
    }

    fn leave(
        &mut self,
        client: &Client,
        version: i16,
        members: Vec<MemberIdentity>,
    ) -> LeaveGroupResponse {
        let request = LeaveGroupRequest {
            group_id: GROUP.into(),
            member_id: client.id.clone(),
            members,
            ..Default::default()
        };
        let waiter = self.send(client, version, Request::LeaveGroup(request));
        match self.responses.remove(&waiter) {
            Some(Response::LeaveGroup(response)) => response,
            other => panic!("{other:?}"),
        }
    }

    /// Runs a full rebalance: all clients join and sync.
    fn join_and_sync(&mut self, clients: &mut [&mut Client]) {
        let waiters: Vec<Waiter> = clients
            .iter_mut()
            .map(|client| self.join_with_id(client))
            .collect();
        if self.group().initial_delay.is_some() {
            self.pass(INITIAL_DELAY * 2);
        }
        let mut joined = Vec::new();
        for (client, waiter) in clients.iter_mut().zip(waiters) {
            joined.push(self.expect_joined(client, waiter));
        }
        self.sync_all(clients, &joined);
    }

    /// The clients that have joined send SyncGroup, the leader last.
    fn sync_all(&mut self, clients: &mut [&mut Client], joined: &[JoinGroupResponse]) {
        let is_leader = |client: &Client| client.id == joined[0].leader;
        let leader = clients.iter().position(|client| is_leader(client));
        let leader = leader.expect("the leader is one of them");
        let members = joined[leader].members.iter();
        let members: Vec<Str> = members.map(|member| member.member_id.clone()).collect();
        let mut waiters = Vec::new();
        for client in clients.iter().filter(|client| !is_leader(client)) {
            waiters.push((client.id.clone(), self.sync(client, &[])));
        }
        let last = self.sync(clients[leader], &members);
        waiters.push((clients[leader].id.clone(), last));
        for (id, waiter) in waiters {
            let response = self.synced(waiter).expect("an assignment");
            assert_eq!(response.error_code, ErrorCode::NONE);
            assert_eq!(response.assignment, format!("assignment of {id}"));
            let client = clients.iter_mut().find(|client| client.id == id);
            client.expect("one of them").assignment = response.assignment;
        }
        assert_eq!(self.group().state, State::Stable);
    }
}

/// The invariants of a group, checked after every step.
fn check(group: &ClassicGroup) {
    let members = group.members.values();
    let joined = members
        .clone()
        .filter(|member| member.join.is_some())
        .count();
    assert_eq!(group.joined, joined);
    let pending = group.pending.iter().map(|id| id.len() + 64);
    let held: usize = members.clone().map(|member| member.held_bytes()).sum();
    assert_eq!(group.held_bytes, held + pending.sum::<usize>());
    let mut supporters: BTreeMap<Str, usize> = BTreeMap::new();
    for protocol in members.clone().flat_map(|protocol| &protocol.protocols) {
        *supporters.entry(protocol.name.clone()).or_default() += 1;
    }
    assert_eq!(group.supporters, supporters);
    let instances = group.members.iter();
    let instances: BTreeMap<Str, Str> = instances
        .filter_map(|(id, member)| Some((member.instance.clone()?, id.clone())))
        .collect();
    assert_eq!(group.instances, instances);
    assert!(
        group
            .unsynced
            .iter()
            .all(|id| group.members.contains_key(id))
    );
    match &group.leader {
        Some(leader) => assert!(group.members.contains_key(leader)),
        None => assert!(group.members.is_empty()),
    }
    if group.state == State::Empty {
        assert!(group.members.is_empty());
    }
    if group.state != State::PreparingRebalance {
        assert!(joined == 0 && group.initial_delay.is_none());
    }
    if group.state != State::CompletingRebalance {
        assert!(members.clone().all(|member| member.sync.is_none()));
    }
}
