//! The cleaner leaves an empty batch for each leader epoch, and for each of an idempotent producer's
//! last batches. kafka-go panics on several in a row, and starts again from offset 1 after a response
//! that has nothing else.

use std::fs;

use bytes::Bytes;
use trialog_base::rng::keyed;
use trialog_tests::broker::{Broker, Kind, Setup, previous_release};
use trialog_tests::client::{PLAIN, Producer, now_ms};
use trialog_tests::compaction::{EAGER_CLEANER, closed_segments, survivors, wait_until_clean};
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, batches, encode_batch};

use super::expected::{Expected, Record};
use super::programs::Readers;

const CONFIGS: [(&str, &str); 2] = [
    ("cleanup.policy", "compact"),
    ("internal.segment.bytes", "1100"),
];
const SMALL: usize = 20;
/// Such a record shares its segment with no other.
const LARGE: usize = 1000;

/// Where the overwritten records are in their log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    Start,
    AfterRecord,
    OwnSegments,
}

#[test]
#[ignore = "needs go"]
fn a_compacted_topic_is_read() {
    let (node, expected) = compact(Setup::temporary(Kind::Trialog));
    Readers::build().check(&node.bootstrap(), &expected);
}

#[test]
#[ignore = "needs go, previous"]
fn a_topic_that_the_previous_release_has_compacted_is_read() {
    let (mut node, expected) =
        compact(Setup::temporary(Kind::Trialog).with_binary(&previous_release()));
    node.stop_cleanly();
    node.restart_with(|setup| setup.as_kind(Kind::Trialog));
    Readers::build().check(&node.bootstrap(), &expected);
}

/// kafka-go fetches a compressed batch again if its last record is gone, until another one follows it.
#[test]
#[ignore = "needs go"]
fn compressed_batches_without_their_last_record_are_read() {
    let setup = Setup::temporary(Kind::Trialog).with_all(&EAGER_CLEANER);
    let node = setup.format_and_start();
    let client = &mut node.client();
    // The segment takes several reads from disk.
    let configs = [
        ("cleanup.policy", "compact"),
        ("compression.type", "lz4"),
        ("segment.bytes", "3000000"),
    ];
    client.create_topic("t", 1, &configs).expect("a topic");
    let mut written = Vec::new();
    for nth in 0..80 {
        let noise = String::from_iter(
            (0..2500).map(|at| format!("{:x}", keyed(nth << 32 | at, 0, [0; 4]))),
        );
        let pairs = [(nth.to_string(), noise), ("key".into(), nth.to_string())];
        let records = pairs.map(|(key, text)| {
            let value = Bytes::from(format!("{key} {text}"));
            written.push(Record::new(written.len() as i64, &value));
            RecordToWrite {
                timestamp: now_ms(),
                key: Some(key.into()),
                value: Some(value),
                ..Default::default()
            }
        });
        let batch = encode_batch(BatchOptions::default(), &records);
        assert_eq!(client.produce("t", 0, -1, batch).expect("a response").0, 0);
    }
    let clean_end = wait_until_clean(node.data(), "t");
    assert!(clean_end > 100, "{clean_end}");
    let mut expected = Expected::default();
    *expected.records("t", 0) = survivors(&written, clean_end, offset_and_key);
    Readers::build().check(&node.bootstrap(), &expected);
}

/// Overwrites three records in each topic: one of each of three leader epochs, or three of an
/// idempotent producer.
fn compact(setup: Setup) -> (Broker, Expected) {
    let mut node = setup.with_all(&EAGER_CLEANER).format_and_start();
    let mut expected = Expected::default();
    let topics = |cause: &str| {
        [
            Position::Start,
            Position::AfterRecord,
            Position::OwnSegments,
        ]
        .map(|position| {
            let bytes = if position == Position::OwnSegments {
                LARGE
            } else {
                SMALL
            };
            (format!("{cause}-{position:?}"), position, bytes)
        })
    };
    let (restarts, idempotent) = (topics("restarts"), topics("idempotent"));
    let client = &mut node.client();
    for (topic, position, _) in restarts.iter().chain(&idempotent) {
        client.create_topic(topic, 1, &CONFIGS).expect("a topic");
        if *position != Position::Start {
            expected.write(client, (topic, 0), PLAIN, "first", SMALL);
            expected.write(client, (topic, 0), PLAIN, "second", SMALL);
        }
    }
    let (id, epoch) = client.init_producer_id().expect("a producer id");
    for incarnation in 0..3 {
        if incarnation > 0 {
            node.while_stopped(|| ());
        }
        let client = &mut node.client();
        for (topic, _, bytes) in &restarts {
            expected.write(client, (topic, 0), PLAIN, "key", *bytes);
        }
    }
    let client = &mut node.client();
    for (topic, _, bytes) in &idempotent {
        for sequence in 0..3 {
            expected.write(
                client,
                (topic, 0),
                Producer {
                    id,
                    epoch,
                    sequence,
                },
                "key",
                *bytes,
            );
        }
    }
    for (topic, ..) in restarts.iter().chain(&idempotent) {
        expected.write(client, (topic, 0), PLAIN, "key", SMALL);
        expected.write(client, (topic, 0), PLAIN, "last", LARGE);
        let clean_end = wait_until_clean(node.data(), topic);
        let records = expected.records(topic, 0);
        *records = survivors(records, clean_end, offset_and_key);
        assert!(empty_batches(&node, topic) >= 2, "{topic}");
    }
    (node, expected)
}

fn offset_and_key(record: &Record) -> (i64, &str) {
    (record.offset, record.text.split_once(' ').expect("a key").0)
}

fn empty_batches(node: &Broker, topic: &str) -> usize {
    let (segments, _) = closed_segments(node.data(), topic);
    let log = segments
        .values()
        .flat_map(|segment| fs::read(segment).expect("a segment"));
    let log = Bytes::from_iter(log);
    let headers = batches(&log).map(|batch| batch.expect("a batch").header);
    headers.filter(|header| header.count == 0).count()
}
