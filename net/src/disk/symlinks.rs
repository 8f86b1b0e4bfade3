//! Symbolic links in a log directory. Operators use them to move a partition or a segment to another disk, and Kafka follows them.
//!
//! The core sees a link as its target. A rename or removal applies to the link. A broken link usually means that a disk is not mounted,
//! so it is an I/O error and never a missing file, which the core might create again.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::fs::{AtFlags, FileType, OFlags};
use rustix::io::Errno;
use trialog_base::io::Name;

use super::descriptors::Handle;

pub(super) fn is_link(dir: &OwnedFd, name: &Name) -> bool {
    rustix::fs::statat(dir, name.as_str(), AtFlags::SYMLINK_NOFOLLOW)
        .is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode).is_symlink())
}

/// Opens an existing entry of `dir`. Also returns its length.
pub(super) fn open(
    dir: &Arc<Handle>,
    name: &Name,
    flags: OFlags,
) -> Result<(Arc<Handle>, u64), Errno> {
    match dir.open(name.clone(), flags) {
        Err(Errno::NOENT) if is_link(&*dir.descriptor()?, name) => Err(Errno::IO),
        result => result,
    }
}

/// Removes an empty directory, or the link to it. The target may be a mount point, and stays.
pub(super) fn remove_dir(parent: &Arc<Handle>, name: &Name) -> Result<(), Errno> {
    match is_link(&*parent.descriptor()?, name) {
        true => parent.unlink(name, AtFlags::empty()),
        false => parent.unlink(name, AtFlags::REMOVEDIR),
    }
}

/// Decides how a listing of `dir` shows a link that cannot be followed: true for a directory, false for a file.
///
/// # Errors
/// In a live partition, which must not be served with a file missing.
pub(super) fn list_broken(dir: &Arc<Handle>, name: &Name, cause: Errno) -> Result<bool, Errno> {
    let path = dir.path().ok_or(Errno::IO)?;
    if path.to_string_lossy().ends_with("-delete") {
        return Ok(false);
    }
    let target = rustix::fs::readlinkat(dir.descriptor()?, name.as_str(), Vec::new())?;
    tracing::error!(
        "Cannot follow the symbolic link {} to {}: {cause}. Mount or restore its target, then restart the node.",
        path.join(name.as_str()).display(),
        target.to_string_lossy()
    );
    // In the log directory itself it stands for a partition, which then fails to open while the others are served.
    match path.as_os_str().is_empty() {
        true => Ok(true),
        false => Err(Errno::IO),
    }
}
