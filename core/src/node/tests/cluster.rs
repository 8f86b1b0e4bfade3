//! A cluster of three nodes, for tests of elections, durability and the clients' view. Disk operations complete at once, and messages take a
//! millisecond.

mod controllers;
mod limits;
mod operators;
mod relaxed_replicas;
mod voters;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use trialog_base::config::Config;
use trialog_base::event::Event;
use trialog_base::io::{
    Boot, CloseReason, ConnectError, Effect, Effects, Halt, Input, ListenerBoot, LogDirBoot,
};
use trialog_base::mark::MarkId;
use trialog_base::time::{Instant, Now, WallMs};
use trialog_base::work;
use trialog_test_disk::Disk;
use trialog_wire::create_topics_request::CreatableTopic;
use trialog_wire::delete_topics_request::DeleteTopicState;
use trialog_wire::ids::{ConnId, DirId, ListenerId, Uuid};
use trialog_wire::{
    CreateTopicsRequest, DeleteTopicsRequest, DescribeQuorumRequest, ErrorCode, FrameDecoder,
    InitProducerIdRequest, MetadataRequest, Request, decode_response, request_frame,
};
use trialog_wire::{VoteRequest, describe_quorum_request, vote_request};

use super::clients::{fetch, fetched, produced};
use super::world::batch;
use crate::node::Node;

const ROOT: DirId = DirId(1);
/// The handles of a node's log directories. Most tests configure only the first.
const ROOTS: [DirId; 2] = [ROOT, DirId(2)];
const MESSAGE: Duration = Duration::from_millis(1);
const VOTERS: &str = "1@node-1:9093,2@node-2:9093,3@node-3:9093";

pub(super) struct Member {
    pub(super) node: Option<Node>,
    config: Config,
    pub(super) disk: Disk,
    incarnation: u8,
    pub(super) events: Vec<Event>,
    pub(super) marks: Vec<MarkId>,
}

/// A network event for a node or the client.
#[derive(Debug)]
pub(super) enum Message {
    Opened(ConnId, ListenerId),
    Connected(trialog_base::io::Token, ConnId),
    ConnectFailed(trialog_base::io::Token),
    Frame(ConnId, Bytes),
    Closed(ConnId),
}

pub(super) struct Cluster {
    pub(super) now: Now,
    pub(super) members: Vec<Member>,
    queue: BTreeMap<(Instant, u64), (usize, Message)>,
    /// The other end of each connection; a client's has none.
    ends: BTreeMap<(usize, ConnId), (usize, ConnId)>,
    responses: BTreeMap<(usize, ConnId), VecDeque<Bytes>>,
    /// The members that are isolated from all others.
    pub(super) isolated: Vec<usize>,
    nth: u64,
}

impl Cluster {
    pub(super) fn new() -> Cluster {
        Cluster::with(&[])
    }

    pub(super) fn with(more: &[(&str, &str)]) -> Cluster {
        let mut cluster = Cluster::formatted(VOTERS, more);
        (0..3).for_each(|at| cluster.start(at));
        cluster
    }

    /// Node 1 runs alone; the machines of the others are formatted.
    pub(super) fn alone() -> Cluster {
        let mut cluster = Cluster::formatted(VOTERS, &[]);
        let one = Cluster::formatted("1@node-1:9093", &[]).members.remove(0);
        cluster.members[0] = one;
        cluster.start(0);
        cluster
    }

    pub(super) fn formatted(voters: &str, more: &[(&str, &str)]) -> Cluster {
        let members = [1, 2, 3]
            .into_iter()
            .filter(|id| voters.contains(&format!("{id}@")));
        let members = members.map(|id| {
            let host = format!("node-{id}");
            let listeners = format!("PLAINTEXT://{host}:9092,CONTROLLER://{host}:9093");
            let mut properties = vec![
                ("controller.quorum.voters", voters),
                ("listeners", listeners.as_str()),
            ];
            properties.extend(more);
            let config = Config::single(id, &["/data"], &properties).expect("valid");
            let mut disk = Disk::write_through(ROOT);
            super::format(&mut disk, &config);
            Member {
                node: None,
                config,
                disk,
                incarnation: 0,
                events: Vec::new(),
                marks: Vec::new(),
            }
        });
        Cluster {
            now: Now {
                mono: Instant(1),
                wall: WallMs(1_700_000_000_000),
            },
            members: members.collect(),
            queue: BTreeMap::new(),
            ends: BTreeMap::new(),
            responses: BTreeMap::new(),
            isolated: Vec::new(),
            nth: 0,
        }
    }

    /// Gives the machine a newly formatted disk.
    pub(super) fn wipe(&mut self, at: usize) {
        let member = &mut self.members[at];
        member.disk = Disk::write_through(ROOT);
        let directory = Uuid([100 + 10 * member.incarnation + at as u8; 16]);
        super::format_as(&mut member.disk, &member.config, directory);
    }

    pub(super) fn start(&mut self, at: usize) {
        let member = &mut self.members[at];
        member.incarnation += 1;
        member.events.clear();
        let listener = |name: &str, port| ListenerBoot {
            name: name.to_owned(),
            host: format!("node-{}", at + 1),
            port,
        };
        let paths = member.config.log_dirs().iter();
        let log_dirs = paths.zip(ROOTS).map(|(path, dir)| LogDirBoot {
            dir,
            path: path.clone(),
            fingerprint: 0,
            created_ns: 0,
            copied: false,
        });
        let boot = Boot {
            boot_id: [member.incarnation; 16],
            journal_dir: None,
            log_dirs: log_dirs.collect(),
            listeners: vec![listener("PLAINTEXT", 9092), listener("CONTROLLER", 9093)],
        };
        let seed = [member.incarnation * 3 + at as u8; 32];
        member.node = Some(Node::new(member.config.clone(), seed, boot));
        self.step(at, Input::Start);
    }

    /// The machine loses power.
    pub(super) fn kill(&mut self, at: usize) {
        self.members[at].node = None;
        self.members[at].disk.close_all();
        let range = (at, ConnId(0))..=(at, ConnId(u64::MAX));
        let conns: Vec<(usize, ConnId)> = self.ends.range(range).map(|(end, _)| *end).collect();
        for (at, conn) in conns {
            self.hang_up(at, conn);
        }
    }

    pub(super) fn hang_up(&mut self, at: usize, conn: ConnId) {
        if let Some((other, conn)) = self.ends.remove(&(at, conn)) {
            self.ends.remove(&(other, conn));
            self.send(other, Message::Closed(conn));
        }
    }

    /// Isolates this member from all others, in both directions.
    pub(super) fn isolate(&mut self, at: usize) {
        self.isolated.push(at);
    }

    pub(super) fn conn(&mut self) -> ConnId {
        self.nth += 1;
        ConnId(self.nth)
    }

    pub(super) fn send(&mut self, to: usize, message: Message) {
        self.nth += 1;
        self.queue
            .insert((self.now.mono + MESSAGE, self.nth), (to, message));
    }

    /// The frames that are on their way to a member.
    pub(super) fn frames_to(&mut self, at: usize) -> impl Iterator<Item = &mut Bytes> {
        self.queue.values_mut().filter_map(move |(to, message)| {
            let Message::Frame(_, frame) = message else {
                return None;
            };
            (*to == at).then_some(frame)
        })
    }

    pub(super) fn step(&mut self, at: usize, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let Some(node) = &mut self.members[at].node else {
                return;
            };
            let mut out = Effects::default();
            node.step(self.now, input, &mut out);
            node.check();
            for event in out.events {
                match event {
                    Event::Mark(mark) => self.members[at].marks.push(mark),
                    other => self.members[at].events.push(other),
                }
            }
            for effect in out.effects {
                self.carry_out(at, effect, &mut inputs);
            }
        }
    }

    pub(super) fn carry_out(&mut self, at: usize, effect: Effect, inputs: &mut VecDeque<Input>) {
        match effect {
            Effect::Disk { token, op, .. } => {
                let result = self.members[at].disk.run(op);
                inputs.push_back(Input::Disk { token, result });
            }
            Effect::Work { token, job } => {
                let result = work::run(job);
                inputs.push_back(Input::Worked { token, result });
            }
            Effect::Connect {
                token, host, port, ..
            } => {
                let listener = ListenerId(port - 9092);
                let other = host
                    .trim_start_matches("node-")
                    .parse::<usize>()
                    .expect("a member")
                    - 1;
                let reached = !self.isolated.contains(&at) && !self.isolated.contains(&other);
                if self.members[other].node.is_none() || !reached {
                    return self.send(at, Message::ConnectFailed(token));
                }
                let (here, there) = (self.conn(), self.conn());
                self.ends.insert((at, here), (other, there));
                self.ends.insert((other, there), (at, here));
                self.send(other, Message::Opened(there, listener));
                self.send(at, Message::Connected(token, here));
            }
            Effect::Send { conn, parts } => {
                let bytes = parts.len() as u64;
                let mut frames = FrameDecoder::new(u32::MAX);
                frames.push(&parts.to_bytes());
                let frame = frames.next_frame().expect("fits").expect("a whole frame");
                match self.ends.get(&(at, conn)).copied() {
                    Some((other, there)) => self.send(other, Message::Frame(there, frame)),
                    None => {
                        if let Some(responses) = self.responses.get_mut(&(at, conn)) {
                            responses.push_back(frame);
                        }
                    }
                }
                inputs.push_back(Input::Sent { conn, bytes });
            }
            Effect::Close { conn, .. } => {
                self.hang_up(at, conn);
                self.responses.remove(&(at, conn));
                let reason = CloseReason::CoreClosed;
                inputs.push_back(Input::Closed { conn, reason });
            }
            Effect::Halt { halt } => {
                assert_eq!(halt, Halt::Clean, "node {}", at + 1);
                self.kill(at);
            }
            Effect::Object { .. } => panic!("no topic is tiered"),
            Effect::Sasl { .. } => panic!("no listener has SASL"),
            Effect::Pause { .. }
            | Effect::Resume { .. }
            | Effect::Spill { .. }
            | Effect::FrameLimit { .. } => {}
        }
    }

    pub(super) fn deliver(&mut self, to: usize, message: Message) {
        if self.isolated.contains(&to) && !matches!(message, Message::ConnectFailed(_)) {
            return;
        }
        match message {
            Message::Opened(conn, listener) => self.step(
                to,
                Input::Opened {
                    conn,
                    listener,
                    peer: "10.0.0.1:5000".to_owned(),
                },
            ),
            Message::Connected(token, conn) => self.step(to, Input::Connected { token, conn }),
            Message::ConnectFailed(token) => {
                let reason = ConnectError::ConnectionRefused;
                self.step(to, Input::ConnectFailed { token, reason });
            }
            Message::Frame(conn, frame) => {
                let sender = self.ends.get(&(to, conn));
                if sender.is_none_or(|(from, _)| !self.isolated.contains(from)) {
                    self.step(to, Input::Frame { conn, frame });
                }
            }
            Message::Closed(conn) => {
                let reason = CloseReason::PeerClosed;
                self.step(to, Input::Closed { conn, reason });
            }
        }
    }

    /// Runs the cluster until `done`, up to a time limit.
    pub(super) fn until(
        &mut self,
        most: Duration,
        mut done: impl FnMut(&mut Cluster) -> bool,
    ) -> bool {
        let end = self.now.mono + most;
        let mut spins = (self.now.mono, 0);
        loop {
            spins = match spins {
                (at, so_far) if at == self.now.mono => (at, so_far + 1),
                _ => (self.now.mono, 0),
            };
            if spins.1 > 20_000 {
                let wakes = self
                    .members
                    .iter()
                    .filter_map(|member| member.node.as_ref());
                let wakes: Vec<_> = wakes.map(Node::next_wakeup).collect();
                panic!("a node spins: {wakes:?} at {:?}", self.now.mono);
            }
            if done(self) {
                return true;
            }
            let wakes = self.members.iter().enumerate().filter_map(|(at, member)| {
                let (due, _) = member.node.as_ref()?.next_wakeup()?;
                Some((due.max(self.now.mono), at))
            });
            let wake = wakes.min();
            let message = self.queue.first_key_value().map(|(key, _)| key.0);
            let next = [wake.map(|(due, _)| due), message]
                .into_iter()
                .flatten()
                .min();
            let Some(next) = next.filter(|next| *next <= end) else {
                self.pass_to(end);
                return done(self);
            };
            self.pass_to(next);
            match wake.filter(|(due, _)| *due <= next) {
                Some((_, at)) => self.step(at, Input::Wakeup),
                None => {
                    if let Some((_, (to, message))) = self.queue.pop_first() {
                        self.deliver(to, message);
                    }
                }
            }
        }
    }

    pub(super) fn pass_to(&mut self, mono: Instant) {
        let passed = mono.since(self.now.mono);
        self.now.wall.0 += i64::try_from(passed.as_millis()).expect("short");
        self.now.mono = self.now.mono.max(mono);
    }

    pub(super) fn ready(&self, at: usize) -> bool {
        let node = self.members[at].node.as_ref();
        node.is_some_and(Node::is_ready)
    }

    pub(super) fn leader(&self) -> Option<usize> {
        let leads = |member: &Member| {
            let node = member.node.as_ref();
            node.is_some_and(|node| node.controller.is_active())
        };
        let leaders = self.members.iter().enumerate();
        let mut leaders =
            leaders.filter(|(at, member)| leads(member) && !self.isolated.contains(at));
        leaders.next().map(|(at, _)| at)
    }

    pub(super) fn all_ready(&mut self) {
        let ready = |cluster: &mut Cluster| (0..3).all(|at| cluster.ready(at));
        let became = self.until(Duration::from_secs(30), ready);
        assert!(became, "{}", self.summary());
    }

    pub(super) fn summary(&self) -> String {
        let summary = |member: &Member| {
            let node = member.node.as_ref();
            let quorum = node.map(|node| (node.quorum.epoch(), node.quorum.leader()));
            format!("{quorum:?} {:?} {:?}", member.marks, member.events)
        };
        self.members
            .iter()
            .map(summary)
            .collect::<Vec<_>>()
            .join("\n")
    }

    /// Sends a request to a node as a client, and waits for the response.
    pub(super) fn call<R: Request>(&mut self, at: usize, version: i16, request: &R) -> R::Response {
        let conn = self.send_request(at, version, request);
        self.receive::<R>(at, version, conn)
    }

    pub(super) fn send_request<R: Request>(
        &mut self,
        at: usize,
        version: i16,
        request: &R,
    ) -> ConnId {
        let at = (at, ListenerId(0));
        self.send_to(at, version, request)
    }

    pub(super) fn send_to<R: Request>(
        &mut self,
        target: (usize, ListenerId),
        version: i16,
        request: &R,
    ) -> ConnId {
        let conn = self.conn();
        self.send_on(conn, target, version, request)
    }

    pub(super) fn send_on<R: Request>(
        &mut self,
        conn: ConnId,
        (at, listener): (usize, ListenerId),
        version: i16,
        request: &R,
    ) -> ConnId {
        self.step(
            at,
            Input::Opened {
                conn,
                listener,
                peer: "10.0.0.9:5000".to_owned(),
            },
        );
        self.send_next(at, conn, version, request);
        conn
    }

    /// Sends a request on a connection that is open.
    pub(super) fn send_next<R: Request>(
        &mut self,
        at: usize,
        conn: ConnId,
        version: i16,
        request: &R,
    ) {
        self.responses.insert((at, conn), VecDeque::new());
        let parts = request_frame(version, 1, Some("test".into()), request).expect("fits");
        let frame = parts.to_bytes().slice(4..);
        self.step(at, Input::Frame { conn, frame });
    }

    pub(super) fn receive<R: Request>(
        &mut self,
        at: usize,
        version: i16,
        conn: ConnId,
    ) -> R::Response {
        let has_responded = self.until(Duration::from_secs(40), |cluster| {
            cluster
                .responses
                .get(&(at, conn))
                .is_none_or(|responses| !responses.is_empty())
        });
        assert!(
            has_responded,
            "no response from node {}: {}",
            at + 1,
            self.summary()
        );
        let frame = self
            .responses
            .remove(&(at, conn))
            .and_then(|mut responses| responses.pop_front());
        let frame = frame.expect("the connection was closed");
        decode_response::<R>(frame, version).expect("a response").1
    }

    pub(super) fn create(&mut self, at: usize, name: &'static str, num_partitions: i32) -> Uuid {
        self.create_copied(at, name, num_partitions, 1)
    }

    pub(super) fn create_copied(
        &mut self,
        at: usize,
        name: &'static str,
        num_partitions: i32,
        replication_factor: i16,
    ) -> Uuid {
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions,
            replication_factor,
            ..Default::default()
        };
        let request = CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: 10_000,
            ..Default::default()
        };
        let response = self.call(at, 7, &request);
        assert_eq!(
            response.topics[0].error_code,
            ErrorCode::NONE,
            "{response:?}"
        );
        self.all_led();
        response.topics[0].topic_id
    }

    pub(super) fn delete(&mut self, at: usize, name: &'static str) {
        let request = DeleteTopicsRequest {
            topics: vec![DeleteTopicState {
                name: Some(name.into()),
                ..Default::default()
            }],
            timeout_ms: 10_000,
            ..Default::default()
        };
        let response = self.call(at, 6, &request);
        assert_eq!(response.responses[0].error_code, ErrorCode::NONE);
    }

    /// Waits until all reachable nodes have the same metadata, and each partition on a running node has a leader.
    pub(super) fn all_led(&mut self) {
        let led = self.until(Duration::from_secs(20), |cluster| {
            let members = cluster.members.iter().enumerate();
            let members = members.filter(|(at, _)| !cluster.isolated.contains(at));
            let nodes: Vec<&Node> = members
                .filter_map(|(_, member)| member.node.as_ref())
                .collect();
            let end = nodes.iter().map(|node| node.quorum.next_offset()).max();
            nodes.iter().all(|node| {
                let topics = node.image().topics.iter();
                let mut partitions = topics.flat_map(|topic| topic.partitions.values());
                Some(node.image().offset.next()) == end
                    && partitions.all(|partition| {
                        let at = partition.replicas[0] as usize - 1;
                        let runs =
                            cluster.members[at].node.is_some() && !cluster.isolated.contains(&at);
                        partition.leader.0 > 0 || !runs
                    })
            })
        });
        assert!(led, "{}", self.summary());
    }

    /// The topics and their partitions' leaders, as a node reports them.
    pub(super) fn topics(&mut self, at: usize) -> BTreeMap<String, Vec<i32>> {
        let request = MetadataRequest {
            topics: None,
            ..Default::default()
        };
        let response = self.call(at, 12, &request);
        let topics = response.topics.into_iter().map(|topic| {
            let name = topic.name.expect("named").as_str().to_owned();
            let leaders = topic.partitions.iter().map(|partition| partition.leader_id);
            (name, leaders.collect())
        });
        topics.collect()
    }
}
