//! The disk of one node in three fills up: other replicas lead, `trialog status` names the disk, and the node rejoins when it has space.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use kafka_protocol::records::Compression;
use trialog_tests::cli::{Cli, Outcome};
use trialog_tests::client::{Client, PLAIN, batch, text};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::crashfs::CrashFs;
use trialog_tests::layout::Layout;
use trialog_tests::links::Links;
use trialog_tests::tmpfs::Tmpfs;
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

/// The portable system calls have no `fallocate`, like NFS.
#[test]
#[ignore = "needs tmpfs"]
fn a_disk_without_fallocate_has_a_reserve_and_stays_out_of_the_isr_while_it_is_full() {
    const FULL: usize = 2;
    let home = tempfile::tempdir().expect("a directory");
    // Only the first disk fills. The others are small, so that their reserves are.
    let disks = ["3", "1", "2"].map(|id| Tmpfs::mount(home.path().join(id), 32));
    let properties = [
        // Longer than the test waits, so that the follower must leave the ISR on its own.
        ("replica.lag.time.max.ms", "600000"),
        ("min.insync.replicas", "2"),
    ];
    let mut cluster = Cluster::start_on(home.path(), &properties, |setup| {
        setup.with_variable("TRIALOG_PLATFORM", "portable")
    });
    let cli = cluster.cli();
    cli.text(&format!("topic create {TOPIC} -p 3 --replication-factor 3"));
    let reserve = cluster.data(FULL).join("trialog-reserve");
    let has_reserve = || fs::metadata(&reserve).is_ok_and(|file| file.blocks() * 512 >= 1 << 20);
    until("the reserve takes space", has_reserve);
    write_to_all(&cluster, 0, 10);

    let filler = disks[0].path().join("filler");
    fs::write(&filler, vec![0; 32 << 20]).expect_err("the disk fills");
    write_to_all(&cluster, 0, 300_000);
    // The node looks for space once a second.
    for _ in 0..6 {
        std::thread::sleep(Duration::from_millis(500));
        write_to_all(&cluster, 0, 10);
    }
    let log = cluster.running(FULL).log();
    assert!(log.contains("is full"), "{log}");
    assert!(!log.contains("has free space again"), "{log}");
    let status = cli.status(&["--json"]).json();
    assert_ne!(status["nodes"][FULL]["state"], "fenced", "{status}");

    fs::remove_file(filler).expect("a file");
    cli.await_health();
    assert!(has_reserve());
    cluster.stop(FULL);
    assert!(!reserve.exists());
}

/// Writes a record of `bytes` to each partition, through the leaders that node `via` knows.
fn write_to_all(cluster: &Cluster, via: usize, bytes: usize) {
    for partition in 0..3 {
        until("a write is acknowledged", || {
            write(cluster, via, partition, bytes) == Some(0)
        });
    }
}

/// The error code of a write with `acks=all` to the leader that node `via` knows.
fn write(cluster: &Cluster, via: usize, partition: i32, bytes: usize) -> Option<i16> {
    let leader = *cluster.topics(via).get(TOPIC)?.get(partition as usize)?;
    let records = batch(&[vec![7; bytes]], PLAIN, Compression::None);
    let address = &cluster.bootstraps()[usize::try_from(leader - 1).ok()?];
    let mut client = Client::connect(address).expect("a connection");
    let (code, _) = client.produce(TOPIC, partition, -1, records).ok()?;
    Some(code)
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
    let status = |via: usize, flags: &[&str]| Cli(cluster.bootstraps().remove(via)).status(flags);
    write_to_all(&cluster, 0, 10);
    let json = status(0, &["--json"]).json();
    let id = json["active_controller"].as_i64().expect("a controller") as i32;
    let (full, other) = (id as usize - 1, id as usize % NODES);

    disks[full].set_free_bytes(Some(0));
    let led = cluster.topics(full)[TOPIC]
        .iter()
        .position(|leader| *leader == id);
    let led = led.expect("each node leads a partition") as i32;
    // A batch in the journal would wait for the reserve instead.
    assert_eq!(
        write(&cluster, full, led, 300_000),
        Some(KAFKA_STORAGE_ERROR)
    );
    // This file system does not account for the reserve file that the node deletes.
    disks[full].set_free_bytes(Some(reserve));
    write_to_all(&cluster, other, 10);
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
    write_to_all(&cluster, full, 10);
}
