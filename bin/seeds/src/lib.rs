//! Runs the seeds of any world on threads, and prints their results.
//!
//! Owns the command of a small world, and what the other commands of the simulator share with it.
//! It does not depend on the node, so `examples/storage.rs` is quick to build after a change of the log.
#![forbid(unsafe_code)]

pub mod cause;
pub mod pool;
mod selection;
pub mod small_world;

use std::fmt::Display;

use serde::{Deserialize, Serialize};
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::text::printable;
use trialog_sim_base::{Verdict, Violation};
use trialog_terminal::exit::{self, Failure};

pub use selection::{Seeds, Shard};

/// A violation in JSON results. Scripts rely on the field names.
#[allow(missing_docs)]
#[derive(Clone, Serialize, Deserialize)]
pub struct ViolationRecord {
    pub invariant: String,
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
            message: violation.message.clone(),
            replay,
        }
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
