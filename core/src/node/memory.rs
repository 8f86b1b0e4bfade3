//! The node's use of its memory plan: the turns of waiting requests, and the state of each budget.

use trialog_base::config::memory::{Budget, BudgetUsage};
use trialog_base::io::Cx;

use super::Node;
use crate::api::delayed::Progress;

/// The most waiting requests that resume in one round of a step.
const TURNS_PER_ROUND: usize = 16;

impl Node {
    /// The state of each budget that the core enforces.
    #[must_use]
    pub fn memory_usage(&self) -> Vec<BudgetUsage> {
        let without_queue = [
            (Budget::Cache, self.store.cached_bytes()),
            (Budget::Requests, self.conns.request_bytes()),
            (Budget::FetchSessions, self.api.fetch.session_bytes()),
        ];
        let without_queue = without_queue.map(|(budget, used_bytes)| BudgetUsage {
            budget,
            limit_bytes: self.config.budget(budget),
            used_bytes,
            waiting: 0,
            waiting_since: None,
        });
        self.conns.memory.usage().chain(without_queue).collect()
    }

    /// False while the running Produce requests exceed the budget for requests. The driver then
    /// leaves further large ones unread.
    #[must_use]
    pub fn accepts_large_produce(&self) -> bool {
        self.conns.accepts_large_produce()
    }

    /// Resumes the requests whose memory has become free. True if there may be more.
    pub(super) fn resume_memory_waits(&mut self, cx: &mut Cx) -> bool {
        for _ in 0..TURNS_PER_ROUND {
            let Some((conn, id)) = self.conns.memory.next_turn() else {
                return false;
            };
            // The request is either a postponed query or a delayed operation.
            self.conns.requeue_postponed(conn);
            (self.delayed).notify(cx, &mut handler_env!(self), id, Progress::Memory);
        }
        true
    }
}
