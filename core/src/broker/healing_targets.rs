//! Keeps self-healing from filling this broker's disks. The controller knows no sizes.
//!
//! The broker declines a replica that a move of self-healing is adding while its log directory is
//! short of space. It stops fetching it, which needs no controller, and reports it as lost
//! (KIP-858), upon which the controller cancels the move. Both end when the space returns. It never
//! declines an electable replica, or one that an operator adds.
//!
//! The controller then waits until this broker reports free space. The cancellation itself frees
//! some, so only more than the cancelled replicas had taken counts.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::trigger::Trigger;
use trialog_extension::balance::Move;
use trialog_log::DiskUsage;
use trialog_metadata::Image;
use trialog_partition::{LocalLogs, Partition};
use trialog_wire::ids::{LogId, NodeId, PartitionIndex, Uuid};

use super::repair::is_counted_on;
use crate::instrumentation::Mutant;

/// The replicas that self-healing is adding to this broker.
#[derive(Clone, Debug, Default)]
pub struct HealingTargets {
    /// The number of log directories.
    log_dirs: usize,
    /// The published moves to this broker. Some may have ended.
    moves: Vec<Move>,
    declined: BTreeSet<LogId>,
    /// By log directory: the bytes that its declined replicas had, and an eighth more.
    needed_bytes: BTreeMap<usize, u64>,
    /// The controller waits for a report of free space.
    is_awaited: bool,
    /// The directory to name in that report, once it is due.
    with_space: Option<Uuid>,
}

impl HealingTargets {
    pub fn new(log_dirs: usize) -> HealingTargets {
        HealingTargets {
            log_dirs,
            ..Default::default()
        }
    }

    /// Call when the properties of the brokers have changed.
    pub fn reload(&mut self, image: &Image, node: NodeId) {
        let state = image.balance_state();
        let is_awaited = state.short_of_space.contains(&node.0);
        if self.is_awaited && !is_awaited {
            self.needed_bytes.clear();
            self.with_space = None;
        }
        self.is_awaited = is_awaited;
        let moves = state.running.into_iter().map(|running| running.step);
        self.moves = moves.filter(|step| step.added() == Some(node.0)).collect();
    }

    pub fn is_declined(&self, log: LogId) -> bool {
        self.declined.contains(&log)
    }

    /// A log directory to report as having space, for as long as the controller waits for that.
    pub fn with_space(&self) -> Option<Uuid> {
        self.with_space
    }

    /// Returns the logs for which [`HealingTargets::is_declined`] has changed.
    pub fn review(&mut self, cx: &mut Cx, logs: &LocalLogs) -> Vec<LogId> {
        let changed = self.decline(cx, logs);
        let with_space = self.find_space(logs);
        mutate!(cx.mutants, Mutant::HideFreedSpace => let with_space = None);
        if with_space != self.with_space {
            self.with_space = with_space;
            cx.wake(Trigger::Broker);
        }
        changed
    }

    fn find_space(&self, logs: &LocalLogs) -> Option<Uuid> {
        (self.is_awaited && self.declined.is_empty()).then_some(())?;
        let is_usable = |dir: &usize| logs.store.holds_partitions(*dir);
        let mut shortages = self.needed_bytes.iter();
        if shortages.any(|(dir, bytes)| is_usable(dir) && lacks_space(logs, *dir, *bytes)) {
            return None;
        }
        let dir = (0..self.log_dirs).find(|dir| is_usable(dir) && !lacks_space(logs, *dir, 0))?;
        logs.store.directory_id(dir)
    }

    fn decline(&mut self, cx: &mut Cx, logs: &LocalLogs) -> Vec<LogId> {
        if self.moves.is_empty() && self.declined.is_empty() {
            return Vec::new();
        }
        let before = std::mem::take(&mut self.declined);
        let mut copied_bytes: BTreeMap<usize, u64> = BTreeMap::new();
        for replica in self
            .moves
            .iter()
            .filter_map(|step| added_replica(logs, step))
        {
            // No trigger announces the new directory before the switch has ended.
            if logs.store.is_switching_directory(replica.log) {
                self.declined.extend(before.get(&replica.log));
                continue;
            }
            let view = logs.store.view(replica.log);
            let Some(view) = view.filter(|view| lacks_space(logs, view.dir, 0)) else {
                continue;
            };
            mutate!(cx.mutants, Mutant::HealOntoFullDisk => continue);
            self.declined.insert(replica.log);
            if !before.contains(&replica.log) {
                warn(cx, logs, replica, view.dir);
            }
            *copied_bytes.entry(view.dir).or_default() += view.size_bytes();
        }
        for (dir, bytes) in copied_bytes {
            mutate!(cx.mutants, Mutant::ForgetNeededSpace => let bytes = 0);
            let needed = self.needed_bytes.entry(dir).or_default();
            *needed = (*needed).max(bytes + bytes / 8);
        }
        Vec::from_iter(before.symmetric_difference(&self.declined).copied())
    }
}

/// The local replica of a move that still runs, unless the controller could elect it.
fn added_replica<'a>(logs: &'a LocalLogs<'_>, step: &Move) -> Option<&'a Partition> {
    let state = logs.image.topics.partition(step.topic_id, step.index)?;
    if !state.is_in_move(step) || is_counted_on(state, NodeId(logs.config.node_id())) {
        return None;
    }
    logs.partitions
        .find(step.topic_id, PartitionIndex(step.index))
}

/// Whether the directory would be below its minimum of free space with `more_bytes` in it.
fn lacks_space(logs: &LocalLogs, dir: usize, more_bytes: u64) -> bool {
    let percent = logs.config.trialog_balance_min_free_percent();
    let is_low = |usage: DiskUsage| {
        let free_bytes = i128::from(usage.usable_bytes) - i128::from(more_bytes);
        free_bytes * 100 < i128::from(usage.total_bytes) * i128::from(percent)
    };
    logs.store.is_full(dir) || logs.store.usage(dir).is_some_and(is_low)
}

fn warn(cx: &mut Cx, logs: &LocalLogs, replica: &Partition, dir: usize) {
    let percent = logs.config.trialog_balance_min_free_percent();
    let shortage = if logs.store.is_full(dir) {
        "is full".to_owned()
    } else {
        format!("has less than {percent}% free (trialog.balance.min.free.percent)")
    };
    let message = format!(
        "This broker declines the replica that self-healing is adding in {}: the disk {shortage}. The controller cancels the move, and avoids this broker until it has more space. Enlarge the disk or free space; `trialog status` shows that of stray logs",
        logs.store.path_of(replica.log)
    );
    let level = Level::Warn;
    cx.out.event(Event::Note { level, message });
}
