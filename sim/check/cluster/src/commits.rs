//! Checks that a controller reports success only when the records of that request are committed.
//!
//! A client would notice an early response only if the controller failed just then. The records of
//! a request are those of its kind that the controller appends in the step that receives it.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::io::{Effect, Input};
use trialog_coordinator::TraceEvent;
use trialog_core::node::Node;
use trialog_group::Groups;
use trialog_quorum::records::Content;
use trialog_sim_base::net::{ConnRole, MachineId, conn_role};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_machine::node_id;
use trialog_sim_model::Model;
use trialog_sim_model::coverage::error_codes;
use trialog_sim_model::observation::{Check, Step};
use trialog_sim_model::traffic::{Call, LENGTH};
use trialog_wire::ids::{ConnId, LeaderEpoch, Offset};
use trialog_wire::wire::{
    ApiKey, EnvelopeRequest, MetadataRecord as Record, PartitionChangeRecord, decode_response,
    response_correlation_id,
};

/// The checker of the controllers' responses.
#[derive(Clone, Debug, Default)]
pub struct Commits {
    /// The request that the current step passes to a quorum leader, and the end of its log before.
    arriving: Option<(ConnId, Bytes, Offset)>,
    /// The requests that have records and no response, oldest first.
    waiting: BTreeMap<(MachineId, ConnId), Vec<Write>>,
}

#[derive(Clone, Debug)]
struct Write {
    call: Call,
    /// The request's own API, also inside an Envelope.
    api: ApiKey,
    /// The last offset of its first batch.
    last: Offset,
    epoch: LeaderEpoch,
}

impl Check for Commits {
    fn on_input(&mut self, step: &Step<'_>, input: &Input, _: &mut Model) {
        self.arriving = None;
        if let Input::Frame { conn, frame } = input
            && conn_role(*conn) != ConnRole::Outbound
            && let Some(node) = step.machines[step.machine].node()
            && node.quorum().is_leading()
            // The records of that review could be taken for those of the request.
            && !node.controller().has_replication_to_review()
        {
            self.arriving = Some((*conn, frame.clone(), node.quorum().next_offset()));
        }
    }

    fn on_step(
        &mut self,
        step: &Step<'_>,
        effects: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        let Some(node) = step.machines[step.machine].node() else {
            return;
        };
        if let Some((conn, frame, from)) = self.arriving.take()
            && from < node.quorum().next_offset()
            && let Some(call) = Call::parse(conn, frame, step.now)
            && let Some(write) = Write::of(call, from, node)
        {
            self.waiting
                .entry((step.machine, conn))
                .or_default()
                .push(write);
        }
        for effect in effects {
            if let Effect::Send { conn, parts } = effect
                && let Some(writes) = self.waiting.get_mut(&(step.machine, *conn))
                && let Some(first) = writes.first()
                && let frame = parts.to_bytes().slice(LENGTH..)
                && response_correlation_id(&frame).ok() == Some(first.call.correlation_id)
                && let write = writes.remove(0)
                && !write.is_committed(node)
                && is_success(&write.call, frame)
            {
                let message = format!(
                    "controller {} reported the success of {}, but its record at offset {} of the metadata log is not committed",
                    node_id(step.machine),
                    write.api.name(),
                    write.last
                );
                model.violate_of(Subject::Quorum, Invariant::Unsynced, message);
            }
        }
    }

    fn on_close(&mut self, conn: ConnId, _: &mut Model) {
        self.waiting.retain(|(_, of), _| *of != conn);
    }

    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        self.waiting.retain(|(of, _), _| *of != machine);
    }
}

impl Write {
    fn of(call: Call, from: Offset, node: &Node) -> Option<Write> {
        let api = call.forwarded().map_or(call.api, |inner| inner.api);
        let batch = node.quorum().uncommitted().find(|batch| {
            batch.last >= from
                && matches!(&batch.content, Content::Records(records) if !is_of_healer(records) && records.iter().any(|record| writes(api, record) && !is_of_own_broker(record, node)))
        })?;
        Some(Write {
            call,
            api,
            last: batch.last,
            epoch: node.quorum().epoch(),
        })
    }

    /// A later leader may have committed another record at the same offset.
    fn is_committed(&self, node: &Node) -> bool {
        let quorum = node.quorum();
        let stored = quorum
            .log()
            .map(|log| node.store().epoch_at(log, self.last));
        self.last < quorum.high_watermark()
            && stored.is_none_or(|epoch| epoch == self.epoch || epoch == LeaderEpoch::NONE)
    }
}

fn is_success(call: &Call, frame: Bytes) -> bool {
    match call.forwarded() {
        Some(inner) => decode_response::<EnvelopeRequest>(frame, call.version)
            .ok()
            .and_then(|(_, envelope)| envelope.response_data)
            .is_some_and(|frame| is_success(&inner, frame)),
        None => error_codes(call.api, call.version, &frame).is_some_and(|codes| codes.is_empty()),
    }
}

/// Whether a request writes this kind of record. A heartbeat's response does not wait for its own.
fn writes(api: ApiKey, record: &Record) -> bool {
    let apis: &[ApiKey] = match record {
        Record::Topic(_) => &[ApiKey::CreateTopics],
        Record::RemoveTopic(_) => &[ApiKey::DeleteTopics],
        Record::Partition(_) => &[ApiKey::CreatePartitions],
        // The node's own broker may change an ISR in the same step.
        Record::PartitionChange(change) if changes_only_isr(change) => &[ApiKey::AlterPartition],
        Record::PartitionChange(_) => &[
            ApiKey::AlterPartition,
            ApiKey::AlterPartitionReassignments,
            ApiKey::AssignReplicasToDirs,
            ApiKey::ElectLeaders,
        ],
        Record::Config(_) => &[ApiKey::AlterConfigs, ApiKey::IncrementalAlterConfigs],
        Record::ClientQuota(_) => &[ApiKey::AlterClientQuotas],
        Record::AccessControlEntry(_) => &[ApiKey::CreateAcls],
        Record::RemoveAccessControlEntry(_) => &[ApiKey::DeleteAcls],
        Record::UserScramCredential(_) | Record::RemoveUserScramCredential(_) => {
            &[ApiKey::AlterUserScramCredentials]
        }
        Record::FeatureLevel(_) => &[ApiKey::UpdateFeatures],
        Record::ProducerIds(_) => &[ApiKey::AllocateProducerIds],
        Record::RegisterBroker(_) => &[ApiKey::BrokerRegistration],
        Record::UnregisterBroker(_) => &[ApiKey::UnregisterBroker],
        Record::RegisterController(_) => &[ApiKey::ControllerRegistration],
        Record::UnregisterController(_) => &[ApiKey::UnregisterController],
        _ => &[],
    };
    apis.contains(&api)
}

/// Self-healing may store its state in the step of any request, alone or in the batch of its moves.
fn is_of_healer(records: &[Record]) -> bool {
    let is_move = |record: &Record| matches!(record, Record::PartitionChange(_));
    let is_state = |record: &Record| matches!(record, Record::Config(config) if config.name == "trialog.balance.state");
    records.iter().any(is_state) && (records.len() == 1 || records.iter().any(is_move))
}

/// The node's own broker sends no frame, and may register in the step of another's request.
fn is_of_own_broker(record: &Record, node: &Node) -> bool {
    let id = match record {
        Record::RegisterBroker(registration) => registration.broker_id,
        Record::RegisterController(registration) => registration.controller_id,
        Record::ProducerIds(block) => block.broker_id,
        _ => return false,
    };
    id == node.config().node_id()
}

fn changes_only_isr(change: &PartitionChangeRecord) -> bool {
    change.leader == PartitionChangeRecord::default().leader
        && change.directories.is_none()
        && [
            &change.replicas,
            &change.adding_replicas,
            &change.removing_replicas,
        ]
        .iter()
        .all(|ids| ids.is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_report_does_not_wait_for_the_isr_change_of_another_broker() {
        for directories in [None, Some(Vec::new())] {
            let is_its_own = directories.is_some();
            let record = Record::PartitionChange(PartitionChangeRecord {
                isr: Some(vec![2]),
                directories,
                ..Default::default()
            });
            assert_eq!(writes(ApiKey::AssignReplicasToDirs, &record), is_its_own);
            assert!(writes(ApiKey::AlterPartition, &record));
        }
    }
}
