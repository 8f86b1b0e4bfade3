//! Removes actions from a failing plan, in ever smaller chunks, while it fails in the same way.

use trialog_sim_base::Violation;

use crate::{ActionSet, Plan, Report, SmallWorld};

/// Returns the smallest plan found whose violation `is_same`, with its report. No run starts once
/// `is_expired`.
pub fn shrink(
    world: &SmallWorld,
    mut best: (Plan, Report),
    is_same: &dyn Fn(&Violation) -> bool,
    is_expired: &dyn Fn() -> bool,
) -> (Plan, Report) {
    loop {
        let before = begun_actions(&best).len();
        let mut chunk = before;
        while chunk > 0 {
            // From the end, because a removal leaves the run before it unchanged.
            for start in (0..begun_actions(&best).len()).step_by(chunk).rev() {
                let mut numbers = begun_actions(&best);
                if is_expired() {
                    return best;
                } else if start >= numbers.len() {
                    continue;
                }
                numbers.drain(start..numbers.len().min(start + chunk));
                let plan = with_actions(&best.0, numbers);
                let report = (world.run)(&plan);
                if report.violation.as_ref().is_some_and(is_same) {
                    best = (plan, report);
                    best.0 = with_actions(&best.0, begun_actions(&best));
                }
            }
            chunk = chunk * 2 / 3;
        }
        if begun_actions(&best).len() == before {
            return best;
        }
    }
}

fn begun_actions((plan, report): &(Plan, Report)) -> Vec<u16> {
    let numbers = plan.streams(report.last_action).map(|(number, _)| number);
    Vec::from_iter(numbers.filter(|number| *number <= report.last_action))
}

fn with_actions(plan: &Plan, numbers: Vec<u16>) -> Plan {
    Plan {
        actions: Some(ActionSet(numbers.into_iter().collect())),
        ..*plan
    }
}
