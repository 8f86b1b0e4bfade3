//! Nothing expires early if a wall clock is days wrong, or if days pass.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::client::now_ms;
use trialog_tests::cluster::Cluster;
use trialog_tests::transactional::Transactional;
use trialog_tests::wait::{until, until_some};
use trialog_wire::wire::ErrorCode;

const FREQUENT_CHECKS: [(&str, &str); 5] = [
    ("log.initial.task.delay.ms", "0"),
    ("log.retention.check.interval.ms", "100"),
    ("offsets.retention.check.interval.ms", "100"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
];
/// Together they use all three partitions of an internal topic.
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
    commit_all(&cli);
    let assert_nothing_expired = || {
        await_warning(&cli, "the clock of node 1 is 8 days ahead of the other");
        await_retention(&cli, 3);
        assert_eq!(cli.text("consume kept -e").lines().count(), 6);
        assert_committed(&cli);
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
    let now_ms = now_ms();
    for partition in 0..3 {
        cli.pipe(&format!("produce stamped -p {partition}"), "x\n");
        let record = cli.json(&format!("consume stamped -p {partition} -n 1"));
        let timestamp = record["timestamp"].as_i64().expect("a timestamp");
        assert!(timestamp > now_ms - 60_000, "{record}");
    }
}

#[test]
#[ignore = "needs faketime"]
fn what_a_node_writes_with_a_late_clock_beside_an_absent_one_stays() {
    let clock = FakeClock::new();
    let mut properties = with_offset_retention();
    properties.extend([
        ("offsets.topic.replication.factor", "3"),
        ("trialog.leader.verification.timeout.ms", "1000"),
    ]);
    let mut cluster = Cluster::start(&properties);
    let cli = cluster.cli();
    cli.text("topic create kept -p 1 -r 3");
    cli.text("topic create brief -p 3 -r 1 -X retention.ms=1");
    cli.text("topic create stamped -p 3 -r 1 -X message.timestamp.type=LogAppendTime");
    cli.pipe("produce kept", "x\ny\n");
    cli.text("group reset first --to end --topic kept");
    cli.await_health();
    let partition = led_by_first_node(&cluster, "stamped");

    cluster.kill_all();
    clock.set("-8d");
    cluster.change(0, |setup| clock.attach(setup));
    assert_eq!(cluster.try_start(&[0, 1]), []);
    let written_ms = now_ms();
    cli.pipe(&format!("produce stamped -p {partition}"), "x\n");
    commit_all(&cli);

    cluster.stop(0);
    clock.set("+0");
    assert_eq!(cluster.try_start(&[0, 2]), []);
    cli.await_health();
    await_retention(&cli, 3);
    assert_committed(&cli);
    let record = cli.json(&format!("consume stamped -p {partition} -e"));
    let timestamp = record["timestamp"].as_i64().expect("a timestamp");
    assert!(timestamp > written_ms - 120_000, "{record}");
}

/// The times of files are not faked. So here the true time is 8 days ahead of the machine's.
#[test]
#[ignore = "needs faketime"]
fn a_backfill_on_a_node_with_a_late_clock_survives_a_kill() {
    let (right, late) = (FakeClock::new(), FakeClock::new());
    right.set("+8d");
    let attach = |setup| {
        right
            .attach(setup)
            .with("log.flush.offset.checkpoint.interval.ms", "100")
    };
    let mut cluster = Cluster::start_with(Kind::Trialog, &FREQUENT_CHECKS, attach);
    cluster.stop(0);
    cluster.change(0, |setup| late.attach(setup));
    cluster.restart(0);
    let cli = cluster.cli();
    await_warning(&cli, "the clock of node 1 is 8 days behind the other");
    cli.text("topic create backfill -p 3 -r 1");
    cli.text("topic create brief -p 3 -r 1 -X retention.ms=1");
    let partition = led_by_first_node(&cluster, "backfill");
    cli.pipe(&format!("produce backfill -p {partition}"), "x\ny\n");
    // A replay from the journal would date the records again.
    let checkpoint = cluster.data(0).join("recovery-point-offset-checkpoint");
    until("the segment is synced", || {
        let points = fs::read_to_string(&checkpoint).unwrap_or_default();
        points.contains(&format!("backfill {partition} 2"))
    });

    cluster.kill(0);
    late.set("+8d");
    cluster.restart(0);
    cli.await_health();
    await_retention(&cli, 3);
    assert_eq!(cli.text("consume backfill -e"), "x\ny\n");
}

#[test]
#[ignore = "needs faketime"]
fn a_jump_of_both_clocks_expires_nothing() {
    let clock = FakeClock::new();
    let mut cluster = Cluster::start(&with_offset_retention());
    cluster.stop(0);
    cluster.change(0, |setup| {
        let setup = clock.attach(setup);
        setup.with_variable("FAKETIME_DONT_FAKE_MONOTONIC", "0")
    });
    cluster.restart(0);
    let cli = cluster.cli();
    cli.await_health();
    cli.text("topic create kept -p 3 -r 1");
    cli.text("topic create brief -p 3 -r 1 -X retention.ms=1");
    for partition in 0..3 {
        cli.pipe(&format!("produce kept -p {partition}"), "x\ny\n");
    }
    commit_all(&cli);
    let bootstrap = cluster.bootstraps().remove(1);
    let producer = |id| Transactional::connect(&bootstrap, id, "kept");
    for id in GROUPS {
        assert_eq!(producer(id).init(4, false), ErrorCode::NONE);
    }

    clock.set("+8d");
    await_warning(&cli, "the clock of node 1 is 8 days ahead of the other");
    await_retention(&cli, 3);
    assert_eq!(cli.text("consume kept -e").lines().count(), 6);
    assert_committed(&cli);
    for id in GROUPS {
        assert_eq!(producer(id).describe().transaction_state, "Empty");
    }
}

#[test]
#[ignore = "needs faketime"]
fn a_time_that_a_broker_has_written_a_year_ahead_does_not_stop_retention() {
    let clock = FakeClock::new();
    let setup = Setup::temporary(Kind::Trialog).with_all(&FREQUENT_CHECKS);
    let setup = clock.attach(setup);
    let bootstrap = setup.bootstrap();
    let mut broker = setup.format_and_start();
    let cli = broker.cli();
    cli.text("topic create marked -p 1");
    cli.text("topic create stamped -p 1 -X message.timestamp.type=LogAppendTime");
    cli.text("topic create planned -p 1");
    let mut producer = Transactional::connect(&bootstrap, "id", "marked");
    assert_eq!(producer.init(4, false), ErrorCode::NONE);
    assert_eq!(producer.add_partition(3, 0, false), ErrorCode::NONE);
    assert_eq!(producer.produce(9, 0, 0, "x"), ErrorCode::NONE);

    clock.set("+365d");
    await_warning(&cli, "has jumped 365 days ahead");
    assert_eq!(producer.end(3, true), ErrorCode::NONE);
    until("the marker is written", || {
        producer.describe().transaction_state == "CompleteCommit"
    });
    cli.pipe("produce stamped", "x\n");
    let timestamp = now_ms() + 30 * 86_400_000;
    let line = format!("{{\"value\":\"x\",\"timestamp\":{timestamp}}}\n");
    cli.pipe("produce planned --from-json", line);
    clock.set("+0");
    broker.await_log("This node trusts its clock again.");

    // After a restart, only its batches tell who has chosen a segment's timestamp.
    cli.pipe("produce marked", "y\n");
    broker.restart();
    for topic in ["planned", "marked", "stamped"] {
        cli.text(&format!("topic alter {topic} -X retention.ms=500"));
    }
    for topic in ["marked", "stamped"] {
        until(&format!("the records of {topic} expire"), || {
            cli.text(&format!("consume {topic} -e")).is_empty()
        });
    }
    assert_eq!(cli.text("consume planned -e"), "x\n");
}

#[test]
#[ignore = "needs faketime"]
fn clocks_that_are_corrected_one_by_one_are_trusted_once_they_agree() {
    let clocks = [(); 3].map(|()| FakeClock::new());
    // Two hours would be flaky: a millisecond less is reported as 120 minutes.
    clocks.iter().for_each(|clock| clock.set("-3h"));
    let next = std::cell::Cell::new(0);
    let attach = |setup| clocks[next.replace(next.get() + 1)].attach(setup);
    let mut cluster = Cluster::start_with(Kind::Trialog, &[], attach);
    let cli = cluster.cli();
    cli.text("topic create t -p 3 -r 1");

    clocks[0].set("+0");
    await_warning(&cli, "the clock of node 1 is 3 hours ahead of the other");
    clocks[1].set("+0");
    let outvoted = Instant::now();
    await_warning(&cli, "the clock of node 1 has jumped 3 hours ahead");
    // The regular readings are 30 s apart.
    assert!(outvoted.elapsed() < Duration::from_secs(20));
    clocks[2].set("+0");
    for node in 1..3 {
        cluster.running(node).await_log("has jumped 3 hours ahead");
    }
    for partition in 0..3 {
        cli.pipe(&format!("produce t -p {partition}"), "x\n");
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
fn a_weekly_job_that_runs_late_resumes_at_its_offsets() {
    let clock = FakeClock::new();
    let mut cluster =
        Cluster::start_with(Kind::Trialog, &FREQUENT_CHECKS, |setup| clock.attach(setup));
    let cli = cluster.cli();
    // Each coordinator must request two of the log starts from other brokers.
    cli.text("topic create jobs -p 3 -r 1");
    for partition in 0..3 {
        cli.pipe(&format!("produce jobs -p {partition}"), "read\n");
    }
    // Both are in one partition of the offsets topic, so each check covers both.
    cli.text("group reset a --to end --topic jobs");
    cli.text("group reset d --to start --topic jobs");

    cluster.kill_all();
    clock.set("+8d");
    cluster.start_all();
    cli.await_health();
    until("the offsets below the log starts expire", || {
        let groups = cli.json("group list");
        groups.as_array().is_some_and(|groups| groups.len() < 2)
    });
    let partitions = cli.json("group describe a")["partitions"].clone();
    for partition in 0..3 {
        assert_eq!(partitions[partition]["committed_offset"], 1, "{partitions}");
        cli.pipe(&format!("produce jobs -p {partition}"), "unread\n");
    }
    assert_eq!(cli.text("consume jobs --group a -e"), "unread\n".repeat(3));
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
    cli.pipe("produce week", "expires\n");
    cli.text("topic create month -p 1 -X retention.ms=2592000000");
    cli.pipe("produce month", "read\nbacklog\n");
    cli.text("group reset weekly --to start --topic week");
    for group in ["paused", "abandoned"] {
        cli.text(&format!("group reset {group} --to 1 --topic month"));
    }
    let has_group = |name| cli.text("group list").contains(name);

    clock.set("+8d");
    broker.restart();
    until("the offset below the log start expires", || {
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

/// Frequent checks, with Kafka's rule for offsets.
fn with_offset_retention() -> Vec<(&'static str, &'static str)> {
    [
        &FREQUENT_CHECKS[..],
        &[("offsets.retention.minutes", "10080")],
    ]
    .concat()
}

fn commit_all(cli: &Cli) {
    for group in GROUPS {
        cli.text(&format!("group reset {group} --to end --topic kept"));
    }
}

fn assert_committed(cli: &Cli) {
    for group in GROUPS {
        let described = cli.json(&format!("group describe {group}"));
        assert_eq!(described["partitions"][0]["committed_offset"], 2);
    }
}

/// The partition of `topic` that node 1 leads.
fn led_by_first_node(cluster: &Cluster, topic: &str) -> usize {
    until_some("node 1 leads a partition", || {
        let topics = cluster.topics(0);
        topics.get(topic)?.iter().position(|leader| *leader == 1)
    })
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
