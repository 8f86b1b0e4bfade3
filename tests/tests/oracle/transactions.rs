//! Transactions that Apache Kafka wrote: consumers see of them with us what they see there, and its tools end what hangs.

use kafka_protocol::messages::{DeleteTopicsRequest, TopicName};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use trialog_tests::broker::{self, Broker, Kind, Setup, finish, java, run};
use trialog_tests::client::text;
use trialog_tests::golden;

const TIMEOUT: Duration = Duration::from_secs(60);
const TOPIC: &str = "t";

fn producer(bootstrap: &str, transactional_id: &str) -> BaseProducer {
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("transactional.id", transactional_id)
        .set("transaction.timeout.ms", "900000")
        .create()
        .expect("a producer");
    producer.init_transactions(TIMEOUT).expect("a producer id");
    producer
}

fn begin(producer: &BaseProducer, values: &[String]) {
    producer.begin_transaction().expect("a transaction");
    for value in values {
        let record = BaseRecord::<(), str>::to(TOPIC).partition(0).payload(value);
        producer.send(record).map_err(|(e, _)| e).expect("sent");
    }
    producer.flush(TIMEOUT).expect("acknowledged");
}

/// Transactions that were committed and aborted, in several segments, one that is open, and more behind it. Returns the committed
/// values before the open one, and the others.
fn write(kafka: &Broker) -> [Vec<String>; 2] {
    let roll_often = &[("segment.ms", "300")];
    let created = kafka.client().create_topic(TOPIC, 1, roll_often);
    created.expect("a topic");
    let bootstrap = kafka.bootstrap();
    let (one, open) = (producer(&bootstrap, "one"), producer(&bootstrap, "open"));
    let mut committed = [Vec::new(), Vec::new()];
    for n in 0..12 {
        if n == 8 {
            begin(&open, &["open".to_owned()]);
        }
        let values: Vec<String> = (0..3).map(|part| format!("{n}.{part}")).collect();
        begin(&one, &values);
        if n % 3 == 0 {
            one.abort_transaction(TIMEOUT).expect("aborted");
        } else {
            one.commit_transaction(TIMEOUT).expect("committed");
            committed[usize::from(n >= 8)].extend(values);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    // It must not end its transaction when it goes.
    std::mem::forget(open);
    committed
}

/// The records that a consumer reads from the beginning to the reported end.
fn consume(broker: &Broker, isolation: &str) -> Vec<String> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", broker.bootstrap())
        .set("group.id", "unused")
        .set("isolation.level", isolation)
        .set("enable.partition.eof", "true")
        .create()
        .expect("a consumer");
    let mut assignment = TopicPartitionList::new();
    let from = assignment.add_partition_offset(TOPIC, 0, Offset::Beginning);
    from.expect("a place to start");
    consumer.assign(&assignment).expect("assign");
    let mut seen = Vec::new();
    loop {
        match consumer.poll(TIMEOUT).expect("an end") {
            Ok(record) => {
                let value = record.payload().expect("a value").to_vec();
                seen.push(String::from_utf8(value).expect("text"));
            }
            Err(rdkafka::error::KafkaError::PartitionEOF(0)) => return seen,
            Err(error) => panic!("{error}"),
        }
    }
}

fn transactions_command(broker: &Broker, arguments: &[&str]) -> String {
    let mut command: Command = java("org.apache.kafka.tools.TransactionsCommand");
    command.args(["--bootstrap-server", &broker.bootstrap()]);
    run(command.args(arguments), TIMEOUT)
}

fn dump_aborted(data: &Path) -> String {
    let mut files: Vec<String> = std::fs::read_dir(data.join("t-0"))
        .expect("the log")
        .map(|entry| entry.expect("an entry").path().display().to_string())
        .filter(|path| path.ends_with(".txnindex"))
        .collect();
    files.sort();
    let mut command = java("org.apache.kafka.tools.DumpLogSegments");
    let (_, out, err) = finish(command.args(["--files", &files.join(",")]), TIMEOUT);
    assert_eq!(err, "");
    out
}

#[test]
#[ignore = "needs kafka"]
fn consumers_see_what_apache_kafka_shows_and_its_tools_end_what_hangs() {
    for killed in [false, true] {
        let home = tempfile::tempdir().expect("a home");
        let data = home.path().join("data");
        let as_kafka = Setup::new(Kind::Kafka, home.path(), &data);
        as_kafka.format();
        let mut kafka = as_kafka.start();
        let [before, behind] = write(&kafka);
        assert_eq!(consume(&kafka, "read_committed"), before);
        let all = consume(&kafka, "read_uncommitted");
        assert_eq!(all.len(), 12 * 3 + 1);
        // Without the coordinator's state, nothing ends the open transaction.
        let state = TopicName(text("__transaction_state"));
        let delete = DeleteTopicsRequest::default()
            .with_topic_names(vec![state])
            .with_timeout_ms(30_000);
        let deleted = kafka.client().call(5, &delete).expect("a response");
        assert_eq!(deleted.responses[0].error_code, 0);
        match killed {
            true => kafka.kill(),
            false => drop(kafka.stop()),
        }
        let aborted = dump_aborted(&data);

        let setup = Setup::new(broker::target(), home.path(), &data);
        let mut ours = setup.start();
        assert_eq!(consume(&ours, "read_committed"), before, "killed: {killed}");
        assert_eq!(consume(&ours, "read_uncommitted"), all);
        let partition = ["--topic", TOPIC, "--partition", "0"];
        let hanging = ["find-hanging", "--max-transaction-timeout", "0"];
        let hanging = transactions_command(&ours, &[&hanging[..], &partition].concat());
        let row = hanging.lines().nth(1).expect("the open transaction");
        let start = row.split_whitespace().nth(5).expect("its start").to_owned();
        let abort = ["abort", "--start-offset", &start];
        transactions_command(&ours, &[&abort[..], &partition].concat());
        let all = [before, behind].concat();
        assert_eq!(consume(&ours, "read_committed"), all);
        let producers =
            transactions_command(&ours, &[&["describe-producers"][..], &partition].concat());
        let rows = producers.lines().skip(1);
        assert!(
            rows.clone().count() == 2 && rows.clone().all(|row| row.trim_end().ends_with("None")),
            "{producers}"
        );
        assert!(ours.stop().0.success());
        assert_eq!(
            golden::dump_log_segments(&data).faults,
            Vec::<String>::new()
        );
        let with_ours = dump_aborted(&data);
        if !killed {
            assert!(with_ours.lines().count() > aborted.lines().count());
        }

        let mut kafka = as_kafka.start();
        assert_eq!(
            consume(&kafka, "read_committed"),
            all,
            "through Apache Kafka"
        );
        kafka.stop();
        assert_eq!(consume(&setup.start(), "read_committed"), all, "back again");
    }
}
