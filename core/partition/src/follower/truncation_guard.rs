//! Keeps a follower from discarding committed records unless an unclean election or a topic setting permits the loss.
//!
//! A cleanly elected leader has every committed record. If it lacks some, its disk was rolled back unnoticed, and the follower may hold
//! the last copy. Apache Kafka's follower truncates anyway.

use std::collections::BTreeMap;

use trialog_base::config::{Config, LogConfig};
use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_log::LogStore;
use trialog_metadata::{Delta, Image, Resource};
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset, Uuid};

use super::Partition;
use crate::instrumentation::Mutant;

/// The unclean elections that this broker has seen in the metadata log.
#[derive(Clone, Debug, Default)]
pub struct TruncationGuard {
    /// By topic and partition: the last leader epoch in which the leader was recovering from an unclean election.
    unclean: BTreeMap<Uuid, BTreeMap<i32, LeaderEpoch>>,
    /// The leader epoch in which a rejected truncation of each log was last reported.
    reported: BTreeMap<LogId, LeaderEpoch>,
}

impl TruncationGuard {
    /// Records the unclean elections in a batch of metadata records. The image forgets them once the leader has recovered.
    pub fn note(&mut self, node: NodeId, image: &Image, delta: &Delta) {
        for &(topic, index) in &delta.partitions {
            let Some(state) = image.topics.partition(topic, index) else {
                continue;
            };
            if state.isr.contains(&node.0) {
                // An in-sync replica has already truncated for every earlier election.
                if let Some(epochs) = self.unclean.get_mut(&topic) {
                    epochs.remove(&index);
                }
            } else if state.leader_recovery_state != 0 {
                self.unclean
                    .entry(topic)
                    .or_default()
                    .insert(index, state.leader_epoch);
            }
        }
        for topic in &delta.topics_removed {
            self.unclean.remove(&topic.id);
        }
    }

    /// May the follower truncate `partition` to offset `to`? If not, reports an error once per leader epoch.
    pub(super) fn permits(
        &mut self,
        cx: &mut Cx,
        store: &LogStore,
        (config, image): (&Config, &Image),
        partition: &Partition,
        to: Offset,
    ) -> bool {
        let (log, committed) = (partition.log, partition.high_watermark());
        let Some(view) = store
            .view(log)
            .filter(|view| to < committed && view.log_start < view.end)
        else {
            return true;
        };
        let last = Offset(committed.0 - 1);
        let unclean = self.unclean.get(&partition.topic_id);
        let unclean = unclean.and_then(|epochs| epochs.get(&partition.index.0));
        let overrides = image.config(&Resource::topic(partition.topic.clone()));
        let is_permitted = unclean
            .is_some_and(|epoch| *epoch > store.epoch_at(log, last.max(view.log_start)))
            || view.config.flush_ms.is_some()
            || view.config.flush_messages.is_some()
            || LogConfig::resolve(config, overrides).unclean_leader_election_enable;
        if is_permitted || cx.mutants.has(Mutant::TruncateCommitted) {
            return true;
        }
        let assignment = partition.assignment();
        let (leader, epoch) = (assignment.leader, assignment.leader_epoch);
        if self.reported.insert(log, epoch) != Some(epoch) {
            let message = format!(
                "{}-{}: leader {leader} lacks the committed offsets {to} to {last}: its disk was rolled back, or it won an unclean election while this broker was down. This replica keeps those records and stops replicating. To discard them, set unclean.leader.election.enable=true on the topic until this replica is in sync. To serve them again and lose everything written since, stop broker {leader}, and run an unclean leader election if no other replica takes over",
                partition.topic, partition.index
            );
            let level = Level::Error;
            cx.out.event(Event::Note { level, message });
        }
        false
    }
}
