//! The operations in flight. They complete in any order that the contract of `DiskOp` allows.

use trialog_base::io::{DiskDone, DiskError, DiskOp, Token};
use trialog_wire::ids::{DirId, FileId};

use crate::inodes::Node;
use crate::{Disk, Draws};

#[derive(Clone, Debug)]
pub(crate) struct Issued {
    token: Token,
    op: DiskOp,
    /// For a sync: the number of changes of each file, or of the directory, when it was issued.
    covers: Vec<(u64, usize)>,
}

impl Disk {
    /// Queues an operation for [`Disk::complete`].
    pub fn issue(&mut self, token: Token, op: DiskOp) {
        let covers = self.covered_changes(&op);
        self.queue.push(Issued { token, op, covers });
    }

    /// Completes one operation that may complete now.
    pub fn complete(&mut self, draws: &mut Draws) -> Option<(Token, Result<DiskDone, DiskError>)> {
        let hangs = |op: &DiskOp| {
            self.syncs_root(op, self.hung_root)
                || matches!(op, DiskOp::Open { dir, .. } if self.hung_dir == Some(*dir))
        };
        let ready: Vec<usize> = (0..self.queue.len())
            .filter(|&at| !hangs(&self.queue[at].op))
            .filter(|&at| {
                let dirs = touched(&self.queue[at].op);
                !self.queue[..at]
                    .iter()
                    .any(|earlier| touched(&earlier.op).iter().any(|dir| dirs.contains(dir)))
            })
            .collect();
        let fails = |at: &usize| self.syncs_root(&self.queue[*at].op, self.failing_root);
        let sound: Vec<usize> = ready.iter().copied().filter(|at| !fails(at)).collect();
        let ready = if sound.is_empty() { ready } else { sound };
        let at = *ready.get(draws.below(ready.len()))?;
        let issued = self.queue.remove(at);
        let result = self.execute(&issued.op, &issued.covers);
        Some((issued.token, result))
    }

    /// The operations under way that give or take names in other directories than `root`.
    pub fn renaming_outside(&self, root: DirId) -> Vec<(Token, DiskOp)> {
        let renames = |op: &DiskOp| matches!(op, DiskOp::Unlink { dir, .. } | DiskOp::Rename { dir, .. } if *dir != root);
        let queue = self.queue.iter();
        queue
            .filter(|issued| renames(&issued.op))
            .map(|issued| (issued.token, issued.op.clone()))
            .collect()
    }

    /// The sync of the entries of `dir` that is under way is late; false if there is none.
    pub fn delay_sync_of(&mut self, dir: DirId) -> bool {
        let syncs = |op: &DiskOp| matches!(op, DiskOp::SyncDir { dir: of } if *of == dir);
        let at = self.queue.iter().position(|issued| syncs(&issued.op));
        self.late.extend(at.map(|at| self.queue.remove(at)));
        at.is_some()
    }

    /// Makes the reads in flight late. Returns false if there is none.
    pub fn delay_reads(&mut self) -> bool {
        let is_read = |issued: &mut Issued| matches!(issued.op, DiskOp::Read { .. });
        self.late.extend(self.queue.extract_if(.., is_read));
        !self.late.is_empty()
    }

    /// Holds back all queued operations until `release_late`.
    pub fn delay_all(&mut self) {
        self.late.append(&mut self.queue);
    }

    /// Moves the operations that were held back to the front of the queue.
    pub fn release_late(&mut self) {
        self.queue.splice(0..0, self.late.drain(..));
    }

    /// Whether no operation is queued, apart from late ones.
    pub fn is_idle(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether `op` syncs files of `root`.
    pub(crate) fn syncs_root(&self, op: &DiskOp, root: Option<DirId>) -> bool {
        matches!(op, DiskOp::Sync { root: synced, .. } if root == Some(*synced))
            || matches!(op, DiskOp::WriteSynced { file, .. } if self.is_in(*file, root))
    }

    /// Whether a queued operation needs the handle `used`.
    pub(crate) fn is_in_use(&self, used: FileId) -> bool {
        self.queue.iter().any(|Issued { op, .. }| {
            if let DiskOp::Write { file, .. }
            | DiskOp::WriteSynced { file, .. }
            | DiskOp::Read { file, .. }
            | DiskOp::Truncate { file, .. }
            | DiskOp::Close { file } = op
            {
                return *file == used;
            }
            matches!(op, DiskOp::Sync { files, .. } if files.contains(&used))
        })
    }

    /// The inodes that `op` syncs, each with the number of its changes so far.
    pub(crate) fn covered_changes(&self, op: &DiskOp) -> Vec<(u64, usize)> {
        if let DiskOp::Sync { files, .. } = op {
            let inodes = files.iter().map(|file| self.open_files[file]);
            inodes
                .map(|inode| (inode, self.files[&inode].changes.len()))
                .collect()
        } else if let DiskOp::SyncDir { dir } = op {
            let inode = self.open_dirs[dir];
            vec![(inode, self.dirs[&inode].changes.len())]
        } else {
            Vec::new()
        }
    }

    /// Whether `file` is an entry of `dir`.
    fn is_in(&self, file: FileId, dir: Option<DirId>) -> bool {
        let is_file =
            |node: &Node| matches!(node, Node::File(inode) if *inode == self.open_files[&file]);
        dir.is_some_and(|dir| self.dirs[&self.open_dirs[&dir]].now.values().any(is_file))
    }
}

/// The directories whose entries an operation uses: it keeps its place among theirs.
fn touched(op: &DiskOp) -> Vec<DirId> {
    match op {
        DiskOp::MakeDir { parent, dir, .. } | DiskOp::OpenDir { parent, dir, .. } => {
            vec![*parent, *dir]
        }
        DiskOp::RemoveDir { parent, .. } => vec![*parent],
        DiskOp::CloseDir { dir }
        | DiskOp::List { dir, .. }
        | DiskOp::Create { dir, .. }
        | DiskOp::Open { dir, .. }
        | DiskOp::Rename { dir, .. }
        | DiskOp::Unlink { dir, .. }
        | DiskOp::SyncDir { dir } => vec![*dir],
        DiskOp::Close { .. }
        | DiskOp::Write { .. }
        | DiskOp::WriteSynced { .. }
        | DiskOp::Read { .. }
        | DiskOp::Truncate { .. }
        | DiskOp::Allocate { .. }
        | DiskOp::SetModified { .. }
        | DiskOp::Sync { .. }
        | DiskOp::SyncFileSystem { .. } => Vec::new(),
    }
}
