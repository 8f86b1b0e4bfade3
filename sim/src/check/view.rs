//! The state of a node that checkers read, with the bounds on its delays.

use trialog_core::metadata::Image;
use trialog_core::node::Node;

use crate::disk::Disk;
use crate::machine::Machine;
use crate::net::MachineId;

/// The state of a node when it sends a response, or is audited.
#[derive(Clone, Copy, Debug)]
pub struct NodeView<'a> {
    /// The disk of the node.
    pub disk: &'a Disk,
    /// The node's metadata image, which maps topic names to ids.
    pub image: &'a Image,
    /// The newest image of any node.
    pub newest: &'a Image,
    /// The machine of the node.
    pub machine: MachineId,
    /// All machines.
    pub machines: &'a [Machine],
    /// No fault of this node's own process or disk has delayed it since this time.
    pub local_fault_free_since: u64,
    /// No fault on any node has delayed this node since this time.
    pub fault_free_since: u64,
    /// The most nanoseconds that the node needs for work without a sync.
    pub latency_max: u64,
    /// The most nanoseconds that the node needs for a request that waits for no other client.
    pub response_timeout: u64,
    /// `fetch.max.bytes`: no Fetch response has more bytes, apart from its first batch.
    pub fetch_max_bytes: i64,
}

impl<'a> NodeView<'a> {
    pub(super) fn node(&self) -> Option<&'a Node> {
        self.machines.get(self.machine)?.node()
    }
}
