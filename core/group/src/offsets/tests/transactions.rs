//! Offsets that were committed within transactions.

use trialog_wire::ids::ProducerId;
use trialog_wire::{OffsetCommitKey, OffsetCommitValue};

use super::{VERSION, all, bench, commit, fetch, fetch_of};
use crate::encode;
use crate::testing::{Bench, Transactional};

const PRODUCER: ProducerId = ProducerId(7);

fn commit_in_transaction(
    bench: &mut Bench,
    producer: ProducerId,
    topic: &'static str,
    offset: i64,
) {
    let key = OffsetCommitKey {
        group: "readers".into(),
        topic: topic.into(),
        partition: 0,
        ..Default::default()
    };
    let value = OffsetCommitValue {
        offset,
        commit_timestamp: bench.now.wall.0,
        ..Default::default()
    };
    let record = encode(&key.into(), Some(&(value.into(), 4)));
    bench.transact(Transactional::Record(producer, record));
}

fn end(bench: &mut Bench, producer: ProducerId, commit: bool) {
    bench.transact(Transactional::End { producer, commit });
}

/// Fetches with `require_stable`, as a `read_committed` consumer does.
fn stable(bench: &mut Bench) -> Vec<String> {
    let orders = fetch_of("readers", Some(&[("orders", &[0])]));
    fetch(bench, VERSION, orders, true)
}

#[test]
fn an_offset_of_a_transaction_counts_when_the_transaction_is_committed() {
    let mut bench = bench(&[]);
    commit(&mut bench, "readers", &[("orders", 0, 5)]);
    commit_in_transaction(&mut bench, PRODUCER, "orders", 8);
    for _ in 0..2 {
        assert_eq!(all(&mut bench, "readers"), ["orders-0 at 5"]);
        assert_eq!(stable(&mut bench), ["orders-0 UNSTABLE_OFFSET_COMMIT"]);
        bench.restart();
    }
    end(&mut bench, PRODUCER, true);
    for _ in 0..2 {
        assert_eq!(all(&mut bench, "readers"), ["orders-0 at 8"]);
        assert_eq!(stable(&mut bench), ["orders-0 at 8"]);
        bench.restart();
    }
}

#[test]
fn nothing_is_left_of_an_aborted_transaction() {
    let mut bench = bench(&[]);
    commit_in_transaction(&mut bench, PRODUCER, "orders", 8);
    commit_in_transaction(&mut bench, ProducerId(8), "bills", 1);
    end(&mut bench, PRODUCER, false);
    assert_eq!(stable(&mut bench), ["orders-0 at -1"]);
    end(&mut bench, ProducerId(8), true);
    bench.restart();
    assert_eq!(all(&mut bench, "readers"), ["bills-0 at 1"]);
}

/// Compaction keeps the record that was written last, so that one must win. KAFKA-14505.
#[test]
fn of_two_commits_the_one_that_was_written_last_counts() {
    let mut bench = bench(&[]);
    commit_in_transaction(&mut bench, PRODUCER, "orders", 8);
    commit_in_transaction(&mut bench, PRODUCER, "bills", 2);
    commit(&mut bench, "readers", &[("orders", 0, 5)]);
    end(&mut bench, PRODUCER, true);
    for _ in 0..2 {
        assert_eq!(
            all(&mut bench, "readers"),
            ["bills-0 at 2", "orders-0 at 5"]
        );
        bench.restart();
    }
}
