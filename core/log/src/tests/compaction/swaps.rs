//! The swap of cleaned segments: crashes in it, and reads beside it.

use super::*;

#[test]
fn a_crash_after_any_step_of_a_pass_loses_nothing_and_leaves_no_stray_file() {
    crashes_in_a_merge(Mutants::NONE, 0);
    // Few steps expose a mutant, and only if the power loss undoes the right directory changes.
    let search = |mutants: Mutants| (0..8).for_each(|seed| crashes_in_a_merge(mutants, seed));
    for mutant in [
        Mutant::RemoveSegmentsBeforeSwap,
        Mutant::KeepSegmentsOfInterruptedSwap,
        Mutant::SwapUnsyncedSegment,
    ] {
        assert!(fails_with(mutant, search), "{mutant:?}");
    }
}

fn crashes_in_a_merge(mutants: Mutants, seed: u64) {
    let mut recovered = 0;
    for steps in 0.. {
        let mut log = Fixture::new(0, mutants);
        while log.world.store.view(log.id).expect("a log").segments < 3 {
            log.write(10);
        }
        log.config.segment_bytes *= 3;
        log.world.store.configure(log.id, log.config.clone());
        log.world.draws.0 = (seed << 32) + steps as u64;
        let is_complete = log.clean_for(steps / 2);
        // A second crash interrupts the recovery.
        log.world.crash(steps % 4 > 0);
        log.world.call(crate::LogStore::start);
        for _ in 0..log.world.draws.below(120) {
            log.world.step();
        }
        log.restart(true);
        log.check();
        log.clean();
        log.check();
        recovered += usize::from(log.world.marked(Mark::SwapRecovered));
        if is_complete {
            assert!(log.world.marked(Mark::SegmentsMerged));
            break;
        }
    }
    assert!(recovered > 10, "{recovered}");
}

#[test]
fn after_a_crash_the_high_watermark_covers_the_records_that_replaced_others() {
    let scenario = |mutants| {
        let mut cleaned = 0;
        for steps in (0..).step_by(3) {
            let mut log = Fixture::new(0, mutants);
            log.put(None, &[("a".to_owned(), false)]);
            log.roll();
            let latest = log.end();
            log.put(None, &[("a".to_owned(), false)]);
            log.roll();
            let is_complete = log.clean_for(steps);
            log.id = log.world.restart(true);
            if count_keyed(&log.read()) == 1 {
                cleaned += 1;
                assert!(log.world.store.view(log.id).expect("a log").high_watermark > latest);
            }
            if is_complete {
                break;
            }
        }
        assert!(cleaned > 5, "{cleaned}");
    };
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::CleanAboveCheckpoint, scenario));
}

#[test]
fn a_swap_waits_for_a_slow_read_of_its_segments() {
    let scenario = |mutants| {
        let mut delayed = 0;
        for steps in 0..12 {
            let mut log = Fixture::new(0, mutants);
            log.write(80);
            // The records must not be in memory.
            log.restart(false);
            let id = log.id;
            let read = Read {
                from: Offset(10),
                max_bytes: 1 << 20,
                below: log.end(),
                at_least_one: true,
                skips_empty: true,
                component: Component::Api,
                block_bytes_max: u32::MAX,
                is_direct: false,
            };
            let started = log.world.call(|store, cx| store.read(cx, id, read));
            started.expect("the log is readable");
            for _ in 0..steps {
                log.world.step();
            }
            // After the read, only the read-ahead of another segment is in flight.
            let is_done = |event| matches!(event, &LogEvent::ReadDone(..));
            if log.world.reported.iter().any(is_done) || !log.world.disk.delay_reads() {
                continue;
            }
            delayed += 1;
            let first = log.segments().remove(0);
            let before = log.world.disk.tree().remove(&first);
            log.clean();
            let is_replaced = |log: &Fixture| log.world.disk.tree().remove(&first) != before;
            assert!(!is_replaced(&log));

            log.world.disk.release_late();
            log.clean();
            assert!(is_replaced(&log));
            let has_records = |event: &LogEvent| matches!(event, LogEvent::ReadDone(_, Ok(records)) if records.next > read.from);
            assert!(log.world.reported.iter().any(has_records));
            log.check();
        }
        assert!(delayed > 0);
    };
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::SwapUnderReaders, scenario));
}

#[test]
fn reads_are_served_while_each_directory_sync_of_a_swap_hangs() {
    let mut log = Fixture::new(0, Mutants::NONE);
    log.write(80);
    log.config.segment_bytes *= 2;
    // The records must not be in memory.
    log.restart(false);
    let (id, mut served) = (log.id, 0);
    let dir = log.world.contents(id).folder().handle;
    log.clean_for(0);
    log.world.call(|store, cx| store.clean(cx, id, Offset(0)));
    loop {
        if log.world.disk.delay_sync_of(dir) {
            log.world.store.io.blocks.invalidate(id, ..);
            assert_eq!(table(&log.read()), table(&log.committed));
            assert!(log.world.look_up(id, TimestampTarget::AtLeast(0)).is_some());
            let mut files = log.world.disk.tree().into_keys();
            served += usize::from(files.any(|name| name.ends_with(".swap")));
            log.world.disk.release_late();
            // The sync must complete before the loop looks for the next one.
            let (token, result) = log
                .world
                .disk
                .complete(&mut log.world.draws)
                .expect("the sync");
            log.world.call(|store, cx| store.on_disk(cx, token, result));
        } else if !log.world.step() {
            break;
        }
    }
    assert!(
        served >= 6 && log.world.marked(Mark::SegmentsMerged),
        "{served}"
    );
    log.clean();
    log.check();
}

/// Kafka renames the `.cleaned` files to `.swap`, removes the old segments, and drops the suffix.
#[test]
fn a_swap_that_kafka_began_is_completed_unless_a_cleaned_file_remains() {
    for is_committed in [true, false] {
        let fixture = || {
            let mut log = Fixture::new(0, Mutants::NONE);
            log.write(60);
            log.config.segment_bytes *= 10;
            log.world.store.configure(log.id, log.config.clone());
            log
        };
        let (mut cleaned, mut log) = (fixture(), fixture());
        cleaned.clean();
        let (files, first) = (cleaned.world.disk.tree(), "t-0/00000000000000000000");
        for suffix in [".log", ".index", ".timeindex", ".txnindex"] {
            let is_staged = is_committed || suffix != ".log";
            let stage = if is_staged { ".swap" } else { ".cleaned" };
            let content = &files[&format!("{first}{suffix}")];
            let name = format!("{first}{suffix}{stage}");
            log.world.disk.put(&name, content);
        }
        log.world.remove_length_markers();
        log.restart(false);
        let expected = match is_committed {
            true => cleaned.check(),
            false => log.committed.clone(),
        };
        assert_eq!(log.check(), expected);
    }
}

#[test]
fn the_journal_is_not_replayed_into_a_cleaned_segment() {
    let scenario = |mutants| {
        for seed in [0, 2, 4] {
            let store = StoreConfig {
                journal_file_bytes: 500_000,
                ..small()
            };
            let mut log = Fixture::with_store(seed, mutants, store);
            for n in 0.. {
                log.put(None, &[(format!("key {}", n % 3), false)]);
                if log.world.contents(log.id).segments.len() > 1 {
                    break;
                }
                log.commit();
            }
            // On a full disk, the journal may fail to record that the first segment is synced.
            while let Some((token, result)) = log.world.disk.complete(&mut log.world.draws) {
                log.world.call(|store, cx| {
                    store.on_disk(cx, token, result);
                    store.io.volumes[0].marks.clear();
                });
            }
            log.commit();
            log.clean();
            log.restart(true);
            assert!(log.read().len() <= 4, "seed {seed}");
            log.check();
        }
    };
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::CleanWithoutSyncedOffset, scenario));
}
