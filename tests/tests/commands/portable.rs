//! The commands with the portable system calls, which macOS uses.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use trialog_tests::broker::binary;
use trialog_tests::cli::{Process, start_dev};
use trialog_tests::wait::until;

fn command(home: &Path, arguments: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(arguments.split(' ')).current_dir(home);
    command.env("TRIALOG_PLATFORM", "portable");
    command
}

fn run(home: &Path, arguments: &str) -> String {
    let mut process = Process::spawn(&mut command(home, arguments));
    assert_eq!(process.wait(), 0, "{arguments}");
    process.stdout()
}

/// Starts a supervised node, and returns its supervisor and its address.
fn start(home: &Path) -> (Process, String) {
    let (dev, greeting) = start_dev(&mut command(home, "dev -n 1 --port 0 --data data"));
    (dev, greeting.bootstrap)
}

#[test]
fn a_node_keeps_its_records_and_dies_with_its_supervisor() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let (dev, address) = start(home);
    let mut producer = Process::spawn(&mut command(home, &format!("produce t -b {address}")));
    producer.write("kept\n");
    assert_eq!(producer.wait(), 0);
    run(home, "dev kill 1");
    run(home, "dev restart 1");
    assert_eq!(run(home, &format!("consume t -e -b {address}")), "kept\n");
    Process::spawn(&mut command(home, "dev -n 1 --port 0")).fails(1, "already running");

    drop(dev);
    until("the node exits", || TcpStream::connect(&address).is_err());
    // The killed supervisor has left its socket file.
    let (mut dev, address) = start(home);
    assert_eq!(run(home, &format!("consume t -e -b {address}")), "kept\n");
    assert!(run(home, "dev stop").starts_with("Stopped the cluster."));
    assert_eq!(dev.wait(), 0);
}

#[test]
fn options_that_need_linux_are_rejected() {
    let home = tempfile::tempdir().unwrap();
    let spawn = |arguments| Process::spawn(&mut command(home.path(), arguments));
    spawn("dev --port 0 --io uring").fails(1, "only portable system calls");
    spawn("chaos --instances 2 -- true").fails(64, "--instances needs Linux");
    Process::spawn(command(home.path(), "random-uuid").env("TRIALOG_PLATFORM", "mac"))
        .fails(64, "must be native or portable");
}
