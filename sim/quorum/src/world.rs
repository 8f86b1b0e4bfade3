//! The event loop: steps the nodes, carries out their effects, and passes each step to the checker.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use trialog_base::io::{ConnectError, Cx, Effect, Token};
use trialog_base::peer::PeerInput;
use trialog_base::time::Instant;
use trialog_log::LogEvent;
use trialog_quorum::Quorum;
use trialog_sim_harness::{Checked, Invariant, Runtime, require};
use trialog_wire::ids::{ConnId, LeaderEpoch};
use trialog_wire::wire::{ApiKey, Parts};

use crate::checker::Checker;
use crate::log::{LOG, MemoryLog};
use crate::network::{Endpoint, Network, Side};
use crate::process::Process;
use crate::setup::{Setup, node_id};

/// So many steps at one instant are a busy loop.
const STEPS_AT_ONCE_MAX: u32 = 1_000;

#[derive(Debug)]
enum Input {
    Start,
    Peer(PeerInput),
    /// Has the election's epoch if it responds to a Vote.
    Response(ConnId, Bytes, Option<LeaderEpoch>),
    Request(ConnId, Bytes),
    Disconnected(ConnId),
    Disk(u64),
}

#[derive(Debug, Default)]
pub struct Node {
    pub process: Option<Process>,
    pub paused_until: Instant,
    pub disk_stalled_until: Instant,
    pub snapshots_fail_until: Instant,
    incarnation: u64,
    wakeup: Option<Instant>,
}

#[derive(Debug)]
pub struct World {
    pub runtime: Runtime,
    pub setup: Setup,
    pub nodes: Vec<Node>,
    /// The disk of each node, and then those that were replaced.
    pub disks: Vec<MemoryLog>,
    pub network: Network,
    pub checker: Checker,
    pub steps: u64,
    /// The node whose role, vote or voters changed last, or whose log shrank, with that step.
    pub last_change: (usize, u64),
    /// No message or disk operation is slow any more.
    pub is_fault_free: bool,
    /// A node has lost its disk, or both records of its vote.
    pub has_lost_files: bool,
    /// By time, and then by the order of scheduling.
    queue: BTreeMap<(Instant, u64), (Endpoint, Input)>,
    scheduled: u64,
    steps_at_once: u32,
}

impl World {
    pub fn new(mut runtime: Runtime) -> World {
        let setup = Setup::draw(&mut runtime.draws);
        runtime.note(format_args!("{setup}"));
        let mut world = World {
            runtime,
            nodes: (0..setup.nodes).map(|_| Node::default()).collect(),
            disks: (0..setup.nodes).map(|node| setup.format(node)).collect(),
            network: Network::default(),
            checker: Checker::new(setup.initial_voters()),
            setup,
            steps: 0,
            last_change: (0, 0),
            is_fault_free: false,
            has_lost_files: false,
            queue: BTreeMap::new(),
            scheduled: 0,
            steps_at_once: 0,
        };
        for node in 0..world.nodes.len() {
            world.schedule(Instant(0), world.endpoint(node), Input::Start);
        }
        world
    }

    pub fn quorum(&self, node: usize) -> Option<&Quorum> {
        Some(&self.nodes[node].process.as_ref()?.quorum)
    }

    /// The nodes that believe that they lead, and are not paused.
    pub fn leaders(&self) -> impl Iterator<Item = (usize, &Process)> {
        let nodes = self.nodes.iter().enumerate();
        let awake = nodes.filter(|(_, node)| node.paused_until <= self.runtime.now());
        let running = awake.filter_map(|(index, node)| Some((index, node.process.as_ref()?)));
        running.filter(|(_, process)| process.quorum.is_leading())
    }

    /// Runs until `is_done`, and returns false if `timeout` passes first.
    pub fn run_until(
        &mut self,
        timeout: Duration,
        is_done: impl Fn(&World) -> bool,
    ) -> Checked<bool> {
        let deadline = self.runtime.now() + timeout;
        while !is_done(self) {
            if !self.step(deadline)? {
                self.runtime.advance(deadline);
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Ends a node's process without a word to its peers, and starts the next one at `start_at`.
    pub fn crash(&mut self, node: usize, start_at: Instant) {
        self.nodes[node] = Node {
            incarnation: self.nodes[node].incarnation + 1,
            ..Node::default()
        };
        self.disks[node].crash(&mut self.runtime.draws);
        self.checker.on_crash(node_id(node));
        self.schedule(start_at, self.endpoint(node), Input::Start);
    }

    /// Resets the connections to a node.
    pub fn disconnect_clients(&mut self, node: usize) {
        let process = self.nodes[node].process.as_mut();
        let server = process.map(|process| std::mem::take(&mut process.server));
        for conn in server.unwrap_or_default().connections() {
            self.send(conn, Side::Client, Input::Peer(PeerInput::Closed(conn)));
        }
    }

    /// One step of a node, if it runs.
    pub fn call(
        &mut self,
        node: usize,
        call: impl FnOnce(&mut Process, &mut Cx, &mut MemoryLog),
    ) -> Checked {
        let Some(process) = &mut self.nodes[node].process else {
            return Ok(());
        };
        let (id, log) = (node_id(node), &mut self.disks[node]);
        let role = |quorum: &Quorum| {
            let status = quorum.status();
            (
                status.state,
                status.epoch,
                status.vote,
                quorum.voters_offset(),
            )
        };
        let (old_role, old) = (role(&process.quorum), process.quorum.status());
        let (responses, effects) = self.runtime.call_on(id.0, |cx| {
            call(process, cx, log);
            process.finish_step(cx, log)
        })?;
        let responses = responses
            .map_err(|why| (Invariant::NodeInvariant, format!("node {id} exits: {why}")))?;
        let new = process.quorum.status();
        if role(&process.quorum) != old_role || new.log_end < old.log_end {
            self.last_change = (node, self.steps);
            self.runtime.note(format_args!(
                "  node {id}: {} in epoch {}, leader {}, vote {}, voters {:?}, log {}..{}",
                new.state,
                new.epoch,
                new.leader,
                new.vote,
                Vec::from_iter(process.quorum.voters().keys().map(|key| key.id.0)),
                log.start(),
                log.end()
            ));
        }
        self.checker
            .on_step(process, &self.disks[node], &self.disks)?;
        self.nodes[node].wakeup = process.next_wakeup();
        for (conn, response) in responses {
            if let Some((epoch, candidate)) = response.vote {
                self.checker.on_vote(&self.disks[node], epoch, candidate)?;
            }
            let frame = without_length(&response.frame);
            let input = Input::Response(conn, frame, response.election_epoch);
            self.send(conn, Side::Client, input);
        }
        self.start_disk_operations(node)?;
        effects
            .into_iter()
            .try_for_each(|effect| self.carry_out(node, effect))
    }

    /// Runs the next input or timer. Returns false if there is none up to `deadline`.
    fn step(&mut self, deadline: Instant) -> Checked<bool> {
        let timers =
            self.nodes.iter().enumerate().filter_map(|(index, node)| {
                Some((node.wakeup?.max(node.paused_until), Some(index)))
            });
        let input = self.queue.first_key_value().map(|((at, _), _)| (*at, None));
        let Some((at, timer)) = timers.chain(input).min().filter(|(at, _)| *at <= deadline) else {
            return Ok(false);
        };
        if at > self.runtime.now() {
            self.steps_at_once = 0;
        }
        self.runtime.advance(at);
        self.steps += 1;
        if let Some(node) = timer {
            self.steps_at_once += 1;
            require!(
                self.steps_at_once < STEPS_AT_ONCE_MAX,
                Progress,
                "the timer of node {} is due again and again",
                node_id(node)
            );
            self.call(node, |process, cx, log| process.quorum.on_wakeup(cx, log))?;
        } else if let Some(((_, order), (to, input))) = self.queue.pop_first() {
            let resumes_at = self.nodes[to.node].paused_until;
            if resumes_at > at {
                self.queue.insert((resumes_at, order), (to, input));
            } else if to == self.endpoint(to.node) {
                self.deliver(to.node, input)?;
            } else if let Input::Request(conn, _) = input {
                self.send(conn, Side::Client, Input::Peer(PeerInput::Closed(conn)));
            }
        }
        Ok(true)
    }

    fn deliver(&mut self, node: usize, input: Input) -> Checked {
        let id = node_id(node);
        match input {
            Input::Start => {
                self.runtime.note(format_args!("  node {id} starts"));
                self.nodes[node].process = Some(Process::new(self.setup.config(node)));
                self.call(node, |process, cx, log| process.quorum.start(cx, log, LOG))
            }
            Input::Peer(input) => self.call(node, |process, cx, log| {
                process
                    .quorum
                    .on_peers(cx, log, |peers, cx| peers.on_input(cx, input));
            }),
            Input::Response(conn, frame, epoch) => self.deliver_response(node, conn, frame, epoch),
            Input::Request(conn, frame) => {
                self.runtime.note_io(format_args!(
                    "node {id} receives {} on connection {}",
                    api_name(&frame),
                    conn.0
                ));
                self.call(node, |process, _, _| process.server.receive(conn, frame))
            }
            Input::Disconnected(conn) => {
                self.call(node, |process, _, _| process.server.close(conn))
            }
            Input::Disk(operation) => self.complete_disk_operation(node, operation),
        }
    }

    /// A Vote response of an earlier epoch must neither win nor lose the receiver's campaign.
    fn deliver_response(
        &mut self,
        node: usize,
        conn: ConnId,
        frame: Bytes,
        election_epoch: Option<LeaderEpoch>,
    ) -> Checked {
        let (id, bytes) = (node_id(node), frame.len());
        self.runtime.note_io(format_args!(
            "node {id} receives a response of {bytes} bytes on connection {}",
            conn.0
        ));
        let mut is_ended_by_outdated = false;
        self.call(node, |process, cx, log| {
            let quorum = &mut process.quorum;
            let before = quorum.status();
            // The step also handles any queued failures of other requests.
            let must_keep_role = election_epoch.is_some_and(|epoch| epoch < before.epoch)
                && matches!(before.state, "prospective" | "candidate")
                && !quorum.peers().has_replies();
            quorum.on_peers(cx, log, |peers, cx| {
                peers.on_input(cx, PeerInput::Frame(conn, frame))
            });
            is_ended_by_outdated = must_keep_role && quorum.status().state != before.state;
        })?;
        require!(
            !is_ended_by_outdated,
            Fencing,
            "node {id} ends its campaign because of a Vote response of an earlier epoch"
        );
        Ok(())
    }

    fn start_disk_operations(&mut self, node: usize) -> Checked {
        for operation in self.disks[node].take_issued() {
            if let Some((name, file)) = self.disks[node].written_by(operation) {
                self.runtime
                    .note_io(format_args!("node {} writes {name}", node_id(node)));
                self.checker.on_write(node_id(node), name, file)?;
            }
            if let Some(epoch) = self.quorum(node).map(Quorum::epoch) {
                (self.checker).on_operation(&self.disks[node], operation, epoch)?;
            }
            let start = self.runtime.now().max(self.nodes[node].disk_stalled_until);
            // A truncation recovers the log, which takes many syncs.
            let count = if self.disks[node].is_truncation(operation) {
                self.runtime.draws.pick(&[5, 100])
            } else {
                1
            };
            let at = start + self.latency(self.setup.disk_us * count);
            self.schedule(at, self.endpoint(node), Input::Disk(operation));
        }
        Ok(())
    }

    fn complete_disk_operation(&mut self, node: usize, operation: u64) -> Checked {
        let id = node_id(node);
        if self.runtime.now() < self.nodes[node].snapshots_fail_until
            && let Some(event) = self.disks[node].fail_snapshot_write(operation)
        {
            self.runtime
                .note(format_args!("  node {id} fails to write a snapshot"));
            return self.call(node, |process, cx, log| {
                process.quorum.on_log_event(cx, log, &event);
            });
        }
        if let Some((name, _)) = self.disks[node].written_by(operation) {
            self.runtime
                .note_io(format_args!("node {id} has synced {name}"));
        }
        let Some(event) = self.disks[node].complete(operation) else {
            return Ok(());
        };
        if let LogEvent::Acknowledged(_, end) = event {
            self.runtime
                .note_io(format_args!("node {id} has synced its log up to {end}"));
        } else if let LogEvent::Truncated(_, end) = event {
            self.runtime
                .note(format_args!("  node {id} has truncated its log to {end}"));
        }
        self.call(node, |process, cx, log| {
            if !process.quorum.on_log_event(cx, log, &event) {
                process.server.on_log_event(&process.quorum, &event);
            }
        })
    }

    fn carry_out(&mut self, node: usize, effect: Effect) -> Checked {
        match effect {
            Effect::Connect {
                token,
                port,
                timeout,
                ..
            } => self.connect(node, usize::from(port) - 1, token, timeout),
            Effect::Send { conn, parts } => {
                let (id, frame) = (node_id(node), without_length(&parts));
                self.runtime.note_io(format_args!(
                    "node {id} sends {} on connection {}",
                    api_name(&frame),
                    conn.0
                ));
                self.check_request(node, self.network.server_of(conn), frame.clone())?;
                self.send(conn, Side::Server, Input::Request(conn, frame));
            }
            Effect::Close { conn, .. } => self.send(conn, Side::Server, Input::Disconnected(conn)),
            Effect::FrameLimit { .. } => {}
            Effect::Disk { .. }
            | Effect::Work { .. }
            | Effect::Pause { .. }
            | Effect::Resume { .. }
            | Effect::Spill { .. }
            | Effect::Object { .. }
            | Effect::Sasl { .. }
            | Effect::Halt { .. } => {
                return Err((
                    Invariant::Boundary,
                    "the quorum requests an effect that does not concern its connections"
                        .to_owned(),
                ));
            }
        }
        Ok(())
    }

    fn connect(&mut self, from: usize, to: usize, token: Token, timeout: Duration) {
        let now = self.runtime.now();
        let open_at = self
            .network
            .open_at(from, to)
            .max(self.network.open_at(to, from));
        let at = now.max(open_at) + self.latency(self.setup.network_us);
        let result = if at > now + timeout {
            PeerInput::ConnectFailed(token, ConnectError::TimedOut)
        } else if self.nodes[to].process.is_none() || self.network.rejects(from, to, now) {
            PeerInput::ConnectFailed(token, ConnectError::ConnectionRefused)
        } else {
            PeerInput::Connected(
                token,
                self.network.connect(self.endpoint(from), self.endpoint(to)),
            )
        };
        self.schedule(
            at.min(now + timeout),
            self.endpoint(from),
            Input::Peer(result),
        );
    }

    fn send(&mut self, conn: ConnId, to: Side, input: Input) {
        let latency = self.latency(self.setup.network_us);
        let (receiver, at) = self.network.route(conn, to, self.runtime.now(), latency);
        self.schedule(at, receiver, input);
    }

    /// A few operations take as long as an election.
    fn latency(&mut self, usual_us: u64) -> Duration {
        let draws = &mut self.runtime.draws;
        let max_us = match draws.below(200) {
            _ if self.is_fault_free => 2_000,
            0 => 4_000_000,
            1..5 => 400_000,
            _ => usual_us,
        };
        Duration::from_micros(draws.between(1, max_us))
    }

    fn schedule(&mut self, at: Instant, to: Endpoint, input: Input) {
        self.scheduled += 1;
        self.queue.insert((at, self.scheduled), (to, input));
    }

    fn endpoint(&self, node: usize) -> Endpoint {
        let incarnation = self.nodes[node].incarnation;
        Endpoint { node, incarnation }
    }
}

fn without_length(frame: &Parts) -> Bytes {
    frame.to_bytes().slice(size_of::<i32>()..)
}

fn api_name(request: &[u8]) -> &'static str {
    ApiKey::from_code(i16::from_be_bytes([request[0], request[1]])).map_or("?", |api| api.name())
}
