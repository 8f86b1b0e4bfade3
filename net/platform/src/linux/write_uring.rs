//! An io_uring whose completions the event loop awaits together with its sockets.
//!
//! Every write has `IOSQE_ASYNC`, so a kernel worker starts it. Without that flag, the submitting
//! thread can block in the file system: before Linux 6.12 while that is frozen, and in every
//! release up to at least 7.3 while the queue of a stalled device is full.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::task::{Context, Poll, ready};

use io_uring::types::Fd;
use io_uring::{IoUring, opcode, squeue};
use rustix::io::Errno;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::uring::{abort_unless_transient, await_completions, result_of};
use crate::write_ring::{RingWrite, WRITES_MAX, WriteRing};

/// All rings of a thread share its kernel workers, which start on demand. This many suffice for
/// each write in flight, so those of a stalled disk keep no other waiting.
const WORKERS_MAX: u32 = 4096;

pub(super) struct WriteUring {
    /// The ring's descriptor, once a runtime waits for it. It is dropped before the ring.
    readiness: Option<AsyncFd<RawFd>>,
    ring: IoUring,
    in_flight: Vec<RingWrite>,
}

impl WriteUring {
    pub(super) fn new(held: &OwnedFd) -> io::Result<WriteUring> {
        let mut ring = IoUring::new(WRITES_MAX as u32)?;
        (ring.submitter()).register_iowq_max_workers(&mut [WORKERS_MAX, 0])?;
        start_worker(&mut ring)?;
        // The kernel releases a registered file only after the ring's last request has ended.
        ring.submitter().register_files(&[held.as_raw_fd()])?;
        Ok(WriteUring {
            readiness: None,
            ring,
            in_flight: Vec::new(),
        })
    }

    /// Passes the queued writes to the kernel. Returns false if it is short of memory.
    fn submit(&mut self) -> bool {
        if !self.ring.submission().is_empty()
            && let Err(error) = self.ring.submit()
        {
            abort_unless_transient(&error);
        }
        self.ring.submission().is_empty()
    }

    fn take_finished(&mut self) -> Option<(RingWrite, Result<usize, Errno>)> {
        let completion = self.ring.completion().next()?;
        let is_finished = |write: &RingWrite| write.id == completion.user_data();
        let index = self.in_flight.iter().position(is_finished);
        let write = (self.in_flight).swap_remove(index.expect("each completion has its write"));
        Some((write, result_of(&completion)))
    }
}

impl WriteRing for WriteUring {
    fn start(&mut self, write: RingWrite) -> io::Result<()> {
        assert!(self.in_flight.len() < WRITES_MAX, "the ring is full");
        if self.readiness.is_none() {
            let descriptor = self.ring.as_raw_fd();
            // SAFETY: the ring keeps its descriptor open, and outlives `readiness`.
            let readiness =
                unsafe { AsyncFd::register_with_interest(descriptor, Interest::READABLE) };
            self.readiness = Some(readiness?);
        }
        let bytes = write.buffer.bytes();
        let len = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let entry = opcode::Write::new(Fd(write.descriptor.as_raw_fd()), bytes.as_ptr(), len)
            .offset(write.at)
            .rw_flags(libc::RWF_DSYNC)
            .build()
            .flags(squeue::Flags::ASYNC)
            .user_data(write.id);
        self.in_flight.push(write);
        // SAFETY: `in_flight` owns the descriptor and the buffer's memory until the completion, for
        // which `drop` waits too.
        unsafe { self.ring.submission().push(&entry) }.expect("each write has an entry");
        self.submit();
        Ok(())
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<(RingWrite, Result<usize, Errno>)> {
        while !self.in_flight.is_empty() {
            if !self.submit() {
                cx.waker().wake_by_ref();
            }
            if let Some(finished) = self.take_finished() {
                return Poll::Ready(finished);
            }
            let readiness = self.readiness.as_ref().expect("a write has started");
            let ready = ready!(readiness.poll_read_ready(cx));
            ready.expect("the runtime is running").clear_ready();
        }
        Poll::Pending
    }
}

impl Drop for WriteUring {
    fn drop(&mut self) {
        while !self.in_flight.is_empty() {
            await_completions(&self.ring, 1);
            while self.take_finished().is_some() {}
        }
        // The kernel would release the file some milliseconds after the close.
        let _ = self.ring.submitter().unregister_files();
    }
}

/// The kernel keeps a thread's last worker, so commits continue when the process may start no more threads.
fn start_worker(ring: &mut IoUring) -> io::Result<()> {
    let entry = opcode::Nop::new().build().flags(squeue::Flags::ASYNC);
    // SAFETY: the entry refers to no memory.
    unsafe { ring.submission().push(&entry) }.expect("the ring is new");
    loop {
        await_completions(ring, 1);
        if let Some(completion) = ring.completion().next() {
            return result_of(&completion).map(drop).map_err(Into::into);
        }
    }
}
