//! Three processes that are one cluster: a quorum of three combined nodes, with each partition on one of them. Clients and tools see the same
//! through every node, and metadata that was acknowledged survives the death of any of them, and of all at once.

mod handovers;
mod log_dirs;
pub mod repair;
mod replicas;
mod strays;
mod tools;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest, TopicName};
use trialog_tests::broker::{self, java, root, run};
use trialog_tests::client::{Client, text};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::wait::{TIMEOUT, until, until_ok};

fn tool(class: &str, to: &[&str], arguments: &[&str]) -> String {
    let mut command = java(&format!("org.apache.kafka.tools.{class}"));
    run(command.args(to).args(arguments), TIMEOUT)
}

pub fn topic_command(bootstrap: &str, arguments: &[&str]) -> String {
    tool(
        "TopicCommand",
        &["--bootstrap-server", bootstrap],
        arguments,
    )
}

#[test]
#[ignore = "needs kafka"]
fn javas_tools_see_one_cluster_through_every_node() {
    let small = ("metadata.log.max.record.bytes.between.snapshots", "500");
    let mut cluster = Cluster::start(&[small]);
    let bootstraps = cluster.bootstraps();
    let names = ["one", "two", "three"];
    let mut leaders = BTreeSet::new();
    for (bootstrap, name) in bootstraps.iter().zip(names) {
        topic_command(
            bootstrap,
            &["--create", "--topic", name, "--partitions", "2"],
        );
        let status = ["describe", "--status"];
        let status = tool(
            "MetadataQuorumCommand",
            &["--bootstrap-server", bootstrap],
            &status,
        );
        let leader = status
            .lines()
            .find_map(|line| line.strip_prefix("LeaderId:"));
        let leader = leader.and_then(|id| id.trim().parse::<usize>().ok());
        leaders.insert(leader.unwrap_or_else(|| panic!("no leader: {status}")));
    }
    assert_eq!(leaders.len(), 1, "{leaders:?}");
    let leader = leaders.pop_first().expect("one") - 1;
    let (next, last) = ((leader + 1) % NODES, (leader + 2) % NODES);
    topic_command(
        &bootstraps[next],
        &["--alter", "--topic", "one", "--partitions", "6"],
    );
    topic_command(&bootstraps[last], &["--delete", "--topic", "two"]);
    let listed = |at: usize| {
        let listed = topic_command(&bootstraps[at], &["--list"]);
        let listed = listed.lines().map(str::to_owned);
        listed.collect::<BTreeSet<String>>()
    };
    for at in 0..NODES {
        until("a node knows of the changes", || {
            let topics = cluster.topics(at);
            !topics.contains_key("two")
                && topics.get("one").is_some_and(|leaders| leaders.len() == 6)
        });
        assert_eq!(listed(at), ["one", "three"].map(str::to_owned).into());
    }

    until("a follower has written a snapshot", || {
        !cluster.metadata_files(next, "checkpoint").is_empty()
    });
    cluster.kill_all();
    let dump = |files: &[PathBuf]| {
        let files: Vec<String> = files
            .iter()
            .map(|file| file.display().to_string())
            .collect();
        let files = files.join(",");
        tool(
            "DumpLogSegments",
            &["--cluster-metadata-decoder"],
            &["--files", &files],
        )
    };
    let snapshots = cluster.metadata_files(next, "checkpoint");
    let snapshot = dump(&snapshots);
    assert!(snapshot.contains("SnapshotHeader"), "{snapshot}");
    assert!(snapshot.contains("REGISTER_BROKER_RECORD"), "{snapshot}");
    let log = dump(&cluster.metadata_files(next, "log"));
    assert!(log.contains(r#""type":"REMOVE_TOPIC_RECORD""#), "{log}");
    assert!(!log.contains("invalid bytes"), "{log}");
}

/// Creates topics of one partition, one after the other and through one node after the other, and gives each two more.
struct Author<'a> {
    bootstraps: &'a [String],
    /// The number of complete topics: both changes were acknowledged.
    done: AtomicUsize,
    stops: AtomicBool,
}

impl Author<'_> {
    fn name(nth: usize) -> String {
        format!("t{nth}")
    }

    fn work(&self) {
        while !self.stops.load(Ordering::Relaxed) {
            let nth = self.done.load(Ordering::Relaxed);
            let name = TopicName(text(&Author::name(nth)));
            let topic = CreatableTopic::default()
                .with_name(name.clone())
                .with_num_partitions(1)
                .with_replication_factor(1);
            let creation = CreateTopicsRequest::default()
                .with_topics(vec![topic])
                .with_timeout_ms(30_000);
            // TOPIC_ALREADY_EXISTS: an earlier attempt succeeded, but its response was lost.
            self.insist(nth, 36, |client| {
                let response = client.call(7, &creation)?;
                Ok(response.topics[0].error_code)
            });
            let topic = CreatePartitionsTopic::default()
                .with_name(name)
                .with_assignments(None)
                .with_count(3);
            let growth = CreatePartitionsRequest::default()
                .with_topics(vec![topic])
                .with_timeout_ms(30_000);
            // INVALID_PARTITIONS: it has three already.
            self.insist(nth + 1, 37, |client| {
                let response = client.call(3, &growth)?;
                Ok(response.results[0].error_code)
            });
            self.done.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Tries one node after the other until one succeeds, or returns the code `done`, which means that an earlier attempt did.
    fn insist(&self, first: usize, done: i16, attempt: impl Fn(&mut Client) -> io::Result<i16>) {
        let mut nodes = self.bootstraps.iter().cycle().skip(first % NODES);
        until_ok("a node makes the change", || {
            let client = Client::connect(nodes.next().expect("a cycle"));
            match client.and_then(|mut client| attempt(&mut client)) {
                Ok(code) if [0, done].contains(&code) => Ok(()),
                failure => Err(failure),
            }
        });
    }

    fn await_progress(&self) {
        let now = self.done.load(Ordering::Relaxed);
        until("topics are created", || {
            self.done.load(Ordering::Relaxed) >= now + 3
        });
    }
}

/// Stops the author, also when the test has failed.
struct Deadline<'a>(&'a AtomicBool);

impl Drop for Deadline<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "needs kafka"]
fn topics_are_made_while_nodes_die_and_none_is_forgotten() {
    let mut cluster = Cluster::start(&[]);
    let bootstraps = cluster.bootstraps();
    let author = Author {
        bootstraps: &bootstraps,
        done: AtomicUsize::new(0),
        stops: AtomicBool::new(false),
    };
    thread::scope(|scope| {
        let deadline = Deadline(&author.stops);
        scope.spawn(|| author.work());
        author.await_progress();
        for at in 0..NODES {
            cluster.kill(at);
            author.await_progress();
            let name = format!("java-{at}");
            topic_command(&bootstraps.join(","), &["--create", "--topic", &name]);
            cluster.restart(at);
        }
        cluster.kill_all();
        cluster.start_all();
        author.await_progress();
        drop(deadline);
    });
    let made = (0..author.done.into_inner()).map(|nth| (Author::name(nth), 3));
    let by_java = (0..NODES).map(|at| (format!("java-{at}"), 1));
    let made: BTreeMap<String, usize> = made.chain(by_java).collect();
    for at in 0..NODES {
        until(
            "a node knows of every topic, and each partition is led",
            || {
                let topics = cluster.topics(at);
                let led = topics.values().flatten().all(|leader| *leader > 0);
                let counts = topics
                    .into_iter()
                    .map(|(name, leaders)| (name, leaders.len()));
                led && counts.collect::<BTreeMap<String, usize>>() == made
            },
        );
    }
}

#[test]
#[ignore = "needs python"]
fn groups_and_producers_work_on_all_nodes() {
    let cluster = Cluster::start(&[]);
    let bootstrap = cluster.bootstraps().join(",");
    let python = |script: &str, arguments: &[&str]| {
        let mut command = Command::new(root().join(".cache/python/bin/python"));
        command.arg(root().join("tests/python").join(script));
        // At the full size, Python needs 20 s of CPU time, and other tests share the cores.
        run(command.arg(&bootstrap).args(arguments), 5 * TIMEOUT)
    };
    python("groups.py", &[]);
    python("roundtrip.py", &[broker::full_or_smoke("50000", "1000")]);
    let topics = cluster.topics(0);
    for name in ["t", "plain", "__consumer_offsets"] {
        let leaders: BTreeSet<i32> = topics[name].iter().copied().collect();
        assert_eq!(leaders, [1, 2, 3].into(), "{name}");
    }
}
