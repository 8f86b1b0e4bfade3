//! A test's direct access to the files, by their paths below the first root.

use std::collections::BTreeMap;

use crate::Disk;
use crate::inodes::{Dir, File, Node};

impl Disk {
    /// Creates or replaces a file, durably, with its parent directories.
    pub fn put(&mut self, path: &str, content: &[u8]) {
        let (mut dir, mut rest) = (0, path);
        while let Some((head, tail)) = rest.split_once('/') {
            dir = match self.dirs[&dir].now.get(head) {
                Some(Node::Dir(dir)) => *dir,
                _ => {
                    let inode = self.fresh();
                    self.dirs.insert(inode, Dir::default());
                    self.link(dir, head, Node::Dir(inode));
                    inode
                }
            };
            rest = tail;
        }
        let inode = self.fresh();
        let file = File {
            durable: content.to_vec(),
            now: content.to_vec(),
            references: 1,
            ..File::default()
        };
        self.files.insert(inode, file);
        self.link(dir, rest, Node::File(inode));
    }

    /// The names of the entries of the first root.
    pub fn names(&self) -> Vec<String> {
        self.dirs[&0].now.keys().cloned().collect()
    }

    /// Every file and its content.
    pub fn tree(&self) -> BTreeMap<String, Vec<u8>> {
        let mut tree = BTreeMap::new();
        self.walk(0, "", &mut tree);
        tree
    }

    /// Changes a file in place, durably.
    pub fn corrupt(&mut self, path: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let (dir, name) = path.rsplit_once('/').unwrap_or(("", path));
        let mut at = 0;
        for part in dir.split('/').filter(|part| !part.is_empty()) {
            match self.dirs[&at].now[part] {
                Node::Dir(dir) => at = dir,
                Node::File(_) => panic!("{part} is a file"),
            }
        }
        let Node::File(inode) = self.dirs[&at].now[name] else {
            panic!("{name} is a directory");
        };
        let file = self.files.get_mut(&inode).expect("there");
        change(&mut file.now);
        file.durable = file.now.clone();
        file.changes.clear();
        file.synced = 0;
    }

    /// Removes a file or directory, durably.
    pub fn remove(&mut self, dir: &str, name: &str) {
        let at = match self.dirs[&0].now.get(dir) {
            Some(Node::Dir(dir)) => *dir,
            _ => 0,
        };
        let dir = self.dirs.get_mut(&at).expect("there");
        dir.now.remove(name);
        dir.durable.remove(name);
        for change in &mut dir.changes {
            change.retain(|(changed, _)| changed != name);
        }
    }

    pub(crate) fn link(&mut self, dir: u64, name: &str, node: Node) {
        let dir = self.dirs.get_mut(&dir).expect("there");
        dir.now.insert(name.to_owned(), node);
        dir.durable.insert(name.to_owned(), node);
    }

    fn walk(&self, dir: u64, prefix: &str, tree: &mut BTreeMap<String, Vec<u8>>) {
        for (name, node) in &self.dirs[&dir].now {
            let path = format!("{prefix}{name}");
            match node {
                Node::File(file) => {
                    tree.insert(path, self.files[file].now.clone());
                }
                Node::Dir(dir) => self.walk(*dir, &format!("{path}/"), tree),
            }
        }
    }
}
