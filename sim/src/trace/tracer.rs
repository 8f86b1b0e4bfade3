//! Collects events from the inputs, effects and state of nodes.

use std::collections::BTreeMap;

use trialog_core::config::{BrokerKey, broker_key};
use trialog_core::coordinator::TraceEvent;
use trialog_core::group;
use trialog_core::io::{Effect, Effects, Input};
use trialog_core::node::Node;
use trialog_core::time::Now;

use super::disk::WatchedLog;
use super::event::{Event, Kind, Rank, Status};
use super::groups::Groups;
use super::io;
use super::messages::{Connections, Frame, InTransit};
use super::metadata::Metadata;
use super::replicas::Replicas;
use super::text::SLOW;
use crate::disk::Disk;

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
    pub(crate) fn of_simulation(detail: Rank, watched: Option<&str>) -> Tracer {
        Tracer {
            detail,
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
        node.step(now, input, out);
        self.coordinator(at, id, &node.group_trace().take());
        self.stepped(at, node, out);
        if out
            .effects
            .iter()
            .any(|effect| matches!(effect, Effect::Halt { .. }))
        {
            self.status(at, id, Status::Down);
        }
        std::mem::take(&mut self.events)
    }

    pub(crate) fn into_events(mut self) -> Vec<Event> {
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

    pub(crate) fn push(&mut self, event: Event) {
        self.events.push(event);
    }

    pub(crate) fn io(&mut self, at: u64, node: Option<i32>, detail: impl FnOnce() -> String) {
        if self.detail == Rank::Io {
            self.push(Event::new(at, node, Kind::Io { detail: detail() }));
        }
    }

    pub(crate) fn status(&mut self, at: u64, node: i32, status: Status) {
        if status == Status::Down {
            self.processes.remove(&node);
        }
        self.push(Event::new(at, Some(node), Kind::Process { status }));
    }

    /// Call before a step.
    pub(crate) fn input(&mut self, at: u64, node: i32, input: &Input) {
        self.io(at, Some(node), || format!("<- {}", io::input(input)));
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
            Input::Connected { token, conn } => connections.connected(*token, Some(*conn)),
            Input::ConnectFailed { token, .. } => connections.connected(*token, None),
            Input::Closed { conn, .. } => connections.closed(*conn),
            Input::Opened { .. }
            | Input::Certified { .. }
            | Input::Sasl { .. }
            | Input::Sent { .. }
            | Input::Disk { .. }
            | Input::Worked { .. }
            | Input::DiskUsage { .. }
            | Input::Wakeup => {}
        }
    }

    /// Call after a step, with the events of the node's group coordinator.
    pub(crate) fn coordinator(&mut self, at: u64, node: i32, events: &[TraceEvent<group::Groups>]) {
        let groups = &mut self.processes.entry(node).or_default().groups;
        for event in events {
            if let TraceEvent::Metadata(image) = event {
                self.metadata.observe(at, image, &mut self.events);
            }
            groups.observe((at, node), event, &self.metadata, &mut self.events);
        }
    }

    /// Call after a step, before its effects are carried out.
    pub(crate) fn stepped(&mut self, at: u64, node: &Node, out: &Effects) {
        let id = node.config().node_id();
        if !std::mem::replace(&mut self.has_settings, true) {
            let config = node.config();
            let mut properties =
                BTreeMap::from(SETTINGS.map(|key| (key.name, config.get(key).into())));
            properties.insert(
                UNCLEAN_ELECTION,
                config.unclean_leader_election_enable().into(),
            );
            self.push(Event::new(at, Some(id), Kind::Settings { properties }));
        }
        self.metadata.observe(at, node.image(), &mut self.events);
        for event in &out.events {
            self.io(at, Some(id), || format!("   {event:?}"));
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
    pub(crate) fn disk(&mut self, at: u64, node: i32, disk: &Disk) {
        if let Some(watched) = &mut self.watched {
            watched.observe(at, node, disk, &mut self.events);
        }
    }

    fn frame(&mut self, frame: &Frame) {
        let connections = &mut self.processes.entry(frame.node).or_default().connections;
        if let Some((client_id, mut events)) =
            connections.decode(frame, &self.metadata, self.in_transit.is_some())
        {
            if let Some(in_transit) = &mut self.in_transit {
                in_transit.link(frame, client_id, &mut events, &mut self.events);
            }
            self.events.append(&mut events);
        }
    }
}
