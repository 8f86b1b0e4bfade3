//! One side of a mirror: a node, and what ordinary clients see of a cluster.

use std::ops::Range;
use std::time::Duration;

use serde_json::{Value, json};
use trialog_core::wire::ErrorCode;
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::cluster::until;
use trialog_tests::transactional::Transactional;

pub const PROPERTIES: [(&str, &str); 5] = [
    ("auto.create.topics.enable", "false"),
    ("broker.heartbeat.interval.ms", "500"),
    ("broker.session.timeout.ms", "4000"),
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
];

/// A cluster of one node.
pub struct Node {
    pub broker: Broker,
    pub setup: Setup,
    pub cli: Cli,
    pub home: tempfile::TempDir,
}

impl Node {
    pub fn start() -> Node {
        Node::start_with(|setup| setup)
    }

    pub fn start_with(adjust: impl FnOnce(Setup) -> Setup) -> Node {
        let home = tempfile::tempdir().expect("a directory");
        let mut setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"));
        for (name, value) in PROPERTIES {
            setup = setup.with(name, value);
        }
        let setup = adjust(setup);
        setup.format();
        Node {
            broker: setup.start(),
            cli: Cli(setup.bootstrap()),
            setup,
            home,
        }
    }

    /// Writes one record to partition 0, and leaves its transaction open.
    pub fn begin_transaction(&self, topic: &str, value: &str) -> Transactional {
        let mut producer = Transactional::connect(&self.cli.0, value, topic);
        assert_eq!(producer.init(5, false), ErrorCode::NONE);
        assert_eq!(producer.produce(12, 0, 0, value), ErrorCode::NONE);
        producer
    }
}

/// Like [`until`], with longer pauses, for a condition that starts processes.
pub fn poll(what: &str, mut holds: impl FnMut() -> bool) {
    until(what, || {
        let is_met = holds();
        if !is_met {
            std::thread::sleep(Duration::from_millis(100));
        }
        is_met
    });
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
    let mut ranges = None;
    poll(&format!("{topic} has leaders"), || {
        ranges = offsets(cli, topic);
        ranges.is_some()
    });
    ranges.expect("offsets")
}

/// The offset of a group in its first partition.
pub fn committed(cli: &Cli, group: &str) -> Option<i64> {
    try_json(cli, &format!("group describe {group}"))?["partitions"][0]["committed_offset"].as_i64()
}

/// A coordinator writes the markers after its response to the producer.
pub fn await_markers(cli: &Cli) {
    poll("no transaction is open", || {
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
