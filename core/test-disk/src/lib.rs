//! The in-memory disk of tests and benchmarks. No product code depends on it.
//!
//! A test either runs each operation at once, or issues several and lets a seed choose the order
//! of their completions. The public fields of [`Disk`] inject failures and count operations.
#![forbid(unsafe_code)]

mod draws;
mod inodes;
mod operations;
mod paths;
mod queue;

use std::collections::BTreeMap;

use trialog_wire::ids::{DirId, FileId};

pub use draws::Draws;
use inodes::{Dir, File, Node};
use queue::Issued;

/// The files of one machine, and the handles of its process.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    files: BTreeMap<u64, File>,
    dirs: BTreeMap<u64, Dir>,
    open_files: BTreeMap<FileId, u64>,
    open_dirs: BTreeMap<DirId, u64>,
    /// The directories that are open when a process starts.
    roots: BTreeMap<DirId, u64>,
    is_write_through: bool,
    queue: Vec<Issued>,
    next: u64,
    /// Bytes that may still be written; `None`: without limit.
    pub free_bytes: Option<usize>,
    allocated: BTreeMap<u64, usize>,
    /// When the files of these names were last written.
    pub modified: BTreeMap<String, trialog_base::time::WallMs>,
    /// The next read fails.
    pub fail_read: bool,
    /// The next sync fails.
    pub fail_sync: bool,
    /// Syncs of files of this root fail, after everything else.
    pub failing_root: Option<DirId>,
    /// So many files may be open.
    pub files_max: Option<usize>,
    /// A file with this in its name cannot be removed.
    pub immutable: Option<&'static str>,
    /// Syncs of files of this root do not come back.
    pub hung_root: Option<DirId>,
    /// Renames in this directory fail.
    pub failing_renames: Option<DirId>,
    /// Files of this directory do not open.
    pub hung_dir: Option<DirId>,
    /// Operations that are held back, so that later ones complete first.
    late: Vec<Issued>,
    /// The number of syncs of files.
    pub syncs: usize,
    /// The bytes read from the files of partitions.
    pub bytes_read: usize,
}

impl Disk {
    /// A disk with one directory, `root`.
    pub fn new(root: DirId) -> Disk {
        let mut disk = Disk::default();
        disk.dirs.insert(0, Dir::default());
        disk.open_dirs.insert(root, 0);
        disk.roots.insert(root, 0);
        disk.next = 1;
        disk
    }

    /// A disk that never loses power, and so spends no memory on the history of its files.
    pub fn write_through(root: DirId) -> Disk {
        Disk {
            is_write_through: true,
            ..Disk::new(root)
        }
    }

    /// Opens another directory, `name`, as a root of its own.
    pub fn add_root(&mut self, name: &str, root: DirId) {
        let inode = self.fresh();
        self.dirs.insert(inode, Dir::default());
        self.link(0, name, Node::Dir(inode));
        self.roots.insert(root, inode);
        self.open_dirs.insert(root, inode);
    }

    /// The number of open directories.
    pub fn open_dirs(&self) -> usize {
        self.open_dirs.len()
    }

    /// Ends the process: drops the operations in flight, and closes all handles but the roots.
    pub fn close_all(&mut self) {
        self.queue.clear();
        self.late.clear();
        self.open_files.clear();
        self.open_dirs.clone_from(&self.roots);
    }

    /// Ends the process; with `power`, the page cache is lost too. Operations in flight may or may not take effect.
    pub fn crash(&mut self, draws: &mut Draws, power: bool) {
        while !self.queue.is_empty() && !draws.one_in(3) {
            self.complete(draws);
        }
        self.close_all();
        if !power {
            return;
        }
        assert!(!self.is_write_through, "a power loss needs the history");
        for file in self.files.values_mut() {
            file.lose_power(draws);
        }
        for dir in self.dirs.values_mut() {
            dir.lose_power(draws);
        }
    }

    fn fresh(&mut self) -> u64 {
        self.next += 1;
        self.next
    }
}
