//! Checks a node's claim that its replay of the remote metadata is current.
//!
//! A deposed leader cannot know of later commits, so the claim covers only earlier leader epochs.
//! For example, 341 records are committed when epoch 5 begins. A node that knows of that epoch, and
//! then declares its replay current, must have replayed those 341.

use std::collections::BTreeMap;

use trialog_base::config::tiering::METADATA_TOPIC;
use trialog_base::time::Instant;
use trialog_core::node::Node;
use trialog_wire::ids::{LeaderEpoch, Uuid};

use super::Process;

/// The id of the metadata topic, a partition, and one of its leader epochs.
type Leadership = (Uuid, i32, LeaderEpoch);

#[derive(Clone, Debug, Default)]
pub(super) struct Freshness {
    /// The committed offset when the first node learned of a leadership.
    inherited: BTreeMap<Leadership, i64>,
    /// When a process learned of it, by its own clock.
    known_since: BTreeMap<(Process, Leadership), Instant>,
}

impl Freshness {
    /// Checks a node after its step. `committed` has the end of each partition.
    pub fn check(
        &mut self,
        process: Process,
        node: &Node,
        now: Instant,
        committed: &BTreeMap<i32, i64>,
    ) -> Result<(), String> {
        let topic = node.image().topics.by_name(METADATA_TOPIC);
        let Some((remote, topic)) = node.remote().zip(topic) else {
            return Ok(());
        };
        for ((&index, state), replayed) in topic.partitions.iter().zip(remote.replayed()) {
            let leadership = (topic.id, index, state.leader_epoch);
            let end = committed.get(&index).copied().unwrap_or(0);
            let inherited = *self.inherited.entry(leadership).or_insert(end);
            let since = *self.known_since.entry((process, leadership)).or_insert(now);
            if replayed.0 < inherited && remote.replayed_at(index as usize) > Some(since) {
                return Err(format!(
                    "node {} takes its replay of {METADATA_TOPIC}-{index} for current at offset {replayed}, although {inherited} records were committed before leader epoch {}",
                    process.0 + 1,
                    state.leader_epoch
                ));
            }
        }
        Ok(())
    }
}
