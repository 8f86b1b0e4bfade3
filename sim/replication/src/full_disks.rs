//! The action that fills the disk of a replica which the ISR can spare.
//!
//! A follower that only lags leaves the ISR too, after `replica.lag.time.max.ms`, which is short in
//! most runs. So the action does not time the writes. It requires the broker's own report.

use trialog_sim_base::Invariant;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::repair;
use trialog_sim_env::newest;
use trialog_sim_machine::node_id;
use trialog_sim_trace::Injection;
use trialog_wire::ids::{NodeId, Uuid};

use crate::world::{World, topic_partition};

/// It exceeds what remains of any earlier fault, and the timeout of a request.
const REPORT_TIMEOUT: u64 = 10 * SECOND;
/// A broker notices a full disk only when it needs another block.
const WRITES_MAX: u64 = 10;

impl World {
    /// The disk of the leader fills up, or that of a follower inside or outside the ISR.
    pub fn fill_replica_disk(&mut self, _: MachineId) -> Option<()> {
        (self.setup.cluster.controllers == 1 && !self.setup.heals).then_some(())?;
        let (leader, follower) = self.prepare_outage()?;
        let broker = self.draws.pick(&[leader, follower, follower, follower]);
        if broker == follower && !self.draws.one_in(3) {
            self.shrink_isr(leader, follower)?;
            // A small batch may fit into space that the follower has, and let it rejoin.
            self.commit_large_batch();
            repair(&mut self.env, false);
        }
        self.env.machines[broker].disk.set_full(true);
        self.env.emit_fault(broker, || Injection::DiskFull {
            duration_ns: REPORT_TIMEOUT,
        });
        for _ in 0..WRITES_MAX {
            self.produce();
            self.run_for(SECOND / 10);
            if self.is_disk_full(broker) {
                break;
            }
        }
        let is_settled = |world: &World| world.must_report_full_disk(broker) != Some(true);
        if self.run_until(REPORT_TIMEOUT, is_settled).is_none() {
            let (model, tp) = (&mut self.env.host.model, topic_partition(self.partition));
            let message = format!(
                "{}: broker {} has not reported its replica as lost within {} s, although its disk is full and the ISR keeps its minimum without it",
                model.label(tp),
                node_id(broker),
                REPORT_TIMEOUT / SECOND
            );
            model.violate_of(tp, Invariant::Progress.suspected(), message);
        }
        self.recover()
    }

    fn is_disk_full(&self, broker: MachineId) -> bool {
        let node = self.env.machines[broker].node();
        node.is_some_and(|node| node.store().is_full(0))
    }

    fn must_report_full_disk(&self, broker: MachineId) -> Option<bool> {
        let (id, state) = (node_id(broker), self.state()?);
        let image = newest(&self.env.machines)?;
        let others = state.isr.iter().filter(|other| **other != id);
        Some(
            self.is_disk_full(broker)
                && image.is_active(id)
                && state.directory(NodeId(id))? != Uuid::LOST
                && others.count() >= self.min_isr(image),
        )
    }
}
