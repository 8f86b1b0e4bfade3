//! The nodes of a cluster are replaced one by one under load, by the commands of `docs/migration.md`: Apache Kafka with Trialog and back,
//! and the previous release with this one, back, and forth again after a crash.

mod site;

use trialog_tests::broker::{Kind, Setup, previous_release};
use trialog_tests::cli::Cli;
use trialog_tests::guide;

use site::{Quorum, Site};

const GUIDE: &str = "migration.md";
const NODES: [i32; 3] = [1, 2, 3];
const TIERING: [(&str, &str); 6] = [
    ("remote.log.storage.system.enable", "true"),
    ("remote.log.manager.task.interval.ms", "500"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "2"),
    ("log.retention.check.interval.ms", "500"),
    ("log.initial.task.delay.ms", "0"),
    ("log.segment.delete.delay.ms", "0"),
];

/// The short form: one node goes both ways.
#[test]
#[ignore = "needs kafka"]
fn a_node_goes_to_apache_kafka_and_back_under_load() {
    let mut site = Site::start(Quorum::Static, |setup| setup.as_kind(Kind::Trialog));
    site.load("transact");
    site.load("progress");
    site.replace(3, Kind::Kafka);
    let status = guide::execute(&site.line(GUIDE, "trialog status"));
    assert!(
        status.contains("Apache Kafka runs on broker 3."),
        "{status}"
    );
    site.replace(3, Kind::Trialog);
    site.finish();
}

/// Starts Apache Kafka with its default features, puts it under load, and checks that nothing blocks the migration.
fn kafka_cluster(quorum: Quorum) -> Site {
    let mut site = Site::start(quorum, |setup| setup.as_kind(Kind::Kafka));
    for command in ["transact", "share", "stream", "progress"] {
        site.load(command);
    }
    site::until_it_succeeds(&site.line(GUIDE, "trialog cluster check"));
    site
}

#[test]
#[ignore = "needs kafka"]
fn a_kafka_cluster_with_a_static_quorum_is_replaced_and_restored() {
    let mut site = kafka_cluster(Quorum::Static);
    for kind in [Kind::Trialog, Kind::Kafka] {
        for id in NODES {
            site.replace(id, kind);
        }
    }
    site.finish();
}

/// Node 1 is replaced in place, and the others by new machines.
#[test]
#[ignore = "needs kafka"]
fn a_kafka_cluster_with_a_dynamic_quorum_is_replaced_and_restored() {
    let mut site = kafka_cluster(Quorum::Dynamic);
    for (old, new) in [(2, 4), (3, 5)] {
        // In the manual, node 4 replaces node 3.
        let execute = |site: &Site, command: &str, example: i32, id: i32| {
            let line = site.line(
                "scaling.md",
                &format!("trialog cluster {command} {example}"),
            );
            let line = line.replace(&format!(" {example}"), &format!(" {id}"));
            guide::execute(&format!("{line} --bootstrap-server {}", site.bootstrap()));
        };
        site.add(new);
        execute(&site, "add-controller", 4, new);
        execute(&site, "drain", 3, old);
        execute(&site, "remove-controller", 3, old);
        site.retire(old);
        execute(&site, "unregister", 3, old);
        site.await_health();
        if old == 2 {
            site.replace(1, Kind::Trialog);
        }
    }
    for id in [1, 4, 5] {
        site.replace(id, Kind::Kafka);
    }
    site.finish();
}

/// The cluster starts at the `transaction.version` of one that release 0.2.0 has formatted, and raises
/// it after the upgrade. Its topic `in` is tiered, so the last read needs the uploads of every phase.
#[test]
#[ignore = "needs kafka, previous"]
fn the_previous_release_is_upgraded_restored_killed_and_upgraded_again() {
    let store = tempfile::tempdir().expect("a directory");
    let url = format!("file://{}/objects", store.path().display());
    let previous = |setup: Setup| setup.with_binary(&previous_release());
    let mut site = Site::start(Quorum::Static, |setup| {
        previous(setup)
            .with_feature("transaction.version=0")
            .with("trialog.remote.url", &url)
            .with_all(&TIERING)
    });
    site.load("transact");
    Cli(site.bootstrap()).text(
        "topic alter in -X remote.storage.enable=true -X local.retention.ms=1000 -X segment.ms=2000",
    );
    site.load("progress");
    site.await_uploads();
    // A tiered topic is no obstacle to an upgrade.
    site::until_it_succeeds(&site.line("upgrading.md", "trialog cluster check"));
    for id in NODES {
        site.replace(id, Kind::Trialog);
    }
    guide::execute(&site.line("transactions.md", "trialog cluster features"));
    site.load("progress");
    site.await_uploads();
    for id in NODES {
        site.replace_with(id, previous);
    }
    site.await_uploads();
    site.kill_and_replace_all(Kind::Trialog);
    site.await_uploads();
    site.finish();
}
