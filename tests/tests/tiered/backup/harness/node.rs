//! A cluster of one node, as a source or a target. Methods without a partition use partition 0.

use std::ops::Range;

use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::Value;
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{PLAIN, Producer, batch_at};
use trialog_tests::compaction::EAGER_CLEANER;
use trialog_tests::wait::until_ok;

use super::now_ms;
use super::reader::{self, COMMITTED, Partition};

pub const AUTHORIZER: [(&str, &str); 2] = [
    (
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    ),
    ("super.users", "User:ANONYMOUS;User:operator"),
];

pub fn setup(kind: Kind, properties: &[(&str, &str)]) -> Setup {
    Setup::temporary(kind)
        .with("auto.create.topics.enable", "false")
        .with("offsets.topic.num.partitions", "1")
        .with("transaction.state.log.num.partitions", "1")
        .with_all(properties)
        .with_all(&EAGER_CLEANER)
}

pub fn start_node() -> Broker {
    start_node_with(&[])
}

pub fn start_node_with(properties: &[(&str, &str)]) -> Broker {
    setup(Kind::Trialog, properties).format_and_start()
}

/// Writes and reads the topics and groups of a source or a target.
pub trait Topics {
    fn create_topic(&self, topic: &str, partitions: i32, properties: &[(&str, &str)]);

    /// Creates a topic with one partition, and appends `0..end`.
    fn create_numbered(&self, topic: &str, end: i64);

    /// Appends one batch, in which each value names its offset.
    fn append(&self, topic: &str, offsets: Range<i64>);

    fn append_as(&self, producer: Producer, timestamp: i64, topic: &str, offsets: Range<i64>);

    /// Checks that the topic has exactly these offsets, with the values of [`Topics::append`].
    fn assert_numbered(&self, topic: &str, offsets: Range<i64>);

    fn assert_rejects_writes(&self, topic: &str);

    /// Reads with `read_committed`.
    fn read(&self, topic: &str) -> Partition;

    /// The sorted names, without internal topics.
    fn topics(&self) -> Vec<String>;

    /// The properties that the topic sets.
    fn properties(&self, topic: &str) -> Value;

    fn commit(&self, group: &str, topic: &str, offset: i64);

    fn committed(&self, group: &str, topic: &str) -> Option<i64>;
}

impl Topics for Broker {
    fn create_topic(&self, topic: &str, partitions: i32, properties: &[(&str, &str)]) {
        self.client()
            .create_topic(topic, partitions, properties)
            .expect("a topic");
    }

    fn create_numbered(&self, topic: &str, end: i64) {
        self.create_topic(topic, 1, &[]);
        self.append(topic, 0..end);
    }

    fn append(&self, topic: &str, offsets: Range<i64>) {
        self.append_as(PLAIN, now_ms(), topic, offsets);
    }

    fn append_as(&self, producer: Producer, timestamp: i64, topic: &str, offsets: Range<i64>) {
        let values = Vec::from_iter(offsets.clone().map(|offset| numbered(offset).into_bytes()));
        let response = self
            .client()
            .produce(topic, 0, -1, batch_at(timestamp, &values, producer));
        assert_eq!(response.expect("a response"), (0, offsets.start));
    }

    #[track_caller]
    fn assert_numbered(&self, topic: &str, offsets: Range<i64>) {
        let partition = self.read(topic);
        assert_eq!(partition.offsets, offsets, "{topic}");
        let found = partition
            .records
            .into_iter()
            .map(|(offset, record)| (offset, record.value));
        let expected = offsets.map(|offset| (offset, Some(numbered(offset))));
        assert_eq!(Vec::from_iter(found), Vec::from_iter(expected), "{topic}");
    }

    #[track_caller]
    fn assert_rejects_writes(&self, topic: &str) {
        const POLICY_VIOLATION: i16 = 44;
        let batch = batch_at(now_ms(), &[b"rejected".to_vec()], PLAIN);
        let response = self.client().produce(topic, 0, -1, batch);
        assert_eq!(response.expect("a response").0, POLICY_VIOLATION);
    }

    fn read(&self, topic: &str) -> Partition {
        reader::read(&self.bootstrap(), topic, COMMITTED).remove(0)
    }

    fn topics(&self) -> Vec<String> {
        let topics = self.client().metadata().expect("metadata").topics;
        let topics = topics.into_iter().filter(|topic| !topic.is_internal);
        let mut names =
            Vec::from_iter(topics.map(|topic| topic.name.expect("a name").0.to_string()));
        names.sort();
        names
    }

    fn properties(&self, topic: &str) -> Value {
        self.cli().json(&format!("topic describe {topic}"))["configs"].take()
    }

    fn commit(&self, group: &str, topic: &str, offset: i64) {
        let mut offsets = TopicPartitionList::new();
        let mut element = offsets.add_partition(topic, 0);
        element
            .set_offset(Offset::Offset(offset))
            .expect("an offset");
        element.set_metadata(format!("metadata of {group}"));
        let consumer = reader::consumer(&self.bootstrap(), group, COMMITTED);
        until_ok("the group has committed", || {
            consumer.commit(&offsets, CommitMode::Sync)
        });
    }

    fn committed(&self, group: &str, topic: &str) -> Option<i64> {
        reader::committed(&self.bootstrap(), group, topic, 0).map(|(offset, _)| offset)
    }
}

fn numbered(offset: i64) -> String {
    format!("<record {offset}>")
}
