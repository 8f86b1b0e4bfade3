//! Keeps other local users out of a node's files, which hold records, SCRAM keys and passwords.
//!
//! The group keeps what the umask gives it, for backup agents and for Kubernetes' `fsGroup`.

use rustix::fs::Mode;
use trialog_core::config::Config;

/// The files that this process and its children create have no permissions for others.
pub fn restrict_new_files() {
    let inherited = rustix::process::umask(Mode::RWXO);
    rustix::process::umask(inherited | Mode::RWXO);
}

/// Closes the log directories to others, and so hides the files that they already have.
pub fn restrict_directories(config: &Config) {
    let log_dirs = config.log_dirs().iter().map(String::as_str);
    for dir in log_dirs.chain(config.journal_dir()) {
        let mode = rustix::fs::stat(dir).map(|stat| Mode::from_raw_mode(stat.st_mode));
        // Others depend on a directory such as /tmp.
        if let Ok(mode) = mode
            && mode.intersects(Mode::RWXO)
            && !mode.contains(Mode::SVTX)
            && let Err(error) = rustix::fs::chmod(dir, mode - Mode::RWXO)
        {
            tracing::warn!(
                "Every local user can enter {dir}, and the node cannot change that: {error}. Run `chmod o-rwx` on it."
            );
        }
    }
}
