//! Exactly-once processing with real clients: librdkafka, kafka-python, Java's TransactionalMessageCopier and Kafka Streams.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant};

use trialog_tests::broker::{self, Broker, Setup, java, root, run};
use trialog_tests::cli::{Cli, Process};
use trialog_tests::cluster::{Cluster, NODES, TIMEOUT, until};
use trialog_tests::crashfs::{CrashFs, Plan};
use trialog_tests::links::Links;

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

#[cfg(feature = "librdkafka")]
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
    let read = Cli(broker.bootstrap()).text("consume t --read-committed --count 2");
    assert_eq!(read, "committed\nlast\n");
}

#[test]
fn kafka_python_commits_aborts_and_is_fenced() {
    let (_home, broker) = serve(&["t"]);
    let mut command = Command::new(root().join(".cache/python/bin/python"));
    command
        .arg(root().join("tests/python/transactions.py"))
        .arg(broker.bootstrap());
    assert_eq!(run(&mut command, TIMEOUT), "read committed last\n");
}

#[test]
fn the_transactional_message_copier_copies_each_record_once() {
    let (_home, broker) = serve(&["input", "output"]);
    let cli = Cli(broker.bootstrap());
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
    let all = cli.text("consume output --exit");
    assert!(all.len() > input.len(), "no transaction was aborted");
}

/// Feeds the word count, and compares its output with the words that it was fed.
struct Words {
    cli: Cli,
    fed: BTreeMap<String, u64>,
    lines: u64,
}

impl Words {
    fn feed(&mut self) {
        let mut text = String::new();
        for line in self.lines..self.lines + 500 {
            let words = [line % 7, 7 + line % 13, 20 + line % 31].map(|n| format!("word{n}"));
            text += &(words.join(" ") + "\n");
            for word in words {
                *self.fed.entry(word).or_default() += 1;
            }
        }
        self.lines += 500;
        self.cli.pipe("produce lines", text);
    }

    /// The last committed count of each word. Counts only grow, and never beyond the input.
    fn counted(&self) -> BTreeMap<String, u64> {
        let output = self
            .cli
            .text(r"consume counts --read-committed --exit --format %k=%v\n");
        let mut counts = BTreeMap::new();
        for (word, count) in output.lines().filter_map(|line| line.split_once('=')) {
            let count: u64 = count.parse().expect("a number");
            let before = counts.insert(word.to_owned(), count).unwrap_or(0);
            assert!(
                before < count && count <= self.fed[word],
                "{word}: {count} after {before}, of {}",
                self.fed[word]
            );
        }
        counts
    }

    fn await_exact_counts(&self) {
        until("the counts are exact", || {
            std::thread::sleep(Duration::from_millis(500));
            self.counted() == self.fed
        });
    }
}

#[test]
fn kafka_streams_counts_exactly_through_kills_and_a_power_cut() {
    let began = Instant::now();
    let home = tempfile::tempdir().expect("a directory");
    let mut disk =
        CrashFs::mount().expect("the crash file system mounts: /dev/fuse and fusermount3");
    let replicated = [
        ("broker.session.timeout.ms", "3000"),
        ("broker.heartbeat.interval.ms", "500"),
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "2"),
        ("offsets.topic.replication.factor", "3"),
        ("transaction.state.log.replication.factor", "3"),
        ("transaction.state.log.min.isr", "2"),
    ];
    let mut links = Links::default();
    let mut cluster = Cluster::start_apart(
        &disk.path(),
        &mut links,
        &[&SMALL[..], &replicated].concat(),
    );
    let bootstrap = cluster.bootstraps().join(",");
    let mut words = Words {
        cli: Cli(bootstrap.clone()),
        fed: BTreeMap::new(),
        lines: 0,
    };
    for topic in ["lines", "counts"] {
        words
            .cli
            .text(&format!("topic create {topic} --partitions 3"));
    }
    let source = root().join("tests/java/WordCount.java");
    let start_application = || {
        let mut command = java(source.to_str().expect("a path in UTF-8"));
        Process::spawn(command.arg(&bootstrap).arg(home.path()))
    };
    let mut application = start_application();
    for round in 0..NODES + 3 {
        words.feed();
        words.await_exact_counts();
        println!(
            "{:5.1} s: exact before round {round}",
            began.elapsed().as_secs_f64()
        );
        // Each fault comes while this input is being processed.
        words.feed();
        std::thread::sleep(Duration::from_millis(round as u64 * 70 % 200));
        match round {
            0..NODES => {
                cluster.kill(round);
                words.feed();
                cluster.restart(round);
            }
            NODES => {
                let power_cut = disk.power_cut(Plan::lost(), || cluster.kill_all());
                power_cut.expect("the file system comes back");
                cluster.start_all();
            }
            _ => {
                drop(application);
                application = start_application();
            }
        }
    }
    words.feed();
    words.await_exact_counts();
}
