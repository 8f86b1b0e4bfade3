//! `trialog cluster drain` and `rebalance` when a broker dies during a move.

use std::process::Command;

use trialog_tests::broker::binary;
use trialog_tests::cli::{Cli, Process};
use trialog_tests::cluster::Cluster;
use trialog_tests::wait::until;

const PROPERTIES: &[(&str, &str)] = &[
    // A fetch returns one batch, so that a move cannot end before its throttle applies.
    ("replica.fetch.max.bytes", "1024"),
    ("broker.heartbeat.interval.ms", "500"),
    ("broker.session.timeout.ms", "5000"),
];

/// Starts a command that waits 5 s for a broker to return. Its moves take minutes.
fn start(cli: &Cli, command: &str) -> Process {
    let arguments = format!(
        "cluster {command} -y --throttle 1kB --timeout 5s -b {}",
        cli.0
    );
    Process::spawn(Command::new(binary()).args(arguments.split(' ')))
}

/// The replicated bytes of each progress line.
fn progress(command: &Process) -> Vec<String> {
    let stderr = command.stderr();
    let lines = stderr.lines().filter(|line| line.contains("moves done"));
    let amounts = lines.filter_map(|line| line.strip_prefix("trialog: ")?.split(" of ").next());
    amounts.map(str::to_owned).collect()
}

fn await_progress(command: &Process) {
    until("the new replica has data", || {
        progress(command).iter().any(|bytes| bytes != "0 B")
    });
}

#[test]
fn a_move_that_loses_its_source_or_target_names_the_partition_and_fails() {
    let mut cluster = Cluster::start_separate(1, PROPERTIES);
    let cli = &cluster.cli();
    cli.text("topic create t -p 1 -r 1");
    for _ in 0..10 {
        cli.pipe("produce t", "x".repeat(1000));
    }
    cli.pipe("produce t", "x".repeat(500_000));
    cli.pipe("produce t", "last");
    let leader = || cli.json("topic describe t")["partitions"][0]["leader"].as_u64();
    let source = leader().expect("a leader") as usize;

    let drain = format!("drain {source}");
    let plan = || cli.json(&format!("cluster {drain} --dry-run"))["moves"][0].clone();
    let mut first = start(cli, &drain);
    await_progress(&first);
    assert!(plan()["bytes"].as_u64() > Some(510_000));
    cluster.kill(source - 1);
    let no_leader = format!("t-0 cannot move without a leader: the data is on broker {source}");
    first.fails(1, &format!("{no_leader}. Any other moves are complete"));

    // The part that the new replica has is not the size of the partition.
    let mut second = start(cli, &drain);
    second.fails(1, &no_leader);
    assert!(second.stdout().contains("(size unknown)"));
    assert!(second.stderr().contains("(1 of unknown size)"));
    assert_eq!(plan()["size_known"], false);

    cluster.restart(source - 1);
    cli.text(&format!("cluster {drain} -y --throttle none"));
    let owner = leader().expect("a leader") as usize;
    assert_ne!(owner, source);
    assert_eq!(cli.text("consume t -e").lines().count(), 12);

    let rebalance = "rebalance --replication-factor 2";
    let mut third = start(cli, rebalance);
    await_progress(&third);
    let moving = cli.json(&format!("cluster {rebalance} --dry-run"));
    let targets = moving["moves"][0]["to"]
        .as_array()
        .expect("replicas")
        .iter();
    let mut targets = targets.map(|id| id.as_u64().expect("an id") as usize);
    let target = targets.find(|id| *id != owner).expect("a new replica");
    cluster.kill(target - 1);
    third.fails(
        1,
        &format!("t-0 cannot move to the offline replica on broker {target}. Any other"),
    );
    assert_ne!(progress(&third).last().expect("a line"), "0 B");
}
