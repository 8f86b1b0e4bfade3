//! A log directory passes between this release, the previous one and Apache Kafka, after a clean stop and after `kill -9` under load.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use trialog_log::format::checkpoint::{CheckpointKind, OffsetsWriter};
use trialog_tests::broker::{Broker, Kind, Setup, previous_release, run};
use trialog_tests::cli::Cli;
use trialog_tests::compaction::{EAGER_CLEANER, wait_until_clean};
use trialog_tests::load::Load;
use trialog_tests::wait::{TIMEOUT, until};
use trialog_wire::ids::{Offset, PartitionIndex};

/// One log directory, and the records that were acknowledged in it.
struct Directory {
    setup: Setup,
    load: Load,
}

type Software = fn(Setup) -> Setup;

const CURRENT: Software = |setup| setup.as_kind(Kind::Trialog);
const PREVIOUS: Software = |setup| setup.with_binary(&previous_release());
const KAFKA: Software = |setup| setup.as_kind(Kind::Kafka);

impl Directory {
    fn format(software: Software) -> (Directory, Broker) {
        let setup = Setup::temporary(Kind::Trialog)
            .with("log.segment.bytes", "1048576")
            // Kafka's controller admits the next process only after this time.
            .with("broker.session.timeout.ms", "4000")
            .with("broker.heartbeat.interval.ms", "500");
        let setup = software(setup);
        // A directory of release 0.3.0 lacks these features, and an upgrade leaves them off.
        let setup = setup
            .with_feature("share.version=0")
            .with_feature("streams.version=0");
        setup.format();
        let broker = setup.start();
        let load = Load::new(&mut broker.client(), "t", 4, &[]).expect("a topic");
        (Directory { setup, load }, broker)
    }

    /// Starts `software`, which must serve every acknowledged record exactly once.
    fn open(&self, software: Software) -> Broker {
        let broker = software(self.setup.clone()).start();
        let verdict = self.load.check(&mut broker.client());
        assert!(verdict.complaints.is_empty(), "{verdict:#?}");
        broker
    }

    /// Calls `end` while producers write.
    fn end_under_load(&self, mut broker: Broker, end: fn(&mut Broker)) {
        let enough = self.load.requests() + 300;
        self.load.run(&self.setup.bootstrap(), move || {
            until("records are acknowledged", || {
                self.load.requests() >= enough
            });
            end(&mut broker);
        });
    }

    /// Apache Kafka must exit, and change no file.
    fn assert_kafka_rejects(&self) {
        let before = checksums(self.setup.data());
        let started = KAFKA(self.setup.clone()).try_start(TIMEOUT);
        let why = started.err().expect("the directory is rejected");
        assert!(
            why.contains("instead of serving") && why.contains("meta.properties"),
            "{why}"
        );
        assert_eq!(checksums(self.setup.data()), before);
    }
}

#[test]
#[ignore = "needs previous"]
fn a_crash_of_the_previous_release_is_recovered() {
    let (directory, broker) = Directory::format(PREVIOUS);
    directory.end_under_load(broker, Broker::kill);
    directory.end_under_load(directory.open(CURRENT), Broker::kill);
    directory.open(CURRENT);
}

#[test]
#[ignore = "needs kafka, previous"]
fn other_software_opens_the_directory_after_a_clean_stop() {
    let (directory, mut broker) = Directory::format(CURRENT);
    for other in [PREVIOUS, KAFKA] {
        directory.end_under_load(broker, Broker::stop_cleanly);
        directory.end_under_load(directory.open(other), Broker::stop_cleanly);
        broker = directory.open(CURRENT);
    }
}

/// Apache Kafka merges the cleaner's checkpoints of all log directories, and fails on a repeated line.
#[test]
#[ignore = "needs kafka, previous"]
fn kafka_compacts_the_logs_of_two_directories() {
    let home = tempfile::tempdir().expect("a directory");
    let dirs = ["one", "two"].map(|name| home.path().join(name));
    let log_dirs = format!("{},{}", dirs[0].display(), dirs[1].display());
    let setup = Setup::new(Kind::Trialog, home.path(), &dirs[0]).with("log.dirs", &log_dirs);
    let setup = setup.with_all(&EAGER_CLEANER);
    setup.format();
    let cli = Cli(setup.bootstrap());
    let compact = || {
        for topic in ["a", "b", "c"] {
            cli.text(&format!(
                "topic create {topic} --if-not-exists -X cleanup.policy=compact -X segment.ms=1"
            ));
            for _ in 0..3 {
                cli.pipe(&format!("produce {topic} --key-separator :"), "key:value\n");
            }
            let dir = dirs
                .iter()
                .find(|dir| dir.join(format!("{topic}-0")).exists());
            wait_until_clean(dir.expect("a log"), topic);
        }
    };
    let mut broker = PREVIOUS(setup.clone()).start();
    compact();
    broker.stop_cleanly();
    for dir in &dirs {
        add_checksum_line(&dir.join(CheckpointKind::CleanerOffsets.file()));
    }
    CURRENT(setup.clone()).start().stop_cleanly();
    let _kafka = KAFKA(setup).start();
    compact();
}

/// Releases before 0.6.0 have ended the cleaner's checkpoint with this line.
fn add_checksum_line(checkpoint: &Path) {
    let text = fs::read_to_string(checkpoint).expect("a checkpoint");
    let mut writer = OffsetsWriter::default();
    for entry in text.lines().skip(2) {
        let (topic, offset) = entry.split_once(" 0 ").expect("an entry of partition 0");
        writer.add(
            topic,
            PartitionIndex(0),
            Offset(offset.parse().expect("an offset")),
        );
    }
    assert!(!writer.is_empty(), "{} is empty", checkpoint.display());
    writer.add_checksum();
    fs::write(checkpoint, writer.finish()).expect("a writable file");
}

/// Acknowledged records may be only in the journal, which Apache Kafka cannot read.
#[test]
#[ignore = "needs kafka, previous"]
fn other_software_rejects_the_directory_after_a_crash() {
    let (directory, broker) = Directory::format(CURRENT);
    directory.end_under_load(broker, Broker::kill);
    let files = checksums(directory.setup.data());
    assert!(
        files.iter().any(|line| line.contains("/trialog-journal-")),
        "{files:#?}"
    );
    directory.assert_kafka_rejects();
    // The previous release reads the journal, and its own crash must not look like damage.
    directory.end_under_load(directory.open(PREVIOUS), Broker::kill);
    directory.open(CURRENT);
}

/// The previous release follows the link to the volume, so only Apache Kafka needs the clean stop.
#[test]
#[ignore = "needs kafka, previous"]
fn with_a_journal_volume_other_software_needs_a_clean_stop() {
    let (directory, broker) =
        Directory::format(|setup| setup.with("trialog.journal.dir", "{data}.journal"));
    directory.end_under_load(broker, Broker::kill);
    directory.assert_kafka_rejects();
    directory.end_under_load(directory.open(PREVIOUS), Broker::kill);
    directory.end_under_load(directory.open(CURRENT), Broker::stop_cleanly);
    directory.end_under_load(directory.open(KAFKA), Broker::stop_cleanly);
    directory.end_under_load(directory.open(CURRENT), Broker::stop_cleanly);
    directory.end_under_load(directory.open(PREVIOUS), Broker::kill);
    directory.open(CURRENT);
}

/// The checksum, size and path of every file but the lock.
fn checksums(data: &Path) -> BTreeSet<String> {
    let mut find = Command::new("find");
    find.arg(data)
        .args("-type f ! -name .lock -exec cksum {} +".split(' '));
    run(&mut find, TIMEOUT).lines().map(str::to_owned).collect()
}
