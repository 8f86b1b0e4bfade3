//! The transaction coordinator beside Apache Kafka's: the same responses to random requests, and each one continues the other's log.

use std::time::Duration;

use trialog_tests::broker::{self, Broker, Kind, Setup, java, run};
use trialog_tests::cli::Cli;
use trialog_tests::transactional::Transactional;
use trialog_wire::wire::ErrorCode;

const OK: ErrorCode = ErrorCode::NONE;
const SMALL: [(&str, &str); 2] = [
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
];

fn setup(kind: Kind, home: &std::path::Path) -> Setup {
    let setup = Setup::new(kind, home, &home.join("data"));
    SMALL
        .iter()
        .fold(setup, |setup, (name, value)| setup.with(name, value))
}

/// Sends random requests of old and new versions, some with a wrong epoch. Returns a line for each, with the state after it.
fn random_requests(broker: &Broker, level: i16, seed: u64) -> Vec<String> {
    let topic = format!("t{seed}");
    broker
        .client()
        .create_topic(&topic, 2, &[])
        .expect("a topic");
    let mut client = Transactional::connect(&broker.bootstrap(), &format!("id{seed}"), &topic);
    client.stable_offset().expect("no transaction");
    assert_eq!(client.init(4, false), OK);
    let mut state = seed;
    let mut below = |bound: i16| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        ((state >> 33) % bound as u64) as i16
    };
    let (mut lines, mut sequences) = (Vec::new(), std::collections::BTreeMap::new());
    let mut has_kept_epoch = false;
    for nth in 0..60 {
        let described = client.describe();
        let (id, epoch) = (described.producer_id, described.producer_epoch);
        let deviation = below(12);
        client.producer = match deviation {
            0 | 1 => (id, (epoch - 1).max(0)),
            2 => (id, epoch + 1),
            3 => (id + 1_000_000, epoch),
            _ => (id, epoch),
        };
        let (version, index, flag) = (below(60), below(2).into(), below(2) == 0);
        // At level 0, Kafka cannot store a transaction of the new protocol, and no client starts one.
        let is_old = |version: &i16| version % 6 < 4 && version % 7 < 5 && version % 4 < 2;
        let version = match level {
            0 => (version + 30..200).find(is_old).expect("an old version"),
            _ => version,
        };
        let (request, error) = match below(12) {
            0 => ("init", client.init(3 + version % 3, flag)),
            1 | 2 => (
                "add",
                client.add_partition(version % 6, index + i32::from(deviation == 4) * 5, flag),
            ),
            3 => ("add offsets", client.add_offsets(version % 5)),
            4 | 5 => {
                let generation = if deviation == 4 && version % 7 >= 3 {
                    1
                } else {
                    -1
                };
                (
                    "commit offset",
                    client.commit_offset(version % 7, nth, generation),
                )
            }
            6..=8 => {
                let sequence = sequences.entry((client.producer, index)).or_insert(0);
                let error = client.produce(10 + version % 4, index, *sequence, "v");
                *sequence += i32::from(error == OK);
                ("produce", error)
            }
            _ => {
                // After an end by the old protocol, only Kafka takes the previous epoch for a retry (docs/transactions.md). Below
                // level 2, the coordinator's own aborts use that protocol too.
                let is_new = version < 30 && !((has_kept_epoch || level < 2) && deviation < 2);
                let error = client.end(if is_new { 5 } else { version % 5 }, flag);
                if error == OK {
                    has_kept_epoch = !is_new;
                }
                // Kafka 4.4.0 lacks the fix of KAFKA-20785.
                let is_late_commit = is_new
                    && flag
                    && deviation < 2
                    && described.transaction_state == "CompleteAbort";
                match error {
                    ErrorCode::INVALID_TXN_STATE if is_late_commit => {
                        ("end", ErrorCode::PRODUCER_FENCED)
                    }
                    _ => ("end", error),
                }
            }
        };
        let after = client.describe();
        let mut partitions = Vec::from_iter(after.topics.iter().flat_map(|topic| {
            let indexes = topic.partitions.iter();
            indexes.map(|index| format!("{}-{index}", topic.topic))
        }));
        partitions.sort();
        let offset = client.stable_offset();
        lines.push(format!(
            "{request} (version {version}, deviation {deviation}, {flag}) in {}: {error}, epoch {}; {} in epoch {} with {partitions:?}; offset {offset:?}",
            described.transaction_state,
            client.producer.1,
            after.transaction_state,
            after.producer_epoch,
        ));
    }
    lines
}

#[test]
#[ignore = "needs kafka"]
fn random_requests_get_the_responses_of_apache_kafka() {
    std::thread::scope(|scope| {
        for level in broker::full_or_smoke(&[2, 1, 0][..], &[2]) {
            scope.spawn(move || compare_at(*level));
        }
    });
}

/// `level` is the `transaction.version` of both brokers.
fn compare_at(level: i16) {
    let [(_kafka_home, kafka), (_home, ours)] = [Kind::Kafka, broker::target()].map(|kind| {
        let home = tempfile::tempdir().expect("a home");
        let setup = setup(kind, home.path()).with_feature(&format!("transaction.version={level}"));
        setup.format();
        let broker = setup.start();
        (home, broker)
    });
    for seed in 0..broker::full_or_smoke(30, 3) {
        let (expected, found) = (
            random_requests(&kafka, level, seed),
            random_requests(&ours, level, seed),
        );
        let same = expected
            .iter()
            .zip(&found)
            .take_while(|(a, b)| a == b)
            .count();
        let before = expected[..same].join("\n");
        assert_eq!(
            found.get(same),
            expected.get(same),
            "level {level}, seed {seed}, after\n{before}"
        );
    }
}

/// Leaves two transactions open, one of each protocol, with a record and an offset each. Returns their producers.
fn leave_open(broker: &Broker, round: i64) -> [(i64, i16); 2] {
    [("old", 11, 4), ("new", 12, 5)].map(|(id, produce, commit)| {
        let mut client = Transactional::connect(&broker.bootstrap(), id, "t");
        client.stable_offset().expect("no transaction");
        assert_eq!(client.init(4, false), OK);
        if id == "old" {
            assert_eq!(
                (client.add_partition(3, 0, false), client.add_offsets(3)),
                (OK, OK)
            );
        }
        assert_eq!(client.produce(produce, 0, 0, &format!("{id}-{round}")), OK);
        assert_eq!(client.commit_offset(commit, round, -1), OK);
        client.producer
    })
}

fn commit_open(broker: &Broker, round: i64, producers: [(i64, i16); 2]) {
    for ((id, version), producer) in [("old", 4), ("new", 5)].into_iter().zip(producers) {
        let mut client = Transactional::connect(&broker.bootstrap(), id, "t");
        client.producer = producer;
        assert_eq!(
            client.stable_offset(),
            Err(ErrorCode::UNSTABLE_OFFSET_COMMIT)
        );
        assert_eq!(client.end(version, true), OK);
        assert_eq!(client.describe().transaction_state, "CompleteCommit");
        assert_eq!(client.stable_offset(), Ok(round));
    }
}

fn transactions_command(broker: &Broker, arguments: &str) -> String {
    let mut command = java("org.apache.kafka.tools.TransactionsCommand");
    command.args(["--bootstrap-server", &broker.bootstrap()]);
    run(command.args(arguments.split(' ')), Duration::from_secs(120))
}

#[test]
#[ignore = "needs kafka"]
fn each_coordinator_finishes_the_transactions_of_the_other() {
    let home = tempfile::tempdir().expect("a home");
    let (as_kafka, as_ours) = (
        setup(Kind::Kafka, home.path()),
        setup(broker::target(), home.path()),
    );
    as_kafka.format();
    let mut kafka = as_kafka.start();
    kafka.client().create_topic("t", 1, &[]).expect("a topic");
    let producers = leave_open(&kafka, 1);
    kafka.kill();

    let mut ours = as_ours.start();
    commit_open(&ours, 1, producers);
    let producers = leave_open(&ours, 2);
    let mut doomed = Transactional::connect(&ours.bootstrap(), "doomed", "t");
    assert_eq!(
        (doomed.init(5, false), doomed.produce(12, 0, 0, "doomed")),
        (OK, OK)
    );
    let listed = transactions_command(&ours, "list --transactional-id-pattern old|doomed");
    assert_eq!(listed.matches("Ongoing").count(), 2, "{listed}");
    let described = transactions_command(&ours, "describe --transactional-id doomed");
    assert!(
        described.contains("Ongoing") && described.contains("t-0"),
        "{described}"
    );
    transactions_command(&ours, "forceTerminateTransaction --transactionalId doomed");
    assert_eq!(doomed.end(5, true), ErrorCode::PRODUCER_FENCED);
    assert!(ours.stop().0.success());

    let kafka = as_kafka.start();
    commit_open(&kafka, 2, producers);
    let read = Cli(kafka.bootstrap()).text("consume t --read-committed --exit");
    assert_eq!(read, "old-1\nnew-1\nold-2\nnew-2\n");
}
