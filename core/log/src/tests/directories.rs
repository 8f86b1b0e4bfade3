//! Log directories that fail or are foreign, and logs that are in two of them.

use super::*;

#[test]
fn a_failed_sync_fences_the_directory() {
    let mut world = world_with(5, 10);
    let id = world.find("t");
    world.disk.fail_sync = true;
    world
        .append(id, &batch(&values(10, 2), 5, None))
        .expect("accepted");
    world.settle();
    assert_eq!(world.acknowledged(id), 10);
    assert!(
        world
            .reported
            .iter()
            .any(|n| matches!(n, LogEvent::DirectoryFailed(0)))
    );
    assert_eq!(
        world
            .append(id, &batch(&values(12, 2), 5, None))
            .map_err(|e| e.code()),
        Err(56)
    );
    assert!(matches!(world.read(id, 0), Err(ReadError::Offline(_))));
}

#[test]
fn a_directory_that_failed_serves_nothing_while_its_logs_go_out_of_service_one_by_one() {
    let config = StoreConfig {
        fenced_logs: 1,
        ..small()
    };
    for seed in 0..20 {
        let mut world = World::new(seed, config.clone());
        world.start();
        let logs = ["t", "u", "v"].map(|topic| world.create(topic, small_log()));
        world.disk.fail_sync = true;
        let records = batch(&values(0, 2), 5, None);
        for log in logs {
            world.append(log, &records).expect("accepted");
        }
        let offline = |world: &World| {
            let gone = |event: &&LogEvent| matches!(event, LogEvent::Offline(..));
            world.reported.iter().filter(gone).count()
        };
        while offline(&world) == 0 {
            assert!(world.step(), "the sync has failed");
        }
        assert_eq!(offline(&world), 1, "the metadata log is the first");
        let mut next = logs.into_iter();
        loop {
            for log in logs {
                let rejected = world.append(log, &records).map_err(|error| error.code());
                assert_eq!(rejected, Err(56));
                assert!(matches!(world.read(log, 0), Err(ReadError::Offline(_))));
                let moved = world.call(|store, cx| store.delete_records(cx, log, Offset(0)));
                assert!(matches!(moved, Err(ReadError::Offline(_))));
            }
            let failed = world.reported.contains(&LogEvent::DirectoryFailed(0));
            let Some(log) = next.next() else {
                assert!(failed, "all are out of service");
                break;
            };
            assert!(!failed, "{log:?} is in service");
            world.call(LogStore::on_wakeup);
        }
        assert_eq!(offline(&world), 4);
    }
}

#[test]
fn a_directory_is_known_by_its_id_behind_one_that_is_not_known() {
    let (mut world, _) = world_with_two_directories(5);
    world.start();
    let [first, second] = [0, 1].map(|at| world.store.directory_id(at).expect("known"));
    assert_eq!(world.store.directory_of(second), Some(1));
    world.store.dirs[0].id = None;
    assert_eq!(world.store.directory_of(first), None);
    assert_eq!(world.store.directory_of(second), Some(1));
}

#[test]
fn a_metadata_log_in_another_directory_stops_the_start() {
    let (mut world, _) = world_with_two_directories(5);
    let lost = "other/__cluster_metadata-0/00000000000000000000.log";
    world.disk.put(lost, b"");
    world.start();
    let fatal = world.reported.iter().find_map(|event| match event {
        LogEvent::Fatal(message) => Some(message),
        _ => None,
    });
    let message = fatal.expect("it does not start");
    assert!(message.contains("metadata.log.dir=/other"), "{message}");
    let tree = world.disk.tree();
    assert!(tree.contains_key(lost));
    assert!(
        !tree
            .keys()
            .any(|name| name.starts_with("__cluster_metadata-0"))
    );
}

/// As many logs in a second log directory, in which every sync fails; each log, or every other, has something to sync.
fn world_with_a_failing_directory(seed: u64, logs: usize) -> (World, Vec<LogId>) {
    let (mut world, other) = world_with_two_directories(seed);
    world.start();
    let logs: Vec<LogId> = (0..logs)
        .map(|n| {
            let new = NewLog {
                topic: format!("t{n}"),
                topic_id: topic_id(&format!("t{n}")),
                partition: PartitionIndex(0),
                config: small_log(),
                dir: Some(1),
            };
            world.call(|store, cx| store.create(cx, new))
        })
        .collect();
    world.settle();
    let records = batch(&values(0, 2), 5, None);
    for log in &logs {
        world.put(*log, &records);
    }
    world.settle(); // the epochs are written down
    world.disk.failing_root = Some(other);
    for log in logs.iter().step_by(1 + world.draws.below(2)) {
        world.put(*log, &records);
    }
    (world, logs)
}

#[test]
fn a_stop_does_not_wait_for_the_logs_of_a_directory_that_fails() {
    for seed in 0..100 {
        let (mut world, logs) = world_with_a_failing_directory(seed, 7);
        let stop_first = world.draws.one_in(2);
        let offline = |world: &World| {
            world
                .reported
                .iter()
                .any(|n| matches!(n, LogEvent::Offline(..)))
        };
        while !stop_first && !offline(&world) {
            assert!(world.step(), "the sync has failed");
        }
        world.call(|store, cx| store.shutdown(cx, 5));
        world.settle();
        assert!(world.reported.contains(&LogEvent::Stopped), "seed {seed}");
        assert!(world.reported.contains(&LogEvent::DirectoryFailed(1)));
        let offline = |log: &&LogId| {
            !world
                .store
                .view(**log)
                .is_some_and(|view| view.health.is_online())
        };
        assert_eq!(logs.iter().filter(offline).count(), 7);
        assert!(world.disk.tree().contains_key(".kafka_cleanshutdown"));
        assert!(!world.disk.tree().contains_key("other/.kafka_cleanshutdown"));
    }
}

#[test]
fn a_stop_does_not_wait_for_space_in_a_directory_that_fails() {
    let mut hit_full_disk = 0;
    for seed in 0..300 {
        let (mut world, _) = world_with_two_directories(seed);
        world.start();
        for topic in ["t", "u", "v", "w"] {
            let log = world.create(topic, small_log());
            world.put(log, &batch(&values(0, 2), 5, None));
        }
        world.settle();
        world.disk.free_bytes = Some(0);
        world.call(|store, cx| store.shutdown(cx, 5));
        for _ in 0..world.draws.below(12) {
            world.step();
        }
        hit_full_disk += usize::from(world.store.io.plans().any(|plan| plan.waits_for_space()));
        world.call(|store, cx| {
            store.io.fail_directory(1, "a sync".to_owned());
            store.dispatch_signals(cx)
        });
        world.settle();
        assert!(world.reported.contains(&LogEvent::Stopped), "seed {seed}");
    }
    assert!(hit_full_disk > 10, "{hit_full_disk}");
}

#[test]
fn a_directory_that_fails_while_its_logs_are_opened_is_left_as_it_is() {
    let mut fenced = 0;
    for seed in 0..100 {
        let (mut world, _) = world_with_two_directories(seed);
        for n in 0..8 {
            // Left by a crash while it was created: it goes when it is opened.
            let path = format!("other/t{n}-0/00000000000000000000.log");
            world.disk.put(&path, b"");
        }
        world.call(LogStore::start);
        let is_metadata = |event: &LogEvent| matches!(event, LogEvent::MetadataLogOpened(_));
        while !world.reported.iter().any(is_metadata) {
            assert!(world.step(), "the metadata log opens");
        }
        for _ in 0..world.draws.below(150) {
            world.step();
        }
        fenced += usize::from(!world.reported.contains(&LogEvent::AllOpened));
        world.call(|store, cx| {
            store.io.fail_directory(1, "a sync".to_owned());
            store.dispatch_signals(cx)
        });
        let before = world.disk.renaming_outside(ROOT);
        loop {
            // The completion may come before or after the next wakeup.
            let result = world.disk.complete(&mut world.draws);
            match result {
                Some((token, result)) => {
                    world.call(|store, cx| store.on_disk(cx, token, result));
                }
                None if !world.step() => break,
                None => {}
            }
            let now = world.disk.renaming_outside(ROOT);
            let new = now.iter().find(|op| !before.contains(op));
            assert_eq!(new, None, "seed {seed}");
        }
        assert!(world.reported.contains(&LogEvent::DirectoryFailed(1)));
        assert!(world.reported.contains(&LogEvent::AllOpened), "seed {seed}");
    }
    assert!(fenced > 20, "{fenced}");
}

#[test]
fn foreign_and_unformatted_directories_are_rejected() {
    for (content, what) in [
        (None, "not formatted"),
        (
            Some(&b"version=1\nnode.id=2\ncluster.id=c\n"[..]),
            "belongs to node 2",
        ),
        (Some(&b"version=1\nnode.id=1\n"[..]), "has no cluster.id"),
        (Some(&b"garbage"[..]), "cannot be used"),
    ] {
        let mut world = World::new(1, small());
        world.disk.remove("", "meta.properties");
        if let Some(content) = content {
            world.disk.put("meta.properties", content);
        }
        world.start();
        let fatal = world.reported.iter().find_map(|event| match event {
            LogEvent::Fatal(message) => Some(message.clone()),
            _ => None,
        });
        assert!(fatal.expect("refused").contains(what), "{what}");
    }
}

/// Puts the empty log `t` of a topic into each of two log directories.
fn put_logs(world: &mut World, topics: [&str; 2]) {
    for (dir, topic) in ["", "other/"].into_iter().zip(topics) {
        let metadata = encode_partition_metadata(topic_id(topic));
        let path = |file: &str| format!("{dir}t-0/{file}");
        world.disk.put(&path("partition.metadata"), &metadata);
        world.disk.put(&path("00000000000000000000.log"), b"");
    }
}

/// A directory that was out of service when a topic was deleted and created again still has the former one.
#[test]
fn a_log_of_a_former_topic_is_found_and_frees_its_name() {
    let (mut world, _) = world_with_two_directories(3);
    put_logs(&mut world, ["latter", "former"]);
    world.start();
    let find = |world: &World, topic| world.store.find(topic_id(topic), PartitionIndex(0));
    let [latter, former] = ["latter", "former"].map(|topic| find(&world, topic).expect("found"));
    world.call(|store, cx| store.delete(cx, former));
    let new = NewLog {
        topic: "t".to_owned(),
        topic_id: topic_id("t"),
        partition: PartitionIndex(0),
        config: small_log(),
        dir: Some(1),
    };
    let new = world.call(|store, cx| store.create(cx, new));
    world.settle();
    for id in [latter, new] {
        let view = world.store.view(id).expect("there");
        assert!(view.health.is_online(), "{:?}", view.health.offline_cause());
    }
}

/// Only the metadata knows which of the two is current.
#[test]
fn both_logs_of_a_duplicated_partition_are_opened() {
    for seed in 0..20 {
        let (mut world, _) = world_with_two_directories(seed);
        put_logs(&mut world, ["t", "t"]);
        world.start();
        let logs = world.store.logs().filter_map(|log| world.store.view(log));
        let open = logs.filter(|view| view.topic == "t" && view.health.is_online());
        assert!(open.map(|view| view.dir).eq([0, 1]), "seed {seed}");
    }
}
