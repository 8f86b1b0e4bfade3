//! Bounds the memory in use: it exceeds a budget by one response at most, and all of it returns.

use std::collections::BTreeMap;

use trialog_base::config::memory::Budget;
use trialog_core::node::{MemoryUse, Node};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::{Log, Model};
use trialog_wire::ids::ConnId;

use super::{NodeMemory, violate};

const RESPONSE_BUDGETS: [Budget; 6] = [
    Budget::ReplicaFetches,
    Budget::TailFetches,
    Budget::BacklogFetches,
    Budget::SlowFetches,
    Budget::ShareFetches,
    Budget::Responses,
];

/// The size of a budget, from which its thresholds follow.
#[derive(Clone, Copy, Debug)]
pub struct Limit(pub u64);

/// A part of a response for which its request could have waited.
#[derive(Clone, Copy, Debug)]
pub enum Content {
    /// A batch, by its last offset. All responses may share its memory.
    Batch(Log, i64),
    Private,
}

impl Limit {
    /// This much of a response needs no memory. It is also the least that a slow reader is granted.
    pub fn small_bytes(self) -> u64 {
        (self.0 / 64).min(64 << 10)
    }

    pub fn grant_max(self) -> u64 {
        self.0 / 4
    }

    /// A consumer that lags by more has a backlog.
    pub fn tail_bytes(self) -> u64 {
        self.0 / 16
    }
}

impl NodeMemory {
    /// Checks that a new response is charged, and that its budget had space for it. A response
    /// may go uncharged only if it is small for `largest_budget`, the largest that it can use.
    pub fn check_admission(
        &mut self,
        conn: ConnId,
        correlation: i32,
        largest_budget: Budget,
        contents: Vec<(Content, u64)>,
        model: &mut Model,
    ) {
        let small_bytes = self.limit(largest_budget).small_bytes();
        let bytes: u64 = contents.iter().map(|(_, bytes)| bytes).sum();
        let connection = self
            .connections
            .get_mut(&conn)
            .filter(|_| bytes > small_bytes);
        let mut unsent = connection
            .into_iter()
            .flat_map(|connection| &mut connection.unsent);
        let Some(response) = unsent.rfind(|response| response.correlation == correlation) else {
            return;
        };
        response.contents = contents;
        let Some(budget) = response.budget else {
            let problem = format!("gets {bytes} bytes that no budget pays for");
            return violate(conn, &problem, model);
        };
        let (held_bytes, Limit(limit)) = (self.held_bytes(budget), self.limit(budget));
        if held_bytes > limit {
            let problem = format!(
                "gets {bytes} bytes, so {} holds {held_bytes} of {limit} beside its largest response",
                budget.name()
            );
            violate(conn, &problem, model);
        }
    }

    /// Checks that a new response keeps no blocks alive that exceed it by more than `factor`.
    pub fn check_charge(&self, conn: ConnId, correlation: i32, factor: u64, model: &mut Model) {
        let mut unsent = self
            .connections
            .get(&conn)
            .into_iter()
            .flat_map(|it| &it.unsent);
        if let Some(response) = unsent.rfind(|response| response.correlation == correlation)
            && response.charged_bytes > factor * response.frame_bytes
        {
            let (charged, frame) = (response.charged_bytes, response.frame_bytes);
            let problem = format!("holds {charged} bytes for a response of {frame}");
            violate(conn, &problem, model);
        }
    }

    /// Checks that the budgets count nothing but the uses of connections.
    pub fn check_returned(&self, node: &Node, model: &mut Model) {
        for usage in node.memory_usage() {
            let uses = self
                .uses
                .iter()
                .filter(|(_, budget, _)| *budget == usage.budget);
            let sizes = uses.map(|(.., used)| match *used {
                MemoryUse::Waiting => 0,
                MemoryUse::Reserved(bytes) | MemoryUse::Unsent { bytes, .. } => bytes,
            });
            let leaked = usage.used_bytes.saturating_sub(sizes.sum());
            if leaked > 0 && RESPONSE_BUDGETS.contains(&usage.budget) {
                let (node, name) = (self.machine + 1, usage.budget.name());
                let message = format!("node {node} has not returned {leaked} bytes to {name}");
                model.violate_of(Subject::Node(self.machine), Invariant::Memory, message);
            }
        }
    }

    /// The reservations and the unsent contents, without the largest of them and the small part of
    /// each response. A batch counts once.
    fn held_bytes(&self, budget: Budget) -> u64 {
        let (mut total, mut largest, mut exempt) = (0, 0, 0);
        for (.., used) in self.uses.iter().filter(|(_, each, _)| *each == budget) {
            match *used {
                MemoryUse::Waiting => {}
                MemoryUse::Reserved(bytes) => {
                    total += bytes;
                    largest = bytes.max(largest);
                }
                // This includes its entire blocks, whose other batches any response may share.
                MemoryUse::Unsent { bytes, .. } => largest = bytes.max(largest),
            }
        }
        let mut batches = BTreeMap::new();
        let unsent = self
            .connections
            .values()
            .flat_map(|connection| &connection.unsent);
        for response in unsent.filter(|response| response.budget == Some(budget)) {
            for &(content, bytes) in &response.contents {
                match content {
                    Content::Batch(log, offset) => _ = batches.insert((log, offset), bytes),
                    Content::Private => total += bytes,
                }
            }
            let bytes: u64 = response.contents.iter().map(|(_, bytes)| bytes).sum();
            exempt += bytes.min(self.limit(budget).small_bytes());
        }
        (total + batches.values().sum::<u64>()).saturating_sub(largest + exempt)
    }
}
