//! The journal in `trialog.journal.dir`.

use std::collections::BTreeMap;

use trialog_base::io::{Boot, JournalDirBoot};
use trialog_base::mutant::Mutants;
use trialog_wire::ids::DirId;

use super::journal::append;
use super::world::{META, World, boot};
use super::{fails_with, values};
use crate::format::journal_link;
use crate::{DiskUsage, LogConfig, LogEvent, LogStore, Mutant, StoreConfig};

const FIRST: Option<DirId> = Some(DirId(1));
const SECOND: Option<DirId> = Some(DirId(2));

/// Starts with this volume as `trialog.journal.dir`.
fn start(world: &mut World, volume: Option<DirId>) {
    let journal_dir = volume.map(|dir| JournalDirBoot {
        dir,
        path: format!("/volume{}", dir.0),
    });
    world.store = LogStore::new(
        world.config.clone(),
        &Boot {
            journal_dir,
            ..boot()
        },
    );
    // Each start must draw other ids.
    world.now.wall.0 += 1;
    world.start();
}

/// A running world whose log `t` has ten records, most of them only in the journal.
fn running(volume: Option<DirId>, mutants: Mutants) -> World {
    let config = StoreConfig {
        journal_file_bytes: 100_000,
        checkpoint_interval_ms: 5_000,
        ..StoreConfig::default()
    };
    let mut world = World::new(1, config);
    world.mutants = mutants;
    world.disk.add_root("volume1", DirId(1));
    world.disk.add_root("volume2", DirId(2));
    start(&mut world, volume);
    world.create("t", LogConfig::default());
    write(&mut world, 0);
    world
}

fn write(world: &mut World, from: usize) {
    for n in from..from + 10 {
        append(world, world.find("t"), n);
        world.settle();
    }
}

fn files(world: &World, part: &str) -> BTreeMap<String, Vec<u8>> {
    let mut tree = world.disk.tree();
    tree.retain(|path, _| path.contains(part));
    tree
}

fn assert_records(world: &mut World, count: usize) {
    assert_eq!(world.values(world.find("t")), values(0, count));
}

#[test]
fn the_journal_moves_after_a_clean_stop_and_survives_power_loss() {
    let mut world = running(None, Mutants::NONE);
    for (volume, count) in [(FIRST, 10), (SECOND, 20), (None, 30), (FIRST, 40)] {
        world.stop();
        assert!(files(&world, "trialog-journal").is_empty());
        assert_eq!(world.disk.tree()["meta.properties"], META);
        start(&mut world, volume);
        write(&mut world, count);
        assert_eq!(files(&world, "volume").is_empty(), volume.is_none());
        world.crash(true);
        start(&mut world, volume);
        assert_records(&mut world, count + 10);
        assert!(world.store.found_all_synced_records(|_| true));
    }
}

#[test]
fn a_crashed_directory_is_not_changed_without_its_volume() {
    let check = |mutants| {
        let mut world = running(FIRST, mutants);
        world.crash(true);
        let before = world.disk.tree();
        for (volume, advice) in [(SECOND, "Mount"), (None, "Set trialog.journal.dir")] {
            start(&mut world, volume);
            assert!(matches!(&world.reported[..], [LogEvent::Fatal(why)] if why.contains(advice)));
            world.crash(true);
            assert!(world.disk.tree() == before);
        }
        start(&mut world, FIRST);
        assert_records(&mut world, 10);
    };
    check(Mutants::NONE);
    assert!(fails_with(Mutant::StartWithoutJournalVolume, check));
    assert!(fails_with(Mutant::JournalWithoutLink, check));
}

#[test]
fn the_journal_does_not_move_after_a_crash() {
    let check = |mutants| {
        let mut world = running(None, mutants);
        world.crash(true);
        start(&mut world, FIRST);
        assert_records(&mut world, 10);
        assert!(files(&world, "volume").is_empty());
    };
    check(Mutants::NONE);
    assert!(fails_with(Mutant::MoveJournalAfterCrash, check));
}

#[test]
fn losing_the_link_is_harmless() {
    let mut world = running(FIRST, Mutants::NONE);
    world.crash(true);
    world.disk.corrupt(journal_link::FILE, Vec::clear);
    start(&mut world, FIRST);
    write(&mut world, 10);
    world.crash(true);
    world.disk.remove("", journal_link::FILE);
    start(&mut world, FIRST);
    assert_records(&mut world, 20);
}

#[test]
fn a_rollback_of_the_volume_takes_the_log_offline() {
    let mut world = running(FIRST, Mutants::NONE);
    let older = files(&world, "volume");
    write(&mut world, 10);
    world.sleep(1000);
    world.crash(true);
    for (path, content) in older {
        world.disk.put(&path, &content);
    }
    start(&mut world, FIRST);
    assert!(
        world
            .store
            .view(world.find("t"))
            .expect("found")
            .health
            .is_corrupt()
    );
}

#[test]
fn files_from_before_a_clean_stop_are_not_replayed() {
    let check = |mutants| {
        let mut world = running(FIRST, mutants);
        let (id, older) = (world.find("t"), files(&world, "volume"));
        world.call(|store, cx| store.delete(cx, id));
        world.settle();
        world.stop();
        start(&mut world, FIRST);
        world.create("t", LogConfig::default());
        world.crash(true);
        for (path, content) in older {
            world
                .disk
                .put(&path.replace("volume1", "volume2"), &content);
        }
        start(&mut world, SECOND);
        assert_records(&mut world, 0);
    };
    check(Mutants::NONE);
    assert!(fails_with(Mutant::ReplayStaleJournalFiles, check));
}

#[test]
fn a_rollback_across_a_crash_replays_nothing_into_a_returned_log() {
    let mut world = running(FIRST, Mutants::NONE);
    let (id, older) = (world.find("t"), files(&world, "volume"));
    world.call(|store, cx| store.delete(cx, id));
    // Another log pushes the entries out of the journal, so the next start knows nothing of them.
    let other = world.create("u", LogConfig::default());
    for n in 0..600 {
        append(&mut world, other, n);
        world.settle();
    }
    world.write_back();
    world.crash(true);
    world.bypass_journal();
    start(&mut world, FIRST);
    let id = world.create("t", LogConfig::default());
    append(&mut world, id, 0);
    world.settle();
    world.crash(true);
    let segment = |world: &World| world.disk.tree()["t-0/00000000000000000000.log"].clone();
    let before = segment(&world);
    for (path, content) in older {
        world
            .disk
            .put(&path.replace("volume1", "volume2"), &content);
    }
    start(&mut world, SECOND);
    assert_eq!(segment(&world), before);
}

#[test]
fn checkpoints_do_not_hide_a_stalled_volume() {
    let check = |mutants| {
        let mut world = running(FIRST, mutants);
        let id = world.find("t");
        append(&mut world, id, 10);
        world.disk.delay_all();
        for _ in 0..25 {
            world.sleep(1000);
        }
        assert!(world.store.is_stalled(0));
        world.disk.release_late();
        world.settle();
        assert!(!world.store.is_stalled(0));
    };
    check(Mutants::NONE);
    assert!(fails_with(Mutant::CountStallsAcrossVolumes, check));
}

#[test]
fn the_journal_takes_half_of_a_small_volume() {
    let mut world = running(FIRST, Mutants::NONE);
    let usage = DiskUsage {
        total_bytes: 64 << 20,
        usable_bytes: 60 << 20,
    };
    world.store.note_usage(1, usage);
    assert_eq!(world.store.io.space(0).journal_bytes, 32 << 20);
}

#[test]
fn a_start_names_the_full_volume_and_waits() {
    let check = |mutants| {
        let mut world = running(FIRST, mutants);
        world.stop();
        world.events.clear();
        world.disk.free_bytes = Some(0);
        start(&mut world, FIRST);
        let events = format!("{:?}", world.events);
        assert!(events.contains("The volume of /volume1/"), "{events}");
        assert!(!world.store.is_full(0), "{events}");
        (0..3).for_each(|_| world.sleep(1000));
        world.disk.free_bytes = None;
        world.sleep(1000);
        assert_eq!(world.values(world.find("t")), values(0, 10));
    };
    check(Mutants::NONE);
    assert!(fails_with(Mutant::BlameLogDirectoryForJournal, check));
}
