//! The interface of a kernel queue that runs a batch of file operations with one system call.

use std::io::IoSlice;
use std::os::fd::OwnedFd;

use rustix::io::Errno;

/// The size of the submission queue. A larger batch is submitted in chunks.
pub const ENTRIES: usize = 128;

/// A queue that belongs to the thread that created it.
pub trait Ring: Send {
    /// Runs `operations` concurrently. Returns the bytes that each transferred, which may be fewer
    /// than requested.
    fn run(&mut self, operations: &mut [Operation<'_>]) -> Vec<Result<usize, Errno>>;
}

/// One system call's worth of I/O.
#[allow(
    missing_docs,
    reason = "the fields are the arguments of the system calls"
)]
pub enum Operation<'a> {
    Write {
        file: &'a OwnedFd,
        at: u64,
        slices: &'a [IoSlice<'a>],
    },
    /// Appends to `buffer`, up to its capacity.
    Read {
        file: &'a OwnedFd,
        at: u64,
        buffer: &'a mut Vec<u8>,
    },
    Sync {
        file: &'a OwnedFd,
        data_only: bool,
    },
}
