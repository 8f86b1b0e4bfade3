//! A single node whose `trialog.journal.dir` is missing, lost, moved or full.

use std::fs;
use std::path::Path;
use std::process::Command;

use trialog_tests::broker::{Kind, Setup, binary, finish, run};
use trialog_tests::cli::{Process, replay};
use trialog_tests::layout::journal_folder;
use trialog_tests::tmpfs::Tmpfs;
use trialog_tests::wait::{TIMEOUT, until};

use super::journal_damage::{RECORDS, assert_offline, start_with_records, write};

const PROPERTY: &str = "trialog.journal.dir";

fn setup(home: &Path, volume: &Path) -> Setup {
    Setup::new(Kind::Trialog, home, &home.join("data")).with(PROPERTY, volume.to_str().unwrap())
}

fn assert_rejected(setup: &Setup, advice: &str) {
    let why = setup.try_start(TIMEOUT).err().expect("the node exits");
    assert!(why.contains(advice), "{why}");
}

#[test]
fn a_crashed_node_and_dump_need_the_volume_wherever_it_is() {
    let home = tempfile::tempdir().unwrap();
    let [volume, moved, recording] =
        ["volume", "moved", "recording"].map(|name| home.path().join(name));
    let setup = setup(home.path(), &volume);
    let is_verified = |flags: &[&str]| {
        let mut dump = Command::new(binary());
        dump.args(["dump", "--verify"])
            .args(flags)
            .arg(setup.data());
        finish(&mut dump, TIMEOUT).0.success()
    };
    start_with_records(&setup).kill();
    assert!(is_verified(&[]));
    fs::rename(&volume, &moved).unwrap();
    assert_rejected(&setup, "Mount its volume");
    fs::create_dir(&volume).unwrap();
    assert_rejected(&setup, "Mount this node's journal volume");
    assert_rejected(&setup.clone().with(PROPERTY, ""), "as before");
    assert_rejected(
        &setup.clone().with(PROPERTY, "{data}"),
        "within the log directory",
    );
    let moved = moved.to_str().unwrap();
    assert!(!is_verified(&[]) && is_verified(&["--journal-dir", moved]));

    let setup = setup
        .with(PROPERTY, moved)
        .with_arguments(&["--record", recording.to_str().unwrap()]);
    let mut node = setup.start();
    assert_eq!(node.client().read_all("t", 0).unwrap().len(), RECORDS);
    assert!(node.stop().0.success());
    replay(recording);
}

#[test]
fn the_only_replica_is_offline_after_a_lost_volume_until_it_is_recovered() {
    let home = tempfile::tempdir().unwrap();
    let volume = home.path().join("volume");
    let setup = setup(home.path(), &volume);
    start_with_records(&setup).kill();
    fs::remove_dir_all(&volume).unwrap();
    fs::create_dir_all(journal_folder(setup.data())).unwrap();
    assert_offline(&setup, "may lack acknowledged records");
    let mut recover = Command::new(binary());
    recover
        .args(["recover", "--partitions", "--yes", "--config"])
        .arg(home.path().join("server.properties"));
    run(&mut recover, TIMEOUT);
    write(&setup.start(), 1);
}

#[test]
#[ignore = "needs tmpfs"]
fn a_full_volume_rejects_no_write() {
    let home = tempfile::tempdir().unwrap();
    let volume = Tmpfs::mount(home.path().join("volume"), 8);
    let setup = setup(home.path(), volume.path());
    let mut node = start_with_records(&setup);
    let filler = volume.path().join("filler");
    fs::write(&filler, vec![1; 8 << 20]).unwrap_err();
    write(&node, RECORDS);
    node.await_log("commits sync the segments instead");
    fs::remove_file(filler).unwrap();
    write(&node, RECORDS);
    node.kill();
    let log = node.log();
    assert!(!log.contains("writes are rejected"), "{log}");
    assert_eq!(
        setup.start().client().read_all("t", 0).unwrap().len(),
        3 * RECORDS
    );
}

#[test]
#[ignore = "needs tmpfs"]
fn status_and_a_start_name_a_full_volume() {
    let home = tempfile::tempdir().unwrap();
    let volume = Tmpfs::mount(home.path().join("volume"), 8);
    let setup = setup(home.path(), volume.path());
    let mut node = start_with_records(&setup);
    let filler = volume.path().join("filler");
    let fill = || fs::write(&filler, vec![1; 9 << 20]).unwrap_err();
    let folder = journal_folder(setup.data()).display().to_string();
    fill();
    node.cli().await_status(&[], "the full volume", |status| {
        status.code == 1 && status.stdout.contains(&format!("{folder}, is full"))
    });
    node.stop_cleanly();

    fill();
    let mut start = Command::new(binary());
    start
        .arg("start")
        .arg(home.path().join("server.properties"));
    let waiting = Process::spawn(&mut start);
    until("the start names the volume", || {
        waiting.stderr().contains(&format!("{folder} is full"))
    });
    // The start tries again each second, and more than once.
    std::thread::sleep(std::time::Duration::from_millis(2500));
    fs::remove_file(&filler).unwrap();
    node.cli().await_health();
    let log = waiting.stderr();
    assert!(!log.contains("writes are rejected"), "{log}");
}
