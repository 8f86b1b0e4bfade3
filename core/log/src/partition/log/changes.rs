//! Rule B: a log makes one structural [`Change`] at a time. This file grants them, and runs the two
//! that appends cause: rolls and rollbacks.
//!
//! A change begins only when the writes that it touches have drained, and it ends synced. What it
//! waits for before that, it waits for without holding up the others:
//!
//! | Change | Begins when | Ends when |
//! |---|---|---|
//! | Rollback | No write is in flight | The shortened segment is synced |
//! | Roll | The previous segment is synced | The new name is synced, or the disk is full |
//! | Swap | The pass has synced its output, and no read uses the group | The names are synced |
//! | Deletion | No read uses the segment | Its removal is synced |
//! | Truncation | All batches are written, and the journaled ones synced | Its barrier has ended |
//! | Move | The copy has caught up | The copy's name is synced |
//! | Close | All batches are synced | The log's files and names are synced |
//!
//! The table is in order of priority. The requests need no queue of their own, because each follows
//! from the log's state: a failed write, a pending roll, a pass that is ready, and so on.

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_wire::ids::{FileId, Offset};

use super::state::{Change, Log};
use crate::disk::{Io, Signal};
use crate::instrumentation::Mutant;
use crate::partition::rolling;

impl Log {
    pub(super) fn begin_change(&mut self, change: Change) {
        assert!(
            self.change.is_none(),
            "{}: beginning {change:?} during {:?}",
            self.data.identity.name(),
            self.change
        );
        self.change = Some(change);
    }

    /// Ends the current change, and starts the next one that the log can start by itself. The store
    /// starts truncations, moves and the close.
    pub(super) fn end_change(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        self.abandon_change();
        self.start_due_change(cx, io);
        self.apply_retention(cx, io);
    }

    /// Ends the current change without starting another.
    pub(super) fn abandon_change(&mut self) {
        self.change = None;
    }

    /// Starts a rollback, a roll or a swap, if one is ready and no other change is in progress.
    pub fn start_due_change(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if self.change.is_some() || !self.is_writable(io) {
            return;
        }
        if self.writer.can_roll_back(&self.data) {
            self.start_rollback(cx, io);
        } else if self.writer.disk_full().is_none()
            && rolling::can_create_next(&self.data, cx.mutants)
        {
            self.begin_change(Change::Roll);
            rolling::create_file(
                cx,
                io,
                &self.data,
                self.data.pending_rolls[0].base,
                Vec::new(),
            );
        } else {
            return self.start_swap_if_ready(cx, io);
        }
        // They may have waited for a swap that must now wait itself.
        self.unpark_reads(cx, io);
    }

    /// Call after a roll in memory, or an append to a segment that has no file yet.
    pub(super) fn request_roll(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        self.write_through(cx, io);
        self.start_due_change(cx, io);
    }

    /// A roll or a recovery has created the file of segment `base`.
    pub fn on_segment_created(&mut self, cx: &mut Cx<'_>, io: &mut Io, base: Offset, file: FileId) {
        if let Some(segment) = self.data.segment_mut(base) {
            segment.file = Some(file);
        }
        if !self.is_out_of_service() {
            rolling::sync_name(cx, io, &self.data, base);
        }
    }

    /// Ends a roll, or the first step of a recovery's barrier.
    pub fn on_directory_synced(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if self.is_recovering() {
            self.on_barrier_directory_synced(cx, io);
        } else if self.is_serving() && matches!(self.change, Some(Change::Roll)) {
            rolling::finish_roll(cx, io, &mut self.data);
            self.write_through(cx, io);
            self.end_change(cx, io);
        }
    }

    /// Whether any batch is not in its segment yet. None waits for the roll of an expired segment.
    pub fn has_unfilled_batches(&self) -> bool {
        self.writer.in_flight_range().is_some()
    }

    /// The disk had no space for the file of a roll. With the error message for their producers, the
    /// batches that waited are rolled back. Without it, they wait for [`Log::retry_roll`].
    ///
    /// Either way the change ends: the deletion that frees the space must not wait behind it.
    pub fn on_segment_not_created(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        rejection: Option<String>,
    ) {
        if !matches!(self.change, Some(Change::Roll)) {
            return;
        }
        match rejection {
            Some(message) => self.writer.note_disk_full(message),
            None => self.data.pending_rolls[0].awaits_space = true,
        }
        self.end_change(cx, io);
    }

    /// Repeats the write that ends with `last`, or a roll, which waited for disk space.
    pub fn retry_write(&self, cx: &mut Cx<'_>, io: &mut Io, last: Offset) {
        if self.is_serving() {
            self.writer.retry(cx, io, &self.data, last);
            if self
                .data
                .pending_rolls
                .front()
                .is_some_and(|roll| roll.awaits_space)
            {
                io.signal(Signal::RetryRoll(self.data.id()));
            }
        }
    }

    pub fn retry_roll(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if let Some(roll) = self.data.pending_rolls.front_mut() {
            roll.awaits_space = false;
            self.request_roll(cx, io);
        }
    }

    fn start_rollback(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        self.begin_change(Change::Rollback);
        self.snapshotter.discard_unsynced();
        self.writer.roll_back(cx, io, &mut self.data);
        self.sync.note_rolled_back(self.data.offsets.end);
        self.measure_again();
        self.data.epochs.resume_writes();
        self.write_epochs(cx, io);
    }

    pub fn on_rolled_back(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        self.end_change(cx, io);
        self.resume_appends(cx, io);
    }

    /// Accepts appends again once a rollback is on disk, in the leader epoch file too. While that
    /// names an epoch of the removed batches, recovery would reject their replacements.
    ///
    /// The file may need disk space, so the rollback's change does not wait for it.
    pub(super) fn resume_appends(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if self.writer.disk_full().is_none()
            || !self.is_serving()
            || matches!(self.change, Some(Change::Rollback))
        {
            return;
        }
        let are_epochs_synced = self.data.epochs.unsynced_from().is_none();
        mutate!(cx.mutants, Mutant::AppendOverRolledBackEpochs => let are_epochs_synced = true);
        if are_epochs_synced && self.writer.resume_appends(&self.data) {
            self.schedule_sync(cx, io);
            self.apply_retention(cx, io);
        }
    }
}
