//! Every release must open the clusters and the tiered nodes that earlier ones left in `tests/golden`.
//!
//! `VERSION-cluster-clean` and `-killed` have the log directories `1` to `3`. The text beside each is
//! what kcat and Kafka's tools read from that release. `VERSION-tiered` has the log directory `data`
//! of a killed node, and its store `bucket`.

use std::collections::BTreeMap;
use std::fs;

use serde_json::{Value, json};
use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::cluster::Cluster;
use trialog_tests::golden;

/// The fixtures grow old.
const NO_EXPIRY: [(&str, &str); 3] = [
    ("log.retention.ms", "-1"),
    ("offsets.retention.minutes", "2147483647"),
    (
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        "2147483647",
    ),
];

const CLUSTER: [(&str, &str); 6] = [
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("share.coordinator.state.topic.num.partitions", "3"),
    // A killed broker returns on other ports, so it waits for the end of its previous session.
    ("broker.session.timeout.ms", "4000"),
    ("broker.heartbeat.interval.ms", "500"),
];

macro_rules! releases {
    ($($module:ident $version:literal)*) => { $(mod $module {
        #[test]
        fn a_stopped_cluster_opens() {
            super::check_cluster(concat!($version, "-cluster-clean"));
        }

        #[test]
        fn a_killed_cluster_opens() {
            super::check_cluster(concat!($version, "-cluster-killed"));
        }

        #[test]
        fn a_killed_tiered_node_opens() {
            super::check_tiered(concat!($version, "-tiered"));
        }
    })* };
}

releases! {
    release_0_4 "0.4.0"
    release_0_5 "0.5.0"
    release_0_6 "0.6.0"
    release_0_7 "0.7.0"
    release_0_8 "0.8.0"
}

fn check_cluster(fixture: &str) {
    let disk = tempfile::tempdir().expect("a directory");
    golden::unpack(fixture, disk.path());
    let cluster = Cluster::start_formatted(disk.path(), &[&NO_EXPIRY[..], &CLUSTER].concat());
    let cli = cluster.cli();

    let found = [
        records(&cli),
        latest_values(&cli),
        offsets(&cli, "copier"),
        offsets(&cli, "readers"),
        user(&cli),
        offsets(&cli, "queue"),
    ];
    let expected = fs::read_to_string(golden::expected(fixture)).expect("the fixture's content");
    // Kafka's tool also lists the partitions in which the share group has no start offset.
    let expected = Vec::from_iter(expected.lines().filter(|line| !line.ends_with(" -")));
    let found = found.concat();
    for (expected, found) in expected.iter().zip(&found) {
        assert_eq!(expected, found);
    }
    assert_eq!(expected.len(), found.len());

    // The text has only the committed records of `out`.
    let count = |flags: &str| cli.text(&format!("consume out {flags}")).lines().count();
    assert!(count("--exit --read-uncommitted") > count("--exit"));
    let transactions = cli.json("transaction list");
    assert_eq!(transactions[0]["transactional_id"], "x");
    assert_eq!(transactions[0]["state"], "CompleteCommit");
    assert_eq!(
        cli.json("topic describe kv")["configs"]["cleanup.policy"],
        "compact"
    );
    assert_eq!(
        cli.json("group config queue"),
        json!({ "share.auto.offset.reset": "earliest" })
    );

    cli.pipe("produce out", "new\n");
    assert!(cli.text("consume out --exit").ends_with("\nnew\n"));
}

fn check_tiered(fixture: &str) {
    let home = tempfile::tempdir().expect("a home");
    golden::unpack(fixture, home.path());
    let data = home.path().join("data");
    assert!(!data.join("t-0/00000000000000000000.log").exists());
    let url = format!("file://{}/bucket", home.path().display());
    let node = Setup::new(Kind::Trialog, home.path(), &data)
        .with_all(&NO_EXPIRY)
        .with("remote.log.storage.system.enable", "true")
        .with("trialog.remote.url", &url)
        .start();

    let values = node.cli().text("consume t --exit");
    for (value, number) in values.lines().zip(1..) {
        assert_eq!(value, format!("{number:01000}"));
    }
    assert_eq!(values.lines().count(), 8000);
}

/// Each committed record of the plain and the transactional topic.
fn records(cli: &Cli) -> Vec<String> {
    let partitions = ["plain -p 0", "plain -p 1", "plain -p 2", "out -p 0"];
    let text = String::from_iter(partitions.map(|partition| {
        cli.text(&format!(
            r"consume {partition} --exit --format %t,%p,%o,%T,%k,%v\n"
        ))
    }));
    text.lines().map(|line| line.replace(',', " ")).collect()
}

/// The offset and the size of each key's last value in the compacted topic, unless it is deleted.
fn latest_values(cli: &Cli) -> Vec<String> {
    let text = cli.text(r"consume kv --exit --null NULL --format %k,%o,%v\n");
    let mut latest = BTreeMap::new();
    for line in text.lines() {
        let (key, record) = line.split_once(',').expect("a key");
        latest.insert(key, record.split_once(',').expect("an offset"));
    }
    latest.retain(|_, (_, value)| *value != "NULL");
    let lines = latest.into_iter();
    lines
        .map(|(key, (offset, value))| format!("kv {key} {offset} {}", value.len()))
        .collect()
}

fn offsets(cli: &Cli, group: &str) -> Vec<String> {
    let description = cli.json(&format!("group describe {group}"));
    let partitions = description["partitions"].as_array().expect("partitions");
    let line = |partition: &Value| {
        let topic = partition["topic"].as_str().expect("a topic");
        let (index, offset) = (&partition["partition"], &partition["committed_offset"]);
        format!("{group} {topic} {index} {offset}")
    };
    partitions.iter().map(line).collect()
}

/// The quota and the credential of the only user, in the words of Kafka's tool.
fn user(cli: &Cli) -> Vec<String> {
    let (quota, user) = (&cli.json("quota list")[0], &cli.json("user list")[0]);
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let rate = quota["quotas"]["producer_byte_rate"].as_f64();
    vec![
        format!(
            "Quota configs for user-principal '{}' are producer_byte_rate={:?}",
            text(&quota["entity"]["user"]),
            rate.expect("a rate")
        ),
        format!(
            "SCRAM credential configs for user-principal '{}' are {}=iterations={}",
            text(&user["user"]),
            text(&user["mechanism"]),
            user["iterations"]
        ),
    ]
}
