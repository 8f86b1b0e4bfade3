//! The limits on state that any client can create: producer ids, transactional ids, groups and topics. Kafka has none.
//!
//! A limit only rejects a request that would add state. Replication, recovery and coordinator loads ignore it. Only
//! offsets that Kafka would have expired are evicted.

use super::memory::Budget;
use super::{BrokerKey, Config, broker_key};

/// Beyond a limit lies a reserve for other clients, of the limit divided by this.
pub const RESERVE_DIVISOR: usize = 4;
/// The memory of an idle producer id in one replica, with its part of the snapshots being written.
const PRODUCER_ID_BYTES: usize = 40;
/// The memory of a transactional id.
pub const TRANSACTIONAL_ID_BYTES: usize = 1_000;
/// The memory of a group with a few offsets of one topic.
pub const GROUP_BYTES: usize = 6_000;
/// The memory of an idle replica, with its metadata.
const REPLICA_BYTES: u64 = 8 << 10;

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
    /// The replicas of a node and the topics of the cluster; see [`replica_limit`](super::replica_limit).
    Replicas,
}

impl Limit {
    /// Every limit, in the order of the discriminants.
    pub const ALL: [Limit; 7] = [
        Limit::ProducerIds,
        Limit::PartitionProducerIds,
        Limit::TransactionalIds,
        Limit::Groups,
        Limit::CommittedOffsets,
        Limit::CoordinatorBytes,
        Limit::Replicas,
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
            Limit::Replicas => broker_key::TRIALOG_MAX_REPLICAS,
        }
    }
}

impl Config {
    /// The value of a limit, at least 1. Unless its property is set, the default is lowered to what
    /// fits into the node's memory.
    #[must_use]
    pub fn limit(&self, limit: Limit) -> usize {
        let value = usize::try_from(self.get(limit.key())).unwrap_or(usize::MAX);
        if self.is_limit_set(limit) {
            return value;
        }
        let id_bytes = self.budget(Budget::ClientIds) as usize;
        value.min(match limit {
            Limit::ProducerIds => id_bytes / PRODUCER_ID_BYTES,
            // One partition leaves half to the others.
            Limit::PartitionProducerIds => {
                self.limit(Limit::ProducerIds)
                    .max(id_bytes / PRODUCER_ID_BYTES)
                    / 2
            }
            Limit::TransactionalIds => id_bytes / TRANSACTIONAL_ID_BYTES,
            Limit::Groups => id_bytes / GROUP_BYTES,
            // One wide group would fill its partition's part of a lower count. The coordinator
            // limits the bytes of all its offsets instead.
            Limit::CommittedOffsets => value,
            Limit::CoordinatorBytes => self.budget(Budget::GroupState) as usize,
            // Half of the memory is more than the budgets leave, but they are rarely all full. An
            // eighth would reject clusters of mostly idle partitions that run well.
            Limit::Replicas => (self.memory_bytes() / 2 / REPLICA_BYTES) as usize,
        })
    }

    /// How much `count` producers with `bytes` of memory count towards a limit on producer ids. The
    /// defaults protect the memory, so they are also reached when producers fill their budget.
    #[must_use]
    pub fn producer_usage(&self, limit: Limit, count: usize, bytes: usize) -> usize {
        if self.is_limit_set(limit) || self.is_limit_set(Limit::ProducerIds) {
            return count;
        }
        let divisor = if limit == Limit::ProducerIds { 1 } else { 2 };
        let bytes_max = u128::from(self.budget(Budget::ClientIds) / divisor);
        count.max((bytes as u128 * self.limit(limit) as u128 / bytes_max) as usize)
    }

    /// The value of a limit on producer ids for a verified transaction. An operator can raise it,
    /// but not lower it below what fits into the memory.
    #[must_use]
    pub fn limit_for_transactions(&self, limit: Limit) -> usize {
        if !self.is_limit_set(limit) {
            return self.limit(limit);
        }
        let fitting = self.budget(Budget::ClientIds) as usize / PRODUCER_ID_BYTES;
        self.limit(limit).max(fitting)
    }

    /// Whether the operator has set the property of a limit.
    #[must_use]
    pub fn is_limit_set(&self, limit: Limit) -> bool {
        self.explicit(limit.key()).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(properties: &[(&str, &str)]) -> [usize; 7] {
        let config = Config::single(1, &["/data"], properties).unwrap();
        Limit::ALL.map(|limit| config.limit(limit))
    }

    #[test]
    fn the_defaults_follow_the_memory_up_to_those_of_the_table() {
        assert_eq!(
            limits(&[("trialog.memory.bytes", "1073741824")]),
            [
                2_516_582,
                1_000_000,
                100_663,
                16_777,
                20_000_000,
                96 << 20,
                65_536
            ]
        );
        assert_eq!(
            limits(&[("trialog.memory.bytes", "1000000000000")]),
            [
                10_000_000,
                1_000_000,
                5_000_000,
                500_000,
                20_000_000,
                1 << 30,
                1_000_000
            ]
        );
    }

    #[test]
    fn active_producers_reach_a_default_limit_when_they_fill_their_budget() {
        for memory_bytes in [1_u64 << 29, 8 << 30] {
            let memory = memory_bytes.to_string();
            let config =
                Config::single(1, &["/data"], &[("trialog.memory.bytes", &memory)]).unwrap();
            let (limit, budget) = (Limit::ProducerIds, config.budget(Budget::ClientIds));
            let usage = |bytes| config.producer_usage(limit, 1, bytes as usize);
            assert_eq!(usage(budget), config.limit(limit));
            assert_eq!(usage(budget / 2), config.limit(limit) / 2);
        }
    }

    #[test]
    fn a_limit_that_is_set_ignores_the_memory() {
        for limit in Limit::ALL {
            let properties = [
                ("trialog.memory.bytes", "67108864"),
                (limit.property(), "2000000000"),
            ];
            assert_eq!(limits(&properties)[limit as usize], 2_000_000_000);
        }
    }
}
