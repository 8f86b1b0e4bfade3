//! Notices a log directory whose disk has stopped completing changes without reporting an error: a frozen file system, or a hung device.
//!
//! The directory stays in service, and its operations stay in flight. The broker decides what to hand over.

use std::time::Duration;

use trialog_base::event::Event;
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;

use super::state::LogStore;
use crate::disk::{Change, DiskWaits, Waiter};
use crate::instrumentation::Mutant;

impl LogStore {
    /// Whether the directory has stopped completing writes or syncs. That shows only once the node has something to write.
    #[must_use]
    pub fn is_stalled(&self, dir: usize) -> bool {
        self.directory_online(dir) && self.stalls.dirs[dir].stalled().is_some()
    }

    /// Whether the directory of the metadata log has stalled.
    #[must_use]
    pub fn is_metadata_dir_stalled(&self) -> bool {
        self.is_stalled(self.io.config.metadata_dir)
    }

    /// The path of each log directory, and how long producers have waited for its disk.
    pub fn disk_waits(&self) -> impl Iterator<Item = (&str, DiskWaits)> {
        (self.io.volumes.iter()).map(|volume| (volume.path.as_str(), volume.waits))
    }

    pub(super) fn next_stall_check(&self) -> Option<Instant> {
        let since = self.io.ops.changing_since()?.max(self.stalls.checked_at);
        Some(since + Duration::from_millis(self.io.config.stall_check_interval_ms))
    }

    pub(super) fn check_stalls(&mut self, cx: &mut Cx<'_>) {
        if self.next_stall_check().is_none_or(|at| at > cx.now.mono) {
            return;
        }
        self.stalls.checked_at = cx.now.mono;
        for directory in &self.dirs {
            directory
                .journal
                .bypass_slow_round(cx, &mut self.io, &mut self.logs);
        }
        let mut waiting = Vec::new();
        for (waiter, change) in self.io.ops.changes() {
            let entry = self.dir_of(waiter).map(|dir| (dir, change));
            waiting.extend(entry.filter(|entry| !waiting.contains(entry)));
        }
        for dir in 0..self.stalls.dirs.len() {
            for change in [Change::Write, Change::Sync] {
                let checks = match waiting.contains(&(dir, change))
                    && !(change == Change::Sync && cx.mutants.has(Mutant::IgnoreStalledSyncs))
                {
                    true => self.stalls.dirs[dir].of(change).saturating_add(1),
                    false => 0,
                };
                self.set_checks(cx, dir, change, checks);
            }
        }
    }

    /// Call before the waiter gets the result, which may end its plan.
    pub(super) fn on_change_completed(&mut self, cx: &mut Cx<'_>, waiter: Waiter, change: Change) {
        if let Some(dir) = self.dir_of(waiter) {
            self.set_checks(cx, dir, change, 0);
        }
    }

    fn set_checks(&mut self, cx: &mut Cx<'_>, dir: usize, change: Change, checks: u32) {
        let waits = &mut self.stalls.dirs[dir];
        let before = waits.stalled();
        *waits.of(change) = checks;
        if before.is_some() != waits.stalled().is_some() {
            cx.wake(Trigger::Storage);
        }
        let path = || self.io.path(dir).to_owned();
        match (before, waits.stalled()) {
            (None, Some((change, intervals))) => cx.out.event(Event::DirectoryStalled {
                path: path(),
                operation: if change == Change::Write {
                    "write"
                } else {
                    "sync"
                },
                duration_ms: u64::from(intervals) * self.io.config.stall_check_interval_ms,
            }),
            (Some(_), None) => cx.out.event(Event::DirectoryResumed { path: path() }),
            (None, None) | (Some(_), Some(_)) => {}
        }
    }

    /// The log directory of a change. A move copies in the background, and a detached operation has no waiter to stall.
    fn dir_of(&self, waiter: Waiter) -> Option<usize> {
        match waiter {
            Waiter::Log(id, _) => Some(self.logs.get(id)?.dir()),
            Waiter::Directory(dir, _) => Some(dir),
            Waiter::Plan(id, _) => Some(self.io.plan(id)?.dir),
            Waiter::Removal(id) => self.removals.dir(id),
            Waiter::Ignored | Waiter::File(_) | Waiter::Move(_) => None,
        }
    }
}
