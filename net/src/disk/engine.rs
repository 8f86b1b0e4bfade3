//! How a disk thread performs reads, writes and syncs: through its io_uring, or with one system call each.

use std::io;

use rustix::buffer::spare_capacity;
use rustix::io::{Errno, retry_on_intr};
use trialog_platform as platform;
use trialog_platform::ring::{self, Operation, Ring};

use super::file_system::FileSystem;

/// The kernel interface for file I/O.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    /// Blocking system calls on thread pools.
    Threads,
    /// io_uring.
    Uring {
        /// Use the ring even for batches that are cheaper as plain system calls.
        always: bool,
    },
}

impl Backend {
    /// io_uring for every batch that is large enough to pay for the wakeup of a kernel worker.
    ///
    /// # Errors
    /// If the kernel is too old, or a sysctl or seccomp filter forbids io_uring.
    pub fn uring() -> io::Result<Backend> {
        platform::current()
            .ring(1)
            .map(|_| Backend::Uring { always: false })
    }

    /// ext4 hands every buffered write of a ring to a kernel worker, which costs more than the system calls that the ring saves.
    pub(super) fn for_writes(self, file_system: &FileSystem) -> Backend {
        match self {
            Backend::Uring { always: false } if file_system.is_ext4() => Backend::Threads,
            Backend::Uring { .. } | Backend::Threads => self,
        }
    }
}

/// The settings from which a thread creates its [`Engine`].
#[derive(Clone, Copy)]
pub(super) struct EngineConfig {
    pub(super) backend: Backend,
    /// Smaller batches use plain system calls.
    pub(super) batch_min: usize,
    /// Operations of a batch that may block at the same time.
    pub(super) concurrency: usize,
    /// Descriptors that a batch may keep open.
    pub(super) descriptors_max: usize,
}

pub(super) struct Engine {
    /// With its `batch_min`.
    ring: Option<(Box<dyn Ring>, usize)>,
    descriptors_max: usize,
}

impl Engine {
    pub(super) fn new(config: EngineConfig) -> Engine {
        let ring = match config.backend {
            Backend::Threads => None,
            Backend::Uring { always } => platform::current()
                .ring(config.concurrency)
                .inspect_err(|error| tracing::warn!("Cannot create an io_uring: {error}. One disk thread uses plain system calls instead. Check `ulimit -l` and `ulimit -n`."))
                .map(|ring| (ring, if always { 1 } else { config.batch_min }))
                .ok(),
        };
        Engine {
            ring,
            descriptors_max: config.descriptors_max,
        }
    }

    /// How many operations are worth passing to [`Engine::run`] together.
    pub(super) fn batch_size(&self) -> usize {
        match self.ring {
            Some(_) => self.descriptors_max.clamp(1, 4 * ring::ENTRIES),
            None => 1,
        }
    }

    /// Runs `operations` in any order. Returns the bytes that each transferred, which may be fewer than requested.
    pub(super) fn run(&mut self, operations: &mut [Operation<'_>]) -> Vec<Result<usize, Errno>> {
        let mut results = match &mut self.ring {
            Some((ring, batch_min)) if operations.len() >= *batch_min => ring.run(operations),
            _ => return operations.iter_mut().map(system_call).collect(),
        };
        for (operation, result) in operations.iter_mut().zip(&mut results) {
            // The operation did not run, for example because the kernel could not start a worker.
            if matches!(*result, Err(Errno::INTR | Errno::AGAIN | Errno::CANCELED)) {
                *result = system_call(operation);
            }
        }
        results
    }
}

/// Runs `operation` without a ring.
pub(super) fn system_call(operation: &mut Operation<'_>) -> Result<usize, Errno> {
    retry_on_intr(|| match operation {
        Operation::Write { file, at, slices } => rustix::io::pwritev(*file, slices, *at),
        Operation::Read { file, at, buffer } => {
            rustix::io::pread(*file, spare_capacity(buffer), *at)
        }
        Operation::Sync {
            file,
            data_only: true,
        } => platform::current().sync_data(file).map(|()| 0),
        Operation::Sync {
            file,
            data_only: false,
        } => platform::current().sync_all(file).map(|()| 0),
    })
}
