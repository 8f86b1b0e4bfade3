//! One side of a mirror: a node, and what ordinary clients see of a cluster.

use std::ops::Range;

use serde_json::{Value, json};
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::transactional::Transactional;
use trialog_tests::wait::Wait;
use trialog_wire::wire::ErrorCode;

pub const PROPERTIES: [(&str, &str); 5] = [
    ("auto.create.topics.enable", "false"),
    ("broker.heartbeat.interval.ms", "500"),
    ("broker.session.timeout.ms", "4000"),
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
];

/// A cluster of one node.
pub fn setup() -> Setup {
    Setup::temporary(Kind::Trialog).with_all(&PROPERTIES)
}

pub fn start_node() -> Broker {
    setup().format_and_start()
}

/// Writes one record to partition 0, and leaves its transaction open.
pub fn begin_transaction(node: &Broker, topic: &str, value: &str) -> Transactional {
    let mut producer = Transactional::connect(&node.bootstrap(), value, topic);
    assert_eq!(producer.init(5, false), ErrorCode::NONE);
    assert_eq!(producer.produce(12, 0, 0, value), ErrorCode::NONE);
    producer
}

/// Produces a record for each word.
pub fn produce(cli: &Cli, arguments: &str, words: &str) {
    cli.pipe(&format!("produce {arguments}"), words.replace(' ', "\n"));
}

/// The records up to the present end, as in `0=a 1=b`.
pub fn consume(cli: &Cli, arguments: &str) -> String {
    let output = cli.text(&format!(r"consume {arguments} -e -f %o=%v\n"));
    output.trim_end().replace('\n', " ")
}

/// The offsets of each partition, if the topic exists and all its leaders respond.
pub fn offsets(cli: &Cli, topic: &str) -> Option<Vec<Range<i64>>> {
    let topic = try_json(cli, &format!("topic describe {topic}"))?;
    let range = |partition: &Value| {
        Some(partition["start_offset"].as_i64()?..partition["end_offset"].as_i64()?)
    };
    topic["partitions"].as_array()?.iter().map(range).collect()
}

pub fn await_offsets(cli: &Cli, topic: &str) -> Vec<Range<i64>> {
    Wait::SLOW.until_some(&format!("{topic} has leaders"), || offsets(cli, topic))
}

/// The offset of a group in its first partition.
pub fn committed(cli: &Cli, group: &str) -> Option<i64> {
    try_json(cli, &format!("group describe {group}"))?["partitions"][0]["committed_offset"].as_i64()
}

/// A coordinator writes the markers after its response to the producer.
pub fn await_markers(cli: &Cli) {
    Wait::SLOW.until("no transaction is open", || {
        cli.json("transaction list --open") == json!([])
    });
}

/// Runs a command, and returns its exit code and its document, which is null if it printed none.
pub fn outcome(cli: &Cli, arguments: &str) -> (i32, Value) {
    let mut process = cli.spawn(&format!("{arguments} --json"));
    let code = process.wait();
    (
        code,
        serde_json::from_str(&process.stdout()).unwrap_or_default(),
    )
}

fn try_json(cli: &Cli, arguments: &str) -> Option<Value> {
    let (code, document) = outcome(cli, arguments);
    (code == 0).then_some(document)
}
