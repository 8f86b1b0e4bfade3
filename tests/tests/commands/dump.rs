//! `trialog dump` on the directories that real Trialog and Apache Kafka nodes have left, intact and damaged.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;
use trialog_quorum::records::encode_records;
use trialog_tests::broker::{Broker, Kind, Setup, binary, finish};
use trialog_tests::cli::Cli;
use trialog_tests::transactional::Transactional;
use trialog_tests::wait::TIMEOUT;
use trialog_tests::{compaction, golden};
use trialog_wire::wire::batch::{self, BatchOptions, RecordToWrite};
use trialog_wire::wire::{ConfigRecord, ErrorCode, MetadataRecord, message_set};

const SEGMENT: &str = "00000000000000000000.log";

/// The exit code, stdout and stderr.
fn dump(path: &Path, flags: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(binary());
    let (status, out, err) = finish(command.arg("dump").arg(path).args(flags), TIMEOUT);
    (status.code().expect("an exit code"), out, err)
}

/// The JSON lines of one type.
fn lines(path: &Path, flags: &[&str], kind: &str) -> Vec<Value> {
    let (_, out, _) = dump(path, &[flags, &["--json"]].concat());
    let lines = out
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.filter(|line| line["type"] == kind).collect()
}

/// Expects exactly these faults: kind, file and byte.
#[track_caller]
fn expect_faults(dir: &Path, expected: &[(&str, &Path, usize)]) {
    let (code, out, err) = dump(dir, &["--verify", "--json"]);
    let lines = out
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let faults = lines.filter(|line| line["type"] == "fault");
    let faults = faults.map(|fault| json!([fault["kind"], fault["file"], fault["position"]]));
    assert_eq!(Value::from_iter(faults), json!(expected), "{out}{err}");
    assert_eq!(code, i32::from(!expected.is_empty()), "{out}{err}");
}

/// Runs `check` while the file is changed.
fn with_change(file: &Path, change: impl FnOnce(&mut Vec<u8>), check: impl FnOnce()) {
    let original = fs::read(file).unwrap();
    let mut changed = original.clone();
    change(&mut changed);
    fs::write(file, changed).unwrap();
    check();
    fs::write(file, original).unwrap();
}

fn positions(segment: &Path) -> Vec<usize> {
    let content = fs::read(segment).unwrap().into();
    batch::batches(&content)
        .map(|batch| batch.unwrap().at)
        .collect()
}

fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for path in fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        if path.is_dir() {
            files.extend(contents(&path));
        } else {
            files.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    files
}

fn kafka(fixture: &str) -> TempDir {
    let data = tempfile::tempdir().unwrap();
    golden::unpack(fixture, data.path());
    data
}

/// A node with the topic `orders`.
fn node(properties: &[(&str, &str)]) -> (TempDir, Setup, Broker, Cli) {
    let home = tempfile::tempdir().unwrap();
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"))
        .with("offsets.topic.num.partitions", "1")
        .with("transaction.state.log.num.partitions", "1")
        .with("log.index.interval.bytes", "1")
        .with_scram("SCRAM-SHA-256=[name=alice,password=secret]");
    let setup = properties
        .iter()
        .fold(setup, |setup, (name, value)| setup.with(name, value));
    setup.format();
    let broker = setup.start();
    let cli = broker.cli();
    cli.text("topic create orders --partitions 1");
    (home, setup, broker, cli)
}

#[test]
fn prints_and_verifies_a_node_with_groups_and_transactions() {
    let (_home, setup, mut broker, cli) = node(&[]);
    let (data, orders) = (setup.data(), setup.data().join("orders-0"));
    cli.pipe(
        "produce orders --key-separator : --header h=1 --compression zstd",
        b"k:a\x1b[2J\xe2\x80\xae\n",
    );
    cli.pipe("produce orders", b"\xff\x00\n");
    cli.text("consume orders --group billing --offset start --exit");
    let mut producer = Transactional::connect(&broker.bootstrap(), "payments", "orders");
    assert_eq!(producer.init(4, false), ErrorCode::NONE);
    assert_eq!(producer.add_partition(3, 0, false), ErrorCode::NONE);
    assert_eq!(producer.produce(9, 0, 0, "aborted"), ErrorCode::NONE);
    assert_eq!(producer.end(3, false), ErrorCode::NONE);
    // A new epoch waits for the marker.
    assert_eq!(producer.init(4, false), ErrorCode::NONE);

    let (code, _, err) = dump(data, &["--verify"]);
    assert!(code == 2 && err.contains("a running node"), "{err}");
    assert!(dump(&orders, &[]).2.contains("a running node"));
    broker.stop();
    let before = contents(data);
    expect_faults(data, &[]);

    let (code, text, _) = dump(&orders, &[]);
    assert_eq!(code, 0);
    for expected in [
        r#"key="k" value="a\u{1b}[2J\u{202e}" headers=[{key="h" value="1"}]"#,
        "key=null value=0xff00",
        "control=Abort",
    ] {
        assert!(text.contains(expected), "{expected} in {text}");
    }
    assert!(dump(&orders, &["--json"]).1.is_ascii());
    let records = lines(&orders, &["--to", "1"], "record");
    let values = Value::from_iter(records.iter().map(|record| record["value"].clone()));
    assert_eq!(values, json!(["a\u{1b}[2J\u{202e}", {"hex": "ff00"}]));
    assert_eq!(lines(&orders, &["--from", "2"], "record").len(), 2);
    assert!(lines(&orders, &["--batches"], "record").is_empty());

    let offsets = lines(&data.join("__consumer_offsets-0"), &[], "record");
    let commit = offsets
        .iter()
        .rfind(|record| record["schema"] == "OffsetCommit")
        .unwrap();
    assert_eq!(
        commit["key"],
        json!({"group": "billing", "topic": "orders", "partition": 0})
    );
    assert_eq!(commit["value"]["offset"], 2);
    let transactions = lines(&data.join("__transaction_state-0"), &[], "record");
    let mut states = transactions
        .iter()
        .map(|record| &record["value"]["transaction_status"]);
    assert!(states.any(|state| state == "CompleteAbort"));
    for path in ["__cluster_metadata-0", "bootstrap.checkpoint"] {
        let records = lines(&data.join(path), &[], "record");
        let user = records
            .iter()
            .find(|record| record["schema"] == "UserScramCredential");
        let user = &user.unwrap()["value"];
        assert_eq!(user["name"], "alice");
        assert!(
            ["salt", "stored_key", "server_key"]
                .iter()
                .all(|field| user[field] == "[hidden]")
        );
    }
    let partitions = lines(data, &[], "partition");
    let listed = partitions
        .iter()
        .find(|partition| partition["name"] == "orders-0");
    assert_eq!(listed.unwrap()["recovery_point"], 4);
    let aborted = orders.join(SEGMENT).with_extension("txnindex");
    let entries = lines(&aborted, &[], "entry");
    assert_eq!(
        json!([entries[0]["first_offset"], entries[0]["last_offset"]]),
        json!([2, 3])
    );
    assert!(before == contents(data), "dump has changed a file");

    with_change(&aborted, Vec::clear, || {
        expect_faults(data, &[("corruption", &aborted, 0)])
    });
    let watermarks = data.join("replication-offset-checkpoint");
    let text = fs::read_to_string(&watermarks).unwrap();
    with_change(
        &watermarks,
        |file| *file = text.replace("orders 0 4", "orders 0 5").into(),
        || {
            expect_faults(
                data,
                &[("checkpoint", &watermarks, text.find('#').unwrap())],
            )
        },
    );

    let identity = orders.join("partition.metadata");
    with_change(
        &identity,
        |file| *file = "version: 0\ntopic_id: dHJpYWxvZy10ZXN0cy0wMQ".into(),
        || expect_faults(data, &[("corruption", &identity, 0)]),
    );

    // The advice for a wrong index works.
    let index = aborted.with_extension("index");
    with_change(
        &index,
        |file| file[15] += 1,
        || expect_faults(data, &[("index", &index, 8)]),
    );
    fs::remove_file(&index).unwrap();
    expect_faults(data, &[("index", &index, 0)]);
    setup.start().stop();
    expect_faults(data, &[]);
}

#[test]
fn the_frontier_separates_a_torn_tail_from_corruption() {
    let (_home, setup, mut broker, cli) = node(&[]);
    // Batches of this size bypass the journal.
    for _ in 0..4 {
        cli.pipe("produce orders", "v".repeat(300_000));
    }
    broker.kill();
    let (data, segment) = (setup.data(), setup.data().join("orders-0").join(SEGMENT));
    let (batches, content) = (positions(&segment), fs::read(&segment).unwrap());
    expect_faults(data, &[]);

    let check = |kind, position| expect_faults(data, &[(kind, &segment, position)]);
    with_change(
        &segment,
        |file| file[batches[2] - 2] ^= 1,
        || check("corruption", batches[1]),
    );
    with_change(
        &segment,
        |file| file.truncate(batches[1] + 30),
        || check("corruption", batches[1]),
    );
    with_change(
        &segment,
        |file| file.truncate(batches[1]),
        || check("corruption", batches[1]),
    );
    with_change(
        &segment,
        |file| file.extend([0; 4096]),
        || check("torn-tail", content.len()),
    );

    fs::write(&segment, [&content[..], &content[..40]].concat()).unwrap();
    check("torn-tail", content.len());
    setup.start().stop();
    expect_faults(data, &[]);
    // After a clean shutdown, the same bytes cannot be a torn write.
    with_change(
        &segment,
        |file| file.extend(&content[..40]),
        || check("corruption", content.len()),
    );
}

#[test]
fn a_crashed_partition_includes_its_batches_in_the_journal() {
    let (_home, setup, mut broker, cli) = node(&[]);
    for _ in 0..4 {
        cli.pipe("produce orders", "value\n");
    }
    broker.kill();
    assert_eq!(
        lines(&setup.data().join("orders-0"), &[], "record").len(),
        4
    );
    expect_faults(setup.data(), &[]);

    let journal = setup.data().join("trialog-journal-00000000000000000001");
    with_change(
        &journal,
        |file| file[4096..8192].fill(0),
        || {
            expect_faults(
                setup.data(),
                &[("corruption", &setup.data().join("orders-0"), 0)],
            )
        },
    );
}

#[test]
fn compaction_leaves_no_faults() {
    let properties = [&compaction::EAGER_CLEANER[..], &[("log.roll.ms", "1")]].concat();
    let (_home, setup, mut broker, cli) = node(&properties);
    compaction::enable(&mut broker.client(), "orders");
    for round in 0..5 {
        cli.pipe(
            "produce orders --key-separator :",
            format!("same:{round}\nkey{}:x\n", round / 2),
        );
    }
    compaction::wait_until_clean(setup.data(), "orders");
    broker.stop();
    assert!(lines(&setup.data().join("orders-0"), &[], "record").len() < 10);
    expect_faults(setup.data(), &[]);
}

#[test]
fn reads_the_directories_of_apache_kafka() {
    for fixture in golden::FIXTURES {
        let data = kafka(fixture);
        expect_faults(data.path(), &[]);
        let records = |topic: &str| lines(&data.path().join(topic), &[], "record");
        for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
            assert_eq!(records(&format!("java-{codec}-0")).len(), 30, "{codec}");
        }
        let metadata = records("__cluster_metadata-0");
        assert_eq!(metadata[0]["control"], "LeaderChange");
        assert!(metadata.iter().all(|record| record["undecoded"].is_null()));
        assert!(
            metadata
                .iter()
                .any(|record| record["schema"] == "Topic" && record["value"]["name"] == "by-size")
        );
        let file = |name: &str| data.path().join("by-time-0").join(name);
        assert_eq!(
            lines(&file("00000000000000000000.index"), &[], "entry").len(),
            2
        );
        assert_eq!(
            lines(&file("00000000000000000006.snapshot"), &[], "producer").len(),
            1
        );
    }
}

#[test]
fn names_the_file_and_byte_of_each_fault() {
    let data = kafka("clean");
    let log = data.path().join("by-time-0");
    let segment = log.join("00000000000000000006.log");
    let second = positions(&segment)[1];
    let flip = |file: &Path, byte: usize, kind, position| {
        with_change(
            file,
            |content| content[byte] ^= 0x40,
            || expect_faults(&log, &[(kind, file, position)]),
        );
    };
    // The base offset, length, leader epoch, magic byte, checksum and records.
    for byte in [0, 7, 8, 11, 15, 16, 17, 70] {
        flip(&segment, second + byte, "corruption", second);
    }
    flip(&segment.with_extension("index"), 15, "index", 8);
    flip(&segment.with_extension("timeindex"), 19, "index", 12);
    flip(&segment.with_extension("snapshot"), 20, "index", 0);
    flip(&log.join("leader-epoch-checkpoint"), 2, "checkpoint", 0);
    flip(&log.join("partition.metadata"), 0, "corruption", 0);
    flip(
        &data.path().join("log-start-offset-checkpoint"),
        16,
        "checkpoint",
        4,
    );
    // Only the active segment's time index may be preallocated and lack its last entry.
    let rolled = segment.with_extension("timeindex");
    let active = log.join("00000000000000000018.timeindex");
    let unclose = |file: &mut Vec<u8>| file[12..].fill(0);
    with_change(&rolled, unclose, || {
        expect_faults(&log, &[("index", &rolled, 12)])
    });
    with_change(&active, unclose, || expect_faults(&log, &[]));
    let bootstrap = data.path().join("bootstrap.checkpoint");
    let footer = positions(&bootstrap).pop().unwrap();
    with_change(
        &bootstrap,
        |file| file.truncate(footer),
        || expect_faults(data.path(), &[("corruption", &bootstrap, footer)]),
    );

    // The output continues after a batch whose length is wrong.
    with_change(
        &segment,
        |file| file[second + 11] ^= 0x40,
        || {
            assert_eq!(dump(&segment, &[]).0, 1);
            assert_eq!(lines(&segment, &[], "damage")[0]["position"], second);
            assert_eq!(lines(&segment, &[], "record").pop().unwrap()["offset"], 11);
        },
    );
    fs::remove_file(&segment).unwrap();
    expect_faults(
        &log,
        &[("damage", &log.join("00000000000000000012.log"), 0)],
    );
}

#[test]
fn after_a_crash_of_kafka_only_an_incomplete_end_is_a_torn_tail() {
    let data = kafka("killed");
    let log = data.path().join("idempotent-0");
    let segment = log.join(SEGMENT);
    let last = positions(&segment).pop().unwrap();
    with_change(
        &segment,
        |file| file.truncate(last + 65),
        || expect_faults(&log, &[("torn-tail", &segment, last)]),
    );
    with_change(
        &segment,
        |file| file[65] ^= 1,
        || expect_faults(&log, &[("damage", &segment, 0)]),
    );
}

#[test]
fn hides_secrets_in_a_copied_metadata_segment() {
    let config = |(name, value): (&'static str, &'static str)| {
        let record = ConfigRecord {
            resource_type: 4,
            name: name.into(),
            value: Some(value.into()),
            ..ConfigRecord::default()
        };
        (MetadataRecord::Config(record), 0)
    };
    let records = [
        ("ssl.keystore.password", "hunter2"),
        ("listener.name.external.ssl.key.password", "hunter2"),
        ("listener.name.external.plain.sasl.jaas.config", "hunter2"),
        (
            "sasl.oauthbearer.jwks.endpoint.url",
            "file:keys?token=hunter2",
        ),
        ("plugin.token", "hunter2"),
        ("listener.name.external.ssl.keystore.location", "/shown"),
        ("leader.replication.throttled.rate", "shown"),
    ];
    let dir = tempfile::tempdir().unwrap();
    let copy = dir.path().join("copy.log");
    fs::write(&copy, encode_records(&records.map(config), 0)).unwrap();
    for flags in [
        &[][..],
        &["--json"],
        &["--decoder", "metadata"],
        &["--decoder", "offsets"],
    ] {
        let (_, out, _) = dump(&copy, flags);
        assert_eq!(
            (
                out.matches("[hidden]").count(),
                out.matches("shown").count()
            ),
            (5, 2),
            "{out}"
        );
    }
    // A record of a later Kafka release may hold a secret, too.
    let unknown = RecordToWrite {
        value: Some("\x01\x7f\x00hunter2".into()),
        ..RecordToWrite::default()
    };
    fs::write(
        &copy,
        batch::encode_batch(BatchOptions::default(), &[unknown]),
    )
    .unwrap();
    let (_, out, _) = dump(&copy, &["--decoder", "metadata"]);
    assert!(
        out.contains("undecoded") && !out.contains("hunter2"),
        "{out}"
    );
}

#[test]
fn prints_the_message_format_v1() {
    let message = |offset: i64, attributes: u8, value: &[u8]| {
        let length = |bytes: usize| u32::try_from(bytes).unwrap().to_be_bytes();
        let mut message = [
            &offset.to_be_bytes()[..],
            &length(22 + value.len()),
            &[0, 0, 0, 0, 1, attributes],
            &9_i64.to_be_bytes(),
            &[0xff; 4],
            &length(value.len()),
            value,
        ]
        .concat();
        let crc = message_set::checksum(&message);
        message[12..16].copy_from_slice(&crc.to_be_bytes());
        message
    };
    // A raw snappy block with one literal.
    let inner = [message(0, 0, b"b"), message(1, 0, b"c")].concat();
    let compressed = [&[70, 60 << 2, 69][..], &inner].concat();
    let dir = tempfile::tempdir().unwrap();
    fs::write(
        dir.path().join(SEGMENT),
        [message(0, 0, b"a"), message(2, 2, &compressed)].concat(),
    )
    .unwrap();
    let records = lines(dir.path(), &[], "record");
    let records = records
        .iter()
        .map(|record| json!([record["offset"], record["value"]]));
    assert_eq!(
        Value::from_iter(records),
        json!([[0, "a"], [1, "b"], [2, "c"]])
    );
    expect_faults(dir.path(), &[]);
}

#[test]
fn malformed_files_and_wrong_paths_give_errors() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(dump(dir.path(), &["--verify"]).0, 64);
    assert_eq!(dump(&dir.path().join("missing"), &[]).0, 1);
    let segment = dir.path().join(SEGMENT);
    let valid = batch::encode_batch(BatchOptions::default(), &[RecordToWrite::default()]);
    let header = batch::BatchHeader::decode(&valid).unwrap();

    // Valid checksums over a false count, false compression, and extreme offsets.
    let mut headers = [header; 4];
    headers[0].count = i32::MAX;
    headers[1].attributes = 4;
    headers[2].base_offset.0 = i64::MAX;
    headers[3].last_offset_delta = i32::MIN;
    for mut header in headers {
        fs::write(
            &segment,
            batch::header_and_body(&mut header, &valid[batch::HEADER_LEN..]),
        )
        .unwrap();
        assert_eq!(dump(dir.path(), &["--verify"]).0, 1, "{header:?}");
        assert!(dump(&segment, &[]).0 <= 1, "{header:?}");
    }

    // Each header claims 8 MiB. Checking all of them would take hours.
    let mut false_header = valid.to_vec();
    false_header[8..12].copy_from_slice(&(8_i32 << 20).to_be_bytes());
    fs::write(&segment, false_header.repeat(250_000)).unwrap();
    expect_faults(dir.path(), &[("damage", &segment, 0)]);

    fs::remove_file(&segment).unwrap();
    fs::create_dir(&segment).unwrap();
    expect_faults(dir.path(), &[("unreadable", &segment, 0)]);
}
