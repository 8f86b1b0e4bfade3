//! The tags by which the store routes completions, and the signals that lower layers send to it.

use std::fmt;

use trialog_base::io::{DiskDone, DiskError, DiskPriority, Name};
use trialog_wire::ids::{FileId, LogId, Offset, Uuid};

use crate::format::checkpoint::{self, CheckpointKind};
use crate::format::journal_marker::JournalId;
use crate::format::names::name;
use crate::format::{frontier, incarnations, index_intervals, journal, manifest};
use crate::types::ReadId;

pub type DiskResult = Result<DiskDone, DiskError>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlanId(pub(super) u64);

/// The recipient of the result of a disk operation or job.
#[derive(Clone, Copy, Debug)]
pub enum Waiter {
    /// The result does not matter.
    Ignored,
    /// A step of a plan, by its index in the current stage.
    Plan(PlanId, usize),
    /// A read of a whole file.
    File(u64),
    Log(LogId, LogOp),
    Directory(usize, DirectoryOp),
    /// The removal of a deleted log's directory.
    Removal(u64),
    /// The copier of the move with this number.
    Move(u64),
    Stray(StrayOp),
}

/// The work on `-stray` directories. Each kind has one operation or job in flight at most.
#[derive(Clone, Copy, Debug)]
pub enum StrayOp {
    Measure,
    Examine,
}

#[derive(Clone, Copy, Debug)]
pub enum LogOp {
    /// The write of batches, with their last offset.
    Append(Offset),
    Recovery,
    OpenSegment(ReadId, FileId),
    Read(ReadId),
    Cleaning,
}

#[derive(Clone, Copy, Debug)]
pub enum DirectoryOp {
    List,
    /// Opens or lists the folder in `trialog.journal.dir`.
    FindJournal,
    SyncFileSystem,
    JournalRound,
    JournalWatch,
    SyncRound(Lane),
    ReleaseReserve,
}

/// Each lane has its own sync rounds, so that no commit waits for the sync of a thousand segments.
#[derive(Clone, Copy, Debug)]
pub enum Lane {
    /// The metadata log alone.
    Metadata,
    /// A commit, a truncation, a move or a shutdown waits for the sync.
    Urgent,
    /// The journal has the batches.
    Writeback,
}

impl Lane {
    pub const ALL: [Lane; 3] = [Lane::Metadata, Lane::Urgent, Lane::Writeback];

    pub fn priority(self) -> DiskPriority {
        match self {
            Lane::Metadata => DiskPriority::Metadata,
            Lane::Urgent => DiskPriority::Commit,
            Lane::Writeback => DiskPriority::Writeback,
        }
    }
}

/// The purpose of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Log(LogId, LogPlan),
    Directory(DirectoryPlan),
}

impl Purpose {
    /// The plans that follow from the writeback share its priority. A commit may wait for any other.
    pub(super) fn priority(self) -> DiskPriority {
        match self {
            Purpose::Log(_, LogPlan::IndexFlushed(_) | LogPlan::RecoverySnapshot)
            | Purpose::Directory(DirectoryPlan::JournalFileReady(_)) => DiskPriority::Writeback,
            Purpose::Log(..) | Purpose::Directory(_) => DiskPriority::Commit,
        }
    }

    /// The log whose files the plan uses.
    pub fn log(self) -> Option<LogId> {
        match self {
            Purpose::Log(id, _) => Some(id),
            Purpose::Directory(_) => None,
        }
    }

    /// The log whose directory gets its name from the plan's first step.
    pub fn named_log(self) -> Option<LogId> {
        match self {
            Purpose::Log(id, LogPlan::Created)
            | Purpose::Directory(DirectoryPlan::FuturePromoted(_, id)) => Some(id),
            Purpose::Log(..) | Purpose::Directory(_) => None,
        }
    }
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use {
            LogPlan::*,
            Purpose::{Directory, Log},
        };
        f.write_str(match self {
            Log(_, Created) => "creating a log",
            Log(_, SegmentCreated(..) | DirectorySynced) => "creating a segment",
            Log(_, Sealed(_) | IndexRebuilt(_) | IndexFlushed(_)) => "writing indexes",
            Log(_, RecoverySnapshot) => "writing a recovery snapshot",
            Log(_, EpochsSynced(_)) => "writing leader epochs",
            Log(_, Cleaned | CleanedSynced | Swapped | GapsRecorded(_)) => "compacting a log",
            Log(_, LeftoversRemoved | SwapRecovered | Replayed | LengthsMarked) => {
                "recovering a log"
            }
            Log(_, CorruptionRecorded) => "recording a corrupt batch",
            Log(_, JournaledSaved | Dated) => "writing a segment",
            Log(_, MarkerCreated | MarkerRemoved) => "changing a journal marker",
            Directory(DirectoryPlan::FormatLocked) => "writing meta.properties",
            Log(_, SegmentRemoved | SegmentUnlinked) => "deleting a segment",
            Log(_, TailRemoved | TruncationEnded | RolledBack) => "truncating a log",
            Log(_, Closed) => "closing a log",
            Log(_, Renamed) => "deleting a log",
            Log(_, Replaced(_)) => "writing a file of the metadata log",
            Directory(
                DirectoryPlan::ReserveCreated
                | DirectoryPlan::ReserveAllocated
                | DirectoryPlan::ReserveWritten
                | DirectoryPlan::ReserveTrimmed,
            ) => "reserving disk space",
            Directory(DirectoryPlan::DirectoryReady | DirectoryPlan::JournalFileReady(_)) => {
                "preparing a journal file"
            }
            Directory(
                DirectoryPlan::Checkpointed(_)
                | DirectoryPlan::IncarnationsWritten
                | DirectoryPlan::ManifestWritten
                | DirectoryPlan::IndexIntervalsWritten,
            ) => "writing a checkpoint",
            Directory(DirectoryPlan::FuturePromoted(..) | DirectoryPlan::OriginalRetired(_)) => {
                "moving a log"
            }
            Directory(DirectoryPlan::MarkedClean | DirectoryPlan::Stopped) => {
                "marking a clean shutdown"
            }
        })
    }
}

/// The plans of a log, each named for its result. An offset is the base of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogPlan {
    Created,
    SegmentCreated(Offset, FileId),
    /// The names in the log's directory are durable, after a roll or a recovery.
    DirectorySynced,
    /// A rolled segment's indexes and producer snapshot are durable.
    Sealed(Offset),
    IndexRebuilt(Offset),
    /// The files of some segments durably have a later time.
    Dated,
    /// More entries of the active segment's indexes are durable in their files.
    IndexFlushed(Offset),
    /// A recovery snapshot is written.
    RecoverySnapshot,
    /// This version of the leader epochs is durable.
    EpochsSynced(u64),
    /// Recovery has removed the leftovers of interrupted operations.
    LeftoversRemoved,
    /// Recovery has completed or undone an interrupted swap.
    SwapRecovered,
    /// Recovery has copied a block of batches from the journal.
    Replayed,
    /// Recovery has created the missing length markers of some segments.
    LengthsMarked,
    /// The segments of a log that is out of service have all its journaled batches, durably.
    JournaledSaved,
    /// The log durably has the marker of the journal.
    MarkerCreated,
    MarkerRemoved,
    /// A temporary file of a cleaning pass is created, written or synced.
    Cleaned,
    /// The new segment of a cleaning pass is synced, while it is still being written.
    CleanedSynced,
    /// A cleaned segment has replaced the old ones.
    Swapped,
    /// `trialog-gaps` durably has this limit.
    GapsRecorded(Offset),
    /// `trialog-compacted` durably has the offsets of the corrupt batches.
    CorruptionRecorded,
    /// The files of the oldest segment are renamed to `.deleted`.
    SegmentRemoved,
    SegmentUnlinked,
    /// Recovery has removed the tail of the log.
    TailRemoved,
    /// The truncation file no longer names a pending truncation.
    TruncationEnded,
    Closed,
    /// The directory of a deleted log has its new name.
    Renamed,
    /// The batches that did not fit on the disk are removed from the files.
    RolledBack,
    /// A file was replaced or removed for the quorum.
    Replaced(ReadId),
}

/// The plans of a log directory, each named for its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryPlan {
    ReserveCreated,
    ReserveAllocated,
    /// The reserve has more zeros.
    ReserveWritten,
    /// The written reserve has its normal size, and is closed.
    ReserveTrimmed,
    /// The clean shutdown marker is gone, and the first journal file exists.
    DirectoryReady,
    /// The journal file with this number is spare.
    JournalFileReady(u64),
    FormatLocked,
    ManifestWritten,
    Checkpointed(CheckpointKind),
    IncarnationsWritten,
    IndexIntervalsWritten,
    /// The future directory of the move with this number has the name of this log.
    FuturePromoted(u64, LogId),
    /// The directory that the log has left is renamed to `-delete`.
    OriginalRetired(u64),
    MarkedClean,
    /// The journal is removed, after the marker was written.
    Stopped,
}

/// Why a whole file is read.
#[derive(Clone, Debug)]
pub enum FileUse {
    /// For the quorum.
    External(ReadId),
    Startup(StartFile),
    Recovery(LogId, Name),
    /// For a read from disk, with the suffix of the index.
    Index(ReadId, &'static str),
    /// To find out whether the log's tail file still exists.
    Tail(LogId),
}

impl FileUse {
    /// The log whose directory has the file.
    pub(super) fn log(&self) -> Option<LogId> {
        match self {
            FileUse::External(read) | FileUse::Index(read, _) => read.log,
            FileUse::Recovery(id, _) | FileUse::Tail(id) => Some(*id),
            FileUse::Startup(_) => None,
        }
    }
}

/// The files of a log directory that are read at startup.
#[derive(Clone, Copy, Debug)]
pub enum StartFile {
    MetaProperties,
    Checkpoint(CheckpointKind),
    Incarnations,
    Manifest,
    IndexIntervals,
    CleanShutdown,
    Frontier(u64),
    Journal(u64),
}

impl StartFile {
    pub fn name(self) -> Name {
        name(match self {
            StartFile::MetaProperties => checkpoint::META_PROPERTIES,
            StartFile::Checkpoint(kind) => kind.file(),
            StartFile::Incarnations => incarnations::FILE,
            StartFile::Manifest => manifest::FILE,
            StartFile::IndexIntervals => index_intervals::FILE,
            StartFile::CleanShutdown => checkpoint::CLEAN_SHUTDOWN,
            StartFile::Frontier(number) => return name(frontier::name(number)),
            StartFile::Journal(number) => return name(journal::name(number)),
        })
    }
}

/// A message from a lower layer. The store handles it as soon as the call into that layer returns. A `usize` is an index in `log.dirs`.
#[derive(Clone, Debug)]
pub enum Signal {
    PlanEnded(usize, Purpose, Result<(), DiskError>),

    /// The log waits until the checkpoint file shows its current offset.
    WriteCheckpoint(usize, CheckpointKind, LogId),
    /// An operation failed in a way that puts the whole directory in doubt. Holds the cause.
    DirectoryFailed(usize, String),
    /// A log in the directory went offline.
    LogFailed(usize, LogId),
    /// Recovery has listed the log's directory, and found the markers of these journals.
    Listed(usize, LogId, Vec<JournalId>),
    /// Recovery has read the log's topic id, and waits for its part of the journal.
    Identified(LogId, Uuid),
    /// Recovery found a log whose creation was interrupted.
    NeverCreated(LogId),
    /// Recovery has read the log, and only its barrier remains.
    Scanned(LogId),
    MetadataLogOpened,
    /// A log that was found at startup is online, offline or deleted.
    OpeningEnded(LogId),
    /// The disk may have space again for a roll that has waited for it.
    RetryRoll(LogId),
    /// A truncation is complete or abandoned.
    TruncationEnded,
    /// A cleaning pass has ended. If it has progressed, the directory needs a new cleaner checkpoint.
    CleaningEnded {
        dir: usize,
        progressed: bool,
    },
    /// A timestamp that retention waited for is known.
    TimestampLoaded,
    /// It could not be read.
    TimestampUnavailable(LogId),
    /// Local retention waits until the copy of the oldest segment is found in the object store.
    CopyAwaited(LogId),
    /// The index that this read waited for is rebuilt.
    IndexRebuilt(ReadId),
}
