//! Checks two rules of the log at every operation, so that a violation needs no lucky crash.
//!
//! - **A.** Before a log grows, everything that the previous process left unsynced in its directory
//!   and its segments is synced. So are recovery's own changes, which rule B covers.
//! - **B.** A structural change starts only when the previous one is synced, and a segment is created
//!   only when its predecessor is. Nothing is appended until a creation or truncation is synced.
//!   No read overlaps a write in flight.
//!
//! It knows only Kafka's file names, and nothing of the node's state. `preconditions` checks rule C.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use trialog_base::io::{DiskOp, Name};
use trialog_wire::ids::FileId;

use super::{Breach, Change, Disk, Inode, InodeId, OpId, formats};

/// What the current process has done to its logs.
#[derive(Clone, Debug, Default)]
pub(super) struct Rules {
    /// The version of each directory and segment that had unsynced changes when the process started.
    inherited: BTreeMap<InodeId, u64>,
    /// The directory of each segment that is open.
    handles: BTreeMap<FileId, InodeId>,
    /// The directory of each segment that the process has read or begun. Before that, a write beyond
    /// its end is a replay of the journal.
    scanned: BTreeMap<InodeId, InodeId>,
    /// The directories of the logs that have grown.
    grown: BTreeSet<InodeId>,
    /// By directory, the structural operations that may not be synced yet.
    recent: BTreeMap<InodeId, Vec<Structural>>,
}

#[derive(Clone, Debug)]
struct Structural {
    kind: Kind,
    op: OpId,
    target: Target,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Creation,
    Truncation,
    /// The segment is renamed to `.deleted`.
    Deletion,
    /// A compacted segment gets its name.
    Swap,
    /// The segment is unlinked. One change may remove many.
    Removal,
    /// The same for the last segment, which must not come back among new batches.
    TailRemoval,
}

#[derive(Clone, Debug)]
enum Target {
    Entry(Name),
    File(InodeId),
}

/// A broken rule, without the name of the log.
type Violation = String;

fn is_segment(name: &Name) -> bool {
    formats::is_segment(name.as_str())
}

impl Kind {
    fn describe(self) -> &'static str {
        match self {
            Kind::Creation => "the creation of a segment",
            Kind::Truncation => "the truncation of a segment",
            Kind::Deletion => "the deletion of a segment",
            Kind::Swap => "the swap of a compacted segment",
            Kind::Removal => "the removal of a segment",
            Kind::TailRemoval => "the removal of the last segment",
        }
    }
}

impl Disk {
    /// Notes what a new process finds unsynced. A clean shutdown marker says that it may trust all.
    pub(super) fn reset_rules(&mut self) {
        let has_marker = |root| self.inode(root, &[], ".kafka_cleanshutdown").is_some();
        let unsynced = self.inodes.iter().filter_map(|(id, inode)| match inode {
            Inode::Dir(dir) if !dir.changes.is_empty() => Some((*id, dir.version())),
            Inode::File(file) if !file.dirty.is_empty() => Some((*id, file.version())),
            Inode::Dir(_) | Inode::File(_) => None,
        });
        let inherited = unsynced.filter(|(id, _)| !has_marker(self.root_of_inode(*id)));
        self.rules = Rules {
            inherited: inherited.collect(),
            ..Rules::default()
        };
    }

    /// Checks the operation `id`, which writes journal entries for the segments in `journaled`.
    pub(super) fn check_rules(
        &mut self,
        id: OpId,
        op: &DiskOp,
        journaled: &[InodeId],
    ) -> Result<(), Breach> {
        for segment in journaled {
            if let Some(&dir) = self.rules.scanned.get(segment) {
                let result = self.check_append(dir);
                self.report(dir, op, result)?;
            }
        }
        let (dir, result) = match op {
            DiskOp::Open { dir, name, file } if is_segment(name) => {
                self.rules.handles.insert(*file, self.dirs[dir]);
                return Ok(());
            }
            DiskOp::Close { file } => {
                self.rules.handles.remove(file);
                return Ok(());
            }
            DiskOp::Read { file, .. }
            | DiskOp::Write { file, .. }
            | DiskOp::Truncate { file, .. }
                if let Some(&dir) = self.rules.handles.get(file) =>
            {
                (dir, self.check_segment_op(id, op, dir, self.files[file]))
            }
            DiskOp::Create { dir, name, file } if is_segment(name) => {
                let dir = self.dirs[dir];
                self.rules.handles.insert(*file, dir);
                let follows = self.check_predecessor(dir, name);
                let begins = self.begin(dir, Kind::Creation, id, Target::Entry(name.clone()));
                (dir, follows.and(begins))
            }
            DiskOp::Rename { dir, to, .. } if is_segment(to) => {
                let dir = self.dirs[dir];
                (
                    dir,
                    self.begin(dir, Kind::Swap, id, Target::Entry(to.clone())),
                )
            }
            DiskOp::Rename { dir, from, .. } if is_segment(from) => {
                let dir = self.dirs[dir];
                (
                    dir,
                    self.begin(dir, Kind::Deletion, id, Target::Entry(from.clone())),
                )
            }
            DiskOp::Unlink { dir, name } if is_segment(name) => {
                let dir = self.dirs[dir];
                let last = self
                    .dir(dir)
                    .and_then(|dir| dir.now.keys().rfind(|name| is_segment(name)));
                let kind = if last == Some(name) {
                    Kind::TailRemoval
                } else {
                    Kind::Removal
                };
                (dir, self.begin(dir, kind, id, Target::Entry(name.clone())))
            }
            // A clean shutdown and a move end with this.
            DiskOp::CloseDir { dir } => {
                let dir = self.dirs[dir];
                (dir, self.require_synced(dir, |_| true))
            }
            DiskOp::MakeDir { .. }
            | DiskOp::OpenDir { .. }
            | DiskOp::RemoveDir { .. }
            | DiskOp::List { .. }
            | DiskOp::Create { .. }
            | DiskOp::Open { .. }
            | DiskOp::Rename { .. }
            | DiskOp::Unlink { .. }
            | DiskOp::SyncDir { .. }
            | DiskOp::SyncFileSystem { .. }
            | DiskOp::Write { .. }
            | DiskOp::WriteSynced { .. }
            | DiskOp::Read { .. }
            | DiskOp::Truncate { .. }
            | DiskOp::Allocate { .. }
            | DiskOp::SetModified { .. }
            | DiskOp::Sync { .. } => return Ok(()),
        };
        self.report(dir, op, result)
    }

    fn check_segment_op(
        &mut self,
        id: OpId,
        op: &DiskOp,
        dir: InodeId,
        segment: InodeId,
    ) -> Result<(), Violation> {
        if matches!(op, DiskOp::Read { .. } | DiskOp::Write { at: 0, .. }) {
            self.rules.scanned.insert(segment, dir);
        }
        let len = self.file(segment).map_or(0, |file| file.cache.len() as u64);
        match op {
            DiskOp::Read { at, len, .. } if self.is_written(segment, *at..at + u64::from(*len)) => {
                Err("it reads bytes that are being written".to_owned())
            }
            DiskOp::Truncate { .. } => self.begin(dir, Kind::Truncation, id, Target::File(segment)),
            DiskOp::Write { at, .. } if *at >= len && self.rules.scanned.contains_key(&segment) => {
                self.check_append(dir)
            }
            DiskOp::MakeDir { .. }
            | DiskOp::OpenDir { .. }
            | DiskOp::CloseDir { .. }
            | DiskOp::RemoveDir { .. }
            | DiskOp::List { .. }
            | DiskOp::Create { .. }
            | DiskOp::Open { .. }
            | DiskOp::Close { .. }
            | DiskOp::Rename { .. }
            | DiskOp::Unlink { .. }
            | DiskOp::SyncDir { .. }
            | DiskOp::SyncFileSystem { .. }
            | DiskOp::Write { .. }
            | DiskOp::WriteSynced { .. }
            | DiskOp::Read { .. }
            | DiskOp::Allocate { .. }
            | DiskOp::SetModified { .. }
            | DiskOp::Sync { .. } => Ok(()),
        }
    }

    /// Whether a write to these bytes of a segment is in flight.
    pub(super) fn is_written(&self, segment: InodeId, bytes: Range<u64>) -> bool {
        self.flight.values().any(|flight| {
            let DiskOp::Write { file, at, data } = &flight.op else {
                return false;
            };
            self.files.get(file) == Some(&segment)
                && *at < bytes.end
                && bytes.start < at + data.len() as u64
        })
    }

    fn check_append(&mut self, dir: InodeId) -> Result<(), Violation> {
        self.require_synced(dir, |kind| {
            matches!(kind, Kind::Creation | Kind::Truncation | Kind::TailRemoval)
        })?;
        if !self.rules.grown.insert(dir) {
            return Ok(());
        }
        let Some(directory) = self.dir(dir) else {
            return Ok(());
        };
        let is_unsynced = |inode, settled| {
            self.rules
                .inherited
                .get(inode)
                .is_some_and(|version| settled < *version)
        };
        if is_unsynced(&dir, directory.settled) {
            return Err("it grows before the directory that a crash has left is synced".to_owned());
        }
        for (name, inode) in directory.now.iter().filter(|(name, _)| is_segment(name)) {
            if self
                .file(*inode)
                .is_some_and(|file| is_unsynced(inode, file.settled))
            {
                return Err(format!(
                    "it grows before {name}, which a crash has left, is synced"
                ));
            }
        }
        Ok(())
    }

    fn check_predecessor(&mut self, dir: InodeId, name: &Name) -> Result<(), Violation> {
        let earlier = self
            .dir(dir)
            .map(|directory| directory.now.range(..name.clone()));
        let previous = earlier.and_then(|mut earlier| earlier.rfind(|(name, _)| is_segment(name)));
        let Some((previous, inode)) = previous else {
            return Ok(());
        };
        if !self.is_file_synced(*inode) {
            return Err(format!("it gets a new segment before {previous} is synced"));
        }
        self.check_append(dir)
    }

    fn begin(
        &mut self,
        dir: InodeId,
        kind: Kind,
        op: OpId,
        target: Target,
    ) -> Result<(), Violation> {
        let removes = |kind| matches!(kind, Kind::Removal | Kind::TailRemoval);
        let result = self.require_synced(dir, |other| !(removes(kind) && removes(other)));
        self.rules
            .recent
            .entry(dir)
            .or_default()
            .push(Structural { kind, op, target });
        result
    }

    /// Requires that the log's structural operations of the `matching` kinds are synced.
    fn require_synced(
        &mut self,
        dir: InodeId,
        matching: impl Fn(Kind) -> bool,
    ) -> Result<(), Violation> {
        let Some(mut recent) = self.rules.recent.remove(&dir) else {
            return Ok(());
        };
        recent.retain(|change| self.is_unsynced(dir, change));
        let conflict = recent
            .iter()
            .map(|change| change.kind)
            .find(|kind| matching(*kind));
        if !recent.is_empty() {
            self.rules.recent.insert(dir, recent);
        }
        conflict.map_or(Ok(()), |kind| {
            Err(format!("it continues before {} is synced", kind.describe()))
        })
    }

    fn is_unsynced(&self, dir: InodeId, change: &Structural) -> bool {
        self.flight.contains_key(&change.op)
            || match &change.target {
                Target::Entry(name) => self
                    .dir(dir)
                    .is_some_and(|dir| dir.changes.iter().any(|(changed, _)| changed == name)),
                Target::File(inode) => self.file(*inode).is_some_and(|file| {
                    file.dirty
                        .iter()
                        .any(|change| matches!(change, Change::Truncate { .. }))
                }),
            }
    }

    /// Only `topic-partition` is a log. The copy of a move and a deleted log may be in any state.
    fn report(
        &self,
        dir: InodeId,
        op: &DiskOp,
        result: Result<(), Violation>,
    ) -> Result<(), Breach> {
        let Err(violation) = result else {
            return Ok(());
        };
        let root = self.walk(self.root_of_inode(dir), &[]);
        let entry = root.and_then(|root| root.now.iter().find(|(_, inode)| **inode == dir));
        match entry {
            Some((name, _)) if formats::is_log(name.as_str()) => Err(format!(
                "{name} breaks a rule of the log: {violation}: {}",
                self.describe(op)
            )),
            Some(_) | None => Ok(()),
        }
    }
}
