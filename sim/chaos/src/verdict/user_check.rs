//! Turns the outcome of the user's own check into a finding, or into a reason for no verdict.

use trialog_sim_base::clock::SECOND;

use super::{Cause, Ending, Evidence, Finding, workers};
use crate::history::History;
use crate::report::counted;

/// An input that is younger than this when the check ends may still be on its way.
const PROCESSING_TIME: u64 = 10 * SECOND;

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
    /// The finding, if there is one. The check has ended at `ended_at`.
    ///
    /// # Errors
    /// The reason for which the check has decided nothing.
    pub(crate) fn finding(
        &self,
        evidence: &Evidence<'_>,
        ending: Ending,
        ended_at: u64,
    ) -> Result<Option<Finding>, String> {
        let has_work_left = ending == Ending::Slow
            || (ending == Ending::Exited && workers::uncommitted(evidence) > 0);
        match self {
            CheckOutcome::Passed => require_input_ids(evidence.history).map(|()| None),
            CheckOutcome::Undecided(reason) => Err(reason.clone()),
            CheckOutcome::Failed { .. } if has_work_left => {
                Err("--check-command failed while the application still had work left".to_owned())
            }
            CheckOutcome::Failed { .. } if has_recent_input(evidence, ended_at) => Err(
                "--check-command failed while the application still wrote to --input; let --feed write it, or see --wait".to_owned(),
            ),
            CheckOutcome::Failed { runs, output } => {
                require_input_ids(evidence.history)?;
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

/// A check that lacks ids can accept a loss, or reject a correct count.
fn require_input_ids(history: &History) -> Result<(), String> {
    let logs = &history.logs;
    let inputs = &logs.id_texts.inputs;
    for topic in &inputs.topics {
        if logs.inputs(topic).next().is_none() {
            return Err(format!(
                "--check-command got no id, because {topic} has no records; --feed writes some once the application fetches from it"
            ));
        }
        let records = logs.inputs(topic);
        if let count @ 1.. = records
            .filter(|input| input.record.digest.id.is_none())
            .count()
        {
            return Err(format!(
                "--check-command got no id for {} of {topic}; see --match and --id-pattern",
                counted(count as u64, "record")
            ));
        }
    }
    if inputs.is_join && logs.units(inputs).is_empty() {
        return Err(format!(
            "--check-command got no id, because none is in each of {inputs}; see --match and --id-pattern"
        ));
    }
    Ok(())
}

/// An application that keeps writing its own input is always behind the ids that the check gets.
fn has_recent_input(evidence: &Evidence<'_>, ended_at: u64) -> bool {
    let logs = &evidence.history.logs;
    let since = ended_at
        .saturating_sub(PROCESSING_TIME)
        .max(evidence.cutoff);
    logs.all_inputs(&logs.id_texts.inputs)
        .any(|input| !input.record.is_fed && input.record.at > since)
}
