//! The ring through which the stepping thread writes the small commits of one log directory.
//!
//! That saves the hand-off to a [journal thread](super::synced_writes) and back. Those threads still
//! take every write that the ring cannot: a large or unaligned one, and the first to each file, which
//! has to open the file for direct I/O.
//!
//! The stepping thread must not wait for a disk, so this code opens and closes no file, and waits
//! for no lock of a handle.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustix::io::Errno;
use trialog_base::io::DiskDone;
use trialog_platform::write_ring::{AlignedBuffer, RingWrite, WRITES_MAX, WriteRing};

use super::Completion;
use super::file_system::FileSystem;
use super::outcome::Outcome;
use super::synced_writes::{SyncedTask, SyncedWrite, is_aligned, record_direct_write};
use crate::id_map::IdMap;

/// The copy of a larger write costs the stepping thread more than a hand-off.
const WRITE_BYTES_MAX: usize = 128 << 10;

pub(super) struct CommitRing {
    ring: Box<dyn WriteRing>,
    file_system: Arc<FileSystem>,
    /// By [`RingWrite::id`].
    in_flight: IdMap<u64, SyncedWrite>,
    next_id: u64,
    spare_buffers: Vec<AlignedBuffer>,
}

impl CommitRing {
    pub(super) fn new(file_system: &Arc<FileSystem>) -> io::Result<CommitRing> {
        Ok(CommitRing {
            ring: file_system.write_ring()?,
            file_system: Arc::clone(file_system),
            in_flight: IdMap::default(),
            next_id: 0,
            spare_buffers: Vec::new(),
        })
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Starts `task`, or adds it to `for_threads`.
    pub(super) fn start(&mut self, task: SyncedWrite, for_threads: &mut Vec<SyncedTask>) {
        let write = &task.write;
        let suits = task.urgent.is_some()
            && is_aligned(write)
            && write.data.len() <= WRITE_BYTES_MAX
            && self.file_system.honors_dsync_of(&write.file)
            && self.in_flight.len() < WRITES_MAX;
        let descriptor = suits.then(|| write.file.cached_direct_descriptor());
        let Some(descriptor) = descriptor.flatten() else {
            return for_threads.push(SyncedTask::Write(task));
        };
        let mut buffer = self.spare_buffers.pop().unwrap_or_default();
        buffer.fill(&write.data);
        self.next_id += 1;
        let started = self.ring.start(RingWrite {
            id: self.next_id,
            descriptor: Arc::clone(&descriptor),
            at: write.at,
            buffer,
        });
        if started.is_ok() {
            self.in_flight.insert(self.next_id, task);
        } else {
            for_threads.push(SyncedTask::Write(task));
            for_threads.extend(Arc::into_inner(descriptor).map(SyncedTask::CloseDescriptor));
        }
    }

    /// Appends the finished writes to `done`, and what is left to do to `for_threads`.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        done: &mut Vec<Completion>,
        for_threads: &mut Vec<SyncedTask>,
    ) {
        while let Poll::Ready((finished, result)) = self.ring.poll(cx) {
            let task = self.in_flight.remove(&finished.id).expect("it has started");
            self.spare_buffers.push(finished.buffer);
            let last_reference = Arc::into_inner(finished.descriptor);
            for_threads.extend(last_reference.map(SyncedTask::CloseDescriptor));
            if needs_thread(result, task.write.data.len()) {
                for_threads.push(SyncedTask::Write(task));
                continue;
            }
            let result = record_direct_write(&task.write.file, result.map(drop));
            let outcome = Outcome::new(task.write.token, result.map(|()| DiskDone::Synced));
            done.push((outcome.token, outcome.result));
            for_threads.extend(Arc::into_inner(task.write.file).map(SyncedTask::CloseFile));
        }
    }
}

/// Whether a write of `len` bytes has neither succeeded nor failed. It was short, the device needs a
/// larger alignment, or the kernel lacked a worker or memory for the request.
fn needs_thread(result: Result<usize, Errno>, len: usize) -> bool {
    match result {
        Ok(written) => written < len,
        Err(Errno::INVAL | Errno::OPNOTSUPP) => true,
        Err(Errno::INTR | Errno::AGAIN | Errno::CANCELED | Errno::NOMEM) => true,
        Err(_) => false,
    }
}
