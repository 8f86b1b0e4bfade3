//! A journal or a log that is lost on the disk, and the space that the journal takes.

use trialog_base::event::Event;
use trialog_base::mutant::Mutants;
use trialog_test_disk::Draws;
use trialog_wire::ids::PartitionIndex;

use super::journal::{append, journaled};
use super::world::{World, batch, topic_id};
use super::{fails_with, small, values};
use crate::format::{journal, journal_marker, manifest};
use crate::{DiskUsage, LogConfig, LogStore, Mutant, NewLog, StoreConfig};

/// Damages the first journal file. It gets an earlier version of the file.
type Damage = fn(&mut World, Vec<u8>);

const DAMAGES: [Damage; 5] = [
    |world, _| world.disk.remove("", &journal::name(1)),
    |world, _| world.disk.corrupt(&journal::name(1), Vec::clear),
    |world, _| (world.disk).corrupt(&journal::name(1), |bytes| bytes.truncate(4096)),
    |world, _| (world.disk).corrupt(&journal::name(1), |bytes| bytes.fill(0)),
    |world, older| world.disk.put(&journal::name(1), &older),
];

/// One file, which is too large to fill up.
fn config() -> StoreConfig {
    StoreConfig {
        journal_file_bytes: 100_000,
        ..StoreConfig::default()
    }
}

/// A running world whose log `t` has 12 records, and the journal file as it was after 10.
fn with_older_file() -> (World, Vec<u8>) {
    let (mut world, id) = journaled(config());
    let older = world.disk.tree()[&journal::name(1)].clone();
    for n in 10..12 {
        append(&mut world, id, n);
        world.settle();
    }
    (world, older)
}

fn why_offline(world: &World, topic: &str) -> Option<String> {
    let view = world.store.view(world.find(topic)).expect("found");
    assert_eq!(view.health.is_corrupt(), view.health.is_offline());
    view.health.offline_cause().map(str::to_owned)
}

fn paths(world: &World, part: &str) -> Vec<String> {
    Vec::from_iter(
        world
            .disk
            .tree()
            .into_keys()
            .filter(|path| path.contains(part)),
    )
}

fn notes(world: &World, part: &str) -> usize {
    let has_part =
        |event: &&Event| matches!(event, Event::Note { message, .. } if message.contains(part));
    world.events.iter().filter(has_part).count()
}

#[test]
fn damage_after_a_crash_keeps_the_log_offline_until_the_file_is_back() {
    for (nth, damage) in DAMAGES.into_iter().enumerate() {
        let (mut world, older) = with_older_file();
        world.create("unused", LogConfig::default());
        if nth == 4 {
            world.sleep(1000);
        }
        world.crash(true);
        let intact = world.disk.tree()[&journal::name(1)].clone();
        damage(&mut world, older);
        for restart in 0..3 {
            world.start();
            let why = why_offline(&world, "t").expect("offline");
            assert!(
                why.contains("journal") && why.contains("trialog recover"),
                "{why}"
            );
            assert_eq!(why_offline(&world, "unused"), None);
            assert!(!world.store.found_all_synced_records(|_| false));
            if restart == 1 {
                world.stop();
            }
            world.crash(true);
        }
        world.disk.put(&journal::name(1), &intact);
        world.start();
        assert_eq!(world.values(world.find("t")), values(0, 12), "{nth}");
    }
}

#[test]
fn losing_only_unused_bytes_or_the_manifest_is_harmless() {
    let (mut world, _) = journaled(config());
    world.crash(true);
    (world.disk).corrupt(&journal::name(1), |bytes| bytes.truncate(90_000));
    world.start();
    let id = world.find("t");
    for n in 10..13 {
        append(&mut world, id, n);
        world.settle();
    }
    world.crash(true);
    world.disk.corrupt(manifest::FILE, |bytes| bytes[9] ^= 1);
    world.start();
    assert_eq!(world.values(world.find("t")), values(0, 13));
}

#[test]
fn an_idle_log_does_not_need_the_journal() {
    let (mut world, _) = journaled(config());
    world.write_back();
    world.write_back();
    assert_eq!(paths(&world, "unsynced"), [""; 0]);
    world.crash(true);
    world.disk.remove("", &journal::name(1));
    world.start();
    assert_eq!(world.values(world.find("t")), values(0, 10));
}

#[test]
fn a_log_keeps_its_marker_until_it_is_synced() {
    let check = |mutants| {
        let (mut world, _) = journaled(StoreConfig {
            writeback_delay_ms: 600_000,
            ..config()
        });
        world.mutants = mutants;
        world.sleep(60_000);
        world.sleep(60_000);
        assert_eq!(paths(&world, "unsynced").len(), 1);
    };
    check(Mutants::NONE);
    assert!(fails_with(Mutant::UnmarkJournaledLog, check));
}

#[test]
fn the_removed_marker_of_an_offline_log_does_not_come_back() {
    fn scenario(mutants: Mutants) {
        const SEGMENT: &str = "t-0/00000000000000000000.log";
        for seed in 0..20 {
            let (mut world, _) = journaled(config());
            world.crash(false);
            world.draws = Draws(seed);
            world.call(LogStore::start);
            while !paths(&world, "t-0/trialog-unsynced").is_empty() {
                assert!(world.step(), "seed {seed}: the marker stays");
            }
            let id = world.find("t");
            let folder = world.contents(id).folder().handle;
            assert!(world.disk.delay_sync_of(folder), "seed {seed}");
            // The new journal records that the log is synced.
            let other = world.create("other", LogConfig::default());
            append(&mut world, other, 0);
            world.sleep(1000);
            world.crash(false);
            let intact = world.disk.tree()[SEGMENT].clone();
            world.disk.corrupt(SEGMENT, Vec::clear);
            world.mutants = mutants;
            world.start();
            assert!(why_offline(&world, "t").is_some());
            // A start with an offline log retires journals only once the broker has registered.
            world.call(|store, cx| store.add_incarnation(cx, topic_id("incarnation"), None));
            world.sleep(1000);
            assert!(!world.disk.tree().contains_key(&journal::name(1)));
            world.crash(true);
            world.disk.corrupt(SEGMENT, |bytes| *bytes = intact);
            world.start();
            assert_eq!(why_offline(&world, "t"), None, "seed {seed}");
        }
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::RetireJournalBeforeMarker, scenario));
}

#[test]
fn a_log_that_is_set_aside_loses_its_marker() {
    let (mut world, id) = journaled(config());
    world.call(|store, cx| store.set_aside(cx, id));
    world.settle();
    world.crash(true);
    assert_eq!(paths(&world, "unsynced"), [""; 0]);
}

/// Release 0.4.0 writes neither markers nor a manifest.
#[test]
fn damage_to_the_journal_of_an_earlier_release_affects_the_logs_that_it_had() {
    let zero_a_record: Damage =
        |world, _| (world.disk).corrupt(&journal::name(1), |bytes| bytes[4096..8192].fill(0));
    for damage in [DAMAGES[0], zero_a_record] {
        let (mut world, older) = with_older_file();
        world.create("unused", LogConfig::default());
        world.crash(true);
        let marker = paths(&world, "unsynced").remove(0);
        world.disk.remove("t-0", &marker["t-0/".len()..]);
        world.disk.remove("", manifest::FILE);
        damage(&mut world, older);
        world.start();
        world.create("later", LogConfig::default());
        world.restart(true);
        assert!(why_offline(&world, "t").is_some() && why_offline(&world, "unused").is_some());
        assert_eq!(why_offline(&world, "later"), None);
    }
}

#[test]
fn a_log_that_was_moved_away_from_its_journal_is_offline() {
    let (crashed, _) = journaled(config());
    let mut world = World::new(1, config());
    for path in paths(&crashed, "t-0/") {
        world.disk.put(&path, &crashed.disk.tree()[&path]);
    }
    // This world would draw the same journal id.
    world.now.wall.0 += 1;
    world.start();
    assert!(
        why_offline(&world, "t")
            .expect("offline")
            .contains("moved away")
    );

    // An operator accepts the loss.
    world.stop();
    let marker = paths(&world, "unsynced").remove(0);
    let marker = &marker["t-0/".len()..];
    assert!(journal_marker::parse(marker).is_some());
    world.disk.remove("t-0", marker);
    world.start();
    assert_eq!(world.values(world.find("t")), values(0, 1));
}

#[test]
fn a_vanished_log_is_remembered_until_it_is_deleted() {
    for is_clean in [false, true] {
        let (mut world, _) = journaled(config());
        if is_clean {
            world.stop();
        }
        world.crash(true);
        world.disk.remove("", "t-0");
        let vanished = |world: &World| world.store.vanished_from(topic_id("t"), PartitionIndex(0));
        for _ in 0..2 {
            world.start();
            assert_eq!(vanished(&world), Some(0));
            world.stop();
        }
        world.start();
        let new = NewLog {
            topic: "t".to_owned(),
            topic_id: topic_id("t"),
            partition: PartitionIndex(0),
            config: LogConfig::default(),
            dir: Some(0),
        };
        let id = world.call(|store, cx| store.add_vanished(cx, new));
        assert!(
            why_offline(&world, "t")
                .expect("offline")
                .contains("is missing")
        );
        world.call(|store, cx| store.delete(cx, id));
        world.settle();
        world.crash(true);
        world.start();
        assert_eq!(vanished(&world), None);
    }
}

#[test]
fn damage_under_a_running_node_is_repaired() {
    let check = |mutants: Mutants| {
        for damage in DAMAGES {
            let (mut world, older) = with_older_file();
            world.mutants = mutants;
            damage(&mut world, older);
            world.sleep(1000);
            assert_eq!(notes(&world, "by another process"), 1);
            assert_eq!(notes(&world, "is intact again"), 1);
            let id = world.find("t");
            append(&mut world, id, 12);
            world.settle();
            assert_eq!(paths(&world, "journal"), [journal::name(2)]);
            let id = world.restart(true);
            assert_eq!(world.values(id), values(0, 13));
        }
    };
    check(Mutants::NONE);
    assert!(fails_with(Mutant::WriteToDeletedJournal, check));
}

#[test]
fn the_journal_shrinks_when_the_load_ends() {
    let mut world = World::new(
        1,
        StoreConfig {
            hot_bytes: 40_000,
            ..small()
        },
    );
    world.start();
    let id = world.create("t", LogConfig::default());
    for n in 0..100 {
        append(&mut world, id, n);
        world.settle();
    }
    assert!(paths(&world, "journal").len() > 8);
    for _ in 0..25 {
        world.sleep(1000);
    }
    assert_eq!(paths(&world, "journal").len(), 2);
    assert_eq!(notes(&world, "by another process"), 0);
    world.put(id, &batch(&values(100, 1), 1000, None));
    world.settle();
    let id = world.restart(true);
    assert_eq!(world.values(id), values(0, 101));
}

#[test]
fn a_small_volume_gets_a_small_journal_and_reserve() {
    const MIB: u64 = 1 << 20;
    let mut world = World::new(1, StoreConfig::default());
    world.disk.free_bytes = Some(256 << 20);
    world.start();
    let usage = DiskUsage {
        total_bytes: 256 * MIB,
        usable_bytes: 200 * MIB,
    };
    world.call(|store, _| store.note_usage(0, usage));
    world.settle();
    assert_eq!(world.store.io.space(0).journal_bytes, 16 * MIB);
    assert_eq!(
        world.disk.free_bytes.map(|free| free >> 20),
        Some(256 - 12 - 1)
    );
}
