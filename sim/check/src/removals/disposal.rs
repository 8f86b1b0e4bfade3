//! A node deletes or sets aside a log with records only if its metadata does not assign it that
//! replica, or if the log may be corrupt or from an earlier assignment.

use trialog_core::node::Node;
use trialog_sim_base::Invariant;
use trialog_sim_base::machine::node_id;
use trialog_sim_model::Model;
use trialog_sim_model::observation::Step;

use super::LogState;

/// Checks a `log` that the node has had until this step.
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
        "{name}: node {id} gives up its log with the offsets {offsets:?}, although its disk has had no fault, and its metadata at offset {} has the replicas {:?} (adding {:?}), the ISR {:?} and the ELR {:?}",
        node.image().offset,
        state.replicas,
        state.adding_replicas,
        state.isr,
        state.elr
    );
    let subject = model.topics.subject_of_dir(&name, None);
    model.violate_of(subject, Invariant::Assignment, message);
}
