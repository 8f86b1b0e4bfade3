//! The parts of the store.

use trialog_base::io::Boot;

use super::cleaner::Cleaner;
use super::move_state::Moves;
use super::opener::Opener;
use super::remote_cache::RemoteCache;
use super::retention_check::RetentionCheck;
use super::scrubber::Scrubber;
use super::set_aside::RepairMarkers;
use super::shutdown::Shutdown;
use super::stall_state::{Stalls, Waits};
use super::stray_state::Strays;
use super::truncations::Truncations;
use crate::config::{Sizes, StoreConfig};
use crate::directory::{Directory, Removals};
use crate::disk::Io;
use crate::partition::Logs;

/// All logs and log directories of a node.
#[derive(Clone, Debug)]
pub struct LogStore {
    pub(crate) io: Io,
    pub(crate) logs: Logs,
    pub(crate) dirs: Vec<Directory>,
    pub(crate) removals: Removals,
    pub(crate) truncations: Truncations,
    pub(super) opener: Opener,
    pub(super) retention: RetentionCheck,
    pub(super) cleaner: Cleaner,
    pub(super) scrubber: Scrubber,
    pub(super) moves: Moves,
    pub(super) repairs: RepairMarkers,
    pub(super) strays: Strays,
    pub(super) shutdown: Shutdown,
    pub(super) stalls: Stalls,
    pub(super) remote: RemoteCache,
}

impl LogStore {
    /// A store that has not started.
    #[must_use]
    pub fn new(config: StoreConfig, boot: &Boot) -> LogStore {
        let io = Io::new(config, boot);
        LogStore {
            logs: Logs::new(io.volumes.len()),
            dirs: io
                .volumes
                .iter()
                .map(|volume| Directory::new(volume.root, boot))
                .collect(),
            stalls: Stalls {
                dirs: vec![[Waits::default(); 2]; io.volumes.len()],
                ..Stalls::default()
            },
            io,
            removals: Removals::default(),
            truncations: Truncations::default(),
            opener: Opener::default(),
            retention: RetentionCheck::default(),
            cleaner: Cleaner::default(),
            scrubber: Scrubber::default(),
            moves: Moves::default(),
            remote: RemoteCache::default(),
            repairs: RepairMarkers::default(),
            strays: Strays::default(),
            shutdown: Shutdown::default(),
        }
    }

    /// Overrides internal sizes. Call it before [`start`](LogStore::start).
    pub fn resize(&mut self, sizes: Sizes) {
        let config = &mut self.io.config;
        config.hot_bytes = sizes.hot_bytes;
        config.cold_bytes = sizes.cold_bytes;
        config.cold_files = sizes.cold_files;
        config.journal_file_bytes = sizes.journal_file_bytes;
        config.journal_bypass_bytes = sizes.journal_bypass_bytes;
        config.recovery_snapshot_bytes = sizes.recovery_snapshot_bytes;
        config.fenced_logs = sizes.fenced_logs;
    }
}
