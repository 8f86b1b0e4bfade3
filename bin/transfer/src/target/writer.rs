//! Sends imports to the leaders of the target. It never repeats one: after an error, the caller
//! opens the partition again, and continues from the end that the leader reports.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use trialog_client::{Client, Connection, Error, Result, TopicPartition, by_topic, transactions};
use trialog_extension::import;
use trialog_transfer_core::{Abort, Run};
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::wire::produce_response::PartitionProduceResponse;
use trialog_wire::wire::{ErrorCode, ProduceRequest};

use super::imports;
use crate::fetch;

/// A request takes no further partition beyond this size.
const REQUEST_BYTES: usize = 1 << 20;
const IN_FLIGHT_MAX: usize = 16;

/// The records of one request.
type Blocks = BTreeMap<TopicPartition, Bytes>;

pub struct Writer {
    pub client: Client,
    errors: Vec<Error>,
    /// So many requests may be in flight. Under a quota, all but the first would time out.
    window: usize,
    /// KIP-219: until then, the broker reads no request.
    throttled_until: Instant,
}

/// The transactions that are open in a partition. Does not retry.
pub fn aborts(client: &mut Client, partition: &TopicPartition) -> Result<Vec<Abort>> {
    let open = transactions::open_in(client, std::slice::from_ref(partition))?;
    let aborts = open.iter().map(|open| Abort {
        producer_id: open.producer_id,
        producer_epoch: i16::try_from(open.producer_epoch).unwrap_or(i16::MAX),
        coordinator_epoch: open.coordinator_epoch.max(0),
    });
    Ok(aborts.collect())
}

/// See [`Run::imports_after`].
pub fn blocks(partition: &TopicPartition, run: &Run, aborts: &[Abort]) -> Result<Vec<Bytes>> {
    run.imports_after(aborts)
        .map_err(|stop| Error::fatal(format_args!("cannot import {partition}: {stop}")))
}

impl Writer {
    pub fn new(client: &Client) -> Writer {
        Writer {
            client: client.duplicate(),
            errors: Vec::new(),
            window: 1,
            throttled_until: Instant::now(),
        }
    }

    /// The committed end of each partition without an error, and its last batch unless that is deleted.
    pub fn open(
        &mut self,
        partitions: &[TopicPartition],
    ) -> BTreeMap<TopicPartition, (i64, Bytes)> {
        let empty = partitions
            .iter()
            .map(|partition| (partition.clone(), vec![Bytes::new()]));
        let mut opened = BTreeMap::new();
        for (partition, response) in self.import(&empty.collect()) {
            let end = response.base_offset;
            let tail = if response.log_start_offset < end {
                self.await_quota();
                fetch::batch_at(&mut self.client, &partition, end.saturating_sub(1))
            } else {
                Ok(Bytes::new())
            };
            match tail {
                Ok(tail) => drop(opened.insert(partition, (end, tail))),
                Err(error) => self.note(error),
            }
        }
        opened
    }

    /// Appends the blocks. Returns the sorted partitions in which all are committed.
    pub fn write(&mut self, imports: &BTreeMap<TopicPartition, Vec<Bytes>>) -> Vec<TopicPartition> {
        self.import(imports).into_keys().collect()
    }

    /// The worst error since the last call.
    pub fn take_error(&mut self) -> Result<()> {
        Error::most_severe(std::mem::take(&mut self.errors))
            .inspect_err(|_| self.client.reset_routes())
    }

    /// Returns the last response of each partition whose blocks were all accepted.
    fn import(
        &mut self,
        imports: &BTreeMap<TopicPartition, Vec<Bytes>>,
    ) -> BTreeMap<TopicPartition, PartitionProduceResponse> {
        if imports.is_empty() {
            return BTreeMap::new();
        }
        self.await_quota();
        let routes = self.client.route(imports.keys().cloned().collect());
        let routes = routes.map_err(|error| self.note(error)).unwrap_or_default();
        self.errors.extend(routes.error);
        let mut accepted = BTreeMap::new();
        for (leader, partitions) in &routes.by_leader {
            if let Err(error) = self.send_all(leader, &pack(partitions, imports), &mut accepted) {
                self.window = 1;
                self.errors.push(error);
            }
        }
        let complete = imports.iter().filter_map(|(partition, blocks)| {
            let mut responses = accepted
                .remove(partition)
                .filter(|all| all.len() == blocks.len())?;
            Some((partition.clone(), responses.pop()?))
        });
        complete.collect()
    }

    /// A leader appends the requests of a connection in order, and they share its syncs.
    fn send_all(
        &mut self,
        leader: &str,
        requests: &[Blocks],
        accepted: &mut BTreeMap<TopicPartition, Vec<PartitionProduceResponse>>,
    ) -> Result<()> {
        let (timeout_ms, mut sent) = (self.client.broker_timeout_ms(), 0);
        for received in 0..requests.len() {
            self.await_quota();
            while sent < requests.len().min(received + self.window) {
                self.client.with_connection(leader, |connection| {
                    connection.send(&request(&requests[sent], timeout_ms))
                })?;
                sent += 1;
            }
            self.receive(leader, accepted)?;
        }
        Ok(())
    }

    fn await_quota(&self) {
        std::thread::sleep(
            self.throttled_until
                .saturating_duration_since(Instant::now()),
        );
    }

    fn receive(
        &mut self,
        leader: &str,
        accepted: &mut BTreeMap<TopicPartition, Vec<PartitionProduceResponse>>,
    ) -> Result<()> {
        let response = self
            .client
            .with_connection(leader, Connection::receive::<ProduceRequest>)?;
        let throttle_ms = u64::try_from(response.throttle_time_ms).unwrap_or(0);
        self.throttled_until = Instant::now() + Duration::from_millis(throttle_ms);
        self.window = if throttle_ms > 0 {
            1
        } else {
            IN_FLIGHT_MAX.min(self.window + 1)
        };
        for topic in response.responses {
            for result in topic.partition_responses {
                let partition = TopicPartition::new(&topic.name, result.index);
                match Error::check(
                    result.error_code,
                    result.error_message.as_ref(),
                    format_args!("import {partition}"),
                ) {
                    Ok(()) => accepted.entry(partition).or_default().push(result),
                    Err(error) => self.note(error),
                }
            }
        }
        Ok(())
    }

    fn note(&mut self, error: Error) {
        self.errors.push(match error.code {
            ErrorCode::INVALID_REQUIRED_ACKS => imports::unsupported(),
            // An earlier request has failed, or another process has appended or promoted.
            ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::POLICY_VIOLATION => Error {
                is_retriable: true,
                ..error
            },
            _ => self.client.explain(error),
        });
    }
}

/// Divides the blocks of `partitions` among requests, with at most one of each in a request.
fn pack(
    partitions: &[TopicPartition],
    imports: &BTreeMap<TopicPartition, Vec<Bytes>>,
) -> Vec<Blocks> {
    let mut requests = Vec::new();
    let (mut blocks, mut bytes) = (Blocks::new(), 0);
    for partition in partitions {
        for block in &imports[partition] {
            if bytes >= REQUEST_BYTES || blocks.contains_key(partition) {
                requests.push(std::mem::take(&mut blocks));
                bytes = 0;
            }
            blocks.insert(partition.clone(), block.clone());
            bytes += block.len();
        }
    }
    requests.push(blocks);
    requests
}

fn request(blocks: &Blocks, timeout_ms: i32) -> ProduceRequest {
    ProduceRequest {
        transactional_id: None,
        acks: import::ACKS,
        timeout_ms,
        topic_data: by_topic(
            blocks.keys(),
            |partition| PartitionProduceData {
                index: partition.index,
                records: Some(blocks[partition].clone()),
                ..Default::default()
            },
            |name, partition_data| TopicProduceData {
                name,
                partition_data,
                ..Default::default()
            },
        ),
        ..Default::default()
    }
}
