//! A log that no manifest lists yet keeps other evidence, so a start notices if it is removed.

use trialog_base::mutant::Mutants;
use trialog_test_disk::Draws;
use trialog_wire::ids::PartitionIndex;

use super::journal::{append, journaled};
use super::world::{ROOT, World, topic_id};
use super::{fails_with, small, small_log, world_with, world_with_two_directories};
use crate::format::checkpoint::CLEAN_SHUTDOWN;
use crate::format::journal;
use crate::format::manifest::{FILE, Manifest};
use crate::{LogStore, Mutant, NewLog, StoreConfig};

fn holds_only_without_the_mutant(scenario: fn(Mutants)) {
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::ForgetUnlistedLog, scenario));
}

/// Whether the manifest at `path` lists the log `t`.
fn is_listed(world: &World, path: &str) -> bool {
    let manifest = Manifest::decode(&world.disk.tree()[path]).expect("intact");
    let key = (topic_id("t"), PartitionIndex(0));
    manifest.logs.contains_key(&key)
}

fn release_manifest(world: &mut World) {
    world.starved_manifest = None;
    for (token, op) in std::mem::take(&mut world.starved) {
        world.disk.issue(token, op);
    }
}

/// Crashes, removes the log `t`, and starts.
fn notices_removal(world: &mut World) -> bool {
    world.crash(false);
    world.starved_manifest = None;
    world.disk.remove("", "t-0");
    world.start();
    !world.store.found_all_synced_records(|_| true)
}

#[test]
fn a_start_keeps_the_old_journal() {
    holds_only_without_the_mutant(|mutants| {
        for seed in 0..40 {
            let (mut world, _) = journaled(StoreConfig {
                journal_file_bytes: 100_000,
                ..StoreConfig::default()
            });
            world.crash(false);
            world.disk.corrupt(FILE, |bytes| {
                let mut manifest = Manifest::decode(bytes).expect("intact");
                manifest.logs.clear();
                *bytes = manifest.encode().to_vec();
            });
            (world.mutants, world.draws) = (mutants, Draws(seed));
            world.call(LogStore::start);
            while world.disk.tree().contains_key(&journal::name(1)) {
                assert!(world.step(), "seed {seed}: the old journal stays");
            }
            assert!(notices_removal(&mut world), "seed {seed}");
        }
    });
}

#[test]
fn the_first_manifest_of_a_directory_lists_its_logs() {
    holds_only_without_the_mutant(|mutants| {
        let mut world = world_with(1, 10);
        world.stop();
        world.remove_journal_as_if_unused();
        world.mutants = mutants;
        world.call(LogStore::start);
        while !world.disk.tree().contains_key(FILE) {
            assert!(world.step(), "no manifest is written");
        }
        assert!(notices_removal(&mut world));
    });
}

#[test]
fn a_journal_file_is_reused_only_once_its_logs_are_listed() {
    holds_only_without_the_mutant(|mutants| {
        let mut world = World::new(1, small());
        world.mutants = mutants;
        world.start();
        let other = world.create("u", small_log());
        let fill = |world: &mut World, records| {
            for n in 0..records {
                append(world, other, n);
                world.settle();
            }
        };
        fill(&mut world, 5);
        world.starved_manifest = Some(ROOT);
        let id = world.create("t", small_log());
        append(&mut world, id, 0);
        world.settle();
        world.write_back();
        fill(&mut world, 100);
        world.write_back();
        assert!(notices_removal(&mut world));
    });
}

#[test]
fn a_clean_shutdown_lists_a_new_log_before_its_marker() {
    holds_only_without_the_mutant(|mutants| {
        let mut world = World::new(1, small());
        world.mutants = mutants;
        world.start();
        world.starved_manifest = Some(ROOT);
        world.create("u", small_log());
        world.create("t", small_log());
        world.call(|store, cx| store.shutdown(cx, 5));
        release_manifest(&mut world);
        while !world.disk.tree().contains_key(CLEAN_SHUTDOWN) {
            assert!(world.step(), "the shutdown is not clean");
        }
        assert!(is_listed(&world, FILE));
    });
}

#[test]
fn the_source_of_a_move_lists_the_log_until_the_target_does() {
    holds_only_without_the_mutant(|mutants| {
        let (mut world, target) = world_with_two_directories(5);
        world.mutants = mutants;
        world.start();
        let new = NewLog {
            topic: "t".to_owned(),
            topic_id: topic_id("t"),
            partition: PartitionIndex(0),
            config: small_log(),
            dir: Some(0),
        };
        let id = world.call(|store, cx| store.create(cx, new));
        world.settle();
        append(&mut world, id, 0);
        world.call(|store, cx| store.move_log(cx, id, 1));
        world.settle();
        world.write_back();
        world.starved_manifest = Some(target);
        world.call(|store, cx| store.commit_move(cx, id));
        world.sleep(200);
        assert_eq!(world.store.view(id).expect("there").dir, 1);
        assert!(is_listed(&world, FILE));
        release_manifest(&mut world);
        world.settle();
        assert!(is_listed(&world, &format!("other/{FILE}")));
        assert!(!is_listed(&world, FILE));
    });
}
