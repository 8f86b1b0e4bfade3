//! Fetches batches from the leaders of many partitions, and marks those that a consumer must skip.

use std::collections::{BTreeMap, BTreeSet};

use trialog_wire::wire::batch::{self, BatchError, BatchView};
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::fetch_response::PartitionData;
use trialog_wire::wire::{ErrorCode, FetchRequest};

use super::cluster::Client;
use super::error::{Backoff, Error, Result};
use super::offsets::Isolation;
use super::topic_partition::{Offsets, TopicPartition, by_topic};

const PARTITION_BYTES_MAX: i32 = 1 << 20;
const RESPONSE_BYTES_MAX: i32 = 16 << 20;
/// A poll waits for all leaders, so an idle leader delays the records of the others by at most this.
const IDLE_WAIT_MS: i32 = 200;
/// The limits of a partition and of a response for [`peek`]. The first batch of a response may exceed them.
const PEEK_BYTES_MAX: (i32, i32) = (32 << 10, 1 << 20);

/// The state that carries over from one poll to the next.
pub struct Fetcher {
    isolation: Isolation,
    /// The most bytes of one partition, and of one response.
    bytes_max: (i32, i32),
    /// Whether the last poll returned nothing.
    is_idle: bool,
    /// Rotates the partition order, so that full responses starve no partition.
    polls: usize,
    /// Set while consecutive polls have errors.
    backoff: Option<Backoff>,
}

/// The result of one poll.
#[derive(Default)]
pub struct Fetched {
    /// In offset order within each partition.
    pub batches: Vec<FetchedBatch>,
    /// Partitions whose position is outside the log.
    pub out_of_range: Vec<TopicPartition>,
    /// Partitions that the ACLs do not allow the client to read.
    pub denied: Vec<TopicPartition>,
    /// The bytes of each partition that has returned any.
    pub sizes: Vec<(TopicPartition, u64)>,
}

/// One batch, still compressed. It may begin before the fetch position.
#[allow(missing_docs)]
pub struct FetchedBatch {
    pub partition: TopicPartition,
    pub view: BatchView,
    /// False for control batches and aborted transactions.
    pub is_visible: bool,
}

/// Fetches a little of each partition with `read_committed`. Omits those that fail.
pub fn peek(client: &mut Client, positions: &Offsets) -> Fetched {
    let fetcher = Fetcher {
        bytes_max: PEEK_BYTES_MAX,
        ..Fetcher::new(Isolation::ReadCommitted)
    };
    let mut fetched = Fetched::default();
    let _ = fetcher.fetch(client, positions, &mut fetched);
    fetched
}

impl Fetcher {
    /// A fetcher that reads at the given isolation level.
    pub fn new(isolation: Isolation) -> Fetcher {
        Fetcher {
            isolation,
            bytes_max: (PARTITION_BYTES_MAX, RESPONSE_BYTES_MAX),
            is_idle: false,
            polls: 0,
            backoff: None,
        }
    }

    /// Fetches once from each leader. Fails only if an error is fatal or has lasted for the client's timeout.
    pub fn poll(&mut self, client: &mut Client, positions: &Offsets) -> Result<Fetched> {
        let mut fetched = Fetched::default();
        if positions.is_empty() {
            std::thread::sleep(std::time::Duration::from_millis(IDLE_WAIT_MS as u64));
        }
        match self.fetch(client, positions, &mut fetched) {
            Ok(()) => self.backoff = None,
            Err(error) => {
                let backoff = self.backoff.get_or_insert_with(|| client.backoff());
                client.recover(backoff, error)?;
            }
        }
        self.is_idle = fetched.batches.is_empty();
        self.polls += 1;
        Ok(fetched)
    }

    /// Collects the batches of all available partitions, even if it returns an error for another.
    fn fetch(&self, client: &mut Client, positions: &Offsets, fetched: &mut Fetched) -> Result<()> {
        let routes = client.route(positions.keys().cloned().collect())?;
        let mut errors = Vec::from_iter(routes.error);
        let requests: BTreeMap<_, _> = routes
            .by_leader
            .into_iter()
            .map(|(broker, partitions)| (broker, self.request(partitions, positions)))
            .collect();
        for response in client.call_each(&requests) {
            let topics = response.and_then(|response| {
                Error::check(response.error_code, None, "fetch").map(|()| response.responses)
            });
            for topic in topics
                .map_err(|error| errors.push(error))
                .unwrap_or_default()
            {
                for data in topic.partitions {
                    if let Some((partition, _)) = positions
                        .get_key_value(&TopicPartition::new(&topic.topic, data.partition_index))
                    {
                        errors.extend(fetched.add(partition, data).err());
                    }
                }
            }
        }
        Error::most_severe(errors)
    }

    fn request(&self, mut partitions: Vec<TopicPartition>, positions: &Offsets) -> FetchRequest {
        let first = self.polls % partitions.len();
        partitions.rotate_left(first);
        FetchRequest {
            max_wait_ms: if self.is_idle { IDLE_WAIT_MS } else { 0 },
            min_bytes: 1,
            max_bytes: self.bytes_max.1,
            isolation_level: self.isolation as i8,
            topics: by_topic(
                &partitions,
                |partition| FetchPartition {
                    partition: partition.index,
                    fetch_offset: positions[partition],
                    partition_max_bytes: self.bytes_max.0,
                    ..Default::default()
                },
                |topic, partitions| FetchTopic {
                    topic,
                    partitions,
                    ..Default::default()
                },
            ),
            ..Default::default()
        }
    }
}

impl Fetched {
    fn add(&mut self, partition: &TopicPartition, data: PartitionData) -> Result<()> {
        if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            self.out_of_range.push(partition.clone());
            return Ok(());
        }
        if data.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED {
            self.denied.push(partition.clone());
        }
        Error::check(data.error_code, None, format_args!("fetch {partition}"))?;
        let records = data.records.unwrap_or_default().to_bytes();
        if !records.is_empty() {
            self.sizes.push((partition.clone(), records.len() as u64));
        }
        // Brokers list aborted transactions only for read_committed fetches.
        let mut aborted = data.aborted_transactions.unwrap_or_default();
        aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        let mut aborting = BTreeSet::new();
        for view in batch::batches(&records) {
            let view = match view {
                Ok(view) => view,
                // A response may end within a batch.
                Err(BatchError::Short { .. }) => break,
                Err(BatchError::Magic(version)) => {
                    return Err(Error::fatal(format_args!(
                        "{partition} has messages in format {version}, but this command reads only format 2"
                    )));
                }
                Err(BatchError::Length(length)) => {
                    return Err(Error::fatal(format_args!(
                        "{partition} has a corrupt batch of length {length}"
                    )));
                }
            };
            let header = view.header;
            while let Some(transaction) =
                aborted.pop_if(|next| next.first_offset <= header.last_offset().0)
            {
                aborting.insert(transaction.producer_id);
            }
            let is_aborted = header.is_transactional() && aborting.contains(&header.producer_id.0);
            if header.is_control() {
                aborting.remove(&header.producer_id.0);
            }
            self.batches.push(FetchedBatch {
                partition: partition.clone(),
                view,
                is_visible: !header.is_control() && !is_aborted,
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use trialog_wire::ids::ProducerId;
    use trialog_wire::wire::batch::{
        ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, BatchOptions, RecordToWrite,
    };
    use trialog_wire::wire::fetch_response::AbortedTransaction;

    use super::*;

    #[test]
    fn aborted_transactions_and_markers_are_hidden() {
        let mut log = Vec::new();
        let batches = [
            (1, 0),
            (1, ATTRIBUTE_CONTROL),
            (1, 0),
            (2, 0),
            (1, ATTRIBUTE_CONTROL),
            (1, 0),
        ];
        for (offset, (producer, control)) in (0_i64..).zip(batches) {
            let options = BatchOptions {
                attributes: ATTRIBUTE_TRANSACTIONAL | control,
                producer_id: ProducerId(producer),
                ..Default::default()
            };
            log.extend(offset.to_be_bytes());
            log.extend(&batch::encode_batch(options, &[RecordToWrite::default()])[8..]);
        }
        let aborted = AbortedTransaction {
            producer_id: 1,
            first_offset: 2,
            ..Default::default()
        };
        let data = PartitionData {
            records: Some(log.into()),
            aborted_transactions: Some(vec![aborted]),
            ..Default::default()
        };
        let mut fetched = Fetched::default();
        fetched
            .add(&TopicPartition::new(&"t".into(), 0), data)
            .unwrap();
        let visible: Vec<bool> = fetched
            .batches
            .iter()
            .map(|batch| batch.is_visible)
            .collect();
        assert_eq!(visible, [true, false, false, true, false, true]);
    }
}
