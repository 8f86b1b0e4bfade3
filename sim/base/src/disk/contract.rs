//! Checks the node's side of the disk contract: it uses only open ids, lists a file once per sync, and never changes a log directory that it
//! has reported as failed. Executes no operation.

use trialog_base::io::DiskOp;
use trialog_wire::ids::{DirId, FileId};

use super::{Breach, Disk, InodeId, OpId};

impl Disk {
    /// The node has reported this log directory as failed, and must not change it in this incarnation.
    pub fn mark_failed(&mut self, root: usize) {
        self.failed_roots.insert(root);
    }

    /// Whether the node has reported this log directory as failed.
    #[must_use]
    pub fn is_marked_failed(&self, root: usize) -> bool {
        self.failed_roots.contains(&root)
    }

    /// Whether an operation in flight belongs to this log directory.
    #[must_use]
    pub fn is_in(&self, id: OpId, root: usize) -> bool {
        let flight = self.flight.get(&id);
        flight.is_some_and(|flight| self.root_of(&flight.op) == Some(root))
    }

    /// The log directory in which an inode was created.
    pub(super) fn root_of_inode(&self, inode: InodeId) -> usize {
        self.inode_roots.get(&inode).copied().unwrap_or(0)
    }

    fn root_of(&self, op: &DiskOp) -> Option<usize> {
        self.target_of(op).map(|inode| self.root_of_inode(inode))
    }

    /// The open file or directory that an operation names.
    pub(super) fn target_of(&self, op: &DiskOp) -> Option<InodeId> {
        let inode = match op {
            DiskOp::MakeDir { parent: dir, .. }
            | DiskOp::OpenDir { parent: dir, .. }
            | DiskOp::RemoveDir { parent: dir, .. }
            | DiskOp::CloseDir { dir }
            | DiskOp::List { dir, .. }
            | DiskOp::Create { dir, .. }
            | DiskOp::Open { dir, .. }
            | DiskOp::Rename { dir, .. }
            | DiskOp::Unlink { dir, .. }
            | DiskOp::SyncDir { dir }
            | DiskOp::SyncFileSystem { root: dir, .. }
            | DiskOp::Sync { root: dir, .. } => self.dirs.get(dir),
            DiskOp::Close { file }
            | DiskOp::Write { file, .. }
            | DiskOp::WriteSynced { file, .. }
            | DiskOp::Read { file, .. }
            | DiskOp::Truncate { file, .. }
            | DiskOp::SetModified { file, .. }
            | DiskOp::Allocate { file, .. } => self.files.get(file),
        };
        inode.copied()
    }

    /// # Errors
    /// Describes how the operation breaks the contract.
    pub(super) fn admit(&self, op: &DiskOp) -> Result<(), Breach> {
        self.names_open_ids(op)?;
        let root = self.root_of(op).filter(|_| changes(op));
        match root.is_some_and(|root| self.failed_roots.contains(&root)) {
            true => Err(format!(
                "the node writes to a log directory that it reported as failed: {}",
                self.describe(op)
            )),
            false => Ok(()),
        }
    }

    /// The kind of an operation and the name of its file, for a breach.
    pub(super) fn describe(&self, op: &DiskOp) -> String {
        let kind = self.subject_of(op).kind;
        match op {
            DiskOp::MakeDir { name, .. }
            | DiskOp::OpenDir { name, .. }
            | DiskOp::RemoveDir { name, .. }
            | DiskOp::Create { name, .. }
            | DiskOp::Open { name, .. }
            | DiskOp::Unlink { name, .. } => format!("{kind} {name}"),
            DiskOp::Rename { from, to, .. } => format!("{kind} {from} to {to}"),
            DiskOp::Close { file }
            | DiskOp::Write { file, .. }
            | DiskOp::WriteSynced { file, .. }
            | DiskOp::Read { file, .. }
            | DiskOp::Truncate { file, .. }
            | DiskOp::SetModified { file, .. }
            | DiskOp::Allocate { file, .. } => {
                if self.files.contains_key(file) {
                    format!("{kind} {}", self.path(*file))
                } else {
                    kind.to_owned()
                }
            }
            DiskOp::CloseDir { .. }
            | DiskOp::List { .. }
            | DiskOp::SyncDir { .. }
            | DiskOp::Sync { .. }
            | DiskOp::SyncFileSystem { .. } => kind.to_owned(),
        }
    }

    fn names_open_ids(&self, op: &DiskOp) -> Result<(), Breach> {
        let need_dir = |dir: &DirId| match self.dirs.contains_key(dir) {
            true => Ok(()),
            false => Err(format!(
                "directory {dir} is not open: {}",
                self.describe(op)
            )),
        };
        let need_file = |file: &FileId| match self.files.contains_key(file) {
            true => Ok(()),
            false => Err(format!("file {file} is not open: {}", self.describe(op))),
        };
        match op {
            DiskOp::MakeDir { parent, dir, .. } | DiskOp::OpenDir { parent, dir, .. } => {
                need_dir(parent)?;
                match self.dirs.contains_key(dir) {
                    true => Err(format!(
                        "directory {dir} is open already: {}",
                        self.describe(op)
                    )),
                    false => Ok(()),
                }
            }
            DiskOp::Create { dir, file, .. } | DiskOp::Open { dir, file, .. } => {
                need_dir(dir)?;
                match self.files.contains_key(file) {
                    true => Err(format!(
                        "file {file} is open already: {}",
                        self.describe(op)
                    )),
                    false => Ok(()),
                }
            }
            DiskOp::CloseDir { dir }
            | DiskOp::RemoveDir { parent: dir, .. }
            | DiskOp::List { dir, .. }
            | DiskOp::Rename { dir, .. }
            | DiskOp::Unlink { dir, .. }
            | DiskOp::SyncFileSystem { root: dir, .. }
            | DiskOp::SyncDir { dir } => need_dir(dir),
            DiskOp::Close { file }
            | DiskOp::Write { file, .. }
            | DiskOp::WriteSynced { file, .. }
            | DiskOp::Read { file, .. }
            | DiskOp::Truncate { file, .. }
            | DiskOp::SetModified { file, .. }
            | DiskOp::Allocate { file, .. } => need_file(file),
            DiskOp::Sync { root, files } => {
                need_dir(root)?;
                files.iter().try_for_each(need_file)?;
                let mut sorted = files.clone();
                sorted.sort_unstable();
                sorted.dedup();
                match sorted.len() == files.len() {
                    true => Ok(()),
                    false => Err(format!(
                        "a sync of {} files names only {} different ones",
                        files.len(),
                        sorted.len()
                    )),
                }
            }
        }
    }
}

/// Whether an operation changes the disk or makes a change durable.
fn changes(op: &DiskOp) -> bool {
    match op {
        DiskOp::MakeDir { .. }
        | DiskOp::RemoveDir { .. }
        | DiskOp::Create { .. }
        | DiskOp::Rename { .. }
        | DiskOp::Unlink { .. }
        | DiskOp::Write { .. }
        | DiskOp::WriteSynced { .. }
        | DiskOp::Truncate { .. }
        | DiskOp::Allocate { .. }
        | DiskOp::SetModified { .. }
        | DiskOp::SyncDir { .. }
        | DiskOp::SyncFileSystem { .. }
        | DiskOp::Sync { .. } => true,
        DiskOp::OpenDir { .. }
        | DiskOp::CloseDir { .. }
        | DiskOp::List { .. }
        | DiskOp::Open { .. }
        | DiskOp::Close { .. }
        | DiskOp::Read { .. } => false,
    }
}
