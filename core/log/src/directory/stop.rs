//! The end of a clean shutdown: writes the marker, and then removes the journal.

use trialog_base::event::Level;
use trialog_base::io::Cx;
use trialog_base::{invariant, mutate};
use trialog_wire::ids::LogId;

use super::discard::{Awaiting, Discard};
use super::log_directory::Directory;
use crate::disk::{DirectoryPlan, Io, files};
use crate::format::checkpoint::{self, CLEAN_SHUTDOWN};
use crate::format::journal_link;
use crate::format::names::name;
use crate::instrumentation::Mutant;
use crate::partition::Logs;

impl Directory {
    /// Keeps the journal through a shutdown, because it has batches of an offline log in another directory.
    pub fn keep_journal_for(&mut self, id: LogId) {
        self.needs_recovery = true;
        if let Some(startup) = &mut self.startup {
            startup.offline_logs.push(id);
        }
    }

    /// Prevents the clean shutdown marker: the original of a failed move is never closed, so its indexes and snapshots are outdated.
    pub fn note_unclosed_log(&mut self) {
        self.needs_recovery = true;
    }

    /// Prevents the clean shutdown marker, because a file did not fit on the disk.
    pub fn require_recovery(&mut self, cx: &mut Cx<'_>, io: &Io) {
        if !std::mem::replace(&mut self.needs_recovery, true) {
            let cause = self.reserve.describe_shortage(io);
            io.report(
                cx,
                Level::Warn,
                format!("{cause}: the log directory could not be closed cleanly, and is recovered at the next start"),
            );
        }
    }

    /// Whether one of the directory's own files is being written, or a sync round is in flight.
    pub fn is_writing(&self, io: &Io) -> bool {
        !self.has_failed(io)
            && (self.checkpoints.is_busy()
                || self.incarnations.is_busy()
                || self.index_intervals.is_writing
                || self.journal.is_busy()
                || self.manifest.is_busy()
                || self.watch.is_busy()
                || self.format_lock.is_writing()
                || io.volumes[self.root.dir].syncing().next().is_some())
    }

    /// Call at a shutdown that leaves no clean shutdown marker.
    pub fn warn_of_journal(&self, cx: &mut Cx<'_>, io: &Io) {
        if self.format_lock.may_be_set() {
            let cause = match self.may_discard(cx.mutants, io, Discard::Journal) {
                // With a permit, it is the shutdown that has failed to close a log.
                Ok(_) | Err(Awaiting::Restart) => {
                    "one of its partitions is offline or could not be closed"
                }
                Err(Awaiting::Logs) => "the node stops before it has opened all partitions",
                Err(Awaiting::Incarnations) => {
                    "it may have lost records, and the node stops before it has recorded that"
                }
                Err(Awaiting::Checkpoint) => "one of its checkpoint files could not be written",
                Err(Awaiting::Manifest) => "a new partition could not be added to its manifest",
            };
            let message = format!(
                "{} keeps its journal, because {cause}. Apache Kafka cannot open it until a later stop is clean",
                io.path(self.root.dir)
            );
            io.report(cx, Level::Warn, message);
        }
    }

    /// Writes the clean shutdown marker. Returns false if the next startup must recover the directory instead.
    pub fn mark_clean(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &Logs,
        broker_epoch: i64,
    ) -> bool {
        let Ok(permit) = self.may_discard(cx.mutants, io, Discard::Journal) else {
            return false;
        };
        assert!(
            self.is_ready(),
            "{}: stopping twice",
            io.path(self.root.dir)
        );
        self.stop_permit = Some(permit);
        let here = logs.in_directory(self.root.dir).iter();
        for log in here.filter_map(|id| logs.get(*id)) {
            invariant!(
                cx.mutants,
                log.is_deleted() || (log.offsets().is_drained() && !self.markers.is_durable(log)),
                "{}: removing the journal while the log needs it",
                log.identity().name()
            );
        }
        let marker = (
            name(CLEAN_SHUTDOWN),
            checkpoint::encode_clean_shutdown(broker_epoch).into(),
        );
        let stages = files::write(io, self.root, vec![marker]);
        io.run_for_directory(cx, self.root.dir, stages, DirectoryPlan::MarkedClean);
        true
    }

    /// Removes the journal and the reserve, once the marker's directory entry is durable.
    pub fn on_marked_clean(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let permit = self.stop_permit.take().expect("the marker had a permit");
        let [close, mut unlink] = self.journal.files.remove_all(permit);
        let volume = &io.volumes[self.root.dir];
        let inherited = self
            .inherited
            .needed
            .drain(..)
            .chain(self.inherited.others.drain(..))
            .chain(self.checkpoints.take_retired());
        unlink.extend(inherited.map(|file| volume.unlink_inherited(file)));
        unlink.push(self.reserve.unlink());
        let sync = self.root.sync(cx.mutants);
        mutate!(cx.mutants, Mutant::RemoveJournalBeforeCleanMarker => let sync = Vec::new());
        let mut stages = vec![close, sync];
        stages.extend([unlink, volume.journal_folder().sync(cx.mutants)]);
        mutate!(cx.mutants, Mutant::UnlockBeforeJournalRemoval => stages.pop());
        if volume.has_separate_journal() {
            let unlink = vec![self.root.unlink(name(journal_link::FILE))];
            stages.extend([unlink, self.root.sync(cx.mutants)]);
        }
        stages.extend(self.format_lock.release(io, self.root));
        stages.extend(self.manifest.write_last(cx, io));
        io.run_for_directory(cx, self.root.dir, stages, DirectoryPlan::Stopped);
    }
}
