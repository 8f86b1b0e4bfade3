//! The part of a log directory's state that file operations depend on.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use trialog_base::io::{DiskPriority, Name};
use trialog_base::time::Instant;
use trialog_wire::ids::{FileId, LogId};

use super::commit_path::CommitPath;
use super::operations::SegmentWrite;
use super::round_spacing::RoundSpacing;
use super::state::DirectoryState;
use super::step::{Folder, Step};
use super::waiter::Lane;
use super::waits::DiskWaits;
use crate::format::journal::LogEnd;
use crate::format::journal_link;
use crate::types::DiskUsage;

#[derive(Clone, Debug)]
pub struct Volume {
    pub root: Folder,
    /// For messages only.
    pub path: String,
    pub(super) state: DirectoryState,
    /// As the driver last reported it.
    pub usage: Option<DiskUsage>,
    /// The journal's folder and its path, once startup has placed it in `trialog.journal.dir`.
    pub separate_journal: Option<(Folder, String)>,
    pub commit_path: CommitPath,
    pub round_spacing: RoundSpacing,
    pub waits: DiskWaits,
    /// While the directory is stalled: the logs with a read that waits for its end. Fetches open no more of their files.
    pub blocked_logs: BTreeSet<LogId>,
    /// The bytes of the writeback's writes in flight.
    pub filling_bytes: u64,
    /// Logs whose new batches wait for the next journal round, and since when.
    pub journal_queue: VecDeque<(LogId, Instant)>,
    /// Synced offsets that the next journal round records.
    pub marks: BTreeMap<LogId, LogEnd>,
    lanes: [LaneState; Lane::ALL.len()],
    /// Files that are closed when no sync round uses them.
    pub(super) close_after_sync: Vec<FileId>,
}

#[derive(Clone, Debug, Default)]
pub struct LaneState {
    /// Logs that wait for the next sync round.
    pub queue: BTreeSet<LogId>,
    /// The files of the sync round in flight.
    pub syncing: Option<Vec<FileId>>,
}

impl Volume {
    pub(super) fn new(root: Folder, path: String) -> Volume {
        Volume {
            root,
            path,
            state: DirectoryState::Running,
            usage: None,
            separate_journal: None,
            commit_path: CommitPath::default(),
            round_spacing: RoundSpacing::default(),
            waits: DiskWaits::default(),
            blocked_logs: BTreeSet::new(),
            filling_bytes: 0,
            journal_queue: VecDeque::new(),
            marks: BTreeMap::new(),
            lanes: Default::default(),
            close_after_sync: Vec::new(),
        }
    }

    pub fn on_segment_write_issued(&mut self, write: SegmentWrite) {
        if write.priority == DiskPriority::Writeback {
            self.filling_bytes += write.bytes;
        }
    }

    pub fn on_segment_write_ended(&mut self, now: Instant, write: SegmentWrite) {
        if write.priority == DiskPriority::Writeback {
            self.filling_bytes -= write.bytes;
        } else {
            self.waits.on_wait(write.issued, now);
        }
    }

    pub fn has_separate_journal(&self) -> bool {
        self.separate_journal.is_some()
    }

    /// The directory with the journal's files.
    pub fn journal_folder(&self) -> Folder {
        self.separate_journal
            .as_ref()
            .map_or(self.root, |(folder, _)| *folder)
    }

    pub fn journal_path(&self) -> &str {
        self.separate_journal
            .as_ref()
            .map_or(&self.path, |(_, path)| path)
    }

    /// Removes a journal or frontier file of an earlier incarnation.
    pub fn unlink_inherited(&self, file: Name) -> Step {
        if journal_link::is_linked(file.as_str()) {
            self.journal_folder().unlink(file)
        } else {
            self.root.unlink(file)
        }
    }

    pub fn lane(&mut self, lane: Lane) -> &mut LaneState {
        &mut self.lanes[lane as usize]
    }

    pub fn queue_sync(&mut self, log: LogId, lane: Lane) {
        self.lane(lane).queue.insert(log);
    }

    /// Withdraws a log from the next sync rounds.
    pub fn cancel_sync(&mut self, log: LogId) {
        for lane in &mut self.lanes {
            lane.queue.remove(&log);
        }
    }

    pub fn needs_round(&self, lane: Lane) -> bool {
        let lane = &self.lanes[lane as usize];
        lane.syncing.is_none() && !lane.queue.is_empty()
    }

    /// The files of the sync rounds in flight.
    pub fn syncing(&self) -> impl Iterator<Item = FileId> {
        self.lanes
            .iter()
            .flat_map(|lane| lane.syncing.iter().flatten().copied())
    }

    pub fn fail(&mut self, message: String) {
        self.state.fail(message);
        self.lanes = Default::default();
    }
}
