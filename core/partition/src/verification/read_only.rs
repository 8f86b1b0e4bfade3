//! What an elected replica offers while it waits for the other replicas beyond the timeout.
//!
//! Its log may be short. So it serves the records below its stored high watermark, and returns
//! nothing that would make a consumer reset a later position. An operator can end the wait.

use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::trigger::Trigger;
use trialog_log::LogStore;
use trialog_wire::ErrorCode;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset};

use crate::instrumentation::Mutant;
use crate::{LocalLogs, Partition};

/// The end of an epoch that may continue on an absent replica. A consumer only checks that its
/// position is not above the end (KIP-320), so it keeps that position, and fetches.
pub const UNKNOWN_EPOCH_END: Offset = Offset(i64::MAX);

impl Partition {
    /// Schedules the checkpoint of the high watermark, which limits what a restarted replica serves
    /// without the others. That of a leader below its minimum ISR stands still, so it is stored at once.
    pub fn schedule_checkpoint(&self, cx: &mut Cx, store: &mut LogStore, config: &Config) {
        if self.assignment().replicas.len() == 1 {
            return;
        }
        mutate!(cx.mutants, Mutant::SkipHighWatermarkCheckpoint => return);
        let delay = if self.leads() && !self.has_enough_replicas() {
            Duration::ZERO
        } else {
            let interval_ms = config.replica_high_watermark_checkpoint_interval_ms();
            Duration::from_millis(interval_ms.max(0).unsigned_abs())
        };
        store.checkpoint_high_watermark(cx, self.log, delay);
    }
}

impl LocalLogs<'_> {
    /// The result of a consumer's OffsetForLeaderEpoch on a read-only replica.
    ///
    /// # Errors
    /// As for [`Partition::readable`].
    pub fn read_only_epoch_end(
        &self,
        cx: &mut Cx,
        partition: &Partition,
        current: Option<LeaderEpoch>,
        requested: LeaderEpoch,
    ) -> Result<(LeaderEpoch, Offset), ErrorCode> {
        partition.readable(current)?;
        mutate!(cx.mutants, Mutant::RejectEpochEndWhileReadOnly
            => return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        let (epoch, end) = self.store.epoch_end_offset(partition.log, requested);
        // Only a committed record of a later epoch proves where this one ends.
        let is_proven = epoch != LeaderEpoch::NONE && end < partition.high_watermark();
        mutate!(cx.mutants, Mutant::EndEpochAtShortLog => let is_proven = true);
        if is_proven || requested == LeaderEpoch::NONE {
            Ok((epoch, end))
        } else {
            Ok((requested, UNKNOWN_EPOCH_END))
        }
    }

    /// Whether a read-only replica may serve the offsets of groups. Outdated ones would move their
    /// consumers, and no position in a request reveals that. So the broker must have stopped
    /// cleanly, and have stayed electable, which a disk with an older clean stop does not.
    #[must_use]
    pub fn may_serve_groups_read_only(&self, partition: &Partition) -> bool {
        let state = (self.image.topics).partition(partition.topic_id, partition.index.0);
        let view = self.store.view(partition.log);
        partition.is_read_only()
            && partition.readable(None).is_ok()
            && partition.follows().is_none()
            && self.store.clean_epoch().is_some()
            && state.is_some_and(|state| state.leader_recovery_state == 0)
            && view.is_some_and(|view| !view.lacks_head && view.gap.is_none())
    }

    /// Lets a read-only replica lead without the absent ones, as after a timeout.
    pub fn end_wait_for_replicas(&mut self, cx: &mut Cx, log: LogId) {
        let partition = self.partitions.of_mut(log);
        if let Some(comparison) = partition.and_then(Partition::comparison_mut) {
            comparison.end_wait();
            self.partitions.examinations.request(log);
            cx.wake(Trigger::Follow);
        }
    }
}
