//! Writes a point of a backup into a running cluster. Of the backup, it changes only its hold.

mod records;
mod retention;
mod run;

pub use run::{Outcome, plan, run};
pub use trialog_transfer_core::restore::{GroupOffsets, Options, Plan, Scope};
