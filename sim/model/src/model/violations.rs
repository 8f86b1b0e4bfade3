//! The violation sink. It keeps the findings of a run that no rollback or leap of a clock explains.

use trialog_sim_base::{Grade, Invariant, Rule, Strictness, Subject, Violation};

use super::exemptions::Exemption;
use crate::Model;

/// Whether a rule compares a deadline, a session or a lock with the true time.
fn is_timed(rule: Rule) -> bool {
    use Invariant::*;
    match rule.invariant {
        // The timers of these invariants are their suspicions.
        BrokerSession | Isr | Election | TransactionModel => rule.grade == Grade::Suspicion,
        Retained | Late | Memory | Bystander | Throttle | SelfHealing | GroupOwner | GroupSkip
        | GroupFenced | ShareDelivery | ShareState | DeadLetter | Unexplained | Authentication => {
            true
        }
        _ => false,
    }
}

impl Model {
    /// Sets whether a suspicion fails the run.
    pub fn set_strictness(&mut self, strictness: Strictness) {
        self.findings.strictness = strictness;
    }

    /// The first violation that fails the run.
    #[must_use]
    pub fn violation(&self) -> Option<&Violation> {
        self.findings.violation.as_ref()
    }

    /// The first suspicion of a lenient run.
    #[must_use]
    pub fn suspicion(&self) -> Option<&Violation> {
        self.findings.suspicion.as_ref()
    }

    /// Records a violation that concerns `subject`. The run may go on after a suspicion, so its
    /// checker must keep its state up to date.
    pub fn violate_of(
        &mut self,
        subject: impl Into<Subject>,
        rule: impl Into<Rule>,
        message: String,
    ) {
        let (subject, rule) = (subject.into(), rule.into());
        if self.is_explained_by_rollback(&subject, rule.invariant) {
            self.exempt(Exemption::Rollback);
        } else if self.clocks.has_leapt() && is_timed(rule) {
            self.exempt(Exemption::EarlyTimeouts);
        } else {
            let violation = Violation::new(rule, self.now, subject, message);
            self.findings.record(violation);
        }
    }

    /// Discards what the latest event has violated, except these invariants. For faults after the
    /// final read, which destroy records on purpose.
    pub fn retain_violation(&mut self, invariants: &[Invariant]) {
        let is_void = |violation: &mut Violation| !invariants.contains(&violation.invariant);
        let violation = self.findings.violation.take_if(is_void);
        let suspicion = (self.findings.suspicion)
            .take_if(|suspicion| suspicion.at == self.now && is_void(suspicion));
        if violation.or(suspicion).is_some() {
            self.exempt(Exemption::DestroyedDisks);
        }
    }
}
