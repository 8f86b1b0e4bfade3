//! Combines the core's and the driver's parts of the memory budgets, and the reports of the limits.

use trialog_base::time::Instant;

use crate::api::memory_report::{BudgetReport, LimitReport};
use crate::node::Node;

impl Node {
    /// The limits that have recently rejected a request.
    pub(crate) fn limit_reports(&self, now: Instant) -> Vec<LimitReport> {
        let of_ids = self.conns.id_reserve.reports(now);
        of_ids.chain(self.coordinators.limit_reports(now)).collect()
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
        rows.into_iter()
            .map(|row| BudgetReport::new(row, self.now))
            .collect()
    }
}
