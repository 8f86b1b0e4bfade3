//! A full disk: producers' batches are rejected, and everything else continues out of a reserve.
//!
//! Each log directory holds an empty file that reserves space on its device. The first operation
//! that finds the disk full deletes it. Writes that keep the node alive (the metadata log, indexes,
//! checkpoints, journaled batches) are retried in that space. The coordinators get a quarter of it.
//! The metadata of tiered storage gets another, because a tiered segment leaves the disk only after
//! its upload is committed. Other batches are rejected until the device has space for the reserve
//! and some headroom. A clean stop removes the file.
//!
//! Where the file system cannot allocate space without data, as on NFS, the file is filled with
//! zeros in the background. An empty file would reserve nothing, and would fit on a full disk.

use std::collections::BTreeSet;

use trialog_base::collect::set_of;
use trialog_base::config::tiering;
use trialog_base::event::Level;
use trialog_base::io::{Cx, DIRECT_ALIGNMENT, DiskError, DiskOp};
use trialog_base::mutate;
use trialog_base::trigger::Trigger;
use trialog_wire::ids::{FileId, LogId, Offset};

use crate::disk::{
    DirectoryOp, DirectoryPlan, Folder, Io, LogPlan, PlanId, Purpose, Step, Task, Timer, Waiter,
};
use crate::format::names::{RESERVE, name};
use crate::instrumentation::{Mark, Mutant};
use crate::partition::{Log, Logs};
use crate::types::{AppendError, LogEvent, Origin};

const RETRY_INTERVAL_MS: u64 = 1000;
/// The reserve is exhausted if operations are waiting for space at this many retries in a row.
const RETRIES_MAX: u8 = 2;
/// The batches of these topics and all transaction markers may use a quarter of the reserve.
const COORDINATOR_TOPICS: [&str; 3] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
];
/// Bytes charged to such a batch for its index entries and its mark in the journal.
const BATCH_OVERHEAD: u64 = 256;
/// The size of one write of zeros.
const ZEROS_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug)]
pub struct Reserve {
    root: Folder,
    state: State,
    /// The size of the last allocation.
    bytes: u64,
    /// The error message for producers, from the first shortage until the reserve is back.
    rejection: Option<String>,
    /// The last resource error: `Full` or `TooManyOpen`.
    shortage: DiskError,
    /// Consecutive retries at which operations were waiting for space.
    retries: u8,
    lent: Lent,
    /// Since the last retry, the write of a batch failed although the reserve was released.
    write_failed: bool,
    deferred_steps: Vec<(PlanId, usize)>,
    /// Each by the last offset of its batch.
    deferred_writes: Vec<(LogId, Offset)>,
}

/// The bytes of the reserve that batches have used. They are counted apart, because offset commits
/// use up their quarter during a long outage of the object store.
#[derive(Clone, Copy, Debug, Default)]
struct Lent {
    coordinator_bytes: u64,
    remote_metadata_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Absent,
    Allocating(FileId),
    /// The file system cannot allocate. The file has so many zeros, once the write in flight ends.
    Writing(FileId, u64),
    Held,
    Releasing,
}

impl Reserve {
    pub(super) fn new(root: Folder) -> Reserve {
        Reserve {
            root,
            state: State::Absent,
            bytes: 0,
            rejection: None,
            shortage: DiskError::Full,
            retries: 0,
            lent: Lent::default(),
            write_failed: false,
            deferred_steps: Vec::new(),
            deferred_writes: Vec::new(),
        }
    }

    pub(super) fn unlink(&self) -> Step {
        self.root.unlink(name(RESERVE))
    }

    /// Whether batches are rejected for lack of disk space.
    pub fn is_full(&self) -> bool {
        self.rejection.is_some() && self.shortage == DiskError::Full
    }

    /// Whether batches are rejected, for lack of disk space or of file descriptors.
    pub fn has_shortage(&self) -> bool {
        self.rejection.is_some()
    }

    pub fn is_exhausted(&self) -> bool {
        self.retries >= RETRIES_MAX
    }

    /// Why something could not be written.
    pub fn describe_shortage(&self, io: &Io) -> String {
        let path = io.path(self.root.dir);
        match self.shortage {
            DiskError::Full => format!("{path} is full"),
            error => format!("{path}: {error}"),
        }
    }

    /// Rejects a batch of `bytes` if the disk is full and the batch may not use the reserve.
    pub fn admit(
        &mut self,
        cx: &mut Cx<'_>,
        io: &Io,
        log: &Log,
        origin: Origin,
        bytes: usize,
    ) -> Result<(), AppendError> {
        let Some(message) = &self.rejection else {
            return Ok(());
        };
        let holds_state = COORDINATOR_TOPICS
            .iter()
            .any(|name| log.identity().topic == *name);
        if origin == Origin::Coordinator && !holds_state {
            return Ok(());
        }
        let frees_space = log.identity().topic == tiering::METADATA_TOPIC;
        mutate!(cx.mutants, Mutant::RejectRemoteMetadataOnFullDisk => let frees_space = false);
        let lent_bytes = if frees_space {
            &mut self.lent.remote_metadata_bytes
        } else if holds_state || matches!(origin, Origin::Marker { .. }) {
            &mut self.lent.coordinator_bytes
        } else {
            return Err(AppendError::Full(message.clone()));
        };
        let total = *lent_bytes + bytes as u64 + BATCH_OVERHEAD;
        if self.write_failed || total > io.space(self.root.dir).reserve_bytes / 4 {
            return Err(AppendError::Full(message.clone()));
        }
        *lent_bytes = total;
        Ok(())
    }

    /// Creates the reserve, unless it exists.
    pub fn acquire(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let (dir, file) = (self.root.dir, io.ops.new_file().in_background());
        if io.config.reserve_bytes > 0 && self.state == State::Absent && io.is_running(dir) {
            self.state = State::Allocating(file);
            let create = vec![self.unlink(), self.root.create(name(RESERVE), file)];
            io.run_for_directory(cx, dir, [create], DirectoryPlan::ReserveCreated);
        }
    }

    pub fn on_created(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if let State::Allocating(file) = self.state {
            self.bytes = self.normal_bytes(io);
            let len = self.required_bytes(io);
            let allocate = Step::new(DiskOp::Allocate { file, len });
            io.run_for_directory(
                cx,
                self.root.dir,
                [vec![allocate]],
                DirectoryPlan::ReserveAllocated,
            );
        }
    }

    /// The size that the file must reach. Without headroom the reserve would fit into the space that
    /// it has just released, and the next batch would fail again.
    fn required_bytes(&self, io: &Io) -> u64 {
        let headroom = io.space(self.root.dir).reserve_bytes / 4;
        self.bytes + if self.is_full() { headroom } else { 0 }
    }

    /// Starts to write the reserve instead.
    pub fn on_allocation_unsupported(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        let State::Allocating(file) = self.state else {
            return;
        };
        mutate!(cx.mutants, Mutant::TrustUnallocatedReserve => return self.on_allocated(cx, io, logs));
        // An attempt that fails takes the space of the node's own writes for a while.
        let usage = io.volumes[self.root.dir].usage;
        let is_futile = usage.is_some_and(|usage| {
            usage.total_bytes > 0 && usage.usable_bytes < self.required_bytes(io)
        });
        if self.is_full() && is_futile {
            return self.on_not_acquired(cx, io, logs, true);
        }
        self.state = State::Writing(file, 0);
        self.on_written(cx, io, logs);
    }

    /// Writes the next zeros, or completes the reserve.
    pub fn on_written(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &Logs) {
        let State::Writing(file, written) = self.state else {
            return;
        };
        if io.is_stopping() {
            return self.abandon_writing(cx, io);
        }
        let missing = self.required_bytes(io).saturating_sub(written);
        if missing == 0 {
            return self.complete_writing(cx, io, logs, file);
        }
        // NFS reports a full disk at once only to a direct write, which must be aligned.
        let len = missing.min(ZEROS_BYTES) as usize;
        let zeros = vec![0; len.next_multiple_of(DIRECT_ALIGNMENT)];
        self.state = State::Writing(file, written + zeros.len() as u64);
        let write = vec![Step::write_synced(file, written, zeros)];
        io.run_for_directory(cx, self.root.dir, [write], DirectoryPlan::ReserveWritten);
    }

    fn complete_writing(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &Logs, file: FileId) {
        self.state = State::Held;
        let len = self.bytes;
        let release_headroom = vec![Step::new(DiskOp::Truncate { file, len })];
        let stages = [release_headroom, vec![Step::close(file)]];
        io.run_for_directory(cx, self.root.dir, stages, DirectoryPlan::ReserveTrimmed);
        if self.end_shortage(cx, io) {
            self.retry_deferred(cx, io, logs);
        }
    }

    /// A write of zeros has found the disk full.
    pub fn on_not_written(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        self.abandon_writing(cx, io);
        self.on_shortage(cx, io, logs, DiskError::Full);
    }

    /// Releases the part of the reserve that is written.
    fn abandon_writing(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if let State::Writing(file, _) = self.state {
            io.ops.close(cx, file);
            self.state = State::Held;
            self.release(cx, io);
        }
    }

    /// Creates the reserve again if the size of the volume has changed or has become known.
    pub(super) fn fit(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        // The size of some volumes, such as ZFS datasets, changes all the time.
        if self.state == State::Held && self.bytes.abs_diff(self.normal_bytes(io)) > self.bytes / 4
        {
            self.release(cx, io);
        }
    }

    fn normal_bytes(&self, io: &Io) -> u64 {
        let space = io.space(self.root.dir);
        space.reserve_bytes + space.backlog_bytes
    }

    pub fn on_allocated(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &Logs) {
        if let State::Allocating(file) = self.state {
            self.state = State::Held;
            io.ops.close(cx, file);
        }
        if !self.end_shortage(cx, io) {
            return;
        }
        match self.state {
            // Releases the headroom. The reserve is then created again in its normal size.
            State::Held => self.release(cx, io),
            _ => self.retry_deferred(cx, io, logs),
        }
    }

    /// Accepts batches again. False if none were rejected.
    fn end_shortage(&mut self, cx: &mut Cx<'_>, io: &mut Io) -> bool {
        cx.wake(Trigger::Storage);
        if self.rejection.take().is_none() {
            return false;
        }
        let dir = self.root.dir;
        self.retries = 0;
        self.lent = Lent::default();
        self.write_failed = false;
        io.schedule
            .timers
            .retain(|(_, timer)| *timer != Timer::DiskSpace(dir));
        io.report(
            cx,
            Level::Info,
            format!("{} has free space again and accepts writes", io.path(dir)),
        );
        true
    }

    pub fn on_not_acquired(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        file_exists: bool,
    ) {
        if let (State::Allocating(file), true) = (self.state, file_exists) {
            io.ops.close(cx, file);
            io.ops.detach(cx, self.unlink().op);
        }
        self.state = State::Absent;
        self.on_shortage(cx, io, logs, self.shortage);
    }

    /// An operation found no disk space, or no free file descriptor. Returns the error message for batches.
    pub fn on_shortage(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        shortage: DiskError,
    ) -> String {
        cx.wake(Trigger::Storage);
        self.shortage = shortage;
        let (dir, cause) = (self.root.dir, self.describe_shortage(io));
        if io.is_running(dir) {
            if self.rejection.is_none() {
                let message = match shortage {
                    DiskError::Full if io.config.default_config.may_be_tiered => format!(
                        "{cause}: writes are rejected, reads continue. Tiered topics free their space once the object store has their segments. Otherwise free some disk space, or lower local.retention.ms. Lower retention.ms only for topics that are not tiered: it deletes remote records first"
                    ),
                    DiskError::Full => format!(
                        "{cause}: writes are rejected, reads continue. Free some disk space, or lower the retention of its topics"
                    ),
                    _ => format!(
                        "{cause}; writes are rejected until a file can be opened. {}",
                        shortage.remedy()
                    ),
                };
                cx.out.mark(Mark::DiskFull);
                io.schedule.resume(Task::Clean);
                io.report(cx, Level::Error, self.rejection.insert(message).clone());
                io.schedule
                    .after(cx, RETRY_INTERVAL_MS, Timer::DiskSpace(dir));
            }
            if shortage == DiskError::TooManyOpen {
                logs.close_read_files(cx, io, 0);
            }
            self.release(cx, io);
        }
        self.rejection
            .clone()
            .unwrap_or_else(|| format!("{cause}: the batch was not appended"))
    }

    pub fn release(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if self.state == State::Held && !io.has_failed(self.root.dir) {
            self.state = State::Releasing;
            io.ops.issue(
                cx,
                Waiter::Directory(self.root.dir, DirectoryOp::ReleaseReserve),
                self.unlink().op,
            );
        }
    }

    pub fn on_released(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &Logs) {
        self.state = State::Absent;
        self.retry_deferred(cx, io, logs);
        if self.rejection.is_none() {
            self.acquire(cx, io);
        }
    }

    pub fn on_retry_timer(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &Logs) {
        cx.wake(Trigger::Storage);
        if io.has_failed(self.root.dir) || self.rejection.is_none() {
            return;
        }
        io.schedule
            .after(cx, RETRY_INTERVAL_MS, Timer::DiskSpace(self.root.dir));
        self.write_failed = false;
        let is_awaited = !self.deferred_steps.is_empty() || !self.deferred_writes.is_empty();
        self.retries = if is_awaited {
            self.retries.saturating_add(1)
        } else {
            0
        };
        self.retry_deferred(cx, io, logs);
        if io.config.reserve_bytes == 0 {
            self.on_allocated(cx, io, logs);
        }
        self.acquire(cx, io);
    }

    /// During shutdown, operations only wait for the release of the reserve.
    fn may_defer(&self, io: &Io) -> bool {
        let dir = self.root.dir;
        io.is_running(dir) || (self.state == State::Releasing && !io.has_failed(dir))
    }

    /// The write of a batch found the disk full. Returns true if it will be retried, as journaled batches and those of the metadata log are.
    pub fn defer_write(
        &mut self,
        io: &mut Io,
        log: &Log,
        last: Offset,
        is_journaled: bool,
    ) -> bool {
        self.write_failed |= self.state == State::Absent;
        let defers = (is_journaled || log.identity().is_metadata()) && self.may_defer(io);
        if defers {
            self.report_if_blocked(io);
            self.deferred_writes.push((log.identity().id, last));
        }
        defers
    }

    /// A step of a plan met a shortage. Returns true if it will be retried.
    pub fn defer_step(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        id: PlanId,
        step: usize,
        shortage: DiskError,
    ) -> bool {
        cx.wake(Trigger::Storage);
        self.shortage = shortage;
        let Some(plan) = io.plan(id) else {
            return false;
        };
        let log = plan.purpose.log().and_then(|id| logs.get(id));
        let fails_fast = match plan.purpose {
            Purpose::Directory(
                DirectoryPlan::ReserveCreated
                | DirectoryPlan::ReserveAllocated
                | DirectoryPlan::ReserveWritten,
            ) => {
                return false;
            }
            // These are optional, and must not use up the reserve.
            Purpose::Log(
                _,
                LogPlan::RecoverySnapshot
                | LogPlan::IndexFlushed(_)
                | LogPlan::Cleaned
                | LogPlan::MarkerCreated,
            ) => return false,
            // A roll must not keep the log from deleting segments. It is repeated like a write.
            Purpose::Log(_, LogPlan::SegmentCreated(..)) => {
                log.is_some_and(|log| log.is_serving() || log.is_deleted())
            }
            purpose => is_obsolete(purpose, logs),
        };
        let defers = !fails_fast && self.may_defer(io);
        let has_failed = plan.has_failed();
        if defers {
            self.report_if_blocked(io);
            self.deferred_steps.push((id, step));
        }
        // After another failure the directory may be about to go out of service, and must not be written.
        if !has_failed {
            self.on_shortage(cx, io, logs, shortage);
        }
        defers
    }

    /// Call before an operation is deferred. The first one of each attempt is reported, unless the
    /// release of the reserve is about to make space for it.
    fn report_if_blocked(&self, io: &mut Io) {
        let is_first = self.deferred_steps.is_empty() && self.deferred_writes.is_empty();
        if is_first
            && matches!(
                self.state,
                State::Absent | State::Allocating(_) | State::Writing(..)
            )
        {
            io.notify(LogEvent::WritesBlocked);
        }
    }

    pub fn retry_deferred(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &Logs) {
        if io.has_failed(self.root.dir) {
            return;
        }
        for (id, step) in self.deferred_steps.drain(..) {
            io.update_plan(cx, id, |plan, cx, ops| {
                match plan.has_failed() || is_obsolete(plan.purpose, logs) {
                    true => plan.stop_waiting(),
                    false => plan.retry_step(cx, ops, step),
                }
            });
        }
        for (id, last) in self.deferred_writes.drain(..) {
            if let Some(log) = logs.get(id) {
                log.retry_write(cx, io, last);
            }
        }
    }

    /// Fails the plans that wait for space in a failed directory.
    pub(super) fn fail_deferred(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let plans: BTreeSet<PlanId> = set_of(self.deferred_steps.drain(..).map(|(id, _)| id));
        mutate!(cx.mutants, Mutant::WaitForRoomInFailedDirectory if !plans.is_empty() => return);
        for id in plans {
            io.update_plan(cx, id, |plan, _, _| plan.stop_waiting());
        }
    }
}

/// Whether the plan works on the files of a deleted log.
fn is_obsolete(purpose: Purpose, logs: &Logs) -> bool {
    matches!(purpose, Purpose::Log(id, plan) if !matches!(plan, LogPlan::Renamed | LogPlan::JournaledSaved) && logs.get(id).is_some_and(Log::is_deleted))
}
