//! `trialog recover`, and `trialog status` around the loss of a voter's disk, on real processes.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use serde_json::json;
use trialog_tests::broker::{Kind, Setup, binary, start_together};
use trialog_tests::cli::{Cli, Outcome, Process, trialog};
use trialog_tests::wait::until;

const METADATA_LOG: &str = "__cluster_metadata-0";
const JOINING: &str = "--no-initial-controllers";

/// Node `id` with new ports. Its files are in `home/ID`.
fn node(home: &Path, id: i32) -> Setup {
    let home = home.join(id.to_string());
    Setup::new(Kind::Trialog, &home, &home.join("data"))
        .with("node.id", &id.to_string())
        .with("broker.session.timeout.ms", "3000")
        .with("broker.heartbeat.interval.ms", "200")
        .with("controller.quorum.election.timeout.ms", "300")
}

fn with_flag(nodes: &[Setup; 3], flag: &str) -> [Setup; 3] {
    let servers = nodes.each_ref().map(Setup::controllers).join(",");
    nodes
        .clone()
        .map(|node| node.with_dynamic_quorum(flag, &servers))
}

fn with_static_voters(nodes: [Setup; 3]) -> [Setup; 3] {
    let voters = (1..)
        .zip(&nodes)
        .map(|(id, node)| format!("{id}@{}", node.controllers()));
    let voters = Vec::from_iter(voters).join(",");
    nodes.map(|node| node.with("controller.quorum.voters", &voters))
}

/// Formats three voters of a dynamic quorum. The returned setups format a new disk.
fn dynamic_quorum(home: &Path) -> [Setup; 3] {
    let nodes = [1, 2, 3].map(|id| node(home, id));
    let list = (1..)
        .zip(&nodes)
        .map(|(id, node)| format!("{id}@{}:dHJpYWxvZy10ZXN0cy0{id}MQ", node.controllers()));
    let flag = format!("--initial-controllers={}", Vec::from_iter(list).join(","));
    with_flag(&nodes, &flag).iter().for_each(Setup::format);
    with_flag(&nodes, JOINING)
}

fn replace_disk(node: &Setup) {
    fs::remove_dir_all(node.data()).unwrap();
    node.format();
}

fn properties(node: &Setup) -> String {
    node.data()
        .with_file_name("server.properties")
        .display()
        .to_string()
}

/// Runs `trialog recover`, which must exit with `code` and print `message`.
#[track_caller]
fn recover(node: &Setup, flags: &[&str], code: i32, message: &str) -> String {
    let outcome = trialog(&[&["recover", "-c", &properties(node)], flags].concat());
    let (actual, output) = (outcome.code, outcome.text());
    assert!(
        actual == code && output.contains(message),
        "{actual}: {output}"
    );
    output
}

/// Waits until `trialog status` exits with `code` and prints `message`.
fn await_status(node: &Setup, code: i32, message: &str) -> String {
    let what = format!("status exits with {code} and prints: {message}");
    let holds = |status: &Outcome| status.code == code && status.text().contains(message);
    Cli(node.bootstrap()).await_status(&[], &what, holds).text()
}

fn await_health(node: &Setup) {
    await_status(node, 0, "healthy");
}

fn add_voters_2_and_3(cli: &Cli) {
    cli.text("cluster add-controller 2");
    assert_eq!(
        cli.json("cluster add-controller 3")["voters"],
        json!([1, 2, 3])
    );
}

/// Creates topic `t` on all three brokers, with one record.
fn write_before(nodes: &[Setup; 3]) {
    await_health(&nodes[0]);
    let cli = Cli(nodes[0].bootstrap());
    cli.text("topic create t --partitions 1 --replication-factor 3");
    cli.pipe("produce t", "before\n");
    await_status(&nodes[0], 0, "1 topic, 1 partition");
}

/// Appends a second record to `t`, and reads both.
fn write_and_read_after(cli: &Cli) {
    cli.pipe("produce t", "after\n");
    assert_eq!(
        cli.text("consume t --offset start --count 2"),
        "before\nafter\n"
    );
}

/// The entries of `dir` whose names have this prefix and suffix.
fn entries(dir: &Path, prefix: &str, suffix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().flatten().filter(|entry| {
        let name = entry.file_name().into_string().unwrap();
        name.starts_with(prefix) && name.ends_with(suffix)
    });
    entries.map(|entry| entry.path()).collect()
}

fn first_segment(log: &Path) -> Vec<u8> {
    fs::read(log.join("00000000000000000000.log")).unwrap()
}

fn backups(node: &Setup) -> Vec<PathBuf> {
    entries(node.data(), METADATA_LOG, "-stray")
}

#[test]
fn a_survivor_recovers_after_two_disks_are_lost() {
    let home = tempfile::tempdir().unwrap();
    let nodes = dynamic_quorum(home.path());
    let [one, two, three] = &nodes;
    let [survivor, lost @ ..] = start_together([one, two, three]);
    write_before(&nodes);
    let cli = Cli(one.bootstrap());
    cli.text("topic create pairs --partitions 3 --replication-factor 2");
    await_status(one, 0, "2 topics, 4 partitions");

    drop(lost);
    let status = await_status(one, 1, "The metadata quorum has no majority");
    assert!(status.contains("trialog recover"), "{status}");
    [two, three].into_iter().for_each(replace_disk);
    let waiting = Process::spawn(Command::new(binary()).args(["start", &properties(two)]));
    await_status(one, 1, "Node 2 accepts connections, but has not joined");
    drop(waiting);
    recover(one, &["--yes"], 1, "a running node holds the lock");
    drop(survivor);
    let restarted = Process::spawn(Command::new(binary()).args(["start", &properties(one)]));
    let status = await_status(one, 2, "has found no metadata quorum");
    assert!(status.contains("trialog recover"), "{status}");
    drop(restarted);

    let old_log = first_segment(&one.data().join(METADATA_LOG));
    recover(
        one,
        &["--dry-run"],
        0,
        "Broker 1 has no replica of 1 partition: pairs-",
    );
    recover(one, &[], 64, "Pass --yes");
    assert_eq!(backups(one), Vec::<PathBuf>::new());
    recover(one, &["--yes"], 0, "What may be lost");
    assert_eq!(first_segment(&backups(one)[0]), old_log);

    let [survivor] = start_together([one]);
    assert_eq!(cli.text("consume t --offset start --count 1"), "before\n");
    let _replaced = start_together([two, three]);
    add_voters_2_and_3(&cli);
    cli.text("topic alter pairs -X unclean.leader.election.enable=true");
    await_health(one);
    drop(survivor);
    write_and_read_after(&Cli(two.bootstrap()));
}

#[test]
fn old_static_voters_keep_their_newer_metadata_until_they_are_made_to_join() {
    let home = tempfile::tempdir().unwrap();
    let nodes = with_static_voters([1, 2, 3].map(|id| node(home.path(), id)));
    nodes.iter().for_each(Setup::format);
    let [one, two, three] = &nodes;
    let [survivor, others @ ..] = start_together([one, two, three]);
    write_before(&nodes);
    drop(survivor);
    await_status(two, 1, "Node 1 is down");
    let cli = Cli(two.bootstrap());
    cli.text("topic create late --partitions 1 --replication-factor 2");
    cli.pipe("produce late", "late\n");
    recover(one, &["--yes"], 1, "other nodes are running");
    drop(others);

    recover(two, &["--dry-run"], 0, "Topics:       2");
    recover(one, &["--yes"], 0, "The quorum becomes dynamic");
    let _survivor = start_together([one]);
    // Together they are a majority of the old voters.
    thread::scope(|scope| {
        for old in [two, three] {
            scope.spawn(move || {
                for _ in 0..2 {
                    let outcome = trialog(&["start", &properties(old)]);
                    let (code, log) = (outcome.code, outcome.text());
                    assert!(code != 0 && log.contains("trialog recover --join"), "{log}");
                }
            });
        }
    });
    for old in [two, three] {
        recover(old, &["--join", "--yes"], 0, "Topics:       2");
        assert_eq!(backups(old).len(), 1);
    }
    let _joined = start_together([two, three]);
    let cli = Cli(one.bootstrap());
    add_voters_2_and_3(&cli);
    await_health(one);
    write_and_read_after(&cli);
    until("the log of the lost topic is set aside", || {
        entries(two.data(), "late-0", "-stray").len() == 1
    });
    assert!(!first_segment(&entries(two.data(), "late-0", "-stray")[0]).is_empty());
}

#[test]
fn a_quorum_recovers_after_all_addresses_change() {
    let home = tempfile::tempdir().unwrap();
    let nodes = dynamic_quorum(home.path());
    let running = start_together(nodes.each_ref());
    write_before(&nodes);
    drop(running);

    // With all disks intact, `controller.quorum.voters` can supply the new addresses.
    let nodes = with_static_voters([1, 2, 3].map(|id| node(home.path(), id)));
    let running = start_together(nodes.each_ref());
    await_health(&nodes[0]);
    drop(running);

    let nodes = with_flag(&[1, 2, 3].map(|id| node(home.path(), id)), JOINING);
    let [one, two, three] = &nodes;
    // The file still has the previous address, which the node corrects when it starts.
    recover(one, &["--yes"], 0, "Recovered");
    for other in [two, three] {
        recover(other, &["--join", "--yes"], 0, "can join");
    }
    let _running = start_together([one, two, three]);
    let cli = Cli(one.bootstrap());
    add_voters_2_and_3(&cli);
    await_health(one);
    write_and_read_after(&cli);
}

#[test]
fn a_wiped_controller_recovers_from_a_broker() {
    let home = tempfile::tempdir().unwrap();
    let controller = node(home.path(), 1).only_controller();
    let voters = format!("1@{}", controller.controllers());
    let broker = node(home.path(), 2)
        .only_broker()
        .with("controller.quorum.voters", &voters);
    [&controller, &broker].into_iter().for_each(Setup::format);
    let running = start_together([&controller, &broker]);
    let cli = Cli(broker.bootstrap());
    cli.text("topic create t --partitions 1");
    cli.pipe("produce t", "before\n");
    drop(running);
    replace_disk(&controller);

    recover(&controller, &["--yes"], 1, "--from");
    recover(
        &controller,
        &["--join", "--yes"],
        78,
        "no other quorum to join",
    );
    recover(&broker, &["--yes"], 1, "A broker cannot vote");
    let from = broker.data().display().to_string();
    recover(
        &controller,
        &["--yes", "--from", &from],
        0,
        "The quorum stays static",
    );
    recover(&broker, &["--join", "--yes"], 0, "can join");
    let _running = start_together([&controller, &broker]);
    write_and_read_after(&cli);
    await_health(&broker);
}

/// A repeated producer id would make the broker drop the third record as a duplicate of the second.
#[test]
fn a_second_recovery_from_an_old_copy_repeats_no_producer_id() {
    let home = tempfile::tempdir().unwrap();
    let only = node(home.path(), 1);
    only.format();
    let cli = Cli(only.bootstrap());
    let run = |record: &str| {
        let [mut running] = start_together([&only]);
        cli.text("topic create t --partitions 1 --if-not-exists");
        cli.pipe("produce t", record);
        assert!(running.stop().0.success());
    };
    run("a\n");
    let old = home.path().join("old");
    let mut copy = std::process::Command::new("cp");
    assert!(
        copy.arg("-a")
            .args([only.data(), &old])
            .status()
            .unwrap()
            .success()
    );
    recover(&only, &["--yes"], 0, "Recovered");
    run("b\n");
    recover(
        &only,
        &["--yes", "--from", &old.display().to_string()],
        0,
        "Recovered",
    );
    run("c\n");
    let _running = start_together([&only]);
    assert_eq!(
        cli.text("consume t --offset start --until end"),
        "a\nb\nc\n"
    );
}

#[test]
fn a_recovery_drops_a_torn_tail_and_can_be_repeated() {
    let home = tempfile::tempdir().unwrap();
    let only = node(home.path(), 1);
    only.format();
    let [mut running] = start_together([&only]);
    let cli = Cli(only.bootstrap());
    cli.text("topic create t --partitions 1");
    cli.pipe("produce t", "before\n");
    assert!(running.stop().0.success());
    let log = only.data().join(METADATA_LOG);
    let segment = fs::File::options()
        .append(true)
        .open(&entries(&log, "", ".log")[0]);
    segment.unwrap().write_all(&[7; 100]).unwrap();
    // An interrupted recovery leaves such a directory.
    fs::create_dir(only.data().join(format!("{METADATA_LOG}.recovery-1-stray"))).unwrap();

    recover(&only, &["--yes"], 0, "Warning: the log is torn or corrupt");
    recover(&only, &["--yes"], 0, "offset 999999999999");
    assert_eq!(backups(&only).len(), 3);
    drop(start_together([&only]));
    let _running = start_together([&only]);
    write_and_read_after(&cli);
}

#[test]
fn status_is_healthy_as_soon_as_a_voters_disk_is_replaced() {
    let home = tempfile::tempdir().unwrap();
    let nodes = dynamic_quorum(home.path());
    let mut running = start_together(nodes.each_ref()).map(Some);
    await_health(&nodes[0]);
    let status = Cli(nodes[0].bootstrap()).status(&["--json"]).json();
    let leader = status["active_controller"].as_u64().unwrap() as usize;
    // Only a leader that stays remembers the previous disk.
    let (kept, id) = (&nodes[leader - 1], leader % 3 + 1);
    running[id - 1] = None;
    replace_disk(&nodes[id - 1]);
    let _replaced = start_together([&nodes[id - 1]]);
    await_status(kept, 1, "has a new metadata directory");
    let cli = Cli(kept.bootstrap());
    cli.text(&format!("cluster remove-controller {id}"));
    cli.text(&format!("cluster add-controller {id}"));
    // The wait ends long before the leader forgets the previous disk, after 300 s.
    await_health(kept);
}
