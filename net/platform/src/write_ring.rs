//! The interface of a kernel queue through which an event loop writes and syncs without blocking.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustix::io::Errno;
use trialog_base::io::{DIRECT_ALIGNMENT, Parts};

/// The writes that a ring can have in flight.
pub const WRITES_MAX: usize = 16;

/// A queue of direct, synced writes. Dropping it waits for those in flight.
pub trait WriteRing: Send {
    /// Starts `write`. Call it on the runtime that polls, with fewer than [`WRITES_MAX`] in flight.
    ///
    /// # Errors
    /// If the runtime cannot wait for the ring. The write has not started then.
    fn start(&mut self, write: RingWrite) -> io::Result<()>;

    /// Returns a finished write, and the bytes that it has made durable. Call it again after each
    /// [`WriteRing::start`], because it registers no waker while the ring is empty.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<(RingWrite, Result<usize, Errno>)>;
}

/// A write, with all that the kernel uses until it has finished.
pub struct RingWrite {
    /// Unique among the writes in flight.
    pub id: u64,
    /// The file, which was opened for direct I/O.
    pub descriptor: Arc<OwnedFd>,
    /// The position in the file.
    pub at: u64,
    /// The content.
    pub buffer: AlignedBuffer,
}

/// Bytes at an address that direct I/O accepts.
#[derive(Default)]
pub struct AlignedBuffer {
    memory: Vec<u8>,
    start: usize,
}

impl AlignedBuffer {
    /// Replaces the content with a copy of `data`.
    pub fn fill(&mut self, data: &Parts) {
        self.memory.clear();
        (self.memory).reserve_exact(data.len().next_power_of_two() + DIRECT_ALIGNMENT);
        self.start = self.memory.as_ptr().addr().wrapping_neg() % DIRECT_ALIGNMENT;
        self.memory.resize(self.start, 0);
        for slice in data.slices() {
            self.memory.extend_from_slice(slice);
        }
    }

    /// The aligned content.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.memory[self.start..]
    }

    /// The bytes of memory that the buffer holds.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.memory.capacity()
    }
}
