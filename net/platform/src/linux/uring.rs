//! An io_uring that runs a batch of operations with one system call.
//!
//! Each ring belongs to one thread of one log directory. The kernel shares its worker threads among all rings of a submitting thread, and
//! serializes buffered writes whose inodes hash alike, so a common submitter would let a stalled directory block the others.
//!
//! [`Ring::run`] borrows the buffers and descriptors, and never returns while an operation is in flight. They therefore outlive their
//! operations, also on shutdown.

use std::io;
use std::os::fd::AsRawFd;
use std::time::Duration;

use io_uring::types::{Fd, FsyncFlags};
use io_uring::{IoUring, Probe, cqueue, opcode, squeue};
use rustix::io::Errno;

use crate::ring::{ENTRIES, Operation, Ring};

pub(super) struct Uring(IoUring);

impl Uring {
    /// Creates a ring for the calling thread. At most `workers_max` of its operations block in the kernel at a time.
    pub(super) fn new(workers_max: usize) -> io::Result<Uring> {
        let entries = ENTRIES as u32;
        // Since Linux 6.1, these flags wake the thread once per batch instead of once per completion.
        let deferred = IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .build(entries);
        let ring = deferred.or_else(|_| IoUring::new(entries))?;
        let mut probe = Probe::new();
        ring.submitter().register_probe(&mut probe)?;
        let needed = [
            opcode::Writev::CODE,
            opcode::Read::CODE,
            opcode::Fsync::CODE,
        ];
        if !needed.into_iter().all(|code| probe.is_supported(code)) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        // This needs Linux 5.15. There, the workers are threads of the process, so none writes after the directory lock is released.
        let workers_max = u32::try_from(workers_max).unwrap_or(u32::MAX);
        ring.submitter()
            .register_iowq_max_workers(&mut [workers_max, 0])?;
        // A seccomp filter may allow the setup and forbid the use.
        ring.submit()?;
        Ok(Uring(ring))
    }

    /// Submits the queue and collects one completion for each element of `results`.
    fn wait(&mut self, results: &mut [Result<usize, Errno>]) {
        let mut pending = results.len();
        while pending > 0 {
            await_completions(&self.0, pending);
            for completion in self.0.completion() {
                results[completion.user_data() as usize] = result_of(&completion);
                pending -= 1;
            }
        }
    }
}

impl Ring for Uring {
    fn run(&mut self, operations: &mut [Operation<'_>]) -> Vec<Result<usize, Errno>> {
        let mut results = vec![Err(Errno::IO); operations.len()];
        for (operations, results) in operations
            .chunks_mut(ENTRIES)
            .zip(results.chunks_mut(ENTRIES))
        {
            let entries = operations
                .iter_mut()
                .zip(0..)
                .map(|(operation, index)| entry(operation).user_data(index));
            let entries: Vec<_> = entries.collect();
            // SAFETY: the entries point into `operations`, which stays borrowed until `wait` has seen every completion.
            unsafe { self.0.submission().push_multiple(&entries) }
                .expect("the queue is empty between chunks");
            self.wait(results);
            for (operation, result) in operations.iter_mut().zip(results) {
                if let (Operation::Read { buffer, .. }, Ok(read)) = (operation, *result) {
                    // SAFETY: the kernel has initialized the first `read` bytes of the spare capacity.
                    unsafe { buffer.set_len(buffer.len() + read) };
                }
            }
        }
        results
    }
}

/// Submits the queue, and waits for `count` completions. It may return earlier.
pub(super) fn await_completions(ring: &IoUring, count: usize) {
    if let Err(error) = ring.submit_and_wait(count)
        && error.kind() != io::ErrorKind::Interrupted
    {
        abort_unless_transient(&error);
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Unwinding instead would free buffers that the kernel may still use.
pub(super) fn abort_unless_transient(error: &io::Error) {
    let errno = Errno::from_io_error(error);
    if !matches!(
        errno,
        Some(Errno::INTR | Errno::AGAIN | Errno::BUSY | Errno::NOMEM)
    ) {
        tracing::error!("io_uring failed: {error}. Restart the node with --io tokio.");
        std::process::abort();
    }
}

pub(super) fn result_of(completion: &cqueue::Entry) -> Result<usize, Errno> {
    let code = completion.result();
    usize::try_from(code).map_err(|_| Errno::from_raw_os_error(-code))
}

fn entry(operation: &mut Operation<'_>) -> squeue::Entry {
    let clamp = |len: usize| u32::try_from(len).unwrap_or(u32::MAX);
    match operation {
        // `IoSlice` is guaranteed to have the layout of `iovec`.
        Operation::Write { file, at, slices } => opcode::Writev::new(
            Fd(file.as_raw_fd()),
            slices.as_ptr().cast(),
            clamp(slices.len()),
        )
        .offset(*at)
        .build(),
        Operation::Read { file, at, buffer } => {
            let spare = buffer.spare_capacity_mut();
            opcode::Read::new(
                Fd(file.as_raw_fd()),
                spare.as_mut_ptr().cast(),
                clamp(spare.len()),
            )
            .offset(*at)
            .build()
        }
        Operation::Sync { file, data_only } => {
            let mut flags = FsyncFlags::empty();
            flags.set(FsyncFlags::DATASYNC, *data_only);
            opcode::Fsync::new(Fd(file.as_raw_fd()))
                .flags(flags)
                .build()
        }
    }
}
