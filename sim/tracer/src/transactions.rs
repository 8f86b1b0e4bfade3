//! Detects the decisions of transaction coordinators, and the transactional batches and markers of partitions, in what leaders write.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::Value;
use trialog_base::collect::set_of;
use trialog_base::io::DiskOp;
use trialog_base::work::{self, Job, JobResult, UnpackedBatch, UnpackedRecord};
use trialog_core::node::Node;
use trialog_log::format::names::{LOG, parse_log_name};
use trialog_metadata::TRANSACTIONS_TOPIC;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::disk::journal;
use trialog_txn::State;
use trialog_wire::wire::batch::{self, BatchView};
use trialog_wire::wire::{TransactionRecordKey, TransactionRecordValue};

use crate::files::Files;
use trialog_sim_trace::{Batch, Step, Transaction};
use trialog_sim_trace::{Event, Kind, topic_of};

#[derive(Clone, Debug, Default)]
pub struct Transactions {
    /// The last state of each transactional id.
    known: BTreeMap<String, Transaction>,
    /// The transactional id of each producer id.
    ids: BTreeMap<i64, String>,
    /// By transactional id, the timeout event of each open transaction. In a simulation only: a recording lacks the other coordinators.
    timeouts: BTreeMap<String, Event>,
    /// The requests without a response that can end a transaction: node, transactional id, API and client.
    requests: BTreeSet<(i32, String, &'static str, Option<String>)>,
    /// The partition, offset, leader epoch and CRC of each reported batch. Most are written twice: to the journal and to their segment.
    reported: BTreeSet<(String, i64, i32, u32)>,
    is_simulated: bool,
}

impl Transactions {
    pub fn of_simulation() -> Transactions {
        Transactions {
            is_simulated: true,
            ..Transactions::default()
        }
    }

    /// Adds the transactional id to a message that names it or its producer.
    pub fn message(&mut self, event: &mut Event) {
        let (Kind::Message(message), Some(node)) = (&event.kind, event.node) else {
            return;
        };
        let text = |name| message.body.field(name).and_then(Value::as_str);
        let of_producer = || {
            let (producer_id, _) = text("producer")?.split_once('/')?;
            self.ids.get(&producer_id.parse().ok()?).cloned()
        };
        event.transactional_id = text("transactional_id")
            .map(str::to_owned)
            .or_else(of_producer);
        if let ("EndTxn" | "InitProducerId", Some(id)) = (message.api, &event.transactional_id) {
            let request = (node, id.clone(), message.api, event.client.clone());
            match message.response {
                true => self.requests.remove(&request),
                false => self.requests.insert(request),
            };
        }
    }

    pub fn process_ended(&mut self, node: i32) {
        self.requests.retain(|(receiver, ..)| *receiver != node);
    }

    /// Reports the open transactions whose timeout has passed. Call before adding any event of the time `at`.
    pub fn expire(&mut self, at: u64, out: &mut Vec<Event>) {
        let due = self.timeouts.extract_if(.., |_, event| event.at_ns <= at);
        let mut due = Vec::from_iter(due.map(|(_, event)| event));
        due.sort_by_key(|event| event.at_ns);
        out.append(&mut due);
    }

    /// Reports the batches in a write to a log that the node leads.
    pub fn issued(
        &mut self,
        at: u64,
        node: &Node,
        op: &DiskOp,
        files: &Files,
        out: &mut Vec<Event>,
    ) {
        if let DiskOp::WriteSynced { data, .. } = op {
            for entry in journal::entries(data) {
                if let Some(topic) = node.image().topics.by_id(entry.topic_id) {
                    let log = format!("{}-{}", topic.name, entry.partition);
                    self.written(at, node, &log, &entry.batches, out);
                }
            }
        } else if let DiskOp::Write { file, data, .. } = op
            && let Some(segment) = files.opened(*file).filter(|file| file.suffix == LOG)
        {
            self.written(at, node, segment.log, &data.to_bytes(), out);
        }
    }

    fn written(&mut self, at: u64, node: &Node, log: &str, batches: &Bytes, out: &mut Vec<Event>) {
        let Some(epoch) = leader_epoch(node, log) else {
            return;
        };
        let event = |kind| Event::new(at, Some(node.config().node_id()), kind).in_partition(log);
        let batches = batch::batches(batches).flatten();
        for view in batches.filter(|view| view.header.leader_epoch.0 == epoch) {
            let (header, is_state) = (&view.header, topic_of(log) == TRANSACTIONS_TOPIC);
            let is_new = (is_state || header.is_transactional())
                && self
                    .reported
                    .insert((log.to_owned(), header.base_offset.0, epoch, header.crc));
            if is_new && is_state {
                for record in unpack(&view).into_iter().flat_map(|batch| batch.records) {
                    if let Some((id, now)) = self.decided(node.config().node_id(), record) {
                        let event = Event {
                            transactional_id: Some(id),
                            ..event(Kind::Transaction(Box::new(now)))
                        };
                        self.schedule(&event);
                        out.push(event);
                    }
                }
            } else if is_new {
                out.push(Event {
                    transactional_id: self.ids.get(&view.header.producer_id.0).cloned(),
                    ..event(Kind::Batch(self.batch(&view)))
                });
            }
        }
    }

    fn batch(&self, view: &BatchView) -> Batch {
        let header = &view.header;
        // The records of real producers are never unpacked.
        let unpacked = (self.is_simulated || header.is_control()).then(|| unpack(view));
        let unpacked = unpacked.flatten();
        let marker = unpacked.as_ref().and_then(|batch| batch.marker);
        let number = |batch: UnpackedBatch| {
            let value = batch.records.into_iter().next()?.value?;
            str::from_utf8(&value).ok()?.split_once('/')?.0.parse().ok()
        };
        Batch {
            producer_id: header.producer_id.0,
            producer_epoch: header.producer_epoch,
            offsets: [header.base_offset.0, header.last_offset().0],
            marker: marker.map(|marker| if marker.commit { "commit" } else { "abort" }),
            coordinator_epoch: marker.map(|marker| marker.coordinator_epoch),
            transaction: unpacked.and_then(number),
        }
    }

    /// The transactional id and its new state in a record of `__transaction_state`.
    fn decided(&mut self, node: i32, record: UnpackedRecord) -> Option<(String, Transaction)> {
        let key = TransactionRecordKey::decode(record.key?).ok()?;
        let (TransactionRecordValue::TransactionLog(value), _) =
            key.decode_value(record.value?).ok()?;
        let TransactionRecordKey::TransactionLog(key) = key;
        let id = key.transactional_id.to_string();
        let before = self.known.get(&id);
        let was_open = before.is_some_and(Transaction::is_open);
        let step = match State::ALL.get(usize::try_from(value.transaction_status).ok()?)? {
            State::Empty => Step::Init,
            State::Ongoing if was_open => Step::AddPartitions,
            State::Ongoing => Step::Begin,
            State::PrepareCommit => Step::PrepareCommit,
            State::PrepareAbort => Step::PrepareAbort,
            State::CompleteCommit => Step::CompleteCommit,
            State::CompleteAbort => Step::CompleteAbort,
        };
        let mut partitions = Vec::new();
        for topic in value.transaction_partitions.iter().flatten() {
            let indexes = topic.partition_ids.iter();
            partitions.extend(indexes.map(|index| format!("{}-{index}", topic.topic)));
        }
        if let (Step::CompleteCommit | Step::CompleteAbort, Some(before)) = (step, before) {
            partitions.clone_from(&before.partitions);
        }
        let age_ms = match step {
            Step::Init => 0,
            _ => (value.transaction_last_update_timestamp_ms)
                .saturating_sub(value.transaction_start_timestamp_ms),
        };
        let mut now = Transaction {
            step,
            producer_id: value.producer_id,
            producer_epoch: value.producer_epoch,
            previous_epoch: before.map(|before| before.producer_epoch),
            partitions,
            timeout_ms: value.transaction_timeout_ms,
            age_ms,
            cause: None,
        };
        if matches!(step, Step::PrepareCommit | Step::PrepareAbort) {
            now.cause = self.cause(node, &id, &now);
        }
        self.ids.insert(now.producer_id, id.clone());
        self.known.insert(id.clone(), now.clone());
        Some((id, now))
    }

    /// A response waits for the commit of its decision, so the request that has caused one is still pending.
    fn cause(&mut self, node: i32, id: &str, decision: &Transaction) -> Option<&'static str> {
        // A request whose connection has closed gets no response, and must not explain a later decision.
        let pending = self.requests.extract_if(.., |(receiver, requested, ..)| {
            *receiver == node && requested == id
        });
        let apis: BTreeSet<&'static str> = set_of(pending.map(|(_, _, api, _)| api));
        let is_late = decision.age_ms >= i64::from(decision.timeout_ms);
        match decision.step {
            Step::PrepareCommit => Some("EndTxn"),
            _ => apis.first().copied().or(is_late.then_some("timeout")),
        }
    }

    /// Starts or cancels the timeout of a transaction.
    fn schedule(&mut self, event: &Event) {
        let (Kind::Transaction(now), Some(id)) = (&event.kind, &event.transactional_id) else {
            return;
        };
        let previous = self.timeouts.remove(id).map(|timeout| timeout.at_ns);
        let timeout_ns = u64::from(now.timeout_ms.unsigned_abs()) * MILLISECOND;
        let at_ns = match (now.step, previous) {
            (Step::Begin, _) if self.is_simulated => event.at_ns + timeout_ns,
            (Step::AddPartitions, Some(at_ns)) => at_ns,
            _ => return,
        };
        let kind = Kind::Transaction(Box::new(Transaction {
            step: Step::Timeout,
            age_ms: now.timeout_ms.into(),
            ..Transaction::clone(now)
        }));
        let timeout = Event {
            at_ns,
            node: None,
            kind,
            ..event.clone()
        };
        self.timeouts.insert(id.clone(), timeout);
    }
}

/// The epoch in which the node leads this log. A recovery writes old batches again, so it has none.
fn leader_epoch(node: &Node, log: &str) -> Option<i32> {
    let (topic, index) = parse_log_name(log)?;
    let partition = (node.partitions()).find(node.image().topics.id(&topic)?, index)?;
    (partition.leads() && !partition.is_opening() && !partition.is_truncating())
        .then(|| partition.assignment().leader_epoch.0)
}

fn unpack(view: &BatchView) -> Option<UnpackedBatch> {
    let block = view.bytes.clone();
    match work::run(Job::Unpack { block }) {
        JobResult::Unpacked(batches) => batches.ok()?.pop(),
        _ => None,
    }
}
