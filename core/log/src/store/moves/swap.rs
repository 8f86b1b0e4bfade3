//! The end of a move: the copy becomes the log.
//!
//! | Step | After a crash |
//! |---|---|
//! | The log is held. The rest of its files are copied and synced. | The original is the log, and the move starts again. |
//! | The destination's checkpoint files get the log's entries. | The same |
//! | The future directory gets the log's name. | Either the same, or two equal logs exist and the metadata names the copy. |
//! | The log is released. The original is renamed to `-delete`. | The metadata names the copy. An original that remains is set aside. |

use std::time::Duration;

use trialog_base::event::{Event, StorageEvent};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::rng::Purpose;
use trialog_base::time::Instant;

use crate::disk::{DirectoryPlan, Timer};
use crate::format::checkpoint::CheckpointKind;
use crate::format::names::{DELETE_SUFFIX, name, retired_log_name};
use crate::instrumentation::{Mark, Mutant};
use crate::partition::Checkpointed;
use crate::store::move_state::{Hold, Phase};
use crate::store::state::LogStore;
use crate::types::LogEvent;

/// A log whose swap has not begun after this time is released, and the move tries again later.
const HOLD_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Each completed disk operation advances the moves of all held logs.
const HELD_LOGS_MAX: usize = 8;

impl LogStore {
    /// Returns false if the log cannot be held now.
    pub(super) fn start_hold(&mut self, cx: &mut Cx<'_>, number: u64) -> bool {
        let current = self.moves.get(number);
        let log = self.logs.get_mut(current.log);
        if self.io.held.len() >= cx.chunks.items(HELD_LOGS_MAX)
            || !log.is_some_and(|log| log.hold(&mut self.io))
        {
            return false;
        }
        current.phase = Phase::Holding(cx.now.mono + HOLD_TIMEOUT, Hold::Draining);
        self.yield_slot(cx, number);
        self.advance_move(cx, number);
        true
    }

    pub(in crate::store) fn advance_held_moves(&mut self, cx: &mut Cx<'_>) {
        let held = self.io.held.keys();
        let numbers = held.filter_map(|id| self.moves.current.get(id).copied());
        for number in Vec::from_iter(numbers) {
            self.advance_move(cx, number);
            self.dispatch_signals(cx);
        }
    }

    pub(super) fn advance_hold(
        &mut self,
        cx: &mut Cx<'_>,
        number: u64,
        deadline: Instant,
        hold: Hold,
    ) {
        self.wake_move(cx, number, cx.now.mono + POLL_INTERVAL);
        let LogStore {
            io,
            logs,
            dirs,
            moves,
            ..
        } = self;
        let current = moves.get(number);
        let (id, source, dir) = (current.log, current.source, current.copier.future.dir);
        let Some(log) = logs.get_mut(id) else { return };
        if deadline <= cx.now.mono || log.has_failed_write() || !log.can_be_copied() {
            (current.phase, current.must_interrupt) = (Phase::Copying, true);
            self.unpin(number);
            return self.release_log(cx, id, true);
        }
        match hold {
            Hold::Draining => {
                if log.drain(cx, io) && !dirs[source].checkpoints.is_awaited_by(id) {
                    current.phase = Phase::Holding(deadline, Hold::Copying);
                    current.copier.start_pass(true);
                    self.issue_copy(cx, number);
                }
            }
            Hold::Copying if current.copier.is_busy() => {}
            Hold::Copying if !current.copier.is_done() => self.issue_copy(cx, number),
            Hold::Copying => {
                let entries = log.checkpoint_entries(cx.mutants);
                mutate!(cx.mutants, Mutant::MoveWithoutCheckpoints => {
                    if log.drain_reads(io) {
                        self.promote(cx, number, entries);
                    }
                    return;
                });
                let versions = dirs[dir].checkpoints.pin(current.key.clone(), entries);
                current.pinned_in = Some(dir);
                current.phase = Phase::Holding(deadline, Hold::Checkpointing(entries, versions));
                for kind in CheckpointKind::ALL {
                    dirs[dir].write_checkpoint(cx, io, logs, kind, None);
                }
            }
            Hold::Checkpointing(entries, versions) => {
                // A file that is built in chunks could miss a log that changes directories meanwhile.
                let is_building = |dir: usize| dirs[dir].checkpoints.is_building();
                if dirs[dir].checkpoints.are_durable(versions)
                    && !is_building(dir)
                    && !is_building(source)
                    && !dirs[dir].deferred_renames.contains_key(&current.log_name())
                    && log.drain_reads(io)
                {
                    self.promote(cx, number, entries);
                }
            }
        }
    }

    fn promote(&mut self, cx: &mut Cx<'_>, number: u64, entries: Checkpointed) {
        self.unpin(number);
        let LogStore {
            io,
            logs,
            dirs,
            moves,
            ..
        } = self;
        let current = moves.get(number);
        let (id, future) = (current.log, current.copier.future);
        // The original stays the log until the rename is durable.
        dirs[current.source]
            .checkpoints
            .pin(current.key.clone(), entries);
        (current.phase, current.pinned_in) = (Phase::Promoting, Some(current.source));
        logs.relocate(cx, io, id, future, current.copier.hand_over(), entries);
        if let Some(log) = logs.get(id) {
            dirs[future.dir].index_intervals.update(io, log);
        }
        dirs[future.dir].reject_older_start_offsets();
        let root = future.parent();
        let rename = root.rename(current.copier.name.clone(), name(current.log_name()));
        let sync = root.sync(cx.mutants);
        mutate!(cx.mutants, Mutant::TrustNameOfMovedLog => let sync = Vec::new());
        let plan = DirectoryPlan::FuturePromoted(number, id);
        io.run_for_directory(cx, future.dir, [vec![rename], sync], plan);
    }

    pub(in crate::store) fn on_future_promoted(
        &mut self,
        cx: &mut Cx<'_>,
        number: u64,
        succeeded: bool,
    ) {
        let current = self.moves.all.get_mut(&number);
        let Some(current) = current.filter(|entry| matches!(entry.phase, Phase::Promoting)) else {
            return;
        };
        let (id, log) = (current.log, current.log_name());
        let to = self.io.path(current.copier.future.dir).to_owned();
        if succeeded {
            if let Some(moved) = self.logs.get(id).filter(|log| !log.is_deleted()) {
                let key = moved.identity().key();
                self.dirs[current.source]
                    .manifest
                    .on_moved_out(key, moved.dir());
                self.dirs[moved.dir()].manifest.add_log(cx.mutants, moved);
            }
            cx.out.mark(Mark::LogMoved);
            cx.out
                .event(Event::Storage(StorageEvent::Moved { log, to }));
            self.retire_original(cx, number);
        } else {
            current.phase = Phase::Stranded;
            if let Some(moved) = self.logs.get_mut(id) {
                let message = format!(
                    "its move to {to} could not be completed. Check that directory and restart the node"
                );
                moved.take_offline(cx, &mut self.io, message);
            }
            mutate!(cx.mutants, Mutant::MarkStrandedMoveClean
                => return self.release_log(cx, id, false));
            self.dirs[current.source].note_unclosed_log();
        }
        self.release_log(cx, id, false);
    }

    pub(super) fn retire_original(&mut self, cx: &mut Cx<'_>, number: u64) {
        let current = self.moves.get(number);
        current.phase = Phase::Retiring;
        let (root, from) = (self.io.volumes[current.source].root, current.log_name());
        let random = cx.rng.bits(Purpose::DeletedDirectory, u64::MAX, number);
        let to = retired_log_name(&from, random, DELETE_SUFFIX);
        // From here on the copier's name is that of the directory to remove.
        current.copier.name = to.clone();
        let stages = [vec![root.rename(name(from), to)], root.sync(cx.mutants)];
        let plan = DirectoryPlan::OriginalRetired(number);
        self.io.run_for_directory(cx, root.dir, stages, plan);
    }

    pub(in crate::store) fn on_original_retired(
        &mut self,
        cx: &mut Cx<'_>,
        number: u64,
        succeeded: bool,
    ) {
        if succeeded {
            self.unpin(number);
        }
        let Some(ended) = self.moves.all.remove(&number) else {
            return;
        };
        self.moves.current.remove(&ended.log);
        self.io.notify(LogEvent::StorageChanged(ended.log));
        if succeeded {
            let (io, log) = (&mut self.io, self.logs.get(ended.log));
            let folder = io.new_folder(ended.source);
            let removal = self.removals.add(io, folder, ended.copier.name);
            let delay_ms = log.map_or(0, |log| log.config().file_delete_delay_ms);
            io.schedule.after(cx, delay_ms, Timer::Removal(removal));
        }
        if let Some(dir) = ended.next {
            self.move_log(cx, ended.log, dir);
        }
    }

    pub(super) fn unpin(&mut self, number: u64) {
        let current = self.moves.get(number);
        if let Some(dir) = current.pinned_in.take() {
            self.dirs[dir].checkpoints.unpin(&current.key);
        }
    }
}
