//! The readers wait for memory for longer than their fetches allow.

use std::io::Write;

use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{Client, PLAIN};
use trialog_tests::metrics;
use trialog_tests::wait::Wait;
use trialog_wire::wire::request_frame;

use super::expected::Expected;
use super::programs::Readers;
use super::strict;

const PARTITIONS: i32 = 6;
/// Each holds the budget of new consumers for a second, until its response moves to a file.
const QUEUED_CLIENTS: f64 = 3.0;
/// Responses with the same cached batch would share its memory.
const LARGE_RECORDS: i64 = 5;
/// More than that budget, and than the buffers of a socket.
const LARGE_BYTES: usize = 3 << 20;
const WAITING: &str = r#"trialog_memory_budget_waiting{budget="slow_fetches"}"#;

#[test]
#[ignore = "needs go"]
fn a_backlog_is_read_while_stalled_clients_hold_the_memory() {
    let readers = Readers::build();
    let node = Setup::temporary(Kind::Trialog)
        .with("trialog.memory.bytes", "67108864")
        .with("message.max.bytes", "4000000")
        .with_metrics()
        .format_and_start();
    let client = &mut node.client();
    client.create_topic("t", PARTITIONS, &[]).expect("a topic");
    client.create_topic("large", 1, &[]).expect("a topic");
    // The backlog is more than twice the cache.
    let mut expected = Expected::default();
    for index in (0..PARTITIONS).cycle().take(180) {
        expected.write(client, ("t", index), PLAIN, "key", 100_000);
    }
    for _ in 0..LARGE_RECORDS {
        Expected::default().write(client, ("large", 0), PLAIN, "key", LARGE_BYTES);
    }

    let mut stalled = Vec::new();
    Wait::SLOW.until("stalled clients wait for memory", || {
        stalled.push(stall(&node, stalled.len() as i64 % LARGE_RECORDS));
        metrics::value(&node.scrape(), WAITING).expect("a gauge") >= QUEUED_CLIENTS
    });
    readers.check(&node.bootstrap(), &expected);
}

/// A client that sends a fetch, and never reads.
fn stall(node: &Broker, offset: i64) -> Client {
    let request = strict::request("large", 0, offset, 600_000);
    let frame = request_frame(strict::VERSION, 0, None, &request).expect("a valid request");
    let mut client = node.client();
    client
        .stream()
        .write_all(&frame.to_bytes())
        .expect("an open connection");
    client
}
