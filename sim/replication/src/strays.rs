//! The action that leaves a stray, and checks whether its broker deletes it.
//!
//! The checker of deletions finds a batch whose only copy is deleted. This action adds the rules
//! that need its knowledge: when a stray must go, and when the ISR cannot vouch for it.

use trialog_base::config::broker_key;
use trialog_base::io::Name;
use trialog_log::Stray;
use trialog_metadata::Resource;
use trialog_sim_base::Invariant;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::repair;
use trialog_sim_machine::node_id;
use trialog_sim_trace::Injection;
use trialog_wire::ids::Offset;
use trialog_wire::wire::batch::HEADER_LEN;

use crate::actions::FAULT_MAX;
use crate::world::{World, topic_partition};

pub const DOWNTIME: u64 = 2 * FAULT_MAX;
/// A broker has checked a stray by then, unless the first attempt has failed.
pub const CHECK_TIME: u64 = 2 * SECOND;
pub const SEGMENT_BYTES: &str = "internal.segment.bytes";
/// One batch of `commit_batch` fits into a segment of this size, but no two do.
const ONE_BATCH_BYTES: &str = "140";

/// What the in-sync replicas lack when the stray's broker returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lack {
    Nothing,
    /// Its last records, which were never committed.
    Tail,
    /// Its first records. They look as if a last replica had lost them.
    Head,
    /// One of their number.
    Replica,
    /// An intact copy of the batch at this offset. Their caches still have one.
    IntactBatch(Offset),
}

impl World {
    /// The leader crashes, and its replica is moved away before it returns.
    pub fn leave_stray(&mut self, _: MachineId) -> Option<()> {
        let is_possible = self.setup.cluster.controllers == 1 && !self.setup.heals;
        (is_possible && !self.is_importing()).then_some(())?;
        self.restore_isr()?;
        self.recover()?;
        if Draws::new(self.env.seed, "compacted stray", self.env.now).one_in(10) {
            return self.leave_compacted_stray();
        }
        self.commit_batch()?;
        let lack = match self.draws.below(6) {
            0 => Lack::Nothing,
            1 | 2 => Lack::Tail,
            3 => Lack::Head,
            4 => Lack::Replica,
            _ => Lack::IntactBatch(self.commit_segment()?),
        };
        let broker = self.leader()?;
        let earlier = Vec::from_iter(self.strays(broker).map(|stray| stray.name.clone()));
        let checked = self.move_in_absence(broker, lack).and_then(|()| {
            let name = self.run_to(DOWNTIME + FAULT_MAX, |world| {
                let mut names = world.strays(broker).map(|stray| &stray.name);
                names.find(|name| !earlier.contains(name)).cloned()
            })?;
            self.check_stray(broker, &name, lack)
        });
        if let Lack::IntactBatch(offset) = lack {
            self.delete_corrupt_batch(offset)?;
        }
        self.recover().and(checked)
    }

    /// Commits a batch that has a sealed segment to itself. Returns its offset.
    pub fn commit_segment(&mut self) -> Option<Offset> {
        let topic = Resource::topic(self.topic.clone());
        let is_set = self.commit_property(topic.clone(), SEGMENT_BYTES, Some(ONE_BATCH_BYTES));
        let base = is_set.and_then(|()| {
            self.run_for(SECOND / 10);
            let base = self.log(self.leader()?)?.end;
            self.commit_batch()?;
            self.commit_batch().map(|()| base)
        });
        self.repeat("the segment size cannot be reset", |world| {
            world.commit_property(topic.clone(), SEGMENT_BYTES, None)
        })?;
        base
    }

    /// Flips a bit in the segment `base`. With `is_hidden`, the page cache keeps the intact byte.
    fn corrupt_segment(&mut self, broker: MachineId, base: Offset, is_hidden: bool) -> Option<()> {
        let tp = topic_partition(self.partition);
        let (log, file) = (self.env.host.model.label(tp), segment_name(base));
        self.run_until(SECOND, |world| {
            world.env.machines[broker]
                .disk
                .is_settled(0, &[&log], &file)
        })?;
        let disk = &mut self.env.machines[broker].disk;
        if is_hidden {
            disk.corrupt_behind_cache(0, &[&log], &file, HEADER_LEN);
        } else {
            disk.corrupt(0, &[&log], &file, HEADER_LEN);
        }
        self.env.host.model.file_corrupted(broker, &log, &file);
        self.env.emit_fault(broker, || Injection::Corruption {
            fault: Fault::Rot.name(),
            path: format!("{log}/{file}"),
            byte: Some(HEADER_LEN),
        });
        Some(())
    }

    /// No replica can serve the batch at `offset`, so an operator deletes it.
    fn delete_corrupt_batch(&mut self, offset: Offset) -> Option<()> {
        repair(&mut self.env, false);
        self.repeat("a corrupt batch cannot be deleted", |world| {
            let leader = world.leader()?;
            let end = world.replica(leader)?.high_watermark();
            world.delete_records(end.0)?;
            world.run_until(SECOND, |world| {
                let mut replicas = world.followers().into_iter().chain([leader]);
                replicas.all(|at| world.log(at).is_some_and(|log| log.log_start > offset))
            })
        })?;
        self.run_for(SECOND);
        let tp = topic_partition(self.partition);
        let (log, file) = (self.env.host.model.label(tp), segment_name(offset));
        for (broker, machine) in self.env.machines.iter().enumerate() {
            // All rules apply again to a replica whose corrupt file is gone.
            if machine.disk.content(0, &[&log], &file).is_none() {
                self.env.host.model.repair_started(broker, &log);
                self.env.host.model.complete_repair(broker, &log);
            }
        }
        Some(())
    }

    fn move_in_absence(&mut self, broker: MachineId, lack: Lack) -> Option<()> {
        let others = self.followers();
        if lack == Lack::Tail {
            for other in &others {
                self.block(broker, *other, SECOND);
            }
            self.produce_to(broker);
            self.run_for(SECOND / 20);
        }
        self.inject(Fault::ProcessCrash, broker, DOWNTIME);
        self.await_removal(broker)?;
        self.reassign(Some(others))?;
        self.run_until(FAULT_MAX, |world| {
            let is_moved = !world.followers().contains(&broker);
            is_moved && world.leader().is_some()
        })?;
        // The stray's tail then has the offsets of other records.
        if self.draws.one_in(2) {
            self.commit_batch()?;
        }
        match lack {
            Lack::Nothing | Lack::Tail => {}
            Lack::Head => {
                self.commit_batch()?;
                let end = self.replica(self.leader()?)?.high_watermark();
                self.delete_records(end.0)?;
                self.run_for(SECOND / 2);
                (self.log(self.leader()?)?.log_start == end).then_some(())?;
            }
            Lack::Replica => {
                let follower = *self.followers().first()?;
                self.inject(Fault::ProcessCrash, follower, 3 * DOWNTIME);
                self.await_removal(follower)?;
            }
            Lack::IntactBatch(offset) => {
                let is_hidden = self.draws.one_in(2);
                for witness in self.followers().into_iter().chain([self.leader()?]) {
                    self.corrupt_segment(witness, offset, is_hidden)?;
                }
            }
        }
        (!self.env.machines[broker].runs()).then_some(())
    }

    fn check_stray(&mut self, broker: MachineId, name: &Name, lack: Lack) -> Option<()> {
        let has_segments = |world: &World| {
            let stray = world.strays(broker).find(|stray| stray.name == *name);
            stray.is_some_and(|stray| stray.size.is_none_or(|size| size.segment_bytes > 0))
        };
        let is_gone = |world: &World| world.strays(broker).all(|stray| stray.name != *name);
        let is_deleted = self.run_until(CHECK_TIME, is_gone);
        let (invariant, problem, reason) = match lack {
            Lack::Tail => return self.delete_other_things(broker),
            // The checker of deletions covers this, also in the broker's next attempts.
            Lack::IntactBatch(_) => {
                self.run_for(10 * CHECK_TIME);
                return Some(());
            }
            Lack::Head => {
                is_deleted?;
                let reason = "retention does not explain the log start of the ISR";
                (Invariant::Lost, "deletes", reason)
            }
            Lack::Replica => {
                is_deleted?;
                (Invariant::Lost, "deletes", "a replica is outside the ISR")
            }
            Lack::Nothing => {
                (self.env.host.records.kept_from(self.partition) == 0).then_some(())?;
                let deleted = self.run_until(10 * CHECK_TIME, |world| !has_segments(world));
                deleted.is_none().then_some(())?;
                let reason = "a full ISR has its records";
                (Invariant::DiskSpace, "keeps the segments of", reason)
            }
        };
        let message = format!(
            "broker {} {problem} {name}, although {reason}",
            node_id(broker)
        );
        let tp = topic_partition(self.partition);
        self.env.host.model.violate_of(tp, invariant, message);
        None
    }

    /// Neither another topic's deletion nor a request for another stray concerns the tail.
    fn delete_other_things(&mut self, broker: MachineId) -> Option<()> {
        let resource = Resource::broker(node_id(broker));
        let property = broker_key::TRIALOG_STRAY_DELETE.name;
        self.configure(resource.clone(), property, Some("0123456789abcdef"))?;
        self.create_and_delete_topic();
        self.run_for(CHECK_TIME);
        self.configure(resource, property, None)
    }

    fn strays(&self, broker: MachineId) -> impl Iterator<Item = &Stray> {
        let node = self.env.machines[broker].node();
        node.into_iter().flat_map(|node| node.store().strays())
    }
}

fn segment_name(base: Offset) -> String {
    format!("{:020}.log", base.0)
}
