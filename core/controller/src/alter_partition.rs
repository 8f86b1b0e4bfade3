//! AlterPartition: a partition's leader proposes a new ISR. KIP-497, KIP-841, KIP-903.
//!
//! Rejects a proposal that is based on stale metadata: the leader must decide again from the current state.
//!
//! Trialog adds one request: a recovering leader without an ISR gets a new leader epoch, and nothing
//! else changes. Apache Kafka and the releases up to 0.6.0 return INVALID_REQUEST for it.

use std::collections::BTreeSet;

use trialog_base::collect::set_of;
use trialog_base::invariant;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_extension::message::requests_new_epoch;
use trialog_metadata::Partition;
use trialog_wire::alter_partition_request::{BrokerState, PartitionData};
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::{
    AlterPartitionRequest, AlterPartitionResponse, ErrorCode, alter_partition_response,
};

use super::election::RECOVERING;
use super::{Controller, Outcome, VersionedRecord};
use crate::instrumentation::Mutant;

impl Controller {
    /// Applies each valid ISR change of `request`, and returns each partition's new state, which holds once the records are committed. A busy
    /// controller changes nothing and returns REQUEST_TIMED_OUT, so that the leader retries.
    pub fn alter_partition(
        &mut self,
        request: &AlterPartitionRequest,
        mutants: &mut Mutants,
    ) -> Outcome<AlterPartitionResponse> {
        let sender = NodeId(request.broker_id);
        let is_registered = self.image.brokers.contains_key(&sender.0);
        let error_code = match () {
            () if !self.is_active() => ErrorCode::NOT_CONTROLLER,
            () if self.is_busy() => ErrorCode::REQUEST_TIMED_OUT,
            () if !is_registered || self.broker_epoch(sender) != request.broker_epoch => {
                ErrorCode::STALE_BROKER_EPOCH
            }
            () => ErrorCode::NONE,
        };
        if error_code == ErrorCode::STALE_BROKER_EPOCH {
            self.report_stale_broker("rejects an ISR proposal", sender, request.broker_epoch);
        }
        let mut records = Vec::new();
        let mut topics = Vec::new();
        if error_code == ErrorCode::NONE {
            for topic in &request.topics {
                let partitions = topic.partitions.iter();
                let partitions = partitions.map(|proposal| {
                    self.alter(sender, topic.topic_id, proposal, &mut records, mutants)
                });
                topics.push(alter_partition_response::TopicData {
                    topic_id: topic.topic_id,
                    partitions: partitions.collect(),
                    ..Default::default()
                });
            }
        }
        let response = AlterPartitionResponse {
            error_code,
            topics,
            ..Default::default()
        };
        Outcome { records, response }
    }

    fn alter(
        &mut self,
        sender: NodeId,
        topic: Uuid,
        proposal: &PartitionData,
        records: &mut Vec<VersionedRecord>,
        mutants: &mut Mutants,
    ) -> alter_partition_response::PartitionData {
        let index = proposal.partition_index;
        let rejected = |error_code| alter_partition_response::PartitionData {
            partition_index: index,
            error_code,
            ..Default::default()
        };
        if self.image.topics.by_id(topic).is_none() {
            return rejected(ErrorCode::UNKNOWN_TOPIC_ID);
        }
        let Some(partition) = self.image.topics.partition(topic, index) else {
            return rejected(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        };
        let checked = self.check_alteration(sender, partition, proposal, mutants);
        self.report_proposal(sender, topic, proposal, checked.err());
        if let Err(error_code) = checked {
            return rejected(error_code);
        }
        let partition = self.image.topics.partition(topic, index);
        let partition = partition.expect("it was just checked");
        let change = if requests_new_epoch(proposal) {
            Some(self.with_new_epoch(partition))
        } else {
            let isr = new_isr(proposal).map(|member| member.broker_id).collect();
            self.with_isr(topic, partition, isr, proposal.leader_recovery_state)
        };
        if let Some(mut change) = change {
            mutate!(mutants, Mutant::CompleteReassignmentEarly
                if !partition.adding_replicas.is_empty() && change.adding_replicas.is_none()
                => change.adding_replicas = Some(Vec::new()));
            (change.topic_id, change.partition_id) = (topic, index);
            records.extend(self.write_because("the leader proposes it", vec![change.into()]));
            let changed = self.image.topics.partition(topic, index);
            invariant!(
                mutants,
                changed.is_some_and(|now| now.partition_epoch != proposal.partition_epoch),
                "partition {index} of topic {topic} keeps the partition epoch {} after an ISR change",
                proposal.partition_epoch
            );
        }
        match self.image.topics.partition(topic, index) {
            // The change completed a reassignment that removed the leader.
            Some(now) if now.leader != sender => rejected(ErrorCode::NEW_LEADER_ELECTED),
            Some(now) => alter_partition_response::PartitionData {
                partition_index: index,
                leader_id: now.leader.0,
                leader_epoch: now.leader_epoch.0,
                isr: now.isr.clone(),
                leader_recovery_state: now.leader_recovery_state,
                partition_epoch: now.partition_epoch,
                ..Default::default()
            },
            None => rejected(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        }
    }

    /// Validates a proposal of `sender`. The checks are in Kafka's order, and the first error is returned.
    fn check_alteration(
        &self,
        sender: NodeId,
        partition: &Partition,
        proposal: &PartitionData,
        mutants: &mut Mutants,
    ) -> Result<(), ErrorCode> {
        let leader_epoch = proposal.leader_epoch.cmp(&partition.leader_epoch.0);
        let partition_epoch = proposal.partition_epoch.cmp(&partition.partition_epoch);
        // The leader has newer metadata than this controller, so another controller has taken over.
        if leader_epoch.is_gt() || partition_epoch.is_gt() {
            return Err(ErrorCode::NOT_CONTROLLER);
        }
        let is_fenced = leader_epoch.is_lt();
        mutate!(mutants, Mutant::AlterInStaleLeaderEpoch => let is_fenced = false);
        if is_fenced {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        }
        if sender != partition.leader {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        let is_outdated = partition_epoch.is_lt();
        mutate!(mutants, Mutant::AlterOlderState => let is_outdated = false);
        if is_outdated {
            return Err(ErrorCode::INVALID_UPDATE_VERSION);
        }
        if requests_new_epoch(proposal) {
            return Ok(());
        }
        let members: BTreeSet<i32> = set_of(new_isr(proposal).map(|member| member.broker_id));
        let is_valid_isr = members.len() == new_isr(proposal).count()
            && members.iter().all(|id| partition.replicas.contains(id))
            && members.contains(&sender.0);
        let recovers = proposal.leader_recovery_state == RECOVERING;
        let is_valid_state = recovers || proposal.leader_recovery_state == 0;
        let was_recovering = partition.leader_recovery_state == RECOVERING;
        if !is_valid_isr || !is_valid_state || recovers && (members.len() > 1 || !was_recovering) {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        mutate!(mutants, Mutant::RejectIsrOfLeaderAlone if members.len() == 1
            => return Err(ErrorCode::INELIGIBLE_REPLICA));
        // The log directory of a follower can fail while the request to add it is under way.
        let is_online =
            |id: &i32| partition.isr.contains(id) || self.has_online_replica(*id, partition);
        match members.iter().all(is_online)
            && new_isr(proposal).all(|member| self.can_join(&member, mutants))
        {
            true => Ok(()),
            false => Err(ErrorCode::INELIGIBLE_REPLICA),
        }
    }

    /// Whether a broker may be in an ISR. It may not if it is fenced or shutting down (KIP-841), or if it has restarted since the leader saw
    /// its broker epoch, because it may have lost records (KIP-903).
    fn can_join(&self, member: &BrokerState, mutants: &mut Mutants) -> bool {
        let is_same = member.broker_epoch == -1
            || member.broker_epoch == self.broker_epoch(NodeId(member.broker_id));
        mutate!(mutants, Mutant::AdmitFormerLife => let is_same = true);
        let is_eligible = is_same && self.image.is_active(member.broker_id);
        mutate!(mutants, Mutant::AdmitFenced => let is_eligible = is_same);
        is_eligible
    }
}

/// The proposed ISR. Before version 3 it has no broker epochs.
pub(super) fn new_isr(proposal: &PartitionData) -> impl Iterator<Item = BrokerState> {
    let unknown = proposal.new_isr.iter().map(|id| BrokerState {
        broker_id: *id,
        ..Default::default()
    });
    proposal.new_isr_with_epochs.iter().cloned().chain(unknown)
}
