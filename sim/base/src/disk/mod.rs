//! The disk of one machine: a page cache over a durable image, as [`trialog_base::io`] documents disks.
//!
//! Owns inodes, open ids, operations in flight and unsynced changes. It has no clock: the world decides when an operation completes and whether
//! it fails. An operation takes effect at its completion, except that operations on the entries of one directory keep their order of issue.
//! Operations in flight at a crash may or may not take effect. It guarantees no more than the contract: a sync covers only the changes that had
//! completed when it was issued.

mod allocation;
mod capacity;
pub mod conformance;
mod contract;
mod decay;
mod direct_reads;
mod edits;
mod file_system;
mod formats;
mod inodes;
pub mod journal;
mod journal_volume;
mod loss;
mod misdirected;
mod preconditions;
mod rules;
pub mod stall;
mod synced_write;

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::io::{DiskDone, DiskError, DiskOp, Entry, Name, Parts};
use trialog_base::time::WallMs;
use trialog_wire::ids::{DirId, FileId};

pub use capacity::{Space, Usage};
use inodes::{Change, Coverage, Directory, File, Inode, index, overwrite};
pub use journal_volume::WrongMount;
pub use loss::{Loss, PowerLoss};

/// Identifies one operation in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpId(u64);

/// The kind of an operation and the role of its file. They key the operation's random choices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpSubject {
    /// `write`, `sync`, …
    pub kind: &'static str,
    /// The last part of a file name (`log`, `timeindex`), or the name of an entry without a number in it.
    pub role: String,
    /// Bytes that the operation moves.
    pub bytes: u64,
}

/// The kinds of operation into which a failure can be injected.
pub const KINDS: [&str; 6] = ["sync", "write", "sync-dir", "create", "read", "rename"];

/// Whether an operation of this kind makes a change that a power loss can undo, or makes one durable.
#[must_use]
pub fn is_change(kind: &str) -> bool {
    !matches!(
        kind,
        "open-dir"
            | "close-dir"
            | "list"
            | "open"
            | "close"
            | "read"
            | "allocate"
            | "set-modified"
            | "none"
    )
}

type InodeId = u64;

/// Bytes of a sector of the medium.
const SECTOR: u64 = 512;

/// The position of a byte on the disk.
#[derive(Clone, Copy, Debug)]
pub struct FilePosition<'a> {
    /// The index of the log directory.
    pub root: usize,
    /// The directory's name.
    pub dir: &'a str,
    /// The file's name.
    pub name: &'a str,
    /// The byte's offset in the file.
    pub at: usize,
}

/// The disk space that a directory entry takes.
const ENTRY_BYTES: u64 = 256;

#[derive(Clone, Debug)]
struct Flight {
    op: DiskOp,
    coverage: Coverage,
    /// The segments for which it writes journal entries.
    journaled: Vec<InodeId>,
    /// The directory in whose queue it is ordered, if it uses directory entries.
    ordered_in: Option<InodeId>,
    /// Set when it took effect before its completion, because a later one of its directory completed first.
    done: Option<Result<DiskDone, DiskError>>,
}

/// One machine's disk.
#[derive(Clone, Debug)]
pub struct Disk {
    inodes: BTreeMap<InodeId, Inode>,
    roots: Vec<InodeId>,
    next_inode: InodeId,
    next_op: u64,
    dirs: BTreeMap<DirId, InodeId>,
    files: BTreeMap<FileId, InodeId>,
    flight: BTreeMap<OpId, Flight>,
    /// The free space; `None` is unlimited.
    free_bytes: Option<u64>,
    /// Another process takes any space that is freed while the disk is full.
    contended: bool,
    /// The file system has no `fallocate(KEEP_SIZE)`.
    lacks_allocation: bool,
    /// Names that differ only in case are the same entry, as on a Mac.
    ignores_case: bool,
    /// The log directory in which each inode was created.
    inode_roots: BTreeMap<InodeId, usize>,
    /// The log directories that the node has reported as failed.
    failed_roots: BTreeSet<usize>,
    /// Files with temporary damage, which [`Disk::repair`] undoes.
    to_repair: Vec<InodeId>,
    /// A fault other than a crash has changed a file.
    was_damaged: bool,
    /// A fault other than a full disk has failed an operation.
    has_failed_operation: bool,
    /// The sectors that were written to a wrong position.
    misdirected: Vec<Vec<u8>>,
    /// The modification time that a changed file gets. Without one, the disk keeps no times.
    time: Option<WallMs>,
    capacity: capacity::Capacity,
    rules: rules::Rules,
    preconditions: preconditions::Preconditions,
    /// `None` until a checker has them recorded.
    direct_reads: Option<direct_reads::DirectReads>,
    volume: journal_volume::JournalVolume,
}

/// Describes how the core broke the disk contract.
pub type Breach = String;

impl Disk {
    /// A disk with `roots` empty log directories, all of it durable.
    #[must_use]
    pub fn new(roots: u64) -> Disk {
        Disk {
            inodes: (0..roots)
                .map(|root| (root, Inode::Dir(Directory::default())))
                .collect(),
            roots: (0..roots).collect(),
            next_inode: roots,
            next_op: 0,
            dirs: BTreeMap::new(),
            files: BTreeMap::new(),
            flight: BTreeMap::new(),
            free_bytes: None,
            contended: false,
            lacks_allocation: false,
            ignores_case: false,
            inode_roots: (0..roots).zip(0..).collect(),
            failed_roots: BTreeSet::new(),
            to_repair: Vec::new(),
            was_damaged: false,
            has_failed_operation: false,
            misdirected: Vec::new(),
            time: None,
            capacity: capacity::Capacity::default(),
            rules: rules::Rules::default(),
            preconditions: preconditions::Preconditions::default(),
            direct_reads: None,
            volume: journal_volume::JournalVolume::default(),
        }
    }

    /// Starts a process: forgets the previous one's ids, and numbers the log directories from 0.
    pub fn open_roots(&mut self) -> Vec<DirId> {
        self.flight.clear();
        self.files.clear();
        self.failed_roots.clear();
        self.reset_rules();
        self.preconditions = preconditions::Preconditions::new(self.next_inode);
        self.dirs = (0_u64..)
            .map(DirId)
            .zip(self.roots.iter().copied())
            .collect();
        self.dirs.keys().copied().collect()
    }

    /// Puts a durable file in a root or in a directory of it, as a format command does before the first start.
    pub fn install(&mut self, root: usize, dir: Option<&Name>, name: &Name, content: &[u8]) {
        let file = Inode::File(File {
            cache: content.to_vec(),
            durable: content.to_vec(),
            role: role(name),
            modified: self.time,
            ..File::default()
        });
        let inode = self.new_inode(root, file);
        let mut parent = self
            .parent_of(root, name.as_str())
            .expect("a log directory");
        if let Some(dir) = dir {
            let known = self.dir(parent).and_then(|root| root.now.get(dir).copied());
            let inside =
                known.unwrap_or_else(|| self.new_inode(root, Inode::Dir(Directory::default())));
            self.add_durable(parent, dir, inside);
            parent = inside;
        }
        self.add_durable(parent, name, inode);
    }

    fn add_durable(&mut self, parent: InodeId, name: &Name, inode: InodeId) {
        if let Some(Inode::File(file)) = self.inodes.get_mut(&inode) {
            file.parent = parent;
        }
        if let Some(Inode::Dir(dir)) = self.inodes.get_mut(&parent) {
            dir.now.insert(name.clone(), inode);
            dir.durable.insert(name.clone(), inode);
        }
    }

    /// Sets the modification time of the files that change from now on.
    pub fn set_time(&mut self, time: WallMs) {
        self.time = Some(time);
    }

    /// The modification time of a file, if the disk keeps times.
    #[must_use]
    pub fn modified(&self, root: usize, dir: &str, name: &str) -> Option<WallMs> {
        self.file(self.inode(root, &[dir], name)?)?.modified
    }

    /// Whether a fault limits the free space.
    #[must_use]
    pub fn is_short_of_space(&self) -> bool {
        self.free_bytes.is_some()
    }

    /// While the disk is full, files can be created or grow only in space that was freed since.
    pub fn set_full(&mut self, full: bool) {
        self.free_bytes = full.then_some(0);
        self.contended = false;
        self.volume.free_bytes = None;
    }

    /// Sets the free space; `None` is unlimited.
    pub fn set_free_bytes(&mut self, bytes: Option<u64>) {
        self.free_bytes = bytes;
    }

    /// Fills the disk, and lets another process take any space that is freed.
    pub fn set_contended(&mut self) {
        self.set_full(true);
        self.contended = true;
    }

    fn take_space(&mut self, bytes: u64) -> Result<(), DiskError> {
        if let Some(free) = &mut self.free_bytes {
            *free = free.checked_sub(bytes).ok_or(DiskError::Full)?;
        }
        Ok(())
    }

    fn release_space(&mut self, bytes: u64) {
        if let Some(free) = self.free_bytes.as_mut().filter(|_| !self.contended) {
            *free += bytes;
        }
    }

    fn taken_by(&self, inode: InodeId) -> u64 {
        self.file(inode).map_or(ENTRY_BYTES, |file| {
            ENTRY_BYTES + file.allocated.max(file.used_len())
        })
    }

    /// How many log directories there are.
    #[must_use]
    pub fn roots(&self) -> usize {
        self.roots.len()
    }

    /// The entries of a directory as the process sees them now; `None` if there is no such directory.
    #[must_use]
    pub fn list(&self, root: usize, path: &[&str]) -> Option<Vec<String>> {
        let dir = self.walk(root, path)?;
        Some(
            dir.now
                .keys()
                .map(|name| name.as_str().to_owned())
                .collect(),
        )
    }

    /// The content of a file as a process sees it now. A segment includes its batches in the journal, here and in the durable content.
    #[must_use]
    pub fn content(&self, root: usize, path: &[&str], name: &str) -> Option<&[u8]> {
        let inode = *self.walk(root, path)?.now.get(&Name::new(name)?)?;
        match self.inodes.get(&inode)? {
            Inode::File(file) => Some(file.journaled.complete(&file.cache)),
            Inode::Dir(_) => None,
        }
    }

    /// The same without the batches that only the journal has.
    #[must_use]
    pub fn written_content(&self, root: usize, path: &[&str], name: &str) -> Option<&[u8]> {
        let inode = *self.walk(root, path)?.now.get(&Name::new(name)?)?;
        Some(&self.file(inode)?.cache)
    }

    /// The durable content of a directory's files, by name. It survives any power loss.
    #[must_use]
    pub fn durable_files(&self, root: usize, dir: &str) -> BTreeMap<&str, &[u8]> {
        let top = self.roots.get(root).and_then(|root| self.dir(*root));
        let inode = Name::new(dir).and_then(|dir| top?.durable.get(&dir));
        let entries = inode.and_then(|inode| self.dir(*inode));
        let entries = entries.into_iter().flat_map(|dir| &dir.durable);
        let files = entries.filter_map(|(name, inode)| {
            let file = self.file(*inode)?;
            Some((name.as_str(), file.journaled.complete(&file.durable)))
        });
        files.collect()
    }

    /// The durable content of one file in a directory.
    #[must_use]
    pub fn durable_content(&self, root: usize, dir: &str, name: &str) -> Option<&[u8]> {
        let top = self.dir(*self.roots.get(root)?)?;
        let dir = self.dir(*top.durable.get(&Name::new(dir)?)?)?;
        let file = self.file(*dir.durable.get(&Name::new(name)?)?);
        file.map(|file| file.journaled.complete(&file.durable))
    }

    /// The durable content of a file at the top of a log directory.
    #[must_use]
    pub fn durable_root_file(&self, root: usize, name: &str) -> Option<&[u8]> {
        let top = self.dir(*self.roots.get(root)?)?;
        let inode = top.durable.get(&Name::new(name)?)?;
        self.file(*inode).map(|file| file.durable.as_slice())
    }

    fn inode(&self, root: usize, path: &[&str], name: &str) -> Option<InodeId> {
        let dir = match path {
            [] => self.dir(self.parent_of(root, name)?),
            _ => self.walk(root, path),
        };
        dir?.now.get(&Name::new(name)?).copied()
    }

    fn walk(&self, root: usize, path: &[&str]) -> Option<&Directory> {
        let mut inode = *self.roots.get(root)?;
        for part in path {
            inode = *self.dir(inode)?.now.get(&Name::new(*part)?)?;
        }
        self.dir(inode)
    }

    /// Takes an operation; it completes with [`Disk::complete`].
    ///
    /// # Errors
    /// The core's breach of contract.
    pub fn submit(&mut self, op: DiskOp) -> Result<OpId, Breach> {
        self.admit(&op)?;
        self.check_journal_reuse(&op)?;
        let id = OpId(self.next_op);
        self.next_op += 1;
        let mut coverage = Coverage::new();
        let mut ordered_in = None;
        match &op {
            DiskOp::MakeDir { parent: dir, .. }
            | DiskOp::OpenDir { parent: dir, .. }
            | DiskOp::RemoveDir { parent: dir, .. }
            | DiskOp::List { dir, .. }
            | DiskOp::Create { dir, .. }
            | DiskOp::Open { dir, .. }
            | DiskOp::Rename { dir, .. }
            | DiskOp::Unlink { dir, .. } => {
                let inode = self.dirs[dir];
                if let Some(Inode::Dir(directory)) = self.inodes.get_mut(&inode) {
                    directory.queue.push_back(id);
                }
                ordered_in = Some(inode);
            }
            DiskOp::SyncDir { dir } => {
                let inode = self.dirs[dir];
                coverage.push((inode, self.dir(inode).map_or(0, Directory::version)));
            }
            DiskOp::SyncFileSystem { root, .. } => coverage = self.file_system_coverage(id, *root),
            DiskOp::Sync { files, .. } => {
                for file in files {
                    let inode = self.files[file];
                    coverage.push((inode, self.file(inode).map_or(0, File::version)));
                }
            }
            DiskOp::CloseDir { .. }
            | DiskOp::Close { .. }
            | DiskOp::Write { .. }
            | DiskOp::WriteSynced { .. }
            | DiskOp::Read { .. }
            | DiskOp::Truncate { .. }
            | DiskOp::Allocate { .. }
            | DiskOp::SetModified { .. } => {}
        }
        let journaled = self.begin_journal_record(&op);
        self.check_rules(id, &op, &journaled)?;
        self.check_preconditions(&op, &journaled)?;
        self.flight.insert(
            id,
            Flight {
                op,
                coverage,
                journaled,
                ordered_in,
                done: None,
            },
        );
        Ok(id)
    }

    /// The kind, file role and size of an operation in flight.
    #[must_use]
    pub fn subject(&self, id: OpId) -> OpSubject {
        let Some(flight) = self.flight.get(&id) else {
            return OpSubject {
                kind: "none",
                role: String::new(),
                bytes: 0,
            };
        };
        self.subject_of(&flight.op)
    }

    fn subject_of(&self, op: &DiskOp) -> OpSubject {
        let of_file = |file: &FileId| {
            self.files
                .get(file)
                .and_then(|inode| self.file(*inode))
                .map_or(String::new(), |file| file.role.clone())
        };
        let (kind, role, bytes) = match op {
            DiskOp::MakeDir { name, .. } => ("make-dir", role(name), 0),
            DiskOp::OpenDir { name, .. } => ("open-dir", role(name), 0),
            DiskOp::CloseDir { .. } => ("close-dir", String::new(), 0),
            DiskOp::RemoveDir { name, .. } => ("remove-dir", role(name), 0),
            DiskOp::List { .. } => ("list", String::new(), 0),
            DiskOp::Create { name, .. } => ("create", role(name), 0),
            DiskOp::Open { name, .. } => ("open", role(name), 0),
            DiskOp::Close { file } => ("close", of_file(file), 0),
            DiskOp::Rename { to, .. } => ("rename", role(to), 0),
            DiskOp::Unlink { name, .. } => ("unlink", role(name), 0),
            DiskOp::SyncDir { .. } => ("sync-dir", String::new(), 0),
            DiskOp::SyncFileSystem { .. } => ("sync-file-system", String::new(), 0),
            DiskOp::Write { file, data, .. } => ("write", of_file(file), data.len() as u64),
            DiskOp::WriteSynced { file, data, .. } => ("sync", of_file(file), data.len() as u64),
            DiskOp::Read { file, len, .. } => ("read", of_file(file), u64::from(*len)),
            DiskOp::Truncate { file, .. } => ("truncate", of_file(file), 0),
            DiskOp::Allocate { file, .. } => ("allocate", of_file(file), 0),
            DiskOp::SetModified { file, .. } => ("set-modified", of_file(file), 0),
            DiskOp::Sync { files, .. } => (
                "sync",
                files.first().map_or(String::new(), of_file),
                files.len() as u64,
            ),
        };
        OpSubject { kind, role, bytes }
    }

    /// Whether an operation in flight creates `path` (`<directory>/<name>`), or the temporary file that will replace it.
    #[must_use]
    pub fn creates(&self, id: OpId, path: &str) -> bool {
        let Some((within, name)) = path.split_once('/') else {
            return false;
        };
        let Some(DiskOp::Create {
            dir, name: made, ..
        }) = self.flight.get(&id).map(|flight| &flight.op)
        else {
            return false;
        };
        let made = made.as_str();
        let mut roots = 0..self.roots.len();
        made.strip_suffix(".tmp").unwrap_or(made) == name
            && roots.any(|root| self.inode(root, &[], within) == self.dirs.get(dir).copied())
    }

    /// Applies an operation and returns its result. Earlier operations on the entries of the same directory take effect first.
    ///
    /// # Panics
    /// If `id` has already completed.
    pub fn complete(&mut self, id: OpId) -> Result<DiskDone, DiskError> {
        self.take_effect_through(id);
        let flight = self.flight.remove(&id).expect("each completes once");
        match flight.done {
            Some(done) => done,
            None => self
                .apply_in_volume(&flight.op, &flight.coverage)
                .inspect(|_| {
                    self.commit_journal_record(&flight.journaled);
                    self.commit_marks(&flight.op);
                }),
        }
    }

    /// Fails an operation with `error`. It has no effect, except that a write keeps its first `written` bytes.
    ///
    /// # Panics
    /// If `id` has already completed.
    pub fn fail(
        &mut self,
        id: OpId,
        error: DiskError,
        written: u64,
    ) -> Result<DiskDone, DiskError> {
        let flight = self.flight.remove(&id).expect("each completes once");
        if let Some(done) = flight.done {
            return done;
        }
        self.has_failed_operation = true;
        if matches!(flight.op, DiskOp::Sync { .. }) {
            for (inode, upto) in &flight.coverage {
                if let Some(Inode::File(file)) = self.inodes.get_mut(inode) {
                    file.drop_dirty(*upto);
                }
            }
        }
        if let Some(dir) = flight.ordered_in
            && let Some(Inode::Dir(directory)) = self.inodes.get_mut(&dir)
        {
            directory.queue.retain(|waiting| *waiting != id);
        }
        if let DiskOp::Write { file, at, data } = &flight.op {
            self.write_prefix(*file, *at, data, written);
        }
        if let DiskOp::WriteSynced { file, at, data } = &flight.op {
            self.fail_synced_write(*file, *at, data, written);
        }
        Err(error)
    }

    fn take_effect_through(&mut self, id: OpId) {
        let Some(dir) = self.flight.get(&id).and_then(|flight| flight.ordered_in) else {
            return;
        };
        loop {
            let Some(Inode::Dir(directory)) = self.inodes.get_mut(&dir) else {
                return;
            };
            match directory.queue.front() {
                Some(&next) if next <= id => {
                    directory.queue.pop_front();
                    if let Some(flight) = self.flight.get(&next) {
                        let op = flight.op.clone();
                        let done = self.apply_in_volume(&op, &Coverage::new());
                        if let Some(flight) = self.flight.get_mut(&next) {
                            flight.done = Some(done);
                        }
                    }
                }
                Some(_) | None => return,
            }
        }
    }

    fn new_inode(&mut self, root: usize, inode: Inode) -> InodeId {
        let id = self.next_inode;
        self.next_inode += 1;
        self.inode_roots.insert(id, root);
        self.inodes.insert(id, inode);
        id
    }

    fn dir(&self, inode: InodeId) -> Option<&Directory> {
        match self.inodes.get(&inode) {
            Some(Inode::Dir(dir)) => Some(dir),
            Some(Inode::File(_)) | None => None,
        }
    }

    fn file(&self, inode: InodeId) -> Option<&File> {
        match self.inodes.get(&inode) {
            Some(Inode::File(file)) => Some(file),
            Some(Inode::Dir(_)) | None => None,
        }
    }

    /// Whether all writes to a file have completed, and are synced.
    fn is_file_synced(&self, inode: InodeId) -> bool {
        self.file(inode).is_none_or(|file| file.dirty.is_empty())
            && !self.is_written(inode, 0..u64::MAX)
    }

    fn open_file(&mut self, file: FileId) -> Result<&mut File, DiskError> {
        let inode = self.files.get(&file).ok_or(DiskError::Failed)?;
        match self.inodes.get_mut(inode) {
            Some(Inode::File(file)) => Ok(file),
            Some(Inode::Dir(_)) | None => Err(DiskError::Failed),
        }
    }

    /// An open file that is about to change.
    fn modify(&mut self, file: FileId) -> Result<&mut File, DiskError> {
        let time = self.time;
        let file = self.open_file(file)?;
        file.modified = time;
        Ok(file)
    }

    fn open_dir(&mut self, dir: DirId) -> Result<&mut Directory, DiskError> {
        let inode = self.dirs.get(&dir).ok_or(DiskError::Failed)?;
        match self.inodes.get_mut(inode) {
            Some(Inode::Dir(dir)) => Ok(dir),
            Some(Inode::File(_)) | None => Err(DiskError::Failed),
        }
    }

    /// From now on a directory cannot be created beside one whose name differs only in case, and a
    /// rename takes either name.
    pub fn ignore_case(&mut self) {
        self.ignores_case = true;
    }

    /// The spelling with which `name` is stored, if it exists.
    fn stored_name(&self, dir: DirId, name: &Name) -> Name {
        let is_same = |stored: &&Name| stored.as_str().eq_ignore_ascii_case(name.as_str());
        let inode = self.dirs.get(&dir).filter(|_| self.ignores_case);
        let stored = inode.and_then(|inode| self.dir(*inode)?.now.keys().find(is_same));
        stored.unwrap_or(name).clone()
    }

    fn entry(&mut self, dir: DirId, name: &Name) -> Result<InodeId, DiskError> {
        self.open_dir(dir)?
            .now
            .get(name)
            .copied()
            .ok_or(DiskError::NotFound)
    }

    fn is_dir(&self, inode: InodeId) -> bool {
        self.dir(inode).is_some()
    }

    fn apply(&mut self, op: &DiskOp, coverage: &Coverage) -> Result<DiskDone, DiskError> {
        self.check_capacity(op)?;
        match op {
            DiskOp::MakeDir { parent, name, dir } => {
                let name = &self.stored_name(*parent, name);
                let inode = self.create(*parent, name, Inode::Dir(Directory::default()))?;
                self.dirs.insert(*dir, inode);
                Ok(DiskDone::Done)
            }
            DiskOp::OpenDir { parent, name, dir } => {
                let inode = self.entry(*parent, name)?;
                if !self.is_dir(inode) {
                    return Err(DiskError::Failed);
                }
                self.dirs.insert(*dir, inode);
                Ok(DiskDone::Done)
            }
            DiskOp::CloseDir { dir } => {
                self.dirs.remove(dir);
                Ok(DiskDone::Done)
            }
            DiskOp::RemoveDir { parent, name } => self.remove_dir(*parent, name),
            DiskOp::List { dir, after, limit } => self.page(*dir, after.as_ref(), *limit),
            DiskOp::Create { dir, name, file } => {
                let inode = self.create(
                    *dir,
                    name,
                    Inode::File(File {
                        role: role(name),
                        parent: self.dirs[dir],
                        modified: self.time,
                        ..File::default()
                    }),
                )?;
                self.files.insert(*file, inode);
                Ok(DiskDone::Done)
            }
            DiskOp::Open { dir, name, file } => {
                let inode = self.entry(*dir, name)?;
                let len = self.file(inode).ok_or(DiskError::Failed)?.cache.len() as u64;
                self.files.insert(*file, inode);
                Ok(DiskDone::Opened { len })
            }
            DiskOp::Close { file } => {
                self.files.remove(file);
                Ok(DiskDone::Done)
            }
            DiskOp::Rename { dir, from, to } => {
                let [from, to] = [from, to].map(|name| self.stored_name(*dir, name));
                self.rename(*dir, &from, &to)
            }
            DiskOp::Unlink { dir, name } => {
                let inode = self.entry(*dir, name)?;
                if self.is_dir(inode) {
                    return Err(DiskError::Failed);
                }
                self.release_space(self.taken_by(inode));
                self.open_dir(*dir)?.set(name, None);
                Ok(DiskDone::Done)
            }
            DiskOp::SyncFileSystem { .. } if coverage.is_empty() => Ok(DiskDone::Done),
            DiskOp::SyncDir { .. } | DiskOp::Sync { .. } | DiskOp::SyncFileSystem { .. } => {
                for (inode, upto) in coverage {
                    match self.inodes.get_mut(inode) {
                        Some(Inode::Dir(dir)) => dir.settle(*upto),
                        Some(Inode::File(file)) => file.settle(*upto),
                        None => return Err(DiskError::Failed),
                    }
                }
                Ok(DiskDone::Synced)
            }
            DiskOp::Write { file, at, data } => self.write(*file, *at, data),
            DiskOp::WriteSynced { file, at, data } => self.write_synced(*file, *at, data),
            DiskOp::Read {
                file,
                at,
                len,
                is_direct,
            } => {
                let read = self
                    .open_file(*file)?
                    .read(*at, u64::from(*len), *is_direct)?;
                if *is_direct {
                    self.note_direct_read(*file, *at, read.len());
                }
                Ok(DiskDone::Read(read))
            }
            DiskOp::Truncate { file, len } if self.is_reserve(*file) => {
                self.truncate_reserve(*file, *len)
            }
            DiskOp::Truncate { file, len } => {
                let old = self.open_file(*file)?.used_len();
                self.release_space(old.saturating_sub(*len));
                let target = self.modify(*file)?;
                target.change(Change::Truncate { len: *len });
                Ok(DiskDone::Done)
            }
            DiskOp::SetModified { file, time } => {
                self.open_file(*file)?.modified = self.time.and(Some(*time));
                Ok(DiskDone::Done)
            }
            DiskOp::Allocate { file, len } => self.allocate(*file, *len),
        }
    }

    fn create(&mut self, dir: DirId, name: &Name, inode: Inode) -> Result<InodeId, DiskError> {
        if self.open_dir(dir)?.now.contains_key(name) {
            return Err(DiskError::Exists);
        }
        self.take_space(ENTRY_BYTES)?;
        let parent = self.dirs[&dir];
        let root = self.owner_of(parent, name);
        let inode = self.new_inode(root, inode);
        self.volume.on_created(parent, inode, root);
        self.open_dir(dir)?.set(name, Some(inode));
        Ok(inode)
    }

    fn remove_dir(&mut self, parent: DirId, name: &Name) -> Result<DiskDone, DiskError> {
        let inode = self.entry(parent, name)?;
        match self.dir(inode) {
            None => Err(DiskError::Failed),
            Some(dir) if !dir.now.is_empty() => Err(DiskError::NotEmpty),
            Some(_) => {
                self.open_dir(parent)?.set(name, None);
                Ok(DiskDone::Done)
            }
        }
    }

    fn rename(&mut self, dir: DirId, from: &Name, to: &Name) -> Result<DiskDone, DiskError> {
        let inode = self.entry(dir, from)?;
        if from == to {
            return Ok(DiskDone::Done);
        }
        if let Ok(replaced) = self.entry(dir, to) {
            match (self.is_dir(inode), self.dir(replaced)) {
                (true, Some(target)) if !target.now.is_empty() => return Err(DiskError::NotEmpty),
                (true, Some(_)) | (false, None) => {}
                (true, None) | (false, Some(_)) => return Err(DiskError::Failed),
            }
            self.release_space(self.taken_by(replaced));
        }
        let new_role = role(to);
        if let Some(Inode::File(file)) = self.inodes.get_mut(&inode) {
            file.role = new_role;
        }
        let directory = self.open_dir(dir)?;
        directory.set(to, Some(inode));
        directory.set(from, None);
        Ok(DiskDone::Done)
    }

    fn page(
        &mut self,
        dir: DirId,
        after: Option<&Name>,
        limit: u32,
    ) -> Result<DiskDone, DiskError> {
        let inode = *self.dirs.get(&dir).ok_or(DiskError::Failed)?;
        let directory = self.dir(inode).ok_or(DiskError::Failed)?;
        let is_in_link = self.is_linked(inode);
        let mut remaining = directory
            .now
            .iter()
            .filter(|(name, _)| after.is_none_or(|after| *name > after));
        let entries: Vec<Entry> = remaining
            .by_ref()
            .take(limit as usize)
            .map(|(name, inode)| {
                let file = self.file(*inode);
                Entry {
                    name: name.clone(),
                    dir: file.is_none(),
                    modified: file.and_then(|file| file.modified),
                    is_on_other_device: is_in_link || self.is_linked(*inode),
                    len: file.map_or(0, |file| file.cache.len() as u64),
                }
            })
            .collect();
        let more = remaining.next().is_some();
        Ok(DiskDone::Listed { entries, more })
    }

    fn write(&mut self, file: FileId, at: u64, data: &Parts) -> Result<DiskDone, DiskError> {
        if self.is_reserve(file) {
            self.grow_allocation(file, at + data.len() as u64)?;
            return Ok(DiskDone::Written);
        }
        let len = self.open_file(file)?.used_len();
        let grows = (at + data.len() as u64).saturating_sub(len);
        if let Err(full) = self.take_space(grows) {
            // Write the bytes that fit.
            let free = self.free_bytes.as_mut().map_or(0, std::mem::take);
            let fits = (len + free).saturating_sub(at);
            self.write_prefix(file, at, data, fits);
            return Err(full);
        }
        let target = self.modify(file)?;
        target.change(Change::Write {
            at,
            data: data.clone(),
        });
        Ok(DiskDone::Written)
    }

    fn write_prefix(&mut self, file: FileId, at: u64, data: &Parts, written: u64) {
        let keep = index(written).min(data.len());
        if keep > 0
            && !self.is_reserve(file)
            && let Ok(target) = self.modify(file)
        {
            let prefix = data.to_bytes().slice(..keep);
            target.change(Change::Write {
                at,
                data: Parts::from(prefix),
            });
        }
    }
}

/// The role of a directory entry: its extension, or else its name without digits.
fn role(name: &Name) -> String {
    let name = name.as_str();
    match name.rsplit_once('.') {
        // The directory of a deleted or stray log has a random id there.
        Some(_) if name.ends_with("-delete") => "delete".to_owned(),
        Some(_) if name.ends_with("-stray") => "stray".to_owned(),
        Some((stem, extension)) if !stem.is_empty() => extension.to_owned(),
        Some(_) | None => name.chars().filter(|c| !c.is_ascii_digit()).collect(),
    }
}
