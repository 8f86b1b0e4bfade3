//! The verdict on a run of any world, and which violations decide it.

use crate::{Grade, Violation};

/// Whether a suspicion fails a run. Tests get the default; commands are lenient without `--strict`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Strictness {
    /// Every violation fails the run.
    #[default]
    Strict,
    /// The run goes on after a suspicion.
    Lenient,
}

impl Strictness {
    /// The value of a flag such as `--strict`.
    #[must_use]
    pub fn of_flag(is_strict: bool) -> Strictness {
        if is_strict {
            Strictness::Strict
        } else {
            Strictness::Lenient
        }
    }
}

/// What the checkers have found in a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Whether a suspicion fails the run.
    pub strictness: Strictness,
    /// The first violation that fails the run.
    pub violation: Option<Violation>,
    /// The first suspicion of a lenient run, at which a strict run of the same plan ends. Later
    /// suspicions are not kept, because no replay would reach them.
    pub suspicion: Option<Violation>,
}

impl Findings {
    /// The findings of a run that ends at its first violation of any grade.
    #[must_use]
    pub fn of(strictness: Strictness, first: Option<Violation>) -> Findings {
        let mut findings = Findings {
            strictness,
            ..Findings::default()
        };
        if let Some(violation) = first {
            findings.record(violation);
        }
        findings
    }

    /// Keeps `violation` if it is the first of its kind, and the run has not failed yet.
    pub fn record(&mut self, violation: Violation) {
        if self.violation.is_some() {
            return;
        }
        if violation.grade == Grade::Suspicion && self.strictness == Strictness::Lenient {
            self.suspicion.get_or_insert(violation);
        } else {
            self.violation = Some(violation);
        }
    }
}

/// The outcome of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It did enough, and every invariant held.
    Passed,
    /// An invariant was violated.
    Violated,
    /// It did too little to count.
    Inconclusive,
}

impl Verdict {
    /// Its name in reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Verdict::Passed => "passed",
            Verdict::Violated => "violated",
            Verdict::Inconclusive => "inconclusive",
        }
    }
}
