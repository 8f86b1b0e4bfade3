//! The read threads. They are separate from the write threads, so a consumer of cold data does not delay producers.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use bytes::Bytes;
use rustix::io::Errno;
use trialog_core::io::{DiskDone, Token};

use super::descriptors::Handle;
use super::engine::{Engine, system_call};
use super::outcome::{Outcome, Outcomes};
use crate::platform::ring::Operation;
use crate::pool::{Queue, Worker};

/// Reads that complete together: each waits for the slowest.
const BATCH_MAX: usize = 16;

pub(super) struct Read {
    pub(super) token: Token,
    pub(super) file: Arc<Handle>,
    pub(super) at: u64,
    pub(super) len: u32,
}

pub(super) struct Reader {
    pub(super) engine: Engine,
    pub(super) outcomes: Outcomes,
}

struct ActiveRead {
    token: Token,
    descriptor: Arc<OwnedFd>,
    at: u64,
    /// Its capacity is the length to read. It is never zeroed.
    buffer: Vec<u8>,
}

impl Worker<Read> for Reader {
    fn batch_size(&self, _queued: usize) -> usize {
        self.engine.batch_size().min(BATCH_MAX)
    }

    fn run(&mut self, reads: Vec<Read>, _queue: &Arc<Queue<Read>>) {
        let mut done = Vec::with_capacity(reads.len());
        let mut active = Vec::with_capacity(reads.len());
        for read in &reads {
            match ActiveRead::new(read) {
                Ok(read) => active.push(read),
                Err(errno) => done.push(Outcome::new(read.token, Err(errno))),
            }
        }
        let mut operations: Vec<_> = active.iter_mut().map(ActiveRead::operation).collect();
        let results = self.engine.run(&mut operations);
        for (read, result) in active.into_iter().zip(results) {
            done.push(Outcome::new(read.token, read.finish(result)));
        }
        // The handles are held until here, so that a closed file is not reclaimed during a read.
        drop(reads);
        self.outcomes.send(done);
    }
}

impl ActiveRead {
    fn new(read: &Read) -> Result<ActiveRead, Errno> {
        let descriptor = read.file.descriptor()?;
        let size = u64::try_from(rustix::fs::fstat(&descriptor)?.st_size).unwrap_or(0);
        let len = size.saturating_sub(read.at).min(u64::from(read.len));
        Ok(ActiveRead {
            token: read.token,
            descriptor,
            at: read.at.min(size),
            buffer: Vec::with_capacity(len as usize),
        })
    }

    fn operation(&mut self) -> Operation<'_> {
        Operation::Read {
            file: &self.descriptor,
            at: self.at + self.buffer.len() as u64,
            buffer: &mut self.buffer,
        }
    }

    /// Reads what a short first attempt left over, up to the end of the file.
    fn finish(mut self, mut attempt: Result<usize, Errno>) -> Result<DiskDone, Errno> {
        while attempt? > 0 && self.buffer.len() < self.buffer.capacity() {
            attempt = system_call(&mut self.operation());
        }
        Ok(DiskDone::Read(Bytes::from(self.buffer)))
    }
}
