//! A real ext4 or XFS in an image file. It needs root and a loop device.
//!
//! With the image on the [crash file system](crate::crashfs), its device can stall or lose power.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::broker;
use crate::wait::Wait;

const TIMEOUT: Duration = Duration::from_secs(120);

/// A kind of file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    /// ext4, as it usually is.
    Ext4,
    /// ext4 without its own journal.
    Ext4WithoutJournal,
    /// XFS.
    Xfs,
}

/// A mounted image. Drop it after the nodes that use it.
pub struct Mount(PathBuf);

/// A process that thaws the file system when this is dropped, or the test is killed.
pub struct Frozen(Child);

impl FileSystem {
    /// Creates a small, empty one in `image`.
    pub fn format(self, image: &Path) {
        let (program, options, mib): (_, &[_], u64) = match self {
            // The kernel has nothing left to initialize in the background.
            FileSystem::Ext4 => ("mkfs.ext4", &["-b4096", "-Elazy_itable_init=0"], 96),
            FileSystem::Ext4WithoutJournal => ("mkfs.ext4", &["-b4096", "-O^has_journal"], 96),
            FileSystem::Xfs => ("mkfs.xfs", &[], 300),
        };
        let file = std::fs::File::create(image).expect("an image");
        file.set_len(mib << 20).expect("a sparse file");
        drop(file);
        let mut mkfs = Command::new(program);
        broker::run(mkfs.arg("-q").args(options).arg(image), TIMEOUT);
    }

    /// Does what a boot after a power loss does before the mount. XFS recovers in the mount itself.
    pub fn check(self, image: &Path) {
        if self != FileSystem::Xfs {
            let (status, report, _) =
                broker::finish(Command::new("e2fsck").arg("-y").arg(image), TIMEOUT);
            assert!(matches!(status.code(), Some(0 | 1)), "{report}");
        }
    }
}

impl Mount {
    /// Creates the directory `target` if necessary, and mounts `image` there.
    pub fn new(kind: FileSystem, image: &Path, target: &Path) -> Mount {
        let mut mount = Command::new("mount");
        mount.args(["-o", "loop,X-mount.mkdir"]);
        if kind == FileSystem::Xfs {
            // Another test's mount namespace may still have a copy of the last mount.
            mount.arg("-onouuid");
        }
        broker::run(mount.args([image, target]), TIMEOUT);
        Mount(target.to_owned())
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Blocks every change, as a snapshot of the volume does.
    pub fn freeze(&self) -> Frozen {
        let mut thaw = Command::new("sh");
        thaw.args(["-c", "read line; fsfreeze -u \"$0\""])
            .arg(&self.0);
        let frozen = Frozen(
            thaw.stdin(Stdio::piped())
                .process_group(0)
                .spawn()
                .expect("a shell"),
        );
        broker::run(Command::new("fsfreeze").arg("-f").arg(&self.0), TIMEOUT);
        frozen
    }
}

impl Drop for Mount {
    /// The ring of a killed node keeps the file system busy for a moment.
    fn drop(&mut self) {
        Wait::within(TIMEOUT).poll(|| {
            let mut umount = Command::new("umount");
            let (_, _, errors) = broker::finish(umount.arg(&self.0).env("LC_ALL", "C"), TIMEOUT);
            (!errors.contains("busy")).then_some(())
        });
    }
}

impl Drop for Frozen {
    /// The wait closes the shell's stdin.
    fn drop(&mut self) {
        let _ = self.0.wait();
    }
}
