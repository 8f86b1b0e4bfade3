//! Rule C: checks what must be durable whenever the node destroys a file, or writes something that a
//! later recovery trusts. So a violation needs no lucky power loss.
//!
//! Each check runs when the operation is issued, and must hold in every state that a power loss can
//! leave at that moment. It knows the names and formats of the files, and nothing of the node.
//!
//! | The node | only once this is durable |
//! |---|---|
//! | gives a file its final name | Its content |
//! | renames a segment to `.deleted` | The next segment's name, the removal of its length marker, and a later snapshot of its producers or metadata |
//! | unlinks a segment, or truncates its marked batches | A pending truncation of those batches, or the compacted segment that covers them |
//! | renames a compacted segment over the old one | The `.swap` files, the limit of gaps, the removal of the length markers, and a synced offset that voids the journal's entries |
//! | renames or unlinks a `.swap` index | The compacted segment's name, and the removal of the segments that it covers |
//! | unlinks a producer snapshot or a transaction index | The removal of its segment, or a pending truncation. In a swap, a later snapshot. An index needs nothing if recovery would rebuild it, or if it has no marker of its segment. |
//! | unlinks a metadata snapshot, or empties the metadata log | A snapshot that the log continues |
//! | writes index entries, a length marker, a recovery snapshot or a journal mark | The batches and index entries that it describes |
//! | checkpoints a recovery point | The batches, leader epochs and indexes below it |
//! | lowers a recovery point or a log start offset | A pending truncation. For the start, the removal of the segments below it also does. |
//! | completes the creation of a log | Checkpoints without the offsets of an earlier log of that name |
//! | writes a journal entry | The log's journal marker, and the lock in `meta.properties` |
//! | unlinks a journal marker, or records a truncation | The log's journaled batches, in their segments |
//! | reuses or unlinks a journal file | Its batches in their segments, a recovery point or another mark for each mark, and its logs in a manifest |
//! | unlinks a journal file | A manifest without it, or the clean shutdown marker. For an inherited file, the removal of its journal markers. |
//! | creates the clean shutdown marker | Every file and name of every log, and recovery points at their ends |
//! | unlinks that marker | A new journal file, and the removal of the old ones |
//! | writes a journal record or a segment | The removal of that marker |
//! | unlocks `meta.properties` | The removal of the journal |
//! | renames a `-future` directory to its log | All its files, with every batch of the original |
//! | syncs the rename of the original to `-delete` | That rename |
//! | unlinks a file of a deleted log | The rename of its directory, or else what the same unlink needs in a log |
//! | unlinks a segment of a stray | Its tail files |
//!
//! Checkpoints and other files that the node replaces atomically are never unlinked. Damage can take
//! away what the node has made durable, so a disk is checked only until its first damage.

/// Returns the unmet precondition unless `$holds`.
macro_rules! require {
    ($holds:expr, $($message:tt)+) => {
        if !$holds {
            return Err(format!($($message)+));
        }
    };
}

mod checkpoints;
mod folder;
mod journal_files;
mod log_directories;
mod segments;
mod side_files;

use std::collections::BTreeMap;

use trialog_base::io::{DiskOp, Name, Parts};
use trialog_wire::ids::FileId;

use super::{Breach, Disk, InodeId, formats};
use crate::damage::Kind;
use folder::Folder;
pub(super) use journal_files::Marks;

/// The error completes the sentence "the node does this, but".
type Checked = Result<(), String>;

/// What the current process has done.
#[derive(Clone, Debug, Default)]
pub(super) struct Preconditions {
    /// It has inherited the inodes below this one.
    first_inode: InodeId,
    /// The open handle through which it has changed each index file.
    index_writers: BTreeMap<InodeId, FileId>,
}

impl Preconditions {
    pub(super) fn new(first_inode: InodeId) -> Preconditions {
        Preconditions {
            first_inode,
            index_writers: BTreeMap::new(),
        }
    }
}

impl Disk {
    /// Checks an operation that writes journal entries for the segments in `journaled`.
    pub(super) fn check_preconditions(
        &mut self,
        op: &DiskOp,
        journaled: &[InodeId],
    ) -> Result<(), Breach> {
        if self.was_damaged {
            return Ok(());
        }
        match op {
            DiskOp::Unlink { dir, name } => {
                let folder = Folder::of(self, self.dirs[dir]);
                check_unlink(folder, name)
                    .map_err(|unmet| format!("the node unlinks {}, but {unmet}", folder.path(name)))
            }
            DiskOp::Rename { dir, from, to } => {
                let folder = Folder::of(self, self.dirs[dir]);
                check_rename(folder, from, to).map_err(|unmet| {
                    format!(
                        "the node renames {} to {to}, but {unmet}",
                        folder.path(from)
                    )
                })
            }
            DiskOp::Create { dir, name, .. } => {
                let folder = Folder::of(self, self.dirs[dir]);
                check_creation(folder, name.as_str())
                    .map_err(|unmet| format!("the node creates {}, but {unmet}", folder.path(name)))
            }
            DiskOp::Write { file, at, data } => (self.check_write(*file, *at, data))
                .map_err(|unmet| format!("the node writes to {}, but {unmet}", self.path(*file))),
            DiskOp::WriteSynced { file, at: 0, .. } => {
                let journal = self.files[file];
                journal_files::check_reuse(self, journal).map_err(|unmet| {
                    format!("the node reuses {}, but {unmet}", self.path(*file))
                })?;
                self.forget_marks(journal);
                Ok(())
            }
            DiskOp::WriteSynced { file, data, .. } => {
                (self.check_record(self.files[file], data, journaled)).map_err(|unmet| {
                    format!("the node appends to {}, but {unmet}", self.path(*file))
                })
            }
            DiskOp::Truncate { file, len } => self.check_truncation(*file, *len).map_err(|unmet| {
                let path = self.path(*file);
                format!("the node truncates {path} to {len} bytes, but {unmet}")
            }),
            DiskOp::SyncDir { dir } => {
                log_directories::check_retirements(Folder::of(self, self.dirs[dir]))
                    .map_err(|unmet| format!("the node syncs a log directory, but {unmet}"))
            }
            DiskOp::Close { file } => {
                (self.preconditions.index_writers).retain(|_, writer| writer != file);
                Ok(())
            }
            DiskOp::MakeDir { .. }
            | DiskOp::OpenDir { .. }
            | DiskOp::CloseDir { .. }
            | DiskOp::RemoveDir { .. }
            | DiskOp::List { .. }
            | DiskOp::Open { .. }
            | DiskOp::SyncFileSystem { .. }
            | DiskOp::Read { .. }
            | DiskOp::Allocate { .. }
            | DiskOp::SetModified { .. }
            | DiskOp::Sync { .. } => Ok(()),
        }
    }

    fn check_write(&mut self, handle: FileId, at: u64, data: &Parts) -> Checked {
        self.claim_index(handle)?;
        let inode = self.files[&handle];
        let Some(file) = self.file(inode) else {
            return Ok(());
        };
        let folder = Folder::of(self, file.parent);
        match file.role.as_str() {
            "log" => log_directories::check_is_unclean(folder),
            "index" => side_files::check_index_entries(folder, inode, &data.to_bytes()),
            formats::RECOVERY_SNAPSHOT if at == 0 => {
                side_files::check_recovery_snapshot(folder, &data.to_bytes())
            }
            "properties" if data.to_bytes()[..] != *b"2" => journal_files::check_unlock(folder),
            _ => Ok(()),
        }
    }

    fn check_truncation(&mut self, handle: FileId, len: u64) -> Checked {
        self.claim_index(handle)?;
        match self.file(self.files[&handle]) {
            Some(file) => segments::check_truncation(Folder::of(self, file.parent), file, len),
            None => Ok(()),
        }
    }

    /// An index file is changed in place, so a second writer may undo the work of the first.
    fn claim_index(&mut self, handle: FileId) -> Checked {
        let inode = self.files[&handle];
        let is_index = (self.file(inode)).is_some_and(|file| {
            file.role.ends_with("index") && Folder::of(self, file.parent).is_log()
        });
        if is_index {
            let previous = self.preconditions.index_writers.insert(inode, handle);
            require!(
                previous.is_none_or(|previous| previous == handle),
                "it is still changing that file through another handle"
            );
        }
        Ok(())
    }

    pub(super) fn path(&self, handle: FileId) -> String {
        let inode = self.files[&handle];
        let path = self.file(inode).and_then(|file| {
            let folder = Folder::of(self, file.parent);
            Some(folder.path(folder.name_of(inode)?))
        });
        path.unwrap_or_else(|| "an unlinked file".to_owned())
    }
}

fn check_unlink(folder: Folder<'_>, name: &Name) -> Checked {
    let Some(inode) = folder.dir.now.get(name).copied() else {
        return Ok(());
    };
    // A cleaner may still be at work in a directory that has just been renamed.
    if let Some(log) = log_directories::name_after_power_loss(folder)
        && let Some(kind) = Kind::of(&format!("{log}/{name}"))
    {
        check_unlink_of(kind, folder, name.as_str(), inode).map_err(|unmet| {
            format!("a power loss may give the directory back its name {log}, and {unmet}")
        })?;
    }
    (folder.kind_of(name)).map_or(Ok(()), |kind| {
        check_unlink_of(kind, folder, name.as_str(), inode)
    })
}

fn check_unlink_of(kind: Kind, folder: Folder<'_>, name: &str, inode: InodeId) -> Checked {
    match kind {
        Kind::Segment | Kind::MetadataSegment => segments::check_unlink(folder, name),
        Kind::Swap => segments::check_end_of_swap(folder, name),
        Kind::ProducerSnapshot | Kind::TransactionIndex => side_files::check_unlink(folder, name),
        Kind::MetadataSnapshot => side_files::check_metadata_snapshot_unlink(folder, name),
        Kind::Journal => journal_files::check_unlink(folder, name, inode),
        Kind::JournalLink => log_directories::check_keeps_sign_of_last_run(folder, name),
        Kind::JournalMarker => journal_files::check_is_drained(folder),
        Kind::CleanShutdown => log_directories::check_marker_unlink(folder),
        Kind::RetiredFolder => log_directories::check_retired_unlink(folder, name),
        Kind::MetaProperties
        | Kind::Manifest
        | Kind::RecoveryPoints
        | Kind::StartOffsets
        | Kind::HighWatermarks
        | Kind::CleanerOffsets
        | Kind::Incarnations
        | Kind::IndexIntervals
        | Kind::Lock
        | Kind::Bootstrap
        | Kind::LeaderEpochs
        | Kind::PartitionMetadata
        | Kind::TopicMarker
        | Kind::Gaps
        | Kind::Truncation
        | Kind::Tail
        | Kind::QuorumState
        | Kind::Committed
        | Kind::RemoteSnapshot => Err("only an atomic rename may replace that file".to_owned()),
        // A start can do without these files, or derives them again.
        Kind::Frontier
        | Kind::Reserve
        | Kind::Temporary
        | Kind::OffsetIndex
        | Kind::TimeIndex
        | Kind::LengthMarker
        | Kind::ChecksumMarker
        | Kind::Compacted
        | Kind::RecoverySnapshot
        | Kind::VoteCopy
        | Kind::Diverged => Ok(()),
        // The disk rejects the unlink of a directory.
        Kind::LogDirectory | Kind::PartitionFolder | Kind::MetadataFolder => Ok(()),
    }
}

fn check_rename(folder: Folder<'_>, from: &Name, to: &Name) -> Checked {
    let Some(inode) = folder.dir.now.get(from).copied() else {
        return Ok(());
    };
    let Some(file) = folder.disk.file(inode) else {
        let renamed = Folder::of(folder.disk, inode);
        return log_directories::check_rename(renamed, from.as_str(), to.as_str());
    };
    if to.as_str().ends_with(".deleted") {
        return segments::check_deletion(folder, from.as_str());
    }
    let Some(kind) = folder.kind_of(to) else {
        return Ok(());
    };
    require!(
        folder.disk.is_file_synced(inode),
        "its content is not synced"
    );
    let from = from.as_str();
    match kind {
        Kind::Segment if from.ends_with(".cleaned") => segments::check_swap(folder, from, file),
        Kind::OffsetIndex | Kind::TimeIndex => segments::check_end_of_swap(folder, from),
        Kind::RecoveryPoints => checkpoints::check_recovery_points(folder, &file.durable),
        Kind::StartOffsets => checkpoints::check_start_offsets(folder, &file.durable),
        Kind::PartitionMetadata => checkpoints::check_has_no_entries(folder),
        Kind::Truncation => segments::check_truncation_record(folder, &file.durable),
        _ => Ok(()),
    }
}

fn check_creation(folder: Folder<'_>, name: &str) -> Checked {
    if name == formats::CLEAN_SHUTDOWN {
        return log_directories::check_clean_shutdown(folder);
    }
    match formats::length_marker(name) {
        Some((base, bytes)) => side_files::check_length_marker(folder, base, bytes),
        None => Ok(()),
    }
}
