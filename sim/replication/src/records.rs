//! Checks the responses to the client: an offset has one record, and no acknowledged one is lost.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::io::{Effect, Input};
use trialog_coordinator::TraceEvent;
use trialog_core::node::Node;
use trialog_extension::import;
use trialog_group::Groups;
use trialog_sim_base::Invariant;
use trialog_sim_base::net::{ConnRole, MachineId, conn_role};
use trialog_sim_base::records::{self, RecordId};
use trialog_sim_model::Model;
use trialog_sim_model::observation::{Check, Step};
use trialog_sim_model::traffic::{Packet, Reply, Traffic};
use trialog_wire::wire::{DeleteRecordsRequest, ErrorCode, FetchRequest, ProduceRequest};

use crate::world::topic_partition;

#[derive(Debug, Default)]
pub struct Records {
    traffic: Traffic,
    /// The responses of this step. A deposed leader may commit and respond in one step, and only
    /// its end shows the offsets that an unclean election has thus made void.
    replies: Vec<Reply>,
    /// The records that were acknowledged or read, by partition and offset.
    committed: BTreeMap<(i32, i64), RecordId>,
    acknowledged: BTreeSet<RecordId>,
    /// By partition, the highest offset of a DeleteRecords request.
    deletable: BTreeMap<i32, i64>,
    /// The offset after the records of the last Fetch response.
    read_end: Option<i64>,
}

impl Check for Records {
    fn on_input(&mut self, step: &Step<'_>, input: &Input, _: &mut Model) {
        if let Input::Frame { conn, .. } | Input::Closed { conn, .. } = input
            && conn_role(*conn) == ConnRole::ServesClient
            && let Some(Packet::Request(call)) = self.traffic.receive(input, step.now)
            && let Some(request) = call.decode::<DeleteRecordsRequest>()
        {
            let partition = &request.topics[0].partitions[0];
            let deletable = self.deletable.entry(partition.partition_index).or_default();
            *deletable = partition.offset.max(*deletable);
        }
    }

    fn on_step(
        &mut self,
        step: &Step<'_>,
        effects: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        _: &mut Model,
    ) {
        for effect in effects {
            if let Effect::Send { conn, .. } = effect
                && conn_role(*conn) == ConnRole::ServesClient
                && let Some(Packet::Response(reply)) = self.traffic.send(effect, step.now)
            {
                self.replies.push(reply);
            }
        }
    }

    fn on_step_end(&mut self, _: MachineId, _: &Node, model: &mut Model) {
        self.check_replies(model);
    }
}

impl Records {
    pub fn is_acknowledged(&self, record: RecordId) -> bool {
        self.acknowledged.contains(&record)
    }

    pub fn take_read_end(&mut self) -> Option<i64> {
        self.read_end.take()
    }

    /// The first offset that no request has deleted.
    pub fn kept_from(&self, index: i32) -> i64 {
        self.deletable.get(&index).copied().unwrap_or(0)
    }

    /// Checks the bounds of a replica that is in sync.
    pub fn check_bounds(&self, index: i32, start: i64, end: i64, model: &mut Model) {
        let tp = topic_partition(index);
        let kept = self.kept_from(index);
        for (&(_, offset), record) in self.committed.range((index, kept)..(index + 1, 0)) {
            if !(start..end).contains(&offset) && !model.partitions.is_void(tp, offset) {
                let message = format!(
                    "{}: {record} was committed at offset {offset}, but a replica in the ISR has only {start}..{end}",
                    model.label(tp)
                );
                model.violate_of(tp.at(offset), Invariant::Lost, message);
            }
        }
    }

    fn check_replies(&mut self, model: &mut Model) {
        for reply in std::mem::take(&mut self.replies) {
            self.on_produce_response(&reply, model);
            self.on_fetch_response(&reply, model);
        }
    }

    fn on_produce_response(&mut self, reply: &Reply, model: &mut Model) -> Option<()> {
        let request = reply.call.decode::<ProduceRequest>()?;
        let result = &reply.decode::<ProduceRequest>()?.responses[0].partition_responses[0];
        if result.error_code == ErrorCode::NONE && request.acks != import::ACKS {
            model.acknowledged();
            let batch = request.topic_data[0].partition_data[0].records.as_ref()?;
            for record in records::read(batch, 0).expect("the client wrote it") {
                self.acknowledged.insert(record.id?);
                self.commit(
                    result.index,
                    result.base_offset + record.offset,
                    record.id?,
                    model,
                );
            }
        }
        Some(())
    }

    fn on_fetch_response(&mut self, reply: &Reply, model: &mut Model) -> Option<()> {
        let response = reply.decode::<FetchRequest>()?;
        let data = response.responses.first()?.partitions.first()?;
        let from = reply.call.decode::<FetchRequest>()?.topics[0].partitions[0].fetch_offset;
        // The read does not advance past a gap or a damaged record, so its caller reports those.
        let polled = records::read(&data.records.as_ref()?.to_bytes(), from).ok()?;
        for (offset, record) in (from..).zip(polled) {
            let id = record.id.filter(|_| record.offset == offset)?;
            self.commit(data.partition_index, offset, id, model);
            self.read_end = Some(offset + 1);
        }
        Some(())
    }

    fn commit(&mut self, index: i32, offset: i64, record: RecordId, model: &mut Model) {
        let tp = topic_partition(index);
        let first = *self.committed.entry((index, offset)).or_insert(record);
        if first != record && !model.partitions.is_void(tp, offset) {
            let message = format!(
                "{}: both {first} and {record} were committed at offset {offset}",
                model.label(tp)
            );
            model.violate_of(tp.at(offset), Invariant::InconsistentOffset, message);
        }
    }
}
