//! The disk behind the crash file system: names, files, what of both is durable, and what a power cut leaves.
//!
//! A name (create, rename, unlink, mkdir, rmdir) is durable once its *directory* is synced; bytes once their *file* is. A rename is
//! atomic, changes of one name keep their order, and everything else may be lost apart from everything else. Pure: no file, no clock
//! of its own, no randomness but the seed of the power cut.

mod power_cut;
mod sync_rules;

pub use power_cut::{Entries, Plan, PowerCutReport, WriteOutcome};
pub use sync_rules::{Missing, Rule, SyncKind};

use super::content::Content;
use std::collections::{BTreeMap, BTreeSet};

/// The root directory's inode.
pub const ROOT: u64 = 1;

/// Why an operation failed, as an `errno`.
pub type OsError = i32;

/// One inode.
#[derive(Clone, Debug)]
enum Node {
    File(Content),
    Directory {
        now: BTreeMap<String, u64>,
        durable: BTreeMap<String, u64>,
    },
}

/// One atomic change of names that is not durable yet.
#[derive(Clone, Debug)]
struct EntryChange {
    names: Vec<(u64, String, Option<u64>)>,
}

/// The result of `stat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    /// The inode.
    pub ino: u64,
    /// Length in bytes.
    pub length: u64,
    /// Is it a directory?
    pub directory: bool,
}

/// All files and directories.
#[derive(Clone, Debug)]
pub struct Disk {
    nodes: BTreeMap<u64, Node>,
    /// Where each inode was last seen: for paths in rules and counts only.
    locations: BTreeMap<u64, (u64, String)>,
    pending: Vec<EntryChange>,
    next: u64,
    rules: Vec<Rule>,
    /// A rule has frozen the disk: it executes no further operation.
    frozen: bool,
    sync_counts: BTreeMap<(SyncKind, String), u64>,
    ignored: u64,
    operations: u64,
    /// Bytes that are left; `None`: more than enough.
    free_bytes: Option<u64>,
    ignores_case: bool,
}

impl Default for Disk {
    fn default() -> Disk {
        let root = Node::Directory {
            now: BTreeMap::new(),
            durable: BTreeMap::new(),
        };
        Disk {
            nodes: BTreeMap::from([(ROOT, root)]),
            locations: BTreeMap::new(),
            pending: Vec::new(),
            next: ROOT + 1,
            rules: Vec::new(),
            frozen: false,
            sync_counts: BTreeMap::new(),
            ignored: 0,
            operations: 0,
            free_bytes: None,
            ignores_case: false,
        }
    }
}

impl Disk {
    /// The inode of a name.
    pub fn lookup(&self, directory: u64, name: &str) -> Result<Stat, OsError> {
        let name = self.stored_name(directory, name)?;
        self.stat(*self.entries(directory)?.get(&name).ok_or(libc::ENOENT)?)
    }

    /// From now on a lookup or a rename finds a name whatever its case.
    pub fn ignore_case(&mut self) {
        self.ignores_case = true;
    }

    fn stored_name(&self, directory: u64, name: &str) -> Result<String, OsError> {
        let mut names = self.entries(directory)?.keys().map(String::as_str);
        let is_same = |stored: &&str| stored.eq_ignore_ascii_case(name);
        let stored = self.ignores_case.then(|| names.find(is_same)).flatten();
        Ok(stored.unwrap_or(name).to_owned())
    }

    /// The attributes of an inode.
    pub fn stat(&self, ino: u64) -> Result<Stat, OsError> {
        Ok(match self.nodes.get(&ino).ok_or(libc::ENOENT)? {
            Node::File(content) => Stat {
                ino,
                length: content.now().len(),
                directory: false,
            },
            Node::Directory { .. } => Stat {
                ino,
                length: 4096,
                directory: true,
            },
        })
    }

    /// Names and inodes of a directory.
    pub fn entries(&self, directory: u64) -> Result<&BTreeMap<String, u64>, OsError> {
        match self.nodes.get(&directory).ok_or(libc::ENOENT)? {
            Node::Directory { now, .. } => Ok(now),
            Node::File(_) => Err(libc::ENOTDIR),
        }
    }

    /// Reads of a file.
    pub fn read(&self, ino: u64, offset: u64, bytes_max: usize) -> Result<Vec<u8>, OsError> {
        match self.nodes.get(&ino).ok_or(libc::ENOENT)? {
            Node::File(content) => Ok(content.now().read(offset, bytes_max)),
            Node::Directory { .. } => Err(libc::EISDIR),
        }
    }

    fn content(&mut self, ino: u64) -> Result<&mut Content, OsError> {
        self.operations += 1;
        match self.nodes.get_mut(&ino).ok_or(libc::ENOENT)? {
            Node::File(content) => Ok(content),
            Node::Directory { .. } => Err(libc::EISDIR),
        }
    }

    /// From now on files grow by so many bytes at most.
    pub fn set_free_bytes(&mut self, bytes: Option<u64>) {
        self.free_bytes = bytes;
    }

    /// The length up to `length` that the free space lets a file reach; an error if it must grow and the disk is full.
    fn reachable_length(&self, ino: u64, length: u64) -> Result<u64, OsError> {
        let now = self.stat(ino)?.length;
        match self.free_bytes {
            Some(0) if length > now => Err(libc::ENOSPC),
            Some(free_bytes) => Ok(length.min(now + free_bytes)),
            None => Ok(length),
        }
    }

    /// A volatile write of as many bytes as fit; returns their number.
    pub fn write(&mut self, ino: u64, offset: u64, bytes: &[u8]) -> Result<usize, OsError> {
        let end = self.reachable_length(ino, offset + bytes.len() as u64)?;
        let fits = end
            .checked_sub(offset)
            .filter(|fits| *fits > 0 || bytes.is_empty());
        let fits = fits.ok_or(libc::ENOSPC)?.min(bytes.len() as u64) as usize;
        let before = self.stat(ino)?.length;
        self.content(ino)?.write(offset, &bytes[..fits]);
        let grown = self.stat(ino)?.length - before;
        self.free_bytes = self
            .free_bytes
            .map(|free_bytes| free_bytes.saturating_sub(grown));
        Ok(fits)
    }

    /// Fails if the free space does not let a file reach `length`.
    pub fn allocate(&self, ino: u64, length: u64) -> Result<(), OsError> {
        match self.reachable_length(ino, length)? < length {
            true => Err(libc::ENOSPC),
            false => Ok(()),
        }
    }

    /// A volatile truncate or extension.
    pub fn resize(&mut self, ino: u64, length: u64) -> Result<(), OsError> {
        let content = self.content(ino)?;
        if content.now().len() != length {
            content.resize(length);
        }
        Ok(())
    }

    fn change(&mut self, names: Vec<(u64, String, Option<u64>)>) {
        self.operations += 1;
        for (directory, name, target) in &names {
            let Some(Node::Directory { now, .. }) = self.nodes.get_mut(directory) else {
                continue;
            };
            match target {
                Some(ino) => {
                    now.insert(name.clone(), *ino);
                    self.locations.insert(*ino, (*directory, name.clone()));
                }
                None => drop(now.remove(name)),
            }
        }
        self.pending.push(EntryChange { names });
    }

    /// A new file or directory under a volatile name.
    pub fn create(
        &mut self,
        directory: u64,
        name: &str,
        is_directory: bool,
    ) -> Result<Stat, OsError> {
        if self.entries(directory)?.contains_key(name) {
            return Err(libc::EEXIST);
        }
        if self.free_bytes == Some(0) {
            return Err(libc::ENOSPC);
        }
        let ino = self.next;
        self.next += 1;
        let node = if is_directory {
            Node::Directory {
                now: BTreeMap::new(),
                durable: BTreeMap::new(),
            }
        } else {
            Node::File(Content::default())
        };
        self.nodes.insert(ino, node);
        self.change(vec![(directory, name.to_owned(), Some(ino))]);
        self.stat(ino)
    }

    /// Removes a name.
    pub fn remove(
        &mut self,
        directory: u64,
        name: &str,
        is_directory: bool,
    ) -> Result<(), OsError> {
        let stat = self.lookup(directory, name)?;
        match (stat.directory, is_directory) {
            (true, false) => return Err(libc::EISDIR),
            (false, true) => return Err(libc::ENOTDIR),
            (true, true) if !self.entries(stat.ino)?.is_empty() => return Err(libc::ENOTEMPTY),
            (true, true) | (false, false) => {}
        }
        self.change(vec![(directory, name.to_owned(), None)]);
        Ok(())
    }

    /// Renames, replacing what had the new name.
    pub fn rename(
        &mut self,
        from: u64,
        name: &str,
        to: u64,
        new_name: &str,
    ) -> Result<(), OsError> {
        let moved = self.lookup(from, name)?;
        match self.lookup(to, new_name) {
            Ok(replaced) if replaced.ino == moved.ino => return Ok(()),
            Ok(replaced) if replaced.directory && !moved.directory => return Err(libc::EISDIR),
            Ok(replaced) if !replaced.directory && moved.directory => return Err(libc::ENOTDIR),
            Ok(replaced) if replaced.directory && !self.entries(replaced.ino)?.is_empty() => {
                return Err(libc::ENOTEMPTY);
            }
            Ok(_) | Err(libc::ENOENT) => {}
            Err(errno) => return Err(errno),
        }
        self.change(vec![
            (from, self.stored_name(from, name)?, None),
            (to, new_name.to_owned(), Some(moved.ino)),
        ]);
        Ok(())
    }

    /// Path of an inode below the root, as it was last named.
    pub fn path(&self, ino: u64) -> String {
        let mut parts = Vec::new();
        let mut at = ino;
        while let Some((parent, name)) = self.locations.get(&at) {
            parts.push(name.as_str());
            at = *parent;
        }
        parts.reverse();
        parts.join("/")
    }

    /// The number of changes and syncs so far, by which a test times a power cut.
    pub fn operations(&self) -> u64 {
        self.operations
    }

    /// `fsync` or `fdatasync` of a file: its bytes and length, not its name.
    pub fn sync_file(&mut self, ino: u64) -> Result<(), OsError> {
        if !self.should_sync(SyncKind::File, ino) {
            return Ok(());
        }
        match self.nodes.get_mut(&ino).ok_or(libc::ENOENT)? {
            Node::File(content) => content.sync(),
            Node::Directory { .. } => return Err(libc::EISDIR),
        }
        Ok(())
    }

    /// `fsync` of a directory: its names, not what they name.
    pub fn sync_directory(&mut self, ino: u64) -> Result<(), OsError> {
        if !self.should_sync(SyncKind::Directory, ino) {
            return Ok(());
        }
        // A rename between directories drags along what it depends on: earlier changes of the same names.
        let mut names: BTreeSet<(u64, String)> = BTreeSet::new();
        let mut chosen = vec![false; self.pending.len()];
        for (index, change) in self.pending.iter().enumerate().rev() {
            if change
                .names
                .iter()
                .any(|(d, n, _)| *d == ino || names.contains(&(*d, n.clone())))
            {
                chosen[index] = true;
                names.extend(change.names.iter().map(|(d, n, _)| (*d, n.clone())));
            }
        }
        let mut unsynced = Vec::new();
        for (change, chosen) in std::mem::take(&mut self.pending).into_iter().zip(chosen) {
            if chosen {
                self.settle(&change)
            } else {
                unsynced.push(change)
            }
        }
        self.pending = unsynced;
        Ok(())
    }

    /// `syncfs`: everything.
    pub fn sync_all(&mut self) {
        self.operations += 1;
        for change in std::mem::take(&mut self.pending) {
            self.settle(&change);
        }
        for node in self.nodes.values_mut() {
            if let Node::File(content) = node {
                content.sync();
            }
        }
    }

    fn settle(&mut self, change: &EntryChange) {
        for (directory, name, target) in &change.names {
            if let Some(Node::Directory { durable, .. }) = self.nodes.get_mut(directory) {
                match target {
                    Some(ino) => drop(durable.insert(name.clone(), *ino)),
                    None => drop(durable.remove(name)),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
