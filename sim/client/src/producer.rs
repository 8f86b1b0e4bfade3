//! A plain or idempotent producer, modelled on the Java client and librdkafka: batches per partition, pipelined requests, ordered retries, a
//! delivery timeout, and (if idempotent) sequences and local epoch bumps. KIP-98, KIP-360.
//!
//! Owns the batches that have no final result yet. A retried batch keeps its sequence. When a batch reaches the delivery timeout, the producer
//! abandons it and every batch of its partition that was already sent, and bumps its epoch. After the greatest epoch, it requests a new
//! producer id.
//!
//! It may begin as if it had run for years, with a high epoch and sequence. To a broker it is then a
//! producer whose state has expired, from which Kafka's `ProducerAppendInfo.checkSequence` accepts any.

mod probes;
mod responses;

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use trialog_base::collect::map_of;
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::ids::{TopicNo, TopicPartition};
use trialog_sim_base::names::topic_name;
use trialog_sim_base::net::ToClient;
use trialog_sim_base::records::{self, Outgoing, ProducerSequence, RecordId};
use trialog_sim_base::text::plain;
use trialog_sim_check::Checker;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::topics::TopicState;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::batch::Compression;
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::wire::{
    ApiKey, ErrorCode, InitProducerIdRequest, ProduceRequest, ProduceResponse,
};

use crate::lookup::{self, Leaders};
use crate::session::{Profile, Session, SessionEvent};
use crate::{Client, Cx, sequence_after};

/// The behaviour of a producer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Its client id in the plan.
    pub id: usize,
    /// `acks`: -1, 0 or 1.
    #[serde(with = "trialog_sim_base::text::acks")]
    pub acks: i16,
    /// `enable.idempotence`; only with acks -1.
    pub idempotent: bool,
    /// `max.in.flight.requests.per.connection`.
    pub max_in_flight: usize,
    /// The maximum number of records in a batch.
    pub records_max: u64,
    /// The maximum size of a value, in bytes.
    pub value_bytes_max: u64,
    /// Typical nanoseconds between two new batches.
    #[serde(with = "trialog_sim_base::text::nanos")]
    pub interval: u64,
    /// Nanoseconds for which it writes to one partition before it moves to the next; 0 for a random partition per batch.
    #[serde(with = "trialog_sim_base::text::nanos")]
    pub sticky_for: u64,
    /// `delivery.timeout.ms`, in nanoseconds.
    #[serde(with = "trialog_sim_base::text::nanos")]
    pub delivery_timeout: u64,
    /// `retry.backoff.ms`, in nanoseconds.
    #[serde(with = "trialog_sim_base::text::nanos")]
    pub retry_backoff: u64,
    /// How far back timestamps reach, in milliseconds.
    pub disorder_ms: u64,
    /// Errors that its clock occasionally has, in milliseconds.
    pub clock_errors_ms: Vec<i64>,
    /// `compression.type`.
    #[serde(rename = "compression", with = "trialog_sim_base::text::codec")]
    pub codec: Compression,
    /// The partitions that it writes to.
    pub partitions: Vec<TopicPartition>,
    /// Whether it occasionally bumps its epoch while the network still holds a duplicate of a batch of the previous one.
    pub bumps_epoch: bool,
    /// The epoch with which it begins to use a producer id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_epoch: Option<i16>,
    /// The sequence of the first record that it sends to a partition with a producer id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_sequence: Option<i32>,
    /// Topics in which it sometimes deletes the records that it has just written with `acks=1`.
    pub trimmed_topics: Vec<TopicNo>,
    /// How it connects.
    pub connection: Profile,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Waiting { not_before: u64 },
    InFlight,
}

#[derive(Clone, Debug)]
struct Batch {
    serial: u64,
    records: Vec<Outgoing>,
    created_at: u64,
    attempts: u32,
    state: State,
    writer: Option<ProducerSequence>,
    /// Its encoded size when it was last sent, in bytes.
    size: usize,
}

impl Batch {
    fn ids(&self) -> Vec<RecordId> {
        self.records.iter().map(|record| record.id).collect()
    }
}

#[derive(Clone, Debug, Default)]
struct PartitionState {
    queue: VecDeque<Batch>,
    /// The producer id and epoch of `sequence`; `None` before the first batch.
    epoch: Option<(i64, i16)>,
    sequence: i32,
    /// The broker has acknowledged a batch of this epoch, so it knows the producer.
    known: bool,
    /// The last acknowledged batch.
    last: Option<(Vec<Outgoing>, ProducerSequence)>,
    /// The last acknowledged batch of the previous epoch.
    last_of_previous_epoch: Option<(Vec<Outgoing>, ProducerSequence)>,
    /// Whether no batch has been acknowledged since the faults ended.
    needs_final_ack: bool,
}

impl PartitionState {
    /// Delays the first batch that is not in flight.
    fn wait(&mut self, not_before: u64) {
        let mut waiting = self.queue.iter_mut();
        let first = waiting.find(|batch| batch.state != State::InFlight);
        if let Some(batch) = first {
            batch.state = State::Waiting { not_before };
        }
    }
}

/// Nanoseconds before a producer checks again whether a partition has a leader.
const NO_LEADER_BACKOFF: u64 = 100 * MILLISECOND;

#[derive(Clone, Debug)]
enum Tag {
    Produce(Vec<(TopicPartition, u64)>),
    /// A late duplicate of a batch of the previous epoch.
    Late(TopicPartition),
    /// ListOffsets or DeleteRecords. The response is checked when it leaves the node.
    Probe,
    Init,
    Metadata,
}

/// A producer.
#[derive(Clone, Debug)]
pub struct Producer {
    settings: Settings,
    /// Its number for the checker; a restarted process is a new one.
    number: u32,
    session: Session<Tag>,
    id: Option<(i64, i16)>,
    topics: BTreeMap<TopicNo, Uuid>,
    leaders: Leaders,
    /// Whether it moves to another node as soon as no request is in flight.
    is_moving: bool,
    /// Every topic id that it has seen. A response may still have the id of a deleted topic.
    ids: BTreeMap<Uuid, TopicNo>,
    partitions: BTreeMap<TopicPartition, PartitionState>,
    /// Partitions of deleted topics. When such a topic is recreated, the producer writes to the new one.
    orphans: Vec<TopicPartition>,
    serial: u64,
    /// The partition of the last request, if it sends one partition per request.
    last_partition: Option<TopicPartition>,
    next_batch: u64,
    next_metadata_at: Option<u64>,
    next_init_at: u64,
    is_looking_up: bool,
    stopped: bool,
    /// The last error that it received, for the report of a stall.
    error: Option<ErrorCode>,
}

impl Producer {
    /// A producer that starts at once.
    #[must_use]
    pub fn new(settings: Settings) -> Producer {
        let partitions = settings
            .partitions
            .iter()
            .map(|tp| (*tp, PartitionState::default()))
            .collect();
        Producer {
            number: settings.id as u32,
            session: Session::new(settings.connection),
            settings,
            id: None,
            topics: BTreeMap::new(),
            leaders: Leaders::default(),
            is_moving: false,
            ids: BTreeMap::new(),
            partitions,
            orphans: Vec::new(),
            serial: 0,
            last_partition: None,
            next_batch: 0,
            next_metadata_at: Some(0),
            next_init_at: 0,
            is_looking_up: false,
            stopped: false,
            error: None,
        }
    }

    /// Rotates among the leaders that have batches waiting. It leaves a node only when no request is in flight.
    fn rotate(&mut self, cx: &mut Cx<'_>) {
        self.is_moving = false;
        if cx.nodes == 1 || (self.settings.idempotent && self.id.is_none()) {
            return;
        }
        let mut sendable_to = Vec::new();
        for (tp, partition) in &mut self.partitions {
            if sendable(partition, cx.now, self.settings.idempotent).is_none() {
                continue;
            }
            match self.leaders.knows(cx, *tp) {
                true => sendable_to.push(*tp),
                // Wait for the next Metadata response.
                false => partition.wait(cx.now + NO_LEADER_BACKOFF),
            }
        }
        match self.session.in_flight() {
            0 => {
                let partitions = sendable_to.into_iter();
                self.leaders.rotate(cx, &mut self.session, partitions);
            }
            _ => self.is_moving = self.leaders.should_move(cx, &self.session, &sendable_to),
        }
    }

    fn on_lost(&mut self, cx: &mut Cx<'_>, tags: Vec<Tag>) {
        self.is_looking_up = false;
        self.next_metadata_at = Some(cx.now);
        for tag in tags {
            match tag {
                Tag::Produce(batches) => {
                    for (tp, serial) in batches {
                        self.schedule_retry(cx, tp, serial);
                    }
                }
                Tag::Late(_) | Tag::Probe | Tag::Init | Tag::Metadata => {}
            }
        }
    }

    fn schedule_retry(&mut self, cx: &Cx<'_>, tp: TopicPartition, serial: u64) {
        let not_before = cx.now + cx.paced(self.settings.retry_backoff);
        if let Some(batch) = self.batch(tp, serial) {
            batch.state = State::Waiting { not_before };
        }
    }

    fn batch(&mut self, tp: TopicPartition, serial: u64) -> Option<&mut Batch> {
        self.partitions
            .get_mut(&tp)?
            .queue
            .iter_mut()
            .find(|batch| batch.serial == serial)
    }

    fn take(&mut self, tp: TopicPartition, serial: u64) -> Option<Batch> {
        let queue = &mut self.partitions.get_mut(&tp)?.queue;
        let at = queue.iter().position(|batch| batch.serial == serial)?;
        queue.remove(at)
    }

    fn expire(&mut self, cx: &mut Cx<'_>) {
        let late: Vec<TopicPartition> = self
            .partitions
            .iter()
            .filter(|(_, partition)| {
                partition.queue.front().is_some_and(|batch| {
                    batch.created_at + self.settings.delivery_timeout <= cx.now
                })
            })
            .map(|(tp, _)| *tp)
            .collect();
        for tp in late {
            cx.checker
                .write_timed_out(tp, self.partitions[&tp].queue[0].created_at);
            self.give_up(cx, tp, false);
        }
    }

    /// Abandons the partition's sent and expired batches, whose outcome stays unknown. If any was sent, the others get a new epoch.
    ///
    /// `was_rejected`: a rejected batch has already been removed from the queue, and has left a gap in the sequences.
    fn give_up(&mut self, cx: &mut Cx<'_>, tp: TopicPartition, was_rejected: bool) {
        let limit = cx.now.saturating_sub(self.settings.delivery_timeout);
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        let (gone, kept): (VecDeque<Batch>, VecDeque<Batch>) = partition
            .queue
            .drain(..)
            .partition(|batch| batch.attempts > 0 || batch.created_at <= limit);
        partition.queue = kept;
        let tried = was_rejected || gone.iter().any(|batch| batch.attempts > 0);
        for batch in gone {
            cx.checker.producers.gave_up(&batch.ids());
        }
        if tried {
            self.bump_epoch(cx);
        }
    }

    fn make_batches(&mut self, cx: &mut Cx<'_>) {
        if self.next_batch > cx.now || self.partitions.is_empty() {
            return;
        }
        if self.stopped {
            // Earlier batches may be abandoned, so keep writing to each partition until one is acknowledged.
            self.next_batch = u64::MAX;
            for tp in self.partitions.keys().copied().collect::<Vec<_>>() {
                if self.partitions[&tp].needs_final_ack {
                    self.next_batch = cx.now + SECOND;
                    if self.partitions[&tp].queue.is_empty() {
                        self.make_batch(cx, tp);
                    }
                }
            }
            return;
        }
        let spread = cx.below(self.settings.interval, 1);
        self.next_batch = cx.now + cx.paced(self.settings.interval / 2 + spread);
        if cx.is_load_paused {
            return;
        }
        // The last epochs pass quickly, so that a short run exhausts them.
        let is_old = self.id.is_some_and(|(_, epoch)| epoch > i16::MAX - 3);
        if self.settings.bumps_epoch && cx.below(if is_old { 8 } else { 30 }, 6) == 0 {
            self.bump_epoch(cx);
        }
        let partitions: Vec<TopicPartition> = self.partitions.keys().copied().collect();
        let nth = match cx.now.checked_div(self.settings.sticky_for) {
            Some(periods) => periods % partitions.len() as u64,
            None => cx.below(partitions.len() as u64, 2),
        } as usize;
        if self.partitions[&partitions[nth]].queue.len() < 20 {
            self.make_batch(cx, partitions[nth]);
        }
    }

    fn make_batch(&mut self, cx: &mut Cx<'_>, tp: TopicPartition) {
        // The final batches are small, so that no limit of a topic rejects them.
        let (records_max, value_bytes_max) = match self.stopped {
            true => (1, 1),
            false => (self.settings.records_max, self.settings.value_bytes_max),
        };
        let count = 1 + cx.below(records_max, 3);
        let off = match &self.settings.clock_errors_ms {
            wrong if wrong.is_empty() || self.stopped || cx.below(8, 7) > 0 => 0,
            wrong => wrong[cx.below(wrong.len() as u64, 8) as usize],
        };
        let mut records = Vec::new();
        for _ in 0..count {
            let back = cx.below(self.settings.disorder_ms + 1, 4);
            let timestamp = cx.wall_ms + off - i64::try_from(back).unwrap_or(0);
            let len = 12 + cx.below(value_bytes_max, 5) as usize;
            let id = cx.checker.sends(self.number, tp, timestamp, len);
            records.push(Outgoing { id, timestamp, len });
        }
        self.serial += 1;
        let batch = Batch {
            serial: self.serial,
            records,
            created_at: cx.now,
            attempts: 0,
            state: State::Waiting { not_before: 0 },
            writer: None,
            size: 0,
        };
        if let Some(partition) = self.partitions.get_mut(&tp) {
            partition.queue.push_back(batch);
        }
    }

    fn request_metadata_or_id(&mut self, cx: &mut Cx<'_>) {
        if self.is_looking_up || self.partitions.is_empty() {
            return;
        }
        if self.next_metadata_at.is_some_and(|at| at <= cx.now) {
            let topics: std::collections::BTreeSet<TopicNo> =
                self.partitions.keys().map(|tp| tp.topic).collect();
            let body = lookup::metadata_of(&self.session, topics);
            self.next_metadata_at = None;
            self.is_looking_up = self.session.request(cx, &body, Tag::Metadata);
        } else if self.settings.idempotent && self.id.is_none() && self.next_init_at <= cx.now {
            let body = InitProducerIdRequest {
                transactional_id: None,
                transaction_timeout_ms: i32::MAX,
                ..Default::default()
            };
            self.is_looking_up = self.session.request(cx, &body, Tag::Init);
        }
    }

    /// Sends the batches that are ready, at most one per partition in a request.
    fn drain(&mut self, cx: &mut Cx<'_>) {
        if self.settings.idempotent && self.id.is_none() {
            return;
        }
        while self.session.in_flight() < self.settings.max_in_flight
            && self.session.is_up()
            && !self.is_moving
        {
            let mut chosen: Vec<(TopicPartition, u64)> = Vec::new();
            for (tp, partition) in &mut self.partitions {
                let is_here = self.leaders.is_at(cx, &self.session, *tp);
                if !self.topics.contains_key(&tp.topic) || !is_here {
                    continue;
                }
                if let Some(serial) = sendable(partition, cx.now, self.settings.idempotent) {
                    chosen.push((*tp, serial));
                }
            }
            if chosen.is_empty() {
                return;
            }
            // Some clients put all partitions into one request. Others send one per request in rotation, so that a failing one starves no
            // other.
            if self.settings.id.is_multiple_of(2) {
                let next = chosen
                    .iter()
                    .position(|(tp, _)| Some(*tp) > self.last_partition);
                chosen = vec![chosen[next.unwrap_or(0)]];
                self.last_partition = chosen.last().map(|(tp, _)| *tp);
            }
            self.send(cx, chosen);
        }
    }

    fn send(&mut self, cx: &mut Cx<'_>, chosen: Vec<(TopicPartition, u64)>) {
        let codec = self.settings.codec;
        let by_name = self.names_topics();
        let mut topics: BTreeMap<TopicNo, Vec<PartitionProduceData>> = BTreeMap::new();
        for (tp, serial) in &chosen {
            self.assign_sequence(*tp, *serial);
            let Some(batch) = self.batch(*tp, *serial) else {
                continue;
            };
            batch.attempts += 1;
            batch.state = State::InFlight;
            cx.checker.producers.attempts(&batch.ids(), by_name);
            let records = records::batch_for(
                cx.checker.topics.rules(tp.topic).compact,
                &batch.records,
                batch.writer,
                codec,
            );
            batch.size = records.len();
            let data = PartitionProduceData {
                index: tp.index,
                records: Some(records),
                ..Default::default()
            };
            topics.entry(tp.topic).or_default().push(data);
        }
        let mut body = self.produce(topics);
        // A single replica of Kafka needs no time to commit.
        if cx.nodes == 1 && body.acks == -1 && cx.below(8, 91) == 0 {
            body.timeout_ms = 0;
        }
        if self.settings.acks == 0 {
            self.session.request_without_response(cx, &body);
            for (tp, serial) in chosen {
                if let Some(batch) = self.take(tp, serial) {
                    cx.checker.producers.gave_up(&batch.ids());
                    cx.checker.acknowledged();
                }
                if let Some(partition) = self.partitions.get_mut(&tp) {
                    partition.needs_final_ack = false;
                }
            }
        } else {
            self.session.request(cx, &body, Tag::Produce(chosen));
        }
    }

    /// Whether its requests identify topics by name. A recreated topic may have the name by the time that a request arrives.
    fn names_topics(&self) -> bool {
        let version = self.session.version(ApiKey::Produce);
        version.is_some_and(|version| version < 13)
    }

    fn produce(&self, topics: BTreeMap<TopicNo, Vec<PartitionProduceData>>) -> ProduceRequest {
        ProduceRequest {
            acks: self.settings.acks,
            timeout_ms: 10_000,
            topic_data: topics
                .into_iter()
                .map(|(topic, partition_data)| TopicProduceData {
                    name: topic_name(topic).into(),
                    topic_id: self.topics.get(&topic).copied().unwrap_or_default(),
                    partition_data,
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        }
    }

    /// Sends a late duplicate of a batch of the previous epoch, once the broker has acknowledged a batch of the new one.
    fn deliver_late(&mut self, cx: &mut Cx<'_>, tp: TopicPartition) {
        // A batch that was in flight at the epoch bump may be acknowledged after it. That does not show that the broker knows the new epoch.
        let begun = |partition: &&mut PartitionState| {
            let epoch = |sent: &Option<(Vec<Outgoing>, ProducerSequence)>| {
                sent.as_ref().map(|(_, writer)| writer.epoch)
            };
            epoch(&partition.last) > epoch(&partition.last_of_previous_epoch)
        };
        let partition = self.partitions.get_mut(&tp).filter(begun);
        let late = partition.and_then(|partition| partition.last_of_previous_epoch.take());
        let Some((records, writer)) = late.filter(|_| self.session.is_up()) else {
            return;
        };
        let ids: Vec<RecordId> = records.iter().map(|record| record.id).collect();
        cx.checker.producers.attempts(&ids, self.names_topics());
        let data = PartitionProduceData {
            index: tp.index,
            records: Some(records::batch_for(
                cx.checker.topics.rules(tp.topic).compact,
                &records,
                Some(writer),
                self.settings.codec,
            )),
            ..Default::default()
        };
        let body = self.produce(map_of([(tp.topic, vec![data])]));
        self.session.request(cx, &body, Tag::Late(tp));
    }

    /// A batch of an old epoch must be fenced (KIP-98): neither appended nor treated as a duplicate. The broker validates its records first,
    /// and they may be too old or too large for the topic by now.
    fn on_late_response(
        &mut self,
        cx: &mut Cx<'_>,
        tp: TopicPartition,
        response: &ProduceResponse,
    ) {
        let first_topic = response.responses.first();
        let result = first_topic.and_then(|topic| topic.partition_responses.first());
        let error = result.map(|result| result.error_code);
        let fenced = error.is_some_and(|error| {
            [
                ErrorCode::INVALID_PRODUCER_EPOCH,
                ErrorCode::INVALID_TIMESTAMP,
                ErrorCode::RECORD_LIST_TOO_LARGE,
                ErrorCode::MESSAGE_TOO_LARGE,
            ]
            .contains(&error)
        });
        let later = error.is_some_and(ErrorCode::is_retriable);
        // Kafka's `UnifiedLog.append` runs `LogValidator` before `analyzeAndValidateProducerState`,
        // and its validation includes this limit (apache/kafka#23429).
        let has_oversized_record = error == Some(ErrorCode::INVALID_RECORD)
            && self.settings.codec != Compression::None
            && match result.and_then(|result| result.error_message.as_ref()) {
                Some(message) => message.as_str().contains("max.decompressed.message.bytes"),
                // Responses have a message since version 8.
                None => self.session.version(ApiKey::Produce) < Some(8),
            };
        if fenced || has_oversized_record {
            cx.checker.acknowledged();
            if error != Some(ErrorCode::INVALID_PRODUCER_EPOCH) {
                cx.checker.exempt(Exemption::InvalidLateBatch);
            }
        } else if cx.checker.is_last_ack_void(tp, self.number) {
            cx.checker.exempt(Exemption::Rollback);
        } else if !later && cx.checker.topics.state(tp.topic) == Some(TopicState::Exists) {
            cx.checker.violate_of(tp, Invariant::Duplicate,
                format!(
                    "{} had a new producer epoch acknowledged in {tp}, but a late batch of the previous epoch returned {}",
                    self.name(),
                    error.map_or("no result".to_owned(), |error| error.to_string())
                ),
            );
        }
    }

    /// Gives a batch its sequence when it is sent for the first time.
    fn assign_sequence(&mut self, tp: TopicPartition, serial: u64) {
        let Some(id) = self.id.filter(|_| self.settings.idempotent) else {
            return;
        };
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        let tried = partition.queue.iter().any(|batch| batch.attempts > 0);
        if partition.epoch != Some(id) && !tried {
            let last = partition.last.take();
            partition.last_of_previous_epoch =
                last.filter(|(_, writer)| writer.producer_id == id.0);
            let previous_id = partition.epoch.replace(id).map(|(id, _)| id);
            partition.sequence = match self.settings.first_sequence {
                Some(first) if previous_id != Some(id.0) => first,
                Some(_) | None => 0,
            };
            partition.known = false;
        }
        let (epoch, sequence) = (partition.epoch.unwrap_or(id), partition.sequence);
        let Some(batch) = partition
            .queue
            .iter_mut()
            .find(|batch| batch.serial == serial)
        else {
            return;
        };
        if batch.writer.is_none() {
            batch.writer = Some(ProducerSequence {
                producer_id: epoch.0,
                epoch: epoch.1,
                sequence,
            });
            partition.sequence = sequence_after(sequence, batch.records.len());
        }
    }
}

impl Client for Producer {
    fn name(&self) -> String {
        format!("producer p{}", self.number)
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        for session_event in self.session.on_event(cx, event) {
            match session_event {
                SessionEvent::Up => self.next_metadata_at = Some(cx.now),
                SessionEvent::Response {
                    tag,
                    version,
                    frame,
                } => self.on_response(cx, tag, version, frame),
                SessionEvent::Lost(tags) => self.on_lost(cx, tags),
            }
        }
        self.adopt_recreated_topics(cx);
        self.expire(cx);
        self.make_batches(cx);
        if self.session.is_up() {
            self.request_metadata_or_id(cx);
            self.rotate(cx);
            self.drain(cx);
        }
    }

    fn next_wake(&self) -> u64 {
        let mut wake = self.session.next_wake();
        if self.partitions.is_empty() {
            return wake;
        }
        wake = wake.min(self.next_batch);
        if self.session.is_up() && !self.is_looking_up {
            wake = wake.min(self.next_metadata_at.unwrap_or(u64::MAX));
            if self.settings.idempotent && self.id.is_none() {
                wake = wake.min(self.next_init_at);
            }
        }
        for batch in self
            .partitions
            .values()
            .flat_map(|partition| partition.queue.front())
        {
            wake = wake.min(batch.created_at + self.settings.delivery_timeout);
            if let State::Waiting { not_before } = batch.state
                && self.session.is_up()
                && !self.is_moving
                && not_before > 0
            {
                wake = wake.min(not_before);
            }
        }
        wake
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        for partition in self.partitions.values_mut() {
            for batch in partition.queue.drain(..) {
                cx.checker.producers.gave_up(&batch.ids());
            }
            *partition = PartitionState {
                needs_final_ack: partition.needs_final_ack,
                ..PartitionState::default()
            };
        }
        self.session.restart(cx);
        self.id = None;
        self.topics.clear();
        self.next_metadata_at = Some(0);
        self.is_looking_up = false;
        let ordered = self.settings.idempotent || self.settings.max_in_flight == 1;
        let codec = self.settings.codec;
        self.number = cx
            .checker
            .producers
            .add(self.settings.idempotent, ordered, codec);
    }

    /// From now on it writes only one more batch to each partition, to prove that the partition is writable.
    fn wind_down(&mut self, now: u64) {
        self.stopped = true;
        self.next_batch = now;
        for partition in self.partitions.values_mut() {
            partition.needs_final_ack = true;
        }
    }

    fn is_done(&self, checker: &Checker) -> bool {
        let done =
            |partition: &PartitionState| partition.queue.is_empty() && !partition.needs_final_ack;
        let mut partitions = self.partitions.iter();
        self.stopped
            && partitions.all(|(tp, partition)| done(partition) || checker.may_be_unavailable(*tp))
    }

    fn describe_wait(&self) -> String {
        let pending: Vec<String> = self
            .partitions
            .iter()
            .filter(|(_, partition)| partition.needs_final_ack || !partition.queue.is_empty())
            .map(|(tp, partition)| format!("{tp}: {} batches", partition.queue.len()))
            .collect();
        format!(
            "connected: {}, producer id: {}, last error: {}, waits for {}",
            self.session.is_up(),
            plain(&self.id.map(|(id, epoch)| format!("{id} in epoch {epoch}"))),
            plain(&self.error),
            pending.join(", ")
        )
    }
}

/// The partition's next batch, if it may be sent now. An idempotent producer sends no new batch while a retry is in flight.
fn sendable(partition: &PartitionState, now: u64, idempotent: bool) -> Option<u64> {
    let repeats = partition
        .queue
        .iter()
        .any(|batch| batch.state == State::InFlight && batch.attempts > 1);
    let (at, batch) = partition
        .queue
        .iter()
        .enumerate()
        .find(|(_, batch)| batch.state != State::InFlight)?;
    let due = match batch.state {
        State::Waiting { not_before } => not_before <= now,
        State::InFlight => false,
    };
    let is_allowed = !idempotent || ((!repeats || batch.attempts > 0) && at < 5);
    (due && is_allowed).then_some(batch.serial)
}
