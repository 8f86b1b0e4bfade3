//! Checkpoint entries that describe an earlier log of the same name, or truncated records.

use trialog_wire::ids::Uuid;

use super::*;
use crate::format::checkpoint::OffsetsReader;

#[test]
fn older_start_offsets_delete_nothing_of_a_log_that_began_again() {
    const FILE: &str = "log-start-offset-checkpoint";
    fn scenario(mutants: Mutants) {
        for is_recreated in [true, false] {
            let mut world = world_with(1, 4);
            world.mutants = mutants;
            let mut id = world.find("t");
            world.store.note_high_watermark(id, Offset(4));
            let deleted = world.call(|store, cx| store.delete_records(cx, id, Offset(2)));
            deleted.expect("committed");
            world.settle();
            let older = world.disk.tree().remove(FILE).expect("written");
            if is_recreated {
                world.call(|store, cx| store.delete_moved(cx, id));
                id = world.create("t", small_log());
            } else {
                world.call(|store, cx| store.truncate_fully(cx, id, Offset(0)));
                world.settle();
            }
            world.put(id, &batch(&values(0, 3), 1000, None));
            world.settle();
            world.disk.corrupt(FILE, |bytes| *bytes = older);
            for _ in 0..2 {
                let id = world.restart(true);
                assert_eq!(world.values(id), values(0, 3));
            }
        }
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::TrustOutdatedStartOffsets, scenario));
}

#[test]
fn a_log_that_is_deleted_during_its_truncation_leaves_no_entry_to_the_next() {
    for steps in 0..40 {
        let mut world = world_with(steps, 4);
        world.write_back();
        let id = world.find("t");
        world.call(|store, cx| store.truncate(cx, id, Offset(0)));
        for _ in 0..steps {
            world.step();
        }
        world.call(|store, cx| store.delete_moved(cx, id));
        world.create("t", small_log());
        let id = world.restart(true);
        assert_eq!(
            world.store.view(id).expect("there").health.offline_cause(),
            None,
            "{steps}"
        );
    }
}

#[test]
fn the_recovery_point_of_a_log_that_moves_in_replaces_that_of_a_missing_one() {
    const FILE: &str = "recovery-point-offset-checkpoint";
    fn scenario(mutants: Mutants) {
        // The first directory lists an incarnation, so it keeps the entry as evidence of a loss.
        let mut earlier = world_with(1, 40);
        earlier.call(|store, cx| store.add_incarnation(cx, Uuid([1; 16]), None));
        earlier.stop();
        let (mut world, _) = world_with_two_directories(1);
        for file in [FILE, "trialog-incarnations"] {
            world.disk.put(file, &earlier.disk.tree()[file]);
        }
        world.mutants = mutants;
        world.start();
        let new = NewLog {
            topic: "t".to_owned(),
            topic_id: topic_id("t"),
            partition: PartitionIndex(0),
            config: small_log(),
            dir: Some(1),
        };
        let id = world.call(|store, cx| store.create(cx, new));
        world.settle();
        world.put(id, &batch(&values(0, 2), 1000, None));
        world.call(|store, cx| store.move_log(cx, id, 0));
        world.settle();
        world.write_back();
        world.call(|store, cx| store.commit_move(cx, id));
        world.sleep(200);
        assert_eq!(world.store.view(id).expect("there").dir, 0);
        let file = world.disk.tree().remove(FILE).expect("written");
        let mut reader = OffsetsReader::new(file.into()).expect("intact");
        let (entries, _) = reader.next_chunk(10).expect("intact");
        let last = entries.iter().rfind(|((topic, _), _)| topic == "t");
        assert_eq!(last.map(|(_, point)| *point), Some(Offset(2)));
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::KeepEntryOverMovedLog, scenario));
}
