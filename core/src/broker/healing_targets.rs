//! Keeps self-healing from filling this broker's disks. The controller knows no sizes.
//!
//! The broker declines a replica that a move of self-healing is adding while its log directory is
//! short of space. It stops fetching it, which needs no controller, and reports it as lost
//! (KIP-858), upon which the controller cancels the move. Both end when the space returns. It never
//! declines an electable replica, or one that an operator adds.

use std::collections::BTreeSet;

use trialog_base::balance::Move;
use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_log::DiskUsage;
use trialog_metadata::Image;
use trialog_partition::{LocalLogs, Partition};
use trialog_wire::ids::{LogId, NodeId, PartitionIndex};

use super::repair::is_counted_on;
use crate::instrumentation::Mutant;

/// The replicas that self-healing is adding to this broker.
#[derive(Clone, Debug, Default)]
pub struct HealingTargets {
    /// The published moves to this broker. Some may have ended.
    moves: Vec<Move>,
    declined: BTreeSet<LogId>,
}

impl HealingTargets {
    /// Call when the properties of the brokers have changed.
    pub fn reload(&mut self, image: &Image, node: NodeId) {
        let all = image.balance_state().running.into_iter();
        let moves = all.map(|running| running.step);
        self.moves = moves.filter(|step| step.added() == Some(node.0)).collect();
    }

    pub fn is_declined(&self, log: LogId) -> bool {
        self.declined.contains(&log)
    }

    /// Returns the logs for which [`HealingTargets::is_declined`] has changed.
    pub fn review(&mut self, cx: &mut Cx, logs: &LocalLogs) -> Vec<LogId> {
        if self.moves.is_empty() && self.declined.is_empty() {
            return Vec::new();
        }
        let before = std::mem::take(&mut self.declined);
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
            let dir = logs.store.view(replica.log).map(|view| view.dir);
            let Some(dir) = dir.filter(|dir| lacks_space(logs, *dir)) else {
                continue;
            };
            mutate!(cx.mutants, Mutant::HealOntoFullDisk => continue);
            self.declined.insert(replica.log);
            if !before.contains(&replica.log) {
                warn(cx, logs, replica, dir);
            }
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

fn lacks_space(logs: &LocalLogs, dir: usize) -> bool {
    let percent = logs.config.trialog_balance_min_free_percent();
    let is_low = |usage: DiskUsage| {
        i128::from(usage.usable_bytes) * 100 < i128::from(usage.total_bytes) * i128::from(percent)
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
        "This broker declines the replica that self-healing is adding in {}: the disk {shortage}. The controller cancels the move, and avoids this broker for trialog.balance.delay.ms. Enlarge the disk or free space; `trialog status` shows that of stray logs",
        logs.store.path_of(replica.log)
    );
    let level = Level::Warn;
    cx.out.event(Event::Note { level, message });
}
