//! An idempotent producer with one connection, which pipelines `acks=all` requests to its partitions in rotation.
//!
//! It never retries: a run with a failover would not measure a steady state.

use std::collections::VecDeque;
use std::sync::mpsc::Sender;
use std::time::Duration;

use trialog_client::producer::new_identity;
use trialog_client::{Client, Connection, Error, TopicPartition};
use trialog_platform as platform;
use trialog_wire::wire::ProduceRequest;
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};

use super::args::Args;
use super::feed::{Feed, Feeds};
use super::payload::Payload;
use super::phase::{Extent, Phase, Tally};

/// A leader recognizes retries of only this many batches of a producer and partition.
const PARTITION_IN_FLIGHT_MAX: usize = 5;
/// The Java producer's `max.request.size`.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// How often a sleeping producer checks whether the phase has stopped.
const SLEEP_MAX: Duration = Duration::from_millis(100);

pub struct Producer {
    broker: String,
    connection: Connection,
    payload: Payload,
    /// Reused. It has one topic.
    request: ProduceRequest,
    /// The next batch goes to the first.
    partitions: VecDeque<Destination>,
    /// The number of batches in each request in flight, oldest first.
    in_flight: VecDeque<usize>,
    in_flight_max: usize,
    request_batches_max: usize,
}

/// A partition of a producer.
struct Destination {
    index: i32,
    next_sequence: i32,
    feed: Sender<Duration>,
}

/// When one producer sends its batches. The batches of all producers are numbered in rotation.
struct Schedule {
    next: u64,
    step: u64,
    end: u64,
    /// The seconds between two numbers, at a fixed rate.
    interval: Option<f64>,
    duration: Duration,
}

impl Producer {
    /// `partitions` is not empty, and `broker` leads them. Adds a feed for each to `feeds`.
    pub fn connect(
        client: &mut Client,
        args: &Args,
        broker: &str,
        partitions: &[TopicPartition],
        feeds: &mut Feeds,
    ) -> Result<Producer, Error> {
        let payload = Payload::new(
            new_identity(client)?,
            args.batch_size,
            args.record_size,
            args.compression,
        );
        let request_batches_max = usize::from(args.batches_per_request)
            .min(REQUEST_BYTES_MAX / payload.header().size())
            .clamp(1, partitions.len());
        // The rotation spreads the batches in flight evenly, so a limit on their total is a limit for each partition.
        let in_flight_max = PARTITION_IN_FLIGHT_MAX * partitions.len() / request_batches_max;
        let destinations = VecDeque::from_iter(partitions.iter().map(|partition| {
            let (sender, feed) = Feed::open();
            let of_partition = feeds.entry(partition.index).or_default();
            of_partition.insert(payload.header().producer_id, feed);
            Destination {
                index: partition.index,
                next_sequence: 0,
                feed: sender,
            }
        }));
        Ok(Producer {
            broker: broker.to_owned(),
            connection: client.open(broker)?,
            payload,
            request: ProduceRequest {
                acks: -1,
                timeout_ms: client.broker_timeout_ms(),
                topic_data: vec![TopicProduceData {
                    name: partitions[0].topic.clone(),
                    ..Default::default()
                }],
                ..Default::default()
            },
            partitions: destinations,
            in_flight: VecDeque::new(),
            in_flight_max: in_flight_max.min(args.in_flight.into()),
            request_batches_max,
        })
    }

    /// Sends the batches of producer `index` of `count`, and returns once all are acknowledged.
    pub fn run(&mut self, phase: &Phase, index: u64, count: u64) -> Result<Tally, Error> {
        // The default slack would add 50 µs to each latency.
        platform::current().minimize_timer_slack();
        let (mut schedule, mut tally) = (self.schedule(phase, index, count), Tally::default());
        while !phase.is_stopped() {
            let now = phase.elapsed();
            let Some(due) = schedule.due(now) else { break };
            if due > now {
                std::thread::sleep(SLEEP_MAX.min(due - now));
                continue;
            }
            if self.connection.is_renewal_due() {
                self.receive_until(0, phase, &mut tally)?;
            }
            self.send(&mut schedule, now)?;
            self.receive_until(self.in_flight_max - 1, phase, &mut tally)?;
        }
        self.receive_until(0, phase, &mut tally)?;
        Ok(tally)
    }

    fn schedule(&self, phase: &Phase, index: u64, count: u64) -> Schedule {
        let batch_bytes = self.payload.header().size() as u64;
        let (end, interval) = match phase.extent {
            Extent::OneBatchEach => (self.partitions.len() as u64 * count, None),
            Extent::Timed { bytes, rate, .. } => (
                bytes.unwrap_or(u64::MAX).div_ceil(batch_bytes),
                rate.map(|rate| batch_bytes as f64 / rate as f64),
            ),
        };
        Schedule {
            next: index,
            step: count,
            end,
            interval,
            duration: phase.duration(),
        }
    }

    /// Sends one request with the batches that are due.
    fn send(&mut self, schedule: &mut Schedule, now: Duration) -> Result<(), Error> {
        let batches = &mut self.request.topic_data[0].partition_data;
        batches.clear();
        while batches.len() < self.request_batches_max
            && let Some(due) = schedule.due(now).filter(|due| *due <= now)
        {
            let destination = &mut self.partitions[0];
            // A run without fetchers has dropped the feeds.
            let _ = destination.feed.send(due);
            batches.push(PartitionProduceData {
                index: destination.index,
                records: Some(self.payload.next_batch(&mut destination.next_sequence)),
                ..Default::default()
            });
            self.partitions.rotate_left(1);
            schedule.next += schedule.step;
        }
        self.in_flight.push_back(batches.len());
        self.connection
            .send(&self.request)
            .map_err(|cause| Error::fatal(cause).of(&self.broker))
    }

    /// Reads responses until at most `remaining` requests are in flight.
    fn receive_until(
        &mut self,
        remaining: usize,
        phase: &Phase,
        tally: &mut Tally,
    ) -> Result<(), Error> {
        while self.in_flight.len() > remaining {
            let response = self.connection.receive::<ProduceRequest>();
            let mut response = response.map_err(|cause| Error::fatal(cause).of(&self.broker))?;
            let topic = response.responses.pop().unwrap_or_default();
            if self.in_flight.pop_front() != Some(topic.partition_responses.len()) {
                return Err(Error::omitted("a partition"));
            }
            let now = phase.elapsed();
            for result in &topic.partition_responses {
                Error::check(
                    result.error_code,
                    result.error_message.as_ref(),
                    format_args!("produce to {}-{}", topic.name, result.index),
                )?;
                tally.add(self.payload.header(), now);
            }
        }
        Ok(())
    }
}

impl Schedule {
    /// The scheduled time of the next batch, or `None` after the last one.
    ///
    /// Dropping late batches would hide a stall from the latencies, so they are sent for up to twice the duration.
    fn due(&self, now: Duration) -> Option<Duration> {
        let due = self.interval.map_or(now, |seconds| {
            Duration::from_secs_f64(seconds * self.next as f64)
        });
        (self.next < self.end && due < self.duration && now / 2 < self.duration).then_some(due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_batch_keeps_its_scheduled_time() {
        let seconds = Duration::from_secs;
        let mut schedule = Schedule {
            next: 6,
            step: 2,
            end: u64::MAX,
            interval: Some(0.5),
            duration: seconds(4),
        };
        assert_eq!(schedule.due(seconds(1)), Some(seconds(3)));
        assert_eq!(schedule.due(seconds(7)), Some(seconds(3)));
        assert_eq!(schedule.due(seconds(8)), None);
        schedule.next = 8;
        assert_eq!(schedule.due(seconds(1)), None);
    }
}
