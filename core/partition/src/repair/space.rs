//! Decides which repairs may copy, so that none fills its disk.
//!
//! A repair is expected to need as many bytes as its corrupt log had. It gets a *size limit* for its
//! new log only while the rest of that fits, and fetches only below the limit. So a wrong estimate
//! stops the repair, and not the other partitions.
//!
//! For example, a disk has 20 free bytes beyond its margin, and three repairs need 8, 9 and 30:
//!
//! 1. The first two copy, and share the 3 spare bytes. The third waits.
//! 2. `strays` deletes their corrupt logs once they are in sync, so 20 bytes are free again.
//! 3. Nothing else frees space. So `strays` deletes the oldest segments of the third corrupt log,
//!    each after other replicas have read its records, until 30 bytes are free.
//!
//! Other files can take the margin while several repairs are half done. Each then lacks more than its
//! own corrupt log has, so `strays` deletes segments of all of them until one fits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_log::{DiskUsage, LogStore, StrayId, StrayKind};
use trialog_wire::ids::LogId;

use crate::Partitions;
use crate::instrumentation::Mutant;

/// Repairs leave this part of a disk to the other logs and to the growth of the journal.
const MARGIN_DIVISOR: u64 = 12;
const MARGIN_BYTES_MAX: u64 = 512 << 20;
/// One repair at a time that needs only this part of the margin may use the margin. Otherwise a
/// nearly full disk would keep its smallest replicas out of the ISR.
const SMALL_DIVISOR: u64 = 8;
/// The part of the margin that such repairs leave.
const SMALL_MARGIN_DIVISOR: u64 = 4;
/// A repair that has exceeded its estimate needs this part of the disk to continue.
const STEP_DIVISOR: u64 = 256;
const STEP_BYTES_MAX: u64 = 1 << 20;
/// The driver's next report shows a write within this time, or has nothing new to show.
const REPORT_DELAY: Duration = Duration::from_secs(3);
/// Without any progress for this long, no other repair or stray is about to free space.
const STANDSTILL: Duration = Duration::from_secs(3);

/// The disk space of the unfinished repairs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RepairSpace {
    repairs: BTreeMap<LogId, Allocation>,
    /// By index in `log.dirs`, for the directories with a repair.
    disks: BTreeMap<usize, Disk>,
    /// The logs whose fetches are stopped at their size limit.
    stopped: BTreeSet<LogId>,
}

/// The space of one unfinished repair, as of the last review.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Allocation {
    /// Its corrupt log.
    pub stray: StrayId,
    /// The free space that it still lacks; 0 while it copies, or waits for a leader.
    pub missing_bytes: u64,
    dir: usize,
    /// The size of the new log at the last review.
    size_bytes: u64,
    /// The size up to which the new log may grow.
    limit_bytes: u64,
    /// The size of its corrupt log's segments; 0 if they are on another disk.
    old_bytes: u64,
}

impl Allocation {
    /// Whether deleting the segments of its own corrupt log would make it fit.
    fn fits_in_place(&self) -> bool {
        self.missing_bytes <= self.old_bytes
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Disk {
    /// The bytes that repairs have copied since the driver reported the free space.
    unreported_bytes: u64,
    /// When a repair last copied, or a stray without a repair last shrank.
    progress_at: Instant,
    /// When a segment of an unfinished repair's corrupt log was last deleted.
    freed_at: Option<Instant>,
}

/// A repair that has a leader to copy from.
#[derive(Clone, Copy, Debug)]
struct Demand {
    log: LogId,
    has_started: bool,
    /// The estimate of what is left to copy.
    bytes: u64,
}

impl RepairSpace {
    /// The repairs that wait for space.
    pub(super) fn waiting(&self) -> impl Iterator<Item = (LogId, &Allocation)> {
        let all = self.repairs.iter().map(|(log, repair)| (*log, repair));
        all.filter(|(_, repair)| repair.missing_bytes > 0)
    }

    /// The corrupt logs whose segments must be deleted, because nothing else makes a waiting repair
    /// fit. `is_blocked`: the last attempt to delete a segment of that log has failed.
    pub(crate) fn stuck(
        &self,
        now: Instant,
        mutants: &mut Mutants,
        is_blocked: impl Fn(StrayId) -> bool,
    ) -> BTreeSet<StrayId> {
        let mut stuck = BTreeSet::new();
        for (dir, disk) in &self.disks {
            if now.since(disk.progress_at) < STANDSTILL {
                continue;
            }
            let waiting = self.waiting().map(|(_, repair)| repair);
            let waiting = Vec::from_iter(waiting.filter(|repair| repair.dir == *dir));
            let fitting = waiting.iter().filter(|repair| repair.fits_in_place());
            stuck.extend(fitting.map(|repair| repair.stray));
            // Until the driver reports a deletion, the repairs seem to lack more than they do.
            if disk.freed_at.is_none_or(|at| now.since(at) >= REPORT_DELAY) {
                let pooled = pooled(&waiting, &is_blocked);
                mutate!(mutants, Mutant::FreeOnlyOwnCorruptLog if !pooled.is_empty() => continue);
                stuck.extend(pooled);
            }
        }
        stuck
    }

    /// The log directories in which a repair waits, with repetitions.
    pub(crate) fn short_directories(&self) -> impl Iterator<Item = usize> {
        self.waiting().map(|(_, repair)| repair.dir)
    }

    pub(crate) fn note_progress(&mut self, now: Instant, dir: usize) {
        if let Some(disk) = self.disks.get_mut(&dir) {
            disk.progress_at = now;
        }
    }

    pub(crate) fn note_freed(&mut self, now: Instant, dir: usize) {
        if let Some(disk) = self.disks.get_mut(&dir) {
            disk.freed_at = Some(now);
        }
    }

    /// The driver has reported the free space of `dir`.
    pub(super) fn on_usage(&mut self, now: Instant, store: &LogStore, dir: usize) {
        self.charge_growth(now, store);
        if let Some(disk) = self.disks.get_mut(&dir) {
            disk.unreported_bytes = 0;
        }
    }

    /// The bytes that `log` may still fetch; `None` without a limit.
    pub(crate) fn allowance(&self, store: &LogStore, log: LogId) -> Option<u64> {
        if !store.is_repairing(log) {
            return None;
        }
        let view = store.view(log)?;
        known_usage(store, view.dir)?;
        // Nothing shows the size of a corrupt log in a failed directory.
        known_usage(
            store,
            store.repair_directory(view.topic_id, view.partition)?,
        )?;
        let repair = self.repairs.get(&log);
        let limit = repair.map_or(0, |repair| repair.limit_bytes);
        Some(limit.saturating_sub(view.size_bytes()))
    }

    /// The fetcher has stopped a log whose allowance is 0.
    pub(crate) fn on_stopped(&mut self, log: LogId) {
        self.stopped.insert(log);
    }

    /// Removes and returns the stopped logs that have space, or whose repair has ended.
    pub(crate) fn take_resumable(&mut self, store: &LogStore) -> BTreeSet<LogId> {
        let stopped = std::mem::take(&mut self.stopped).into_iter();
        let (resumable, waiting) = stopped.partition(|log| self.allowance(store, *log) != Some(0));
        self.stopped = waiting;
        resumable
    }

    pub(super) fn logs(&self) -> impl Iterator<Item = LogId> {
        self.repairs.keys().copied()
    }

    pub(super) fn allocation(&self, log: LogId) -> Option<&Allocation> {
        self.repairs.get(&log)
    }

    fn review(&mut self, now: Instant, store: &LogStore, partitions: &Partitions) {
        self.charge_growth(now, store);
        self.repairs.clear();
        let mut demands: BTreeMap<usize, Vec<Demand>> = BTreeMap::new();
        for stray in store.strays() {
            let key = stray
                .partition
                .filter(|_| stray.kind == StrayKind::Repairing);
            let partition = key.and_then(|(topic_id, index)| partitions.find(topic_id, index));
            let Some((partition, size)) = partition.zip(stray.size) else {
                continue;
            };
            let log = partition.log;
            let Some(view) = store.view(log).filter(|_| !self.repairs.contains_key(&log)) else {
                continue;
            };
            let size_bytes = view.size_bytes();
            let repair = Allocation {
                stray: stray.id,
                missing_bytes: 0,
                dir: view.dir,
                size_bytes,
                limit_bytes: 0,
                old_bytes: size.segment_bytes * u64::from(stray.dir == view.dir),
            };
            self.repairs.insert(log, repair);
            let demand = Demand {
                log,
                has_started: size_bytes > 0,
                bytes: size.initial_segment_bytes.saturating_sub(size_bytes),
            };
            let has_source = partition.follows().is_some();
            let demands = demands.entry(view.dir).or_default();
            demands.extend(has_source.then_some(demand));
        }
        self.disks.retain(|dir, _| demands.contains_key(dir));
        for (dir, demands) in demands {
            let disk = self.disks.entry(dir).or_insert(Disk {
                unreported_bytes: 0,
                progress_at: now,
                freed_at: None,
            });
            if now.since(disk.progress_at) >= REPORT_DELAY {
                disk.unreported_bytes = 0;
            }
            if let Some(mut usage) = known_usage(store, dir) {
                usage.usable_bytes = usage.usable_bytes.saturating_sub(disk.unreported_bytes);
                share(&mut self.repairs, usage, demands);
            }
        }
    }

    fn charge_growth(&mut self, now: Instant, store: &LogStore) {
        for (log, repair) in &mut self.repairs {
            let size_bytes = store.view(*log).map_or(0, |view| view.size_bytes());
            let growth = size_bytes.saturating_sub(repair.size_bytes);
            repair.size_bytes = size_bytes;
            if let Some(disk) = self.disks.get_mut(&repair.dir).filter(|_| growth > 0) {
                disk.unreported_bytes += growth;
                disk.progress_at = now;
            }
        }
    }
}

impl Partitions {
    /// Shares the free space among the repairs.
    pub(crate) fn review_repair_space(&mut self, now: Instant, store: &LogStore) {
        let mut space = std::mem::take(&mut self.repairs.space);
        space.review(now, store, self);
        self.repairs.space = space;
    }
}

/// Some FUSE file systems report a size of 0.
pub(crate) fn known_usage(store: &LogStore, dir: usize) -> Option<DiskUsage> {
    store.usage(dir).filter(|usage| usage.total_bytes > 0)
}

/// Whether a repair of `log` would fit beside its present files, so that it needs no proof.
#[must_use]
pub fn fits_beside(store: &LogStore, log: LogId) -> bool {
    store.view(log).is_none_or(|view| {
        known_usage(store, view.dir).is_none_or(|usage| {
            let bytes = view.size_bytes().max(step_bytes(usage));
            bytes.saturating_add(margin_of_first(usage, bytes)) <= usage.usable_bytes
        })
    })
}

fn margin_bytes(usage: DiskUsage) -> u64 {
    (usage.total_bytes / MARGIN_DIVISOR).min(MARGIN_BYTES_MAX)
}

/// The free space that the first repair of a disk must leave, if its log grows to `bytes`.
fn margin_of_first(usage: DiskUsage, bytes: u64) -> u64 {
    let margin = margin_bytes(usage);
    if bytes <= margin / SMALL_DIVISOR {
        margin / SMALL_MARGIN_DIVISOR
    } else {
        margin
    }
}

fn step_bytes(usage: DiskUsage) -> u64 {
    (usage.total_bytes / STEP_DIVISOR).clamp(1, STEP_BYTES_MAX)
}

/// The corrupt logs that together make one of a disk's waiting repairs fit, if none can free enough
/// by itself. If the unblocked logs are too small, only the blocked ones are returned, for a retry:
/// until that succeeds, deleting the other logs would help no repair.
fn pooled(waiting: &[&Allocation], is_blocked: impl Fn(StrayId) -> bool) -> Vec<StrayId> {
    let with_segments = waiting
        .iter()
        .copied()
        .filter(|repair| repair.old_bytes > 0);
    let (blocked, unblocked): (Vec<&Allocation>, Vec<&Allocation>) =
        with_segments.partition(|repair| is_blocked(repair.stray));
    let sum = |repairs: &[&Allocation]| {
        let sizes = repairs.iter().map(|repair| repair.old_bytes);
        sizes.fold(0, u64::saturating_add)
    };
    let is_enough = |bytes| waiting.iter().any(|repair| repair.missing_bytes <= bytes);
    let chosen = if unblocked.iter().any(|repair| repair.fits_in_place()) {
        Vec::new()
    } else if is_enough(sum(&unblocked)) {
        unblocked
    } else if is_enough(sum(&unblocked).saturating_add(sum(&blocked))) {
        blocked
    } else {
        Vec::new()
    };
    chosen.iter().map(|repair| repair.stray).collect()
}

/// Serves the repairs that have started first, and then the smallest.
fn share(repairs: &mut BTreeMap<LogId, Allocation>, usage: DiskUsage, mut demands: Vec<Demand>) {
    let margin = margin_bytes(usage);
    let step = step_bytes(usage);
    demands.sort_by_key(|demand| (!demand.has_started, demand.bytes, demand.log));
    let (mut usable, mut admitted) = (usage.usable_bytes, Vec::new());
    for demand in demands {
        let repair = repairs.get_mut(&demand.log).expect("a demand has a repair");
        let bytes = demand.bytes.max(step);
        let kept = if admitted.is_empty() {
            margin_of_first(usage, bytes.saturating_add(repair.size_bytes))
        } else {
            margin
        };
        repair.missing_bytes = bytes.saturating_add(kept).saturating_sub(usable);
        if repair.missing_bytes == 0 {
            usable -= bytes;
            repair.limit_bytes = repair.size_bytes + bytes;
            admitted.push(demand.log);
        }
    }
    let spare = usable.saturating_sub(margin) / admitted.len().max(1) as u64;
    for log in admitted {
        let repair = repairs.get_mut(&log).expect("a demand has a repair");
        repair.limit_bytes = repair.limit_bytes.saturating_add(spare);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Which repairs of these sizes may copy, on a disk whose margin is 1,000 bytes.
    fn admitted(usable_bytes: u64, sizes: &[u64]) -> Vec<bool> {
        let (mut repairs, mut demands) = (BTreeMap::new(), Vec::new());
        for (log, &bytes) in (0..).map(LogId).zip(sizes) {
            let repair = Allocation {
                stray: StrayId::default(),
                missing_bytes: 0,
                dir: 0,
                size_bytes: 0,
                limit_bytes: 0,
                old_bytes: bytes,
            };
            repairs.insert(log, repair);
            demands.push(Demand {
                log,
                has_started: false,
                bytes,
            });
        }
        let usage = DiskUsage {
            total_bytes: 12_000,
            usable_bytes,
        };
        share(&mut repairs, usage, demands);
        Vec::from_iter(repairs.values().map(|repair| repair.limit_bytes > 0))
    }

    #[test]
    fn only_one_small_repair_uses_the_margin() {
        assert_eq!(admitted(3000, &[3000, 900, 800]), [false, true, true]);
        assert_eq!(admitted(900, &[100, 100, 200]), [true, false, false]);
        assert_eq!(admitted(900, &[200]), [false]);
        assert_eq!(admitted(300, &[100]), [false]);
    }

    #[test]
    fn repairs_pool_their_corrupt_logs_only_if_that_is_necessary_and_enough() {
        let repair = |missing_bytes, old_bytes| Allocation {
            stray: StrayId::default(),
            missing_bytes,
            dir: 0,
            size_bytes: 0,
            limit_bytes: 0,
            old_bytes,
        };
        let count = |waiting: &[&Allocation]| pooled(waiting, |_| false).len();
        let (short, hopeless, fitting) = (repair(25, 15), repair(40, 15), repair(10, 15));
        assert_eq!(count(&[&hopeless, &short, &repair(25, 0)]), 2);
        assert_eq!(count(&[&hopeless, &hopeless]), 0);
        assert_eq!(count(&[&short, &fitting]), 0);
        assert_eq!(pooled(&[&short, &short], |_| true).len(), 2);
        assert_eq!(pooled(&[&fitting], |_| true).len(), 1);
    }
}
