//! No extreme number from outside makes a node or `trialog dump` panic. [`trialog_tests::extremes`]
//! generates the cases, and says how to run all of them.

use std::process::Command;

use trialog_tests::broker::binary;
use trialog_tests::extremes::{Sweep, batches, files, properties, requests};

#[test]
fn in_the_requests_of_clients() {
    Sweep::run(8, requests::of_clients);
}

#[test]
fn in_the_messages_of_peers() {
    Sweep::run(20, requests::of_peers);
}

#[test]
fn in_batches() {
    Sweep::run(8, batches::produced);
}

#[test]
fn in_the_files_of_a_node() {
    Sweep::run(60, files::at_start);
}

#[test]
fn in_the_files_of_a_dump() {
    Sweep::run(150, |sweep| files::offline(sweep, dump));
}

#[test]
fn in_static_properties() {
    Sweep::run(12, properties::at_start);
}

#[test]
fn in_dynamic_properties_and_quotas() {
    Sweep::run(4, properties::dynamic);
}

/// Prints the changed file and verifies the log directory. Returns whether that is intact.
fn dump(tree: &files::Tree, changed: &str) -> bool {
    let dir = tempfile::tempdir().unwrap();
    for (path, content) in tree {
        let path = dir.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    let succeeds = |arguments: &[&str]| {
        let mut command = Command::new(binary());
        let output = command.current_dir(&dir).args(arguments).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        let has_crashed = output.status.code().is_none() || stderr.contains("panicked");
        assert!(!has_crashed, "{arguments:?}: {stderr}");
        output.status.success()
    };
    succeeds(&["dump", changed]);
    succeeds(&["dump", "--verify", "."])
}
