//! Gives a batch of a topic with LogAppendTime the time of its append.
//!
//! Validation has stamped it with the time at which its job was issued. But the job of a small batch
//! overtakes that of a large one, so those times do not follow the order of the appends.
//!
//! A step must not read the records. A CRC is linear, so the new one follows from the old one, the
//! changed bits and their distance from the end of the batch.

use bytes::BytesMut;
use trialog_base::time::WallMs;
use trialog_base::work::ValidBatch;
use trialog_wire::batch::{BatchHeader, HEADER_LEN, NO_TIMESTAMP, PREFIX_LEN, checksum};

/// The polynomial of CRC-32C. In this notation the highest bit is the coefficient of x^0.
const POLYNOMIAL: u32 = 0x82F6_3B78;
const X_TO_THE_8: u32 = 1 << 23;

/// Leaves a batch unchanged unless validation has given it an append time.
pub fn stamp(mut batch: ValidBatch, now: WallMs) -> ValidBatch {
    if batch.log_append_time == NO_TIMESTAMP || batch.log_append_time == now.0 {
        return batch;
    }
    let old = encode(&batch.header);
    batch.header.max_timestamp = now.0;
    let difference = checksum(&old) ^ checksum(&encode(&batch.header));
    batch.header.crc ^= shift(difference, batch.header.size() - HEADER_LEN);
    // Validation has allocated the body, so this takes it over without a copy.
    let mut body = BytesMut::from(batch.body);
    body[..HEADER_LEN - PREFIX_LEN].copy_from_slice(&encode(&batch.header)[PREFIX_LEN..]);
    ValidBatch {
        body: body.freeze(),
        log_append_time: now.0,
        ..batch
    }
}

fn encode(header: &BatchHeader) -> [u8; HEADER_LEN] {
    let mut bytes = [0; HEADER_LEN];
    header.encode(&mut bytes.as_mut_slice());
    bytes
}

/// The difference of two CRCs after `bytes` equal bytes were added to both inputs: each byte
/// multiplies the difference by x^8.
fn shift(mut difference: u32, mut bytes: usize) -> u32 {
    let mut factor = X_TO_THE_8;
    while bytes > 0 {
        if bytes & 1 == 1 {
            difference = multiply(difference, factor);
        }
        factor = multiply(factor, factor);
        bytes >>= 1;
    }
    difference
}

/// The product of two polynomials, modulo that of the CRC.
fn multiply(left: u32, mut right: u32) -> u32 {
    let mut product = 0;
    for bit in (0..u32::BITS).rev() {
        product ^= right * (left >> bit & 1);
        right = (right >> 1) ^ (POLYNOMIAL * (right & 1));
    }
    product
}

#[cfg(test)]
mod tests {
    use trialog_wire::batch::{BatchOptions, RecordToWrite, encode_batch, header_and_body};

    use super::*;

    #[test]
    fn a_stamped_batch_equals_one_that_was_encoded_with_that_time() {
        for len in (0..300).chain([65_535, 1_000_003]) {
            let record = RecordToWrite {
                timestamp: 5,
                value: Some(Vec::from_iter((0..len).map(|n: u32| n as u8)).into()),
                ..RecordToWrite::default()
            };
            let sent = encode_batch(BatchOptions::default(), &[record]);
            let mut batch = ValidBatch::trusted(&sent).unwrap();
            let now = WallMs(1_800_000_000_000 + i64::from(len));
            assert_eq!(stamp(batch.clone(), now), batch, "it has no append time");

            let mut header = batch.header;
            header.max_timestamp = now.0;
            let expected = ValidBatch {
                log_append_time: now.0,
                ..ValidBatch::trusted(&header_and_body(&mut header, &sent[HEADER_LEN..])).unwrap()
            };
            batch.log_append_time = 5;
            assert_eq!(stamp(batch, now), expected, "{len} bytes");
        }
    }
}
