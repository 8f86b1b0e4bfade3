//! The imports of a run, at the limits of offsets, batches and producer ids.

use bytes::Bytes;
use trialog_base::work::{EndMarker, ValidBatch};
use trialog_extension::import::{BATCHES_MAX, OFFSETS_MAX, PRODUCER_ID_MIN};
use trialog_wire::batch;

use crate::tests::{Target, block, cleaned, header, idempotent, plain};
use crate::{Abort, Run, Stop};

fn run(batches: &[Bytes], to: i64) -> Run {
    Run {
        from: 0,
        to,
        batches: block(batches),
    }
}

/// Checks that the batches arrive unchanged.
fn count_imports(batches: &[Bytes], to: i64) -> usize {
    let imports = run(batches, to).imports().unwrap();
    let mut target = Target::default();
    imports.iter().for_each(|import| target.append(import));
    assert_eq!(target.end, to);
    assert_eq!(target.batches, batches);
    imports.len()
}

#[test]
fn gaps_before_between_and_after_batches_are_filled() {
    assert_eq!(count_imports(&[plain(3..5), plain(6..7)], 20), 1);
}

#[test]
fn a_wide_gap_is_split_at_the_limit_of_offsets() {
    assert_eq!(count_imports(&[], OFFSETS_MAX), 1);
    assert_eq!(count_imports(&[], OFFSETS_MAX + 1), 2);
    let end = OFFSETS_MAX + 1;
    assert_eq!(count_imports(&[plain(end - 2..end)], end), 2);
    let end = 100 * OFFSETS_MAX;
    assert_eq!(count_imports(&[plain(end - 2..end)], end), 101);
}

#[test]
fn a_long_run_is_split_at_the_limit_of_batches() {
    let end = BATCHES_MAX as i64;
    let batches = Vec::from_iter((0..end).map(|offset| plain(offset..offset + 1)));
    assert_eq!(count_imports(&batches, end), 1);
    // The empty batch for the last offset counts too.
    assert_eq!(count_imports(&batches, end + 1), 2);
}

#[test]
fn producer_ids_are_shifted_unless_that_would_overflow() {
    let imported_id = |id| {
        let run = Run {
            from: 5,
            ..run(&[idempotent(id, 5..6)], 6)
        };
        run.imports()
            .map(|imports| header(&imports[0]).producer_id.0)
    };
    let largest = i64::MAX - PRODUCER_ID_MIN;
    assert_eq!(imported_id(0), Ok(PRODUCER_ID_MIN));
    assert_eq!(imported_id(PRODUCER_ID_MIN), Ok(2 * PRODUCER_ID_MIN));
    assert_eq!(imported_id(largest), Ok(i64::MAX));
    assert_eq!(imported_id(i64::MAX), Ok(i64::MAX));
    assert_eq!(imported_id(-5), Ok(-1));
}

#[test]
fn an_incomplete_batch_is_corrupt_and_no_gap() {
    let run = run(&[plain(0..2), plain(2..4).slice(..65)], 4);
    assert_eq!(run.imports(), Err(Stop::Corrupt { offset: 2 }));
}

#[test]
fn empty_batches_are_merged_with_the_gaps_beside_them() {
    let batches = [
        cleaned(&idempotent(1, 2..4), 0),
        cleaned(&idempotent(2, 4..5), 0),
        plain(9..10),
    ];
    let imports = run(&batches, 10).imports().unwrap();
    assert_eq!(header(&imports[0]).next_offset().0, 9);
}

#[test]
fn abort_markers_take_only_deleted_offsets() {
    let aborts = [1, 2, 3].map(|id| Abort {
        producer_id: PRODUCER_ID_MIN + id,
        producer_epoch: 4,
        coordinator_epoch: 5,
    });
    let imports = run(&[plain(2..3)], 3).imports_after(&aborts).unwrap();
    let markers = batch::batches(&imports[0])
        .map(|batch| ValidBatch::trusted(&batch.unwrap().bytes).unwrap().marker);
    let abort = Some(EndMarker {
        commit: false,
        coordinator_epoch: 5,
    });
    assert_eq!(Vec::from_iter(markers), [abort, abort, None]);
}
