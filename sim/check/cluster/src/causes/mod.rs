//! Requires a cause for each error code that a node returns, and for each connection that it closes.
//!
//! Clients and nodes retry, so no history shows a needless rejection. `table` lists the causes of
//! each API and error code, and `closes` those of each reason to close. Anything else is a violation.
//!
//! A node may decide long before it responds. So a cause counts if it held at any step between the
//! request and the response, as `history` has recorded it. The metadata is the node's own, which
//! may be outdated; `replay` checks it against the log.
//!
//! | Rejection | Evidence |
//! |---|---|
//! | Produce, Fetch, ListOffsets, Metadata and other requests for a partition | The node's metadata, the batch and its topic's limits, the log's bounds, the fetch session's traffic, timeouts, and injected disk faults |
//! | An import, or an ordinary write during one | `trialog.import.TOPIC` in the node's metadata, the log end, and the batches' offsets, checksums and producer ids |
//! | Votes, and fetches of the metadata log or a snapshot | Epochs, the cluster and directory ids, and the snapshots on the disk |
//! | Registrations, heartbeats, ISR changes and directory reports | The active controller's metadata, and the brokers' earlier requests |
//! | A coordinator is unavailable, elsewhere or loading | The leader, ISR and disk of the key's internal partition, and the write timeout |
//! | A closed connection | Its traffic and login, the configuration, a shutdown, a stalled disk, or a controller's resignation |
//! | Errors of groups, transactions, sequences, voter changes and ACLs | The invariant that the row names |
//!
//! The checker takes the node's word that it is not the quorum's leader or the active controller,
//! and that it opens, truncates, verifies or loads a log. It does not see a broker's requests to
//! the controller in its own process, or the reason for a vote that is denied without an error.
//!
//! For these rejections, it checks the error code and at most a precondition:
//!
//! - A transactional write that fails its verification, a stale marker, an invalid transaction
//!   request, and the limits on ids.
//! - A read that the object store fails, and a lookup of an uncommitted maximum timestamp.
//! - Share fetches, and the membership and offsets of share groups. This includes an unavailable
//!   coordinator in DeleteGroups.
//! - Admin requests for topics, properties, features and log directories, beyond what their senders
//!   check.
//! - A voter change that times out, an update from a node that is no voter, and a request for a
//!   feature that the cluster lacks.
//! - A close for a connection rate, the time of a login timeout, and why a node closes a connection
//!   that it has opened.

mod batches;
mod case;
mod closes;
mod connection;
mod controller;
mod coordinators;
mod fetches;
mod history;
mod imports;
mod partitions;
mod quorum;
mod table;
mod targets;

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::io::{Effect, Input};
use trialog_coordinator::TraceEvent;
use trialog_core::node::Node;
use trialog_group::Groups;
use trialog_sim_base::net::{ConnRole, MachineId, conn_role, is_probe};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_machine::{Machine, node_id};
use trialog_sim_model::Model;
use trialog_sim_model::observation::{Check, Step};
use trialog_sim_model::traffic::{Call, LENGTH, Reply};
use trialog_wire::ids::ConnId;
use trialog_wire::wire::{ApiKey, EnvelopeRequest, Parts};

use case::{Case, Context};
use connection::{Connection, Pending};

/// The history is pruned once in this many steps.
const PRUNE_INTERVAL: u64 = 256;

/// The checker of rejections and closed connections.
#[derive(Clone, Debug, Default)]
pub struct Causes {
    processes: BTreeMap<MachineId, Process>,
    /// Whether any disk has had a fault. A replica can stay offline long after it, also on another node.
    has_disk_faults: bool,
    /// The API and correlation id of each request of a probe that a broker may forward.
    probe_requests: BTreeSet<(ApiKey, i32)>,
}

/// What is known about one incarnation of a node.
#[derive(Clone, Debug, Default)]
struct Process {
    incarnation: u64,
    history: history::History,
    /// The inbound connections.
    connections: BTreeMap<ConnId, Connection>,
    /// The one whose end is the input of this step. The node first runs the Produce requests that
    /// its batch has deferred, so it can still respond to that connection or close it.
    ending: Option<ConnId>,
    sessions: fetches::Sessions,
    contacts: controller::Contacts,
}

/// A rejection or a close without a cause.
struct Unexplained {
    /// As `topic-index`.
    partition: Option<String>,
    message: String,
}

impl Check for Causes {
    fn on_input(&mut self, step: &Step<'_>, input: &Input, _: &mut Model) {
        let machine = &step.machines[step.machine];
        let process = self.processes.entry(step.machine).or_default();
        if process.incarnation != machine.incarnation {
            *process = Process {
                incarnation: machine.incarnation,
                ..Process::default()
            };
        }
        if let Some(node) = machine.node() {
            process.on_input(machine, node, input, step.now);
        }
        if let Input::Frame { conn, frame } = input
            && is_probe(*conn)
            && let Some(call) = Call::parse(*conn, frame.clone(), step.now)
            && call.api.on_controller()
        {
            self.probe_requests.insert((call.api, call.correlation_id));
        }
        self.has_disk_faults |= machine.disk.was_faulty()
            || machine.has_disk_failure
            || machine.has_stalled
            || process.history.full_at.is_some();
    }

    fn on_step(
        &mut self,
        step: &Step<'_>,
        effects: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        let machine = &step.machines[step.machine];
        let (Some(node), Some(process)) = (machine.node(), self.processes.get_mut(&step.machine))
        else {
            return;
        };
        let cx = Context {
            now: step.now,
            at: step.machine,
            id: node_id(step.machine),
            machine,
            node,
            model,
            has_disk_faults: self.has_disk_faults,
            probe_requests: &self.probe_requests,
        };
        for unexplained in process.on_step(cx, effects) {
            report(step.machine, unexplained, model);
        }
    }
}

/// Every violation of this checker passes here.
fn report(machine: MachineId, unexplained: Unexplained, model: &mut Model) {
    let subject = match unexplained.partition {
        Some(name) => model.topics.subject_of_dir(&name, None),
        None => Subject::Node(machine),
    };
    model.violate_of(subject, Invariant::Unexplained, unexplained.message);
}

impl Process {
    fn on_input(&mut self, machine: &Machine, node: &Node, input: &Input, now: u64) {
        self.history.on_input(input, now);
        if let Input::Opened { conn, listener, .. } = input {
            self.connections
                .insert(*conn, Connection::new(machine, *listener, now));
        } else if let Input::Closed { conn, .. } = input {
            self.ending = Some(*conn);
        } else if let Input::HalfClosed { conn } = input
            && let Some(connection) = self.connections.get_mut(conn)
        {
            connection.is_half_closed = true;
        } else if let Input::Sent { conn, .. } = input
            && let Some(connection) = self.connections.get_mut(conn)
        {
            connection.active_at = now;
        } else if let Input::Sasl { conn, outcome } = input
            && let Some(connection) = self.connections.get_mut(conn)
        {
            connection.on_login_result(outcome);
        } else if let Input::Frame { conn, frame } = input
            && let Some(connection) = self.connections.get_mut(conn)
        {
            connection.active_at = now;
            let Some(call) = Call::parse(*conn, frame.clone(), now) else {
                connection.has_invalid_header = true;
                return;
            };
            self.contacts.on_request(&call);
            let fetch = if connection.is_to_controller {
                None
            } else {
                self.sessions.on_request(node, &call)
            };
            connection.on_request(Pending {
                call,
                since: self.history.idle_step,
                wall_ms: machine.times(now).0.wall.0,
                is_forwarded: false,
                fetch,
            });
        }
    }

    fn on_step(&mut self, cx: Context<'_>, effects: &[Effect]) -> Vec<Unexplained> {
        self.history.observe(cx);
        let mut unexplained = Vec::new();
        for effect in effects {
            if let Effect::Send { conn, parts } = effect {
                if conn_role(*conn) == ConnRole::Outbound {
                    self.on_request_sent(cx, *conn, parts);
                } else {
                    unexplained.extend(self.on_response(cx, *conn, parts));
                }
            } else if let Effect::Close { conn, why } = effect {
                unexplained.extend(closes::check(cx, self, *conn, why));
            }
        }
        if let Some(conn) = self.ending.take() {
            self.connections.remove(&conn);
        }
        self.contacts.on_step(cx);
        if self.history.step.is_multiple_of(PRUNE_INTERVAL) {
            let connections = self.connections.values();
            let oldest = connections.filter_map(|connection| connection.pending.front());
            self.history
                .prune(oldest.map(|pending| pending.since).min());
        }
        unexplained
    }

    fn on_request_sent(&mut self, cx: Context<'_>, conn: ConnId, parts: &Parts) {
        let Some(call) = Call::parse(conn, parts.to_bytes().slice(LENGTH..), cx.now) else {
            return;
        };
        self.history.on_request_sent(&call);
        if let Some(inner) = call.forwarded() {
            let connections = self.connections.values_mut();
            for pending in connections.flat_map(|connection| &mut connection.pending) {
                pending.is_forwarded |= pending.call.api == inner.api
                    && pending.call.correlation_id == inner.correlation_id;
            }
        }
    }

    fn on_response(&mut self, cx: Context<'_>, conn: ConnId, parts: &Parts) -> Option<Unexplained> {
        let frame = parts.to_bytes().slice(LENGTH..);
        let (pending, reply) = self.connections.get_mut(&conn)?.on_response(frame)?;
        // The controller's Envelope response is checked instead.
        if pending.is_forwarded {
            return None;
        }
        let reply = unwrapped(&reply).unwrap_or(reply);
        let connection = self.connections.get(&conn)?;
        let case = Case {
            call: &reply.call,
            ..Case::new(cx, self, connection, &pending)
        };
        let unexplained = check_response(&case, &reply);
        if let Some(fetch) = pending.fetch {
            self.sessions.on_response(fetch, &reply);
        }
        if reply.call.api == ApiKey::BrokerHeartbeat {
            self.contacts.on_heartbeat_response(&reply, cx.now);
        }
        unexplained
    }
}

/// The forwarded request and its response, if `reply` is a successful Envelope.
fn unwrapped(reply: &Reply) -> Option<Reply> {
    let frame = reply.decode::<EnvelopeRequest>()?.response_data?;
    let call = reply.call.forwarded()?;
    (!frame.is_empty()).then_some(Reply { call, frame })
}

fn check_response(case: &Case<'_>, reply: &Reply) -> Option<Unexplained> {
    for (code, targets) in targets::rejections(case, reply) {
        let causes = || table::causes(case.call.api, case.connection.is_to_controller, code);
        let mut cases = Vec::from_iter(targets.iter().map(|target| case.about(target)));
        if cases.is_empty() {
            cases.push(*case);
        }
        if causes().any(|cause| cases.iter().any(cause.holds)) {
            continue;
        }
        let texts = Vec::from_iter(causes().map(|cause| cause.text));
        let expected = if texts.is_empty() {
            "No cause permits this code".to_owned()
        } else {
            format!("None of these holds: {}", texts.join("; "))
        };
        return Some(Unexplained {
            partition: cases[0].partition_name(),
            message: format!(
                "node {} rejects {} with {code}. {expected}. {}",
                case.cx.id,
                case.call.api.name(),
                cases[0].facts()
            ),
        });
    }
    None
}
