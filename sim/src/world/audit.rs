//! The periodic audit: compares the history with the disks, and each node's state with the replay of its logs.

use trialog_core::ids::PartitionIndex;
use trialog_core::node::Node;

use super::node::{newest, sight};
use super::{Stage, World};
use crate::check::{Checks, Invariant, TopicState, Tp, derived, image, offsets_log, stored};
use crate::client::{MILLISECOND, number_in, topic_name};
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
        if let Err((about, difference)) = differs {
            self.checker
                .violate_of(about, Invariant::Replay, difference);
        }
        // The node of a follower may not have heard yet of what another one has answered.
        if self.machines.len() == 1 || node.image().offset >= self.monitors.newest {
            self.checker
                .audit_topics(&sight(&self.machines, machine, node));
        }
        self.audit_due(machine);
    }

    fn audit_disk(&mut self, machine: MachineId) {
        let (disk, checker) = (&self.machines[machine].disk, &self.checker);
        let damage = self.partitions(machine).find_map(|(root, dir, tp)| {
            if checker.is_rotten_on(machine, tp) {
                return None;
            }
            let deletable = match checker.retains(tp) {
                true => i64::MAX,
                false => checker.kept_from(tp),
            };
            let promised = match checker.is_copied(tp) && !self.is_in_sync(machine, tp) {
                true => 0,
                false => checker.promised_end(tp),
            };
            let damage = stored::is_whole(
                disk,
                root,
                &dir,
                deletable,
                promised,
                checker.rules(tp.topic).compact,
            )
            .err();
            Some((tp, damage?))
        });
        if let Some((tp, damage)) = damage {
            self.checker.violate_of(tp, Invariant::Damaged, damage);
        }
    }

    /// Must the machine have everything that was promised of a partition with several replicas? Only if the newest metadata that any node served from
    /// says so.
    fn is_in_sync(&self, machine: MachineId, tp: Tp) -> bool {
        let image = newest(&self.machines).filter(|image| image.offset >= self.monitors.newest);
        let topic = image.and_then(|image| image.topics.by_name(&topic_name(tp.topic)));
        let partition = topic.and_then(|topic| topic.partitions.get(&tp.index));
        let id = i32::try_from(machine + 1).unwrap_or(0);
        partition.is_some_and(|partition| partition.isr.contains(&id))
    }

    /// Are the files that are derived from each log as the log is? `stopped`: by a clean stop, after which all are trusted.
    pub(super) fn audit_derived(&mut self, machine: MachineId, stopped: bool) {
        let disk = &self.machines[machine].disk;
        let expiration = self.machines[machine].property("producer.id.expiration.ms");
        let expired = self.machines[machine].clock.now(self.now).wall.0 - expiration;
        let healthy = self.partitions(machine).filter(|(root, _, tp)| {
            !disk.is_given_up(*root)
                && !self.checker.is_rotten_on(machine, *tp)
                && !self.checker.is_mistimed(*tp)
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
        if let Some((about, difference)) = differences.next() {
            drop(differences);
            self.checker
                .violate_of(about, Invariant::Derived, difference);
        }
    }

    /// Is what is past its retention gone, and what is due answered?
    pub(super) fn audit_due(&mut self, machine: MachineId) {
        let dirs: Vec<(usize, String)> = self
            .partitions(machine)
            .map(|(root, dir, _)| (root, dir))
            .collect();
        let Some(node) = self.machines[machine].node() else {
            return;
        };
        let every = self.machines[machine].property("log.retention.check.interval.ms");
        let checks = Checks {
            every: u64::try_from(every)
                .unwrap_or(u64::MAX)
                .saturating_mul(MILLISECOND),
            wall_ms: self.machines[machine].clock.now(self.now).wall.0,
        };
        let sight = sight(&self.machines, machine, node);
        self.checker.audit_waiting(&sight);
        // A log that is offline keeps what it has, and so does the copy of one: its leader tells nobody what is committed.
        let is_open = |dir: &str| {
            let (name, index) = dir.rsplit_once('-')?;
            let topic = node.image().topics.id(name)?;
            let index = PartitionIndex(index.parse().ok()?);
            let own = node.partitions().find(topic, index)?;
            let leader = usize::try_from(own.assignment().leader.0 - 1).ok()?;
            let leader = self.machines.get(leader)?.node()?;
            let led = leader.partitions().find(topic, index)?;
            // Retention stops at the high watermark, which stands still below min.insync.replicas, and while a throttle holds the follower.
            // Kafka's `UnifiedLog.deletableSegments` has the same bound.
            let view = node.store().view(own.log)?;
            let is_stalled = node.is_held(own.log) && view.high_watermark < view.end;
            Some(own.is_open() && led.is_open() && led.has_enough_replicas() && !is_stalled)
        };
        let mut open = dirs.clone();
        open.retain(|(_, dir)| is_open(dir) == Some(true));
        self.checker.audit_retention(&open, checks, &sight);
        self.checker.audit_segments(&dirs, &sight);
        self.checker.audit_flushes(node, &sight);
    }

    /// Root and directory of the log of every partition, while the node serves, and when it has just stopped.
    pub(super) fn partitions(
        &self,
        machine: MachineId,
    ) -> impl Iterator<Item = (usize, String, Tp)> {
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
    fn partition_in(&self, machine: MachineId, root: usize, dir: &str) -> Option<Tp> {
        let (name, index) = dir.rsplit_once('-')?;
        let topic = self.checker.newest_of_name(number_in(name)?)?;
        let exists = self.checker.topic(topic) == Some(TopicState::Exists);
        let is_whole = |node: &&Node| node.is_ready() || self.machines[machine].halted;
        let store = self.machines[machine].node().filter(is_whole)?.store();
        // The directory of a deleted topic may be there until its node hears of that.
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
            .then_some(Tp { topic, index })
    }
}
