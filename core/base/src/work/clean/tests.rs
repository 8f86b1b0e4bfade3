//! The cleaner's jobs on single batches.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use trialog_wire::batch::{
    BatchHeader, BatchOptions, Compression, HEADER_LEN, RecordToWrite, encode_batch,
    header_and_body, stored_batches,
};
use trialog_wire::ids::Offset;

use super::decode::Decoded;
use super::{BatchRule, Clean, Cleaned, KeyMap, MapKeys, Mapped, Retain, clean, map_keys};
use crate::work::codec::compress;
use crate::work::unpack::unpack;

/// A key and a value. The timestamp of the record at offset `n` is `1000 + 7n`.
type Pair = (Option<String>, Option<String>);

fn pair(key: &str, value: Option<&str>) -> Pair {
    (Some(key.to_owned()), value.map(str::to_owned))
}

fn batch(base: i64, codec: Compression, pairs: &[Pair]) -> Bytes {
    let records = (base..).zip(pairs).map(|(offset, pair)| RecordToWrite {
        timestamp: 1000 + 7 * offset,
        key: pair.0.clone().map(Bytes::from),
        value: pair.1.clone().map(Bytes::from),
        headers: vec![("h".to_owned(), None)],
    });
    let plain = encode_batch(BatchOptions::default(), &records.collect::<Vec<_>>());
    let mut header = BatchHeader::decode(&plain).expect("a batch");
    header.base_offset = Offset(base);
    header.attributes |= codec.id();
    let body = compress(codec, 3, &mut &plain[HEADER_LEN..], usize::MAX);
    header_and_body(&mut header, &body.expect("it compresses"))
}

fn map(block: &Bytes, bytes_max: u64) -> Mapped {
    let mut job = MapKeys {
        block: block.clone(),
        batches: vec![0],
        keys: KeyMap::new(Offset(0), bytes_max, 900_000, [7; 16]),
    };
    map_keys(&mut job).expect("valid records")
}

fn cleaned(block: &Bytes, retain: Retain, delete_horizon: Option<i64>) -> Cleaned {
    let job = Clean {
        block: block.clone(),
        rules: vec![BatchRule {
            retain,
            keep_header: true,
            delete_horizon,
        }],
        keys: map(block, 1 << 20).keys,
        end: Offset(i64::MAX),
    };
    clean(&job).expect("valid records")
}

/// The offset, timestamp, key and value of each record.
fn records(block: &Bytes) -> Vec<(i64, i64, Pair)> {
    let batch = stored_batches(block).next().expect("one").expect("a batch");
    assert!(batch.crc_holds());
    let decoded = Decoded::new(&batch, &mut Default::default()).expect("valid records");
    let text = |bytes: Option<Bytes>| bytes.map(|bytes| String::from_utf8_lossy(&bytes).into());
    let mut budget = u64::MAX;
    let unpacked = unpack(block, &mut budget).expect("valid records").remove(0);
    assert_eq!(unpacked.records.len(), decoded.header.count as usize);
    let both = decoded.records().flatten().zip(unpacked.records);
    both.map(|(at, record)| {
        (
            at.offset.0,
            at.timestamp,
            (text(record.key), text(record.value)),
        )
    })
    .collect()
}

proptest! {
    #[test]
    fn the_latest_record_of_each_key_keeps_its_offset_timestamp_and_codec(
        pairs in prop::collection::vec((prop::option::of("[a-f]?"), prop::option::of(".{0,40}")), 1..80),
        codec in 0_i16..5,
        horizon in prop::option::of(0_i64..1 << 50),
    ) {
        let codec = Compression::from_id(codec).expect("a codec");
        let result = cleaned(&batch(5, codec, &pairs), Retain::Latest, horizon);
        let keyed = (5..).zip(pairs).filter(|(_, pair)| pair.0.is_some());
        let latest: BTreeMap<_, _> = keyed.map(|(at, pair)| (pair.0.clone(), (at, 1000 + 7 * at, pair))).collect();
        let mut expected: Vec<_> = latest.into_values().collect();
        expected.sort();
        prop_assert_eq!(&records(&result.data), &expected);
        let header = result.headers[0];
        let has_tombstone = expected.iter().any(|(_, _, pair)| pair.1.is_none());
        prop_assert_eq!(header.delete_horizon(), horizon.filter(|_| has_tombstone));
        prop_assert_eq!(header.base_offset, Offset(5));
        if let Some((_, timestamp, _)) = expected.last() {
            prop_assert_eq!((header.compression(), header.max_timestamp), (Some(codec), *timestamp));
        }
    }

    #[test]
    fn malformed_records_do_not_panic(body in prop::collection::vec(0_u8..24, 0..60), count in -1_i32..4) {
        let mut header = BatchHeader::decode(&batch(0, Compression::None, &[pair("a", None)])).expect("a batch");
        (header.count, header.last_offset_delta) = (count, 3);
        let rules = vec![BatchRule { retain: Retain::Latest, keep_header: true, delete_horizon: Some(9) }];
        let job = Clean { block: header_and_body(&mut header, &body), rules, keys: KeyMap::default(), end: Offset(9) };
        if let Ok(result) = clean(&job) {
            prop_assert_eq!(result.headers[0].last_offset(), Offset(3));
        }
    }
}

#[test]
fn an_unchanged_block_is_not_copied() {
    let block = batch(
        0,
        Compression::Zstd,
        &[pair("a", Some("1")), pair("b", None)],
    );
    let result = cleaned(&block, Retain::Latest, None);
    assert!(!result.is_changed);
    assert_eq!(result.data.as_ptr(), block.as_ptr());
}

#[test]
fn expired_tombstones_leave_an_empty_batch_with_the_same_offsets() {
    let block = batch(
        3,
        Compression::Gzip,
        &[pair("a", Some("1")), pair("a", None)],
    );
    let result = cleaned(&block, Retain::LatestValues, None);
    assert_eq!(result.data.len(), HEADER_LEN);
    assert_eq!(result.headers[0].last_offset(), Offset(4));
    assert_eq!(records(&result.data), []);
}

#[test]
fn the_map_stays_within_its_limit_and_reports_the_first_record_that_does_not_fit() {
    let pairs: Vec<_> = (0..20_000).map(|n| pair(&n.to_string(), None)).collect();
    let block = batch(0, Compression::None, &pairs);
    for bytes_max in [40, 1000, 50_000, 400_000] {
        let Mapped { keys, full_at } = map(&block, bytes_max);
        let count = full_at.expect("too many keys").0;
        assert!(keys.memory() as u64 <= bytes_max);
        // Kafka's map needs 24 bytes a key, and fills to 90 %.
        assert!(
            count >= (bytes_max * 9 / 240) as i64,
            "{count} in {bytes_max}"
        );
        for n in 0..20_000 {
            let is_mapped = keys.is_obsolete(&keys.hash(n.to_string().as_bytes()), Offset(n - 1));
            assert_eq!(is_mapped, n < count, "{n} of {count}");
        }
    }
}

#[test]
fn message_sets_that_kafka_wrote_become_version_2_batches() {
    for (set, magic, codec) in crate::work::messages::tests::sets() {
        // Uncompressed messages are one batch each. For version 0 with LZ4, see KAFKA-3160.
        if stored_batches(&set).count() > 1 || (magic, codec) == (0, "lz4") {
            continue;
        }
        let timestamps = if magic == 1 { [1000, 2000] } else { [-1, -1] };
        assert_eq!(
            records(&cleaned(&set, Retain::Latest, Some(9000)).data),
            [
                (5, timestamps[0], pair("a", Some("one"))),
                (7, timestamps[1], pair("c", None))
            ],
            "{magic} {codec}"
        );
    }
}
