//! Tiered storage on real nodes: with a directory, with an S3 server, with Azurite, and in exchange with Apache Kafka.

mod azure;
mod mistakes;
pub mod store;

use std::fs;
use std::path::Path;
use std::process::Command;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::{CreatePartitionsRequest, TopicName};
use trialog_tests::broker::{self, Kind, Setup, kafka_jars, root, run};
use trialog_tests::cli::{Cli, replay};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::crashfs::{CrashFs, Plan};
use trialog_tests::wait::{TIMEOUT, until};
use trialog_wire::wire::ErrorCode;

use store::Store;

const PROPERTIES: [(&str, &str); 7] = [
    ("remote.log.storage.system.enable", "true"),
    ("remote.log.manager.task.interval.ms", "200"),
    ("log.retention.check.interval.ms", "200"),
    ("log.initial.task.delay.ms", "0"),
    ("log.segment.delete.delay.ms", "0"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "7"),
    ("trialog.remote.request.timeout.ms", "3000"),
];

/// Topic `t` with one partition, and what it must hold.
struct Topic {
    cli: Cli,
    segment_bytes: usize,
    lines: String,
    count: i64,
}

impl Topic {
    fn create(bootstrap: String, replicas: usize, segment_bytes: usize) -> Topic {
        let cli = Cli(bootstrap);
        cli.text(&format!("topic create t -p 1 -r {replicas} -X remote.storage.enable=true -X local.retention.bytes=1 -X segment.bytes={segment_bytes}"));
        Topic {
            cli,
            segment_bytes,
            lines: String::new(),
            count: 0,
        }
    }

    /// Writes more than a segment, and returns its first offset.
    fn fill_segment(&mut self) -> i64 {
        let first = self.count;
        self.count += self.segment_bytes as i64 / 9000;
        let lines: String = (first..self.count)
            .map(|offset| format!("secret{offset:04}").repeat(1000) + "\n")
            .collect();
        self.cli.pipe("produce t", &lines);
        self.lines += &lines;
        first
    }

    fn check(&self) {
        for position in ["start", "@-1h"] {
            let read = self.cli.text(&format!("consume t -e -o {position}"));
            assert!(
                read == self.lines,
                "read {} of {} bytes from {position}",
                read.len(),
                self.lines.len()
            );
        }
    }
}

fn local_start(data: &Path) -> Option<i64> {
    let files = fs::read_dir(data.join("t-0")).ok()?.flatten();
    files
        .filter_map(|file| {
            file.file_name()
                .to_str()?
                .strip_suffix(".log")?
                .parse()
                .ok()
        })
        .min()
}

fn await_remote(data: &Path, offset: i64) {
    until("the segment has left the disk", || {
        local_start(data) > Some(offset)
    });
}

fn tiered(setup: Setup, store: &Store) -> Setup {
    store.configure(setup).with_all(&PROPERTIES)
}

fn single_node(home: &Path, store: &Store) -> Setup {
    let setup = tiered(Setup::new(Kind::Trialog, home, &home.join("data")), store);
    setup.format();
    setup
}

#[test]
fn a_backfill_stays_in_the_store_for_the_retention_from_its_arrival() {
    let (home, store) = (tempfile::tempdir().expect("a home"), Store::directory());
    let setup = single_node(home.path(), &store);
    let mut broker = setup.start();
    let cli = broker.cli();
    let timestamp = trialog_tests::client::now_ms() - 8 * 86_400_000;
    for topic in ["t", "brief"] {
        cli.text(&format!(
            "topic create {topic} -p 1 -X remote.storage.enable=true"
        ));
        let line = format!(r#"{{"value":"x","timestamp":{timestamp}}}"#);
        cli.pipe(&format!("produce {topic} --from-json"), line + "\n");
    }
    await_remote(setup.data(), 0);
    broker.restart();
    cli.text("topic alter brief -X retention.ms=1");
    let mut client = broker.client();
    let mut is_empty = |topic| client.offset_of(topic, 0, -2).expect("a response") == (0, 1);
    until("brief expires", || is_empty("brief"));
    assert_eq!(cli.text("consume t -e"), "x\n");

    cli.text("cluster config -X trialog.retention.from.arrival=false");
    until("the backfill expires by its timestamp", || is_empty("t"));
}

#[test]
fn a_topic_is_tiered_and_becomes_local_again() {
    let (home, store) = (tempfile::tempdir().expect("a home"), Store::directory());
    let recording = home.path().join("recording");
    let setup = single_node(home.path(), &store);
    let mut broker = setup
        .clone()
        .with_arguments(&["--record", &recording.to_string_lossy()])
        .start();
    let mut topic = Topic::create(broker.bootstrap(), 1, 1 << 20);
    await_remote(setup.data(), topic.fill_segment());
    topic.check();
    broker.stop();
    replay(&recording);
    for file in store::files(&recording) {
        assert!(
            !String::from_utf8_lossy(&fs::read(file).expect("a recording")).contains("secret0")
        );
    }

    let untiered = Setup::new(Kind::Trialog, home.path(), setup.data()).try_start(TIMEOUT);
    assert!(untiered.is_err_and(|log| log.contains("has records in tiered storage")));
    store.set_available(false);
    let broker = setup.start();
    assert!(!store.root().exists(), "a missing mount was replaced");
    store.set_available(true);
    topic.check();
    let metadata = CreatePartitionsTopic::default()
        .with_name(TopicName("__remote_log_metadata".into()))
        .with_count(8)
        .with_assignments(None);
    let extension = CreatePartitionsRequest::default()
        .with_topics(vec![metadata])
        .with_timeout_ms(30_000);
    let response = broker.client().call(3, &extension).expect("a response");
    assert_eq!(
        response.results[0].error_code,
        ErrorCode::POLICY_VIOLATION.0
    );
    assert_ne!(
        topic.cli.spawn("topic delete __remote_log_metadata").wait(),
        0
    );
    for (change, message) in [
        ("cleanup.policy=compact", "compacted"),
        (
            "remote.storage.enable=false",
            "remote.log.delete.on.disable",
        ),
        ("remote.log.copy.disable=true", "local.retention.bytes"),
    ] {
        let mut alter = topic.cli.spawn(&format!("topic alter t -X {change}"));
        assert!(
            alter.wait() != 0 && alter.stderr().contains(message),
            "{change}"
        );
    }

    topic
        .cli
        .text("topic alter t -X remote.storage.enable=false -X remote.log.delete.on.disable=true");
    until("the objects are deleted", || store.objects() == 0);
    let (_, start) = broker.client().offset_of("t", 0, -2).expect("a response");
    assert_eq!(Some(start), local_start(setup.data()));
    topic.lines = topic
        .lines
        .split_inclusive('\n')
        .skip(start as usize)
        .collect();
    topic
        .cli
        .text("topic alter t -X remote.storage.enable=true");
    await_remote(setup.data(), topic.fill_segment());
    topic.check();
}

/// No other replica can repair the hole, so the broker reports the loss and then resumes uploads.
#[test]
fn a_segment_that_has_lost_records_is_not_uploaded_silently() {
    let (home, store) = (tempfile::tempdir().expect("a home"), Store::directory());
    let setup = single_node(home.path(), &store);
    let mut broker = setup.start();
    let cli = broker.cli();
    cli.text("topic create t -p 1 -X segment.ms=1");
    for _ in 0..4 {
        cli.pipe("produce t", "a\n");
    }
    broker.stop();
    fs::remove_file(setup.data().join(format!("t-0/{:020}.log", 1))).expect("a segment");
    // As in a log that an earlier release has written, no marker reveals the loss at the start.
    for file in fs::read_dir(setup.data().join("t-0")).expect("a log") {
        let path = file.expect("a file").path();
        if path.to_string_lossy().contains("trialog-length-") {
            fs::remove_file(path).expect("a marker");
        }
    }
    let broker = setup.start();
    cli.text("topic alter t -X remote.storage.enable=true");
    until("the segment is uploaded", || store.objects() > 0);
    for report in [
        "lacks the offsets 1 to 1 on this broker, and is not uploaded",
        "No in-sync replica has them",
    ] {
        broker.await_log(report);
    }
}

#[test]
#[ignore = "needs kafka"]
fn apache_kafka_and_trialog_read_each_others_segments() {
    let (home, store) = (tempfile::tempdir().expect("a home"), Store::directory());
    let plugin = home.path().join("plugin");
    run(
        Command::new("javac")
            .args(["-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp"])
            .arg(kafka_jars().join("*"))
            .arg("-d")
            .arg(&plugin)
            .arg(root().join("tests/java/DirectoryStorage.java")),
        TIMEOUT,
    );
    let trialog = single_node(home.path(), &store);
    let kafka = trialog
        .clone()
        .as_kind(Kind::Kafka)
        .with("remote.log.storage.manager.class.name", "DirectoryStorage")
        .with(
            "remote.log.storage.manager.class.path",
            &plugin.to_string_lossy(),
        )
        .with("remote.log.metadata.manager.listener.name", "PLAINTEXT")
        .with("rsm.config.root", &store.root().to_string_lossy());
    let mut topic = None;
    for setup in [&trialog, &kafka, &trialog] {
        let mut broker = setup.try_start(TIMEOUT).expect("a broker");
        let topic = topic.get_or_insert_with(|| Topic::create(broker.bootstrap(), 1, 1 << 20));
        await_remote(setup.data(), topic.fill_segment());
        topic.check();
        broker.stop();
    }
}

/// At the full size, the store is an S3 server.
#[test]
#[ignore = "needs fuse, seaweedfs"]
fn a_cluster_loses_nothing_and_leaves_no_object() {
    let store = if broker::at_full_size() {
        Store::s3()
    } else {
        Store::directory()
    };
    let mut disk = CrashFs::mount().expect("FUSE");
    let properties = [&PROPERTIES[..], &[("min.insync.replicas", "2")]].concat();
    let mut cluster = Cluster::start_on(&disk.path(), &properties, |setup| store.configure(setup));
    let bootstrap = cluster.bootstraps().join(",");
    let mut topic = Topic::create(bootstrap, NODES, broker::full_or_smoke(7 << 20, 1 << 20));
    await_remote(cluster.data(0), topic.fill_segment());

    // The outage also keeps an upload unfinished until its leader dies.
    store.set_available(false);
    let first = topic.fill_segment();
    topic
        .cli
        .await_status(&[], "status reports the outage", |status| {
            status.stdout.contains("object store")
        });
    let local = topic.cli.text(&format!("consume t -e -o {first}"));
    assert_eq!(local.lines().count() as i64, topic.count - first);
    for _ in 0..broker::full_or_smoke(2, 1) {
        let leader = cluster.topics(0)["t"][0] as usize - 1;
        cluster.kill(leader);
        store.set_available(true);
        cluster.restart(leader);
        topic.cli.await_health();
        topic.fill_segment();
    }

    disk.power_cut(Plan::lost(), || cluster.kill_all())
        .expect("the file system comes back");
    cluster.start_all();
    topic.cli.await_health();
    let last = topic.fill_segment();
    (0..NODES).for_each(|at| await_remote(cluster.data(at), last));
    topic.check();

    cluster.replace_disk(0);
    await_remote(cluster.data(0), last);
    topic.cli.await_health();
    topic.cli.text("cluster reassign t -p 0 --replicas 1 --yes");
    topic.check();

    // Only objects with metadata are deleted.
    assert!(store.objects() >= 12);
    topic.cli.text("topic delete t");
    until("the store is empty", || store.objects() == 0);
}
