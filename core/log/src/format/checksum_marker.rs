//! `BASE.txnindex-CRC.deleted`: an empty file that records the checksum of a transaction index.
//!
//! Kafka's format has no checksum, and a segment need not have the file. So damage to it would show
//! aborted records to `read_committed` consumers, or hide committed ones. Recovery rebuilds an index
//! that matches none of its markers.
//!
//! A new marker appears with its index, and the previous one is removed afterwards. A crash in
//! between costs at most a rebuild. The name has the form of a [length marker](super::length_marker),
//! for the same reasons.

use trialog_base::io::Name;
use trialog_wire::batch::crc32c;
use trialog_wire::ids::Offset;

use super::names::{DELETED, file_name, parse_file_name};

const PREFIX: &str = ".txnindex-";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChecksumMarker {
    pub base: Offset,
    crc: u32,
}

impl ChecksumMarker {
    /// The marker of the transaction index of segment `base`.
    pub fn of(base: Offset, index: &[u8]) -> ChecksumMarker {
        let crc = crc32c(index);
        ChecksumMarker { base, crc }
    }

    pub fn name(self) -> Name {
        file_name(self.base, &format!("{PREFIX}{:08x}{DELETED}", self.crc))
    }

    /// The inverse of [`name`](ChecksumMarker::name).
    pub fn parse(text: &str) -> Option<ChecksumMarker> {
        let (base, suffix) = parse_file_name(text)?;
        let digits = suffix.strip_prefix(PREFIX)?.strip_suffix(DELETED)?;
        let crc = u32::from_str_radix(digits, 16).ok()?;
        let marker = ChecksumMarker { base, crc };
        (marker.name().as_str() == text).then_some(marker)
    }
}
