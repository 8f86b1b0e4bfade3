//! Read-only questions about the cluster that the driver and several actors share.

use trialog_base::config::BrokerKey;
use trialog_core::node::Node;
use trialog_metadata::Image;
use trialog_partition::Partition;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::{Machine, machine_of};
use trialog_wire::ids::{Offset, PartitionIndex, Uuid};

use crate::{Env, Host};

/// A job waits up to so many nanoseconds for a thread while they are starved.
pub(crate) const STARVED: u64 = 300 * MILLISECOND;

/// A chain of operations takes at most this many typical latencies. One operation in 64 takes up to 45 of them.
pub const CHAIN: u64 = 100;
/// The typical latency of the slowest link that a seed draws.
pub const LINK_LATENCY: u64 = 8 * MILLISECOND;

impl<H: Host> Env<H> {
    /// The quorum leader of the highest epoch.
    pub fn active_controller(&self) -> Option<(MachineId, &Node)> {
        let machines = self.machines.iter().enumerate();
        let nodes = machines.filter_map(|(id, machine)| Some((id, machine.node()?)));
        let leaders = nodes.filter(|(_, node)| node.quorum().is_leading());
        leaders.max_by_key(|(_, node)| node.quorum().epoch())
    }

    /// The leader of a partition and the end of its log, if it serves.
    pub fn serving_leader(
        &self,
        (topic, index): (Uuid, PartitionIndex),
    ) -> Option<(&Partition, Offset)> {
        let state = newest(&self.machines)?.topics.partition(topic, index.0)?;
        let node = self.machines[machine_of(state.leader.0)?].node()?;
        let replica = node.partitions().find(topic, index)?;
        replica.usable(None).ok()?;
        Some((replica, node.store().view(replica.log)?.end))
    }

    /// A property in milliseconds, which all nodes share.
    pub fn timeout(&self, key: BrokerKey<i64>) -> u64 {
        self.machines[0]
            .property(key)
            .unsigned_abs()
            .min(u64::from(u32::MAX))
            * MILLISECOND
    }

    /// The time for a chain of disk operations, jobs and messages through all machines, when no timeout has to expire.
    pub fn work_bound(&self) -> u64 {
        let paces = self.machines.iter().map(|machine| machine.pace);
        let typical = paces.map(|pace| pace.disk + pace.sync + pace.work + pace.chunk);
        CHAIN * (typical.sum::<u64>() + LINK_LATENCY)
    }
}

/// The newest metadata image of any node.
pub fn newest(machines: &[Machine]) -> Option<&Image> {
    let images = machines.iter().filter_map(Machine::node).map(Node::image);
    images.max_by_key(|image| image.offset)
}
