//! Reads what a plan starts from: the brokers, the partitions with their sizes, and the reassignments in progress.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::work::placement::planner::{Broker, Goal, Partition, State};
use trialog_client::reassignments::{self, Reassignment};
use trialog_client::{Client, Error, TopicPartition, address, log_dirs, membership};
use trialog_wire::wire::ErrorCode;

/// The time between two reads that must agree.
const SETTLE_TIME: Duration = Duration::from_millis(100);

/// The partitions whose replicas must not change while a snapshot is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stable {
    All,
    /// Self-healing keeps moving the others.
    OnDrainedBrokers,
    /// The snapshot is only a preview.
    None,
}

/// A cluster as it will be when its reassignments in progress have ended.
pub struct Snapshot {
    pub brokers: BTreeMap<i32, Broker>,
    /// Sorted by name.
    pub partitions: Vec<Partition>,
    /// The reassignments in progress that continue.
    pub adopted: BTreeMap<TopicPartition, Reassignment>,
    /// Those that [`cancels`] selects.
    pub cancelled: Vec<TopicPartition>,
}

impl Snapshot {
    /// Reads the cluster. Retries.
    pub fn read(client: &mut Client, goal: &Goal, stable: Stable) -> Result<Snapshot, Error> {
        client.retry(|client| {
            // A broker's metadata lags behind the controller. Just after a reassignment, it still lists the old and the new replicas.
            let first = Snapshot::read_partitions(client, goal)?;
            std::thread::sleep(SETTLE_TIME);
            let mut snapshot = Snapshot::read_partitions(client, goal)?;
            for later in &mut snapshot.partitions {
                let earlier = first.partition(&later.name);
                let Some(earlier) = earlier.filter(|earlier| earlier.replicas != later.replicas)
                else {
                    continue;
                };
                let is_drained =
                    !goal.is_met_by(&earlier.replicas) || !goal.is_met_by(&later.replicas);
                if stable == Stable::All || (stable == Stable::OnDrainedBrokers && is_drained) {
                    return Err(Error::retriable("another client is reassigning partitions"));
                }
                if earlier.replicas.len() < later.replicas.len() {
                    later.replicas.clone_from(&earlier.replicas);
                }
            }
            snapshot.read_brokers(client)?;
            Ok(snapshot)
        })
    }

    /// Looks up a partition.
    pub fn partition(&self, name: &TopicPartition) -> Option<&Partition> {
        let found = self
            .partitions
            .binary_search_by(|other| other.name.cmp(name));
        found.ok().map(|index| &self.partitions[index])
    }

    fn read_partitions(client: &mut Client, goal: &Goal) -> Result<Snapshot, Error> {
        let mut adopted = reassignments::list(client)?;
        let (mut partitions, mut cancelled) = (Vec::new(), Vec::new());
        for (name, metadata) in reassignments::assignments(client)? {
            let replicas = match adopted.get(&name).cloned() {
                Some(unwanted) if cancels(goal, &name, &unwanted, &metadata.isr_nodes) => {
                    adopted.remove(&name);
                    cancelled.push(name.clone());
                    unwanted.from
                }
                Some(reassignment) => reassignment.to,
                None => metadata.replica_nodes,
            };
            if replicas.is_empty() {
                return Err(Error::omitted(format_args!("the replicas of {name}")));
            }
            partitions.push(Partition {
                name,
                replicas,
                leader: (metadata.leader_id >= 0).then_some(metadata.leader_id),
                bytes: 0,
            });
        }
        Ok(Snapshot {
            brokers: BTreeMap::new(),
            partitions,
            adopted,
            cancelled,
        })
    }

    fn read_brokers(&mut self, client: &mut Client) -> Result<(), Error> {
        for registered in membership::registered_brokers(client)? {
            let mut broker = Broker {
                rack: registered.rack.map(|rack| rack.to_string()),
                state: State::Fenced,
                free_bytes: None,
            };
            if !registered.is_fenced {
                let address = address(&registered.host, registered.port);
                let mut dirs = log_dirs::describe(client, &address, None)?;
                let sizes = log_dirs::sizes(&dirs);
                // Without a leader, the live replicas may have only a part of the data.
                for partition in self
                    .partitions
                    .iter_mut()
                    .filter(|each| each.leader.is_some())
                {
                    let size = sizes.get(&partition.name).copied().unwrap_or(0);
                    partition.bytes = partition.bytes.max(size);
                }
                dirs.retain(|dir| dir.error_code == ErrorCode::NONE && !dir.is_cordoned);
                broker.state = match dirs.is_empty() {
                    true => State::Cordoned,
                    false => State::Active,
                };
                broker.free_bytes = dirs.iter().try_fold(0, |sum: u64, dir| {
                    Some(sum.saturating_add(u64::try_from(dir.usable_bytes).ok()?))
                });
            }
            self.brokers.insert(registered.broker_id, broker);
        }
        for id in self.partitions.iter().flat_map(|named| &named.replicas) {
            self.brokers.entry(*id).or_insert(Broker {
                rack: None,
                state: State::Unregistered,
                free_bytes: None,
            });
        }
        Ok(())
    }
}

/// A drain cancels a move that adds a drained broker, which may be down. A reassignment cancels a move of its partition to other
/// brokers. Both let the move end instead if a cancellation is unsafe.
fn cancels(goal: &Goal, name: &TopicPartition, moving: &Reassignment, isr: &[i32]) -> bool {
    let is_replaced = matches!(goal, Goal::Reassign { partition, replicas } if partition == name && moving.added().any(|id| !replicas.contains(&id)));
    (is_replaced || moving.added().any(|id| goal.drains(id))) && moving.can_revert(isr)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_cancels_a_move_only_if_an_original_replica_is_in_sync() {
        let moving = Reassignment {
            from: vec![1],
            to: vec![3, 4],
        };
        let name = TopicPartition::new(&"t".into(), 0);
        let drain = |id| Goal::Drain {
            brokers: [id].into(),
            may_lower: false,
        };
        assert!(cancels(&drain(3), &name, &moving, &[1, 3]));
        assert!(!cancels(&drain(1), &name, &moving, &[1, 3]));
        for isr in [&[3][..], &[4], &[]] {
            assert!(!cancels(&drain(3), &name, &moving, isr), "{isr:?}");
        }
    }
}
