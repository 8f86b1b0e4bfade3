//! The threads for `WriteSynced`. They run nothing else, so a commit never waits in a queue behind another file's write or sync.
//!
//! Each write is one blocking `pwritev2`. With io_uring, the [commit ring](super::commit_ring) takes the small commits instead.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::io::{Errno, retry_on_intr};
use trialog_base::io::{DIRECT_ALIGNMENT, DiskDone};
use trialog_platform as platform;
use trialog_platform::write_ring::AlignedBuffer;

use super::descriptors::Handle;
use super::file_system::FileSystem;
use super::outcome::{Outcome, Outcomes};
use super::scheduler::{Scheduler, UrgentSync};
use super::writes::Write;
use crate::pool::{Queue, Worker};

/// A larger buffer is freed after its write.
const BUFFER_BYTES_MAX: usize = 9 << 20;

pub(super) enum SyncedTask {
    Write(SyncedWrite),
    /// The commit ring had the last reference, and a close can block.
    CloseDescriptor(OwnedFd),
    /// Likewise.
    CloseFile(Handle),
}

pub(super) struct SyncedWrite {
    pub(super) write: Write,
    /// `None` for the preparation of a journal file.
    pub(super) urgent: Option<UrgentSync>,
}

pub(super) struct SyncedWriter {
    file_system: Arc<FileSystem>,
    scheduler: Arc<Scheduler>,
    outcomes: Outcomes,
    buffer: AlignedBuffer,
    /// Cleared when the file system rejects `O_DIRECT`.
    tries_direct: bool,
}

impl Worker<SyncedTask> for SyncedWriter {
    fn batch_size(&self, _queued: &VecDeque<SyncedTask>) -> usize {
        1
    }

    fn run(&mut self, tasks: Vec<SyncedTask>, _queue: &Arc<Queue<SyncedTask>>) {
        for task in tasks {
            match task {
                SyncedTask::Write(task) => {
                    let outcome = self.complete(task);
                    self.outcomes.send(vec![outcome]);
                }
                SyncedTask::CloseDescriptor(descriptor) => drop(descriptor),
                SyncedTask::CloseFile(file) => drop(file),
            }
        }
        if self.buffer.capacity() > BUFFER_BYTES_MAX {
            self.buffer = AlignedBuffer::default();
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
            buffer: AlignedBuffer::default(),
            tries_direct: true,
        }
    }

    fn complete(&mut self, task: SyncedWrite) -> Outcome {
        if task.urgent.is_none() {
            self.scheduler.pace();
        }
        let result = self.write(&task.write);
        Outcome::new(task.write.token, result.map(|()| DiskDone::Synced))
    }

    fn write(&mut self, write: &Write) -> Result<(), Errno> {
        let Write { file, at, data, .. } = write;
        self.buffer.fill(data);
        let bytes = self.buffer.bytes();
        if is_aligned(write) && self.tries_direct {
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

pub(super) fn is_aligned(write: &Write) -> bool {
    write.at.is_multiple_of(DIRECT_ALIGNMENT as u64)
        && write.data.len().is_multiple_of(DIRECT_ALIGNMENT)
}

fn write_direct(
    file_system: &FileSystem,
    file: &Handle,
    direct: &OwnedFd,
    at: u64,
    bytes: &[u8],
) -> Result<(), Errno> {
    if !file_system.honors_dsync_of(file) {
        write_all(at, bytes, |at, rest| rustix::io::pwrite(direct, rest, at))?;
        return file.mark_range_synced(retry_on_intr(|| platform::current().sync_data(direct)));
    }
    let write = |at, rest: &[u8]| platform::current().write_synced(direct, rest, at);
    record_direct_write(file, write_all(at, bytes, write))
}

/// Records the result of a write with `RWF_DSYNC` as that of a sync. Never waits.
pub(super) fn record_direct_write(file: &Handle, result: Result<(), Errno>) -> Result<(), Errno> {
    match result {
        Ok(()) | Err(Errno::IO) => file.mark_range_synced(result),
        // Such as a full disk, which puts no other data in doubt.
        Err(errno) => Err(errno),
    }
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
