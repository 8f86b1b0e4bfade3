//! The commands that an operator needs in an incident, on running nodes. `TRIALOG_TARGET=kafka` runs them against Apache Kafka.

use serde_json::{Value, json};
use trialog_tests::broker::{Setup, target};
use trialog_tests::cli::Cli;
use trialog_tests::cluster::Cluster;
use trialog_tests::transactional::Transactional;
use trialog_tests::wait::until;
use trialog_wire::wire::ErrorCode;

const SMALL: [(&str, &str); 2] = [
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
];

/// One field of each element of an array.
fn column(array: &Value, field: &str) -> Value {
    let rows = array.as_array().expect("an array").iter();
    rows.map(|row| row[field].clone()).collect()
}

fn first_partition(cli: &Cli) -> Value {
    cli.json("topic describe t")["partitions"][0].clone()
}

fn await_isr(cli: &Cli, size: usize) {
    until("the ISR has its size", || {
        first_partition(cli)["isr"].as_array().map(Vec::len) == Some(size)
    });
}

#[test]
fn topic_commands_take_several_topics() {
    let (_home, broker) = Setup::serve(target());
    let cli = broker.cli();
    let names = || column(&cli.json("topic list"), "name");
    assert_eq!(cli.json("topic create a")["name"], "a");
    cli.spawn("topic create b a")
        .fails(1, "topic a already exists");
    assert_eq!(names(), json!(["a"]));
    let created = cli.json("topic create b a c b -p 2 --if-not-exists");
    assert_eq!(column(&created, "partitions"), json!([2, 1, 2]));
    assert_eq!(
        column(&cli.json("topic describe c a"), "name"),
        json!(["c", "a"])
    );
    cli.spawn("topic delete a missing")
        .fails(1, "topic missing does not exist");
    assert_eq!(names(), json!(["a", "b", "c"]));
    let deleted = cli.json("topic delete a missing b --if-exists");
    assert_eq!(column(&deleted, "deleted"), json!([true, false, true]));
    assert_eq!(names(), json!(["c"]));
}

#[test]
fn records_are_deleted_up_to_a_position() {
    let (_home, broker) = Setup::serve(target());
    let cli = broker.cli();
    cli.text("topic create t -p 2");
    for partition in 0..2 {
        cli.pipe(
            &format!("produce t --partition {partition}"),
            "a\nb\nc\nd\n",
        );
    }
    let starts = || column(&cli.json("topic describe t")["partitions"], "start_offset");
    cli.spawn("topic delete-records t --before 2")
        .fails(64, "needs --partition");
    cli.spawn("topic delete-records t --before 5 -p 0")
        .fails(1, "t-0 ends at offset 4");
    cli.spawn("topic delete-records t --before +5")
        .fails(1, "t-0 ends at offset 4");
    cli.spawn("topic delete-records t --before @2262-01-01T00:00:00Z")
        .fails(64, "in the future");
    let plan = cli.json("topic delete-records t --before end --dry-run");
    assert_eq!(column(&plan["partitions"], "start_offset"), json!([4, 4]));
    assert_eq!(starts(), json!([0, 0]));
    cli.text("topic delete-records t --before 2 -p 1");
    assert_eq!(starts(), json!([0, 2]));
    cli.text("topic delete-records t --before -1");
    assert_eq!(cli.text("consume t --exit"), "d\nd\n");
    cli.text("topic create compacted -X cleanup.policy=compact");
    cli.spawn("topic delete-records compacted --before end")
        .fails(1, "cleanup.policy");
}

#[test]
fn quotas_are_set_listed_and_deleted() {
    let (_home, broker) = Setup::serve(target());
    let cli = broker.cli();
    cli.text("quota set --user User:alice producer_byte_rate=1MiB request_percentage=12.5");
    cli.text("quota set --user alice --default-client-id consumer_byte_rate=500kB");
    cli.text("quota set --ip 10.0.0.7 connection_creation_rate=20");
    assert_eq!(
        cli.json("quota list --user alice"),
        json!([
            {"entity": {"user": "alice", "client_id": null}, "quotas": {"consumer_byte_rate": 500_000}},
            {"entity": {"user": "alice"}, "quotas": {"producer_byte_rate": 1_048_576, "request_percentage": 12.5}},
        ])
    );
    cli.spawn("quota set producer_byte_rate=1MB")
        .fails(64, "name an entity");
    cli.spawn("quota set --user bob produce_rate=1")
        .fails(64, "expected one of");
    cli.spawn("quota set --user bob connection_creation_rate=1")
        .fails(1, "INVALID_REQUEST");
    cli.spawn("quota delete --user alice consumer_byte_rate")
        .fails(1, "has no consumer_byte_rate");
    cli.text("quota delete --user alice producer_byte_rate");
    cli.text("quota delete --user alice --default-client-id");
    assert_eq!(
        column(&cli.json("quota list"), "quotas"),
        json!([{"connection_creation_rate": 20}, {"request_percentage": 12.5}])
    );
}

#[test]
fn feature_levels_are_lowered_and_raised() {
    let (_home, broker) = Setup::serve(target());
    let cli = broker.cli();
    let level = || {
        let features = cli.json("cluster features");
        let mut features = features.as_array().expect("an array").iter();
        let feature = features.find(|feature| feature["name"] == "transaction.version");
        feature.expect("the feature")["level"].clone()
    };
    cli.text("cluster features downgrade --feature transaction.version=0");
    cli.text("cluster features upgrade --feature transaction.version=2 --dry-run");
    assert_eq!(level(), 0);
    cli.text("cluster features upgrade --feature transaction.version=2");
    for (arguments, message) in [
        (
            "upgrade --feature transaction.version=1",
            "features downgrade",
        ),
        (
            "upgrade --feature transaction.version=9",
            "INVALID_UPDATE_VERSION",
        ),
        (
            "downgrade --feature transactions.version=0",
            "has no feature",
        ),
        (
            "downgrade --feature metadata.version=3.3",
            "INVALID_UPDATE_VERSION",
        ),
    ] {
        cli.spawn(&format!("cluster features {arguments}"))
            .fails(1, message);
    }
    assert_eq!(level(), 2);
}

#[test]
fn transactions_are_listed_with_their_partitions() {
    let (_home, broker) = Setup::serve_with(target(), &SMALL);
    let cli = broker.cli();
    cli.text("topic create t");
    assert_eq!(cli.json("transaction list"), json!([]));
    let [mut busy, mut idle] = ["busy", "idle"].map(|id| Transactional::connect(&cli.0, id, "t"));
    let codes = [
        idle.init(5, false),
        busy.init(5, false),
        busy.produce(12, 0, 0, "open"),
    ];
    assert_eq!(codes, [ErrorCode::NONE; 3]);
    assert_eq!(
        column(&cli.json("transaction list"), "state"),
        json!(["Ongoing", "Empty"])
    );
    let open = cli.json("transaction list --open");
    assert_eq!(column(&open, "transactional_id"), json!(["busy"]));
    assert_eq!(
        open[0]["partitions"],
        json!([{"topic": "t", "partition": 0}])
    );
    assert!(open[0]["start_time_ms"].is_i64(), "{open}");
    cli.text("transaction fence busy");
    until("the transaction ends", || {
        cli.json("transaction list --open") == json!([])
    });
}

#[test]
fn a_replica_moves_to_another_log_directory() {
    let home = tempfile::tempdir().expect("a directory");
    let [a, b] = ["a", "b"].map(|name| home.path().join(name).display().to_string());
    let setup = Setup::new(target(), home.path(), a.as_ref()).with("log.dirs", &format!("{a},{b}"));
    setup.format();
    let broker = setup.start();
    let cli = broker.cli();
    cli.text("topic create t other");
    cli.pipe("produce t", "kept\n");
    for (index, path) in [&a, &b].into_iter().enumerate() {
        cli.text(&format!(
            "cluster move-replica t --broker 1 --log-dir {path}/"
        ));
        let dirs = cli.json("cluster log-dirs --topic t");
        assert_eq!(column(&dirs, "path"), json!([a, b]));
        assert_eq!(column(&dirs[index]["replicas"], "topic"), json!(["t"]));
        assert!(dirs[index]["bytes"].as_u64() > Some(0), "{dirs}");
        assert_eq!(dirs[1 - index]["replicas"], json!([]));
    }
    assert_eq!(cli.text("consume t --exit"), "kept\n");
    cli.spawn("cluster move-replica t --broker 1 --log-dir /absent")
        .fails(
            1,
            &format!(
                "has no log directory /absent. It has {}",
                home.path().display()
            ),
        );
    cli.spawn("cluster log-dirs --broker 7")
        .fails(1, "broker 7 is not registered");
}

#[test]
fn a_partition_is_reassigned_and_gets_preferred_and_unclean_leaders() {
    // The separate controller keeps the quorum while two brokers are down.
    let mut cluster = Cluster::start_separate(
        1,
        &[
            ("auto.leader.rebalance.enable", "false"),
            ("min.insync.replicas", "1"),
        ],
    );
    let cli = Cli(cluster.bootstraps()[2].clone());
    cli.text("topic create t -p 1 -r 1");
    cli.pipe("produce t", "kept\n");
    cli.spawn("cluster reassign t -p 0 --replicas 1,9 --yes")
        .fails(1, "broker 9 is not registered");
    cli.text("cluster reassign t -p 0 --replicas 1,2 --yes");
    let moved = first_partition(&cli);
    assert_eq!(
        (&moved["replicas"], &moved["leader"]),
        (&json!([1, 2]), &json!(1))
    );
    assert_eq!(
        cli.json("topic describe t")["configs"].get("leader.replication.throttled.replicas"),
        None
    );

    cluster.stop(0);
    await_isr(&cli, 1);
    cli.spawn("cluster elect")
        .fails(1, "preferred replica of t-0 is down");
    cluster.restart(0);
    await_isr(&cli, 2);
    assert_eq!(
        cli.json("cluster elect --unclean --yes")["partitions"],
        json!([])
    );
    assert_eq!(
        cli.json("cluster elect --dry-run")["partitions"][0]["leader"],
        2
    );
    let elected = &cli.json("cluster elect -t t")["partitions"][0];
    assert_eq!(
        (&elected["previous_leader"], &elected["leader"]),
        (&json!(2), &json!(1))
    );

    cluster.stop(1);
    await_isr(&cli, 1);
    cli.pipe("produce t", "lost\n");
    cluster.stop(0);
    until("t-0 is offline", || {
        first_partition(&cli)["leader"].is_null()
    });
    cli.spawn("cluster elect --unclean")
        .fails(1, "no live replica can lead t-0");
    cluster.start_node(1);
    let plan = || cli.json("cluster elect --unclean --dry-run")["partitions"][0].clone();
    until("broker 2 can lead", || {
        column(&plan()["candidates"], "broker") == json!([2])
    });
    assert_eq!(plan()["in_sync"], json!([1]));
    let mut unconfirmed = cli.spawn("cluster elect --unclean");
    unconfirmed.fails(64, "Pass --yes");
    assert!(unconfirmed.stdout().contains("LOSES every record"));
    assert_eq!(plan()["leader"], Value::Null);
    assert_eq!(
        cli.json("cluster elect --unclean --yes -t t -p 0")["partitions"][0]["leader"],
        2
    );
    assert_eq!(cli.text("consume t --exit"), "kept\n");
}
