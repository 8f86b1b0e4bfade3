//! The limits on state that any client can create: producer ids, transactional ids and groups. Kafka has none.
//!
//! A limit only rejects a request that would add state. Replication, recovery and coordinator loads ignore it, and nothing is evicted.

use super::{BrokerKey, Config, broker_key};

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
    /// The estimated memory of one coordinator of a broker, beyond what the other limits count.
    CoordinatorBytes,
}

impl Limit {
    /// Every limit, in the order of the discriminants.
    pub const ALL: [Limit; 6] = [
        Limit::ProducerIds,
        Limit::PartitionProducerIds,
        Limit::TransactionalIds,
        Limit::Groups,
        Limit::CommittedOffsets,
        Limit::CoordinatorBytes,
    ];

    /// The broker property that sets the limit.
    #[must_use]
    pub fn property(self) -> &'static str {
        self.key().name
    }

    fn key(self) -> BrokerKey<i64> {
        match self {
            Limit::ProducerIds => broker_key::TRIALOG_MAX_PRODUCER_IDS,
            Limit::PartitionProducerIds => broker_key::TRIALOG_MAX_PRODUCER_IDS_PER_PARTITION,
            Limit::TransactionalIds => broker_key::TRIALOG_MAX_TRANSACTIONAL_IDS,
            Limit::Groups => broker_key::TRIALOG_MAX_GROUPS,
            Limit::CommittedOffsets => broker_key::TRIALOG_MAX_COMMITTED_OFFSETS,
            Limit::CoordinatorBytes => broker_key::TRIALOG_MAX_COORDINATOR_BYTES,
        }
    }
}

impl Config {
    /// The value of a limit, at least 1.
    #[must_use]
    pub fn limit(&self, limit: Limit) -> usize {
        usize::try_from(self.get(limit.key())).unwrap_or(usize::MAX)
    }
}
