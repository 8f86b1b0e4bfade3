//! Runs the index flushes and recovery snapshots of a log, which bound its memory and the cost of its recovery.

use trialog_base::io::Cx;

use super::state::Log;
use crate::disk::Io;
use crate::partition::{index_flush, rolling};

impl Log {
    /// Starts an index flush or a recovery snapshot, if one is due.
    pub fn poll_snapshot(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if self.may_snapshot(io) {
            index_flush::start_if_due(cx, io, &mut self.data);
            self.snapshotter.poll(cx, io, &mut self.data);
        }
    }

    /// Starts a recovery snapshot if the log has not grown since the last call. Returns whether it has
    /// started one.
    pub fn snapshot_if_idle(&mut self, cx: &mut Cx<'_>, io: &mut Io) -> bool {
        self.may_snapshot(io)
            && !io.has_failed(self.dir())
            && self.snapshotter.poll_idle(cx, io, &mut self.data)
    }

    /// Saves the result of a scan, because an idle log has no sync that would.
    pub(super) fn snapshot_after_recovery(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if self.data.recovery_snapshot_len.is_none() {
            self.poll_snapshot(cx, io);
        } else if self.may_snapshot(io) {
            index_flush::start_if_due(cx, io, &mut self.data);
        }
    }

    pub fn on_snapshot_plan_ended(&mut self, cx: &mut Cx<'_>, io: &mut Io, succeeded: bool) {
        self.snapshotter.on_plan_ended();
        if succeeded {
            self.poll_snapshot(cx, io);
        }
    }

    pub fn on_index_flush_ended(&mut self, cx: &mut Cx<'_>, io: &mut Io, succeeded: bool) {
        let Some(flush) = self.data.index_flush.take().filter(|_| self.is_serving()) else {
            return;
        };
        if succeeded {
            index_flush::finish(cx, &mut self.data, &flush);
        }
        if flush.deferred_seal.is_some() {
            rolling::seal(cx, io, &mut self.data, flush.segment, flush.deferred_seal);
        }
        // The snapshot comes first, or continuous flushes would starve it.
        if succeeded && self.may_snapshot(io) {
            self.snapshotter.poll(cx, io, &mut self.data);
            index_flush::start_if_due(cx, io, &mut self.data);
        }
    }

    fn may_snapshot(&self, io: &Io) -> bool {
        self.is_serving()
            && self.truncations.is_empty()
            && self.writer.disk_full().is_none()
            && !self.is_held()
            && !io.is_stopping()
    }
}
