//! A cluster of one node, as a source or a target. Methods without a partition use partition 0.

use std::ops::Range;

use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::Value;
use tempfile::TempDir;
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::client::{PLAIN, Producer, batch_at};
use trialog_tests::cluster::until;
use trialog_tests::compaction::EAGER_CLEANER;

use super::now_ms;
use super::reader::{self, COMMITTED, Partition};

pub const AUTHORIZER: [(&str, &str); 2] = [
    (
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    ),
    ("super.users", "User:ANONYMOUS;User:operator"),
];

pub struct Node {
    pub broker: Broker,
    pub setup: Setup,
    pub address: String,
    pub cli: Cli,
    // Declared last: the process ends before its files are removed.
    pub home: TempDir,
}

impl Node {
    pub fn start() -> Node {
        Node::start_with(&[])
    }

    pub fn start_with(properties: &[(&str, &str)]) -> Node {
        Node::start_adjusted(Kind::Trialog, properties, |setup| setup)
    }

    pub fn start_adjusted(
        kind: Kind,
        properties: &[(&str, &str)],
        adjust: impl FnOnce(Setup) -> Setup,
    ) -> Node {
        let home = tempfile::tempdir().expect("a home");
        let mut setup = Setup::new(kind, home.path(), &home.path().join("data"))
            .with("auto.create.topics.enable", "false")
            .with("offsets.topic.num.partitions", "1")
            .with("transaction.state.log.num.partitions", "1");
        for (name, value) in properties.iter().chain(&EAGER_CLEANER) {
            setup = setup.with(name, value);
        }
        let setup = adjust(setup);
        setup.format();
        Node {
            broker: setup.start(),
            address: setup.bootstrap(),
            cli: Cli(setup.bootstrap()),
            setup,
            home,
        }
    }

    /// Stops the node, runs `action`, and starts it again.
    pub fn while_stopped(&mut self, action: impl FnOnce()) {
        assert!(self.broker.stop().0.success());
        action();
        self.broker = self.setup.start();
        until("the partitions have a leader", || {
            self.broker.client().serves(true)
        });
    }

    pub fn create_topic(&self, topic: &str, partitions: i32, properties: &[(&str, &str)]) {
        self.broker
            .client()
            .create_topic(topic, partitions, properties)
            .expect("a topic");
    }

    /// Creates a topic with one partition, and appends `0..end`.
    pub fn create_numbered(&self, topic: &str, end: i64) {
        self.create_topic(topic, 1, &[]);
        self.append(topic, 0..end);
    }

    /// Appends one batch, in which each value names its offset.
    pub fn append(&self, topic: &str, offsets: Range<i64>) {
        self.append_as(PLAIN, now_ms(), topic, offsets);
    }

    pub fn append_as(&self, producer: Producer, timestamp: i64, topic: &str, offsets: Range<i64>) {
        let values = Vec::from_iter(offsets.clone().map(|offset| numbered(offset).into_bytes()));
        let response =
            self.broker
                .client()
                .produce(topic, 0, -1, batch_at(timestamp, &values, producer));
        assert_eq!(response.expect("a response"), (0, offsets.start));
    }

    /// Checks that the topic has exactly these offsets, with the values of [`Node::append`].
    #[track_caller]
    pub fn assert_numbered(&self, topic: &str, offsets: Range<i64>) {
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
    pub fn assert_rejects_writes(&self, topic: &str) {
        const POLICY_VIOLATION: i16 = 44;
        let batch = batch_at(now_ms(), &[b"rejected".to_vec()], PLAIN);
        let response = self.broker.client().produce(topic, 0, -1, batch);
        assert_eq!(response.expect("a response").0, POLICY_VIOLATION);
    }

    /// Reads with `read_committed`.
    pub fn read(&self, topic: &str) -> Partition {
        reader::read(&self.address, topic, COMMITTED).remove(0)
    }

    /// The sorted names, without internal topics.
    pub fn topics(&self) -> Vec<String> {
        let topics = self.broker.client().metadata().expect("metadata").topics;
        let topics = topics.into_iter().filter(|topic| !topic.is_internal);
        let mut names =
            Vec::from_iter(topics.map(|topic| topic.name.expect("a name").0.to_string()));
        names.sort();
        names
    }

    /// The properties that the topic sets.
    pub fn properties(&self, topic: &str) -> Value {
        self.cli.json(&format!("topic describe {topic}"))["configs"].take()
    }

    pub fn commit(&self, group: &str, topic: &str, offset: i64) {
        let mut offsets = TopicPartitionList::new();
        let mut element = offsets.add_partition(topic, 0);
        element
            .set_offset(Offset::Offset(offset))
            .expect("an offset");
        element.set_metadata(format!("metadata of {group}"));
        let consumer = reader::consumer(&self.address, group, COMMITTED);
        reader::retry("the group has committed", || {
            consumer.commit(&offsets, CommitMode::Sync)
        });
    }

    pub fn committed(&self, group: &str, topic: &str) -> Option<i64> {
        reader::committed(&self.address, group, topic, 0).map(|(offset, _)| offset)
    }
}

fn numbered(offset: i64) -> String {
    format!("<record {offset}>")
}
