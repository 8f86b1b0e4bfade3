//! Reports the controller's changes of partitions as decisions, with the state that preceded them.

use trialog_base::decision;
use trialog_base::decision::{Decisions, Subject};
use trialog_wire::MetadataRecord;
use trialog_wire::ids::NodeId;

use crate::Controller;
use crate::election::{Election, RECOVERING};

impl Controller {
    /// The controller has no output of its own, so the node collects its decisions here.
    pub fn decisions(&mut self) -> &mut Decisions {
        &mut self.decisions
    }

    /// Call before the record is applied.
    pub(crate) fn report_change(&mut self, record: &MetadataRecord, reason: &'static str) {
        if self.decisions.is_enabled()
            && let MetadataRecord::PartitionChange(change) = record
            && let Some(topic) = self.image.topics.by_id(change.topic_id)
            && let Some(before) = topic.partitions.get(&change.partition_id)
        {
            let elected = Some(change.leader).filter(|id| *id >= 0 && *id != before.leader.0);
            let action = match elected {
                Some(id) if before.isr.contains(&id) => "elects a leader from the ISR",
                Some(id) if before.elr.contains(&id) => "elects a leader from the ELR",
                Some(id) if before.last_known_elr.contains(&id) => "elects the last known leader",
                Some(_)
                    if change.leader_recovery_state == RECOVERING
                        || before.leader == NodeId::NONE =>
                {
                    "decides on an UNCLEAN ELECTION"
                }
                Some(_) => "elects a replica that joins the ISR",
                None if change.leader == NodeId::NONE.0 => "leaves the partition without a leader",
                None if change.replicas.is_some() => "changes the replicas",
                None if change.isr.is_some() => "changes the ISR",
                None if change.eligible_leader_replicas.is_some() => "changes the ELR",
                None => return,
            };
            let rules = self.rules(topic.id);
            decision!(
                self,
                Subject::partition(&topic.name, change.partition_id),
                action,
                reason,
                elected,
                isr = before.isr,
                new_isr = change.isr,
                elr = before.elr,
                new_elr = change.eligible_leader_replicas,
                new_replicas = change.replicas,
                available = Vec::from_iter(
                    before
                        .replicas
                        .iter()
                        .filter(|id| self.can_lead(**id, before))
                ),
                min_isr = rules.min_isr,
                unclean_enabled = rules.election == Election::Unclean,
            );
        }
    }
}
