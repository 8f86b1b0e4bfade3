//! A node deletes or sets aside a log with records only if its metadata does not assign it that
//! replica, or if the log may be corrupt or from an earlier assignment. None of that excuses
//! a replica that the newest metadata has in the ISR.

use trialog_core::node::Node;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_machine::node_id;
use trialog_sim_model::Model;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::observation::Step;
use trialog_sim_model::rollback::Cause;

use super::{LogState, describe_offsets, newest_image};

/// Checks a `log` that the node has had until this step against the newest metadata, whatever the
/// node knows of that.
pub(super) fn check_in_sync(
    step: &Step<'_>,
    node: &Node,
    log: &LogState,
    model: &mut Model,
) -> Option<()> {
    let ((topic, index), id) = (log.key, node_id(step.machine));
    let newest = newest_image(step.machines)?;
    let topic = newest.topics.by_id(topic)?;
    let state = topic.partitions.get(&index.0)?;
    let offsets = log.extent.start.0..log.extent.end.0;
    let name = format!("{}-{index}", topic.name);
    let subject = model.topics.subject_of_dir(&name, None);
    // An unclean election can choose a broker that has yet to learn of an earlier removal. Kafka's
    // `PartitionChangeBuilder.electAnyLeader` takes any replica, and `ReplicaManager.applyDelta`
    // deletes by the broker's own metadata.
    let known = node.image().topics.partition(topic.id, index.0);
    let is_unaware = known
        .is_none_or(|known| known.leader_epoch < state.leader_epoch && !known.isr.contains(&id));
    let is_unclean = is_unaware
        && state.isr == [id]
        && matches!(subject, Subject::Partition(tp, _)
            if model.rollbacks.cause(tp) == Some(Cause::UncleanElection));
    let is_needed = state.isr.contains(&id) && !offsets.is_empty();
    if is_needed && is_unclean {
        model.exempt_in_log(Exemption::Rollback, &name, offsets);
    } else if is_needed {
        let message = format!(
            "{name}: node {id} gives up its log with {} by its metadata at offset {}, although the metadata at offset {} has it in the ISR {:?}",
            describe_offsets(&offsets),
            node.image().offset,
            newest.offset,
            state.isr
        );
        model.violate_of(subject, Invariant::Assignment, message);
    }
    Some(())
}

/// The same against the node's own metadata.
pub(super) fn check(step: &Step<'_>, node: &Node, log: &LogState, model: &mut Model) {
    let ((topic, index), id) = (log.key, node_id(step.machine));
    let topics = &node.image().topics;
    let Some((topic, state)) = topics.by_id(topic).zip(topics.partition(topic, index.0)) else {
        return;
    };
    let offsets = log.extent.start.0..log.extent.end.0;
    if offsets.is_empty()
        || !state.replicas.contains(&id)
        || step.machines[step.machine].disk.was_faulty()
    {
        return;
    }
    let name = format!("{}-{index}", topic.name);
    // The log of an earlier assignment may have missed tombstones. Its successor exists by now.
    let successor = node
        .store()
        .find(topic.id, index)
        .and_then(|log| node.store().view(log));
    let may_be_outdated = state.adding_replicas.contains(&id)
        || log.policy.is_some_and(|policy| policy.is_compacted)
        || successor.is_some_and(|view| view.config.compact);
    if may_be_outdated && !state.isr.contains(&id) && !state.elr.contains(&id) {
        return;
    }
    let message = format!(
        "{name}: node {id} gives up its log with {}, although its disk has had no fault, and its metadata at offset {} has the replicas {:?} (adding {:?}), the ISR {:?} and the ELR {:?}",
        describe_offsets(&offsets),
        node.image().offset,
        state.replicas,
        state.adding_replicas,
        state.isr,
        state.elr
    );
    let subject = model.topics.subject_of_dir(&name, None);
    model.violate_of(subject, Invariant::Assignment, message);
}
