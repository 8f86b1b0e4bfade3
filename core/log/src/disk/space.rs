//! Sizes a log directory's journal and reserve from the cache and from their volumes.

use crate::config::StoreConfig;
use crate::types::DiskUsage;

/// A larger share of the cache does not enlarge the journal of a directory.
const TAIL_SHARE_MAX: u64 = 256 << 20;
/// The journal is eight times that share up to this size, and four times beyond it.
const SMALL_JOURNAL_BYTES: u64 = 256 << 20;
/// A small volume does not lower a journal file or the reserve below these sizes.
const FILE_BYTES_MIN: u64 = 256 << 10;
const RESERVE_BYTES_MIN: u64 = 1 << 20;

/// The disk space that a log directory may use besides its logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The capacity of the journal. A segment is synced once for each half of it, and recovery
    /// reads all of it into memory.
    pub journal_bytes: u64,
    /// A journal file is full when it has so many bytes.
    pub journal_file_bytes: u64,
    /// The bytes of batches that may be in the journal but not in their segments.
    pub backlog_bytes: u64,
    /// While writes of so many journaled bytes are in flight, the journal takes no more batches.
    pub filling_bytes: u64,
    /// The reserve, without the part for the backlog.
    pub reserve_bytes: u64,
}

/// The volume that has a journal.
#[derive(Clone, Copy, Debug)]
pub enum Placement {
    WithLogs,
    /// That of `trialog.journal.dir`, which all log directories share.
    Separate(Option<DiskUsage>),
}

impl Space {
    /// The space for one of `dirs` log directories.
    pub fn new(
        config: &StoreConfig,
        dirs: usize,
        usage: Option<DiskUsage>,
        placement: Placement,
    ) -> Space {
        let (total, usable) = total_and_usable(usage);
        let journal_limit = match placement {
            Placement::WithLogs => (total / 16).min(usable / 2),
            // After a crash, the next journal needs space beside this one.
            Placement::Separate(usage) => {
                let (total, usable) = total_and_usable(usage);
                (total / 2).min(usable) / dirs as u64
            }
        };
        let tail_share = (config.hot_bytes / dirs as u64).min(TAIL_SHARE_MAX);
        let file_bytes = match placement {
            Placement::WithLogs => total / 128,
            Placement::Separate(usage) => total_and_usable(usage).0 / 32 / dirs as u64,
        };
        let journal_file_bytes = config
            .journal_file_bytes
            .min(file_bytes.max(FILE_BYTES_MIN));
        let capacity = SMALL_JOURNAL_BYTES.clamp(4 * tail_share, 8 * tail_share);
        let journal_bytes = capacity.min(journal_limit);
        let backlog_bytes = match config.journal_bypass_bytes {
            0 => 0,
            _ => (tail_share / 8 * 7).min(total / 64),
        };
        let reserve_bytes = (total / 32).max(RESERVE_BYTES_MIN);
        Space {
            journal_bytes: journal_bytes.max(journal_file_bytes.saturating_mul(4)),
            journal_file_bytes,
            backlog_bytes,
            filling_bytes: (tail_share / 4).max(config.journal_bypass_bytes),
            reserve_bytes: config.reserve_bytes.min(reserve_bytes),
        }
    }
}

fn total_and_usable(usage: Option<DiskUsage>) -> (u64, u64) {
    // Some FUSE file systems report a size of 0.
    let usage = usage.filter(|usage| usage.total_bytes > 0);
    usage.map_or((u64::MAX, u64::MAX), |usage| {
        (usage.total_bytes, usage.usable_bytes)
    })
}
