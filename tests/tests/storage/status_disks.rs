//! `trialog status` names a stalled or saturated disk, and a listener at its connection limit.

use std::process::Command;

use serde_json::{Value, json};
use trialog_tests::broker::{Broker, Kind, Setup, binary, finish};
use trialog_tests::cli::Cli;
use trialog_tests::client::Client;
use trialog_tests::cluster::{TIMEOUT, until};
use trialog_tests::crashfs::CrashFs;

/// A killed broker cannot exit while the file system holds its requests, so a failing test must release them too.
struct Stall<'a>(&'a CrashFs);

impl Drop for Stall<'_> {
    fn drop(&mut self) {
        self.0.release();
    }
}

/// The exit code and the output.
fn status(broker: &Broker, flags: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(binary());
    command
        .args(["status", "-b", &broker.bootstrap()])
        .args(flags);
    let (status, out, err) = finish(&mut command, TIMEOUT);
    (status.code(), out + &err)
}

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
    let _write = Cli(broker.bootstrap()).spawn("topic create t");
    let problem = format!(
        "Log directory {} on broker 1 has stalled: its disk does not complete writes.",
        data.display()
    );
    until("status names the disk", || {
        let (code, text) = status(&broker, &[]);
        code == Some(1) && text.contains(&problem) && text.contains("DISK STALLED")
    });
    let report: Value = serde_json::from_str(&status(&broker, &["--json"]).1).unwrap();
    assert_eq!(report["nodes"][0]["stalled_log_dirs"], json!([data]));
    drop(stall);
    until("the node is healthy", || status(&broker, &[]).0 == Some(0));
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
        let (code, text) = std::thread::scope(|scope| {
            scope.spawn(|| client.touch("t", 1).unwrap());
            let status = status(&broker, &[]);
            std::thread::sleep(std::time::Duration::from_millis(500));
            drop(stall);
            status
        });
        code == Some(0) && text.contains(&note)
    });
}

#[test]
#[ignore = "needs fuse"]
fn the_connection_limit_is_named() {
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &[("max.connections.per.ip", "3")]);
    let mut held = Vec::new();
    until("the limit is reached", || {
        let client = Client::connect(&broker.bootstrap()).ok();
        held.extend(client.and_then(|mut client| client.metadata().is_ok().then_some(client)));
        held.len() == 3
    });
    let (code, text) = status(&broker, &[]);
    assert!(
        code == Some(2) && text.contains("max.connections"),
        "{text}"
    );
}
