//! An idempotent producer for one topic, with `acks=all` (KIP-98). Retries neither duplicate nor reorder records.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::murmur::murmur2;
use trialog_base::work::codec;
use trialog_wire::ids::ProducerId;
use trialog_wire::wire::batch::{
    self, BatchHeader, BatchOptions, Compression, HEADER_LEN, RecordToWrite,
};
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::wire::produce_response::PartitionProduceResponse;
use trialog_wire::wire::{ErrorCode, InitProducerIdRequest, ProduceRequest};

use super::cluster::Client;
use super::error::{Error, Result};
use super::topic_partition::{TopicPartition, by_topic};

/// Just under the default `max.message.bytes`.
const BATCH_BYTES_MAX: usize = 1_000_000;
/// Records without a key switch partitions after this many bytes, as in the Java producer (KIP-794).
const STICKY_BYTES: usize = 16 << 10;
/// A fast level for both gzip and zstd.
const COMPRESSION_LEVEL: i32 = 3;

/// Buffers records until [`Producer::flush`].
pub struct Producer {
    client: Client,
    identity: BatchOptions,
    compression: Compression,
    /// Sorted by partition; never empty.
    queues: Vec<Queue>,
    /// The bytes of all records without a key, plus a random start.
    sticky_position: usize,
}

/// The state of one partition.
struct Queue {
    partition: TopicPartition,
    /// Records that are not acknowledged yet.
    records: Vec<RecordToWrite>,
    /// The encoded first records and their count. Retries send the same bytes.
    in_flight: Option<(Bytes, usize)>,
    /// Lowered when the broker rejects a batch as too large.
    batch_records_max: usize,
    next_sequence: i32,
    acknowledged: Acknowledged,
}

/// The acknowledgements of one partition.
#[derive(Clone, Copy, Default, serde::Serialize)]
#[allow(missing_docs)]
pub struct Acknowledged {
    pub partition: i32,
    pub records: usize,
    pub last_offset: i64,
}

impl Producer {
    /// Obtains a producer id. Records are spread over the sorted `partitions`.
    pub fn new(
        mut client: Client,
        partitions: Vec<TopicPartition>,
        compression: Compression,
    ) -> Result<Producer> {
        if partitions.is_empty() {
            return Err(Error::omitted("the topic's partitions"));
        }
        let identity = new_identity(&mut client)?;
        let queues = partitions.into_iter().map(|partition| Queue {
            acknowledged: Acknowledged {
                partition: partition.index,
                ..Default::default()
            },
            partition,
            records: Vec::new(),
            in_flight: None,
            batch_records_max: usize::MAX,
            next_sequence: 0,
        });
        Ok(Producer {
            client,
            identity,
            compression,
            sticky_position: rand::random_range(0..queues.len()) * STICKY_BYTES,
            queues: queues.collect(),
        })
    }

    /// Buffers a record. A key selects the same partition as in the Java producer.
    pub fn push(&mut self, record: RecordToWrite) {
        let slot = match &record.key {
            Some(key) => key_hash(key),
            None => {
                self.sticky_position += size_estimate(&record);
                self.sticky_position / STICKY_BYTES
            }
        };
        let index = slot % self.queues.len();
        self.queues[index].records.push(record);
    }

    /// Buffers a record for the given partition. Returns false if the producer has no such partition.
    pub fn push_to(&mut self, partition: i32, record: RecordToWrite) -> bool {
        let found = self
            .queues
            .binary_search_by_key(&partition, |queue| queue.partition.index);
        found
            .map(|index| self.queues[index].records.push(record))
            .is_ok()
    }

    /// Sets the codec of the batches that are not encoded yet.
    pub fn set_compression(&mut self, compression: Compression) {
        self.compression = compression;
    }

    /// How many records of `partition` are not acknowledged. They are the last that were pushed.
    pub fn unacknowledged(&self, partition: i32) -> usize {
        let found = self
            .queues
            .binary_search_by_key(&partition, |queue| queue.partition.index);
        found.map_or(0, |index| self.queues[index].records.len())
    }

    /// Returns once all buffered records are acknowledged.
    pub fn flush(&mut self) -> Result<()> {
        while self.queues.iter().any(|queue| !queue.records.is_empty()) {
            for queue in &mut self.queues {
                queue.encode_next(self.identity, self.compression)?;
            }
            self.client
                .retry(|client| send_in_flight(client, &mut self.queues))?;
        }
        Ok(())
    }

    /// The partitions that have acknowledged records.
    pub fn acknowledged(&self) -> Vec<Acknowledged> {
        self.queues
            .iter()
            .map(|queue| queue.acknowledged)
            .filter(|total| total.records > 0)
            .collect()
    }
}

/// Modulo the number of partitions, it is the partition that the Java producer selects.
pub fn key_hash(key: &[u8]) -> usize {
    (murmur2(key) & 0x7fff_ffff) as usize
}

/// Obtains a producer id and its epoch.
pub fn new_identity(client: &mut Client) -> Result<BatchOptions> {
    let response = client.retry(|client| {
        let response = client.call_any(&InitProducerIdRequest {
            transactional_id: None,
            ..Default::default()
        })?;
        Error::check(response.error_code, None, "get a producer id").map(|()| response)
    })?;
    Ok(BatchOptions {
        producer_id: ProducerId(response.producer_id),
        producer_epoch: response.producer_epoch,
        ..Default::default()
    })
}

/// Sends each batch in flight once. Succeeds if none remains.
fn send_in_flight(client: &mut Client, queues: &mut [Queue]) -> Result<()> {
    let mut pending: BTreeMap<i32, &mut Queue> = queues
        .iter_mut()
        .filter(|queue| queue.in_flight.is_some())
        .map(|queue| (queue.partition.index, queue))
        .collect();
    let routes = client.route(
        pending
            .values()
            .map(|queue| queue.partition.clone())
            .collect(),
    )?;
    let request = |partitions: &[TopicPartition]| ProduceRequest {
        acks: -1,
        timeout_ms: client.broker_timeout_ms(),
        topic_data: by_topic(
            partitions,
            |partition| PartitionProduceData {
                index: partition.index,
                records: pending[&partition.index]
                    .in_flight
                    .clone()
                    .map(|(bytes, _)| bytes),
                ..Default::default()
            },
            |name, partition_data| TopicProduceData {
                name,
                partition_data,
                ..Default::default()
            },
        ),
        ..Default::default()
    };
    let requests = routes
        .by_leader
        .into_iter()
        .map(|(broker, partitions)| (broker, request(&partitions)))
        .collect();
    let mut errors = Vec::from_iter(routes.error);
    for response in client.call_each(&requests) {
        let response = response
            .map_err(|error| errors.push(error))
            .unwrap_or_default();
        for result in response
            .responses
            .iter()
            .flat_map(|topic| &topic.partition_responses)
        {
            if let Some(queue) = pending.remove(&result.index) {
                errors.extend(queue.complete(result).err());
            }
        }
    }
    Error::most_severe(errors)?;
    pending
        .values()
        .next()
        .map_or(Ok(()), |queue| Err(Error::omitted(&queue.partition)))
}

impl Queue {
    fn encode_next(&mut self, identity: BatchOptions, compression: Compression) -> Result<()> {
        if self.records.is_empty() || self.in_flight.is_some() {
            return Ok(());
        }
        let mut bytes = 0;
        let fitting = self
            .records
            .iter()
            .take(self.batch_records_max)
            .take_while(|record| {
                bytes += size_estimate(record);
                bytes <= BATCH_BYTES_MAX
            });
        let count = fitting.count().max(1);
        let options = BatchOptions {
            base_sequence: self.next_sequence,
            ..identity
        };
        let encoded = encode_batch(options, &self.records[..count], compression)?;
        self.in_flight = Some((encoded, count));
        Ok(())
    }

    fn complete(&mut self, result: &PartitionProduceResponse) -> Result<()> {
        let count = self.in_flight.as_ref().map_or(0, |(_, count)| *count);
        match result.error_code {
            ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE if count > 1 => {
                self.batch_records_max = count / 2
            }
            code => {
                let record_error = result
                    .record_errors
                    .first()
                    .and_then(|error| error.batch_index_error_message.as_ref());
                Error::check(
                    code,
                    record_error.or(result.error_message.as_ref()),
                    format_args!("produce to {}", self.partition),
                )?;
                self.records.drain(..count);
                self.next_sequence = batch::increment_sequence(self.next_sequence, count as i32);
                self.acknowledged.records += count;
                self.acknowledged.last_offset = result.base_offset.saturating_add(count as i64 - 1);
            }
        }
        self.in_flight = None;
        Ok(())
    }
}

/// The approximate encoded size of a record.
pub fn size_estimate(record: &RecordToWrite) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers: usize = record
        .headers
        .iter()
        .map(|(name, value)| name.len() + length(value) + 4)
        .sum();
    length(&record.key) + length(&record.value) + headers + 16
}

/// Encodes a batch, and compresses its records.
pub fn encode_batch(
    options: BatchOptions,
    records: &[RecordToWrite],
    compression: Compression,
) -> Result<Bytes> {
    let encoded = batch::encode_batch(options, records);
    if compression == Compression::None {
        return Ok(encoded);
    }
    let mut header = BatchHeader::decode(&encoded).expect("the batch was just encoded");
    header.attributes |= compression.id();
    let body = codec::compress(
        compression,
        COMPRESSION_LEVEL,
        &mut &encoded[HEADER_LEN..],
        usize::MAX,
    );
    Ok(batch::header_and_body(
        &mut header,
        &body.map_err(Error::fatal)?,
    ))
}
