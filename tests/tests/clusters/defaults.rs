//! Clusters without any setting for their replication lose nothing that their brokers can protect.

use kafka_protocol::records::Compression;
use serde_json::Value;
use trialog_tests::broker::{self, Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::client::{PLAIN, batch};
use trialog_tests::cluster::{Cluster, until};
use trialog_tests::transactional::Transactional;
use trialog_wire::wire::ErrorCode;

/// Nodes of a dynamic quorum whose only voter is the first.
fn setups(home: &std::path::Path) -> [Setup; 3] {
    let setups = [1, 2, 3].map(|id| {
        let home = home.join(id.to_string());
        Setup::new(Kind::Trialog, &home, &home.join("data"))
            .with_default_replication()
            .with("node.id", &id.to_string())
            .with("offsets.topic.num.partitions", "12")
            .with("transaction.state.log.num.partitions", "2")
    });
    let controllers = setups[0].controllers();
    let mut flags = std::iter::once("--standalone");
    setups.map(|setup| {
        let flag = flags.next().unwrap_or("--no-initial-controllers");
        setup.with_dynamic_quorum(flag, &controllers)
    })
}

/// The size of the list `field` of each partition.
fn sizes(cli: &Cli, topic: &str, field: &str) -> Vec<usize> {
    let description = cli.json(&format!("topic describe {topic}"));
    let partitions = description["partitions"].as_array().expect("partitions");
    let size = |partition: &Value| partition[field].as_array().expect("a list").len();
    partitions.iter().map(size).collect()
}

fn await_in_sync(cli: &Cli, topic: &str, replicas: usize) {
    until("the ISRs have the expected size", || {
        sizes(cli, topic, "isr")
            .iter()
            .all(|size| *size == replicas)
    });
}

fn min_isr(cli: &Cli) -> Value {
    cli.json("cluster config")["min.insync.replicas"].clone()
}

fn records(cli: &Cli, topic: &str) -> String {
    cli.text(&format!("consume {topic} --from-beginning --exit"))
}

#[test]
fn a_topic_survives_the_loss_of_its_leaders_disk() {
    let mut cluster = Cluster::start_separate_with(1, Setup::with_default_replication);
    let cli = cluster.cli();
    cli.text("topic create t");
    cli.pipe("produce t", "a\nb\n");
    cli.pipe("produce automatic", "c\n");
    assert_eq!(sizes(&cli, "automatic", "replicas"), [3]);
    let leader = cli.json("topic describe t")["partitions"][0]["leader"].as_u64();
    let leader = leader.expect("a leader") as usize - 1;
    cluster.replace_disk(leader);
    cli.await_health();
    assert_eq!(records(&cli, "t"), "a\nb\n");

    cluster.stop(leader);
    cli.text("topic create later");
    assert_eq!(sizes(&cli, "later", "replicas"), [3]);
    cli.pipe("produce later", "d\n");
}

#[test]
fn three_replicas_need_two_in_sync_and_two_replicas_need_one() {
    let mut cluster = Cluster::start_separate_with(1, Setup::with_default_replication);
    let cli = Cli(cluster.bootstraps().swap_remove(0));
    assert_eq!(min_isr(&cli), "2");
    cli.text("topic create three");
    cli.text("topic create two -r 1");
    cli.text("cluster reassign two -p 0 --replicas 1,2 --yes");
    cluster.stop(1);
    cluster.stop(2);
    await_in_sync(&cli, "three", 1);
    cli.pipe("produce two", "a\n");
    let status = cli.status(&[]);
    assert!(
        status
            .stdout
            .contains("1 partition is under min ISR (writes with acks=all fail): three-0."),
        "{status:?}"
    );

    cluster.start_node(1);
    cluster.start_node(2);
    cli.text("cluster reassign two -p 0 --replicas 1,2,3 --yes");
    cluster.stop(1);
    cluster.stop(2);
    cli.await_status(&[], "both topics need a second replica", |status| {
        status.stdout.contains("2 partitions are under min ISR")
    });
}

#[test]
fn the_last_broker_acknowledges_nothing_that_its_disk_could_lose() {
    let mut cluster = Cluster::start_separate_with(1, Setup::with_default_replication);
    let cli = Cli(cluster.bootstraps().swap_remove(0));
    cli.pipe("produce t", "a\n");
    cluster.stop(1);
    cluster.stop(2);
    await_in_sync(&cli, "t", 1);
    let record = batch(&[b"b".to_vec()], PLAIN, Compression::None);
    let response = cluster.running(0).client().produce("t", 0, -1, record);
    let (code, _) = response.expect("a response");
    assert_eq!(code, ErrorCode::NOT_ENOUGH_REPLICAS.0);

    cluster.lose_disk(0);
    for at in 0..3 {
        cluster.start_node(at);
    }
    cli.await_health();
    assert_eq!(records(&cli, "t"), "a\n");
}

#[test]
fn the_offsets_and_new_topics_of_a_single_node_get_three_replicas_when_it_grows() {
    let home = tempfile::tempdir().expect("a home");
    let setups = setups(home.path());
    let mut first = setups[0].format_and_start();
    let cli = first.cli();
    cli.text("topic create t -r 1");
    cli.text("topic create derived");
    cli.pipe("produce t", "a\nb\n");
    cli.pipe("produce derived", "d\n");
    cli.pipe("produce automatic", "e\n");
    assert_eq!(
        cli.text("consume t --group g --from-beginning -n 2"),
        "a\nb\n"
    );
    assert_eq!(sizes(&cli, "__consumer_offsets", "replicas"), [1; 12]);

    let others = [1, 2].map(|at| setups[at].format_and_start());
    for topic in ["__consumer_offsets", "derived", "automatic"] {
        await_in_sync(&cli, topic, 3);
    }
    assert_eq!(sizes(&cli, "t", "replicas"), [1]);
    cli.await_status(&[], "only a chosen factor stays", |status| {
        status.code == 0
            && status
                .stdout
                .contains("only replica of partitions in 1 topic: t.")
    });

    cli.text("cluster add-controller 2");
    cli.text("cluster add-controller 3");
    cli.text("cluster rebalance --replication-factor 3 --yes");
    first.kill();
    std::fs::remove_dir_all(first.data()).expect("a log directory");
    let cli = others[0].cli();
    await_in_sync(&cli, "t", 2);
    cli.pipe("produce t", "c\n");
    assert_eq!(cli.text("consume t --group g --from-beginning -n 1"), "c\n");
    assert_eq!(records(&cli, "derived"), "d\n");
    assert_eq!(records(&cli, "automatic"), "e\n");
}

#[test]
fn two_brokers_of_which_one_votes_serve_groups_and_transactions() {
    let home = tempfile::tempdir().expect("a home");
    let [first, second, _] = setups(home.path());
    let first = first.format_and_start();
    let mut second = second.only_broker().format_and_start();
    let cli = second.cli();
    cli.pipe("produce t", "a\n");
    assert_eq!(cli.text("consume t --group g --from-beginning -n 1"), "a\n");
    assert_eq!(sizes(&cli, "__consumer_offsets", "replicas"), [2; 12]);

    let begin = |id| Transactional::connect(&first.bootstrap(), id, "t").init(5, false);
    assert_eq!(begin("both"), ErrorCode::NONE);
    let cli = first.cli();
    assert_eq!(sizes(&cli, "__transaction_state", "replicas"), [2; 2]);
    second.stop();
    await_in_sync(&cli, "__transaction_state", 1);
    assert_eq!(begin("alone"), ErrorCode::NONE);
}

#[test]
fn unregistering_brokers_that_are_gone_lets_a_newer_topic_take_writes() {
    let mut cluster = Cluster::start_separate_with(1, Setup::with_default_replication);
    let cli = Cli(cluster.bootstraps().swap_remove(0));
    cli.text("topic create old");
    await_in_sync(&cli, "old", 3);
    cluster.stop(1);
    cluster.stop(2);
    let way_out = "run `trialog cluster unregister 2` and `trialog cluster unregister 3`.";
    let mut create = cli.spawn("topic create new -p 2");
    assert_eq!(create.wait(), 0);
    assert!(create.stderr().contains(way_out), "{}", create.stderr());
    cli.await_status(&["--json"], "the way out is named", |status| {
        status.code == 1 && status.stdout.contains(way_out)
    });

    // The replicas of `old` have been in sync, although they have no record.
    let mut refused = cli.spawn("cluster unregister 2");
    assert_eq!(refused.wait(), 1);
    assert!(refused.stderr().contains("`trialog cluster drain 2`"));
    assert_eq!(sizes(&cli, "new", "replicas"), [3, 3]);
    cli.text("topic delete old");

    // Neither the new leader epochs nor a new controller hide which replicas never started.
    for at in [0, 3] {
        cluster.stop(at);
        cluster.start_node(at);
    }
    await_in_sync(&cli, "new", 1);
    let unregistered = cli.text("cluster unregister 2");
    assert!(
        unregistered.contains("Dropped 2 replicas"),
        "{unregistered}"
    );
    cli.pipe("produce new -p 0", "a\n");
    cli.text("cluster unregister 3");
    assert_eq!(sizes(&cli, "new", "replicas"), [1, 1]);
    cli.pipe("produce new -p 0", "b\n");
    assert_eq!(records(&cli, "new"), "a\nb\n");
    cli.await_health();
}

#[test]
fn a_topic_does_not_race_the_start_of_the_brokers() {
    let home = tempfile::tempdir().expect("a home");
    let [controller, first, second] = setups(home.path());
    let servers = controller.controllers();
    let third = home.path().join("4");
    let third = Setup::new(Kind::Trialog, &third, &third.join("data"))
        .with("node.id", "4")
        .with_dynamic_quorum("--no-initial-controllers", &servers);
    let setups = [
        controller.only_controller(),
        first.only_broker(),
        second.only_broker(),
        third.only_broker(),
    ];
    setups.iter().for_each(Setup::format);
    let [_controller, first] = broker::start_together([&setups[0], &setups[1]]);
    let cli = first.cli();
    cli.text("topic create t");
    cli.text("topic create single -r 1");
    cli.pipe("produce t", "a\n");

    let _others = broker::start_together([&setups[2], &setups[3]]);
    await_in_sync(&cli, "t", 3);
    assert_eq!(sizes(&cli, "single", "replicas"), [1]);
    assert_eq!(records(&cli, "t"), "a\n");
}

#[test]
fn a_higher_minimum_takes_effect_once_all_controllers_have_it() {
    let mut cluster = Cluster::start_with(Kind::Trialog, &[], Setup::with_default_replication);
    let cli = cluster.cli();
    let mut restart = |at: usize, minimum: &str| {
        cluster.stop(at);
        cluster.change(at, |setup| setup.with("min.insync.replicas", minimum));
        cluster.restart(at);
        cli.await_status(&[], "the rolling restart can continue", |status| {
            status.code == 0
        })
    };
    restart(0, "3");
    let status = restart(1, "3");
    let note = "min.insync.replicas is 2, although the file of broker 1, 2 has 3.";
    assert!(status.stdout.contains(note), "{status:?}");
    restart(2, "3");
    until("the files take effect", || min_isr(&cli) == "3");
    cli.await_status(&[], "the note is gone", |status| {
        !status.stdout.contains("although")
    });

    cli.text("cluster config -X min.insync.replicas=2");
    restart(0, "3");
    assert_eq!(min_isr(&cli), "2");
}
