//! Waits for the writes that have outlived a killed node.
//!
//! The node's [write ring](crate::write_ring) keeps a `flock` on the `.lock` of its log directory
//! until its last write has ended.

use std::fmt;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

/// The kernel needs some milliseconds to free the ring of a killed process. A longer wait is logged.
const QUIET_WAIT: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A write of the previous process is still in flight in this directory.
#[derive(Debug)]
pub struct Stalled(PathBuf);

impl fmt::Display for Stalled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the disk of {} has not completed a write of the previous process for a minute, or another program has a `flock` on {0}/.lock. Check the kernel log for disk errors, and `lslocks`",
            self.0.display()
        )
    }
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
) -> Result<(), Stalled> {
    // Other file systems have no ring, and NFS would turn a `flock` into a POSIX lock.
    if crate::current().file_system_kind(lock_file).is_none() {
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
    (is_free_by(since + TIMEOUT).then_some(())).ok_or_else(|| Stalled(dir.into()))
}
