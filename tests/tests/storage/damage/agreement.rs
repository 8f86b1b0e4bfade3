//! A start, `trialog dump --verify` and `trialog recover` reach the same verdict on each damage.

use std::fs;
use std::process::Command;

use kafka_protocol::records::Compression;
use trialog_sim::damage::{Cell, Extent, How, Kind, Scope};
use trialog_tests::broker::{self, Setup, binary, finish};
use trialog_tests::client::{PLAIN, batch};
use trialog_tests::wait::{TIMEOUT, until};

use super::{Target, apply, snapshot, value};

const NOT_LEADER_OR_FOLLOWER: i16 = 6;

/// How the node ends. The topic bypasses the journal, so no timer decides what its files have.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    CleanStop,
    CrashAfterCheckpoint,
    CrashBeforeSync,
}

#[test]
fn the_verdicts_agree_after_a_clean_stop() {
    check(End::CleanStop);
}

#[test]
fn the_verdicts_agree_on_the_synced_records_of_a_crash() {
    check(End::CrashAfterCheckpoint);
}

#[test]
fn the_verdicts_agree_on_the_unsynced_records_of_a_crash() {
    check(End::CrashBeforeSync);
}

/// Every cell of a partition. Segments are damaged in a base offset, an epoch and a record too.
fn cases(end: End) -> Vec<(Cell, Target, Extent)> {
    let mut cases = Vec::new();
    for cell in Cell::all().filter(|cell| cell.kind.scope() == Scope::Partition) {
        let extents: &[(usize, usize)] = if cell.kind == Kind::Segment {
            &[(1, 0), (1, 7), (2, 7), (1, 15), (2, 15), (2, 70)]
        } else {
            &[(1, 0)]
        };
        for &(depth, byte) in extents {
            cases.extend(
                [Target::Newest, Target::Oldest]
                    .map(|target| (cell, target, Extent { depth, byte })),
            );
        }
    }
    // An unsynced batch may begin a new epoch. A wrong one shows only once the next leader has begun.
    let is_flipped_epoch =
        |(cell, _, extent): &(Cell, Target, Extent)| (cell.how, extent.byte) == (How::Flipped, 15);
    cases.retain(|case| end != End::CrashBeforeSync || !is_flipped_epoch(case));
    // Only a segment's files exist more than once.
    cases.retain(|(cell, target, _)| {
        matches!(target, Target::Newest)
            || matches!(
                cell.kind,
                Kind::Segment | Kind::OffsetIndex | Kind::TimeIndex | Kind::ProducerSnapshot
            )
    });
    cases
}

fn check(end: End) {
    let home = tempfile::tempdir().expect("a directory");
    let data = home.path().join("data");
    let interval_ms = if end == End::CrashAfterCheckpoint {
        "500"
    } else {
        "3600000"
    };
    let setup = Setup::new(broker::Kind::Trialog, home.path(), &data)
        .with("log.flush.offset.checkpoint.interval.ms", interval_ms);
    setup.format();
    let (mut broker, cases) = (setup.start(), cases(end));
    let mut client = broker.client();
    let configs = [
        ("internal.segment.bytes", "250"),
        ("index.interval.bytes", "1"),
        ("flush.ms", interval_ms),
    ];
    client
        .create_topic("t", cases.len() as i32, &configs)
        .expect("a topic");
    let mut write = |records: std::ops::Range<usize>| {
        for number in records {
            for partition in 0..cases.len() as i32 {
                let record = batch(&[value(number).into_bytes()], PLAIN, Compression::None);
                until("a record is acknowledged", || {
                    matches!(
                        client.produce("t", partition, -1, record.clone()),
                        Ok((0, _))
                    )
                });
            }
        }
    };
    write(0..4);
    let older = snapshot(&data);
    write(4..6);
    if end == End::CrashAfterCheckpoint {
        until("all records are checkpointed", || {
            let points = fs::read_to_string(data.join("recovery-point-offset-checkpoint"))
                .unwrap_or_default();
            points
                .lines()
                .filter(|line| line.starts_with("t ") && line.ends_with(" 6"))
                .count()
                == cases.len()
        });
    }
    if end == End::CleanStop {
        assert!(broker.stop().0.success());
    } else {
        broker.kill();
    }

    let now = snapshot(&data);
    for (partition, (cell, target, extent)) in cases.iter().enumerate() {
        let mut paths = now.targets(*cell, &older);
        paths.retain(|path| path.starts_with(&format!("t-{partition}/")));
        if let Some(path) = target.of(&paths) {
            let damage = now.damage(*cell, path, *extent, &older);
            damage.edits.iter().for_each(|edit| apply(&data, edit));
        }
    }
    let (_, dump, _) = finish(
        Command::new(binary()).args(["dump", "--verify"]).arg(&data),
        TIMEOUT,
    );
    let mut recover = Command::new(binary());
    recover
        .args(["recover", "--partitions", "--dry-run", "--config"])
        .arg(home.path().join("server.properties"));
    let plan = broker::run(&mut recover, TIMEOUT);

    let broker = setup.start();
    let mut client = broker.client();
    let (mut disagreements, mut corrupt) = (Vec::new(), 0);
    for (partition, case) in (0..).zip(&cases) {
        let name = format!("t-{partition}");
        let names = |line: &str| line.split([' ', '/', ':']).any(|word| word == name);
        let has_fault = |kind: &str| {
            dump.lines()
                .any(|line| line.starts_with(kind) && names(line))
        };
        until("the log is open or offline", || {
            client
                .fetch("t", partition, 0)
                .is_ok_and(|data| data.error_code != NOT_LEADER_OR_FOLLOWER)
        });
        let is_rejected = client.read_all("t", partition).is_err();
        let is_corrupt = has_fault("corruption");
        let needs_recovery = is_corrupt || has_fault("damage") || has_fault("index");
        corrupt += usize::from(is_corrupt);
        if is_corrupt != is_rejected || needs_recovery != plan.lines().any(names) {
            let log = broker.log();
            let lines = dump
                .lines()
                .chain(plan.lines())
                .chain(log.lines())
                .filter(|line| names(line));
            disagreements.push(format!(
                "{name} {case:?}: rejected={is_rejected}\n{}",
                Vec::from_iter(lines).join("\n")
            ));
        }
    }
    assert!(disagreements.is_empty(), "{}", disagreements.join("\n\n"));
    assert!(corrupt > 20, "only {corrupt} logs were corrupt");
}
