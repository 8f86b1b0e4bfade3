//! The invariants of a coordinator, which hold between any two steps of the node.

use trialog_log::LogStore;

use super::{Coordinator, Load, Machine};

impl<M: Machine> Coordinator<M> {
    /// Asserts the invariants of every partition and its state machine.
    ///
    /// # Panics
    /// If one is violated.
    pub fn check(&self, store: &LogStore) {
        assert_eq!(
            self.by_log.len(),
            self.shards.len(),
            "the coordinator's index of logs is stale"
        );
        for (index, shard) in &self.shards {
            let topic = self.topic;
            assert_eq!(
                self.by_log.get(&shard.log),
                Some(index),
                "{topic}-{index}: wrong log"
            );
            assert!(
                shard.held.iter().is_sorted_by_key(|held| held.end),
                "{topic}-{index}: held responses are out of order"
            );
            assert_eq!(
                self.write_timeouts.when(index),
                shard.held.front().map(|held| held.deadline),
                "{topic}-{index}: the write timeout is not that of the oldest held response"
            );
            let can_continue = match &shard.load {
                Some(Load::First | Load::Next | Load::Replaying(_)) => self.loading.contains(index),
                Some(Load::Failed) => self.timers.when(index).is_some(),
                Some(Load::Reading(_) | Load::Unpacking(_) | Load::AwaitingCommit) | None => true,
            };
            assert!(
                can_continue,
                "{topic}-{index}: nothing will resume the load"
            );
            if shard.load.is_some() {
                continue;
            }
            assert!(
                shard.committed.is_some(),
                "{topic}-{index}: no committed state"
            );
            assert_eq!(
                self.timers.when(index),
                shard.next_timer(),
                "{topic}-{index}: the next timer is not scheduled"
            );
            // Until the pending reconciliation, the log may already belong to a follower.
            if let Some(view) = store.view(shard.log).filter(|_| !self.needs_reconcile) {
                assert!(
                    view.start <= shard.end,
                    "{topic}-{index}: the log starts after the state"
                );
            }
            shard.machine.check();
        }
    }
}
