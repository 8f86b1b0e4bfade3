//! Indexes that are appended to their files while the segment is active.

use trialog_base::mutant::Mutants;
use trialog_base::work::TimestampTarget;
use trialog_wire::batch::{batches, crc32c};
use trialog_wire::ids::{LogId, Offset};

use super::world::{World, batch};
use super::{fails_with, small};
use crate::instrumentation::{Mark, Mutant};
use crate::{LogConfig, StoreConfig};

const OFFSETS: &str = "t-0/00000000000000000000.index";
const TIMES: &str = "t-0/00000000000000000000.timeindex";
const SNAPSHOT: &str = "t-0/trialog-recovery";

/// Every batch but the first of a segment gets index entries, and four of them are flushed together. Every third seed uses the journal.
fn with_log(seed: u64, segment_bytes: u32, mutants: Mutants) -> (World, LogId) {
    let log = LogConfig {
        segment_bytes,
        index_interval_bytes: 0,
        ..LogConfig::default()
    };
    let config = StoreConfig {
        recovery_snapshot_bytes: 8192,
        reserve_bytes: 0,
        default_config: log.clone(),
        ..small()
    };
    let mut world = World::new(seed, config);
    world.mutants = mutants;
    if !seed.is_multiple_of(3) {
        world.bypass_journal();
    }
    world.start();
    let id = world.create("t", log);
    (world, id)
}

/// Appends batches of one record, whose timestamp is its offset plus 1000.
fn fill(world: &mut World, count: usize) {
    let id = world.find("t");
    for _ in 0..count {
        let end = world.contents(id).offsets.end.0;
        world.put(id, &batch(&["x".repeat(1000)], 1000 + end, None));
        world.sleep(20);
    }
}

fn filled(count: usize, mutants: Mutants) -> (World, LogId) {
    let (mut world, id) = with_log(1, 1 << 30, mutants);
    fill(&mut world, count);
    (world, id)
}

fn index_memory(world: &mut World) -> u64 {
    let id = world.find("t");
    world
        .contents(id)
        .active()
        .index
        .as_ref()
        .expect("active")
        .memory()
}

/// Stops, and compares all index files with the batches, whose timestamps must grow. A rollback may cost a batch its entries.
fn stop_and_check(world: &mut World, rollbacks: usize) {
    world.stop();
    let tree = world.disk.tree();
    for (name, content) in &tree {
        let Some(base) = name
            .strip_prefix("t-0/")
            .and_then(|name| name.strip_suffix(".log"))
        else {
            continue;
        };
        let (mut offsets, mut times, mut position) = (Vec::new(), Vec::new(), 0_u32);
        for (offset, batch) in (0_u32..).zip(batches(&content.clone().into())) {
            let header = batch.expect("complete").header;
            offsets.push([offset.to_be_bytes(), position.to_be_bytes()].concat());
            times.push(
                [
                    &header.max_timestamp.to_be_bytes()[..],
                    &offset.to_be_bytes(),
                ]
                .concat(),
            );
            position += header.size() as u32;
        }
        for (suffix, len, expected) in [("index", 8, offsets), ("timeindex", 12, times)] {
            let mut found = tree[&format!("t-0/{base}.{suffix}")].chunks(len);
            assert!(
                found.len() + 1 + rollbacks >= expected.len(),
                "{base}.{suffix} is short"
            );
            let mut expected = expected.iter();
            assert!(
                found.all(|entry| expected.any(|other| other == entry)),
                "{base}.{suffix} is wrong"
            );
        }
    }
}

#[test]
fn memory_and_the_reads_of_a_start_do_not_grow_with_the_segment() {
    for count in [100, 500] {
        let (mut world, _) = filled(count, Mutants::NONE);
        assert!(index_memory(&mut world) <= 4 * 24);
        assert!(world.disk.tree()[SNAPSHOT].len() < 300);
        world.restart(false);
        assert!(world.disk.bytes_read < 14_000, "{}", world.disk.bytes_read);
        assert!(index_memory(&mut world) <= 4 * 24);
        stop_and_check(&mut world, 0);
        world.disk.bytes_read = 0;
        world.start();
        assert!(world.disk.bytes_read < 2000, "{}", world.disk.bytes_read);
        assert_eq!(index_memory(&mut world), 24);
    }
}

#[test]
fn a_crash_soon_after_a_roll_does_not_scan_the_previous_segment() {
    let (mut world, id) = with_log(1, 100_000, Mutants::NONE);
    while world.contents(id).segments.len() == 1 {
        fill(&mut world, 1);
    }
    world.restart(false);
    assert!(world.disk.bytes_read < 5000, "{}", world.disk.bytes_read);
}

#[test]
fn lookups_find_omitted_entries_while_the_files_grow() {
    let (mut world, id) = with_log(1, 100_000, Mutants::NONE);
    for end in (20..200).step_by(20) {
        fill(&mut world, 20);
        for offset in (0..end).rev().step_by(7) {
            assert_eq!(
                world.read(id, offset).expect("readable").first,
                Offset(offset)
            );
            let found = world.look_up(id, TimestampTarget::AtLeast(1000 + offset));
            assert_eq!(found, Some((1000 + offset, offset)));
        }
    }
    assert!(world.marked(Mark::OmittedIndexEntriesRead) && !world.marked(Mark::IndexRebuilt));
}

#[test]
fn omitted_entries_count_towards_a_full_index() {
    let (mut world, id) = with_log(1, 1 << 30, Mutants::NONE);
    world.contents(id).config.segment_index_bytes = 20 * 12;
    fill(&mut world, 21);
    assert_eq!(world.contents(id).active().base, Offset(20));
}

#[test]
fn index_files_survive_crashes_truncations_and_full_disks() {
    disturb(Mutants::NONE);
    for mutant in [
        Mutant::OmitUnsyncedIndexEntries,
        Mutant::KeepOutdatedIndexEntries,
    ] {
        assert!(fails_with(mutant, disturb), "{mutant:?}");
    }
}

fn disturb(mutants: Mutants) {
    for seed in 0..36 {
        let (mut world, mut id) = with_log(seed, 30_000, mutants);
        let mut rollbacks = 0;
        for timestamp in 1000..1300 {
            let value = "x".repeat(world.draws.below(2000));
            world.put(id, &batch(&[value], timestamp, None));
            for _ in 0..world.draws.below(2 + seed as usize % 4 * 10) {
                world.step();
            }
            match world.draws.below(100) {
                0 => id = world.restart(false),
                1 | 2 => id = world.restart(true),
                3 => {
                    stop_and_check(&mut world, rollbacks);
                    world.start();
                    id = world.find("t");
                }
                4 => {
                    let end = world.contents(id).offsets.end.0 - world.draws.below(12) as i64;
                    world.call(|store, cx| store.truncate(cx, id, Offset(end.max(0))));
                    world.settle();
                }
                5 | 6 => {
                    rollbacks += 1;
                    world.disk.free_bytes = Some(world.draws.below(1000));
                    world.settle();
                    world.disk.free_bytes = None;
                    world.sleep(2000);
                }
                7..20 => world.sleep(100),
                _ => {}
            }
        }
        stop_and_check(&mut world, rollbacks);
    }
}

#[test]
fn a_rollback_during_a_flush_leaves_no_entries() {
    roll_back_during_flush(Mutants::NONE);
    assert!(fails_with(
        Mutant::FlushIndexOfUnsyncedBatches,
        roll_back_during_flush
    ));
}

fn roll_back_during_flush(mutants: Mutants) {
    let (mut world, id) = filled(10, mutants);
    for timestamp in 2000..2010 {
        world.put(id, &batch(&["x".repeat(100)], timestamp, None));
    }
    world.disk.delay_all();
    world.call(|store, cx| {
        store
            .logs
            .get_mut(id)
            .expect("there")
            .poll_snapshot(cx, &mut store.io)
    });
    world.settle();
    world.disk.free_bytes = Some(0);
    world.disk.release_late();
    world.settle();
    world.disk.free_bytes = None;
    world.sleep(2000);
    assert_eq!(world.contents(id).offsets.end, Offset(10));
    stop_and_check(&mut world, 1);
}

#[test]
fn a_seal_waits_for_a_flush() {
    roll_during_flush(Mutants::NONE);
    assert!(fails_with(Mutant::SealDuringIndexFlush, roll_during_flush));
}

fn roll_during_flush(mutants: Mutants) {
    let (mut world, id) = with_log(1, 30_000, mutants);
    fill(&mut world, 10);
    for timestamp in 2000.. {
        world.put(id, &batch(&["x".repeat(100)], timestamp, None));
        while world.contents(id).index_flush.is_none() && world.step() {}
        if world.contents(id).index_flush.is_some() {
            break;
        }
    }
    world.disk.delay_all();
    for timestamp in 3000..3030 {
        world.put(id, &batch(&["x".repeat(1000)], timestamp, None));
    }
    world.settle();
    world.disk.release_late();
    world.settle();
    stop_and_check(&mut world, 0);
}

#[test]
fn a_read_repairs_omitted_entries() {
    corrupt_omitted_entries(Mutants::NONE);
    assert!(fails_with(
        Mutant::TrustOmittedIndexEntries,
        corrupt_omitted_entries
    ));
}

fn corrupt_omitted_entries(mutants: Mutants) {
    let faults: [fn(&mut World); 4] = [
        |world| world.disk.corrupt(OFFSETS, |file| file[10 * 8 - 1] ^= 1),
        |world| world.disk.corrupt(OFFSETS, |file| file.truncate(16)),
        |world| world.disk.corrupt(TIMES, |file| file[..48].fill(0)),
        |world| world.disk.remove("t-0", &OFFSETS[4..]),
    ];
    for fault in faults {
        for appends in [0, 10] {
            let (mut world, id) = filled(40, mutants);
            fault(&mut world);
            fill(&mut world, appends);
            assert_eq!(world.read(id, 10).expect("readable").first, Offset(10));
            assert!(index_memory(&mut world) <= 4 * 24);
            stop_and_check(&mut world, 0);
        }
    }
}

#[test]
fn a_corrupt_batch_behind_an_omitted_entry_fails_its_read() {
    let (mut world, id) = filled(40, Mutants::NONE);
    world.disk.corrupt("t-0/00000000000000000000.log", |file| {
        let tenth = file.len() / 4;
        file[tenth + 100] ^= 1;
    });
    assert!(world.read(id, 10).is_err());
    assert!(world.store.view(id).expect("there").health.is_corrupt());
}

#[test]
fn recovery_notices_replaced_index_files() {
    replace_index_files(Mutants::NONE);
    assert!(fails_with(
        Mutant::TrustIndexFilesOfRecoverySnapshot,
        replace_index_files
    ));
}

fn replace_index_files(mutants: Mutants) {
    for (file, removed) in [(OFFSETS, 8), (TIMES, 12), (OFFSETS, 30 * 8)] {
        let (mut world, _) = filled(40, mutants);
        world.disk.corrupt(file, |file| drop(file.drain(..removed)));
        world.restart(false);
        stop_and_check(&mut world, 0);
    }
}

#[test]
fn a_recovery_snapshot_of_version_1_is_used_and_replaced() {
    let (mut world, id) = with_log(1, 1 << 30, Mutants::NONE);
    // With this interval the first snapshot has a complete index.
    world.config.recovery_snapshot_bytes = 400_000;
    assert_eq!(world.restart(false), id);
    // The first check for idle logs would take an earlier one.
    world.sleep(100);
    for timestamp in 0..100 {
        world.put(id, &batch(&["x".repeat(4000)], timestamp, None));
        world.settle();
    }
    world.disk.corrupt(SNAPSHOT, |file| {
        assert!(file.splice(..10, [0, 1]).eq([0, 2, 0, 0, 0, 0, 0, 0, 0, 0]));
        file.truncate(file.len() - 4);
        file.extend(crc32c(file).to_be_bytes());
    });
    world.config.recovery_snapshot_bytes = 8192;
    world.restart(false);
    assert!(world.disk.bytes_read < 20_000, "{}", world.disk.bytes_read);
    world.restart(false);
    assert!(world.marked(Mark::PartialIndexRecovered));
    stop_and_check(&mut world, 0);
}
