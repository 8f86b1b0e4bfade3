//! Carries out [`DiskOp`]s.
//!
//! [`files::FileDisk`] is the operating system's. The conformance suite of the simulated disk
//! holds it to the contract of [`trialog_base::io`]: `tests/tests/storage/conformance.rs`.

use std::task::{Context, Poll};

use trialog_base::io::{DiskDone, DiskError, DiskOp, DiskPriority, Token};

pub use engine::Backend;
pub use log_dir::DiskOptions;

mod commit_ring;
mod descriptors;
mod direct_reads;
mod dirty_pages;
mod engine;
mod entries;
mod file_system;
pub mod files;
pub mod fingerprint;
mod flusher;
mod lock;
mod log_dir;
mod outcome;
mod preallocation;
mod reads;
mod reclaim;
mod scheduler;
mod symlinks;
mod synced_writes;
mod syncs;
#[cfg(test)]
mod tests;
mod writes;

/// One operation.
pub type Submission = (Token, DiskOp, DiskPriority);

/// The result of one operation.
pub type Completion = (Token, Result<DiskDone, DiskError>);

/// Something that carries out operations: each one exactly once, with exactly one completion.
pub trait Disk: Send {
    /// Takes all of `ops`. Operations that complete at once are appended to `done`; the others arrive through [`Disk::poll`].
    fn submit(&mut self, ops: &mut Vec<Submission>, done: &mut Vec<Completion>);

    /// Appends at least one completion to `done` when there is one, else wakes `cx` later.
    fn poll(&mut self, cx: &mut Context<'_>, done: &mut Vec<Completion>) -> Poll<()>;

    /// Prepares for the exit of the process. Unlike a drop, this never waits for a stalled device.
    fn abandon(self: Box<Self>) {}
}
