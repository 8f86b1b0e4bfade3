//! The periodic audit: compares the history with the disks, and each node's state with the replay of its logs.

use trialog_core::config::broker_key;
use trialog_core::ids::PartitionIndex;
use trialog_core::node::Node;

use super::node::{newest, node_view};
use super::{Stage, World};
use crate::check::{
    Checks, Invariant, TopicPartition, TopicState, derived, image, offsets_log, stored,
};
use crate::client::{MILLISECOND, topic_name, topic_number};
use crate::net::MachineId;

impl World {
    pub(super) fn audit(&mut self) {
        self.checker.audit();
        self.audit_marked_producers();
        for machine in 0..self.machines.len() {
            self.audit_machine(machine);
        }
        if self.is_cluster {
            self.monitors.audit(&self.machines, &mut self.checker);
        }
    }

    fn audit_machine(&mut self, machine: MachineId) {
        self.audit_disk(machine);
        self.audit_derived(machine, false);
        self.audit_compacted(machine);
        let Some(node) = self.machines[machine].node().filter(|node| node.is_ready()) else {
            return;
        };
        let disk = &self.machines[machine].disk;
        // In the end every disk has everything.
        let lags = self.is_cluster && !matches!(self.phases.stage, Stage::LastRead { .. });
        let differs = image::equals_replay(disk, node.image(), lags)
            .and_then(|()| offsets_log::equals_replay(disk, node));
        if let Err((subject, difference)) = differs {
            self.checker
                .violate_of(subject, Invariant::Replay, difference);
        }
        // A follower may not have replayed a change yet that another node has acknowledged.
        if self.machines.len() == 1 || node.image().offset >= self.monitors.newest {
            self.checker
                .audit_topics(&node_view(&self.machines, machine, node));
        }
        self.audit_due(machine);
    }

    fn audit_disk(&mut self, machine: MachineId) {
        let (disk, checker) = (&self.machines[machine].disk, &self.checker);
        let damage = self.partitions(machine).find_map(|(root, dir, tp)| {
            if checker.is_corrupt_on(machine, tp) {
                return None;
            }
            let deletable = match checker.has_retention(tp) {
                true => i64::MAX,
                false => checker.kept_from(tp),
            };
            let required_end = match checker.is_replicated(tp) && !self.is_in_sync(machine, tp) {
                true => 0,
                false => checker.committed_end(tp),
            };
            let damage = stored::is_intact(
                disk,
                root,
                &dir,
                deletable,
                required_end,
                checker.rules(tp.topic).compact,
            )
            .err();
            Some((tp, damage?))
        });
        if let Some((tp, damage)) = damage {
            self.checker.violate_of(tp, Invariant::Damaged, damage);
        }
    }

    /// Whether the machine must have all acknowledged records of a replicated partition, according to the newest metadata that any node has
    /// served from.
    fn is_in_sync(&self, machine: MachineId, tp: TopicPartition) -> bool {
        let image = newest(&self.machines).filter(|image| image.offset >= self.monitors.newest);
        let topic = image.and_then(|image| image.topics.by_name(&topic_name(tp.topic)));
        let partition = topic.and_then(|topic| topic.partitions.get(&tp.index));
        let id = i32::try_from(machine + 1).unwrap_or(0);
        partition.is_some_and(|partition| partition.isr.contains(&id))
    }

    /// Checks that the derived files of each log match the log. `stopped`: after a clean shutdown, when all of them are trusted.
    pub(super) fn audit_derived(&mut self, machine: MachineId, stopped: bool) {
        let disk = &self.machines[machine].disk;
        let expiration = self.machines[machine].property(broker_key::PRODUCER_ID_EXPIRATION_MS);
        let expired = self.machines[machine].clock.now(self.now).wall.0 - expiration;
        let healthy = self.partitions(machine).filter(|(root, _, tp)| {
            !disk.is_marked_failed(*root)
                && !self.checker.is_corrupt_on(machine, *tp)
                && !self.checker.has_corrupt_time_index(*tp)
        });
        let mut differences = healthy.filter_map(|(root, dir, tp)| {
            let difference = derived::agrees(
                disk,
                (root, &dir),
                stopped,
                expired,
                self.checker.rules(tp.topic).compact,
            )
            .err();
            let (offset, difference) = difference?;
            Some((offset.map_or(tp.into(), |offset| tp.at(offset)), difference))
        });
        if let Some((subject, difference)) = differences.next() {
            drop(differences);
            self.checker
                .violate_of(subject, Invariant::Derived, difference);
        }
    }

    /// Checks that expired records are deleted, and that no response is overdue.
    pub(super) fn audit_due(&mut self, machine: MachineId) {
        let dirs: Vec<(usize, String)> = self
            .partitions(machine)
            .map(|(root, dir, _)| (root, dir))
            .collect();
        let Some(node) = self.machines[machine].node() else {
            return;
        };
        let every = self.machines[machine].property(broker_key::LOG_RETENTION_CHECK_INTERVAL_MS);
        let checks = Checks {
            every: u64::try_from(every)
                .unwrap_or(u64::MAX)
                .saturating_mul(MILLISECOND),
            wall_ms: self.machines[machine].clock.now(self.now).wall.0,
        };
        let node_view = node_view(&self.machines, machine, node);
        self.checker.audit_waiting(&node_view);
        // An offline log keeps its records. So do its followers, because their leader sends them no high watermark.
        let is_open = |dir: &str| {
            let (name, index) = dir.rsplit_once('-')?;
            let topic = node.image().topics.id(name)?;
            let index = PartitionIndex(index.parse().ok()?);
            let replica = node.partitions().find(topic, index)?;
            let leader = usize::try_from(replica.assignment().leader.0 - 1).ok()?;
            let leader = self.machines.get(leader)?.node()?;
            let led = leader.partitions().find(topic, index)?;
            // Retention stops at the high watermark, which stands still below min.insync.replicas, and while a throttle holds the follower.
            // Kafka's `UnifiedLog.deletableSegments` has the same bound.
            let view = node.store().view(replica.log)?;
            let is_stalled = node.is_held(replica.log) && view.high_watermark < view.end;
            Some(replica.is_open() && led.is_open() && led.has_enough_replicas() && !is_stalled)
        };
        let mut open = dirs.clone();
        open.retain(|(_, dir)| is_open(dir) == Some(true));
        self.checker.audit_retention(&open, checks, &node_view);
        self.checker.audit_segments(&dirs, &node_view);
        self.checker.audit_flushes(node, &node_view);
    }

    /// Root and directory of the log of every partition, while the node serves, and when it has just stopped.
    pub(super) fn partitions(
        &self,
        machine: MachineId,
    ) -> impl Iterator<Item = (usize, String, TopicPartition)> {
        let disk = &self.machines[machine].disk;
        (0..disk.roots()).flat_map(move |root| {
            let dirs = disk.list(root, &[]).unwrap_or_default();
            dirs.into_iter().filter_map(move |dir| {
                let tp = self.partition_in(machine, root, &dir)?;
                Some((root, dir, tp))
            })
        })
    }

    /// The partition whose log a directory is. Where a log directory failed, a deleted topic may have left one of the same name.
    fn partition_in(&self, machine: MachineId, root: usize, dir: &str) -> Option<TopicPartition> {
        let (name, index) = dir.rsplit_once('-')?;
        let topic = self.checker.newest_of_name(topic_number(name)?)?;
        let exists = self.checker.topic(topic) == Some(TopicState::Exists);
        let is_loaded = |node: &&Node| node.is_ready() || self.machines[machine].halted;
        let store = self.machines[machine].node().filter(is_loaded)?.store();
        // The directory of a deleted topic may exist until its node replays the deletion.
        let id = newest(&self.machines)?.topics.id(name)?;
        let disk = &self.machines[machine].disk;
        let metadata = disk.content(root, &[dir], "partition.metadata")?;
        let index = index.parse().ok()?;
        // A replica that moved away and back while a log directory had failed leaves an old copy there, which the broker sets aside.
        let used = store
            .find(id, PartitionIndex(index))
            .and_then(|log| store.view(log));
        let is_used = used.is_none_or(|view| view.dir == root);
        (exists && is_used && metadata.ends_with(id.to_string().as_bytes()))
            .then_some(TopicPartition { topic, index })
    }
}
