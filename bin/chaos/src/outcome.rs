//! The result of one seed, as the terminal and JUnit show it.

use std::cmp::Reverse;
use std::path::PathBuf;

use serde::Deserialize;
use trialog_chaos::shrink::{JobResult, Target};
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
    pub has_used_all_recovery: bool,
    starved_ms: Option<u64>,
    findings: Vec<Finding>,
    planned: Vec<String>,
    late_faults: usize,
    unmet_conditions: Vec<String>,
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
    /// The indexes of the faults that may have exposed its kind.
    suspects: Vec<usize>,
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

    /// Whether each fault came at its anchor, and each condition of the plan held.
    pub fn is_as_planned(&self) -> bool {
        self.late_faults == 0 && self.unmet_conditions.is_empty()
    }

    /// The kinds of its violations, the most frequent first.
    pub fn targets(&self) -> Vec<Target> {
        let violations = || self.findings.iter().filter(|finding| !finding.allowed);
        let mut targets: Vec<Target> = Vec::new();
        for Finding { kind, suspects, .. } in violations() {
            if targets.iter().all(|target| target.kind != *kind) {
                let (kind, suspects) = (kind.clone(), suspects.clone());
                targets.push(Target { kind, suspects });
            }
        }
        targets.sort_by_key(|target| {
            Reverse(
                violations()
                    .filter(|finding| finding.kind == target.kind)
                    .count(),
            )
        });
        targets
    }

    /// What a run of a plan has shown. One that fails before its first fault, as when another run
    /// has the application's port, says nothing about the plan.
    pub fn job_result(&self) -> JobResult {
        let kinds = self.targets().into_iter().map(|target| target.kind);
        JobResult {
            kinds: kinds.filter(|_| !self.planned.is_empty()).collect(),
            is_late: self.late_faults > 0 && self.late_faults >= self.planned.len(),
            is_starved: self.starved_ms.is_some(),
        }
    }

    /// The verdict of a run of a plan, with the kinds of its violations or its first reason.
    pub fn describe(&self) -> String {
        let verdict = match (&self.violation, self.lacking.first()) {
            (Some(violation), _) if self.planned.is_empty() => {
                format!("{} before any fault", violation.invariant)
            }
            (Some(_), _) => self.job_result().kinds.join(", "),
            (None, Some(reason)) => format!("inconclusive ({reason})"),
            (None, None) => self.verdict().name().to_owned(),
        };
        verdict + self.starved_ms.map_or("", |_| ", but starved")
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
        // Only a violation comes before the verdict.
        let allowed = lines.split_off(self.violation.as_ref().map_or(0, |_| self.trace.len()));
        lines.push(self.summary.clone());
        let starved = self.starved_ms.map(|ms| {
            format!("other work kept the run from the CPU for {ms} ms, so a timeout may have expired without a fault")
        });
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
            ("starved", starved.as_slice()),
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
        lines.extend(allowed);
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
                findings: vec![Finding {
                    kind,
                    allowed,
                    suspects: Vec::new(),
                }],
                planned: vec!["a kill".to_owned(); faults],
                ..Outcome::default()
            };
            assert_eq!(outcome.job_result().kinds == ["command-failed"], expected);
        }
    }

    #[test]
    fn the_most_frequent_kind_is_the_first_target() {
        let findings = ["lost", "stalled", "missing", "missing"].map(|kind| Finding {
            kind: kind.to_owned(),
            allowed: false,
            suspects: Vec::new(),
        });
        let outcome = Outcome {
            findings: findings.into(),
            ..Outcome::default()
        };
        let kinds = outcome.targets().into_iter().map(|target| target.kind);
        assert_eq!(Vec::from_iter(kinds), ["missing", "lost", "stalled"]);
    }
}
