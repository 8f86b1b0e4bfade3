//! `trialog sim risk -b` predicts what the loss of a node does. These tests then destroy that node.

use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use trialog_tests::broker::{Kind, binary, finish};
use trialog_tests::cli::{Cli, Outcome, trialog};
use trialog_tests::cluster::Cluster;
use trialog_tests::wait::until;

/// The index of the node that is destroyed. Its id is one more.
const VICTIM: usize = 2;
/// They belong to the three partitions of the offsets topic.
const GROUPS: [&str; 3] = ["a", "b", "c"];
/// No class has this incident, so nothing is simulated.
const PREDICT: &str = "sim risk --incident broker-dies";
const WEAK_OFFSETS: &str = "offsets.topic.replication.factor=1";

#[test]
fn the_loss_of_a_trialog_node_is_predicted() {
    predict_and_destroy(Kind::Trialog);
}

#[test]
#[ignore = "needs kafka"]
fn the_loss_of_a_kafka_node_is_predicted() {
    predict_and_destroy(Kind::Kafka);
}

fn predict_and_destroy(kind: Kind) {
    let properties = [
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "2"),
        ("offsets.topic.num.partitions", "3"),
        ("offsets.topic.replication.factor", "1"),
        // With less, a loaded machine fences brokers that run.
        ("broker.session.timeout.ms", "6000"),
    ];
    let mut cluster = Cluster::start_with(kind, &properties, |setup| setup);
    let cli = Cli(cluster.bootstraps()[..VICTIM].join(","));
    an_empty_cluster_stays_empty(&cli);
    the_loss_has_a_replay(&cli, kind);
    fill(&cli);

    let report = cli.json(PREDICT);
    let failure = failure(&report, json!(VICTIM + 1));
    let single = &failure["topics"]["single"]["loses-all"];
    assert_eq!(single.as_array().map(Vec::len), Some(1), "{failure}");
    assert_eq!(failure["topics"]["strict"], json!({"writes-stop": [0]}));
    assert_eq!(failure["topics"]["safe"], Value::Null);
    let stopped = failure["groups"].as_object().expect("groups");
    assert_eq!(stopped.len(), 1, "{failure}");
    let power = self::failure(&report, Value::Null);
    assert_eq!(power["topics"]["safe"].is_null(), kind == Kind::Trialog);
    let status = cli.status(&[]).stdout;
    let warning = format!("({WEAK_OFFSETS}), so one dead broker stops consumer groups");
    assert!(status.contains(&warning), "{status}");

    cluster.lose_disk(VICTIM);
    until("the node has left the ISRs", || {
        ["safe", "strict"]
            .iter()
            .all(|topic| isr_sizes(&cli, topic) == [2])
    });
    cli.pipe("produce safe", "later\n");
    let mut write = Command::new("sh");
    let line = format!(
        "echo later | \"$0\" produce strict --timeout 3s -b {}",
        cli.0
    );
    let write = Outcome::of(write.args(["-c", &line]).arg(binary()));
    assert_eq!(write.code, 1, "{write:?}");
    for group in GROUPS {
        if stopped.contains_key(group) {
            let read = trialog(&["group", "describe", group, "--timeout", "3s", "-b", &cli.0]);
            assert_eq!(read.code, 1, "{read:?}");
        } else {
            assert_eq!(resume(&cli, group), "later\n");
        }
    }

    match kind {
        Kind::Trialog => cluster.restart(VICTIM),
        Kind::Kafka => restart_with_elections(&mut cluster, &cli),
    }
    for partition in 0..3 {
        let is_lost = *single == json!([partition]);
        let records = cli.text(&format!(
            "consume single -p {partition} --from-beginning -e"
        ));
        assert_eq!(records, if is_lost { "" } else { "first\n" });
    }
    for group in stopped.keys() {
        assert_eq!(resume(&cli, group), "first\n", "its offset is lost");
    }
    the_commands_prevent_it(&cli, failure);
}

/// Kafka may leave a partition without a leader if its only replica returns in a new directory. A
/// restart waits for those leaders, so the elections must run meanwhile.
fn restart_with_elections(cluster: &mut Cluster, cli: &Cli) {
    thread::scope(|scope| {
        // Dropping the sender ends the elections, also after a panic.
        let (_restarting, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                trialog(&["cluster", "elect", "--unclean", "--yes", "-b", &cli.0]);
            }
        });
        cluster.restart(VICTIM);
    });
}

fn an_empty_cluster_stays_empty(cli: &Cli) {
    let report = cli.json("sim risk");
    let warning = report["warnings"][0].as_str().expect("a warning");
    assert!(warning.contains(WEAK_OFFSETS), "{warning}");
    assert_eq!(report["gaps"], json!([]));
    let status = cli.status(&[]).stdout;
    assert!(
        status.contains(&format!("will be created with {WEAK_OFFSETS}")),
        "{status}"
    );
    // The controller would have created those topics before this one.
    cli.text("topic create single -p 3 -r 1 -X min.insync.replicas=1");
    let topics = cli.json("topic list --internal");
    assert_eq!(topics.as_array().map(Vec::len), Some(1), "{topics}");
}

fn fill(cli: &Cli) {
    cli.text("topic create safe");
    cli.text("topic create strict -X min.insync.replicas=3");
    // Each broker gets one partition, whatever the controller's placement.
    for partition in 0..3 {
        let broker = partition + 1;
        cli.text(&format!(
            "cluster reassign single -p {partition} --replicas {broker} --yes"
        ));
        cli.pipe(
            &format!("produce single --partition {partition}"),
            "first\n",
        );
    }
    cli.pipe("produce safe", "first\n");
    cli.pipe("produce strict", "first\n");
    for group in GROUPS {
        assert_eq!(resume(cli, group), "first\n");
    }
    cli.await_health();
}

/// Reads one record of the topic `safe` in a group, and commits.
fn resume(cli: &Cli, group: &str) -> String {
    cli.text(&format!(
        "consume safe --group {group} --from-beginning -n 1"
    ))
}

fn isr_sizes(cli: &Cli, topic: &str) -> Vec<usize> {
    let described = cli.json(&format!("topic describe {topic}"));
    let partitions = described["partitions"].as_array().expect("partitions");
    let isrs = partitions.iter().filter_map(|each| each["isr"].as_array());
    isrs.map(Vec::len).collect()
}

/// The failure of the broker `name`, or with null that of the power.
fn failure(report: &Value, name: Value) -> &Value {
    let mut failures = report["failures"].as_array().expect("failures").iter();
    failures
        .find(|each| each["name"] == name)
        .expect("a failure")
}

/// The cluster has only one topic so far, so this simulates one class.
fn the_loss_has_a_replay(cli: &Cli, kind: Kind) {
    until("every broker knows the topic", || {
        let mut brokers = cli.0.split(',').map(|address| Cli(address.to_owned()));
        brokers.all(|broker| broker.json("topic list") != json!([]))
    });
    let risk = format!("trialog sim risk --incident disk-lost --json -b {}", cli.0);
    let report: Value = serde_json::from_str(&run(&risk, 0).0).expect("JSON");
    let simulation = &report["simulations"][0];
    assert_eq!(simulation["topics"], json!(["single"]), "{report}");
    assert!(simulation["lost_records"].as_u64() > Some(0), "{report}");
    let replay = simulation["replay"].as_str().expect("a command");
    if kind == Kind::Kafka {
        assert!(replay.contains("log.flush.interval.messages"), "{replay}");
        return;
    }
    let (_, explanation) = run(replay, 1);
    let lost = format!("lost records: {}", simulation["lost_records"]);
    assert!(explanation.contains(&lost), "{explanation}");
}

fn the_commands_prevent_it(cli: &Cli, failure: &Value) {
    until("the node is in sync again", || {
        isr_sizes(cli, "strict") == [3]
    });
    for remedy in failure["remedies"].as_array().expect("remedies") {
        for command in remedy["commands"].as_array().expect("commands") {
            let command = command.as_str().expect("a command");
            let confirmation = if command.contains("rebalance") {
                " --yes"
            } else {
                ""
            };
            run(&format!("{command}{confirmation}"), 0);
        }
    }
    until("no broker matters", || {
        let report = cli.json(PREDICT);
        (1..=3).all(|id| self::failure(&report, json!(id))["topics"] == json!({}))
    });
}

/// Runs a shell command that must exit with `code`, and returns its stdout and stderr. On a loaded
/// machine, simulations take minutes.
fn run(command: &str, code: i32) -> (String, String) {
    let arguments = command.strip_prefix("trialog ").expect("our command");
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("\"$0\" {arguments}")])
        .arg(binary());
    let (status, out, err) = finish(&mut shell, Duration::from_secs(900));
    assert_eq!(status.code(), Some(code), "{command}\n{err}");
    (out, err)
}

#[test]
fn files_and_a_cluster_exclude_each_other() {
    for (arguments, message) in [
        (&["a.properties"][..], "either files"),
        (&["-X", "security.protocol=SSL"], "--command-property"),
        (&["--kafka-flushing"], "<FILE>"),
    ] {
        let address = trialog_tests::broker::free_address();
        let outcome = trialog(&[&["sim", "risk", "-b", &address], arguments].concat());
        assert_eq!(outcome.code, 64, "{outcome:?}");
        assert!(outcome.stderr.contains(message), "{outcome:?}");
    }
}
