//! The JSON logs of a real cluster through a rebalance, a kill and a clean stop.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use trialog_tests::broker::{Kind, binary, run};
use trialog_tests::cli::{Cli, start_dev};
use trialog_tests::cluster::Cluster;
use trialog_tests::wait::until;

/// The complete lines of these logs. Each must be JSON.
pub fn lines(logs: &[PathBuf]) -> Vec<Value> {
    let mut lines = Vec::new();
    for log in logs {
        let text = std::fs::read_to_string(log).expect("a log");
        let complete = text
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'));
        lines.extend(complete.map(|line| serde_json::from_str::<Value>(line).expect(line)));
    }
    lines
}

pub fn await_line(logs: &[PathBuf], fields: &Value) {
    let matches = |line: &Value| {
        fields
            .as_object()
            .expect("fields")
            .iter()
            .all(|(name, value)| line[name] == *value)
    };
    until(&format!("a node logs {fields}"), || {
        lines(logs).iter().any(matches)
    });
}

#[test]
fn the_log_explains_a_rebalance_and_a_failover() {
    let properties = [
        ("offsets.topic.num.partitions", "1"),
        ("group.initial.rebalance.delay.ms", "0"),
        ("broker.heartbeat.interval.ms", "500"),
        ("broker.session.timeout.ms", "4000"),
    ];
    let mut cluster = Cluster::start_with(Kind::Trialog, &properties, |setup| {
        setup.with_variable("TRIALOG_LOG_FORMAT", "json")
    });
    let logs = Vec::from_iter(
        cluster
            .all_running()
            .iter()
            .map(|node| node.log_path().to_owned()),
    );
    let bootstrap = cluster.bootstraps().join(",");
    let trialog = |arguments: &str| {
        let mut command = Command::new(binary());
        run(
            command.args(arguments.split(' ')).args(["-b", &bootstrap]),
            Duration::from_secs(60),
        );
    };
    trialog("topic create orders -p 3 -r 3 -X preallocate=true");
    await_line(
        &logs,
        &json!({"event": "property_ignored", "level": "WARN", "resource": "orders"}),
    );
    trialog("consume orders -e -g two\n\"lines");
    for reason in ["member_joined", "member_left"] {
        await_line(
            &logs,
            &json!({"event": "rebalance_started", "group": "two\n\"lines", "reason": reason}),
        );
    }

    cluster.kill(2);
    for fields in [
        json!({"event": "peer_failed", "level": "WARN", "peer": 3}),
        json!({"event": "broker_fenced", "broker": 3}),
        json!({"event": "leader_changed", "topic": "orders", "previous": 3}),
        json!({"event": "isr_shrank", "topic": "orders"}),
    ] {
        await_line(&logs[..2], &fields);
    }
    cluster.restart(2);
    await_line(
        &logs[..2],
        &json!({"event": "isr_expanded", "topic": "orders"}),
    );

    cluster.stop(0);
    let stop = Vec::from_iter(
        lines(&logs[..1])
            .into_iter()
            .skip_while(|line| line["event"] != "stopping"),
    );
    assert!(
        !stop.is_empty() && stop.iter().all(|line| line["level"] == "INFO"),
        "{stop:#?}"
    );
}

/// Runs a node with `TRIALOG_LOG=setting`, calls `action` with its address, and returns its log.
fn log_with(setting: &str, action: impl FnOnce(Cli)) -> String {
    let mut command = Command::new(binary());
    command.args(["dev", "--port", "0"]);
    let (mut node, greeting) = start_dev(command.env("TRIALOG_LOG", setting));
    action(Cli(greeting.bootstrap));
    node.stop();
    node.stderr()
}

#[test]
fn a_filter_without_a_valid_level_keeps_the_default() {
    for (setting, is_ignored) in [("", false), ("requests=trace", false), ("warning", true)] {
        let log = log_with(setting, drop);
        assert!(log.contains("Ready"), "{setting}: {log}");
        assert_eq!(log.contains("Ignoring TRIALOG_LOG"), is_ignored, "{log}");
    }
}

#[test]
fn a_property_changes_the_level_of_a_running_node() {
    let log = log_with("warn", |cli| {
        cli.text("topic create before");
        cli.text("cluster config -X trialog.log.level=trace");
        cli.text("topic create during");
        cli.text("cluster config --delete-config trialog.log.level");
        cli.text("topic create after");
    });
    assert_eq!(log.matches("api=\"CreateTopics\"").count(), 1, "{log}");
    assert_eq!(log.matches("log_level_changed").count(), 2, "{log}");
}

#[test]
fn suppressed_warnings_are_counted_at_their_level() {
    let log = log_with("warn", |cli| {
        // Every change logs the property again.
        cli.text("topic create t -X preallocate=true");
        for change in 0..30 {
            cli.text(&format!(
                "topic alter t -X retention.ms={}",
                60_000 + change
            ));
        }
    });
    let suppressed = log
        .lines()
        .filter_map(|line| line.split_once("count=")?.1.parse::<usize>().ok());
    let logged = log.matches("event=\"property_ignored\"").count();
    assert_eq!(logged + suppressed.sum::<usize>(), 31, "{log}");
    assert!(!log.contains("INFO"), "{log}");
}
