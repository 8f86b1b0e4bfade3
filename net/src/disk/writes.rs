//! The write threads. A file's writes of one priority go to the same thread, which merges adjacent ones into one vectored write.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::io::Errno;
use trialog_base::io::{DiskDone, Parts, Token};
use trialog_platform::ring::Operation;

use super::descriptors::Handle;
use super::dirty_pages::DirtyPages;
use super::engine::{Engine, system_call};
use super::flusher::Flusher;
use super::outcome::{Outcome, Outcomes};
use super::preallocation::allocate_ahead;
use crate::pool::{Queue, Worker, count_within};

/// `IOV_MAX`.
const SLICES_MAX: usize = 1024;
/// Writes that complete together.
const BATCH_MAX: usize = 512;

pub(super) struct Write {
    pub(super) token: Token,
    pub(super) file: Arc<Handle>,
    pub(super) at: u64,
    pub(super) data: Parts,
}

pub(super) struct Writer {
    pub(super) engine: Engine,
    /// Whether the file system gains from [`allocate_ahead`]. An error, such as an exceeded quota, clears it.
    pub(super) preallocates: bool,
    pub(super) dirty: Arc<DirtyPages>,
    /// `None` for the priorities that never wait.
    pub(super) flusher: Option<Arc<Flusher>>,
    pub(super) outcomes: Outcomes,
}

/// Adjacent writes to one file; at least one.
struct Merged<'a> {
    writes: &'a [Write],
    descriptor: Arc<OwnedFd>,
    slices: Vec<IoSlice<'a>>,
}

impl Worker<Write> for Writer {
    fn batch_size(&self, queued: &VecDeque<Write>) -> usize {
        let sizes = queued.iter().map(|write| write.data.len() as u64);
        let bytes_max = self
            .flusher
            .as_deref()
            .map_or(u64::MAX, Flusher::batch_bytes);
        count_within(sizes.take(BATCH_MAX), bytes_max)
    }

    fn run(&mut self, mut writes: Vec<Write>, _queue: &Arc<Queue<Write>>) {
        if let Some(flusher) = &self.flusher {
            flusher.wait_for_space();
        }
        let mut done = Vec::with_capacity(writes.len());
        writes.sort_by_key(|write| write.file.key());
        let adjacent = |a: &Write, b: &Write| {
            Arc::ptr_eq(&a.file, &b.file) && a.at + a.data.len() as u64 == b.at
        };
        let groups: Vec<&[Write]> = writes.chunk_by(adjacent).collect();
        for groups in groups.chunks(self.engine.batch_size()) {
            let mut batch = Vec::with_capacity(groups.len());
            for group in groups {
                match Merged::new(group) {
                    Ok(merged) => batch.push(merged),
                    Err(errno) => done.extend(
                        group
                            .iter()
                            .map(|write| Outcome::new(write.token, Err(errno))),
                    ),
                }
            }
            self.preallocates =
                self.preallocates && batch.iter().try_for_each(Merged::preallocate).is_ok();
            let operations = batch
                .iter()
                .map(|merged| operation(&merged.descriptor, merged.writes[0].at, &merged.slices));
            let results = self.engine.run(&mut operations.collect::<Vec<_>>());
            for (merged, result) in batch.into_iter().zip(results) {
                merged.finish(result, &mut done);
            }
        }
        if let Some(flusher) = &self.flusher {
            let written = groups.iter().map(|group| (&group[0].file, range_of(group)));
            let bytes_min = flusher.extent_bytes(self.dirty.file_count());
            flusher.push(self.dirty.add(written, bytes_min));
        }
        // Release the handles first, so that a later `Close` really closes the file.
        drop(writes);
        self.outcomes.send(done);
    }
}

impl<'a> Merged<'a> {
    fn new(writes: &'a [Write]) -> Result<Merged<'a>, Errno> {
        let slices = writes.iter().flat_map(|write| write.data.slices());
        Ok(Merged {
            writes,
            descriptor: writes[0].file.descriptor()?,
            slices: slices.map(|slice| IoSlice::new(slice)).collect(),
        })
    }

    fn preallocate(&self) -> Result<(), Errno> {
        allocate_ahead(&self.descriptor, range_of(self.writes))
    }

    /// Writes what a short first attempt left over. After an error, the writes that are completely in the file still succeed.
    fn finish(mut self, mut attempt: Result<usize, Errno>, done: &mut Vec<Outcome>) {
        let mut rest = &mut self.slices[..];
        let mut end = self.writes[0].at;
        while let Ok(written @ 1..) = attempt {
            end += written as u64;
            IoSlice::advance_slices(&mut rest, written);
            if rest.is_empty() {
                break;
            }
            attempt = system_call(&mut operation(&self.descriptor, end, rest));
        }
        self.writes[0].file.mark_changed();
        done.extend(self.writes.iter().map(|write| {
            let result = match write.at + write.data.len() as u64 <= end {
                true => Ok(DiskDone::Written),
                false => Err(attempt.err().unwrap_or(Errno::IO)),
            };
            Outcome::new(write.token, result)
        }));
    }
}

fn range_of(adjacent: &[Write]) -> Range<u64> {
    let (first, last) = (&adjacent[0], &adjacent[adjacent.len() - 1]);
    first.at..last.at + last.data.len() as u64
}

fn operation<'a>(file: &'a OwnedFd, at: u64, slices: &'a [IoSlice<'a>]) -> Operation<'a> {
    let slices = &slices[..slices.len().min(SLICES_MAX)];
    Operation::Write { file, at, slices }
}
