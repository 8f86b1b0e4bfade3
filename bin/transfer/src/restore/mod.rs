//! Writes a point of a backup into a running cluster. It only reads the backup.

mod plan;
mod records;
mod run;

pub use plan::{Options, Plan, PlannedTopic, Scope};
pub use run::{Outcome, run};
