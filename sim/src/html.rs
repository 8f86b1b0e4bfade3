//! The HTML report of a simulated run.

use serde_json::json;
use trialog_sim_trace::{Trace, simulation_html};

use crate::plan::Plan;
use crate::report::Report;

/// The report of a run, which the command `replay` repeats.
#[must_use]
pub fn html(plan: &Plan, report: &Report, trace: &Trace, replay: &str) -> String {
    let run = json!({
        // JavaScript numbers have 53 bits.
        "seed": report.seed.to_string(),
        "hash": format!("{:016x}", report.hash),
        "verdict": report.verdict.name(),
        "lacking": report.lacking(),
        "operations": report.operations,
        "faults": report.faults,
        "replay": replay,
        "plan": plan.to_json(),
        "description": plan.description,
        "mutant": trace.mutant_notice,
        "acknowledged": report.risk.acknowledged,
        "lost": report.risk.lost.iter().map(|(cause, count)| (cause.name(), count)).collect::<Vec<_>>(),
        "outage": report.risk.outage.map(|outage| (outage.partition.to_string(), outage.since, outage.duration)),
    });
    simulation_html(run, report.violation.as_ref(), trace)
}
