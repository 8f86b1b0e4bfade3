//! The disks of the table: the machine's own, and models of a cloud volume.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use trialog_tests::broker::root;

use super::delayed_file::DelayedFile;

/// The bandwidth of a model.
pub const MB_PER_SECOND: u64 = 125;
const WRITES_PER_SECOND: u64 = 3_000;
const WRITE_DELAY: Duration = Duration::from_millis(1);
/// A saturating run fills about half of this. Three nodes share it.
const LOGS_GIB: u64 = 7;
const JOURNAL_GIB: u64 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Disk {
    /// That of the temporary directory. Several nodes share it.
    Local,
    /// A model for each node.
    Limited,
    /// The same, and a second one for the journal.
    LimitedWithJournal,
    /// A model for each node, on which every write takes [`WRITE_DELAY`].
    Slow,
}

/// The directories in which the nodes of a group have their files.
pub struct Volumes {
    /// One for each node.
    pub logs: Vec<Volume>,
    pub journal: Option<Volume>,
}

/// Dropping it unmounts a model.
pub struct Volume {
    directory: TempDir,
    is_mounted: bool,
    _image: Option<DelayedFile>,
}

impl Disk {
    pub fn mount(self, nodes: usize) -> Volumes {
        let gib = LOGS_GIB / nodes as u64;
        let logs = (0..nodes).map(|_| match self {
            Disk::Local => Volume::local(),
            Disk::Limited | Disk::LimitedWithJournal => Volume::model(gib, None),
            Disk::Slow => Volume::model(gib, Some(DelayedFile::serve(gib << 30, WRITE_DELAY))),
        });
        Volumes {
            logs: logs.collect(),
            journal: (self == Disk::LimitedWithJournal).then(|| Volume::model(JOURNAL_GIB, None)),
        }
    }
}

impl Volume {
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    fn local() -> Volume {
        Volume {
            directory: tempfile::tempdir().expect("a temporary directory"),
            is_mounted: false,
            _image: None,
        }
    }

    fn model(gib: u64, image: Option<DelayedFile>) -> Volume {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut mount = limited_disk("mount", directory.path());
        mount.args([gib, MB_PER_SECOND, WRITES_PER_SECOND].map(|it| it.to_string()));
        mount.arg("xfs").args(image.as_ref().map(DelayedFile::path));
        let is_mounted = mount.status().is_ok_and(|status| status.success());
        assert!(
            is_mounted,
            "{mount:?} has failed: select other rows with --row"
        );
        Volume {
            directory,
            is_mounted,
            _image: image,
        }
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if self.is_mounted {
            // The script reports its own failure.
            _ = limited_disk("unmount", self.path()).status();
        }
    }
}

fn limited_disk(action: &str, directory: &Path) -> Command {
    let mut command = Command::new(root().join("tests/chores/limited-disk"));
    command.arg(action).arg(directory);
    command
}
