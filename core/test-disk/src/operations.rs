//! The effect and the result of each `DiskOp`. The use of a handle that is not open panics.

use std::ops::Bound;

use bytes::Bytes;
use trialog_base::io::{DiskDone, DiskError, DiskOp, Entry, Name};

use crate::Disk;
use crate::inodes::{Change, Dir, File, Node, apply, apply_entries};

impl Disk {
    /// Carries out an operation at once, ahead of any that are queued.
    pub fn run(&mut self, op: DiskOp) -> Result<DiskDone, DiskError> {
        self.execute(&op, &self.covered_changes(&op))
    }

    pub(crate) fn execute(
        &mut self,
        op: &DiskOp,
        covers: &[(u64, usize)],
    ) -> Result<DiskDone, DiskError> {
        if self.syncs_root(op, self.failing_root) {
            return Err(DiskError::Failed);
        }
        match op {
            DiskOp::MakeDir { parent, name, dir } => {
                let parent = self.open_dirs[parent];
                if self.dirs[&parent].now.contains_key(name.as_str()) {
                    return Err(DiskError::Exists);
                }
                let inode = self.fresh();
                self.dirs.insert(inode, Dir::default());
                self.open_dirs.insert(*dir, inode);
                self.entry(parent, vec![(name, Some(Node::Dir(inode)))]);
                Ok(DiskDone::Done)
            }
            DiskOp::OpenDir { parent, name, dir } => {
                let parent = self.open_dirs[parent];
                match self.dirs[&parent].now.get(name.as_str()) {
                    Some(Node::Dir(inode)) => {
                        self.open_dirs.insert(*dir, *inode);
                        Ok(DiskDone::Done)
                    }
                    _ => Err(DiskError::NotFound),
                }
            }
            DiskOp::CloseDir { dir } => {
                self.open_dirs
                    .remove(dir)
                    .expect("an open directory is closed");
                Ok(DiskDone::Done)
            }
            DiskOp::RemoveDir { parent, name } => {
                let parent = self.open_dirs[parent];
                match self.dirs[&parent].now.get(name.as_str()) {
                    Some(Node::Dir(inode)) if !self.dirs[inode].now.is_empty() => {
                        Err(DiskError::NotEmpty)
                    }
                    Some(Node::Dir(_)) => {
                        self.entry(parent, vec![(name, None)]);
                        Ok(DiskDone::Done)
                    }
                    _ => Err(DiskError::NotFound),
                }
            }
            DiskOp::List { dir, after, limit } => {
                let dir = &self.dirs[&self.open_dirs[dir]];
                let from = after.as_ref().map_or("", Name::as_str);
                let mut entries: Vec<Entry> = dir
                    .now
                    .range::<str, _>((Bound::Excluded(from), Bound::Unbounded))
                    .take(*limit as usize + 1)
                    .map(|(name, node)| Entry {
                        name: Name::new(name.clone()).expect("a name"),
                        dir: matches!(node, Node::Dir(_)),
                        modified: self.modified.get(name).copied(),
                        is_on_other_device: false,
                        len: match node {
                            Node::File(file) => self.files[file].now.len() as u64,
                            Node::Dir(_) => 0,
                        },
                    })
                    .collect();
                let more = entries.len() > *limit as usize;
                entries.truncate(*limit as usize);
                Ok(DiskDone::Listed { entries, more })
            }
            DiskOp::Create { .. } | DiskOp::Open { .. }
                if self
                    .files_max
                    .is_some_and(|max| self.open_files.len() >= max) =>
            {
                Err(DiskError::TooManyOpen)
            }
            DiskOp::Create { dir, name, file } => {
                let dir = self.open_dirs[dir];
                if self.dirs[&dir].now.contains_key(name.as_str()) {
                    return Err(DiskError::Exists);
                }
                if self.free_bytes == Some(0) {
                    return Err(DiskError::Full);
                }
                let inode = self.fresh();
                let created = File {
                    references: 2,
                    ..File::default()
                };
                self.files.insert(inode, created);
                self.open_files.insert(*file, inode);
                self.entry(dir, vec![(name, Some(Node::File(inode)))]);
                Ok(DiskDone::Done)
            }
            DiskOp::Open { dir, name, file } => {
                let dir = self.open_dirs[dir];
                match self.dirs[&dir].now.get(name.as_str()) {
                    Some(Node::File(inode)) => {
                        self.open_files.insert(*file, *inode);
                        self.files.get_mut(inode).expect("there").references += 1;
                        Ok(DiskDone::Opened {
                            len: self.files[inode].now.len() as u64,
                        })
                    }
                    _ => Err(DiskError::NotFound),
                }
            }
            DiskOp::Close { file } => {
                let inode = self
                    .open_files
                    .remove(file)
                    .expect("an open file is closed");
                assert!(!self.is_in_use(*file), "closed while in use");
                self.release(Node::File(inode));
                Ok(DiskDone::Done)
            }
            DiskOp::Rename { dir, .. } if self.failing_renames == Some(*dir) => {
                Err(DiskError::Failed)
            }
            DiskOp::Rename { dir, from, to } => {
                let dir = self.open_dirs[dir];
                match self.dirs[&dir].now.get(from.as_str()).copied() {
                    Some(node) => {
                        let replaced = self.dirs[&dir].now.get(to.as_str()).copied();
                        self.entry(dir, vec![(from, None), (to, Some(node))]);
                        if let Some(replaced) = replaced.filter(|replaced| *replaced != node) {
                            self.release(replaced);
                        }
                        Ok(DiskDone::Done)
                    }
                    None => Err(DiskError::NotFound),
                }
            }
            DiskOp::Unlink { dir, name } => {
                let dir = self.open_dirs[dir];
                let Some(node) = self.dirs[&dir].now.get(name.as_str()).copied() else {
                    return Err(DiskError::NotFound);
                };
                if matches!(node, Node::Dir(_))
                    || self
                        .immutable
                        .is_some_and(|part| name.as_str().contains(part))
                {
                    return Err(DiskError::Failed);
                }
                if let (Some(free), Node::File(inode)) = (&mut self.free_bytes, node) {
                    *free += self.allocated.remove(&inode).unwrap_or(0);
                }
                self.entry(dir, vec![(name, None)]);
                self.release(node);
                Ok(DiskDone::Done)
            }
            DiskOp::SyncDir { .. } => {
                let (inode, count) = covers[0];
                let dir = self.dirs.get_mut(&inode).expect("there");
                dir.synced = dir.synced.max(count);
                Ok(DiskDone::Synced)
            }
            DiskOp::SyncFileSystem { root, .. } => {
                self.syncs += 1;
                self.sync_tree(Node::Dir(self.open_dirs[root]));
                Ok(DiskDone::Synced)
            }
            DiskOp::Write { file, at, data } => {
                let inode = self.open_files[file];
                let data = data.to_bytes();
                if let Some(free) = &mut self.free_bytes {
                    if *free < data.len() {
                        *free = 0;
                        return Err(DiskError::Full);
                    }
                    *free -= data.len();
                }
                self.change(inode, Change::Write(*at as usize, data));
                Ok(DiskDone::Written)
            }
            DiskOp::WriteSynced { file, at, data } => {
                self.write_synced(self.open_files[file], *at as usize, data.to_bytes())
            }
            DiskOp::Read { .. } if std::mem::take(&mut self.fail_read) => Err(DiskError::Failed),
            DiskOp::Read { file, at, len, .. } => {
                let bytes = &self.files[&self.open_files[file]].now;
                let from = (*at as usize).min(bytes.len());
                let to = (from + *len as usize).min(bytes.len());
                let node = Node::File(self.open_files[file]);
                if !self.dirs[&0].now.values().any(|entry| *entry == node) {
                    self.bytes_read += to - from;
                }
                Ok(DiskDone::Read(Bytes::copy_from_slice(&bytes[from..to])))
            }
            DiskOp::Truncate { file, len } => {
                let inode = self.open_files[file];
                self.change(inode, Change::Truncate(*len as usize));
                Ok(DiskDone::Done)
            }
            DiskOp::SetModified { .. } => Ok(DiskDone::Done),
            DiskOp::Allocate { file, len } => {
                let inode = self.open_files[file];
                if let Some(free) = &mut self.free_bytes {
                    if *free < *len as usize {
                        return Err(DiskError::Full);
                    }
                    *free -= *len as usize;
                }
                self.allocated.insert(inode, *len as usize);
                Ok(DiskDone::Done)
            }
            DiskOp::Sync { .. } => {
                self.syncs += 1;
                if std::mem::take(&mut self.fail_sync) {
                    // As on Linux, the pages that the sync failed to write count as clean from now on.
                    for (inode, count) in covers {
                        let file = self.files.get_mut(inode).expect("there");
                        for change in &mut file.changes[file.synced..*count] {
                            if let Change::Write(at, data) = change {
                                *change = Change::Dropped(*at + data.len());
                            }
                        }
                    }
                    return Err(DiskError::Failed);
                }
                for (inode, count) in covers {
                    let file = self.files.get_mut(inode).expect("there");
                    file.synced = file.synced.max(*count);
                }
                Ok(DiskDone::Synced)
            }
        }
    }

    fn sync_tree(&mut self, node: Node) {
        match node {
            Node::Dir(inode) => {
                let dir = self.dirs.get_mut(&inode).expect("there");
                dir.synced = dir.changes.len();
                for child in Vec::from_iter(dir.now.values().copied()) {
                    self.sync_tree(child);
                }
            }
            Node::File(inode) => {
                let file = self.files.get_mut(&inode).expect("there");
                file.synced = file.changes.len();
            }
        }
    }

    fn write_synced(&mut self, inode: u64, at: usize, data: Bytes) -> Result<DiskDone, DiskError> {
        let end = at + data.len();
        let file = self.files.get_mut(&inode).expect("there");
        if let Some(free) = &mut self.free_bytes {
            let grows = end.saturating_sub(file.now.len());
            *free = free.checked_sub(grows).ok_or(DiskError::Full)?;
        }
        self.syncs += 1;
        let write = Change::Write(at, data);
        apply(&mut file.now, &write);
        if std::mem::take(&mut self.fail_sync) {
            file.changes.push(Change::Dropped(end));
            return Err(DiskError::Failed);
        }
        if !self.is_write_through {
            file.changes.push(write);
        }
        file.synced = file.changes.len();
        Ok(DiskDone::Synced)
    }

    fn change(&mut self, inode: u64, change: Change) {
        let file = self.files.get_mut(&inode).expect("there");
        apply(&mut file.now, &change);
        if !self.is_write_through {
            file.changes.push(change);
        }
    }

    fn entry(&mut self, dir: u64, change: Vec<(&Name, Option<Node>)>) {
        let change: Vec<_> = change
            .into_iter()
            .map(|(name, node)| (name.as_str().to_owned(), node))
            .collect();
        let dir = self.dirs.get_mut(&dir).expect("there");
        apply_entries(&mut dir.now, &change);
        if !self.is_write_through {
            dir.changes.push(change);
        }
    }

    /// Drops a name or a handle. Without power loss a deleted file cannot return, so it is freed.
    fn release(&mut self, node: Node) {
        if self.is_write_through
            && let Node::File(inode) = node
        {
            let file = self.files.get_mut(&inode).expect("there");
            file.references -= 1;
            if file.references == 0 {
                self.files.remove(&inode);
            }
        }
    }
}
