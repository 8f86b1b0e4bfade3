//! Which missing records a stray and its two witnesses explain.

use trialog_wire::batch::{
    ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, BatchOptions, RecordToWrite, encode_batch,
};

use super::*;

#[derive(Clone, Copy)]
enum Of {
    /// The witnesses lack its records, but have its markers.
    Recent,
    /// They lack its markers too.
    Expired,
    /// As `Recent`, from this offset on.
    Resumed(i64),
    Later,
    First,
    Second,
}
use Of::*;

/// `OFFSET KEY=VALUE`, where an empty value is a tombstone and a leading `*` puts the record in
/// the transaction; or `OFFSET commit` or `OFFSET abort`.
fn batch(text: &str) -> Vec<u8> {
    let (offset, text) = text.split_once(' ').unwrap();
    let copy = |field: &[u8]| (!field.is_empty()).then(|| Bytes::copy_from_slice(field));
    let (attributes, key, value) = match text.split_once('=') {
        Some((key, value)) => (
            ATTRIBUTE_TRANSACTIONAL * i16::from(key.starts_with('*')),
            copy(key.trim_start_matches('*').as_bytes()),
            copy(value.as_bytes()),
        ),
        None => (
            ATTRIBUTE_TRANSACTIONAL | ATTRIBUTE_CONTROL,
            copy(&[0, 0, 0, (text == "commit").into()]),
            copy(&[0; 6]),
        ),
    };
    let record = RecordToWrite {
        key,
        value,
        ..RecordToWrite::default()
    };
    let mut bytes = encode_batch(BatchOptions::default(), &[record]).to_vec();
    let header = BatchHeader {
        base_offset: Offset(offset.parse().unwrap()),
        attributes,
        producer_id: ProducerId(7),
        ..BatchHeader::decode(&bytes).unwrap()
    };
    header.encode(&mut &mut bytes[..]);
    bytes
}

/// Runs one job for each list of batches. A list that begins with `hole` follows one.
fn run(entries_max: u64, jobs: &[(Of, &str)]) -> Matched {
    let mut matched = Matched {
        missing: MissingRecords::new(entries_max * ENTRY_BYTES, [1; 16]),
        ..Matched::default()
    };
    for (of, text) in jobs {
        let (mut block, mut batches) = (Vec::new(), Vec::new());
        for text in text.split(", ").filter(|text| *text != "hole") {
            batches.push(block.len() as u32);
            block.extend(batch(text));
        }
        let segment = |from, is_expired| KeySource::Segment {
            from: Offset(from),
            is_expired,
            lacking_markers: (0..20).filter(|_| is_expired).map(Offset).collect(),
        };
        let aborted = text.contains("abort").then_some((Offset(0), ProducerId(7)));
        let witness = |index| {
            KeySource::Witness(WitnessBlock {
                index,
                is_last: index == 1,
                is_first_block: true,
                aborted: BTreeSet::from_iter(aborted),
            })
        };
        let mut job = MatchKeys {
            block: block.into(),
            batches,
            source: match of {
                Recent => segment(0, false),
                Expired => segment(0, true),
                Resumed(from) => segment(*from, false),
                Later => KeySource::LaterSegment,
                First => witness(0),
                Second => witness(1),
            },
            follows_hole: text.starts_with("hole"),
            missing: matched.missing,
        };
        matched = match_keys(&mut job).unwrap();
    }
    matched
}

/// The first offset of `stray` that is unexplained if one of the witnesses has `doubtful`, and the
/// other has `complete`.
fn unexplained(stray: &[(Of, &str)], doubtful: &str, complete: &str) -> Option<i64> {
    let [one, other] = [[doubtful, complete], [complete, doubtful]].map(|[first, second]| {
        let jobs = [stray, &[(First, first), (Second, second)]].concat();
        run(100, &jobs).first.map(|offset| offset.0)
    });
    assert_eq!(one, other, "the order of the witnesses matters");
    one
}

#[test]
fn every_witness_needs_the_key_at_the_same_or_a_later_offset() {
    let stray = [(Recent, "3 a=1, 4 =keyless, 5 b=1, 6 a=2")];
    let all = "5 b=1, 9 a=3";
    for (witness, first) in [
        (all, None),
        ("5 b=1, 9 *a=3, 10 commit", None),
        ("5 b=1, 9 *a=3, 10 abort", Some(6)),
        ("5 b=1", Some(6)),
        ("3 a=1, 5 b=1", Some(6)),
        ("9 a=3", Some(5)),
    ] {
        assert_eq!(unexplained(&stray, witness, all), first, "{witness}");
    }
}

#[test]
fn a_tombstone_may_be_gone_only_once_it_has_expired_and_its_key_is_gone() {
    for (stray, witness, first) in [
        ((Expired, "1 a=1, 2 a="), "9 z=1", None),
        ((Recent, "1 a=1, 2 a="), "9 z=1", Some(2)),
        ((Expired, "2 a="), "0 a=0, 9 z=1", Some(2)),
        ((Expired, "2 a="), "0 a=0, 9 a=2", None),
        // This witness may have an older value that it has not committed.
        ((Expired, "2 a="), "0 z=1", Some(2)),
        ((Expired, "1 a=, 2 a=1"), "9 z=1", Some(2)),
        ((Expired, "1 a=1, 2 *a="), "9 z=1", Some(1)),
        ((Expired, "1 a=1, 2 *a=, 3 abort"), "9 z=1", Some(1)),
        ((Expired, "1 a=1, 2 *a=, 3 commit"), "9 z=1", None),
    ] {
        let found = unexplained(&[stray], witness, "9 a=9");
        assert_eq!(found, first, "{} and {witness}", stray.1);
    }
}

#[test]
fn a_commit_in_a_later_segment_does_not_explain_a_needed_tombstone() {
    let jobs = [
        (Expired, "2 *a="),
        (First, "0 a=0, 9 z=1"),
        (Later, "3 commit"),
    ];
    assert_eq!(run(100, &jobs).first, Some(Offset(2)));
}

#[test]
fn a_marker_may_be_gone_only_once_its_transaction_is() {
    for (witness, first) in [
        ("9 z=1", None),
        ("1 *a=1, 2 commit, 7 *a=2, 8 commit", None),
        ("1 *a=1, 5 abort, 9 z=1", None),
        ("1 *a=1, 9 z=1", Some(5)),
        ("1 *a=1, 7 *a=2, 8 commit", Some(5)),
    ] {
        let found = unexplained(&[(Expired, "5 abort")], witness, "9 z=1");
        assert_eq!(found, first, "{witness}");
    }
}

#[test]
fn an_abort_explains_only_the_records_of_its_own_transaction() {
    let first = |jobs: &[(Of, &str)]| run(100, jobs).first.map(|offset| offset.0);
    assert_eq!(first(&[(Recent, "0 *a=1, 1 abort")]), None);
    assert_eq!(first(&[(Recent, "0 *a=1"), (Later, "1 abort")]), None);
    assert_eq!(first(&[(Recent, "0 a=1, 1 *a=2, 2 abort")]), Some(0));
    let two = "0 *a=1, 1 commit, 2 *a=2, 3 abort";
    assert_eq!(first(&[(Recent, two)]), Some(0));
    assert_eq!(
        first(&[(Recent, "0 *a=1"), (Later, "hole, 5 abort")]),
        Some(0)
    );
}

#[test]
fn only_a_committed_tombstone_in_a_later_segment_explains_a_record() {
    let after = |later| run(100, &[(Recent, "0 a=1"), (Later, later)]);
    let matched = after("7 b=1, 8 *a=, 9 commit, 10 c=");
    assert_eq!(matched.first, None);
    assert_eq!(matched.explained_until, Some(Offset(10)));
    for later in ["7 a=2", "7 *a=", "7 *a=, 8 abort"] {
        assert_eq!(after(later).first, Some(Offset(0)), "{later}");
    }
}

#[test]
fn a_full_set_names_the_record_at_which_to_resume() {
    let (stray, witness) = ("0 a=1, 1 b=1, 2 c=1", "7 a=2, 8 b=2");
    assert_eq!(run(2, &[(Recent, stray)]).full_at, Some(Offset(2)));
    let jobs = [
        (Recent, stray),
        (First, witness),
        (Second, witness),
        (Resumed(2), stray),
    ];
    let matched = run(2, &jobs);
    assert_eq!((matched.first, matched.full_at), (Some(Offset(2)), None));
}
