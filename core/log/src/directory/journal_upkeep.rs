//! Keeps the journal's files usable while the node runs: waits for space on their volume, gives
//! back those that are not needed, and replaces those that another process has damaged.

use trialog_base::event::Level;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;

use super::journal_files::file_name;
use super::log_directory::Directory;
use crate::disk::{DiskResult, Io, PlanId};
use crate::instrumentation::Mutant;

impl Directory {
    /// Whether both the journal and the segments have space for new batches.
    pub(super) fn has_disk_space(&self, cx: &Cx<'_>) -> bool {
        !self.reserve.has_shortage() && !self.journal_shortage.is_active(cx.now.mono)
    }

    /// Whether the volume of `trialog.journal.dir` has rejected a write just now, or lacks the space
    /// for another file, which the next start needs.
    pub fn is_journal_volume_full(&self, io: &Io, now: Instant) -> bool {
        let dir = self.root.dir;
        let usage = io.journal_usage.filter(|usage| usage.total_bytes > 0);
        let is_low = usage.is_some_and(|it| it.usable_bytes < io.space(dir).journal_file_bytes);
        io.volumes[dir].has_separate_journal() && (is_low || self.journal_shortage.is_active(now))
    }

    /// A step has found no space for a file in `trialog.journal.dir`. Returns true if it will be retried.
    pub fn defer_journal_step(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        id: PlanId,
        step: usize,
    ) -> bool {
        let defers = io.is_running(self.root.dir);
        if defers {
            if self.is_ready() {
                self.journal_shortage.on_full(cx, io, self.root.dir);
            } else {
                (self.journal_shortage).on_start_delayed(cx, io, self.root.dir);
            }
            self.journal_shortage.defer(id, step);
            self.watch.set_timer(cx, io);
        }
        defers
    }

    /// Checks the journal's files, records their progress, and gives back those that are not needed.
    pub fn on_watch_timer(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if self.has_failed(io) {
            return;
        }
        self.journal_shortage.retry_deferred(cx, io);
        if !self.is_ready() {
            return self.watch.on_timer(cx, io, std::iter::empty());
        }
        let has_disk_space = self.has_disk_space(cx);
        // A cycle needs the most files at its end, which may be many seconds away.
        if !has_disk_space || !self.writeback.is_filling() {
            self.journal.files.shrink(cx, io, has_disk_space);
        }
        self.journal.request_switch();
        if has_disk_space {
            self.journal.record_progress();
        }
        self.watch.on_timer(cx, io, self.journal.files.in_use());
    }

    /// If a journal file is damaged, starts to make its records durable in their segments.
    pub fn on_watched(&mut self, cx: &mut Cx<'_>, io: &mut Io, result: DiskResult) {
        let damaged = self.watch.on_disk(cx, io, result);
        mutate!(cx.mutants, Mutant::WriteToDeletedJournal if damaged.is_some() => return);
        if let Some((file, damage)) = damaged
            && self.journal.files.replace(cx, io, file)
        {
            let message = format!(
                "{}/{} was {damage} by another process. The node syncs its records to their segments and continues with a new journal file. Never change the files of a running node",
                io.volumes[self.root.dir].journal_path(),
                file_name(file.number)
            );
            io.report(cx, Level::Error, message);
            self.writeback.on_timer();
            self.journal.request_switch();
        }
    }

    pub fn on_manifest_written(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let had_damage = self.journal.files.has_damage();
        let was_incomplete = !self.manifest.has_listed(self.inherited.found_logs);
        let listed = self.manifest.on_written();
        if was_incomplete {
            self.retire_inherited(cx.mutants, io);
        }
        self.journal.files.on_listed(cx, io, &listed);
        if io.is_running(self.root.dir) {
            self.journal.request_switch();
        }
        if had_damage && !self.journal.files.has_damage() {
            let message = format!(
                "The journal of {} is intact again, and all acknowledged records are durable",
                io.path(self.root.dir)
            );
            io.report(cx, Level::Info, message);
        }
    }
}
