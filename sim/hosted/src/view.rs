//! The state of a hosted cluster, read from its nodes and disks without a request.

use trialog_base::config::Config;
use trialog_metadata::Image;
use trialog_sim_base::disk::Disk;
use trialog_sim_env::inject::resolve;
use trialog_sim_env::newest;
use trialog_sim_env::plan::NodeTarget;
use trialog_sim_machine::{machine_of, node_id};
use trialog_wire::ids::{LeaderEpoch, NodeId, PartitionIndex, Uuid};

use crate::host::Env;

/// A hosted cluster at one instant.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    env: &'a Env,
}

/// The log of a partition on its leader.
#[derive(Debug)]
pub struct LeaderLog<'a> {
    /// The leader's epoch.
    pub epoch: LeaderEpoch,
    /// The offsets below it are committed.
    pub high_watermark: i64,
    /// The log end offset.
    pub end: i64,
    disk: &'a Disk,
    root: usize,
    directory: String,
}

impl<'a> View<'a> {
    pub(crate) fn new(env: &'a Env) -> View<'a> {
        View { env }
    }

    /// The hash of every event, input and effect so far.
    #[must_use]
    pub fn hash(self) -> u64 {
        self.env.hash()
    }

    /// The number of events so far.
    #[must_use]
    pub fn events(self) -> u64 {
        self.env.queue.popped()
    }

    /// Describes the bug that has stopped the cluster, such as a panic of a node.
    #[must_use]
    pub fn failure(self) -> Option<&'a str> {
        self.env.host.failure.as_deref()
    }

    /// The configuration of the first broker.
    #[must_use]
    pub fn config(self) -> &'a Config {
        self.env.machines[0].config()
    }

    /// The newest metadata of any node that runs.
    #[must_use]
    pub fn image(self) -> Option<&'a Image> {
        newest(&self.env.machines)
    }

    /// The nodes that have a role now.
    #[must_use]
    pub fn resolve(self, target: NodeTarget) -> Vec<NodeId> {
        resolve(self.env, target)
            .into_iter()
            .map(|machine| NodeId(node_id(machine)))
            .collect()
    }

    /// Whether a node serves clients.
    #[must_use]
    pub fn serves(self, node: NodeId) -> bool {
        machine_of(node.0)
            .and_then(|machine| self.env.machines.get(machine))
            .is_some_and(|machine| machine.serves())
    }

    /// The leader of a partition in the newest metadata.
    #[must_use]
    pub fn leader(self, topic: &str, index: i32) -> Option<NodeId> {
        let leader = self
            .image()?
            .topics
            .by_name(topic)?
            .partitions
            .get(&index)?
            .leader;
        (leader != NodeId::NONE).then_some(leader)
    }

    /// The log of a partition, if its leader serves.
    #[must_use]
    pub fn leader_log(self, topic: Uuid, index: i32) -> Option<LeaderLog<'a>> {
        let (replica, end) = self.env.serving_leader((topic, PartitionIndex(index)))?;
        let topic = self.image()?.topics.by_id(topic)?;
        let state = topic.partitions.get(&index)?;
        let machine = &self.env.machines[machine_of(state.leader.0)?];
        replica
            .usable(Some(state.leader_epoch))
            .ok()
            .filter(|()| machine.serves())?;
        Some(LeaderLog {
            epoch: state.leader_epoch,
            high_watermark: replica.high_watermark().0,
            end: end.0,
            disk: &machine.disk,
            root: machine.node()?.store().view(replica.log)?.dir,
            directory: format!("{}-{index}", topic.name),
        })
    }

    /// Whether every node serves, and every partition has a leader and all replicas in sync.
    #[must_use]
    pub fn is_healthy(self) -> bool {
        let Some(image) = self.image() else {
            return false;
        };
        self.env.machines.iter().all(|machine| {
            machine.serves() && !machine.stopping && machine.paused_until <= self.env.now
        }) && (0..self.env.brokers).all(|broker| image.is_active(node_id(broker)))
            && image.topics.iter().all(|topic| {
                topic.partitions.iter().all(|(index, state)| {
                    state.isr.len() == state.replicas.len()
                        && self.leader_log(topic.id, *index).is_some()
                })
            })
    }
}

impl<'a> LeaderLog<'a> {
    /// The base offset and the bytes of each segment, in order. They include the batches that only the journal has yet.
    #[must_use]
    pub fn segments(&self) -> Vec<(i64, &'a [u8])> {
        let names = self
            .disk
            .list(self.root, &[&self.directory])
            .unwrap_or_default();
        let segments = names.iter().filter_map(|name| {
            let base = name.strip_suffix(".log")?.parse().ok()?;
            Some((
                base,
                self.disk.content(self.root, &[&self.directory], name)?,
            ))
        });
        segments.collect()
    }
}
