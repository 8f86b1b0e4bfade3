//! The parsed and resolved properties that the log uses.

mod producer_budget;

use trialog_base::chunk::ChunkLimits;
use trialog_base::config::memory::Budget;
use trialog_wire::ids::NodeId;

pub use producer_budget::{ProducerBudget, ProducerUsage};
pub use trialog_base::config::log::{BATCH_MAX, LogConfig};

/// The size of the smallest block that is read from a segment.
pub const BLOCK_BYTES_MIN: u64 = 256 << 10;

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
