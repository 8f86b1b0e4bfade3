//! Clusters without settings for their replication move between this release and the previous one.

use std::path::Path;

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::tools::{binary, previous_release};

#[test]
#[ignore = "needs previous"]
fn an_upgrade_keeps_stored_settings_and_the_replicas_of_existing_topics() {
    let previous = |setup: Setup| {
        setup
            .with_default_replication()
            .with_binary(&previous_release())
    };
    let mut cluster = Cluster::start_with(Kind::Trialog, &[], previous);
    let cli = cluster.cli();
    cli.text("topic create old -r 1");
    cli.pipe("produce old", "a\n");
    let stored = cli.json("cluster config");

    roll(&mut cluster, binary().as_ref());
    cli.pipe("produce new", "b\n");
    assert_eq!([replicas(&cli, "old"), replicas(&cli, "new")], [1, 3]);
    assert_eq!(cli.json("cluster config"), stored);
    assert_eq!(cli.text("consume old -e"), "a\n");
}

#[test]
#[ignore = "needs previous"]
fn the_previous_release_follows_the_minimums_that_a_new_cluster_has_stored() {
    let mut cluster = Cluster::start_with(Kind::Trialog, &[], Setup::with_default_replication);
    let cli = cluster.cli();
    cli.text("topic create pair -r 1");
    cli.text("cluster reassign pair -p 0 --replicas 1,2 --yes");
    cli.pipe("produce pair", "a\n");

    roll(&mut cluster, &previous_release());
    assert_eq!(cli.json("cluster config")["min.insync.replicas"], "2");
    cluster.stop(1);
    cli.pipe("produce pair", "b\n");
    assert_eq!(cli.text("consume pair -e"), "a\nb\n");
}

fn roll(cluster: &mut Cluster, release: &Path) {
    for at in 0..NODES {
        cluster.stop(at);
        cluster.change(at, |setup| setup.with_binary(release));
        cluster.restart(at);
        cluster.cli().await_health();
    }
}

fn replicas(cli: &Cli, topic: &str) -> usize {
    let description = cli.json(&format!("topic describe {topic}"));
    let replicas = description["partitions"][0]["replicas"].as_array();
    replicas.expect("a list").len()
}
