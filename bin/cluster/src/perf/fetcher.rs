//! One connection of the consumer. It reads its partitions through a fetch session (KIP-227), and checks every batch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use trialog_client::{Client, Connection, Error, Offsets, TopicPartition};
use trialog_wire::ids::ProducerId;
use trialog_wire::wire::batch::{self, BatchError};
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::{ErrorCode, FetchRequest, FetchResponse, Str};

use super::feed::{Feed, Feeds};
use super::phase::{Phase, Tally};

/// The Java consumer's defaults.
const PARTITION_BYTES_MAX: i32 = 1 << 20;
const RESPONSE_BYTES_MAX: i32 = 50 << 20;
/// The end of a phase waits for the last, empty fetch.
const WAIT_MS: i32 = 100;
const CLOSING_EPOCH: i32 = -1;

/// The next offset of each partition. Fetchers advance it, and the group's member commits it.
pub type Positions = BTreeMap<TopicPartition, Arc<AtomicI64>>;

/// Which batches count.
pub enum Expected {
    /// Those of the run's producers. Other clients may write to an existing topic, too.
    Produced,
    /// All, up to these end offsets.
    Stored(Offsets),
}

pub struct Fetcher {
    broker: String,
    connection: Connection,
    buffer: Bytes,
    topic: Str,
    partitions: BTreeMap<i32, Cursor>,
    /// The partitions whose position the session does not have yet.
    advanced: Vec<i32>,
    /// Both are 0 without a session.
    session_id: i32,
    session_epoch: i32,
}

/// The progress in one partition.
#[derive(Default)]
struct Cursor {
    position: Arc<AtomicI64>,
    feeds: BTreeMap<ProducerId, Feed>,
}

impl Fetcher {
    /// `partitions` is not empty, and `broker` leads them. Takes their `feeds`.
    pub fn connect(
        client: &Client,
        broker: &str,
        partitions: &[TopicPartition],
        positions: &Positions,
        feeds: &mut Feeds,
    ) -> Result<Fetcher, Error> {
        let mut cursor = |partition: &TopicPartition| Cursor {
            position: Arc::clone(&positions[partition]),
            feeds: feeds.remove(&partition.index).unwrap_or_default(),
        };
        Ok(Fetcher {
            broker: broker.to_owned(),
            connection: client.open(broker)?,
            buffer: Bytes::new(),
            topic: partitions[0].topic.clone(),
            partitions: partitions
                .iter()
                .map(|partition| (partition.index, cursor(partition)))
                .collect(),
            advanced: Vec::new(),
            session_id: 0,
            session_epoch: 0,
        })
    }

    /// Consumes until the phase stops.
    pub fn run(&mut self, phase: &Phase, expected: &Expected) -> Result<Tally, Error> {
        let mut tally = Tally::default();
        while !phase.is_stopped() {
            let topics = self.fetch()?.responses;
            let (now, before) = (phase.elapsed(), tally.records);
            for data in topics.into_iter().flat_map(|topic| topic.partitions) {
                let (topic, index) = (&self.topic, data.partition_index);
                Error::check(data.error_code, None, format_args!("fetch {topic}-{index}"))?;
                if let Some(cursor) = self.partitions.get_mut(&index)
                    && let Some(records) = data.records.filter(|records| !records.is_empty())
                {
                    cursor
                        .consume(&records.to_bytes(), expected, now, &mut tally)
                        .map_err(|cause| {
                            Error::fatal(format_args!(
                                "{topic}-{index} has {cause} at offset {}",
                                cursor.position()
                            ))
                        })?;
                    self.advanced.push(index);
                }
            }
            phase.add_consumed(tally.records - before);
        }
        Ok(tally)
    }

    /// Frees the session. If that fails, the broker evicts it later.
    pub fn close(mut self) {
        let _ = self.connection.call(&FetchRequest {
            session_id: self.session_id,
            session_epoch: CLOSING_EPOCH,
            ..Default::default()
        });
    }

    fn fetch(&mut self) -> Result<FetchResponse, Error> {
        let request = self.next_request();
        let sent = self.connection.send(&request);
        let response = sent
            .and_then(|()| {
                self.connection
                    .receive_into::<FetchRequest>(&mut self.buffer)
            })
            .map_err(|cause| Error::fatal(cause).of(&self.broker))?;
        if response.error_code == ErrorCode::FETCH_SESSION_ID_NOT_FOUND {
            (self.session_id, self.session_epoch) = (0, 0);
            return Ok(response);
        }
        Error::check(response.error_code, None, "fetch")?;
        self.session_id = response.session_id;
        self.session_epoch = match response.session_id {
            0 => 0,
            _ => self.session_epoch.checked_add(1).unwrap_or(1),
        };
        Ok(response)
    }

    fn next_request(&mut self) -> FetchRequest {
        if self.session_id == 0 {
            // Start after the last partition that was served, so that full responses starve none.
            let last = self.advanced.last().copied();
            self.advanced = self.partitions.keys().copied().collect();
            let first = self.advanced.partition_point(|index| Some(*index) <= last);
            self.advanced.rotate_left(first);
        }
        let partitions = Vec::from_iter(self.advanced.drain(..).map(|index| FetchPartition {
            partition: index,
            fetch_offset: self.partitions[&index].position(),
            partition_max_bytes: PARTITION_BYTES_MAX,
            ..Default::default()
        }));
        let topic = (!partitions.is_empty()).then(|| FetchTopic {
            topic: self.topic.clone(),
            partitions,
            ..Default::default()
        });
        FetchRequest {
            max_wait_ms: WAIT_MS,
            min_bytes: 1,
            max_bytes: RESPONSE_BYTES_MAX,
            session_id: self.session_id,
            session_epoch: self.session_epoch,
            topics: Vec::from_iter(topic),
            ..Default::default()
        }
    }
}

impl Cursor {
    fn position(&self) -> i64 {
        self.position.load(Ordering::Relaxed)
    }

    /// The error describes the batch at the new position.
    fn consume(
        &mut self,
        batches: &Bytes,
        expected: &Expected,
        now: Duration,
        tally: &mut Tally,
    ) -> Result<(), &'static str> {
        const CORRUPT: &str = "a corrupt batch";
        for view in batch::batches(batches) {
            let view = match view {
                Ok(view) if view.crc_holds() => view,
                // A response may end within a batch.
                Err(BatchError::Short { .. }) => break,
                Err(BatchError::Magic(_)) => return Err("a batch that is not in format 2"),
                Ok(_) | Err(BatchError::Length(_)) => return Err(CORRUPT),
            };
            let header = &view.header;
            match expected {
                Expected::Produced if let Some(feed) = self.feeds.get_mut(&header.producer_id) => {
                    let scheduled = feed.take(header);
                    let scheduled = scheduled.ok_or("missing, repeated or reordered records")?;
                    tally.latencies.record(now.saturating_sub(scheduled));
                    tally.add(header, now);
                }
                Expected::Stored(_) if !header.is_control() => tally.add(header, now),
                Expected::Produced | Expected::Stored(_) => {}
            }
            self.position
                .store(header.next_offset().0, Ordering::Relaxed);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use trialog_wire::wire::batch::BatchOptions;

    use super::*;
    use crate::perf::payload::Payload;

    /// A batch of two records.
    fn batch_of(producer: i64, mut sequence: i32) -> Vec<u8> {
        let identity = BatchOptions {
            producer_id: ProducerId(producer),
            ..Default::default()
        };
        Payload::new(identity, 16, 8, batch::Compression::None)
            .next_batch(&mut sequence)
            .to_vec()
    }

    /// Producer 1 has scheduled all its batches at 50 µs.
    fn consume(batches: &[Vec<u8>]) -> Result<Tally, &'static str> {
        let (sender, feed) = Feed::open();
        for _ in batches {
            sender.send(Duration::from_micros(50)).unwrap();
        }
        let mut cursor = Cursor {
            feeds: [(ProducerId(1), feed)].into(),
            ..Cursor::default()
        };
        let mut tally = Tally::default();
        cursor.consume(
            &batches.concat().into(),
            &Expected::Produced,
            Duration::from_micros(250),
            &mut tally,
        )?;
        Ok(tally)
    }

    #[test]
    fn only_complete_batches_of_the_run_count() {
        let partial = batch_of(1, 4)[..70].to_vec();
        let tally = consume(&[batch_of(1, 0), batch_of(2, 9), batch_of(1, 2), partial]).unwrap();
        assert_eq!(tally.records, 4);
        assert_eq!(tally.latencies.percentile_ms(100), Some(0.2));
    }

    #[test]
    fn gaps_duplicates_and_corruption_are_errors() {
        let mut corrupt = batch_of(1, 2);
        corrupt[70] ^= 1;
        for second in [batch_of(1, 0), batch_of(1, 4), corrupt] {
            assert!(consume(&[batch_of(1, 0), second]).is_err());
        }
    }
}
