//! Corruption of a batch's base offset, which its CRC does not cover.

use super::*;

const SEGMENT: &str = "t-0/00000000000000000000.log";

/// A stopped store whose log has `count` equal batches of two records. Also returns their size.
fn stopped_world(count: usize, mutants: Mutants) -> (World, usize) {
    let (mut world, id) = with_log(1);
    let sent = batch(&values(0, 2), 1000, None);
    for _ in 0..count {
        world.put(id, &sent);
        world.settle();
    }
    world.stop();
    world.mutants = mutants;
    (world, sent.len())
}

fn assert_offline_and_unchanged(world: &mut World, position: usize) {
    let before = world.disk.tree().remove(SEGMENT);
    world.start();
    let view = world.store.view(world.find("t")).expect("there");
    let message = view.health.offline_cause().expect("offline");
    assert!(
        message.contains(&format!("at byte {position},")),
        "{message}"
    );
    assert_eq!(world.disk.tree().remove(SEGMENT), before);
}

#[test]
fn the_batches_after_a_raised_offset_are_no_torn_tail() {
    fn scenario(mutants: Mutants) {
        for has_journal in [true, false] {
            for base in [3, 6, 7, 66] {
                let (mut world, size) = stopped_world(4, mutants);
                if has_journal {
                    world.start();
                    world.crash(true);
                } else {
                    world.disk.remove("", ".kafka_cleanshutdown");
                }
                world.disk.corrupt(SEGMENT, |bytes| bytes[size + 7] = base);
                assert_offline_and_unchanged(&mut world, size);
            }
        }
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::TrustShiftedBatch, scenario));
}

#[test]
fn a_last_batch_that_is_raised_across_the_synced_offset_is_corrupt() {
    let (mut world, size) = stopped_world(2, Mutants::NONE);
    world.start();
    world.crash(true);
    world.disk.corrupt(SEGMENT, |bytes| bytes[size + 7] ^= 1);
    assert_offline_and_unchanged(&mut world, size);
}

#[test]
fn a_read_from_an_index_entry_does_not_skip_a_lowered_batch() {
    fn scenario(mutants: Mutants) {
        let (mut world, _) = stopped_world(40, mutants);
        let index = &world.disk.tree()["t-0/00000000000000000000.index"];
        let position = usize::from(u16::from_be_bytes([index[6], index[7]]));
        world.disk.corrupt(SEGMENT, |bytes| bytes[position + 7] = 0);
        world.start();
        let result = world.read(world.find("t"), index[3].into());
        assert!(matches!(result, Err(ReadError::Damaged(_))), "{result:?}");
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::SkipShiftedBatch, scenario));
}

/// A running world whose batch at offset `base` claims to begin at `shifted`. Also returns the size of a batch.
fn world_with_shift(base: usize, shifted: u8, mutants: Mutants) -> (World, LogId, usize) {
    let (mut world, size) = stopped_world(40, mutants);
    (world.disk).corrupt(SEGMENT, |bytes| bytes[base / 2 * size + 7] = shifted);
    world.start();
    let id = world.find("t");
    world.store.configure(id, small_log());
    (world, id, size)
}

#[test]
fn a_raised_batch_at_the_end_of_a_block_is_corrupt_and_no_hole() {
    fn scenario(mutants: Mutants) {
        // These batches are the first of the segment, at an index entry, and between two entries.
        for base in [0, 2, 4, 6, 8] {
            for from in [base, base + 1] {
                let (mut world, id, size) = world_with_shift(base, base as u8 + 1, mutants);
                let result = world.read_in_blocks(id, from as i64, size);
                assert!(
                    matches!(result, Err(ReadError::Damaged(_))),
                    "{base} from {from}: {result:?}"
                );
                assert!(!world.store.view(id).expect("there").health.has_hole());
            }
        }
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::TrustLastBatchOfBlock, scenario));
}

#[test]
fn a_lowered_batch_at_the_start_of_a_block_is_corrupt() {
    fn scenario(mutants: Mutants) {
        let (mut world, id, size) = world_with_shift(2, 1, mutants);
        assert_eq!(
            world.read_in_blocks(id, 0, size).expect("intact").next,
            Offset(2)
        );
        let result = world.read_in_blocks(id, 2, size);
        assert!(matches!(result, Err(ReadError::Damaged(_))), "{result:?}");
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::ForgetPrecedingBlock, scenario));
}

#[test]
fn a_hole_before_the_last_batch_of_a_block_is_still_found() {
    let (mut world, size) = stopped_world(40, Mutants::NONE);
    world.start();
    let id = world.find("t");
    world.store.configure(id, small_log());
    // The batch 2 to 3 disappears, and the later ones close the gap in the file.
    (world.disk).corrupt(SEGMENT, |bytes| bytes.copy_within(2 * size.., size));
    let result = world.read_in_blocks(id, 2, size);
    let is_hole =
        matches!(&result, Err(ReadError::Offline(cause)) if cause.contains("offsets 2 to 3"));
    assert!(is_hole, "{result:?}");
}

#[test]
fn a_corrupt_successor_does_not_hide_the_hole_before_a_batch() {
    let (mut world, size) = stopped_world(40, Mutants::NONE);
    world.start();
    let id = world.find("t");
    world.store.configure(id, small_log());
    world.disk.corrupt(SEGMENT, |bytes| {
        bytes.copy_within(2 * size.., size);
        bytes[3 * size - 1] ^= 1;
    });
    let result = world.read_in_blocks(id, 2, size);
    let is_hole =
        matches!(&result, Err(ReadError::Offline(cause)) if cause.contains("offsets 2 to 3"));
    assert!(is_hole, "{result:?}");
}
