//! A directory in all the states that a power loss can leave now.

use trialog_base::io::{DiskOp, Name};

use crate::damage::Kind;
use crate::disk::formats::{self, Batch, TRUNCATION, Truncation, is_log, split_name};
use crate::disk::{Directory, Disk, File, InodeId};

#[derive(Clone, Copy)]
pub(super) struct Folder<'a> {
    pub disk: &'a Disk,
    pub inode: InodeId,
    pub dir: &'a Directory,
}

/// Stands for a directory that no name leads to any more.
static GONE: Directory = Directory::EMPTY;

impl<'a> Folder<'a> {
    pub fn of(disk: &'a Disk, inode: InodeId) -> Folder<'a> {
        let dir = disk.dir(inode).unwrap_or(&GONE);
        Folder { disk, inode, dir }
    }

    /// The log directory to which it belongs.
    pub fn root(self) -> Folder<'a> {
        let root = self.disk.roots.get(self.disk.root_of_inode(self.inode));
        Folder::of(self.disk, root.copied().unwrap_or(InodeId::MAX))
    }

    /// All log directories of the disk.
    pub fn roots(self) -> impl Iterator<Item = Folder<'a>> {
        (self.disk.roots.iter()).map(move |root| Folder::of(self.disk, *root))
    }

    /// Its name in its log directory. That and the journal's folder have an empty one.
    pub fn name(self) -> &'a str {
        self.root().name_of(self.inode).map_or("", Name::as_str)
    }

    pub fn name_of(self, inode: InodeId) -> Option<&'a Name> {
        let mut entries = self.dir.now.iter();
        entries.find_map(|(name, entry)| (*entry == inode).then_some(name))
    }

    pub fn synced_name_of(self, inode: InodeId) -> Option<&'a Name> {
        let mut entries = self.dir.durable.iter();
        entries.find_map(|(name, entry)| (*entry == inode).then_some(name))
    }

    pub fn is_log(self) -> bool {
        is_log(self.name())
    }

    pub fn is_metadata(self) -> bool {
        self.name() == "__cluster_metadata-0"
    }

    pub fn path(self, name: &Name) -> String {
        match self.name() {
            "" => name.to_string(),
            folder => format!("{folder}/{name}"),
        }
    }

    pub fn kind_of(self, name: &Name) -> Option<Kind> {
        Kind::of(&self.path(name))
    }

    /// The log of this name, unless its creation, its arrival or its departure is in progress.
    pub fn log(self, name: &str) -> Option<Folder<'a>> {
        let log = Folder::of(self.disk, self.stable(name).filter(|_| is_log(name))?);
        log.survives("partition.metadata").then_some(log)
    }

    /// Each such log of a log directory.
    pub fn logs(self) -> impl Iterator<Item = (&'a str, Folder<'a>)> {
        (self.names()).filter_map(move |name| Some((name, self.log(name)?)))
    }

    /// The names that the process sees.
    pub fn names(self) -> impl DoubleEndedIterator<Item = &'a str> {
        self.dir.now.keys().map(Name::as_str)
    }

    /// The names that may exist after a power loss, some of them twice.
    pub fn possible_names(self) -> impl Iterator<Item = &'a str> {
        let added = self.dir.changes.iter().filter(|(_, inode)| inode.is_some());
        let names = self.dir.durable.keys().chain(added.map(|(name, _)| name));
        names.map(Name::as_str)
    }

    pub fn may_exist(self, name: &str) -> bool {
        self.versions(name).any(|version| version.is_some())
    }

    /// Whether every power loss leaves some version of `name`.
    pub fn survives(self, name: &str) -> bool {
        !self.is_being_removed(name) && self.versions(name).all(|version| version.is_some())
    }

    /// The inode that every power loss leaves under `name`.
    pub fn stable(self, name: &str) -> Option<InodeId> {
        let mut versions = self.versions(name);
        let inode = versions.next().flatten()?;
        (versions.all(|version| version == Some(inode)) && !self.is_being_removed(name))
            .then_some(inode)
    }

    pub fn stable_file(self, name: &str) -> Option<&'a File> {
        self.disk.file(self.stable(name)?)
    }

    /// The file that the process sees.
    pub fn file(self, name: &str) -> Option<&'a File> {
        self.disk.file(*self.dir.now.get(&Name::new(name)?)?)
    }

    /// The synced content of each version of a file. It is empty for a missing one.
    pub fn contents(self, name: &str) -> impl Iterator<Item = &'a [u8]> {
        let files = self.versions(name).map(move |inode| self.disk.file(inode?));
        files.map(|file| file.map_or(&[][..], |file| &file.durable))
    }

    /// Each version of `trialog-truncation`.
    pub fn truncations(self) -> impl Iterator<Item = Truncation> {
        self.contents(TRUNCATION).map(formats::truncation)
    }

    /// Whether a truncation may have changed the log, and not yet the files that describe it.
    pub fn may_be_truncating(self) -> bool {
        self.truncations().any(|file| file.pending.is_some())
    }

    /// The base offset and the name of each segment that the process sees.
    pub fn segments(self) -> impl DoubleEndedIterator<Item = (i64, &'a str)> {
        (self.names()).filter_map(|name| Some((formats::segment_base(name)?, name)))
    }

    /// The lowest base offset of a segment that may exist after a power loss.
    pub fn lowest_possible_base(self) -> i64 {
        let bases = self.possible_names().filter_map(formats::segment_base);
        bases.min().unwrap_or(0)
    }

    /// The base offset and the inode of the last segment whose name is synced.
    pub fn last_synced_segment(self) -> Option<(i64, InodeId)> {
        let mut entries = self.dir.durable.iter().rev();
        entries.find_map(|(name, inode)| Some((formats::segment_base(name.as_str())?, *inode)))
    }

    /// The end offset of the batches in synced segments.
    pub fn synced_end(self) -> i64 {
        let Some((base, inode)) = self.last_synced_segment() else {
            return 0;
        };
        let end = self.disk.file(inode).and_then(|file| end_of(&file.durable));
        end.unwrap_or(base)
    }

    /// Whether a file with this suffix survives whose name begins with `offset` or a higher one.
    pub fn keeps_from(self, offset: i64, suffix: &str) -> bool {
        self.names().any(|name| {
            split_name(name).is_some_and(|(at, rest)| at >= offset && rest.ends_with(suffix))
                && self.survives(name)
        })
    }

    /// The durable entry of `name`, and then its unsynced changes.
    fn versions(self, name: &str) -> impl Iterator<Item = Option<InodeId>> {
        let durable = Name::new(name).and_then(|name| self.dir.durable.get(&name).copied());
        let changes = self.dir.changes.iter();
        let changes = changes.filter(move |(changed, _)| changed.as_str() == name);
        std::iter::once(durable).chain(changes.map(|(_, inode)| *inode))
    }

    /// Whether an unlink or a rename of `name` is in flight.
    pub fn is_being_removed(self, name: &str) -> bool {
        let mut queued = (self.dir.queue.iter()).filter_map(|id| self.disk.flight.get(id));
        queued.any(|flight| {
            matches!(&flight.op, DiskOp::Unlink { name: from, .. } | DiskOp::Rename { from, .. }
                if from.as_str() == name)
        })
    }
}

/// The end offset of the last batch of a segment.
pub(super) fn end_of(segment: &[u8]) -> Option<i64> {
    let last = formats::batches(segment, 0).last();
    last.map(|Batch { end, .. }| end.offset)
}
