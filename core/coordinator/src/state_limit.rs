//! Decides which requests may enlarge a coordinator's state.
//!
//! Below the limit, all may. Beyond it lies a reserve of a quarter of the limit, of which one
//! request may take a 64th of what is free. So a client that has filled the state with large
//! requests is rejected, and clients with smaller ones continue. For example, with a limit of
//! 80 MB, commits that add 1 MB stop at 80 MB, those that add 100 kB at 93.6 MB, and members of
//! 2 kB at 99.9 MB.
//!
//! A load may take the state far above the limit. The reserve then begins there.

use trialog_base::config::Config;
use trialog_base::config::limits::{Limit, RESERVE_DIVISOR};
use trialog_base::config::memory::Budget;
use trialog_metadata::Image;
use trialog_partition::LocalLogs;
use trialog_wire::Str;
use trialog_wire::ids::PartitionIndex;

use super::{Coordinator, Machine, Shard, Usage, oversized};

/// One request may take the free reserve divided by this.
const REQUEST_DIVISOR: usize = 64;
/// A known member may grow by this much even if the reserve is spent, as it does in a rebalance.
const KNOWN_GROWTH_BYTES_MAX: usize = 16 << 10;

impl<M: Machine> Coordinator<M> {
    /// The estimated memory of the state, and its limit.
    #[must_use]
    pub fn state_usage(&self, config: &Config) -> Usage {
        let budget = config.budget(M::BUDGET) as usize;
        // The property names the limit, whereas the memory plan includes the reserve.
        let capacity = if config.is_limit_set(Limit::CoordinatorBytes) {
            budget
        } else {
            budget / (RESERVE_DIVISOR + 1) * RESERVE_DIVISOR
        };
        Usage {
            used: self.all_state_bytes() - self.borrowed_bytes(config)
                + self.overflowing_id_bytes(config),
            capacity,
        }
    }

    /// The part of a limit of the cluster that belongs to this broker's partitions.
    #[must_use]
    pub fn part_of(&self, image: &Image, limit: usize) -> usize {
        let topic = image.topics.by_name(self.topic);
        let partitions = topic.map_or(1, |topic| topic.partitions.len().max(1));
        limit.saturating_mul(self.shards.len()) / partitions
    }

    /// The estimated memory that counts towards [`Budget::ClientIds`].
    #[must_use]
    pub fn id_bytes(&self, config: &Config) -> usize {
        self.all_id_bytes() - self.overflowing_id_bytes(config) + self.borrowed_bytes(config)
    }

    /// The group id or transactional id of a request that must be rejected.
    pub(super) fn exceeding_id<'a>(
        &mut self,
        logs: &LocalLogs,
        index: PartitionIndex,
        context: &M::RequestContext,
        request: &'a M::Request,
    ) -> Option<&'a Str> {
        let Usage { used, capacity } = self.state_usage(logs.config);
        if used < capacity {
            self.reserve_start = None;
            return None;
        }
        // Each load renews the reserve, so its start needs a bound.
        let start_max = oversized::loaded_bytes_max(logs.config).max(capacity);
        let start = self.reserve_start.unwrap_or(start_max).min(used);
        self.reserve_start = Some(start);

        let shard = self.shards.get(&index)?;
        let (id, growth) = shard.machine.growth(logs.image, context, request)?;
        let (mut added, mut partition_bytes) = (growth.state_bytes, shard.state_bytes());
        if self.overflowing_id_bytes(logs.config) > 0 {
            added += growth.id_bytes;
            partition_bytes += shard.machine.id_bytes();
        }
        let (reserve, spent) = (capacity / RESERVE_DIVISOR, used - start);
        let fits_reserve = added <= reserve.saturating_sub(spent) / REQUEST_DIVISOR;
        // Small requests to one group can spend the reserve. That must not stop all other groups.
        let is_small_partition = partition_bytes + added <= reserve / self.shards.len();
        let is_known_member =
            growth.is_known && added <= KNOWN_GROWTH_BYTES_MAX && spent < 2 * reserve;
        (!fits_reserve && !is_small_partition && !is_known_member).then_some(id)
    }

    fn all_state_bytes(&self) -> usize {
        self.shards.values().map(Shard::state_bytes).sum()
    }

    fn borrowed_bytes(&self, config: &Config) -> usize {
        if !M::BORROWS_FROM_IDS || config.is_limit_set(Limit::CoordinatorBytes) {
            return 0;
        }
        let budget = config.budget(Budget::ClientIds) as usize;
        budget
            .saturating_sub(self.all_id_bytes())
            .min(self.all_state_bytes())
    }

    fn all_id_bytes(&self) -> usize {
        self.shards
            .values()
            .map(|shard| shard.machine.id_bytes())
            .sum()
    }

    fn overflowing_id_bytes(&self, config: &Config) -> usize {
        let budget = config.budget(Budget::ClientIds) as usize;
        let excess = self.all_id_bytes().checked_sub(budget);
        excess.filter(|_| M::do_ids_overflow(config)).unwrap_or(0)
    }
}

impl<M: Machine> Shard<M> {
    fn state_bytes(&self) -> usize {
        if self.oversized.is_some() {
            return 0;
        }
        self.ledger.stored_bytes() + self.ledger.unstored_bytes() + self.machine.pending_bytes()
    }
}
