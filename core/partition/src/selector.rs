//! Chooses the replica that a consumer should read from, as Kafka's `RackAwareReplicaSelector` does (KIP-392).

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_metadata::Image;
use trialog_wire::ids::{NodeId, Offset};

use super::Partition;
use crate::instrumentation::Mutant;

/// The location of a consumer.
#[derive(Clone, Copy, Debug)]
pub struct Location<'a> {
    /// Its `client.rack`.
    pub rack: &'a str,
    /// The name of the listener that it uses.
    pub listener: &'a str,
}

/// The in-sync follower in the consumer's rack that has `offset` and the longest log. `None` if the consumer should stay on this broker.
pub fn preferred_read_replica(
    image: &Image,
    partition: &Partition,
    consumer: Location<'_>,
    offset: Offset,
    mutants: &mut Mutants,
) -> Option<NodeId> {
    let is_near = |id: NodeId| {
        image.brokers.get(&id.0).is_some_and(|broker| {
            let mut endpoints = broker.end_points.iter();
            !broker.fenced
                && broker.rack.as_deref() == Some(consumer.rack)
                && endpoints.any(|endpoint| endpoint.name.as_str() == consumer.listener)
        })
    };
    let assignment = partition.assignment();
    let followers = partition.followers()?;
    if is_near(assignment.leader) {
        return None;
    }
    let best = |replicas: &[NodeId]| {
        let near = replicas.iter().copied().filter(|id| is_near(*id));
        let ranked = near.filter_map(|id| Some((followers.rank(id, offset)?, id)));
        ranked.max().map(|(_, id)| id)
    };
    let preferred = best(&assignment.isr);
    mutate!(mutants, Mutant::RedirectOutsideIsr => let preferred = best(&assignment.replicas));
    preferred
}
