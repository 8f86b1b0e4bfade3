//! Allocates disk blocks ahead of the writes to a large file.
//!
//! ext4 otherwise reserves each block as it is written, which takes a fifth of the CPU time of a write. The file's size does not change, so
//! no reader and no recovery sees the allocation. Unused blocks are freed only with the file, so their number is limited.

use std::ops::Range;
use std::os::fd::OwnedFd;

use trialog_platform as platform;

/// The allocation extends at most 1/`PARTS` of the file's size beyond its end.
const PARTS: u64 = 32;
const STEP_BYTES_MIN: u64 = 1 << 20;
const STEP_BYTES_MAX: u64 = 8 << 20;
/// A disk with less free space needs all of it for data, in particular the space that a released reserve has freed.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// Call before writing the bytes in `write`. After an error, the write allocates its own blocks or fails too.
pub(super) fn allocate_ahead(file: &OwnedFd, write: Range<u64>) -> rustix::io::Result<()> {
    let has_space = || {
        rustix::fs::fstatvfs(file)
            .is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) >= FREE_BYTES_MIN)
    };
    let Some(end) = allocation_end(&write).filter(|_| has_space()) else {
        return Ok(());
    };
    platform::current().allocate(file, write.start..end)
}

/// Where to allocate up to. Allocations end at multiples of a step that grows with the file; `None` if `write` stays within the last one.
fn allocation_end(write: &Range<u64>) -> Option<u64> {
    let step = (1 << (write.end.checked_sub(1)? / PARTS).checked_ilog2()?).min(STEP_BYTES_MAX);
    let end = write.end.checked_next_multiple_of(step)?;
    (step >= STEP_BYTES_MIN && write.start <= end - step).then_some(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_to_a_large_file_stay_within_few_and_bounded_allocations() {
        for len in [4096, 65_700, 1 << 20, 20_000_003] {
            let (mut allocated, mut calls) = (0, 0);
            for start in (0..1 << 30).step_by(len) {
                let write = start..start + len as u64;
                if let Some(end) = allocation_end(&write) {
                    assert!(write.end >= PARTS * STEP_BYTES_MIN);
                    assert!(end - write.end <= (write.end / PARTS).min(STEP_BYTES_MAX));
                    (allocated, calls) = (end, calls + 1);
                }
                assert!(allocated == 0 || write.end <= allocated, "{write:?}");
            }
            assert!((1..200).contains(&calls), "{calls} calls for {len} bytes");
        }
    }
}
