//! The two locks on a log directory's `.lock`.
//!
//! Kafka's POSIX lock keeps a second broker out, and ends with the process. But a write that the
//! [ring](super::commit_ring) has passed to the device can outlive `kill -9`. For example, it lands
//! after the next start has read the journal and reused the file, and replaces a newer round. So the
//! ring also keeps a `flock` until its last write has ended, and each start waits for that.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::{Dev, FlockOperation, Mode, OFlags, fcntl_lock, flock};
use rustix::io::Errno;

use super::descriptors::{DIRECTORY, FILE_MODE};
use super::file_system::FileSystem;
use super::files::OpenError;
use crate::platform;

/// The kernel needs some milliseconds to free the ring of a killed process. A longer wait is logged.
const QUIET_WAIT: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Opens and locks a log directory, as a part of a start at `since`. Also returns its device number.
pub(super) fn open_and_lock(
    path: &Path,
    since: Instant,
) -> Result<(OwnedFd, Dev, FileSystem), OpenError> {
    let failed = |errno: Errno| OpenError::Directory(path.into(), errno.into());
    let dir = rustix::fs::open(path, DIRECTORY, Mode::empty()).map_err(failed)?;
    let device = rustix::fs::fstat(&dir).map_err(failed)?.st_dev;
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC;
    let file = rustix::fs::openat(&dir, ".lock", flags, FILE_MODE).map_err(failed)?;
    match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => await_earlier_writes(path, &file, since, |line| tracing::warn!("{line}"))?,
        Err(Errno::AGAIN | Errno::ACCESS) => return Err(OpenError::Locked(path.into())),
        Err(errno) => return Err(failed(errno)),
    }
    Ok((dir, device, FileSystem::new(file).map_err(failed)?))
}

/// Waits until no write of a killed process can land in `dir` any more. The caller holds the POSIX
/// lock on `lock_file`, and gets a line to `report` if that takes long.
///
/// # Errors
/// If the disk does not complete that write within a minute after `since`.
pub fn await_earlier_writes(
    dir: &Path,
    lock_file: &OwnedFd,
    since: Instant,
    report: impl FnOnce(String),
) -> Result<(), OpenError> {
    // Other file systems have no ring, and NFS would turn a `flock` into a POSIX lock.
    if platform::current().file_system_kind(lock_file).is_none() {
        return Ok(());
    }
    let is_free_by = |deadline| loop {
        if flock(lock_file, FlockOperation::NonBlockingLockExclusive) != Err(Errno::AGAIN) {
            let _ = flock(lock_file, FlockOperation::Unlock);
            break true;
        }
        if Instant::now() > deadline {
            break false;
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    if is_free_by(Instant::now() + QUIET_WAIT) {
        return Ok(());
    }
    report(format!(
        "Waiting for the disk of {} to complete a write of the previous process.",
        dir.display()
    ));
    (is_free_by(since + TIMEOUT).then_some(())).ok_or_else(|| OpenError::Stalled(dir.into()))
}
