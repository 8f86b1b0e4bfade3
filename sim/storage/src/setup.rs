//! The configuration that a seed draws. Its sizes are tiny, so that a few dozen batches roll, evict and recycle everything.

use std::fmt;

use trialog_base::chunk::ChunkLimits;
use trialog_log::{CleanerConfig, LogConfig, StoreConfig};
use trialog_sim_base::choice::Draws;
use trialog_sim_harness::chunk_limits;

/// `retention.ms` of the topics that have it.
pub const RETENTION_MS: u64 = 1_000;

#[derive(Clone, Debug)]
pub struct Setup {
    pub seed: u64,
    pub dirs: usize,
    /// The journals begin on a volume of their own, and may move at each clean stop.
    pub has_journal_volume: bool,
    pub has_transactions: bool,
    pub store: StoreConfig,
    pub chunks: ChunkLimits,
    /// The disk lists at most so many entries of a directory at once.
    pub page_entries: u32,
    pub topics: Vec<(&'static str, LogConfig)>,
    /// One disk operation in so many is held back for several actions.
    pub hold_one_in: u64,
    /// Operations of this kind are held back more often.
    pub slow_kind: &'static str,
}

impl Setup {
    pub fn draw(seed: u64) -> Setup {
        let draws = &mut Draws::new(seed, "storage setup", 0);
        let log = LogConfig {
            segment_bytes: draws.pick(&[1_000, 2_000, 6_000]),
            index_interval_bytes: draws.pick(&[1, 300]),
            retention_ms: -1,
            retention_from_arrival: true,
            file_delete_delay_ms: draws.pick(&[0, 100]),
            min_cleanable_ratio_ppm: 1,
            delete_retention_ms: draws.pick(&[0, 0, 1_000]),
            ..LogConfig::default()
        };
        let names = &["a", "b", "c"][..draws.pick(&[1, 1, 2, 2, 3])];
        let limits = &mut Draws::new(seed, "storage limits", 0);
        let cleaner_bytes_per_second = limits.one_in(6).then_some(5_000);
        Setup {
            seed,
            dirs: draws.pick(&[1, 2]),
            has_journal_volume: Draws::new(seed, "storage layout", 0).one_in(3),
            has_transactions: draws.one_in(2),
            topics: Vec::from_iter(names.iter().map(|name| (*name, topic(draws, log.clone())))),
            hold_one_in: draws.pick(&[15, 60, 300]),
            slow_kind: draws.pick(&["none", "sync", "sync-dir", "write", "read", "rename"]),
            store: StoreConfig {
                shared_sync_logs: Draws::new(seed, "storage barrier", 0).pick(&[1, 1, 64]),
                ..store(draws, log, cleaner_bytes_per_second)
            },
            page_entries: if limits.one_in(6) {
                limits.pick(&[3, 7])
            } else {
                u32::MAX
            },
            chunks: chunk_limits(seed),
        }
    }
}

fn store(draws: &mut Draws, log: LogConfig, cleaner_bytes_per_second: Option<u64>) -> StoreConfig {
    StoreConfig {
        metadata_config: log.clone(),
        default_config: log,
        hot_bytes: draws.pick(&[500, 4_000, 100_000]),
        cold_bytes: draws.pick(&[500, 100_000]),
        cold_files: draws.pick(&[1, 8]),
        concurrency: draws.pick(&[1, 4]),
        journal_file_bytes: draws.pick(&[4_096, 6_144, 6_144, 32_768]),
        journal_bypass_bytes: draws.pick(&[0, 300, 700, 700, 10_000, 10_000]),
        writeback_delay_ms: draws.pick(&[20, 100, 5_000]),
        recovery_snapshot_bytes: draws.pick(&[400, 100_000]),
        fenced_logs: 1,
        reserve_bytes: draws.pick(&[0, 2_000, 20_000]),
        checkpoint_interval_ms: draws.pick(&[100, 1_000, 60_000]),
        retention_check_interval_ms: 100,
        scrub_period_ms: 500,
        cleaner: CleanerConfig {
            backoff_ms: 100,
            map_bytes: 4_096,
            bytes_per_second: cleaner_bytes_per_second,
            block_bytes: draws.pick(&[512, 8_192]),
            ..CleanerConfig::default()
        },
        ..StoreConfig::default()
    }
}

fn topic(draws: &mut Draws, mut config: LogConfig) -> LogConfig {
    match draws.below(6) {
        0 => config.retention_ms = RETENTION_MS as i64,
        1 => config.retention_bytes = 1_500,
        2 | 3 => (config.compact, config.delete) = (true, false),
        _ => {}
    }
    config.flush_ms = draws.one_in(5).then_some(100);
    config
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let segment_bytes = self.store.default_config.segment_bytes;
        write!(
            f,
            "log directories: {}; segment.bytes={segment_bytes}",
            self.dirs
        )?;
        if self.has_journal_volume {
            write!(f, "; journal volume: /d{}", self.dirs)?;
        }
        for (name, config) in &self.topics {
            write!(f, "; topic {name}")?;
            let traits = [
                (config.compact, "compacted"),
                (config.retention_ms >= 0, "retention by time"),
                (config.retention_bytes >= 0, "retention by size"),
                (config.has_relaxed_flush(), "relaxed flushing"),
            ];
            for (_, text) in traits.iter().filter(|(applies, _)| *applies) {
                write!(f, ", {text}")?;
            }
        }
        Ok(())
    }
}
