//! The operations on log directories, and their results. The [parent module](super) has their contract.

use std::fmt;

use bytes::Bytes;
use trialog_wire::Parts;
use trialog_wire::ids::{DirId, FileId};

use crate::time::WallMs;

/// A [`DiskOp::WriteSynced`] is fastest if its position and length are multiples of this.
pub const DIRECT_ALIGNMENT: usize = 4096;

/// One component of a path: not empty, at most 255 bytes, neither `.` nor `..`, without `/` and NUL.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(String);

impl Name {
    /// Validates `name`; `None` if it is not a single path component.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Option<Name> {
        let name = name.into();
        let fits = !name.is_empty() && name.len() <= 255 && name != "." && name != "..";
        (fits && !name.contains(['/', '\0'])).then_some(Name(name))
    }

    /// The component.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// One operation on a log directory. Each variant's comment names its completion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskOp {
    /// Create the directory `name` in `parent` and open it as `dir`. [`DiskDone::Done`], or [`DiskError::Exists`].
    MakeDir {
        /// The parent directory.
        parent: DirId,
        /// The new directory's name.
        name: Name,
        /// The id to give it.
        dir: DirId,
    },
    /// Open an existing directory as `dir`. [`DiskDone::Done`], or [`DiskError::NotFound`].
    OpenDir {
        /// The parent directory.
        parent: DirId,
        /// The directory's name.
        name: Name,
        /// The id to give it.
        dir: DirId,
    },
    /// Release the id of a directory. [`DiskDone::Done`].
    CloseDir {
        /// The directory.
        dir: DirId,
    },
    /// Remove an empty directory; open ids of it stay valid for closing only. [`DiskDone::Done`].
    RemoveDir {
        /// The parent directory.
        parent: DirId,
        /// The directory's name.
        name: Name,
    },
    /// One page of entries, in byte order of their names. [`DiskDone::Listed`].
    List {
        /// The directory.
        dir: DirId,
        /// Start after this name; `None` starts at the first entry.
        after: Option<Name>,
        /// The maximum number of entries.
        limit: u32,
    },
    /// Create an empty file and open it as `file`. [`DiskDone::Done`], or [`DiskError::Exists`].
    Create {
        /// The parent directory.
        dir: DirId,
        /// The new file's name.
        name: Name,
        /// The id to give it.
        file: FileId,
    },
    /// Open an existing file as `file` for reading and writing. [`DiskDone::Opened`], or [`DiskError::NotFound`].
    Open {
        /// The parent directory.
        dir: DirId,
        /// The file's name.
        name: Name,
        /// The id to give it.
        file: FileId,
    },
    /// Release the id of a file, without any guarantee of durability. [`DiskDone::Done`].
    Close {
        /// The file.
        file: FileId,
    },
    /// Rename a file or directory within `dir`, replacing a file that has the new name. [`DiskDone::Done`].
    Rename {
        /// The parent directory.
        dir: DirId,
        /// The old name.
        from: Name,
        /// The new name.
        to: Name,
    },
    /// Remove a file's entry; open ids stay valid. [`DiskDone::Done`], or [`DiskError::NotFound`].
    Unlink {
        /// The parent directory.
        dir: DirId,
        /// The file's name.
        name: Name,
    },
    /// Make the entries of `dir` durable. [`DiskDone::Synced`].
    SyncDir {
        /// The directory.
        dir: DirId,
    },
    /// Write all of `data` at byte `at`, growing the file as needed. [`DiskDone::Written`].
    Write {
        /// The file.
        file: FileId,
        /// Byte position.
        at: u64,
        /// The bytes to write.
        data: Parts,
    },
    /// Write all of `data` at byte `at`, and make it durable. [`DiskDone::Synced`]. It is not atomic: a power loss leaves each sector old or
    /// new, and a process crash may leave the bytes in the page cache only. After [`DiskError::Full`] it may be repeated.
    WriteSynced {
        /// The file.
        file: FileId,
        /// Byte position.
        at: u64,
        /// The bytes to write.
        data: Parts,
    },
    /// Read up to `len` bytes at `at`; short at the end of the file. [`DiskDone::Read`].
    Read {
        /// The file.
        file: FileId,
        /// Byte position.
        at: u64,
        /// The maximum number of bytes.
        len: u32,
        /// The bytes come from the medium, where the page cache may hide their corruption. A file system without direct I/O ignores this.
        is_direct: bool,
    },
    /// Set the file's length; a longer one is filled with zeros. [`DiskDone::Done`].
    Truncate {
        /// The file.
        file: FileId,
        /// New length in bytes.
        len: u64,
    },
    /// Reserve disk space for the first `len` bytes without changing the file's length. [`DiskDone::Done`], [`DiskError::Full`] or
    /// [`DiskError::Unsupported`].
    Allocate {
        /// The file.
        file: FileId,
        /// The number of bytes to reserve.
        len: u64,
    },
    /// Set the file's modification time. [`DiskDone::Done`], also on a disk that keeps no times.
    SetModified {
        /// The file.
        file: FileId,
        /// The new time.
        time: WallMs,
    },
    /// Make the completed changes to these files of one log directory durable. [`DiskDone::Synced`]. A driver may sync more.
    Sync {
        /// The log directory that they are in: an id of [`Boot::log_dirs`](super::Boot::log_dirs) or [`Boot::journal_dir`](super::Boot::journal_dir).
        root: DirId,
        /// The files, without duplicates.
        files: Vec<FileId>,
    },
    /// Sync all files and directories of a log directory, also those that an earlier process has changed. [`DiskDone::Synced`], or
    /// [`DiskDone::Done`] if the driver cannot or will not: that guarantees nothing.
    SyncFileSystem {
        /// An id of [`Boot::log_dirs`](super::Boot::log_dirs).
        root: DirId,
        /// The number of logs that would otherwise be synced one by one. Only speed depends on it.
        logs: u32,
    },
}

/// What waits for a disk operation, the most urgent first. Only speed depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskPriority {
    /// The metadata quorum, and so every broker's session.
    Metadata,
    /// A commit or a recovery. Writes of this priority are few or small, and never wait.
    Commit,
    /// A commit of batches that bypass the journal. Producers and followers choose how many.
    Bypass,
    /// The journal, whose rounds pause if their batches do not reach the segments in time.
    Writeback,
    /// A producer of a log with relaxed flushing, or a reader of old records.
    Bulk,
    /// No request: compaction and the scrubber.
    Background,
}

/// The result of a successful disk operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskDone {
    /// It took effect.
    Done,
    /// The bytes are in the file, and survive a process crash.
    Written,
    /// Everything that it covers survives power loss.
    Synced,
    /// The file is open.
    Opened {
        /// Its length in bytes.
        len: u64,
    },
    /// The bytes that were read.
    Read(Bytes),
    /// A page of a directory.
    Listed {
        /// Entries, in byte order of their names.
        entries: Vec<Entry>,
        /// More entries follow this page.
        more: bool,
    },
}

/// One entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its name. The driver omits an entry whose name is not a valid [`Name`] (not UTF-8).
    pub name: Name,
    /// Is it a directory?
    pub dir: bool,
    /// A file's length in bytes; 0 for a directory.
    pub len: u64,
    /// When a file was last written; `None` for a directory, and on a disk that keeps no times.
    pub modified: Option<WallMs>,
    /// A symbolic link or a mount has put it on another file system than its log directory.
    pub is_on_other_device: bool,
}

/// Why a disk operation failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskError {
    /// No such entry.
    NotFound,
    /// The entry already exists.
    Exists,
    /// No space is left.
    Full,
    /// The directory to remove has entries.
    NotEmpty,
    /// The open file limit of the process or machine is reached. The operation had no effect.
    TooManyOpen,
    /// Permission is denied. The operation had no effect.
    Denied,
    /// The file system cannot do a [`DiskOp::Allocate`]. No other operation has this result.
    Unsupported,
    /// EIO or any other error. The content on disk is unknown.
    Failed,
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DiskError::NotFound => "no such file or directory",
            DiskError::Exists => "file exists",
            DiskError::Full => "no space left on the device",
            DiskError::NotEmpty => "the directory is not empty",
            DiskError::TooManyOpen => "too many files are open",
            DiskError::Denied => "permission denied",
            DiskError::Unsupported => "the file system does not support that",
            DiskError::Failed => "the device or file system reported an error",
        })
    }
}

impl DiskError {
    /// The advice for the operator.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        match self {
            DiskError::Full => "Free some disk space",
            DiskError::TooManyOpen => "Raise the open file limit (ulimit -n)",
            DiskError::Denied => "Give the node's user read and write access",
            DiskError::NotFound
            | DiskError::Exists
            | DiskError::NotEmpty
            | DiskError::Unsupported
            | DiskError::Failed => "Check the disk",
        }
    }
}
