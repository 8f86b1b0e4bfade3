//! Read-only views of a node, for metrics and the simulator.

use trialog_base::config::Config;
use trialog_base::mutant::Mutants;
use trialog_base::time::{ExpiryTime, Now};
use trialog_controller::Controller;
use trialog_coordinator::Coordinator;
use trialog_group::Groups;
use trialog_log::LogStore;
use trialog_metadata::Image;
use trialog_partition::Partitions;
use trialog_partition::throttle::ThrottleStatus;
use trialog_quorum::Quorum;
use trialog_wire::ids::Offset;

use super::{Node, Phase};

impl Node {
    /// The times that the node works with when its driver's clocks show `now`.
    #[must_use]
    pub fn times(&self, now: Now) -> (Now, ExpiryTime) {
        self.clock.times(now)
    }

    /// The replication throttles of the leader and of the follower.
    #[must_use]
    pub fn throttles(&self) -> [ThrottleStatus; 2] {
        [
            self.api.fetch.throttle_status(),
            self.followers.throttle_status(),
        ]
    }

    /// Whether the follower's throttle holds this replica.
    #[must_use]
    pub fn is_held(&self, log: trialog_wire::ids::LogId) -> bool {
        self.followers.is_held(log)
    }

    /// Tiered storage, if the node has it.
    #[must_use]
    pub fn remote(&self) -> Option<&trialog_remote::RemoteStorage> {
        self.remote.as_deref()
    }

    /// The controller, active or not.
    #[must_use]
    pub fn controller(&self) -> &Controller {
        &self.controller
    }

    /// Whether the image has changes that have not reached the local replicas yet.
    #[must_use]
    pub fn is_applying_metadata(&self) -> bool {
        self.replicas.has_work()
    }

    /// The deletion of strays.
    #[must_use]
    pub fn stray_deletion(&self) -> &trialog_partition::follower::StrayDeletion {
        &self.followers.strays
    }

    /// The least free space that a waiting repair lacks; `None` if none waits.
    #[must_use]
    pub fn repair_shortfall_bytes(&self) -> Option<u64> {
        self.partitions.repairs.shortfall_bytes()
    }

    /// Whether an AlterPartition is in flight or waits for its connection.
    #[must_use]
    pub fn awaits_alter_partition(&self) -> bool {
        self.broker.isr_changes.is_in_flight()
    }

    /// Whether logs are being created for new partitions.
    #[must_use]
    pub fn makes_logs(&self) -> bool {
        self.replicas.is_creating_logs()
    }

    /// Has the broker requested a controlled shutdown that the controller has not granted?
    #[must_use]
    pub fn awaits_controlled_shutdown(&self) -> bool {
        self.broker.lifecycle.awaits_shutdown()
    }

    /// The number of open inbound connections on each listener, in the order of `listeners`.
    #[must_use]
    pub fn connections_by_listener(&self) -> &[u32] {
        self.conns.counts()
    }

    /// The mutant of this node, if any, and where it mattered so far.
    #[must_use]
    pub fn mutants(&self) -> Mutants {
        self.mutants
    }

    /// Does `process.roles` have `broker`?
    #[must_use]
    pub fn is_broker(&self) -> bool {
        self.file.roles().broker
    }

    /// The committed metadata.
    #[must_use]
    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Has a metadata transaction been begun that is not ended, committed or not?
    #[must_use]
    pub fn in_transaction(&self) -> bool {
        self.controller.image().in_transaction()
    }

    /// The metadata quorum as this node sees it.
    #[must_use]
    pub fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// The logs.
    #[must_use]
    pub fn store(&self) -> &LogStore {
        &self.store
    }

    /// The transaction coordinator.
    pub fn transaction_states(&self) -> &Coordinator<trialog_txn::Transactions> {
        &self.coordinators.transactions
    }

    /// The share coordinator.
    #[must_use]
    pub fn share_states(&self) -> &Coordinator<trialog_share::state::ShareStates> {
        &self.coordinators.shares
    }

    /// The coordinators of groups.
    #[must_use]
    pub fn groups(&self) -> &Coordinator<Groups> {
        &self.coordinators.groups
    }

    /// The trace of the group coordinator, for the simulator.
    pub fn group_trace(&mut self) -> &mut trialog_coordinator::Trace<Groups> {
        self.coordinators.groups.trace()
    }

    /// The configuration in effect, including dynamic changes.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The partitions, with their high watermarks.
    #[must_use]
    pub fn partitions(&self) -> &Partitions {
        &self.partitions
    }

    /// Does the node serve clients?
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.phase == Phase::Ready
    }

    /// Asserts the invariants of every module. Costs as much as the node is large.
    ///
    /// # Panics
    /// If one is broken: a mistake of ours.
    pub fn check(&self) {
        self.conns.check();
        self.api.check();
        self.delayed.check();
        self.coordinators.check(&self.store);
        self.store.check();
        self.quorum.check();
        for partition in self.partitions.iter() {
            if let Some(view) = self.store.view(partition.log) {
                partition.check(view.start, view.end);
            }
        }
        let ahead = self.controller.image().offset;
        assert!(
            self.image.offset <= ahead || ahead == Offset(-1),
            "the image is ahead of the controller"
        );
    }
}
