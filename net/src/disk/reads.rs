//! The read threads. They are separate from the write threads, so a consumer of cold data does not delay producers.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use bytes::Bytes;
use rustix::io::Errno;
use trialog_base::io::{DiskDone, DiskPriority, Token};
use trialog_platform::ring::Operation;

use super::descriptors::Handle;
use super::direct_reads::read_direct;
use super::engine::{Engine, system_call};
use super::outcome::{Outcome, Outcomes};
use super::scheduler::{Direction, Scheduler};
use crate::pool::{Queue, Worker, count_within};

/// Reads that complete together: each waits for the slowest.
const BATCH_MAX: usize = 16;

pub(super) struct Read {
    pub(super) token: Token,
    pub(super) file: Arc<Handle>,
    pub(super) at: u64,
    pub(super) len: u32,
    pub(super) is_direct: bool,
    pub(super) priority: DiskPriority,
}

pub(super) struct Reader {
    pub(super) engine: Engine,
    pub(super) scheduler: Arc<Scheduler>,
    pub(super) outcomes: Outcomes,
}

struct ActiveRead {
    token: Token,
    descriptor: Arc<OwnedFd>,
    at: u64,
    /// Its capacity is the length to read. It is never zeroed.
    buffer: Vec<u8>,
    is_direct: bool,
    /// It also keeps a closed file from being reclaimed during the read.
    file: Arc<Handle>,
}

impl Worker<Read> for Reader {
    fn batch_size(&self, _queued: &VecDeque<Read>) -> usize {
        self.engine.batch_size().min(BATCH_MAX)
    }

    fn run(&mut self, reads: Vec<Read>, _queue: &Arc<Queue<Read>>) {
        let priorities = reads.iter().map(|read| read.priority);
        let priority = priorities.min().unwrap_or(DiskPriority::Background);
        let mut done = Vec::with_capacity(reads.len());
        let mut waiting = Vec::with_capacity(reads.len());
        for read in reads {
            match ActiveRead::new(&read) {
                Ok(active) => waiting.push(active),
                Err(errno) => done.push(Outcome::new(read.token, Err(errno))),
            }
        }
        loop {
            let bytes_max = self.scheduler.read_bytes_max(priority);
            let sizes = || waiting.iter().map(|read| read.buffer.capacity() as u64);
            let count = count_within(sizes(), bytes_max.unwrap_or(u64::MAX));
            let bytes = sizes().take(count).sum();
            let permit = bytes_max.map(|_| self.scheduler.admit(priority, Direction::Read, bytes));
            read_together(
                &mut self.engine,
                waiting.drain(..count).collect(),
                &mut done,
            );
            drop(permit);
            self.outcomes.send(std::mem::take(&mut done));
            if waiting.is_empty() {
                return;
            }
        }
    }
}

fn read_together(engine: &mut Engine, mut reads: Vec<ActiveRead>, done: &mut Vec<Outcome>) {
    reads.retain(|read| {
        let direct = read
            .is_direct
            .then(|| read_direct(&read.file, read.at, read.buffer.capacity()));
        let Some(result) = direct.flatten() else {
            return true;
        };
        done.push(Outcome::new(read.token, result.map(DiskDone::Read)));
        false
    });
    let mut operations: Vec<_> = reads.iter_mut().map(ActiveRead::operation).collect();
    let results = engine.run(&mut operations);
    for (read, result) in reads.into_iter().zip(results) {
        done.push(Outcome::new(read.token, read.finish(result)));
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
            is_direct: read.is_direct,
            file: Arc::clone(&read.file),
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
