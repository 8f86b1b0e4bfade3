//! Real clusters that have lost `quorum-state`, or the disks of their controllers.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::wait::until;

const TIMEOUT: Duration = Duration::from_secs(90);
const REJECTION: &str = "lacks records that were committed";

fn node(home: &Path, id: usize) -> Setup {
    let home = home.join(id.to_string());
    Setup::new(Kind::Trialog, &home, &home.join("data"))
        .with("node.id", &id.to_string())
        .with("controller.quorum.election.timeout.ms", "500")
        .with("controller.quorum.fetch.timeout.ms", "1000")
        .with("broker.heartbeat.interval.ms", "200")
        .with("broker.session.timeout.ms", "2000")
}

/// Three formatted nodes that are brokers and voters.
fn voters(home: &Path, is_dynamic: bool) -> Vec<Setup> {
    let nodes = [1, 2, 3].map(|id| node(home, id));
    let list = |entry: &dyn Fn(usize, String) -> String| {
        let entries = (1..)
            .zip(&nodes)
            .map(|(id, node)| entry(id, node.controllers()));
        Vec::from_iter(entries).join(",")
    };
    let initial = list(&|id, address| format!("{id}@{address}:dHJpYWxvZy10ZXN0cy0{id}MQ"));
    let flag = format!("--initial-controllers={initial}");
    let servers = list(&|_, address| address);
    let fixed = list(&|id, address| format!("{id}@{address}"));
    let nodes = Vec::from_iter(nodes.map(|node| match is_dynamic {
        true => node.with_dynamic_quorum(&flag, &servers),
        false => node.with("controller.quorum.voters", &fixed),
    }));
    nodes.iter().for_each(Setup::format);
    nodes
}

fn start_together(nodes: &[Setup]) -> Vec<Broker> {
    thread::scope(|scope| {
        let starts = Vec::from_iter(nodes.iter().map(|node| scope.spawn(|| node.start())));
        Vec::from_iter(
            starts
                .into_iter()
                .map(|start| start.join().expect("it starts")),
        )
    })
}

fn metadata_dir(node: &Setup) -> PathBuf {
    node.data().join("__cluster_metadata-0")
}

fn remove(nodes: &[Setup], name: &str) {
    for node in nodes {
        fs::remove_file(metadata_dir(node).join(name)).expect("the file exists");
    }
}

fn log(node: &Setup) -> String {
    fs::read_to_string(node.data().with_file_name("broker.log")).unwrap_or_default()
}

fn recovers_from_deleted_state(is_dynamic: bool) {
    let home = tempfile::tempdir().expect("a home");
    let nodes = voters(home.path(), is_dynamic);
    let mut running = start_together(&nodes);
    let cli = Cli(nodes[0].bootstrap());
    cli.text("topic create t --partitions 1 --replication-factor 3");
    cli.pipe("produce t", "record\n");

    // Release 0.3.0 and Kafka leave no copy, so all voters are needed.
    running.clear();
    remove(&nodes, "quorum-state");
    remove(&nodes, "trialog-vote");
    running = start_together(&nodes);
    assert_eq!(cli.text("consume t --offset start --count 1"), "record\n");
    for node in &nodes {
        assert!(log(node).contains("quorum-state is missing. There is no usable copy"));
        until("the voter has written both files", || {
            ["quorum-state", "trialog-vote"].map(|name| metadata_dir(node).join(name).exists())
                == [true; 2]
        });
    }

    // With the copies a majority is enough.
    running.clear();
    remove(&nodes, "quorum-state");
    let _running = start_together(&nodes[..2]);
    cli.text("topic create u --partitions 1 --replication-factor 2");
    assert!(log(&nodes[0]).contains("quorum-state is missing. This node continues from the copy"));
}

#[test]
fn a_static_quorum_serves_again_after_quorum_state_is_deleted() {
    recovers_from_deleted_state(false);
}

#[test]
fn a_dynamic_quorum_serves_again_after_quorum_state_is_deleted() {
    recovers_from_deleted_state(true);
}

/// Starts controllers, which accept connections without a quorum, and waits for all `phrases` in the log of the first.
fn expect_outage(nodes: &[Setup], phrases: &[&str]) {
    let _running = Vec::from_iter(nodes.iter().map(Setup::start));
    until(&format!("the log has {phrases:?}"), || {
        phrases.iter().all(|phrase| log(&nodes[0]).contains(phrase))
    });
}

#[test]
fn the_log_names_voters_that_have_lost_their_disks() {
    let home = tempfile::tempdir().expect("a home");
    let nodes = voters(home.path(), false);
    drop(start_together(&nodes));
    fs::remove_dir_all(nodes[1].data()).expect("a log directory");
    nodes[1].format();
    let wiped = format!("Voter 2 at {} has lost its disk", nodes[1].controllers());
    let down = format!("Voter 3 at {} does not respond", nodes[2].controllers());
    let controllers = [0, 1].map(|at| nodes[at].clone().only_controller());
    expect_outage(&controllers, &[&wiped, &down, "`trialog recover`"]);
}

#[test]
fn the_log_names_a_changed_address_and_a_new_directory() {
    let home = tempfile::tempdir().expect("a home");
    let nodes = voters(home.path(), true);
    drop(start_together(&nodes));
    let moved = node(home.path(), 1)
        .only_controller()
        .with_dynamic_quorum("", &nodes[1].controllers());
    fs::remove_dir_all(nodes[1].data()).expect("a log directory");
    let replacement = node(home.path(), 2);
    replacement
        .with_dynamic_quorum("--no-initial-controllers", &moved.controllers())
        .format();
    let replaced = nodes[1].clone().only_controller();
    let address = format!(
        "changed from {} to {}",
        nodes[0].controllers(),
        moved.controllers()
    );
    let wiped = format!("Voter 2 at {} has lost its disk", nodes[1].controllers());
    expect_outage(&[moved, replaced], &[&address, &wiped, "`trialog recover`"]);
}

#[test]
fn a_broker_keeps_the_last_copy_of_the_metadata_until_the_operator_decides() {
    let home = tempfile::tempdir().expect("a home");
    let controller = node(home.path(), 1).only_controller();
    let voter = format!("1@{}", controller.controllers());
    let broker = node(home.path(), 2)
        .only_broker()
        .with("controller.quorum.voters", &voter);
    controller.format();
    broker.format();
    let mut running = controller.start();
    let mut survivor = broker.start();
    let cli = Cli(broker.bootstrap());
    cli.text("topic create orders --partitions 1");
    cli.pipe("produce orders", "record\n");

    running.kill();
    let original = home.path().join("original");
    fs::rename(controller.data(), &original).expect("a log directory");
    controller.format();
    running = controller.start();
    until("the broker rejects the controller", || {
        log(&broker).contains(REJECTION)
    });
    survivor.kill();
    let segment = metadata_dir(&broker).join("00000000000000000000.log");
    let content = || {
        let mut bytes = fs::read(&segment).expect("a segment");
        bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).expect("records"));
        bytes
    };
    let before = content();
    // Each restart gives the controller a later epoch and a longer log.
    for starts in 2..5 {
        let error = broker.try_start(TIMEOUT).err().expect("the broker exits");
        assert!(
            error.contains("exit status: 1") && error.contains("`trialog recover --from DIR`"),
            "{error}"
        );
        assert!(log(&broker).matches(REJECTION).count() >= starts, "{error}");
        assert_eq!(content(), before);
        running.kill();
        running = controller.start();
    }

    // The operator puts the original disk back.
    running.kill();
    fs::remove_dir_all(controller.data()).expect("a log directory");
    fs::rename(&original, controller.data()).expect("the original");
    running = controller.start();
    survivor = broker.start();
    assert_eq!(
        cli.text("consume orders --offset start --count 1"),
        "record\n"
    );
    assert!(!metadata_dir(&broker).join("trialog-diverged").exists());

    // The disk is lost again while the broker is down, after its epoch has passed 1. This time the operator gives the metadata up.
    survivor.kill();
    running.kill();
    fs::remove_dir_all(controller.data()).expect("a log directory");
    controller.format();
    let _running = controller.start();
    let error = broker.try_start(TIMEOUT).err().expect("the broker exits");
    assert!(error.contains("`trialog recover --join`"), "{error}");
    fs::rename(metadata_dir(&broker), home.path().join("discarded")).expect("the metadata log");
    let _survivor = broker.start();
    until("the partition is set aside", || {
        let mut entries = fs::read_dir(broker.data())
            .expect("a log directory")
            .flatten();
        entries.any(|entry| entry.file_name().to_string_lossy().ends_with("-stray"))
    });
}
