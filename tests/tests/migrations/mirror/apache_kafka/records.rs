//! Records keep their offsets through transactions, compaction, and kills of every process.

use std::collections::BTreeSet;
use std::path::Path;

use kafka_protocol::records::Compression;
use serde_json::json;
use trialog_tests::broker::{Broker, full_or_smoke};
use trialog_tests::cli::{Cli, Process};
use trialog_tests::client::{self, Client, Producer};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::wait::{Wait, until};
use trialog_wire::wire::batch;

use super::readers::{self, COMMITTED, Record, UNCOMMITTED};
use super::{java_client, start_kafka};
use crate::migrations::mirror::pair::Pair;
use crate::migrations::mirror::site::{self, await_markers, await_offsets, consume, produce};

const TOPICS: [&str; 4] = ["compacted", "empty", "orders", "trimmed"];
const ABORTED: &str = "outcome=abort";
/// The lag keeps the target's cleaner from removing the fillers before the clients have read them.
const MIRROR: &str = "--topics .* --replication-factor 3 --set min.compaction.lag.ms=86400000";
const TARGET: [(&str, &str); 4] = [
    ("log.cleaner.backoff.ms", "200"),
    ("log.cleaner.min.cleanable.ratio", "0"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.replication.factor", "3"),
];

#[test]
#[ignore = "needs go, kafka, kcat"]
fn three_clients_read_the_same_records_after_kills() {
    let mut kafka = start_kafka();
    let mut cluster = Cluster::start(&[&site::PROPERTIES[..], &TARGET].concat());
    let pair = Pair::new(&kafka.cli(), &cluster.cli());
    // A producer at the source has the very id that the target gives to a new one.
    let (producer_id, _) = cluster
        .running(0)
        .client()
        .init_producer_id()
        .expect("a producer id");
    create_topics(&kafka, producer_id);
    let mut mirror = mirror_through_kills(&mut kafka, &mut cluster, &pair);

    let original = readers::java(&kafka.cli(), &TOPICS);
    assert_covers_all_cases(&original);
    let copy = readers::java(&pair.target, &TOPICS);
    assert_same(&compact(&copy), &compact(&original));
    assert_same(&readers::librdkafka(&pair.target, &TOPICS), &copy);
    assert_same(&readers::franz_go(&pair.target, &TOPICS), &copy);
    pair.json("verify");

    let mut orders = original.clone();
    orders.retain(|record| record.topic == "orders" && record.isolation == COMMITTED);
    let mut consumed = readers::java_group(&kafka.cli(), "billing", "orders", orders.len() / 2);
    let promotion = pair.promote(&TOPICS.join(" "));
    assert_eq!(promotion["groups"], json!(["billing"]));
    assert_eq!(promotion["aborted"], 0);
    mirror.stop();
    drop(kafka);
    let remaining = orders.len() - consumed.len();
    consumed.extend(readers::java_group(
        &pair.target,
        "billing",
        "orders",
        remaining,
    ));
    consumed.sort();
    assert_same(&consumed, &orders);

    let count = || consume(&pair.target, "compacted").split(' ').count();
    let before = count();
    pair.target
        .text("topic alter compacted --delete-config min.compaction.lag.ms");
    Wait::SLOW.until("the target has compacted its copy", || count() < before);
    assert_same(
        &compact(&readers::librdkafka(&pair.target, &TOPICS)),
        &compact(&original),
    );

    produce_two_batches(&pair.target, producer_id, "new");
    assert_eq!(
        consume(&pair.target, "trimmed"),
        "3=old 4=new 5=new 6=new 7=new"
    );
    produce(&pair.target, "empty", "first");
    assert_eq!(consume(&pair.target, "empty"), "3=first");
}

fn create_topics(kafka: &Broker, producer_id: i64) {
    let cli = &kafka.cli();
    cli.text("topic create orders --partitions 3");
    cli.text("topic create compacted -X cleanup.policy=compact -X segment.ms=500");
    cli.text("topic create empty trimmed");
    produce(cli, "compacted -K : --tombstones", "deleted:value deleted:");
    produce(cli, "empty", "a b c");
    cli.text("topic delete-records empty --before end");
    produce_two_batches(cli, producer_id, "old");
    cli.text("topic delete-records trimmed --before 3");
    // Otherwise a kill would move Kafka's log starts back.
    let checkpoint = kafka.data().join("log-start-offset-checkpoint");
    until("Kafka has saved the log starts", || {
        std::fs::read_to_string(&checkpoint).is_ok_and(|text| text.contains("trimmed 0 3"))
    });
}

/// Writes the first four records of an idempotent producer to topic `trimmed`.
fn produce_two_batches(cli: &Cli, id: i64, value: &str) {
    let values = [value; 2].map(|value| value.as_bytes().to_vec());
    for sequence in [0, 2] {
        let producer = Producer {
            id,
            epoch: 0,
            sequence,
        };
        let batch = client::batch(&values, producer, Compression::Gzip);
        until("the leader acknowledges the batch", || {
            cli.0.split(',').any(|address| {
                Client::connect(address)
                    .and_then(|mut client| client.produce("trimmed", 0, -1, batch.clone()))
                    .is_ok_and(|(error, _)| error == 0)
            })
        });
    }
}

/// Returns the last mirror, when the load has ended and all of it is copied.
fn mirror_through_kills(kafka: &mut Broker, cluster: &mut Cluster, pair: &Pair) -> Process {
    let home = tempfile::tempdir().expect("a directory");
    let pause = home.path().join("pause");
    let mut command = java_client("TransactionLoad", &kafka.cli());
    let mut load = Process::spawn(command.arg(&pause).args(["orders", "compacted"]));
    Wait::SLOW.until("Kafka's cleaner has removed a batch", || has_gap(kafka));
    let mut mirror = pair.run(MIRROR);
    await_progress(&load, pair);
    for _ in 0..full_or_smoke(4, 1) {
        for node in 0..NODES {
            cluster.kill(node);
            await_progress(&load, pair);
            drop(mirror);
            mirror = pair.run(MIRROR);
            cluster.restart(node);
            await_progress(&load, pair);
        }
        restart_during_transactions(kafka, &load, &pause);
        await_progress(&load, pair);
    }
    assert_eq!(load.wait(), 0);
    await_markers(&kafka.cli());
    for topic in TOPICS {
        pair.await_same_offsets(topic);
    }
    mirror
}

/// Kills Kafka while all transactions are open, and none is decided.
///
/// Kafka 4.4.0 can complete a decided transaction during its start without writing any marker. The
/// producer's next commit then commits the aborted records, in the source and so in the copy.
fn restart_during_transactions(kafka: &mut Broker, load: &Process, pause: &Path) {
    let pauses = || load.stdout().matches("paused").count();
    let before = pauses();
    std::fs::write(pause, "").expect("a file");
    until("the load has paused", || pauses() > before);
    kafka.restart();
    std::fs::remove_file(pause).expect("a file");
}

fn has_gap(kafka: &Broker) -> bool {
    let response = kafka.client().fetch("compacted", 0, 0);
    let block = response.expect("a response").records.unwrap_or_default();
    let batches = Vec::from_iter(batch::batches(&block).map_while(Result::ok));
    batches
        .windows(2)
        .any(|pair| pair[0].header.next_offset() < pair[1].header.base_offset)
}

/// Waits until the target has transactions that began after this call.
fn await_progress(load: &Process, pair: &Pair) {
    let rounds = || {
        load.stdout()
            .lines()
            .filter(|line| line.starts_with("round "))
            .count()
    };
    let enough = rounds() + 2;
    until("the load continues", || rounds() >= enough);
    for topic in ["orders", "compacted"] {
        let originals = await_offsets(&pair.source, topic);
        Wait::SLOW.until("the mirror continues", || {
            let copies = await_offsets(&pair.target, topic);
            copies
                .iter()
                .zip(&originals)
                .all(|(copy, original)| copy.end >= original.end)
        });
    }
}

/// Removes what a cleaner may remove. An aborted record that is visible as committed stays.
fn compact(records: &[Record]) -> Vec<Record> {
    let mut keys = BTreeSet::new();
    let mut kept = Vec::new();
    for record in records.iter().rev() {
        let stays = if record.topic != "compacted" {
            true
        } else if record.headers == ABORTED {
            record.isolation == COMMITTED
        } else {
            keys.insert((&record.isolation, &record.key))
        };
        if stays {
            kept.push(record.clone());
        }
    }
    kept.reverse();
    kept
}

fn assert_covers_all_cases(records: &[Record]) {
    let has = |is_case: fn(&Record) -> bool| records.iter().any(is_case);
    assert!(has(
        |record| record.headers == ABORTED && record.isolation == UNCOMMITTED
    ));
    assert!(has(
        |record| record.topic == "orders" && record.isolation == COMMITTED
    ));
    assert!(has(
        |record| record.key == "deleted" && record.value == "NULL"
    ));
    assert!(!has(
        |record| record.key == "deleted" && record.value != "NULL"
    ));
}

/// Shows only the first difference.
#[track_caller]
fn assert_same(found: &[Record], expected: &[Record]) {
    for index in 0..found.len().max(expected.len()) {
        assert_eq!(found.get(index), expected.get(index));
    }
}
