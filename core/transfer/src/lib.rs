//! The decisions of mirrors, backups and restores: what to copy, when a point is complete, which
//! group offsets are safe, what may expire, and what to restore.
//!
//! A [`Cursor`] checks that each response continues the copy of one partition, and returns the new
//! batches as a [`Run`]. A backup stores the run, and [`Run::imports`] prepares it for a broker.
//!
//! This package does no I/O and reads no clock. Its caller implements the traits of [`io`], so the
//! simulator runs the same code as the commands. No node uses it.
#![forbid(unsafe_code)]

pub mod backup;
mod blueprint;
mod cursor;
mod exposure;
mod fingerprint;
pub mod groups;
pub mod import;
mod instrumentation;
pub mod io;
pub mod mirror;
pub mod restore;
mod run;
mod selection;
mod stop;
pub mod topic;

pub use blueprint::{Blueprint, Placement, Purpose};
pub use cursor::Cursor;
pub use exposure::Removals;
pub use instrumentation::Mutant;
pub use run::{Abort, Run};
pub use selection::{Names, Pattern, Selection};
pub use stop::Stop;

#[cfg(test)]
mod tests;
