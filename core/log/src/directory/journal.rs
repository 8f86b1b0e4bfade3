//! Journal rounds: the group commit of a log directory.
//!
//! A round makes the new batches of all waiting logs durable with one disk operation, and records the marks of completed segment syncs. One
//! round is in flight, and the next starts as soon as it ends. No batch waits for journal space: a log that cannot use the journal writes
//! through to its segment.

use std::time::Duration;

use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_wire::Parts;
use trialog_wire::ids::{LogId, Lsn};

use super::journal_files::JournalFiles;
use crate::disk::{DirectoryOp, Folder, Io, Step, Waiter};
use crate::format::journal::{Entry, Table};
use crate::instrumentation::Mark;
use crate::partition::Logs;

/// A round takes no further log once its batches have this size.
const ROUND_BYTES: usize = 2 << 20;
/// When the cached batches exceed their budget by this factor, the fills are too slow, and producers must wait for the segments.
const BACKLOG_FACTOR: u64 = 2;

#[derive(Clone, Debug)]
pub struct Journal {
    dir: usize,
    pub files: JournalFiles,
    /// The number of the last durable record, and the salt of its file.
    last_record: (Lsn, u64),
    in_flight: Option<Round>,
    /// The number of rounds that have ended, including those that found the disk full.
    ended: Ticket,
    /// The round that must run even without batches.
    requested: Ticket,
    /// The last round found the disk full. The next one must overwrite it, or it would pass for durable.
    has_torn_record: bool,
}

/// Identifies a round to wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

#[derive(Clone, Debug)]
struct Round {
    entries: Vec<(LogId, Entry)>,
    has_marks: bool,
    len: u64,
    started: Instant,
}

impl Journal {
    pub(super) fn new(root: Folder) -> Journal {
        Journal {
            dir: root.dir,
            files: JournalFiles::new(root),
            last_record: (Lsn(0), 0),
            in_flight: None,
            ended: Ticket(0),
            requested: Ticket(0),
            has_torn_record: false,
        }
    }

    /// Requests that all marks so far are written. Otherwise they wait for a round with batches.
    pub(super) fn flush_marks(&mut self, io: &Io) -> Ticket {
        let rounds = match (&self.in_flight, io.volumes[self.dir].marks.is_empty()) {
            (None, true) => 0,
            (None, false) => 1,
            (Some(round), true) => u64::from(round.has_marks),
            (Some(_), false) => 2,
        };
        let ticket = Ticket(self.ended.0 + rounds);
        self.requested = self.requested.max(ticket);
        ticket
    }

    pub(super) fn has_ended(&self, ticket: Ticket) -> bool {
        self.ended >= ticket
    }

    pub(super) fn is_busy(&self) -> bool {
        self.in_flight.is_some() || self.files.is_preparing()
    }

    /// Commits the new batches of the waiting logs. Returns false if a round is in flight, or nothing waits for one.
    pub(super) fn start_round(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        is_locked: bool,
        has_disk_space: bool,
    ) -> bool {
        let is_requested = !self.has_ended(self.requested);
        if self.in_flight.is_some()
            || (io.volumes[self.dir].journal_queue.is_empty() && !is_requested)
        {
            return false;
        }

        if !self.has_torn_record {
            self.files.advance(cx, io, has_disk_space);
        }
        let has_space =
            self.files.has_space(io) && io.tails.bytes <= BACKLOG_FACTOR * io.config.hot_bytes;
        let (entries, batches) = self.take_batches(
            cx,
            io,
            logs,
            is_locked && has_disk_space && !io.stopping && has_space,
        );
        let Some(current) = self
            .files
            .current
            .filter(|_| is_requested || !entries.is_empty())
        else {
            return true;
        };
        if entries.len() > 1 {
            cx.out.mark(Mark::GroupCommit);
        }
        let (previous, previous_salt) = self.last_record;
        let table = Table {
            salt: current.salt,
            previous_salt,
            round: Lsn(previous.0 + 1),
            position: current.position,
            marks: std::mem::take(&mut io.volumes[self.dir].marks)
                .into_values()
                .collect(),
            entries: entries.iter().map(|(_, entry)| *entry).collect(),
        };
        let record = table.encode_record(batches, io.config.journal_block());
        self.in_flight = Some(Round {
            entries,
            has_marks: !table.marks.is_empty(),
            len: record.len() as u64,
            started: cx.now.mono,
        });
        let write = Step::write_synced(current.file, current.position, record);
        io.ops.issue(
            cx,
            Waiter::Directory(self.dir, DirectoryOp::JournalRound),
            write.op,
        );
        true
    }

    /// Takes the new batches of the waiting logs, in order of arrival.
    fn take_batches(
        &self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        is_open: bool,
    ) -> (Vec<(LogId, Entry)>, Parts) {
        let (mut entries, mut batches) = (Vec::new(), Parts::new());
        while entries.len() < Logs::CHUNK
            && batches.len() < ROUND_BYTES
            && let Some(id) = io.volumes[self.dir].journal_queue.pop_front()
        {
            if let Some(log) = logs.get_mut(id) {
                let record = (is_open && log.dir() == self.dir).then_some(&mut batches);
                entries.extend(
                    log.commit_new_batches(cx, io, record)
                        .map(|entry| (id, entry)),
                );
            }
        }
        (entries, batches)
    }

    /// Writes through the batches that wait for a slow round. If these writes block too, the file system is frozen, which a stall check
    /// reports much sooner than a slow sync.
    pub fn bypass_slow_round(&self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        let limit = Duration::from_millis(io.config.stall_check_interval_ms / 2);
        let Some(round) = self
            .in_flight
            .as_ref()
            .filter(|round| round.started + limit <= cx.now.mono)
        else {
            return;
        };
        for (id, _) in &round.entries {
            if let Some(log) = logs.get_mut(*id) {
                log.write_through(cx, io);
            }
        }
        self.take_batches(cx, io, logs, false);
    }

    /// The round is durable, or has found the disk full. Returns its entries.
    ///
    /// The segments are just as durable without their marks. Only corruption in them would look like a torn tail.
    pub(super) fn end_round(&mut self, is_durable: bool) -> Vec<(LogId, Entry)> {
        let round = self.in_flight.take().expect("a round is in flight");
        self.ended.0 += 1;
        self.has_torn_record = !is_durable;
        if is_durable && let Some(current) = &mut self.files.current {
            current.add_record(round.len);
            self.last_record = (Lsn(self.last_record.0.0 + 1), current.salt);
        }
        round.entries
    }
}
