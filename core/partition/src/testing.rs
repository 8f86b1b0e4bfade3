//! Fixtures for the unit tests of this package.

use trialog_base::io::{Cx, Effects};
use trialog_base::mutant::Mutants;
use trialog_base::rng::Rng;
use trialog_base::time::{Instant, Now};
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset, PartitionIndex, Uuid};

use crate::partition::{Assignment, Partition};

/// The replica of node 1 in epoch 5, with 10 records of which 6 are committed. `leader` is alone in
/// the ISR, below its minimum of 2, and `eligible` is in the ELR.
pub fn replica(replicas: i32, leader: NodeId, eligible: NodeId) -> Partition {
    let assignment = Assignment {
        leader,
        leader_epoch: LeaderEpoch(5),
        isr: vec![leader],
        elr: vec![eligible],
        replicas: (1..=replicas).map(NodeId).collect(),
        partition_epoch: 0,
    };
    let (id, index) = (Uuid([1; 16]), PartitionIndex(0));
    let mut partition = Partition::new(NodeId(1), "t".into(), id, index, LogId(0), assignment);
    partition.configure(2);
    partition.opened(Offset(0), Offset(6), Offset(10), Offset(10), Instant(0));
    partition
}

/// Runs `step`, and returns its result and its effects.
pub fn in_step<T>(step: impl FnOnce(&mut Cx) -> T) -> (T, Effects) {
    let mut out = Effects::default();
    let (rng, mut mutants) = (Rng::new([1; 32]), Mutants::NONE);
    let result = step(&mut Cx::new(Now::default(), &mut out, &rng, &mut mutants));
    (result, out)
}
