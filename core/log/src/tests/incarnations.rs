//! The list of broker incarnations whose records a log directory still has in full.

use trialog_base::io::Boot;
use trialog_wire::ids::Uuid;

use super::*;
use crate::Missing;

const ONE: Uuid = Uuid([1; 16]);
const TWO: Uuid = Uuid([2; 16]);
const FILE: &str = "trialog-incarnations";

impl World {
    fn remember(&mut self, incarnation: Uuid, since: Option<Uuid>) {
        self.call(|store, cx| store.add_incarnation(cx, incarnation, since));
        self.settle();
        assert!(self.store.has_incarnation(incarnation));
    }

    /// The machine loses power, and starts again.
    fn reboot(&mut self) {
        self.crash(true);
        let boot = Boot {
            boot_id: [2; 16],
            ..boot()
        };
        self.store = LogStore::new(self.config.clone(), &boot);
        self.start();
    }

    fn has_everything(&self) -> bool {
        self.store.found_all_synced_records(|_| true)
            && self.store.topics_with_unsynced_loss().is_empty()
    }
}

#[test]
fn a_power_cut_costs_nothing_that_was_synced() {
    for seed in 0..50 {
        let (mut world, id) = with_log(seed);
        world.remember(ONE, None);
        world.put(id, &batch(&values(0, 3), 1000, None));
        for _ in 0..seed {
            world.step();
        }
        world.reboot();
        assert!(world.has_everything() && world.store.has_incarnation(ONE));
        assert!(!world.store.has_incarnation(TWO));
        world.remember(TWO, Some(ONE));
        assert!(
            world.store.has_incarnation(ONE),
            "until the metadata shows the next"
        );
    }
}

#[test]
fn a_crash_during_a_clean_stop_or_the_next_start_raises_no_doubt() {
    crashes_in_a_clean_restart(Mutants::NONE);
    for mutant in [
        Mutant::RemoveCleanMarkerBeforeJournal,
        Mutant::RemoveJournalBeforeCleanMarker,
    ] {
        assert!(fails_with(mutant, crashes_in_a_clean_restart), "{mutant:?}");
    }
}

fn crashes_in_a_clean_restart(mutants: Mutants) {
    for seed in 0.. {
        let (mut world, id) = with_log(seed);
        world.remember(ONE, None);
        if seed % 3 > 0 {
            world.put(id, &batch(&values(0, 3), 1000, None));
            world.settle();
        }
        world.mutants = mutants;
        world.call(|store, cx| store.shutdown(cx, 5));
        let is_interrupted = (0..seed / 8).all(|_| {
            if world.reported.contains(&LogEvent::Stopped) {
                world.crash(false);
                world.call(LogStore::start);
            }
            world.step()
        });
        world.crash(seed % 4 > 0);
        // A power loss interrupts the next start too.
        world.call(LogStore::start);
        for _ in 0..world.draws.below(60) {
            world.step();
        }
        world.reboot();
        assert!(world.has_everything(), "seed {seed}");
        assert!(world.store.has_incarnation(ONE), "seed {seed}");
        if !is_interrupted {
            break;
        }
    }
}

#[test]
fn a_start_that_may_have_lost_records_resets_the_list() {
    let (mut world, _) = with_log(1);
    world.remember(ONE, None);
    world.remember(TWO, None);
    world.reboot();
    assert!(world.store.has_incarnation(TWO) && !world.store.has_incarnation(ONE));
}

/// A crash at any moment while the list is written leaves the old one or the new one.
#[test]
fn a_list_is_replaced_atomically() {
    let (mut before, mut after) = (0, 0);
    for seed in 0..200 {
        let (mut world, _) = with_log(seed);
        world.remember(ONE, None);
        world.call(|store, cx| store.add_incarnation(cx, TWO, None));
        let steps = world.draws.below(30);
        for _ in 0..steps {
            world.step();
        }
        let was_confirmed = world.store.has_incarnation(TWO);
        world.reboot();
        let [one, two] = [ONE, TWO].map(|id| world.store.has_incarnation(id));
        assert!(
            one != two && (two || !was_confirmed),
            "seed {seed}: {one} {two} {was_confirmed}"
        );
        before += u32::from(one);
        after += u32::from(two);
    }
    assert!(before > 10 && after > 10, "{before} {after}");
}

#[test]
fn a_damaged_log_or_list_proves_nothing() {
    for (suffix, is_intact) in [(".log", false), (FILE, true)] {
        let mut world = world_with(3, 100);
        world.remember(ONE, None);
        world.crash(true);
        let mut files = world.disk.tree().into_keys();
        let file = files.rfind(|file| file.ends_with(suffix));
        let file = file.expect("there");
        world.disk.corrupt(&file, |bytes| bytes[20] ^= 1);
        world.start();
        assert_eq!(world.has_everything(), is_intact, "{file}");
        assert_eq!(world.store.has_incarnation(ONE), !is_intact, "{file}");
    }
}

/// The evidence of a missing log is kept until the list has been reset, so an earlier crash changes nothing.
#[test]
fn a_log_that_is_gone_is_missed_until_the_list_says_so() {
    for seed in 0..20 {
        let mut world = world_with(seed, 100);
        world.remember(ONE, None);
        // After a clean stop, only its recovery point shows that the log existed.
        if seed % 2 == 1 {
            world.stop();
        }
        world.crash(true);
        world.disk.remove("", "t-0");
        let of_t = |log: &Missing| match log {
            Missing::OfTopic(id, _) | Missing::Unlisted(id, _) => *id == topic_id("t"),
            Missing::Named(topic, _) => topic == "t",
        };
        for _ in 0..3 {
            world.start();
            assert!(!world.store.found_all_synced_records(of_t), "seed {seed}");
            assert!(
                world.store.found_all_synced_records(|log| !of_t(log)),
                "its topic may be gone"
            );
            if world.draws.one_in(2) {
                world.stop();
            } else {
                world.crash(true);
            }
        }
        world.start();
        world.store.retain_vanished(|_, _| false);
        world.remember(TWO, None);
        world.crash(false);
        world.start();
        assert!(!world.store.has_incarnation(ONE));
        // A journal that has batches of the log stays until a clean stop.
        world.remember(Uuid([3; 16]), None);
        world.stop();
        world.start();
        assert!(world.has_everything(), "seed {seed}");
    }
}

/// A loosely flushed log may lose acknowledged records in a power loss, but not in a process crash.
#[test]
fn a_loosely_flushed_log_proves_nothing_after_a_power_cut() {
    let mut lost = 0;
    for seed in 0..100 {
        let loose = LogConfig {
            flush_messages: Some(1000),
            ..small_log()
        };
        let (mut world, id) = with_log(seed);
        world.remember(ONE, None);
        world.store.configure(id, loose.clone());
        for nth in 0..5 {
            world.put(id, &batch(&values(nth, 1), 1000, None));
            while world.acknowledged(id) <= nth as i64 {
                assert!(
                    world.step(),
                    "seed {seed}: record {nth} is never acknowledged"
                );
            }
        }
        if seed % 2 == 0 {
            world.reboot();
        } else {
            world.crash(false);
            world.start();
            assert!(world.has_everything());
        }
        let end = world.store.view(world.find("t")).expect("there").end;
        assert!(end == Offset(5) || !world.has_everything(), "seed {seed}");
        lost += u32::from(end < Offset(5));
    }
    assert!(lost > 10, "{lost}");
}

/// Apache Kafka's clean shutdown marker holds the broker epoch.
#[test]
fn the_marker_of_a_clean_stop_holds_the_epoch() {
    let (mut world, _) = with_log(1);
    world.stop();
    world.start();
    assert_eq!(
        (world.store.clean_epoch(), world.has_everything()),
        (Some(5), true)
    );
    world.crash(true);
    world.start();
    assert_eq!(world.store.clean_epoch(), None);
}
