//! What a sync of an entire file system covers, and when the driver declines it.

use trialog_wire::ids::DirId;

use super::{Coverage, Disk, Inode, InodeId, OpId};

/// The driver declines one sync in so many.
const DECLINED_ONE_IN: u64 = 4;
/// So many partition directories have one that a symbolic link puts on another file system.
const LINKED_DIRECTORY_ONE_IN: u64 = 3;
/// The same for segments.
const LINKED_SEGMENT_ONE_IN: u64 = 13;

impl Disk {
    /// The coverage of the operation `id`. It is empty if the driver declines.
    pub(super) fn file_system_coverage(&self, id: OpId, root: DirId) -> Coverage {
        let mut coverage = Coverage::new();
        if id.0.is_multiple_of(DECLINED_ONE_IN) {
            return coverage;
        }
        let mut unvisited = vec![self.dirs[&root]];
        while let Some(inode) = unvisited.pop() {
            match self.inodes.get(&inode).filter(|_| !self.is_linked(inode)) {
                Some(Inode::Dir(dir)) => {
                    coverage.push((inode, dir.version()));
                    unvisited.extend(dir.now.values());
                }
                Some(Inode::File(file)) => coverage.push((inode, file.version())),
                None => {}
            }
        }
        coverage
    }

    /// Whether the inode is on another file system than its parent.
    pub(super) fn is_linked(&self, inode: InodeId) -> bool {
        match self.inodes.get(&inode) {
            Some(Inode::Dir(_)) => {
                inode.is_multiple_of(LINKED_DIRECTORY_ONE_IN) && !self.roots.contains(&inode)
            }
            Some(Inode::File(file)) => {
                inode.is_multiple_of(LINKED_SEGMENT_ONE_IN) && file.role == "log"
            }
            None => false,
        }
    }
}
