//! What the machine says of itself.

use crate::admission::RESERVES;
use crate::driver::ACCEPTED_MAX;

/// The kernel's boot id: it changes when the machine, and with it the page cache, was lost. Zero if it is unknown.
#[must_use]
pub fn boot_id() -> [u8; 16] {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    parse_boot_id(&text).unwrap_or_default()
}

fn parse_boot_id(text: &str) -> Option<[u8; 16]> {
    let digits: String = text.trim().chars().filter(|c| *c != '-').collect();
    (digits.len() == 32).then_some(())?;
    u128::from_str_radix(&digits, 16)
        .ok()
        .map(u128::to_be_bytes)
}

/// Descriptors that are neither in the cache nor counted as connections: standard streams, the runtime, a recording, and those that the
/// disk's threads are using.
const DESCRIPTORS_SPARE: usize = 32;

/// How a node divides its limit of open files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Descriptors {
    /// For the cache of open files.
    pub files: usize,
    /// For connections.
    pub connections: usize,
    /// For each of the reserves for connections between nodes.
    pub reserve: usize,
}

/// Raises the limit of open files as far as the process may, and gives files and connections half of it each. The reserves take a quarter
/// of the files' half: a smaller cache only costs time.
#[must_use]
pub fn descriptors(log_dirs: usize, listeners: usize) -> Descriptors {
    // A log directory has its own descriptor and that of its lock.
    let fixed = DESCRIPTORS_SPARE + 2 * log_dirs + (1 + ACCEPTED_MAX) * listeners;
    let half = (raise_open_files().saturating_sub(fixed) / 2).max(8);
    let reserve = (half / 4).div_ceil(RESERVES);
    Descriptors {
        files: half - RESERVES * reserve,
        connections: half,
        reserve,
    }
}

fn raise_open_files() -> usize {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // Without the privilege the old limit stays, and is read again.
    let _ = setrlimit(Resource::Nofile, limit);
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files).unwrap_or(usize::MAX)
}

/// Was this process told to outlive its terminal, as `nohup` tells it? Then SIGHUP asks it for nothing.
#[must_use]
pub fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    ignored_signals(&status) & 1 != 0
}

/// A bit for each signal that is ignored, SIGHUP's first.
fn ignored_signals(status: &str) -> u64 {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_boot_id_is_128_bits() {
        let id = parse_boot_id("01234567-89ab-cdef-0123-456789abcdef\n");
        let want = [0x01, 0x23, 0x45, 0x67, 0x89, 0xab, 0xcd, 0xef];
        assert_eq!(
            id,
            Some([want, want].concat().try_into().expect("16 bytes"))
        );
        assert_eq!(parse_boot_id("none"), None);
    }
}
