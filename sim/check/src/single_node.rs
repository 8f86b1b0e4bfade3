//! The logs of a single node across its restarts. In a cluster, the checkers of the replicas and
//! of the quorum do this.
//!
//! No client reads an internal log, and a coordinator that loads a shorter one is consistent in
//! itself. So each must return with everything that it has committed. For a log with relaxed
//! flushing, a power loss voids the offsets that were not synced.

use std::collections::BTreeMap;

use trialog_core::coordinator::TraceEvent;
use trialog_core::group::Groups;
use trialog_core::ids::{PartitionIndex, Uuid};
use trialog_core::io::Effect;
use trialog_sim_base::Invariant;
use trialog_sim_base::ids::TopicNo;
use trialog_sim_base::machine::Machine;
use trialog_sim_base::net::MachineId;
use trialog_sim_model::Model;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::image::METADATA_LOG;
use trialog_sim_model::observation::{Check, Step};
use trialog_sim_model::replica_changes::ReplicaStates;
use trialog_sim_model::rollback::Cause;

/// The checker of a single node's logs.
#[derive(Clone, Debug, Default)]
pub(crate) struct SingleNode {
    states: ReplicaStates,
    logs: BTreeMap<(Uuid, PartitionIndex), Progress>,
    /// The greatest high watermark of the metadata log.
    committed_metadata: i64,
}

#[derive(Clone, Debug, Default)]
struct Progress {
    name: String,
    /// The topic that had this name at the log's last change, if the admin has created it.
    topic: Option<TopicNo>,
    has_relaxed_flush: bool,
    /// The log must not end below this offset.
    committed: i64,
    durable: i64,
    end: i64,
}

impl Check for SingleNode {
    fn on_step(
        &mut self,
        step: &Step<'_>,
        _: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        let [machine] = step.machines else { return };
        let Some(node) = machine.node() else { return };
        let quorum = node.quorum();
        let metadata = quorum.log().and_then(|log| node.store().view(log));
        if let Some(view) = metadata.filter(|view| view.health.is_online() && quorum.is_leading()) {
            check_end(
                METADATA_LOG,
                view.end.0,
                &mut self.committed_metadata,
                model,
            );
            self.committed_metadata = self.committed_metadata.max(quorum.high_watermark().0);
        }
        for change in self.states.changes(step.machine, step.machines, node) {
            let replica = change.replica;
            let Some(view) = node
                .store()
                .view(replica.log)
                .filter(|view| view.health.is_online())
            else {
                continue;
            };
            let key = (replica.topic_id, replica.index);
            let log = self.logs.entry(key).or_insert_with(|| Progress {
                name: format!("{}-{}", replica.topic, replica.index),
                ..Progress::default()
            });
            if replica.topic.starts_with("__") {
                check_end(&log.name, view.end.0, &mut log.committed, model);
            }
            // The node's own setting says when an exemption begins, but cannot grant one.
            log.has_relaxed_flush |= view.config.has_relaxed_flush()
                && (model.topics.rules_in(node.image(), replica.topic_id)).loose_flush;
            log.committed = log.committed.max(change.after.high_watermark.0);
            log.topic = model.topics.named(&replica.topic);
            log.durable = view.durable.0;
            log.end = view.end.0;
            // A deleted topic must not void the offsets of the next one with its name.
            if change.before.is_none() {
                let is_namesake = |log: &Progress| {
                    log.name
                        .rsplit_once('-')
                        .is_some_and(|(topic, _)| topic == &*replica.topic)
                };
                self.logs
                    .retain(|other, log| other.0 == key.0 || !is_namesake(log));
            }
        }
    }

    fn on_power_loss(&mut self, _: MachineId, _: &[Machine], model: &mut Model) {
        // The model gives a name to its next topic before the node has created that one's logs.
        self.logs.retain(|_, log| {
            let name = log.name.rsplit_once('-').map(|(name, _)| name);
            log.topic.is_none() || log.topic == name.and_then(|name| model.topics.named(name))
        });
        for log in self.logs.values_mut().filter(|log| log.has_relaxed_flush) {
            log.committed = log.committed.min(log.durable);
            model.roll_back(&log.name, Cause::Flush, log.durable..log.end);
        }
    }
}

fn check_end(log: &str, end: i64, committed: &mut i64, model: &mut Model) {
    if end >= *committed {
        return;
    }
    if model.is_dir_corrupt(0, log) {
        model.exempt_in_log(Exemption::DamagedReplica, log, end..*committed);
        *committed = end;
    } else {
        let message =
            format!("{log} ends at {end}, but the offsets below {committed} were committed");
        model.violate(Invariant::Lost, message);
    }
}
