//! Log compaction beside Apache Kafka: its `LogCompactionTester`, and logs that one broker has cleaned and the other opens.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::{DescribeProducersRequest, TopicName};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Header, Headers, Message, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use trialog_tests::broker::{self, Broker, Kind, Setup, java};
use trialog_tests::cli::Process;
use trialog_tests::client::text;
use trialog_tests::compaction::{
    self, EAGER_CLEANER, closed_segments, survivors, wait_until_clean,
};
use trialog_tests::golden;
use trialog_tests::wait::{TIMEOUT, Wait, until};

/// Each is also the name of a topic.
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
/// The topic with transactions. Its `delete.retention.ms` is 0, so its tombstones and markers expire.
const TRANSACTIONS: &str = "transactions";
/// The offset in a ListOffsets response if no record has so large a timestamp.
const NOT_FOUND: i64 = -1;

#[test]
#[ignore = "needs kafka"]
fn log_compaction_tester_passes_with_every_codec() {
    let small = [
        ("log.segment.bytes", "1048576"),
        ("offsets.topic.num.partitions", "1"),
    ];
    let properties = [&EAGER_CLEANER[..], &small].concat();
    let (_home, broker) = Setup::serve_with(broker::target(), &properties);
    let bootstrap = broker.bootstrap();
    let test = |codec: &str| {
        let mut tester = java("org.apache.kafka.tools.LogCompactionTester");
        tester.args(["--bootstrap-server", &bootstrap]);
        tester.args(["--compression-type", codec]);
        tester.args("--messages 300000 --duplicates 20 --percent-deletes 10 --sleep 10".split(' '));
        let mut tester = Process::spawn(&mut tester);
        Wait::within(3 * TIMEOUT).until("the tool has produced", || {
            tester.stdout().contains("Sleeping for")
        });
        // The tool sleeps for a fixed time, but the cleaner yields to all other work on the machine.
        let output = tester.stdout();
        let topic = output
            .split_whitespace()
            .find(|word| word.starts_with("log-cleaner-test-"));
        let event = format!(r#""log_cleaned" log="{}"#, topic.expect("a topic"));
        tester.pause_during(|| {
            Wait::within(5 * TIMEOUT)
                .until("its topic is cleaned", || broker.log().contains(&event))
        });
        assert_eq!(tester.wait(), 0, "{codec}: {}", tester.stdout());
        let output = tester.stdout();
        assert!(
            output.contains("Data verification is completed"),
            "{codec}: {output}"
        );
        // The tool also passes if nothing was cleaned.
        let summary = output.lines().find(|line| line.contains("% reduction"));
        let summary = summary.expect("a summary");
        let rows: Vec<u64> = summary.split(' ').flat_map(str::parse).collect();
        assert!(rows[1] < rows[0], "{codec}: {summary}");
        println!("{codec}: {summary}");
    };
    // Each run ends with a poll of 20 s, so they run together.
    std::thread::scope(|scope| {
        for codec in CODECS {
            scope.spawn(|| test(codec));
        }
    });
}

#[test]
#[ignore = "needs kafka"]
fn apache_kafka_continues_a_log_that_trialog_cleaned() {
    hand_over(broker::target(), Kind::Kafka);
}

#[test]
#[ignore = "needs kafka"]
fn trialog_continues_a_log_that_apache_kafka_cleaned() {
    hand_over(Kind::Kafka, broker::target());
}

/// `first` cleans the logs twice and stops. `second` opens them, cleans them again and is killed. Then `first` opens them again.
fn hand_over(first: Kind, second: Kind) {
    let home = tempfile::tempdir().expect("a home");
    let data = home.path().join("data");
    let setup = |kind| {
        let setup = Setup::new(kind, home.path(), &data)
            .with("offsets.topic.num.partitions", "1")
            .with("transaction.state.log.num.partitions", "1")
            .with("log.index.interval.bytes", "200");
        (EAGER_CLEANER.iter()).fold(setup, |setup, (name, value)| setup.with(name, value))
    };
    setup(Kind::Kafka).format();
    let mut broker = setup(Kind::Kafka).start();
    let mut topics = create_topics(&broker);
    if first != Kind::Kafka {
        broker.stop();
        broker = setup(first).start();
    }
    let (uncleaned_segments, _) = closed_segments(&data, TRANSACTIONS);
    for _ in 0..2 {
        produce_and_clean(&broker, &data, &mut topics);
    }
    let (segments, _) = closed_segments(&data, TRANSACTIONS);
    assert!(
        (uncleaned_segments.keys()).any(|base| !segments.contains_key(base)),
        "no segments were merged: {segments:?}"
    );
    let before = contents(&broker, first, &topics);
    broker.stop();
    assert_dump_tool_accepts(&data);

    let mut broker = setup(second).start();
    assert_same(&broker, second, &topics, &before);
    produce_and_clean(&broker, &data, &mut topics);
    let before = contents(&broker, second, &topics);
    broker.kill();
    if first == Kind::Kafka {
        // Kafka rejects a directory with a journal. Without the marker, it still recovers the logs.
        setup(second).start().stop();
        std::fs::remove_file(data.join(".kafka_cleanshutdown")).expect("a clean stop");
    }

    // Without snapshots, a broker must find each producer's sequence in the batches that the cleaner has kept.
    for topic in &topics {
        for path in compaction::files(&data, topic.name) {
            if path.extension().is_some_and(|suffix| suffix == "snapshot") {
                std::fs::remove_file(path).expect("a snapshot is removed");
            }
        }
    }
    let mut broker = setup(first).start();
    assert_same(&broker, first, &topics, &before);
    broker.stop();
    assert_dump_tool_accepts(&data);
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Record {
    offset: i64,
    timestamp: i64,
    key: String,
    value: Option<String>,
    header: String,
}

impl Record {
    /// A few keys are never written again, some records are tombstones, and the timestamps are out of order.
    fn new(offset: i64) -> Record {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        Record {
            offset,
            timestamp: now.expect("after 1970").as_millis() as i64 - offset * 7_919 % 1_000,
            key: match offset % 23 {
                0 => format!("once-{offset}"),
                _ => format!("key-{}", offset % 41),
            },
            value: (offset % 7 != 0).then(|| format!("value {offset} ").repeat(8)),
            header: offset.to_string(),
        }
    }

    fn decode(message: &BorrowedMessage<'_>) -> Option<Record> {
        let string = |bytes| String::from_utf8_lossy(bytes).into_owned();
        Some(Record {
            offset: message.offset(),
            timestamp: message.timestamp().to_millis()?,
            key: string(message.key()?),
            value: message.payload().map(string),
            header: string(message.headers()?.try_get(0)?.value?),
        })
    }

    fn send(&self, producer: &BaseProducer, topic: &str) {
        let header = Header {
            key: "header",
            value: Some(&self.header),
        };
        let mut record = BaseRecord::<str, str>::to(topic)
            .partition(0)
            .key(&self.key)
            .timestamp(self.timestamp)
            .headers(OwnedHeaders::new().insert(header));
        record.payload = self.value.as_deref();
        assert!(producer.send(record).is_ok());
    }
}

struct Topic {
    name: &'static str,
    /// Every committed record that was ever written.
    history: Vec<Record>,
    clean_end: i64,
}

fn idempotent_producer(broker: &Broker, name: &str, value: &str) -> BaseProducer {
    ClientConfig::new()
        .set("bootstrap.servers", broker.bootstrap())
        .set("enable.idempotence", "true")
        .set("batch.num.messages", "10")
        .set(name, value)
        .create()
        .expect("a producer")
}

/// Creates the topics, without compaction, and writes the transactions. That takes Apache Kafka's transaction coordinator.
fn create_topics(kafka: &Broker) -> Vec<Topic> {
    let create = |name, delete_retention_ms| {
        let properties = [
            ("internal.segment.bytes", "4096"),
            ("delete.retention.ms", delete_retention_ms),
        ];
        let created = kafka.client().create_topic(name, 1, &properties);
        created.expect("a topic");
        Topic {
            name,
            history: Vec::new(),
            clean_end: 0,
        }
    };
    let mut topics = Vec::from(CODECS.map(|codec| create(codec, "86400000")));
    let mut topic = create(TRANSACTIONS, "0");
    let producers = ["a", "b"].map(|id| idempotent_producer(kafka, "transactional.id", id));
    for producer in &producers {
        producer.init_transactions(TIMEOUT).expect("a producer id");
    }
    // The transactions of the two producers overlap, and a third of them abort.
    let (mut records, mut committed, mut markers) = ((0..).map(Record::new), 0, 0);
    for _ in 0..12 {
        for producer in &producers {
            producer.begin_transaction().expect("a transaction");
            for record in records.by_ref().take(8) {
                record.send(producer, TRANSACTIONS);
            }
            producer.flush(TIMEOUT).expect("acknowledgements");
        }
        for producer in &producers {
            markers += 1;
            if markers % 3 == 0 {
                producer.abort_transaction(TIMEOUT).expect("an abort");
            } else {
                producer.commit_transaction(TIMEOUT).expect("a commit");
                committed += 8;
            }
        }
    }
    until("all markers are written", || {
        end_offset(kafka, TRANSACTIONS) == markers * 9
    });
    topic.history = consume(kafka, TRANSACTIONS, "read_committed");
    assert_eq!(topic.history.len(), committed);
    topics.push(topic);
    topics
}

fn end_offset(broker: &Broker, topic: &str) -> i64 {
    let (error, end) = broker.client().offset_of(topic, 0, -1).expect("a response");
    assert_eq!(error, 0, "{topic}");
    end
}

/// A new producer appends to each topic. Once the log is clean, it must have exactly the records that compaction keeps.
fn produce_and_clean(broker: &Broker, data: &Path, topics: &mut [Topic]) {
    for topic in topics {
        let expires = topic.name == TRANSACTIONS;
        let codec = if expires { "none" } else { topic.name };
        let producer = idempotent_producer(broker, "compression.codec", codec);
        let start = end_offset(broker, topic.name);
        for record in (start..start + 400).map(Record::new) {
            record.send(&producer, topic.name);
            topic.history.push(record);
        }
        producer.flush(TIMEOUT).expect("acknowledgements");
        compaction::enable(&mut broker.client(), topic.name);
        let previous_end = topic.clean_end;
        topic.clean_end = wait_until_clean(data, topic.name);
        assert!(topic.clean_end > start, "{} has not rolled", topic.name);

        let mut expected = survivors(&topic.history, topic.clean_end, |record| {
            (record.offset, &record.key)
        });
        // The aborted records are gone, so even this isolation level does not show them.
        let mut found = consume(broker, topic.name, "read_uncommitted");
        if expires {
            // Whether a tombstone has expired in this round depends on the number of passes. The older ones must have.
            let is_tombstone_in = |record: &Record, start| {
                record.value.is_none() && (start..topic.clean_end).contains(&record.offset)
            };
            expected.retain(|record| !is_tombstone_in(record, 0));
            found.retain(|record| !is_tombstone_in(record, previous_end));
        }
        assert_eq!(found, expected, "{}", topic.name);
    }
}

fn consume(broker: &Broker, topic: &str, isolation: &str) -> Vec<Record> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", broker.bootstrap())
        .set("group.id", "unused")
        .set("enable.auto.commit", "false")
        .set("isolation.level", isolation)
        .set("enable.partition.eof", "true")
        .set("check.crcs", "true")
        .set("fetch.wait.max.ms", "10")
        .create()
        .expect("a consumer");
    let mut assignment = TopicPartitionList::new();
    let added = assignment.add_partition_offset(topic, 0, Offset::Beginning);
    added.expect("a valid offset");
    consumer.assign(&assignment).expect("an assignment");
    let mut records = Vec::new();
    loop {
        match consumer.poll(TIMEOUT).expect("the end of the partition") {
            Ok(message) => records.push(Record::decode(&message).expect("all fields")),
            Err(KafkaError::PartitionEOF(0)) => return records,
            Err(error) => panic!("{topic}: {error}"),
        }
    }
}

/// A topic as clients see it.
struct Contents {
    topic: &'static str,
    /// The log start and end offsets.
    offsets: [i64; 2],
    /// Id, epoch and last sequence.
    producers: BTreeSet<(i64, i32, i32)>,
    records: Vec<Record>,
    /// The offset that ListOffsets returns for each record's timestamp.
    lookups: Vec<i64>,
}

fn contents(broker: &Broker, kind: Kind, topics: &[Topic]) -> Vec<Contents> {
    let mut client = broker.client();
    let contents_of = |&Topic { name: topic, .. }| {
        let partition = TopicRequest::default()
            .with_name(TopicName(text(topic)))
            .with_partition_indexes(vec![0]);
        let request = DescribeProducersRequest::default().with_topics(vec![partition]);
        let response = client.call(0, &request).expect("a response");
        let producers = &response.topics[0].partitions[0].active_producers;
        assert!(!producers.is_empty(), "{response:?}");
        let records = consume(broker, topic, "read_committed");
        let mut lookup = |timestamp| {
            let (error, offset) = client.offset_of(topic, 0, timestamp).expect("a response");
            assert_eq!(error, 0, "{topic}");
            assert!(
                offset != NOT_FOUND || kind == Kind::Kafka,
                "{topic} has no record at {timestamp}"
            );
            offset
        };
        Contents {
            topic,
            offsets: [-2, -1].map(&mut lookup),
            producers: (producers.iter())
                .map(|state| {
                    (
                        state.producer_id.0,
                        state.producer_epoch,
                        state.last_sequence,
                    )
                })
                .collect(),
            lookups: records
                .iter()
                .map(|record| lookup(record.timestamp))
                .collect(),
            records,
        }
    };
    topics.iter().map(contents_of).collect()
}

fn assert_same(broker: &Broker, kind: Kind, topics: &[Topic], expected: &[Contents]) {
    for (found, expected) in contents(broker, kind, topics).iter().zip(expected) {
        let context = format!("{}, opened by {kind:?}", expected.topic);
        assert_eq!(found.offsets, expected.offsets, "{context}");
        assert_eq!(found.producers, expected.producers, "{context}");
        assert_eq!(found.records, expected.records, "{context}");
        // Kafka's `UnifiedLog.searchOffsetInLocalLog` searches only the first segment whose largest timestamp is large enough. It finds
        // nothing if that timestamp belongs to an empty batch, which its own cleaner also leaves.
        for (found, expected) in found.lookups.iter().zip(&expected.lookups) {
            assert!(
                found == expected || [found, expected].contains(&&NOT_FOUND),
                "{context}: a lookup returned {found} instead of {expected}"
            );
        }
    }
}

fn assert_dump_tool_accepts(data: &Path) {
    let mut dump = golden::dump_log_segments(data);
    // The tool reports these in logs that Kafka has cleaned, too: gaps between offsets, and time index entries of empty batches.
    // Any other timestamp mismatch has a line of its own after the heading.
    dump.faults.retain(|line| {
        !line.contains(" is followed by ")
            && !line.starts_with("Found timestamp mismatch in ")
            && !line.ends_with(", log timestamp: -1")
    });
    assert_eq!(dump.faults, Vec::<String>::new());
    assert!(dump.records > 400, "{} records", dump.records);
}
