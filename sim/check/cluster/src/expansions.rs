//! Checks that a leader's high watermark waits for a replica that the controller has added to the ISR (KIP-497).
//!
//! That replica can be elected before the leader has the new metadata. So the leader must keep its proposal until then, whatever errors its
//! retries get. [`replicas`](crate::replicas) notices a dropped proposal only if the high watermark does pass the replica.

use std::collections::BTreeMap;

use trialog_core::node::Node;
use trialog_sim_base::Invariant;
use trialog_sim_base::disk::Disk;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::machine_of;
use trialog_sim_model::Model;
use trialog_sim_model::observation::{Check, PeerRequest};
use trialog_sim_model::traffic::{LENGTH, response_body};
use trialog_wire::ids::{ConnId, NodeId, PartitionIndex, Uuid};
use trialog_wire::wire::{
    AlterPartitionRequest, ApiKey, ErrorCode, Parts, response_correlation_id,
};

/// The checker of accepted ISR changes.
#[derive(Clone, Debug, Default)]
pub struct Expansions {
    /// The correlation id and version of the AlterPartition in flight on each connection.
    requests: BTreeMap<ConnId, (i32, i16)>,
    /// The committed changes that are not in their leader's metadata yet.
    accepted: Vec<Accepted>,
}

#[derive(Clone, Debug)]
struct Accepted {
    leader: MachineId,
    topic: Uuid,
    index: PartitionIndex,
    /// The partition epoch and ISR after the change.
    partition_epoch: i32,
    isr: Vec<i32>,
    /// Whether the leader has been seen with its proposal. It may have dropped it before a late request was accepted, because the
    /// controller rejected the retry with INELIGIBLE_REPLICA. Kafka's `Partition.handleAlterPartitionError` does that too.
    was_awaited: bool,
}

impl Check for Expansions {
    fn on_peer_request(&mut self, request: &PeerRequest<'_>, _: &mut Model) {
        let header = &request.header;
        if header.api == ApiKey::AlterPartition {
            self.requests
                .insert(request.conn, (header.correlation_id, header.version));
        }
    }

    fn on_peer_response(
        &mut self,
        _: MachineId,
        _: &Disk,
        conn: ConnId,
        parts: &Parts,
        _: &mut Model,
    ) {
        let Some(&(id, version)) = self.requests.get(&conn) else {
            return;
        };
        if response_correlation_id(&parts.to_bytes().slice(LENGTH..)).ok() != Some(id) {
            return;
        }
        self.requests.remove(&conn);
        let response = response_body::<AlterPartitionRequest>(parts, version);
        for topic in response.unwrap_or_default().topics {
            for result in topic.partitions {
                if result.error_code == ErrorCode::NONE
                    && let Some(leader) = machine_of(result.leader_id)
                {
                    self.accepted.push(Accepted {
                        leader,
                        topic: topic.topic_id,
                        index: PartitionIndex(result.partition_index),
                        partition_epoch: result.partition_epoch,
                        isr: result.isr,
                        was_awaited: false,
                    });
                }
            }
        }
    }

    fn on_step_end(&mut self, machine: MachineId, node: &Node, model: &mut Model) {
        self.accepted
            .retain_mut(|change| change.leader != machine || change.check(node, model));
    }

    fn on_close(&mut self, conn: ConnId, _: &mut Model) {
        self.requests.remove(&conn);
    }

    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        self.accepted.retain(|change| change.leader != machine);
    }
}

impl Accepted {
    /// Checks the leader after a step. False once the change needs no more checks.
    fn check(&mut self, node: &Node, model: &mut Model) -> bool {
        let replica = node.partitions().find(self.topic, self.index);
        let Some(replica) = replica.filter(|replica| {
            replica.usable(None).is_ok()
                && replica.assignment().partition_epoch < self.partition_epoch
        }) else {
            return false;
        };
        let proposed = replica.proposed().unwrap_or_default();
        let forgotten = self.isr.iter().map(|id| NodeId(*id)).find(|id| {
            !replica.assignment().isr.contains(id) && proposed.iter().all(|(other, _)| other != id)
        });
        if let Some(member) = forgotten.filter(|_| self.was_awaited) {
            let dir = format!("{}-{}", replica.topic, replica.index);
            let message = format!(
                "{dir}: leader {} dropped its proposal to add broker {member} to the ISR, although the controller has committed it in partition epoch {}. The high watermark can now pass that replica",
                self.leader + 1,
                self.partition_epoch
            );
            let subject = model.topics.subject_of_dir(&dir, None);
            model.violate_of(subject, Invariant::Isr, message);
        }
        self.was_awaited = true;
        forgotten.is_none()
    }
}
