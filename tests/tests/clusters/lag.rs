//! The metrics of groups whose coordinator has no replica of most of their partitions.

use rustix::process::Signal;
use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cluster::Cluster;
use trialog_tests::wait::until;

/// The partitions of the topic `t`. Each has one replica.
const PARTITIONS: usize = 6;

fn start() -> Cluster {
    let properties = [("offsets.topic.num.partitions", "1")];
    let cluster = Cluster::start_with(Kind::Trialog, &properties, Setup::with_metrics);
    (cluster.cli()).text(&format!("topic create t -p {PARTITIONS} -r 1"));
    cluster
}

/// The values of the series that begin with `prefix`.
fn values(scrape: &str, prefix: &str) -> Vec<f64> {
    let lines = scrape.lines().filter(|line| line.starts_with(prefix));
    lines
        .filter_map(|line| line.rsplit_once(' ')?.1.parse().ok())
        .collect()
}

/// The index of the node that coordinates all groups.
fn coordinator(cluster: &Cluster) -> usize {
    let mut nodes = cluster.all_running().into_iter();
    let index = nodes.position(|node| node.scrape().contains("kafka_consumergroup_members{"));
    index.expect("a coordinator")
}

#[test]
fn the_coordinator_exports_the_lag_of_every_partition_whose_leader_responds() {
    let mut cluster = start();
    let cli = cluster.cli();
    for partition in 0..PARTITIONS {
        cli.pipe(&format!("produce t -p {partition}"), "x\n".repeat(10));
    }
    cli.text("group reset everywhere --topic t --to 4");
    // It commits in one partition. In the others, its lag counts from the log start.
    cli.text("consume t --group once -n 1");
    let coordinator = coordinator(&cluster);
    let lags = |cluster: &mut Cluster, group: &str| {
        let prefix = format!("kafka_consumergroup_lag{{consumergroup=\"{group}\"");
        values(&cluster.running(coordinator).scrape(), &prefix)
    };
    until("all lags are known", || {
        lags(&mut cluster, "everywhere") == [6.0; PARTITIONS]
            && lags(&mut cluster, "once").iter().sum::<f64>() == 59.0
    });

    let other = (coordinator + 1) % 3;
    cluster.signal(other, Signal::STOP);
    until("the lags at the other leaders are known", || {
        lags(&mut cluster, "everywhere") == [6.0; 4]
    });
    cluster.signal(other, Signal::CONT);
}
