//! `trialog-aborted-BASE-CRC.deleted`: a [marker](super::marker_name) of the checksum of a transaction
//! index.
//!
//! Kafka's format has no checksum, and a segment need not have the file. So damage to it would show
//! aborted records to `read_committed` consumers, or hide committed ones. Recovery rebuilds an index
//! that matches none of its markers.
//!
//! A new marker appears with its index, and the previous one is removed afterwards. A crash in
//! between costs at most a rebuild.

use trialog_base::io::Name;
use trialog_wire::batch::crc32c;
use trialog_wire::ids::Offset;

use super::marker_name::{MarkerName, Version};

const NAME: MarkerName = MarkerName {
    infix: ".txnindex-",
    prefix: "trialog-aborted-",
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChecksumMarker {
    pub base: Offset,
    pub crc: u32,
    version: Version,
}

impl ChecksumMarker {
    /// The marker of the transaction index of segment `base`.
    pub fn of(base: Offset, index: &[u8]) -> ChecksumMarker {
        let crc = crc32c(index);
        ChecksumMarker {
            base,
            crc,
            version: Version::Two,
        }
    }

    pub fn name(self) -> Name {
        NAME.format(self.version, self.base, &format!("{:08x}", self.crc))
    }

    /// The inverse of [`name`](ChecksumMarker::name).
    pub fn parse(text: &str) -> Option<ChecksumMarker> {
        let (version, base, digits) = NAME.parse(text)?;
        let crc = u32::from_str_radix(digits, 16).ok()?;
        let marker = ChecksumMarker { base, crc, version };
        (marker.name().as_str() == text).then_some(marker)
    }
}
