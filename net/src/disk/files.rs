//! The files of the operating system: resolves the ids of each operation, and routes it to the threads of its log directory.
//!
//! This code runs on the stepping thread, so after [`FileDisk::open`] its only system calls are those of the
//! [commit ring](super::commit_ring). It never drops the last reference to a handle either, since that closes the descriptor.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustix::fs::Dev;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use trialog_base::io::{DiskDone, DiskError, DiskOp};
use trialog_platform::earlier_writes::Stalled;
use trialog_wire::ids::{DirId, FileId};

use super::descriptors::Handle;
use super::entries::{Action, EntryTask};
use super::lock::open_and_lock;
use super::log_dir::{DiskOptions, LogDirThreads};
use super::outcome::{Opened, Outcome, Outcomes};
use super::reads::Read;
use super::scheduler::Scheduler;
use super::syncs::SyncTask;
use super::writes::Write;
use super::{Completion, Disk, Submission};
use crate::id_map::IdMap;

/// Batches of completions that one poll takes.
const BATCHES_MAX: usize = 64;

/// A log directory that cannot be used.
#[derive(Debug)]
pub enum OpenError {
    /// It cannot be opened.
    Directory(PathBuf, io::Error),
    /// Another process uses it.
    Locked(PathBuf),
    /// A write of the previous process is still in flight.
    Stalled(Stalled),
    /// The threads did not start.
    Threads(io::Error),
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OpenError::Directory(path, cause) => write!(
                f,
                "cannot open the log directory {}: {cause}. Check `log.dirs` or `trialog.journal.dir`, and that this user may read and write there",
                path.display()
            ),
            OpenError::Locked(path) => write!(
                f,
                "the log directory {} is in use by another broker (it holds the lock on {0}/.lock). Stop that broker, or change `log.dirs` or `trialog.journal.dir`",
                path.display()
            ),
            OpenError::Stalled(stalled) => stalled.fmt(f),
            OpenError::Threads(cause) => write!(
                f,
                "cannot start the disk I/O threads: {cause}. Raise the thread limit (`ulimit -u`)"
            ),
        }
    }
}
impl std::error::Error for OpenError {}

/// The files of some log directories. Dropping it waits for the operations that have started.
pub struct FileDisk {
    dirs: IdMap<DirId, Arc<Handle>>,
    files: IdMap<FileId, Arc<Handle>>,
    /// Indexed by [`Handle::log_dir_index`].
    log_dirs: Vec<LogDirThreads>,
    outcomes: UnboundedReceiver<Vec<Outcome>>,
}

impl FileDisk {
    /// Opens and locks the log directories, which cache up to `descriptors_max` descriptors together. If one cannot be opened, every
    /// operation in it fails, and the core decides whether the node can run without it.
    ///
    /// # Errors
    /// If none of them can be opened, another process uses one, or the threads do not start.
    pub fn open(
        roots: &[(DirId, PathBuf)],
        descriptors_max: usize,
        options: DiskOptions,
    ) -> Result<FileDisk, OpenError> {
        FileDisk::open_with_journal(roots, None, descriptors_max, options)
    }

    /// As [`FileDisk::open`], with the root of `trialog.journal.dir`, which needs few of the descriptors.
    ///
    /// # Errors
    /// The same.
    pub fn open_with_journal(
        roots: &[(DirId, PathBuf)],
        journal: Option<&(DirId, PathBuf)>,
        descriptors_max: usize,
        options: DiskOptions,
    ) -> Result<FileDisk, OpenError> {
        let log_dir_count = roots.len();
        let journal = journal.map(|root| (root, descriptors_max / 16, log_dir_count));
        let for_logs = descriptors_max - journal.map_or(0, |(_, descriptors, _)| descriptors);
        let roots = roots.iter().map(|root| (root, for_logs / log_dir_count, 1));
        let started = std::time::Instant::now();
        // No ring exists yet, so a directory that is listed twice does not wait for itself.
        let (mut locked, mut failed) = (Vec::new(), Vec::new());
        for ((id, path), descriptors, journals) in roots.chain(journal) {
            match open_and_lock(path, started) {
                Ok(opened) => locked.push((*id, opened, descriptors.max(1), journals)),
                Err(error @ (OpenError::Directory(..) | OpenError::Stalled(_))) => {
                    failed.push(error)
                }
                Err(error) => return Err(error),
            }
        }
        let (sender, outcomes) = unbounded_channel();
        let sender = Outcomes(sender);
        let (mut dirs, mut log_dirs) = (IdMap::default(), Vec::new());
        let mut schedulers = IdMap::<Dev, Arc<Scheduler>>::default();
        let count = locked.len();
        for (id, (dir, device, file_system), cache_size, journals) in locked {
            dirs.insert(
                id,
                Handle::root(log_dirs.len(), dir, device, cache_size, journals),
            );
            let scheduler = Arc::clone(schedulers.entry(device).or_default());
            let threads =
                LogDirThreads::start(options, count, cache_size, file_system, scheduler, &sender);
            log_dirs.push(threads.map_err(OpenError::Threads)?);
        }
        if dirs.is_empty() && !failed.is_empty() {
            return Err(failed.remove(0));
        }
        for error in failed {
            tracing::error!("{error}.");
        }
        Ok(FileDisk {
            dirs,
            files: IdMap::default(),
            log_dirs,
            outcomes,
        })
    }

    /// Whether the directory with this root could be opened. Leave any other alone: its device may
    /// hang, and on XFS even a listing then blocks.
    #[must_use]
    pub fn has_opened(&self, root: DirId) -> bool {
        self.dir(root).is_some()
    }

    fn dir(&self, id: DirId) -> Option<Arc<Handle>> {
        self.dirs.get(&id).cloned()
    }

    fn file(&self, id: FileId) -> Option<Arc<Handle>> {
        self.files.get(&id).cloned()
    }

    /// Stages `op` for a thread. Returns `None` if it names an id that is not open.
    fn stage(
        &mut self,
        (token, op, priority): Submission,
        done: &mut Vec<Completion>,
    ) -> Option<()> {
        let (handle, action) = match op {
            DiskOp::MakeDir { parent, name, dir } => {
                (self.dir(parent)?, Action::MakeDir(name, dir))
            }
            DiskOp::OpenDir { parent, name, dir } => {
                (self.dir(parent)?, Action::OpenDir(name, dir))
            }
            DiskOp::CloseDir { dir } => (self.dirs.remove(&dir)?, Action::Close),
            DiskOp::RemoveDir { parent, name } => (self.dir(parent)?, Action::RemoveDir(name)),
            DiskOp::List { dir, after, limit } => (self.dir(dir)?, Action::List(after, limit)),
            DiskOp::Create { dir, name, file } => (self.dir(dir)?, Action::Create(name, file)),
            DiskOp::Open { dir, name, file } => (self.dir(dir)?, Action::Open(name, file)),
            DiskOp::Close { file } => (self.files.remove(&file)?, Action::Close),
            DiskOp::Rename { dir, from, to } => (self.dir(dir)?, Action::Rename(from, to)),
            DiskOp::Unlink { dir, name } => (self.dir(dir)?, Action::Unlink(name)),
            DiskOp::SyncDir { dir } => {
                let dir = self.dir(dir)?;
                let queue = self.threads(&dir).syncs.of(priority).queue();
                (dir, Action::SyncDir(queue))
            }
            DiskOp::SyncFileSystem { root, logs } => {
                let root = self.dir(root)?;
                let file_system = Arc::clone(&self.threads(&root).file_system);
                (root, Action::SyncFileSystem(file_system, logs))
            }
            DiskOp::Truncate { file, len } => (self.file(file)?, Action::Truncate(len)),
            DiskOp::Allocate { file, len } => (self.file(file)?, Action::Allocate(len)),
            DiskOp::SetModified { file, time } => (self.file(file)?, Action::SetModified(time)),
            DiskOp::Write { file, at, data } => {
                let file = self.file(file)?;
                let threads = self.threads(&file);
                threads.stage_write(
                    priority,
                    Write {
                        token,
                        file,
                        at,
                        data,
                    },
                );
                return Some(());
            }
            DiskOp::WriteSynced { file, at, data } => {
                let file = self.file(file)?;
                let threads = self.threads(&file);
                threads.stage_synced_write(
                    priority,
                    Write {
                        token,
                        file,
                        at,
                        data,
                    },
                );
                return Some(());
            }
            DiskOp::Read {
                file,
                at,
                len,
                is_direct,
            } => {
                let file = self.file(file)?;
                let reads = self.threads(&file).reads.of(priority);
                reads.tasks.push(Read {
                    token,
                    file,
                    at,
                    len,
                    is_direct,
                    priority,
                });
                return Some(());
            }
            DiskOp::Sync { root: _, files } => {
                let files = files.into_iter().map(|file| self.file(file));
                let files = files.collect::<Option<Vec<_>>>()?;
                match files.first().map(|first| self.threads(first)) {
                    Some(threads) => {
                        let urgent = threads.scheduler.start_sync(priority);
                        let tasks = SyncTask::for_each(token, files, urgent);
                        threads.syncs.of(priority).tasks.extend(tasks);
                    }
                    None => done.push((token, Ok(DiskDone::Synced))),
                }
                return Some(());
            }
        };
        self.threads(&handle).entries.tasks.push(EntryTask {
            token,
            handle,
            action,
        });
        Some(())
    }

    fn threads(&mut self, handle: &Handle) -> &mut LogDirThreads {
        &mut self.log_dirs[handle.log_dir_index()]
    }
}

impl Disk for FileDisk {
    fn submit(&mut self, ops: &mut Vec<Submission>, done: &mut Vec<Completion>) {
        for submission @ (token, ..) in ops.drain(..) {
            if self.stage(submission, done).is_none() {
                done.push((token, Err(DiskError::Failed)));
            }
        }
        self.log_dirs.iter_mut().for_each(LogDirThreads::flush);
    }

    fn abandon(mut self: Box<Self>) {
        (self.log_dirs.iter_mut()).for_each(LogDirThreads::close_idle_commit_ring);
        std::mem::forget(self);
    }

    fn poll(&mut self, cx: &mut Context<'_>, done: &mut Vec<Completion>) -> Poll<()> {
        let known = done.len();
        for log_dir in &mut self.log_dirs {
            log_dir.poll_commit_ring(cx, done);
        }
        let mut batches = Vec::new();
        let _ = self.outcomes.poll_recv_many(cx, &mut batches, BATCHES_MAX);
        for outcome in batches.into_iter().flatten() {
            match outcome.opened {
                Some(Opened::File(id, file)) => _ = self.files.insert(id, file),
                Some(Opened::Dir(id, dir)) => _ = self.dirs.insert(id, dir),
                None => {}
            }
            done.push((outcome.token, outcome.result));
        }
        if done.len() > known {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}
