//! The two locks on a log directory's `.lock`.
//!
//! Kafka's POSIX lock keeps a second broker out, and ends with the process. But a write that the
//! [ring](super::commit_ring) has passed to the device can outlive `kill -9`. For example, it lands
//! after the next start has read the journal and reused the file, and replaces a newer round. So the
//! ring also keeps a `flock` until its last write has ended, and each start waits for that.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Instant;

use rustix::fs::{Dev, FlockOperation, Mode, OFlags, fcntl_lock};
use rustix::io::Errno;
use trialog_platform::earlier_writes::await_earlier_writes;

use super::descriptors::{DIRECTORY, FILE_MODE};
use super::file_system::FileSystem;
use super::files::OpenError;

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
        Ok(()) => await_earlier_writes(path, &file, since, |line| tracing::warn!("{line}"))
            .map_err(OpenError::Stalled)?,
        Err(Errno::AGAIN | Errno::ACCESS) => return Err(OpenError::Locked(path.into())),
        Err(errno) => return Err(failed(errno)),
    }
    Ok((dir, device, FileSystem::new(file).map_err(failed)?))
}
