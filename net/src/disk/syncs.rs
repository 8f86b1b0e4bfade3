//! The sync threads. They sync files concurrently, so that the file system can merge their journal commits and cache flushes. When many
//! files wait, one [`FileSystem::sync`] replaces their syncs.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use trialog_base::io::{DiskDone, DiskPriority, Token};
use trialog_platform::ring::Operation;

use super::descriptors::Handle;
use super::dirty_pages::DirtyPages;
use super::engine::Engine;
use super::file_system::FileSystem;
use super::flusher::write_out;
use super::outcome::{Outcome, Outcomes};
use super::scheduler::{Direction, OPERATION_BYTES, Scheduler, UrgentSync};
use crate::pool::{Queue, Worker};

/// From this many files on, syncing the entire file system is cheaper.
const FILE_SYSTEM_SYNC_MIN: usize = 12;

/// A sync in the background first writes out the dirty files, in passes of this many paced steps.
const PASS_STEPS: [usize; 2] = [400, 100];
/// Each step costs the thread two waits, so it takes at least this many files.
const STEP_FILES_MIN: usize = 3;
/// If more than this is dirty afterwards, files are synced one by one.
const REMAINING_WINDOWS_MAX: usize = 16;
/// The passes end after this time, because a sync without an end would look like a stall.
const WRITE_OUT_TIMEOUT: Duration = Duration::from_secs(4);

/// One file or directory to sync.
pub(super) struct SyncTask {
    handle: Arc<Handle>,
    request: Arc<Request>,
}

/// A `Sync` or `SyncDir` operation. Its last task completes it.
struct Request {
    token: Token,
    pending: AtomicUsize,
    error: OnceLock<Errno>,
    _urgent: Option<UrgentSync>,
}

pub(super) struct Syncer {
    pub(super) engine: Engine,
    pub(super) file_system: Arc<FileSystem>,
    pub(super) scheduler: Arc<Scheduler>,
    pub(super) dirty: Arc<DirtyPages>,
    pub(super) priority: DiskPriority,
    pub(super) outcomes: Outcomes,
}

impl SyncTask {
    /// The tasks of one operation. `handles` is not empty.
    pub(super) fn for_each(
        token: Token,
        handles: Vec<Arc<Handle>>,
        urgent: Option<UrgentSync>,
    ) -> impl Iterator<Item = SyncTask> {
        let request = Arc::new(Request {
            token,
            pending: AtomicUsize::new(handles.len()),
            error: OnceLock::new(),
            _urgent: urgent,
        });
        handles.into_iter().map(move |handle| SyncTask {
            handle,
            request: Arc::clone(&request),
        })
    }

    fn finish(&self, result: Result<(), Errno>) -> Option<Outcome> {
        let request = &self.request;
        if let Err(errno) = result {
            // Whatever the cause, a file's content is in doubt.
            request.error.get_or_init(|| {
                if self.handle.is_directory() {
                    errno
                } else {
                    Errno::IO
                }
            });
        }
        (request.pending.fetch_sub(1, Ordering::AcqRel) == 1).then(|| {
            let error = request.error.get().copied();
            Outcome::new(request.token, error.map_or(Ok(DiskDone::Synced), Err))
        })
    }
}

impl Worker<SyncTask> for Syncer {
    fn batch_size(&self, queued: &VecDeque<SyncTask>) -> usize {
        match self.prefers_file_system(queued.len()) {
            true => queued.len(),
            false => self.engine.batch_size(),
        }
    }

    fn run(&mut self, mut tasks: Vec<SyncTask>, queue: &Arc<Queue<SyncTask>>) {
        let mut done = Vec::new();
        if self.prefers_file_system(tasks.len()) && self.prepare_file_system(tasks.len()) {
            self.sync_file_system(&mut tasks, &mut done);
        }
        if tasks.len() > self.engine.batch_size() {
            queue.push(tasks.drain(self.engine.batch_size()..));
        }
        if self.priority >= DiskPriority::Bulk {
            self.scheduler
                .yield_to_syncs(self.priority, Direction::Write);
        }
        self.sync_each(tasks, &mut done);
        self.outcomes.send(done);
    }
}

impl Syncer {
    fn prefers_file_system(&self, tasks: usize) -> bool {
        tasks >= FILE_SYSTEM_SYNC_MIN && self.file_system.may_sync()
    }

    /// A sync of the file system writes all dirty files at once, so one in the background first
    /// writes them out gradually. Returns false if too many other files are dirty.
    fn prepare_file_system(&self, tasks: usize) -> bool {
        let files_max = (self.scheduler.window_bytes() / OPERATION_BYTES) as usize;
        if self.priority <= DiskPriority::Commit {
            return self.dirty.file_count() <= 2 * tasks + files_max;
        }
        let deadline = Instant::now() + WRITE_OUT_TIMEOUT;
        // Writes continue meanwhile, so a faster pass takes the files that they have changed.
        for steps in PASS_STEPS {
            let keys = self.dirty.keys();
            if keys.len() <= files_max {
                return true;
            }
            let step_files = keys.len().div_ceil(steps).max(STEP_FILES_MIN);
            let chunks = keys.chunks(step_files.min(files_max));
            for keys in chunks.take_while(|_| Instant::now() < deadline) {
                let extents = Vec::from_iter(keys.iter().filter_map(|key| self.dirty.take(*key)));
                if !extents.is_empty() {
                    self.scheduler.pace();
                    write_out(&self.scheduler, self.priority, &extents);
                }
            }
        }
        let is_prepared = self.dirty.file_count() <= REMAINING_WINDOWS_MAX * files_max;
        if !is_prepared {
            self.file_system.pause(WRITE_OUT_TIMEOUT);
        }
        is_prepared
    }

    /// Leaves the tasks that it did not cover. A symbolic link may lead to another file system.
    fn sync_file_system(&self, tasks: &mut Vec<SyncTask>, done: &mut Vec<Outcome>) {
        let covered = |task: &SyncTask| task.handle.device() == self.file_system.device();
        let versions = tasks
            .iter()
            .filter(|task| covered(task))
            .map(|task| task.handle.version());
        let versions: Vec<u64> = versions.collect();
        if versions.len() >= FILE_SYSTEM_SYNC_MIN && self.file_system.sync() {
            self.dirty.clear();
            for (task, version) in tasks.extract_if(.., |task| covered(task)).zip(versions) {
                done.extend(task.finish(task.handle.mark_synced(version, Ok(()))));
            }
        }
    }

    fn sync_each(&mut self, mut tasks: Vec<SyncTask>, done: &mut Vec<Outcome>) {
        tasks.sort_unstable_by_key(|task| task.handle.key());
        let mut files = Vec::with_capacity(tasks.len());
        for tasks in tasks.chunk_by(|a, b| Arc::ptr_eq(&a.handle, &b.handle)) {
            self.dirty.take(tasks[0].handle.key());
            match tasks[0].handle.descriptor() {
                Ok(descriptor) => files.push((&tasks[0].handle, descriptor, tasks)),
                Err(errno) => done.extend(tasks.iter().filter_map(|task| task.finish(Err(errno)))),
            }
        }
        // Lock in key order, and only after opening: an eviction from the descriptor cache takes such a lock too.
        let locks: Vec<_> = files
            .iter()
            .map(|(handle, ..)| (handle.lock_for_sync(), handle.version()))
            .collect();
        let operations = files.iter().map(|(handle, file, _)| Operation::Sync {
            file,
            data_only: !handle.is_directory(),
        });
        let results = self.engine.run(&mut operations.collect::<Vec<_>>());
        for (((handle, _, tasks), (_lock, version)), result) in files.iter().zip(locks).zip(results)
        {
            let result = handle.mark_synced(version, result.map(drop));
            done.extend(tasks.iter().filter_map(|task| task.finish(result)));
        }
    }
}
