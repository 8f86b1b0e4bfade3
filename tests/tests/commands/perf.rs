//! `trialog perf`: what it counts, and which topics it writes and deletes. No test checks a speed.

use serde_json::{Value, json};
use trialog_tests::broker::{Kind, Setup, binary, target};
use trialog_tests::cli::Cli;
use trialog_tests::cluster::Cluster;
use trialog_tests::wait::until;

const PROPERTIES: &[(&str, &str)] = &[("offsets.topic.num.partitions", "1")];
/// 100 batches of one record, which take 1,070 bytes each.
const HUNDRED: &str = "--batch-size 1KiB --size 107000 --warm-up 0s --duration 1h";

fn assert_records(report: &Value, records: u64) {
    assert_eq!(report["produced"]["records"], records, "{report}");
    assert_eq!(report["consumed"]["records"], records, "{report}");
}

fn assert_nothing_is_left(cli: &Cli) {
    until("the topic is gone", || cli.json("topic list") == json!([]));
    assert_eq!(cli.json("group list"), json!([]));
}

#[test]
fn a_cluster_is_measured_on_a_temporary_topic() {
    let cluster = Cluster::start(PROPERTIES);
    let cli = cluster.cli();
    let report = cli.json(&format!(
        "perf -p 7 -r 3 --fetchers 2 --rate 214kB {HUNDRED}"
    ));
    assert_records(&report, 100);
    assert_eq!(report["replication_factor"], 3);
    // The last batch is not due earlier.
    assert!(
        report["produced"]["seconds"].as_f64() > Some(0.49),
        "{report}"
    );
    assert!(report["latency_ms"]["p50"].as_f64() > Some(0.0), "{report}");
    assert!(report["cpu_seconds_per_gb"]["machine"].is_f64(), "{report}");
    assert_nothing_is_left(&cli);

    let mut interrupted = cli.spawn("perf -p 1 --rate 20kB --warm-up 100ms --duration 1h");
    until("it measures", || interrupted.stderr().contains("measuring"));
    interrupted.interrupt();
    interrupted.fails(1, "interrupted");
    assert_nothing_is_left(&cli);

    cli.spawn("perf -p 1 --producers 1 --batch-size 2MB")
        .fails(1, "MESSAGE_TOO_LARGE");
    assert_nothing_is_left(&cli);
}

#[test]
fn start_and_perf_warn_unless_they_are_a_release_build() {
    const WARNING: &str = "not a release build";
    let is_debug = binary().parent().is_some_and(|dir| dir.ends_with("debug"));
    let (_home, broker) = Setup::serve_with(Kind::Trialog, PROPERTIES);
    let mut perf = broker.cli().spawn(&format!("perf -p 1 {HUNDRED}"));
    assert_eq!(perf.wait(), 0, "{}", perf.stderr());
    assert_eq!(perf.stderr().contains(WARNING), is_debug);
    let log = broker.log();
    assert_eq!(log.contains(WARNING), is_debug);
}

/// This broker grants no fetch session, and compresses the batches.
#[test]
fn an_existing_topic_is_neither_created_nor_deleted() {
    let properties = [
        PROPERTIES[0],
        ("max.incremental.fetch.session.cache.slots", "0"),
    ];
    let (_home, broker) = Setup::serve_with(target(), &properties);
    let cli = broker.cli();
    cli.spawn("perf --existing-topic t")
        .fails(1, "does not exist");
    cli.spawn("perf --existing-topic t -p 3")
        .fails(64, "cannot be used with");
    cli.spawn("perf --read-only")
        .fails(64, "needs --existing-topic");
    assert_nothing_is_left(&cli);

    cli.text("topic create t -p 3 -X compression.type=lz4");
    cli.pipe("produce t", "earlier\n");
    assert_records(
        &cli.json(&format!("perf --existing-topic t --producers 1 {HUNDRED}")),
        100,
    );
    let read = cli.json("perf --existing-topic t --read-only --duration 1h");
    assert_eq!(read["produced"], Value::Null);
    // Each partition also got a batch before the measurement.
    assert_eq!(read["consumed"]["records"], 1 + 3 + 100);
    assert_eq!(cli.text("consume t -e --json").lines().count(), 1 + 3 + 100);
    cli.spawn("perf --existing-topic __consumer_offsets")
        .fails(1, "is internal");
}

#[test]
fn compressed_events_are_counted_as_stored_and_have_a_latency() {
    let (_home, broker) = Setup::serve_with(target(), PROPERTIES);
    let cli = broker.cli();
    cli.text("topic create t -p 1");
    let report = cli.json("perf --existing-topic t -z zstd --producers 1 --size 1 --warm-up 0s");
    assert_records(&report, 16);
    assert!(
        report["produced"]["bytes"].as_u64().unwrap() < 8_000,
        "{report}"
    );
    assert!(report["latency_ms"]["p50"].as_f64() > Some(0.0), "{report}");
    assert!(cli.text("consume t -e").contains("event_id"));
}
