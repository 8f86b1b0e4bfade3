//! Replicas that move to other brokers.

use trialog_wire::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use trialog_wire::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use trialog_wire::{AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest};

use super::*;

impl World {
    /// Five brokers, and `t` with a replica on each of 1 to 3.
    fn of_five() -> World {
        let mut world = World::of_three(&[]);
        world.join(4, 4);
        world.join(5, 5);
        world
    }

    pub(super) fn reassign_with(
        &mut self,
        replicas: Option<&[i32]>,
        may_resize: bool,
    ) -> ErrorCode {
        let partition = ReassignablePartition {
            replicas: replicas.map(<[i32]>::to_vec),
            ..Default::default()
        };
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: 1000,
            allow_replication_factor_change: may_resize,
            topics: vec![ReassignableTopic {
                name: "t".into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let outcome = self
            .controller
            .alter_partition_reassignments(&request, &mut Mutants::default());
        self.append(outcome.records);
        self.check();
        let partition = self.partition();
        assert_eq!(partition.directories.len(), partition.replicas.len());
        outcome.response.responses[0].partitions[0].error_code
    }

    pub(super) fn reassign(&mut self, replicas: &[i32]) -> ErrorCode {
        self.reassign_with(Some(replicas), true)
    }

    /// All replicas, the adding ones, and the removing ones.
    fn moves(&self) -> (Vec<i32>, Vec<i32>, Vec<i32>) {
        let partition = self.partition();
        (
            partition.replicas,
            partition.adding_replicas,
            partition.removing_replicas,
        )
    }

    fn listed(&self, topics: Option<Vec<ListPartitionReassignmentsTopics>>) -> usize {
        let request = ListPartitionReassignmentsRequest {
            topics,
            ..Default::default()
        };
        let response = list_partition_reassignments(&self.committed, &request);
        response
            .topics
            .iter()
            .map(|topic| topic.partitions.len())
            .sum()
    }
}

#[test]
fn replicas_move_when_the_new_ones_are_in_sync() {
    let mut world = World::of_five();
    assert_eq!(world.reassign(&[4, 5, 3]), ErrorCode::NONE);
    assert_eq!(world.moves(), (vec![4, 5, 3, 1, 2], vec![4, 5], vec![1, 2]));
    assert_eq!(world.state(), (1, vec![1, 2, 3]));
    let one = ListPartitionReassignmentsTopics {
        name: "t".into(),
        partition_indexes: vec![0, 1],
        ..Default::default()
    };
    assert_eq!((world.listed(None), world.listed(Some(vec![one]))), (1, 1));
    assert_eq!(world.listed(Some(Vec::new())), 0);
    let directories = |world: &World| world.partition().directories;
    let of_3 = directories(&world)[2];

    assert_eq!(world.alter_isr(&[1, 2, 3, 4]), ErrorCode::NONE);
    assert_eq!(world.moves().1, [4, 5], "5 is missing");
    let epoch = world.partition().leader_epoch.0;
    // The change removes the leader that proposed it.
    assert_eq!(
        world.alter_isr(&[1, 2, 3, 4, 5]),
        ErrorCode::NEW_LEADER_ELECTED
    );
    assert_eq!(world.moves(), (vec![4, 5, 3], vec![], vec![]));
    assert_eq!(world.state(), (4, vec![3, 4, 5]));
    assert_eq!(world.partition().leader_epoch.0, epoch + 1);
    assert_eq!(directories(&world)[2], of_3);
    assert_eq!(world.listed(None), 0);
}

#[test]
fn reordering_and_shrinking_complete_at_once() {
    let mut world = World::of_five();
    assert_eq!(world.reassign(&[3, 2, 1]), ErrorCode::NONE);
    assert_eq!(world.moves(), (vec![3, 2, 1], vec![], vec![]));
    assert_eq!(world.state(), (1, vec![1, 2, 3]), "the leader is unchanged");
    let epoch = world.partition().leader_epoch.0;
    assert_eq!(world.reassign(&[2, 1]), ErrorCode::NONE);
    assert_eq!(world.state(), (1, vec![1, 2]));
    assert_eq!(world.partition().leader_epoch.0, epoch + 1, "3 must notice");
}

/// Replicas 1 to 3, and only 1 is in sync. The reassignment to 1 and 2 waits until 2 is in sync too.
#[test]
fn fewer_replicas_wait_until_each_is_in_sync() {
    let mut world = World::of_five();
    assert_eq!(world.alter_isr(&[1]), ErrorCode::NONE);
    assert_eq!(world.reassign(&[1, 2]), ErrorCode::NONE);
    assert_eq!(world.moves(), (vec![1, 2, 3], vec![], vec![3]));
    assert_eq!(world.alter_isr(&[1, 2]), ErrorCode::NONE);
    assert_eq!(world.moves(), (vec![1, 2], vec![], vec![]));
}

#[test]
fn a_reassignment_is_cancelled() {
    let mut world = World::of_five();
    assert_eq!(
        world.reassign_with(None, true),
        ErrorCode::NO_REASSIGNMENT_IN_PROGRESS
    );
    world.reassign(&[4, 5]);
    assert_eq!(world.alter_isr(&[1, 2, 4]), ErrorCode::NONE);
    assert_eq!(world.reassign_with(None, true), ErrorCode::NONE);
    assert_eq!(world.moves(), (vec![1, 2, 3], vec![], vec![]));
    assert_eq!(world.state(), (1, vec![1, 2]));

    // Only a new replica is in sync: the original ones lack the latest records.
    world.reassign(&[4, 5]);
    assert_eq!(world.alter_isr(&[1, 4]), ErrorCode::NONE);
    world.fence(&[1]);
    assert_eq!(world.state(), (4, vec![4]));
    assert_eq!(
        world.reassign_with(None, true),
        ErrorCode::INVALID_REPLICA_ASSIGNMENT
    );
    world.allow_unclean("true");
    assert_eq!(world.reassign_with(None, true), ErrorCode::NONE);
    assert_eq!(world.partition().leader_recovery_state, 1);
}

#[test]
fn invalid_reassignments_are_rejected() {
    let mut world = World::of_five();
    for wrong in [&[][..], &[1, 9], &[1, 1]] {
        assert_eq!(world.reassign(wrong), ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    }
    assert_eq!(
        world.reassign_with(Some(&[1, 2]), false),
        ErrorCode::INVALID_REPLICATION_FACTOR
    );
    assert_eq!(
        world.reassign_with(Some(&[1, 2, 4]), false),
        ErrorCode::NONE
    );
    assert_eq!(
        world.reassign_with(Some(&[1, 4, 5]), false),
        ErrorCode::NONE
    );
    assert_eq!(
        world.moves(),
        (vec![1, 4, 5, 2, 3], vec![4, 5], vec![2, 3]),
        "a new target replaces the previous one, and the same one changes nothing"
    );
    assert_eq!(world.reassign(&[1, 3, 2]), ErrorCode::NONE);
    assert_eq!(world.moves().0, [1, 3, 2], "what was added is gone");
}

#[test]
fn a_metadata_version_without_directories_moves_replicas_too() {
    let mut world = World::started_at(12, &[]);
    world.join(2, 2);
    world.assign("t", &[1]);
    assert_eq!(world.reassign(&[2]), ErrorCode::NONE);
    assert_eq!(world.alter_isr(&[1, 2]), ErrorCode::NEW_LEADER_ELECTED);
    assert_eq!(world.partition().directories, [Uuid::ZERO]);
}
