//! The store on a disk that may do whatever the boundary's contract allows.

mod base_offsets;
mod checkpoints;
mod cold;
mod compaction;
mod corrupt_batches;
mod damage;
mod decoders;
mod deletion;
mod directories;
mod full;
mod gaps;
mod held;
mod holes;
mod incarnations;
mod journal;
mod journal_loss;
mod journal_volume;
mod limits;
mod moved;
mod old_formats;
mod outdated_entries;
mod partial_indexes;
mod recovery;
mod rolling;
mod rules;
mod start_offset;
mod transactions;
mod truncation;
mod unlisted_logs;
mod world;
mod writeback;

use proptest::prelude::*;
use trialog_base::io::{LogDirBoot, Name};
use trialog_base::mutant::Mutants;
use trialog_base::work::TimestampTarget;
use trialog_wire::ids::{DirId, LogId, Offset, PartitionIndex};

use self::world::{META, ROOT, World, batch, boot, topic_id};
use crate::format::checkpoint::encode_partition_metadata;
use crate::instrumentation::{Mark, Mutant};
use crate::{LogConfig, LogEvent, LogStore, NewLog, ReadError, StoreConfig};

fn small() -> StoreConfig {
    StoreConfig {
        hot_bytes: 4000,
        cold_bytes: 20_000,
        cold_files: 2,
        concurrency: 2,
        journal_file_bytes: 8000,
        journal_bypass_bytes: 1000,
        ..StoreConfig::default()
    }
}

fn small_log() -> LogConfig {
    LogConfig {
        segment_bytes: 2000,
        index_interval_bytes: 200,
        ..LogConfig::default()
    }
}

fn values(from: usize, count: usize) -> Vec<String> {
    (from..from + count)
        .map(|n| format!("value {n} {}", "x".repeat(n * 7 % 60)))
        .collect()
}

/// Values whose batches span sectors.
fn long_values(from: usize, count: usize) -> Vec<String> {
    (from..from + count)
        .map(|n| format!("value {n} {}", "x".repeat(n * 37 % 400)))
        .collect()
}

/// A world with the empty log `t`.
fn with_log(seed: u64) -> (World, LogId) {
    let mut world = World::new(seed, small());
    world.start();
    let id = world.create("t", small_log());
    (world, id)
}

/// A world with the log `t` of `count` records, settled.
fn world_with(seed: u64, count: usize) -> World {
    let (mut world, id) = with_log(seed);
    for n in (0..count).step_by(2) {
        let records = values(n, 2.min(count - n));
        world.put(id, &batch(&records, 1000 + n as i64, None));
        for _ in 0..4 {
            world.step();
        }
    }
    world.settle();
    world
}

#[test]
fn what_is_appended_is_durable_and_read_back() {
    for seed in 0..20 {
        let mut world = world_with(seed, 100);
        let id = world.find("t");
        assert_eq!(world.acknowledged(id), 100);
        assert!(world.marked(Mark::SegmentRolled));
        assert!(world.marked(Mark::FrontierRotated));
        assert_eq!(world.values(id), values(0, 100));
        for from in [0, 1, 17, 63, 99] {
            let records = world.read(id, from).expect("readable");
            assert!(records.first <= Offset(from) && records.next > Offset(from));
        }
        assert_eq!(
            world.read(id, 101),
            Err(ReadError::OutOfRange {
                start: Offset(0),
                end: Offset(100)
            })
        );
    }
}

#[test]
fn a_clean_stop_is_trusted_and_leaves_kafkas_files() {
    for seed in 0..20 {
        let mut world = world_with(seed, 100);
        world.stop();
        let tree = world.disk.tree();
        assert_eq!(
            tree[".kafka_cleanshutdown"],
            b"{\"version\":0,\"brokerEpoch\":5}"
        );
        assert!(
            !tree.keys().any(|name| name.contains("journal")),
            "{:?}",
            tree.keys()
        );
        assert!(tree.contains_key("t-0/00000000000000000000.index"));
        assert!(tree.contains_key("t-0/00000000000000000100.snapshot"));
        let points = String::from_utf8(tree["recovery-point-offset-checkpoint"].clone());
        assert!(points.expect("text").contains("\nt 0 100\n"));
        for name in tree
            .keys()
            .filter(|name| name.ends_with(".log") && name.starts_with("t-0"))
        {
            let base = name.trim_end_matches(".log");
            assert!(tree.contains_key(&format!("{base}.timeindex")), "{base}");
        }
        world.events.clear();
        world.start();
        assert!(world.marked(Mark::CleanStart));
        assert!(!world.marked(Mark::IndexRebuilt));
        let id = world.find("t");
        assert_eq!(world.acknowledged(id), 100);
        assert_eq!(world.values(id), values(0, 100));
        world.put(id, &batch(&values(100, 3), 5, None));
        world.settle();
        assert_eq!(world.values(id), values(0, 103));
    }
}

#[test]
fn a_killed_process_loses_nothing_that_was_written() {
    for seed in 0..50 {
        let mut world = world_with(seed, 60);
        let id = world.restart(false);
        assert_eq!(world.values(id), values(0, 60));
        assert_eq!(world.acknowledged(id), 60, "seed {seed}");
    }
}

/// Restarts repeatedly, with power losses at any step. All records that were reported as durable must survive, in order and without gaps.
fn power_cuts(seed: u64, mutants: Mutants) -> Result<(), String> {
    let mut world = World::new(seed, small());
    world.mutants = mutants;
    let mut accepted: Vec<String> = Vec::new();
    let mut durable = 0;
    let mut exists = false;
    for incarnation in 0..6 {
        world.call(LogStore::start);
        let mut left = 20 + world.draws.below(600);
        let mut id = None;
        while left > 0 {
            left -= 1;
            if !world.step() && id.is_some() && left.is_multiple_of(3) {
                left = left.min(60);
            }
            if let Some(LogEvent::Fatal(message)) = world
                .reported
                .iter()
                .find(|n| matches!(n, LogEvent::Fatal(_)))
            {
                return Err(message.clone());
            }
            for event in &world.reported {
                if let LogEvent::Offline(_, message) = event {
                    return Err(message.clone());
                }
            }
            let all = world.reported.contains(&LogEvent::AllOpened);
            let known = world
                .store
                .find(world::topic_id("t"), trialog_wire::ids::PartitionIndex(0));
            if all && known.is_none() {
                if exists {
                    return Err("the log is gone".to_owned());
                }
                accepted.clear();
                world.begin_create("t", small_log());
            }
            let Some(log) = known else { continue };
            let Some(view) = world.store.view(log).filter(|view| view.health.is_online()) else {
                continue;
            };
            exists |= world.reported.contains(&LogEvent::Opened(log));
            if id != Some(log) {
                id = Some(log);
                let (end, now_durable) = (view.end.0 as usize, view.acknowledged.0 as usize);
                if end < durable {
                    return Err(format!(
                        "incarnation {incarnation}: {durable} were durable, {end} are there"
                    ));
                }
                if now_durable > end || end > accepted.len() {
                    return Err(format!(
                        "life {incarnation}: {end} of {} are there",
                        accepted.len()
                    ));
                }
                accepted.truncate(end);
            }
            durable = durable.max(
                world
                    .store
                    .view(log)
                    .map_or(0, |v| v.acknowledged.0 as usize),
            );
            if world.draws.one_in(3) {
                let count = 1 + world.draws.below(4);
                let records = long_values(accepted.len() + incarnation * 1000, count);
                let done = world
                    .append(log, &batch(&records, 5, None))
                    .map_err(|e| e.to_string())?;
                if done.base.0 as usize != accepted.len() {
                    return Err(format!(
                        "offset {} for record {}",
                        done.base,
                        accepted.len()
                    ));
                }
                accepted.extend(records);
            }
            durable = durable.max(
                world
                    .store
                    .view(log)
                    .map_or(0, |v| v.acknowledged.0 as usize),
            );
        }
        let power = !world.draws.one_in(4);
        if world.draws.one_in(5) && exists {
            world.settle();
            world.stop();
        } else {
            world.crash(power);
        }
    }
    world.start();
    if !exists {
        return Ok(());
    }
    let offline = world.reported.iter().find_map(|event| match event {
        LogEvent::Offline(_, message) | LogEvent::Fatal(message) => Some(message.clone()),
        _ => None,
    });
    if let Some(message) = offline {
        return Err(message);
    }
    let Some(id) = world
        .store
        .find(world::topic_id("t"), trialog_wire::ids::PartitionIndex(0))
    else {
        return Err("the log is gone".to_owned());
    };
    let end = world.store.view(id).map_or(0, |view| view.end.0 as usize);
    if end < durable || end > accepted.len() {
        return Err(format!("{end} are there, {durable} were durable"));
    }
    accepted.truncate(end);
    let there = world.values(id);
    if there != accepted {
        return Err("the records are not those that were appended".to_owned());
    }
    Ok(())
}

#[test]
fn nothing_durable_is_lost_in_power_cuts() {
    for seed in 0..100 {
        if let Err(message) = power_cuts(seed, Mutants::NONE) {
            panic!("seed {seed}: {message}");
        }
    }
}

/// Seeds until a broken rule shows.
fn seeds_to_find(mutant: Mutant) -> Option<u64> {
    (0..400).find(|seed| {
        std::panic::catch_unwind(|| power_cuts(*seed, Mutants::only(mutant)))
            .map_or(true, |verdict| verdict.is_err())
    })
}

/// Whether `scenario` fails with this mutant.
fn fails_with(mutant: Mutant, scenario: fn(Mutants)) -> bool {
    std::panic::catch_unwind(|| scenario(Mutants::only(mutant))).is_err()
}

#[test]
fn broken_rules_are_found() {
    for mutant in [
        Mutant::AckBeforeSync,
        Mutant::ForgetDirectorySync,
        Mutant::SkipTornTailCheck,
    ] {
        assert!(seeds_to_find(mutant).is_some(), "{mutant:?}");
    }
}

#[test]
fn corruption_below_the_frontier_takes_the_partition_offline_and_names_the_position() {
    let mut world = world_with(3, 60);
    world.write_back();
    world.crash(true);
    world
        .disk
        .corrupt("t-0/00000000000000000000.log", |bytes| bytes[100] ^= 1);
    let last = world
        .disk
        .tree()
        .keys()
        .rfind(|name| name.starts_with("t-0/") && name.ends_with(".log"))
        .cloned()
        .expect("there");
    world.disk.corrupt(&last, |bytes| bytes[90] ^= 1);
    world.start();
    let id = world.find("t");
    let view = world.store.view(id).expect("there");
    let message = view.health.offline_cause().expect("offline").to_owned();
    assert!(message.contains(".log is damaged at byte"), "{message}");
    assert!(
        message.contains("trialog recover --partitions"),
        "{message}"
    );
    assert!(world.marked(Mark::RotDetected));
    // It stays known and offline over a clean stop: no marker is written.
    world.stop();
    assert!(!world.disk.tree().contains_key(".kafka_cleanshutdown"));
    world.start();
    let id = world.find("t");
    assert!(world.store.view(id).expect("there").health.is_offline());
}

#[test]
fn producers_survive_a_clean_stop_and_a_crash() {
    for seed in 0..20 {
        let (mut world, id) = with_log(seed);
        let sent = |n: i32| batch(&values(n as usize, 2), 2_000_000, Some((9, 1, n)));
        for n in (0..60).step_by(2) {
            world.put(id, &sent(n));
        }
        world.settle();
        for clean in [true, false] {
            if clean {
                world.stop();
            } else {
                world.crash(true);
            }
            world.start();
            let id = world.find("t");
            let again = world.append(id, &sent(58)).expect("answered");
            assert!(again.duplicate);
            assert_eq!((again.base, again.last), (Offset(58), Offset(59)));
            assert_eq!(world.append(id, &sent(62)).map_err(|e| e.code()), Err(45));
            assert_eq!(world.store.view(id).expect("there").end, Offset(60));
        }
        world.mutants = Mutants::only(Mutant::ForgetProducerState);
        let id = world.restart(true);
        assert!(!world.append(id, &sent(58)).expect("taken").duplicate);
    }
}

#[test]
fn lookups_by_timestamp_find_the_first_record() {
    let mut world = world_with(5, 100);
    for restart in [false, true] {
        if restart {
            world.stop();
            world.start();
        }
        let id = world.find("t");
        let mut look_up = |target| world.look_up(id, target);
        for n in 0..50 {
            let first = (1000 + 2 * n, 2 * n);
            assert_eq!(look_up(TimestampTarget::AtLeast(1000 + 2 * n)), Some(first));
            assert_eq!(look_up(TimestampTarget::AtLeast(999 + 2 * n)), Some(first));
        }
        assert_eq!(look_up(TimestampTarget::AtLeast(1099)), None);
        assert_eq!(look_up(TimestampTarget::Max), Some((1098, 98)));
    }
}

#[test]
fn a_log_of_no_topic_is_set_aside_and_stays() {
    set_a_log_aside(Mutants::NONE);
    assert!(fails_with(Mutant::DeleteStray, set_a_log_aside));
}

fn set_a_log_aside(mutants: Mutants) {
    let mut world = world_with(5, 100);
    world.mutants = mutants;
    let log = "t-0/00000000000000000000.log";
    let content = world.disk.tree()[log].clone();
    let id = world.find("t");
    world.call(|store, cx| store.set_aside(cx, id));
    world.settle();
    assert!(world.reported.contains(&LogEvent::Deleted(id)));
    for _ in 0..2 {
        world.sleep(600_000);
        let tree = world.disk.tree();
        let aside = tree
            .iter()
            .find(|(name, _)| name.contains("-stray/") && name.ends_with("00000.log"));
        let (name, kept) = aside.expect("set aside");
        assert!(name.starts_with("t-0."), "{name}");
        assert_eq!(*kept, content);
        world.crash(true);
        world.start();
    }
    let again = world.create("t", small_log());
    world.put(again, &batch(&values(0, 2), 5, None));
}

/// The metadata log takes its properties from the node's configuration, not from a topic.
#[test]
fn the_metadata_log_is_trimmed_in_every_incarnation() {
    let mut config = small();
    config.metadata_config = small_log();
    let mut world = World::new(5, config);
    for incarnation in 0..3_i64 {
        world.start();
        let id = world.find_metadata();
        for nth in 0..100 {
            world.put(id, &batch(&values(nth, 1), 5, None));
            world.settle();
        }
        let view = world.store.view(id).expect("there");
        let (start, end) = (view.start, view.end);
        assert_eq!(end, Offset(100 * (incarnation + 1)));
        world.store.note_high_watermark(id, end);
        world
            .call(|store, cx| store.delete_records(cx, id, end))
            .expect("taken");
        let before = world.store.view(id).expect("there").size_bytes();
        world.sleep(600_001);
        let view = world.store.view(id).expect("there");
        assert!(
            view.start > start && view.size_bytes() < before / 2,
            "life {incarnation}: {} of {before} bytes",
            view.size_bytes()
        );
        world.crash(true);
    }
}

/// A world with a second log directory, whose logs go out of service one by one if it fails; it is not started.
fn world_with_two_directories(seed: u64) -> (World, DirId) {
    let config = StoreConfig {
        fenced_logs: 1,
        ..small()
    };
    let mut world = World::new(seed, config.clone());
    let other = DirId(ROOT.0 + 1);
    world.disk.add_root("other", other);
    let meta = String::from_utf8_lossy(META).replace("AAAAAQ", "AAAAAg");
    world.disk.put("other/meta.properties", meta.as_bytes());
    let mut boot = boot();
    boot.log_dirs.push(LogDirBoot {
        dir: other,
        path: "/other".to_owned(),
        fingerprint: 0,
        created_ns: 0,
        copied: false,
    });
    world.store = LogStore::new(config, &boot);
    (world, other)
}

#[test]
fn a_loosely_flushed_log_does_not_wait_for_syncs() {
    let mut world = World::new(5, small());
    world.start();
    let config = LogConfig {
        flush_messages: Some(10),
        ..small_log()
    };
    let id = world.create("t", config);
    world.put(id, &batch(&values(0, 2), 5, None));
    world.settle(); // the epoch is written down
    let before = world.disk.syncs;
    world.put(id, &batch(&values(2, 2), 5, None));
    world.settle();
    assert_eq!(world.acknowledged(id), 4);
    assert_eq!(world.disk.syncs, before);
    world.put(id, &batch(&values(4, 6), 5, None));
    world.settle();
    assert!(world.disk.syncs > before);
}

#[test]
fn leftovers_of_interrupted_operations_are_tidied() {
    let mut world = world_with(5, 40);
    world.crash(true);
    for leftover in [
        "t-0/00000000000000000900.log.deleted",
        "t-0/00000000000000000000.log.cleaned",
        "t-0/leader-epoch-checkpoint.tmp",
        "t-0/00000000000000000900.index",
        "gone-0.0123456789abcdef-delete/00000000000000000000.log",
        "half-0/00000000000000000000.log",
    ] {
        world.disk.put(leftover, b"");
    }
    world.disk.put("t-0/quorum-state", b"kept");
    world.start();
    let id = world.find("t");
    assert_eq!(world.values(id), values(0, 40));
    let tree = world.disk.tree();
    for gone in [
        ".log.deleted",
        ".cleaned",
        ".tmp",
        "00900.index",
        "-delete",
        "half-0",
    ] {
        assert!(!tree.keys().any(|name| name.contains(gone)), "{gone}");
    }
    assert_eq!(tree["t-0/quorum-state"], b"kept");
}

#[test]
fn files_of_other_components_are_replaced_atomically() {
    let mut world = World::new(5, small());
    world.start();
    let id = world.find_metadata();
    let name = Name::new("quorum-state").expect("a name");
    let read = world.call(|store, cx| store.read_file(cx, id, name.clone()));
    world.settle();
    assert!(world.reported.contains(&LogEvent::FileRead(read, Ok(None))));
    let write = world.call(|store, cx| store.replace_file(cx, id, name.clone(), "state".into()));
    world.settle();
    assert!(
        world
            .reported
            .contains(&LogEvent::FileReplaced(write, Ok(())))
    );
    world.crash(true);
    world.start();
    let id = world.find_metadata();
    let read = world.call(|store, cx| store.read_file(cx, id, name));
    world.settle();
    assert!(
        world
            .reported
            .contains(&LogEvent::FileRead(read, Ok(Some("state".into()))))
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    /// A vector of values beside the log, over appends, restarts and kills.
    #[test]
    fn the_log_is_a_vector(seed in any::<u64>(), moves in prop::collection::vec((0..10_u8, 1..6_usize), 1..60)) {
        let mut world = World::new(seed, small());
        world.start();
        world.create("t", small_log());
        let mut model: Vec<String> = Vec::new();
        for (what, count) in moves {
            let id = world.find("t");
            match what {
                0 => { world.stop(); world.start(); }
                1 => { world.settle(); world.crash(true); world.start(); }
                2 => prop_assert_eq!(&world.values(id), &model),
                _ => {
                    let records = values(model.len(), count);
                    let done = world.put(id, &batch(&records, 5, None));
                    prop_assert_eq!(done.base.0 as usize, model.len());
                    model.extend(records);
                    for _ in 0..count { world.step(); }
                    if what == 3 { world.settle(); }
                }
            }
            if what < 2 {
                let id = world.find("t");
                prop_assert_eq!(&world.values(id), &model);
            } else if what == 9 {
                world.settle();
            }
        }
    }
}
