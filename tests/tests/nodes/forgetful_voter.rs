//! A voter that returns with its directory id, but without the metadata that it helped to commit.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use trialog_tests::broker::{Kind, Setup, binary, start_together};
use trialog_tests::cli::{Cli, Process, trialog};
use trialog_tests::process::run;
use trialog_tests::wait::{TIMEOUT, until};

/// Three formatted voters of a dynamic quorum. Their wait after a restart is too short to matter.
fn voters(home: &Path) -> [Setup; 3] {
    let nodes = [1, 2, 3].map(|id| {
        let home = home.join(id.to_string());
        Setup::new(Kind::Trialog, &home, &home.join("data")).with_all(&[
            ("node.id", &id.to_string()),
            ("controller.quorum.election.timeout.ms", "300"),
            ("controller.quorum.election.backoff.max.ms", "300"),
            ("broker.heartbeat.interval.ms", "200"),
            ("broker.session.timeout.ms", "2000"),
            ("trialog.leader.verification.timeout.ms", "1000"),
        ])
    });
    let list = (1..)
        .zip(&nodes)
        .map(|(id, node)| format!("{id}@{}:dHJpYWxvZy10ZXN0cy0{id}MQ", node.controllers()));
    let flag = format!("--initial-controllers={}", Vec::from_iter(list).join(","));
    let servers = nodes.each_ref().map(Setup::controllers).join(",");
    let nodes = nodes.map(|node| node.with_dynamic_quorum(&flag, &servers));
    nodes.iter().for_each(Setup::format);
    nodes
}

fn metadata_log(node: &Setup) -> PathBuf {
    node.data().join("__cluster_metadata-0")
}

fn backup(node: &Setup) -> PathBuf {
    node.home().join("backup")
}

/// Runs the cluster until all voters have a record of their votes, and kills it.
fn run_once(nodes: &[Setup; 3]) {
    let _running = start_together(nodes.each_ref());
    until("every voter has saved its state", || {
        let has_files = |node| {
            ["quorum-state", "trialog-vote"].map(|name| metadata_log(node).join(name).exists())
        };
        nodes.each_ref().map(has_files) == [[true; 2]; 3]
    });
}

/// Node 2 is backed up. Nodes 1 and 2 then fill a topic while node 3 is down, and are killed.
fn commit_without_node_3(nodes: &[Setup; 3]) {
    let [one, two, _] = nodes;
    run_once(nodes);
    let mut copy = Command::new("cp");
    run(copy.arg("-a").arg(two.data()).arg(backup(two)), TIMEOUT);
    let _running = start_together([one, two]);
    let cli = Cli(one.bootstrap());
    until("broker 3 is fenced", || {
        cli.status(&[]).text().contains("Node 3 is down")
    });
    cli.text("topic create t --partitions 1 --replication-factor 2 -X min.insync.replicas=2");
    cli.pipe("produce t", "record\n");
}

fn restore(node: &Setup, flag: &str) {
    fs::remove_dir_all(node.data()).expect("a log directory");
    let mut copy = Command::new("cp");
    run(copy.arg(flag).arg(backup(node)).arg(node.data()), TIMEOUT);
}

/// Starts nodes 2 and 3, and waits until node 2 reports that they have elected no leader.
fn start_without_quorum(nodes: &[Setup; 3], cause: &str) -> [Process; 2] {
    let running = [&nodes[1], &nodes[2]]
        .map(|node| Process::spawn(Command::new(binary()).arg("start").arg(node.config())));
    until(&format!("node 2 logs: {cause}"), || {
        (running[0].stdout() + &running[0].stderr()).contains(cause)
    });
    running
}

fn the_topic_survives(lose: impl FnOnce(&Setup), cause: &str) {
    let home = tempfile::tempdir().expect("a home");
    let nodes = voters(home.path());
    commit_without_node_3(&nodes);
    lose(&nodes[1]);
    let _waiting = start_without_quorum(&nodes, cause);
    let mut intact = nodes[0].start();
    let cli = Cli(nodes.each_ref().map(Setup::bootstrap).join(","));
    assert_eq!(cli.text("consume t --offset start --count 1"), "record\n");

    // Node 2 has caught up, and counts again.
    cli.await_health();
    intact.kill();
    cli.text("topic create u --partitions 1 --replication-factor 2");
}

#[test]
fn a_voter_that_is_formatted_again_waits_for_the_intact_one() {
    let format_again = |node: &Setup| {
        fs::remove_dir_all(node.data()).expect("a log directory");
        node.format();
    };
    the_topic_survives(format_again, "This node has no metadata yet");
}

#[test]
fn a_voter_without_its_metadata_log_waits_for_the_intact_one() {
    let remove_log = |node: &Setup| fs::remove_dir_all(metadata_log(node)).expect("a log");
    the_topic_survives(remove_log, "This node has no metadata yet");
}

#[test]
fn a_restored_voter_waits_for_the_intact_one() {
    the_topic_survives(|node| restore(node, "-a"), "it waits for 1.");
}

#[test]
fn recover_ends_the_wait_for_a_voter_that_is_lost() {
    let home = tempfile::tempdir().expect("a home");
    let nodes = voters(home.path());
    let [_, two, three] = &nodes;
    run_once(&nodes);
    fs::rename(two.data(), backup(two)).expect("a log directory");
    fs::create_dir(two.data()).expect("an empty directory");
    // This copy does not even keep the modification times.
    restore(two, "-r");
    drop(start_without_quorum(&nodes, "run `trialog recover`"));

    for (node, flags) in [(two, &["--yes"][..]), (three, &["--yes", "--join"])] {
        let file = node.config().display().to_string();
        let outcome = trialog(&[&["recover", "-c", &file], flags].concat());
        assert_eq!(outcome.code, 0, "{}", outcome.text());
    }
    let _running = start_together([two, three]);
    let cli = Cli(two.bootstrap());
    cli.text("cluster add-controller 3");
    cli.text("topic create t --partitions 1 --replication-factor 2");
}

#[test]
fn intact_voters_with_new_inode_numbers_need_only_a_majority() {
    let home = tempfile::tempdir().expect("a home");
    let nodes = voters(home.path());
    run_once(&nodes);
    let [_, two, three] = &nodes;
    for node in [two, three] {
        // A test cannot renumber an inode, so it changes the number that the voter remembers.
        let path = metadata_log(node).join("trialog-vote");
        let text = fs::read_to_string(&path).expect("the copy");
        let (before, after) = text.split_once("\"fingerprint\":").expect("a fingerprint");
        let rest = after.trim_start_matches(|c: char| c.is_ascii_digit());
        fs::write(&path, format!("{before}\"fingerprint\":1{rest}")).expect("written");
    }
    let _running = start_together([two, three]);
    Cli(two.bootstrap()).text("topic create t --partitions 1 --replication-factor 2");
}
