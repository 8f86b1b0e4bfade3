//! Keeps the sum of the memory budgets true when state exceeds its own.
//!
//! Ids and coordinator state cannot be evicted. Each kind of id may fill `client_ids` and its
//! reserve, so that one kind never locks out another. What they take beyond their budgets comes
//! first from the memory that no budget claims, and then from the cache and the buffers for requests
//! and responses. Those only make clients wait, and each keeps at least a quarter.
//!
//! For example, a node with 512 MiB has 48 MiB for ids, 8 MiB unclaimed, and 208 MiB in those
//! buffers. If groups and producer ids take 54 MiB each, every buffer shrinks by a quarter.

use super::Config;
use super::memory::Budget;

/// The budgets that shrink, unless a property of their own is set.
const LENDERS: [Budget; 8] = [
    Budget::Cache,
    Budget::Requests,
    Budget::ReplicaFetches,
    Budget::TailFetches,
    Budget::BacklogFetches,
    Budget::SlowFetches,
    Budget::ShareFetches,
    Budget::Responses,
];
/// A lender keeps at least its size divided by this.
const KEPT_DIVISOR: u64 = 4;
/// See [`Loans::unplanned_bytes_max`].
const UNPLANNED_BYTES_MAX: u64 = 256 << 20;

/// A part of a budget's planned size, in 256ths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share(u16);

impl Share {
    /// All of it.
    pub const ALL: Share = Share(256);

    /// This part of `bytes`.
    #[must_use]
    pub fn of(self, bytes: u64) -> u64 {
        ((u128::from(bytes) * u128::from(self.0)) >> 8) as u64
    }
}

/// How a node pays for the memory beyond its budgets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loans {
    /// What each lender keeps.
    kept: Share,
    /// The limit of the unread responses that could not wait for a budget, such as JoinGroup's.
    pub unplanned_bytes_max: u64,
}

impl Loans {
    /// The loans for state that exceeds its budgets by `excess_bytes`, and for `unplanned_bytes` of
    /// responses.
    #[must_use]
    pub fn new(config: &Config, excess_bytes: u64, unplanned_bytes: u64) -> Loans {
        let sizes = Budget::ALL.iter().map(|budget| config.budget(*budget));
        let planned = sizes.fold(0, u64::saturating_add);
        let unclaimed = (config.memory_bytes() / 8 * 7).saturating_sub(planned);
        let lenders = LENDERS.into_iter().filter(|budget| lends(config, *budget));
        let held: u64 = lenders.map(|budget| config.budget(budget)).sum();
        let lendable = held - held / KEPT_DIVISOR;

        // The budget for responses pays for this much of the unplanned ones, however it shrinks.
        let responses = config.budget(Budget::Responses) / KEPT_DIVISOR;
        let needed = excess_bytes + unplanned_bytes.saturating_sub(responses);
        let lent = needed.saturating_sub(unclaimed).min(lendable);
        let kept = u128::from(held - lent) * u128::from(Share::ALL.0) / u128::from(held);
        let available = responses + (unclaimed + lendable).saturating_sub(excess_bytes);
        Loans {
            kept: Share(kept as u16),
            unplanned_bytes_max: (config.memory_bytes() / 4)
                .min(UNPLANNED_BYTES_MAX)
                .min(available),
        }
    }

    /// The part of its size that `budget` keeps.
    #[must_use]
    pub fn share(&self, config: &Config, budget: Budget) -> Share {
        if lends(config, budget) {
            self.kept
        } else {
            Share::ALL
        }
    }
}

fn lends(config: &Config, budget: Budget) -> bool {
    LENDERS.contains(&budget) && config.explicit_budget(budget).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::limits::RESERVE_DIVISOR;

    const MIB: u64 = 1 << 20;

    fn config(memory_bytes: u64, other: &[(&str, &str)]) -> Config {
        let memory = memory_bytes.to_string();
        let properties = [&[("trialog.memory.bytes", memory.as_str())], other].concat();
        Config::single(1, &["/data"], &properties).unwrap()
    }

    fn size(config: &Config, loans: Loans, budget: Budget) -> u64 {
        loans.share(config, budget).of(config.budget(budget))
    }

    #[test]
    fn the_worst_case_leaves_an_eighth_of_any_memory() {
        for memory_bytes in [64 * MIB, 512 * MIB, 1 << 30, 3 << 30, 16 << 30, 1 << 40] {
            let config = config(memory_bytes, &[]);
            // Three kinds of id with their reserves, and that of the partitions with few producers.
            let ids = config.budget(Budget::ClientIds);
            let worst_excess = 2 * ids + 4 * (ids / RESERVE_DIVISOR as u64);
            for excess in [0, ids, worst_excess] {
                let unplanned = Loans::new(&config, excess, 0).unplanned_bytes_max;
                let loans = Loans::new(&config, excess, unplanned);
                let sizes = Budget::ALL.iter().map(|each| size(&config, loans, *each));
                let responses = size(&config, loans, Budget::Responses);
                let beyond = excess + unplanned.saturating_sub(responses);
                let total = sizes.sum::<u64>() + beyond;
                assert!(total <= memory_bytes / 8 * 7, "{total} of {memory_bytes}");
            }
        }
    }

    #[test]
    fn unclaimed_memory_pays_first_and_each_lender_keeps_a_quarter() {
        let cache = |memory_bytes, excess| {
            let config = config(memory_bytes, &[]);
            size(&config, Loans::new(&config, excess, 0), Budget::Cache) / MIB
        };
        assert_eq!(cache(512 * MIB, 0), 64);
        assert_eq!(cache(512 * MIB, 60 * MIB), 48);
        assert_eq!(cache(512 * MIB, 400 * MIB), 16);
        assert_eq!(cache(16 << 30, 2 << 30), 160);
    }

    #[test]
    fn a_budget_with_its_own_property_lends_nothing() {
        let config = config(512 * MIB, &[("queued.max.request.bytes", "200000000")]);
        let loans = Loans::new(&config, 100 * MIB, 0);
        assert_eq!(size(&config, loans, Budget::Requests), 200_000_000);
        assert!(size(&config, loans, Budget::Cache) < 32 * MIB);
    }
}
