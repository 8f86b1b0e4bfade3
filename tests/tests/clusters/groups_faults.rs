//! Kills and power cuts of the node while members of a group come, go and commit: no commit that was acknowledged is taken back, and
//! no record is skipped.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::message::Message;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use trialog_tests::broker::{self, Broker, Setup};
use trialog_tests::client::now_ms;
use trialog_tests::crashfs::{CrashFs, Plan};
use trialog_tests::ledger::{Commits, Ledger};
use trialog_tests::wait::{Wait, until_ok};

use crate::clients::rdkafka::produce;

const TIMEOUT: Duration = Duration::from_secs(60);
const PARTITIONS: usize = 4;
/// The unread records at the start of each round: more than the members can read before its fault.
const BACKLOG: usize = 3_000;
/// A member's pause after each commit. It bounds the group's rate on a fast machine.
const COMMIT_PAUSE: Duration = Duration::from_millis(40);

/// The records that the members read, and their acknowledged commits.
#[derive(Default)]
struct Group {
    ledger: Ledger<()>,
    commits: Commits,
    /// The faults are over: the members stay in the group until they have read everything.
    is_draining: bool,
}

fn consumer(bootstrap: &str) -> BaseConsumer {
    let mut config = ClientConfig::new();
    let settings = [
        ("bootstrap.servers", bootstrap),
        ("group.id", "g"),
        ("enable.auto.commit", "false"),
        ("auto.offset.reset", "earliest"),
        ("reconnect.backoff.max.ms", "100"),
        ("session.timeout.ms", "6000"),
        ("heartbeat.interval.ms", "100"),
        // A member that reads a little at a time is in the middle of its work when the node dies.
        ("fetch.message.max.bytes", "2000"),
        ("queued.min.messages", "1"),
    ];
    for (name, value) in settings {
        config.set(name, value);
    }
    config.create().expect("a consumer")
}

fn offset_list(partition: i32, offset: i64) -> TopicPartitionList {
    let mut offset_list = TopicPartitionList::new();
    let added = offset_list.add_partition_offset("t", partition, Offset::Offset(offset));
    added.expect("an offset");
    offset_list
}

/// Joins, reads and commits for a while, leaves, and comes again.
fn member(bootstrap: &str, nth: u64, group: &Mutex<Group>, over: &AtomicBool) {
    for incarnation in 0.. {
        let consumer = consumer(bootstrap);
        consumer.subscribe(&["t"]).expect("a subscription");
        let end =
            Instant::now() + Duration::from_millis(1_500 + (nth * 7 + incarnation * 5) % 11 * 150);
        let mut unsaved = 0;
        while Instant::now() < end || group.lock().expect("no panic").is_draining {
            if over.load(Relaxed) {
                return;
            }
            let Some(Ok(record)) = consumer.poll(Duration::from_millis(20)) else {
                continue;
            };
            let (partition, next) = (record.partition(), record.offset() + 1);
            let read = (partition, record.offset());
            group.lock().expect("no panic").ledger.deliver(read, ());
            unsaved += 1;
            if unsaved < 20 {
                continue;
            }
            unsaved = 0;
            // A commit that fails was fenced or met a dead node, and promises nothing.
            if consumer
                .commit(&offset_list(partition, next), CommitMode::Sync)
                .is_ok()
            {
                let commits = &mut group.lock().expect("no panic").commits;
                commits.acknowledge(now_ms(), [(partition, next)]);
            }
            std::thread::sleep(COMMIT_PAUSE);
        }
    }
}

fn check_commits(broker: &Broker, commits: &Commits, round: usize) {
    let mut requested = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        requested.add_partition("t", partition as i32);
    }
    let response = consumer(&broker.bootstrap()).committed_offsets(requested, TIMEOUT);
    for element in response.expect("committed offsets").elements() {
        let partition = element.partition();
        let kept = match element.offset() {
            Offset::Offset(offset) => offset,
            _ => 0,
        };
        let acknowledged = commits.highest(partition);
        assert!(
            kept >= acknowledged,
            "round {round}: {acknowledged} was committed in partition {partition}, {kept} is left"
        );
    }
}

/// `crash` ends the running broker; each round starts it again.
fn rounds(setup: &Setup, rounds: usize, mut crash: impl FnMut(usize, &mut Broker)) {
    let mut running = setup.start();
    let created = running.client().create_topic("t", PARTITIONS as i32, &[]);
    created.expect("a topic");
    let shared = Arc::new((Mutex::new(Group::default()), AtomicBool::new(false)));
    for nth in 0..3 {
        let (bootstrap, shared) = (setup.bootstrap(), shared.clone());
        // The threads are not joined: a commit to a dead node may block forever.
        std::thread::spawn(move || member(&bootstrap, nth, &shared.0, &shared.1));
    }
    let (group, over) = &*shared;
    // They also end when a check panics.
    let _end = End(over);
    let seen = || group.lock().expect("no panic").ledger.delivered().len();
    let progress = |produced: usize| format!("{} of {produced} records were read", seen());
    let mut produced = 0;
    for round in 0..rounds {
        // Members commit only what they read, so each round needs unread records.
        let count = (seen() + BACKLOG).saturating_sub(produced);
        produce(&setup.bootstrap(), "t", PARTITIONS, count, &[]);
        produced += count;
        let commits = || group.lock().expect("no panic").commits.count();
        let enough = commits() + 5;
        let wait = Wait::within(TIMEOUT).every_ms(5);
        wait.until_ok(&format!("the group commits in round {round}"), || {
            (commits() >= enough)
                .then_some(())
                .ok_or_else(|| progress(produced))
        });
        std::thread::sleep(Duration::from_millis(round as u64 * 271 % 900));
        crash(round, &mut running);
        // No acknowledgement of the dead node is still in flight once the new one responds.
        running = setup.start();
        check_commits(&running, &group.lock().expect("no panic").commits, round);
    }
    group.lock().expect("no panic").is_draining = true;
    until_ok("the group has read everything", || {
        (seen() >= produced)
            .then_some(())
            .ok_or_else(|| progress(produced))
    });
}

struct End<'a>(&'a AtomicBool);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
fn a_group_survives_kill_9() {
    let home = tempfile::tempdir().expect("a home");
    let setup = Setup::new(broker::target(), home.path(), &home.path().join("data"));
    setup.format();
    rounds(&setup, broker::full_or_smoke(20, 3), |_, running| {
        running.kill()
    });
}

#[test]
#[ignore = "needs fuse"]
fn a_group_survives_power_cuts() {
    let home = tempfile::tempdir().expect("a home");
    let mut fs = CrashFs::mount().expect("the crash file system mounts: /dev/fuse and fusermount3");
    let setup = Setup::new(broker::target(), home.path(), &fs.path().join("data"));
    setup.format();
    rounds(&setup, broker::full_or_smoke(20, 3), |round, running| {
        let report = fs.power_cut(Plan::drawn(round as u64), || running.kill());
        report.expect("the file system comes back");
    });
}
