//! Reports the controller's changes and rejections as decisions, with the state that preceded them.

use trialog_base::decision;
use trialog_base::decision::{Decisions, Subject};
use trialog_wire::alter_partition_request::PartitionData;
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::{BrokerRegistrationRequest, ErrorCode, MetadataRecord};

use crate::Controller;
use crate::alter_partition::new_isr;
use crate::election::{Election, RECOVERING};

impl Controller {
    /// The controller has no output of its own, so the node collects its decisions here.
    pub fn decisions(&mut self) -> &mut Decisions {
        &mut self.decisions
    }

    /// Reports whether a leader's proposal of an ISR is valid.
    pub(crate) fn report_proposal(
        &mut self,
        sender: NodeId,
        topic: Uuid,
        proposal: &PartitionData,
        error: Option<ErrorCode>,
    ) {
        if self.decisions.is_enabled()
            && let Some(topic) = self.image.topics.by_id(topic)
            && let Some(partition) = topic.partitions.get(&proposal.partition_index)
        {
            let members = Vec::from_iter(new_isr(proposal).map(|member| member.broker_id));
            decision!(
                self,
                Subject::partition(&topic.name, proposal.partition_index),
                match error {
                    None => "accepts an ISR proposal",
                    Some(_) => "rejects an ISR proposal",
                },
                match error {
                    None => "it is current, and its members are eligible",
                    Some(ErrorCode::NOT_CONTROLLER) => "the sender has newer metadata",
                    Some(ErrorCode::FENCED_LEADER_EPOCH) => "its leader epoch has ended",
                    Some(ErrorCode::INVALID_UPDATE_VERSION) => "the partition has changed since",
                    Some(ErrorCode::INELIGIBLE_REPLICA) =>
                        "a member is fenced, restarted or offline",
                    Some(_) => "the sender does not lead, or the ISR is invalid",
                },
                error,
                sender,
                proposed_isr = members,
                sent_leader_epoch = proposal.leader_epoch,
                leader_epoch = partition.leader_epoch,
                sent_partition_epoch = proposal.partition_epoch,
                partition_epoch = partition.partition_epoch,
                sent_broker_epochs = Vec::from_iter(new_isr(proposal).map(|it| it.broker_epoch)),
                broker_epochs =
                    Vec::from_iter(members.iter().map(|id| self.broker_epoch(NodeId(*id)))),
                active = Vec::from_iter(members.iter().filter(|id| self.image.is_active(**id)))
            );
        }
    }

    /// Reports the rejection of a request whose broker epoch is not that of its sender.
    pub(crate) fn report_stale_broker(
        &mut self,
        action: &'static str,
        broker: NodeId,
        sent_broker_epoch: i64,
    ) {
        decision!(
            self,
            Subject::Broker(broker),
            action,
            "it is not from the registered incarnation",
            error = ErrorCode::STALE_BROKER_EPOCH,
            sent_broker_epoch,
            broker_epoch = self.broker_epoch(broker)
        );
    }

    pub(crate) fn report_rejected_registration(
        &mut self,
        request: &BrokerRegistrationRequest,
        error: ErrorCode,
    ) {
        let broker = NodeId(request.broker_id);
        decision!(
            self,
            Subject::Broker(broker),
            "rejects a registration",
            match error {
                ErrorCode::DUPLICATE_BROKER_REGISTRATION =>
                    "the previous incarnation may still run",
                ErrorCode::NOT_CONTROLLER => "other brokers have not made contact yet",
                ErrorCode::UNSUPPORTED_VERSION => "the broker lacks a finalized feature",
                _ => "its cluster id, directories or listeners are invalid",
            },
            error,
            claimed_epoch = request.previous_broker_epoch,
            known_epoch = self.broker_epoch(broker),
            was_unfenced = self.image.is_unfenced(broker.0)
        );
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
