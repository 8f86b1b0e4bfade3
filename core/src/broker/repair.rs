//! Decides when a corrupt replica is replicated again.
//!
//! 1. The broker reports the replica as lost (KIP-858). The controller removes it from the ISR, and elects it no more.
//! 2. Once the metadata shows that, and another replica leads, the store sets the files aside and the broker creates an empty log.
//! 3. The replica stays lost until it has caught up with the leader, and then joins the ISR like any other.
//!
//! A Kafka controller may keep a lost replica in the ELR. It elects no lost replica, so step 3 protects it too.

use trialog_metadata::{Image, Partition};
use trialog_wire::ids::{NodeId, Uuid};

/// Whether the replica of `node` may give up its log: the controller counts on it no more, and an in-sync replica leads.
///
/// An uncleanly elected leader counts too. It stays RECOVERING in the metadata until its next ISR change, which may need this replica.
pub(super) fn may_start(image: &Image, state: &Partition, node: NodeId) -> bool {
    state.directory(node) == Some(Uuid::LOST)
        && !state.isr.contains(&node.0)
        && state.isr.contains(&state.leader.0)
        && state.directory(state.leader) != Some(Uuid::LOST)
        && image.is_unfenced(state.leader.0)
}

/// Whether a replica that still serves, although background work has found a corrupt batch, should be reported as lost. It leaves only an ISR
/// that keeps `min_isr` members, so that writes continue.
pub(super) fn can_be_spared(state: &Partition, node: NodeId, min_isr: usize) -> bool {
    state.leader != NodeId::NONE
        && (!state.isr.contains(&node.0) || state.isr.len() > min_isr.max(1))
}

/// Whether the controller may elect the replica of `node` as it is.
pub(super) fn is_counted_on(state: &Partition, node: NodeId) -> bool {
    let sets = [&state.isr, &state.elr, &state.last_known_elr];
    sets.iter().any(|set| set.contains(&node.0))
}

/// Whether no other replica could lead in the place of that of `node`, and repair it.
pub(super) fn is_last_resort(state: &Partition, node: NodeId) -> bool {
    let mut electable = state.isr.iter().chain(&state.elr);
    is_counted_on(state, node) && electable.all(|id| *id == node.0)
}

#[cfg(test)]
mod tests {
    use trialog_wire::RegisterBrokerRecord;
    use trialog_wire::ids::LeaderEpoch;

    use super::*;

    #[test]
    fn a_repair_needs_a_lost_replica_outside_the_isr_and_a_healthy_leader() {
        let mut image = Image::default();
        let leader = RegisterBrokerRecord {
            fenced: false,
            ..Default::default()
        };
        image.brokers.insert(1, leader);
        let ready = Partition {
            replicas: vec![1, 2],
            directories: vec![Uuid([7; 16]), Uuid::LOST],
            isr: vec![1],
            leader: NodeId(1),
            leader_recovery_state: 0,
            leader_epoch: LeaderEpoch(1),
            partition_epoch: 2,
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            elr: Vec::new(),
            last_known_elr: Vec::new(),
        };
        assert!(may_start(&image, &ready, NodeId(2)));
        let mut recovering = ready.clone();
        recovering.leader_recovery_state = 1;
        assert!(may_start(&image, &recovering, NodeId(2)));
        let obstacles: [fn(&mut Partition); 4] = [
            |state| state.directories[1] = Uuid([8; 16]),
            |state| state.directories[0] = Uuid::LOST,
            |state| state.isr.push(2),
            |state| state.leader = NodeId::NONE,
        ];
        for obstacle in obstacles {
            let mut state = ready.clone();
            obstacle(&mut state);
            assert!(!may_start(&image, &state, NodeId(2)), "{state:?}");
        }
        assert!(!may_start(&Image::default(), &ready, NodeId(2)));
    }
}
