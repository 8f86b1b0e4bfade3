//! Fetches every batch below the high watermark from a source, with markers and aborted records.
//!
//! It is an ordinary consumer without a group. Each fetch names the topic id and the leader epoch,
//! so no record of a recreated topic, or of another leader's history, is taken unnoticed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use trialog_client::offsets::{self, EARLIEST, LATEST};
use trialog_client::{Client, Connection, Error, Result, TopicPartition, by_topic};
use trialog_transfer_core::io::{Fetch, Fetched, Leader, Response};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::fetch_response::PartitionData;
use trialog_wire::wire::{ApiKey, ErrorCode, FetchRequest, Str, batch};

use crate::lanes::Lanes;
use crate::router::Router;
use crate::{core_error, now_ms};

/// The longest that a caller should park between two polls.
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The responses of all leaders share this, which bounds the memory.
const POLL_BYTES: usize = 16 << 20;
const PARTITION_BYTES: i32 = 4 << 20;
const IDLE_WAIT: Duration = Duration::from_millis(200);
const IDLE_TIME_MIN: Duration = Duration::from_millis(1);
/// Before KAFKA-15776, a read from tiered storage must complete within the wait of its fetch.
const BACKLOG_WAIT_MS: i32 = 2000;
/// After a response with less, a lane pauses for [`POLL_INTERVAL`], so that records accumulate.
const SMALL_BYTES: usize = 256 << 10;
/// A leader that has not responded for this long may have been replaced.
const DOUBT_AFTER: Duration = Duration::from_secs(3);
/// The first version of Fetch that has `last_fetched_epoch`. KIP-595.
const LAST_EPOCH_VERSION: i16 = 12;
/// The first version of Fetch that names topics by id. KIP-516.
const TOPIC_IDS_VERSION: i16 = 13;

pub struct Reader {
    router: Router,
    lanes: Lanes<Lane, Round>,
    /// When each leader got its last request.
    sent_at: BTreeMap<String, Instant>,
    /// When to report the partitions without a leader again.
    report_at: Instant,
}

/// The results of one request.
#[derive(Default)]
struct Round {
    fetched: Vec<Fetched>,
    /// Their known leader epochs are too high, as after a rollback of the cluster.
    rolled_back: Vec<TopicPartition>,
}

/// The state of the fetches from one leader.
struct Lane {
    client: Client,
    address: String,
    requests: u64,
    /// The last request that returned batches. The partition that has waited longest goes first.
    served: BTreeMap<TopicPartition, u64>,
    /// Since when the leader has returned nothing, although it has more records.
    starved_since: BTreeMap<TopicPartition, Instant>,
    /// When each partition has returned a part of a backlog, unless it has been fetched again since.
    backlog_at: BTreeMap<TopicPartition, Instant>,
    /// It shrinks on a slow link, where a full response would exceed the timeout.
    max_bytes: usize,
    is_idle: bool,
    ready_at: Instant,
}

impl Reader {
    pub fn new(client: &Client) -> Reader {
        Reader {
            router: Router::new(client),
            lanes: Lanes::new(),
            sent_at: BTreeMap::new(),
            report_at: Instant::now(),
        }
    }

    /// The results that have arrived. The caller takes them before it creates new fetches.
    pub fn receive(&mut self) -> Vec<Fetched> {
        let mut all = Vec::new();
        for Round {
            fetched,
            rolled_back,
        } in self.lanes.finished()
        {
            rolled_back
                .iter()
                .for_each(|partition| self.router.forget(partition));
            for failed in fetched.iter().filter(|fetched| fetched.result.is_err()) {
                self.router.doubt(&failed.fetch.partition);
            }
            all.extend(fetched);
        }
        all
    }

    /// Sends the fetches whose leaders are idle. Returns those that fail for want of a leader.
    pub fn send(&mut self, fetches: Vec<Fetch>) -> Vec<Fetched> {
        self.router.refresh();
        let is_reporting = Instant::now() >= self.report_at;
        let (mut by_leader, mut failed) =
            (BTreeMap::<String, Vec<(Fetch, Leader)>>::new(), Vec::new());
        for fetch in fetches {
            match self.router.route(&fetch.partition, Some(fetch.topic_id)) {
                Ok(Some((address, leader))) => by_leader
                    .entry(address.to_owned())
                    .or_default()
                    .push((fetch, leader)),
                Err(error) if is_reporting => failed.push(fetched(
                    fetch,
                    Leader::default(),
                    Err(error.of("at the source,")),
                )),
                Ok(None) | Err(_) => {}
            }
        }
        if is_reporting {
            self.report_at = Instant::now() + POLL_INTERVAL;
        }
        let share = POLL_BYTES / by_leader.len().max(1);
        for (address, fetches) in by_leader {
            if !self.lanes.is_busy(&address) {
                self.sent_at.insert(address.clone(), Instant::now());
                let new = || Lane::new(&self.router.client, &address);
                self.lanes
                    .start(&address, new, move |lane| lane.fetch(fetches, share));
            } else if self.sent_at[&address].elapsed() >= DOUBT_AFTER {
                fetches
                    .iter()
                    .for_each(|(fetch, _)| self.router.doubt(&fetch.partition));
            }
        }
        self.router.refresh();
        failed
    }
}

impl Lane {
    fn new(client: &Client, address: &str) -> Lane {
        Lane {
            client: client.duplicate(),
            address: address.to_owned(),
            requests: 0,
            served: BTreeMap::new(),
            starved_since: BTreeMap::new(),
            backlog_at: BTreeMap::new(),
            max_bytes: POLL_BYTES,
            is_idle: false,
            ready_at: Instant::now(),
        }
    }

    fn fetch(&mut self, mut fetches: Vec<(Fetch, Leader)>, share: usize) -> Round {
        std::thread::sleep(self.ready_at.saturating_duration_since(Instant::now()));
        let started = Instant::now();
        self.requests += 1;
        self.max_bytes = self.max_bytes.min(share).max(SMALL_BYTES);
        fetches.sort_by_cached_key(|(fetch, _)| self.served.get(&fetch.partition).copied());
        for (fetch, _) in &fetches {
            self.backlog_at.remove(&fetch.partition);
        }
        let response = self.call(&fetches);
        let is_slow = started.elapsed() > self.client.timeout() / 6;
        let (mut partitions, throttle) = match &response {
            Ok((partitions, throttle)) => (partitions.clone(), *throttle),
            Err(_) => (BTreeMap::new(), Duration::ZERO),
        };
        let sizes = partitions
            .values()
            .filter_map(|data| Some(data.records.as_ref()?.len()));
        let bytes: usize = sizes.sum();
        // A partition waits its turn in full or throttled responses, but should not in others.
        let has_room = throttle.is_zero() && bytes < self.max_bytes / 16;
        let (mut round, mut out_of_range) = (Round::default(), Vec::new());
        let mut starved_since = std::mem::take(&mut self.starved_since);
        for (fetch, leader) in fetches {
            let result = match (&response, partitions.remove(&fetch.partition)) {
                (Err(error), _) => Err(Error {
                    is_retriable: error.is_retriable,
                    ..Error::fatal(&error.message)
                }),
                (Ok(_), None) => continue,
                (Ok(_), Some(data)) if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE => {
                    out_of_range.push((fetch, leader));
                    continue;
                }
                (Ok(_), Some(data)) => {
                    let is_rolled_back = data.error_code == ErrorCode::UNKNOWN_LEADER_EPOCH;
                    round
                        .rolled_back
                        .extend(is_rolled_back.then(|| fetch.partition.clone()));
                    let since = starved_since.remove(&fetch.partition);
                    self.take(&fetch, data, since, has_room)
                }
            };
            round.fetched.push(fetched(fetch, leader, result));
        }
        round
            .fetched
            .extend(self.explain_out_of_range(out_of_range));
        self.max_bytes = if is_slow {
            self.max_bytes / 2
        } else {
            self.max_bytes + SMALL_BYTES
        };
        self.is_idle = bytes == 0;
        let pause = if bytes < SMALL_BYTES {
            self.idle_time(POLL_INTERVAL)
        } else {
            Duration::ZERO
        };
        // KIP-219: a throttled client waits, or its next request would time out.
        self.ready_at = (started + pause).max(Instant::now() + throttle);
        round
    }

    /// How long to wait for new records, which is `usual` unless a backlog will soon need the lane.
    ///
    /// While the caller stores a block of one partition, it fetches only the other partitions. If
    /// those are at their ends, a full wait would delay each block of the backlog by 250 ms. The
    /// wait grows with the time, because the caller may never fetch that partition again.
    fn idle_time(&self, usual: Duration) -> Duration {
        let latest = self.backlog_at.values().max();
        latest.map_or(usual, |at| (at.elapsed() / 4).clamp(IDLE_TIME_MIN, usual))
    }

    fn call(
        &mut self,
        fetches: &[(Fetch, Leader)],
    ) -> Result<(BTreeMap<TopicPartition, PartitionData>, Duration)> {
        let by_partition =
            BTreeMap::from_iter(fetches.iter().map(|entry| (&entry.0.partition, entry)));
        let entry = |partition: &TopicPartition| {
            let (fetch, leader) = by_partition[partition];
            FetchPartition {
                partition: partition.index,
                current_leader_epoch: leader.epoch,
                fetch_offset: fetch.offset,
                last_fetched_epoch: fetch.last_epoch.unwrap_or(-1),
                partition_max_bytes: PARTITION_BYTES,
                ..Default::default()
            }
        };
        let topic = |topic: Str, partitions: Vec<FetchPartition>| FetchTopic {
            topic_id: by_partition[&TopicPartition::new(&topic, partitions[0].partition)]
                .0
                .topic_id,
            topic,
            partitions,
            ..Default::default()
        };
        let mut request = FetchRequest {
            max_wait_ms: match (self.starved_since.is_empty(), self.is_idle) {
                (false, _) => BACKLOG_WAIT_MS.min(self.client.broker_timeout_ms()),
                (true, true) => self.idle_time(IDLE_WAIT).as_millis() as i32,
                (true, false) => 0,
            },
            min_bytes: 1,
            max_bytes: self.max_bytes as i32,
            topics: by_topic(
                fetches.iter().map(|(fetch, _)| &fetch.partition),
                entry,
                topic,
            ),
            ..Default::default()
        };
        let response = self.client.with_connection(&self.address, |connection| {
            send(connection, &mut request)?;
            connection.receive::<FetchRequest>()
        });
        let response = response.map_err(|error| error.of("at the source,"))?;
        Error::check(response.error_code, None, "fetch from the source")?;
        let names = BTreeMap::from_iter(
            request
                .topics
                .iter()
                .map(|topic| (topic.topic_id, &topic.topic)),
        );
        let mut partitions = BTreeMap::new();
        for topic in response.responses {
            let by_id = names
                .get(&topic.topic_id)
                .filter(|_| topic.topic.is_empty());
            let name = by_id.map_or(&topic.topic, |name| *name);
            let results = topic.partitions.into_iter();
            partitions.extend(
                results.map(|data| (TopicPartition::new(name, data.partition_index), data)),
            );
        }
        let throttle_ms = u64::try_from(response.throttle_time_ms).unwrap_or(0);
        Ok((
            partitions,
            Duration::from_millis(throttle_ms).min(self.client.timeout() * 10),
        ))
    }

    fn take(
        &mut self,
        fetch: &Fetch,
        data: PartitionData,
        starved_since: Option<Instant>,
        has_room: bool,
    ) -> Result<Response> {
        let partition = &fetch.partition;
        Error::check(
            data.error_code,
            None,
            format_args!("fetch {partition} from the source"),
        )
        .map_err(|error| self.client.explain(error))?;
        if data.diverging_epoch.end_offset >= 0 {
            return Ok(Response::Diverged {
                end: data.diverging_epoch.end_offset,
            });
        }
        let mut block = data.records.unwrap_or_default().to_bytes();
        if block.len() < SMALL_BYTES {
            // A small slice would keep the entire response in memory.
            block = Bytes::copy_from_slice(&block);
        } else if (batch::batches(&block).map_while(|batch| batch.ok()).last())
            .is_some_and(|last| last.header.next_offset().0 < data.high_watermark)
        {
            self.backlog_at.insert(partition.clone(), Instant::now());
        }
        if !block.is_empty() {
            self.served.insert(partition.clone(), self.requests);
        } else if fetch.offset < data.high_watermark {
            let since = starved_since.unwrap_or_else(Instant::now);
            self.starved_since.insert(partition.clone(), since);
            if has_room && since.elapsed() > self.client.timeout() {
                return Err(Error::fatal(format_args!(
                    "the source returns nothing at offset {} of {partition}, which is below its end",
                    fetch.offset
                )));
            }
        }
        Ok(Response::Records {
            block,
            high_watermark: data.high_watermark,
        })
    }

    fn explain_out_of_range(&mut self, fetches: Vec<(Fetch, Leader)>) -> Vec<Fetched> {
        let partitions = Vec::from_iter(fetches.iter().map(|(fetch, _)| fetch.partition.clone()));
        let [starts, ends] = [EARLIEST, LATEST]
            .map(|timestamp| offsets::list_each(&mut self.client, &partitions, timestamp));
        let results = fetches.into_iter().zip(starts.into_iter().zip(ends));
        let results = results.map(|((fetch, leader), (start, end))| {
            let response = start.and_then(|start| {
                Ok(Response::OutOfRange {
                    start,
                    high_watermark: end?,
                })
            });
            fetched(fetch, leader, response)
        });
        results.collect()
    }
}

fn fetched(fetch: Fetch, leader: Leader, result: Result<Response>) -> Fetched {
    Fetched {
        fetch,
        leader,
        received_ms: now_ms(),
        result: result.map_err(core_error),
    }
}

/// Fetches the batches of one partition from `offset` on, with retries.
pub fn fetch_one(
    client: &mut Client,
    partition: &TopicPartition,
    topic_id: Uuid,
    offset: i64,
) -> Result<Response> {
    client.retry(|client| {
        let mut routes = client.route(vec![partition.clone()])?;
        let Some((address, _)) = routes.by_leader.pop_first() else {
            return Err(routes.error.unwrap_or_else(|| Error::omitted(partition)));
        };
        let fetch = Fetch {
            partition: partition.clone(),
            topic_id,
            offset,
            last_epoch: None,
            created_ms: 0,
            survey: 0,
        };
        let mut lane = Lane::new(client, &address);
        lane.starved_since.insert(partition.clone(), Instant::now());
        std::mem::swap(&mut lane.client, client);
        let fetched = lane
            .fetch(vec![(fetch, Leader { id: -1, epoch: -1 })], POLL_BYTES)
            .fetched
            .pop();
        std::mem::swap(&mut lane.client, client);
        fetched
            .ok_or_else(|| Error::omitted(partition))?
            .result
            .map_err(crate::client_error)
    })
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
