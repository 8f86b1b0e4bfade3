//! `trialog-gaps`: the offset up to which compaction may have removed batches of a log.
//!
//! A batch's CRC does not cover its base offset, so recovery treats any other gap between two batches as damage.

use bytes::{Buf, Bytes};
use trialog_wire::batch::crc32c;
use trialog_wire::ids::Offset;

pub const FILE: &str = "trialog-gaps";
const VERSION: u16 = 1;
const FILE_LEN: usize = 2 + 8 + 4;

/// Format: version, offset, CRC.
pub fn encode(limit: Offset) -> Bytes {
    let mut file = Vec::with_capacity(FILE_LEN);
    file.extend_from_slice(&VERSION.to_be_bytes());
    file.extend_from_slice(&limit.0.to_be_bytes());
    file.extend_from_slice(&crc32c(&file).to_be_bytes());
    Bytes::from(file)
}

/// Returns `None` if the file is damaged or of another version.
pub fn decode(mut file: Bytes) -> Option<Offset> {
    if file.len() != FILE_LEN {
        return None;
    }
    let crc = crc32c(&file[..FILE_LEN - 4]);
    let (version, limit) = (file.get_u16(), Offset(file.get_i64()));
    (version == VERSION && file.get_u32() == crc).then_some(limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read_and_any_changed_byte_is_detected() {
        let file = encode(Offset(258));
        assert_eq!(file[..10], [0, 1, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(decode(file.clone()), Some(Offset(258)));
        for index in 0..file.len() {
            let mut damaged = file.to_vec();
            damaged[index] ^= 4;
            assert_eq!(decode(damaged.into()), None);
        }
    }
}
