//! Collects events from the inputs, effects and state of nodes.
//!
//! A [`Tracer`] observes nodes from outside, so it never changes a run. An untraced run has no
//! tracer and builds no event.
#![forbid(unsafe_code)]

mod cleaning;
mod disk;
mod files;
mod groups;
mod io;
mod messages;
mod metadata;
mod recovery;
mod replicas;
mod transactions;
mod wire;

use std::collections::BTreeMap;

use trialog_base::collect::map_of;
use trialog_base::config::{BrokerKey, broker_key};
use trialog_base::io::{DiskDone, DiskOp, Effect, Effects, Input, Token};
use trialog_base::time::Now;
use trialog_coordinator::TraceEvent;
use trialog_core::node::Node;
use trialog_sim_base::disk::Disk;

use crate::cleaning::Cleaner;
use crate::disk::WatchedLog;
use crate::files::Files;
use crate::groups::Groups;
use crate::messages::{Connections, Frame, InTransit};
use crate::metadata::{Elections, Metadata};
use crate::recovery::Recoveries;
use crate::replicas::Replicas;
use crate::transactions::Transactions;
use trialog_sim_trace::Decision;
use trialog_sim_trace::SLOW;
use trialog_sim_trace::{Event, Kind, Rank, Status};

/// The properties that a reader needs to understand the timing of failovers and evictions.
const SETTINGS: [BrokerKey<i64>; 7] = [
    broker_key::MIN_INSYNC_REPLICAS,
    broker_key::REPLICA_LAG_TIME_MAX_MS,
    broker_key::REPLICA_FETCH_WAIT_MAX_MS,
    broker_key::BROKER_SESSION_TIMEOUT_MS,
    broker_key::CONTROLLER_QUORUM_FETCH_TIMEOUT_MS,
    broker_key::GROUP_CONSUMER_SESSION_TIMEOUT_MS,
    broker_key::OFFSETS_COMMIT_TIMEOUT_MS,
];
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// The observer of a simulated cluster or of one recorded node.
#[derive(Clone, Debug, Default)]
pub struct Tracer {
    events: Vec<Event>,
    /// The lowest rank that the reader wants. Lower events are skipped where that saves work.
    detail: Rank,
    processes: BTreeMap<i32, Process>,
    metadata: Metadata,
    transactions: Transactions,
    /// In a simulation only.
    in_transit: Option<InTransit>,
    watched: Option<WatchedLog>,
    has_settings: bool,
}

/// The tracer's state for one incarnation of a node.
#[derive(Clone, Debug, Default)]
struct Process {
    connections: Connections,
    replicas: Replicas,
    groups: Groups,
    elections: Elections,
    files: Files,
    cleaner: Cleaner,
    recoveries: Recoveries,
}

impl Tracer {
    /// A tracer for [`Tracer::step`].
    #[must_use]
    pub fn of_recording(detail: Rank) -> Tracer {
        Tracer {
            detail,
            ..Tracer::default()
        }
    }

    /// A tracer for a world. It also reads the files of the `watched` partition after each disk operation.
    pub fn of_simulation(detail: Rank, watched: Option<&str>) -> Tracer {
        Tracer {
            detail,
            transactions: Transactions::of_simulation(),
            in_transit: Some(InTransit::default()),
            watched: watched.map(WatchedLog::new),
            ..Tracer::default()
        }
    }

    /// Steps a recorded node at `at` nanoseconds into its recording, and returns the events of the step.
    pub fn step(
        &mut self,
        at: u64,
        node: &mut Node,
        now: Now,
        input: Input,
        out: &mut Effects,
    ) -> Vec<Event> {
        let id = node.config().node_id();
        node.group_trace().enable();
        self.input(at, id, &input);
        self.enable_decisions(out);
        node.step(now, input, out);
        self.take_decisions(at, id, out);
        self.coordinator(at, id, &node.group_trace().take());
        self.stepped(at, node, out);
        if out
            .effects
            .iter()
            .any(|effect| matches!(effect, Effect::Halt { .. }))
        {
            self.status(at, id, Status::Down);
        }
        self.take_events()
    }

    /// Removes the events so far, and returns them.
    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// Ends the trace.
    pub fn into_events(mut self) -> Vec<Event> {
        let end = self.events.last().map_or(0, |event| event.at_ns);
        for event in self
            .events
            .iter_mut()
            .rev()
            .take_while(|event| end - event.at_ns < SLOW)
        {
            if let Kind::Message(message) = &mut event.kind {
                // It had no time to arrive.
                message.undelivered = false;
            }
        }
        self.events
    }

    /// Adds an event from outside the nodes, such as a fault.
    pub fn push(&mut self, event: Event) {
        self.transactions.expire(event.at_ns, &mut self.events);
        self.events.push(event);
    }

    /// Adds a debugging line, if the trace keeps those.
    pub fn io(&mut self, at: u64, node: Option<i32>, detail: impl FnOnce() -> String) {
        if self.detail == Rank::Io {
            self.push(Event::new(at, node, Kind::Io { detail: detail() }));
        }
    }

    /// Reports the status of a node's process.
    pub fn status(&mut self, at: u64, node: i32, status: Status) {
        if status == Status::Down
            && let Some(process) = self.processes.remove(&node)
        {
            self.transactions.process_ended(node);
            for step in process.cleaner.interrupted() {
                self.push_step((at, node), Kind::Cleaning, Some(step));
            }
        }
        self.push(Event::new(at, Some(node), Kind::Process { status }));
    }

    /// Call before a step.
    pub fn input(&mut self, at: u64, node: i32, input: &Input) {
        self.io(at, Some(node), || format!("<- {}", io::input(input)));
        self.transactions.expire(at, &mut self.events);
        let connections = &mut self.processes.entry(node).or_default().connections;
        match input {
            Input::Start => self.status(at, node, Status::Starting),
            Input::Shutdown => self.status(at, node, Status::Stopping),
            Input::Frame { conn, frame } => self.frame(&Frame {
                at,
                node,
                conn: *conn,
                outgoing: false,
                bytes: frame.clone(),
            }),
            Input::Produce { conn, produce } => self.frame(&Frame {
                at,
                node,
                conn: *conn,
                outgoing: false,
                bytes: produce.frame.clone(),
            }),
            Input::Connected { token, conn } => connections.connected(*token, Some(*conn)),
            Input::ConnectFailed { token, .. } => connections.connected(*token, None),
            Input::Closed { conn, .. } => connections.closed(*conn),
            Input::Disk { token, result } => {
                self.disk_completed((at, node), *token, result.as_ref().ok())
            }
            Input::Opened { .. }
            | Input::Certified { .. }
            | Input::Sasl { .. }
            | Input::Sent { .. }
            | Input::HalfClosed { .. }
            | Input::Worked { .. }
            | Input::DiskUsage { .. }
            | Input::DriverMemory { .. }
            | Input::OffsetQueries { .. }
            | Input::Object { .. }
            | Input::BeginBatch
            | Input::EndBatch
            | Input::Wakeup => {}
        }
    }

    /// Call before a step, with its output.
    pub fn enable_decisions(&self, out: &mut Effects) {
        if self.detail <= Rank::Notable {
            out.decisions.enable();
        }
    }

    /// Call first after a step, even if it has panicked.
    pub fn take_decisions(&mut self, at: u64, node: i32, out: &mut Effects) {
        let rank_min = self.detail.min(Rank::Routine);
        let decisions = out.decisions.take().into_iter();
        let events = decisions.map(|decision| Decision::event(at, node, decision));
        self.events
            .extend(events.filter(|event| event.rank() >= rank_min));
    }

    /// Call after a step, with the events of the node's group coordinator.
    pub fn coordinator(
        &mut self,
        at: u64,
        node: i32,
        events: &[TraceEvent<trialog_group::Groups>],
    ) {
        let groups = &mut self.processes.entry(node).or_default().groups;
        for event in events {
            if let TraceEvent::Metadata(image) = event {
                self.metadata.observe(at, image, &mut self.events);
            }
            groups.observe((at, node), event, &self.metadata, &mut self.events);
        }
    }

    /// Call after a step, before its effects are carried out.
    pub fn stepped(&mut self, at: u64, node: &Node, out: &Effects) {
        let id = node.config().node_id();
        if !std::mem::replace(&mut self.has_settings, true) {
            let config = node.config();
            let mut properties = map_of(SETTINGS.map(|key| (key.name, config.get(key).into())));
            properties.insert(
                UNCLEAN_ELECTION,
                config.unclean_leader_election_enable().into(),
            );
            self.push(Event::new(at, Some(id), Kind::Settings { properties }));
        }
        let elections = &mut self.processes.entry(id).or_default().elections;
        elections.observe(at, node, &self.metadata, &mut self.events);
        self.metadata.observe(at, node.image(), &mut self.events);
        for event in &out.events {
            self.io(at, Some(id), || format!("   {event:?}"));
            let step = self
                .processes
                .entry(id)
                .or_default()
                .recoveries
                .reported(event);
            self.push_step((at, id), Kind::Recovery, step);
            self.events.extend(io::reported(at, id, event));
        }
        self.processes
            .entry(id)
            .or_default()
            .replicas
            .observe(at, node, &mut self.events);
        for effect in &out.effects {
            self.io(at, Some(id), || format!("-> {}", io::effect(effect)));
            if let Effect::Connect {
                token, host, port, ..
            } = effect
            {
                self.processes
                    .entry(id)
                    .or_default()
                    .connections
                    .connecting(*token, node, host, *port);
            } else if let Effect::Disk { token, op, .. } = effect {
                self.disk_issued(at, node, *token, op);
            } else if let Effect::Send { conn, parts } = effect {
                let mut rest = parts.to_bytes();
                while let Some(length) = rest
                    .first_chunk()
                    .map(|prefix| u32::from_be_bytes(*prefix) as usize)
                {
                    let bytes = rest
                        .split_to(rest.len().min(size_of::<u32>() + length))
                        .slice(size_of::<u32>()..);
                    self.frame(&Frame {
                        at,
                        node: id,
                        conn: *conn,
                        outgoing: true,
                        bytes,
                    });
                }
            }
        }
    }

    /// Call when a simulated disk may have changed.
    pub fn disk(&mut self, at: u64, node: i32, disk: &Disk) {
        if let Some(watched) = &mut self.watched {
            watched.observe(at, node, disk, &mut self.events);
        }
    }

    fn disk_issued(&mut self, at: u64, node: &Node, token: Token, op: &DiskOp) {
        let id = node.config().node_id();
        let Process { files, cleaner, .. } = self.processes.entry(id).or_default();
        files.issued(token, op);
        self.transactions
            .issued(at, node, op, files, &mut self.events);
        let step = cleaner.issued(op, files);
        self.push_step((at, id), Kind::Cleaning, step);
    }

    /// Without `done`, the operation has failed.
    fn disk_completed(&mut self, (at, node): (u64, i32), token: Token, done: Option<&DiskDone>) {
        let Process {
            files,
            cleaner,
            recoveries,
            ..
        } = self.processes.entry(node).or_default();
        if let Some((op, done)) = files.completed(token, done.is_some()).zip(done) {
            let (cleaning, recovery) = (
                cleaner.completed(&op, files),
                recoveries.completed(&op, done, files),
            );
            self.push_step((at, node), Kind::Cleaning, cleaning);
            self.push_step((at, node), Kind::Recovery, recovery);
        }
    }

    /// Adds a step of a cleaner or a recovery, which comes with its partition.
    fn push_step<T>(
        &mut self,
        (at, node): (u64, i32),
        kind: fn(T) -> Kind,
        step: Option<(String, T)>,
    ) {
        if let Some((log, step)) = step {
            self.push(Event::new(at, Some(node), kind(step)).in_partition(&log));
        }
    }

    fn frame(&mut self, frame: &Frame) {
        let connections = &mut self.processes.entry(frame.node).or_default().connections;
        if let Some((client_id, mut events)) =
            connections.decode(frame, &self.metadata, self.in_transit.is_some())
        {
            for event in &mut events {
                self.transactions.message(event);
            }
            if let Some(in_transit) = &mut self.in_transit {
                in_transit.link(frame, client_id, &mut events, &mut self.events);
            }
            self.events.append(&mut events);
        }
    }
}
