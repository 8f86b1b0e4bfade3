//! What an elected replica offers while it waits for the other replicas beyond the timeout.
//!
//! Its log may be short. So it serves the records below its stored high watermark, and returns
//! nothing that would make a consumer reset a later position. An operator can end the wait.
//!
//! A consumer validates its position once in each leader epoch (KIP-320), and a read-only replica
//! accepts every position. So such a replica leads only in a new epoch:
//!
//! 1. A consumer is at 100. The replica has lost all records from 60 on, and is read-only in epoch 2.
//! 2. The consumer validates its position, keeps it, and pauses.
//! 3. An operator ends the wait. In epoch 2, the consumer would skip the new records 60 to 99.
//! 4. The replica gets epoch 3 first. The consumer validates again, and returns to 60.

use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::trigger::Trigger;
use trialog_extension::message::UNKNOWN_EPOCH_END;
use trialog_log::LogStore;
use trialog_wire::ErrorCode;
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset};

use super::Comparison;
use crate::instrumentation::Mutant;
use crate::{LocalLogs, Partition, Partitions};

/// The state of a read-only replica's request for a new leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EpochRequest {
    Due,
    Sent,
    /// The controller is Apache Kafka's, or of a release up to 0.6.0.
    Rejected,
}

impl Partitions {
    /// Requests a new leader epoch for a replica that has ended its comparison. False if it may lead.
    pub(super) fn await_new_epoch(&mut self, cx: &mut Cx, log: LogId) -> bool {
        let comparison = self.of_mut(log).and_then(Partition::comparison_mut);
        let Some(comparison) = comparison.filter(|comparison| comparison.is_read_only()) else {
            return false;
        };
        mutate!(cx.mutants, Mutant::LeadInReadOnlyEpoch => return false);
        let request = *comparison.epoch_request.get_or_insert(EpochRequest::Due);
        if request == EpochRequest::Due {
            self.isr_checks.insert(log);
            cx.wake(Trigger::Broker);
        }
        request != EpochRequest::Rejected
    }

    /// The controller does not know such requests, so the replica leads in its present epoch.
    pub(crate) fn on_epoch_rejected(&mut self, cx: &mut Cx, log: LogId) {
        let Some(partition) = self.of_mut(log) else {
            return;
        };
        if partition.change_epoch_request(EpochRequest::Sent, EpochRequest::Rejected) {
            let message = format!(
                "{}-{} leads without a new leader epoch, which the controller does not offer. If it has lost records, restart its consumers",
                partition.topic, partition.index
            );
            let level = Level::Warn;
            cx.out.event(Event::Note { level, message });
            self.examinations.request(log);
            cx.wake(Trigger::Follow);
        }
    }
}

impl Partition {
    /// The brokers that this replica waits for while it is read-only.
    pub fn awaited_brokers(&self) -> impl Iterator<Item = NodeId> {
        let comparison = self.comparison().into_iter();
        comparison
            .filter(|comparison| comparison.is_read_only())
            .flat_map(Comparison::missing)
    }

    /// Whether this replica has requested a new leader epoch, which the metadata does not show yet.
    #[must_use]
    pub fn awaits_new_epoch(&self) -> bool {
        let comparison = self.comparison();
        comparison.is_some_and(|comparison| comparison.epoch_request == Some(EpochRequest::Sent))
    }

    /// True if the caller must send the request for a new leader epoch.
    pub(crate) fn take_epoch_request(&mut self) -> bool {
        self.change_epoch_request(EpochRequest::Due, EpochRequest::Sent)
    }

    /// False if the request is in another state than `from`.
    fn change_epoch_request(&mut self, from: EpochRequest, to: EpochRequest) -> bool {
        let comparison = self.comparison_mut();
        let matching = comparison.filter(|comparison| comparison.epoch_request == Some(from));
        matching
            .map(|comparison| comparison.epoch_request = Some(to))
            .is_some()
    }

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
            && view.is_some_and(|view| !view.health.lacks_head && view.health.gap.is_none())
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
