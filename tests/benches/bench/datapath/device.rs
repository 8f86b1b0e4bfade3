//! The block device of the temporary directory, which has the brokers' logs.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::time::{Duration, Instant};

use rustix::fs::{OFlags, major, minor};
use trialog_core::io::DIRECT_ALIGNMENT;

const SECTOR_BYTES: f64 = 512.0;
const WRITE_BYTES: usize = 4 << 20;

/// The bytes that the device has received since the boot, after a sync. NaN if the file system
/// has no device of its own.
pub fn written_bytes() -> f64 {
    rustix::fs::sync();
    let sectors = || {
        let device = std::fs::metadata(std::env::temp_dir()).ok()?.dev();
        let id = [major(device), minor(device)].map(|number| number.to_string());
        let stats = std::fs::read_to_string("/proc/diskstats").ok()?;
        let line = stats
            .lines()
            .find(|line| line.split_whitespace().take(2).eq(&id))?;
        line.split_whitespace().nth(9)?.parse().ok()
    };
    sectors().unwrap_or(f64::NAN) * SECTOR_BYTES
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Syncs {
    /// The limit of a broker that commits without a sync.
    AtEnd,
    /// The limit of a broker that syncs each round, and writes each byte once.
    EachWrite,
}

/// The rate of large direct writes to one new file.
pub fn mb_per_second(duration: Duration, syncs: Syncs) -> f64 {
    let path = tempfile::NamedTempFile::new().expect("a temporary file");
    let direct = OFlags::DIRECT.bits().cast_signed();
    let file = OpenOptions::new()
        .write(true)
        .custom_flags(direct)
        .open(&path);
    let mut file = file.expect("a file system with direct writes");
    // A virtual disk may compress.
    let words = (0..).flat_map(|index| trialog_core::rng::keyed(0, 0, [index]).to_le_bytes());
    let buffer = Vec::from_iter(words.take(WRITE_BYTES + DIRECT_ALIGNMENT));
    let block = &buffer[buffer.as_ptr().align_offset(DIRECT_ALIGNMENT)..][..WRITE_BYTES];
    rustix::fs::sync();
    let (started, mut bytes) = (Instant::now(), 0);
    while started.elapsed() < duration {
        file.write_all(block).expect("free disk space");
        if syncs == Syncs::EachWrite {
            file.sync_data().expect("a sync");
        }
        bytes += WRITE_BYTES;
    }
    file.sync_data().expect("a sync");
    bytes as f64 / 1e6 / started.elapsed().as_secs_f64()
}
