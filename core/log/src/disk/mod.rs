//! File operations: issues them, sequences them in plans, and remembers who waits for each. It knows nothing about the contents of a log.

mod commit_path;
mod file_reads;
pub mod files;
mod gathering;
mod hold;
mod io;
mod operations;
mod plan;
mod round_spacing;
mod schedule;
mod space;
mod state;
mod step;
mod throttle;
mod unchanged;
mod volume;
mod waiter;
mod waits;

#[cfg(test)]
pub use commit_path::CommitPath;
pub use file_reads::{FileError, FileResult};
pub use hold::Held;
pub use io::Io;
pub use operations::{Change, InFlight, SegmentWrite};
pub use schedule::{Task, Timer};
pub use step::{Folder, Stage, Step};
pub use throttle::Throttle;
pub use waiter::{
    DirectoryOp, DirectoryPlan, DiskResult, FileUse, Lane, LogOp, LogPlan, PlanId, Purpose, Signal,
    StartFile, StrayOp, Waiter,
};
pub use waits::DiskWaits;
