//! Mirrors the files of a log in its future directory, one disk operation at a time.
//!
//! A pass lists the log's directory, removes the copies of deleted files, copies what is new, and syncs it. Segments only grow, so a pass
//! continues where the previous one stopped. Files that the log rewrites under the same name are copied only by the last pass.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use trialog_base::collect::set_of;
use trialog_base::io::{Cx, DiskDone, DiskError, DiskOp, Entry, Name};
use trialog_base::mutate;
use trialog_base::time::WallMs;
use trialog_wire::ids::{FileId, Offset};

use crate::disk::{DiskResult, Folder, Io, Step};
use crate::format::checkpoint::PARTITION_METADATA;
use crate::format::checksum_marker::ChecksumMarker;
use crate::format::length_marker::LengthMarker;
use crate::format::names::{
    LEFTOVER_SUFFIXES, LOG, file_name, parse_file_name, parse_topic_marker,
};
use crate::instrumentation::Mutant;
use crate::partition::Log;

/// The copies are synced after this many bytes or files, so that no sync delays the destination's other logs for long.
const UNSYNCED_BYTES_MAX: u64 = 16 << 20;
const UNSYNCED_FILES_MAX: usize = 32;

#[derive(Clone, Debug)]
pub(super) struct Copier {
    pub(super) future: Folder,
    pub(super) name: Name,
    is_open: bool,
    /// The files in the future directory, each with the number of bytes that equal the original. `None`: it must be copied again.
    copies: BTreeMap<Name, Option<u64>>,
    /// The bytes of segments among them.
    pub(super) segment_bytes: u64,
    actions: VecDeque<Action>,
    in_flight: Option<Action>,
    /// The log is held, and this pass copies everything.
    is_last_pass: bool,
    listing: Vec<Entry>,
    transfer: Option<Transfer>,
    /// Open copies with unsynced changes.
    unsynced: Vec<FileId>,
    unsynced_bytes: u64,
    /// After the last pass: the open copies of the log's open segments.
    reopened: Vec<(Offset, FileId)>,
}

#[derive(Clone, Debug)]
enum Action {
    MakeFuture,
    OpenFuture,
    ListFuture(Option<Name>),
    ListOriginal(Option<Name>),
    Remove(Name),
    OpenOriginal(Entry),
    /// Creates or opens the copy.
    OpenCopy,
    Read,
    Write(Bytes),
    SetModified(FileId, WallMs),
    SyncFiles,
    SyncEntries(Folder),
    Reopen(Offset, FileId),
}

/// The file that is being copied.
#[derive(Clone, Debug)]
struct Transfer {
    entry: Entry,
    original: FileId,
    is_open: bool,
    copy: FileId,
    position: u64,
    len: u64,
    /// The original was replaced meanwhile.
    is_stale: bool,
}

/// An operation has failed.
pub(super) struct Failure {
    pub(super) error: DiskError,
    pub(super) is_of_original: bool,
}

impl Action {
    fn uses_original(&self) -> bool {
        matches!(
            self,
            Action::ListOriginal(_) | Action::OpenOriginal(_) | Action::Read
        )
    }
}

impl Copier {
    /// Its first actions create the future directory or, if it `exists`, list its files as outdated.
    pub(super) fn new(future: Folder, name: Name, exists: bool) -> Copier {
        let mut actions = match exists {
            true => VecDeque::from([Action::OpenFuture, Action::ListFuture(None)]),
            false => VecDeque::from([Action::MakeFuture]),
        };
        actions.push_back(Action::SyncEntries(future.parent()));
        Copier {
            future,
            name,
            is_open: false,
            copies: BTreeMap::new(),
            segment_bytes: 0,
            actions,
            in_flight: None,
            is_last_pass: false,
            listing: Vec::new(),
            transfer: None,
            unsynced: Vec::new(),
            unsynced_bytes: 0,
            reopened: Vec::new(),
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.in_flight.is_some()
    }

    pub(super) fn is_done(&self) -> bool {
        self.actions.is_empty() && !self.is_busy()
    }

    /// The bytes of a segment that equal the original.
    pub(super) fn copied_bytes(&self, base: Offset) -> u64 {
        let copied = self.copies.get(&file_name(base, LOG));
        copied.copied().flatten().unwrap_or(0)
    }

    pub(super) fn start_pass(&mut self, is_last: bool) {
        self.is_last_pass = is_last;
        self.actions.push_back(Action::ListOriginal(None));
    }

    /// Drops the rest of the pass, except for the sync. No operation may be in flight.
    pub(super) fn interrupt(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        self.end_transfer(cx, io);
        for (_, file) in self.reopened.drain(..) {
            io.ops.close(cx, file);
        }
        (self.is_last_pass, self.listing) = (false, Vec::new());
        self.actions.clear();
        self.actions
            .extend((!self.unsynced.is_empty()).then_some(Action::SyncFiles));
    }

    /// Closes every handle. No operation may be in flight.
    pub(super) fn close(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        self.interrupt(cx, io);
        for file in self.unsynced.drain(..) {
            io.ops.close(cx, file);
        }
        if std::mem::take(&mut self.is_open) {
            io.ops.detach(cx, self.future.close());
        }
    }

    /// Gives the handles of the future directory and of the open segments to the log.
    pub(super) fn hand_over(&mut self) -> Vec<(Offset, FileId)> {
        self.is_open = false;
        std::mem::take(&mut self.reopened)
    }

    /// The log has replaced its indexes and snapshots from offset `from` on and, with `segments`, its segments too.
    pub(super) fn invalidate(&mut self, from: Offset, segments: bool) {
        let is_replaced = |name: &Name| {
            parse_file_name(name.as_str())
                .is_some_and(|(offset, suffix)| offset >= from && (segments || suffix != LOG))
        };
        let later = self.copies.range(file_name(from, "")..);
        let replaced: Vec<Name> = later
            .map(|(name, _)| name)
            .filter(|name| is_replaced(name))
            .cloned()
            .collect();
        for name in replaced {
            self.record(name, None);
        }
        if let Some(transfer) = &mut self.transfer {
            transfer.is_stale |= is_replaced(&transfer.entry.name);
        }
    }

    /// If the next operation is a read of at most `chunk` bytes, its length.
    pub(super) fn next_read(&self, chunk: u64) -> Option<u64> {
        let transfer = self.transfer.as_ref()?;
        matches!(self.actions.front(), Some(Action::Read))
            .then(|| chunk.min(transfer.len - transfer.position))
    }

    /// The next operation, and whether it uses the log's own files. [`Copier::complete`] must follow.
    pub(super) fn next_op(&mut self, io: &mut Io, log: &Log, chunk: u64) -> Option<(DiskOp, bool)> {
        let len = self.next_read(chunk).unwrap_or(0) as u32;
        let action = self.actions.pop_front()?;
        let (future, original) = (self.future, log.identity().folder);
        let op = match (&action, &self.transfer) {
            (Action::MakeFuture, _) => DiskOp::MakeDir {
                parent: future.root,
                name: self.name.clone(),
                dir: future.handle,
            },
            (Action::OpenFuture, _) => future.open_as(self.name.clone()),
            (Action::ListFuture(after), _) => future.list(after.clone()),
            (Action::ListOriginal(after), _) => original.list(after.clone()),
            (Action::Remove(name), _) => future.unlink(name.clone()).op,
            (Action::OpenOriginal(entry), _) => {
                let file = io.ops.new_file();
                self.transfer = Some(Transfer {
                    entry: entry.clone(),
                    original: file,
                    is_open: false,
                    copy: io.ops.new_file(),
                    position: 0,
                    len: 0,
                    is_stale: false,
                });
                original.open(entry.name.clone(), file)
            }
            (Action::OpenCopy, Some(transfer)) => match transfer.position {
                0 => future.create(transfer.entry.name.clone(), transfer.copy).op,
                _ => future.open(transfer.entry.name.clone(), transfer.copy),
            },
            (Action::Read, Some(transfer)) => DiskOp::Read {
                file: transfer.original,
                at: transfer.position,
                len,
                is_direct: false,
            },
            (Action::Write(data), Some(transfer)) => {
                Step::write(transfer.copy, transfer.position, data.clone()).op
            }
            (Action::OpenCopy | Action::Read | Action::Write(_), None) => {
                unreachable!("a transfer outlives its actions")
            }
            (&Action::SetModified(file, time), _) => DiskOp::SetModified { file, time },
            (Action::SyncFiles, _) => future.sync_files(self.unsynced.clone()).op,
            (Action::SyncEntries(folder), _) => DiskOp::SyncDir { dir: folder.handle },
            (Action::Reopen(base, file), _) => future.open(file_name(*base, LOG), *file),
        };
        Some((op, self.in_flight.insert(action).uses_original()))
    }

    /// Takes the result of the operation in flight. `log` is `None` once the move has ended, when only the handles matter.
    pub(super) fn complete(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        log: Option<&Log>,
        result: DiskResult,
    ) -> Result<(), Failure> {
        let Some(action) = self.in_flight.take() else {
            return Ok(());
        };
        let is_of_original = action.uses_original();
        let fail = |error| Failure {
            error,
            is_of_original,
        };
        match (action, result) {
            (Action::Remove(name), Ok(_) | Err(DiskError::NotFound)) => {
                self.record(name.clone(), None);
                self.copies.remove(&name);
            }
            // Retention has deleted the file.
            (Action::OpenOriginal(_), Err(DiskError::NotFound)) if !self.is_last_pass => {
                self.transfer = None
            }
            (_, Err(error)) => return Err(fail(error)),
            (Action::MakeFuture | Action::OpenFuture, _) => self.is_open = true,
            (Action::ListFuture(_), Ok(DiskDone::Listed { entries, more })) => {
                if let Some(last) = entries.last().filter(|_| more) {
                    self.actions
                        .push_front(Action::ListFuture(Some(last.name.clone())));
                }
                let files = entries.into_iter().filter(|entry| !entry.dir);
                self.copies.extend(files.map(|entry| (entry.name, None)));
            }
            (Action::ListOriginal(_), Ok(DiskDone::Listed { entries, more })) => {
                let after = entries.last().filter(|_| more).map(|e| e.name.clone());
                self.listing.extend(entries);
                match (after, log) {
                    (None, Some(log)) => self.plan_pass(io, log),
                    (after, _) => self.actions.push_front(Action::ListOriginal(after)),
                }
            }
            (Action::OpenOriginal(_), Ok(DiskDone::Opened { len })) => self.on_opened(cx, log, len),
            (Action::OpenCopy, _) => {
                self.unsynced
                    .extend(self.transfer.as_ref().map(|transfer| transfer.copy));
                self.on_written(cx, io, 0);
            }
            (Action::Read, Ok(DiskDone::Read(data))) if !data.is_empty() => {
                self.actions.push_front(Action::Write(data))
            }
            // The log has removed outdated entries from the end of an index file.
            (Action::Read, Ok(_))
                if !self.is_last_pass
                    && let Some(transfer) = &mut self.transfer
                    && segment_base(&transfer.entry.name).is_none() =>
            {
                (transfer.is_stale, transfer.len) = (true, transfer.position);
                self.on_written(cx, io, 0);
            }
            (Action::Write(data), _) => self.on_written(cx, io, data.len() as u64),
            (Action::SyncFiles, _) => {
                let current = self.transfer.as_ref().map(|transfer| transfer.copy);
                for file in self.unsynced.extract_if(.., |file| Some(*file) != current) {
                    io.ops.close(cx, file);
                }
                self.unsynced_bytes = 0;
            }
            (Action::Reopen(base, file), _) => self.reopened.push((base, file)),
            (Action::SetModified(..) | Action::SyncEntries(_), _) => {}
            // The original is shorter than the log believes.
            _ => return Err(fail(DiskError::Failed)),
        }
        while matches!(self.actions.front(), Some(Action::SyncFiles)) && self.unsynced.is_empty() {
            self.actions.pop_front();
        }
        mutate!(cx.mutants, Mutant::MoveWithoutSync
            if matches!(self.actions.front(), Some(Action::SyncFiles)) => {
            while matches!(self.actions.front(), Some(Action::SyncFiles)) {
                self.actions.pop_front();
            }
        });
        Ok(())
    }

    fn plan_pass(&mut self, io: &mut Io, log: &Log) {
        let mut files: Vec<(Entry, u64)> = Vec::new();
        for entry in std::mem::take(&mut self.listing) {
            let text = entry.name.as_str();
            let len = match segment_base(&entry.name) {
                _ if LengthMarker::parse(text).is_some()
                    || ChecksumMarker::parse(text).is_some() =>
                {
                    self.is_last_pass.then_some(0)
                }
                _ if entry.dir || LEFTOVER_SUFFIXES.iter().any(|end| text.ends_with(end)) => None,
                Some(base) => log.written_bytes(base),
                None if !self.is_last_pass && log.is_growing_index(text) => None,
                None => (self.is_last_pass || is_stable(text)).then_some(entry.len),
            };
            files.extend(len.map(|len| (entry, len)));
        }
        // Apache Kafka does not start if a future directory lacks `partition.metadata`, so that file comes before the segments.
        files.sort_by_key(|(entry, _)| parse_file_name(entry.name.as_str()).is_some());
        let names: BTreeSet<&Name> = set_of(files.iter().map(|(entry, _)| &entry.name));
        let deleted = self.copies.keys().filter(|name| !names.contains(name));
        self.actions.extend(deleted.cloned().map(Action::Remove));
        let queued = self.actions.len();
        for (entry, len) in files {
            if !is_stable(entry.name.as_str()) || self.copies.get(&entry.name) != Some(&Some(len)) {
                self.actions.push_back(Action::OpenOriginal(entry));
            }
        }
        if self.actions.len() > queued {
            self.actions.push_back(Action::SyncFiles);
        }
        if self.is_last_pass {
            self.actions.push_back(Action::SyncEntries(self.future));
            let reopen = |base| Action::Reopen(base, io.ops.new_file());
            self.actions.extend(log.open_segments().map(reopen));
        }
    }

    fn on_opened(&mut self, cx: &mut Cx<'_>, log: Option<&Log>, file_len: u64) {
        let Some(transfer) = &mut self.transfer else {
            return;
        };
        let name = &transfer.entry.name;
        (transfer.is_open, transfer.len) = (true, file_len);
        let copied = self.copies.get(name);
        if let Some(base) = segment_base(name) {
            transfer.len = log.and_then(|log| log.written_bytes(base)).unwrap_or(0);
            // The segment may have grown since the listing, so the time of that is too early.
            let arrival = log.and_then(|log| log.arrival(base));
            mutate!(cx.mutants, Mutant::DateMovedSegmentByListing
                if transfer.len > transfer.entry.len => let arrival = transfer.entry.modified);
            transfer.entry.modified = arrival;
            let copied = copied.copied().flatten();
            transfer.position = copied.filter(|len| *len <= transfer.len).unwrap_or(0);
        }
        self.actions.push_front(Action::OpenCopy);
        if transfer.position == 0 && copied.is_some() {
            self.actions.push_front(Action::Remove(name.clone()));
        }
    }

    fn on_written(&mut self, cx: &mut Cx<'_>, io: &mut Io, bytes: u64) {
        let Some(transfer) = &mut self.transfer else {
            return;
        };
        transfer.position += bytes;
        let (name, copy) = (transfer.entry.name.clone(), transfer.copy);
        let copied = (!transfer.is_stale).then_some(transfer.position);
        let is_complete = transfer.position >= transfer.len;
        // Retention counts from this time.
        let modified = transfer.entry.modified;
        let modified = modified.filter(|_| is_complete && segment_base(&name).is_some());
        self.record(name, copied);
        match is_complete {
            true => self.end_transfer(cx, io),
            false => self.actions.push_front(Action::Read),
        }
        self.unsynced_bytes += bytes;
        if self.unsynced_bytes >= cx.chunks.bytes(UNSYNCED_BYTES_MAX)
            || (is_complete && self.unsynced.len() >= cx.chunks.items(UNSYNCED_FILES_MAX))
        {
            self.actions.push_front(Action::SyncFiles);
        }
        if let Some(time) = modified {
            self.actions.push_front(Action::SetModified(copy, time));
        }
    }

    fn end_transfer(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if let Some(transfer) = self.transfer.take().filter(|transfer| transfer.is_open) {
            io.ops.close(cx, transfer.original);
        }
    }

    fn record(&mut self, name: Name, copied: Option<u64>) {
        let is_segment = segment_base(&name).is_some();
        let before = self.copies.insert(name, copied).flatten();
        if is_segment {
            self.segment_bytes = self.segment_bytes + copied.unwrap_or(0) - before.unwrap_or(0);
        }
    }
}

fn segment_base(name: &Name) -> Option<Offset> {
    let (base, suffix) = parse_file_name(name.as_str())?;
    (suffix == LOG).then_some(base)
}

/// Whether a file changes only in ways that [`Copier::invalidate`] reports.
fn is_stable(name: &str) -> bool {
    name == PARTITION_METADATA
        || parse_topic_marker(name).is_some()
        || parse_file_name(name).is_some()
        || LengthMarker::parse(name).is_some()
        || ChecksumMarker::parse(name).is_some()
}
