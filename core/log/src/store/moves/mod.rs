//! Moves a log to another log directory while it serves. KIP-113.
//!
//! 1. `copier` mirrors the log's files in a `-future` directory, within the rate limit, until little is left.
//! 2. The store's caller has the controller assign the replica to the destination, and then calls [`LogStore::commit_move`].
//! 3. `swap` holds the log, copies the rest, and makes the copy the log.
//!
//! The log keeps its id and its state, so its readers and writers notice only a short delay.

mod futures;
mod swap;

use std::time::Duration;

use trialog_base::event::{Event, StorageEvent};
use trialog_base::io::{Cx, DiskError, DiskPriority};
use trialog_base::mutate;
use trialog_base::rng::Purpose;
use trialog_base::time::Instant;
use trialog_wire::ids::{LogId, Offset};

use super::copier::{Copier, Failure};
use super::move_state::{Move, MoveView, Phase};
use super::state::LogStore;
use crate::disk::{DiskResult, Throttle, Timer, Waiter};
use crate::format::names::future_name;
use crate::instrumentation::Mutant;
use crate::types::LogEvent;

/// The most bytes in one read. A rate limit lowers this to a tenth of a second's worth.
const CHUNK_BYTES: u64 = 1 << 20;
/// A move has caught up when this many bytes are left to copy, or a second's worth of the rate limit if that is less.
const BACKLOG_BYTES_MAX: u64 = 4 << 20;
const PASS_INTERVAL: Duration = Duration::from_millis(100);

impl LogStore {
    /// Starts to move a log to `dir`, in place of any move elsewhere. The log's own directory cancels a move.
    /// [`LogEvent::StorageChanged`] reports when the move has caught up, and when it has ended.
    pub fn move_log(&mut self, cx: &mut Cx<'_>, id: LogId, dir: usize) {
        if let Some(&number) = self.moves.current.get(&id) {
            let current = self.moves.get(number);
            if !current.phase.is_reversible() {
                current.next = Some(dir);
                return;
            }
            if current.copier.future.dir == dir {
                return;
            }
            self.abandon_move(cx, number, None);
        }
        // During a repair the metadata has the replica as lost, so it cannot name the destination. A repair may never finish.
        let is_possible = dir < self.dirs.len()
            && self.io.is_running(dir)
            && !self.is_repairing(id)
            && (self.view(id)).is_some_and(|view| view.dir != dir && !view.health.is_offline());
        if is_possible {
            self.start_move(cx, id, dir);
        }
        self.dispatch_signals(cx);
    }

    /// Lets a move that has caught up replace the log. The metadata must already assign the replica to the destination.
    pub fn commit_move(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let Some(&number) = self.moves.current.get(&id) else {
            return;
        };
        let current = self.moves.get(number);
        if current.is_caught_up && !std::mem::replace(&mut current.is_committed, true) {
            if let Phase::BackingOff(until) = &mut current.phase {
                *until = cx.now.mono;
            }
            self.advance_move(cx, number);
            self.dispatch_signals(cx);
        }
    }

    /// Sets `replica.alter.log.dirs.io.max.bytes.per.second`.
    pub fn limit_moves(&mut self, now: Instant, bytes_per_second: Option<u64>) {
        if std::mem::replace(&mut self.moves.bytes_per_second, bytes_per_second) == bytes_per_second
        {
            return;
        }
        // The old rate may have set a timer that is hours away.
        self.moves.throttle = Throttle::default();
        for (number, current) in &mut self.moves.all {
            if current.reads_at.take().is_some() {
                self.io.schedule.timers.insert((now, Timer::Move(*number)));
            }
        }
    }

    /// The move of a log that is still in its old directory.
    #[must_use]
    pub fn move_of(&self, id: LogId) -> Option<MoveView> {
        let current = &self.moves.all[self.moves.current.get(&id)?];
        current.phase.is_reversible().then_some(MoveView {
            dir: current.copier.future.dir,
            size_bytes: current.copier.segment_bytes,
            is_caught_up: current.is_caught_up,
        })
    }

    /// Whether a log has changed its directory, and [`LogEvent::StorageChanged`] is yet to follow.
    #[must_use]
    pub fn is_switching_directory(&self, id: LogId) -> bool {
        self.moves.current.contains_key(&id) && self.move_of(id).is_none()
    }

    /// Estimates how many offsets a move has yet to copy.
    #[must_use]
    pub fn move_lag(&self, id: LogId) -> Option<i64> {
        let copier = &self.moves.all[self.moves.current.get(&id)?].copier;
        let log = self.logs.get(id)?;
        Some(log.offsets_beyond(|base| copier.copied_bytes(base)))
    }

    /// The number of moves in progress.
    #[must_use]
    pub fn move_count(&self) -> usize {
        self.moves.current.len()
    }

    fn start_move(&mut self, cx: &mut Cx<'_>, id: LogId, dir: usize) {
        let Some(log) = self.logs.get_mut(id) else {
            return;
        };
        log.set_moving(cx, &mut self.io, true);
        let (identity, number) = (log.identity().clone(), self.io.ops.new_id());
        let key = (identity.topic.clone(), identity.partition);
        let existing = self.take_idle_future(&key, identity.topic_id, dir);
        let exists = existing.is_some();
        let name = existing.unwrap_or_else(|| {
            let random = cx.rng.bits(Purpose::DeletedDirectory, u64::MAX, number);
            future_name(&identity.name(), identity.topic_id, random)
        });
        cx.out.event(Event::Storage(StorageEvent::MoveStarted {
            log: identity.name(),
            from: self.io.path(identity.folder.dir).to_owned(),
            to: self.io.path(dir).to_owned(),
        }));
        let new = Move {
            log: id,
            key,
            source: identity.folder.dir,
            phase: Phase::Preparing,
            copier: Copier::new(self.io.new_folder(dir), name, exists),
            is_caught_up: false,
            is_committed: false,
            must_interrupt: false,
            reads_at: None,
            wakes_at: Instant(0),
            pinned_in: None,
            next: None,
        };
        self.moves.all.insert(number, new);
        self.moves.current.insert(id, number);
        self.advance_move(cx, number);
    }

    pub(super) fn on_move_op(&mut self, cx: &mut Cx<'_>, number: u64, result: DiskResult) {
        let current = self.moves.get(number);
        let is_active = !matches!(current.phase, Phase::Abandoned(_));
        let log = self.logs.get(current.log).filter(|_| is_active);
        let dir = current.copier.future.dir;
        if let Err(Failure {
            error,
            is_of_original,
        }) = current.copier.complete(cx, &mut self.io, log, result)
        {
            let failed = if is_of_original { current.source } else { dir };
            if !is_of_original && error == DiskError::Failed {
                self.io
                    .fail_directory(dir, format!("moving a log to it: {error}"));
            }
            if is_active {
                let cause = format!("{}: {error}", self.io.path(failed));
                return self.abandon_move(cx, number, Some(cause));
            }
        }
        self.advance_move(cx, number);
    }

    /// A log has written the indexes of segment `base`.
    pub(super) fn on_indexes_replaced(&mut self, id: LogId, base: Offset) {
        if let Some(&number) = self.moves.current.get(&id) {
            self.moves.get(number).copier.invalidate(base, false);
        }
    }

    /// Takes every step that is possible now. It may be called at any time.
    pub(super) fn advance_move(&mut self, cx: &mut Cx<'_>, number: u64) {
        let Some(current) = self.moves.all.get_mut(&number) else {
            return;
        };
        let dir = current.copier.future.dir;
        let log = match current.phase {
            Phase::Abandoned(_) if current.copier.is_busy() => return,
            Phase::Abandoned(removes) => return self.close_move(cx, number, removes),
            phase if !phase.is_reversible() => return,
            _ => self.logs.get_mut(current.log),
        };
        let Some(log) = log else { return };
        let obstacle = match () {
            () if self.io.has_failed(dir) => Some(format!("{} has failed", self.io.path(dir))),
            () if self.dirs[dir].reserve.is_full() => {
                Some(format!("{} is full", self.io.path(dir)))
            }
            () if self.io.has_failed(log.dir()) || log.view().health.is_offline() => {
                Some("the log is offline".to_owned())
            }
            () => None,
        };
        if obstacle.is_some() {
            return self.abandon_move(cx, number, obstacle);
        }
        let truncated_from = log.take_truncated_from();
        mutate!(cx.mutants, Mutant::MoveTruncatedRecords => let truncated_from = None);
        if let Some(base) = truncated_from {
            current.copier.invalidate(base, true);
            current.must_interrupt |= matches!(current.phase, Phase::Copying);
        }
        match current.phase {
            Phase::Holding(deadline, hold) => self.advance_hold(cx, number, deadline, hold),
            Phase::BackingOff(until) if until > cx.now.mono => self.wake_move(cx, number, until),
            Phase::BackingOff(_) if log.can_be_copied() => self.start_pass(cx, number),
            Phase::BackingOff(_) => self.back_off(cx, number, PASS_INTERVAL),
            _ if current.copier.is_busy() => {}
            Phase::Copying if current.must_interrupt || !log.can_be_copied() => {
                current.copier.interrupt(cx, &mut self.io);
                // Only the sync is left.
                current.must_interrupt = !current.copier.is_done();
                match current.must_interrupt {
                    true => self.issue_copy(cx, number),
                    false => self.back_off(cx, number, PASS_INTERVAL),
                }
            }
            _ if !current.copier.is_done() => self.issue_copy(cx, number),
            Phase::Copying => self.on_pass_ended(cx, number),
            _ => self.back_off(cx, number, Duration::ZERO),
        }
    }

    fn start_pass(&mut self, cx: &mut Cx<'_>, number: u64) {
        let moves = &mut self.moves;
        if !moves.get(number).is_caught_up {
            if moves.running.len() >= self.dirs.len() && !moves.running.contains(&number) {
                moves.waiting.insert(number);
                return;
            }
            moves.running.insert(number);
        }
        moves.waiting.remove(&number);
        let current = moves.get(number);
        current.phase = Phase::Copying;
        current.copier.start_pass(false);
        self.issue_copy(cx, number);
    }

    /// Issues the copier's next operation. A move that has caught up counts against the rate limit, but does not wait for it.
    fn issue_copy(&mut self, cx: &mut Cx<'_>, number: u64) {
        let (moves, now) = (&mut self.moves, cx.now.mono);
        let rate = moves.bytes_per_second;
        let current = moves.all.get_mut(&number).expect("the move exists");
        let limit = rate.filter(|_| !current.is_caught_up);
        let chunk = limit.map_or(CHUNK_BYTES, |rate| (rate / 10).clamp(1, CHUNK_BYTES));
        let chunk = cx.chunks.bytes(chunk);
        if let Some(bytes) = current.copier.next_read(chunk) {
            let reads_at = *current.reads_at.get_or_insert_with(|| {
                moves.throttle.charge(now, bytes as usize, rate);
                moves.throttle.resumes_at
            });
            if reads_at > now && limit.is_some() {
                return self.wake_move(cx, number, reads_at);
            }
        }
        current.reads_at = None;
        if let Some(log) = self.logs.get(current.log)
            && let Some((op, uses_log)) = current.copier.next_op(&mut self.io, log, chunk)
        {
            let log = uses_log.then_some(current.log);
            // Producers wait for the last pass, so it must not queue behind a relaxed log.
            self.io
                .ops
                .issue_as(cx, DiskPriority::Writeback, log, Waiter::Move(number), op);
        }
    }

    fn on_pass_ended(&mut self, cx: &mut Cx<'_>, number: u64) {
        let rate = self.moves.bytes_per_second;
        let current = self.moves.get(number);
        let size = (self.logs.get(current.log)).map_or(0, |log| log.view().size_bytes());
        let backlog = size.saturating_sub(current.copier.segment_bytes);
        if backlog > BACKLOG_BYTES_MAX.min(rate.unwrap_or(u64::MAX)) {
            return self.back_off(cx, number, Duration::ZERO);
        }
        if !std::mem::replace(&mut current.is_caught_up, true) {
            self.io.notify(LogEvent::StorageChanged(current.log));
        }
        let may_swap = current.is_committed;
        mutate!(cx.mutants, Mutant::SwapBeforeAssignment => let may_swap = true);
        if !(may_swap && self.start_hold(cx, number)) {
            self.back_off(cx, number, PASS_INTERVAL);
        }
    }

    fn back_off(&mut self, cx: &Cx<'_>, number: u64, pause: Duration) {
        self.moves.get(number).phase = Phase::BackingOff(cx.now.mono + pause);
        self.yield_slot(cx, number);
        self.wake_move(cx, number, cx.now.mono + pause);
    }

    /// Lets a waiting move copy in place of this one.
    fn yield_slot(&mut self, cx: &Cx<'_>, number: u64) {
        self.moves.waiting.remove(&number);
        if self.moves.running.remove(&number)
            && let Some(next) = self.moves.waiting.pop_first()
        {
            self.moves.running.insert(next);
            self.wake_move(cx, next, cx.now.mono);
        }
    }

    /// Sets the move's timer, unless it fires earlier anyway.
    fn wake_move(&mut self, cx: &Cx<'_>, number: u64, at: Instant) {
        let wakes_at = &mut self.moves.get(number).wakes_at;
        if (*wakes_at <= cx.now.mono || at < *wakes_at) && !self.io.is_stopping() {
            *wakes_at = at;
            self.io.schedule.timers.insert((at, Timer::Move(number)));
        }
    }

    /// Ends a move whose log is still in its old directory. `failure` is `None` if the operator has cancelled it.
    fn abandon_move(&mut self, cx: &mut Cx<'_>, number: u64, failure: Option<String>) {
        let current = self.moves.get(number);
        cx.out.event(Event::Storage(StorageEvent::MoveAbandoned {
            log: current.log_name(),
            to: self.io.path(current.copier.future.dir).to_owned(),
            failure,
        }));
        self.drop_move(cx, number, false);
    }

    /// `removes`: the future directory is removed, whatever the metadata says.
    fn drop_move(&mut self, cx: &mut Cx<'_>, number: u64, removes: bool) {
        self.unpin(number);
        self.yield_slot(cx, number);
        let current = self.moves.get(number);
        current.phase = Phase::Abandoned(removes);
        let id = current.log;
        self.moves.current.remove(&id);
        self.io.notify(LogEvent::StorageChanged(id));
        self.release_log(cx, id, false);
        self.advance_move(cx, number);
    }

    fn close_move(&mut self, cx: &mut Cx<'_>, number: u64, removes: bool) {
        let Some(Move {
            log, mut copier, ..
        }) = self.moves.all.remove(&number)
        else {
            return;
        };
        copier.close(cx, &mut self.io);
        let (dir, name) = (copier.future.dir, copier.name);
        if removes || self.view(log).is_none() {
            self.removals.discard(cx, &mut self.io, dir, name);
        } else {
            self.add_idle_future(dir, name);
            self.io.notify(LogEvent::StorageChanged(log));
        }
    }

    /// Ends the hold of a log, and starts what has waited for that.
    fn release_log(&mut self, cx: &mut Cx<'_>, id: LogId, is_moving: bool) {
        if let Some(log) = self.logs.get_mut(id) {
            log.set_moving(cx, &mut self.io, is_moving);
            log.release(cx, &mut self.io);
        }
        self.advance_maintenance(cx, id);
    }

    /// Ends the move of a log that is about to be deleted.
    pub(super) fn end_move_of_deleted(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let Some(&number) = self.moves.current.get(&id) else {
            return;
        };
        self.io.held.remove(&id);
        match self.moves.get(number).phase {
            Phase::Promoting | Phase::Stranded => self.retire_original(cx, number),
            Phase::Retiring => {}
            _ => return self.drop_move(cx, number, true),
        }
        // A new log of the same name must not inherit the entries.
        self.unpin(number);
    }

    /// Ends the moves for a shutdown. Their future directories stay, so that they resume after the restart.
    pub(super) fn stop_moves(&mut self, cx: &mut Cx<'_>) {
        for number in Vec::from_iter(self.moves.current.values().copied()) {
            if self.moves.get(number).phase.is_reversible() {
                self.drop_move(cx, number, false);
            }
        }
    }
}
