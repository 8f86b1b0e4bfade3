//! The memory budgets of a coordinator: for what waits for a commit, and for the responses that the
//! node has yet to take. `state_limit` has the one for its state.
//!
//! A request is checked before its machine sees it, so a rejection changes nothing. Each partition
//! has a reserve beyond the budget, so that a stalled partition does not affect the others.

use trialog_base::config::Config;
use trialog_base::config::limits::RESERVE_DIVISOR;
use trialog_base::config::memory::Budget;
use trialog_wire::ids::PartitionIndex;

use super::{Committed, Coordinator, Machine, Shard, Waiter};

/// The largest part of [`Budget::CoordinatorWrites`] for one coordinator.
const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;
/// The size of ready responses above which no further request should start.
const READY_BYTES_MAX: usize = 8 << 20;

impl<M: Machine> Coordinator<M> {
    /// The memory of uncommitted records, and of the responses that wait for them.
    #[must_use]
    pub fn uncommitted_bytes(&self) -> usize {
        self.shards.values().map(Shard::uncommitted_bytes).sum()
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

    /// Whether a partition must wait for commits before it writes more.
    pub(super) fn is_congested(&self, config: &Config, index: PartitionIndex) -> bool {
        // Groups get the most, because a commit writes a record for each partition.
        let eighths = if M::BUDGET == Budget::GroupState {
            6
        } else {
            1
        };
        let part = config.budget(Budget::CoordinatorWrites) / 8 * eighths;
        let budget = part.min(UNCOMMITTED_BYTES_MAX) as usize;
        self.shards.get(&index).is_some_and(|shard| {
            shard.uncommitted_bytes() > budget / RESERVE_DIVISOR / self.shards.len()
                && self.uncommitted_bytes() >= budget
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
