//! A document is read as it was written, or is rejected with the reason. Purges are recognized.
//!
//! The simulator's world `backup` tests the decisions of this module together.

use trialog_wire::batch::crc32c;

use super::format::{Document, Extent, HistoryId, Index, Pack};
use super::point::{History, Point, SavedPartition, SavedTopic};
use super::purges::{Ages, Retention};
use super::transactions::Ledger;
use crate::groups::{Commit, Group, Kind, Metadata};
use crate::tests::{edited, header, plain};
use crate::topic::Topic;
use crate::{Cursor, Removals};

const HOUR_MS: i64 = 3_600_000;

fn index() -> Index {
    let extent = Extent {
        history: HistoryId(0),
        from: 0,
        to: i64::MAX,
        at: 22,
        len: 95,
        crc: u32::MAX,
    };
    Index {
        backup_id: "0123456789abcdef".to_owned(),
        packs: vec![Pack {
            name: "000000000001-00000000000000ff-0".to_owned(),
            extents: vec![extent],
            bytes: 117,
            class: 1,
        }],
    }
}

fn point() -> Point {
    let commits = ["short".to_owned(), "\0".repeat(4096)].map(|text| Commit {
        metadata: Metadata::new(&text),
        ..Commit::default()
    });
    let group = Group {
        kind: Kind::Consumer,
        commits: commits.into(),
        properties: [].into(),
    };
    Point {
        groups: [("billing".to_owned(), group)].into(),
        index: index(),
        chain: Some(Vec::new()),
        ..Point::default()
    }
}

fn rejection(object: &[u8]) -> String {
    Index::decode(object).unwrap_err().to_string()
}

#[test]
fn a_decoded_point_is_the_same() {
    let decoded = Point::decode(&point().encode().unwrap()).unwrap();
    assert_eq!(decoded, point());
    let metadata = &decoded.groups["billing"].commits[1].metadata;
    assert!(metadata.compressed_len() < 64 && metadata.text() == "\0".repeat(4096));
}

#[test]
fn every_flipped_bit_and_every_truncation_is_detected() {
    let object = index().encode().unwrap();
    for at in 0..object.len() {
        assert!(Index::decode(&object[..at]).is_err(), "only {at} bytes");
        for mask in [1, 2, 4, 8, 16, 32, 64, 128, u8::MAX] {
            let mut damaged = object.clone();
            damaged[at] ^= mask;
            assert!(Index::decode(&damaged).is_err(), "byte {at} ^ {mask}");
        }
    }
    assert!(Index::decode(&object.repeat(2)).is_err());
}

#[test]
fn a_later_version_is_named_whatever_follows_it() {
    for object in [
        "trialog-backup 3 indexes 00000000\n",
        "trialog-backup 3\nbody",
    ] {
        assert_eq!(
            rejection(object.as_bytes()),
            "has format version 3, but this release reads versions 1 and 2"
        );
    }
}

#[test]
fn other_content_with_a_valid_checksum_is_damage() {
    assert!(rejection(&point().encode().unwrap()).starts_with("is damaged"));
    for body in [
        b"no frame".to_vec(),
        zstd::bulk::compress(b"{}", 1).unwrap(),
    ] {
        let header = format!("trialog-backup 2 indexes {:08x}\n", crc32c(&body));
        assert!(rejection(&[header.into_bytes(), body].concat()).starts_with("is damaged"));
    }
}

fn topic(name: &str, value: i64) -> Topic {
    let properties = [
        ("cleanup.policy", "delete".to_owned()),
        (name, value.to_string()),
    ];
    Topic {
        overrides: properties
            .map(|(name, value)| (name.to_owned(), value))
            .into(),
        ..Topic::default()
    }
}

/// It has 100 batches of 100 bytes. Each offset is the hour at which it was written.
fn history(retention: &Retention) -> History {
    let (mut cursor, mut ages) = (Cursor::default(), Ages::default());
    for hour in 0..100 {
        let batch = edited(&plain(hour..hour + 1), |header| {
            header.max_timestamp = hour * HOUR_MS
        });
        cursor.advance(&batch, 100, Removals::Harmless).unwrap();
        ages.on_batch(&header(&batch), None, retention, hour * HOUR_MS);
    }
    History {
        id: HistoryId(0),
        first_point: 1,
        started_ms: 0,
        covers_ms: None,
        cursor,
        bytes: 10_000,
        initial_bytes: 0,
        start: 0,
        ledger: Ledger::default(),
        ages,
        is_damaged: false,
        first_survey: 0,
        confirmed: None,
    }
}

#[test]
fn the_groups_of_a_point_of_version_1_have_its_log_starts() {
    let topic = Topic {
        partitions: 1,
        ..topic("retention.ms", HOUR_MS)
    };
    let saved = SavedTopic {
        partitions: vec![SavedPartition {
            start: 40,
            history: history(&Retention::of(&topic)),
            successor: None,
            hole: None,
        }],
        topic,
        ..SavedTopic::default()
    };
    let point = Point {
        topics: [("t".to_owned(), saved)].into(),
        chain: None,
        ..point()
    };
    assert_eq!(point.checked().unwrap().groups_starts["t"], [40]);
}

#[test]
fn ordinary_retention_is_no_purge() {
    for (name, value) in [("retention.ms", 40 * HOUR_MS), ("retention.bytes", 4000)] {
        let mut retention = Retention::of(&topic(name, value));
        let (history, now_ms) = (history(&retention), 100 * HOUR_MS);
        assert!(!retention.is_purge(&history, 60, now_ms), "{name}");
        assert!(retention.is_purge(&history, 90, now_ms), "{name}");

        retention.follow(&topic(name, 1), now_ms);
        assert!(retention.is_purge(&history, 90, now_ms), "{name}");
        retention.follow(&topic(name, 1), now_ms + 24 * HOUR_MS);
        assert!(!retention.is_purge(&history, 90, now_ms), "{name}");
    }
}
