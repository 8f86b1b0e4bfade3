//! A few records of every shape, for Trialog or Kafka, and a text by which to compare two nodes.

use trialog_tests::broker::Broker;
use trialog_tests::transactional::Transactional;
use trialog_tests::wait::until;
use trialog_wire::wire::ErrorCode;

use super::reader::{self, COMMITTED, Record, UNCOMMITTED};
use super::{Backup, Topics};

/// A stored backup must restore alike at any age.
const UNLIMITED: (&str, &str) = ("retention.ms", "-1");

/// Fills `source`, and writes two points. The second needs data of the first.
pub fn back_up(source: &Broker, backup: &Backup) {
    let cli = &source.cli();
    // Partition 0 starts inside a batch, 1 has offsets but no records, and 2 was never written.
    source.create_topic("orders", 3, &[UNLIMITED, ("max.message.bytes", "77000")]);
    source.append("orders", 0..4);
    cli.pipe("produce orders -p 1", "deleted\ndeleted\n");
    cli.text("topic delete-records orders --before 2 -p 0 -p 1");
    backup.run_once(source);

    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        let command = format!("produce orders -p 0 -K : -Z -z {codec} -H codec={codec}");
        cli.pipe(&command, format!("key:{}\nnull:\n", codec.repeat(10)));
    }
    source.commit("billing", "orders", 5);
    fill_transactions(source);
    fill_compacted(source);
    backup.run_once(source);
}

/// Everything that consumers can read of the sample, and its properties.
pub fn describe(node: &Broker) -> String {
    let mut lines = Vec::new();
    for topic in node.topics() {
        for isolation in [UNCOMMITTED, COMMITTED] {
            let partitions = reader::read(&node.bootstrap(), &topic, isolation);
            for (index, partition) in partitions.into_iter().enumerate() {
                lines.push(format!(
                    "{topic}-{index} {isolation} {:?}",
                    partition.offsets
                ));
                for (offset, record) in partition.records {
                    let Record {
                        timestamp,
                        key,
                        value,
                        headers,
                    } = record;
                    lines.push(format!(
                        "  {offset} {timestamp:?} {key:?} {value:?} {headers:?}"
                    ));
                }
            }
        }
    }
    for (topic, name) in [
        ("orders", "max.message.bytes"),
        ("orders", "retention.ms"),
        ("payments", "message.timestamp.type"),
        ("state", "cleanup.policy"),
        ("state", "segment.ms"),
    ] {
        let properties = node.properties(topic);
        lines.push(format!(
            "{topic} {name}={}",
            properties[name].as_str().expect(name)
        ));
    }
    let commit = reader::committed(&node.bootstrap(), "billing", "orders", 0);
    lines.push(format!("billing orders-0 {:?}", commit.expect("a commit")));
    lines.join("\n") + "\n"
}

fn fill_transactions(source: &Broker) {
    source.create_topic(
        "payments",
        1,
        &[UNLIMITED, ("message.timestamp.type", "LogAppendTime")],
    );
    let mut producer = Transactional::connect(&source.bootstrap(), "payer", "payments");
    assert_eq!(producer.init(5, false), ErrorCode::NONE);
    for value in ["first", "aborted", "last"] {
        assert_eq!(producer.produce(12, 0, 0, value), ErrorCode::NONE);
        assert_eq!(producer.end(5, value != "aborted"), ErrorCode::NONE);
        // It waits for the marker.
        producer.describe();
    }
    assert_eq!(source.read("payments").values(), ["first", "last"]);
}

/// The log starts above 0, and lacks one entire batch and a part of another. No key is repeated, so
/// a target's cleaner changes nothing.
fn fill_compacted(source: &Broker) {
    source.create_topic("state", 1, &[UNLIMITED, ("segment.ms", "1")]);
    for lines in ["deleted:1\nkept:1\n", "a:1\n", "b:1\na:2\nb:2\n", "c:1\n"] {
        source.cli().pipe("produce state -K :", lines);
    }
    source.cli().text("topic delete-records state --before 1");
    source
        .cli()
        .text("topic alter state -X cleanup.policy=compact");
    until("the topic is compacted", || {
        source
            .read("state")
            .records
            .into_keys()
            .eq([1_i64, 4, 5, 6])
    });
}
