//! Keeps the catalog up to date. Every broker reads all partitions of the metadata topic, as an ordinary consumer of their leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::collect::map_of;
use trialog_base::config::Config;
use trialog_base::config::tiering::METADATA_TOPIC;
use trialog_base::io::Component;
use trialog_base::mutate;
use trialog_base::peer::{Peers, Reply, SetupTimeout};
use trialog_base::time::Instant;
use trialog_wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::ids::{NodeId, Offset, Uuid};
use trialog_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::{ErrorCode, FetchRequest, ListOffsetsRequest};

use crate::catalog::{Catalog, PartitionKey};
use crate::context::Context;
use crate::feed::Feed;
use crate::instrumentation::Mutant;

const WAIT_MAX: Duration = Duration::from_millis(500);

/// The ListOffsets timestamp for the log start offset.
const EARLIEST: i64 = -2;
/// The ListOffsets timestamp for the high watermark.
const LATEST: i64 = -1;

/// A request to a leader of the metadata topic.
#[derive(Clone, Debug)]
pub enum InFlight {
    /// When it was sent, and the offset and leader epoch of each partition.
    Fetch(Instant, BTreeMap<usize, (Offset, i32)>),
    /// When it was sent, and the leader epoch of each partition.
    Latest(Instant, BTreeMap<usize, i32>),
    LogStart(usize),
}

#[derive(Clone, Debug)]
pub struct Consumer {
    pub catalog: Catalog,
    pub peers: Peers<InFlight>,
    /// The id of the metadata topic; zero while there is none.
    pub topic: Uuid,
    feeds: Vec<Feed>,
    /// The leaders with a request in flight.
    busy: BTreeSet<NodeId>,
}

impl Consumer {
    pub fn new(config: &Config) -> Consumer {
        let client_id = format!("broker-{}-remote-metadata", config.node_id());
        Consumer {
            catalog: Catalog::default(),
            peers: Peers::new(Component::Remote, client_id, SetupTimeout::of(config))
                .with_login(config.channel_mechanism(Component::Remote.channel())),
            topic: Uuid::ZERO,
            feeds: Vec::new(),
            busy: BTreeSet::new(),
        }
    }

    /// The partition of the metadata topic for `key`, if the catalog lacks nothing of it that is older than one request timeout.
    /// Decisions need this. Reads do not: an outdated catalog only makes them fail.
    pub fn current_shard(&self, ctx: &Context, key: PartitionKey) -> Option<usize> {
        let known = self.catalog.logs.get(&key).map(|log| log.shard);
        let shard = known.or_else(|| crate::records::shard_of(key, self.feeds.len()))?;
        self.is_current(ctx, shard).then_some(shard)
    }

    pub fn is_current(&self, ctx: &Context, shard: usize) -> bool {
        self.feeds
            .get(shard)
            .is_some_and(|feed| is_current(ctx, feed))
    }

    /// The catalog has everything that was committed to `shard` at this time.
    pub fn replayed_at(&self, shard: usize) -> Option<Instant> {
        self.feeds.get(shard)?.current_at
    }

    pub fn offsets(&self) -> impl Iterator<Item = Offset> {
        self.feeds.iter().map(|feed| feed.next)
    }

    pub fn lagging(&self, ctx: &Context) -> usize {
        self.feeds
            .iter()
            .filter(|feed| !is_current(ctx, feed))
            .count()
    }

    /// Returns the partitions whose segments have changed.
    pub fn poll(&mut self, ctx: &mut Context) -> BTreeSet<PartitionKey> {
        let topic = ctx.logs.image.topics.by_name(METADATA_TOPIC);
        let (id, count) = topic.map_or((Uuid::ZERO, 0), |topic| (topic.id, topic.partitions.len()));
        if std::mem::replace(&mut self.topic, id) != id {
            (self.catalog, self.feeds) = Default::default();
            self.peers.forget(ctx.cx, |_| true);
        }
        self.feeds.resize_with(count, Feed::default);
        while let Some(reply) = self.peers.next_reply() {
            self.busy.remove(&reply.from);
            self.on_reply(ctx, reply);
        }
        let mut changed = BTreeSet::new();
        let mut by_leader: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (shard, state) in topic
            .into_iter()
            .flat_map(|topic| topic.partitions.values())
            .enumerate()
        {
            let feed = &mut self.feeds[shard];
            feed.poll(ctx, &mut self.catalog, (id, shard), &mut changed);
            if state.leader.0 != ctx.logs.config.node_id()
                && !self.busy.contains(&state.leader)
                && ctx.has_reached(feed.retry_at)
            {
                by_leader.entry(state.leader).or_default().push(shard);
            }
        }
        for (leader, shards) in by_leader {
            // A long poll without one of the partitions would delay that one.
            if shards.iter().all(|shard| self.feeds[*shard].is_idle()) {
                self.send(ctx, leader, &shards);
            }
        }
        changed
    }

    fn send(&mut self, ctx: &mut Context, leader: NodeId, shards: &[usize]) {
        let (listener, broker) = (
            ctx.logs.config.inter_broker_listener(),
            ctx.logs.image.brokers.get(&leader.0),
        );
        let Some(address) = broker.and_then(|broker| {
            broker
                .end_points
                .iter()
                .find(|address| address.name.as_str() == listener)
        }) else {
            return;
        };
        self.peers
            .set_address(ctx.cx, leader, &address.host, address.port);
        self.busy.insert(leader);
        let timeout = ctx.timeout().max(10 * WAIT_MAX);
        if let Some(&shard) = shards
            .iter()
            .find(|shard| self.feeds[**shard].is_out_of_range)
        {
            let partitions = vec![ListOffsetsPartition {
                partition_index: shard as i32,
                timestamp: EARLIEST,
                ..Default::default()
            }];
            let request = list_offsets(partitions);
            return self
                .peers
                .send(ctx.cx, leader, request, timeout, InFlight::LogStart(shard));
        }
        let epoch_of = |shard: usize| {
            let state = ctx.logs.image.topics.partition(self.topic, shard as i32);
            state.map_or(-1, |state| state.leader_epoch.0)
        };
        let mut unconfirmed = BTreeMap::new();
        for &shard in shards {
            if std::mem::take(&mut self.feeds[shard].needs_confirmation) {
                unconfirmed.insert(shard, epoch_of(shard));
            }
        }
        if !unconfirmed.is_empty() {
            let partitions = unconfirmed
                .iter()
                .map(|(shard, epoch)| ListOffsetsPartition {
                    partition_index: *shard as i32,
                    current_leader_epoch: *epoch,
                    timestamp: LATEST,
                    ..Default::default()
                });
            let request = list_offsets(partitions.collect());
            let waiter = InFlight::Latest(ctx.now(), unconfirmed);
            return self.peers.send(ctx.cx, leader, request, timeout, waiter);
        }
        let offsets = map_of(
            shards
                .iter()
                .map(|&shard| (shard, (self.feeds[shard].next, epoch_of(shard)))),
        );
        let partitions = offsets
            .iter()
            .map(|(shard, (offset, epoch))| FetchPartition {
                partition: *shard as i32,
                fetch_offset: offset.0,
                current_leader_epoch: *epoch,
                partition_max_bytes: crate::feed::READ_BYTES.cast_signed(),
                ..Default::default()
            });
        let request = FetchRequest {
            max_wait_ms: WAIT_MAX.min(ctx.timeout() / 4).as_millis() as i32,
            min_bytes: 1,
            topics: vec![FetchTopic {
                topic_id: self.topic,
                partitions: partitions.collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let waiter = InFlight::Fetch(ctx.now(), offsets);
        self.peers.send(ctx.cx, leader, request, timeout, waiter);
    }

    fn on_reply(&mut self, ctx: &mut Context, reply: Reply<InFlight>) {
        let response = reply.outcome.ok();
        match reply.waiter {
            InFlight::LogStart(shard) => {
                let result = response.and_then(|response| {
                    response
                        .read::<ListOffsetsRequest>()?
                        .topics
                        .pop()?
                        .partitions
                        .pop()
                });
                if let Some(feed) = self
                    .feeds
                    .get_mut(shard)
                    .filter(|feed| feed.is_out_of_range)
                {
                    feed.retry_at = ctx.after_backoff();
                    if let Some(result) =
                        result.filter(|result| result.error_code == ErrorCode::NONE)
                    {
                        feed.restart_at(Offset(result.offset));
                    }
                }
            }
            InFlight::Latest(sent_at, epochs) => {
                let topic = response
                    .and_then(|response| response.read::<ListOffsetsRequest>()?.topics.pop());
                for result in topic.into_iter().flat_map(|topic| topic.partitions) {
                    let shard = result.partition_index as usize;
                    if result.error_code == ErrorCode::NONE
                        && let Some((feed, epoch)) =
                            self.feeds.get_mut(shard).zip(epochs.get(&shard))
                    {
                        feed.on_confirmed(*epoch, Offset(result.offset), sent_at);
                    }
                }
            }
            InFlight::Fetch(sent_at, offsets) => {
                let topics = response
                    .and_then(|response| response.read::<FetchRequest>())
                    .into_iter()
                    .flat_map(|response| response.responses);
                let mut results = map_of(
                    topics
                        .flat_map(|topic| topic.partitions)
                        .map(|data| (data.partition_index, data)),
                );
                for (shard, (offset, epoch)) in offsets {
                    let Some(feed) = self
                        .feeds
                        .get_mut(shard)
                        .filter(|feed| feed.is_idle() && feed.next == offset)
                    else {
                        continue;
                    };
                    match results.remove(&(shard as i32)) {
                        Some(data) if data.error_code == ErrorCode::NONE => {
                            feed.on_fetched(epoch, Offset(data.high_watermark), sent_at);
                            mutate!(ctx.cx.mutants, Mutant::TrustNewLeadersHighWatermark
                                if feed.needs_confirmation
                                => feed.on_confirmed(epoch, Offset(data.high_watermark), sent_at));
                            feed.on_records(ctx, &data.records.unwrap_or_default());
                        }
                        failed => {
                            feed.is_out_of_range = failed.is_some_and(|data| {
                                data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE
                            });
                            feed.retry_at = ctx.after_backoff();
                        }
                    }
                }
            }
        }
    }
}

fn is_current(ctx: &Context, feed: &Feed) -> bool {
    feed.current_at
        .is_some_and(|at| ctx.now().since(at) < ctx.timeout())
}

fn list_offsets(partitions: Vec<ListOffsetsPartition>) -> ListOffsetsRequest {
    let topics = vec![ListOffsetsTopic {
        name: METADATA_TOPIC.into(),
        partitions,
        ..Default::default()
    }];
    ListOffsetsRequest {
        replica_id: -1,
        topics,
        ..Default::default()
    }
}
