//! Keeps the descendants of a process in its tree, also those that detach themselves.

use std::io;

use rustix::process::{getpid, set_child_subreaper};

/// Makes this process the parent of each descendant whose parent exits, in place of init.
pub(super) fn adopt() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}
