//! The README's commands, run as they stand there, but for their ports: what people copy first must work.

use std::io::{BufRead, BufReader, Read};
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use kafka_protocol::records::Compression;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use trialog_tests::broker::{binary, finish, free_port, root};
use trialog_tests::client::{Client, PLAIN, batch};

/// Seeds take most of it, in a build without optimization.
const PATIENCE: Duration = Duration::from_secs(300);

/// What stands for cargo: it has built the binary, and runs it.
const CARGO: &str = r#"#!/bin/sh
case "$*" in
"build --release") ;;
"run --release -- "*) shift 3; exec target/release/trialog "$@" ;;
*) exit 64 ;;
esac
"#;

/// What is fenced in the README, in its order.
fn blocks() -> Vec<String> {
    let readme = std::fs::read_to_string(root().join("README.md")).expect("the README");
    let parts = readme.split("```\n").skip(1).step_by(2);
    parts.map(str::to_owned).collect()
}

/// The block that begins so.
fn block(start: &str) -> String {
    let found = blocks().into_iter().find(|block| block.starts_with(start));
    found.unwrap_or_else(|| panic!("the README shows `{start}`"))
}

/// A directory that looks like a clone in which the release was built.
fn clone() -> tempfile::TempDir {
    let home = tempfile::tempdir().expect("a home");
    let path = home.path();
    std::fs::create_dir_all(path.join("target/release")).expect("made");
    symlink(binary(), path.join("target/release/trialog")).expect("linked");
    std::fs::create_dir(path.join("tools")).expect("made");
    std::fs::write(path.join("tools/cargo"), CARGO).expect("written");
    let executable = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(path.join("tools/cargo"), executable).expect("ours");
    home
}

fn shell(home: &Path, text: &str) -> Command {
    let path = std::env::var("PATH").expect("a path");
    let mut command = Command::new("sh");
    command.args(["-ec", text]).current_dir(home);
    command.env("PATH", format!("{}/tools:{path}", home.display()));
    command
}

/// Runs commands to their end, which must be good; what they print.
fn run(home: &Path, text: &str) -> String {
    let (status, out, err) = finish(&mut shell(home, text), PATIENCE);
    assert!(status.success(), "{text}: {status}\n{out}{err}");
    out
}

/// A node in the foreground of a shell.
struct Node(Child);

impl Node {
    /// Begins `line`; what it prints to standard output.
    fn begin(home: &Path, line: &str) -> (Node, BufReader<ChildStdout>) {
        let mut command = shell(home, &format!("exec {line}"));
        command.env("TRIALOG_DEV_PORT", "0");
        command.stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().expect("it starts");
        let out = BufReader::new(child.stdout.take().expect("a pipe"));
        (Node(child), out)
    }

    fn ends_at(mut self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).expect("our child");
        assert_eq!(self.0.wait().expect("it ends").code(), Some(0));
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A record goes in and comes out; `before` are there already.
fn is_used(address: &str, before: usize) {
    let connected = (0..1000).find_map(|_| {
        std::thread::sleep(Duration::from_millis(20));
        let mut client = Client::connect(address).ok()?;
        client.serves(false).then_some(client)
    });
    let mut client = connected.expect("it serves");
    if before == 0 {
        client.create_topic("t", 1, &[]).expect("a topic");
    }
    let batch = batch(&[b"hello".to_vec()], PLAIN, Compression::None);
    let produced = client.produce("t", 0, -1, batch).expect("an answer");
    assert_eq!(produced, (0, before as i64));
    let read = client.read_all("t", 0).expect("the records");
    assert_eq!(read.len(), before + 1);
}

#[test]
fn every_block_is_run_here_or_runs_these_tests() {
    let blocks = blocks();
    let starts: Vec<&str> = blocks
        .iter()
        .filter_map(|block| block.lines().next())
        .collect();
    assert_eq!(
        starts,
        [
            "cargo run --release -- dev -X num.partitions=4",
            "seq 1000 | sed 's/.*/&:hello &/' | kcat -b 127.0.0.1:9092 -P -K : -t greetings",
            "cargo run --release -- sim run --seeds 1..20",
            "cargo run --release -- sim replay 7",
            "cargo run --release -- dev -n 3",
            "target/release/trialog dev kill 2",
            "cargo build --release",
            "for n in 1 2 3; do",
            // It needs Apache Kafka: `oracle/features.rs` runs it.
            "kafka-features.sh --bootstrap-server 127.0.0.1:9092 downgrade --feature transaction.version=0 --feature share.version=0 --feature streams.version=0",
            "target/release/trialog start server.properties --record recording",
        ]
    );
}

#[test]
fn a_node_is_formatted_started_recorded_and_replayed() {
    let home = clone();
    let port = free_port();
    let (address, home) = (format!("127.0.0.1:{port}"), home.path());
    let text = block("cargo build --release");
    let text = text
        .replace("9092", &port.to_string())
        .replace("9093", &free_port().to_string());
    let (prepare, start) = text.trim_end().rsplit_once('\n').expect("lines");
    let out = run(home, prepare);
    assert!(out.starts_with("Formatted data for cluster "), "{out}");
    let (node, _) = Node::begin(home, start);
    is_used(&address, 0);
    node.ends_at(Signal::TERM);

    let text = block("target/release/trialog start server.properties --record recording");
    let (start, replay) = text.trim_end().split_once('\n').expect("two lines");
    let (node, _) = Node::begin(home, start);
    is_used(&address, 1);
    node.ends_at(Signal::TERM);
    let out = run(home, replay);
    assert!(out.contains("effects as recorded by release"), "{out}");
}

/// Four digits that make free ports behind a 1, a 2 and a 3, and those after them do, too.
fn free_suffix() -> u16 {
    let free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let first = free_port() % 4000;
    let mut suffixes = (0..4000).map(|nth| 1000 + (first + nth) % 4000);
    let all_free = |suffix: &u16| {
        let ports = (1..=3).flat_map(|n| [n * 10_000 + suffix, n * 10_000 + suffix + 1]);
        ports.into_iter().all(free)
    };
    suffixes.find(all_free).expect("free ports")
}

#[test]
fn three_nodes_are_one_cluster() {
    let home = clone();
    let suffix = free_suffix();
    let text = block("for n in 1 2 3; do");
    let text = text
        .replace("9092", &format!("{suffix:04}"))
        .replace("9093", &format!("{:04}", suffix + 1));
    let mut command = shell(home.path(), &format!("{text}wait"));
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut nodes = command.process_group(0).spawn().expect("it starts");
    let brokers = |n: u16| {
        let address = format!("127.0.0.1:{}", n * 10_000 + suffix);
        let metadata = Client::connect(&address).and_then(|mut client| client.metadata());
        metadata.map_or(0, |metadata| metadata.brokers.len())
    };
    let together = (0..3000).any(|_| {
        std::thread::sleep(Duration::from_millis(20));
        (1..=3).all(|n| brokers(n) == 3)
    });
    kill_process_group(Pid::from_child(&nodes), Signal::KILL).expect("our children");
    nodes.wait().expect("it ends");
    assert!(together, "each knows all three");
}

#[test]
fn a_node_to_develop_against_greets() {
    let home = clone();
    let (node, mut out) = Node::begin(home.path(), block("cargo run --release -- dev").trim_end());
    let mut line = String::new();
    out.read_line(&mut line).expect("text");
    let address = line.trim_end().strip_prefix("bootstrap.servers=");
    let address = address.expect("the address first");
    is_used(address, 0);
    // `-e`: a reader that ends where the topic does.
    let share = block("seq 1000").replace("127.0.0.1:9092", address);
    let read = run(home.path(), &share.replace(" -G ", " -q -e -G "));
    let greetings = read.lines().filter(|line| line.starts_with("hello "));
    assert_eq!(greetings.count(), 1000, "{read}");
    node.ends_at(Signal::INT);
    let mut rest = String::new();
    out.read_to_string(&mut rest).expect("text");
    assert!(rest.contains("Data: ") && rest.contains("Try:"), "{rest}");
}

#[test]
fn a_node_of_a_cluster_is_killed_and_comes_back() {
    let home = clone();
    let (cluster, mut out) = Node::begin(
        home.path(),
        block("cargo run --release -- dev -n").trim_end(),
    );
    let mut line = String::new();
    out.read_line(&mut line).expect("text");
    assert_eq!(line.matches("127.0.0.1:").count(), 3, "{line}");
    let text = block("target/release/trialog dev kill 2");
    let lines: Vec<&str> = text.lines().collect();
    let [kill, status, restart] = lines[..] else {
        panic!("three commands: {text}");
    };
    run(home.path(), kill);
    let (code, out, err) = finish(&mut shell(home.path(), status), PATIENCE);
    assert_eq!(code.code(), Some(1), "something is wrong: {out}{err}");
    assert!(out.contains("Broker 2 "), "{out}");
    let out = run(home.path(), restart);
    assert!(out.contains("node 2 serves clients"), "{out}");
    cluster.ends_at(Signal::INT);
}

#[test]
fn seeds_are_run_replayed_and_broken() {
    let home = clone();
    let seeds = block("cargo run --release -- sim run");
    let (seeds, _) = seeds.split_once("tests/run").expect("these tests");
    let out = run(home.path(), seeds);
    assert!(
        out.contains("20 seeds: 20 passed, 0 violated, 0 inconclusive"),
        "{out}"
    );
    let out = run(home.path(), &block("cargo run --release -- sim replay"));
    assert!(out.contains("\nseed 7: passed, hash "), "{out}");
    let found = out
        .lines()
        .any(|line| line.trim_start().starts_with("AckBeforeSync "));
    assert!(found, "{out}");
    assert!(out.contains("seeds: 0 violated"), "{out}");
}

#[test]
fn the_feature_levels_are_those_that_a_node_accepts() {
    let readme = std::fs::read_to_string(root().join("README.md")).expect("the README");
    for feature in trialog_core::metadata::features::SUPPORTED {
        let row = format!("| `{}` | {} to {} ", feature.name, feature.min, feature.max);
        assert!(readme.contains(&row), "{row}");
    }
}
