//! Reads of batches that are no longer in memory.

use trialog_base::work::ValidBatch;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset};

use super::world::{World, batch};
use super::{small, values, world_with};
use crate::cache::BlockCache;
use crate::format::index::SegmentIndex;
use crate::{Append, LogConfig, LogEvent, Origin, Read, ReadOutcome, Records, StoreConfig};

/// A fetch visits every partition even when its response is full. That must cause no disk read.
#[test]
fn nothing_is_read_for_a_fetch_that_is_full() {
    let mut world = world_with(3, 100);
    let id = world.find("t");
    let read = Read {
        from: Offset(0),
        max_bytes: 0,
        below: Offset(100),
        at_least_one: false,
        skips_empty: false,
        component: trialog_base::io::Component::Api,
        block_bytes_max: u32::MAX,
        is_direct: false,
    };
    let outcome = world.call(|store, cx| store.read(cx, id, read));
    let Ok(ReadOutcome::Ready(records)) = outcome else {
        panic!("{outcome:?}");
    };
    assert!(records.parts.is_empty() && records.next == Offset(0));
    assert!(world.disk.is_idle());
}

const BATCH_BYTES: usize = 1_000_000;

/// Logs with four batches on disk, each of which takes a block.
fn cold_logs(count: usize, cold_bytes: u64) -> (World, Vec<LogId>) {
    let mut world = World::new(
        3,
        StoreConfig {
            cold_bytes,
            ..small()
        },
    );
    world.start();
    let large = batch(&["x".repeat(BATCH_BYTES)], 1000, None);
    let topics = Vec::from_iter((0..count).map(|n| format!("t{n}")));
    for topic in &topics {
        let id = world.create(topic, LogConfig::default());
        for _ in 0..4 {
            world.put(id, &large);
            world.settle();
        }
    }
    world.stop();
    world.start();
    world.disk.bytes_read = 0;
    let logs = topics.iter().map(|topic| world.find(topic)).collect();
    (world, logs)
}

#[test]
fn the_next_block_is_read_ahead_once() {
    let (mut world, logs) = cold_logs(1, 8 << 20);
    let id = logs[0];
    world.read(id, 0).expect("readable");
    assert!(world.store.is_in_memory(id, Offset(1)) && !world.store.is_in_memory(id, Offset(2)));
    // The read of offset 2 arrives while its block is being read.
    for offset in 1..4 {
        assert_eq!(
            world.read(id, offset).expect("readable").first,
            Offset(offset)
        );
    }
    assert_eq!(world.disk.bytes_read / BATCH_BYTES, 4);
    let results = world
        .reported
        .iter()
        .filter(|event| matches!(event, LogEvent::ReadDone(..)));
    assert_eq!(results.count(), 2);
}

#[test]
fn readers_that_overflow_the_cache_read_no_block_twice() {
    let (mut world, logs) = cold_logs(4, 2 << 20);
    for offset in 0..4 {
        for &id in &logs {
            world.read(id, offset).expect("readable");
            world.settle();
        }
        let ahead = logs
            .iter()
            .filter(|id| world.store.is_in_memory(**id, Offset(offset + 1)));
        assert_eq!(ahead.count(), usize::from(offset < 3));
    }
    assert_eq!(world.disk.bytes_read / BATCH_BYTES, 16);
}

#[test]
fn the_cache_keeps_the_newest_indexes_that_fit_and_at_least_one() {
    let entry: Vec<u8> = vec![0, 0, 0, 1, 0, 0, 0, 100];
    let index = SegmentIndex::decode(entry.into(), bytes::Bytes::new(), 200, 2).expect("valid");
    for capacity in 0..4 {
        let mut cache = BlockCache::default();
        let budget = capacity * index.memory();
        for base in 0..5 {
            cache.insert_index(LogId(0), Offset(base), index.clone(), budget);
        }
        let is_cached = |base: &i64| cache.index(LogId(0), Offset(*base)).is_some();
        let kept = (0..5).rev().take_while(is_cached).count() as u64;
        assert_eq!(kept, capacity.max(1));
        assert_eq!(cache.bytes(), kept * index.memory());
    }
}

/// Apache Kafka compacts logs, and a block may end right before a gap that it left.
#[test]
fn a_gap_that_compaction_left_is_read_over() {
    const LARGE: usize = 100_000;
    let mut world = World::new(3, small());
    world.start();
    let config = LogConfig {
        segment_bytes: 1 << 20,
        ..LogConfig::default()
    };
    let id = world.create("t", config);
    let mut batches = Vec::new();
    for n in 0..8 {
        let value = format!("{n}{}", "x".repeat(LARGE));
        batches.push(batch(&[value], 1000, None));
        world.put(id, &batches[n]);
        world.settle();
    }
    world.stop();
    let log = "t-0/00000000000000000000.log";
    // Batches 2 and 3 are removed. A block of 256 KiB holds all of the two before them.
    let len = batches[0].len();
    world
        .disk
        .corrupt(log, |bytes| drop(bytes.drain(2 * len..4 * len)));
    world
        .disk
        .put("cleaner-offset-checkpoint", b"0\n1\nt 0 4\n");
    for index in ["index", "timeindex"] {
        let name = format!("00000000000000000000.{index}");
        world.disk.remove("t-0", &name);
    }
    world.start();
    let id = world.find("t");
    let there: Vec<char> = world
        .values(id)
        .iter()
        .filter_map(|value| value.chars().next())
        .collect();
    assert_eq!(there, ['0', '1', '4', '5', '6', '7']);
    assert!(world.store.view(id).expect("there").health.is_online());
}

/// Once much data is unsynced, writes are acknowledged at the pace of the device, not that of the page cache.
#[test]
fn what_is_written_counts_as_such_only_while_memory_allows() {
    let mut world = world_with(3, 2);
    let id = world.find("t");
    world.bypass_journal();
    // A roll would stop the writes until the sync has ended.
    world.store.configure(id, LogConfig::default());
    let written_end = |world: &World| {
        let ends = world.reported.iter().filter_map(|event| match event {
            LogEvent::Written(of, end) if *of == id => Some(end.0),
            _ => None,
        });
        ends.max().unwrap_or(0) as usize
    };
    world.disk.hung_root = Some(super::ROOT);
    for n in 2..400 {
        world.put(id, &batch(&values(n, 1), 1000, None));
        world.settle();
    }
    let most = written_end(&world);
    assert!((20..300).contains(&most), "{most}");
    world.disk.hung_root = None;
    world.settle();
    assert_eq!(world.acknowledged(id), 400);
    world.put(id, &batch(&values(400, 1), 1000, None));
    world.settle();
    assert_eq!(written_end(&world), 401);
}

#[test]
fn a_read_ends_before_a_write_in_flight() {
    let mut world = World::new(3, small());
    world.start();
    let id = world.create("t", LogConfig::default());
    let records = batch(&values(0, 1), 1000, None);
    world.put(id, &records);
    world.stop();
    world.start();
    let id = world.find("t");
    world.bypass_journal();
    world.put(id, &records);
    world.disk.delay_all();
    // The write has extended the file, but its bytes are not there yet.
    world.disk.corrupt("t-0/00000000000000000000.log", |bytes| {
        bytes.resize(2 * records.len(), 0)
    });
    world.disk.bytes_read = 0;
    assert_eq!(world.values(id).len(), 2);
    assert_eq!(world.disk.bytes_read, records.len());
}

#[test]
fn a_follower_gets_many_small_segments_in_one_read() {
    let mut world = world_with(3, 200);
    world.stop();
    world.start();
    let id = world.find("t");
    let view = world.store.view(id).expect("there");
    let size = view.size_bytes() as usize;
    assert!(view.segments > 5);
    let from_disk = world.read(id, 0).expect("readable");
    assert_eq!((from_disk.next, from_disk.parts.len()), (Offset(200), size));
    assert!(world.store.is_in_memory(id, Offset(0)));
    assert_eq!(world.read(id, 0), Ok(from_disk));
    let of_consumer = world.read_as(id, 0, true).expect("readable");
    assert!(of_consumer.parts.len() <= 2000);
}

/// A log with the offset 0, and a batch at `base` that a follower has fetched.
fn world_with_gap(base: Offset) -> World {
    let mut world = world_with(3, 1);
    let id = world.find("t");
    world.call(|store, cx| store.permit_gap(cx, id, base, base));
    world.settle();
    let mut append = Append {
        batch: ValidBatch::trusted(&batch(&values(1, 1), 1000, None)).expect("a batch"),
        epoch: LeaderEpoch(0),
        origin: Origin::Leader,
    };
    append.batch.header.base_offset = base;
    world
        .call(|store, cx| store.append(cx, id, append))
        .expect("appended");
    world.settle();
    world
}

/// Otherwise a fetch there would count as satisfied, and its consumer would spin.
#[test]
fn a_read_in_a_gap_that_reaches_its_bound_leaves_nothing_to_read() {
    let mut world = world_with_gap(Offset(3));
    let check = |world: &mut World| {
        let id = world.find("t");
        let records = world.read_in_blocks(id, 1, 1 << 20).expect("readable");
        assert_eq!((records.parts.len(), records.next), (0, Offset(3)));
    };
    // From the tail, from the disk, and from the cached block.
    check(&mut world);
    world.stop();
    world.start();
    check(&mut world);
    check(&mut world);
}

#[test]
fn the_offsets_of_one_read_fit_into_a_segment() {
    let base = Offset((1 << 31) + 200);
    let mut world = world_with_gap(base);
    let check = |world: &mut World| {
        let id = world.find("t");
        let mut from = Offset(0);
        while from <= base {
            let Records { first, next, .. } = world.read(id, from.0).expect("readable");
            assert!(
                from < next && next.0 - first.0 <= 1 << 31,
                "{first}..{next}"
            );
            from = next;
        }
    };
    // From the tail, from the disk, and from the cached blocks.
    check(&mut world);
    world.stop();
    world.start();
    check(&mut world);
    check(&mut world);
}

#[test]
fn a_start_after_a_crash_does_not_scan_an_idle_log() {
    const LARGE: usize = 50_000;
    let batches_read = |idle_intervals| {
        let mut world = World::new(3, small());
        world.start();
        let id = world.create("t", LogConfig::default());
        for _ in 0..10 {
            world.put(id, &batch(&["x".repeat(LARGE)], 1000, None));
            world.settle();
        }
        for _ in 0..idle_intervals {
            world.sleep(small().checkpoint_interval_ms);
        }
        world.disk.bytes_read = 0;
        let id = world.restart(false);
        assert_eq!(world.acknowledged(id), 10);
        world.disk.bytes_read / LARGE
    };
    assert_eq!(batches_read(0), 10);
    assert_eq!(batches_read(2), 1);
}
