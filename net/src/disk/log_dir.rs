//! The threads of one log directory. Directories share no thread, ring or descriptor cache, so a stalled one delays no other.
//!
//! A [priority](DiskPriority) that may have to wait for the device has its own threads, so no higher one queues behind it.

use std::io;
use std::sync::Arc;
use std::task::Context;

use trialog_base::io::DiskPriority::{self, Background, Bulk, Bypass, Commit, Metadata, Writeback};
use trialog_platform::Priority;

use super::Completion;
use super::commit_ring::CommitRing;
use super::descriptors::{DIRECT_MAX, Handle};
use super::dirty_pages::DirtyPages;
use super::engine::{Backend, Engine, EngineConfig};
use super::entries::{EntryTask, EntryWorker};
use super::file_system::{FileSystem, kernel_version};
use super::flusher::Flusher;
use super::outcome::Outcomes;
use super::reads::{Read, Reader};
use super::reclaim::Reclaimer;
use super::scheduler::Scheduler;
use super::synced_writes::{SyncedTask, SyncedWrite, SyncedWriter};
use super::syncs::{SyncTask, Syncer};
use super::writes::{Write, Writer};
use crate::pool::{Pool, Queue, Worker};

/// A thread with a ring runs many operations at once. The further ones only let a new batch overtake a slow one.
const RING_THREADS: usize = 3;
/// The threads of a pool for a priority with few operations at a time.
const SMALL_POOL: usize = 4;
/// A write to the page cache may sleep, for example while a hypervisor maps a fresh page. Commits
/// wait if the writeback falls behind, so it has this many threads on any machine. Commits that
/// bypass the journal do not: writes that end at different times would need more syncs.
const WRITEBACK_THREADS: usize = 4;
/// Writes to fewer files use plain system calls, because the file system may hand them to a kernel worker.
const RING_WRITES_MIN: usize = 8;
/// Older kernels run one thread's direct writes in turn if their inodes hash alike, even in different
/// rings. A frozen log directory could then block another.
const PARALLEL_WRITES_KERNEL_MIN: (u32, u32) = (6, 6);

/// How the disk performs its I/O.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskOptions {
    /// The kernel interface.
    pub backend: Backend,
    /// Concurrent reads, and concurrent syncs, in each log directory.
    pub io_threads: usize,
    /// Threads of each log directory and priority that copy unjournaled batches into the page cache.
    pub write_threads: usize,
}

impl DiskOptions {
    /// The descriptors that a log directory needs besides its cache: itself, its lock, its rings and those for direct I/O.
    fn descriptors_per_dir(&self) -> usize {
        match self.backend {
            Backend::Threads => 2 + DIRECT_MAX,
            Backend::Uring { .. } => {
                let write_threads = 2 * self.write_threads + WRITEBACK_THREADS;
                3 + DIRECT_MAX + 2 * self.pool_size() + write_threads
            }
        }
    }

    /// The same for all `log_dirs`, and a journal volume if there is one.
    #[must_use]
    pub fn descriptors(&self, log_dirs: usize, has_journal_volume: bool) -> usize {
        let for_volume = self.descriptors_per_dir() + DIRECT_MAX * log_dirs.saturating_sub(1);
        log_dirs * self.descriptors_per_dir() + usize::from(has_journal_volume) * for_volume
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

/// Threads, each with the highest priority that they serve. They also serve those before the next.
pub(super) struct ByPriority<T>(Vec<(DiskPriority, T)>);

pub(super) struct LogDirThreads {
    pub(super) scheduler: Arc<Scheduler>,
    commit_ring: Option<CommitRing>,
    pub(super) entries: Staged<EntryTask>,
    synced_writes: ByPriority<Staged<SyncedTask>>,
    pub(super) reads: ByPriority<Staged<Read>>,
    writes: ByPriority<Vec<Staged<Write>>>,
    _reclaims: Pool<Arc<Handle>>,
    pub(super) syncs: ByPriority<Staged<SyncTask>>,
    /// Dropped last, because it owns the directory's lock.
    pub(super) file_system: Arc<FileSystem>,
}

/// What the threads of a log directory have in common.
#[derive(Clone)]
struct Shared {
    options: DiskOptions,
    cache_size: usize,
    file_system: Arc<FileSystem>,
    scheduler: Arc<Scheduler>,
    dirty: Arc<DirtyPages>,
    outcomes: Outcomes,
}

impl LogDirThreads {
    /// Starts the threads for one of the node's `root_count` log directories and journal volumes.
    pub(super) fn start(
        options: DiskOptions,
        root_count: usize,
        cache_size: usize,
        file_system: FileSystem,
        scheduler: Arc<Scheduler>,
        outcomes: &Outcomes,
    ) -> io::Result<LogDirThreads> {
        let shared = Shared {
            options,
            cache_size,
            file_system: Arc::new(file_system),
            scheduler: Arc::clone(&scheduler),
            dirty: Arc::default(),
            outcomes: outcomes.clone(),
        };
        let reclaims = Pool::start("trialog-reclaim", 1, move || {
            Reclaimer(Arc::clone(&scheduler))
        })?;
        Ok(LogDirThreads {
            commit_ring: shared.commit_ring(root_count),
            entries: shared.clone().entries(Arc::clone(&reclaims.queue))?,
            synced_writes: shared.start(&[Metadata, Writeback], Shared::synced_writes)?,
            reads: shared.start(&[Metadata, Commit, Background], Shared::reads)?,
            writes: shared.start(
                &[Metadata, Bypass, Writeback, Bulk, Background],
                Shared::writes,
            )?,
            syncs: shared.start(&[Metadata, Commit, Writeback, Background], Shared::syncs)?,
            _reclaims: reclaims,
            scheduler: shared.scheduler,
            file_system: shared.file_system,
        })
    }

    pub(super) fn stage_write(&mut self, priority: DiskPriority, write: Write) {
        let threads = self.writes.of(priority);
        // Segments get their keys at a regular stride, so mix the bits first.
        let hash = write.file.key().wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        let thread = hash as usize % threads.len();
        threads[thread].tasks.push(write);
    }

    /// Starts the write in the commit ring if that can take it, and stages it otherwise.
    pub(super) fn stage_synced_write(&mut self, priority: DiskPriority, write: Write) {
        let urgent = self.scheduler.start_sync(priority);
        let task = SyncedWrite { write, urgent };
        let for_threads = &mut self.synced_writes.of(priority).tasks;
        match &mut self.commit_ring {
            Some(ring) => ring.start(task, for_threads),
            None => for_threads.push(SyncedTask::Write(task)),
        }
    }

    /// Appends the writes that the commit ring has finished to `done`. It wakes `cx` for the others.
    pub(super) fn poll_commit_ring(&mut self, cx: &mut Context<'_>, done: &mut Vec<Completion>) {
        if let Some(ring) = &mut self.commit_ring {
            let threads = self.synced_writes.of(Commit);
            ring.poll(cx, done, &mut threads.tasks);
            threads.flush();
        }
    }

    /// After an exit, the kernel would need a moment to free the ring, and keep the file system busy.
    pub(super) fn close_idle_commit_ring(&mut self) {
        self.commit_ring.take_if(|ring| ring.is_idle());
    }

    /// Hands the staged tasks to the threads.
    pub(super) fn flush(&mut self) {
        self.synced_writes.iter().for_each(Staged::flush);
        self.writes.iter().flatten().for_each(Staged::flush);
        self.syncs.iter().for_each(Staged::flush);
        self.reads.iter().for_each(Staged::flush);
        self.entries.flush();
    }
}

impl Shared {
    fn start<T>(
        &self,
        priorities: &[DiskPriority],
        start: fn(Shared, DiskPriority) -> io::Result<T>,
    ) -> io::Result<ByPriority<T>> {
        let started = priorities
            .iter()
            .map(|&priority| Ok((priority, start(self.clone(), priority)?)));
        started.collect::<io::Result<_>>().map(ByPriority)
    }

    fn commit_ring(&self, root_count: usize) -> Option<CommitRing> {
        let is_isolated = root_count == 1 || kernel_version() >= Some(PARALLEL_WRITES_KERNEL_MIN);
        if self.options.backend == Backend::Threads
            || !self.file_system.honors_dsync()
            || !is_isolated
        {
            return None;
        }
        CommitRing::new(&self.file_system)
            .inspect_err(|error| tracing::warn!("Cannot create an io_uring: {error}. The commits of one log directory use threads instead. Check `ulimit -l` and `ulimit -n`."))
            .ok()
    }

    fn entries(self, reclaims: Arc<Queue<Arc<Handle>>>) -> io::Result<Staged<EntryTask>> {
        Staged::start("trialog-entries", 1, Commit, move || EntryWorker {
            dirty: Arc::clone(&self.dirty),
            reclaims: Arc::clone(&reclaims),
            listing: None,
            outcomes: self.outcomes.clone(),
        })
    }

    fn synced_writes(self, priority: DiskPriority) -> io::Result<Staged<SyncedTask>> {
        // A journal volume has the rounds of all log directories.
        let threads = self.options.io_threads.max(SMALL_POOL);
        Staged::start("trialog-journal", threads, priority, move || {
            SyncedWriter::new(
                Arc::clone(&self.file_system),
                Arc::clone(&self.scheduler),
                self.outcomes.clone(),
            )
        })
    }

    fn reads(self, priority: DiskPriority) -> io::Result<Staged<Read>> {
        let (threads, config) = self.pool(priority);
        Staged::start("trialog-read", threads, priority, move || Reader {
            engine: Engine::new(config),
            scheduler: Arc::clone(&self.scheduler),
            outcomes: self.outcomes.clone(),
        })
    }

    fn syncs(self, priority: DiskPriority) -> io::Result<Staged<SyncTask>> {
        let (threads, config) = self.pool(priority);
        Staged::start("trialog-sync", threads, priority, move || Syncer {
            engine: Engine::new(config),
            file_system: Arc::clone(&self.file_system),
            scheduler: Arc::clone(&self.scheduler),
            dirty: Arc::clone(&self.dirty),
            priority,
            outcomes: self.outcomes.clone(),
        })
    }

    fn writes(self, priority: DiskPriority) -> io::Result<Vec<Staged<Write>>> {
        let backend = self.options.backend.for_writes(&self.file_system);
        let (threads, backend) = match priority {
            Bypass | Bulk => (self.options.write_threads, backend),
            Writeback => (WRITEBACK_THREADS, backend),
            Metadata | Commit | Background => (1, Backend::Threads),
        };
        let config = EngineConfig {
            batch_min: RING_WRITES_MIN,
            concurrency: 1,
            ..self.engine(backend)
        };
        let flusher = (priority > Commit).then(|| Flusher::start(&self.scheduler, priority));
        let flusher = flusher.transpose()?.map(Arc::new);
        let new_writer = move || Writer {
            engine: Engine::new(config),
            // XFS allocates ahead by itself, and btrfs would stop compressing the file.
            preallocates: self.file_system.is_ext4(),
            dirty: Arc::clone(&self.dirty),
            flusher: flusher.clone(),
            outcomes: self.outcomes.clone(),
        };
        (0..threads)
            .map(|_| Staged::start("trialog-write", 1, priority, new_writer.clone()))
            .collect()
    }

    /// The size and the engine of a pool that reads or syncs. Only the busiest one has rings.
    fn pool(&self, priority: DiskPriority) -> (usize, EngineConfig) {
        let DiskOptions {
            backend,
            io_threads,
            ..
        } = self.options;
        match priority {
            Commit => (self.options.pool_size(), self.engine(backend)),
            Bypass | Writeback | Bulk => (io_threads, self.engine(Backend::Threads)),
            Metadata | Background => (io_threads.min(SMALL_POOL), self.engine(Backend::Threads)),
        }
    }

    fn engine(&self, backend: Backend) -> EngineConfig {
        EngineConfig {
            backend,
            batch_min: 2,
            concurrency: self.options.io_threads,
            descriptors_max: self.cache_size / self.options.descriptors_per_dir(),
        }
    }
}

impl<T> ByPriority<T> {
    pub(super) fn of(&mut self, priority: DiskPriority) -> &mut T {
        let index = self.0.partition_point(|(highest, _)| *highest <= priority) - 1;
        &mut self.0[index].1
    }

    fn iter(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut().map(|(_, threads)| threads)
    }
}

impl<T: Send + 'static> Staged<T> {
    fn start<W: Worker<T> + 'static>(
        name: &'static str,
        threads_max: usize,
        priority: DiskPriority,
        new_worker: impl Fn() -> W + Send + Sync + 'static,
    ) -> io::Result<Staged<T>> {
        let cpu_priority = if priority == Background {
            Priority::Low
        } else {
            Priority::Normal
        };
        Ok(Staged {
            tasks: Vec::new(),
            pool: Pool::start(name, threads_max, cpu_priority.apply(new_worker))?,
        })
    }

    pub(super) fn queue(&self) -> Arc<Queue<T>> {
        Arc::clone(&self.pool.queue)
    }

    fn flush(&mut self) {
        if !self.tasks.is_empty() {
            self.pool.queue.push(self.tasks.drain(..));
        }
    }
}
