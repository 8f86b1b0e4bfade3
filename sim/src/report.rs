//! The result of a run as plain data. The caller adds wall time and prints it.

use std::collections::BTreeMap;

use trialog_core::mark::Mark;
use trialog_core::mutant::Mutant;
use trialog_sim_base::{Verdict, Violation};
use trialog_sim_check::Risk;
use trialog_sim_client::committer::{Commits, Kind};
use trialog_sim_model::coverage::Coverage;
use trialog_sim_model::exemptions::{Exemption, Usage};

use crate::plan::Minimum;

/// One run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The seed of the run.
    pub seed: u64,
    /// A hash of every event and effect.
    pub hash: u64,
    /// Events of the simulated world.
    pub events: u64,
    /// Acknowledged operations of clients.
    pub operations: u64,
    /// Simulated time, in milliseconds.
    pub simulated_ms: u64,
    /// The percentage of the first phase's seconds in which a write with `acks=all` was
    /// acknowledged. A cluster that commits nothing passes most checks.
    pub commit_percent: u64,
    /// Faults that took effect, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Rare branches that were reached.
    pub marks: BTreeMap<Mark, u64>,
    /// The APIs and error codes in the responses of the nodes.
    pub coverage: Coverage,
    /// How often each dynamic property got another value, by names such as `topic:retention.ms`.
    pub property_changes: BTreeMap<String, u64>,
    /// How often the mutant changed what a node did.
    pub mattered: u64,
    /// The mutants that would have changed the run, if [`Options::probes`](crate::Options::probes) is set.
    pub reached: Vec<Mutant>,
    /// Did the liveness phase come to its end?
    pub live: bool,
    /// The minimum activity for the run to count.
    pub minimum: Minimum,
    /// Why the run has not tested its [`Expect`](crate::plan::Expect), if it has one.
    pub untested: Option<&'static str>,
    /// The losses, outages and redeliveries that violate no invariant.
    pub risk: Risk,
    /// What each committer of the plan has measured.
    pub commits: Vec<(Kind, Commits)>,
    /// The exemptions that the checkers have used.
    pub exemptions: BTreeMap<Exemption, Usage>,
    /// The outcome.
    pub verdict: Verdict,
    /// The first violation that fails the run.
    pub violation: Option<Violation>,
    /// The first suspicion of a run that is not [strict](crate::Plan::strict).
    pub suspicion: Option<Violation>,
}

impl Report {
    /// Describes each minimum that the run missed; empty if it did enough.
    #[must_use]
    pub fn lacking(&self) -> Vec<String> {
        let kinds = self.faults.len();
        let Minimum {
            operations,
            fault_kinds,
        } = self.minimum;
        let mut lacking = Vec::new();
        if self.operations < operations {
            lacking.push(format!(
                "{} operations of at least {operations}",
                self.operations
            ));
        }
        if kinds < fault_kinds {
            lacking.push(format!("{kinds} kinds of fault of at least {fault_kinds}"));
        }
        if !self.live {
            lacking.push("no liveness phase".to_owned());
        }
        lacking.extend(
            self.untested
                .map(|why| format!("no-loss was not tested, because {why}")),
        );
        lacking
    }

    /// The verdict in words: with what an inconclusive run lacked.
    #[must_use]
    pub fn in_words(&self) -> String {
        match self.verdict {
            Verdict::Inconclusive => {
                format!("{}: {}", self.verdict.name(), self.lacking().join(", "))
            }
            Verdict::Passed | Verdict::Violated => self.verdict.name().to_owned(),
        }
    }
}
