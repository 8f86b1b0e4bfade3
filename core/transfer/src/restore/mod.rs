//! Decides what a restore does, and imports the records of a point.

mod plan;
mod records;

pub use plan::{GroupOffsets, Options, Plan, PlannedTopic, Scope};
pub use records::{Restored, Target, import_records};
