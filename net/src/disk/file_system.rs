//! Syncs many files at once with `syncfs`, where that is both safe and fast.
//!
//! It is safe on ext4 and XFS since Linux 5.17, which reports every writeback error. FUSE and network file systems may ignore it. It is fast
//! while the machine has little dirty data, because it also writes the files of other programs.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustix::fs::{Dev, FlockOperation, flock};
use rustix::io::{Errno, retry_on_intr};
use trialog_platform as platform;
use trialog_platform::FileSystemKind;
use trialog_platform::write_ring::WriteRing;

use super::descriptors::Handle;
use crate::pool::lock;

const KERNEL_MIN: (u32, u32) = (5, 17);
/// With more dirty data on the machine, files are synced one by one for [`DIRTY_PAUSE`].
const DIRTY_KIB_MAX: u64 = 128 << 10;
/// At a start, the limit is at least so much for each log, which would otherwise take two flushes.
const DIRTY_KIB_PER_LOG: u64 = 256;
const DIRTY_PAUSE: Duration = Duration::from_millis(200);
/// After a slower `syncfs`, files are synced one by one for ten times as long as it took.
const SLOW: Duration = Duration::from_millis(500);
const NEVER: u64 = u64::MAX;

/// The file system of a log directory.
pub(super) struct FileSystem {
    /// The directory's `.lock`, which stays locked while it is open. The mutex serializes `syncfs`, since only one caller sees an error.
    lock_file: Mutex<OwnedFd>,
    device: Dev,
    is_ext4: bool,
    honors_dsync: bool,
    opened: Instant,
    /// Milliseconds after `opened` from which `syncfs` may be used.
    usable_from_ms: AtomicU64,
}

impl FileSystem {
    pub(super) fn new(lock_file: OwnedFd) -> Result<FileSystem, Errno> {
        let kind = platform::current().file_system_kind(&lock_file);
        let is_known = matches!(kind, Some(FileSystemKind::Ext4 | FileSystemKind::Xfs));
        let safe = kernel_version() >= Some(KERNEL_MIN) && is_known;
        Ok(FileSystem {
            device: rustix::fs::fstat(&lock_file)?.st_dev,
            is_ext4: kind == Some(FileSystemKind::Ext4),
            honors_dsync: is_known,
            lock_file: Mutex::new(lock_file),
            opened: Instant::now(),
            usable_from_ms: AtomicU64::new(if safe { 0 } else { NEVER }),
        })
    }

    pub(super) fn device(&self) -> Dev {
        self.device
    }

    pub(super) fn is_ext4(&self) -> bool {
        self.is_ext4
    }

    /// Whether a direct write with `RWF_DSYNC` is known to be durable. FUSE may leave the flag to a server that ignores it.
    pub(super) fn honors_dsync(&self) -> bool {
        self.honors_dsync
    }

    /// The same for `file`, which a symbolic link may have put on another file system.
    pub(super) fn honors_dsync_of(&self, file: &Handle) -> bool {
        self.honors_dsync && file.device() == self.device
    }

    /// A ring whose writes the next start [waits for](super::lock).
    pub(super) fn write_ring(&self) -> io::Result<Box<dyn WriteRing>> {
        let file = lock(&self.lock_file);
        flock(&*file, FlockOperation::NonBlockingLockShared)?;
        platform::current().write_ring(&file)
    }

    /// Whether [`FileSystem::sync`] is worth trying. Never blocks.
    pub(super) fn may_sync(&self) -> bool {
        self.opened.elapsed().as_millis() >= u128::from(self.usable_from_ms.load(Ordering::Relaxed))
    }

    /// Makes all earlier changes on the file system durable. If it returns false, the caller must sync each file.
    pub(super) fn sync(&self) -> bool {
        let duration = self.sync_unless_dirty(DIRTY_KIB_MAX);
        if let Some(slow) = duration.filter(|duration| *duration > SLOW) {
            self.pause(10 * slow);
        }
        duration.is_some()
    }

    /// As [`FileSystem::sync`], in place of the barriers of so many logs. It may well be slow.
    pub(super) fn sync_for_logs(&self, logs: u32) -> bool {
        let dirty_kib_max = DIRTY_KIB_MAX.max(u64::from(logs) * DIRTY_KIB_PER_LOG);
        self.sync_unless_dirty(dirty_kib_max).is_some()
    }

    /// Returns the duration of a successful sync.
    fn sync_unless_dirty(&self, dirty_kib_max: u64) -> Option<Duration> {
        let file = lock(&self.lock_file);
        if !self.may_sync() {
            return None;
        }
        if crate::machine::meminfo_kib("Dirty").is_none_or(|dirty| dirty > dirty_kib_max) {
            self.pause(DIRTY_PAUSE);
            return None;
        }
        let started = Instant::now();
        self.sync_through(&file).then(|| started.elapsed())
    }

    fn sync_through(&self, file: &OwnedFd) -> bool {
        let result = retry_on_intr(|| platform::current().sync_file_system(file));
        if let Err(error) = result {
            // The error may belong to another program's file. As after background writeback, each file's own sync still reports its errors.
            self.usable_from_ms.store(NEVER, Ordering::Relaxed);
            let (major, minor) = (
                rustix::fs::major(self.device),
                rustix::fs::minor(self.device),
            );
            tracing::warn!(
                "syncfs failed on device {major}:{minor}: {error}. Until the node restarts, it syncs files there one by one, which is slower. Check the kernel log for disk errors."
            );
        }
        result.is_ok()
    }

    pub(super) fn pause(&self, duration: Duration) {
        let until = (self.opened.elapsed() + duration).as_millis();
        self.usable_from_ms
            .fetch_max(u64::try_from(until).unwrap_or(NEVER), Ordering::Relaxed);
    }
}

pub(super) fn kernel_version() -> Option<(u32, u32)> {
    let release = platform::read_proc("sys/kernel/osrelease")?;
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Linux reports a writeback error once, so a later `syncfs` would succeed although data is lost.
    #[test]
    fn syncfs_is_not_used_again_after_a_failure() {
        let file_system = FileSystem::new(tempfile::tempfile().unwrap().into()).unwrap();
        file_system.usable_from_ms.store(0, Ordering::Relaxed);
        // The null device fails every sync.
        let failing = std::fs::File::open("/dev/null").unwrap();
        assert!(!file_system.sync_through(&failing.into()));
        assert!(!file_system.sync());
        assert_eq!(file_system.usable_from_ms.load(Ordering::Relaxed), NEVER);
    }
}
