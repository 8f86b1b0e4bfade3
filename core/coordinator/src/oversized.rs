//! Keeps a load from exhausting the node's memory.
//!
//! Stored state loads whatever the limits are, as long as it fits at all. Otherwise the largest
//! loading partition discards its machine, and reads on only to measure its size. It stays
//! unavailable until it fits, and the log names the memory that the node needs. The node does not
//! stop, because the partition would then move on and stop the next broker.

use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::io::Cx;
use trialog_wire::ids::PartitionIndex;

use super::{Coordinator, LOAD_RETRY_BACKOFF, Ledger, Load, Machine, Shard, log_error};

/// The eighths of the node's memory that its coordinators may load together.
const MEMORY_EIGHTHS: usize = 5;
/// A partition that has less than that memory divided by this always loads.
const SMALL_DIVISOR: usize = 1024;
/// The memory for a record of a partition that is being measured, such as a plain offset.
const RECORD_BYTES_MIN: usize = 256;
/// How often an oversized partition is reported, and checked for free memory.
const REVIEW_INTERVAL: Duration = Duration::from_secs(30);

/// The size of a partition that did not fit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Oversized {
    /// [`Machine::id_bytes`] of the discarded machine.
    id_bytes: usize,
    /// The largest size so far. A load passes through it, even if later records delete state.
    peak_bytes: usize,
}

/// The most state that a coordinator loads.
pub(super) fn loaded_bytes_max(config: &Config) -> usize {
    config.memory_bytes() as usize / 8 * MEMORY_EIGHTHS
}

impl<M: Machine> Coordinator<M> {
    /// Follows each replayed chunk of the partition `index`.
    pub(super) fn limit_loads(&mut self, config: &Config, index: PartitionIndex) {
        if let Some(shard) = self.shards.get_mut(&index)
            && let Some(size) = &mut shard.oversized
        {
            size.peak_bytes = size
                .peak_bytes
                .max(size.id_bytes + shard.ledger.stored_bytes());
            return;
        }
        let bytes_max = loaded_bytes_max(config);
        if self.node_bytes() <= bytes_max {
            return;
        }
        let loading = self
            .shards
            .values_mut()
            .filter(|shard| shard.load.is_some());
        if let Some(shard) = loading.max_by_key(|shard| shard.loaded_bytes())
            && shard.loaded_bytes() > bytes_max / SMALL_DIVISOR
        {
            shard.oversized = Some(Oversized {
                id_bytes: shard.machine.id_bytes(),
                peak_bytes: shard.loaded_bytes(),
            });
            shard.machine = M::default();
            shard.committed = None;
            shard.ledger.record_bytes_min = RECORD_BYTES_MIN;
        }
    }

    /// An oversized partition has been read to its end.
    pub(super) fn end_measurement(&mut self, cx: &mut Cx, index: PartitionIndex) {
        if let Some(shard) = self.shards.get_mut(&index) {
            shard.ledger = Ledger::default();
            shard.load = Some(Load::Failed);
            self.timers.set(index, cx.now.mono + LOAD_RETRY_BACKOFF);
            cx.wake(self.component.trigger());
        }
    }

    /// How much longer a partition whose timer has expired must wait for memory, if at all.
    pub(super) fn review_oversized(
        &self,
        cx: &mut Cx,
        config: &Config,
        index: PartitionIndex,
    ) -> Option<Duration> {
        let size = self.shards.get(&index)?.oversized?;
        let is_growing = |shard: &Shard<M>| {
            !matches!(shard.load, None | Some(Load::Failed | Load::AwaitingCommit))
        };
        if self.shards.values().any(is_growing) {
            return Some(LOAD_RETRY_BACKOFF);
        }
        if self.node_bytes() + size.peak_bytes <= loaded_bytes_max(config) {
            return None;
        }
        let sizes = self
            .shards
            .iter()
            .filter_map(|(index, shard)| Some((index.0, shard.oversized?.peak_bytes)));
        let (partitions, sizes): (Vec<i32>, Vec<usize>) = sizes.unzip();
        if partitions.last() == Some(&index.0) {
            let state_mib = (self.node_bytes() + sizes.iter().sum::<usize>()).div_ceil(1 << 20);
            // A quarter more, because the estimate is rough and the other partitions still grow.
            let needed_mib = (state_mib + state_mib / 4) * 8 / MEMORY_EIGHTHS;
            let message = format!(
                "cannot load the partitions {partitions:?} of {}, so their coordinator is unavailable. The state on this broker takes about {state_mib} MiB, for which the node needs {needed_mib} MiB of memory, but trialog.memory.bytes is {} MiB. Restart it with more memory, and then delete the state that you do not need",
                self.topic,
                config.memory_bytes() >> 20
            );
            log_error(cx, message);
        }
        Some(REVIEW_INTERVAL)
    }

    fn node_bytes(&self) -> usize {
        self.loaded_bytes() + self.sibling_bytes
    }

    /// The estimated memory of all its state.
    #[must_use]
    pub fn loaded_bytes(&self) -> usize {
        self.shards.values().map(Shard::loaded_bytes).sum()
    }
}

impl<M: Machine> Shard<M> {
    fn loaded_bytes(&self) -> usize {
        if self.oversized.is_some() {
            return 0;
        }
        self.ledger.stored_bytes() + self.machine.id_bytes() + self.machine.pending_bytes()
    }
}
