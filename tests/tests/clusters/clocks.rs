//! Nothing expires early if a wall clock is days wrong, or if days pass.

use std::fs;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::cluster::Cluster;
use trialog_tests::wait::until;

const FREQUENT_CHECKS: [(&str, &str); 4] = [
    ("log.initial.task.delay.ms", "0"),
    ("log.retention.check.interval.ms", "100"),
    ("offsets.retention.check.interval.ms", "100"),
    ("offsets.topic.num.partitions", "3"),
];
/// Together they use all three partitions of the offsets topic.
const GROUPS: [&str; 3] = ["a", "b", "c"];

#[test]
#[ignore = "needs faketime"]
fn one_wrong_clock_of_three_expires_nothing_and_status_names_it() {
    let clock = FakeClock::new();
    let mut cluster = Cluster::start(&FREQUENT_CHECKS);
    cluster.stop(0);
    cluster.change(0, |setup| clock.attach(setup));
    cluster.restart(0);
    let cli = cluster.cli();
    cli.text("topic create kept -p 3 -r 3");
    cli.text("topic create brief -p 3 -r 1 -X retention.ms=1");
    for partition in 0..3 {
        cli.pipe(&format!("produce kept -p {partition}"), "x\ny\n");
    }
    for group in GROUPS {
        cli.text(&format!("group reset {group} --to end --topic kept"));
    }
    let assert_nothing_expired = || {
        await_warning(&cli, "the clock of node 1 is 8 days ahead of the other");
        await_retention(&cli, 3);
        assert_eq!(cli.text("consume kept -e").lines().count(), 6);
        for group in GROUPS {
            let described = cli.json(&format!("group describe {group}"));
            assert_eq!(described["partitions"][0]["committed_offset"], 2);
        }
    };

    clock.set("+8d");
    assert_nothing_expired();
    for node in [2, 1, 0] {
        cluster.stop(node);
        cluster.restart(node);
        cli.await_health();
    }
    assert_nothing_expired();
    let warning = "The clock of node 1 is 8 days ahead";
    cluster.running(0).await_log(warning);

    clock.set("-8d");
    await_warning(&cli, "the clock of node 1 is 8 days behind the other");
    cli.text("topic create stamped -p 3 -r 1 -X message.timestamp.type=LogAppendTime");
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now_ms = now.expect("after 1970").as_millis() as i64;
    for partition in 0..3 {
        cli.pipe(&format!("produce stamped -p {partition}"), "x\n");
        let record = cli.json(&format!("consume stamped -p {partition} -n 1"));
        let timestamp = record["timestamp"].as_i64().expect("a timestamp");
        assert!(timestamp > now_ms - 60_000, "{record}");
    }
}

#[test]
#[ignore = "needs faketime"]
fn a_lone_node_holds_back_a_jump_until_it_restarts() {
    let clock = FakeClock::new();
    let setup = clock.attach(Setup::temporary(Kind::Trialog).with_all(&FREQUENT_CHECKS));
    let mut broker = setup.format_and_start();
    let cli = broker.cli();
    cli.text("topic create kept -p 1");
    cli.pipe("produce kept", "x\n");

    clock.set("+8d");
    await_warning(&cli, "has jumped 8 days ahead");
    cli.text("topic create brief -p 1 -X retention.bytes=0");
    await_retention(&cli, 1);
    assert_eq!(cli.text("consume kept -e"), "x\n");

    broker.restart();
    until("the jump counts", || cli.text("consume kept -e").is_empty());
}

#[test]
#[ignore = "needs faketime"]
fn offsets_stay_with_their_topic_until_a_limit_needs_their_space() {
    let clock = FakeClock::new();
    let setup = Setup::temporary(Kind::Trialog)
        .with_all(&FREQUENT_CHECKS)
        .with("offsets.topic.num.partitions", "1");
    let mut broker = clock.attach(setup).format_and_start();
    let cli = broker.cli();
    cli.text("topic create week -p 1");
    cli.text("topic create month -p 1 -X retention.ms=2592000000");
    cli.pipe("produce month", "read\nbacklog\n");
    cli.text("group reset weekly --to end --topic week");
    for group in ["paused", "abandoned"] {
        cli.text(&format!("group reset {group} --to 1 --topic month"));
    }
    let has_group = |name| cli.text("group list").contains(name);

    clock.set("+8d");
    broker.restart();
    until("Kafka's rule applies", || {
        has_group("paused") && !has_group("weekly")
    });
    assert_eq!(cli.text("consume month --group paused -n 1"), "backlog\n");
    assert!(has_group("abandoned"));

    cli.text("cluster config -X trialog.max.groups=2");
    until("a new group evicts the abandoned one", || {
        cli.text("group reset new --to end --topic week");
        let is_evicted = !has_group("abandoned");
        cli.text("group delete new");
        is_evicted
    });
    assert!(has_group("paused"));
}

fn await_warning(cli: &Cli, text: &str) {
    cli.await_status(&[], text, |status| {
        status.code == 0 && status.stdout.contains(text)
    });
}

/// Waits until the leader of each partition of the topic `brief` has applied its retention.
fn await_retention(cli: &Cli, partitions: usize) {
    for partition in 0..partitions {
        cli.pipe(&format!("produce brief -p {partition}"), "x\n");
    }
    until("the records of brief expire", || {
        cli.text("consume brief -e").is_empty()
    });
}

/// A wall clock whose error libfaketime reads from a file.
struct FakeClock(tempfile::TempDir);

impl FakeClock {
    fn new() -> FakeClock {
        let clock = FakeClock(tempfile::tempdir().expect("a directory"));
        clock.set("+0");
        clock
    }

    fn set(&self, error: &str) {
        let new = self.0.path().join("new");
        fs::write(&new, error).expect("written");
        fs::rename(new, self.path()).expect("renamed");
    }

    fn attach(&self, setup: Setup) -> Setup {
        let path = self.path();
        setup
            .with_variable("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1")
            .with_variable("FAKETIME_TIMESTAMP_FILE", path.to_str().expect("UTF-8"))
            .with_variable("FAKETIME_CACHE_DURATION", "1")
            .with_variable("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            .with_variable("NO_FAKE_STAT", "1")
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("error")
    }
}
