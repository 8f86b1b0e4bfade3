//! Kafka Streams counts words exactly once through faults, in a classic group and in a streams group.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use trialog_tests::broker::{java, root};
use trialog_tests::cli::{Cli, Process};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::crashfs::{CrashFs, Plan};
use trialog_tests::guide;
use trialog_tests::links::Links;
use trialog_tests::wait::{Wait, until};

const PROPERTIES: [(&str, &str); 11] = [
    ("broker.session.timeout.ms", "3000"),
    ("broker.heartbeat.interval.ms", "500"),
    ("default.replication.factor", "3"),
    ("group.streams.min.heartbeat.interval.ms", "500"),
    ("group.streams.min.session.timeout.ms", "6000"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "3"),
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.min.isr", "2"),
];

/// Feeds the word count, and compares its output with the words that it was fed.
struct Words {
    cli: Cli,
    fed: BTreeMap<String, u64>,
    lines: u64,
}

impl Words {
    fn create(cluster: &Cluster) -> Words {
        let cli = cluster.cli();
        for topic in ["lines", "counts"] {
            cli.text(&format!("topic create {topic} --partitions 3"));
        }
        Words {
            cli,
            fed: BTreeMap::new(),
            lines: 0,
        }
    }

    fn feed(&mut self) {
        let mut text = String::new();
        for line in self.lines..self.lines + 500 {
            let words = [line % 7, 7 + line % 13, 20 + line % 31].map(|n| format!("word{n}"));
            text += &(words.join(" ") + "\n");
            for word in words {
                *self.fed.entry(word).or_default() += 1;
            }
        }
        self.lines += 500;
        self.cli.pipe("produce lines", text);
    }

    /// The last committed count of each word. Counts only grow, and never beyond the input.
    fn counted(&self) -> BTreeMap<String, u64> {
        let output = self
            .cli
            .text(r"consume counts --read-committed --exit --format %k=%v\n");
        let mut counts = BTreeMap::new();
        for (word, count) in output.lines().filter_map(|line| line.split_once('=')) {
            let count: u64 = count.parse().expect("a number");
            let before = counts.insert(word.to_owned(), count).unwrap_or(0);
            assert!(
                before < count && count <= self.fed[word],
                "{word}: {count} after {before}, of {}",
                self.fed[word]
            );
        }
        counts
    }

    fn await_exact_counts(&self) {
        Wait::SLOW
            .every_ms(500)
            .until("the counts are exact", || self.counted() == self.fed);
    }
}

#[test]
#[ignore = "needs fuse, kafka"]
fn kafka_streams_counts_exactly_through_kills_and_a_power_cut() {
    let began = Instant::now();
    let home = tempfile::tempdir().expect("a directory");
    let mut disk =
        CrashFs::mount().expect("the crash file system mounts: /dev/fuse and fusermount3");
    let mut links = Links::default();
    let mut cluster = Cluster::start_apart(&disk.path(), &mut links, &PROPERTIES);
    let mut words = Words::create(&cluster);
    let cli = Cli(words.cli.0.clone());
    // The next instance takes over soon after one is killed.
    let timeouts = ["session.timeout.ms=6000", "heartbeat.interval.ms=1000"];
    let start_application = || start_instance(&cli, home.path(), &timeouts);
    let mut application = start_application();
    for round in 0..NODES + 3 {
        words.feed();
        words.await_exact_counts();
        println!(
            "{:5.1} s: exact before round {round}",
            began.elapsed().as_secs_f64()
        );
        // Each fault comes while this input is being processed.
        words.feed();
        std::thread::sleep(Duration::from_millis(round as u64 * 70 % 200));
        match round {
            0..NODES => {
                cluster.kill(round);
                words.feed();
                cluster.restart(round);
            }
            NODES => {
                let power_cut = disk.power_cut(Plan::lost(), || cluster.kill_all());
                power_cut.expect("the file system comes back");
                cluster.start_all();
            }
            _ => {
                drop(application);
                application = start_application();
            }
        }
    }
    words.feed();
    words.await_exact_counts();
}

#[test]
#[ignore = "needs kafka"]
fn a_streams_group_with_standby_tasks_counts_exactly_through_kills() {
    let home = tempfile::tempdir().expect("a directory");
    let settings = [
        ("group.streams.heartbeat.interval.ms", "500"),
        ("group.streams.session.timeout.ms", "6000"),
        ("group.streams.num.standby.replicas", "1"),
    ];
    let mut cluster = Cluster::start(&[&PROPERTIES[..], &settings].concat());
    let mut words = Words::create(&cluster);
    let cli = Cli(words.cli.0.clone());
    let start = |index: usize| {
        let endpoint = format!("application.server=instance-{index}:8080");
        start_instance(
            &cli,
            &home.path().join(index.to_string()),
            &["group.protocol=streams", &endpoint],
        )
    };
    let mut instances = Vec::from_iter((0..3).map(start));
    words.feed();
    words.await_exact_counts();
    await_tasks(&cli, 3);
    for node in 0..NODES {
        words.feed();
        cluster.kill(node);
        // One instance is replaced at once. The tasks of another go to their standbys.
        match node {
            0 => {
                instances.pop();
                instances.push(start(2));
            }
            1 => drop(instances.remove(0)),
            _ => {}
        }
        words.feed();
        cluster.restart(node);
        words.await_exact_counts();
        await_tasks(&cli, instances.len());
    }

    let tool = |arguments: &str, expected: &str| {
        let output = guide::execute(&format!(
            "kafka-streams-groups.sh --bootstrap-server {} {arguments}",
            cli.0
        ));
        assert!(output.contains(expected), "{arguments}: {output}");
    };
    tool("--list --state", "Stable");
    tool("--group word-count --describe --members", "STANDBY");
    tool(
        "--group word-count --describe --offsets",
        "word-count-totals-repartition",
    );
    assert!(
        cli.text("group describe word-count")
            .contains("instance-2:8080")
    );
    instances.clear();
    until("the group is empty", || {
        cli.json("group describe word-count")["state"] == "Empty"
    });
    tool(
        "--group word-count --reset-offsets --all-input-topics --to-earliest --execute",
        "lines",
    );
    tool(
        "--group word-count --delete --delete-all-internal-topics",
        "successful",
    );
    until("the group and its topics are gone", || {
        !(cli.text("group list") + &cli.text("topic list")).contains("word-count")
    });
}

/// Waits until each task is active once, and each stateful task has a standby.
fn await_tasks(cli: &Cli, instances: usize) {
    Wait::SLOW.until("the tasks are assigned", || {
        let group = cli.json("group describe word-count");
        let members = group["members"].as_array().expect("a list");
        let tasks = |role: &str| {
            let tasks = members
                .iter()
                .flat_map(|member| member[role].as_array().expect("a list"));
            let mut tasks = Vec::from_iter(tasks.filter_map(|task| task.as_str()));
            tasks.sort_unstable();
            tasks.join(" ")
        };
        group["state"] == "Stable"
            && members.len() == instances
            && tasks("active_tasks") == "0_0 0_1 0_2 1_0 1_1 1_2"
            && tasks("standby_tasks") == "1_0 1_1 1_2"
    });
}

fn start_instance(cli: &Cli, state: &Path, properties: &[&str]) -> Process {
    let source = root().join("tests/java/WordCount.java");
    let mut command = java(source.to_str().expect("a path in UTF-8"));
    Process::spawn(command.arg(&cli.0).arg(state).args(properties))
}
