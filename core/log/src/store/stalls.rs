//! Notices a log directory whose disk has stopped completing changes without reporting an error: a frozen file system, or a hung device.
//!
//! The directory stays in service, and its operations stay in flight. The broker decides what to hand over.
//!
//! A stalled directory serves reads from memory and from open files, but the opening of a file may wait behind a blocked change. Such a
//! read fails, because its fetch would hold back the partitions of the other directories too.

use std::collections::BTreeSet;
use std::time::Duration;

use trialog_base::event::Event;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_wire::ids::LogId;

use super::stall_state::Device;
use super::state::LogStore;
use crate::disk::{Change, DirectoryOp, DirectoryPlan, DiskWaits, Purpose, Waiter};
use crate::instrumentation::Mutant;
use crate::types::LogEvent;

impl LogStore {
    /// Whether the directory has stopped completing writes or syncs. That shows only once the node has something to write.
    #[must_use]
    pub fn is_stalled(&self, dir: usize) -> bool {
        self.directory_online(dir)
            && self.stalls.dirs[dir]
                .iter()
                .any(|waits| waits.stalled().is_some())
    }

    /// Whether the directory of the metadata log has stalled.
    #[must_use]
    pub fn is_metadata_dir_stalled(&self) -> bool {
        self.is_stalled(self.io.config.metadata_dir)
    }

    /// Whether fetches cannot read some files of a log until its directory resumes.
    #[must_use]
    pub fn has_blocked_reads(&self, id: LogId) -> bool {
        let log = self.logs.get(id);
        log.is_some_and(|log| log.has_blocked_reads(&self.io))
    }

    /// The paths of each log directory and of its journal, and how long producers have waited for its disk.
    pub fn disk_waits(&self) -> impl Iterator<Item = ([&str; 2], DiskWaits)> {
        (self.io.volumes.iter()).map(|volume| ([&volume.path, volume.journal_path()], volume.waits))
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
            let entry = self
                .device_of(cx, waiter)
                .map(|(dir, device)| (dir, device, change));
            waiting.extend(entry.filter(|entry| !waiting.contains(entry)));
        }
        let dirs = 0..self.stalls.dirs.len();
        for (dir, device) in dirs.flat_map(|dir| [(dir, Device::Logs), (dir, Device::Journal)]) {
            for change in [Change::Write, Change::Sync] {
                let is_waiting = waiting.contains(&(dir, device, change));
                mutate!(cx.mutants, Mutant::IgnoreStalledSyncs if change == Change::Sync
                    => let is_waiting = false);
                let checks = if is_waiting {
                    self.stalls.dirs[dir][device as usize]
                        .of(change)
                        .saturating_add(1)
                } else {
                    0
                };
                self.set_checks(cx, dir, device, change, checks);
            }
        }
        self.fail_blocked_reads(cx);
    }

    /// Fails the reads of fetches in stalled directories that have lasted since the previous check.
    fn fail_blocked_reads(&mut self, cx: &mut Cx<'_>) {
        let first_later =
            std::mem::replace(&mut self.stalls.first_later_read, self.io.ops.new_id());
        if !(0..self.dirs.len()).any(|dir| self.is_stalled(dir)) {
            return;
        }
        mutate!(cx.mutants, Mutant::AwaitReadFromStalledDirectory => return);
        let held = self.io.held.keys().copied();
        for id in BTreeSet::from_iter(self.io.ops.logs().chain(held)) {
            let dir = self.logs.get(id).map(|log| log.dir());
            if let Some(dir) = dir.filter(|dir| self.is_stalled(*dir))
                && let Some(log) = self.logs.get_mut(id)
                && log.abandon_fetch_reads(&mut self.io, first_later)
                && self.io.volumes[dir].blocked_logs.insert(id)
            {
                self.io.notify(LogEvent::StorageChanged(id));
            }
        }
    }

    /// Call before the waiter gets the result, which may end its plan.
    pub(super) fn on_change_completed(&mut self, cx: &mut Cx<'_>, waiter: Waiter, change: Change) {
        if let Some((dir, device)) = self.device_of(cx, waiter) {
            self.set_checks(cx, dir, device, change, 0);
        }
    }

    fn set_checks(
        &mut self,
        cx: &mut Cx<'_>,
        dir: usize,
        device: Device,
        change: Change,
        checks: u32,
    ) {
        let waits = &mut self.stalls.dirs[dir][device as usize];
        let before = waits.stalled();
        *waits.of(change) = checks;
        if before.is_some() != waits.stalled().is_some() {
            cx.wake(Trigger::Storage);
        }
        let path = || match device {
            Device::Logs => self.io.path(dir).to_owned(),
            Device::Journal => self.io.volumes[dir].journal_path().to_owned(),
        };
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
        if before.is_some() && !self.is_stalled(dir) {
            self.io.volumes[dir].blocked_logs.clear();
        }
    }

    fn device_of(&self, cx: &mut Cx<'_>, waiter: Waiter) -> Option<(usize, Device)> {
        let dir = self.dir_of(waiter)?;
        let is_separate =
            self.io.volumes[dir].has_separate_journal() && self.changes_journal(waiter);
        let device = if is_separate {
            Device::Journal
        } else {
            Device::Logs
        };
        mutate!(cx.mutants, Mutant::CountStallsAcrossVolumes => let device = Device::Logs);
        Some((dir, device))
    }

    fn changes_journal(&self, waiter: Waiter) -> bool {
        let Waiter::Plan(id, _) = waiter else {
            return matches!(waiter, Waiter::Directory(_, DirectoryOp::JournalRound));
        };
        let purpose = self.io.plan(id).map(|plan| plan.purpose);
        matches!(
            purpose,
            Some(Purpose::Directory(DirectoryPlan::JournalFileReady(_)))
        )
    }

    /// The log directory of a change. A move copies in the background, and a detached operation has no waiter to stall.
    fn dir_of(&self, waiter: Waiter) -> Option<usize> {
        match waiter {
            Waiter::Log(id, _) => Some(self.logs.get(id)?.dir()),
            Waiter::Directory(dir, _) => Some(dir),
            Waiter::Plan(id, _) => Some(self.io.plan(id)?.dir),
            Waiter::Removal(id) => self.removals.dir(id),
            Waiter::Ignored | Waiter::File(_) | Waiter::Move(_) | Waiter::Stray(_) => None,
        }
    }
}
