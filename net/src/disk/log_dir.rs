//! The threads of one log directory. Directories share no thread, ring, lock or descriptor cache, so a stalled one delays no other.

use std::io;
use std::sync::Arc;

use super::descriptors::Handle;
use super::engine::{Backend, Engine, EngineConfig};
use super::entries::{EntryTask, EntryWorker};
use super::file_system::FileSystem;
use super::outcome::Outcomes;
use super::reads::{Read, Reader};
use super::reclaim::Reclaimer;
use super::syncs::{SyncTask, Syncer};
use super::writes::{Write, Writer};
use crate::pool::Pool;

/// A thread with a ring runs many operations at once. The further ones only let a new batch overtake a slow one.
const RING_THREADS: usize = 3;
/// Writes to fewer files use plain system calls, because the file system may hand them to a kernel worker.
const RING_WRITES_MIN: usize = 8;

/// How the disk performs its I/O.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskOptions {
    /// The kernel interface.
    pub backend: Backend,
    /// Concurrent reads, and concurrent syncs, in each log directory.
    pub io_threads: usize,
    /// Threads of each log directory that copy data into the page cache.
    pub write_threads: usize,
}

impl DiskOptions {
    /// The descriptors that a log directory needs besides its cache: itself, its lock and its rings.
    #[must_use]
    pub fn descriptors_per_dir(&self) -> usize {
        match self.backend {
            Backend::Threads => 2,
            Backend::Uring { .. } => 2 + 2 * self.pool_size() + self.write_threads,
        }
    }

    fn pool_size(&self) -> usize {
        match self.backend {
            Backend::Threads => self.io_threads,
            Backend::Uring { .. } => self.io_threads.min(RING_THREADS),
        }
    }
}

/// A pool, and the tasks that the current submission has for it.
pub(super) struct Staged<T> {
    pub(super) tasks: Vec<T>,
    pool: Pool<T>,
}

pub(super) struct LogDirThreads {
    pub(super) entries: Staged<EntryTask>,
    _reclaims: Pool<Arc<Handle>>,
    pub(super) reads: Staged<Read>,
    writes: Vec<Staged<Write>>,
    /// Dropped last, because it owns the directory's lock.
    pub(super) syncs: Staged<SyncTask>,
}

impl LogDirThreads {
    pub(super) fn start(
        options: DiskOptions,
        cache_size: usize,
        file_system: FileSystem,
        outcomes: &Outcomes,
    ) -> io::Result<LogDirThreads> {
        let config = EngineConfig {
            backend: options.backend,
            batch_min: 2,
            concurrency: options.io_threads,
            descriptors_max: cache_size / options.descriptors_per_dir(),
        };
        let write_config = EngineConfig {
            backend: options.backend.for_writes(&file_system),
            batch_min: RING_WRITES_MIN,
            concurrency: 1,
            ..config
        };
        let (sender, file_system) = (outcomes.clone(), Arc::new(file_system));
        let syncs = Pool::start("trialog-sync", options.pool_size(), move || Syncer {
            engine: Engine::new(config),
            file_system: Arc::clone(&file_system),
            outcomes: sender.clone(),
        })?;
        let (sender, sync_queue) = (outcomes.clone(), Arc::clone(&syncs.queue));
        let reclaims = Pool::start("trialog-reclaim", 1, || Reclaimer)?;
        let reclaim_queue = Arc::clone(&reclaims.queue);
        let entries = Pool::start("trialog-entries", 1, move || EntryWorker {
            syncs: Arc::clone(&sync_queue),
            reclaims: Arc::clone(&reclaim_queue),
            outcomes: sender.clone(),
        })?;
        let sender = outcomes.clone();
        let reads = Pool::start("trialog-read", options.pool_size(), move || Reader {
            engine: Engine::new(config),
            outcomes: sender.clone(),
        })?;
        let writes = (0..options.write_threads).map(|_| {
            let sender = outcomes.clone();
            let writer = move || Writer {
                engine: Engine::new(write_config),
                outcomes: sender.clone(),
            };
            Pool::start("trialog-write", 1, writer).map(Staged::new)
        });
        Ok(LogDirThreads {
            entries: Staged::new(entries),
            _reclaims: reclaims,
            reads: Staged::new(reads),
            writes: writes.collect::<io::Result<_>>()?,
            syncs: Staged::new(syncs),
        })
    }

    pub(super) fn stage_write(&mut self, write: Write) {
        // Segments get their keys at a regular stride, so mix the bits first.
        let hash = write.file.key().wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        let thread = hash as usize % self.writes.len();
        self.writes[thread].tasks.push(write);
    }

    /// Hands the staged tasks to the threads.
    pub(super) fn flush(&mut self) {
        self.writes.iter_mut().for_each(Staged::flush);
        self.syncs.flush();
        self.reads.flush();
        self.entries.flush();
    }
}

impl<T: Send + 'static> Staged<T> {
    fn new(pool: Pool<T>) -> Staged<T> {
        Staged {
            tasks: Vec::new(),
            pool,
        }
    }

    fn flush(&mut self) {
        if !self.tasks.is_empty() {
            self.pool.queue.push(self.tasks.drain(..));
        }
    }
}
