//! Finds the offset below which every assigned replica has had the records.
//!
//! A replica that returns continues from its own log end, and can then be elected. If the others
//! have removed a marker above that end, its transaction stays open on that replica, or the
//! producer's next marker decides it. If they have removed a tombstone, the key returns. Kafka's
//! `Cleaner.shouldRetainRecord` considers only the delete horizon, and so permits both. Trialog
//! guarantees that a tombstone or marker stays until every replica has it.
//!
//! That covers neither a replica that is assigned during a pass, nor one that loses records which it
//! has acknowledged.

use std::collections::BTreeMap;

use trialog_sim_machine::node_id;
use trialog_sim_model::replicas::ReplicaChange;
use trialog_wire::ids::NodeId;

use super::{Key, Replica, newest_image};

/// The greatest offset up to which each replica's log has acknowledged records. It spans the
/// incarnations of a replica, because the leader cannot know that a new one lacks them.
#[derive(Clone, Debug, Default)]
pub(super) struct Ends(BTreeMap<(Key, NodeId), i64>);

/// The assignments of a log, as its process has known them.
#[derive(Clone, Debug, Default)]
pub(super) struct Assignments {
    current: Vec<NodeId>,
    /// All replicas of an earlier one had the records below this offset.
    earlier_end: i64,
}

/// The other replica that is furthest behind.
#[derive(Clone, Copy, Debug)]
pub(super) struct Laggard {
    pub node: NodeId,
    pub end: i64,
}

impl Ends {
    pub fn note(&mut self, change: &ReplicaChange<'_>) {
        if change
            .before
            .is_none_or(|before| before.durable < change.after.durable)
        {
            let key = (change.replica.topic_id, change.replica.index);
            let end = self
                .0
                .entry((key, NodeId(node_id(change.machine))))
                .or_default();
            *end = change.after.durable.0.max(*end);
        }
    }
}

impl Assignments {
    pub fn update(&mut self, replica: &Replica<'_>, ends: &Ends) {
        let replicas = &replica.partition.assignment().replicas;
        if self.current == *replicas {
            return;
        }
        if !self.current.is_empty() {
            let laggard = self.laggard(replica, ends);
            self.earlier_end = laggard.map_or(replica.view.end.0, |laggard| laggard.end);
        }
        self.current.clone_from(replicas);
    }

    /// It ignores the replicas that newer metadata has removed.
    pub fn laggard(&self, replica: &Replica<'_>, ends: &Ends) -> Option<Laggard> {
        let (step, key) = (replica.step, replica.key());
        let newest = newest_image(step.machines)?
            .topics
            .partition(key.0, key.1.0)?;
        let is_other = |id: i32| id != node_id(step.machine) && newest.replicas.contains(&id);
        let others = self.current.iter().filter(|node| is_other(node.0));
        let laggards = others.map(|&node| {
            let end = ends.0.get(&(key, node)).copied().unwrap_or(0);
            let end = end.max(self.earlier_end);
            Laggard { node, end }
        });
        laggards.min_by_key(|laggard| laggard.end)
    }
}
