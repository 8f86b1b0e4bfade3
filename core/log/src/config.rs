//! The parsed and resolved properties that the log uses.

mod producer_budget;

use trialog_base::chunk::ChunkLimits;
use trialog_base::config::memory::Budget;
use trialog_base::config::tiering::{METADATA_TOPIC, Tiering};
use trialog_base::work::TimestampType;
use trialog_wire::batch::Compression;
use trialog_wire::ids::NodeId;

pub use producer_budget::{ProducerBudget, ProducerUsage};

/// The size of the smallest block that is read from a segment.
pub const BLOCK_BYTES_MIN: u64 = 256 << 10;

/// The size limit of a batch in bytes, whatever `max.message.bytes` says. Reads from disk hold a whole batch in memory.
pub(super) const BATCH_MAX: u32 = 128 << 20;

/// The properties of one partition's log, from the topic level down to the defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// `segment.bytes`.
    pub segment_bytes: u32,
    /// `segment.ms`.
    pub segment_ms: i64,
    /// `segment.jitter.ms`.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`.
    pub index_interval_bytes: u32,
    /// `retention.ms`; -1 is without limit.
    pub retention_ms: i64,
    /// `trialog.retention.from.arrival`.
    pub retention_from_arrival: bool,
    /// `retention.bytes`; -1 is without limit.
    pub retention_bytes: i64,
    /// `file.delete.delay.ms`.
    pub file_delete_delay_ms: i64,
    /// `cleanup.policy` contains `compact`.
    pub compact: bool,
    /// `cleanup.policy` contains `delete`.
    pub delete: bool,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// `min.compaction.lag.ms`.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`.
    pub max_compaction_lag_ms: i64,
    /// `min.cleanable.dirty.ratio`, in millionths.
    pub min_cleanable_ratio_ppm: u32,
    /// `flush.messages` if it was set to more than 1: appends do not wait for a sync, one follows after so many records.
    pub flush_messages: Option<i64>,
    /// `flush.ms` if it is above 0, unless `flush.messages` is 1: appends do not wait for a sync, one follows after so long.
    pub flush_ms: Option<i64>,
    /// `max.message.bytes`.
    pub max_message_bytes: i32,
    /// `max.decompressed.message.bytes`.
    pub max_decompressed_message_bytes: u32,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// `compression.type`; `None` is `producer`.
    pub compression: Option<Compression>,
    /// The level of `compression`'s codec.
    pub compression_level: i32,
    /// The broker has tiered storage, so the log may start below its first segment, now or after a restart.
    pub may_be_tiered: bool,
    /// The properties of a tiered topic.
    pub tiering: Option<Tiering>,
}

impl LogConfig {
    /// Enforces the rules of tiered storage. A topic's properties are validated only when they change, not when a default of the brokers does.
    pub fn restrict_for_tiering(&mut self, topic: &str) {
        if self.may_be_tiered && topic == METADATA_TOPIC {
            (self.delete, self.compact) = (false, false);
        }
        let Some(tiering) = &mut self.tiering else {
            return;
        };
        // The cleaner would drop tombstones and markers whose records are remote.
        self.compact = false;
        for (local, total) in [
            (&mut tiering.local_retention_ms, self.retention_ms),
            (&mut tiering.local_retention_bytes, self.retention_bytes),
        ] {
            if total >= 0 && !(0..=total).contains(local) {
                *local = total;
            }
        }
    }
}

impl Default for LogConfig {
    /// Kafka's defaults.
    fn default() -> LogConfig {
        LogConfig {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3_600_000,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            retention_ms: 7 * 24 * 3_600_000,
            retention_from_arrival: false,
            retention_bytes: -1,
            file_delete_delay_ms: 60_000,
            compact: false,
            delete: true,
            delete_retention_ms: 24 * 3_600_000,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            min_cleanable_ratio_ppm: 500_000,
            flush_messages: None,
            flush_ms: None,
            max_message_bytes: 1_048_588,
            max_decompressed_message_bytes: trialog_base::work::DECOMPRESSED_RECORD_BYTES_MAX,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            compression: None,
            compression_level: 0,
            may_be_tiered: false,
            tiering: None,
        }
    }
}

impl LogConfig {
    /// Whether flushing is relaxed, so that an append is acknowledged once it is written.
    #[must_use]
    pub fn has_relaxed_flush(&self) -> bool {
        self.flush_messages.is_some() || self.flush_ms.is_some()
    }
}

/// Sizes that no property sets. The simulator draws small ones, so that what takes gigabytes elsewhere happens in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// [`StoreConfig::hot_bytes`].
    pub hot_bytes: u64,
    /// [`StoreConfig::cold_bytes`].
    pub cold_bytes: u64,
    /// [`StoreConfig::cold_files`].
    pub cold_files: usize,
    /// [`StoreConfig::journal_file_bytes`].
    pub journal_file_bytes: u64,
    /// [`StoreConfig::journal_bypass_bytes`].
    pub journal_bypass_bytes: u64,
    /// [`StoreConfig::recovery_snapshot_bytes`].
    pub recovery_snapshot_bytes: u64,
    /// [`StoreConfig::fenced_logs`].
    pub fenced_logs: usize,
    /// Records per batch of the metadata log. A larger topic creation continues in further batches of one transaction.
    pub metadata_records: usize,
    /// Partitions of a produce request that one step appends to.
    pub appends: usize,
    /// The epochs that a new transactional id can use before it needs another producer id.
    pub producer_epochs: usize,
    /// The size of each budget for responses, in place of the memory plan's.
    pub response_bytes: Option<u64>,
    /// The limit of [`ChunkLimits::items`].
    pub chunk_items: Option<usize>,
    /// The limit of [`ChunkLimits::bytes`].
    pub chunk_bytes: Option<u32>,
}

impl Sizes {
    /// The limits on all chunks that have no field of their own.
    #[must_use]
    pub fn chunk_limits(&self) -> ChunkLimits {
        ChunkLimits::new(self.chunk_items, self.chunk_bytes)
    }
}

impl Default for Sizes {
    fn default() -> Sizes {
        let deployed = StoreConfig::default();
        Sizes {
            hot_bytes: deployed.hot_bytes,
            cold_bytes: deployed.cold_bytes,
            cold_files: deployed.cold_files,
            journal_file_bytes: deployed.journal_file_bytes,
            journal_bypass_bytes: deployed.journal_bypass_bytes,
            recovery_snapshot_bytes: deployed.recovery_snapshot_bytes,
            fenced_logs: deployed.fenced_logs,
            metadata_records: trialog_base::metadata_log::DEFAULT_BATCH_RECORDS,
            appends: 500,
            producer_epochs: i16::MAX as usize,
            response_bytes: None,
            chunk_items: None,
            chunk_bytes: None,
        }
    }
}

/// The `log.cleaner.*` properties of the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanerConfig {
    /// The number of concurrent passes; 0 disables compaction.
    pub threads: usize,
    /// `log.cleaner.backoff.ms`.
    pub backoff_ms: u64,
    /// One pass's share of `log.cleaner.dedupe.buffer.size`.
    pub map_bytes: u64,
    /// `log.cleaner.io.buffer.load.factor`, in millionths.
    pub load_factor_ppm: u32,
    /// The size of a read: half of one pass's share of `log.cleaner.io.buffer.size`, as in Kafka. A pass holds up to four such blocks.
    pub block_bytes: u32,
    /// `log.cleaner.io.max.bytes.per.second`, if it sets a limit.
    pub bytes_per_second: Option<u64>,
}

impl From<&trialog_base::config::Config> for CleanerConfig {
    fn from(config: &trialog_base::config::Config) -> CleanerConfig {
        let unsigned = |value: i64| u64::try_from(value).unwrap_or(0);
        let threads =
            unsigned(config.log_cleaner_threads()) * u64::from(config.log_cleaner_enable());
        let load_factor = config.log_cleaner_io_buffer_load_factor();
        let rate = config.log_cleaner_io_max_bytes_per_second();
        CleanerConfig {
            threads: threads as usize,
            backoff_ms: unsigned(config.log_cleaner_backoff_ms()).clamp(10, u32::MAX.into()),
            map_bytes: config.budget(Budget::Compaction) / threads.max(1),
            load_factor_ppm: load_factor.scaled(1_000_000).min(1_000_000) as u32,
            block_bytes: (unsigned(config.log_cleaner_io_buffer_size()) / threads.max(1) / 2)
                .clamp(128, BATCH_MAX.into()) as u32,
            bytes_per_second: Some(rate.scaled(1)).filter(|rate| *rate < u64::MAX),
        }
    }
}

impl Default for CleanerConfig {
    /// Kafka's defaults.
    fn default() -> CleanerConfig {
        CleanerConfig {
            threads: 1,
            backoff_ms: 15_000,
            map_bytes: 128 << 20,
            load_factor_ppm: 900_000,
            block_bytes: 256 << 10,
            bytes_per_second: None,
        }
    }
}

/// The properties of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    /// `node.id`, which `meta.properties` must name.
    pub node_id: NodeId,
    /// The cluster that the directories must belong to, if the caller knows; else the first directory decides.
    pub cluster_id: Option<String>,
    /// Which directory holds `__cluster_metadata-0`.
    pub metadata_dir: usize,
    /// That directory is not one of `log.dirs`, and so holds no partitions.
    pub is_metadata_dir_separate: bool,
    /// The configuration of `__cluster_metadata-0`.
    pub metadata_config: LogConfig,
    /// The configuration of a log until [`LogStore::configure`](super::LogStore::configure) sets that of its topic.
    pub default_config: LogConfig,
    /// Bytes of recent batches kept in memory, over all logs.
    pub hot_bytes: u64,
    /// Bytes of blocks and indexes read back from disk that are kept in memory.
    pub cold_bytes: u64,
    /// Segment files kept open for cold reads.
    pub cold_files: usize,
    /// Logs that are opened or closed at a time.
    pub concurrency: usize,
    /// After a crash, a log directory with so many logs syncs its file system instead of each log.
    pub shared_sync_logs: usize,
    /// A journal file is full when it has so many bytes.
    pub journal_file_bytes: u64,
    /// A log with so many bytes to commit syncs its segment instead, because the journal writes each byte twice. With 0, all logs do.
    pub journal_bypass_bytes: u64,
    /// The time after which the batches in the journal are written back, however little of it is used.
    pub writeback_delay_ms: u64,
    /// The least growth of an active segment between two recovery snapshots.
    pub recovery_snapshot_bytes: u64,
    /// Logs of a failed directory that one step takes out of service, at least 1.
    pub fenced_logs: usize,
    /// The size limit, in bytes, of a file that is read or written whole.
    pub file_max: u64,
    /// Bytes that each log directory reserves for when its disk is full, beside the backlog of its journal; 0 disables the reserve.
    pub reserve_bytes: u64,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i64,
    /// Within it, a producer also stays for that time after the arrival of its last batch.
    pub producer_budget: ProducerBudget,
    /// `log.flush.offset.checkpoint.interval.ms`, and of the start offsets and high watermarks.
    pub checkpoint_interval_ms: u64,
    /// `log.retention.check.interval.ms`.
    pub retention_check_interval_ms: u64,
    /// `log.initial.task.delay.ms`. Without it, the first retention check comes after one interval.
    pub first_retention_check_ms: Option<u64>,
    /// `producer.id.expiration.check.interval.ms`.
    pub producer_check_interval_ms: u64,
    /// The time between two checks for a stalled directory, while changes are in flight.
    pub stall_check_interval_ms: u64,
    /// `trialog.scrub.period.ms`; 0 disables the scrubber.
    pub scrub_period_ms: u64,
    /// The bytes that the scrubber reads at once.
    pub scrub_block_bytes: u64,
    /// The properties of log compaction.
    pub cleaner: CleanerConfig,
}

impl StoreConfig {
    /// The time until the first retention check.
    pub(crate) fn retention_delay_ms(&self) -> u64 {
        self.first_retention_check_ms
            .unwrap_or(self.retention_check_interval_ms)
    }

    /// The alignment of writes to the journal. Only simulated files are too small for pages.
    pub(crate) fn journal_block(&self) -> usize {
        if self.journal_file_bytes < 1 << 20 {
            512
        } else {
            4096
        }
    }

    /// An active segment's index entries move to its files once so many are in memory. By default they fill one page of the offset index.
    pub(crate) fn index_flush_entries(&self) -> u32 {
        (self.recovery_snapshot_bytes / 2048).clamp(2, 512) as u32
    }
}

impl Default for StoreConfig {
    fn default() -> StoreConfig {
        StoreConfig {
            node_id: NodeId(1),
            cluster_id: None,
            metadata_dir: 0,
            is_metadata_dir_separate: false,
            metadata_config: LogConfig::default(),
            default_config: LogConfig::default(),
            hot_bytes: 32 << 20,
            cold_bytes: 32 << 20,
            cold_files: 256,
            concurrency: 32,
            shared_sync_logs: 64,
            journal_file_bytes: 4 << 20,
            journal_bypass_bytes: 256 << 10,
            writeback_delay_ms: 5_000,
            recovery_snapshot_bytes: 1 << 20,
            fenced_logs: 250,
            file_max: 1 << 30,
            reserve_bytes: 16 << 20,
            producer_id_expiration_ms: 24 * 3_600_000,
            producer_budget: ProducerBudget::default(),
            checkpoint_interval_ms: 60_000,
            retention_check_interval_ms: 300_000,
            first_retention_check_ms: None,
            producer_check_interval_ms: 600_000,
            stall_check_interval_ms: 1_000,
            scrub_period_ms: 0,
            scrub_block_bytes: BLOCK_BYTES_MIN,
            cleaner: CleanerConfig::default(),
        }
    }
}

impl From<&trialog_base::config::LogConfig> for LogConfig {
    /// `flush.messages=1` and `flush.ms=0` are the same as the default: every append waits for its
    /// sync. As in Kafka, where either limit causes a sync, the other does not relax that.
    fn from(topic: &trialog_base::config::LogConfig) -> LogConfig {
        use trialog_base::config::{CompressionType, TimestampType as Stamp};
        let (compression, compression_level) = match topic.compression_type {
            CompressionType::Producer => (None, 0),
            CompressionType::Uncompressed => (Some(Compression::None), 0),
            CompressionType::Gzip => (Some(Compression::Gzip), topic.compression_gzip_level),
            CompressionType::Snappy => (Some(Compression::Snappy), 0),
            CompressionType::Lz4 => (Some(Compression::Lz4), topic.compression_lz4_level),
            CompressionType::Zstd => (Some(Compression::Zstd), topic.compression_zstd_level),
        };
        let looser =
            |value: i64| (value != i64::MAX && !topic.syncs_each_record()).then_some(value);
        LogConfig {
            segment_bytes: topic.segment_bytes,
            segment_ms: topic.max_segment_ms(),
            segment_jitter_ms: topic.segment_jitter_ms,
            segment_index_bytes: topic.segment_index_bytes,
            index_interval_bytes: topic.index_interval_bytes,
            retention_ms: topic.retention_ms,
            retention_from_arrival: topic.retention_from_arrival,
            retention_bytes: topic.retention_bytes,
            file_delete_delay_ms: topic.file_delete_delay_ms,
            compact: topic.compact,
            delete: topic.delete,
            delete_retention_ms: topic.delete_retention_ms,
            min_compaction_lag_ms: topic.min_compaction_lag_ms,
            max_compaction_lag_ms: topic.max_compaction_lag_ms,
            min_cleanable_ratio_ppm: topic.min_cleanable_ratio_ppm,
            flush_messages: looser(topic.flush_messages),
            flush_ms: looser(topic.flush_ms),
            max_message_bytes: i32::try_from(topic.max_message_bytes).unwrap_or(i32::MAX),
            max_decompressed_message_bytes: topic.max_decompressed_message_bytes,
            timestamp_type: match topic.message_timestamp_type {
                Stamp::CreateTime => TimestampType::CreateTime,
                Stamp::LogAppendTime => TimestampType::LogAppendTime,
            },
            timestamp_before_max_ms: topic.message_timestamp_before_max_ms,
            may_be_tiered: false,
            tiering: None,
            timestamp_after_max_ms: topic.message_timestamp_after_max_ms,
            compression,
            compression_level,
        }
    }
}

impl LogConfig {
    /// The validation rules for a client's batch at time `now`.
    #[must_use]
    pub fn rules(&self, now: trialog_base::time::WallMs) -> trialog_base::work::ValidateRules {
        trialog_base::work::ValidateRules {
            compacted: self.compact,
            timestamp_type: self.timestamp_type,
            timestamp_before_max_ms: self.timestamp_before_max_ms,
            timestamp_after_max_ms: self.timestamp_after_max_ms,
            compression: self.compression,
            compression_level: self.compression_level,
            max_message_bytes: self.max_message_bytes.min(BATCH_MAX.cast_signed()),
            max_decompressed_message_bytes: self.max_decompressed_message_bytes,
            record_errors_max: trialog_base::work::RECORD_ERRORS_MAX,
            detach: false,
            now,
        }
    }
}
