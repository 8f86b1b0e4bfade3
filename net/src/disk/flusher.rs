//! The threads that hand written pages to the device, as the [scheduler](super::scheduler) permits.
//!
//! Left to the kernel, the pages would go all at once, at a sync or after half a minute, and commits
//! would queue behind them for seconds. A flusher makes nothing durable.
//!
//! Each priority has its own flusher, and its writers wait while that is behind. So the page cache
//! never runs far ahead of the device, and a burst of one priority delays no write of another.

use std::collections::VecDeque;
use std::io;
use std::ops::RangeInclusive;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use trialog_base::io::DiskPriority;
use trialog_platform as platform;

use super::dirty_pages::Extent;
use super::scheduler::{Direction, OPERATION_BYTES, Scheduler};
use crate::pool::{Pool, Queue, Worker, count_within, lock};

/// Each has a part of the window in flight, so the device has work while one of them submits.
const THREADS: usize = 2;
/// Writers wait while the flusher has this many windows to write.
const WINDOWS_AHEAD: u64 = 4;
/// A writer then continues with one batch. So a disk that pauses for some seconds does not look like
/// a frozen file system, for which the node would give up its leaderships.
const WRITER_TIMEOUT: Duration = Duration::from_millis(500);

const EXTENT_BYTES: RangeInclusive<u64> = 2 * OPERATION_BYTES..=512 << 10;
/// The batches of relaxed logs collect only in the page cache, so their files share this many windows there.
const RELAXED_WINDOWS: u64 = 16;

pub(super) struct Flusher {
    pool: Pool<Extent>,
    backlog: Arc<Backlog>,
}

struct Backlog {
    scheduler: Arc<Scheduler>,
    priority: DiskPriority,
    /// The cost of the extents that are queued or in flight.
    bytes: Mutex<u64>,
    shrunk: Condvar,
}

impl Flusher {
    pub(super) fn start(scheduler: &Arc<Scheduler>, priority: DiskPriority) -> io::Result<Flusher> {
        let backlog = Arc::new(Backlog {
            scheduler: Arc::clone(scheduler),
            priority,
            bytes: Mutex::default(),
            shrunk: Condvar::new(),
        });
        let shared = Arc::clone(&backlog);
        // A further thread would inherit the low CPU priority of the writer that starts it.
        let threads = if priority == DiskPriority::Background {
            1
        } else {
            THREADS
        };
        let pool = Pool::start("trialog-flush", threads, move || Arc::clone(&shared))?;
        Ok(Flusher { pool, backlog })
    }

    /// The bytes that a writer may write after each [`Flusher::wait_for_space`].
    pub(super) fn batch_bytes(&self) -> u64 {
        self.backlog.scheduler.window_bytes()
    }

    /// The size at which a file's bytes go to the device, while so many `files` are dirty.
    pub(super) fn extent_bytes(&self, files: usize) -> u64 {
        if self.backlog.priority != DiskPriority::Bulk {
            return *EXTENT_BYTES.start();
        }
        let share = RELAXED_WINDOWS * self.batch_bytes() / files.max(1) as u64;
        share.clamp(*EXTENT_BYTES.start(), *EXTENT_BYTES.end())
    }

    pub(super) fn wait_for_space(&self) {
        let (backlog, bytes_max) = (&self.backlog, WINDOWS_AHEAD * self.batch_bytes());
        let is_full = |bytes: &mut u64| *bytes >= bytes_max;
        drop((backlog.shrunk).wait_timeout_while(lock(&backlog.bytes), WRITER_TIMEOUT, is_full));
    }

    pub(super) fn push(&self, extents: Vec<Extent>) {
        if !extents.is_empty() {
            *lock(&self.backlog.bytes) += cost(&extents);
            self.pool.queue.push(extents);
        }
    }
}

impl Worker<Extent> for Arc<Backlog> {
    fn batch_size(&self, queued: &VecDeque<Extent>) -> usize {
        let bytes_max = self.scheduler.window_bytes() / THREADS as u64;
        count_within(queued.iter().map(Extent::cost), bytes_max)
    }

    fn run(&mut self, extents: Vec<Extent>, _queue: &Arc<Queue<Extent>>) {
        write_out(&self.scheduler, self.priority, &extents);
        *lock(&self.bytes) -= cost(&extents);
        self.shrunk.notify_all();
    }
}

/// Hands `extents` to the device under one permit, and waits until it has taken them.
pub(super) fn write_out(scheduler: &Scheduler, priority: DiskPriority, extents: &[Extent]) {
    let _permit = scheduler.admit(priority, Direction::Write, cost(extents));
    // The cache has synced a file before it closed the descriptor.
    let open = |extent: &Extent| {
        let file = extent.file.upgrade()?;
        Some((file.cached()?, file, extent.range.clone()))
    };
    // The last extent of a file takes its earlier ones along, in one large write.
    for (descriptor, _, range) in extents.iter().rev().filter_map(open) {
        platform::current().start_writeback(&descriptor, range.end);
    }
    for (descriptor, file, range) in extents.iter().filter_map(open) {
        file.wait_for_writeback(&descriptor, range);
    }
}

fn cost(extents: &[Extent]) -> u64 {
    extents.iter().map(Extent::cost).sum()
}
