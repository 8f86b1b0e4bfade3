//! Truncation: the log behaves as if the removed records had never been appended, even after a power loss at any step.

use trialog_base::io::Name;
use trialog_base::mutant::Mutants;
use trialog_base::work::{TimestampTarget, ValidBatch};
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, PartitionIndex};

use super::world::{World, batch, boot, topic_id};
use super::{fails_with, long_values, small, small_log, values, with_log, world_with};
use crate::instrumentation::Mutant;
use crate::{
    Append, AppendError, LogConfig, LogEvent, LogStore, Origin, Read, ReadError, ReadOutcome,
    StoreConfig,
};

/// The truncation that a test requests.
#[derive(Clone, Copy, Debug)]
enum Truncation {
    To(i64),
    Fully(i64),
}

fn start_truncation(world: &mut World, id: LogId, what: Truncation) {
    world.call(|store, cx| match what {
        Truncation::To(to) => store.truncate(cx, id, Offset(to)),
        Truncation::Fully(to) => store.truncate_fully(cx, id, Offset(to)),
    });
}

/// The log end offset of the last reported truncation.
fn reported_end(world: &World, id: LogId) -> Option<i64> {
    let mut events = world.reported.iter().rev();
    events.find_map(|event| match event {
        LogEvent::Truncated(log, end) if *log == id => Some(end.0),
        _ => None,
    })
}

fn truncate(world: &mut World, id: LogId, what: Truncation) -> i64 {
    start_truncation(world, id, what);
    world.settle();
    reported_end(world, id)
        .unwrap_or_else(|| panic!("{what:?} is not over: {:?}", world.reported.last()))
}

fn bounds(world: &World, id: LogId) -> (i64, i64) {
    let view = world.store.view(id).expect("there");
    assert!(view.health.is_online(), "{:?}", view.health.offline_cause());
    (view.start.0, view.end.0)
}

#[test]
fn a_truncated_log_has_no_trace_of_the_removed_records() {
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
        assert_eq!(truncate(&mut world, id, Truncation::To(to)), end, "to {to}");
        assert_eq!(bounds(&world, id), (0, end));
        assert_eq!(world.acknowledged(id), end);
        let mut all = values(0, end as usize);
        assert_eq!(world.values(id), all, "to {to}");
        let last = (end > 0).then_some((998 + end, end - 2));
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
            true => Truncation::To(to),
            false => Truncation::Fully(to),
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

/// Unsynced records are removed like synced ones.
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
        start_truncation(&mut world, id, Truncation::To(21));
        let rejected = world.append(id, &batch(&values(0, 1), 5, None));
        assert_eq!(rejected, Err(AppendError::Truncating));
        start_truncation(&mut world, id, Truncation::To(30));
        start_truncation(&mut world, id, Truncation::To(9));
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
            component: trialog_base::io::Component::Api,
            block_bytes_max: u32::MAX,
            is_direct: false,
        };
        let mut reads = Vec::new();
        start_truncation(&mut world, id, Truncation::To(40));
        for n in 0..steps {
            if n % 8 == 0 {
                for from in [4, 40, 50] {
                    let outcome = world.call(|store, cx| store.read(cx, id, read(from)));
                    reads.extend(outcome.ok().map(|outcome| (from, outcome)));
                }
            }
            world.step();
        }
        world.settle();
        for (from, outcome) in reads {
            let result = match outcome {
                ReadOutcome::Ready(records) => Ok(records),
                ReadOutcome::Later(read_id) => {
                    let done = world.reported.iter().find_map(|event| match event {
                        LogEvent::ReadDone(id, result) if *id == read_id => Some(result.clone()),
                        _ => None,
                    });
                    done.expect("completed")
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
fn producers_can_resend_truncated_batches() {
    resends(Mutants::NONE);
    assert!(fails_with(Mutant::KeepProducersOfCut, resends));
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
        let end = truncate(&mut world, id, Truncation::To(to));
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

/// The divergence of KIP-101: the records of a deposed leader are replaced by those of its successor.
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
    assert_eq!(truncate(&mut world, id, Truncation::To(12)), 12);
    assert_eq!(of(&world, id, 3), (3, 12));
    assert_eq!(of(&world, id, 4), (-1, -1));
    let id = world.restart(true);
    assert_eq!(of(&world, id, 3), (3, 12));
    assert_eq!(of(&world, id, 4), (-1, -1));
    append_in_epoch(&mut world, id, 7, &long_values(0, 2));
    let id = world.restart(true);
    assert_eq!(of(&world, id, 3), (3, 12));
    assert_eq!(of(&world, id, 7), (7, 14));
    assert_eq!(truncate(&mut world, id, Truncation::Fully(50)), 50);
    assert_eq!(of(&world, id, 7), (-1, -1));
    append_in_epoch(&mut world, id, 5, &long_values(0, 2));
    let id = world.restart(true);
    assert_eq!(of(&world, id, 5), (5, 52));
    assert_eq!(bounds(&world, id), (50, 52));
}

#[test]
fn a_power_cut_at_any_operation_leaves_the_old_log_or_the_new() {
    power_cuts_at_every_step(Mutants::NONE);
    assert!(fails_with(Mutant::CutBeforeNoted, power_cuts_at_every_step));
    assert!(fails_with(
        Mutant::BelieveProofOfCut,
        power_cuts_at_every_step
    ));
}

fn power_cuts_at_every_step(mutants: Mutants) {
    // The metadata log, whose directory does not name its topic, and one of a topic.
    let cases = [
        (true, Truncation::To(21)),
        (true, Truncation::Fully(700)),
        (false, Truncation::To(58)),
        (false, Truncation::To(0)),
        (false, Truncation::Fully(40)),
    ];
    let mut outcomes = [0; 2];
    for (is_metadata, what) in cases {
        let is_over =
            |steps: &usize| power_cut_after(mutants, is_metadata, what, *steps, &mut outcomes);
        let steps = (0..1000).find(is_over);
        assert!(steps > Some(10), "{what:?} is over after {steps:?} steps");
    }
    assert!(outcomes.iter().all(|seen| *seen > 20), "{outcomes:?}");
}

/// Truncates, and loses power after `steps` steps and again in the next incarnation. Returns whether the truncation had completed.
fn power_cut_after(
    mutants: Mutants,
    is_metadata: bool,
    what: Truncation,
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
    let durable_end = world.acknowledged(id);
    start_truncation(&mut world, id, what);
    for _ in 0..steps {
        world.step();
    }
    let over = reported_end(&world, id).is_some();
    let new = match what {
        Truncation::To(to) => (0, to / 2 * 2),
        Truncation::Fully(to) => (to, to),
    };
    // The next incarnation may be interrupted too.
    world.crash(true);
    world.call(LogStore::start);
    for _ in 0..world.draws.below(3) * 15 {
        world.step();
    }
    world.crash(!steps.is_multiple_of(3));
    world.start();
    id = find(&world);
    let mut found = bounds(&world, id);
    let is_new = found == new;
    assert!(!over || is_new, "{context}: {found:?} after the event");
    // Records that were not durable may be missing.
    let is_old = found.0 == 0 && found.1 >= durable_end && found.1 <= 60;
    assert!(is_new || is_old, "{context}: {found:?}");
    outcomes[usize::from(is_new)] += 1;
    let mut all = long_values(0, (found.1 - found.0) as usize);
    // The log takes more records, and is truncated again.
    for round in 0..2 {
        if round == 1 {
            let to = found.1 - 7;
            assert_eq!(
                truncate(&mut world, id, Truncation::To(to + 3)),
                to,
                "{context}"
            );
            all.truncate(all.len() - 7);
            found.1 = to;
        }
        let more = long_values(100 * round, 7);
        world.put(id, &batch(&more, 5, None));
        world.settle();
        all.extend(more);
        found.1 += 7;
        assert_eq!(world.acknowledged(id), found.1, "{context}");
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
    assert!(fails_with(Mutant::VouchForLaterAppends, vouches));
}

fn vouches(mutants: Mutants) {
    let (mut world, id) = with_log(1);
    world.bypass_journal();
    world.mutants = mutants;
    world.put(id, &batch(&values(0, 2), 5, None));
    world.settle();
    world.disk.hung_root = Some(super::ROOT);
    world.put(id, &batch(&values(2, 6), 5, None));
    world.settle();
    assert_eq!(world.acknowledged(id), 2);
    let log = world.contents(id);
    // As it would be if the truncation needed no sync of its own.
    log.offsets.truncations += 1;
    world.disk.hung_root = None;
    world.settle();
    assert_eq!(world.acknowledged(id), 2);
}

/// Logs of earlier releases, whose frontier files did not count truncations.
#[test]
fn frontier_files_of_version_1_still_prove() {
    let mut world = world_with(3, 60);
    world.sleep(world.config.writeback_delay_ms + 1);
    world.crash(false);
    world.remove_journal_as_if_unused();
    // Incarnation 3: round 2 with round 1 durable, then the record that proves round 2. Both list 60 records of `t`.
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
    // Corruption below the proven offset is no torn tail.
    let is_log = |name: &&String| name.starts_with("t-0/") && name.ends_with(".log");
    let tree = world.disk.tree();
    let last = tree.keys().rfind(is_log).expect("a segment").clone();
    world.disk.corrupt(&last, |bytes| bytes[100] ^= 1);
    world.remove_journal_as_if_unused();
    world
        .disk
        .put("trialog-frontier-00000000000000000003", &file);
    world
        .disk
        .put("recovery-point-offset-checkpoint", b"0\n0\n");
    world.start();
    let known = world.store.find(topic_id("t"), PartitionIndex(0));
    let view = world.store.view(known.expect("known")).expect("there");
    assert!(view.health.is_offline());
}

fn with_records(mut file: Vec<u8>) -> Vec<u8> {
    use trialog_wire::batch::crc32c;
    file.extend(crc32c(&file).to_be_bytes());
    for (round, durable) in [(2_u64, 1_u64), (3, 2)] {
        let mut body = [round.to_be_bytes(), durable.to_be_bytes()].concat();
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
    assert_eq!(truncate(&mut world, id, Truncation::To(15)), 14);
    let id = world.restart(true);
    assert_eq!(world.values(id), long_values(0, 14));
}

/// The records that a truncation keeps are still durable, so corruption in them is no torn tail.
#[test]
fn corruption_in_the_remaining_records_takes_the_log_offline() {
    for steps in [0, 20, 40, 60, 80, 1000] {
        let (mut world, id) = with_log(2);
        world.bypass_journal();
        // A full journal would advance the recovery point beyond the corruption.
        world.store.io.config.journal_file_bytes = 500_000;
        for n in (0..60).step_by(2) {
            world.put(id, &batch(&values(n, 2), 1000, None));
            world.settle();
        }
        start_truncation(&mut world, id, Truncation::To(41));
        for _ in 0..steps {
            world.step();
        }
        world.crash(true);
        world
            .disk
            .corrupt("t-0/00000000000000000000.log", |bytes| bytes[100] ^= 1);
        world.start();
        let view = world.store.view(world.find("t")).expect("there");
        assert!(
            view.health.is_offline(),
            "{steps} steps: cut at {}",
            view.end
        );
    }
}

/// The other logs keep working if a log is deleted or fails during its truncation.
#[test]
fn a_log_may_be_deleted_or_fail_while_it_is_truncated() {
    for steps in 0..70 {
        let mut world = world_with(steps, 60);
        let id = world.find("t");
        let other = world.create("u", small_log());
        start_truncation(&mut world, id, Truncation::To(21));
        start_truncation(&mut world, id, Truncation::Fully(5));
        for _ in 0..steps {
            world.step();
        }
        world.call(|store, cx| store.delete(cx, id));
        world.settle();
        assert!(world.reported.contains(&LogEvent::Deleted(id)));
        assert_eq!(world.store.truncations.running, 0);
        world.put(other, &batch(&values(0, 4), 5, None));
        world.settle();
        assert_eq!(truncate(&mut world, other, Truncation::To(0)), 0);
        world.stop();
        world.start();
        assert!(world.store.find(topic_id("t"), PartitionIndex(0)).is_none());

        let mut world = world_with(steps, 60);
        let id = world.find("t");
        start_truncation(&mut world, id, Truncation::To(21));
        for _ in 0..steps {
            world.step();
        }
        world.disk.fail_sync = true;
        world.settle();
        world.disk.fail_sync = false;
        let over = reported_end(&world, id).is_some();
        assert!(over || world.store.view(id).expect("there").health.is_offline());
        assert_eq!(world.store.truncations.running, 0);
        let id = world.restart(true);
        let (_, end) = bounds(&world, id);
        assert!(end == 20 || (end == 60 && !over), "{steps} steps: {end}");
    }
}

#[test]
fn a_truncation_waits_for_space() {
    for steps in 0..60 {
        let mut world = world_with(steps, 60);
        let id = world.find("t");
        start_truncation(&mut world, id, Truncation::To(21));
        for _ in 0..steps {
            world.step();
        }
        world.disk.free_bytes = Some(0);
        for _ in 0..200 {
            world.step();
        }
        world.disk.free_bytes = None;
        world.sleep(world.config.checkpoint_interval_ms + 1);
        assert_eq!(reported_end(&world, id), Some(20), "{steps} steps");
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
        start_truncation(&mut world, id, Truncation::To(11));
        for _ in 0..steps {
            world.step();
        }
        let (state, vote) = (Name::new("quorum-state").expect("a name"), "vote");
        let write = world.call(|store, cx| store.replace_file(cx, id, state.clone(), vote.into()));
        let read = world.call(|store, cx| store.read_file(cx, id, state));
        world.settle();
        let replaced = LogEvent::FileReplaced(write, Ok(()));
        assert!(world.reported.contains(&replaced), "{steps} steps");
        let is_read =
            |event: &LogEvent| matches!(event, LogEvent::FileRead(id, Ok(_)) if *id == read);
        assert!(world.reported.iter().any(is_read), "{steps} steps");
        assert_eq!(reported_end(&world, id), Some(10), "{steps} steps");
    }
}

/// Many followers may truncate at once: a few logs are read back at a time.
#[test]
fn only_a_few_logs_are_truncated_at_a_time() {
    let mut world = World::new(4, small());
    world.start();
    let logs: Vec<LogId> = (0..9)
        .map(|n| world.create(&format!("t{n}"), small_log()))
        .collect();
    for &id in &logs {
        world.put(id, &batch(&values(0, 2), 5, None));
        world.put(id, &batch(&values(2, 2), 5, None));
    }
    logs.iter()
        .for_each(|&id| start_truncation(&mut world, id, Truncation::To(3)));
    let mut most = 0;
    while world.step() {
        most = most.max(world.store.truncations.running);
    }
    assert_eq!(most, world.config.concurrency);
    for id in logs {
        assert_eq!(reported_end(&world, id), Some(2));
    }
}

#[test]
fn a_writeback_may_begin_at_any_step_of_a_truncation() {
    for steps in 0..40 {
        let mut world = world_with(steps, 8);
        let id = world.find("t");
        for n in 8..11 {
            world.put(id, &batch(&values(n, 1), 1000, None));
            world.settle();
        }
        assert_eq!(world.contents(id).offsets.journaled, Offset(11));
        start_truncation(&mut world, id, Truncation::To(4));
        for _ in 0..steps {
            world.step();
        }
        world.sleep(world.config.writeback_delay_ms);
        assert_eq!(bounds(&world, id), (0, 4), "{steps} steps");
    }
}

/// Apache Kafka may have had the directory in between, and truncated the log for itself.
#[test]
fn what_another_broker_truncated_since_is_not_missed() {
    for crashed in [false, true] {
        let mut world = world_with(5, 8);
        let id = world.find("t");
        assert_eq!(truncate(&mut world, id, Truncation::To(6)), 6);
        world.stop();
        let log = "t-0/00000000000000000000.log";
        let first = batch(&values(0, 2), 1000, None).len();
        world.disk.corrupt(log, |bytes| bytes.truncate(first));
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

/// The crashed process recorded the truncation only in the page cache. The next one completes it, and then the power fails.
#[test]
fn a_truncation_that_a_killed_process_recorded_survives_a_power_cut() {
    for seed in 0..30 {
        let mut world = world_with(seed, 10);
        let id = world.find("t");
        let segment = |world: &World| world.disk.tree()[FIRST_SEGMENT].len();
        world.write_back();
        let full_len = segment(&world);
        start_truncation(&mut world, id, Truncation::To(4));
        while !world.disk.tree().contains_key("t-0/trialog-truncation") {
            assert!(world.step());
        }
        world.crash(false);
        world.call(LogStore::start);
        while segment(&world) == full_len {
            assert!(world.step());
        }
        let id = world.restart(true);
        assert_eq!(bounds(&world, id), (0, 4), "seed {seed}");
    }
}

const FIRST_SEGMENT: &str = "t-0/00000000000000000000.log";

#[test]
fn a_corrupt_offset_is_not_taken_for_the_truncation_point() {
    let mut world = world_with(1, 10);
    let id = world.find("t");
    let second = batch(&values(0, 2), 1000, None).len();
    world
        .disk
        .corrupt(FIRST_SEGMENT, |bytes| bytes[second + 7] ^= 0x10);
    start_truncation(&mut world, id, Truncation::To(8));
    world.settle();
    assert_eq!(reported_end(&world, id), None);
    let offline = world.store.view(id).expect("there").health.offline_cause();
    assert!(
        offline.is_some_and(|why| why.contains("is damaged")),
        "{offline:?}"
    );
}

#[test]
fn a_pending_truncation_does_not_excuse_the_loss_of_records_that_it_keeps() {
    fn scenario(mutants: Mutants, has_marker: bool) {
        let mut world = world_with(1, 100);
        let id = world.find("t");
        let kept = batch(&values(0, 2), 1000, None).len();
        start_truncation(&mut world, id, Truncation::To(8));
        while !world.disk.tree().contains_key("t-0/trialog-truncation") {
            world.step();
        }
        world.crash(false);
        world
            .disk
            .corrupt(FIRST_SEGMENT, |bytes| bytes.truncate(kept));
        let mut names = world.disk.tree().into_keys();
        let marker = names
            .find(|name| name.starts_with("t-0/trialog-length-0-"))
            .expect("a marker");
        if !has_marker {
            world.disk.remove("t-0", &marker["t-0/".len()..]);
        }
        world.mutants = mutants;
        world.start();
        let offline = world
            .store
            .view(world.find("t"))
            .expect("there")
            .health
            .offline_cause();
        assert!(
            offline.is_some_and(|why| why.contains("records were lost")),
            "{offline:?}"
        );
    }
    scenario(Mutants::NONE, true);
    scenario(Mutants::NONE, false);
    assert!(fails_with(Mutant::TakeLostBatchesForTruncated, |mutants| {
        scenario(mutants, true)
    }));
}
