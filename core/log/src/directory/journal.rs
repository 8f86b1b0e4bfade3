//! Journal rounds: the group commit of a log directory.
//!
//! A round makes the new batches of all waiting logs durable with one disk operation, and records the marks of completed segment syncs. One
//! round is in flight, and the next starts as soon as it ends, unless the device is behind with the writeback or short of operations. No batch
//! waits for journal space: a log that cannot use the journal writes through to its segment.

use std::time::Duration;

use trialog_base::invariant;
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_wire::Parts;
use trialog_wire::ids::{LogId, Lsn};

use super::journal_files::JournalFiles;
use super::markers::Markers;
use crate::disk::{DirectoryOp, Folder, Io, Step, Timer, Waiter};
use crate::format::journal::{Entry, Table, batch_capacity};
use crate::instrumentation::Mark;
use crate::partition::{Log, Logs};

/// A round takes no further log once its batches have this size.
const ROUND_BYTES: u64 = 2 << 20;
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
    /// A round has had batches since the last [`record_progress`](Journal::record_progress).
    has_progressed: bool,
}

/// Identifies a round to wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

#[derive(Clone, Debug)]
struct Round {
    entries: Vec<(LogId, Entry)>,
    has_marks: bool,
    /// The salt of its file, and its position there.
    target: (u64, u64),
    len: u64,
    started: Instant,
    /// When the first of its batches was appended.
    waiting_since: Option<Instant>,
    is_reported: bool,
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
            has_progressed: false,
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

    /// Requests a round if the current file is to be given up, because only a round switches files.
    pub(super) fn request_switch(&mut self) {
        if self.files.must_switch() {
            let rounds = 1 + u64::from(self.in_flight.is_some());
            self.requested = self.requested.max(Ticket(self.ended.0 + rounds));
        }
    }

    /// Has the manifest record the rounds so far, so that a start notices if they are gone.
    pub(super) fn record_progress(&mut self) {
        if std::mem::take(&mut self.has_progressed) {
            self.files.note_progress();
        }
    }

    /// The last durable round.
    pub(super) fn last_round(&self) -> Lsn {
        self.last_record.0
    }

    pub(super) fn has_ended(&self, ticket: Ticket) -> bool {
        self.ended >= ticket
    }

    pub(super) fn is_busy(&self) -> bool {
        self.in_flight.is_some() || self.files.is_preparing()
    }

    /// Commits the new batches of the waiting logs. Returns false if a round is in flight, or none is due.
    pub(super) fn start_round(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        markers: &mut Markers,
        is_locked: bool,
        has_disk_space: bool,
    ) -> bool {
        let is_requested = !self.has_ended(self.requested);
        if self.in_flight.is_some()
            || (io.volumes[self.dir].journal_queue.is_empty() && !is_requested)
        {
            return false;
        }
        // Under overload, producers slow down to the rate at which the segments take their batches.
        let is_overloaded = io.volumes[self.dir].filling_bytes > io.space(self.dir).filling_bytes;
        if !is_requested && (is_overloaded || self.waits_for_more(cx, io)) {
            return false;
        }

        if !self.has_torn_record {
            self.files.advance(cx, io, has_disk_space);
        }
        let has_backlog = io.tails.bytes > BACKLOG_FACTOR * io.config.hot_bytes;
        let may_mark = has_disk_space && io.is_running(self.dir);
        let first_waiting = io.volumes[self.dir].journal_queue.front().copied();
        let (entries, batches) = if is_overloaded {
            (Vec::new(), Parts::new())
        } else {
            self.take_batches(cx, io, logs, |cx, log| {
                may_mark && markers.admit(cx, log) && is_locked && !has_backlog
            })
        };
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
        io.volumes[self.dir]
            .round_spacing
            .on_round_started(cx.now.mono);
        self.in_flight = Some(Round {
            waiting_since: first_waiting
                .filter(|_| !entries.is_empty())
                .map(|(_, since)| since),
            entries,
            has_marks: !table.marks.is_empty(),
            target: (current.salt, current.position),
            len: record.len() as u64,
            started: cx.now.mono,
            is_reported: false,
        });
        let write = Step::write_synced(current.file, current.position, record);
        io.ops.issue(
            cx,
            Waiter::Directory(self.dir, DirectoryOp::JournalRound),
            write.op,
        );
        true
    }

    /// Sets a timer if the next round is to wait for more batches.
    fn waits_for_more(&self, cx: &Cx<'_>, io: &mut Io) -> bool {
        let spacing = &io.volumes[self.dir].round_spacing;
        let until = spacing.wait_until(cx.now.mono, io.config.journal_bypass_bytes);
        let timer = until.map(|until| (until, Timer::Commit));
        io.schedule.timers.extend(timer);
        until.is_some()
    }

    /// The entries of the round in flight, unless an earlier call has returned them.
    pub fn take_unreported(&mut self) -> &[(LogId, Entry)] {
        match &mut self.in_flight {
            Some(round) if !round.is_reported => {
                round.is_reported = true;
                &round.entries
            }
            _ => &[],
        }
    }

    /// Takes the new batches of the waiting logs, in order of arrival. A log that the journal does
    /// not `admit` writes them through.
    fn take_batches(
        &self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        mut admit: impl FnMut(&mut Cx<'_>, &Log) -> bool,
    ) -> (Vec<(LogId, Entry)>, Parts) {
        let (mut entries, mut batches) = (Vec::new(), Parts::new());
        let limit = self.files.record_limit(io);
        // The logs that may not fit any more wait for the next round, which has the next file.
        let enough = limit
            .saturating_sub(self.files.margin(io))
            .clamp(1, ROUND_BYTES);
        while entries.len() < cx.chunks.items(Logs::CHUNK)
            && (batches.len() as u64) < enough
            && let Some((id, _)) = io.volumes[self.dir].journal_queue.pop_front()
        {
            if let Some(log) = logs.get_mut(id) {
                let marks = io.volumes[self.dir].marks.len();
                let capacity = batch_capacity(limit, marks, entries.len() + 1)
                    .saturating_sub(batches.len() as u64);
                let record = (log.dir() == self.dir && admit(cx, log)).then_some(&mut batches);
                entries.extend(
                    log.commit_new_batches(cx, io, record, capacity)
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
        self.take_batches(cx, io, logs, |_, _| false);
    }

    /// The round is durable, or has found the disk full. Returns its entries.
    ///
    /// The segments are just as durable without their marks. Only corruption in them would look like a torn tail.
    pub(super) fn end_round(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        is_durable: bool,
    ) -> Vec<(LogId, Entry)> {
        let round = self.in_flight.take().expect("a round is in flight");
        self.ended.0 += 1;
        self.has_torn_record = !is_durable;
        let (volume, now) = (&mut io.volumes[self.dir], cx.now.mono);
        volume.round_spacing.on_round_ended(round.started, now);
        if let Some(since) = round.waiting_since {
            volume.waits.on_commit(since, now);
        }
        // On its own volume, the journal takes no bandwidth from the segments.
        if round.len >= io.config.journal_bypass_bytes && !volume.has_separate_journal() {
            volume.commit_path.on_large_round(now.since(round.started));
        }
        if is_durable && let Some(current) = &mut self.files.current {
            invariant!(
                cx.mutants,
                round.target == (current.salt, current.position),
                "{}: a round was written at byte {}, but journal file {} continues at {}",
                io.path(self.dir),
                round.target.1,
                current.number,
                current.position
            );
            invariant!(
                cx.mutants,
                round.entries.is_empty()
                    || current.listed_len >= Some(current.position + round.len),
                "{}: acknowledging batches in a part of journal file {} that the manifest does not list",
                io.path(self.dir),
                current.number
            );
            self.last_record = (Lsn(self.last_record.0.0 + 1), current.salt);
            current.add_record(self.last_record.0, round.len);
            self.has_progressed |= !round.entries.is_empty();
        }
        round.entries
    }
}
