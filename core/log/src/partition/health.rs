//! Whether a log serves, and what is known of its damage.
//!
//! The log only reports this. Its caller decides whether another replica can replace it.

use trialog_wire::ids::Offset;

/// The status of a log, and its findings. A finding outlasts a change of the status: it decides
/// whether an offline log is repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogHealth<'a> {
    /// Whether the log serves.
    pub status: LogStatus<'a>,
    /// The worst finding about the batches that it has.
    pub integrity: Integrity,
    /// The log lacks offsets that nothing has deleted, and fails the reads below them. The replica
    /// needs a repair, or [`LogStore::accept_holes`](crate::LogStore::accept_holes).
    pub hole: Option<HoleCause>,
    /// Its oldest segments were removed by hand, so other replicas must not adopt its start before
    /// [`LogStore::compare_start`](crate::LogStore::compare_start). A new leader accepts the loss.
    pub lacks_head: bool,
    /// The first offset of a gap that recovery has found and that compaction does not explain. A
    /// follower must truncate there before it fetches. A log that becomes leader goes offline.
    pub gap: Option<Offset>,
}

/// Whether a log serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogStatus<'a> {
    /// It is being created or recovered.
    Opening,
    /// It serves reads and, unless it is being truncated, appends.
    Online,
    /// It has failed, with this message for the operator.
    Offline(&'a str),
    /// It is closed for a shutdown, or is being deleted.
    Closed,
}

/// What is known about the batches of a log, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Integrity {
    /// Nothing has been found.
    Intact,
    /// A segment may still be corrupt, as after a restart, and is being verified again.
    Suspect,
    /// The log has lost synced data. It stays online unless a recovery has noticed.
    Corrupt,
    /// It is corrupt, and a read has failed at a batch that the log still has.
    Unreadable {
        /// A corrupt batch lies at or above the high watermark, so no follower can catch up.
        blocks_followers: bool,
    },
}

/// What is known about the origin of a hole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoleCause {
    /// A length marker proves that this very replica has had the records.
    RemovedSegment,
    /// Only a read has found it, so all replicas may have it.
    Unknown,
}

impl<'a> LogHealth<'a> {
    /// Whether the status is [`LogStatus::Online`].
    #[inline]
    #[must_use]
    pub fn is_online(&self) -> bool {
        matches!(self.status, LogStatus::Online)
    }

    /// Whether the log has failed. One that is opening or closed is neither online nor offline.
    #[inline]
    #[must_use]
    pub fn is_offline(&self) -> bool {
        self.offline_cause().is_some()
    }

    /// The message for the operator, if the log is offline.
    #[inline]
    #[must_use]
    pub fn offline_cause(&self) -> Option<&'a str> {
        match self.status {
            LogStatus::Offline(message) => Some(message),
            LogStatus::Opening | LogStatus::Online | LogStatus::Closed => None,
        }
    }

    /// Whether the log has lost synced data, whatever has found that.
    #[must_use]
    pub fn is_corrupt(&self) -> bool {
        self.integrity == Integrity::Corrupt || self.has_failed_read()
    }

    /// Whether the integrity is [`Integrity::Suspect`].
    #[must_use]
    pub fn is_suspect(&self) -> bool {
        self.integrity == Integrity::Suspect
    }

    /// Whether the integrity is [`Integrity::Unreadable`].
    #[must_use]
    pub fn has_failed_read(&self) -> bool {
        matches!(self.integrity, Integrity::Unreadable { .. })
    }

    /// Whether the log has a hole of any cause.
    #[must_use]
    pub fn has_hole(&self) -> bool {
        self.hole.is_some()
    }

    /// Whether the log has damage that a repair would remove.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.is_corrupt() || self.has_hole()
    }
}
