//! The metrics of the memory budgets.

use std::fmt;

use super::{Encoder, Snapshot, Text};

impl Snapshot {
    pub(super) fn memory(&self, out: &mut Encoder) -> fmt::Result {
        let budgets = || {
            let rows = self.gauges.budgets.iter();
            rows.map(|row| ([("budget", Text(&row.name))], row))
        };
        out.gauge(
            "trialog_memory_bytes",
            "The memory from which the budgets derive.",
            self.config.memory_bytes(),
        )?;
        out.gauges(
            "trialog_memory_budget_limit_bytes",
            "The size of a memory budget.",
            budgets().map(|(labels, row)| (labels, row.limit_bytes)),
        )?;
        out.gauges(
            "trialog_memory_budget_used_bytes",
            "The part of a budget that is reserved or in use. One large item may take it above the limit.",
            budgets().map(|(labels, row)| (labels, row.used_bytes)),
        )?;
        out.gauges(
            "trialog_memory_budget_waiting",
            "Connections that wait for a budget.",
            budgets().map(|(labels, row)| (labels, row.waiting)),
        )?;
        out.gauges(
            "trialog_memory_budget_wait_seconds",
            "How long the first connection that waits for a budget has waited, or 0.",
            budgets().map(|(labels, row)| (labels, row.wait_ms as f64 / 1000.0)),
        )
    }
}
