//! The threads of one log directory. Directories share no thread, ring, lock or descriptor cache, so a stalled one delays no other.

use std::io;
use std::sync::{Arc, Weak};

use super::descriptors::{DIRECT_MAX, Handle};
use super::early_writeback::EarlyWriteback;
use super::engine::{Backend, Engine, EngineConfig};
use super::entries::{EntryTask, EntryWorker};
use super::file_system::FileSystem;
use super::foreground_syncs::ForegroundSyncs;
use super::outcome::Outcomes;
use super::read_gate::ReadGate;
use super::reads::{Read, Reader};
use super::reclaim::Reclaimer;
use super::synced_writes::{self, SyncedWrite, SyncedWriter};
use super::syncs::{SyncTask, Syncer};
use super::writes::{Write, Writer};
use crate::platform::Priority;
use crate::pool::{Pool, Worker};

/// A thread with a ring runs many operations at once. The further ones only let a new batch overtake a slow one.
const RING_THREADS: usize = 3;
/// Concurrent reads, and concurrent syncs, of background files.
const BACKGROUND_THREADS: usize = 4;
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
    /// The descriptors that a log directory needs besides its cache: itself, its lock, its rings and those for direct I/O.
    #[must_use]
    pub fn descriptors_per_dir(&self) -> usize {
        match self.backend {
            Backend::Threads => 2 + DIRECT_MAX,
            Backend::Uring { .. } => 2 + DIRECT_MAX + 2 * self.pool_size() + self.write_threads,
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
    pub(super) synced_writes: Staged<SyncedWrite>,
    _reclaims: Pool<Arc<Handle>>,
    pub(super) foreground_syncs: Arc<ForegroundSyncs>,
    /// For [background files](trialog_core::ids::FileId::in_background). A producer's write never waits in a queue behind theirs.
    background: FileThreads,
    /// Dropped last, because the others wait for its syncs.
    foreground: FileThreads,
}

/// The threads that read, write and sync the files of one priority.
pub(super) struct FileThreads {
    pub(super) reads: Staged<Read>,
    writes: Vec<Staged<Write>>,
    _writebacks: Pool<Weak<Handle>>,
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
        let (file_system, foreground_syncs) = (Arc::new(file_system), Arc::default());
        let start = |options, yields_to| {
            // Each priority has its own gate, so the reads of compaction never fill that of consumers.
            let gate = ReadGate::new(Arc::clone(&foreground_syncs));
            FileThreads::start(options, cache_size, &file_system, yields_to, gate, outcomes)
        };
        let foreground = start(options, None)?;
        let background_options = DiskOptions {
            // The workers of a ring would not have the low priority.
            backend: Backend::Threads,
            io_threads: options.io_threads.min(BACKGROUND_THREADS),
            write_threads: 1,
        };
        let background = start(background_options, Some(Arc::clone(&foreground_syncs)))?;
        let yields_to = Arc::clone(&foreground_syncs);
        let reclaimer = move || Reclaimer(Arc::clone(&yields_to));
        let reclaims = Pool::start("trialog-reclaim", 1, reclaimer)?;
        let (sender, sync_queue) = (outcomes.clone(), Arc::clone(&foreground.syncs.pool.queue));
        let reclaim_queue = Arc::clone(&reclaims.queue);
        let entries = Staged::start("trialog-entries", 1, Priority::Normal, move || {
            EntryWorker {
                syncs: Arc::clone(&sync_queue),
                reclaims: Arc::clone(&reclaim_queue),
                listing: None,
                outcomes: sender.clone(),
            }
        })?;
        let sender = outcomes.clone();
        let writer = move || SyncedWriter::new(Arc::clone(&file_system), sender.clone());
        let synced_writes = Staged::start(
            "trialog-journal",
            synced_writes::THREADS,
            Priority::Normal,
            writer,
        )?;
        Ok(LogDirThreads {
            entries,
            synced_writes,
            _reclaims: reclaims,
            foreground_syncs,
            background,
            foreground,
        })
    }

    pub(super) fn for_files(&mut self, is_background: bool) -> &mut FileThreads {
        match is_background {
            true => &mut self.background,
            false => &mut self.foreground,
        }
    }

    /// Hands the staged tasks to the threads.
    pub(super) fn flush(&mut self) {
        self.synced_writes.flush();
        self.foreground.flush();
        self.entries.flush();
        self.background.flush();
    }
}

impl FileThreads {
    /// With `yields_to`, the threads have a low priority.
    fn start(
        options: DiskOptions,
        cache_size: usize,
        file_system: &Arc<FileSystem>,
        yields_to: Option<Arc<ForegroundSyncs>>,
        gate: ReadGate,
        outcomes: &Outcomes,
    ) -> io::Result<FileThreads> {
        let config = EngineConfig {
            backend: options.backend,
            batch_min: 2,
            concurrency: options.io_threads,
            descriptors_max: cache_size / options.descriptors_per_dir(),
        };
        let write_config = EngineConfig {
            backend: options.backend.for_writes(file_system),
            batch_min: RING_WRITES_MIN,
            concurrency: 1,
            ..config
        };
        // XFS allocates ahead by itself, and btrfs would stop compressing the file.
        let preallocates = file_system.is_ext4();
        let (priority, [read, write, sync]) = match yields_to {
            Some(_) => (
                Priority::Low,
                ["trialog-bgread", "trialog-bgwrite", "trialog-bgsync"],
            ),
            None => (
                Priority::Normal,
                ["trialog-read", "trialog-write", "trialog-sync"],
            ),
        };
        let (sender, file_system) = (outcomes.clone(), Arc::clone(file_system));
        let syncs = Staged::start(sync, options.pool_size(), priority, move || Syncer {
            engine: Engine::new(config),
            file_system: Arc::clone(&file_system),
            yields_to: yields_to.clone(),
            outcomes: sender.clone(),
        })?;
        let (sender, gate) = (outcomes.clone(), Arc::new(gate));
        let reads = Staged::start(read, options.pool_size(), priority, move || Reader {
            engine: Engine::new(config),
            gate: Arc::clone(&gate),
            outcomes: sender.clone(),
        })?;
        let writebacks = Pool::start("trialog-flush", 1, priority.apply(|| EarlyWriteback))?;
        let writes = (0..options.write_threads).map(|_| {
            let (sender, writebacks) = (outcomes.clone(), Arc::clone(&writebacks.queue));
            Staged::start(write, 1, priority, move || Writer {
                engine: Engine::new(write_config),
                preallocates,
                writebacks: Arc::clone(&writebacks),
                outcomes: sender.clone(),
            })
        });
        Ok(FileThreads {
            reads,
            writes: writes.collect::<io::Result<_>>()?,
            _writebacks: writebacks,
            syncs,
        })
    }

    pub(super) fn stage_write(&mut self, write: Write) {
        // Segments get their keys at a regular stride, so mix the bits first.
        let hash = write.file.key().wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        let thread = hash as usize % self.writes.len();
        self.writes[thread].tasks.push(write);
    }

    fn flush(&mut self) {
        self.writes.iter_mut().for_each(Staged::flush);
        self.syncs.flush();
        self.reads.flush();
    }
}

impl<T: Send + 'static> Staged<T> {
    fn start<W: Worker<T> + 'static>(
        name: &'static str,
        threads_max: usize,
        priority: Priority,
        new_worker: impl Fn() -> W + Send + Sync + 'static,
    ) -> io::Result<Staged<T>> {
        Ok(Staged {
            tasks: Vec::new(),
            pool: Pool::start(name, threads_max, priority.apply(new_worker))?,
        })
    }

    fn flush(&mut self) {
        if !self.tasks.is_empty() {
            self.pool.queue.push(self.tasks.drain(..));
        }
    }
}
