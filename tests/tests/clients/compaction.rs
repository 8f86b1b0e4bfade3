//! Log compaction on a real node, through kcat: the records, files, metrics, log and recording, before and after kill -9.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use trialog_tests::broker::{Broker, Kind, Setup, free_address, run};
use trialog_tests::cli::{self, Process};
use trialog_tests::compaction::{
    self, EAGER_CLEANER, closed_bytes, closed_segments, survivors, wait_until_clean,
};
use trialog_tests::metrics;
use trialog_tests::wait::{TIMEOUT, until};

const TOPIC: &str = "prices";
const KEY_PREFIX: &str = "private-key-";

/// Offset, key and value. kcat shows the value of a tombstone as `NULL`.
type Record = (i64, String, String);

fn kcat(node: &Broker, arguments: &str) -> Command {
    let mut command = Command::new("kcat");
    command.args(["-b", &node.bootstrap(), "-t", TOPIC, "-p", "0", "-Z"]);
    command.args(arguments.split(' '));
    command
}

/// Appends 1,000 records to the topic and to `history`. Some are tombstones, and some keys are never written again.
fn produce(node: &Broker, history: &mut Vec<Record>) {
    let mut producer = Process::spawn(&mut kcat(node, "-P -K : -X batch.num.messages=40"));
    for offset in (history.len() as i64..).take(1_000) {
        let key = match offset % 50 {
            0 => format!("{KEY_PREFIX}once-{offset}"),
            _ => format!("{KEY_PREFIX}{}", offset % 37),
        };
        if offset % 11 == 0 {
            producer.write(format!("{key}:\n"));
            history.push((offset, key, "NULL".to_owned()));
        } else {
            producer.write(format!("{key}:value-{offset}\n"));
            history.push((offset, key, format!("value-{offset}")));
        }
    }
    assert_eq!(producer.wait(), 0);
}

fn consume(node: &Broker) -> Vec<Record> {
    let arguments = "-C -o beginning -e -q -X fetch.wait.max.ms=10 -f %o:%k:%s\n";
    let record = |line: &str| {
        let (offset, rest) = line.split_once(':')?;
        let (key, value) = rest.split_once(':')?;
        Some((offset.parse().ok()?, key.to_owned(), value.to_owned()))
    };
    let output = run(&mut kcat(node, arguments), TIMEOUT);
    output
        .lines()
        .map(|line| record(line).expect(line))
        .collect()
}

fn expected(history: &[Record], clean_end: i64) -> Vec<Record> {
    survivors(history, clean_end, |(offset, key, _)| (*offset, key))
}

/// Gives each closed segment its own modification time in the past, and returns those times by base offset.
fn backdate_segments(data: &Path) -> BTreeMap<i64, SystemTime> {
    let backdate = |(base, path)| {
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000 + base as u64);
        let file = File::options().write(true).open(path).expect("a segment");
        file.set_modified(time).expect("a new modification time");
        (base, time)
    };
    let (segments, _) = closed_segments(data, TOPIC);
    segments.into_iter().map(backdate).collect()
}

/// Each cleaned segment must have the modification time of the last segment that it replaced.
fn assert_times_are_kept(data: &Path, times: &BTreeMap<i64, SystemTime>) {
    let (segments, mut end) = closed_segments(data, TOPIC);
    for (base, path) in segments.into_iter().rev() {
        let modified = fs::metadata(path).and_then(|metadata| metadata.modified());
        let (_, time) = times.range(..end).next_back().expect("a replaced segment");
        assert_eq!(modified.expect("a time"), *time, "segment {base}");
        end = base;
    }
}

fn metric(address: &str, name: &str) -> f64 {
    metrics::value(&metrics::scrape(address), name).expect(name)
}

fn log_event(node: &Broker, name: &str) -> Option<Value> {
    let log = node.log();
    let mut events = log.lines().flat_map(serde_json::from_str::<Value>);
    events.find(|event| event["event"] == name)
}

/// The log and the metrics must report one pass, with these sizes.
fn assert_pass_is_reported(node: &Broker, address: &str, clean_end: i64, sizes: [u64; 2]) {
    until("the node reports the pass", || {
        log_event(node, "log_cleaned").is_some()
            && metric(address, "trialog_cleaner_passes_total") == 1.0
    });
    let event = log_event(node, "log_cleaned").expect("the event");
    assert_eq!(event["log"], format!("{TOPIC}-0"));
    assert_eq!(event["end"], clean_end);
    assert_eq!([&event["bytes_before"], &event["bytes_after"]], sizes);
    for (name, value) in [
        ("trialog_cleaner_input_bytes_total", sizes[0]),
        ("trialog_cleaner_output_bytes_total", sizes[1]),
        (
            "kafka_log_logcleanermanager_uncleanable_partitions_count",
            0,
        ),
    ] {
        assert_eq!(metric(address, name), value as f64, "{name}");
    }
}

fn assert_replays_without_keys(recordings: &Path) {
    cli::replay(recordings);
    for entry in fs::read_dir(recordings).expect("the recordings") {
        let path = entry.expect("an entry").path();
        let recording = fs::read(&path).expect("a recording");
        let has_key = String::from_utf8_lossy(&recording).contains(KEY_PREFIX);
        assert!(!has_key, "{} contains a key", path.display());
    }
}

#[test]
#[ignore = "needs kcat"]
fn a_compacted_topic_shrinks_and_keeps_the_latest_record_of_each_key() {
    let home = tempfile::tempdir().expect("a home");
    let (data, recordings) = (home.path().join("data"), home.path().join("recordings"));
    let address = free_address();
    let setup = Setup::new(Kind::Trialog, home.path(), &data)
        .with_variable("TRIALOG_LOG_FORMAT", "json")
        .with_arguments(&["--metrics", &address]);
    let setup = (EAGER_CLEANER.iter()).fold(setup, |setup, (name, value)| setup.with(name, value));
    setup.format();

    // The topic starts with the default policy, so that the first pass sees all of its segments.
    let mut node = setup.start();
    let properties = [("internal.segment.bytes", "8192"), ("retention.ms", "-1")];
    let created = node.client().create_topic(TOPIC, 1, &properties);
    created.expect("a topic");
    let mut history = Vec::new();
    produce(&node, &mut history);
    assert!(node.stop().0.success());
    let (times, bytes_before) = (backdate_segments(&data), closed_bytes(&data, TOPIC));

    let mut node = setup.start();
    compaction::enable(&mut node.client(), TOPIC);
    let clean_end = wait_until_clean(&data, TOPIC);
    assert_eq!(consume(&node), expected(&history, clean_end));
    let bytes_after = closed_bytes(&data, TOPIC);
    assert!(
        bytes_after < bytes_before / 4,
        "{bytes_after} of {bytes_before} bytes remain"
    );
    assert_times_are_kept(&data, &times);
    assert_pass_is_reported(&node, &address, clean_end, [bytes_before, bytes_after]);

    // Only the last run is recorded: kill -9 can leave the recording of a short run empty.
    node.kill();
    let record = ["--record", recordings.to_str().expect("text")];
    let mut node = setup.with_arguments(&record).start();
    assert_eq!(consume(&node), expected(&history, clean_end));
    produce(&node, &mut history);
    let clean_end = wait_until_clean(&data, TOPIC);
    assert_eq!(consume(&node), expected(&history, clean_end));
    let (segments, _) = closed_segments(&data, TOPIC);
    assert!(
        times.keys().any(|base| !segments.contains_key(base)),
        "no segments were merged: {segments:?}"
    );
    assert_eq!(log_event(&node, "cleaning_failed"), None);
    assert!(node.stop().0.success());

    assert_replays_without_keys(&recordings);
}
