//! The metrics of groups whose coordinator has no replica of most of their partitions.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use rustix::process::Signal;
use serde_json::json;
use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cluster::Cluster;
use trialog_tests::metrics;
use trialog_tests::wait::{TIMEOUT, until};

/// The partitions of the topic `t`. Each has one replica.
const PARTITIONS: usize = 6;

fn start() -> Cluster {
    let properties = [
        ("offsets.topic.num.partitions", "1"),
        ("transaction.state.log.num.partitions", "1"),
        ("group.initial.rebalance.delay.ms", "0"),
    ];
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

/// A member of `group` that commits `offset` in `partition` of `t`, and then only sends heartbeats.
fn idle_member(cluster: &Cluster, group: &str, partition: usize, offset: i64) -> BaseConsumer {
    let member: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", cluster.bootstraps().join(","))
        .set("group.id", group)
        .set("enable.auto.commit", "false")
        .create()
        .unwrap();
    member.subscribe(&["t"]).unwrap();
    until("the member has its partitions", || {
        member.poll(Duration::from_millis(50));
        member.assignment().unwrap().count() == PARTITIONS
    });
    commit(&member, partition, offset);
    member
}

fn commit(member: &BaseConsumer, partition: usize, offset: i64) {
    let mut offsets = TopicPartitionList::new();
    offsets
        .add_partition_offset("t", partition as i32, Offset::Offset(offset))
        .unwrap();
    member.commit(&offsets, CommitMode::Sync).unwrap();
}

/// Writes a committed and an aborted record to `partition` of `t`, each with its marker.
fn commit_and_abort(cluster: &Cluster, partition: usize) {
    let config = ClientConfig::new()
        .set("bootstrap.servers", cluster.bootstraps().join(","))
        .set("transactional.id", "writer")
        .create();
    let producer: BaseProducer = config.unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    for is_committed in [true, false] {
        producer.begin_transaction().unwrap();
        let record = BaseRecord::<(), _>::to("t").payload("x");
        producer.send(record.partition(partition as i32)).unwrap();
        producer.flush(TIMEOUT).unwrap();
        if is_committed {
            producer.commit_transaction(TIMEOUT).unwrap();
        } else {
            producer.abort_transaction(TIMEOUT).unwrap();
        }
    }
}

#[test]
fn a_group_is_stuck_before_a_record_but_not_before_markers_and_aborted_records() {
    let mut cluster = start();
    let cli = cluster.cli();
    // The first three partitions have different leaders, and one of them is the coordinator.
    let mut members = Vec::new();
    for partition in 0..3 {
        commit_and_abort(&cluster, partition);
        for (name, offset) in [("done", 1), ("stuck", 0)] {
            let group = format!("{name}{partition}");
            members.push(idle_member(&cluster, &group, partition, offset));
        }
    }
    let coordinator = coordinator(&cluster);
    let mut stuck = || {
        let scrape = cluster.running(coordinator).scrape();
        let groups = ["done0", "done1", "done2", "stuck0", "stuck1", "stuck2"];
        Vec::from_iter(groups.into_iter().filter(|group| {
            let series = format!("trialog_group_stuck_seconds{{consumergroup=\"{group}\"}}");
            metrics::value(&scrape, &series).unwrap() > 1.0
        }))
    };
    until("the metric shows the stuck groups", || {
        stuck() == ["stuck0", "stuck1", "stuck2"]
    });
    let listed = cli.json("group list --stuck-after 1s");
    let listed = listed.as_array().unwrap().iter();
    let marked = listed.filter(|row| row["stuck"] == true && row["stuck_without_commit"] == false);
    let marked = Vec::from_iter(marked.map(|row| row["group"].clone()));
    assert_eq!(json!(marked), json!(["stuck0", "stuck1", "stuck2"]));

    commit(&members[1], 0, 1);
    assert_eq!(stuck(), ["stuck1", "stuck2"]);
}
