//! How a node of a cluster steps aside while its disk is full.
//!
//! The broker reports the replicas in a full log directory as offline (KIP-858), so the controller removes them from their ISRs and elects
//! other leaders. Their logs stay open, and the broker reports them online again when it has space. If even the metadata log cannot be
//! written, the node also resigns as the active controller and stops its heartbeats, because it would serve stale metadata for ever.
//!
//! A stalled directory counts as full, as long as the metadata directory works. Otherwise `stall` applies.

use std::collections::BTreeSet;
use std::time::Duration;

use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_log::LogStore;
use trialog_metadata::Image;
use trialog_partition::LocalLogs;
use trialog_quorum::Quorum;
use trialog_wire::ids::{LogId, NodeId, Offset};

use crate::instrumentation::Mutant;

/// While a directory is full, metadata changes cause a review of all replicas at most this often.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// The last review of the replicas.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskSpace {
    /// The number of log directories.
    log_dirs: usize,
    /// The log directories that were full.
    full: Vec<usize>,
    /// The offset of the metadata image.
    reviewed: Option<Offset>,
    next_review_at: Instant,
    /// Replicas that were reported online again while their disk was full.
    returned: BTreeSet<LogId>,
}

impl DiskSpace {
    pub fn new(log_dirs: usize) -> DiskSpace {
        DiskSpace {
            log_dirs,
            ..Default::default()
        }
    }

    pub fn is_any_full(&self) -> bool {
        !self.full.is_empty()
    }

    /// Updates the list of full directories. True if all replicas must be reviewed.
    pub fn needs_review(&mut self, cx: &mut Cx, logs: &LocalLogs) -> bool {
        let full: Vec<usize> = (0..self.log_dirs)
            .filter(|dir| is_unwritable(cx, logs.store, *dir))
            .collect();
        // A lower min.insync.replicas can release a replica without any change to its partition.
        let reviewed = Some(logs.image.offset);
        let is_due = self.reviewed != reviewed && self.next_review_at <= cx.now.mono;
        if full == self.full && (full.is_empty() || !is_due) {
            return false;
        }
        if full.is_empty() {
            self.returned.clear();
        }
        (self.full, self.reviewed) = (full, reviewed);
        self.next_review_at = cx.now.mono + REVIEW_INTERVAL;
        mutate!(cx.mutants, Mutant::StayOfflineWithSpace if !self.is_any_full() => return false);
        true
    }

    /// When [`DiskSpace::needs_review`] is due for metadata that has changed while a directory is full.
    pub fn next_review(&self, image: &Image) -> Option<Instant> {
        (self.is_any_full() && self.reviewed != Some(image.offset)).then_some(self.next_review_at)
    }

    /// The broker reports an offline replica as online again.
    pub fn on_reported_online(&mut self, log: LogId) {
        if self.is_any_full() {
            self.returned.insert(log);
        }
    }

    /// Whether that has happened since a directory became full.
    pub fn has_returned(&self, log: LogId) -> bool {
        self.returned.contains(&log)
    }
}

/// Whether a log directory is full, or is stalled while the broker can still follow the metadata.
pub(super) fn is_unwritable(cx: &mut Cx, store: &LogStore, dir: usize) -> bool {
    let is_unwritable =
        store.is_full(dir) || (store.is_stalled(dir) && !store.is_metadata_dir_stalled());
    mutate!(cx.mutants, Mutant::LeadInStalledDirectory => let is_unwritable = store.is_full(dir));
    is_unwritable
}

/// Resigns the quorum leadership if the metadata log cannot be written. True if the broker must also suspend its heartbeats.
pub(super) fn check_metadata_log(
    cx: &mut Cx,
    store: &LogStore,
    quorum: &mut Quorum,
    node: NodeId,
) -> bool {
    let view = quorum.log().and_then(|log| store.view(log));
    let is_stalled = !quorum.is_alone() && view.is_some_and(|view| store.is_exhausted(view.dir));
    let must_resign = is_stalled && quorum.leader() == Some(node);
    mutate!(cx.mutants, Mutant::ControlOnFullDisk => let must_resign = false);
    if must_resign {
        quorum.resign(cx);
        let message = "This node resigns as the active controller: the disk of its metadata log is full. Free space there.";
        cx.out.event(Event::Note {
            level: Level::Error,
            message: message.to_owned(),
        });
    }
    mutate!(cx.mutants, Mutant::HeartbeatOnFullDisk => let is_stalled = false);
    is_stalled
}
