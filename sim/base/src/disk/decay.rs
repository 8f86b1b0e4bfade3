//! Corruption of synced data: flipped bits and unreadable sectors, either permanent or until an operator repairs them.

use trialog_base::io::Name;

use super::{Disk, Inode, SECTOR};

impl Disk {
    /// Whether the disk has ever had a fault other than a crash, a stall or a lack of space.
    #[must_use]
    pub fn was_faulty(&self) -> bool {
        self.was_damaged || self.has_failed_operation
    }

    /// Notes a fault that has replaced the disk, or added files to it.
    pub fn note_fault(&mut self) {
        self.was_damaged = true;
    }

    /// Whether a file [is synced](Disk::is_synced), and has all its batches.
    #[must_use]
    pub fn is_settled(&self, root: usize, path: &[&str], name: &str) -> bool {
        let Some(inode) = self.inode(root, path, name) else {
            return false;
        };
        let file = self.file(inode);
        file.is_some_and(|file| {
            file.dirty.is_empty() && file.journaled.is_synced() && !file.durable.is_empty()
        })
    }

    /// Whether a file is not empty, and all writes to it are synced. The journal may have later batches of a segment.
    #[must_use]
    pub fn is_synced(&self, root: usize, path: &[&str], name: &str) -> bool {
        let file = self
            .inode(root, path, name)
            .and_then(|inode| self.file(inode));
        file.is_some_and(|file| file.dirty.is_empty() && !file.durable.is_empty())
    }

    /// Deletes a file in a directory of a root, as `rm` does: a power loss can undo that. False if there is no such file.
    pub fn remove(&mut self, root: usize, dir: &str, name: &str) -> bool {
        let parent = self.inode(root, &[], dir);
        match (
            parent.and_then(|parent| self.inodes.get_mut(&parent)),
            Name::new(name),
        ) {
            (Some(Inode::Dir(parent)), Some(name)) if parent.now.contains_key(&name) => {
                parent.set(&name, None);
                true
            }
            _ => false,
        }
    }

    /// Permanently flips one bit of the byte at `at` in a fully synced file.
    pub fn corrupt(&mut self, root: usize, path: &[&str], name: &str, at: usize) {
        self.flip(root, path, name, at, 0x10);
    }

    /// The same on the medium alone. The page cache keeps the intact byte until the file changes or the power fails.
    pub fn corrupt_behind_cache(&mut self, root: usize, path: &[&str], name: &str, at: usize) {
        self.corrupt(root, path, name, at);
        let inode = self.inode(root, path, name);
        if let Some(Inode::File(file)) = inode.and_then(|inode| self.inodes.get_mut(&inode)) {
            file.hidden_flip = Some(at as u64);
        }
    }

    /// As [`corrupt`](Disk::corrupt), for a chosen `bit`, given as a mask.
    pub fn flip(&mut self, root: usize, path: &[&str], name: &str, at: usize, bit: u8) {
        self.was_damaged = true;
        let inode = self.inode(root, path, name);
        if let Some(Inode::File(file)) = inode.and_then(|inode| self.inodes.get_mut(&inode)) {
            file.hidden_flip = None;
            for content in [&mut file.cache, &mut file.durable] {
                if let Some(byte) = content.get_mut(at) {
                    *byte ^= bit;
                }
            }
        }
    }

    /// The sector with the byte at `at` cannot be read from now on.
    pub fn make_unreadable(&mut self, root: usize, path: &[&str], name: &str, at: usize) {
        self.was_damaged = true;
        let inode = self.inode(root, path, name);
        if let Some(Inode::File(file)) = inode.and_then(|inode| self.inodes.get_mut(&inode)) {
            file.unreadable.insert(at as u64 / SECTOR);
        }
    }

    /// As [`make_unreadable`](Disk::make_unreadable), until [`repair`](Disk::repair).
    pub fn make_unreadable_until_repair(
        &mut self,
        root: usize,
        path: &[&str],
        name: &str,
        at: usize,
    ) {
        self.make_unreadable(root, path, name, at);
        self.to_repair.extend(self.inode(root, path, name));
    }

    /// As [`corrupt`](Disk::corrupt), until [`repair`](Disk::repair).
    pub fn corrupt_until_repair(&mut self, root: usize, path: &[&str], name: &str, at: usize) {
        self.was_damaged = true;
        let inode = self.inode(root, path, name);
        if let Some(Inode::File(file)) = inode.and_then(|inode| self.inodes.get_mut(&inode)) {
            file.flipped = Some(at as u64);
        }
        self.to_repair.extend(inode);
    }

    /// How many bytes of a file were durable before its last two syncs.
    #[must_use]
    pub fn len_before_last_syncs(&self, root: usize, path: &[&str], name: &str) -> usize {
        let file = self
            .inode(root, path, name)
            .and_then(|inode| self.file(inode));
        file.map_or(0, |file| {
            file.former_lens
                .into_iter()
                .fold(file.durable.len(), usize::min)
        })
    }

    /// Undoes the temporary damage, as a restore from a backup would.
    pub fn repair(&mut self) {
        for inode in std::mem::take(&mut self.to_repair) {
            if let Some(Inode::File(file)) = self.inodes.get_mut(&inode) {
                file.unreadable.clear();
                file.flipped = None;
            }
        }
    }

    /// Whether there is temporary damage to [`repair`](Disk::repair).
    #[must_use]
    pub fn needs_repair(&self) -> bool {
        !self.to_repair.is_empty()
    }

    /// The same for the files in one directory of a root.
    #[must_use]
    pub fn needs_repair_in(&self, root: usize, dir: &str) -> bool {
        let dir = self.walk(root, &[dir]);
        dir.is_some_and(|dir| dir.now.values().any(|inode| self.to_repair.contains(inode)))
    }
}
