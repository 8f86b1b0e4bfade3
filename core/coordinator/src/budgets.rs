//! The memory budgets of a coordinator: for its state, for what waits for a commit, and for the
//! responses that the node has yet to take.
//!
//! A request is checked before its machine sees it, so a rejection changes nothing. Loads are never
//! limited. Each partition has a reserve beyond the first two budgets, so that neither a large
//! group nor a stalled partition affects the other partitions.

use trialog_base::config::limits::Limit;
use trialog_base::event::Event;
use trialog_base::io::Cx;
use trialog_partition::LocalLogs;
use trialog_wire::ErrorCode;
use trialog_wire::ids::PartitionIndex;

use super::{Committed, Coordinator, Machine, Shard, Waiter};

/// The budget for uncommitted records, and for the responses that wait for them.
const UNCOMMITTED_BYTES_MAX: usize = 64 << 20;
/// The size of ready responses above which no further request should start.
const READY_BYTES_MAX: usize = 8 << 20;
/// The reserves of all partitions together are a budget divided by this.
const RESERVE_DIVISOR: usize = 4;

impl<M: Machine> Coordinator<M> {
    /// The estimated memory that counts towards `trialog.max.coordinator.bytes`.
    #[must_use]
    pub fn state_bytes(&self) -> usize {
        self.shards.values().map(|shard| shard.ledger.bytes()).sum()
    }

    /// Whether the node must call [`Coordinator::next_response`] before it starts more requests.
    #[must_use]
    pub fn has_response_backlog(&self) -> bool {
        self.ready_bytes > READY_BYTES_MAX
    }

    /// Queues responses that need no commit.
    pub(super) fn respond_now(&mut self, replies: Vec<(Waiter, M::Response)>) {
        self.ready_bytes += reply_bytes::<M>(&replies);
        self.responses.extend(replies);
    }

    /// The response to a write that a budget has no space for.
    pub(super) fn budget_rejection(
        &self,
        cx: &mut Cx,
        logs: &LocalLogs,
        index: PartitionIndex,
        request: &M::Request,
    ) -> Option<M::Response> {
        if self.is_congested(index) {
            // Clients retry, as after a write that was not committed in time.
            return Some(M::time_out(M::reject(
                request,
                ErrorCode::COORDINATOR_NOT_AVAILABLE,
            )));
        }
        let limit = Limit::CoordinatorBytes;
        if !self.is_spent(index, logs.config.limit(limit), |shard| {
            shard.ledger.bytes()
        }) {
            return None;
        }
        let id = self
            .shards
            .get(&index)?
            .machine
            .enlarged_by(logs.image, request)?;
        cx.out.event(Event::LimitReached {
            property: limit.property(),
            resource: id.clone(),
        });
        Some(M::reject(request, ErrorCode::POLICY_VIOLATION))
    }

    /// Whether a partition must wait for commits before it writes more.
    pub(super) fn is_congested(&self, index: PartitionIndex) -> bool {
        self.is_spent(index, UNCOMMITTED_BYTES_MAX, Shard::uncommitted_bytes)
    }

    /// Whether a partition has used its reserve, and all partitions together the budget.
    fn is_spent(&self, index: PartitionIndex, budget: usize, used: fn(&Shard<M>) -> usize) -> bool {
        self.shards.get(&index).is_some_and(|shard| {
            used(shard) > budget / RESERVE_DIVISOR / self.shards.len()
                && self.shards.values().map(used).sum::<usize>() >= budget
        })
    }
}

impl<M: Machine> Shard<M> {
    fn uncommitted_bytes(&self) -> usize {
        let held = self.held.front().zip(self.held.back());
        held.map_or(0, |(first, last)| last.bytes.end - first.bytes.start)
            + self.committed.as_ref().map_or(0, Committed::pending_bytes)
    }
}

pub(super) fn reply_bytes<M: Machine>(replies: &[(Waiter, M::Response)]) -> usize {
    replies
        .iter()
        .map(|(_, response)| M::response_bytes(response))
        .sum()
}
