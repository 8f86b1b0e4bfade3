//! Access to this broker's partitions and their logs, for code that reads or appends records.

use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::io::Cx;
use trialog_log::{LogStore, LogView};
use trialog_metadata::Image;
use trialog_wire::ids::{LogId, NodeId, Offset, PartitionIndex, Uuid};
use trialog_wire::{ErrorCode, Str};

use super::eligibility::Eligibility;
use super::in_sync::FollowerState;
use super::{Acks, Partition, Partitions};

/// The local replicas, with the metadata and configuration that describe them. Borrowed for one call.
#[derive(Debug)]
pub struct LocalLogs<'a> {
    /// The logs.
    pub store: &'a mut LogStore,
    /// The partitions of this broker.
    pub partitions: &'a mut Partitions,
    /// The committed metadata.
    pub image: &'a Image,
    /// The configuration, including dynamic changes.
    pub config: &'a Config,
}

impl LocalLogs<'_> {
    /// The state of a log, or KAFKA_STORAGE_ERROR if it is gone.
    #[inline]
    pub fn view(&self, log: LogId) -> Result<LogView<'_>, ErrorCode> {
        self.store.view(log).ok_or(ErrorCode::KAFKA_STORAGE_ERROR)
    }

    /// The log of a partition, by topic name.
    pub fn log_of(&self, topic: &Str, index: PartitionIndex) -> Result<LogId, ErrorCode> {
        let id = self.image.topics.id(topic);
        self.log_by_id(id.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?, index)
    }

    /// The log of a partition, by topic id.
    pub fn log_by_id(&self, topic: Uuid, index: PartitionIndex) -> Result<LogId, ErrorCode> {
        match self.partitions.find(topic, index) {
            Some(partition) => Ok(partition.log),
            None if self.image.topics.partition(topic, index.0).is_some() => {
                Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
            }
            None => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        }
    }

    /// Whether the log accepts imports instead of ordinary writes.
    #[must_use]
    pub fn is_importing(&self, log: LogId) -> bool {
        let partition = self.partitions.of(log);
        partition.is_some_and(|partition| self.image.is_importing(&partition.topic))
    }

    /// Checks that the log still knows the aborted transactions from offset `from` on. A truncation
    /// or a deletion waits for the reads from disk, but not for the use of their results.
    pub fn check_aborted_known(&self, log: LogId, from: Offset) -> Result<(), ErrorCode> {
        if self.partitions.of(log).is_none_or(Partition::is_truncating) {
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
        } else if from < self.view(log)?.log_start {
            Err(ErrorCode::OFFSET_OUT_OF_RANGE)
        } else {
            Ok(())
        }
    }

    /// The result of an append that ends at `end`; `None` while it still waits for `acks`.
    pub fn append_result(
        &self,
        cx: &mut Cx,
        log: LogId,
        acks: Acks,
        end: Offset,
    ) -> Option<ErrorCode> {
        let Some(partition) = self.partitions.of(log) else {
            return Some(self.partitions.error_of_removed(log));
        };
        if let Err(error) = partition.usable(None) {
            return Some(error);
        }
        let is_acknowledged = partition.is_acknowledged(acks, end, cx.mutants);
        is_acknowledged.then(|| self.check_isr_after_append(log, acks))
    }

    /// Checks that the ISR still meets `min.insync.replicas` when an `acks=all` append commits.
    #[must_use]
    pub fn check_isr_after_append(&self, log: LogId, acks: Acks) -> ErrorCode {
        let partition = self.partitions.of(log);
        let enough = partition.is_none_or(|partition| partition.has_enough_replicas());
        if acks == Acks::All && !enough {
            ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
        } else {
            ErrorCode::NONE
        }
    }

    /// True if `follower` of `log` will not be in sync once the leader has recorded its fetch.
    pub fn falls_behind(
        &self,
        cx: &mut Cx,
        log: LogId,
        follower: NodeId,
        state: FollowerState,
    ) -> bool {
        let lag = replica_lag_max(self.config);
        let partition = self.partitions.of(log);
        partition.is_some_and(|partition| {
            let may_join = |id, epoch| Eligibility::of(self.image, partition).may_join(id, epoch);
            partition.falls_behind(may_join, follower, state, cx.now.mono, lag, cx.mutants)
        })
    }

    /// Decides which followers the leader of `log` waits for. True if the high watermark moved.
    pub fn review_followers(&mut self, cx: &mut Cx, log: LogId) -> bool {
        let lag = || replica_lag_max(self.config);
        let partition = self.partitions.of_mut(log);
        partition.is_some_and(|partition| {
            partition.review_followers(self.image, cx.now.mono, lag, cx.mutants)
        })
    }
}

/// `replica.lag.time.max.ms`.
pub(super) fn replica_lag_max(config: &Config) -> Duration {
    Duration::from_millis(u64::try_from(config.replica_lag_time_max_ms()).unwrap_or(0))
}
