//! The newest librdkafka, through the `rdkafka` crate, against the broker under test.

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};
use std::collections::BTreeSet;
use std::time::Duration;
use trialog_tests::broker::{self, Setup};
use trialog_tests::wait::Wait;

const TIMEOUT: Duration = Duration::from_secs(60);

fn value(n: usize) -> String {
    format!("value {n} {}", "y".repeat(n % 120))
}

pub fn produce(
    bootstrap: &str,
    topic: &str,
    partitions: usize,
    count: usize,
    settings: &[(&str, &str)],
) {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("acks", "all");
    for (name, value) in settings {
        config.set(*name, *value);
    }
    let producer: BaseProducer = config.create().expect("a producer");
    for n in 0..count {
        let (key, value) = (n.to_string(), value(n));
        let mut record = BaseRecord::to(topic)
            .partition((n % partitions) as i32)
            .key(&key)
            .payload(&value);
        while let Err((error, back)) = producer.send(record) {
            assert_eq!(
                error,
                KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull),
                "sending {n}"
            );
            producer.poll(Duration::from_millis(20));
            record = back;
        }
    }
    producer.flush(TIMEOUT).expect("everything is acknowledged");
    assert_eq!(producer.in_flight_count(), 0);
}

/// Assigns every partition from its beginning and returns the values of each, in order.
fn consume(bootstrap: &str, topic: &str, partitions: usize, count: usize) -> Vec<Vec<String>> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", "unused")
        .set("enable.auto.commit", "false")
        .create()
        .expect("a consumer");
    let mut assignment = TopicPartitionList::new();
    for partition in 0..partitions {
        assignment
            .add_partition_offset(topic, partition as i32, Offset::Beginning)
            .expect("a place to start");
    }
    consumer.assign(&assignment).expect("assign");
    let mut seen = vec![Vec::new(); partitions];
    for n in 0..count {
        let message = consumer
            .poll(TIMEOUT)
            .unwrap_or_else(|| panic!("only {n} of {count} records came"))
            .expect("no error");
        let held = &mut seen[message.partition() as usize];
        assert_eq!(message.offset(), held.len() as i64, "offsets are dense");
        held.push(String::from_utf8(message.payload().expect("a value").to_vec()).expect("text"));
    }
    let (low, high) = consumer
        .fetch_watermarks(topic, 0, TIMEOUT)
        .expect("watermarks");
    assert_eq!((low, high), (0, seen[0].len() as i64));
    seen
}

fn expected(partitions: usize, count: usize) -> Vec<Vec<String>> {
    (0..partitions)
        .map(|p| (p..count).step_by(partitions).map(value).collect())
        .collect()
}

#[test]
fn produces_and_assigns() {
    let (_home, broker) = Setup::serve(broker::target());
    let count = broker::full_or_smoke(500_000, 10_000);
    for idempotence in ["false", "true"] {
        let topic = format!("idempotence-{idempotence}");
        broker
            .client()
            .create_topic(&topic, 4, &[])
            .expect("a topic");
        produce(
            &broker.bootstrap(),
            &topic,
            4,
            count,
            &[("enable.idempotence", idempotence), ("linger.ms", "5")],
        );
        assert!(
            consume(&broker.bootstrap(), &topic, 4, count) == expected(4, count),
            "idempotence {idempotence}"
        );
    }
}

#[test]
fn every_codec_comes_back() {
    let (_home, broker) = Setup::serve(broker::target());
    let count = broker::full_or_smoke(100_000, 3_000);
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        broker
            .client()
            .create_topic(codec, 1, &[])
            .expect("a topic");
        produce(
            &broker.bootstrap(),
            codec,
            1,
            count,
            &[("compression.codec", codec), ("linger.ms", "5")],
        );
        assert!(
            consume(&broker.bootstrap(), codec, 1, count) == expected(1, count),
            "{codec}"
        );
    }
}

/// Two members share a topic by either protocol; one leaves, and the other resumes from its commits.
#[test]
fn members_share_a_topic() {
    // A client that ends may take its word of leaving along: then it is missed soon.
    let properties = [
        ("group.initial.rebalance.delay.ms", "0"),
        ("group.consumer.min.session.timeout.ms", "6000"),
        ("group.consumer.session.timeout.ms", "6000"),
    ];
    let (_home, broker) = Setup::serve_with(broker::target(), &properties);
    let bootstrap = broker.bootstrap();
    let created = broker.client().create_topic("t", 4, &[]);
    created.expect("a topic");
    produce(&bootstrap, "t", 4, 400, &[]);
    for protocol in ["classic", "consumer"] {
        let member = || -> BaseConsumer {
            let mut config = ClientConfig::new();
            config.set("bootstrap.servers", &bootstrap);
            config.set("group.id", protocol);
            config.set("group.protocol", protocol);
            config.set("auto.offset.reset", "earliest");
            if protocol == "classic" {
                config.set("session.timeout.ms", "6000");
            }
            // A member that is dropped polls on until it has left: what it throws away must not count as read.
            config.set("enable.auto.offset.store", "false");
            let consumer: BaseConsumer = config.create().expect("a consumer");
            consumer.subscribe(&["t"]).expect("a subscription");
            consumer
        };
        let has = |member: &BaseConsumer| member.assignment().expect("an assignment").count();
        let mut seen = BTreeSet::new();
        let mut read = |member: &BaseConsumer| {
            if let Some(record) = member.poll(Duration::from_millis(20)) {
                let record = record.expect("no error");
                // Fails where the partition was just taken away: then the next owner reads the record again.
                let _ = member.store_offset_from_message(&record);
                seen.insert((record.partition(), record.offset()));
            }
            seen.len()
        };
        let (first, second) = (member(), member());
        // A poll waits by itself.
        let wait = Wait::within(TIMEOUT).every_ms(0);
        wait.until(&format!("each {protocol} member has a half"), || {
            read(&first);
            read(&second);
            (has(&first), has(&second)) == (2, 2)
        });
        drop(first);
        wait.until_ok(&format!("one {protocol} member has everything"), || match (
            read(&second),
            has(&second),
        ) {
            (400.., 4..) => Ok(()),
            (seen, assigned) => Err(format!("{seen} records, {assigned} partitions")),
        });
    }
}
