//! When a provisional leader hands over to a replica that returns late.

use trialog_base::config::Config;
use trialog_base::io::Boot;
use trialog_log::{LogStore, StoreConfig};
use trialog_metadata::Image;
use trialog_wire::ids::LeaderEpoch;

use super::*;
use crate::Partitions;
use crate::in_sync::FollowerState;
use crate::testing::{in_step, replica};
use crate::verification::Handover;

const WITNESS: NodeId = NodeId(2);
const END: LogEnd = LogEnd {
    epoch: Some(LeaderEpoch(3)),
    offset: Offset(10),
};

/// It leads epoch 5, and began with a log that ended at offset 10 in epoch 3.
fn provisional_leader(replicas: i32) -> Partition {
    let mut leader = replica(replicas, NodeId(1), WITNESS);
    leader.set_standing(Standing::provisional(END));
    leader
}

/// Whether `leader` yields to a follower whose log ends at `offset` with a record of `epoch`.
fn yields(leader: &Partition, follower: NodeId, epoch: LeaderEpoch, offset: Offset) -> bool {
    let boot = Boot {
        boot_id: [1; 16],
        journal_dir: None,
        log_dirs: Vec::new(),
        listeners: Vec::new(),
    };
    let mut logs = LocalLogs {
        store: &mut LogStore::new(StoreConfig::default(), &boot),
        partitions: &mut Partitions::default(),
        image: &Image::default(),
        config: &Config::single(1, &["/data"], &[]).expect("valid"),
    };
    logs.partitions.insert(leader.clone());
    let position = FetchPosition {
        offset,
        max_bytes: 1,
        current_leader_epoch: Some(leader.assignment().leader_epoch),
        last_fetched_epoch: Some(epoch),
        log_start: Offset(0),
    };
    let (has_yielded, _) = in_step(|cx| logs.yields_to(cx, leader.log, follower, -1, position));
    let successor = logs
        .partitions
        .of(leader.log)
        .and_then(Partition::successor);
    assert_eq!(successor, has_yielded.then_some(follower));
    has_yielded
}

#[test]
fn a_leader_yields_only_to_a_witness_with_a_longer_log_of_an_earlier_epoch() {
    let leader = provisional_leader(3);
    assert!(yields(&leader, WITNESS, LeaderEpoch(3), Offset(11)));
    assert!(yields(&leader, WITNESS, LeaderEpoch(4), Offset(8)));
    assert!(!yields(&leader, NodeId(3), LeaderEpoch(3), Offset(11)));
    assert!(!yields(&leader, WITNESS, LeaderEpoch(2), Offset(11)));
    assert!(!yields(&leader, WITNESS, LeaderEpoch(5), Offset(11)));
}

#[test]
fn only_the_leader_of_a_pair_keeps_its_uncommitted_writes() {
    for (replicas, written, expected) in [(2, 10, true), (2, 12, false), (3, 12, true)] {
        let mut leader = provisional_leader(replicas);
        leader.on_written(Offset(written));
        let has_yielded = yields(&leader, WITNESS, LeaderEpoch(3), Offset(11));
        assert_eq!(has_yielded, expected, "{replicas} replicas, end {written}");
    }
}

fn hand_over(leader: &mut Partition) {
    let handover = Handover::new(WITNESS, Instant(0));
    leader.set_standing(Standing::HandingOver { end: END, handover });
}

#[test]
fn a_write_does_not_undo_a_handover() {
    let mut leader = provisional_leader(2);
    hand_over(&mut leader);
    leader.on_written(Offset(12));
    assert!(yields(&leader, WITNESS, LeaderEpoch(3), Offset(11)));
}

#[test]
fn a_handover_ends_when_the_log_of_the_successor_matches() {
    let mut leader = provisional_leader(3);
    hand_over(&mut leader);
    let state = FollowerState {
        end: Offset(10),
        start: Offset(0),
        broker_epoch: 7,
    };
    for (follower, successor) in [(NodeId(3), Some(WITNESS)), (WITNESS, None)] {
        in_step(|cx| leader.on_fetched(follower, state, cx.now.mono, cx.mutants));
        assert_eq!(leader.successor(), successor);
    }
}
