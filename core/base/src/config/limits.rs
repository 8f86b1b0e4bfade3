//! The limits on state that any client can create: producer ids, transactional ids and groups. Kafka has none.
//!
//! A limit only rejects a request that would add an id. Replication, recovery and coordinator loads ignore it, and nothing is evicted.

use super::Config;

/// One limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The producer ids of all replicas of a broker.
    ProducerIds,
    /// The producer ids of one partition.
    PartitionProducerIds,
    /// The transactional ids of the cluster.
    TransactionalIds,
    /// The groups of the cluster.
    Groups,
    /// The committed offsets of the cluster. Only new groups are rejected.
    CommittedOffsets,
}

impl Limit {
    /// Every limit, in the order of the discriminants.
    pub const ALL: [Limit; 5] = [
        Limit::ProducerIds,
        Limit::PartitionProducerIds,
        Limit::TransactionalIds,
        Limit::Groups,
        Limit::CommittedOffsets,
    ];

    /// The broker property that sets the limit.
    #[must_use]
    pub fn property(self) -> &'static str {
        match self {
            Limit::ProducerIds => "trialog.max.producer.ids",
            Limit::PartitionProducerIds => "trialog.max.producer.ids.per.partition",
            Limit::TransactionalIds => "trialog.max.transactional.ids",
            Limit::Groups => "trialog.max.groups",
            Limit::CommittedOffsets => "trialog.max.committed.offsets",
        }
    }
}

impl Config {
    /// The value of a limit, at least 1.
    #[must_use]
    pub fn limit(&self, limit: Limit) -> usize {
        usize::try_from(self.int(limit.property())).unwrap_or(usize::MAX)
    }
}
