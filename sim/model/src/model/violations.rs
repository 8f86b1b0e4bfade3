//! The violation sink. It keeps the first violation of a run that no permitted rollback explains.

use trialog_sim_base::{Invariant, Subject, Violation};

use super::exemptions::Exemption;
use crate::Model;

/// The invariants that compare a deadline, a session or a lock with the true time.
const TIMED: [Invariant; 18] = {
    use Invariant::*;
    [
        Retained,
        Late,
        Memory,
        Bystander,
        BrokerSession,
        Isr,
        Election,
        Throttle,
        SelfHealing,
        GroupOwner,
        GroupSkip,
        GroupFenced,
        TransactionModel,
        ShareDelivery,
        ShareState,
        DeadLetter,
        Unexplained,
        Authentication,
    ]
};

impl Model {
    /// The first violation of the run.
    #[must_use]
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Records a violation that concerns the node, or the client that reports it. Only the first violation of a run is kept.
    pub fn violate(&mut self, invariant: Invariant, message: String) {
        self.violate_of(Subject::Node, invariant, message);
    }

    /// Records a violation that concerns `subject`. Only the first violation of a run is kept.
    pub fn violate_of(
        &mut self,
        subject: impl Into<Subject>,
        invariant: Invariant,
        message: String,
    ) {
        let subject = subject.into();
        if self.is_explained_by_rollback(subject, invariant) {
            self.exempt(Exemption::Rollback);
        } else if self.clocks.has_leapt() && TIMED.contains(&invariant) {
            self.exempt(Exemption::EarlyTimeouts);
        } else if self.violation.is_none() {
            self.violation = Some(Violation {
                invariant,
                at: self.now,
                message,
                subject,
            });
        }
    }

    /// Sets the subject of the violation that was just recorded, unless it already has a specific one.
    pub fn set_subject(&mut self, subject: Subject) {
        if let Some(violation) = &mut self.violation
            && violation.subject == Subject::Node
        {
            violation.subject = subject;
        }
    }

    /// Discards the violation unless it is of one of these invariants. For faults after the final read, which destroy records on purpose.
    pub fn retain_violation(&mut self, invariants: &[Invariant]) {
        let discarded = self
            .violation
            .take_if(|violation| !invariants.contains(&violation.invariant));
        if discarded.is_some() {
            self.exempt(Exemption::DestroyedDisks);
        }
    }
}
