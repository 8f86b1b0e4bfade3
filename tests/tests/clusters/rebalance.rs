//! `trialog cluster drain` and `rebalance` on three brokers: plans, guards, interruptions and throttles.

use serde_json::{Value, json};
use trialog_tests::broker::{self, Kind};
use trialog_tests::cli::{Cli, Process};
use trialog_tests::cluster::Cluster;
use trialog_tests::wait::until;

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const FOLLOWER_LIST: &str = "follower.replication.throttled.replicas";

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

/// Starts `command` so slowly that its first move takes minutes, and returns once that move is in progress.
fn start_slowly(cli: &Cli, command: &str) -> Process {
    let process = cli.spawn(&format!("cluster {command} -y --throttle 100 --parallel 1"));
    until("a move is in progress", || {
        cli.json(&format!("cluster {command} --dry-run"))["moves"][0]["adopted"] == true
    });
    process
}

/// Asserts the replicas and leaders of topic `t` on each broker, and that only the test's own throttles are left.
fn assert_settled(cli: &Cli, replicas: [usize; 3], leaders: [usize; 3]) {
    let topic = cli.json("topic describe t");
    let count = |matches: &dyn Fn(&Value, Value) -> bool| {
        let partitions = list(&topic["partitions"]).iter();
        [1, 2, 3].map(|id| partitions.clone().filter(|p| matches(p, json!(id))).count())
    };
    assert_eq!(count(&|p, id| list(&p["replicas"]).contains(&id)), replicas);
    assert_eq!(count(&|p, id| p["replicas"][0] == id), leaders);
    assert_eq!(count(&|p, id| p["leader"] == id), leaders);
    until("only the topic's foreign throttle is left", || {
        cli.json("topic describe t")["configs"][FOLLOWER_LIST] == "5:9"
    });
    let rates = [1, 2, 3].map(|id| cli.json(&format!("cluster config --broker {id}")));
    let foreign = json!({ LEADER_RATE: "70000000" });
    assert_eq!(rates, [foreign, json!({}), json!({})]);
}

fn drain_and_rebalance(kind: Kind) {
    // A fetch returns one batch, so that a move cannot end before its throttle applies.
    let properties = [("replica.fetch.max.bytes", "1024")];
    let mut cluster = Cluster::start_with(kind, &properties, |setup| setup);
    let cli = &Cli(cluster.bootstraps()[0].clone());
    cli.text(&format!("topic create t -p 6 -r 2 -X {FOLLOWER_LIST}=5:9"));
    cli.text(&format!(
        "cluster config --broker 1 -X {LEADER_RATE}=70000000"
    ));
    let lines = String::from_iter((0..60).map(|key| format!("{key}:{}\n", "x".repeat(1000))));
    for _ in 0..10 {
        cli.pipe("produce t --key-separator :", &lines);
    }
    // The controller's own placement is not always even.
    cli.text("cluster rebalance --yes");

    let fails = |command: &str, code, message| {
        cli.spawn(&format!("cluster {command}"))
            .fails(code, message);
    };
    fails("drain 3", 64, "Pass --yes");
    fails("drain 7 -y", 1, "broker 7 is not registered");
    fails("drain 2 3 -y", 1, "--lower-replication-factor");
    fails("rebalance -r 4 -y", 1, "only 3 brokers can hold it");
    fails("unregister 3", 1, "broker 3 still has 4 replicas");
    let plan = cli.json("cluster drain 3 --dry-run --throttle 1kB");
    assert_eq!(plan["new_replicas"], 4, "{plan}");
    assert!(plan["estimated_seconds"].as_u64() > Some(50), "{plan}");
    assert_settled(cli, [4, 4, 4], [2, 2, 2]);

    let mut drain = start_slowly(cli, "drain 3");
    drain.interrupt();
    drain.fails(1, "Run the command again");
    assert_eq!(cli.json("cluster config --broker 3")[LEADER_RATE], "0100");
    let resumed = cli.json("cluster drain 3 --yes");
    let adopted = list(&resumed["moves"]).iter().map(|step| &step["adopted"]);
    assert_eq!(Vec::from_iter(adopted), [true, false, false, false]);
    assert_settled(cli, [6, 6, 0], [3, 3, 0]);
    fails("unregister 3", 1, "broker 3 is running");

    cli.text("cluster config --broker 3 -X cordoned.log.dirs=*");
    until("the cordoned broker is no target", || {
        list(&cli.json("cluster rebalance --dry-run")["moves"]).is_empty()
    });
    cli.text("cluster config --broker 3 --delete-config cordoned.log.dirs");
    until("the broker is a target again", || {
        cli.json("cluster rebalance --dry-run")["new_replicas"] == 4
    });

    // The command is killed, and a drain of its target then cancels the move.
    drop(start_slowly(cli, "rebalance"));
    assert_eq!(cli.json("cluster config --broker 3")[FOLLOWER_RATE], "0100");
    assert_eq!(list(&cli.json("cluster drain 3 -y")["cancelled"]).len(), 1);
    assert_eq!(cli.json("cluster config --broker 3"), json!({}));
    cli.text("cluster rebalance -y --throttle none");
    assert_settled(cli, [4, 4, 4], [2, 2, 2]);
    assert!(cli.text("cluster rebalance").contains("Nothing to move."));

    cluster.running(2).stop();
    let plan = cli.json("cluster drain 2 3 --lower-replication-factor -y");
    assert_eq!(plan["single_replica_topics"], json!(["t"]));
    cli.text("cluster unregister 3");
    assert_eq!(cli.text("consume t --exit").lines().count(), 600);
}

#[test]
fn an_interrupted_drain_is_resumed_and_a_rebalance_undoes_it() {
    drain_and_rebalance(broker::target());
}

#[test]
#[ignore = "needs kafka"]
fn apache_kafka_is_drained_and_rebalanced() {
    drain_and_rebalance(Kind::Kafka);
}
