//! The logs of a single node across its restarts. In a cluster, the checkers of the replicas and
//! of the quorum do this.
//!
//! No client reads an internal log, and a coordinator that loads a shorter one is consistent in
//! itself. So each must return with everything that it has committed. For a log with relaxed
//! flushing, a power loss voids the offsets that were not synced.

use std::collections::BTreeMap;

use trialog_base::io::Effect;
use trialog_coordinator::TraceEvent;
use trialog_group::Groups;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_machine::Machine;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::image::METADATA_LOG;
use trialog_sim_model::observation::{Check, Step};
use trialog_sim_model::replicas::ReplicaChange;
use trialog_sim_model::rollback::Cause;
use trialog_sim_model::{Log, Model};

/// The checker of a single node's logs.
#[derive(Clone, Debug, Default)]
pub(crate) struct SingleNode {
    logs: BTreeMap<Log, Progress>,
    /// The greatest high watermark of the metadata log.
    committed_metadata: i64,
}

#[derive(Clone, Debug, Default)]
struct Progress {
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
    }

    fn on_power_loss(&mut self, _: MachineId, _: &[Machine], model: &mut Model) {
        for (log, progress) in self.logs.iter_mut().filter(|(_, it)| it.has_relaxed_flush) {
            progress.committed = progress.committed.min(progress.durable);
            model.roll_back_log(*log, Cause::Flush, progress.durable..progress.end);
        }
    }
}

impl SingleNode {
    /// A step of the only node has changed a replica.
    pub(crate) fn replica_changed(&mut self, change: &ReplicaChange<'_>, model: &mut Model) {
        let (node, replica, log) = (change.node, change.replica, change.id.log);
        let view = node.store().view(replica.log);
        let Some(view) = view.filter(|view| view.health.is_online()) else {
            return;
        };
        let progress = self.logs.entry(log).or_default();
        if replica.topic.starts_with("__") && view.end.0 < progress.committed {
            let name = model.replicas().name(log).to_owned();
            check_end(&name, view.end.0, &mut progress.committed, model);
        }
        // The node's own setting says when an exemption begins, but cannot grant one.
        progress.has_relaxed_flush |= view.config.has_relaxed_flush()
            && model.topics.rules_in(node.image(), log.topic).loose_flush;
        progress.committed = progress.committed.max(change.after.high_watermark.0);
        progress.durable = view.durable.0;
        progress.end = view.end.0;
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
        model.violate_of(Subject::record(log, end), Invariant::Lost, message);
    }
}
