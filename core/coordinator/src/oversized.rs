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

#[cfg(test)]
mod tests {
    use trialog_base::io::Component;

    use super::*;
    use crate::tests::{TestMachine, loaded_shard};
    use crate::{Committed, Record};

    /// The limit of a node with 1 GiB, and the largest partition that always loads there.
    const LIMIT: usize = 640 << 20;
    const SMALL: usize = 640 << 10;
    const FIRST: PartitionIndex = PartitionIndex(0);

    fn config() -> Config {
        Config::single(1, &["/a"], &[("trialog.memory.bytes", "1073741824")]).expect("valid")
    }

    /// A coordinator with partitions of these sizes. The loading ones come first.
    fn with_sizes(loading: &[usize], loaded: &[usize]) -> Coordinator<TestMachine> {
        let mut coordinator = Coordinator::new("state", Component::Group);
        for (index, &bytes) in loading.iter().chain(loaded).enumerate() {
            let mut shard = loaded_shard();
            shard.load = (index < loading.len()).then_some(Load::Next);
            shard.machine.id_bytes = bytes;
            coordinator
                .shards
                .insert(PartitionIndex(index as i32), shard);
        }
        coordinator
    }

    /// The partitions that are postponed after each loading one has replayed a chunk.
    fn postponed(loading: &[usize], loaded: &[usize], sibling_bytes: usize) -> Vec<i32> {
        let mut coordinator = with_sizes(loading, loaded);
        coordinator.sibling_bytes = sibling_bytes;
        for index in 0..loading.len() as i32 {
            coordinator.limit_loads(&config(), PartitionIndex(index));
        }
        let shards = coordinator.shards.iter();
        shards
            .filter_map(|(index, shard)| shard.oversized.map(|_| index.0))
            .collect()
    }

    fn charge(shard: &mut Shard<TestMachine>, key: u8, bytes: Option<usize>) {
        let record = Record {
            key: vec![key].into(),
            value: bytes.map(|bytes| vec![0_u8; bytes].into()),
        };
        shard.ledger.charge::<TestMachine>(&record, None);
    }

    #[test]
    fn the_largest_loads_are_postponed_until_the_state_of_the_node_fits() {
        let eighth = LIMIT / 8;
        let loading = [eighth, 3 * eighth, 2 * eighth];
        assert!(postponed(&loading, &[eighth], eighth).is_empty());
        assert_eq!(postponed(&loading, &[eighth + 1], eighth), [1]);
        assert_eq!(postponed(&loading, &[eighth], eighth + 1), [1]);
        assert_eq!(postponed(&loading, &[5 * eighth], 0), [1]);
        assert_eq!(postponed(&loading, &[5 * eighth + 1], 0), [1, 2]);
    }

    #[test]
    fn a_small_partition_loads_on_a_full_node() {
        assert!(postponed(&[SMALL - 1, SMALL], &[LIMIT], 0).is_empty());
        assert_eq!(postponed(&[SMALL + 1, SMALL], &[LIMIT], 0), [0]);
    }

    #[test]
    fn a_postponed_load_frees_its_state_and_measures_its_peak() {
        let mut coordinator = with_sizes(&[LIMIT], &[]);
        let shard = coordinator.shards.get_mut(&FIRST).expect("it loads");
        shard.machine.pending_bytes = 10;
        shard.committed = Some(Committed::new(shard.machine.clone()));
        // A record's key and size, and then the peak without the ids.
        for (key, bytes, peak_bytes) in [
            (1, Some(1000), 1010),
            (2, Some(1), 1000 + RECORD_BYTES_MIN),
            (1, None, 1000 + RECORD_BYTES_MIN),
        ] {
            let shard = coordinator.shards.get_mut(&FIRST).expect("it loads");
            charge(shard, key, bytes);
            coordinator.limit_loads(&config(), FIRST);
            let shard = &coordinator.shards[&FIRST];
            assert_eq!(
                shard.oversized.expect("too large").peak_bytes,
                LIMIT + peak_bytes
            );
            assert_eq!(shard.machine, TestMachine::default());
            assert!(shard.committed.is_none());
            assert_eq!(coordinator.loaded_bytes(), 0);
        }
    }
}
