//! Oversized data is rejected on write or ignored on read. It is never acknowledged and later reported as corrupt.

use bytes::Bytes;
use trialog_base::io::Name;
use trialog_base::mutant::Mutants;
use trialog_base::work::{TimestampTarget, ValidBatch};
use trialog_wire::ids::{LeaderEpoch, LogId, Offset};

use super::world::{World, batch};
use super::{fails_with, small, small_log, values, world_with};
use crate::config::BATCH_MAX;
use crate::instrumentation::{Mark, Mutant};
use crate::{Append, AppendError, LogConfig, LogEvent, Origin, ReadError, StoreConfig};

/// A batch that could not be read back is rejected.
#[test]
fn a_batch_that_recovery_would_call_corrupt_is_rejected() {
    let mut world = World::new(1, small());
    world.start();
    let config = LogConfig {
        max_message_bytes: u32::MAX,
        ..LogConfig::default()
    };
    let rules = config.rules(world.now.wall);
    assert_eq!(u32::try_from(rules.max_message_bytes), Ok(BATCH_MAX));
    let id = world.create("t", config);
    let mut sent = ValidBatch::trusted(&batch(&values(0, 1), 1000, None)).expect("whole");
    sent.body = Bytes::from(vec![0; BATCH_MAX as usize]);
    let append = Append {
        batch: sent,
        epoch: LeaderEpoch(0),
        origin: Origin::Coordinator,
    };
    let rejected = world.call(|store, cx| store.append(cx, id, append));
    let limit = BATCH_MAX;
    assert!(
        matches!(rejected, Err(AppendError::TooLarge { limit: of, .. }) if of == limit),
        "{rejected:?}"
    );
}

#[test]
fn a_batch_without_a_valid_offset_range_is_rejected() {
    let mut world = World::new(1, small());
    world.start();
    let id = world.create("t", small_log());
    for (base, last_offset_delta) in [(0, -1), (i64::MAX, 0), (i64::MAX - 3, 7)] {
        let mut sent = ValidBatch::trusted(&batch(&values(0, 1), 1000, None)).expect("whole");
        sent.header.base_offset = Offset(base);
        sent.header.last_offset_delta = last_offset_delta;
        let append = Append {
            batch: sent,
            epoch: LeaderEpoch(0),
            origin: Origin::Leader,
        };
        let rejected = world.call(|store, cx| store.append(cx, id, append));
        assert!(
            matches!(rejected, Err(AppendError::Offline(_))),
            "{rejected:?}"
        );
    }
    assert_eq!(
        world.put(id, &batch(&values(0, 1), 1000, None)).base,
        Offset(0)
    );
}

/// A log with so many producers that their snapshot is larger than what is read; it was stopped and started.
fn world_with_producers(file_max: u64) -> (World, LogId) {
    let config = StoreConfig {
        file_max,
        journal_file_bytes: 2048,
        ..small()
    };
    let mut world = World::new(1, config);
    world.start();
    let id = world.create("t", small_log());
    for n in 0..60 {
        world.put(id, &from_producer(n, 0));
        world.settle();
    }
    world.stop();
    let tree = world.disk.tree();
    assert!(tree["t-0/00000000000000000060.snapshot"].len() > 2500);
    (world, id)
}

fn from_producer(producer: i64, sequence: i32) -> Bytes {
    batch(
        &values(producer as usize, 1),
        1_000_000,
        Some((producer, 0, sequence)),
    )
}

/// Checks that the log still has the state of every producer.
fn assert_producers(world: &mut World, id: LogId) {
    let view = world.store.view(id).expect("there");
    assert!(view.health.is_online(), "{:?}", view.health.offline_cause());
    for n in 0..60 {
        assert!(world.put(id, &from_producer(n, 0)).duplicate, "{n}");
        let gap = world.append(id, &from_producer(n, 2));
        assert_eq!(gap.map_err(|error| error.code()).err(), Some(45), "{n}");
    }
}

#[test]
fn producers_are_known_though_their_snapshot_is_too_large() {
    let (mut world, _) = world_with_producers(2500);
    world.start();
    let id = world.find("t");
    assert_producers(&mut world, id);
    let id = world.restart(true);
    assert_producers(&mut world, id);
}

#[test]
fn producers_are_known_though_every_snapshot_is_missing() {
    let (mut world, _) = world_with_producers(1 << 20);
    for file in world.disk.tree().into_keys() {
        if let Some(name) = file
            .strip_prefix("t-0/")
            .filter(|name| name.ends_with(".snapshot"))
        {
            world.disk.remove("t-0", name);
        }
    }
    world.start();
    let id = world.find("t");
    assert_producers(&mut world, id);
}

#[test]
fn producers_are_known_though_every_snapshot_is_damaged() {
    damage_every_snapshot(Mutants::NONE);
    assert!(fails_with(
        Mutant::ForgetProducersOfLostSnapshot,
        damage_every_snapshot
    ));
}

fn damage_every_snapshot(mutants: Mutants) {
    let (mut world, _) = world_with_producers(1 << 20);
    world.mutants = mutants;
    for file in world.disk.tree().into_keys() {
        if file.ends_with(".snapshot") {
            world.disk.corrupt(&file, |bytes| bytes[8] ^= 1);
        }
    }
    world.start();
    let id = world.find("t");
    assert_producers(&mut world, id);
}

#[test]
fn a_file_that_could_not_be_read_back_is_not_written() {
    let config = StoreConfig {
        file_max: 2500,
        ..small()
    };
    let mut world = World::new(1, config);
    world.start();
    let id = world.find_metadata();
    let name = Name::new("x.checkpoint").expect("a name");
    for (len, fits) in [(2500, true), (2501, false)] {
        let content = Bytes::from(vec![7; len]);
        let write = world.call(|store, cx| store.replace_file(cx, id, name.clone(), content));
        world.settle();
        let succeeded = world.reported.iter().find_map(|event| match event {
            LogEvent::FileReplaced(of, result) if *of == write => Some(result.is_ok()),
            _ => None,
        });
        assert_eq!(succeeded, Some(fits));
        let read = world.call(|store, cx| store.read_file(cx, id, name.clone()));
        world.settle();
        let there = Ok(Some(Bytes::from(vec![7; 2500])));
        assert!(world.reported.contains(&LogEvent::FileRead(read, there)));
    }
    assert_eq!(world.store.view(id).expect("there").end, Offset(0));
}

/// Too many open files are no damage: the read fails, its log stays.
#[test]
fn a_read_that_finds_no_file_descriptor_takes_nothing_offline() {
    for indexes_first in [true, false] {
        let mut world = world_with(3, 100);
        world.stop();
        world.start();
        world.events.clear();
        let id = world.find("t");
        if indexes_first {
            world.look_up(id, TimestampTarget::AtLeast(1000));
            world.call(|store, cx| store.logs.close_read_files(cx, &mut store.io, 0));
            world.settle();
        }
        world.disk.files_max = Some(0);
        for from in [0, 20, 40] {
            let rejected = world.read(id, from).expect_err("no descriptor");
            assert!(
                matches!(&rejected, ReadError::Offline(m) if m.contains("too many files")),
                "{rejected:?}"
            );
        }
        // Nor does retention try for ever.
        let config = LogConfig {
            retention_ms: 1,
            ..small_log()
        };
        world.store.note_high_watermark(id, Offset(100));
        world.store.configure(id, config);
        world.sleep(world.config.retention_check_interval_ms + 1);
        world.disk.files_max = None;
        world.store.configure(
            id,
            LogConfig {
                retention_ms: -1,
                ..small_log()
            },
        );
        assert!(world.read(id, 99).is_ok());
        let start = world.store.view(id).expect("there").start.0 as usize;
        assert_eq!(world.values(id), values(start, 100 - start));
        assert!(!world.marked(Mark::IndexRebuilt) && !world.marked(Mark::RotDetected));
    }
}

/// A segment file that cannot be opened is handled like a full disk: clients retry.
#[test]
fn a_roll_that_finds_no_file_descriptor_is_tried_again() {
    for seed in 0..20 {
        let mut world = world_with(seed, 40);
        let id = world.find("t");
        world.disk.files_max = Some(0);
        let mut sent = 40;
        let rejected = loop {
            match world.append(id, &batch(&values(sent, 2), 5, None)) {
                Ok(_) => sent += 2,
                Err(error) => break error,
            }
            world.step();
            assert!(sent < 200, "nothing rolls");
        };
        assert!(
            rejected.to_string().contains("too many files"),
            "{rejected}"
        );
        world.settle();
        let end = world.store.view(id).expect("there").end.0 as usize;
        assert!(world.store.directory_online(0));
        let other = world.begin_create("u", small_log());
        world.settle();
        let events = format!("{:?}", world.events);
        assert!(!events.contains("is full"), "{events}");
        world.disk.files_max = None;
        world.sleep(1001);
        assert!(
            world.reported.contains(&LogEvent::Opened(other)),
            "seed {seed}"
        );
        world.put(id, &batch(&values(end, 2), 5, None));
        world.settle();
        assert_eq!(world.acknowledged(id), end as i64 + 2);
        assert_eq!(world.values(id), values(0, end + 2));
    }
}
