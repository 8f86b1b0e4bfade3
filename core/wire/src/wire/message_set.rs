//! Message formats 0 and 1, in directories written by Kafka before 0.11, or by later releases with an old `log.message.format.version`.
//! KIP-724: they are no longer written, and consumers get them unconverted.
//!
//! A message is an offset, a length, a CRC-32, the magic, attributes, from version 1 on a timestamp, then key and value. The value of a
//! compressed one is a message set, and its offset is that of the last inner message. This file owns the layout of the fields before the key.

use super::batch::{BatchError, BatchHeader, LOG_OVERHEAD, NO_SEQUENCE, NO_TIMESTAMP, PREFIX_LEN};
use crate::ids::{LeaderEpoch, Offset, ProducerId};

/// Bytes of a message of version 0 whose key and value are null or empty.
pub const MESSAGE_LEN: usize = 26;
/// Compression and timestamp type.
const ATTRIBUTES: u8 = 0x0f;

/// Is `magic` that of a message?
#[must_use]
pub fn is_message(magic: u8) -> bool {
    magic < 2
}

/// The header at the front of `bytes` as stored on disk, in any format version. A message appears as a batch of its last record, without a
/// producer id.
///
/// # Errors
/// As [`BatchHeader::decode`] says.
pub fn decode(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
    let Some(&magic) = bytes.get(PREFIX_LEN) else {
        return Err(BatchError::Short {
            need: PREFIX_LEN + 1,
        });
    };
    if !is_message(magic) {
        return BatchHeader::decode(bytes);
    }
    let length = i32::from_be_bytes(array(bytes, 8));
    let length_min = MESSAGE_LEN - LOG_OVERHEAD + 8 * usize::from(magic);
    if usize::try_from(length).is_ok_and(|length| length < length_min) || length < 0 {
        return Err(BatchError::Length(length));
    }
    if bytes.len() < MESSAGE_LEN {
        return Err(BatchError::Short { need: MESSAGE_LEN });
    }
    let timestamp = match magic {
        0 => NO_TIMESTAMP,
        _ => i64::from_be_bytes(array(bytes, 18)),
    };
    Ok(BatchHeader {
        base_offset: Offset(i64::from_be_bytes(array(bytes, 0))),
        length,
        leader_epoch: LeaderEpoch::NONE,
        crc: u32::from_be_bytes(array(bytes, 12)),
        attributes: i16::from(bytes[17] & ATTRIBUTES),
        last_offset_delta: 0,
        base_timestamp: timestamp,
        max_timestamp: timestamp,
        producer_id: ProducerId::NONE,
        producer_epoch: -1,
        base_sequence: NO_SEQUENCE,
        count: 1,
    })
}

/// The CRC that a complete message should carry: CRC-32 over everything from the magic on.
#[must_use]
pub fn checksum(message: &[u8]) -> u32 {
    let covered = message.get(PREFIX_LEN..).unwrap_or_default();
    // The crate computes every width in 64 bits; a 32-bit CRC fills the low half.
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, covered) as u32
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(&bytes[at..at + N]);
    out
}
