//! The thread that frees large removed files, a megabyte at a time.
//!
//! The kernel frees a removed file at its last close, all at once. With the `discard` mount option, a segment of 1 GiB then delays every
//! sync on the device for about 100 ms. It also blocks the thread that closes it, which has to create the next segments.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use rustix::fs::{AtFlags, FileType};
use rustix::io::{Errno, retry_on_intr};
use trialog_base::io::{DiskPriority, Name};
use trialog_log::format::names::RESERVE;
use trialog_platform as platform;

use super::descriptors::{FILE, Handle};
use super::scheduler::{Direction, Scheduler};
use crate::pool::{Queue, Worker};

const STEP_BYTES: u64 = 1 << 20;
/// Smaller files are freed at once.
const FILE_BYTES_MIN: u64 = 8 << 20;
/// Each waiting file holds a descriptor and disk space. Further ones are freed at once.
const WAITING_MAX: usize = 8;

/// Opens a large file that is about to be removed, so that the removal does not free it. The space of the reserve is needed at once.
pub(super) fn hold(dir: &Arc<Handle>, name: &Name) -> Option<Arc<Handle>> {
    if name.as_str() == RESERVE {
        return None;
    }
    let flags = AtFlags::SYMLINK_NOFOLLOW;
    let stat = rustix::fs::statat(dir.descriptor().ok()?, name.as_str(), flags).ok()?;
    is_large_file(&stat).then(|| Some(dir.open(name.clone(), FILE).ok()?.0))?
}

/// Drops a reference to a handle. If that would free a large file, passes it to the thread instead. A file with another hard link is never changed.
pub(super) fn release(handle: Arc<Handle>, queue: &Arc<Queue<Arc<Handle>>>) {
    if Arc::strong_count(&handle) == 1
        && let Some(file) = handle.removed_descriptor()
        && rustix::fs::fstat(file).is_ok_and(|stat| is_large_file(&stat) && stat.st_nlink == 0)
        && queue.len() < WAITING_MAX
    {
        queue.push([handle]);
    }
}

fn is_large_file(stat: &rustix::fs::Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode).is_file() && stat.st_size >= FILE_BYTES_MIN.cast_signed()
}

pub(super) struct Reclaimer(pub(super) Arc<Scheduler>);

impl Worker<Arc<Handle>> for Reclaimer {
    fn batch_size(&self, _queued: &VecDeque<Arc<Handle>>) -> usize {
        1
    }

    fn run(&mut self, handles: Vec<Arc<Handle>>, queue: &Arc<Queue<Arc<Handle>>>) {
        for handle in handles {
            // After an error, the close frees the rest.
            let _ = shrink(&handle, queue, &self.0);
        }
    }
}

fn shrink(handle: &Handle, queue: &Queue<Arc<Handle>>, scheduler: &Scheduler) -> Result<(), Errno> {
    let file = handle.removed_descriptor().ok_or(Errno::NOENT)?;
    let stat = rustix::fs::fstat(file)?;
    // A backup may be reading the file.
    if !platform::current().is_only_opener(file) {
        return Ok(());
    }
    // Otherwise a power loss could bring back the name of a truncated file.
    handle.sync_parent()?;
    let mut len = stat.st_size.cast_unsigned();
    while len > 0 && !queue.is_closed() {
        let started = Instant::now();
        len = len.saturating_sub(STEP_BYTES);
        retry_on_intr(|| rustix::fs::ftruncate(file, len))?;
        // Leave the device to others for 80 % of the time, unless more files are waiting.
        if queue.len() == 0 {
            std::thread::sleep(4 * started.elapsed());
            scheduler.yield_to_syncs(DiskPriority::Background, Direction::Write);
        }
    }
    Ok(())
}
