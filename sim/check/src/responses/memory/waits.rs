//! Checks the waits for memory: their cause, their order, and the connections closed for them.

use std::collections::BTreeMap;

use trialog_base::config::memory::Budget;
use trialog_base::io::{CloseWhy, Effect};
use trialog_core::node::{MemoryUse, Node};
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::net::{ConnRole, conn_role};
use trialog_sim_model::Model;
use trialog_sim_model::ledger::Debtor;
use trialog_wire::ids::ConnId;

use super::{NodeMemory, violate};

/// A fetch waits at least this long for memory before it responds without its records.
const FETCH_WAIT: u64 = 500 * MILLISECOND;
/// A response may move to a file when it has been unread for this long.
const SPILL_DELAY: u64 = 1000 * MILLISECOND;

#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    budget: Budget,
    since: u64,
}

impl NodeMemory {
    /// The requests that waited before this step have waited until now.
    pub(super) fn extend_waits(&mut self, now: u64) {
        for (conn, wait) in &self.waits {
            if let Some(connection) = self.connections.get_mut(conn) {
                connection.running.waited_until = now;
                connection.has_timed_out |= may_have_passed(FETCH_WAIT, wait.since, now);
            }
        }
    }

    /// A response ends its request's wait. If the connection waits after that step, its next
    /// pipelined request has joined the end of the queue.
    pub(super) fn update_waits(&mut self, node: &Node, effects: &[Effect], model: &mut Model) {
        let mut earlier = std::mem::take(&mut self.waits);
        for &(conn, budget, used) in &self.uses {
            if used == MemoryUse::Waiting {
                let has_response = (effects.iter())
                    .any(|effect| matches!(effect, Effect::Send { conn: to, .. } if *to == conn));
                let since = if has_response {
                    model.now
                } else {
                    earlier.remove(&conn).map_or(model.now, |wait| wait.since)
                };
                self.waits.insert(conn, Wait { budget, since });
            }
        }
        if self.waits.is_empty() {
            return;
        }
        self.check_order(&earlier, model);
        for usage in node.memory_usage() {
            if usage.used_bytes >= usage.limit_bytes {
                self.spent_at.insert(usage.budget, u64::MAX);
            } else if let Some(at) = self.spent_at.get_mut(&usage.budget) {
                *at = model.now.min(*at);
            }
        }
        for (conn, wait) in &self.waits {
            self.check_cause(*conn, *wait, model);
        }
        self.check_obstacles(model);
    }

    /// A response that is being read stays in memory.
    pub(super) fn on_spill(&mut self, conn: ConnId, model: &mut Model) {
        let Some(connection) = self.connections.get_mut(&conn) else {
            return;
        };
        let oldest = connection.unsent.front();
        let is_due = oldest.is_some_and(|it| may_have_passed(SPILL_DELAY, it.ready_at, model.now));
        if !is_due || !self.may_spill {
            violate(conn, "is spilled without cause", model);
        }
        for response in &mut connection.unsent {
            response.is_spilled = true;
        }
    }

    /// A connection is closed for its memory only after the deadline, while another one waits.
    pub(super) fn on_close(&mut self, conn: ConnId, why: &CloseWhy, model: &mut Model) {
        let Some(connection) = self.connections.get_mut(&conn) else {
            return;
        };
        connection.is_closing = true;
        // The idle timeout gives the same reason if the connection has unsent bytes.
        let is_idle = self.idle_timeout > 0
            && may_have_passed(self.idle_timeout, connection.active_at, model.now);
        if is_idle || !matches!(why, CloseWhy::Stalled | CloseWhy::ResponseBudget) {
            return;
        }
        let before = self.waits.iter().map(|(conn, wait)| (*conn, wait.budget));
        let after = self
            .uses
            .iter()
            .filter(|(.., used)| *used == MemoryUse::Waiting);
        let waits = before.chain(after.map(|(conn, budget, _)| (*conn, *budget)));
        let others = waits.filter(|(waiter, _)| *waiter != conn);
        let awaited = Vec::from_iter(others.map(|(_, budget)| Some(budget)));
        match connection
            .unsent
            .iter()
            .find(|response| awaited.contains(&response.budget))
        {
            None => violate(conn, "is closed, but no other waits for its memory", model),
            Some(oldest)
                if !may_have_passed(self.slow_client_timeout, oldest.ready_at, model.now) =>
            {
                let ms = (model.now - oldest.ready_at) / MILLISECOND;
                violate(
                    conn,
                    &format!("is closed as stalled after only {ms} ms"),
                    model,
                );
            }
            Some(_) => {}
        }
    }

    /// No request gets its turn before one that has waited longer.
    fn check_order(&self, ended: &BTreeMap<ConnId, Wait>, model: &mut Model) {
        for (conn, wait) in ended {
            // A share fetch also leaves the queue when another member takes its records.
            let was_admitted = wait.budget != Budget::ShareFetches
                && self
                    .connections
                    .get(conn)
                    .is_some_and(|connection| !connection.has_timed_out);
            let is_earlier = |other: &Wait| other.budget == wait.budget && other.since < wait.since;
            if was_admitted && self.waits.values().any(is_earlier) {
                let problem = format!("overtakes an earlier request for {}", wait.budget.name());
                violate(*conn, &problem, model);
            }
        }
    }

    /// A request waits only while its budget is spent, and a node only in a fetch. Its reader of
    /// the remote metadata is a consumer, so the budget of a fetch is checked with its response.
    fn check_cause(&self, conn: ConnId, wait: Wait, model: &mut Model) {
        let name = wait.budget.name();
        let spent_at = self.spent_at.get(&wait.budget).copied().unwrap_or(0);
        let admission = Debtor::Wakeup(self.machine).owes_since(wait.since.max(spent_at));
        if let Some(overdue) = model.overdue(admission) {
            let problem = format!("waits for {name}, which has space: {overdue}");
            violate(conn, &problem, model);
        }
        if conn_role(conn) == ConnRole::ServesNode && wait.budget == Budget::Responses {
            violate(
                conn,
                &format!("is from a node, but waits for {name}"),
                model,
            );
        }
    }

    /// No connection keeps memory beyond its deadline while another one waits for it.
    fn check_obstacles(&self, model: &mut Model) {
        let open = self
            .connections
            .iter()
            .filter(|(_, connection)| !connection.is_closing);
        for (conn, connection) in open {
            for response in &connection.unsent {
                let waits = self.waits.iter().filter(|(waiter, wait)| {
                    *waiter != conn && Some(wait.budget) == response.budget
                });
                let Some(needed_at) = waits.map(|(_, wait)| wait.since).min() else {
                    continue;
                };
                let due = (response.ready_at + SPILL_DELAY / 1000 * 1001).max(needed_at);
                if self.may_spill
                    && !response.is_spilled
                    && let Some(overdue) =
                        model.overdue(Debtor::Wakeup(self.machine).owes_since(due))
                {
                    let problem = format!("keeps an unread response in memory: {overdue}");
                    violate(*conn, &problem, model);
                }
                let deadline = response.ready_at + self.slow_client_timeout / 1000 * 1001;
                let close = Debtor::Wakeup(self.machine).owes_since(deadline.max(needed_at));
                if let Some(overdue) = model.overdue(close) {
                    let problem =
                        format!("is stalled, but stays open while others wait: {overdue}");
                    violate(*conn, &problem, model);
                }
            }
        }
    }
}

/// Whether `timeout` may have passed on a node's clock, which drifts by less than a thousandth.
fn may_have_passed(timeout: u64, since: u64, now: u64) -> bool {
    now - since >= timeout / 1000 * 999
}
