//! The action that leaves a stray, and checks whether its broker deletes it.
//!
//! The checker of deletions finds a batch whose only copy is deleted. This action adds the rules
//! that need its knowledge: when a stray must go, and when the ISR cannot vouch for it.

use trialog_core::config::broker_key;
use trialog_core::io::Name;
use trialog_core::log::Stray;
use trialog_core::metadata::Resource;
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::machine::node_id;
use trialog_sim_base::net::MachineId;

use crate::actions::FAULT_MAX;
use crate::world::{World, topic_partition};

const DOWNTIME: u64 = 2 * FAULT_MAX;
/// A broker has checked a stray by then, unless the first attempt has failed.
const CHECK_TIME: u64 = 2 * SECOND;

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
}

impl World {
    /// The leader crashes, and its replica is moved away before it returns.
    pub fn leave_stray(&mut self, _: MachineId) -> Option<()> {
        let is_possible = self.setup.cluster.controllers == 1 && !self.setup.heals;
        (is_possible && !self.is_importing()).then_some(())?;
        self.restore_isr()?;
        self.recover()?;
        self.commit_batch()?;
        let lack = self.draws.pick(&[
            Lack::Nothing,
            Lack::Tail,
            Lack::Tail,
            Lack::Head,
            Lack::Replica,
        ]);
        let broker = self.leader()?;
        let earlier = Vec::from_iter(self.strays(broker).map(|stray| stray.name.clone()));
        let checked = self.move_in_absence(broker, lack).and_then(|()| {
            let name = self.run_to(DOWNTIME + FAULT_MAX, |world| {
                let mut names = world.strays(broker).map(|stray| &stray.name);
                names.find(|name| !earlier.contains(name)).cloned()
            })?;
            self.check_stray(broker, &name, lack)
        });
        self.recover().and(checked)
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
        let (invariant, problem) = match lack {
            Lack::Tail => return self.delete_other_things(broker),
            Lack::Head | Lack::Replica => {
                is_deleted?;
                (Invariant::Lost, "deletes")
            }
            Lack::Nothing => {
                (self.env.host.records.kept_from(self.partition) == 0).then_some(())?;
                let deleted = self.run_until(10 * CHECK_TIME, |world| !has_segments(world));
                deleted.is_none().then_some(())?;
                (Invariant::DiskSpace, "keeps the segments of")
            }
        };
        let lacked = match lack {
            Lack::Nothing | Lack::Tail => "a full ISR has its records",
            Lack::Head => "retention does not explain the log start of the ISR",
            Lack::Replica => "a replica is outside the ISR",
        };
        let message = format!(
            "broker {} {problem} {name}, although {lacked}",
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
