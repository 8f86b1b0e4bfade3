//! Fetches every batch below the high watermark from a source, with markers and aborted records.
//!
//! It is an ordinary consumer without a group. Each fetch names the topic id and the leader epoch,
//! so no record of a recreated topic, or of another leader's history, is taken unnoticed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use trialog_client::offsets::{EARLIEST, LATEST};
use trialog_client::{Client, Connection, Error, Result, TopicPartition, address, by_topic};
use trialog_core::ids::Uuid;
use trialog_core::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_core::wire::fetch_response::PartitionData;
use trialog_core::wire::{ApiKey, ErrorCode, FetchRequest, FetchResponse, Str};
use trialog_cursor::{Cursor, Removals, Run, Stop};

use crate::topics;

/// The responses of all leaders share this, which bounds the memory.
const POLL_BYTES: usize = 16 << 20;
const POLL_BYTES_MIN: usize = 256 << 10;
const PARTITION_BYTES: i32 = 4 << 20;
const IDLE_WAIT_MS: i32 = 200;
/// Before KAFKA-15776, a read from tiered storage must complete within the wait of its fetch.
const BACKLOG_WAIT_MS: i32 = 2000;
/// A poll that returns less takes at least [`SMALL_POLL_DURATION`], so that records accumulate.
const SMALL_POLL_BYTES: u64 = 256 << 10;
const SMALL_POLL_DURATION: Duration = Duration::from_millis(50);
const METADATA_INTERVAL: Duration = Duration::from_millis(250);
/// The first version of Fetch that has `last_fetched_epoch`. KIP-595.
const LAST_EPOCH_VERSION: i16 = 12;
/// The first version of Fetch that names topics by id. KIP-516.
const TOPIC_IDS_VERSION: i16 = 13;

/// A partition to read.
pub struct Reading<'a> {
    pub topic_id: &'a str,
    pub cursor: &'a mut Cursor,
    pub removals: Removals,
}

pub type Readings<'a> = BTreeMap<TopicPartition, Reading<'a>>;

/// The result of a poll. The cursors have already passed the runs.
#[derive(Default)]
pub struct Polled {
    pub runs: BTreeMap<TopicPartition, Run>,
    pub stops: BTreeMap<TopicPartition, Stop>,
    /// The partitions with these errors are tried again by the next poll.
    pub errors: Vec<Error>,
    pub bytes: u64,
    out_of_range: Vec<TopicPartition>,
    is_throttled: bool,
}

pub struct Reader {
    client: Client,
    routes: BTreeMap<TopicPartition, Route>,
    /// When to read the metadata again, if the last poll had an error.
    refresh_at: Option<Instant>,
    polls: u64,
    /// It shrinks on a slow link, where a full response would exceed the timeout.
    poll_bytes: usize,
    is_idle: bool,
}

#[derive(Default)]
struct Route {
    topic_id: String,
    leader: Option<String>,
    leader_epoch: i32,
    /// The last poll that returned batches. The partition that has waited longest goes first.
    served: u64,
    /// Since when the leader has returned nothing, although it has more records.
    starved_since: Option<Instant>,
}

impl Reader {
    pub fn new(client: &Client) -> Reader {
        Reader {
            client: client.duplicate(),
            routes: BTreeMap::new(),
            refresh_at: None,
            polls: 0,
            poll_bytes: POLL_BYTES,
            is_idle: false,
        }
    }

    /// Fetches once from each leader.
    pub fn poll(&mut self, mut readings: Readings) -> Polled {
        let started = Instant::now();
        let mut polled = Polled::default();
        self.polls += 1;
        if self.refresh_at.take_if(|at| *at <= started).is_some() || self.routes.is_empty() {
            polled.errors.extend(
                self.refresh_routes(&mut readings)
                    .err()
                    .map(|error| error.of("at the source,")),
            );
        }
        let by_leader = self.by_leader(&readings, &mut polled);
        let max_bytes = (self.poll_bytes / by_leader.len().max(1)) as i32;
        let requests = Vec::from_iter(by_leader.iter().map(|(leader, partitions)| {
            let mut request = self.request(partitions, &readings, max_bytes);
            self.client
                .with_connection(leader, |connection| send(connection, &mut request))
                .map(|()| request)
        }));
        for ((leader, partitions), request) in by_leader.iter().zip(requests) {
            let result = request.and_then(|request| {
                let response = self
                    .client
                    .with_connection(leader, Connection::receive::<FetchRequest>)?;
                self.take_response(&request, response, &mut readings, &mut polled)
            });
            // A broker that returns from a snapshot of its disk can have the same leader epoch.
            for partition in partitions.iter().filter(|_| result.is_err()) {
                readings
                    .get_mut(partition)
                    .expect("it was requested")
                    .cursor
                    .on_leader_change();
            }
            polled
                .errors
                .extend(result.err().map(|error| error.of("at the source,")));
        }
        self.explain_out_of_range(&mut readings, &mut polled);
        self.report_starved(&readings, &mut polled);
        if !polled.errors.is_empty() {
            self.refresh_at.get_or_insert(started + METADATA_INTERVAL);
        }
        let is_slow = started.elapsed() > self.client.timeout() / 6;
        let poll_bytes = if is_slow {
            self.poll_bytes / 2
        } else {
            self.poll_bytes + POLL_BYTES_MIN
        };
        self.poll_bytes = poll_bytes.clamp(POLL_BYTES_MIN, POLL_BYTES);
        self.is_idle = polled.runs.is_empty();
        if polled.bytes < SMALL_POLL_BYTES {
            std::thread::sleep(SMALL_POLL_DURATION.saturating_sub(started.elapsed()));
        }
        polled
    }

    fn refresh_routes(&mut self, readings: &mut Readings) -> Result<()> {
        self.routes
            .retain(|partition, _| readings.contains_key(partition));
        let names = BTreeSet::from_iter(readings.keys().map(|partition| partition.topic.clone()));
        if names.is_empty() {
            return Ok(());
        }
        self.client.reset_routes();
        let metadata = self.client.metadata(Some(&Vec::from_iter(names)), false)?;
        let brokers = metadata.brokers.iter();
        let brokers = BTreeMap::from_iter(
            brokers.map(|broker| (broker.node_id, address(&broker.host, broker.port))),
        );
        for topic in metadata.topics {
            let (name, topic_id) = (
                topic.name.unwrap_or_default().detached(),
                topic.topic_id.to_string(),
            );
            for state in topic.partitions {
                let partition = TopicPartition::new(&name, state.partition_index);
                let Some(reading) = readings.get_mut(&partition) else {
                    continue;
                };
                let route = self.routes.entry(partition).or_default();
                // An isolated broker may still take itself for the leader, and its log for complete.
                let is_stale = topic.topic_id != Uuid::ZERO
                    && route.topic_id == topic_id
                    && state.leader_epoch < route.leader_epoch;
                let leader = brokers.get(&state.leader_id).cloned();
                if is_stale {
                    continue;
                }
                if route.leader != leader || route.leader_epoch != state.leader_epoch {
                    reading.cursor.on_leader_change();
                }
                route.topic_id.clone_from(&topic_id);
                route.leader = leader;
                route.leader_epoch = state.leader_epoch;
            }
        }
        Ok(())
    }

    fn by_leader(
        &self,
        readings: &Readings,
        polled: &mut Polled,
    ) -> BTreeMap<String, Vec<TopicPartition>> {
        let mut by_leader: BTreeMap<String, Vec<TopicPartition>> = BTreeMap::new();
        for (partition, reading) in readings {
            let route = self
                .routes
                .get(partition)
                .filter(|route| route.topic_id == reading.topic_id);
            match route.and_then(|route| route.leader.clone()) {
                Some(leader) => by_leader.entry(leader).or_default().push(partition.clone()),
                None => polled.errors.push(Error::retriable(format_args!(
                    "{partition} has no leader at the source"
                ))),
            }
        }
        for partitions in by_leader.values_mut() {
            partitions.sort_by_cached_key(|partition| self.routes[partition].served);
        }
        by_leader
    }

    fn request(
        &self,
        partitions: &[TopicPartition],
        readings: &Readings,
        max_bytes: i32,
    ) -> FetchRequest {
        let entry = |partition: &TopicPartition| {
            let cursor = &readings[partition].cursor;
            FetchPartition {
                partition: partition.index,
                current_leader_epoch: self.routes[partition].leader_epoch,
                fetch_offset: cursor.fetch_offset(),
                last_fetched_epoch: cursor.last_epoch().unwrap_or(-1),
                partition_max_bytes: PARTITION_BYTES,
                ..Default::default()
            }
        };
        let topic = |topic: Str, partitions: Vec<FetchPartition>| {
            let reading = &readings[&TopicPartition::new(&topic, partitions[0].partition)];
            FetchTopic {
                topic,
                topic_id: reading.topic_id.parse().unwrap_or(Uuid::ZERO),
                partitions,
                ..Default::default()
            }
        };
        let max_wait_ms = if partitions
            .iter()
            .any(|partition| self.routes[partition].starved_since.is_some())
        {
            BACKLOG_WAIT_MS.min(self.client.broker_timeout_ms())
        } else if self.is_idle {
            IDLE_WAIT_MS
        } else {
            0
        };
        FetchRequest {
            max_wait_ms,
            min_bytes: 1,
            max_bytes,
            topics: by_topic(partitions, entry, topic),
            ..Default::default()
        }
    }

    fn take_response(
        &mut self,
        request: &FetchRequest,
        response: FetchResponse,
        readings: &mut Readings,
        polled: &mut Polled,
    ) -> Result<()> {
        Error::check(response.error_code, None, "fetch")?;
        polled.is_throttled |= response.throttle_time_ms > 0;
        let names = BTreeMap::from_iter(
            request
                .topics
                .iter()
                .map(|topic| (topic.topic_id, &topic.topic)),
        );
        for topic in response.responses {
            let by_id = names
                .get(&topic.topic_id)
                .filter(|_| topic.topic.is_empty());
            // A name from the response would keep the entire frame in memory.
            let name = by_id.map_or_else(|| topic.topic.detached(), |name| (*name).clone());
            for data in topic.partitions {
                let partition = TopicPartition::new(&name, data.partition_index);
                if let Some(reading) = readings.get_mut(&partition)
                    && !polled.runs.contains_key(&partition)
                {
                    self.take_partition(partition, reading, data, polled);
                }
            }
        }
        Ok(())
    }

    fn take_partition(
        &mut self,
        partition: TopicPartition,
        reading: &mut Reading,
        data: PartitionData,
        polled: &mut Polled,
    ) {
        if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            return polled.out_of_range.push(partition);
        }
        // The epochs of a cluster that was rolled back are lower than the known ones.
        if data.error_code == ErrorCode::UNKNOWN_LEADER_EPOCH {
            self.routes.remove(&partition);
        }
        if let Err(error) = Error::check(
            data.error_code,
            None,
            format_args!("fetch {partition} from the source"),
        ) {
            // Without topic ids, this may be all that shows of a recreated topic.
            reading.cursor.on_leader_change();
            return polled.errors.push(self.client.explain(error));
        }
        let block = data.records.unwrap_or_default().to_bytes();
        let advanced = match data.diverging_epoch.end_offset {
            ..0 => reading
                .cursor
                .advance(&block, data.high_watermark, reading.removals),
            end => Err(Stop::Truncated {
                offset: end.min(reading.cursor.end().saturating_sub(1)),
            }),
        };
        let route = self.routes.entry(partition.clone()).or_default();
        let is_starved = advanced == Ok(None) && reading.cursor.position() < data.high_watermark;
        route.starved_since = is_starved.then(|| route.starved_since.unwrap_or_else(Instant::now));
        match advanced {
            Ok(None) => {}
            Ok(Some(run)) => {
                route.served = self.polls;
                polled.bytes += run.batches.len() as u64;
                polled.runs.insert(partition, run);
            }
            Err(stop) => drop(polled.stops.insert(partition, stop)),
        }
    }

    /// A partition waits its turn in full or throttled responses, but should not in others.
    fn report_starved(&self, readings: &Readings, polled: &mut Polled) {
        if polled.is_throttled || polled.bytes >= (self.poll_bytes / 16) as u64 {
            return;
        }
        for (partition, route) in &self.routes {
            if route
                .starved_since
                .is_some_and(|since| since.elapsed() > self.client.timeout())
                && let Some(reading) = readings.get(partition)
            {
                polled.errors.push(Error::retriable(format_args!("the source returns nothing at offset {} of {partition}, which is below its end", reading.cursor.position())));
            }
        }
    }

    fn explain_out_of_range(&mut self, readings: &mut Readings, polled: &mut Polled) {
        let partitions = std::mem::take(&mut polled.out_of_range);
        let starts = topics::available(&mut self.client, &partitions, EARLIEST);
        let ends = topics::available(&mut self.client, &partitions, LATEST);
        for partition in partitions {
            if let (Some(start), Some(end)) = (starts.get(&partition), ends.get(&partition))
                && let Some(reading) = readings.get_mut(&partition)
                && let Err(stop) = reading.cursor.on_out_of_range(*start, *end)
            {
                polled.stops.insert(partition, stop);
            } else {
                polled.errors.push(Error::retriable(format_args!(
                    "the source rejects the fetch offset of {partition}"
                )));
            }
        }
    }
}

fn send(
    connection: &mut Connection,
    request: &mut FetchRequest,
) -> std::result::Result<(), String> {
    if connection.version(ApiKey::Fetch) < Some(LAST_EPOCH_VERSION) {
        let partitions = request
            .topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions);
        partitions.for_each(|partition| partition.last_fetched_epoch = -1);
    }
    let has_ids = request
        .topics
        .iter()
        .all(|topic| topic.topic_id != Uuid::ZERO);
    if has_ids && connection.supports_version(ApiKey::Fetch, TOPIC_IDS_VERSION) {
        connection.send_version(request, TOPIC_IDS_VERSION)
    } else {
        connection.send(request)
    }
}
