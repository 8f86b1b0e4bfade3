//! Starts a log directory's journal and sync rounds, and acknowledges the batches of a journal round.

use trialog_base::io::{Cx, DiskError};
use trialog_base::{invariant, mutate};

use super::log_directory::Directory;
use crate::disk::{DiskResult, Io, Lane, Timer};
use crate::format::journal::Entry;
use crate::instrumentation::Mutant;
use crate::partition::{Log, Logs};

impl Directory {
    /// A partition has got a batch.
    pub fn on_append(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if !self.format_lock.is_held() {
            mutate!(cx.mutants, Mutant::JournalWithoutLock => return);
            self.format_lock.acquire(cx, io, self.root);
        }
    }

    /// Starts the rounds that logs wait for, and advances the writeback.
    pub fn submit(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        let dir = self.root.dir;
        if !self.is_ready() || self.has_failed(io) {
            return;
        }
        self.write_gathered(cx, io, logs);
        let has_disk_space = self.has_disk_space(cx);
        let is_locked = self.format_lock.is_held();
        mutate!(cx.mutants, Mutant::JournalWithoutLock if !io.volumes[dir].journal_queue.is_empty()
            => let is_locked = true);
        loop {
            if self.startup.is_none() && io.is_running(dir) {
                self.advance_writeback(cx, io, logs);
            }
            for lane in Lane::ALL {
                while io.volumes[dir].needs_round(lane) {
                    self.rounds[lane as usize].start(cx, io, logs, dir, lane, &mut self.journal);
                }
            }
            // A log that bypasses the round needs a sync round, and a full file needs the writeback.
            let markers = &mut self.markers;
            if !self
                .journal
                .start_round(cx, io, logs, markers, is_locked, has_disk_space)
            {
                break;
            }
        }
        self.manifest.advance(cx, io, &mut self.journal.files);
        if !io.is_running(dir) {
            return;
        }
        let may_mark = self.format_lock.is_held();
        mutate!(cx.mutants, Mutant::JournalWithoutLock => let may_mark = true);
        if may_mark {
            self.markers.advance(cx, io, logs);
        }
        if self.markers.is_any_marked() || self.journal.files.has_surplus() {
            self.watch.set_timer(cx, io);
        }
        self.reserve.fit(cx, io);
    }

    /// Writes the batches that have gathered for their segments, or sets a timer until they are due.
    fn write_gathered(&self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        let may_wait = io.is_running(self.root.dir);
        let gathering = &mut io.volumes[self.root.dir].commit_path.gathering;
        let Some(deadline) = gathering.deadline() else {
            return;
        };
        if cx.now.mono < deadline && may_wait {
            io.schedule.timers.insert((deadline, Timer::Commit));
            return;
        }
        for id in gathering.take(cx.now.mono) {
            if let Some(log) = logs.get_mut(id) {
                log.write_through(cx, io);
            }
        }
    }

    fn advance_writeback(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        loop {
            let (dir, proofs) = (self.root.dir, (&mut self.checkpoints, &self.manifest));
            let journal = &mut self.journal;
            let Some(files) = self.writeback.advance(cx, io, logs, dir, journal, proofs) else {
                return;
            };
            let Ok(permit) = self.may_discard(cx.mutants, io, files) else {
                return;
            };
            self.writeback.on_permitted(io, &mut self.journal, permit);
        }
    }

    pub fn on_journal_round(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        result: &DiskResult,
    ) {
        let volume = &io.volumes[self.root.dir];
        match result {
            Ok(_) => {}
            Err(DiskError::Full) if volume.has_separate_journal() => {
                self.journal_shortage.on_full(cx, io, self.root.dir);
            }
            Err(error) if volume.has_separate_journal() => {
                let cause = format!("fsync in {}: {error}", volume.journal_path());
                return io.fail_directory(self.root.dir, cause);
            }
            Err(DiskError::Full) => {
                self.reserve.on_shortage(cx, io, logs, DiskError::Full);
            }
            Err(error) => return io.fail_directory(self.root.dir, format!("fsync: {error}")),
        }
        let entries = self.journal.end_round(cx, io, result.is_ok());
        for (id, entry) in &entries {
            match logs.get_mut(*id) {
                Some(log) if result.is_ok() => {
                    self.check_entry(cx, log, entry);
                    log.on_journaled(cx, io, entry.log);
                }
                Some(log) => log.write_through(cx, io),
                None => {}
            }
        }
        if result.is_ok() && !entries.is_empty() {
            self.writeback.on_journaled(self.journal.last_round());
        }
        self.writeback
            .on_round(cx, io, logs, self.root.dir, &entries);
    }

    /// Asserts that recovery would find the batches of an entry that is about to be acknowledged.
    fn check_entry(&self, cx: &mut Cx<'_>, log: &Log, entry: &Entry) {
        let offsets = log.offsets();
        let is_void = !log.is_serving() || offsets.truncations != entry.log.truncations;
        if is_void || entry.log.end <= offsets.synced {
            return;
        }
        invariant!(
            cx.mutants,
            entry.start <= offsets.durable && entry.log.end <= offsets.journaled,
            "{}: acknowledging offsets {} to {} from the journal, but the log is durable to {} and journaled to {}",
            log.identity().name(),
            entry.start,
            entry.log.end,
            offsets.durable,
            offsets.journaled
        );
        invariant!(
            cx.mutants,
            self.format_lock.is_held() && self.markers.is_durable(log),
            "{}: acknowledging offset {} from the journal without the format lock or the marker",
            log.identity().name(),
            entry.log.end
        );
    }
}
