//! The checks of a run, and their findings. Each check is a function of the history.

mod advice;
mod blame;
mod calls;
mod cause;
mod consumers;
mod drops;
mod expected;
mod figures;
mod finding;
mod habits;
mod outputs;
mod path;
mod producers;
mod resends;
mod results;
mod route;
mod rule;
mod sequences;
mod transactions;
mod user_check;
mod workers;
mod writers;

use trialog_sim_hosted::View;

use crate::faults::Injected;
use crate::history::History;
use crate::rule::{OutputChecks, Rule};
pub use cause::{Cause, Culprit, KINDS};
pub use figures::Figures;
pub use finding::Finding;
use finding::Findings;
pub use path::Step;
pub use user_check::CheckOutcome;
use workers::Workers;

/// The input of the checks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Evidence<'a> {
    pub history: &'a History,
    pub view: View<'a>,
    pub rule: Option<&'a Rule>,
    pub outputs: &'a OutputChecks,
    pub faults: &'a [Injected],
    /// The user's check follows, which must not see work in progress.
    pub has_check: bool,
    pub has_feed: bool,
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

/// Which checks had records to compare.
#[derive(Debug, Default)]
pub(crate) struct Scope {
    /// The requests were compared with the logs.
    pub has_wire: bool,
    /// The application had the time to repeat its failed sends.
    pub has_failed_sends: bool,
    /// It was observed until it had caught up or stalled.
    pub has_recovery: bool,
    /// The failed records that count as repeated by their key and value alone.
    pub resends_with_other_headers: u64,
    /// The expected ids without a result that were listed too late to be due.
    pub late_ids: u64,
    /// The groups that read the rule's input, and are not held to it.
    pub observers: Vec<String>,
    pub has_rule: bool,
    pub has_check: bool,
    pub has_order: bool,
    pub has_unique_ids: bool,
    /// The reasons for which the run has tested too little.
    pub lacking: Vec<String>,
}

impl Evidence<'_> {
    pub fn backlog(&self) -> Backlog {
        let parts = [
            producers::backlog(self),
            rule::backlog(self),
            expected::backlog(self),
        ];
        let mut open: usize = parts.iter().map(|part| part.open).sum();
        if self.has_check {
            open += workers::uncommitted(self);
        }
        Backlog {
            open: open + consumers::backlog(self) + transactions::backlog(self),
            passed: parts.iter().map(|part| part.passed).sum(),
        }
    }

    /// The number of due records outside the rule's outputs that a group may still process.
    pub fn unsettled_inputs(&self) -> usize {
        let is_input = |topic: &str| self.rule.is_some_and(|rule| !rule.has_output(topic));
        workers::unsettled(self.history)
            .filter(|left| left.record.at <= self.cutoff && is_input(&left.log.topic))
            .count()
    }

    /// Whether an input has no result, and no group would get it again after a crash. `None`
    /// without a rule whose results are visible during the faults.
    pub fn has_exposed_input(&self) -> Option<bool> {
        rule::has_exposed_input(self)
    }

    /// The findings, and how far the checks applied.
    pub fn check(&self, ending: Ending, figures: &Figures) -> (Vec<Finding>, Scope) {
        let mut findings = Findings::new(self);
        let mut scope = Scope {
            has_wire: true,
            has_recovery: matches!(ending, Ending::CaughtUp | Ending::Stalled) && self.cutoff > 0,
            observers: Workers::of(self).observers().map(str::to_owned).collect(),
            ..Scope::default()
        };
        let unchecked_sends = producers::check(self, ending, &mut findings, &mut scope);
        consumers::check(self, ending, &mut findings);
        transactions::check(self, ending, &mut findings);
        scope.lacking = rule::check(self, ending, &mut findings);
        expected::check(self, ending, &mut findings, &mut scope);
        scope.has_rule = self.rule.is_some() && scope.lacking.is_empty() && self.cutoff > 0;
        outputs::check(self, &mut findings, &mut scope);
        let lacking = &mut scope.lacking;
        lacking.extend(unchecked_sends);
        if self.history.clients.iter().next().is_none() {
            *lacking = vec!["no client connected; the application must use the addresses in KAFKA_BOOTSTRAP_SERVERS".to_owned()];
        } else if figures.sent + figures.delivered == 0 {
            let hint = if self.has_feed {
                "look at its output, and see --startup"
            } else {
                "--feed can supply its input"
            };
            lacking.push(format!(
                "the application neither wrote nor received a record; {hint}"
            ));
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
