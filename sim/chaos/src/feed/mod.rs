//! An idempotent producer that writes records to the application's inputs.
//!
//! A partition gets its first record once the application has a position in it, so a consumer that starts at the end misses nothing.

mod interleaving;
mod positions;
mod records;

use std::collections::BTreeMap;
use std::task::Poll;

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_hosted::{Call, Hosted};
use trialog_wire::ids::ProducerId;
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch, increment_sequence};
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::wire::{ErrorCode, ProduceRequest};

use crate::history::{History, Id, Partition};
use crate::rule::{Feed, IdField};
use interleaving::Interleaving;
use records::Records;

/// Far above the ids that the cluster allocates.
pub const PRODUCER: ProducerId = ProducerId(1 << 40);

#[derive(Debug)]
pub struct Feeder {
    topics: Vec<String>,
    rate: u32,
    wall_ms: i64,
    supply: Supply,
    partitions: BTreeMap<Partition, Writer>,
    advanced_at: u64,
    /// The error that the last batch got, if a retry cannot help.
    rejection: Option<ErrorCode>,
}

#[derive(Debug)]
enum Supply {
    OneInput(Records),
    SeveralInputs(Interleaving),
}

#[derive(Debug, Default)]
struct Writer {
    /// The records of a single input that are due, in billionths.
    credit: u64,
    epoch: i16,
    sequence: i32,
    unacknowledged: Vec<RecordToWrite>,
    call: Option<Call>,
}

impl Feeder {
    /// `wall_ms` is the wall-clock time at which the cluster started.
    pub fn new(feed: Feed, id_field: &IdField, wall_ms: i64) -> Feeder {
        Feeder {
            topics: feed.inputs.topics.clone(),
            rate: feed.rate,
            wall_ms,
            supply: match feed.inputs.topics.len() {
                1 => Supply::OneInput(Records::new(feed.source, id_field)),
                _ => Supply::SeveralInputs(Interleaving::new(feed, id_field)),
            },
            partitions: BTreeMap::new(),
            advanced_at: 0,
            rejection: None,
        }
    }

    pub fn is_idle(&self) -> bool {
        let has_queued = |partition| match &self.supply {
            Supply::OneInput(_) => false,
            Supply::SeveralInputs(records) => records.has_queued(partition),
        };
        let mut writers = self.partitions.iter();
        writers
            .all(|(partition, writer)| writer.unacknowledged.is_empty() && !has_queued(*partition))
    }

    /// Whether listed records have yet to be fed. `None` for a feed without an end.
    pub fn has_more(&self) -> Option<bool> {
        match &self.supply {
            Supply::OneInput(records) => records.has_more(),
            Supply::SeveralInputs(records) => records.has_more(),
        }
    }

    /// The position in the feed of the record with this id, from 1.
    pub fn position(&self, id: Id) -> Option<u64> {
        match &self.supply {
            Supply::OneInput(records) => records.positions.of(id),
            Supply::SeveralInputs(records) => records.positions.of(id),
        }
    }

    /// Why a part of the input has not been tested.
    pub fn untested(&self, history: &History) -> Option<String> {
        if let Some(code) = self.rejection {
            return Some(format!("the input topic rejected fed records with {code}"));
        }
        history
            .logs
            .existing()
            .filter(|(_, log)| self.topics.contains(&log.topic))
            .find_map(|(partition, log)| {
                let Some(reads) = history
                    .reads
                    .partitions
                    .get(&partition)
                    .filter(|reads| reads.has_position)
                else {
                    return Some(format!("the application never fetched from {}", log.name));
                };
                // The application may still be writing to an input itself.
                let last = log.visible().filter(|record| record.is_fed).last()?.offset;
                let mut shares = history
                    .shares
                    .partitions
                    .get(&partition)
                    .into_iter()
                    .flat_map(|groups| groups.values());
                let is_delivered = reads.deliveries_of(last).next().is_some()
                    || shares.any(|records| records.contains_key(&last));
                (!is_delivered).then(|| {
                    format!(
                        "the application stopped reading {} before its end",
                        log.name
                    )
                })
            })
    }

    /// Completes the batches in flight. If `is_open`, it also writes the records that are due.
    pub fn advance(&mut self, cluster: &mut Hosted, history: &History, is_open: bool) {
        let now = cluster.now();
        let elapsed = (now - std::mem::replace(&mut self.advanced_at, now)).min(SECOND);
        let partitions = Vec::from_iter(self.topics.iter().map(|topic| {
            let logs = history.logs.of_topic(topic);
            let logs = logs.filter(|(_, log)| !log.is_deleted());
            Vec::from_iter(logs.map(|(partition, _)| partition))
        }));
        if let Supply::SeveralInputs(records) = &mut self.supply
            && is_open
            && !self.partitions.is_empty()
        {
            records.release(now, elapsed, &partitions);
        }
        let wall_ms = self.wall_ms;
        let timestamp = |at: u64| wall_ms + (at / MILLISECOND).cast_signed();
        for (topic, all) in self.topics.iter().zip(&partitions) {
            for &partition in all.iter().filter(|one| history.reads.has_position(**one)) {
                let writer = self.partitions.entry(partition).or_default();
                self.rejection = writer.complete(cluster).or(self.rejection);
                match &mut self.supply {
                    _ if !writer.unacknowledged.is_empty() => {}
                    Supply::OneInput(_) if !is_open => {}
                    Supply::OneInput(records) => {
                        writer.credit += elapsed * u64::from(self.rate) / all.len() as u64;
                        let (index, count) = (partition.index as usize, writer.credit / SECOND);
                        writer.unacknowledged = records.draw(index, all.len(), count);
                        for record in &mut writer.unacknowledged {
                            record.timestamp = timestamp(now);
                        }
                        writer.credit %= SECOND;
                    }
                    Supply::SeveralInputs(records) => {
                        writer.unacknowledged = records.draw(partition, now, timestamp);
                    }
                }
                writer.send(cluster, topic, partition);
            }
        }
        self.partitions
            .retain(|partition, _| history.logs.exists(*partition));
    }
}

impl Writer {
    /// Takes the response, if there is one. Returns the error with which the broker has rejected the batch for good.
    fn complete(&mut self, cluster: &mut Hosted) -> Option<ErrorCode> {
        let Poll::Ready(response) = cluster.poll_call::<ProduceRequest>(self.call.as_ref()?) else {
            return None;
        };
        self.call = None;
        match response?
            .responses
            .first()?
            .partition_responses
            .first()?
            .error_code
        {
            ErrorCode::NONE => {
                self.sequence = increment_sequence(
                    self.sequence,
                    std::mem::take(&mut self.unacknowledged).len() as i32,
                )
            }
            // The log has lost earlier batches, as an unclean election permits.
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::UNKNOWN_PRODUCER_ID => {
                (self.epoch, self.sequence) = (self.epoch.saturating_add(1), 0)
            }
            code @ (ErrorCode::MESSAGE_TOO_LARGE
            | ErrorCode::RECORD_LIST_TOO_LARGE
            | ErrorCode::INVALID_TIMESTAMP
            | ErrorCode::INVALID_RECORD) => {
                self.unacknowledged.clear();
                return Some(code);
            }
            _ => {}
        }
        None
    }

    fn send(&mut self, cluster: &mut Hosted, topic: &str, partition: Partition) {
        let is_due = self.call.is_none() && !self.unacknowledged.is_empty();
        let Some(leader) = cluster
            .view()
            .leader(topic, partition.index)
            .filter(|_| is_due)
        else {
            return;
        };
        let options = BatchOptions {
            attributes: 0,
            producer_id: PRODUCER,
            producer_epoch: self.epoch,
            base_sequence: self.sequence,
        };
        let data = PartitionProduceData {
            index: partition.index,
            records: Some(encode_batch(options, &self.unacknowledged)),
            ..Default::default()
        };
        let topic = TopicProduceData {
            topic_id: partition.topic,
            partition_data: vec![data],
            ..Default::default()
        };
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: 1000,
            topic_data: vec![topic],
            ..Default::default()
        };
        self.call = Some(cluster.call(leader, &request, SECOND));
    }
}
