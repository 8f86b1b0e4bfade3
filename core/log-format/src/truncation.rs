//! `trialog-truncation`: a log's pending truncation, and its truncation count.
//!
//! The count voids the marks and entries that the journal has from before the latest truncation, so the file also says how much of the
//! remaining log was synced. Compaction raises that offset, because no entry below it is replayed.

use bytes::{Buf, Bytes};
use trialog_wire::batch::crc32c;
use trialog_wire::ids::Offset;

pub const FILE: &str = "trialog-truncation";
const VERSION: u16 = 1;
const FILE_LEN: usize = 2 + 4 + 1 + 8 + 8 + 4;

/// The records that a truncation removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// Batches that end above this offset.
    To(Offset),
    /// Every batch, and the log begins at this offset.
    All(Offset),
}

impl Target {
    /// The log has no record at or above this offset afterwards.
    pub fn offset(self) -> Offset {
        match self {
            Target::To(to) | Target::All(to) => to,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TruncationFile {
    /// How often the log was truncated.
    pub truncations: u32,
    /// The truncation that has not completed.
    pub pending: Option<Target>,
    /// The records below this offset were synced, and remain.
    pub synced: Offset,
}

impl TruncationFile {
    /// Format: version, count, kind and offset of the pending truncation, synced offset, CRC.
    pub fn encode(self) -> Bytes {
        let (kind, offset) = match self.pending {
            None => (0, Offset(0)),
            Some(Target::To(to)) => (1, to),
            Some(Target::All(to)) => (2, to),
        };
        let mut file = Vec::with_capacity(FILE_LEN);
        file.extend_from_slice(&VERSION.to_be_bytes());
        file.extend_from_slice(&self.truncations.to_be_bytes());
        file.push(kind);
        file.extend_from_slice(&offset.0.to_be_bytes());
        file.extend_from_slice(&self.synced.0.to_be_bytes());
        file.extend_from_slice(&crc32c(&file).to_be_bytes());
        Bytes::from(file)
    }

    /// Reads the file; `None` if it is damaged or of another version.
    pub fn decode(mut file: Bytes) -> Option<TruncationFile> {
        if file.len() != FILE_LEN {
            return None;
        }
        let crc = crc32c(&file[..FILE_LEN - 4]);
        let (version, truncations) = (file.get_u16(), file.get_u32());
        let (kind, offset) = (file.get_u8(), Offset(file.get_i64()));
        let synced = Offset(file.get_i64());
        if version != VERSION || file.get_u32() != crc || offset < Offset(0) {
            return None;
        }
        let pending = match kind {
            0 => None,
            1 => Some(Target::To(offset)),
            2 => Some(Target::All(offset)),
            _ => return None,
        };
        Some(TruncationFile {
            truncations,
            pending,
            synced,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_round_trips_and_damage_is_seen() {
        for pending in [
            None,
            Some(Target::To(Offset(80))),
            Some(Target::All(Offset(1 << 40))),
        ] {
            let recorded = TruncationFile {
                truncations: 7,
                pending,
                synced: Offset(55),
            };
            let file = recorded.encode();
            assert_eq!(TruncationFile::decode(file.clone()), Some(recorded));
            for position in 0..file.len() {
                let mut bad = file.to_vec();
                bad[position] ^= 4;
                assert_eq!(TruncationFile::decode(bad.into()), None, "byte {position}");
            }
            assert_eq!(TruncationFile::decode(file.slice(1..)), None);
        }
    }
}
