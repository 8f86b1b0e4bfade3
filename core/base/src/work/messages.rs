//! Iterates over a message set of version 0 or 1, compressed or not. Holds one message at a time.

use std::io::Read;

use trialog_wire::batch::{BatchView, Compression, LOG_OVERHEAD, NO_TIMESTAMP};
use trialog_wire::ids::Offset;

use super::codec::decoder_within;
use super::records::RecordError;

/// One message.
pub struct Message<'a> {
    /// The stored offset. In a compressed set of version 1 it is relative to the first message.
    pub offset: i64,
    /// In ms; -1 is none.
    pub timestamp: i64,
    /// Null if `None`.
    pub key: Option<&'a [u8]>,
    /// Null if `None`.
    pub value: Option<&'a [u8]>,
}

/// Calls `take` for each message of `set`. Decompressed bytes are subtracted from `budget`.
pub fn each(
    set: &BatchView,
    budget: &mut u64,
    mut take: impl FnMut(Message<'_>),
) -> Result<(), RecordError> {
    let offset = set.header.base_offset.0;
    let outer = message(offset, &set.bytes[LOG_OVERHEAD..])?;
    let codec = set.header.compression();
    let codec = codec.ok_or(RecordError::Malformed("the compression type is unknown"))?;
    if codec == Compression::None {
        take(outer);
        return Ok(());
    }
    let inner = outer.value.ok_or(RecordError::Malformed(
        "a compressed set of messages is null",
    ))?;
    let inner = set.bytes.slice_ref(inner);
    let mut reader = decoder_within(codec, &inner, budget)?;
    let mut held = Vec::new();
    loop {
        held.clear();
        let overhead = LOG_OVERHEAD as u64;
        if reader.by_ref().take(overhead).read_to_end(&mut held)? == 0 {
            return Ok(());
        }
        let truncated = RecordError::Malformed("the last message is truncated");
        let Some((offset, length)) = held.split_first_chunk::<8>() else {
            return Err(truncated);
        };
        let offset = i64::from_be_bytes(*offset);
        let length = <[u8; 4]>::try_from(length).map(i32::from_be_bytes);
        let Some(length) = length.ok().and_then(|length| u64::try_from(length).ok()) else {
            return Err(truncated);
        };
        held.clear();
        // Memory grows with the bytes that are read, not with the declared length.
        if reader.by_ref().take(length).read_to_end(&mut held)? as u64 != length {
            return Err(truncated);
        }
        take(message(offset, &held)?);
    }
}

/// The timestamp and offset of the first message of `set` that satisfies `is_match`.
pub fn find(
    set: &BatchView,
    budget: &mut u64,
    is_match: impl Fn(i64, Offset) -> bool,
) -> Result<Option<(i64, Offset)>, RecordError> {
    let header = &set.header;
    if header.max_timestamp == NO_TIMESTAMP {
        let last = (NO_TIMESTAMP, header.last_offset());
        return Ok(is_match(last.0, last.1).then_some(last));
    }
    let mut last = 0;
    each(set, budget, |message| last = message.offset)?;
    let first = header.base_offset.0.saturating_sub(last);
    let mut found = None;
    each(set, budget, |message| {
        let offset = Offset(first.saturating_add(message.offset));
        let timestamp = match header.is_log_append_time() {
            true => header.max_timestamp,
            false => message.timestamp,
        };
        if found.is_none() && is_match(timestamp, offset) {
            found = Some((timestamp, offset));
        }
    })?;
    Ok(found)
}

/// A message from its CRC on.
fn message(offset: i64, bytes: &[u8]) -> Result<Message<'_>, RecordError> {
    let parsed = || {
        let (&magic, rest) = bytes.get(4..)?.split_first()?;
        let (_attributes, mut rest) = rest.split_first()?;
        let mut timestamp = NO_TIMESTAMP;
        if magic == 1 {
            let (stamp, behind) = rest.split_first_chunk::<8>()?;
            (timestamp, rest) = (i64::from_be_bytes(*stamp), behind);
        }
        let (key, rest) = field(rest)?;
        let (value, rest) = field(rest)?;
        let is_valid = rest.is_empty() && magic < 2;
        is_valid.then_some(Message {
            offset,
            timestamp,
            key,
            value,
        })
    };
    parsed().ok_or(RecordError::Malformed(
        "a message is longer or shorter than its fields",
    ))
}

/// Splits off a length-prefixed field. A length of -1 is null.
fn field(bytes: &[u8]) -> Option<(Option<&[u8]>, &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    match i32::from_be_bytes(*length) {
        -1 => Some((None, rest)),
        length => {
            let (field, rest) = rest.split_at_checked(usize::try_from(length).ok()?)?;
            Some((Some(field), rest))
        }
    }
}

#[cfg(test)]
pub mod tests {
    use bytes::Bytes;
    use trialog_wire::batch::stored_batches;

    use super::*;
    use crate::work::{Job, JobResult, TimestampTarget, run};

    /// Three records from offset 5 on, as Apache Kafka's `MemoryRecords` writes them: (a, one) at 1000, (null, two) at 3000 and
    /// (c, null) at 2000; with their version and codec.
    #[rustfmt::skip]
    const SETS: [(&str, u8, &str); 8] = [
        ("0000000000000005000000124d193dac00000000000161000000036f6e650000000000000006000000116732f40b0000ffffffff0000000374776f00000000000000070000000fa0f24f3700000000000163ffffffff", 0, "none"),
        ("0000000000000007000000594390b7510001ffffffff0000004b1f8b08000000000000ff63600003562016f295b45d03e631260209e6fcbc548824031b100ba61b7de16660f80f0420c992f27ca8243b10f32ff8e46f0ed19a0c5201004d5ac46356000000", 0, "gzip"),
        ("00000000000000070000006ec903700a0002ffffffff0000006082534e415050590000000001000000010000004c56000009012005000000124d193dac050f200161000000036f6e65050e40000006000000116732f40b0000ffffffff011d0874776f0d1d4c070000000fa0f24f3700000000000163ffffffff", 0, "snappy"),
        ("00000000000000070000006d196bc0e70003ffffffff0000005f04224d1860401a50000000120001009105000000124d193dac0f00910161000000036f6e650e00f002000006000000116732f40b0000ffffffff1d003074776f1a00f008000000070000000fa0f24f3700000000000163ffffffff00000000", 0, "lz4"),
        ("00000000000000050000001aab5898b4010000000000000003e80000000161000000036f6e6500000000000000060000001923b3642501000000000000000bb8ffffffff0000000374776f000000000000000700000017b0b52d26010000000000000007d00000000163ffffffff", 1, "none"),
        ("000000000000000700000067412434a701010000000000000bb8ffffffff000000511f8b08000000000000ff63608003a9d51133b6304239cc2f8004632288959f970a1504494a2a6f4e5185a9e2def11f08408a4acaf3a1624c402cbe61abae1a4c11fb0590d664904a00e3ae66c86e000000", 1, "gzip"),
        ("0000000000000007000000813add235001020000000000000bb8ffffffff0000006b82534e41505059000000000100000001000000576e00001901141aab5898b4010d103403e80000000161000000036f6e650d1520010000001923b3642501090101140bb8ffffffff01250874776f01112c0000000200000017b0b52d2611252807d00000000163ffffffff", 1, "snappy"),
        ("00000000000000070000007bc0237ba201030000000000000bb8ffffffff0000006504224d186040825600000016000100631aab5898b4011000e303e80000000161000000036f6e651500001d00501923b364250900000200600bb8ffffffff25003074776f1100c40000000200000017b0b52d262500b007d00000000163ffffffff00000000", 1, "lz4"),
    ];

    fn bytes(hex: &str) -> Bytes {
        let digit = |digit: u8| char::from(digit).to_digit(16).expect("a digit") as u8;
        let (pairs, _) = hex.as_bytes().as_chunks();
        pairs
            .iter()
            .map(|&[high, low]| digit(high) << 4 | digit(low))
            .collect()
    }

    /// Each set with its version and codec.
    pub fn sets() -> impl Iterator<Item = (Bytes, u8, &'static str)> {
        (SETS.into_iter()).map(|(hex, magic, codec)| (bytes(hex), magic, codec))
    }

    #[test]
    fn sets_that_apache_kafka_wrote_are_read() {
        for (set, magic, codec) in sets() {
            let JobResult::Scanned(scanned) = run(Job::Scan { block: set.clone() }) else {
                panic!("it was scanned");
            };
            assert!(
                scanned.batches.iter().all(|batch| batch.crc_holds),
                "{codec}"
            );
            let last = scanned.batches.last().expect("one").header;
            assert_eq!(last.last_offset(), Offset(7));
            let find = |target, from| {
                let block = set.clone();
                let from = Offset(from);
                let result = run(Job::FindTimestamp {
                    block,
                    target,
                    from,
                });
                let JobResult::Found(Ok(found)) = result else {
                    panic!("{magic} {codec}: {result:?}");
                };
                found.map(|(timestamp, offset)| (timestamp, offset.0))
            };
            let later = find(TimestampTarget::AtLeast(1001), 0);
            assert_eq!(later, (magic == 1).then_some((3000, 6)), "{codec}");
            let behind = find(TimestampTarget::AtLeast(1001), 7);
            assert_eq!(behind, (magic == 1).then_some((2000, 7)), "{codec}");
            // A header checksum of LZ4 that no other release understands. KAFKA-3160.
            let JobResult::Unpacked(unpacked) = run(Job::Unpack { block: set }) else {
                panic!("it was unpacked");
            };
            if (magic, codec) == (0, "lz4") {
                assert!(unpacked.is_err());
                continue;
            }
            let unpacked = unpacked.expect("sound");
            let records: Vec<_> = unpacked
                .iter()
                .flat_map(|batch| &batch.records)
                .map(|record| (record.key.as_deref(), record.value.as_deref()))
                .collect();
            let all: [(Option<&[u8]>, Option<&[u8]>); 3] = [
                (Some(b"a"), Some(b"one")),
                (None, Some(b"two")),
                (Some(b"c"), None),
            ];
            assert_eq!(records, all, "{magic} {codec}");
        }
    }

    #[test]
    fn a_set_that_contradicts_itself_is_a_fault() {
        // No checksum covers the offsets between the messages of an uncompressed set.
        for (hex, ..) in SETS.iter().filter(|set| set.2 != "none") {
            let intact = bytes(hex);
            for at in 12..intact.len() {
                let mut set = intact.to_vec();
                set[at] ^= 0x41;
                let set = Bytes::from(set);
                let damaged = stored_batches(&set).any(|batch| !batch.is_ok_and(|b| b.crc_holds()));
                assert!(damaged, "{hex}: byte {at}");
                // Unpacking may succeed or fail, but must not panic.
                let _ = run(Job::Unpack { block: set });
            }
        }
    }
}
