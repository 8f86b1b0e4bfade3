//! What the small worlds share: their plans, their reports, the choice of actions, and shrinking.
//!
//! A small world runs one component of the node, so nearly all its time tests that component. Its
//! seed draws numbered actions. Each has its own random stream, so a plan can leave any of them out.
#![forbid(unsafe_code)]

mod chunks;
pub mod coordinator;
mod plan;
mod runtime;
mod shrink;

use std::collections::BTreeMap;

use trialog_base::mark::MarkId as Mark;
use trialog_sim_base::{Findings, Grade, Strictness, Subject, Verdict, Violation};

pub use chunks::{chunk_limits, drawn_sizes};
pub use plan::{ActionSet, Plan, enabled_actions};
pub use runtime::{Runtime, catch_panic};
pub use shrink::shrink;
pub use trialog_sim_base::Invariant;

/// The entry points of a small world.
#[derive(Debug)]
pub struct SmallWorld {
    /// Its name in commands.
    pub name: &'static str,
    /// Runs a plan.
    pub run: fn(&Plan) -> Report,
    /// Runs a plan again, and returns its configuration and then the events that led to the report.
    pub explain: fn(&Plan, &Report, Detail) -> Vec<String>,
}

/// How much a trace shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Detail {
    /// The actions and decisions that explain the violation, in fewer than 60 lines.
    Decisions,
    /// Everything, with messages and disk operations.
    Io,
}

/// The result of one plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// A hash of the run's effects.
    pub hash: u64,
    /// The number of the last action that began.
    pub last_action: u16,
    /// The writes of the workload.
    pub operations: u64,
    /// Other measures of the world's work, by their JSON field.
    pub counts: BTreeMap<&'static str, u64>,
    /// Rare branches that were reached.
    pub marks: BTreeMap<Mark, u64>,
    /// How often the mutant changed what the component did.
    pub mattered: u64,
    /// The first violation that fails the run.
    pub violation: Option<Violation>,
    /// The first suspicion of a lenient run.
    pub suspicion: Option<Violation>,
}

impl Report {
    /// The outcome of the run.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        match self.violation {
            Some(_) => Verdict::Violated,
            None => Verdict::Passed,
        }
    }
}

/// A result whose error is a violated invariant, with its message.
pub type Checked<T = ()> = Result<T, (Invariant, String)>;

/// The findings of a run that has ended with `outcome` at the simulated time `at`.
#[must_use]
pub fn findings(strictness: Strictness, outcome: Checked, at: u64) -> Findings {
    Findings::of(
        strictness,
        outcome.err().map(|broken| violation(broken, at)),
    )
}

/// A small world compares its component with a reference model, such as in what a request deletes
/// or reports as synced. So a violation of the protocol is an unsafe state here.
fn violation((invariant, message): (Invariant, String), at: u64) -> Violation {
    let rule = match invariant {
        Invariant::Protocol => invariant.graded(Grade::UnsafeState),
        _ => invariant.into(),
    };
    Violation::new(rule, at, Subject::World, message)
}

/// Like [`require!`] for a suspicion, after which a lenient run of the [`Runtime`] goes on.
#[macro_export]
macro_rules! suspect_unless {
    ($runtime:expr, $holds:expr, $invariant:ident, $($message:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            let broken = ($crate::Invariant::$invariant, format!($($message)+));
            $runtime.suspect(broken)?;
        }
    };
}

/// Returns a violation of the invariant unless the condition holds.
#[macro_export]
macro_rules! require {
    ($holds:expr, $invariant:ident, $($message:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err(($crate::Invariant::$invariant, format!($($message)+)));
        }
    };
}
