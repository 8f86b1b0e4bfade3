//! Spreads the partitions of one leader over `num.replica.fetchers` connections.

use trialog_wire::ids::{NodeId, PartitionIndex, Uuid};

/// One fetcher: a connection and a fetch session with a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FetcherId {
    pub(super) leader: NodeId,
    index: u32,
}

impl FetcherId {
    /// Hashes the partition index, because a leader's partitions are usually a fixed stride apart.
    pub(super) fn assign(
        leader: NodeId,
        topic: Uuid,
        partition: PartitionIndex,
        fetchers: u32,
    ) -> FetcherId {
        let key = partition.0.cast_unsigned().wrapping_add(topic.0[15].into());
        let hash = u64::from(key.wrapping_mul(0x9E37_79B9));
        let index = ((hash * u64::from(fetchers)) >> 32) as u32;
        FetcherId { leader, index }
    }

    /// The connection for the checks of strays, which no fetcher shares.
    pub(super) fn for_strays(broker: NodeId) -> FetcherId {
        FetcherId {
            leader: broker,
            index: u32::MAX,
        }
    }
}

impl From<FetcherId> for NodeId {
    fn from(fetcher: FetcherId) -> NodeId {
        fetcher.leader
    }
}
