//! The part that a log plays in its move to another log directory.
//!
//! While its files are copied the log is not compacted. For the last copy it is *held*: it accepts appends into memory and
//! serves reads, but changes no file. The copy then equals the original, so the log keeps its state and only changes its file handles.

use trialog_base::collect::map_of;
use trialog_base::io::Cx;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::ids::{FileId, Offset};

use super::state::{Change, Log, Naming};
use crate::disk::{Folder, Held, Io};
use crate::format::checkpoint::CheckpointKind;
use crate::format::names::{OFFSET_INDEX, TIME_INDEX, parse_file_name};
use crate::instrumentation::Mutant;
use crate::partition::checkpointed::Checkpointed;
use crate::partition::cleaning::CleaningInput;

impl Log {
    /// Suspends or resumes compaction, which would replace segments that are already copied.
    pub fn set_moving(&mut self, cx: &mut Cx<'_>, io: &mut Io, is_moving: bool) {
        self.is_moving = is_moving;
        if is_moving {
            mutate!(cx.mutants, Mutant::MoveBeforeDrain
                => return self.advance_cleaning(cx, io, CleaningInput::Cancel));
            self.write_through(cx, io);
            self.advance_cleaning(cx, io, CleaningInput::Cancel);
        }
    }

    /// Whether no truncation or cleaning pass is about to change the segments.
    pub fn can_be_copied(&self) -> bool {
        self.is_serving() && self.truncations.is_empty() && !self.is_cleaning()
    }

    /// The base of the oldest segment that a truncation has changed since the last call.
    pub fn take_truncated_from(&mut self) -> Option<Offset> {
        self.truncated_from.take()
    }

    /// The bytes of a segment that only a truncation can change. `None` if there is no such segment.
    pub fn written_bytes(&self, base: Offset) -> Option<u64> {
        Some(self.data.segment(base)?.written_size().into())
    }

    /// When the last batch of a segment has arrived. `None` if there is no such segment.
    pub fn arrival(&self, base: Offset) -> Option<trialog_base::time::WallMs> {
        Some(self.data.segment(base)?.modified)
    }

    /// Whether `file` is an index to which the log still appends.
    pub fn is_growing_index(&self, file: &str) -> bool {
        matches!(parse_file_name(file), Some((base, OFFSET_INDEX | TIME_INDEX)) if self.data.partial_index(base).is_some())
    }

    /// Estimates the offsets that lie beyond the `copied` bytes of each segment.
    pub fn offsets_beyond(&self, copied: impl Fn(Offset) -> u64) -> i64 {
        let segments = self.data.segments.iter().filter(|segment| segment.size > 0);
        let estimates = segments.map(|segment| {
            let (size, span) = (
                u64::from(segment.size),
                self.data.end_of(segment.base).0 - segment.base.0,
            );
            let left = size.saturating_sub(copied(segment.base));
            (left.saturating_mul(span.unsigned_abs()).div_ceil(size)).cast_signed()
        });
        estimates.sum()
    }

    /// Starts to hold the log. Returns false if other work must end first.
    pub fn hold(&mut self, io: &mut Io) -> bool {
        let is_free = self.can_be_copied() && self.change.is_none() && !self.has_failed_write();
        if is_free {
            self.begin_change(Change::Move { parks_reads: false });
            io.held.insert(self.data.id(), Held::default());
        }
        is_free
    }

    /// Whether a write has found the disk full. Its rollback must not be held.
    pub fn has_failed_write(&self) -> bool {
        self.writer.disk_full().is_some()
    }

    /// Whether the files of a held log stand still and are synced. If not, requests the sync.
    pub fn drain(&self, cx: &mut Cx<'_>, io: &mut Io) -> bool {
        let offsets = &self.data.offsets;
        self.flush(io);
        let is_synced = self.writer.is_drained()
            && io.plans_of(self.data.id()).next().is_none()
            && offsets.filled <= offsets.synced;
        mutate!(cx.mutants, Mutant::MoveBeforeDrain if is_synced && !offsets.is_drained()
            => return true);
        is_synced && offsets.is_drained()
    }

    /// Parks new reads until the log has switched to its copy. Returns whether the others have ended.
    pub fn drain_reads(&mut self, io: &Io) -> bool {
        self.park_reads_for_move(true);
        self.reads.are_all_parked() && !io.ops.is_busy(self.data.id())
    }

    fn park_reads_for_move(&mut self, parks: bool) {
        if let Some(Change::Move { parks_reads }) = &mut self.change {
            *parks_reads = parks;
        }
    }

    /// The entries that checkpoint files would get now.
    pub fn checkpoint_entries(&mut self, mutants: &mut Mutants) -> Checkpointed {
        let on_disk = self.data.checkpointed;
        for kind in CheckpointKind::ALL {
            self.checkpoint(kind, mutants);
        }
        std::mem::replace(&mut self.data.checkpointed, on_disk)
    }

    /// The bases of the segments that have an open file.
    pub fn open_segments(&self) -> impl Iterator<Item = Offset> {
        let segments = self.data.segments.iter();
        let open = segments.filter(|segment| segment.file.is_some());
        open.map(|segment| segment.base)
    }

    /// Switches a held log to the copy in `folder`, whose checkpoint files have `entries`. `files` replace those of the
    /// [`open_segments`](Log::open_segments).
    pub(in crate::partition) fn relocate(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        folder: Folder,
        files: Vec<(Offset, FileId)>,
        entries: Checkpointed,
    ) {
        let (id, old) = (self.data.id(), self.data.folder());
        let mut copies = map_of(files);
        // Reads may have opened and closed rolled segments since the copies were opened.
        for segment in &mut self.data.segments {
            if let Some(file) = segment.file {
                io.close_segment(cx, old.dir, file);
                segment.file = copies.remove(&segment.base);
            }
        }
        for copy in copies.into_values() {
            io.ops.close(cx, copy);
        }
        io.ops.detach(cx, old.close());
        io.volumes[old.dir].cancel_sync(id);
        if let Some(held) = io.held.get_mut(&id) {
            held.redirect(folder);
        }
        self.data.identity.folder = folder;
        self.naming = Naming::Requested;
        self.data.checkpointed = entries;
        self.park_reads_for_move(false);
        self.unpark_reads(cx, io);
    }

    /// Ends the hold, if there is one. The operations of a log that has gone out of service are dropped.
    pub fn release(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let Some(held) = io.held.remove(&self.data.id()) else {
            return;
        };
        self.abandon_change();
        if self.is_writable(io) {
            io.issue_held(cx, held, self.data.id(), self.dir());
            self.write_through(cx, io);
            self.start_due_change(cx, io);
            self.unpark_reads(cx, io);
            self.apply_retention(cx, io);
        }
    }
}
