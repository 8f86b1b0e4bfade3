//! Partitions with a replica on each of three nodes, under Java's producer and a group of Java's consumers. Nodes die, hang, are isolated and
//! are restarted, and in the end all lose power at once. No acknowledged record is lost, duplicated or reordered, and the group reads every
//! record.

mod verifiable;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use trialog_tests::broker::full_or_smoke;
use trialog_tests::client::Client;
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::crashfs::{CrashFs, Plan};
use trialog_tests::ledger::{Ledger, Records};
use trialog_tests::links::Links;
use trialog_tests::wait::until;

use self::verifiable::{Group, Member, Producer};
use super::cluster::topic_command;

const PARTITIONS: i32 = 3;
/// A dead broker is given up quickly: the test has other things to wait for.
const QUICK: [(&str, &str); 5] = [
    ("broker.session.timeout.ms", "3000"),
    ("broker.heartbeat.interval.ms", "500"),
    ("default.replication.factor", "3"),
    ("offsets.topic.replication.factor", "3"),
    ("min.insync.replicas", "2"),
];

/// The fault of one node, while the two others keep running.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// kill -9
    Kill,
    /// It hangs, then resumes.
    Pause,
    /// Clients reach it, the other nodes do not.
    Isolate,
    /// It stops cleanly.
    Stop,
}

const FAULTS: [Fault; 4] = [Fault::Kill, Fault::Pause, Fault::Isolate, Fault::Stop];

/// Both kinds of clients at work.
struct Clients {
    producer: Producer,
    members: Vec<Member>,
    group: Group,
    ledger: Ledger<u64>,
}

impl Clients {
    /// Creates the topic, and waits until the clients use it.
    fn start(cluster: &Cluster, home: &Path, protocol: &str) -> Clients {
        let bootstrap = cluster.bootstraps().join(",");
        let count = PARTITIONS.to_string();
        topic_command(
            &bootstrap,
            &["--create", "--topic", "t", "--partitions", &count],
        );
        let member = |name| Member::start(&bootstrap, home, name, protocol);
        let mut clients = Clients {
            producer: Producer::start(&bootstrap, home),
            members: vec![member("one"), member("another")],
            group: Group::default(),
            ledger: Ledger::default(),
        };
        clients.await_progress();
        clients
    }

    fn listen(&mut self) {
        self.producer.listen(&mut self.ledger);
        for member in &mut self.members {
            member.listen(&mut self.group, &mut self.ledger);
        }
    }

    /// Waits until new records are acknowledged in every partition, and returns the end offsets.
    fn await_writes(&mut self) -> Vec<i64> {
        const MORE: i64 = 100;
        self.listen();
        for (partition, end) in (0..).zip(self.acknowledged_ends()) {
            until(&format!("t-{partition} acknowledges writes"), || {
                self.listen();
                self.ledger.acknowledged_end(partition) >= end + MORE
            });
        }
        self.acknowledged_ends()
    }

    fn acknowledged_ends(&self) -> Vec<i64> {
        Vec::from_iter((0..PARTITIONS).map(|partition| self.ledger.acknowledged_end(partition)))
    }

    /// Waits until new records are acknowledged and delivered in every partition.
    fn await_progress(&mut self) {
        for (partition, end) in (0..).zip(self.await_writes()) {
            until(&format!("the group reads t-{partition} to {end}"), || {
                self.listen();
                self.ledger.delivered_end(partition) >= end
            });
        }
    }
}

/// Whether every node reports all replicas of the topic as in sync.
fn is_fully_replicated(cluster: &Cluster) -> bool {
    cluster.bootstraps().iter().all(|node| {
        let metadata = Client::connect(node).and_then(|mut client| client.metadata());
        metadata.is_ok_and(|metadata| {
            let is_topic = |name: &str| name == "t";
            let mut topics = metadata.topics.iter();
            let topic =
                topics.find(|topic| topic.name.as_ref().is_some_and(|name| is_topic(&name.0)));
            topic.is_some_and(|topic| {
                let mut partitions = topic.partitions.iter();
                partitions.all(|partition| {
                    partition.isr_nodes.len() == NODES && partition.leader_id.0 > 0
                })
            })
        })
    })
}

/// Every record of the topic, from the leaders.
fn everything(cluster: &Cluster) -> Records<u64> {
    let mut found = Records::new();
    let leaders = cluster.topics(0)["t"].clone();
    for (partition, leader) in (0..).zip(leaders) {
        let node = usize::try_from(leader - 1).expect("led");
        let mut client = Client::connect(&cluster.bootstraps()[node]).expect("its leader");
        let records = client.read_all("t", partition).expect("all of it");
        found.extend(records.into_iter().map(|record| {
            let value = record.value.unwrap_or_default();
            let value = std::str::from_utf8(&value)
                .ok()
                .and_then(|text| text.parse().ok());
            ((partition, record.offset), value.expect("a number"))
        }));
    }
    found
}

fn run_under_faults(protocol: &str, faults: &[(usize, Fault)]) {
    let began = Instant::now();
    let note = |what: &str| println!("{:5.1} s: {what}", began.elapsed().as_secs_f64());
    let home = tempfile::tempdir().expect("a directory");
    let mut disk =
        CrashFs::mount().expect("the crash file system mounts: /dev/fuse and fusermount3");
    let mut links = Links::default();
    let mut cluster = Cluster::start_apart(&disk.path(), &mut links, &QUICK);
    note("the nodes are a cluster");
    let mut clients = Clients::start(&cluster, home.path(), protocol);
    note("the clients work");
    for (at, fault) in faults {
        match fault {
            Fault::Kill => cluster.kill(*at),
            Fault::Pause => cluster.signal(*at, Signal::STOP),
            Fault::Isolate => links.isolate(at + 1),
            Fault::Stop => cluster.stop(*at),
        }
        match fault {
            // Java's consumer requests metadata only from brokers that it is connected to (`NetworkClient.leastLoadedNode`). If that is
            // the isolated leader alone, it gets stale metadata and empty fetches until the network heals, from Apache Kafka 4.4.0 too.
            Fault::Isolate => drop(clients.await_writes()),
            Fault::Kill | Fault::Pause | Fault::Stop => clients.await_progress(),
        }
        note(&format!("they go on without node {}: {fault:?}", at + 1));
        match fault {
            Fault::Kill | Fault::Stop => cluster.restart(*at),
            Fault::Pause => cluster.signal(*at, Signal::CONT),
            Fault::Isolate => links.heal(),
        }
        until("every replica is in sync again", || {
            is_fully_replicated(&cluster)
        });
        clients.await_progress();
        note("it is back");
    }
    disk.hold_after(100);
    disk.held(Duration::from_secs(3));
    let power_cut = disk.power_cut(Plan::lost(), || cluster.kill_all());
    println!("{:?}", power_cut.expect("the file system comes back"));
    cluster.start_all();
    clients.await_progress();
    note("they go on after the power cut");
    assert_nothing_is_lost(&cluster, clients);
}

fn assert_nothing_is_lost(cluster: &Cluster, mut clients: Clients) {
    clients.producer.stop(&mut clients.ledger);
    until("every replica is in sync at the end", || {
        is_fully_replicated(cluster)
    });

    let found = everything(cluster);
    clients.ledger.assert_kept(&found);
    let values: BTreeSet<u64> = found.values().copied().collect();
    assert_eq!(values.len(), found.len(), "a record stands twice");
    for partition in 0..PARTITIONS {
        let values = found.range((partition, 0)..(partition + 1, 0));
        let values: Vec<u64> = values.map(|(_, value)| *value).collect();
        assert!(values.is_sorted(), "partition {partition} is out of order");
    }
    until("the group has read everything", || {
        clients.listen();
        clients.ledger.delivered().len() >= found.len()
    });
    for member in &mut clients.members {
        member.stop(&mut clients.group, &mut clients.ledger);
    }
    clients.ledger.assert_kept(&found);
    assert_eq!(*clients.ledger.delivered(), found);
    clients.group.assert_commits_were_kept();
}

#[test]
#[ignore = "needs fuse, kafka"]
fn clients_lose_nothing_under_node_faults() {
    let each = |at| FAULTS.map(|fault| (at, fault));
    let all: Vec<_> = (0..NODES).flat_map(each).collect();
    let one_each: Vec<_> = (0..NODES).cycle().zip(FAULTS).collect();
    let faults = full_or_smoke(all, one_each);
    for protocol in full_or_smoke(&["classic", "consumer"][..], &["classic"]) {
        run_under_faults(protocol, &faults);
    }
}

#[test]
#[ignore = "needs kafka"]
fn brokers_continue_when_a_separate_controller_dies_with_one_of_them() {
    let home = tempfile::tempdir().expect("a directory");
    let mut cluster = Cluster::start_separate(3, &QUICK);
    let mut clients = Clients::start(&cluster, home.path(), "consumer");
    let status = cluster.running(0).cli().status(&["--json"]).json();
    for at in 0..NODES + 3 {
        let node = &status["nodes"][at];
        assert_eq!(node["is_broker"], at < NODES, "{status}");
        assert_eq!(node["is_controller"], at >= NODES, "{status}");
    }
    let active = status["active_controller"].as_u64().expect("an id") as usize - 1;
    cluster.kill(active);
    cluster.kill(0);
    clients.await_progress();
    cluster.restart(active);
    cluster.restart(0);
    until("every replica is in sync again", || {
        is_fully_replicated(&cluster)
    });
    cluster.stop(1);
    clients.await_progress();
    cluster.kill_all();
    cluster.start_all();
    clients.await_progress();
    assert_nothing_is_lost(&cluster, clients);
}
