//! Logs that a repair, an import or `trialog recover` has written. The last two fill their gaps with
//! empty batches.

use std::time::Duration;
use std::{fs, thread};

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cli::trialog;
use trialog_tests::client::{Client, PLAIN, batch_at, now_ms};
use trialog_tests::cluster::Cluster;
use trialog_tests::compaction::closed_segments;
use trialog_tests::wait::until;

use super::expected::{Expected, Record};
use super::programs::Readers;
use crate::clusters::cluster::repair::{SEGMENT, corrupt_segments, create_replicated_topic};
use crate::commands::recover_partitions::flip;
use crate::migrations::import::{WIDE, end_import, import, sparse_log, start_import};

/// A byte of a batch's first record.
const RECORD_BYTE: usize = 80;

#[test]
#[ignore = "needs go"]
fn a_repaired_replica_is_read() {
    let mut cluster = Cluster::start_separate(1, &[]);
    let leader = cluster.bootstraps()[0].clone();
    let client = &mut Client::connect(&leader).expect("a connection");
    create_replicated_topic(client);
    let mut expected = Expected::default();
    for record in client.read_all("t", 0).expect("the first record") {
        let value = record.value.expect("a value");
        expected
            .records("t", 0)
            .push(Record::new(record.offset, &value));
    }
    (0..20).for_each(|_| expected.write(client, ("t", 0), PLAIN, "key", 100));

    cluster.stop(0);
    flip(&cluster.data(0).join("t-0").join(SEGMENT), 10, RECORD_BYTE);
    cluster.restart(0);
    until("the replica is repaired", || {
        !corrupt_segments(cluster.data(0)).is_empty()
    });
    cluster.cli().await_health();
    cluster.cli().text("cluster elect");
    let client = &mut Client::connect(&leader).expect("a connection");
    until("the repaired replica leads", || {
        client.offset_of("t", 0, -1).expect("a response").0 == 0
    });
    expected.write(client, ("t", 0), PLAIN, "key", 100);
    Readers::build().check(&leader, &expected);
}

#[test]
#[ignore = "needs go"]
fn an_import_with_wide_gaps_is_read() {
    let node = Setup::temporary(Kind::Trialog).format_and_start();
    let client = &mut node.client();
    start_import(client);
    assert_eq!(import(client, &sparse_log()), Ok(0));
    end_import(client);
    let mut expected = Expected::default();
    let imported =
        [0, WIDE, 2 * WIDE].map(|offset| Record::new(offset, offset.to_string().as_bytes()));
    expected.records("t", 0).extend(imported);
    expected.write(client, ("t", 0), PLAIN, "key", 100);
    Readers::build().check(&node.bootstrap(), &expected);
}

/// The node loses its first segment, two in the middle, its last, and three batches in a row.
#[test]
#[ignore = "needs go"]
fn a_log_is_read_after_its_losses_are_accepted() {
    let mut node = Setup::temporary(Kind::Trialog).format_and_start();
    let client = &mut node.client();
    let configs = [("internal.segment.bytes", "1100")];
    client.create_topic("t", 1, &configs).expect("a topic");
    let mut expected = Expected::default();
    (0..45).for_each(|_| expected.write(client, ("t", 0), PLAIN, "key", 100));

    let (closed, active_base) = closed_segments(node.data(), "t");
    let (bases, files): (Vec<_>, Vec<_>) = closed.into_iter().unzip();
    let active = files[0].with_file_name(format!("{active_base:020}.log"));
    let properties = node.home().join("server.properties").display().to_string();
    node.while_stopped(|| {
        for segment in [&files[0], &files[2], &files[3], &active] {
            fs::remove_file(segment).expect("a segment");
        }
        for nth in 1..4 {
            flip(&files[5], nth, RECORD_BYTE);
        }
        // The second recovers the metadata quorum.
        for flags in [&["--partitions", "--yes"][..], &["--yes"]] {
            let outcome = trialog(&[&["recover", "-c", &properties], flags].concat());
            assert_eq!(outcome.code, 0, "{}", outcome.text());
        }
    });
    let lost = [
        0..bases[1],
        bases[2]..bases[4],
        bases[5] + 1..bases[5] + 4,
        active_base..i64::MAX,
    ];
    let is_lost = |record: &Record| lost.iter().any(|range| range.contains(&record.offset));
    expected.records("t", 0).retain(|record| !is_lost(record));

    // The readers wait for a while in the gap that ends the log.
    let client = &mut node.client();
    let (_, end) = client.offset_of("t", 0, -1).expect("a response");
    assert!(end > active_base, "{end}");
    expected.records("t", 0).push(Record::new(end, b"late"));
    let readers = Readers::build();
    thread::scope(|scope| {
        scope.spawn(|| {
            thread::sleep(Duration::from_secs(3));
            let late = batch_at(now_ms(), &[b"late".to_vec()], PLAIN);
            let response = client.produce("t", 0, -1, late).expect("a response");
            assert_eq!(response, (0, end));
        });
        readers.check(&node.bootstrap(), &expected);
    });
}
