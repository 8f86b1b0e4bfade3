//! Logs whose offsets are taken back: what is left is as if the rest had never been there, whenever the power goes.

use super::world::{World, batch, boot, topic_id};
use super::{goes_wrong, long_values, small, small_log, values, with_log, world_with};
use crate::ids::{LeaderEpoch, LogId, Offset, PartitionIndex};
use crate::io::Name;
use crate::log::{
    Append, AppendError, LogConfig, LogEvent, LogStore, Origin, Read, ReadError, ReadOutcome,
    StoreConfig,
};
use crate::mutant::{Mutant, Mutants};
use crate::work::{TimestampTarget, ValidBatch};

/// What a test asks for.
#[derive(Clone, Copy, Debug)]
enum Ask {
    To(i64),
    Fully(i64),
}

fn ask(world: &mut World, id: LogId, what: Ask) {
    world.call(|store, cx| match what {
        Ask::To(to) => store.truncate(cx, id, Offset(to)),
        Ask::Fully(to) => store.truncate_fully(cx, id, Offset(to)),
    });
}

/// Where the log ends after the last truncation that was told.
fn told(world: &World, id: LogId) -> Option<i64> {
    let mut told = world.reported.iter().rev();
    told.find_map(|event| match event {
        LogEvent::Truncated(log, end) if *log == id => Some(end.0),
        _ => None,
    })
}

fn truncate(world: &mut World, id: LogId, what: Ask) -> i64 {
    ask(world, id, what);
    world.settle();
    told(world, id).unwrap_or_else(|| panic!("{what:?} is not over: {:?}", world.reported.last()))
}

fn bounds(world: &World, id: LogId) -> (i64, i64) {
    let view = world.store.view(id).expect("there");
    assert!(view.online, "{:?}", view.offline);
    (view.start.0, view.end.0)
}

#[test]
fn what_is_left_is_as_if_the_rest_had_never_been_there() {
    // Batches of two records; 100 of them have several segments.
    for (to, end) in [
        (100, 100),
        (99, 98),
        (98, 98),
        (51, 50),
        (7, 6),
        (2, 2),
        (1, 0),
        (0, 0),
    ] {
        let mut world = world_with(to as u64, 100);
        let id = world.find("t");
        assert!(world.store.view(id).expect("there").segments > 3);
        assert_eq!(truncate(&mut world, id, Ask::To(to)), end, "to {to}");
        assert_eq!(bounds(&world, id), (0, end));
        assert_eq!(world.durable(id), end);
        let mut all = values(0, end as usize);
        assert_eq!(world.values(id), all, "to {to}");
        let last = Some((998 + end, end - 2)).filter(|_| end > 0);
        assert_eq!(world.look_up(id, TimestampTarget::Max), last);
        let more = long_values(500, 9);
        for value in &more {
            world.put(id, &batch(std::slice::from_ref(value), 5, None));
        }
        world.settle();
        all.extend(more);
        assert_eq!(world.values(id), all, "to {to}");
        for restart in 0..4 {
            if restart == 2 {
                world.stop();
                world.start();
            } else {
                world.restart(restart > 0);
            }
            let id = world.find("t");
            assert_eq!(world.values(id), all, "to {to}, restart {restart}");
        }
    }
}

#[test]
fn a_log_is_emptied_to_begin_below_or_above() {
    for to in [0, 30, 50, 99, 100, 5000] {
        let mut world = world_with(7, 100);
        let id = world.find("t");
        world.store.note_high_watermark(id, Offset(100));
        let deleted = world.call(|store, cx| store.delete_records(cx, id, Offset(51)));
        deleted.expect("taken");
        world.settle();
        // Below the start nothing else is possible.
        let what = match to < 50 {
            true => Ask::To(to),
            false => Ask::Fully(to),
        };
        assert_eq!(truncate(&mut world, id, what), to);
        assert_eq!(bounds(&world, id), (to, to));
        let id = world.restart(to % 4 == 0);
        assert_eq!(bounds(&world, id), (to, to));
        let sent = world.put(id, &batch(&values(0, 3), 5, None));
        assert_eq!(sent.base, Offset(to));
        world.settle();
        let id = world.restart(true);
        assert_eq!(bounds(&world, id), (to, to + 3));
        assert_eq!(world.values(id), values(0, 3));
    }
}

/// What was never synced goes as well as what was.
#[test]
fn a_truncation_waits_for_what_is_under_way() {
    for steps in 0..60 {
        let (mut world, id) = with_log(steps);
        for n in 0..12 {
            world.put(id, &batch(&long_values(4 * n, 4), 5, None));
        }
        for _ in 0..steps {
            world.step();
        }
        ask(&mut world, id, Ask::To(21));
        let refused = world.append(id, &batch(&values(0, 1), 5, None));
        assert_eq!(refused, Err(AppendError::Truncating));
        ask(&mut world, id, Ask::To(30));
        ask(&mut world, id, Ask::To(9));
        world.settle();
        let ends = world.reported.iter().filter_map(|event| match event {
            LogEvent::Truncated(_, end) => Some(end.0),
            _ => None,
        });
        assert_eq!(ends.collect::<Vec<_>>(), [20, 20, 8], "{steps} steps");
        assert_eq!(world.values(id), long_values(0, 8));
        let id = world.restart(true);
        assert_eq!(world.values(id), long_values(0, 8), "{steps} steps");
    }
}

#[test]
fn reads_wait_for_the_end_of_a_truncation() {
    for steps in 0..80 {
        let config = StoreConfig {
            hot_bytes: 0,
            cold_bytes: 0,
            ..small()
        };
        let mut world = World::new(steps, config);
        world.start();
        let id = world.create("t", small_log());
        for n in 0..30 {
            world.put(id, &batch(&values(2 * n, 2), 5, None));
            world.settle();
        }
        let read = |from| Read {
            from: Offset(from),
            max_bytes: 1,
            below: Offset(60),
            at_least_one: true,
            skips_empty: false,
            room: crate::io::Room::Api,
        };
        let mut asked = Vec::new();
        ask(&mut world, id, Ask::To(40));
        for n in 0..steps {
            if n % 8 == 0 {
                for from in [4, 40, 50] {
                    let outcome = world.call(|store, cx| store.read(cx, id, read(from)));
                    asked.extend(outcome.ok().map(|outcome| (from, outcome)));
                }
            }
            world.step();
        }
        world.settle();
        for (from, outcome) in asked {
            let result = match outcome {
                ReadOutcome::Ready(records) => Ok(records),
                ReadOutcome::Later(wanted) => {
                    let done = world.reported.iter().find_map(|event| match event {
                        LogEvent::ReadDone(id, result) if *id == wanted => Some(result.clone()),
                        _ => None,
                    });
                    done.expect("answered")
                }
            };
            let next = result.map(|records| records.next.0);
            match from {
                4 => assert_eq!(next, Ok(6), "{steps} steps"),
                40 => assert!(matches!(next, Ok(40 | 42)), "{steps} steps: {next:?}"),
                _ => assert!(matches!(
                    next,
                    Ok(52)
                        | Err(ReadError::OutOfRange {
                            end: Offset(40),
                            ..
                        })
                )),
            }
        }
    }
}

#[test]
fn producers_can_send_again_what_was_cut() {
    resends(Mutants::NONE);
    assert!(goes_wrong(Mutant::KeepProducersOfCut, resends));
}

fn resends(mutants: Mutants) {
    for (seed, to) in [(1, 0), (2, 6), (3, 23), (4, 58)] {
        let (mut world, id) = with_log(seed);
        world.mutants = mutants;
        let sent = |n: i32| batch(&values(n as usize, 2), 2_000_000, Some((9, 1, n)));
        for n in (0..60).step_by(2) {
            world.put(id, &sent(n));
            world.settle();
        }
        let end = truncate(&mut world, id, Ask::To(to));
        let next = i32::try_from(end).expect("small");
        for restart in [false, true] {
            let id = match restart {
                true => world.restart(true),
                false => id,
            };
            if next > 0 {
                let again = world.append(id, &sent(next - 2)).expect("answered");
                assert!(again.duplicate, "it was not cut");
                let gap = world.append(id, &sent(next + 2 + 2 * i32::from(restart)));
                assert_eq!(gap.map_err(|error| error.code()), Err(45));
            }
            if !restart {
                let again = world.put(id, &sent(next));
                assert!(!again.duplicate, "it was cut");
                assert_eq!(again.base.0, end);
                world.settle();
            }
        }
    }
}

fn append_in_epoch(world: &mut World, id: LogId, epoch: i32, values: &[String]) {
    let append = Append {
        batch: ValidBatch::trusted(&batch(values, 5, None)).expect("whole"),
        epoch: LeaderEpoch(epoch),
        origin: Origin::Client,
    };
    let done = world.call(|store, cx| store.append(cx, id, append));
    done.expect("appended");
    world.settle();
}

/// The divergence of KIP-101: the records of a leader that nobody follows any more give way to those of the next.
#[test]
fn leader_epochs_end_with_what_is_left() {
    let (mut world, id) = with_log(3);
    for epoch in 1..6 {
        append_in_epoch(&mut world, id, epoch, &long_values(0, 4));
    }
    let of = |world: &World, id, epoch| {
        let (found, end) = world.store.epoch_end_offset(id, LeaderEpoch(epoch));
        (found.0, end.0)
    };
    assert_eq!(of(&world, id, 4), (4, 16));
    // 4 and 5 are gone, and 3 ends earlier.
    assert_eq!(truncate(&mut world, id, Ask::To(12)), 12);
    assert_eq!(of(&world, id, 3), (3, 12));
    assert_eq!(of(&world, id, 4), (-1, -1));
    let id = world.restart(true);
    assert_eq!(of(&world, id, 3), (3, 12));
    assert_eq!(of(&world, id, 4), (-1, -1));
    append_in_epoch(&mut world, id, 7, &long_values(0, 2));
    let id = world.restart(true);
    assert_eq!(of(&world, id, 3), (3, 12));
    assert_eq!(of(&world, id, 7), (7, 14));
    assert_eq!(truncate(&mut world, id, Ask::Fully(50)), 50);
    assert_eq!(of(&world, id, 7), (-1, -1));
    append_in_epoch(&mut world, id, 5, &long_values(0, 2));
    let id = world.restart(true);
    assert_eq!(of(&world, id, 5), (5, 52));
    assert_eq!(bounds(&world, id), (50, 52));
}

#[test]
fn a_power_cut_at_any_operation_leaves_the_old_log_or_the_new() {
    cuts_power(Mutants::NONE);
    assert!(goes_wrong(Mutant::CutBeforeNoted, cuts_power));
    assert!(goes_wrong(Mutant::BelieveProofOfCut, cuts_power));
}

fn cuts_power(mutants: Mutants) {
    // The metadata log, whose directory does not name its topic, and one of a topic.
    let asks = [
        (true, Ask::To(21)),
        (true, Ask::Fully(700)),
        (false, Ask::To(58)),
        (false, Ask::To(0)),
        (false, Ask::Fully(40)),
    ];
    let mut outcomes = [0; 2];
    for (is_metadata, what) in asks {
        let is_over = |steps: &usize| cut_power(mutants, is_metadata, what, *steps, &mut outcomes);
        let steps = (0..1000).find(is_over);
        assert!(steps > Some(10), "{what:?} is over after {steps:?} steps");
    }
    assert!(outcomes.iter().all(|seen| *seen > 20), "{outcomes:?}");
}

/// Truncates, and cuts the power after so many steps; in the next life, too. True if the truncation was over.
fn cut_power(
    mutants: Mutants,
    is_metadata: bool,
    what: Ask,
    steps: usize,
    outcomes: &mut [usize; 2],
) -> bool {
    let context = format!("{what:?}, {steps} steps");
    let mut world = World::new(steps as u64, small());
    world.config.metadata_config = small_log();
    world.store = LogStore::new(world.config.clone(), &boot());
    world.mutants = mutants;
    world.start();
    if !is_metadata {
        world.create("t", small_log());
    }
    let find = |world: &World| match is_metadata {
        true => world.find_metadata(),
        false => world.find("t"),
    };
    let mut id = find(&world);
    for n in 0..30 {
        world.put(id, &batch(&long_values(2 * n, 2), 5, None));
        if n % 5 == 0 {
            world.settle();
        }
    }
    if steps.is_multiple_of(2) {
        world.sleep(world.config.checkpoint_interval_ms + 1);
    }
    let promised = world.durable(id);
    ask(&mut world, id, what);
    for _ in 0..steps {
        world.step();
    }
    let over = told(&world, id).is_some();
    let new = match what {
        Ask::To(to) => (0, to / 2 * 2),
        Ask::Fully(to) => (to, to),
    };
    // The next life may be cut short, too.
    world.crash(true);
    world.call(LogStore::start);
    for _ in 0..world.dice.below(3) * 15 {
        world.step();
    }
    world.crash(!steps.is_multiple_of(3));
    world.start();
    id = find(&world);
    let mut found = bounds(&world, id);
    let is_new = found == new;
    assert!(!over || is_new, "{context}: {found:?} after the event");
    // What was not promised may be missing.
    let is_old = found.0 == 0 && found.1 >= promised && found.1 <= 60;
    assert!(is_new || is_old, "{context}: {found:?}");
    outcomes[usize::from(is_new)] += 1;
    let mut all = long_values(0, (found.1 - found.0) as usize);
    // Life goes on, and the log is truncated again.
    for round in 0..2 {
        if round == 1 {
            let to = found.1 - 7;
            assert_eq!(truncate(&mut world, id, Ask::To(to + 3)), to, "{context}");
            all.truncate(all.len() - 7);
            found.1 = to;
        }
        let more = long_values(100 * round, 7);
        world.put(id, &batch(&more, 5, None));
        world.settle();
        all.extend(more);
        found.1 += 7;
        assert_eq!(world.durable(id), found.1, "{context}");
        world.crash(true);
        world.start();
        id = find(&world);
        assert_eq!(bounds(&world, id), found, "{context}, round {round}");
        assert_eq!(world.values(id), all, "{context}, round {round}");
    }
    over
}

/// A sync that is under way when a log is truncated ends when other records have the place of those that it covers.
#[test]
fn a_sync_from_before_proves_nothing() {
    vouches(Mutants::NONE);
    assert!(goes_wrong(Mutant::VouchForLaterAppends, vouches));
}

fn vouches(mutants: Mutants) {
    let (mut world, id) = with_log(1);
    world.mutants = mutants;
    world.put(id, &batch(&values(0, 2), 5, None));
    world.settle();
    world.disk.hung_root = Some(super::ROOT);
    world.put(id, &batch(&values(2, 6), 5, None));
    world.settle();
    assert_eq!(world.durable(id), 2);
    let log = world.contents(id);
    // As it would be if the truncation needed no sync of its own.
    log.offsets.truncations += 1;
    world.disk.hung_root = None;
    world.settle();
    assert_eq!(world.durable(id), 2);
}

/// Logs of earlier releases, whose frontier files did not count truncations.
#[test]
fn frontier_files_of_version_1_still_prove() {
    let mut world = world_with(3, 60);
    let tree = world.disk.tree();
    let is_frontier = |name: &&String| name.starts_with("trialog-frontier-");
    let names: Vec<String> = tree.keys().filter(is_frontier).cloned().collect();
    assert!(!names.is_empty());
    world.crash(false);
    for name in names {
        world.disk.remove("", &name);
    }
    // Life 3, one record: place 2 with place 1 durable, then the record that proves it; both speak of 60 records of `t`.
    let file: Vec<u8> = [
        &b"TLFR\x00\x01"[..],
        &3_u64.to_be_bytes(),
        &3_u64.to_be_bytes(),
        &[1; 16],
    ]
    .concat();
    let file = with_records(file);
    world
        .disk
        .put("trialog-frontier-00000000000000000003", &file);
    world.store = LogStore::new(world.config.clone(), &boot());
    world.start();
    let id = world.find("t");
    assert_eq!(bounds(&world, id), (0, 60));
    world.crash(false);
    // Rot in what they prove is no torn tail.
    let is_log = |name: &&String| name.starts_with("t-0/") && name.ends_with(".log");
    let tree = world.disk.tree();
    let last = tree.keys().rfind(is_log).expect("a segment").clone();
    world.disk.rot(&last, |bytes| bytes[100] ^= 1);
    let names: Vec<String> = tree.keys().filter(is_frontier).cloned().collect();
    for name in names {
        world.disk.remove("", &name);
    }
    world
        .disk
        .put("trialog-frontier-00000000000000000003", &file);
    world
        .disk
        .put("recovery-point-offset-checkpoint", b"0\n0\n");
    world.start();
    let known = world.store.find(topic_id("t"), PartitionIndex(0));
    let view = world.store.view(known.expect("known")).expect("there");
    assert!(view.offline.is_some());
}

fn with_records(mut file: Vec<u8>) -> Vec<u8> {
    use crate::wire::batch::crc32c;
    file.extend(crc32c(&file).to_be_bytes());
    for (place, durable) in [(2_u64, 1_u64), (3, 2)] {
        let mut body = [place.to_be_bytes(), durable.to_be_bytes()].concat();
        body.extend(1_u32.to_be_bytes());
        body.extend(topic_id("t").0);
        body.extend(0_i32.to_be_bytes());
        body.extend(60_i64.to_be_bytes());
        body.extend(0_i32.to_be_bytes());
        body.extend(7_u32.to_be_bytes());
        file.extend(u32::try_from(body.len()).expect("short").to_be_bytes());
        file.extend(crc32c(&body).to_be_bytes());
        file.extend(body);
    }
    file
}

/// A topic that is flushed loosely has records that no sync covers yet.
#[test]
fn a_loosely_flushed_log_is_durable_after_a_truncation() {
    let (mut world, id) = with_log(2);
    let config = LogConfig {
        flush_messages: Some(1_000_000),
        ..small_log()
    };
    world.store.configure(id, config);
    for n in 0..10 {
        world.put(id, &batch(&long_values(2 * n, 2), 5, None));
    }
    world.settle();
    assert_eq!(truncate(&mut world, id, Ask::To(15)), 14);
    let id = world.restart(true);
    assert_eq!(world.values(id), long_values(0, 14));
}

/// What a truncation leaves was promised, and is still: rot in it is no torn tail.
#[test]
fn rot_in_what_is_left_takes_the_log_offline() {
    for steps in [0, 20, 40, 60, 80, 1000] {
        let mut world = world_with(2, 60);
        let id = world.find("t");
        ask(&mut world, id, Ask::To(41));
        for _ in 0..steps {
            world.step();
        }
        world.crash(true);
        world
            .disk
            .rot("t-0/00000000000000000000.log", |bytes| bytes[100] ^= 1);
        world.start();
        let view = world.store.view(world.find("t")).expect("there");
        assert!(view.offline.is_some(), "{steps} steps: cut at {}", view.end);
    }
}

/// Whatever becomes of a log that is being truncated, the others go on.
#[test]
fn a_log_may_be_deleted_or_fail_while_it_is_truncated() {
    for steps in 0..70 {
        let mut world = world_with(steps, 60);
        let id = world.find("t");
        let other = world.create("u", small_log());
        ask(&mut world, id, Ask::To(21));
        ask(&mut world, id, Ask::Fully(5));
        for _ in 0..steps {
            world.step();
        }
        world.call(|store, cx| store.delete(cx, id));
        world.settle();
        assert!(world.reported.contains(&LogEvent::Deleted(id)));
        assert_eq!(world.store.truncations.running, 0);
        world.put(other, &batch(&values(0, 4), 5, None));
        world.settle();
        assert_eq!(truncate(&mut world, other, Ask::To(0)), 0);
        world.stop();
        world.start();
        assert!(world.store.find(topic_id("t"), PartitionIndex(0)).is_none());

        let mut world = world_with(steps, 60);
        let id = world.find("t");
        ask(&mut world, id, Ask::To(21));
        for _ in 0..steps {
            world.step();
        }
        world.disk.fail_sync = true;
        world.settle();
        world.disk.fail_sync = false;
        let over = told(&world, id).is_some();
        assert!(over || world.store.view(id).expect("there").offline.is_some());
        assert_eq!(world.store.truncations.running, 0);
        let id = world.restart(true);
        let (_, end) = bounds(&world, id);
        assert!(end == 20 || (end == 60 && !over), "{steps} steps: {end}");
    }
}

#[test]
fn a_truncation_waits_for_room() {
    for steps in 0..60 {
        let mut world = world_with(steps, 60);
        let id = world.find("t");
        ask(&mut world, id, Ask::To(21));
        for _ in 0..steps {
            world.step();
        }
        world.disk.room = Some(0);
        for _ in 0..200 {
            world.step();
        }
        world.disk.room = None;
        world.sleep(world.config.checkpoint_interval_ms + 1);
        assert_eq!(told(&world, id), Some(20), "{steps} steps");
        let id = world.restart(true);
        assert_eq!(world.values(id), values(0, 20));
    }
}

/// A voter writes `quorum-state` into the directory of the metadata log whenever it votes.
#[test]
fn small_files_are_replaced_while_the_log_is_truncated() {
    for steps in (0..60).step_by(4) {
        let mut world = World::new(steps, small());
        world.start();
        let id = world.find_metadata();
        for n in 0..20 {
            world.put(id, &batch(&long_values(2 * n, 2), 5, None));
        }
        ask(&mut world, id, Ask::To(11));
        for _ in 0..steps {
            world.step();
        }
        let (state, vote) = (Name::new("quorum-state").expect("a name"), "vote");
        let wanted = world.call(|store, cx| store.replace_file(cx, id, state.clone(), vote.into()));
        let read = world.call(|store, cx| store.read_file(cx, id, state));
        world.settle();
        let replaced = LogEvent::FileReplaced(wanted, Ok(()));
        assert!(world.reported.contains(&replaced), "{steps} steps");
        let is_read =
            |event: &LogEvent| matches!(event, LogEvent::FileRead(id, Ok(_)) if *id == read);
        assert!(world.reported.iter().any(is_read), "{steps} steps");
        assert_eq!(told(&world, id), Some(10), "{steps} steps");
    }
}

/// Many followers may truncate at once: a few logs are read back at a time.
#[test]
fn truncations_of_many_logs_take_turns() {
    let mut world = World::new(4, small());
    world.start();
    let logs: Vec<LogId> = (0..9)
        .map(|n| world.create(&format!("t{n}"), small_log()))
        .collect();
    for &id in &logs {
        world.put(id, &batch(&values(0, 2), 5, None));
        world.put(id, &batch(&values(2, 2), 5, None));
    }
    logs.iter().for_each(|&id| ask(&mut world, id, Ask::To(3)));
    let mut most = 0;
    while world.step() {
        most = most.max(world.store.truncations.running);
    }
    assert_eq!(most, world.config.concurrency);
    for id in logs {
        assert_eq!(told(&world, id), Some(2));
    }
}

/// Apache Kafka may have had the directory in between, and truncated the log for itself.
#[test]
fn what_another_broker_truncated_since_is_not_missed() {
    for crashed in [false, true] {
        let mut world = world_with(5, 8);
        let id = world.find("t");
        assert_eq!(truncate(&mut world, id, Ask::To(6)), 6);
        world.stop();
        let log = "t-0/00000000000000000000.log";
        let first = batch(&values(0, 2), 1000, None).len();
        world.disk.rot(log, |bytes| bytes.truncate(first));
        let points = b"0\n1\nt 0 2\n";
        world.disk.put("recovery-point-offset-checkpoint", points);
        world.disk.remove("t-0", "00000000000000000006.snapshot");
        if crashed {
            world.disk.remove("", ".kafka_cleanshutdown");
        }
        for _ in 0..3 {
            world.start();
            let id = world.find("t");
            assert_eq!(bounds(&world, id), (0, 2), "crashed: {crashed}");
            assert_eq!(world.values(id), values(0, 2));
            world.crash(true);
        }
    }
}

/// The killed process has named the cut in the page cache only. The next one finishes the cut, and then the power fails.
#[test]
fn a_cut_that_a_killed_process_noted_survives_a_power_cut() {
    for seed in 0..30 {
        let mut world = world_with(seed, 10);
        let id = world.find("t");
        let segment = |world: &World| world.disk.tree()[FIRST_SEGMENT].len();
        let whole = segment(&world);
        ask(&mut world, id, Ask::To(4));
        while !world.disk.tree().contains_key("t-0/trialog-truncation") {
            assert!(world.step());
        }
        world.crash(false);
        world.call(LogStore::start);
        while segment(&world) == whole {
            assert!(world.step());
        }
        let id = world.restart(true);
        assert_eq!(bounds(&world, id), (0, 4), "seed {seed}");
    }
}

const FIRST_SEGMENT: &str = "t-0/00000000000000000000.log";

#[test]
fn a_rotten_offset_is_not_taken_for_the_cut() {
    let mut world = world_with(1, 10);
    let id = world.find("t");
    let second = batch(&values(0, 2), 1000, None).len();
    world
        .disk
        .rot(FIRST_SEGMENT, |bytes| bytes[second + 7] ^= 0x10);
    ask(&mut world, id, Ask::To(8));
    world.settle();
    assert_eq!(told(&world, id), None);
    let offline = world.store.view(id).expect("there").offline;
    assert!(
        offline.is_some_and(|why| why.contains("is damaged")),
        "{offline:?}"
    );
}
