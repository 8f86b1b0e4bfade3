//! Which differences between two compacted logs the timing of their cleaners explains.

use super::{LatestValues, Side};
use crate::mirror::records::Record;

const KEY: u64 = 1;

fn value(key: u64, side: Side) -> (Record, Side) {
    (
        Record {
            offset: 0,
            key: Some(key),
            content: 0,
            is_tombstone: false,
        },
        side,
    )
}

fn tombstone(key: u64, side: Side) -> (Record, Side) {
    let (mut record, side) = value(key, side);
    record.is_tombstone = true;
    (record, side)
}

/// The index of a record is its offset.
fn noted(records: &[(Record, Side)]) -> LatestValues {
    let mut latest = LatestValues::default();
    for (offset, &(record, side)) in (0..).zip(records) {
        latest.note(Record { offset, ..record }, side);
    }
    latest
}

fn only_in(side: Side, offset: i64) -> Option<String> {
    let name = if side == Side::Source {
        "source"
    } else {
        "copy"
    };
    Some(format!(
        "only in the {name} is the record at offset {offset} the latest of its key"
    ))
}

fn difference(records: &[(Record, Side)]) -> Option<String> {
    noted(records).first_difference(0)
}

#[test]
fn a_latest_value_on_one_side_is_a_difference() {
    for side in [Side::Source, Side::Copy] {
        assert_eq!(
            difference(&[
                value(KEY, Side::Both),
                value(KEY, side),
                value(KEY + 1, Side::Both)
            ]),
            only_in(side, 1)
        );
    }
}

#[test]
fn either_cleaner_may_have_removed_a_replaced_value_and_its_tombstone() {
    for side in [Side::Source, Side::Copy] {
        for successor in [
            value(KEY, Side::Both),
            tombstone(KEY, Side::Both),
            tombstone(KEY, side),
        ] {
            assert_eq!(difference(&[value(KEY, side), successor]), None);
        }
        assert_eq!(difference(&[tombstone(KEY, side)]), None);
    }
}

#[test]
fn either_cleaner_may_have_removed_a_record_without_a_key() {
    for (mut record, side) in [value(KEY, Side::Source), value(KEY, Side::Copy)] {
        record.key = None;
        assert_eq!(difference(&[(record, side)]), None);
    }
}

#[test]
fn a_tombstone_does_not_delete_a_value_of_the_other_side() {
    for (side, other) in [(Side::Source, Side::Copy), (Side::Copy, Side::Source)] {
        assert_eq!(
            difference(&[value(KEY, side), tombstone(KEY, other)]),
            only_in(side, 0)
        );
    }
}

#[test]
fn a_later_value_of_the_source_does_not_hide_a_key_that_only_the_copy_keeps() {
    let records = [
        value(KEY, Side::Copy),
        value(KEY, Side::Source),
        tombstone(KEY, Side::Source),
    ];
    assert_eq!(difference(&records), only_in(Side::Copy, 0));
}

#[test]
fn the_first_difference_from_the_log_start_on_is_reported() {
    let records = [
        value(3, Side::Copy),
        value(2, Side::Source),
        value(1, Side::Copy),
    ];
    assert_eq!(difference(&records), only_in(Side::Copy, 0));
    assert_eq!(
        noted(&records).first_difference(1),
        only_in(Side::Source, 1)
    );
    assert_eq!(noted(&records).first_difference(3), None);
}

#[test]
fn a_lost_tombstone_is_a_difference() {
    let records = [value(KEY, Side::Both), tombstone(KEY, Side::Source)];
    assert_eq!(difference(&records), only_in(Side::Copy, 0));
}
