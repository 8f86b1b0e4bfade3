//! Checks that a new leader knows where the records of earlier leaders end.
//!
//! Those may all be committed, whatever its own high watermark is. So it reports no latest offset
//! (KIP-207) and admits no follower to the ISR (KAFKA-7128) below that end. The checkers of both
//! rules take the leader's word for the end, and a request rarely falls into the short time in which
//! a wrong one matters. This one compares it with the log that the replica had before it led.

use std::collections::BTreeMap;

use trialog_sim_base::Invariant;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::node_id;
use trialog_sim_model::Model;
use trialog_sim_model::observation::Check;
use trialog_sim_model::replicas::ReplicaChange;
use trialog_wire::ids::{LeaderEpoch, LogId};

/// The checker of new leaders. It has the last epoch in which each replica has led.
#[derive(Clone, Debug, Default)]
pub struct EpochStarts(BTreeMap<(MachineId, LogId), LeaderEpoch>);

impl Check for EpochStarts {
    fn on_replica_change(&mut self, change: &ReplicaChange<'_>, model: &mut Model) {
        let (replica, after) = (change.replica, change.after);
        if !replica.leads() || after.is_truncating {
            return;
        }
        let is_new = self.0.insert((change.machine, replica.log), after.epoch) != Some(after.epoch);
        let view = change.node.store().view(replica.log);
        let is_online = view.is_some_and(|view| view.health.is_online());
        let Some(before) = change.before.filter(|_| is_new && is_online) else {
            return;
        };
        // The same step may have ended a truncation, or written the first records of the epoch.
        let inherited = before.written.min(after.written);
        if after.high_watermark.max(replica.epoch_start()) < inherited {
            let dir = format!("{}-{}", replica.topic, replica.index);
            let message = format!(
                "{dir}: node {} leads epoch {} from offset {} on, but had the offsets below {inherited} before. They may be committed, so it can report too low a latest offset, or admit a follower that lacks them, at its high watermark {}",
                node_id(change.machine),
                after.epoch,
                replica.epoch_start(),
                after.high_watermark
            );
            let subject = model.topics.subject_of_dir(&dir, Some(inherited.0 - 1));
            model.violate_of(subject, Invariant::HighWatermarkRegressed, message);
        }
    }

    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        self.0.retain(|(on, _), _| *on != machine);
    }
}
