//! A corrupt batch in a log that stays online.

use trialog_base::event::Event;
use trialog_base::mutant::Mutants;
use trialog_wire::batch::batches;
use trialog_wire::ids::{LogId, Offset};

use super::world::{World, batch};
use super::{fails_with, small_log, values, world_with};
use crate::instrumentation::Mutant;
use crate::{LogConfig, LogView, ReadError};

const SEGMENT: &str = "t-0/00000000000000000000.log";
const IN_A_RECORD: usize = 70;
/// The last byte of a batch's `last_offset_delta`.
const IN_THE_LAST_OFFSET: usize = 26;

/// A running world with 100 records in batches of two. A bit of the batch 2 to 3 is flipped, and
/// no index entry follows it closely.
fn world_with_flip(byte: usize, mutants: Mutants) -> (World, LogId) {
    let mut world = world_with(3, 100);
    world.stop();
    flip(&mut world, byte);
    world.mutants = mutants;
    let id = start(&mut world);
    (world, id)
}

fn flip(world: &mut World, byte: usize) {
    let content = world.disk.tree()[SEGMENT].clone().into();
    let second = batches(&content).nth(1).expect("a batch").expect("valid");
    (world.disk).corrupt(SEGMENT, |bytes| bytes[second.at + byte] ^= 1);
}

fn start(world: &mut World) -> LogId {
    world.start();
    let id = world.find("t");
    let config = LogConfig {
        retention_ms: -1,
        ..small_log()
    };
    world.store.configure(id, config);
    world.store.note_high_watermark(id, Offset(100));
    id
}

fn view(world: &World, id: LogId) -> LogView<'_> {
    world.store.view(id).expect("there")
}

fn is_damaged(world: &mut World, id: LogId, from: i64) -> bool {
    matches!(world.read(id, from), Err(ReadError::Damaged(_)))
}

fn delete_records(world: &mut World, id: LogId, to: i64) {
    let deleted = world.call(|store, cx| store.delete_records(cx, id, Offset(to)));
    deleted.expect("deleted");
    world.settle();
}

#[test]
fn only_the_reads_that_need_the_batch_fail() {
    fn scenario(mutants: Mutants) {
        let (mut world, id) = world_with_flip(IN_A_RECORD, mutants);
        assert_eq!(world.read(id, 0).expect("intact").next, Offset(2));
        for from in [2, 3, 2] {
            assert!(is_damaged(&mut world, id, from), "{from}");
        }
        assert_eq!(world.read(id, 4).expect("intact").first, Offset(4));
        assert!(world.read(id, 99).is_ok());
        world.put(id, &batch(&values(100, 1), 5, None));
        world.settle();
        assert_eq!(world.acknowledged(id), 101);
        assert!(view(&world, id).health.is_corrupt() && view(&world, id).health.has_failed_read());
        let reports = world.events.iter().filter(|event| {
            matches!(event, Event::Note { message, .. } if message.contains("below offset 4 also"))
        });
        assert_eq!(reports.count(), 1);
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::TakeLogOfflineAtCorruptBatch, scenario));
}

#[test]
fn a_read_returns_the_segment_before_a_corrupt_first_batch() {
    let mut world = world_with(3, 100);
    let id = world.find("t");
    let second = world.contents(id).segments[1].base;
    world.stop();
    let file = format!("t-0/{:020}.log", second.0);
    world.disk.corrupt(&file, |bytes| bytes[IN_A_RECORD] ^= 1);
    let id = start(&mut world);
    assert_eq!(world.read(id, 0).expect("intact").next, second);
    assert!(is_damaged(&mut world, id, second.0));
}

#[test]
fn a_corrupt_header_does_not_hide_the_requested_record() {
    fn scenario(mutants: Mutants) {
        let (mut world, id) = world_with_flip(IN_THE_LAST_OFFSET, mutants);
        // The batch now claims to end before offset 3.
        for _ in 0..2 {
            assert!(is_damaged(&mut world, id, 3));
        }
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::TrustHeaderOfCorruptBatch, scenario));
}

#[test]
fn the_finding_ends_when_all_of_the_batch_is_deleted() {
    fn scenario(mutants: Mutants) {
        let (mut world, id) = world_with_flip(IN_A_RECORD, mutants);
        assert!(is_damaged(&mut world, id, 2));
        for (start, is_corrupt) in [(3, true), (4, false)] {
            delete_records(&mut world, id, start);
            assert_eq!(view(&world, id).health.is_corrupt(), is_corrupt, "{start}");
            world.sleep(1000);
            world.stop();
            start_again(&mut world, id);
            assert_eq!(view(&world, id).health.is_corrupt(), is_corrupt, "{start}");
        }
        assert_eq!(world.read(id, 4).expect("intact").first, Offset(4));
        assert!(!view(&world, id).health.is_corrupt());
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::ReportDeletedCorruption, scenario));
}

/// Starts, and lets the log verify its suspected segments.
fn start_again(world: &mut World, id: LogId) {
    assert_eq!(start(world), id);
    world.sleep(1000);
    assert!(!view(world, id).health.is_suspect());
}

#[test]
fn a_start_verifies_the_findings_of_the_previous_incarnation() {
    fn scenario(mutants: Mutants) {
        let (mut world, id) = world_with_flip(IN_A_RECORD, mutants);
        assert!(is_damaged(&mut world, id, 2));
        world.crash(true);
        start(&mut world);
        assert!(view(&world, id).health.is_suspect());
        world.sleep(1000);
        assert!(view(&world, id).health.is_corrupt() && !view(&world, id).health.has_failed_read());

        // An operator restores the file.
        world.stop();
        flip(&mut world, IN_A_RECORD);
        start_again(&mut world, id);
        assert!(!view(&world, id).health.is_corrupt());
        world.stop();
        start(&mut world);
        assert!(!view(&world, id).health.is_suspect());
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::ForgetCorruptionAtRestart, scenario));
}
