//! Decides about a replica whose directory has vanished while the node was down.

use trialog_log::LogStore;
use trialog_metadata::{Image, Partition};
use trialog_wire::ids::{NodeId, PartitionIndex, Uuid};

use super::placement::is_electable;

/// The log directory of a vanished replica that must stay offline, because it would lead with an
/// empty log. If another replica is in the ISR or the ELR, this one is replicated again instead:
/// its broker has registered as one that may have lost records.
pub(super) fn directory(
    store: &LogStore,
    node: NodeId,
    topic_id: Uuid,
    index: PartitionIndex,
    state: &Partition,
) -> Option<usize> {
    let dir = store.vanished_from(topic_id, index)?;
    let is_last = state.isr.iter().chain(&state.elr).all(|id| *id == node.0);
    let is_repairing = store.repair_directory(topic_id, index).is_some();
    (is_last && is_electable(state, node) && !is_repairing).then_some(dir)
}

/// Forgets the vanished logs that the metadata no longer assigns to this broker.
pub(super) fn forget_unassigned(store: &mut LogStore, image: &Image, node: NodeId) {
    store.retain_vanished(|topic_id, index| {
        let state = image.topics.partition(topic_id, index.0);
        state.is_some_and(|state| state.replicas.contains(&node.0))
    });
}
