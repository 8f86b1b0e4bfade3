//! The memory plan: every budget of a node is a fixed part of `trialog.memory.bytes`.
//!
//! This module only sizes the budgets. The component that allocates enforces its own. The parts add
//! up to less than the total, because partitions, connections and the allocator need memory too.
//! [`loans`](super::loans) keeps that sum true when state exceeds its budget.

use std::time::Duration;

use super::{Config, broker_key};
use crate::time::Instant;

/// The memory of a node that has no machine, as in a simulation. `trialog start` sets the property.
const DEFAULT_BYTES: u64 = 16 << 30;
/// The memory is divided into this many parts.
const PARTS: u64 = 64;
const MIB: u64 = 1 << 20;
const UNLIMITED: u64 = u64::MAX;

/// Declares each budget with its name, its parts of the memory, and its largest default.
macro_rules! budgets {
    ($($(#[$doc:meta])* $budget:ident($name:literal, $parts:literal, $bytes_max:expr),)*) => {
        /// One use of a node's memory.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Budget {
            $($(#[$doc])* $budget,)*
        }

        impl Budget {
            /// Every budget, in the order of the discriminants.
            pub const ALL: &[Budget] = &[$(Budget::$budget),*];

            /// Its name in metrics, in `trialog status` and in the manual.
            #[must_use]
            pub fn name(self) -> &'static str {
                [$($name),*][self as usize]
            }

            /// Its size on a node with `memory_bytes`, unless a property of its own is set.
            #[must_use]
            pub fn default_bytes(self, memory_bytes: u64) -> u64 {
                let (parts, bytes_max) = [$(($parts, $bytes_max)),*][self as usize];
                (memory_bytes / PARTS * parts).min(bytes_max)
            }
        }
    };
}

budgets! {
    /// The newest batches, and blocks that were read from disk.
    Cache("cache", 8, super::cache::DEFAULT_BYTES),
    /// Requests of clients that are still arriving.
    Frames("frames", 4, 256 * MIB),
    /// Messages of other nodes that are still arriving.
    PeerFrames("peer_frames", 3, 256 * MIB),
    /// Requests that are queued or running.
    Requests("requests", 4, 256 * MIB),
    /// Fetch responses to followers.
    ReplicaFetches("replica_fetches", 3, UNLIMITED),
    /// Fetch responses to consumers at the end of their logs.
    TailFetches("tail_fetches", 2, UNLIMITED),
    /// Fetch responses to consumers that read a backlog quickly.
    BacklogFetches("backlog_fetches", 4, 256 * MIB),
    /// Fetch responses to consumers that read a backlog slowly, or at a rate that is not yet known.
    SlowFetches("slow_fetches", 2, UNLIMITED),
    /// Responses to share consumers.
    ShareFetches("share_fetches", 1, UNLIMITED),
    /// All other responses to clients.
    Responses("responses", 2, 256 * MIB),
    /// Fetch sessions.
    FetchSessions("fetch_sessions", 2, 256 * MIB),
    /// Producer ids, transactional ids, and groups with their offsets. Each kind may fill it.
    ClientIds("client_ids", 6, UNLIMITED),
    /// The group coordinator's members, subscriptions, assignments and large offsets.
    GroupState("group_state", 6, 1024 * MIB),
    /// The partitions of large transactions.
    TransactionState("transaction_state", 1, 1024 * MIB),
    /// The share coordinator's share partitions.
    ShareState("share_state", 1, 1024 * MIB),
    /// Uncommitted records of the three coordinators, and the responses that wait for them.
    CoordinatorWrites("coordinator_writes", 1, 192 * MIB),
    /// The key maps of compaction.
    Compaction("compaction", 1, 128 * MIB),
    /// The records that concurrent jobs decompress.
    Decompression("decompression", 1, 2048 * MIB),
    /// Records that were read from the object store.
    RemoteCache("remote_cache", 1, 128 * MIB),
    /// The parts that are being uploaded to the object store.
    RemoteUploads("remote_uploads", 1, UNLIMITED),
    /// The batches that share partitions have read ahead.
    ShareBuffers("share_buffers", 1, 64 * MIB),
}

/// The state of one budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BudgetUsage {
    /// The budget.
    pub budget: Budget,
    /// Its size.
    pub limit_bytes: u64,
    /// The memory that is reserved or in use. One large item may take it above the limit.
    pub used_bytes: u64,
    /// The connections that wait for it.
    pub waiting: usize,
    /// When the first of them began to wait.
    pub waiting_since: Option<Instant>,
}

impl Config {
    /// The memory that the node may use.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.trialog_memory_bytes()
            .map_or(DEFAULT_BYTES, i64::unsigned_abs)
    }

    /// The size of a budget: from its own property if that is set, and otherwise from the plan.
    #[must_use]
    pub fn budget(&self, budget: Budget) -> u64 {
        let explicit = self.explicit_budget(budget);
        explicit.unwrap_or_else(|| budget.default_bytes(self.memory_bytes()))
    }

    pub(super) fn explicit_budget(&self, budget: Budget) -> Option<u64> {
        let positive = |bytes: i64| u64::try_from(bytes).ok().filter(|bytes| *bytes > 0);
        let set = |key| self.explicit(key).and_then(positive);
        match budget {
            Budget::Cache => self.cache_bytes,
            Budget::Requests => positive(self.queued_max_request_bytes()),
            Budget::GroupState | Budget::TransactionState | Budget::ShareState => {
                set(broker_key::TRIALOG_MAX_COORDINATOR_BYTES)
            }
            Budget::Compaction => set(broker_key::LOG_CLEANER_DEDUPE_BUFFER_SIZE),
            Budget::RemoteCache => set(broker_key::TRIALOG_REMOTE_CACHE_BYTES),
            Budget::RemoteUploads => set(broker_key::REMOTE_LOG_MANAGER_COPIER_THREAD_POOL_SIZE)
                .map(|uploads| uploads * self.trialog_remote_part_bytes().unsigned_abs()),
            _ => None,
        }
    }

    /// The memory for the key maps of cleaning passes that start now. Unless their budget has its
    /// own property, they add half of what the budgets in `used` leave idle, up to Kafka's default.
    #[must_use]
    pub fn key_map_bytes<const N: usize>(&self, used: impl FnOnce() -> [(Budget, u64); N]) -> u64 {
        let own = self.budget(Budget::Compaction);
        let bytes_max = Budget::Compaction.default_bytes(UNLIMITED);
        let explicit = self.explicit(broker_key::LOG_CLEANER_DEDUPE_BUFFER_SIZE);
        if explicit.is_some() || own >= bytes_max {
            return own;
        }
        let lenders = used().into_iter();
        let lenders = lenders.filter(|(budget, _)| *budget != Budget::Compaction);
        let (planned, used) = lenders.fold((0_u64, 0), |(planned, used), (budget, bytes)| {
            let share = budget.default_bytes(self.memory_bytes());
            (planned + share, used + bytes)
        });
        (own + planned.saturating_sub(used) / 2).min(bytes_max)
    }

    /// How long a client may take to send one request or to read one response while others wait
    /// for its memory.
    #[must_use]
    pub fn slow_client_timeout(&self) -> Duration {
        Duration::from_millis(self.trialog_slow_client_timeout_ms().unsigned_abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budgets_leave_an_eighth_of_any_memory() {
        for memory_bytes in [64 * MIB, 512 * MIB, 4 << 30, 1 << 40] {
            let budgets = Budget::ALL.iter();
            let total: u64 = budgets.map(|each| each.default_bytes(memory_bytes)).sum();
            assert!(total <= memory_bytes / 8 * 7, "{total} of {memory_bytes}");
        }
    }

    #[test]
    fn key_maps_borrow_idle_memory_unless_their_size_is_set() {
        let memory = ("trialog.memory.bytes", "536870912");
        let bytes = |properties: &[(&str, &str)], used| {
            let config = Config::single(1, &["/data"], properties).unwrap();
            config.key_map_bytes(|| [(Budget::ClientIds, used), (Budget::Compaction, 0)])
        };
        assert_eq!(bytes(&[memory], 8 * MIB), 28 * MIB);
        assert_eq!(bytes(&[memory], 100 * MIB), 8 * MIB);
        let explicit = ("log.cleaner.dedupe.buffer.size", "2097152");
        assert_eq!(bytes(&[memory, explicit], 0), 2 * MIB);
        assert_eq!(bytes(&[], 0), 128 * MIB);
    }

    #[test]
    fn a_property_of_one_budget_overrides_the_plan() {
        let properties = [
            ("trialog.memory.bytes", "268435456"),
            ("queued.max.request.bytes", "200000000"),
        ];
        let config = Config::single(1, &["/data"], &properties).unwrap();
        assert_eq!(config.budget(Budget::Requests), 200_000_000);
        assert_eq!(config.budget(Budget::Cache), 32 * MIB);
    }
}
