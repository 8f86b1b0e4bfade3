//! The public view of a log's state.

use trialog_base::config::Config;
use trialog_base::config::limits::Limit;
use trialog_wire::ids::{LeaderEpoch, Offset, PartitionIndex, Uuid};

use super::health::LogHealth;
use super::segment::Segment;
use crate::config::LogConfig;

/// The offsets that a log spans: the part of its [`LogView`] that is cheap to watch for changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The log start offset.
    pub log_start: Offset,
    /// The first offset on the local disk.
    pub start: Offset,
    /// One past the last accepted record.
    pub end: Offset,
    /// The log is online, and no recovery or truncation is changing these offsets.
    pub is_serving: bool,
}

/// The state of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogView<'a> {
    /// Topic name.
    pub topic: &'a str,
    /// Topic id.
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: PartitionIndex,
    /// Index in `log.dirs`.
    pub dir: usize,
    /// The topic's configuration.
    pub config: &'a LogConfig,
    /// The log start offset. In a tiered log it may be below `start`.
    pub log_start: Offset,
    /// Where the file of leader epochs began, if the log was opened with that file intact but with
    /// no checkpointed start. That is the log's former start, or the offset before it.
    pub lost_start: Option<Offset>,
    /// The first offset on the local disk.
    pub start: Offset,
    /// The end of the records that are known to be in the object store; 0 if there are none.
    pub copied_end: Offset,
    /// The log start offset that survives power loss.
    pub durable_start: Offset,
    /// One past the last accepted record.
    pub end: Offset,
    /// One past the last record that a full disk cannot roll back: it is written, or in a journal round.
    pub replicable: Offset,
    /// One past the last record that survives a killed process.
    pub written: Offset,
    /// One past the last record that may be committed: `durable` or, with relaxed flushing, `written`.
    pub acknowledged: Offset,
    /// One past the last record that survives power loss, however the log is flushed.
    pub durable: Offset,
    /// The high watermark that was checkpointed at the last stop or noted since.
    pub high_watermark: Offset,
    /// The latest leader epoch of a batch or of [`LogStore::begin_epoch`](crate::LogStore::begin_epoch).
    pub last_epoch: LeaderEpoch,
    /// For [`LogView::size_bytes`].
    pub(super) all_segments: &'a [Segment],
    /// The number of segments.
    pub segments: usize,
    /// The number of producers with state.
    pub producers: usize,
    /// Their memory.
    pub producer_bytes: usize,
    /// Whether the log serves, and what is known of its damage.
    pub health: LogHealth<'a>,
    /// Whether the last cleaning pass failed.
    pub is_uncleanable: bool,
    /// Its directory has a file with records that the replica has set aside.
    pub has_tail_file: bool,
}

impl LogView<'_> {
    /// How much its producers count towards a limit on producer ids.
    #[must_use]
    pub fn producer_usage(&self, config: &Config, limit: Limit) -> usize {
        config.producer_usage(limit, self.producers, self.producer_bytes)
    }

    /// Bytes in the rolled segments that are still to be uploaded.
    #[must_use]
    pub fn upload_lag_bytes(&self) -> u64 {
        if self
            .config
            .tiering
            .is_none_or(|tiering| tiering.is_copy_disabled)
        {
            return 0;
        }
        let pending = self
            .all_segments
            .windows(2)
            .filter(|pair| pair[1].base > self.copied_end);
        pending.map(|pair| u64::from(pair[0].size)).sum()
    }

    /// Bytes in all segments. It adds them up, so Produce and Fetch do not call it.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.all_segments
            .iter()
            .map(|segment| u64::from(segment.size))
            .sum()
    }
}
