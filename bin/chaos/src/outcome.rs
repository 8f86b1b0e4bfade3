//! The result of one seed, as the terminal and JUnit show it.

use std::path::PathBuf;

use serde::Deserialize;
use trialog_sim::Verdict;

use super::args::Args;
use super::replay;

/// These are fields of a run's JSON object.
#[derive(Default, Deserialize)]
pub struct Outcome {
    pub seed: u64,
    pub wall_ms: u64,
    pub violation: Option<Violation>,
    pub lacking: Vec<String>,
    /// The verdict and the counts, in one line.
    pub summary: String,
    /// The file with its faults.
    pub plan: Option<PathBuf>,
    /// The indexes of those that most likely exposed the violation.
    pub suspects: Vec<usize>,
    pub has_used_all_recovery: bool,
    findings: Vec<Finding>,
    planned: Vec<String>,
    late_faults: usize,
    trace: Vec<String>,
    coverage: Coverage,
    report: Option<String>,
}

#[derive(Deserialize)]
pub struct Violation {
    pub invariant: String,
    pub message: String,
}

#[derive(Deserialize)]
struct Finding {
    kind: String,
    allowed: bool,
}

#[derive(Default, Deserialize)]
struct Coverage {
    covered: Vec<String>,
    not_covered: Vec<String>,
    checked: Vec<String>,
    not_checked: Vec<String>,
    properties: Vec<Property>,
}

#[derive(Deserialize)]
struct Property {
    text: String,
    status: String,
    needs: Option<String>,
}

impl Outcome {
    /// `result` is the object of a run of this process.
    pub fn of(result: &serde_json::Value) -> Outcome {
        Outcome::deserialize(result).expect("the result has these fields")
    }

    /// A run that has ended without a result.
    pub fn absent(seed: u64, why: String) -> Outcome {
        Outcome {
            seed,
            summary: format!("seed {seed}: no verdict"),
            lacking: vec![why],
            ..Outcome::default()
        }
    }

    pub fn verdict(&self) -> Verdict {
        match self.violation {
            Some(_) => Verdict::Violated,
            None if self.lacking.is_empty() => Verdict::Passed,
            None => Verdict::Inconclusive,
        }
    }

    /// Whether a run of a plan has such a finding. One that fails before its first fault, as when
    /// another run has the application's port, says nothing about the plan.
    pub fn reproduces(&self, kind: &str) -> bool {
        let mut findings = self.findings.iter();
        !self.planned.is_empty() && findings.any(|finding| finding.kind == kind && !finding.allowed)
    }

    /// Whether each planned fault came only after its deadline.
    pub fn is_late(&self) -> bool {
        self.late_faults > 0 && self.late_faults >= self.planned.len()
    }

    /// The verdict of a run of a plan, with the kind of its violation or its first reason.
    pub fn describe(&self) -> String {
        match (&self.violation, self.lacking.first()) {
            (Some(violation), _) if self.planned.is_empty() => {
                format!("{} before any fault", violation.invariant)
            }
            (Some(violation), _) => violation.invariant.clone(),
            (None, Some(reason)) => format!("inconclusive ({reason})"),
            (None, None) => self.verdict().name().to_owned(),
        }
    }

    /// How to repeat a finding. The line has the user's arguments, so no file may get it.
    pub fn replay_line(&self, args: &Args) -> Option<String> {
        let plan = self
            .plan
            .as_ref()
            .filter(|_| self.violation.is_some() && !args.shrink)?;
        let command = replay::command(args, plan);
        Some(format!(
            "  Repeat these faults, or add --shrink to reduce them: {command}"
        ))
    }

    pub fn lines(&self) -> Vec<String> {
        let mut lines = self.trace.clone();
        lines.push(self.summary.clone());
        let Coverage {
            covered,
            not_covered,
            checked,
            not_checked,
            properties,
        } = &self.coverage;
        let with_status = |status: &str| {
            let properties = properties
                .iter()
                .filter(|property| property.status == status);
            Vec::from_iter(properties.map(|Property { text, needs, .. }| match needs {
                Some(needs) => format!("{text}; it needs {needs}"),
                None => text.clone(),
            }))
        };
        let not_exercised = with_status("not-exercised");
        let without = |all: &[String], properties: &[String]| {
            Vec::from_iter(
                all.iter()
                    .filter(|text| !properties.contains(text))
                    .cloned(),
            )
        };
        for (label, texts) in [
            ("not tested", self.lacking.as_slice()),
            ("injected", self.planned.as_slice()),
            ("violated", &with_status("violated")),
            ("held", &with_status("held")),
            ("not exercised", &not_exercised),
            ("not checked", &without(not_checked, &not_exercised)),
            ("covered", &without(covered, checked)),
            ("not covered", &without(not_covered, not_checked)),
            ("report", self.report.as_slice()),
        ] {
            lines.extend(texts.iter().map(|text| format!("  {label}: {text}")));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_violation_after_a_fault_is_a_reproduction() {
        for (faults, allowed, expected) in [(1, false, true), (0, false, false), (1, true, false)] {
            let kind = "command-failed".to_owned();
            let outcome = Outcome {
                findings: vec![Finding { kind, allowed }],
                planned: vec!["a kill".to_owned(); faults],
                ..Outcome::default()
            };
            assert_eq!(outcome.reproduces("command-failed"), expected);
            assert!(!outcome.reproduces("lost"));
        }
    }
}
