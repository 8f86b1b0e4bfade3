//! A gap between two segments, as Apache Kafka and releases before 0.5.0 can leave in a power loss.

use trialog_base::mutant::Mutants;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset};

use super::world::{World, batch, topic_id};
use super::{fails_with, small, values};
use crate::LogConfig;
use crate::format::checkpoint::encode_partition_metadata;
use crate::instrumentation::Mutant;

/// No marker and no journal, the recovery point 5, and segments with the offsets 0 to 6 and 10 to 11.
fn world_with_gap() -> World {
    let mut world = World::new(1, small());
    for offsets in [0..7_u8, 10..12] {
        let name = format!("t-0/{:020}.log", offsets.start);
        let batches = offsets.flat_map(|offset| {
            let mut bytes = batch(&values(offset.into(), 1), 1000, None).to_vec();
            bytes[7] = offset;
            bytes
        });
        world.disk.put(&name, &Vec::from_iter(batches));
    }
    world.disk.put(
        "t-0/partition.metadata",
        &encode_partition_metadata(topic_id("t")),
    );
    world
        .disk
        .put("recovery-point-offset-checkpoint", b"0\n1\nt 0 5\n");
    world
}

fn gap(world: &World) -> Option<Offset> {
    world.store.view(world.find("t")).expect("there").health.gap
}

fn lead(world: &mut World, config: LogConfig) -> LogId {
    let id = world.find("t");
    world.store.configure(id, config);
    world.call(|store, cx| store.begin_epoch(cx, id, LeaderEpoch(1)));
    world.settle();
    id
}

#[test]
fn a_gap_is_found_at_every_start_until_a_follower_truncates_there() {
    fn scenario(mutants: Mutants) {
        let mut world = world_with_gap();
        world.mutants = mutants;
        for stops in [false, true, false] {
            world.start();
            assert_eq!(gap(&world), Some(Offset(7)));
            assert!(!world.store.found_all_synced_records(|_| true));
            world.write_back();
            if stops {
                world.stop();
            }
            world.crash(true);
        }
        world.start();
        let id = world.find("t");
        world.call(|store, cx| store.truncate(cx, id, Offset(7)));
        world.settle();
        assert_eq!(gap(&world), None);
        world.put(id, &batch(&values(7, 5), 1000, None));
        world.settle();
        let id = world.restart(true);
        assert_eq!((gap(&world), world.values(id)), (None, values(0, 12)));
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::KeepUnexplainedGap, scenario));
}

#[test]
fn a_log_with_a_gap_goes_offline_instead_of_leading() {
    let mut world = world_with_gap();
    for _ in 0..2 {
        world.start();
        let id = lead(&mut world, LogConfig::default());
        let view = world.store.view(id).expect("there");
        assert!(view.health.is_corrupt());
        let message = view.health.offline_cause().expect("offline");
        assert!(message.contains("lacks the offsets 7 to 9"), "{message}");
        world.write_back();
        world.stop();
    }
    assert!(
        world
            .disk
            .tree()
            .contains_key("t-0/00000000000000000010.log")
    );
}

#[test]
fn a_compacted_log_leads_with_its_gap() {
    let mut world = world_with_gap();
    world.start();
    let id = lead(
        &mut world,
        LogConfig {
            compact: true,
            ..LogConfig::default()
        },
    );
    assert_eq!(world.read(id, 7).expect("online").first, Offset(10));
    world.write_back();
    world.restart(true);
    assert_eq!(gap(&world), None);
}

#[test]
fn a_gap_below_the_cleaner_checkpoint_is_explained() {
    let mut world = world_with_gap();
    world
        .disk
        .put("cleaner-offset-checkpoint", b"0\n1\nt 0 10\n");
    world.start();
    assert_eq!(gap(&world), None);
    assert_eq!(world.acknowledged(world.find("t")), 12);
}
