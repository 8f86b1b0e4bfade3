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
    let message = view.offline.expect("offline");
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
