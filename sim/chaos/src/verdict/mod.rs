//! The checks of a run, and their findings. Each check is a function of the history.

mod cause;
mod consumers;
mod figures;
mod finding;
mod habits;
mod outputs;
mod producers;
mod rule;
mod sequences;
mod transactions;

use trialog_sim_hosted::View;

use crate::faults::Injected;
use crate::history::History;
use crate::rule::{OutputChecks, Rule};
pub use cause::{Cause, Culprit, KINDS};
pub use figures::Figures;
pub use finding::Finding;
use finding::Findings;

/// The input of the checks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Evidence<'a> {
    pub history: &'a History,
    pub view: View<'a>,
    pub rule: Option<&'a Rule>,
    pub outputs: &'a OutputChecks,
    pub faults: &'a [Injected],
    /// The application must complete the work that it had up to this time. Later work may be in progress when it is stopped.
    pub cutoff: u64,
    /// The end of the observation.
    pub now: u64,
}

/// How the application's recovery has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// It has completed all work that it will ever complete.
    CaughtUp,
    /// It had work left at the deadline, and made no progress.
    Stalled,
    /// It had work left at the deadline, and still made progress.
    Slow,
    /// It has ended by itself before.
    Exited,
}

/// The work that the application has not completed, in records and transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Backlog {
    /// It may still complete this.
    pub open: usize,
    /// It has moved past this, and is unlikely to return to it.
    pub passed: usize,
}

/// Which of the user's checks had records to compare.
#[derive(Debug, Default)]
pub(crate) struct Scope {
    pub has_rule: bool,
    pub has_order: bool,
    pub has_unique_ids: bool,
    /// The reasons for which the run has tested too little.
    pub lacking: Vec<String>,
}

impl Evidence<'_> {
    pub fn backlog(&self) -> Backlog {
        let (sends, results) = (producers::backlog(self), rule::backlog(self));
        Backlog {
            open: sends.open
                + results.open
                + consumers::backlog(self)
                + transactions::backlog(self),
            passed: sends.passed + results.passed,
        }
    }

    /// The findings, and how far the checks applied.
    pub fn check(&self, ending: Ending, figures: &Figures) -> (Vec<Finding>, Scope) {
        let mut findings = Findings::new(self);
        let unchecked_sends = producers::check(self, ending, &mut findings);
        consumers::check(self, ending, &mut findings);
        transactions::check(self, ending, &mut findings);
        let lacking = rule::check(self, ending, &mut findings);
        let mut scope = Scope {
            has_rule: self.rule.is_some() && lacking.is_empty() && self.cutoff > 0,
            lacking,
            ..Scope::default()
        };
        outputs::check(self, &mut findings, &mut scope);
        let lacking = &mut scope.lacking;
        lacking.extend(unchecked_sends);
        if self.history.clients.iter().next().is_none() {
            *lacking = vec!["no client connected; the application must use the addresses in KAFKA_BOOTSTRAP_SERVERS".to_owned()];
        } else if figures.sent + figures.delivered == 0 {
            lacking.push(
                "the application neither wrote nor received a record; --feed can supply its input"
                    .to_owned(),
            );
        } else if self.faults.is_empty() {
            lacking.push(
                "no fault was injected; the application must run for at least a few seconds"
                    .to_owned(),
            );
        } else if self
            .faults
            .iter()
            .all(|fault| fault.at_ns > figures.last_record_at)
        {
            lacking
                .push("the application handled its last record before the first fault".to_owned());
        }
        let mut rewinds = self
            .history
            .reads
            .partitions
            .values()
            .flat_map(|reads| &reads.rewinds);
        if ending == Ending::Slow && rewinds.any(|rewind| rewind.at > self.cutoff) {
            lacking.push(
                "the application did not catch up, and still rewound after the faults".to_owned(),
            );
        } else if ending == Ending::Slow {
            lacking.push("the application was still catching up at the end; raise --recovery, or lower the load".to_owned());
        }
        (findings.finish(), scope)
    }
}
