//! Keeps other local users out of a node's files, which hold records, SCRAM keys and passwords.
//!
//! The group keeps what the umask gives it, for backup agents and for Kubernetes' `fsGroup`.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::Mode;

/// The files that this process and its children create have no permissions for others.
pub fn restrict_new_files() {
    let inherited = rustix::process::umask(Mode::RWXO);
    rustix::process::umask(inherited | Mode::RWXO);
}

/// Closes a log directory to others, and so hides the files that it already has.
pub fn restrict_directory(dir: &Path) {
    // Others depend on a directory such as /tmp. The root of a volume may belong to another
    // user, which does no harm while its files are closed.
    if let Ok(stat) = rustix::fs::stat(dir)
        && let mode = Mode::from_raw_mode(stat.st_mode)
        && mode.intersects(Mode::RWXO)
        && !mode.contains(Mode::SVTX)
        && let Err(error) = rustix::fs::chmod(dir, mode - Mode::RWXO)
        && has_open_entry(dir)
    {
        tracing::warn!(
            "Every local user can enter {}, and the node cannot change that: {error}. Run `chmod o-rwx` on it.",
            dir.display()
        );
    }
}

fn has_open_entry(dir: &Path) -> bool {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut all = entries.filter_map(|entry| entry.metadata().ok());
    all.any(|entry| Mode::from_raw_mode(entry.mode() as _).intersects(Mode::RWXO))
}
