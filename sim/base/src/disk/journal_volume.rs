//! The volume of `trialog.journal.dir`. It has its own free space, and loses power by itself.
//!
//! A folder on it counts as a part of its log directory: snapshots show its files there, and a fault
//! of that directory can hit them. So the table of damage and the checkers cover both layouts.

use std::collections::BTreeMap;

use trialog_base::io::{DiskDone, DiskError, DiskOp, JournalDirBoot, Name};
use trialog_log_format::checkpoint::{CLEAN_SHUTDOWN, META_PROPERTIES, decode_meta_properties};
use trialog_log_format::journal_link;
use trialog_wire::ids::DirId;

use super::{Coverage, Directory, Disk, Inode, InodeId};
use crate::damage::Kind;

/// What a process finds in place of its journal volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WrongMount {
    /// The empty mount point.
    Missing,
    /// The volume of another node.
    Foreign,
}

#[derive(Clone, Debug, Default)]
pub(super) struct JournalVolume {
    /// Its top directory, once a process has used it.
    pub(super) top: Option<InodeId>,
    /// The latest folder of each log directory.
    folders: BTreeMap<usize, InodeId>,
    /// The top directory, and all that was created below it, in ascending order.
    inodes: Vec<InodeId>,
    pub(super) free_bytes: Option<u64>,
    next_mount: Option<WrongMount>,
}

impl JournalVolume {
    pub(super) fn has(&self, inode: InodeId) -> bool {
        self.inodes.binary_search(&inode).is_ok()
    }

    pub(super) fn on_created(&mut self, parent: InodeId, inode: InodeId, root: usize) {
        if self.has(parent) {
            self.inodes.push(inode);
        }
        if self.top == Some(parent) {
            self.folders.insert(root, inode);
        }
    }
}

impl Disk {
    /// Opens the volume for a new process. Call it after [`Disk::open_roots`].
    pub fn open_journal_volume(&mut self, path: &str) -> JournalDirBoot {
        let top = match (self.volume.next_mount.take(), self.volume.top) {
            (Some(WrongMount::Missing), _) => self.new_directory(),
            (Some(WrongMount::Foreign), _) => {
                let (top, folder) = (self.new_directory(), self.new_directory());
                self.add_durable(
                    top,
                    &Name::new("YW5vdGhlci1kaXJlY3RvcnQ").expect("a valid name"),
                    folder,
                );
                top
            }
            (None, Some(top)) => top,
            (None, None) => {
                let top = self.new_directory();
                self.volume.top = Some(top);
                self.volume.inodes.push(top);
                top
            }
        };
        let dir = DirId(self.roots.len() as u64);
        self.dirs.insert(dir, top);
        JournalDirBoot {
            dir,
            path: path.to_owned(),
        }
    }

    /// Whether a process has used the volume.
    #[must_use]
    pub fn has_journal_volume(&self) -> bool {
        self.volume.top.is_some()
    }

    /// Whether every log directory has crashed with its journal on the volume.
    #[must_use]
    pub fn needs_journal_volume(&self) -> bool {
        (0..self.roots()).all(|root| {
            self.inode(root, &[], journal_link::FILE).is_some()
                && self.inode(root, &[], CLEAN_SHUTDOWN).is_none()
        })
    }

    /// Hides the volume from the next process only.
    pub fn mount_wrongly(&mut self, mount: WrongMount) {
        self.volume.next_mount = Some(mount);
    }

    /// Limits the free space of the volume, until [`Disk::set_full`].
    pub fn limit_journal_volume(&mut self, free_bytes: u64) {
        self.volume.free_bytes = Some(free_bytes);
    }

    /// The names of the journal files of a log directory, on either volume.
    #[must_use]
    pub fn journal_files(&self, root: usize) -> Vec<String> {
        let names = self.top_entries(root).map(|(name, _)| name.to_string());
        names
            .filter(|name| Kind::of(name) == Some(Kind::Journal))
            .collect()
    }

    /// The entries at the top of a log directory, and in its folder on the volume.
    pub(super) fn top_entries(&self, root: usize) -> impl Iterator<Item = (&Name, &InodeId)> {
        let dirs = self
            .roots
            .get(root)
            .into_iter()
            .chain(self.volume.folders.get(&root));
        dirs.filter_map(|inode| self.dir(*inode))
            .flat_map(|dir| &dir.now)
    }

    /// The directory that has one of the [`top_entries`](Disk::top_entries).
    pub(super) fn parent_of(&self, root: usize, name: &str) -> Option<InodeId> {
        let folder = self
            .volume
            .folders
            .get(&root)
            .filter(|_| journal_link::is_linked(name));
        folder.or(self.roots.get(root)).copied()
    }

    /// The log directory to which a new entry of `parent` belongs.
    pub(super) fn owner_of(&self, parent: InodeId, name: &Name) -> usize {
        let is_named = |root: &usize| {
            let file = self
                .content(*root, &[], META_PROPERTIES)
                .unwrap_or_default();
            let id = decode_meta_properties(file)
                .unwrap_or_default()
                .directory_id;
            journal_link::folder_name(id, *root) == name.as_str()
        };
        let mut roots = (0..self.roots()).filter(|_| self.volume.top == Some(parent));
        roots
            .find(is_named)
            .unwrap_or_else(|| self.root_of_inode(parent))
    }

    /// Applies an operation within the free space of its volume.
    pub(super) fn apply_in_volume(
        &mut self,
        op: &DiskOp,
        coverage: &Coverage,
    ) -> Result<DiskDone, DiskError> {
        if !self.has_journal_volume()
            || !self
                .target_of(op)
                .is_some_and(|inode| self.volume.has(inode))
        {
            return self.apply(op, coverage);
        }
        std::mem::swap(&mut self.free_bytes, &mut self.volume.free_bytes);
        let result = self.apply(op, coverage);
        std::mem::swap(&mut self.free_bytes, &mut self.volume.free_bytes);
        result
    }

    /// A directory that belongs to no log directory.
    fn new_directory(&mut self) -> InodeId {
        self.new_inode(self.roots(), Inode::Dir(Directory::default()))
    }
}
