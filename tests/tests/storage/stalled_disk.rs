//! The disk of one node in three blocks: other replicas lead, the log and `trialog status` name the disk, and the node rejoins afterwards.

use std::os::unix::fs::symlink;
use std::process::Command;

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Kind, Setup, binary, finish};
use trialog_tests::client::{Client, PLAIN, batch};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::crashfs::CrashFs;
use trialog_tests::layout::Layout;
use trialog_tests::links::Links;
use trialog_tests::wait::{TIMEOUT, until};

use super::journal_damage::{RECORDS, start_with_records};
use super::stalled_directory::Stall;

const TOPIC: &str = "orders";

#[test]
#[ignore = "needs fuse"]
fn the_active_controller_hands_over_everything_while_its_disk_is_stalled() {
    let home = tempfile::tempdir().unwrap();
    let disks = Vec::from_iter((0..NODES).map(|_| CrashFs::mount().unwrap()));
    for (disk, id) in disks.iter().zip(1..) {
        symlink(disk.path(), home.path().join(format!("{id}"))).unwrap();
    }
    // Longer than the test waits, so that the follower must leave the ISRs on its own.
    let properties = [
        ("replica.lag.time.max.ms", "600000"),
        ("min.insync.replicas", "2"),
        Layout::Shared.property(),
    ];
    let mut links = Links::default();
    let mut cluster = Cluster::start_apart(home.path(), &mut links, &properties);
    let bootstraps = cluster.bootstraps();
    let run = |via: usize, arguments: &[&str]| {
        let mut command = Command::new(binary());
        command.args(arguments).args(["-b", &bootstraps[via]]);
        let (exit, text, errors) = finish(&mut command, TIMEOUT);
        (exit.code(), text + &errors)
    };
    let created = run(
        0,
        &["topic", "create", TOPIC, "--partitions", "3", "-r", "3"],
    );
    assert_eq!(created.0, Some(0), "{}", created.1);
    let write = |node: usize, partition: i32| {
        let records = batch(&[vec![7; 10]], PLAIN, Compression::None);
        Client::connect(&bootstraps[node])?.produce(TOPIC, partition, -1, records)
    };
    let write_all = |via: usize| {
        for partition in 0..3 {
            until("a write is acknowledged", || {
                let leaders = cluster.topics(via).remove(TOPIC).unwrap_or_default();
                let leader = leaders.get(partition as usize).filter(|id| **id > 0);
                leader.is_some_and(|id| matches!(write(*id as usize - 1, partition), Ok((0, _))))
            });
        }
    };
    write_all(0);
    let json: serde_json::Value = serde_json::from_str(&run(0, &["status", "--json"]).1).unwrap();
    let id = json["active_controller"].as_i64().unwrap() as i32;
    let (stalled, other) = (id as usize - 1, id as usize % NODES);
    let led = cluster.topics(other)[TOPIC]
        .iter()
        .position(|leader| *leader == id)
        .unwrap();

    let stall = Stall(&disks[stalled]);
    disks[stalled].hold_after(0);
    if Layout::Shared.is_separate() {
        // The journal commits until the node notices the stall.
        until("the connection closes", || {
            write(stalled, led as i32).is_err()
        });
    } else {
        assert!(
            write(stalled, led as i32).is_err(),
            "the connection must close"
        );
    }
    until("other replicas lead", || {
        !cluster.topics(other)[TOPIC].contains(&id)
    });
    write_all(other);
    let path = cluster.data(stalled).display().to_string();
    for via in [other, stalled] {
        let (code, text) = run(via, &["status"]);
        assert!(
            code == Some(1) && text.contains(&path) && text.contains("stalled"),
            "{text}"
        );
    }

    drop(stall);
    until("the node is back in every ISR", || {
        run(other, &["status"]).0 == Some(0)
    });
    write_all(stalled);
    let log = cluster.running(stalled).log();
    for line in [
        format!("{path} has stalled"),
        format!("{path} completes writes again"),
    ] {
        assert!(log.contains(&line), "{log}");
    }
}

#[test]
#[ignore = "needs fuse"]
fn a_stalled_journal_volume_is_named_and_resumes() {
    let (home, volume) = (tempfile::tempdir().unwrap(), CrashFs::mount().unwrap());
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"))
        .with("trialog.journal.dir", volume.path().to_str().unwrap())
        .with("trialog.disk.stall.timeout.ms", "1500");
    let node = start_with_records(&setup);
    let folder = trialog_tests::layout::journal_folder(setup.data());
    let (mut client, stall) = (node.client(), Stall(&volume));
    volume.hold_after(0);
    client.timeout(std::time::Duration::from_secs(1));
    // The batch may be committed through its segment.
    _ = client.produce("t", 0, -1, batch(&[vec![7]], PLAIN, Compression::None));
    node.await_log(&format!("{} has stalled", folder.display()));
    drop(stall);
    until("the node serves all records", || {
        let records =
            Client::connect(&setup.bootstrap()).and_then(|mut client| client.read_all("t", 0));
        records.is_ok_and(|records| records.len() > RECORDS)
    });
}
