//! Combines the core's and the driver's parts of the memory budgets, and the reports of the limits.

use trialog_base::time::Instant;
use trialog_extension::report::memory::{BudgetReport, MemoryReport};

use crate::node::Node;

impl Node {
    /// The budgets, and the limits that have recently rejected a request.
    pub(crate) fn memory_report(&self, now: Instant) -> MemoryReport {
        let of_ids = self.conns.id_reserve.reports(now);
        MemoryReport {
            budgets: self.budget_reports(),
            limits: of_ids.chain(self.coordinators.limit_reports(now)).collect(),
            replicas: Some(self.replica_usage()),
        }
    }

    /// One row for each budget, as of the last step.
    pub(crate) fn budget_reports(&self) -> Vec<BudgetReport> {
        let mut rows = self.memory_usage();
        for part in &self.driver_memory {
            let Some(row) = rows.iter_mut().find(|row| row.budget == part.budget) else {
                rows.push(*part);
                continue;
            };
            row.limit_bytes = row.limit_bytes.saturating_add(part.limit_bytes);
            row.used_bytes = row.used_bytes.saturating_add(part.used_bytes);
            row.waiting += part.waiting;
            row.waiting_since = row
                .waiting_since
                .into_iter()
                .chain(part.waiting_since)
                .min();
        }
        rows.sort_by_key(|row| row.budget);
        let reports = rows.into_iter().map(|usage| {
            let wait = self.now.since(usage.waiting_since.unwrap_or(self.now));
            BudgetReport {
                name: usage.budget.name().to_owned(),
                limit_bytes: usage.limit_bytes,
                used_bytes: usage.used_bytes,
                waiting: usage.waiting,
                wait_ms: u64::try_from(wait.as_millis()).unwrap_or(u64::MAX),
            }
        });
        reports.collect()
    }
}
