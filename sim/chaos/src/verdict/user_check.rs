//! Turns the outcome of the user's own check into a finding, or into a reason for no verdict.

use super::{Cause, Ending, Evidence, Finding, workers};
use crate::report::counted;

/// The last run of `--check-command`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckOutcome {
    /// It has accepted the application's state.
    Passed,
    /// It has rejected that state until its time ended.
    Failed {
        /// The number of its runs.
        runs: u64,
        /// The end of its last output, if the run keeps payloads.
        output: Option<String>,
    },
    /// It has not decided, for this reason.
    Undecided(String),
}

impl CheckOutcome {
    /// The finding, if there is one.
    ///
    /// # Errors
    /// The reason for which the check has decided nothing.
    pub(crate) fn finding(
        &self,
        evidence: &Evidence<'_>,
        ending: Ending,
    ) -> Result<Option<Finding>, String> {
        let has_work_left = ending == Ending::Slow
            || (ending == Ending::Exited && workers::uncommitted(evidence) > 0);
        match self {
            CheckOutcome::Passed => Ok(None),
            CheckOutcome::Undecided(reason) => Err(reason.clone()),
            CheckOutcome::Failed { .. } if has_work_left => {
                Err("--check-command failed while the application still had work left".to_owned())
            }
            CheckOutcome::Failed { runs, output } => {
                let message = format!(
                    "--check-command did not pass in {} after the faults",
                    counted(*runs, "run")
                );
                let output = output.clone().unwrap_or_else(|| {
                    "Its last output is on stderr; --record-payloads also keeps it here.".to_owned()
                });
                Ok(Some(Finding {
                    evidence: Some(output),
                    ..Finding::new(Cause::CheckFailed, message, evidence.now)
                }))
            }
        }
    }
}
