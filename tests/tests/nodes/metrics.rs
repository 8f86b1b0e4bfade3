//! The metrics endpoint of one node: exact values, untrusted labels, and scans that take many chunks.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;

use trialog_tests::broker::full_or_smoke;
use trialog_tests::metrics::{self, start_monitored_node, status};

fn value(scrape: &str, series: &str) -> f64 {
    metrics::value(scrape, series).unwrap_or_else(|| panic!("no series {series}"))
}

#[test]
fn metrics_match_the_traffic() {
    let node = start_monitored_node();
    let _idle_client = TcpStream::connect(node.setup().metrics()).unwrap();
    let cli = node.cli();
    cli.text("topic create t -p 1 -X max.message.bytes=200");
    cli.pipe("produce t", "a\nb\nc\n");
    let mut oversized = cli.spawn("produce t");
    oversized.write([b'x'; 300]);
    oversized.fails(1, "MESSAGE_TOO_LARGE");
    cli.text("consume t -n 1 -g \"}\\\n\x1bé");
    cli.text(&format!("group reset {} -t t --to end", "g".repeat(256)));
    // A LeaveGroup without a body, which closes its connection.
    let mut malformed = TcpStream::connect(&cli.0).unwrap();
    malformed
        .write_all(&[0, 0, 0, 10, 0, 13, 0, 0, 0, 0, 0, 1, 255, 255])
        .unwrap();
    assert_eq!(malformed.read(&mut [0]).unwrap(), 0);
    let scrape = node.scrape();
    let size = value(&scrape, r#"kafka_log_log_size{topic="t",partition="0"}"#);
    assert!(size > 61.0);
    for (series, expected) in [
        (
            r#"kafka_server_brokertopicmetrics_messagesin_total{topic="t"}"#,
            3.0,
        ),
        (
            r#"kafka_server_brokertopicmetrics_bytesin_total{topic="t"}"#,
            size,
        ),
        (
            r#"kafka_server_brokertopicmetrics_bytesout_total{topic="t"}"#,
            size,
        ),
        (
            r#"kafka_server_brokertopicmetrics_failedproducerequests_total{topic="t"}"#,
            1.0,
        ),
        (
            r#"kafka_network_requestmetrics_errors_total{request="Produce",error="MESSAGE_TOO_LARGE"}"#,
            1.0,
        ),
        (
            r#"kafka_network_requestmetrics_requests_total{request="LeaveGroup"}"#,
            2.0,
        ),
        (
            r#"kafka_network_requestmetrics_errors_total{request="LeaveGroup",error="NONE"}"#,
            1.0,
        ),
        (
            r#"kafka_consumergroup_lag{consumergroup="\"}\\\n\\u{1b}é",topic="t",partition="0"}"#,
            2.0,
        ),
        ("kafka_server_replicamanager_leadercount", 3.0),
        // The group with the long id, and its offset.
        ("trialog_metrics_omitted", 2.0),
    ] {
        assert_eq!(value(&scrape, series), expected, "{series}");
    }
    assert!(value(&scrape, "trialog_sync_duration_seconds_sum") > 0.0);
    cli.text("topic delete t");
    assert!(!node.scrape().contains(r#"{topic="t""#));
    assert_eq!(status(node.setup().metrics(), "/other"), Some(404));
}

#[test]
fn a_chunked_scan_reports_every_partition_and_offset_once() {
    let partitions = full_or_smoke(10_000, 300);
    let node = start_monitored_node();
    let cli = node.cli();
    for topic in ["wide1", "wide2"] {
        cli.text(&format!("topic create {topic} -p {}", partitions / 2));
    }
    for group in ["a", "b"] {
        cli.text(&format!("group reset {group} -t wide1,wide2 --to end"));
    }
    let scrape = node.scrape();
    for (prefix, expected) in [
        ("kafka_log_log_size{topic=\"wide", partitions),
        ("kafka_consumergroup_lag{", 2 * partitions),
    ] {
        let series: Vec<&str> = scrape
            .lines()
            .filter(|line| line.starts_with(prefix))
            .collect();
        assert_eq!(
            (series.len(), BTreeSet::from_iter(&series).len()),
            (expected, expected),
            "{prefix}"
        );
    }
}
