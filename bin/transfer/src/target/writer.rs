//! Sends imports to the leaders of the target. It never repeats one: after an error, the caller
//! opens the partition again, and continues from the end that the leader reports.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_client::{Client, Connection, Error, Result, TopicPartition, by_topic, transactions};
use trialog_core::metadata::import;
use trialog_core::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_core::wire::produce_response::PartitionProduceResponse;
use trialog_core::wire::{ErrorCode, ProduceRequest};
use trialog_cursor::{Abort, Cursor, Run};

use super::imports;
use crate::fetch;

/// A request takes no further partition beyond this size.
const REQUEST_BYTES: usize = 1 << 20;

/// The records of one request.
type Blocks = BTreeMap<TopicPartition, Bytes>;

pub struct Writer {
    client: Client,
    errors: Vec<Error>,
    /// The partitions whose next run begins with offsets that the source has deleted.
    holes: BTreeSet<TopicPartition>,
}

impl Writer {
    pub fn new(client: &Client) -> Writer {
        Writer {
            client: client.duplicate(),
            errors: Vec::new(),
            holes: BTreeSet::new(),
        }
    }

    /// Returns a cursor at the committed end of each partition, unless that had an error.
    pub fn open(&mut self, partitions: Vec<TopicPartition>) -> BTreeMap<TopicPartition, Cursor> {
        let empty = partitions
            .into_iter()
            .map(|partition| (partition, vec![Bytes::new()]));
        let mut cursors = BTreeMap::new();
        for (partition, response) in self.import(&empty.collect()) {
            self.holes.remove(&partition);
            let end = response.base_offset;
            let tail = if response.log_start_offset < end {
                fetch::batch_at(&mut self.client, &partition, end.saturating_sub(1))
            } else {
                Ok(Bytes::new())
            };
            match tail {
                Ok(tail) => drop(cursors.insert(partition, Cursor::after_import(end, &tail))),
                Err(error) => self.note(error),
            }
        }
        cursors
    }

    /// Appends the runs. Returns the partitions in which they are committed.
    pub fn write(&mut self, runs: BTreeMap<TopicPartition, Run>) -> BTreeSet<TopicPartition> {
        let mut imports = BTreeMap::new();
        for (partition, run) in runs {
            match self.blocks(&partition, &run) {
                Ok(blocks) => drop(imports.insert(partition, blocks)),
                Err(error) => self.note(error),
            }
        }
        self.import(&imports).into_keys().collect()
    }

    /// The partition's next run skips offsets, which may have had the markers of open transactions.
    pub fn note_hole(&mut self, partition: &TopicPartition) {
        self.holes.insert(partition.clone());
    }

    /// The worst error since the last call.
    pub fn take_error(&mut self) -> Result<()> {
        Error::most_severe(std::mem::take(&mut self.errors))
            .inspect_err(|_| self.client.reset_routes())
    }

    fn blocks(&mut self, partition: &TopicPartition, run: &Run) -> Result<Vec<Bytes>> {
        let mut aborts = Vec::new();
        if self.holes.remove(partition) && run.from > 0 {
            let open = transactions::open_in(&mut self.client, std::slice::from_ref(partition))?;
            aborts.extend(open.iter().map(|open| Abort {
                producer_id: open.producer_id,
                producer_epoch: i16::try_from(open.producer_epoch).unwrap_or(i16::MAX),
                coordinator_epoch: open.coordinator_epoch.max(0),
            }));
        }
        run.imports_after(&aborts)
            .map_err(|stop| Error::fatal(format_args!("cannot import {partition}: {stop}")))
    }

    /// Returns the last response of each partition whose blocks were all accepted.
    fn import(
        &mut self,
        imports: &BTreeMap<TopicPartition, Vec<Bytes>>,
    ) -> BTreeMap<TopicPartition, PartitionProduceResponse> {
        let routes = self.client.route(imports.keys().cloned().collect());
        let routes = routes.map_err(|error| self.note(error)).unwrap_or_default();
        self.errors.extend(routes.error);
        let timeout_ms = self.client.broker_timeout_ms();
        // A leader appends the requests of a connection in order, and they share its syncs.
        let sent = Vec::from_iter(routes.by_leader.iter().map(|(leader, partitions)| {
            let requests = pack(partitions, imports);
            self.client.with_connection(leader, |connection| {
                for blocks in &requests {
                    connection.send(&request(blocks, timeout_ms))?;
                }
                Ok(requests.len())
            })
        }));
        let mut accepted: BTreeMap<TopicPartition, Vec<PartitionProduceResponse>> = BTreeMap::new();
        for (leader, sent) in routes.by_leader.keys().zip(sent) {
            let received = sent
                .and_then(|count| (0..count).try_for_each(|_| self.receive(leader, &mut accepted)));
            self.errors.extend(received.err());
        }
        let complete = imports.iter().filter_map(|(partition, blocks)| {
            let mut responses = accepted
                .remove(partition)
                .filter(|all| all.len() == blocks.len())?;
            Some((partition.clone(), responses.pop()?))
        });
        complete.collect()
    }

    fn receive(
        &mut self,
        leader: &str,
        accepted: &mut BTreeMap<TopicPartition, Vec<PartitionProduceResponse>>,
    ) -> Result<()> {
        let response = self
            .client
            .with_connection(leader, Connection::receive::<ProduceRequest>)?;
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
