//! Read-only views of a node's metadata work, for the simulator.

use super::Node;
use crate::controller::Controller;

impl Node {
    /// The controller, active or not.
    #[must_use]
    pub fn controller(&self) -> &Controller {
        &self.rooms.controller
    }

    /// Whether the image has changes that have not reached the local replicas yet.
    #[must_use]
    pub fn is_applying_metadata(&self) -> bool {
        self.replicas.has_work()
    }

    /// Whether an AlterPartition is in flight or waits for its connection.
    #[must_use]
    pub fn awaits_alter_partition(&self) -> bool {
        self.life.asks_for_in_sync()
    }

    /// Whether logs are being created for new partitions.
    #[must_use]
    pub fn makes_logs(&self) -> bool {
        self.replicas.makes_logs()
    }
}
