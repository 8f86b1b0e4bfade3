//! Checks a node's memory for responses against its traffic.
//!
//! The inputs and effects show which requests are pending and which responses are unsent. The node
//! only states the budget of each, its reservations, and which requests wait. Every such statement
//! must have a cause in the traffic, so a wait that excuses a late response is itself checked.
//!
//! | Rule | Check |
//! |---|---|
//! | Memory is bounded | Reservations and unsent records exceed a budget by one response at most, and each batch counts once. Of the responses without records, only Metadata counts. |
//! | All of it returns | After each step, every reservation belongs to a pending request, and every charge to an unsent response. A budget counts nothing else. |
//! | Requests take turns | One waits only while its budget is spent, and overtakes no other in the queue. |
//! | Readers are isolated | Followers, consumers at the log end and consumers with a backlog use different budgets. |
//! | An unread response is spilled | That happens if it has been unread for a second while another connection waits for its budget, and never within that second. |
//! | Only a stalled reader is closed | It is closed exactly when a response is unread after the timeout and another connection waits for that budget. The idle timeout also applies. |
//! | A slow reader gets small responses | A response has at most two seconds of its reader's rate, apart from two batches and the bytes that need no memory. |
//! | A backlog satisfies `min_bytes` | A fetch does not sleep until its timeout if one partition had that many bytes. A violation is `late`. |

mod bounds;
mod connection;
mod waits;

use std::collections::BTreeMap;

use trialog_base::config::Config;
use trialog_base::config::memory::Budget;
use trialog_base::io::{Effect, Input};
use trialog_core::node::{MemoryUse, Node};
use trialog_sim_base::net::{ConnRole, MachineId, conn_role};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::Model;
use trialog_sim_model::ledger::Debtor;
use trialog_wire::ids::ConnId;

use super::deadlines::nanos;
pub(super) use bounds::{Content, Limit};
use connection::Connection;
pub(super) use connection::RequestMemory;
use waits::Wait;

/// The memory of one process.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeMemory {
    machine: MachineId,
    limits: BTreeMap<Budget, Limit>,
    /// `trialog.slow.client.timeout.ms`, in nanoseconds.
    slow_client_timeout: u64,
    /// The same for `connections.max.idle.ms`; 0 for none.
    idle_timeout: u64,
    may_spill: bool,
    connections: BTreeMap<ConnId, Connection>,
    /// As the node stated them after its last step.
    uses: Vec<(ConnId, Budget, MemoryUse)>,
    waits: BTreeMap<ConnId, Wait>,
    /// Until when each budget was spent, as seen while requests wait; `u64::MAX` if it still is.
    spent_at: BTreeMap<Budget, u64>,
    /// When each connection was first seen to use memory after its end.
    orphans: BTreeMap<ConnId, u64>,
}

impl NodeMemory {
    pub fn new(machine: MachineId, node: &Node, config: &Config) -> NodeMemory {
        let usage = node.memory_usage().into_iter();
        NodeMemory {
            machine,
            limits: usage
                .map(|usage| (usage.budget, Limit(usage.limit_bytes)))
                .collect(),
            slow_client_timeout: nanos(config.trialog_slow_client_timeout_ms()),
            idle_timeout: nanos(config.connections_max_idle_ms()),
            may_spill: config.trialog_response_spill_bytes() > 0,
            ..NodeMemory::default()
        }
    }

    pub fn limit(&self, budget: Budget) -> Limit {
        self.limits[&budget]
    }

    /// What is known of a request, while it runs or when its response is ready.
    pub fn of_request(&self, conn: ConnId, correlation: i32) -> Option<RequestMemory> {
        Some(self.connections.get(&conn)?.of_request(correlation))
    }

    pub fn on_input(&mut self, input: &Input, now: u64) {
        if let Input::Frame { conn, .. } = input
            && conn_role(*conn) != ConnRole::Outbound
        {
            self.connections.entry(*conn).or_default().on_request(now);
        } else if let Input::Sent { conn, bytes } = input
            && let Some(connection) = self.connections.get_mut(conn)
        {
            connection.on_sent(*bytes, now);
        } else if let Input::Closed { conn, .. } = input {
            self.connections.remove(conn);
        }
    }

    pub fn on_step(&mut self, node: &Node, effects: &[Effect], model: &mut Model) {
        self.uses = node.response_memory_uses();
        self.extend_waits(model.now);
        for effect in effects {
            if let Effect::Send { conn, parts } = effect
                && let Some(connection) = self.connections.get_mut(conn)
            {
                connection.on_response(parts, model.now);
            } else if let Effect::Close { conn, why } = effect {
                self.on_close(*conn, why, model);
            } else if let Effect::Spill { conn } = effect {
                self.on_spill(*conn, model);
            }
        }
        self.match_uses(model);
        self.update_waits(node, effects, model);
    }

    /// Checks that each use of memory belongs to a pending request or to an unsent response.
    fn match_uses(&mut self, model: &mut Model) {
        for &(conn, budget, used) in &self.uses {
            let has_cause = match self.connections.get_mut(&conn) {
                Some(connection) => connection.attribute(budget, used, model.now),
                // The requests that a client has left behind still run.
                None => {
                    let since = *self.orphans.entry(conn).or_insert(model.now);
                    let release = Debtor::Node(self.machine).owes_since(since);
                    model.overdue(release).is_none()
                }
            };
            if !has_cause {
                let name = budget.name();
                let used = match used {
                    MemoryUse::Waiting => "a request that waits".to_owned(),
                    MemoryUse::Reserved(bytes) => format!("{bytes} reserved bytes"),
                    MemoryUse::Unsent { bytes, .. } => {
                        format!("an unsent response of {bytes} bytes")
                    }
                };
                let problem = format!("has {used} in {name}, but no such request or response");
                violate(conn, &problem, model);
            }
        }
    }
}

pub(super) fn violate(conn: ConnId, problem: &str, model: &mut Model) {
    let message = format!("connection {} {problem}", conn.0);
    model.violate_of(Subject::Conn(conn), Invariant::Memory, message);
}
