//! A small volume that really fills up. It needs root.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::broker;
use crate::wait::TIMEOUT;

/// A mounted tmpfs. Drop it after the nodes that use it.
pub struct Tmpfs(PathBuf);

impl Tmpfs {
    /// Creates the directory `path`, and mounts a volume there.
    pub fn mount(path: PathBuf, size_mib: u32) -> Tmpfs {
        std::fs::create_dir(&path).expect("a mount point");
        let options = ["-t", "tmpfs", "-o", &format!("size={size_mib}m"), "tmpfs"];
        broker::run(Command::new("mount").args(options).arg(&path), TIMEOUT);
        Tmpfs(path)
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        broker::finish(Command::new("umount").arg(&self.0), TIMEOUT);
    }
}
