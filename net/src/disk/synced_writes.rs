//! The threads for `WriteSynced`. They run nothing else, so a commit never waits in a queue behind another file's write or sync.
//!
//! Both backends use one blocking `pwritev2` here. A ring would save no hand-off: the kernel gives a write that updates the file's times to a
//! worker, and the flush to another. The stepping thread cannot submit it either, because that may block on a frozen file system.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::io::{Errno, retry_on_intr};
use trialog_core::io::{DIRECT_ALIGNMENT, DiskDone, Parts};

use super::descriptors::Handle;
use super::file_system::FileSystem;
use super::outcome::{Outcome, Outcomes};
use super::scheduler::{Scheduler, UrgentSync};
use super::writes::Write;
use crate::platform;
use crate::pool::{Queue, Worker};

/// A larger buffer is freed after its write.
const BUFFER_BYTES_MAX: usize = 9 << 20;

pub(super) struct SyncedWrite {
    pub(super) write: Write,
    /// `None` for the preparation of a journal file.
    pub(super) urgent: Option<UrgentSync>,
}

pub(super) struct SyncedWriter {
    file_system: Arc<FileSystem>,
    scheduler: Arc<Scheduler>,
    outcomes: Outcomes,
    buffer: Vec<u8>,
    /// Cleared when the file system rejects `O_DIRECT`.
    tries_direct: bool,
}

impl Worker<SyncedWrite> for SyncedWriter {
    fn batch_size(&self, _queued: &VecDeque<SyncedWrite>) -> usize {
        1
    }

    fn run(&mut self, tasks: Vec<SyncedWrite>, _queue: &Arc<Queue<SyncedWrite>>) {
        let done = tasks.into_iter().map(|task| {
            if task.urgent.is_none() {
                self.scheduler.pace();
            }
            let result = self.write(&task.write);
            Outcome::new(task.write.token, result.map(|()| DiskDone::Synced))
        });
        let done = done.collect();
        self.outcomes.send(done);
        if self.buffer.capacity() > BUFFER_BYTES_MAX {
            self.buffer = Vec::new();
        }
    }
}

impl SyncedWriter {
    pub(super) fn new(
        file_system: Arc<FileSystem>,
        scheduler: Arc<Scheduler>,
        outcomes: Outcomes,
    ) -> SyncedWriter {
        SyncedWriter {
            file_system,
            scheduler,
            outcomes,
            buffer: Vec::new(),
            tries_direct: true,
        }
    }

    fn write(&mut self, write: &Write) -> Result<(), Errno> {
        let Write { file, at, data, .. } = write;
        let bytes = gather(&mut self.buffer, data);
        let is_aligned = at.is_multiple_of(DIRECT_ALIGNMENT as u64)
            && bytes.len().is_multiple_of(DIRECT_ALIGNMENT);
        if is_aligned && self.tries_direct {
            match file.direct_descriptor() {
                Ok(direct) => match write_direct(&self.file_system, file, &direct, *at, bytes) {
                    // The device needs a larger alignment, or the rest of a short write is not aligned.
                    Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {}
                    result => return result,
                },
                Err(errno) => self.tries_direct = errno != Errno::INVAL,
            }
        }
        let descriptor = file.descriptor()?;
        let written = write_all(*at, bytes, |at, rest| {
            rustix::io::pwrite(&descriptor, rest, at)
        });
        file.mark_changed();
        written.and_then(|()| file.sync_through(&descriptor))
    }
}

fn write_direct(
    file_system: &FileSystem,
    file: &Handle,
    direct: &OwnedFd,
    at: u64,
    bytes: &[u8],
) -> Result<(), Errno> {
    if !file_system.honors_dsync() || file.device() != file_system.device() {
        write_all(at, bytes, |at, rest| rustix::io::pwrite(direct, rest, at))?;
        return file.mark_range_synced(retry_on_intr(|| platform::current().sync_data(direct)));
    }
    let write = |at, rest: &[u8]| platform::current().write_synced(direct, rest, at);
    match write_all(at, bytes, write) {
        result @ (Ok(()) | Err(Errno::IO)) => file.mark_range_synced(result),
        // Such as a full disk, which puts no other data in doubt.
        Err(errno) => Err(errno),
    }
}

/// Copies `data` to an aligned address in `buffer`.
fn gather<'a>(buffer: &'a mut Vec<u8>, data: &Parts) -> &'a [u8] {
    buffer.clear();
    buffer.reserve_exact(data.len().next_power_of_two() + DIRECT_ALIGNMENT);
    let start = buffer.as_ptr().addr().wrapping_neg() % DIRECT_ALIGNMENT;
    buffer.resize(start, 0);
    for slice in data.slices() {
        buffer.extend_from_slice(slice);
    }
    &buffer[start..]
}

fn write_all(
    mut at: u64,
    mut rest: &[u8],
    write: impl Fn(u64, &[u8]) -> Result<usize, Errno>,
) -> Result<(), Errno> {
    while !rest.is_empty() {
        match retry_on_intr(|| write(at, rest))? {
            0 => return Err(Errno::IO),
            written => (at, rest) = (at + written as u64, &rest[written..]),
        }
    }
    Ok(())
}
