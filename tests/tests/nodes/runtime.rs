//! The runtime's settings and recovery snapshots, with real processes.

use std::fs;

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{PLAIN, batch};
use trialog_tests::wait::until;

const BATCHES: usize = 40;
const RECORD_BYTES: usize = 300_000;

/// A node with 12 MB in `t-0`, whose reads show in `/proc`.
fn filled(home: &tempfile::TempDir, cache_bytes: &str) -> (Setup, Broker) {
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"))
        .with_second_driver()
        .with("trialog.cache.bytes", cache_bytes);
    setup.format();
    let broker = setup.start();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]).unwrap();
    let batch = batch(&[vec![7; RECORD_BYTES]], PLAIN, Compression::None);
    for _ in 0..BATCHES {
        assert_eq!(client.produce("t", 0, -1, batch.clone()).unwrap().0, 0);
    }
    (setup, broker)
}

/// The size of the journal files, which a start after a crash reads completely.
fn journal_bytes(setup: &Setup) -> usize {
    let files = fs::read_dir(setup.data()).unwrap().map(Result::unwrap);
    let journals = files.filter(|file| file.file_name().to_string_lossy().contains("-journal-"));
    journals
        .map(|file| file.metadata().unwrap().len() as usize)
        .sum()
}

fn has_read_most_of_the_log(broker: &Broker, other_bytes: usize) -> bool {
    let io = fs::read_to_string(format!("/proc/{}/io", broker.pid())).unwrap();
    let bytes: usize = io.split_whitespace().nth(1).unwrap().parse().unwrap();
    bytes > other_bytes + BATCHES * RECORD_BYTES * 3 / 4
}

#[test]
fn the_cache_size_and_the_network_threads_take_effect() {
    for (cache_bytes, reads_from_disk) in [("1048576", true), ("30000000", false)] {
        let home = tempfile::tempdir().unwrap();
        let (_, broker) = filled(&home, cache_bytes);
        assert_eq!(broker.client().read_all("t", 0).unwrap().len(), BATCHES);
        assert_eq!(has_read_most_of_the_log(&broker, 0), reads_from_disk);
        let threads = fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap();
        let names =
            threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("comm")).ok());
        assert_eq!(names.filter(|name| name == "trialog-network\n").count(), 3);
    }
}

#[test]
fn recovery_skips_what_a_matching_snapshot_covers() {
    let homes = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [(setup, intact), (_, of_another_log)] = homes.each_ref().map(|home| {
        let (setup, mut broker) = filled(home, "1048576");
        until("a snapshot is begun", || {
            setup.data().join("t-0/trialog-recovery").exists()
        });
        // A clean shutdown waits for the snapshot.
        assert!(broker.stop().0.success());
        let snapshot = fs::read(setup.data().join("t-0/trialog-recovery")).unwrap();
        (setup, snapshot)
    });
    setup.start().kill();
    let torn = &intact[..intact.len() - 1];
    for (snapshot, rescans) in [(&intact[..], false), (torn, true), (&of_another_log, true)] {
        let path = setup.data().join("t-0/trialog-recovery");
        fs::write(&path, snapshot).unwrap();
        let journal_bytes = journal_bytes(&setup);
        let mut broker = setup.start();
        assert_eq!(has_read_most_of_the_log(&broker, journal_bytes), rescans);
        assert_eq!(broker.client().read_all("t", 0).unwrap().len(), BATCHES);
        broker.kill();
    }
}
