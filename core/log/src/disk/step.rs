//! The steps of a plan.

use trialog_base::io::{DiskOp, Name};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::Parts;
use trialog_wire::ids::{DirId, FileId};

use crate::instrumentation::Mutant;

/// One operation of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub op: DiskOp,
    /// `NotFound` and `Exists` count as success.
    pub(super) lenient: bool,
    /// The plan closes the file that this step opens when it ends, even if it fails.
    pub(super) scoped: bool,
    /// A shortage of space or of file descriptors skips the step.
    pub(super) optional: bool,
    /// In the plan of a start, which may change two volumes: the step changes that of the journal.
    pub is_in_journal_folder: bool,
}

/// Steps that are issued together.
pub type Stage = Vec<Step>;

impl Step {
    pub fn new(op: DiskOp) -> Step {
        Step {
            op,
            lenient: false,
            scoped: false,
            optional: false,
            is_in_journal_folder: false,
        }
    }

    pub fn write(file: FileId, at: u64, data: impl Into<Parts>) -> Step {
        let data = data.into();
        Step::new(DiskOp::Write { file, at, data })
    }

    pub fn write_synced(file: FileId, at: u64, data: impl Into<Parts>) -> Step {
        let data = data.into();
        Step::new(DiskOp::WriteSynced { file, at, data })
    }

    pub fn close(file: FileId) -> Step {
        Step::new(DiskOp::Close { file })
    }

    /// Has the plan close the file that this step opens.
    pub fn scoped(self) -> Step {
        Step {
            scoped: true,
            ..self
        }
    }

    /// Has the plan continue without this step if the disk is full.
    pub fn optional(self) -> Step {
        Step {
            optional: true,
            ..self
        }
    }

    /// Tolerates a missing file.
    pub fn if_exists(self) -> Step {
        Step {
            lenient: true,
            ..self
        }
    }
}

/// An open directory: a log directory, or a partition's directory in it.
#[derive(Clone, Copy, Debug)]
pub struct Folder {
    /// Index in `log.dirs`.
    pub dir: usize,
    /// The handle of that log directory.
    pub root: DirId,
    pub handle: DirId,
}

/// Entries per page of a directory listing.
const PAGE: u32 = 500;

impl Folder {
    /// The log directory that contains this folder.
    pub fn parent(self) -> Folder {
        Folder {
            handle: self.root,
            ..self
        }
    }

    /// Opens this folder, which is called `name` in its log directory.
    pub fn open_as(self, name: Name) -> DiskOp {
        DiskOp::OpenDir {
            parent: self.root,
            name,
            dir: self.handle,
        }
    }

    pub fn close(self) -> DiskOp {
        DiskOp::CloseDir { dir: self.handle }
    }

    pub fn list(self, after: Option<Name>) -> DiskOp {
        DiskOp::List {
            dir: self.handle,
            after,
            limit: PAGE,
        }
    }

    pub fn open(self, name: Name, file: FileId) -> DiskOp {
        let dir = self.handle;
        DiskOp::Open { dir, name, file }
    }

    pub fn create(self, name: Name, file: FileId) -> Step {
        let dir = self.handle;
        Step::new(DiskOp::Create { dir, name, file })
    }

    pub fn rename(self, from: Name, to: Name) -> Step {
        let dir = self.handle;
        Step::new(DiskOp::Rename { dir, from, to })
    }

    /// Removes a file if it exists.
    pub fn unlink(self, name: Name) -> Step {
        let dir = self.handle;
        Step::new(DiskOp::Unlink { dir, name }).if_exists()
    }

    pub fn unlink_all(self, names: impl IntoIterator<Item = Name>) -> Stage {
        names.into_iter().map(|name| self.unlink(name)).collect()
    }

    /// Makes the contents of files durable, but not their directory entries.
    pub fn sync_files(self, files: Vec<FileId>) -> Step {
        let root = self.root;
        Step::new(DiskOp::Sync { root, files })
    }

    /// Makes the directory entries durable.
    pub fn sync(self, mutants: &mut Mutants) -> Stage {
        mutate!(mutants, Mutant::ForgetDirectorySync => return Vec::new());
        vec![Step::new(DiskOp::SyncDir { dir: self.handle })]
    }
}
