//! Reads topics and group offsets with librdkafka, which shares no code with the commands.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Headers, Message};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use trialog_tests::wait::{TIMEOUT, until_ok};

/// The values of `isolation.level`.
pub const COMMITTED: &str = "read_committed";
pub const UNCOMMITTED: &str = "read_uncommitted";

#[derive(Debug, PartialEq, Eq)]
pub struct Partition {
    /// With `read_committed`, they end at the last stable offset.
    pub offsets: Range<i64>,
    pub records: BTreeMap<i64, Record>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Record {
    pub timestamp: Option<i64>,
    pub key: Option<String>,
    pub value: Option<String>,
    pub headers: Vec<(String, Option<String>)>,
}

impl Partition {
    /// The values that are not null.
    pub fn values(&self) -> Vec<&str> {
        self.records
            .values()
            .filter_map(|record| record.value.as_deref())
            .collect()
    }
}

impl Record {
    fn of(message: &BorrowedMessage<'_>) -> Record {
        let headers = message
            .headers()
            .into_iter()
            .flat_map(|headers| headers.iter());
        Record {
            timestamp: message.timestamp().to_millis(),
            key: message.key().map(text),
            value: message.payload().map(text),
            headers: headers
                .map(|header| (header.key.to_owned(), header.value.map(text)))
                .collect(),
        }
    }
}

/// Reads each partition from its start to its end.
pub fn read(bootstrap: &str, topic: &str, isolation: &str) -> Vec<Partition> {
    let consumer = consumer(bootstrap, "reader", isolation);
    let metadata = consumer
        .fetch_metadata(Some(topic), TIMEOUT)
        .expect("metadata");
    let count = metadata.topics()[0].partitions().len();
    assert!(count > 0, "topic {topic} does not exist");
    let mut assignment = TopicPartitionList::new();
    let mut partitions = Vec::new();
    for index in 0..count as i32 {
        let (start, end) = until_ok("the leader returns the offsets", || {
            consumer.fetch_watermarks(topic, index, TIMEOUT)
        });
        assignment
            .add_partition_offset(topic, index, Offset::Offset(start))
            .expect("an offset");
        partitions.push(Partition {
            offsets: start..end,
            records: BTreeMap::new(),
        });
    }
    consumer.assign(&assignment).expect("an assignment");
    let mut ended = BTreeSet::new();
    while ended.len() < count {
        match consumer.poll(TIMEOUT).expect("a record, or the end") {
            Ok(message) => {
                let records = &mut partitions[message.partition() as usize].records;
                let previous = records.insert(message.offset(), Record::of(&message));
                assert_eq!(previous, None, "{topic} repeats an offset");
            }
            Err(KafkaError::PartitionEOF(index)) => _ = ended.insert(index),
            Err(error) => panic!("cannot read {topic}: {error}"),
        }
    }
    partitions
}

/// The committed offset and its metadata.
pub fn committed(
    bootstrap: &str,
    group: &str,
    topic: &str,
    partition: i32,
) -> Option<(i64, String)> {
    let consumer = consumer(bootstrap, group, COMMITTED);
    let mut requested = TopicPartitionList::new();
    requested.add_partition(topic, partition);
    let offsets = until_ok("the coordinator responds", || {
        consumer.committed_offsets(requested.clone(), TIMEOUT)
    });
    let element = offsets
        .find_partition(topic, partition)
        .expect("the partition");
    element.error().expect("no error");
    let offset = element.offset().to_raw().filter(|offset| *offset >= 0)?;
    Some((offset, element.metadata().to_owned()))
}

/// It reports the end of each partition, and never commits by itself.
pub fn consumer(bootstrap: &str, group: &str, isolation: &str) -> BaseConsumer {
    config(bootstrap)
        .set("group.id", group)
        .set("isolation.level", isolation)
        .set("auto.offset.reset", "earliest")
        .set("check.crcs", "true")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("fetch.wait.max.ms", "50")
        .set("heartbeat.interval.ms", "500")
        .set("session.timeout.ms", "10000")
        .create()
        .expect("a consumer")
}

pub fn config(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("reconnect.backoff.max.ms", "200");
    config
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
