//! Power cuts of the real broker under acks=all load, on a file system that forgets what was not synced.
//!
//! A power cut loses, tears or keeps the unsynced changes, depending on the round's seed. It happens at any moment, between two chosen disk
//! operations, after a clean stop or in the middle of one. Afterwards nothing that was acknowledged or read may be lost or changed.
//!
//! Each sync is also omitted by itself, to show that the tests would notice: the [table] says what breaks without it.

mod scenarios;
mod stage;
mod table;

use stage::{Checked, Stage};
use std::collections::BTreeSet;
use std::time::Duration;
use table::Sync;
use trialog_tests::broker::{self, Broker, Kind, Setup};
use trialog_tests::crashfs::{CrashFs, Plan, PowerCutReport, SyncKind};
use trialog_tests::layout::Layout;
use trialog_tests::ledger::Verdict;
use trialog_tests::load::{Load, Loads};

struct Fixture {
    fs: CrashFs,
    setup: Setup,
    // Declared last: dropped after the file system below it is unmounted.
    _home: tempfile::TempDir,
}

fn fixture(kind: Kind, layout: Layout) -> Fixture {
    let home = tempfile::tempdir().expect("a home");
    let fs = CrashFs::mount().expect("the crash file system mounts: /dev/fuse and fusermount3");
    let setup = Setup::new(kind, home.path(), &fs.path().join("data"))
        .with("log.segment.bytes", "1048576")
        .with_layout(layout);
    setup.format();
    Fixture {
        fs,
        setup,
        _home: home,
    }
}

/// When the power fails in a round.
#[derive(Clone, Copy, Debug)]
enum Trigger {
    /// After so long.
    After(Duration),
    /// After so many further changes and syncs of the disk.
    Between(u64),
    /// After a clean stop.
    Stopped,
    /// After so many changes and syncs of a clean stop.
    Stopping(u64),
}

/// Two of three power cuts happen under load.
fn trigger(seed: u64) -> Trigger {
    match seed % 6 {
        0 | 4 => Trigger::After(Duration::from_millis(100 + seed * 137 % 700)),
        1 | 5 => Trigger::Between(40 + seed * 7919 % 400),
        2 => Trigger::Stopped,
        _ => Trigger::Stopping(seed * 7919 % 160),
    }
}

/// Of these rounds, 50 end under load.
const ROUNDS: u64 = 74;

/// One round of load that a power cut ends.
fn round(
    fixture: &mut Fixture,
    running: &mut Broker,
    load: &Load,
    trigger: Trigger,
    plan: Plan,
) -> Result<PowerCutReport, String> {
    let fs = &mut fixture.fs;
    let mut stopped = Ok(());
    let before = load.acknowledged();
    let report = load.run(&fixture.setup.bootstrap(), || {
        // A power cut before the first acknowledgement proves nothing.
        load.await_acknowledgement(before);
        match trigger {
            Trigger::After(time) => std::thread::sleep(time),
            Trigger::Between(operations) => {
                std::thread::sleep(Duration::from_millis(150));
                fs.hold_after(operations);
                fs.held(Duration::from_secs(3)); // an idle disk loses power in its current state
            }
            Trigger::Stopped => {
                std::thread::sleep(Duration::from_millis(300));
                let (status, _) = running.stop();
                if !status.success() {
                    stopped = Err(format!("the clean stop ended with {status}"));
                }
            }
            Trigger::Stopping(operations) => {
                std::thread::sleep(Duration::from_millis(300));
                running.begin_stop();
                fs.hold_after(operations);
                fs.held(Duration::from_millis(500)); // a stop may be over by then
            }
        }
        fs.power_cut(plan, || running.kill())
            .expect("the file system comes back")
    });
    stopped.map(|()| report)
}

/// Runs rounds of power cuts. Returns the verdict of the first round with a complaint, else the verdict on all of them, or why the broker did
/// not come back.
fn rounds(
    fixture: &mut Fixture,
    running: Broker,
    loads: &mut Loads,
    seeds: std::ops::Range<u64>,
    plan: impl Fn(u64) -> Plan,
) -> Result<Verdict, String> {
    let mut running = running;
    for seed in seeds {
        // Apache Kafka syncs neither what its format tool wrote nor the names of new partition directories.
        let settles = fixture.setup.kind() == Kind::Kafka && loads.begin_topic();
        let load = loads
            .next(&mut running.client())
            .map_err(|why| format!("seed {seed}: {why}"))?;
        if settles {
            fixture.fs.settle();
        }
        let before = load.acknowledged();
        let trigger = trigger(seed);
        let report = round(fixture, &mut running, load, trigger, plan(seed))
            .map_err(|why| format!("seed {seed}: {why}"))?;
        let acknowledged = load.acknowledged() - before;
        if acknowledged == 0 {
            return Err(format!("seed {seed}: nothing was acknowledged"));
        }
        running = fixture
            .setup
            .try_start(Duration::from_secs(180))
            .map_err(|why| format!("seed {seed}, {report:?}: {why}"))?;
        let last = loads.check_last(&mut running.client());
        println!(
            "seed {seed}, {trigger:?}: {acknowledged} acknowledged, {} in all, {} found, {} lost, {report:?}, served again in {:?}",
            last.acknowledged,
            last.found,
            last.lost,
            running.started_in()
        );
        if !last.complaints.is_empty() {
            return Ok(last);
        }
    }
    Ok(loads.check_all(&mut running.client()))
}

#[test]
#[ignore = "needs fuse"]
fn acknowledged_records_survive_power_cuts() {
    let mut fixture = fixture(broker::target(), Layout::Shared);
    let configs: &[(&str, &str)] = if broker::target() == Kind::Kafka {
        &[("flush.messages", "1")]
    } else {
        &[]
    };
    let running = fixture.setup.start();
    let mut loads = Loads::new("power", 4, configs);
    let verdict = rounds(
        &mut fixture,
        running,
        &mut loads,
        0..broker::full_or_smoke(ROUNDS, 4),
        Plan::drawn,
    )
    .unwrap_or_else(|why| panic!("{why}"));
    assert!(verdict.complaints.is_empty(), "{verdict:#?}");
    println!("{verdict:?}");
    assert!(
        verdict.acknowledged > 1000,
        "{verdict:?}: too little to prove anything"
    );
}

#[test]
#[ignore = "needs fuse"]
fn acknowledged_records_survive_power_cuts_with_the_second_driver() {
    let mut fixture = fixture(Kind::Trialog, Layout::Shared);
    fixture.setup = fixture.setup.with_second_driver();
    let running = fixture.setup.start();
    let mut loads = Loads::new("power", 4, &[]);
    let verdict = rounds(&mut fixture, running, &mut loads, 0..2, Plan::drawn).unwrap();
    assert!(verdict.complaints.is_empty(), "{verdict:#?}");
}

#[test]
#[ignore = "needs fuse"]
fn acknowledged_records_survive_power_cuts_with_a_journal_volume() {
    let mut fixture = fixture(Kind::Trialog, Layout::Separate);
    let running = fixture.setup.start();
    let mut loads = Loads::new("power", 4, &[]);
    let seeds = 3..broker::full_or_smoke(21, 5);
    let verdict = rounds(&mut fixture, running, &mut loads, seeds, Plan::drawn).unwrap();
    assert!(verdict.complaints.is_empty(), "{verdict:#?}");
}

/// The proof that the file system bites: Apache Kafka at its defaults acknowledges what only the page cache has.
#[test]
#[ignore = "needs fuse, kafka"]
fn apache_kafka_at_its_defaults_loses_what_it_acknowledged() {
    let mut fixture = fixture(Kind::Kafka, Layout::Shared);
    let running = fixture.setup.start();
    let mut loads = Loads::new("power", 2, &[]);
    let verdict = rounds(&mut fixture, running, &mut loads, 0..1, |_| Plan::lost())
        .unwrap_or_else(|why| panic!("{why}"));
    assert!(
        verdict.lost > 0 && verdict.lost as f64 > 0.9 * verdict.acknowledged as f64,
        "{verdict:#?}"
    );
}

/// Runs a scenario with a sync omitted. Returns its result, the number of omitted syncs, and the paths that were synced.
fn play(
    scenario: fn(&mut Stage) -> Checked,
    missing: Option<&Sync>,
) -> (Checked, u64, BTreeSet<(SyncKind, String)>) {
    let mut stage = Stage::new(missing.map(Sync::rule));
    let result = scenario(&mut stage);
    stage.power_cut(Plan::lost());
    (result, stage.missed(), std::mem::take(&mut stage.synced))
}

/// A complaint on one line: what it says first, and last, which of a broker's log is why it ended.
fn brief(why: &str) -> String {
    let (mut lines, last) = (why.lines(), why.lines().next_back());
    let first = lines.next().unwrap_or_default();
    match last.filter(|last| *last != first) {
        Some(last) => format!("{first}: {last}"),
        None => first.to_owned(),
    }
}

/// `TRIALOG_SYNC` chooses by a part of the name.
fn chosen(sync: &&Sync) -> bool {
    sync.site
        .contains(&std::env::var("TRIALOG_SYNC").unwrap_or_default())
}

#[test]
#[ignore = "needs fuse"]
fn every_sync_is_needed() {
    let (mut failures, mut well): (Vec<String>, Vec<usize>) = Default::default();
    let mut synced = BTreeSet::new();
    for sync in table::SYNCS.iter().filter(chosen) {
        if !well.contains(&(sync.scenario as usize)) {
            well.push(sync.scenario as usize);
            // A client may time out on a busy machine. The damage that the sync prevents gets no second attempt.
            let (result, _, synced_paths) = match play(sync.scenario, None) {
                (Err(why), ..) if !why.contains(sync.shows) => play(sync.scenario, None),
                well => well,
            };
            synced.extend(
                synced_paths
                    .into_iter()
                    .map(|(kind, path)| (kind, table::of(&path))),
            );
            if let Err(why) = result {
                failures.push(format!("{}, and no sync is missing: {why}", sync.site));
            }
        }
        // One run with the damage proves that the sync is needed. On a busy machine, a run may miss the sync or time out before it.
        let mut misses = Vec::new();
        let damage = (0..5).find_map(|_| match play(sync.scenario, Some(sync)) {
            (Err(why), 1.., _) if why.contains(sync.shows) => Some(why),
            (result, ignored, _) => {
                misses.push(format!(
                    "{ignored} syncs were omitted, with the result {result:?}"
                ));
                None
            }
        });
        match damage {
            Some(why) => {
                println!("{}: {}", sync.site, brief(&why));
                for miss in &misses {
                    println!("  in an earlier run, {miss}");
                }
            }
            None => failures.push(format!("{}: {misses:?}", sync.site)),
        }
    }
    for spared in table::SPARED {
        println!("{}: spared: {}", spared.site, spared.why);
    }
    assert!(failures.is_empty(), "{failures:#?}");
    let unknown: Vec<_> = synced.difference(&table::kinds()).cloned().collect();
    assert!(
        unknown.is_empty(),
        "no line of the table is about {unknown:?}"
    );
}

#[test]
#[ignore = "needs fuse"]
fn a_start_repairs_what_these_syncs_protect() {
    for sync in table::REPAIRED {
        let (result, omitted, _) = play(sync.scenario, Some(sync));
        assert_eq!((result, omitted), (Ok(()), 1), "{}", sync.site);
    }
}

/// Wherever the power fails while a directory is formatted: it is formatted, or can be.
#[test]
#[ignore = "needs fuse"]
fn a_format_completes_or_can_be_repeated() {
    let mut completed = 0;
    for operations in (0..=24).step_by(broker::full_or_smoke(1, 6)) {
        let mut stage = Stage::new(None);
        stage.fs.hold_after(operations);
        stage.power_cut_when_frozen(Plan::drawn(operations), |_| (), |setup| setup.try_format());
        let formatted = stage.names("").iter().any(|name| name == "meta.properties");
        completed += u32::from(formatted);
        let served = match formatted {
            true => stage.start(),
            false => stage.begin(),
        };
        let made = served.and_then(|()| stage.topic(stage::TOPIC, &[]));
        made.unwrap_or_else(|why| panic!("after {operations} operations: {why}"));
    }
    assert!(completed > 0);
}
