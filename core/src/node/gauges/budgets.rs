//! Combines the core's and the driver's parts of the memory budgets.

use crate::api::memory_report::BudgetReport;
use crate::node::Node;

impl Node {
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
