//! Moves the leadership of a partition as an operator does, without stopping a broker.

use trialog_metadata::Partition;
use trialog_sim_base::message;
use trialog_sim_base::net::MachineId;
use trialog_wire::wire::Str;

use super::diverged_uploads::send;
use crate::world::host::Env;

/// Sends the next request to `broker`: it makes `target` the first of the `replicas` or, once it is,
/// elects it. Call this until `target` leads, and not while the partition [`is_reassigning`].
pub(super) fn request_leader(
    env: &mut Env,
    broker: MachineId,
    (topic, index): (impl Into<Str>, i32),
    mut replicas: Vec<i32>,
    target: i32,
) {
    if replicas.first() == Some(&target) {
        let named = message!(elect_leaders_request::TopicPartitions {
            topic: topic.into(),
            partitions: vec![index]
        });
        let topic_partitions = Some(vec![named]);
        let request = message!(ElectLeadersRequest { topic_partitions });
        send(env, broker, &request);
    } else if replicas.contains(&target) {
        replicas.sort_by_key(|id| *id != target);
        let partitions = vec![message!(
            alter_partition_reassignments_request::ReassignablePartition {
                partition_index: index,
                replicas: Some(replicas)
            }
        )];
        let topics = vec![message!(
            alter_partition_reassignments_request::ReassignableTopic {
                name: topic.into(),
                partitions
            }
        )];
        let request = message!(AlterPartitionReassignmentsRequest { topics });
        send(env, broker, &request);
    }
}

pub(super) fn is_reassigning(state: &Partition) -> bool {
    !state.adding_replicas.is_empty() || !state.removing_replicas.is_empty()
}
