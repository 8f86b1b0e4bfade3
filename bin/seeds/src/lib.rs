//! Runs the seeds of any world on threads, and prints their results.
//!
//! Owns the command of a small world, and what the other commands of the simulator share with it.
//! It does not depend on the node, so `examples/storage.rs` is quick to build after a change of the log.
#![forbid(unsafe_code)]

pub mod cause;
pub mod pool;
mod selection;
pub mod small_world;
mod suspicions;

use std::fmt::Display;

use serde::{Deserialize, Serialize};
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::text::printable;
use trialog_sim_base::{Grade, Strictness, Verdict, Violation};
use trialog_terminal::exit::{self, Failure};

pub use selection::{Seeds, Shard};
pub use suspicions::Suspicions;

/// The flag of every command that gives a verdict on a simulation.
#[derive(clap::Args, Clone, Copy, Default)]
pub struct Strict {
    /// Also fail on a suspicion, such as a missed deadline. By default only harm and unsafe states fail a run.
    #[arg(long, env = "TRIALOG_SIM_STRICT", value_parser = clap::builder::BoolishValueParser::new())]
    strict: bool,
}

impl Strict {
    /// The strictness that the flag selects.
    pub fn strictness(self) -> Strictness {
        Strictness::of_flag(self.strict)
    }
}

/// A violation in JSON results. Scripts rely on the field names.
#[allow(missing_docs)]
#[derive(Clone, Serialize, Deserialize)]
pub struct ViolationRecord {
    pub invariant: String,
    /// Only the violations of simulated invariants have a grade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grade: Option<Grade>,
    pub at_ms: u64,
    pub message: String,
    pub replay: String,
}

impl ViolationRecord {
    /// `replay` is the command that repeats the run.
    pub fn new(violation: &Violation, replay: String) -> ViolationRecord {
        ViolationRecord {
            invariant: violation.invariant.name().to_owned(),
            at_ms: violation.at / MILLISECOND,
            grade: Some(violation.grade),
            message: violation.message.clone(),
            replay: replay_of(&replay, Some(violation)),
        }
    }

    /// The lines that report the suspicion of one run.
    pub fn as_suspicion(&self) -> String {
        let (invariant, at_ms, message) = (&self.invariant, self.at_ms, &self.message);
        format!(
            "suspicion of {invariant} at {at_ms} ms: {message}\n{}",
            again(&self.replay)
        )
    }
}

/// The command that fails with `violation`, if `replay` repeats its run. Only a suspicion needs a flag.
pub fn replay_of(replay: &str, violation: Option<&Violation>) -> String {
    if violation.is_some_and(|violation| violation.grade == Grade::Suspicion) {
        format!("{replay} --strict")
    } else {
        replay.to_owned()
    }
}

/// [`exit::print`] for text that quotes a plan or a results file.
pub fn print(text: impl Display) -> Result<(), Failure> {
    exit::print(printable_lines(&text.to_string()))
}

/// [`exit::say`] for text that quotes a plan or a configuration.
pub fn warn(text: impl Display) {
    exit::say(printable(text.to_string()));
}

/// Ends a command that has printed this verdict.
pub fn exit_with(verdict: Verdict) -> Result<(), Failure> {
    let code = match verdict {
        Verdict::Passed => return Ok(()),
        Verdict::Violated => 1,
        Verdict::Inconclusive => 2,
    };
    Err(Failure {
        code,
        message: String::new(),
    })
}

/// Escapes all control characters but line feeds.
pub fn printable_lines(text: &str) -> String {
    Vec::from_iter(text.split('\n').map(|line| printable(line.to_owned()))).join("\n")
}

/// The line that shows how to replay a failure.
pub fn again(replay: &str) -> String {
    printable(format!("  replay with: {replay}"))
}
