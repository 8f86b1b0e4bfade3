//! The thread that opens, closes, lists, renames, removes and resizes the files of a log directory, in the order of issue.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::fs::{AtFlags, Mode, Timespec, Timestamps};
use rustix::io::{Errno, retry_on_intr};
use trialog_base::io::{DiskDone, Entry, Name, Token};
use trialog_base::time::WallMs;
use trialog_platform as platform;
use trialog_wire::ids::{DirId, FileId};

use super::descriptors::{DIRECTORY, FILE, Handle, NEW};
use super::dirty_pages::DirtyPages;
use super::file_system::FileSystem;
use super::outcome::{Opened, Outcome, Outcomes};
use super::syncs::SyncTask;
use super::{reclaim, symlinks};
use crate::pool::{Queue, Worker};

const DIR_MODE: Mode = Mode::from_raw_mode(0o755);
/// Results are passed on in batches: when the tasks run out, or after this time. With a longer one,
/// this thread and the stepping thread would take turns while they open many logs.
const BATCH_TIME: Duration = Duration::from_micros(250);

pub(super) struct EntryTask {
    pub(super) token: Token,
    pub(super) handle: Arc<Handle>,
    pub(super) action: Action,
}

/// The operation on the handle of an [`EntryTask`].
pub(super) enum Action {
    MakeDir(Name, DirId),
    OpenDir(Name, DirId),
    RemoveDir(Name),
    List(Option<Name>, u32),
    Create(Name, FileId),
    Open(Name, FileId),
    /// Closing can block: it frees the blocks of an unlinked file, and flushes on a network file system.
    Close,
    Rename(Name, Name),
    Unlink(Name),
    /// With the queue of the sync threads for its priority.
    SyncDir(Arc<Queue<SyncTask>>),
    /// With its number of logs. It precedes the recovery of all logs, so it delays no commit.
    SyncFileSystem(Arc<FileSystem>, u32),
    Truncate(u64),
    Allocate(u64),
    SetModified(WallMs),
}

pub(super) struct EntryWorker {
    pub(super) dirty: Arc<DirtyPages>,
    pub(super) reclaims: Arc<Queue<Arc<Handle>>>,
    pub(super) outcomes: Outcomes,
    pub(super) listing: Option<Listing>,
}

/// The rest of a directory that is being listed. Reading it again for each page would take quadratic time.
pub(super) struct Listing {
    /// The key of the directory's handle.
    key: u64,
    after: Option<Name>,
    names: std::vec::IntoIter<Name>,
}

impl Worker<EntryTask> for EntryWorker {
    fn batch_size(&self, queued: &VecDeque<EntryTask>) -> usize {
        queued.len()
    }

    fn run(&mut self, tasks: Vec<EntryTask>, _queue: &Arc<Queue<EntryTask>>) {
        let mut tasks = tasks.into_iter();
        while tasks.len() > 0 {
            let (mut done, mut syncs) = (Vec::new(), Vec::new());
            let started = Instant::now();
            for EntryTask {
                token,
                handle,
                action,
            } in tasks.by_ref()
            {
                if let Action::SyncDir(queue) = action {
                    // All earlier changes of the directory are done, so a sync covers them.
                    syncs.push((queue, token, handle));
                    continue;
                }
                if let Action::Close = action {
                    self.dirty.take(handle.key());
                }
                let removed = match &action {
                    Action::Rename(_, name) | Action::Unlink(name) => reclaim::hold(&handle, name),
                    _ => None,
                };
                let mut opened = None;
                let is_allocation = matches!(action, Action::Allocate(_));
                let result = perform(&handle, action, &mut opened, &mut self.listing);
                let outcome = if is_allocation {
                    Outcome::of_allocation(token, result)
                } else {
                    Outcome::new(token, result)
                };
                reclaim::release(removed.unwrap_or(handle), &self.reclaims);
                done.push(Outcome { opened, ..outcome });
                if started.elapsed() > BATCH_TIME {
                    break;
                }
            }
            while let Some(queue) = syncs.first().map(|(queue, ..)| Arc::clone(queue)) {
                let dirs = syncs.extract_if(.., |(other, ..)| Arc::ptr_eq(other, &queue));
                queue.push(
                    dirs.flat_map(|(_, token, dir)| SyncTask::for_each(token, vec![dir], None)),
                );
            }
            self.outcomes.send(done);
        }
    }
}

fn perform(
    handle: &Arc<Handle>,
    action: Action,
    opened: &mut Option<Opened>,
    listing: &mut Option<Listing>,
) -> Result<DiskDone, Errno> {
    if !matches!(
        action,
        Action::List(..) | Action::Open(..) | Action::OpenDir(..)
    ) {
        listing.take_if(|listing| listing.key == handle.key());
    }
    match action {
        Action::MakeDir(name, id) => {
            let parent = handle.descriptor()?;
            rustix::fs::mkdirat(&parent, name.as_str(), DIR_MODE)?;
            let dir = handle.open(name.clone(), DIRECTORY).inspect_err(|_| {
                // A failed operation must leave nothing behind, so that it can be retried.
                _ = rustix::fs::unlinkat(&parent, name.as_str(), AtFlags::REMOVEDIR);
            });
            *opened = Some(Opened::Dir(id, dir?.0));
        }
        Action::OpenDir(name, id) => {
            *opened = Some(Opened::Dir(id, symlinks::open(handle, &name, DIRECTORY)?.0))
        }
        Action::RemoveDir(name) => symlinks::remove_dir(handle, &name)?,
        Action::List(after, limit) => return list(handle, after.as_ref(), limit, listing),
        Action::Create(name, id) => {
            *opened = Some(Opened::File(id, handle.open(name, FILE | NEW)?.0))
        }
        Action::Open(name, id) => {
            let (file, len) = symlinks::open(handle, &name, FILE)?;
            *opened = Some(Opened::File(id, file));
            return Ok(DiskDone::Opened { len });
        }
        // The caller drops the handle.
        Action::Close => {}
        Action::Rename(from, to) => handle.rename(&from, to)?,
        Action::Unlink(name) => handle.unlink(&name, AtFlags::empty())?,
        Action::SyncDir(_) => unreachable!("the sync threads handle it"),
        Action::SyncFileSystem(file_system, logs) => {
            if file_system.sync_for_logs(logs) {
                return Ok(DiskDone::Synced);
            }
        }
        Action::Truncate(len) => {
            let file = handle.descriptor()?;
            let result = retry_on_intr(|| rustix::fs::ftruncate(&file, len));
            handle.mark_changed();
            result?;
        }
        Action::SetModified(WallMs(ms)) => {
            let time = Timespec {
                tv_sec: ms.div_euclid(1000),
                tv_nsec: ms.rem_euclid(1000) * 1_000_000,
            };
            let times = Timestamps {
                last_access: time,
                last_modification: time,
            };
            // A file system may not keep times.
            let _ = rustix::fs::futimens(handle.descriptor()?, &times);
        }
        Action::Allocate(len) => platform::current().allocate(&*handle.descriptor()?, 0..len)?,
    }
    Ok(DiskDone::Done)
}

fn sorted_names(dir: &OwnedFd, after: Option<&Name>) -> Result<Vec<Name>, Errno> {
    let mut names = Vec::new();
    for entry in rustix::fs::Dir::read_from(dir)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().to_str() else {
            continue;
        };
        match Name::new(name) {
            Some(name) if after.is_none_or(|after| name > *after) => names.push(name),
            _ => {}
        }
    }
    names.sort_unstable();
    Ok(names)
}

/// One page of a directory, in byte order of the names.
fn list(
    handle: &Arc<Handle>,
    after: Option<&Name>,
    limit: u32,
    listing: &mut Option<Listing>,
) -> Result<DiskDone, Errno> {
    let (dir, key) = (&*handle.descriptor()?, handle.key());
    let mut rest =
        match listing.take_if(|listing| listing.key == key && listing.after.as_ref() == after) {
            Some(listing) => listing.names,
            None => sorted_names(dir, after)?.into_iter(),
        };
    let names = Vec::from_iter(rest.by_ref().take(limit as usize));
    let more = rest.len() > 0;
    if more {
        *listing = Some(Listing {
            key,
            after: names.last().or(after).cloned(),
            names: rest,
        });
    }
    let mut entries = Vec::with_capacity(names.len());
    let device = handle.log_dir_device();
    for name in names {
        let stat = match rustix::fs::statat(dir, name.as_str(), AtFlags::empty()) {
            Ok(stat) => stat,
            Err(cause) if symlinks::is_link(dir, &name) => {
                entries.push(Entry {
                    dir: symlinks::list_broken(handle, &name, cause)?,
                    name,
                    len: 0,
                    modified: None,
                    is_on_other_device: true,
                });
                continue;
            }
            // Removed since: only someone else does that while the core lists.
            Err(Errno::NOENT) => continue,
            Err(errno) => return Err(errno),
        };
        let is_dir = rustix::fs::FileType::from_raw_mode(stat.st_mode).is_dir();
        let len = if is_dir {
            0
        } else {
            u64::try_from(stat.st_size).unwrap_or(0)
        };
        let ms = i128::from(stat.st_mtime) * 1000 + i128::from(stat.st_mtime_nsec) / 1_000_000;
        entries.push(Entry {
            name,
            dir: is_dir,
            len,
            modified: i64::try_from(ms).ok().filter(|_| !is_dir).map(WallMs),
            is_on_other_device: stat.st_dev != device,
        });
    }
    Ok(DiskDone::Listed { entries, more })
}
