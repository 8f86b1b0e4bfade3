//! Which responses continue a copy, and which stop it.

use bytes::Bytes;
use trialog_base::work::decoded;
use trialog_wire::batch::{self, ATTRIBUTE_DELETE_HORIZON, HEADER_LEN, LOG_OVERHEAD, PREFIX_LEN};
use trialog_wire::ids::Uuid;

use super::GAP_MAX;
use crate::io::{Fetched, Leader, Mutants, Response};
use crate::tests::{Control, block, cleaned, control, edited, header, idempotent, plain, shifted};
use crate::topic::partition;
use crate::{Cursor, Removals, Run, Stop};

const HIGH_WATERMARK: i64 = 100;

fn advance(cursor: &mut Cursor, batches: &[Bytes]) -> Option<Run> {
    cursor
        .advance(&block(batches), HIGH_WATERMARK, Removals::Harmless)
        .unwrap()
}

fn after(batches: &[Bytes]) -> Cursor {
    let mut cursor = Cursor::default();
    advance(&mut cursor, batches);
    cursor
}

/// Also checks that the error changes nothing.
fn stop_of(cursor: &Cursor, batches: &[Bytes], removals: Removals) -> Stop {
    let mut next = cursor.clone();
    let stop = next
        .advance(&block(batches), HIGH_WATERMARK, removals)
        .unwrap_err();
    assert_eq!(next, *cursor);
    stop
}

fn with_byte(batch: &[u8], at: usize, byte: u8) -> Bytes {
    let mut bytes = batch.to_vec();
    bytes[at] = byte;
    bytes.into()
}

/// The copies that end with `last` at offset 5: after a leader change, and after a restart.
fn uncompared(last: Bytes) -> [Cursor; 2] {
    let tail = edited(&shifted(&last), |header| header.leader_epoch.0 = 9);
    let mut cursor = after(&[last]);
    cursor.on_leader_change();
    [cursor, Cursor::after_import(5, &tail)]
}

#[test]
fn a_run_has_only_the_new_and_complete_batches() {
    let mut cursor = after(&[plain(0..2)]);
    let run = advance(
        &mut cursor,
        &[plain(0..2), plain(2..5), plain(5..7).slice(..65)],
    );
    assert_eq!(
        run,
        Some(Run {
            from: 2,
            to: 5,
            batches: plain(2..5)
        })
    );
    assert_eq!(cursor.fetch_offset(), 5);
}

#[test]
fn the_last_batch_is_fetched_until_it_is_compared() {
    for mut cursor in uncompared(idempotent(7, 2..5)) {
        assert_eq!(advance(&mut cursor, &[plain(0..2)]), None);
        assert_eq!(cursor.fetch_offset(), 4);
        assert!(!cursor.has_reached(5));
        assert_eq!(advance(&mut cursor, &[idempotent(7, 2..5)]), None);
        assert!(cursor.has_reached(5));
        assert!(!cursor.has_reached(6));
    }
}

#[test]
fn another_last_batch_is_a_truncation() {
    let last = idempotent(7, 2..5);
    for cursor in uncompared(last.clone()) {
        for (other, offset) in [
            (edited(&last, |header| header.max_timestamp += 1), 2),
            (
                edited(&cleaned(&last, 1), |header| header.base_sequence = 3),
                2,
            ),
            (cleaned(&idempotent(8, 2..5), 1), 2),
            (idempotent(7, 2..4), 2),
            (idempotent(7, 4..6), 4),
        ] {
            assert_eq!(
                stop_of(&cursor, &[other], Removals::Harmless),
                Stop::Truncated { offset }
            );
        }
    }
}

#[test]
fn a_batch_across_the_end_is_a_truncation_even_after_a_gap() {
    let cursor = Cursor::after_import(5, &cleaned(&plain(2..5), 0));
    assert_eq!(
        stop_of(&cursor, &[plain(4..6)], Removals::Harmless),
        Stop::Truncated { offset: 4 }
    );
}

#[test]
fn an_empty_log_that_ends_inside_a_batch_gets_the_rest_of_it() {
    let source = [idempotent(7, 3..8)];
    let run = advance(&mut Cursor::after_import(5, &Bytes::new()), &source);
    let tail = run.unwrap().imports().unwrap().remove(0);
    let view = batch::batches(&tail).next().unwrap().unwrap();
    let opened = decoded::Batch::open(&view).unwrap();
    let records = opened.records().map(Result::unwrap);
    let found = records.map(|record| (record.offset, record.timestamp, record.value.unwrap()[0]));
    assert_eq!(
        Vec::from_iter(found),
        [(5, 5, b'5'), (6, 6, b'6'), (7, 7, b'7')]
    );

    let mut restarted = Cursor::after_import(8, &tail);
    assert_eq!(advance(&mut restarted, &source), None);
    assert!(restarted.has_reached(8));
}

#[test]
fn compaction_of_the_last_batch_on_either_side_is_no_truncation() {
    let last = idempotent(7, 2..5);
    let forms = [
        cleaned(&last, 1),
        cleaned(&last, 0),
        edited(&last, |header| {
            header.attributes |= ATTRIBUTE_DELETE_HORIZON
        }),
        Bytes::new(),
        last,
    ];
    for copied in forms.iter().filter(|form| !form.is_empty()) {
        for fetched in &forms {
            for mut cursor in uncompared(copied.clone()) {
                let run = advance(&mut cursor, &[fetched.clone(), plain(5..6)]);
                assert_eq!(
                    run,
                    Some(Run {
                        from: 5,
                        to: 6,
                        batches: plain(5..6)
                    })
                );
            }
        }
    }
}

#[test]
fn the_bounds_of_the_source_explain_an_offset_out_of_range() {
    let mut cursor = after(&[edited(&plain(0..5), |header| header.leader_epoch.0 = 3)]);
    cursor.on_leader_change();
    assert_eq!(
        cursor.on_out_of_range(6, 9),
        Err(Stop::Overtaken { from: 5, to: 6 })
    );
    assert_eq!(
        cursor.on_out_of_range(0, 4),
        Err(Stop::Truncated { offset: 4 })
    );
    assert_eq!(cursor.last_epoch(), Some(3));

    // The offset is in range, so the source has rejected the epoch.
    assert_eq!(cursor.on_out_of_range(4, 5), Ok(()));
    assert_eq!((cursor.fetch_offset(), cursor.last_epoch()), (4, None));

    // Retention has deleted only what is copied.
    assert_eq!(cursor.on_out_of_range(5, 5), Ok(()));
    assert!(cursor.has_reached(5));
}

#[test]
fn a_log_start_inside_a_batch_copies_all_of_that_batch() {
    let mut cursor = after(&[plain(0..2)]);
    cursor.skip_to(11);
    cursor.skip_to(3);
    assert_eq!((cursor.end(), cursor.fetch_offset()), (2, 11));
    let run = cursor.advance(&plain(10..13), HIGH_WATERMARK, Removals::Suspect);
    assert_eq!(
        run,
        Ok(Some(Run {
            from: 2,
            to: 13,
            batches: plain(10..13)
        }))
    );
    assert!(cursor.has_every_key());
}

#[test]
fn an_empty_response_ends_a_gap_only_at_the_high_watermark() {
    let mut cursor = Cursor::default();
    cursor.skip_to(HIGH_WATERMARK - 1);
    assert_eq!(advance(&mut cursor, &[]), None);
    cursor.skip_to(HIGH_WATERMARK);
    assert_eq!(
        advance(&mut cursor, &[]),
        Some(Run {
            from: 0,
            to: HIGH_WATERMARK,
            batches: Bytes::new()
        })
    );
    assert!(cursor.has_reached(HIGH_WATERMARK));
    assert!(!cursor.has_last_batch());
}

#[test]
fn a_missing_record_stops_a_copy_that_is_far_behind() {
    for batch in [
        plain(3..5),
        cleaned(&plain(2..5), 2),
        cleaned(&control(Control::Abort, 7, 2), 0),
    ] {
        let stop = stop_of(&Cursor::default(), &[plain(0..2), batch], Removals::Suspect);
        assert_eq!(stop, Stop::Compacted { offset: 2 });
    }
    let mut cursor = after(&[plain(0..2)]);
    let response = block(&[cleaned(&plain(0..2), 1), plain(2..5)]);
    cursor
        .advance(&response, HIGH_WATERMARK, Removals::Suspect)
        .unwrap();
    assert_eq!(cursor.end(), 5, "the missing record was already copied");
}

#[test]
fn old_message_formats_stop_the_copy() {
    for magic in [0, 1] {
        // Such a message can be shorter than the header of a batch.
        let message = with_byte(&plain(2..3)[..34], PREFIX_LEN, magic);
        let stop = stop_of(
            &Cursor::default(),
            &[plain(0..2), message],
            Removals::Harmless,
        );
        assert_eq!(stop, Stop::OldFormat { offset: 2 });
    }
}

#[test]
fn corrupt_batches_stop_the_copy() {
    let intact = plain(2..5);
    for (defect, batch) in [
        ("record", with_byte(&intact, HEADER_LEN, 0xff)),
        ("magic", with_byte(&intact, PREFIX_LEN, 3)),
        ("length", with_byte(&intact, LOG_OVERHEAD - 1, 1)),
        (
            "negative offset",
            edited(&intact, |header| header.base_offset.0 = i64::MIN),
        ),
        (
            "huge offset",
            edited(&intact, |header| header.base_offset.0 = i64::MAX),
        ),
        (
            "negative delta",
            edited(&plain(9..10), |header| header.last_offset_delta = -1),
        ),
        ("repeated offsets", plain(0..2)),
    ] {
        let stop = stop_of(
            &Cursor::default(),
            &[plain(0..2), batch],
            Removals::Harmless,
        );
        assert_eq!(stop, Stop::Corrupt { offset: 2 }, "{defect}");
    }
}

#[test]
fn a_gap_has_a_limit() {
    assert_eq!(after(&[plain(GAP_MAX - 1..GAP_MAX)]).end(), GAP_MAX);
    let stop = stop_of(
        &Cursor::default(),
        &[plain(GAP_MAX..GAP_MAX + 1)],
        Removals::Harmless,
    );
    assert_eq!(stop, Stop::Corrupt { offset: 0 });
}

#[test]
fn a_key_may_be_missing_until_the_high_watermark_of_the_last_removal() {
    let mut cursor = Cursor::default();
    for (batch, high_watermark, has_every_key) in [
        (plain(0..2), 10, true),
        (plain(3..5), 10, false),
        (cleaned(&plain(5..10), 1), 20, false),
        // A new leader's high watermark may be lower.
        (plain(11..15), 15, false),
        (plain(15..19), 30, false),
        (plain(19..20), 30, true),
    ] {
        cursor
            .advance(&batch, high_watermark, Removals::Harmless)
            .unwrap();
        assert_eq!(cursor.has_every_key(), has_every_key, "{cursor:?}");
    }
}

/// Responds to the next fetch of a topic whose `delete.retention.ms` is 1000.
fn respond(
    cursor: &mut Cursor,
    now_ms: i64,
    batches: &[Bytes],
    high_watermark: i64,
) -> Result<(), Stop> {
    let fetched = Fetched {
        fetch: cursor.fetch(partition("t", 0), Uuid::METADATA_TOPIC, now_ms),
        leader: Leader::default(),
        received_ms: now_ms,
        result: Ok(Response::Records {
            block: block(batches),
            high_watermark,
        }),
    };
    cursor
        .on_fetched(&fetched, 1000, &mut Mutants::default())
        .map(drop)
}

#[test]
fn only_a_removal_after_the_tombstone_window_stops_a_copy() {
    for (now_ms, batch, expected) in [
        (999, plain(3..5), Ok(())),
        (1000, plain(3..5), Err(Stop::Compacted { offset: 2 })),
        (-1, plain(3..5), Err(Stop::Compacted { offset: 2 })),
        (9000, plain(2..5), Ok(())),
    ] {
        let mut cursor = Cursor::default();
        respond(&mut cursor, 0, &[plain(0..2)], 2).unwrap();
        assert_eq!(
            respond(&mut cursor, now_ms, &[batch], 5),
            expected,
            "{now_ms}"
        );
    }
}

#[test]
fn a_slow_first_copy_holds_if_the_source_still_has_its_records() {
    for (first, expected) in [
        (plain(0..2), Ok(())),
        (cleaned(&plain(0..2), 1), Err(Stop::Compacted { offset: 2 })),
    ] {
        let mut cursor = Cursor::default();
        respond(&mut cursor, 0, &[plain(0..2)], 5).unwrap();
        respond(&mut cursor, 9000, &[plain(3..5)], 5).unwrap();
        assert_eq!((cursor.fetch_offset(), cursor.has_reached(5)), (0, false));
        assert_eq!(
            respond(&mut cursor, 9001, &[first, plain(3..5)], 5),
            expected
        );
        assert_eq!(cursor.has_reached(5), expected.is_ok());
    }
}

/// Copies a log without a topic id up to its end, with 2 s for each fetch and two batches in each.
fn copy_slowly(cursor: &mut Cursor, start: i64, batches: &[Bytes]) -> Result<(), Stop> {
    let end = |batch: &Bytes| header(batch).next_offset().0;
    let high_watermark = batches.last().map_or(start, end);
    // As after a restart.
    cursor.on_leader_change();
    for now_ms in (0..40_000).step_by(2000) {
        let fetch = cursor.fetch(partition("t", 0), Uuid::ZERO, now_ms);
        let first = batches.partition_point(|batch| end(batch) <= fetch.offset);
        let response = if fetch.offset < start {
            Response::OutOfRange {
                start,
                high_watermark,
            }
        } else {
            let block = block(&batches[first..batches.len().min(first + 2)]);
            Response::Records {
                block,
                high_watermark,
            }
        };
        let fetched = Fetched {
            fetch,
            leader: Leader::default(),
            received_ms: now_ms + 2000,
            result: Ok(response),
        };
        cursor.on_fetched(&fetched, i64::MAX, &mut Mutants::default())?;
    }
    assert_eq!(cursor.end(), high_watermark);
    Ok(())
}

#[test]
fn without_topic_ids_slow_fetches_copy_cleaned_batches_and_detect_another_topic() {
    let log = [0, 2, 4, 6, 8].map(|base| cleaned(&plain(base..base + 2), i32::from(base != 4)));
    let mut cursor = Cursor::default();
    assert_eq!(copy_slowly(&mut cursor, 0, &log), Ok(()));
    let other = edited(&log[4], |header| header.max_timestamp += 1);
    assert_eq!(
        copy_slowly(&mut cursor, 0, &[other]),
        Err(Stop::Unverified { offset: 10 })
    );
}

#[test]
fn without_topic_ids_the_log_start_identifies_an_emptied_partition() {
    let mut emptied = Cursor::default();
    emptied.skip_to(5);
    assert_eq!(copy_slowly(&mut emptied, 5, &[]), Ok(()));
    assert_eq!(copy_slowly(&mut emptied.clone(), 5, &[plain(5..7)]), Ok(()));
    assert_eq!(
        copy_slowly(&mut emptied, 0, &[plain(0..5), plain(5..7)]),
        Err(Stop::Unverified { offset: 5 })
    );
}

#[test]
fn an_idle_log_that_lacks_only_the_last_offset_is_a_truncation() {
    let fetch = |cursor: &Cursor| cursor.fetch(partition("t", 0), Uuid::METADATA_TOPIC, 0);
    let [mut cursor, _] = uncompared(plain(4..5));
    // A new leader whose high watermark lags responds to both fetches.
    for offset in [4, 5, 4] {
        assert_eq!(fetch(&cursor).offset, offset);
        respond(&mut cursor, 0, &[], 4).unwrap();
    }
    let fetched = Fetched {
        fetch: fetch(&cursor),
        leader: Leader::default(),
        received_ms: 0,
        result: Ok(Response::OutOfRange {
            start: 0,
            high_watermark: 4,
        }),
    };
    let result = cursor.on_fetched(&fetched, 1000, &mut Mutants::default());
    assert_eq!(result.err(), Some(Stop::Truncated { offset: 4 }));
}
