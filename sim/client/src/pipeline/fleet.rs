//! A fleet of idempotent producers that write to one partition, and are idle most of the time.
//!
//! All of them write a batch within the first seconds. About half use timestamps that reach the age
//! of expiry during the run, so that only the arrival of their batches keeps them known. The others
//! are *live*, and must stay known whatever happens to their neighbours.
//!
//! Later, single producers continue or repeat their last batch, and new ones arrive with two batches
//! in flight, between which their sequence wraps.
//!
//! They look like producers of an old cluster: their ids differ only above the low 32 bits, and many
//! have one of the last epochs and sequences. They do not request these ids. A partition of Kafka
//! accepts any id, epoch and sequence from a producer that it does not know
//! (`ProducerAppendInfo.checkSequence`).

use std::collections::VecDeque;

use bytes::Bytes;
use trialog_sim_base::net::ToClient;
use trialog_sim_base::{Invariant, message};
use trialog_sim_check::{Checker, Stream};
use trialog_wire::ids::ProducerId;
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::wire::{ErrorCode, ProduceRequest};

use super::routing::{Link, Target, decode, is_retriable};
use super::{Member, Pipeline};
use crate::{Client, Cx, sequence_after};

/// The producers that write at the start: enough for several chunks of packed producers.
const FIRST_PRODUCERS: usize = 200;
/// No run allocates an id this high.
const FIRST_ID: i64 = 1 << 40;
/// So many of their requests are in flight together.
const BURST: usize = 25;
/// The expiring producers of a burst reach the age of the plan within this time.
const EXPIRY_SPREAD_MS: u64 = 6000;
/// Their records have few keys, so that compaction empties most batches.
const KEYS: u64 = 8;

/// See the module documentation.
#[derive(Clone, Debug)]
pub struct Fleet {
    settings: Member,
    stream: Stream,
    /// Even the live producers may expire during the run.
    can_expire: bool,
    link: Link,
    producers: Vec<Producer>,
    /// The batches of the next burst. No producer has two in it, unless they are its first.
    unsent: Vec<Batch>,
    in_flight: VecDeque<Batch>,
    /// The error of the previous response in this burst, with its producer.
    previous_error: Option<(usize, ErrorCode)>,
    is_stopped: bool,
}

#[derive(Clone, Debug)]
struct Producer {
    id: i64,
    epoch: i16,
    next_sequence: i32,
    backdate_ms: i64,
    /// It does not expire, and its second batch cannot have overtaken its first. So a partition must
    /// accept its next batch, and recognize a retry.
    is_protected: bool,
    last_acknowledged: Option<Batch>,
}

#[derive(Clone, Copy, Debug)]
struct Batch {
    /// The index of its producer.
    producer: usize,
    sequence: i32,
    records: usize,
    timestamp: i64,
    /// The offset with which it was acknowledged.
    offset: Option<i64>,
}

impl Fleet {
    /// A fleet without producers.
    #[must_use]
    pub fn new(
        pipeline: &Pipeline,
        settings: Member,
        can_expire: bool,
        checker: &mut Checker,
    ) -> Fleet {
        pipeline.declare(can_expire, checker);
        Fleet {
            stream: pipeline.stream(false, 0),
            can_expire,
            link: Link::new(settings.connection, pipeline),
            producers: Vec::new(),
            unsent: Vec::new(),
            in_flight: VecDeque::new(),
            previous_error: None,
            is_stopped: false,
            settings,
        }
    }

    fn plan_burst(&mut self, cx: &mut Cx<'_>) {
        if self.producers.len() < FIRST_PRODUCERS {
            for _ in 0..BURST {
                let is_live = cx.below(2, 1) == 0;
                let producer = self.add_producer(cx, is_live);
                self.add_batch(cx, producer);
            }
            return;
        }
        let known = cx.below(self.producers.len() as u64, 2) as usize;
        match self.producers[known].last_acknowledged {
            Some(last) if cx.below(2, 3) == 0 => self.unsent.push(last),
            Some(_) | None => self.add_batch(cx, known),
        }
        let new = self.add_producer(cx, true);
        self.producers[new].next_sequence = i32::MAX;
        self.add_batch(cx, new);
        self.add_batch(cx, new);
    }

    fn add_producer(&mut self, cx: &mut Cx<'_>, is_live: bool) -> usize {
        let index = self.producers.len();
        let backdate_ms = self.settings.backdate_ms.filter(|_| !is_live);
        let spread_ms = cx.below(EXPIRY_SPREAD_MS, 4) as i64;
        self.producers.push(Producer {
            id: FIRST_ID + ((index as i64) << 32) + self.settings.id as i64,
            epoch: [0, i16::MAX - 1, i16::MAX][cx.below(3, 5) as usize],
            next_sequence: [0, i32::MAX - 2, i32::MAX - 1, i32::MAX][cx.below(4, 6) as usize],
            backdate_ms: backdate_ms.map_or(0, |ms| (ms - spread_ms).max(0)),
            is_protected: backdate_ms.is_none() && !self.can_expire,
            last_acknowledged: None,
        });
        index
    }

    fn add_batch(&mut self, cx: &mut Cx<'_>, index: usize) {
        let (producer, records) = (&mut self.producers[index], 1 + cx.below(3, 7) as usize);
        self.unsent.push(Batch {
            producer: index,
            sequence: producer.next_sequence,
            records,
            timestamp: cx.wall_ms - producer.backdate_ms,
            offset: None,
        });
        producer.next_sequence = sequence_after(producer.next_sequence, records);
    }

    fn send_burst(&mut self, cx: &mut Cx<'_>) {
        self.previous_error = None;
        self.in_flight = std::mem::take(&mut self.unsent).into();
        for batch in &self.in_flight {
            let partition_data = vec![message!(produce_request::PartitionProduceData {
                index: self.stream.index,
                records: Some(self.producers[batch.producer].encode(batch))
            })];
            let topic_data = vec![message!(produce_request::TopicProduceData {
                topic_id: self.link.topic_id(self.stream),
                partition_data
            })];
            let request = message!(ProduceRequest {
                acks: -1,
                timeout_ms: 5000,
                topic_data
            });
            self.link.send(cx, &request);
        }
    }

    fn on_response(&mut self, cx: &mut Cx<'_>, version: i16, frame: Bytes) -> Option<()> {
        let response = decode::<ProduceRequest>(cx, version, frame)?;
        let result = response.responses.first()?.partition_responses.first()?;
        let (batch, error) = (self.in_flight.pop_front()?, result.error_code);
        let previous_error = self.previous_error.take();
        let first_error = previous_error.filter(|(producer, _)| *producer == batch.producer);
        if first_error.is_some_and(|(_, first)| may_have_overtaken(first, error)) {
            self.producers[batch.producer].is_protected = false;
        }
        if error == ErrorCode::NONE {
            self.on_acknowledged(cx, batch, result.base_offset);
            return Some(());
        }
        self.previous_error = Some((batch.producer, error));
        let is_out_of_order = error == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
        // An isolated former leader lacks the producer's later batches.
        let partition = (self.link.topic_id(self.stream), self.stream.index);
        let is_early = first_error.is_some() || self.link.has_outdated_leader(partition);
        if is_retriable(error) || (is_out_of_order && is_early) {
            self.unsent.push(batch);
        } else if !is_out_of_order || self.producers[batch.producer].is_protected {
            let invariant = match error {
                ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => Invariant::Order,
                ErrorCode::INVALID_PRODUCER_EPOCH => Invariant::Fencing,
                _ => Invariant::Protocol,
            };
            let message = format!("{} was in order, but got {error}", self.describe(batch));
            cx.violate(invariant, message);
        }
        Some(())
    }

    fn on_acknowledged(&mut self, cx: &mut Cx<'_>, batch: Batch, offset: i64) {
        if let Some(first) = batch.offset.filter(|first| *first != offset)
            && self.producers[batch.producer].is_protected
        {
            let message = format!(
                "{} was acknowledged at offset {first}, but its retry at offset {offset}",
                self.describe(batch)
            );
            cx.violate(Invariant::Duplicate, message);
        }
        let offset = Some(offset);
        self.producers[batch.producer].last_acknowledged = Some(Batch { offset, ..batch });
    }

    /// The batches in flight have an unknown outcome.
    fn on_lost(&mut self) {
        for batch in self.in_flight.drain(..) {
            if (self.unsent.last()).is_some_and(|first| first.producer == batch.producer) {
                self.producers[batch.producer].is_protected = false;
            }
            self.unsent.push(batch);
        }
    }

    fn end_burst(&mut self, cx: &mut Cx<'_>) {
        if !self.unsent.is_empty() {
            self.link.retry(cx);
        } else if self.producers.len() >= FIRST_PRODUCERS {
            let pause = cx.below(2 * self.settings.interval.0, 8);
            self.link.pause_at_least(cx.now, cx.paced(pause));
        }
    }

    fn describe(&self, batch: Batch) -> String {
        let Producer { id, epoch, .. } = self.producers[batch.producer];
        format!(
            "{}: the batch of producer {id} with epoch {epoch}, sequence {} and {} records",
            self.stream, batch.sequence, batch.records
        )
    }
}

/// Whether a log may have appended a new producer's second batch, after it has rejected the first.
fn may_have_overtaken(first: ErrorCode, second: ErrorCode) -> bool {
    match second {
        ErrorCode::NOT_ENOUGH_REPLICAS | ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => false,
        ErrorCode::KAFKA_STORAGE_ERROR => first != second,
        _ => true,
    }
}

impl Producer {
    fn encode(&self, batch: &Batch) -> Bytes {
        let key = Bytes::from(format!("k{}", batch.producer as u64 % KEYS));
        let record = RecordToWrite {
            timestamp: batch.timestamp,
            key: Some(key.clone()),
            value: Some(key),
            headers: Vec::new(),
        };
        let options = BatchOptions {
            attributes: 0,
            producer_id: ProducerId(self.id),
            producer_epoch: self.epoch,
            base_sequence: batch.sequence,
        };
        encode_batch(options, &vec![record; batch.records])
    }
}

impl Client for Fleet {
    fn name(&self) -> String {
        format!(
            "fleet {} of pipeline {}",
            self.settings.id, self.stream.pipeline
        )
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        for reply in self.link.on_event(cx, event) {
            let response = reply.response;
            let handled =
                response.and_then(|(version, frame)| self.on_response(cx, version, frame));
            if handled.is_none() {
                self.on_lost();
            }
            if self.in_flight.is_empty() {
                self.end_burst(cx);
                break;
            }
        }
        if self.is_stopped || !self.link.is_idle(cx.now) {
            return;
        }
        if cx.is_load_paused {
            self.link.pause_at_least(cx.now, self.settings.interval.0);
        } else if self.link.reach(cx, Target::Leader(self.stream)) {
            if self.unsent.is_empty() {
                self.plan_burst(cx);
            }
            self.send_burst(cx);
        }
    }

    fn next_wake(&self) -> u64 {
        if self.is_stopped {
            u64::MAX
        } else {
            self.link.next_wake()
        }
    }

    /// Only the connection is lost, since the producers stand for many processes.
    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.on_lost();
        self.link.restart(cx);
    }

    fn wind_down(&mut self, _now: u64) {
        self.is_stopped = true;
    }
}
