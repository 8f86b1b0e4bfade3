//! The journal of a single node is damaged after a kill or while the node runs, or has little space.

use std::fs;
use std::path::{Path, PathBuf};

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{PLAIN, batch};
use trialog_tests::layout::{Layout, journal_folder};
use trialog_tests::tmpfs::Tmpfs;
use trialog_tests::wait::until;

pub(super) const RECORDS: usize = 30;
const KAFKA_STORAGE_ERROR: i16 = 56;
const MIB: u64 = 1 << 20;

type Damage = fn(&Path);

fn delete(file: &Path) {
    fs::remove_file(file).unwrap();
}

fn shorten(file: &Path) {
    let file = fs::File::options().write(true).open(file).unwrap();
    file.set_len(8192).unwrap();
}

fn journal_files(data: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(journal_folder(data)).unwrap().flatten();
    let is_journal = |entry: &fs::DirEntry| {
        let name = entry.file_name();
        name.to_string_lossy().starts_with("trialog-journal-")
    };
    Vec::from_iter(entries.filter(is_journal).map(|entry| entry.path()))
}

/// Starts a new node, and writes to t-0 until the journal has batches. t-1 stays empty.
pub(super) fn start_with_records(setup: &Setup) -> Broker {
    setup.format();
    let node = setup.start();
    node.client().create_topic("t", 2, &[]).unwrap();
    write(&node, RECORDS);
    node
}

pub(super) fn write(node: &Broker, count: usize) {
    let mut client = node.client();
    for _ in 0..count {
        client.touch("t", 1).unwrap();
    }
}

/// Starts the node twice. Each time t-0 must be offline for this cause.
pub(super) fn assert_offline(setup: &Setup, cause: &str) {
    for _ in 0..2 {
        let mut node = setup.start();
        node.await_log(cause);
        node.await_log("trialog recover --partitions");
        let records = batch(&[vec![1]], PLAIN, Compression::None);
        assert_ne!(node.client().produce("t", 0, -1, records).unwrap().0, 0);
        assert_ne!(node.client().fetch("t", 0, 0).unwrap().error_code, 0);
        node.kill();
    }
}

#[test]
fn a_log_stays_offline_until_its_damaged_journal_is_back() {
    let damages: [(Damage, &str); 2] = [(delete, "it is missing"), (shorten, "it has 8192 of")];
    for ((damage, cause), layout) in damages.into_iter().zip([Layout::Separate, Layout::Shared]) {
        let home = tempfile::tempdir().unwrap();
        let setup =
            Setup::new(Kind::Trialog, home.path(), &home.path().join("data")).with_layout(layout);
        start_with_records(&setup).kill();
        let file = journal_files(setup.data()).remove(0);
        let intact = fs::read(&file).unwrap();
        damage(&file);
        let mut node = setup.start();
        node.await_log(cause);
        assert_eq!(node.client().read_all("t", 1).unwrap().len(), 0);
        node.kill();
        assert_offline(&setup, "may lack acknowledged records");

        fs::write(&file, intact).unwrap();
        let node = setup.start();
        assert_eq!(node.client().read_all("t", 0).unwrap().len(), RECORDS);
    }
}

#[test]
fn a_log_that_was_moved_away_from_its_journal_stays_offline() {
    let home = tempfile::tempdir().unwrap();
    let [kept, dropped] = ["kept", "dropped"].map(|name| home.path().join(name));
    // The first directory gets t-0.
    let both = format!("{},{}", dropped.display(), kept.display());
    let setup = || {
        Setup::new(Kind::Trialog, home.path(), &kept)
            .with("metadata.log.dir", kept.to_str().unwrap())
    };
    start_with_records(&setup().with("log.dirs", &both)).kill();
    fs::rename(dropped.join("t-0"), kept.join("t-0")).unwrap();
    assert_offline(&setup(), "the partition was moved away");
}

#[test]
fn the_only_replica_does_not_come_back_empty() {
    let home = tempfile::tempdir().unwrap();
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"));
    assert!(start_with_records(&setup).stop().0.success());
    let (log, away) = (setup.data().join("t-0"), home.path().join("away"));
    fs::rename(&log, &away).unwrap();
    assert_offline(&setup, "t-0 is missing");

    fs::rename(&away, &log).unwrap();
    let node = setup.start();
    assert_eq!(node.client().read_all("t", 0).unwrap().len(), RECORDS);
}

#[test]
fn a_running_node_replaces_a_damaged_journal() {
    let replace: Damage = |file| {
        let empty = file.with_file_name("empty");
        let len = fs::metadata(file).unwrap().len();
        fs::File::create(&empty).unwrap().set_len(len).unwrap();
        fs::rename(empty, file).unwrap();
    };
    for (nth, damage) in [delete, shorten, replace].into_iter().enumerate() {
        let home = tempfile::tempdir().unwrap();
        let mut setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"));
        setup = setup.with_layout([Layout::Shared, Layout::Separate][nth % 2]);
        if nth == 0 {
            setup = setup.with_second_driver();
        }
        let mut node = start_with_records(&setup);
        damage(&journal_files(setup.data())[0]);
        write(&node, RECORDS);
        node.await_log("by another process");
        node.await_log("is intact again");
        write(&node, RECORDS);
        node.kill();
        let node = setup.start();
        assert_eq!(node.client().read_all("t", 0).unwrap().len(), 3 * RECORDS);
    }
}

#[test]
#[ignore = "needs tmpfs"]
fn records_get_most_of_a_small_mounted_volume() {
    let home = tempfile::tempdir().unwrap();
    let volume = Tmpfs::mount(home.path().join("volume"), 64);
    let setup = Setup::new(Kind::Trialog, home.path(), &volume.path().join("data"));
    let node = start_with_records(&setup);
    let mut client = node.client();
    let records = batch(&[vec![7; 100_000]], PLAIN, Compression::None);
    let mut bytes = 0;
    loop {
        match client.produce("t", 0, -1, records.clone()).unwrap().0 {
            0 => bytes += records.len() as u64,
            KAFKA_STORAGE_ERROR => break,
            code => panic!("error {code}"),
        }
    }
    assert!(bytes > 48 * MIB, "{} MiB", bytes / MIB);
    until("the journal has given back its spare files", || {
        journal_files(setup.data()).len() <= 2
    });
}
