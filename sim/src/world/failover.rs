//! Faults aimed at the moments in which a partition changes its leader or its ISR.

use bytes::Bytes;
use trialog_core::ids::PartitionIndex;
use trialog_core::wire::batch::{HEADER_LEN, PREFIX_LEN};
use trialog_core::wire::{
    AlterPartitionRequest, ApiKey, FetchRequest, Message, Parts, Reader, RequestHeader,
    decode_response,
};

use super::node::newest;
use super::{Event, Stage, World};
use crate::check::About;
use crate::choice::Subsystem;
use crate::client::{MILLISECOND, SECOND};
use crate::faults::Fault;
use crate::machine::machine_of;
use crate::net::MachineId;

impl World {
    /// The replica that would lead a partition next falls behind, and the leader dies. [`World::cut_off_heir`] does the rest.
    pub(super) fn begin_two_elections(&mut self) {
        let partitions = newest(&self.machines)
            .into_iter()
            .flat_map(|image| image.topics.partitions_after(None));
        let candidates = partitions
            .filter(|(.., own)| own.isr.len() >= 3)
            .filter_map(|(topic, index, own)| {
                let heir = own
                    .replicas
                    .iter()
                    .find(|id| **id != own.leader.0 && own.isr.contains(id))?;
                let (leader, index) = (machine_of(own.leader.0)?, PartitionIndex(index));
                let replica = self.machines[leader]
                    .node()?
                    .partitions()
                    .find(topic, index)?;
                let is_written = replica.high_watermark().0 > 0;
                is_written.then_some((leader, machine_of(*heir)?, topic, index))
            });
        let candidates: Vec<_> = candidates.collect();
        if candidates.is_empty() {
            return;
        }
        let (leader, heir, topic, index) =
            self.choices.pick(&candidates, Subsystem::FaultShape, 410);
        self.fault_of(leader, About::Node, || {
            format!(
                "traffic to node {} is blocked until this node has crashed",
                heir + 1
            )
        });
        let lasting = 1400 * MILLISECOND;
        self.clog(&[(leader, heir)], lasting + 5 * SECOND);
        self.schedule(
            self.now + lasting,
            Event::Death(leader, Fault::ProcessCrash),
        );
        self.heir = Some((heir, topic, index));
    }

    /// Cuts off the new leader before its followers have truncated to its log. It takes writes until a third replica is elected (KIP-279).
    pub(super) fn cut_off_heir(&mut self, machine: MachineId) {
        let node = self.machines[machine].node();
        let elected = self.heir.take_if(|(heir, topic, index)| {
            let replica = node.and_then(|node| node.partitions().find(*topic, *index));
            *heir == machine && replica.is_some_and(|own| own.leads())
        });
        if elected.is_some() && self.stage == Stage::Safety {
            let session = self.machines[machine].property("broker.session.timeout.ms");
            self.isolate(machine, session.unsigned_abs() * MILLISECOND + 3 * SECOND);
            self.count(Fault::TwoElections.name());
        }
    }

    /// A node sends a request. If it expands an ISR and the plan waits for that, the link to the controller clogs and the joining broker restarts.
    pub(super) fn delay_expansion(&mut self, leader: MachineId, request: &Parts) {
        if !self.delays_expansion || self.stage != Stage::Safety {
            return;
        }
        let Some([controller, joiner]) = self.expansion(leader, request) else {
            return;
        };
        self.delays_expansion = false;
        let lasting = self
            .choices
            .between(SECOND, 5 * SECOND, Subsystem::FaultShape, 408);
        self.fault_of(leader, About::Node, || {
            let (joiner, ms) = (joiner + 1, lasting / MILLISECOND);
            format!("its request to add node {joiner} to an ISR is {ms} ms late")
        });
        self.clog(&[(leader, controller)], lasting);
        let restart = match self.choices.below(2, Subsystem::FaultShape, 409) {
            0 => Event::Fault(joiner, Fault::CleanRestart),
            _ => Event::Death(joiner, Fault::ProcessCrash),
        };
        self.schedule(self.now, restart);
        self.count(Fault::LateExpansion.name());
    }

    /// A leader responds to a node. If the plan waits for records, the first batch gets the epoch after the leader's (KAFKA-18723).
    pub(super) fn swap_batch(&mut self, leader: MachineId, response: &mut Parts) {
        if self.swaps_batch
            && self.stage == Stage::Safety
            && let Some(swapped) = self.with_later_epoch(leader, &response.to_bytes())
        {
            *response = swapped.into();
            self.swaps_batch = false;
            self.fault_of(leader, About::Node, || {
                "a follower gets a batch of a later leader epoch from it".to_owned()
            });
            self.count(Fault::LaterBatch.name());
        }
    }

    fn with_later_epoch(&self, leader: MachineId, frame: &Bytes) -> Option<Bytes> {
        let (body, version) = (
            frame.slice(size_of::<u32>()..),
            ApiKey::Fetch.latest_stable_version(),
        );
        let (_, response) = decode_response::<FetchRequest>(body, version).ok()?;
        let topic = response.responses.first()?;
        let told = topic.partitions.first()?;
        let partitions = self.machines[leader].node()?.partitions();
        let replica = partitions.find(topic.topic_id, PartitionIndex(told.partition_index))?;
        let later = (replica.assignment().leader_epoch.0 + 1).to_be_bytes();
        let records = told.records.as_ref()?.to_bytes();
        let header = records.get(..HEADER_LEN)?;
        let end = frame.windows(HEADER_LEN).position(|own| own == header)? + PREFIX_LEN;
        // The epoch ends the prefix of a batch, which the checksum does not cover.
        Some(
            [&frame[..end - later.len()], &later, &frame[end..]]
                .concat()
                .into(),
        )
    }

    /// The machines of the active controller and of a joining broker, if `request` expands an ISR.
    fn expansion(&self, leader: MachineId, request: &Parts) -> Option<[MachineId; 2]> {
        let mut reader = Reader::new(request.to_bytes().slice(size_of::<u32>()..));
        let header = RequestHeader::decode(&mut reader).ok();
        let header = header.filter(|header| header.api == ApiKey::AlterPartition)?;
        let request = AlterPartitionRequest::decode(&mut reader, header.version).ok()?;
        let node = self.machines[leader].node()?;
        let controller = node.quorum().leader()?.0;
        let topic = request.topics.first()?;
        let asked = topic.partitions.first()?;
        let known = node
            .image()
            .topics
            .partition(topic.topic_id, asked.partition_index)?;
        let mut members = asked.new_isr_with_epochs.iter().map(|own| own.broker_id);
        let joiner = members.find(|id| !known.isr.contains(id) && *id != controller)?;
        Some([machine_of(controller)?, machine_of(joiner)?])
    }
}
