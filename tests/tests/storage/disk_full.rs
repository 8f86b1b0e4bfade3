//! The disk of one node in three fills up: other replicas lead, `trialog status` names the disk, and the node rejoins when it has space.

use std::os::unix::fs::symlink;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use kafka_protocol::records::Compression;
use trialog_tests::cli::{Cli, Outcome};
use trialog_tests::client::{Client, PLAIN, batch, text};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::crashfs::CrashFs;
use trialog_tests::layout::Layout;
use trialog_tests::links::Links;
use trialog_tests::wait::until;

const TOPIC: &str = "orders";
const KAFKA_STORAGE_ERROR: i16 = 56;

#[test]
#[ignore = "needs fuse"]
fn the_active_controller_hands_over_its_partitions_while_its_disk_is_full() {
    fill_disk_of_controller(2_000_000, Layout::Separate);
}

#[test]
#[ignore = "needs fuse"]
fn the_active_controller_resigns_when_it_cannot_write_metadata() {
    fill_disk_of_controller(0, Layout::Shared);
}

/// `reserve`: the bytes that the node can still write once its disk is full.
fn fill_disk_of_controller(reserve: u64, layout: Layout) {
    let home = tempfile::tempdir().expect("a directory");
    let disks: Vec<CrashFs> = (0..NODES)
        .map(|_| CrashFs::mount().expect("a mount"))
        .collect();
    for (disk, id) in disks.iter().zip(1..) {
        symlink(disk.path(), home.path().join(format!("{id}"))).expect("a link");
    }
    let properties = [
        layout.property(),
        ("broker.session.timeout.ms", "2000"),
        ("broker.heartbeat.interval.ms", "300"),
        // Longer than the test waits, so that the follower must leave the ISR on its own.
        ("replica.lag.time.max.ms", "600000"),
        ("min.insync.replicas", "2"),
    ];
    let mut links = Links::default();
    let cluster = Cluster::start_apart(home.path(), &mut links, &properties);
    let connect = |node: usize| Client::connect(&cluster.bootstraps()[node]).expect("a connection");
    let topic = CreatableTopic::default()
        .with_name(TopicName(text(TOPIC)))
        .with_num_partitions(3)
        .with_replication_factor(3);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    connect(0).call(7, &request).expect("a response");
    let write = |via: usize, partition: i32, bytes: usize| {
        let leader = *cluster.topics(via).get(TOPIC)?.get(partition as usize)?;
        let records = batch(&[vec![7; bytes]], PLAIN, Compression::None);
        let mut client = connect(usize::try_from(leader - 1).ok()?);
        client
            .produce(TOPIC, partition, -1, records)
            .ok()
            .map(|(code, _)| code)
    };
    let write_all = |via| {
        for partition in 0..3 {
            until("a write is acknowledged", || {
                write(via, partition, 10) == Some(0)
            });
        }
    };
    let status = |via: usize, flags: &[&str]| Cli(cluster.bootstraps().remove(via)).status(flags);
    write_all(0);
    let json = status(0, &["--json"]).json();
    let id = json["active_controller"].as_i64().expect("a controller") as i32;
    let (full, other) = (id as usize - 1, id as usize % NODES);

    disks[full].set_free_bytes(Some(0));
    let led = cluster.topics(full)[TOPIC]
        .iter()
        .position(|leader| *leader == id);
    let led = led.expect("each node leads a partition") as i32;
    // A batch in the journal would wait for the reserve instead.
    assert_eq!(write(full, led, 300_000), Some(KAFKA_STORAGE_ERROR));
    // This file system does not account for the reserve file that the node deletes.
    disks[full].set_free_bytes(Some(reserve));
    write_all(other);
    assert!(!cluster.topics(other)[TOPIC].contains(&id));
    let Outcome {
        code, stdout: text, ..
    } = status(other, &[]);
    let named = format!("{} on broker {id} is full", cluster.data(full).display());
    assert!(code == 1 && text.contains(&named), "{text}");
    let cluster_id = json["cluster_id"].as_str().expect("an id");
    assert!(
        text.contains(&format!("Cluster id: {cluster_id}")),
        "{text}"
    );
    if reserve == 0 {
        until(
            "another controller is active and has fenced the broker",
            || {
                let json: serde_json::Value = status(other, &["--json"]).json();
                json["active_controller"] != id && json["nodes"][full]["state"] == "fenced"
            },
        );
    }

    disks[full].set_free_bytes(None);
    until("the node is back in every ISR", || {
        status(other, &[]).code == 0
    });
    write_all(full);
}
