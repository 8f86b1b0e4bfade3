//! Corruption that the store finds while it serves: indexes are rebuilt, and reads fail.

use trialog_base::mutant::Mutants;
use trialog_base::work::TimestampTarget;
use trialog_wire::ids::{LogId, NodeId, Offset};

use super::world::World;
use super::{batch, small_log, values};
use crate::format::checkpoint::CheckpointKind;
use crate::instrumentation::{Mark, Mutant};
use crate::{LogEvent, ReadError, StoreConfig};

const RECORDS: usize = 100;

/// As [`super::world_with`]; after a restart, too, the indexes are as dense as the topic's.
fn world_with(seed: u64, count: usize) -> World {
    let mut world = super::world_with(seed, count);
    world.config.default_config = small_log();
    world
}

/// The names of the files of `t-0` that end with `suffix`, in order.
fn files(world: &World, suffix: &str) -> Vec<String> {
    let tree = world.disk.tree();
    let ours = |name: &&String| name.starts_with("t-0/") && name.ends_with(suffix);
    tree.keys().filter(ours).cloned().collect()
}

/// Every lookup by time is right: record `n` has the timestamp `1000 + n`, rounded down to its batch of two.
fn assert_lookups(world: &mut World, id: LogId) {
    let mut look_up = |target| world.look_up(id, target);
    for n in 0..RECORDS as i64 / 2 {
        let found = look_up(TimestampTarget::AtLeast(999 + 2 * n));
        assert_eq!(found, Some((1000 + 2 * n, 2 * n)));
    }
    assert_eq!(look_up(TimestampTarget::AtLeast(1099)), None);
    assert_eq!(look_up(TimestampTarget::Max), Some((1098, 98)));
}

#[test]
fn missing_and_wrong_indexes_are_rebuilt_on_disk() {
    for (seed, clean, lookups_first) in [
        (3, true, true),
        (4, true, false),
        (5, false, true),
        (6, false, false),
    ] {
        let mut world = world_with(seed, RECORDS);
        world.stop();
        let sound = world.disk.tree();
        let indexes = files(&world, "index");
        for (n, index) in indexes.iter().enumerate() {
            match n % 6 {
                0 => world.disk.remove("t-0", index.trim_start_matches("t-0/")),
                1 => world.disk.corrupt(index, |bytes| bytes.push(7)),
                2 => world
                    .disk
                    .corrupt(index, |bytes| bytes.iter_mut().for_each(|b| *b = 0xff)),
                3 => world.disk.corrupt(index, |bytes| *bytes = vec![0xa5; 240]),
                4 => world.disk.corrupt(index, Vec::clear),
                _ => {}
            }
        }
        if !clean {
            world.disk.remove("", ".kafka_cleanshutdown");
        }
        world.events.clear();
        world.start();
        let id = world.find("t");
        if lookups_first {
            assert_lookups(&mut world, id);
        }
        assert_eq!(world.values(id), values(0, RECORDS));
        assert_lookups(&mut world, id);
        assert!(world.marked(Mark::IndexRebuilt));
        // A power cut right after finds them durable.
        world.crash(true);
        let tree = world.disk.tree();
        let rolled = indexes.len() - 2;
        for index in &indexes[..rolled] {
            // An empty offset index is slow, but not wrong.
            if !(tree[index].is_empty() && index.ends_with(".index")) {
                assert_eq!(tree[index], sound[index], "{index}");
            }
        }
        world.start();
        let id = world.find("t");
        assert_lookups(&mut world, id);
    }
}

#[test]
fn an_index_that_leads_astray_is_rebuilt() {
    for seed in 0..10 {
        let mut world = world_with(seed, RECORDS);
        world.stop();
        let sound = world.disk.tree();
        let index = files(&world, ".index").swap_remove(0);
        assert!(sound[&index].len() >= 16, "{} bytes", sound[&index].len());
        world.disk.corrupt(&index, |bytes| match seed % 2 {
            // Positions in the middle of batches.
            0 => bytes
                .chunks_mut(8)
                .for_each(|entry| entry[7] = entry[7].wrapping_add(5)),
            // Positions of later batches.
            _ => {
                for at in 1..bytes.len() / 8 {
                    bytes.copy_within(8 * at + 4..8 * at + 8, 8 * at - 4);
                }
                bytes.truncate(bytes.len() - 8);
            }
        });
        world.start();
        let id = world.find("t");
        assert!(!world.marked(Mark::IndexRebuilt));
        for from in (0..20).rev() {
            let records = world.read(id, from).expect("readable");
            assert!(records.first.0 <= from && from < records.next.0, "{from}");
        }
        assert!(world.marked(Mark::IndexRebuilt));
        assert_eq!(world.values(id), values(0, RECORDS));
        world.stop();
        assert_eq!(world.disk.tree()[&index], sound[&index]);
    }
}

#[test]
fn corruption_in_an_old_segment_is_not_served() {
    let mut world = world_with(3, RECORDS);
    world.stop();
    world
        .disk
        .corrupt("t-0/00000000000000000000.log", |bytes| bytes[70] ^= 1);
    world.start();
    let id = world.find("t");
    assert!(world.read(id, 99).is_ok());
    let error = world.read(id, 0).expect_err("damaged");
    let ReadError::Damaged(message) = &error else {
        panic!("{error:?}");
    };
    assert_eq!(error.code(), 56);
    for part in [
        "t-0/00000000000000000000.log is damaged at byte 0",
        "offset 0",
        "CRC mismatch",
        "trialog recover --partitions",
    ] {
        assert!(message.contains(part), "{message}");
    }
    assert!(world.marked(Mark::RotDetected));
    assert!(world.read(id, 99).is_ok());
    world.stop();
    world.start();
    let id = world.find("t");
    assert!(world.read(id, 99).is_ok());
    assert!(matches!(world.read(id, 0), Err(ReadError::Damaged(_))));
}

#[test]
fn no_cache_serves_a_batch_that_the_scrubber_has_found_corrupt() {
    fn scenario(mutants: Mutants, is_in_tail: bool) {
        let config = StoreConfig {
            scrub_period_ms: 100,
            ..super::small()
        };
        let mut world = World::new(3, config);
        world.mutants = mutants;
        world.start();
        let id = world.create("t", small_log());
        let count = if is_in_tail { 20 } else { 200 };
        for n in (0..count).step_by(2) {
            world.put(id, &batch(&values(n, 2), 1000, None));
            world.settle();
        }
        world.write_back();
        assert!(world.read(id, 0).is_ok());
        assert_eq!(world.contents(id).tail.covers(Offset(0)), is_in_tail);
        (world.disk).corrupt("t-0/00000000000000000000.log", |bytes| bytes[70] ^= 1);
        (0..300).for_each(|_| world.sleep(10));
        assert!(world.marked(Mark::RotDetected));
        assert!(matches!(world.read(id, 0), Err(ReadError::Damaged(_))));
        assert!(world.read(id, count as i64 - 1).is_ok());
    }
    let scenarios: [fn(Mutants); 2] = [|with| scenario(with, false), |with| scenario(with, true)];
    for scenario in scenarios {
        scenario(Mutants::NONE);
        assert!(super::fails_with(Mutant::ServeCachedCorruptBatch, scenario));
    }
}

#[test]
fn a_read_after_uncaching_finds_corruption_that_a_cache_had_hidden() {
    fn scenario(mutants: Mutants, is_in_tail: bool) {
        let mut world = World::new(3, super::small());
        world.mutants = mutants;
        world.start();
        let id = world.create("t", small_log());
        let count = if is_in_tail { 20 } else { 200 };
        for n in (0..count).step_by(2) {
            world.put(id, &batch(&values(n, 2), 1000, None));
            world.settle();
        }
        world.write_back();
        assert!(world.read(id, 0).is_ok());
        assert_eq!(world.contents(id).tail.covers(Offset(0)), is_in_tail);
        (world.disk).corrupt("t-0/00000000000000000000.log", |bytes| bytes[70] ^= 1);
        assert!(world.read(id, 0).is_ok());
        world.call(|store, cx| store.uncache_from(cx, id, Offset(0)));
        assert!(matches!(world.read(id, 0), Err(ReadError::Damaged(_))));
    }
    let scenarios: [fn(Mutants); 2] = [|with| scenario(with, false), |with| scenario(with, true)];
    for scenario in scenarios {
        scenario(Mutants::NONE);
        assert!(super::fails_with(Mutant::ServeCachedCorruptBatch, scenario));
    }
}

#[test]
fn a_segment_that_lost_its_end_or_its_file_fails_its_reads() {
    for gone in [false, true] {
        let mut world = world_with(3, RECORDS);
        world.stop();
        world.start();
        let id = world.find("t");
        let file = "00000000000000000000.log";
        if gone {
            world.disk.remove("t-0", file);
        } else {
            world
                .disk
                .corrupt(&format!("t-0/{file}"), |bytes| bytes.truncate(100));
        }
        let error = world.read(id, 2).expect_err("damaged");
        assert!(
            matches!(&error, ReadError::Damaged(m) if m.contains(file)),
            "{error:?}"
        );
        assert!(
            world
                .store
                .view(id)
                .expect("there")
                .health
                .has_failed_read()
        );
    }
}

#[test]
fn a_read_that_fails_is_reported_for_its_log_and_no_other() {
    let mut world = world_with(3, RECORDS);
    let other = world.create("o", small_log());
    world.put(other, &super::batch(&values(0, 2), 5, None));
    world.settle();
    world.stop();
    world.start();
    let (id, other) = (world.find("t"), world.find("o"));
    // Not the index of the active segment: that is in memory.
    world.disk.fail_read = true;
    let error = world.read(id, 99).expect_err("unreadable");
    assert!(
        matches!(&error, ReadError::Damaged(m) if m.contains("reported an error")),
        "{error:?}"
    );
    assert!(
        world
            .store
            .view(id)
            .expect("there")
            .health
            .has_failed_read()
    );
    assert!(!world.store.view(other).expect("there").health.is_corrupt());
    assert!(world.store.directory_online(0));
    assert!(world.read(other, 0).is_ok());
}

#[test]
fn a_stop_or_a_deletion_cancels_a_rebuild() {
    for seed in 0..40 {
        let mut world = world_with(seed, RECORDS);
        world.stop();
        for index in files(&world, "index") {
            world.disk.corrupt(&index, |bytes| *bytes = vec![0xa5; 240]);
        }
        world.start();
        let id = world.find("t");
        for from in [0, 20, 40] {
            let read = crate::Read {
                from: trialog_wire::ids::Offset(from),
                max_bytes: 1 << 20,
                below: trialog_wire::ids::Offset(RECORDS as i64),
                at_least_one: true,
                skips_empty: false,
                component: trialog_base::io::Component::Api,
                block_bytes_max: u32::MAX,
                is_direct: false,
            };
            let _ = world.call(|store, cx| store.read(cx, id, read));
        }
        for _ in 0..seed {
            world.step();
        }
        if seed % 2 == 0 {
            world.call(|store, cx| store.delete(cx, id));
            world.settle();
            assert!(world.reported.contains(&LogEvent::Deleted(id)));
            world.stop();
        } else {
            world.stop();
            world.start();
            let id = world.find("t");
            assert_eq!(world.values(id), values(0, RECORDS));
        }
    }
}

/// The synced offset of an offline log is still known after the journal files that proved it are reused.
#[test]
fn damage_that_is_found_while_it_serves_is_no_torn_tail_later() {
    goes_offline_and_rotates(Mutants::NONE);
    assert!(super::fails_with(
        Mutant::ForgetSyncedWhenOffline,
        goes_offline_and_rotates
    ));
}

fn goes_offline_and_rotates(mutants: Mutants) {
    for seed in 0..12 {
        let config = StoreConfig {
            hot_bytes: 0,
            ..super::small()
        };
        let mut world = World::new(seed, config);
        world.mutants = mutants;
        world.start();
        let id = world.create("t", small_log());
        let put = |world: &mut World, n: u64| {
            world.put(id, &batch(&values((seed + n) as usize, 1), 1000, None));
            world.settle();
        };
        (0..40).for_each(|n| put(&mut world, n));
        let segments = world.store.view(id).expect("there").segments;
        while world.store.view(id).expect("there").segments == segments {
            put(&mut world, 40);
        }
        // The last batch before the roll: no checkpoint may have it yet.
        let sealed = files(&world, ".log").into_iter().rev().nth(1);
        let sealed = sealed.expect("a sealed segment");
        world.disk.corrupt(&sealed, |bytes| {
            let last = bytes.len() - 1;
            bytes[last] ^= 1;
        });
        let before = world.store.view(id).expect("there").end;
        assert!(world.read(id, before.0 - 2).is_err());
        world.call(|store, cx| store.start_repair(cx, id, NodeId(2)));
        let offline = |world: &World, id| world.store.view(id).expect("there").health.is_offline();
        assert!(offline(&world, id));
        // Journal files come and go.
        let other = world.create("u", small_log());
        for n in 0..40 {
            world.put(other, &batch(&values(n, 1), 1000, None));
            world.settle();
        }
        assert!(world.marked(Mark::FrontierRotated));
        for power in [true, false] {
            world.crash(power);
            // A length marker would prove the sync too.
            for marker in files(&world, "")
                .iter()
                .filter(|name| name.contains("trialog-length-"))
            {
                world.disk.remove("t-0", &marker["t-0/".len()..]);
            }
            world.events.clear();
            world.start();
            let id = world.find("t");
            // The corruption is below the start of recovery, or recovery detects it. Either way nothing is truncated.
            let end = world.store.view(id).expect("there").end;
            assert!(offline(&world, id) || end == before, "seed {seed}");
            assert!(!world.marked(Mark::TornTailCut), "seed {seed}");
        }
    }
}

/// The marks in a journal file may be the only proof that records were synced.
#[test]
fn a_journal_file_stays_until_a_checkpoint_says_as_much() {
    corrupts_while_journal_files_rotate(Mutants::NONE);
    assert!(super::fails_with(
        Mutant::RetireFrontierTooSoon,
        corrupts_while_journal_files_rotate
    ));
}

fn corrupts_while_journal_files_rotate(mutants: Mutants) {
    let mut corrupted = 0;
    for seed in 0..400 {
        let config = StoreConfig {
            journal_file_bytes: 100,
            journal_bypass_bytes: 0,
            hot_bytes: 100,
            ..super::small()
        };
        let mut world = World::new(seed, config);
        world.mutants = mutants;
        world.start();
        let (busy, quiet) = (
            world.create("t", small_log()),
            world.create("u", small_log()),
        );
        let one = |n: usize| batch(&values(n, 1), 1000, None);
        // Where each batch of the quiet log begins, and how much of it was durable after which round.
        let (mut begins, mut size) = (Vec::new(), 0);
        let mut rounds: Vec<(i64, i64)> = Vec::new();
        for n in 0..100 + world.draws.below(100) {
            if world.draws.one_in(3) {
                world.put(busy, &one(n));
            }
            if world.draws.one_in(25) && begins.len() < 15 {
                let sent = one(0);
                begins.push(size);
                size += sent.len();
                world.put(quiet, &sent);
            }
            if world.draws.one_in(20) {
                let kind = CheckpointKind::RecoveryPoints;
                world.call(|store, cx| {
                    store.dirs[0].write_checkpoint(cx, &mut store.io, &mut store.logs, kind, None)
                });
            }
            world.step();
            let round = world.acknowledged(busy) + world.acknowledged(quiet);
            if rounds.last().is_none_or(|(last, _)| *last != round) {
                rounds.push((round, world.acknowledged(quiet)));
            }
        }
        // A later round's record must say that a round is over.
        let proven = rounds.iter().rev().nth(2).map_or(0, |(_, end)| *end);
        world.crash(true);
        let Some(last) = (proven as usize).checked_sub(1) else {
            continue;
        };
        world.disk.corrupt("u-0/00000000000000000000.log", |bytes| {
            bytes[begins[last] + 70] ^= 1;
        });
        world.start();
        let view = world.store.view(world.find("u")).expect("there");
        assert!(
            !view.health.is_online(),
            "seed {seed}: cut at {} of {proven}",
            view.end
        );
        corrupted += 1;
    }
    assert!(corrupted > 100, "{corrupted}");
}

#[test]
fn a_checkpointed_batch_with_an_unknown_leader_epoch_is_corrupt() {
    fn scenario(mutants: Mutants) {
        let mut world = world_with(3, 2);
        world.stop();
        // The last byte of the epoch, which the CRC does not cover.
        world
            .disk
            .corrupt("t-0/00000000000000000000.log", |bytes| bytes[15] ^= 4);
        world.mutants = mutants;
        world.start();
        let id = world.find("t");
        assert!(matches!(world.read(id, 0), Err(ReadError::Offline(_))));
    }
    scenario(Mutants::NONE);
    assert!(super::fails_with(Mutant::AdoptUnknownEpoch, scenario));
}

#[test]
fn a_producer_snapshot_reveals_the_loss_of_the_only_segment() {
    fn scenario(mutants: Mutants) {
        let (mut world, id) = super::with_log(1);
        let snapshot = world.contents(id).producer_snapshot();
        world.crash(true);
        // Retention has deleted the offsets below 2, and no checkpoint has the log yet.
        world
            .disk
            .put("t-0/00000000000000000002.snapshot", &snapshot);
        world.disk.remove("t-0", "00000000000000000000.log");
        world.mutants = mutants;
        for _ in 0..2 {
            let id = world.restart(true);
            let message = world.store.view(id).expect("there").health.offline_cause();
            assert!(message.is_some_and(|message| message.contains("has no segment")));
        }
    }
    scenario(Mutants::NONE);
    assert!(super::fails_with(Mutant::RecreateLostOnlySegment, scenario));
}
