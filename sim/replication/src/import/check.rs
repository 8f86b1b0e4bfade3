//! Compares each batch that a broker acknowledges, replicates or serves with the source.
//!
//! An importer would repair a loss unnoticed. So each acknowledged offset must be below the high
//! watermark, from where on the checker of replicas follows it.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use trialog_base::io::{Effect, Input};
use trialog_base::work::decoded;
use trialog_coordinator::TraceEvent;
use trialog_core::node::Node;
use trialog_extension::import::{ACKS, PRODUCER_ID_MIN};
use trialog_group::Groups;
use trialog_metadata::Image;
use trialog_partition::Partition;
use trialog_sim_base::names::topic_name;
use trialog_sim_base::net::{ConnRole, MachineId, conn_role};
use trialog_sim_base::records;
use trialog_sim_harness::{Checked, require};
use trialog_sim_machine::Machine;
use trialog_sim_model::Model;
use trialog_sim_model::observation::{Check, Step};
use trialog_sim_model::traffic::{Packet, Reply, Traffic};
use trialog_wire::ids::{ConnId, PartitionIndex, Uuid};
use trialog_wire::wire::batch::{self, BatchView, HEADER_LEN, header_and_body};
use trialog_wire::wire::fetch_response::PartitionData;
use trialog_wire::wire::{ErrorCode, FetchRequest, ProduceRequest};

use super::intruder::SHIFTED_ID;
use super::source::{Batch, Source, is_filler};
use crate::client::Isolation;
use crate::world::topic_partition;

#[derive(Debug)]
pub struct Imports {
    pub source: Source,
    /// The import is complete, and its property may be gone.
    pub is_promoted: bool,
    /// The leader that got an import of the offset after the source's end, just before the promotion.
    pub slow_import_at: Option<MachineId>,
    /// That leader has appended it before it saw the promotion.
    is_slow_import_timely: bool,
    /// The newest metadata has had the promotion.
    is_promotion_committed: bool,
    /// The responses to clients that the importers have not seen yet.
    pub replies: VecDeque<Reply>,
    /// The connection of the last response to a client's Fetch, and the offset after its batches.
    pub last_read: Option<(ConnId, i64)>,
    traffic: Traffic,
}

/// Records a violation in the imported partition.
pub fn report(checked: Checked, model: &mut Model) {
    if let Err((invariant, what)) = checked {
        let tp = topic_partition(0);
        let message = format!("{}: {what}", model.label(tp));
        model.violate_of(tp, invariant, message);
    }
}

/// Whether a permitted rollback may have taken this offset of the imported partition.
pub fn is_void(offset: i64, model: &Model) -> bool {
    model.partitions.is_void(topic_partition(0), offset)
}

/// The batches of a Fetch response.
pub fn fetched(data: &PartitionData) -> Bytes {
    let records = data.records.as_ref();
    records.map_or_else(Bytes::new, |records| records.to_bytes())
}

impl Check for Imports {
    fn on_input(&mut self, step: &Step<'_>, input: &Input, _: &mut Model) {
        if let Input::Frame { conn, .. } | Input::Closed { conn, .. } = input
            && conn_role(*conn) != ConnRole::Outbound
        {
            self.traffic.receive(input, step.now);
        }
    }

    fn on_metadata(&mut self, image: &Image, _: &[Machine], model: &mut Model) {
        report(self.check_promotion(image), model);
    }

    fn on_step(
        &mut self,
        step: &Step<'_>,
        effects: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        if let Some(node) = step.machines[step.machine].node()
            && self.slow_import_at == Some(step.machine)
            && node.image().is_importing(&topic_name(0))
        {
            self.is_slow_import_timely |= imported_leader(node).is_some_and(|replica| {
                (node.store().view(replica.log)).is_some_and(|log| log.end.0 > self.source.end)
            });
        }
        for effect in effects {
            if let Effect::Send { conn, .. } = effect
                && conn_role(*conn) != ConnRole::Outbound
                && let Some(node) = step.machines[step.machine].node()
                && let Some(Packet::Response(reply)) = self.traffic.send(effect, step.now)
            {
                report(self.on_produce_response(&reply, node, model), model);
                report(self.on_fetch_response(&reply, node, model), model);
                if reply.call.is_from_client() {
                    self.replies.push_back(reply);
                }
            }
        }
    }
}

impl Imports {
    pub fn new(seed: u64) -> Imports {
        Imports {
            source: Source::new(seed),
            is_promoted: false,
            slow_import_at: None,
            is_slow_import_timely: false,
            is_promotion_committed: false,
            replies: VecDeque::new(),
            last_read: None,
            traffic: Traffic::default(),
        }
    }

    /// Checks that a replica need not serve these offsets. A read may skip batches without records.
    pub fn check_absent(&self, offsets: Range<i64>, model: &Model) -> Checked {
        let mut from = offsets.start;
        while let Some(batch) = self.source.batch_within(from..offsets.end) {
            let offset = batch.header.base_offset.0.max(from);
            require!(
                self.is_promoted && is_void(offset, model),
                Lost,
                "a replica lacks the imported batch at offset {offset}"
            );
            from = batch.header.next_offset().0;
        }
        Ok(())
    }

    fn check_promotion(&mut self, image: &Image) -> Checked {
        let is_importing = image.is_importing(&topic_name(0));
        require!(
            !(is_importing && self.is_promotion_committed),
            Fencing,
            "the topic was promoted, but at metadata offset {} it is being imported again",
            image.offset
        );
        self.is_promotion_committed |= self.is_promoted && !is_importing;
        Ok(())
    }

    fn on_produce_response(&self, reply: &Reply, node: &Node, model: &mut Model) -> Checked {
        let request = reply.call.decode::<ProduceRequest>();
        let Some((request, response)) = request.zip(reply.decode::<ProduceRequest>()) else {
            return Ok(());
        };
        let result = &response.responses[0].partition_responses[0];
        let is_imported = Some(request.topic_data[0].topic_id) == imported_topic(node);
        if !is_imported || result.error_code != ErrorCode::NONE {
            return Ok(());
        }
        let base = result.base_offset;
        if request.acks != ACKS {
            require!(
                self.takes_ordinary_write(base, model),
                InconsistentOffset,
                "an ordinary write is acknowledged at offset {base}, which belongs to the import"
            );
            return Ok(());
        }
        let sent = &request.topic_data[0].partition_data[0];
        let block = sent.records.clone().unwrap_or_default();
        if let Some(Ok(first)) = batch::batches(&block).next() {
            let requested = first.header.base_offset.0;
            require!(
                requested == base,
                InconsistentOffset,
                "an import for offset {requested} is acknowledged at offset {base}"
            );
            model.acknowledged();
        }
        let end = records::next_offset(&block, base);
        if let Some(leader) = imported_leader(node) {
            let committed = leader.high_watermark().0;
            require!(
                end <= committed,
                Lost,
                "an import is acknowledged up to offset {end}, but committed only to {committed}"
            );
        }
        self.check_block(&block, None, model)
    }

    fn on_fetch_response(&mut self, reply: &Reply, node: &Node, model: &Model) -> Checked {
        let response = reply.decode::<FetchRequest>().unwrap_or_default();
        let mut topics = response.responses.iter();
        let topic = topics.find(|topic| Some(topic.topic_id) == imported_topic(node));
        let Some(data) = topic.and_then(|topic| topic.partitions.first()) else {
            return Ok(());
        };
        let block = fetched(data);
        if !reply.call.is_from_client() {
            return self.check_block(&block, None, model);
        }
        let request = reply.call.decode::<FetchRequest>();
        let request = request.expect("the client wrote it");
        let from = request.topics[0].partitions[0].fetch_offset;
        self.last_read = Some((reply.call.conn, records::next_offset(&block, from)));
        self.check_block(&block, Some(from), model)?;
        // An empty batch in front could leave no space for the next, and some clients then stall.
        let mut counts = batch::batches(&block)
            .map_while(Result::ok)
            .map(|batch| batch.header.count);
        require!(
            counts.next() != Some(0) || counts.next().is_none(),
            Progress,
            "a consumer's response for offset {from} begins with an empty batch"
        );
        if request.isolation_level == Isolation::ReadCommitted as i8 {
            self.check_aborted(data, &block)?;
        }
        Ok(())
    }

    /// `next` is the offset at which the block must begin, if that is known.
    fn check_block(&self, block: &Bytes, mut next: Option<i64>, model: &Model) -> Checked {
        for batch in batch::batches(block).map_while(Result::ok) {
            let header = &batch.header;
            let (base, producer) = (header.base_offset.0, header.producer_id.0);
            self.check_absent(next.unwrap_or(base)..base, model)?;
            next = Some(header.next_offset().0);
            let is_local = (0..PRODUCER_ID_MIN).contains(&producer);
            require!(
                self.is_from_source(&batch) || is_local && self.takes_ordinary_write(base, model),
                InconsistentOffset,
                "the batch of producer {producer} at offset {base} is not the source's"
            );
        }
        Ok(())
    }

    fn is_from_source(&self, batch: &BatchView) -> bool {
        let (base, end) = (batch.header.base_offset.0, batch.header.next_offset().0);
        if batch.header.producer_id.0 == SHIFTED_ID {
            return self.is_slow_import_timely && base == self.source.end;
        }
        match self.source.batch_within(base..end) {
            Some(original) => is_import_of(batch, original),
            None => is_filler(&batch.header) && end <= self.source.end,
        }
    }

    fn takes_ordinary_write(&self, offset: i64, model: &Model) -> bool {
        self.is_promoted && (offset >= self.source.end || is_void(offset, model))
    }

    fn check_aborted(&self, data: &PartitionData, block: &Bytes) -> Checked {
        let transaction_at = |producer: i64, offset| {
            self.source
                .transaction_at(producer - PRODUCER_ID_MIN, offset)
        };
        let listed = data.aborted_transactions.as_deref().unwrap_or_default();
        for entry in listed {
            let (producer, first) = (entry.producer_id, entry.first_offset);
            // A replica that starts inside a transaction has never seen its first batch.
            let is_aborted = transaction_at(producer, first).is_some_and(|original| {
                original.is_aborted
                    && (original.first == first || original.first < data.log_start_offset)
            });
            require!(
                is_aborted,
                Atomicity,
                "the source has no aborted transaction of producer {producer} from offset {first}"
            );
        }
        for batch in batch::batches(block).map_while(Result::ok) {
            let (base, producer) = (batch.header.base_offset.0, batch.header.producer_id.0);
            let Some(original) = transaction_at(producer, base) else {
                continue;
            };
            let is_listed = listed.iter().any(|entry| {
                entry.producer_id == producer
                    && (original.first..=base).contains(&entry.first_offset)
            });
            require!(
                original.marker.is_some() && is_listed == original.is_aborted,
                Atomicity,
                "read_committed shows offset {base}, whose transaction is open or aborted"
            );
        }
        Ok(())
    }
}

/// The id of the imported topic. After the promotion, an action may create another topic.
fn imported_topic(node: &Node) -> Option<Uuid> {
    node.image().topics.id(&topic_name(0))
}

/// The node's replica of the imported partition, if it leads.
fn imported_leader(node: &Node) -> Option<&Partition> {
    let replica = node
        .partitions()
        .find(imported_topic(node)?, PartitionIndex(0));
    replica.filter(|replica| replica.leads())
}

/// Whether `batch` has the producer of `original`, and exactly its records from a later offset on.
fn is_rest_of(batch: &BatchView, original: &BatchView) -> bool {
    let describe = |view: &BatchView| {
        let (header, opened) = (&view.header, decoded::Batch::open(view).ok()?);
        let mut records = Vec::new();
        for record in opened.records() {
            let record = record.ok()?;
            let contents = [record.key, record.value].map(|bytes| bytes.map(<[u8]>::to_vec));
            records.extend((record.offset >= batch.header.base_offset.0).then_some((
                record.offset,
                record.timestamp,
                contents,
            )));
        }
        let producer = (
            header.producer_id,
            header.producer_epoch,
            header.is_transactional(),
        );
        Some((producer, header.next_offset(), records))
    };
    describe(batch).is_some_and(|rest| Some(rest) == describe(original))
}

/// Whether the two differ only in the leader epoch, the shift of the producer id, and the CRC.
fn is_import_of(batch: &BatchView, original: &Batch) -> bool {
    let mut header = original.header;
    header.leader_epoch = batch.header.leader_epoch;
    if header.producer_id.0 >= 0 {
        header.producer_id.0 += PRODUCER_ID_MIN;
    }
    if batch.header.base_offset > header.base_offset {
        let bytes = header_and_body(&mut header, &original.bytes[HEADER_LEN..]);
        return is_rest_of(
            batch,
            &BatchView {
                header,
                bytes,
                at: 0,
            },
        );
    }
    header_and_body(&mut header, &original.bytes[HEADER_LEN..]) == batch.bytes
}
