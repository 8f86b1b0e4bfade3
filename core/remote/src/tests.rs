//! The rules that simulated runs rarely reach, and the formats.

use trialog_base::mutant::Mutants;
use trialog_base::time::Instant;
use trialog_log::Epochs;
use trialog_wire::ids::{LeaderEpoch, Offset, PartitionIndex, Uuid};

use crate::catalog::{Catalog, RemoteLog};
use crate::retention::expired_by_size;
use crate::segment::{Segment, State};
use crate::snapshot;

pub fn epochs(entries: &[(i32, i64)]) -> Epochs {
    Epochs::from_entries(
        entries
            .iter()
            .map(|(epoch, start)| (LeaderEpoch(*epoch), Offset(*start))),
    )
}

/// Finished segments of 100 bytes, as (start, end, epoch). Their ids count from 0.
pub fn log_of(segments: &[(i64, i64, i32)]) -> RemoteLog {
    let mut log = RemoteLog::default();
    for (&(start, end, epoch), id) in segments.iter().zip(0..) {
        log.insert(Segment {
            id: Uuid([id; 16]),
            start: Offset(start),
            end: Offset(end),
            size: 100,
            max_timestamp: end,
            arrival_ms: end + 100,
            epochs: epochs(&[(epoch, start)]).entries().into(),
            state: State::CopyFinished,
            since: Instant(0),
        });
    }
    log
}

pub fn change(log: &mut RemoteLog, id: u8, state: State) {
    log.update(Uuid([id; 16]), state, Instant(0), &mut Mutants::default());
}

#[test]
fn a_segment_of_another_history_is_read_only_up_to_the_divergence_and_is_no_copy() {
    let (log, local) = (
        log_of(&[(0, 10, 0), (10, 20, 0)]),
        epochs(&[(0, 0), (1, 15)]),
    );
    let read = Vec::from_iter(
        log.chain(&local, Offset(0)..Offset(30))
            .map(|(_, offsets)| offsets.end.0),
    );
    assert_eq!(read, [10, 15]);
    assert_eq!(
        log.copied_end(&local, Offset(0)..Offset(30), &mut Mutants::default()),
        Offset(10)
    );
}

#[test]
fn a_reader_tries_the_copies_of_an_offset_in_rotation() {
    let (mut log, local) = (log_of(&[(0, 8, 0), (0, 10, 0)]), epochs(&[(0, 0)]));
    let tried = [1, 2, 3].map(|now| {
        let id = log.find(&local, Offset(5)).expect("a copy").0.id;
        log.note_failed_read(id, Instant(now));
        id.0[0]
    });
    assert_eq!(tried, [1, 0, 1]);
}

#[test]
fn a_late_finish_does_not_revive_a_segment() {
    let mut log = log_of(&[(0, 10, 0)]);
    change(&mut log, 0, State::DeleteStarted);
    change(&mut log, 0, State::CopyFinished);
    assert_eq!(log.find(&epochs(&[(0, 0)]), Offset(0)), None);
}

#[test]
fn a_duplicate_has_the_same_offsets_and_epochs() {
    let log = log_of(&[(0, 10, 0)]);
    let others = log_of(&[(0, 10, 0), (0, 10, 1), (0, 11, 0)]);
    let found = others
        .segments()
        .map(|other| log.finished_duplicates(other).next().is_some());
    assert_eq!(Vec::from_iter(found), [true, false, false]);
}

#[test]
fn overlapping_segments_count_once() {
    let (log, local) = (
        log_of(&[(0, 10, 0), (10, 20, 0), (11, 21, 0)]),
        epochs(&[(0, 0)]),
    );
    let chain = Vec::from_iter(log.chain(&local, Offset(0)..Offset(21)));
    assert_eq!(expired_by_size(&chain, (Offset(21), 50), 200), None);
    assert_eq!(
        expired_by_size(&chain, (Offset(21), 50), 150),
        Some(Offset(11))
    );
}

#[test]
fn a_snapshot_is_used_only_if_it_is_intact_and_of_the_same_topic() {
    let catalog = Catalog {
        logs: [(
            (Uuid([7; 16]), PartitionIndex(3)),
            log_of(&[(0, 10, 0), (10, 20, 4)]),
        )]
        .into(),
        ..Catalog::default()
    };
    let mut file = snapshot::encode(&catalog, Uuid::ZERO, 0, Offset(9)).to_vec();
    assert_eq!(
        snapshot::decode(&file, Uuid::ZERO, 0, Instant(0)),
        Some((catalog, Offset(9)))
    );
    assert_eq!(snapshot::decode(&file, Uuid([1; 16]), 0, Instant(0)), None);
    file[30] ^= 1;
    assert_eq!(snapshot::decode(&file, Uuid::ZERO, 0, Instant(0)), None);
}

#[test]
fn kafkas_limits_on_indexes_and_readers_apply_below_the_fixed_ones() {
    for (value, expected) in [("5", (5, 15)), ("2000000000", (250_000, 256))] {
        let properties = [
            ("trialog.remote.cache.bytes", "1000000"),
            ("remote.log.index.file.cache.total.size.bytes", value),
            ("remote.log.reader.max.pending.tasks", value),
        ];
        let config = trialog_base::config::Config::single(1, &["/a"], &properties).expect("valid");
        assert_eq!(
            (
                crate::indexes::bytes_max(&config),
                crate::reads::positions_max(&config)
            ),
            expected
        );
    }
}
