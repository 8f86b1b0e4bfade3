//! Triggers, by which a component wakes the node's tasks.
//!
//! Code that gives a task work, or changes its deadline, raises a trigger with `Cx::wake`. It names the state that has changed, not the
//! task: the node's task table says which tasks each trigger wakes.

/// A part of the node's state that has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// A log or a log directory has changed its state. Appends, syncs and reads do not count.
    Storage,
    /// The metadata quorum: its role, its log or its connections.
    Quorum,
    /// The controller: its state, its jobs, or whether it is active.
    Controller,
    /// The committed metadata, and with it the dynamic configuration.
    Metadata,
    /// The local replicas have been assigned, opened, truncated or removed.
    Partitions,
    /// The node has become ready, or has begun to stop.
    Phase,
    /// The broker has a request for the controller, a response from it, or an ISR to check.
    Broker,
    /// A handler has a request for the controller, or a response from it.
    Forward,
    /// A replica fetcher or one of its partitions.
    Follow,
    /// Tiered storage: a result that it waits for, or a request for remote records.
    Remote,
    /// The group coordinator.
    Group,
    /// The transaction coordinator, its markers, or the verifications of partition leaders.
    Transaction,
    /// A coordinator has a partition to load or to unload.
    Loading,
    /// An inbound connection, or the deadline of a delayed operation.
    Requests,
    /// The fetch sessions, or the leader's replication throttle.
    Fetches,
    /// A large response or a wide Produce has another chunk to do.
    LargeRequests,
    /// The broker's own producer: its connections or its timeouts.
    Producer,
    /// The share coordinator, the requests to it, or a share partition.
    Share,
    /// The connection of a broker's heartbeats, or a probe of a broker.
    Monitor,
    /// The requests for the clocks of other brokers.
    Clock,
    /// The queries for the offsets of partition leaders.
    LeaderOffsets,
}

/// A set of triggers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Triggers(u32);

impl Triggers {
    /// The number of distinct triggers that a set can hold.
    pub const CAPACITY: usize = u32::BITS as usize;

    /// Adds a trigger.
    #[inline]
    pub fn insert(&mut self, trigger: Trigger) {
        self.0 |= 1 << trigger as u32;
    }

    /// Removes one trigger, and returns its discriminant.
    #[inline]
    pub fn pop(&mut self) -> Option<usize> {
        let lowest = (self.0 != 0).then(|| self.0.trailing_zeros() as usize);
        self.0 &= self.0.wrapping_sub(1);
        lowest
    }
}
