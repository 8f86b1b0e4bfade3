//! `trialog status` names a stalled or saturated disk, and a listener at its connection limit.

use serde_json::json;
use trialog_tests::broker::{Kind, Setup};
use trialog_tests::client::Client;
use trialog_tests::crashfs::CrashFs;
use trialog_tests::wait::until;

use super::stalled_directory::Stall;

#[test]
#[ignore = "needs fuse"]
fn the_stalled_disk_of_the_only_node_is_named() {
    let (home, disk) = (tempfile::tempdir().unwrap(), CrashFs::mount().unwrap());
    let data = disk.path().join("data");
    let setup = Setup::new(Kind::Trialog, home.path(), &data);
    setup.format();
    let broker = setup.start();
    let stall = Stall(&disk);
    disk.hold_after(0);
    // A node notices a stall only when it has something to write.
    let _write = broker.cli().spawn("topic create t");
    let problem = format!(
        "Log directory {} on broker 1 has stalled: its disk does not complete writes.",
        data.display()
    );
    broker
        .cli()
        .await_status(&[], "status names the disk", |status| {
            let text = status.text();
            status.code == 1 && text.contains(&problem) && text.contains("DISK STALLED")
        });
    let report = broker.cli().status(&["--json"]).json();
    assert_eq!(report["nodes"][0]["stalled_log_dirs"], json!([data]));
    drop(stall);
    broker.cli().await_health();
}

#[test]
#[ignore = "needs fuse"]
fn a_disk_that_keeps_producers_waiting_is_a_note() {
    let (home, disk) = (tempfile::tempdir().unwrap(), CrashFs::mount().unwrap());
    let data = disk.path().join("data");
    let setup = Setup::new(Kind::Trialog, home.path(), &data);
    setup.format();
    let broker = setup.start();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]).unwrap();
    client.touch("t", 1).unwrap();
    let note = format!("the disk of {} limits broker 1", data.display());
    until("status names the disk", || {
        let stall = Stall(&disk);
        disk.hold_after(0);
        let status = std::thread::scope(|scope| {
            scope.spawn(|| client.touch("t", 1).unwrap());
            let status = broker.cli().status(&[]);
            std::thread::sleep(std::time::Duration::from_millis(500));
            drop(stall);
            status
        });
        status.code == 0 && status.text().contains(&note)
    });
}

#[test]
fn the_connection_limit_is_named() {
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &[("max.connections.per.ip", "3")]);
    let mut held = Vec::new();
    until("the limit is reached", || {
        let client = Client::connect(&broker.bootstrap()).ok();
        held.extend(client.and_then(|mut client| client.metadata().is_ok().then_some(client)));
        held.len() == 3
    });
    let status = broker.cli().status(&[]);
    assert!(
        status.code == 2 && status.text().contains("max.connections"),
        "{status:?}"
    );
}
