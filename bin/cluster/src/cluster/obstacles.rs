//! Finds the moves that cannot end while a broker or a log directory is down.

use std::collections::{BTreeMap, BTreeSet};

use trialog_client::reassignments::{self, Reassignment};
use trialog_client::{Client, Error, TopicPartition};
use trialog_terminal::output::joined;
use trialog_wire::wire::metadata_response::MetadataResponsePartition;

use super::plan::{Move, named};

/// Why a move cannot end.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// No broker can send the data. These have it.
    NoLeader(Vec<i32>),
    /// The move waits for the replicas on these brokers.
    OfflineTarget(Vec<i32>),
}

/// Obstacles by partition.
pub type Obstacles = BTreeMap<TopicPartition, Obstacle>;

/// The obstacles of `moves`. Where a reassignment is `in_progress`, it has to end first, so its obstacle counts. Does not retry.
pub fn find(
    client: &mut Client,
    moves: &[&Move],
    in_progress: &BTreeMap<TopicPartition, Reassignment>,
) -> Result<Obstacles, Error> {
    let topics = BTreeSet::from_iter(moves.iter().map(|step| step.partition.topic.clone()));
    let metadata = client.metadata(Some(&Vec::from_iter(topics)), false)?;
    let live = BTreeSet::from_iter(metadata.brokers.iter().map(|broker| broker.node_id));
    let partitions = reassignments::by_partition(metadata);
    let obstacles = moves.iter().filter_map(|step| {
        let next = in_progress.get(&step.partition).unwrap_or(&step.replicas);
        let obstacle = Obstacle::of(next, partitions.get(&step.partition)?, &live)?;
        Some((step.partition.clone(), obstacle))
    });
    Ok(obstacles.collect())
}

/// Names the partitions and their obstacles, without a final period.
pub fn describe(obstacles: &Obstacles) -> String {
    let mut by_obstacle: BTreeMap<&Obstacle, Vec<&TopicPartition>> = BTreeMap::new();
    for (partition, obstacle) in obstacles {
        by_obstacle.entry(obstacle).or_default().push(partition);
    }
    let clauses = by_obstacle.iter().map(|(obstacle, partitions)| {
        let cause = match obstacle {
            Obstacle::NoLeader(ids) => {
                format!("without a leader: the data is on {}", brokers(ids))
            }
            Obstacle::OfflineTarget(ids) => format!("to the offline replica on {}", brokers(ids)),
        };
        format!("{} cannot move {cause}", named(partitions))
    });
    Vec::from_iter(clauses).join("; ")
}

fn brokers(ids: &[i32]) -> String {
    let plural = if ids.len() == 1 { "" } else { "s" };
    format!("broker{plural} {}", joined(ids))
}

impl Obstacle {
    fn of(
        replicas: &Reassignment,
        partition: &MetadataResponsePartition,
        live: &BTreeSet<i32>,
    ) -> Option<Obstacle> {
        // A move to fewer replicas ends only when all of them are in sync.
        let awaited = match replicas.to.len() < replicas.from.len() {
            true => replicas.to.clone(),
            false => replicas.added().collect(),
        };
        if !awaited.is_empty() && partition.leader_id < 0 {
            return Some(Obstacle::NoLeader(replicas.from.clone()));
        }
        let is_offline = |id: &i32| !live.contains(id) || partition.offline_replicas.contains(id);
        let offline = Vec::from_iter(awaited.into_iter().filter(is_offline));
        (!offline.is_empty()).then_some(Obstacle::OfflineTarget(offline))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_needs_a_leader_and_the_replicas_that_it_waits_for() {
        // Broker 3 is down, and the log directory of the replica on broker 4 has failed.
        let obstacle = |from: &[i32], to: &[i32], leader_id| {
            let (from, to) = (from.to_vec(), to.to_vec());
            let partition = MetadataResponsePartition {
                leader_id,
                offline_replicas: vec![4],
                ..Default::default()
            };
            Obstacle::of(&Reassignment { from, to }, &partition, &[1, 2, 4].into())
        };
        let offline = |id| Some(Obstacle::OfflineTarget(vec![id]));
        assert_eq!(obstacle(&[3], &[1], -1), Some(Obstacle::NoLeader(vec![3])));
        assert_eq!(obstacle(&[1], &[3], 1), offline(3));
        assert_eq!(obstacle(&[1], &[4], 1), offline(4));
        assert_eq!(obstacle(&[1, 2, 3], &[1, 3], 1), offline(3));
        assert_eq!(obstacle(&[1, 3], &[1, 2], 1), None);
        assert_eq!(obstacle(&[1, 3], &[2, 3], 1), None);
        assert_eq!(obstacle(&[3, 4], &[4, 3], -1), None);
    }
}
