//! Data directories across the border: we open what Apache Kafka wrote, and it opens what we wrote.

use kafka_protocol::records::{Compression, Record};
use std::path::{Path, PathBuf};
use trialog_tests::broker::{self, Broker, Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::client::{Client, Producer, batch};
use trialog_tests::{fill, golden};

fn opened(fixture: &str) -> Setup {
    // The fixtures grow old.
    let setup = Setup::temporary(broker::target()).with("log.retention.ms", "-1");
    golden::unpack(fixture, setup.data());
    setup
}

fn expected(fixture: &str) -> String {
    std::fs::read_to_string(golden::expected(fixture)).expect("the fixture's content")
}

/// The first lines in which two contents differ.
fn same(what: &str, expected: &str, found: &str) {
    if expected == found {
        return;
    }
    let partition = |text: &str, at: usize| {
        let heads = text
            .lines()
            .take(at + 1)
            .filter(|line| !line.starts_with(' '));
        heads.last().unwrap_or_default().to_owned()
    };
    let (expected_lines, found_lines): (Vec<&str>, Vec<&str>) =
        (expected.lines().collect(), found.lines().collect());
    let at = expected_lines
        .iter()
        .zip(&found_lines)
        .take_while(|(a, b)| a == b)
        .count();
    panic!(
        "{what}: line {} of {}, below {}\nwanted {:?}\nfound  {:?}",
        at + 1,
        expected_lines.len(),
        partition(expected, at),
        expected_lines.get(at),
        found_lines.get(at)
    );
}

fn content(broker: &Broker) -> String {
    golden::content(&mut broker.client()).expect("the content")
}

fn files(data: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(data).expect("the data directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() && !path.ends_with("__cluster_metadata-0") {
            let inside = std::fs::read_dir(&path)
                .expect("a log")
                .map(|e| e.expect("an entry").path());
            found.extend(inside.filter(|p| p.extension().is_some_and(|e| e == extension)));
        }
    }
    found.sort();
    assert!(
        !found.is_empty(),
        "no .{extension} below {}",
        data.display()
    );
    found
}

#[test]
#[ignore = "needs kafka"]
fn the_dump_tool_reads_apache_kafkas_files_and_detects_damage() {
    let setup = opened("clean");
    let data = setup.data();
    let sound = golden::dump_log_segments(data);
    assert_eq!(sound.faults, Vec::<String>::new());
    assert!(
        sound.files > 60 && sound.records > 900,
        "{} files, {} records",
        sound.files,
        sound.records
    );
    let log = data.join("java-none-0/00000000000000000000.log");
    let mut bytes = std::fs::read(&log).expect("a log");
    bytes[100] ^= 1;
    std::fs::write(&log, bytes).expect("write it back");
    assert!(
        !golden::dump_log_segments(data).faults.is_empty(),
        "the tool noticed nothing"
    );
}

#[test]
fn opens_what_apache_kafka_left() {
    for fixture in golden::FIXTURES {
        let setup = opened(fixture);
        let mut running = setup.start();
        same(fixture, &expected(fixture), &content(&running));
        running.stop();
        same(
            &format!("{fixture}, started again"),
            &expected(fixture),
            &content(&setup.start()),
        );
    }
}

#[test]
fn opens_what_earlier_releases_left() {
    for fixture in golden::RELEASE_FIXTURES {
        let setup = opened(fixture);
        let setup = setup.with("offsets.retention.minutes", &i32::MAX.to_string());
        let mut running = setup.start();
        same(fixture, &expected(fixture), &content(&running));
        if golden::has_group(fixture) {
            let unread =
                Cli(running.bootstrap()).text("consume librdkafka --group golden --exit --json");
            assert_eq!(unread, "", "{fixture}: the committed offsets are gone");
        }
        continues_producers(&mut running.client());
        let continued = content(&running);
        running.kill();
        same(fixture, &continued, &content(&setup.start()));
    }
}

#[test]
#[ignore = "needs kafka"]
fn rebuilds_missing_and_wrong_indexes() {
    let ours = broker::target() == Kind::Trialog;
    // Apache Kafka trusts the indexes of a directory that was stopped cleanly, and those of old segments; we do not.
    for clean in [true, false] {
        let setup = opened("clean");
        for (n, extension) in ["index", "timeindex", "snapshot"].into_iter().enumerate() {
            if clean && (extension == "snapshot" || !ours) {
                continue;
            }
            for (m, file) in files(setup.data(), extension).into_iter().enumerate() {
                match (n + m) % 3 {
                    0 => std::fs::remove_file(file).expect("remove it"),
                    1 if ours => std::fs::write(file, vec![0xa5; 240]).expect("damage it"),
                    _ => {}
                }
            }
        }
        if !clean {
            std::fs::remove_file(setup.data().join(".kafka_cleanshutdown"))
                .expect("the marker of a clean stop");
        }
        let mut running = setup.start();
        let what = format!("without indexes, clean: {clean}");
        same(&what, &expected("clean"), &content(&running));
        running.stop();
        if ours && clean {
            // The damaged files are intact again, for Apache Kafka's tool too.
            let dump = golden::dump_log_segments(setup.data());
            assert_eq!(dump.faults, Vec::<String>::new(), "{what}");
        }
    }
}

/// The last batch of each producer in `idempotent-0`: id, epoch, first sequence, values and where it is.
fn last_batches(records: &[Record]) -> Vec<(Producer, Vec<Vec<u8>>, i64)> {
    let mut last: Vec<(Producer, Vec<Vec<u8>>, i64)> = Vec::new();
    for pair in records.iter().filter(|r| r.producer_id >= 0) {
        let value = pair.value.as_deref().unwrap_or_default().to_vec();
        let this = Producer {
            id: pair.producer_id,
            epoch: pair.producer_epoch,
            sequence: pair.sequence,
        };
        match last.iter_mut().find(|(p, ..)| p.id == this.id) {
            Some((p, values, _))
                if p.epoch == this.epoch
                    && p.sequence + 1 == this.sequence
                    && this.sequence % 2 == 1 =>
            {
                values.push(value)
            }
            Some(entry) => *entry = (this, vec![value], pair.offset),
            None => last.push((this, vec![value], pair.offset)),
        }
    }
    last
}

/// A duplicate gets its original offset, the next sequence is appended, and a gap and an old epoch are rejected.
fn continues_producers(client: &mut Client) {
    let records = client.read_all("idempotent", 0).expect("read the topic");
    let last = last_batches(&records);
    assert_eq!(last.len(), 3);
    for (producer, values, offset) in &last {
        let send = |client: &mut Client, producer: Producer| {
            client
                .produce(
                    "idempotent",
                    0,
                    -1,
                    batch(values, producer, Compression::None),
                )
                .expect("an answer")
        };
        let next = producer.sequence + values.len() as i32;
        assert_eq!(
            send(client, *producer),
            (0, *offset),
            "a duplicate of {producer:?}"
        );
        assert_eq!(
            send(
                client,
                Producer {
                    sequence: next + 1,
                    ..*producer
                }
            )
            .0,
            45,
            "a gap after {producer:?}"
        );
        assert_eq!(
            send(
                client,
                Producer {
                    sequence: next,
                    ..*producer
                }
            )
            .0,
            0,
            "the next of {producer:?}"
        );
        if producer.epoch > 0 {
            assert_eq!(
                send(
                    client,
                    Producer {
                        epoch: producer.epoch - 1,
                        ..*producer
                    }
                )
                .0,
                47,
                "an old epoch of {producer:?}"
            );
        }
    }
    let after = client.read_all("idempotent", 0).expect("read the topic");
    assert_eq!(
        after.len(),
        records.len()
            + last
                .iter()
                .map(|(_, values, _)| values.len())
                .sum::<usize>()
    );
}

#[test]
fn continues_the_producers_of_apache_kafka() {
    for fixture in golden::FIXTURES {
        let setup = opened(fixture);
        let running = setup.start();
        continues_producers(&mut running.client());
    }
}

#[test]
#[ignore = "needs kafka"]
fn apache_kafka_opens_what_we_wrote() {
    let home = tempfile::tempdir().expect("a home");
    // With snapshots of the metadata.
    let setup = Setup::new(broker::target(), home.path(), &home.path().join("data"))
        .with("metadata.log.max.record.bytes.between.snapshots", "1000");
    setup.format();
    let mut ours = setup.start();
    fill::fill(&ours);
    let written = content(&ours);
    let (status, _) = ours.stop();
    if broker::target() == Kind::Trialog {
        assert!(status.success(), "{status}");
    }
    let metadata = std::fs::read_dir(setup.data().join("__cluster_metadata-0"));
    let mut names = metadata
        .expect("a log")
        .map(|entry| entry.expect("an entry"));
    assert!(names.any(|entry| entry.path().extension().is_some_and(|e| e == "checkpoint")));
    let dump = golden::dump_log_segments(setup.data());
    assert_eq!(dump.faults, Vec::<String>::new());
    assert!(
        dump.files > 40 && dump.records > 800,
        "{} files, {} records",
        dump.files,
        dump.records
    );

    let as_kafka = Setup::new(Kind::Kafka, home.path(), setup.data());
    let mut kafka = as_kafka.start();
    same("through Apache Kafka", &written, &content(&kafka));
    continues_producers(&mut kafka.client());
    let continued = content(&kafka);
    kafka.stop();
    same("back again", &continued, &content(&setup.start()));
}
