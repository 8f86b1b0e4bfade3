//! Checks on the partition leaders that transactions end, and that their producers stay known.

use std::collections::BTreeMap;

use trialog_base::config::broker_key;
use trialog_core::node::Node;
use trialog_metadata::{Image, OFFSETS_TOPIC, TRANSACTIONS_TOPIC, Topic};
use trialog_partition::Partition;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_client::probe::PartitionId;
use trialog_sim_env::newest;
use trialog_sim_machine::machine_of;
use trialog_wire::ids::{Offset, PartitionIndex, ProducerId};

use crate::world::host::Env;

/// No two clocks of a run are this far apart.
const CLOCK_ERROR_MS: i64 = 12 * 3_600_000;

/// Partitions with an open transaction, each with its high watermark at that time.
pub type Unstable = BTreeMap<PartitionId, Offset>;

/// Whether transactional clients write to the topic.
pub fn is_of_pipeline(topic: &Topic) -> bool {
    topic.name.starts_with("pipeline-")
}

/// The topics that transactions depend on.
fn topics(image: &Image) -> impl Iterator<Item = &Topic> {
    let topics = image.topics.iter();
    topics.filter(|topic| {
        is_of_pipeline(topic) || [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].contains(&topic.name.as_str())
    })
}

/// The leader of a partition by the newest metadata, if it serves the partition.
fn led_replica(env: &Env, (topic, index): PartitionId) -> Option<(&Node, &Partition)> {
    let leader = newest(&env.machines)?
        .topics
        .partition(topic, index)?
        .leader;
    let node = env.machines.get(machine_of(leader.0)?)?.node()?;
    let replica = node.partitions().find(topic, PartitionIndex(index))?;
    replica.usable(None).ok().map(|()| (node, replica))
}

fn last_stable_offset(env: &Env, id: PartitionId) -> Option<(Offset, Offset)> {
    let (node, replica) = led_replica(env, id)?;
    let committed = replica.high_watermark();
    let stable = node.store().last_stable_offset(replica.log, committed);
    Some((stable, committed))
}

pub fn unstable_partitions(env: &Env) -> Unstable {
    let topics = newest(&env.machines).into_iter().flat_map(topics);
    let ids = topics.flat_map(|topic| topic.partitions.keys().map(|index| (topic.id, *index)));
    let unstable = ids.filter_map(|id| {
        let (stable, committed) = last_stable_offset(env, id)?;
        (stable < committed).then_some((id, committed))
    });
    unstable.collect()
}

/// Describes a transaction that was open in `unstable` and still is.
pub fn open_transaction(env: &Env, unstable: &Unstable) -> Option<String> {
    unstable.iter().find_map(|(id, end)| {
        let (stable, _) = last_stable_offset(env, *id)?;
        let name = &newest(&env.machines)?.topics.by_id(id.0)?.name;
        (stable < *end).then(|| format!("the transaction at offset {stable} of {name}-{}", id.1))
    })
}

/// Can every transaction end without the `victims`?
pub fn can_end_transactions(env: &Env, victims: &[MachineId]) -> bool {
    let works = |id: &i32| machine_of(*id).is_some_and(|at| !victims.contains(&at));
    let mut topics = newest(&env.machines).into_iter().flat_map(topics);
    topics.all(|topic| {
        topic.partitions.iter().all(|(index, partition)| {
            let leader = led_replica(env, (topic.id, *index));
            partition.isr.iter().all(works)
                && leader.is_some_and(|(_, replica)| replica.has_enough_replicas())
        })
    })
}

/// A leader must know the producer of a recent marker. Otherwise it would accept a marker from an earlier coordinator (KAFKA-9144).
pub fn audit_marked_producers(env: &mut Env) {
    let age_ms = env.machines[0].property(broker_key::PRODUCER_ID_EXPIRATION_MS) - CLOCK_ERROR_MS;
    let mut markers = env.host.checker.recent_markers(age_ms);
    let forgotten = markers.find(|(stream, producer_id, offset)| {
        let topic = newest(&env.machines).and_then(|image| image.topics.id(&stream.topic()));
        let leader = topic.and_then(|topic| led_replica(env, (topic, stream.index)));
        leader.is_some_and(|(node, replica)| {
            let producer = node.store().producer(replica.log, ProducerId(*producer_id));
            // A follower that has started over after the marker has never seen it.
            let log = node
                .store()
                .view(replica.log)
                .filter(|_| env.machines.len() > 1);
            let start = log.map_or(0, |log| log.log_start.0);
            (start..replica.high_watermark().0).contains(offset) && producer.is_none()
        })
    });
    drop(markers);
    if let Some((stream, producer_id, offset)) = forgotten {
        let message = format!(
            "the leader of {stream} has expired producer {producer_id}, although its marker at offset {offset} is recent"
        );
        env.host
            .checker
            .violate_of(Subject::record(stream, offset), Invariant::Fencing, message);
    }
}
