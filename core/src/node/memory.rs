//! The node's use of its memory plan: the turns of waiting requests, the loans between budgets, and the state of each.

use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::config::loans::Loans;
use trialog_base::config::memory::{Budget, BudgetUsage};
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_remote::RemoteStorage;
use trialog_wire::ids::ConnId;

use super::Node;
use crate::api::delayed::Progress;
use crate::api::response_memory::MemoryUse;
use crate::coordinators::Coordinators;

/// The most waiting requests that resume in one round of a step.
const TURNS_PER_ROUND: usize = 16;
/// A review of the loans visits every log, so each log lengthens the interval.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
const REVIEW_INTERVAL_PER_LOG: Duration = Duration::from_micros(100);
/// The budgets whose contents can neither wait nor be evicted.
const BORROWERS: [Budget; 4] = [
    Budget::ClientIds,
    Budget::GroupState,
    Budget::TransactionState,
    Budget::ShareState,
];

/// The loans in effect, and the earliest time of their next review.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lending {
    loans: Loans,
    review_at: Instant,
}

impl Lending {
    pub fn new(config: &Config) -> Lending {
        Lending {
            loans: Loans::new(config, 0, 0),
            review_at: Instant::default(),
        }
    }
}

impl Node {
    /// The state of each budget that the core enforces.
    #[must_use]
    pub fn memory_usage(&self) -> Vec<BudgetUsage> {
        let (config, loans) = (&self.config, self.lending.loans);
        let without_queue = [
            (Budget::Cache, self.store.cached_bytes()),
            (Budget::Requests, self.conns.requests().used_bytes()),
            (Budget::FetchSessions, self.api.fetch.session_bytes()),
        ];
        let without_queue =
            without_queue
                .into_iter()
                .chain(self.state_bytes())
                .map(|(budget, used_bytes)| BudgetUsage {
                    budget,
                    limit_bytes: loans.share(config, budget).of(config.budget(budget)),
                    used_bytes,
                    waiting: 0,
                    waiting_since: None,
                });
        self.conns.memory.usage().chain(without_queue).collect()
    }

    /// What each connection holds or awaits of the budgets for responses. For the simulator.
    #[must_use]
    pub fn response_memory_uses(&self) -> Vec<(ConnId, Budget, MemoryUse)> {
        self.conns.memory.uses()
    }

    /// False while the running Produce requests exceed the budget for requests. The driver then
    /// leaves further large ones unread.
    #[must_use]
    pub fn accepts_large_produce(&self) -> bool {
        self.conns.accepts_large_produce()
    }

    /// Resizes the budgets that lend to the state of clients. This needs no timer of its own, because
    /// a node whose state grows wakes up for its heartbeats.
    pub(super) fn review_loans(&mut self, cx: &mut Cx) {
        if cx.now.mono < self.lending.review_at {
            return;
        }
        let logs = self.store.logs().count() as u32;
        self.lending.review_at = cx.now.mono + REVIEW_INTERVAL + REVIEW_INTERVAL_PER_LOG * logs;

        let config = &self.config;
        let state = self.state_bytes().into_iter();
        let excess_bytes = state
            .filter(|(budget, _)| BORROWERS.contains(budget))
            .map(|(budget, bytes)| bytes.saturating_sub(config.budget(budget)))
            .sum();
        let loans = Loans::new(config, excess_bytes, self.conns.memory.unplanned_bytes());
        if loans != self.lending.loans {
            self.lending.loans = loans;
            self.store.limit_caches(loans.share(config, Budget::Cache));
            self.conns.lend(config, loans);
            cx.wake(Trigger::Requests);
        }
    }

    /// The use of the budgets for the state of clients and for background work.
    fn state_bytes(&self) -> [(Budget, u64); 10] {
        let (config, store) = (&self.config, &self.store);
        let Coordinators {
            groups,
            transactions,
            shares,
        } = &self.coordinators;
        let views = store.logs().filter_map(|log| store.view(log));
        let producer_bytes: usize = views.map(|view| view.producer_bytes).sum();
        let ids = producer_bytes + groups.id_bytes(config) + transactions.id_bytes(config);
        let writes = groups.uncommitted_bytes()
            + transactions.uncommitted_bytes()
            + shares.uncommitted_bytes();
        let uploads = self
            .remote
            .as_deref()
            .map_or(0, RemoteStorage::upload_count);
        let upload_bytes = uploads as u64 * config.trialog_remote_part_bytes().unsigned_abs();
        [
            (Budget::ClientIds, ids as u64),
            (Budget::GroupState, groups.state_usage(config).used as u64),
            (
                Budget::TransactionState,
                transactions.state_usage(config).used as u64,
            ),
            (Budget::ShareState, shares.state_usage(config).used as u64),
            (Budget::CoordinatorWrites, writes as u64),
            (Budget::Compaction, store.compaction_bytes()),
            // Each of the driver's threads has a fixed allowance, whose use is not measured.
            (Budget::Decompression, 0),
            (Budget::RemoteCache, store.remote_cache_bytes()),
            (Budget::RemoteUploads, upload_bytes),
            (
                Budget::ShareBuffers,
                self.api.share.leaders.buffer_bytes() as u64,
            ),
        ]
    }

    /// The memory for the key maps of compaction. Only budgets that fill slowly lend theirs.
    pub(super) fn key_map_bytes(&self) -> u64 {
        // The use of decompression is not measured, so it counts as full.
        let used = |(budget, bytes)| match budget {
            Budget::Decompression => (budget, self.config.budget(budget)),
            _ => (budget, bytes),
        };
        self.config.key_map_bytes(|| self.state_bytes().map(used))
    }

    /// Resumes the requests whose memory has become free. True if there may be more.
    pub(super) fn resume_memory_waits(&mut self, cx: &mut Cx) -> bool {
        for _ in 0..TURNS_PER_ROUND {
            let Some((conn, id)) = self.conns.memory.admit_next(cx) else {
                return false;
            };
            // The request is either a postponed query or a delayed operation.
            self.conns.requeue_postponed(conn);
            (self.delayed).notify(cx, &mut handler_env!(self), id, Progress::Memory);
        }
        true
    }
}
