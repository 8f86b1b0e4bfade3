//! Exactly-once processing with real clients: librdkafka, kafka-python and Java's TransactionalMessageCopier.

use std::process::Command;

use trialog_tests::broker::{self, Broker, Setup, java, root, run};
use trialog_tests::cli::Process;
use trialog_tests::wait::TIMEOUT;

const SMALL: [(&str, &str); 2] = [
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
];

fn serve(topics: &[&str]) -> (tempfile::TempDir, Broker) {
    let (home, broker) = Setup::serve_with(broker::target(), &SMALL);
    for topic in topics {
        broker
            .client()
            .create_topic(topic, 1, &[])
            .expect("a topic");
    }
    (home, broker)
}

#[test]
fn librdkafka_commits_aborts_and_is_fenced() {
    use rdkafka::consumer::{BaseConsumer, Consumer};
    use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
    use rdkafka::{ClientConfig, Offset, TopicPartitionList};

    let (_home, broker) = serve(&["t"]);
    let config = |name, value| {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", broker.bootstrap())
            .set(name, value);
        config
    };
    let consumer: BaseConsumer = config("group.id", "g").create().expect("a consumer");
    let offsets = |offset| {
        let mut offsets = TopicPartitionList::new();
        offsets
            .add_partition_offset("t", 0, Offset::Offset(offset))
            .expect("an offset");
        offsets
    };
    let start = || {
        let producer: BaseProducer = config("transactional.id", "id")
            .create()
            .expect("a producer");
        producer.init_transactions(TIMEOUT).expect("an epoch");
        producer
    };
    let write = |producer: &BaseProducer, value: &str, offset| {
        producer.begin_transaction().expect("no open transaction");
        let record = BaseRecord::<(), str>::to("t").payload(value);
        producer
            .send(record)
            .map_err(|(error, _)| error)
            .expect("queued");
        producer.flush(TIMEOUT).expect("acknowledged");
        let group = consumer.group_metadata().expect("a group");
        producer
            .send_offsets_to_transaction(&offsets(offset), &group, TIMEOUT)
            .expect("accepted");
    };
    let committed = || {
        let fetched = consumer
            .committed_offsets(offsets(0), TIMEOUT)
            .expect("stable offsets");
        fetched.elements()[0].offset()
    };
    let zombie = start();
    write(&zombie, "committed", 1);
    zombie.commit_transaction(TIMEOUT).expect("committed");
    write(&zombie, "aborted", 2);
    zombie.abort_transaction(TIMEOUT).expect("aborted");
    write(&zombie, "fenced", 3);
    let successor = start();
    assert!(zombie.commit_transaction(TIMEOUT).is_err());
    assert_eq!(committed(), Offset::Offset(1));
    write(&successor, "last", 4);
    successor.commit_transaction(TIMEOUT).expect("committed");
    assert_eq!(committed(), Offset::Offset(4));
    let read = broker.cli().text("consume t --read-committed --count 2");
    assert_eq!(read, "committed\nlast\n");
}

#[test]
#[ignore = "needs python"]
fn kafka_python_commits_aborts_and_is_fenced() {
    let (_home, broker) = serve(&["t"]);
    let mut command = Command::new(root().join(".cache/python/bin/python"));
    command
        .arg(root().join("tests/python/transactions.py"))
        .arg(broker.bootstrap());
    assert_eq!(run(&mut command, TIMEOUT), "read committed last\n");
}

#[test]
#[ignore = "needs kafka"]
fn the_transactional_message_copier_copies_each_record_once() {
    let (_home, broker) = serve(&["input", "output"]);
    let cli = broker.cli();
    let input = String::from_iter((0..2000).map(|n| format!("{n}\n")));
    cli.pipe("produce input", &input);
    let mut copier = java("org.apache.kafka.tools.TransactionalMessageCopier");
    copier.args(["--broker-list", &broker.bootstrap()]).args(
        "--input-topic input --input-partition 0 --output-topic output --consumer-group g --transactional-id copier \
         --transaction-size 50 --enable-random-aborts --group-mode --use-group-metadata"
            .split_whitespace(),
    );
    let _copier = Process::spawn(&mut copier);
    assert_eq!(
        cli.text("consume output --read-committed --count 2000"),
        input
    );
    let all = cli.text("consume output --read-uncommitted --exit");
    assert!(all.len() > input.len(), "no transaction was aborted");
}
