//! The steps of a repair that must wait for the metadata, and when a partition can spare a replica.
//!
//! `trialog_partition::repair` has the phases. A damaged replica is first reported as lost (KIP-858).
//! It gives up its log only when the metadata shows that, and another replica leads.

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_log::HoleCause;
use trialog_metadata::Partition;
use trialog_partition::LocalLogs;
use trialog_partition::repair::Repair;
use trialog_wire::ids::{LogId, NodeId, Offset};

use crate::instrumentation::Mutant;

/// Accepts the holes of a log that its partition needs. A hole that only a read has found may be in
/// all replicas, which must not all leave the ISR.
pub(super) fn accept_needed_holes(
    cx: &mut Cx,
    logs: &mut LocalLogs,
    log: LogId,
    state: &Partition,
) {
    let hole = logs.store.view(log).and_then(|view| view.health.hole);
    let Some((cause, partition)) = hole.zip(logs.partitions.of(log)) else {
        return;
    };
    let node = NodeId(logs.config.node_id());
    let is_needed =
        state.isr.contains(&node.0) && !can_be_spared(state, node, partition.effective_min_isr());
    let is_last = is_last_resort(state, node);
    mutate!(cx.mutants, Mutant::AcceptHoleBesideWitness if state.isr.iter().all(|id| *id == node.0)
        => let is_last = is_counted_on(state, node));
    if is_last || (is_needed && cause == HoleCause::Unknown) {
        logs.store.accept_holes(cx, log, Offset(i64::MAX));
    }
}

/// The metadata shows the replica as lost, and no report can change that.
pub(super) fn on_confirmed_lost(cx: &mut Cx, logs: &mut LocalLogs, log: LogId, state: &Partition) {
    let should_start = logs.repair_of(log, state).is_some_and(Repair::replaces_log);
    mutate!(cx.mutants, Mutant::NeverRepair => let should_start = false);
    if should_start {
        logs.store.start_repair(cx, log, state.leader);
    }
    logs.store.report_repair_on_full_disk(cx, log);
}

/// The metadata has the replica's directory, and no report can change that.
pub(super) fn on_confirmed_available(cx: &mut Cx, logs: &mut LocalLogs, log: LogId) {
    logs.partitions.repairs.on_finished(log);
    logs.store.finish_repair(cx, log);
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
fn is_last_resort(state: &Partition, node: NodeId) -> bool {
    let mut electable = state.isr.iter().chain(&state.elr);
    is_counted_on(state, node) && electable.all(|id| *id == node.0)
}
