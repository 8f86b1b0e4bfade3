//! Measures and syncs the block device of the brokers' logs.

use std::fs::OpenOptions;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::fs::{OFlags, major, minor};
use trialog_base::io::DIRECT_ALIGNMENT;

use crate::generator::quantile;

const SECTOR_BYTES: f64 = 512.0;
const WRITEBACK_INTERVAL: Duration = Duration::from_secs(1);
/// A prime, so that the writes do not keep step with the load.
const SYNCED_WRITE_INTERVAL: Duration = Duration::from_millis(37);

/// The bytes that the device of `directory` has received since the boot. NaN if the file system
/// has no device of its own.
pub fn written_bytes(directory: &Path) -> f64 {
    let sectors = || {
        let device = std::fs::metadata(directory).ok()?.dev();
        let id = [major(device), minor(device)].map(|number| number.to_string());
        let stats = std::fs::read_to_string("/proc/diskstats").ok()?;
        let line = stats
            .lines()
            .find(|line| line.split_whitespace().take(2).eq(&id))?;
        line.split_whitespace().nth(9)?.parse().ok()
    };
    sectors().unwrap_or(f64::NAN) * SECTOR_BYTES
}

/// Syncs the disks, and returns the rate of a run that has just ended, including that time.
pub fn with_final_sync(megabytes: f64, mb_per_second: f64) -> f64 {
    let started = Instant::now();
    rustix::fs::sync();
    megabytes / (megabytes / mb_per_second + started.elapsed().as_secs_f64())
}

/// Syncs the disks once a second during `measure`.
pub fn beside_writeback<T>(measure: impl FnOnce() -> T) -> T {
    beside(WRITEBACK_INTERVAL, rustix::fs::sync, measure)
}

/// Overwrites a block in `directory` with a sync, now and then during `measure`. Also returns the
/// p50 and p99 of those writes, in ms.
pub fn beside_synced_writes<T>(directory: &Path, measure: impl FnOnce() -> T) -> (T, [f64; 2]) {
    let path = tempfile::NamedTempFile::new_in(directory).expect("a temporary file");
    let flags = (OFlags::DIRECT | OFlags::DSYNC).bits().cast_signed();
    let file = OpenOptions::new()
        .write(true)
        .custom_flags(flags)
        .open(&path);
    let file = file.expect("a file system with direct writes");
    let buffer = vec![1; 2 * DIRECT_ALIGNMENT];
    let block = &buffer[buffer.as_ptr().align_offset(DIRECT_ALIGNMENT)..][..DIRECT_ALIGNMENT];
    file.write_all_at(block, 0).expect("free disk space");
    let mut latencies = Vec::new();
    let write = || {
        let started = Instant::now();
        file.write_all_at(block, 0).expect("a working disk");
        latencies.push(started.elapsed().as_secs_f64() * 1e3);
    };
    let result = beside(SYNCED_WRITE_INTERVAL, write, measure);
    (result, [0.5, 0.99].map(|part| quantile(&latencies, part)))
}

/// Starts `action` at each interval during `measure`.
fn beside<T>(
    interval: Duration,
    mut action: impl FnMut() + Send,
    measure: impl FnOnce() -> T,
) -> T {
    std::thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            let mut pause = interval;
            while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                let started = Instant::now();
                action();
                pause = interval.saturating_sub(started.elapsed());
            }
        });
        measure()
    })
}
