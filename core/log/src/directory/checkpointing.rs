//! Decides when a log directory writes its [checkpoint files](super::checkpoints).

use trialog_base::io::Cx;
use trialog_wire::ids::LogId;

use super::discard::Discard;
use super::log_directory::Directory;
use crate::disk::Io;
use crate::format::checkpoint::CheckpointKind;
use crate::partition::Logs;

impl Directory {
    /// Requests a checkpoint file. `waiter` is notified when its current offset is on disk.
    pub fn write_checkpoint(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        kind: CheckpointKind,
        waiter: Option<LogId>,
    ) {
        self.checkpoints.request(kind, waiter);
        self.build_checkpoints(cx, io, logs);
    }

    pub fn on_high_watermarks_due(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        self.checkpoints.high_watermarks_due = None;
        if self.is_ready() {
            self.write_checkpoint(cx, io, logs, CheckpointKind::HighWatermarks, None);
        }
    }

    pub fn write_all_checkpoints(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        for kind in CheckpointKind::ALL {
            // Each cleaning pass writes its own checkpoint, so that file only needs to lose the entries of deleted logs,
            // and the checksum line of a release before 0.6.0.
            let is_due = kind != CheckpointKind::CleanerOffsets
                || self.checkpoints.is_inherited(kind)
                || self.checkpoints.orphans(kind).next().is_some();
            if is_due && self.is_ready() {
                self.write_checkpoint(cx, io, logs, kind, None);
            }
        }
    }

    pub fn build_checkpoints(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        if self.has_failed(io) {
            return;
        }
        for kind in CheckpointKind::ALL {
            let permit = self.may_discard(cx.mutants, io, Discard::Orphans(kind));
            self.checkpoints.build(cx, io, logs, kind, permit.ok());
        }
    }

    /// Has later starts ignore all versions of `log-start-offset-checkpoint` before the durable one.
    /// Call when a log begins here, or begins again: they may name an offset above its start.
    pub fn reject_older_start_offsets(&mut self) {
        let generation = self.checkpoints.durable_start_generation();
        self.manifest.require_start_generation(generation);
    }
}
