//! Snapshots of the metadata: when a node writes them, starts from them and deletes them.

use super::*;

#[test]
fn a_grown_log_gets_a_snapshot_and_startup_loads_it() {
    let mut world = World::new(&[1]);
    world.start();
    world.durable(1);
    assert!(!world.quorum.is_snapshot_due(Instant(0)));
    let mut taken = 0;
    for _ in 0..40 {
        let last = world.append();
        world.durable(last.0 + 1);
        taken += usize::from(world.snapshot(last.0 + 1));
    }
    assert!(taken > 2, "{taken}");
    let kept = world.snapshots();
    assert_eq!(kept.len(), 2, "the newest and one more");
    assert_eq!(
        world.store.start, kept[0].end.0,
        "the log before the older one may go once it is long"
    );

    // Startup removes the file of an interrupted snapshot.
    let leftover = "00000000000000000099-0000000001.checkpoint.tmp".to_owned();
    world.store.files.insert(leftover.clone(), Bytes::new());
    world.restart(usize::MAX);
    world.start();
    assert!(!world.store.files.contains_key(&leftover));
    let loaded = world.events.iter().filter_map(|event| match event {
        QuorumEvent::Loaded { last, records, .. } => Some((last.0, records.len())),
        _ => None,
    });
    let chunks = [(-1, 1000), (-1, 1000), (kept[1].end.0 - 1, 500)];
    assert_eq!(Vec::from_iter(loaded.take(3)), chunks);
    assert_eq!(world.quorum.epoch(), LeaderEpoch(2));
}

/// A log that was truncated to its start has no record. The snapshot has the epoch of the last one.
#[test]
fn an_emptied_log_still_has_its_last_epoch() {
    let mut world = World::new(&[1]);
    world.start();
    world.durable(1);
    while world.snapshots().is_empty() {
        let last = world.append();
        world.durable(last.0 + 1);
        world.snapshot(last.0 + 1);
    }
    let epoch = world.quorum.epoch();
    world.store.epoch = 0;
    assert_eq!(world.quorum.last_written_epoch(&world.store), epoch);
}

/// The power failed after a follower had stored its leader's snapshot, and before it had emptied its log.
#[test]
fn a_start_empties_a_log_that_diverges_from_the_snapshot() {
    for (epoch, emptied) in [(1, None), (2, Some(Offset(5)))] {
        let mut world = World::new(&[1, 2, 3]);
        (world.store.ends, world.store.epoch) = (vec![9], 1);
        let id = SnapshotId {
            end: Offset(5),
            epoch: LeaderEpoch(epoch),
        };
        world.store.files.insert(id.file_name(), Bytes::new());
        world.quorum.log.open(LOG_ID);
        assert_eq!(
            world.with(|quorum, cx, store| quorum.find_snapshot(cx, store)),
            Ok(())
        );
        assert_eq!(world.store.emptied, emptied);
    }
}

/// At the log start, only the snapshot has the epoch of the previous record.
#[test]
fn a_replica_whose_last_record_is_another_gets_a_snapshot() {
    let mut world = World::new(&[1]);
    world.start();
    world.durable(1);
    while world.store.start == 0 {
        let last = world.append();
        world.durable(last.0 + 1);
        world.snapshot(last.0 + 1);
    }
    let (oldest, newest) = (
        world.snapshots()[0],
        *world.snapshots().last().expect("two"),
    );
    let mut fetch = |start: Offset, last_fetched_epoch| {
        world.store.start = start.0;
        let partition = FetchPartition {
            fetch_offset: start.0,
            current_leader_epoch: -1,
            last_fetched_epoch,
            ..Default::default()
        };
        let request = FetchRequest {
            topics: vec![FetchTopic {
                topic_id: Uuid::METADATA_TOPIC,
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let fetched = world.with(|quorum, cx, store| quorum.on_fetch(cx, store, &request));
        let (FetchOutcome::Ready(response)
        | FetchOutcome::Empty(response)
        | FetchOutcome::Reading(_, response)) = fetched;
        (response.error_code, response.snapshot_id.end_offset)
    };
    // With the second start, a snapshot from below it is still on disk.
    for SnapshotId { end, epoch } in [oldest, newest] {
        assert_eq!(fetch(end, epoch.0), (ErrorCode::NONE, -1));
        assert_eq!(fetch(end, epoch.0 + 1), (ErrorCode::NONE, newest.end.0));
    }
}

#[test]
fn a_snapshot_is_due_after_its_interval_if_there_is_something_new() {
    let mut world = World::new(&[1]);
    world.quorum = Quorum::new(QuorumConfig {
        snapshot_bytes: u64::MAX,
        snapshot_interval_ms: 1000,
        ..voting(&[1])
    });
    world.start();
    world.durable(1);
    let due = |world: &World, ms: u64| world.quorum.is_snapshot_due(Instant(ms * 1_000_000));
    // The record that opens the epoch is new.
    assert!(!due(&world, 999) && due(&world, 1000));
    let id = SnapshotId {
        end: Offset(1),
        epoch: world.quorum.epoch(),
    };
    world.now.mono = Instant(1000 * 1_000_000);
    let nothing = SnapshotId {
        end: Offset(0),
        epoch: LeaderEpoch(-1),
    };
    assert!(!world.with(|quorum, cx, _| quorum.begin_snapshot(cx, nothing)));
    assert!(world.with(|quorum, cx, _| quorum.begin_snapshot(cx, id)));
    world.with(|quorum, cx, store| quorum.finish_snapshot(cx, store));
    let (read, ..) = world.store.replacing.take().expect("it is stored");
    assert!(world.event(LogEvent::FileReplaced(read, Ok(()))));
    assert!(!due(&world, 1_000_000), "nothing is new");
    let last = world.append();
    world.durable(last.0 + 1);
    assert!(!due(&world, 1999) && due(&world, 2000));
}

#[test]
fn the_next_snapshot_deletes_expired_records() {
    let config = QuorumConfig {
        retention_bytes: None,
        retention_ms: Some(1000),
        ..voting(&[1])
    };
    let mut world = World::new(&[1]);
    world.quorum = Quorum::new(config);
    world.start();
    world.durable(1);
    let grow = |world: &mut World| {
        let taken = (0..40).any(|_| {
            let last = world.append();
            world.durable(last.0 + 1);
            world.snapshot(last.0 + 1)
        });
        assert!(taken);
    };
    grow(&mut world);
    world.now.wall.0 += 1000;
    grow(&mut world);
    assert_eq!((world.snapshots().len(), world.store.start), (2, 0));
    world.now.wall.0 += 1000;
    grow(&mut world);
    let kept = world.snapshots();
    assert_eq!((kept.len(), world.store.start), (2, 0), "not older yet");
    world.now.wall.0 += 1001;
    grow(&mut world);
    let kept = world.snapshots();
    assert_eq!(kept.len(), 1, "the one before held only what is too old");
    assert_eq!(world.store.start, kept[0].end.0);

    // A start learns the age from the snapshot.
    world.restart(usize::MAX);
    world.start();
    let end = world.store.end();
    world.durable(end);
    world.now.wall.0 += 1001;
    grow(&mut world);
    let kept = world.snapshots();
    assert_eq!(kept.len(), 1);
    assert_eq!(world.store.start, kept[0].end.0);
}

#[test]
fn a_snapshot_that_cannot_be_used_stops_the_start() {
    let prepared = |change: &dyn Fn(&mut World)| {
        let mut world = World::new(&[1]);
        world.start();
        for _ in 0..40 {
            let last = world.append();
            world.durable(last.0 + 1);
            world.snapshot(last.0 + 1);
        }
        change(&mut world);
        world.restart(usize::MAX);
        world.start();
        match world.events.last() {
            Some(QuorumEvent::Fatal(why)) => why.clone(),
            other => panic!("{other:?}"),
        }
    };
    let truncate = |world: &mut World| {
        let newest = world.snapshots().pop().expect("taken").file_name();
        let bytes = world.store.files[&newest].clone();
        world
            .store
            .files
            .insert(newest, bytes.slice(..bytes.len() - 1));
    };
    assert!(prepared(&truncate).contains("is damaged"));
    assert!(
        prepared(&|world| world
            .store
            .files
            .retain(|name, _| !name.contains(".checkpoint")))
        .contains("no snapshot covers")
    );
    let ahead = |world: &mut World| {
        let id = SnapshotId {
            end: Offset(9999),
            epoch: LeaderEpoch(1),
        };
        world.store.files.insert(id.file_name(), Bytes::new());
    };
    assert!(prepared(&ahead).contains("restore the log"));
}
