//! The part of a log directory's state that file operations depend on.

use std::collections::BTreeSet;

use trialog_base::time::Instant;
use trialog_wire::ids::{FileId, LogId};

use super::step::Folder;
use crate::types::DiskUsage;

#[derive(Clone, Debug)]
pub struct Volume {
    pub root: Folder,
    /// For messages only.
    pub path: String,
    /// Why the directory is out of service. A failed directory is never written again.
    pub failure: Option<String>,
    /// As the driver last reported it.
    pub usage: Option<DiskUsage>,
    /// Logs that wait for the next sync round.
    pub sync_queue: BTreeSet<LogId>,
    /// The files of the sync round in flight.
    pub syncing: Option<Vec<FileId>>,
    /// Those of them that are closed when the round ends.
    pub close_after_sync: Vec<FileId>,
    /// Something waits for the sync of a log in `sync_queue`, or for the memory of the unsynced batches.
    pub is_sync_awaited: bool,
    /// A round that nothing waits for does not start before this time.
    pub paused_until: Option<Instant>,
    /// The size of the batches that were appended since the last round started.
    pub appended_bytes: u64,
}

impl Volume {
    pub(super) fn new(root: Folder, path: String) -> Volume {
        Volume {
            root,
            path,
            failure: None,
            usage: None,
            sync_queue: BTreeSet::new(),
            syncing: None,
            close_after_sync: Vec::new(),
            is_sync_awaited: false,
            paused_until: None,
            appended_bytes: 0,
        }
    }

    pub fn queue_sync(&mut self, log: LogId, is_awaited: bool) {
        self.sync_queue.insert(log);
        self.is_sync_awaited |= is_awaited;
    }

    pub fn needs_round(&self) -> bool {
        self.failure.is_none()
            && self.syncing.is_none()
            && !self.sync_queue.is_empty()
            && (self.is_sync_awaited || self.paused_until.is_none())
    }
}
