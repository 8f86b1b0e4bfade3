//! `trialog-compacted`: what background passes have learned about these segments. It has the end of
//! the last cleaning pass, and the offsets of corrupt batches. A log loses nothing without it.
//!
//! `cleaner-offset-checkpoint` has that end too, but is outside the partition's directory, so it
//! may describe other segments:
//!
//! 1. A key has a value at offset 8 and a tombstone at 21. An operator copies the directory.
//! 2. A pass removes the value, and checkpoints offset 29.
//! 3. The operator puts the copy back. Later passes map only the keys from offset 29 on, so they keep
//!    the value. They still remove the tombstone, and the deleted key returns.
//!
//! So a pass starts at the lower of the two offsets, and at the log start without this file.

use bytes::{BufMut, Bytes};
use trialog_wire::batch::crc32c;
use trialog_wire::ids::Offset;

pub const FILE: &str = "trialog-compacted";
const VERSION: u16 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PassResults {
    pub compacted_end: Offset,
    /// Release 0.6.0 ignores a file that has any, and repeats the cleaning.
    pub corrupt: Vec<Offset>,
}

impl PassResults {
    /// Format: version, end, the offsets of corrupt batches, CRC.
    pub fn encode(&self) -> Bytes {
        let mut file = Vec::new();
        file.put_u16(VERSION);
        file.put_i64(self.compacted_end.0);
        for offset in &self.corrupt {
            file.put_i64(offset.0);
        }
        file.put_u32(crc32c(&file));
        file.into()
    }

    /// Returns `None` if the file is damaged or of another version.
    pub fn decode(file: &[u8]) -> Option<PassResults> {
        let (body, crc) = file.split_last_chunk()?;
        let (offsets, rest) = body.strip_prefix(&VERSION.to_be_bytes())?.as_chunks();
        if crc32c(body) != u32::from_be_bytes(*crc) || !rest.is_empty() {
            return None;
        }
        let mut offsets = (offsets.iter()).map(|bytes| Offset(i64::from_be_bytes(*bytes)));
        Some(PassResults {
            compacted_end: offsets.next()?,
            corrupt: offsets.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gaps;

    #[test]
    fn without_corruption_the_file_is_that_of_earlier_releases() {
        let mut results = PassResults {
            compacted_end: Offset(258),
            corrupt: Vec::new(),
        };
        assert_eq!(results.encode(), gaps::encode(Offset(258)));
        results.corrupt = vec![Offset(3), Offset(900)];
        let file = results.encode();
        assert_eq!(PassResults::decode(&file), Some(results));
        for index in 0..file.len() {
            let mut damaged = file.to_vec();
            damaged[index] ^= 4;
            assert_eq!(PassResults::decode(&damaged), None);
            assert_eq!(PassResults::decode(&file[..index]), None);
        }
    }
}
