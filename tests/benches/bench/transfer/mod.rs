//! A mirror, a backup and a restore beside plain consumers, and the age of a continuous backup.
//!
//! Every rate counts the bytes of the source's batches. The time of a copy includes the start of
//! its process and the creation of its topic. CPU time and memory are those of the command alone.

#[path = "../../../tests/tiered/backup/harness/generated.rs"]
mod generated;
mod process;

use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use trialog_tests::broker::{Broker, Kind, Setup, binary, root, run};
use trialog_tests::client::now_ms;

use self::process::Metered;
use crate::Line;
use crate::datapath::Settings;
use crate::generator::warm_memory;

const TOPIC: &str = "events";
const TOPIC_BYTES: u64 = 2_000_000_000;
const FEW_PARTITIONS: u64 = 12;
const MANY_PARTITIONS: u64 = 1000;
const PRODUCE: &str = "--record-size 1KiB --fetchers 0";
const TIMEOUT: Duration = Duration::from_secs(1800);

/// Of the settings, only `--size` and `--time` apply.
pub fn measure(settings: &Settings) -> Vec<Line> {
    let mut lines = Vec::new();
    for partitions in [FEW_PARTITIONS, MANY_PARTITIONS] {
        let source = Source::start(settings.scaled(partitions));
        lines.extend(preloaded(&source, settings.scaled(TOPIC_BYTES)));
    }
    let source = Source::start(settings.scaled(MANY_PARTITIONS));
    lines.extend(continuous_backup(&source, settings));
    lines
}

/// Restores a week of points, each with a record for 100 partitions. Its memory must stay in bounds.
pub fn measure_week(settings: &Settings) -> Vec<Line> {
    const PARTITIONS: i32 = 100;
    const RSS_MB_MAX: f64 = 256.0;
    let points = settings.scaled((7 * 86_400_000 / generated::INTERVAL_MS) as u64) as i64;
    let directory = tempfile::tempdir().expect("a directory");
    generated::write(
        directory.path(),
        None,
        points,
        PARTITIONS,
        100,
        now_ms() - points * generated::INTERVAL_MS,
    );
    let (_home, target) = Setup::serve(Kind::Trialog);
    let mut restore = Metered::start(trialog(&target, "restore").arg(directory.path()), TIMEOUT);
    restore.run_to_end();
    let end = target
        .client()
        .offset_of(generated::TOPIC, PARTITIONS - 1, -1);
    assert_eq!(end.expect("a response"), (0, points));
    assert!(
        restore.peak_rss_mb <= RSS_MB_MAX,
        "the restore has used {} MB",
        restore.peak_rss_mb
    );
    let bytes = points as f64 * f64::from(PARTITIONS) * 170.0;
    restore
        .into_lines(&format!("restore of {points} points"), bytes)
        .into()
}

/// A single node with the topic.
struct Source {
    broker: Broker,
    partitions: u64,
}

impl Source {
    fn start(partitions: u64) -> Source {
        let broker = Setup::temporary(Kind::Trialog).format_and_start();
        let created = broker.client().create_topic(TOPIC, partitions as i32, &[]);
        created.expect("a topic");
        Source { broker, partitions }
    }

    fn perf(&self, flags: &str) -> Value {
        let arguments = format!("perf --json --existing-topic {TOPIC} {flags}");
        let report = run(&mut trialog(&self.broker, &arguments), TIMEOUT);
        serde_json::from_str(&report).expect("JSON")
    }

    fn label(&self, what: &str) -> String {
        format!("{} partitions: {what}", self.partitions)
    }
}

fn preloaded(source: &Source, size: u64) -> Vec<Line> {
    source.perf(&format!(
        "{PRODUCE} --warm-up 0s --duration 1h --size {size}"
    ));
    // The first reading fills the page cache for all that are measured.
    let [_, report] = [(); 2].map(|()| source.perf("--read-only --duration 1h"));
    let [bytes, records, rate] = ["bytes", "records", "mb_per_second"]
        .map(|name| report["consumed"][name].as_f64().expect(name));
    let seconds = librdkafka_seconds(source, records as u64);
    let mut lines = vec![
        Line::new(source.label("consume with `trialog perf`"), "MB/s", rate),
        Line::new(
            source.label("consume with librdkafka"),
            "MB/s",
            bytes / 1e6 / seconds,
        ),
    ];
    lines.extend(mirror(source, bytes));
    lines.extend(backup_and_restore(source, bytes));
    lines
}

fn librdkafka_seconds(source: &Source, records: u64) -> f64 {
    let python = root().join(".cache/python/bin/python");
    assert!(
        python.exists(),
        "confluent-kafka is missing: `tests/run clients` installs it"
    );
    let mut command = Command::new(python);
    command.arg(root().join("tests/python/read_topic.py"));
    command
        .arg(source.broker.bootstrap())
        .arg(TOPIC)
        .arg(records.to_string());
    run(&mut command, TIMEOUT).trim().parse().expect("seconds")
}

/// The mirror updates its lag about twice a second, which lowers the rate of a short run.
fn mirror(source: &Source, bytes: f64) -> [Line; 3] {
    let (_home, target) = Setup::serve(Kind::Trialog);
    let arguments = format!(
        "mirror run --from {} --topics {TOPIC}",
        source.broker.bootstrap()
    );
    warm_memory(bytes as u64);
    let mut mirror = Metered::start(&mut trialog(&target, &arguments), TIMEOUT);
    mirror.run_until("the mirror has no lag", |mirror| {
        // The lag is also 0 while the source's offsets are unknown.
        mirror.metric("trialog_mirror_lag_offsets") == Some(0.0)
            && mirror.metric("trialog_mirror_bytes_total") >= Some(bytes)
    });
    mirror.into_lines(&source.label("mirror run"), bytes)
}

fn backup_and_restore(source: &Source, bytes: f64) -> Vec<Line> {
    let directory = tempfile::tempdir().expect("a directory");
    let (_home, target) = Setup::serve(Kind::Trialog);
    let mut lines = Vec::new();
    for (broker, arguments) in [(&source.broker, "backup run --once"), (&target, "restore")] {
        warm_memory(bytes as u64);
        let mut copy = Metered::start(trialog(broker, arguments).arg(directory.path()), TIMEOUT);
        copy.run_to_end();
        lines.extend(copy.into_lines(&source.label(arguments), bytes));
    }
    lines
}

fn continuous_backup(source: &Source, settings: &Settings) -> [Line; 3] {
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = trialog(&source.broker, "backup run");
    let mut backup = Metered::start(command.arg(directory.path()), TIMEOUT);
    backup.run_until("the backup has a point", |backup| {
        backup.metric("trialog_backup_point") >= Some(1.0)
    });
    let flags = format!("{PRODUCE} --rate 20MB {}", settings.durations(0.0, 100.0));
    let mut age_max = 0.0_f64;
    let report = std::thread::scope(|scope| {
        let load = scope.spawn(|| source.perf(&flags));
        backup.run_until("the load ends", |backup| {
            let age = backup.metric("trialog_backup_age_seconds");
            age_max = age_max.max(age.expect("the age of the newest point"));
            load.is_finished()
        });
        load.join().expect("the load succeeds")
    });
    let rate = report["produced"]["mb_per_second"]
        .as_f64()
        .expect("a rate");
    [
        ("load MB/s", rate),
        ("max age of newest point s", age_max),
        ("peak RSS MB", backup.peak_rss_mb),
    ]
    .map(|(unit, figure)| Line::new(source.label("backup run"), unit, figure))
}

fn trialog(broker: &Broker, arguments: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(arguments.split_whitespace());
    command.args(["--timeout", "5m", "-b", &broker.bootstrap()]);
    command
}
