//! Applies the [table of damage](crate::damage) to the disk of a machine whose process has ended.

use trialog_base::io::Name;

use super::{Directory, Disk, Inode, InodeId, journal};
use crate::damage::{Edit, Kind, Snapshot};

impl Disk {
    /// A log directory as a process reads it now. Unlike [`Disk::content`], a segment lacks the batches that only the journal has.
    #[must_use]
    pub fn snapshot(&self, root: usize) -> Snapshot {
        let entries = self.entries(root).into_iter().map(|(path, inode)| {
            let content = self.file(inode).map(|file| file.cache.clone());
            (path, content.unwrap_or_default())
        });
        entries.collect()
    }

    /// The first path on the disk that the table of damage has no row for.
    #[must_use]
    pub fn unknown_path(&self) -> Option<String> {
        let entries = (0..self.roots()).flat_map(|root| self.entries(root));
        let mut paths = entries.map(|(path, _)| path);
        paths.find(|path| Kind::of(path).is_none())
    }

    /// Applies the edits durably.
    pub fn edit(&mut self, root: usize, edits: &[Edit]) {
        self.was_damaged = true;
        for edit in edits {
            let (Edit::Remove(path) | Edit::Write(path, _)) = edit;
            let (folder, name) = match path.trim_end_matches('/').split_once('/') {
                Some((folder, name)) => (Name::new(folder), name),
                None => (None, path.trim_end_matches('/')),
            };
            let name = Name::new(name).expect("a path of a snapshot");
            let parent = match &folder {
                Some(folder) => self.inode(root, &[], folder.as_str()),
                None => self.parent_of(root, name.as_str()),
            };
            let inode = match edit {
                Edit::Write(..) if path.ends_with('/') => {
                    Some(self.new_inode(root, Inode::Dir(Directory::default())))
                }
                Edit::Write(..) | Edit::Remove(_) => None,
            };
            if let Some(Inode::Dir(dir)) = parent.and_then(|parent| self.inodes.get_mut(&parent)) {
                dir.set(&name, inode);
                dir.settle(dir.version());
            }
            if let (Edit::Write(_, content), None) = (edit, inode) {
                self.install(root, folder.as_ref(), &name, content);
            }
            if matches!(Kind::of(path), Some(Kind::Journal | Kind::JournalLink)) {
                self.forget_journal(root);
            }
        }
    }

    /// Durably removes a file of a log directory. A running process keeps its ids of the file.
    pub fn unlink_while_open(&mut self, root: usize, name: &str) {
        self.was_damaged = true;
        let parent = self.parent_of(root, name).expect("a log directory");
        let name = Name::new(name).expect("a name from a listing");
        if let Some(Inode::Dir(dir)) = self.inodes.get_mut(&parent) {
            dir.set(&name, None);
            dir.settle(dir.version());
        }
    }

    /// Writes the batches that only the journal has to the segments of a log, as the node's writeback could have done before its crash.
    pub fn write_back(&mut self, root: usize, folder: &str) {
        let Some(dir) = self.walk(root, &[folder]) else {
            return;
        };
        for inode in Vec::from_iter(dir.now.values().copied()) {
            if let Some(Inode::File(file)) = self.inodes.get_mut(&inode)
                && !file.journaled.is_synced()
            {
                file.cache = file.journaled.complete(&file.cache).to_vec();
                file.dirty.clear();
                file.durable.clone_from(&file.cache);
                file.journaled.on_synced(&file.durable);
            }
        }
    }

    /// The checkers see only the segments from now on, because recovery may not find the journal's batches.
    fn forget_journal(&mut self, root: usize) {
        for (_, inode) in self.entries(root) {
            if let Some(Inode::File(file)) = self.inodes.get_mut(&inode) {
                file.journaled = journal::Journaled::default();
            }
        }
    }

    /// The path and inode of everything in a log directory.
    fn entries(&self, root: usize) -> Vec<(String, InodeId)> {
        let mut entries = Vec::new();
        for (name, inode) in self.top_entries(root) {
            let Some(folder) = self.dir(*inode) else {
                entries.push((name.to_string(), *inode));
                continue;
            };
            entries.push((format!("{name}/"), *inode));
            let files = folder.now.iter();
            entries.extend(files.map(|(file, inode)| (format!("{name}/{file}"), *inode)));
        }
        entries
    }
}
