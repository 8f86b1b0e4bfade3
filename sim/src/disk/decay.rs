//! Damage to what was synced: flipped bits and unreadable sectors, for good or until an operator mends them.

use trialog_core::io::Name;

use super::{Disk, Inode, SECTOR};

impl Disk {
    /// Is all of a file durable, and is there anything in it?
    #[must_use]
    pub fn is_settled(&self, root: usize, path: &[&str], name: &str) -> bool {
        let Some(inode) = self.inode(root, path, name) else {
            return false;
        };
        let file = self.file(inode);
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

    /// A bit of the byte at `at` of a settled file turns over: whoever reads it from now on reads something else.
    pub fn rot(&mut self, root: usize, path: &[&str], name: &str, at: usize) {
        self.flip(root, path, name, at, 0x10);
    }

    /// The same for a chosen `bit`, given as a mask.
    pub fn flip(&mut self, root: usize, path: &[&str], name: &str, at: usize, bit: u8) {
        let inode = self.inode(root, path, name);
        if let Some(Inode::File(file)) = inode.and_then(|inode| self.inodes.get_mut(&inode)) {
            for content in [&mut file.cache, &mut file.durable] {
                if let Some(byte) = content.get_mut(at) {
                    *byte ^= bit;
                }
            }
        }
    }

    /// The sector with the byte at `at` cannot be read from now on.
    pub fn spoil(&mut self, root: usize, path: &[&str], name: &str, at: usize) {
        let inode = self.inode(root, path, name);
        if let Some(Inode::File(file)) = inode.and_then(|inode| self.inodes.get_mut(&inode)) {
            file.unreadable.insert(at as u64 / SECTOR);
        }
    }

    /// As [`spoil`](Disk::spoil), until [`mend`](Disk::mend).
    pub fn spoil_for_a_while(&mut self, root: usize, path: &[&str], name: &str, at: usize) {
        self.spoil(root, path, name, at);
        self.to_mend.extend(self.inode(root, path, name));
    }

    /// As [`rot`](Disk::rot), until [`mend`](Disk::mend).
    pub fn rot_for_a_while(&mut self, root: usize, path: &[&str], name: &str, at: usize) {
        let inode = self.inode(root, path, name);
        if let Some(Inode::File(file)) = inode.and_then(|inode| self.inodes.get_mut(&inode)) {
            file.flipped = Some(at as u64);
        }
        self.to_mend.extend(inode);
    }

    /// How many bytes of a file were durable before its last two syncs.
    #[must_use]
    pub fn synced_long_ago(&self, root: usize, path: &[&str], name: &str) -> usize {
        let file = self
            .inode(root, path, name)
            .and_then(|inode| self.file(inode));
        file.map_or(0, |file| {
            file.former_lens
                .into_iter()
                .fold(file.durable.len(), usize::min)
        })
    }

    /// What was damaged for a while is there again, as from a copy.
    pub fn mend(&mut self) {
        for inode in std::mem::take(&mut self.to_mend) {
            if let Some(Inode::File(file)) = self.inodes.get_mut(&inode) {
                file.unreadable.clear();
                file.flipped = None;
            }
        }
    }

    /// Is there something to [`mend`](Disk::mend)?
    #[must_use]
    pub fn is_spoiled(&self) -> bool {
        !self.to_mend.is_empty()
    }
}
