//! A point or an index is read as it was written, or is rejected with the reason.

use trialog_core::wire::batch::crc32c;

use super::{Document, Extent, HistoryId, Index, Pack, Point};
use crate::backup::histories::Role;
use crate::backup::tests::{Fixture, TOPIC, groups, transactional};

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
        }],
    }
}

/// Its cursor has a gap and an open transaction.
fn point() -> Point {
    let mut backup = Fixture::new("compact");
    backup.copy(Role::Current, &transactional(3..5));
    for saved in &mut backup.point().topics.get_mut(TOPIC).unwrap().partitions {
        // Every run of a test then damages the same bytes.
        saved.history.started_ms = 1000;
    }
    backup.histories.complete_point(2000);
    Point {
        groups: groups(4),
        index: index(),
        ..backup.histories.point
    }
}

fn assert_damage_is_detected<D: Document>(document: &D) {
    let object = document.encode();
    assert!(D::decode(&object).is_ok());
    for at in 0..object.len() {
        assert!(D::decode(&object[..at]).is_err(), "only {at} bytes");
        for mask in [1, 2, 4, 8, 16, 32, 64, 128, u8::MAX] {
            let mut damaged = object.clone();
            damaged[at] ^= mask;
            assert!(D::decode(&damaged).is_err(), "byte {at} ^ {mask}");
        }
    }
    assert!(D::decode(&object.repeat(2)).is_err());
}

fn assert_is_damaged(object: &[u8]) {
    let error = Index::decode(object).unwrap_err();
    assert!(error.starts_with("is damaged"), "{error}");
}

#[test]
fn a_decoded_point_is_the_same_but_compares_its_last_batches_again() {
    let mut backup = Fixture::continuing(point());
    let decoded = Point::decode(&backup.point().encode()).unwrap();
    backup.saved().history.cursor.on_leader_change();
    assert_eq!(decoded, backup.histories.point);
}

#[test]
fn every_flipped_byte_and_every_truncation_is_detected() {
    assert_damage_is_detected(&point());
    assert_damage_is_detected(&index());
}

#[test]
fn a_later_version_is_named_whatever_follows_it() {
    for object in [
        "trialog-backup 2 points 00000000\n",
        "trialog-backup 2\nbody",
    ] {
        assert_eq!(
            Point::decode(object.as_bytes()).unwrap_err(),
            "has format version 2, but this release reads version 1"
        );
    }
}

#[test]
fn a_version_that_is_no_number_is_damage() {
    let mut object = index().encode();
    object["trialog-backup 1".len()] ^= 1;
    assert_is_damaged(&object);
}

#[test]
fn other_content_with_a_valid_checksum_is_damage() {
    assert_is_damaged(&point().encode());
    for body in [
        b"no frame".to_vec(),
        zstd::bulk::compress(b"{}", 1).unwrap(),
    ] {
        let header = format!("trialog-backup 1 indexes {:08x}\n", crc32c(&body));
        assert_is_damaged(&[header.into_bytes(), body].concat());
    }
}
