//! A cluster loses all disks under load, and a new one is restored from SeaweedFS.

mod checks;
mod workload;

use std::fs;

use serde_json::{Value, json};
use trialog_tests::broker::{Kind, full_or_smoke};
use trialog_tests::cli::Cli;
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::wait::until;

use super::harness::reader::{self, UNCOMMITTED};
use super::harness::{Backup, Service};
use crate::tiered::lifecycle::store::Store;
use workload::{
    History, INPUT, OUTPUT, PARTITIONS, PLAIN_GROUP, STATE, TRANSACTIONAL_GROUP, Workload,
};

const PROPERTIES: [(&str, &str); 9] = [
    ("auto.create.topics.enable", "false"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "3"),
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.min.isr", "2"),
    ("log.cleaner.backoff.ms", "200"),
    ("log.cleaner.min.cleanable.ratio", "0"),
];

#[test]
#[ignore = "needs seaweedfs"]
fn a_cluster_that_lost_all_disks_is_restored_to_its_last_point() {
    let store = Store::s3();
    let backup = Backup::s3(store.endpoint().expect("a server"));
    let history = back_up_until_disaster(&backup);

    let (cluster, cli) = start_cluster();
    let point = backup.json("backup verify");
    let listing = store.listing();
    assert!(
        listing.contains("<Key>backup/points/") && !listing.contains("<IsTruncated>true"),
        "{listing}"
    );
    kill_restore_midway(&backup, &cluster, &cli, &point);
    let outcome = backup.json(&format!("restore -b {}", cli.0));
    assert_eq!(outcome["point"], point["point"]);
    assert_eq!(outcome["topics"], json!([INPUT, OUTPUT, STATE]));
    assert_eq!(outcome["groups"], json!([PLAIN_GROUP, TRANSACTIONAL_GROUP]));
    assert_eq!(store.listing(), listing);
    for topic in cli.json("topic list").as_array().expect("a list") {
        assert_eq!(topic["replication_factor"], 3, "{topic}");
    }

    let [covers_ms, groups_ms] =
        ["covers_ms", "groups_ms"].map(|name| point[name].as_i64().expect(name));
    for topic in [INPUT, OUTPUT, STATE] {
        checks::acknowledged_records(&cli.0, topic, &history, covers_ms);
    }
    checks::transactions(&cli.0, &history, groups_ms);
    checks::plain_group(&cli.0, &history, groups_ms);
    for topic in [INPUT, OUTPUT] {
        checks::new_producer(&cli.0, topic);
    }
    for group in [PLAIN_GROUP, TRANSACTIONAL_GROUP] {
        checks::new_member(&cli.0, group);
    }
}

fn start_cluster() -> (Cluster, Cli) {
    let cluster = Cluster::start_with(Kind::Trialog, &PROPERTIES, |setup| setup);
    let cli = cluster.cli();
    (cluster, cli)
}

fn back_up_until_disaster(backup: &Backup) -> History {
    let (mut cluster, cli) = start_cluster();
    cli.text(&format!(
        "topic create {INPUT} {OUTPUT} -p {PARTITIONS} -r 3"
    ));
    cli.text(&format!(
        "topic create {STATE} -p 1 -r 3 -X cleanup.policy=compact -X segment.ms=1000"
    ));
    let workload = Workload::start(&cli.0);
    workload.await_progress();
    until("the cleaner has removed a record", || {
        !reader::read(&cli.0, STATE, UNCOMMITTED)[0]
            .records
            .contains_key(&0)
    });

    let start_service = || Service::start(backup, &cli.0, "--interval 2s");
    let mut service = start_service();
    service.await_point();
    for round in 0..full_or_smoke(6, 1) {
        cluster.kill(round % NODES);
        workload.await_progress();
        service.await_point();
        cluster.restart(round % NODES);
        // SIGKILL. The process has read records since its last point.
        drop(service);
        service = start_service();
        workload.await_progress();
        until("all replicas are in sync", || is_in_sync(&cluster));
        service.await_group_offsets();
    }

    cluster.kill_all();
    for node in 0..NODES {
        fs::remove_dir_all(cluster.data(node)).expect("a log directory");
    }
    service.process.stop();
    workload.finish()
}

fn is_in_sync(cluster: &Cluster) -> bool {
    let metadata = cluster.all_running()[0]
        .client()
        .metadata()
        .expect("metadata");
    let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.all(|partition| partition.isr_nodes.len() == NODES)
}

/// A quota stalls the restore after its first records, so it cannot finish before the kill.
fn kill_restore_midway(backup: &Backup, cluster: &Cluster, cli: &Cli, point: &Value) {
    cli.text("quota set --client-id throttled producer_byte_rate=1000");
    let imported = || -> i64 {
        let mut offsets = 0;
        for broker in cluster.all_running() {
            let mut client = broker.client();
            for partition in 0..PARTITIONS {
                // Only the leader responds without an error.
                if let Ok((0, end)) = client.offset_of(INPUT, partition, -1) {
                    offsets += end;
                }
            }
        }
        offsets
    };
    let restore = backup.spawn(&format!("restore -b {} -X client.id=throttled", cli.0));
    until("the restore has imported records", || imported() > 0);
    drop(restore);

    let partitions = point["topics"][INPUT].as_array().expect("a list").iter();
    let total: i64 = partitions
        .map(|offsets| offsets["end"].as_i64().expect("an offset"))
        .sum();
    assert!(imported() < total, "the kill came too late");
}
