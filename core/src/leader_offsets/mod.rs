//! Requests the offsets that the group coordinator needs from partition leaders: log starts for
//! the expiry of committed offsets, and what a metrics scrape needs for the lag of groups.
//!
//! It sends a consumer's ListOffsets and Fetch, so every leader serves them. It sends nothing
//! unless an expiry check or a scrape has a query, and never retries: the next one repeats it. Each
//! leader, including this broker, has one batch of queries in progress at most.

mod list_offsets;
mod next_record;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::io::{Component, Cx, OffsetQuery, OffsetTarget};
use trialog_base::peer::{PeerRequest, Peers, Reply, SetupTimeout};
use trialog_base::trigger::Trigger;
use trialog_coordinator::{Coordinator, LogStart};
use trialog_group::Groups;
use trialog_metadata::Image;
use trialog_partition::LocalLogs;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset};

use next_record::Searches;

/// The most queries that one poll routes, and that one request carries.
const QUERIES_AT_ONCE: usize = 1000;
const TIMEOUT: Duration = Duration::from_secs(5);

/// The result of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The requested offset.
    At(Offset),
    /// A search has found no record below this offset, where the next search can continue. After an
    /// error, this is the offset at which the search has begun.
    NoRecordBelow(Offset),
}

#[derive(Clone, Debug)]
pub struct LeaderOffsets {
    pub peers: Peers<()>,
    node: NodeId,
    /// `inter.broker.listener.name`.
    listener: String,
    for_expiry: Backlog,
    for_scrape: Backlog,
    /// The batch in progress at each leader.
    batches: BTreeMap<NodeId, Batch>,
    searches: Searches,
    /// The results of the last scrape's queries.
    findings: BTreeMap<OffsetQuery, Finding>,
}

/// The receiver of a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Expiry,
    Scrape,
}

/// The queries of one purpose that have not started.
#[derive(Clone, Debug, Default)]
struct Backlog {
    unrouted: VecDeque<OffsetQuery>,
    /// No queue is empty.
    by_leader: BTreeMap<NodeId, VecDeque<Routed>>,
}

/// A query, with the epoch of the leader that it goes to. That leader rejects any other epoch.
#[derive(Clone, Copy, Debug)]
struct Routed {
    query: OffsetQuery,
    leader_epoch: LeaderEpoch,
}

/// Queries with the same target. A search for a record is a batch by itself.
#[derive(Clone, Debug)]
struct Batch {
    purpose: Purpose,
    queries: Vec<Routed>,
}

impl LeaderOffsets {
    pub fn new(config: &Config) -> LeaderOffsets {
        let component = Component::LeaderOffsets;
        let client_id = format!("broker-{}-offsets", config.node_id());
        LeaderOffsets {
            peers: Peers::new(component, client_id, SetupTimeout::of(config))
                .with_login(config.channel_mechanism(component.channel())),
            node: NodeId(config.node_id()),
            listener: config.inter_broker_listener(),
            for_expiry: Backlog::default(),
            for_scrape: Backlog::default(),
            batches: BTreeMap::new(),
            searches: Searches::new(),
            findings: BTreeMap::new(),
        }
    }

    /// Replaces the queries of the previous scrape, and forgets their results.
    pub fn on_scrape(&mut self, cx: &mut Cx, queries: Vec<OffsetQuery>) {
        self.for_scrape = Backlog {
            unrouted: queries.into(),
            by_leader: BTreeMap::new(),
        };
        self.findings.clear();
        self.searches.renew_budget();
        cx.wake(Trigger::LeaderOffsets);
    }

    /// Whether a query of a scrape has neither succeeded nor failed yet.
    pub fn is_scrape_pending(&self) -> bool {
        !self.for_scrape.is_empty() || self.has_batch(Purpose::Scrape)
    }

    /// The result of one of the last scrape's queries, if it has succeeded.
    pub fn finding(&self, query: &OffsetQuery) -> Option<Finding> {
        self.findings.get(query).copied()
    }

    /// Takes the results that have arrived, and starts a bounded number of queries. True if it
    /// must run again.
    pub fn poll(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        groups: &mut Coordinator<Groups>,
    ) -> bool {
        (self.peers).forget(cx, |broker| !logs.image.is_unfenced(broker.0));
        while let Some(reply) = self.peers.next_reply() {
            self.on_reply(cx, logs.image, groups, reply);
        }
        while let Some((leader, finding)) = self.searches.next_result() {
            self.finish(logs.image, groups, leader, vec![Some(finding)]);
        }
        if self.takes_log_starts(groups) {
            let partitions = groups.take_requested_log_starts().into_iter();
            let queries = partitions.map(|(topic, partition)| OffsetQuery {
                target: OffsetTarget::LogStart,
                topic,
                partition,
            });
            self.for_expiry.unrouted = queries.collect();
        }
        self.for_expiry.route(cx, logs.image);
        self.for_scrape.route(cx, logs.image);
        for leader in Vec::from_iter(self.idle_leaders()) {
            self.start_batch(cx, logs, groups, leader);
        }
        !self.for_expiry.unrouted.is_empty()
            || !self.for_scrape.unrouted.is_empty()
            || self.idle_leaders().next().is_some()
            || self.takes_log_starts(groups)
    }

    /// The searches for records, which take the results of their reads and jobs.
    pub fn searches(&mut self) -> &mut Searches {
        &mut self.searches
    }

    /// While queries for expiry are open, further requests wait in the coordinator's set. So
    /// requests cannot pile up behind a slow leader.
    fn takes_log_starts(&self, groups: &Coordinator<Groups>) -> bool {
        groups.has_requested_log_starts()
            && self.for_expiry.is_empty()
            && !self.has_batch(Purpose::Expiry)
    }

    fn has_batch(&self, purpose: Purpose) -> bool {
        self.batches.values().any(|batch| batch.purpose == purpose)
    }

    /// The leaders that have queries to start, and no batch in progress.
    fn idle_leaders(&self) -> impl Iterator<Item = NodeId> {
        let (for_expiry, for_scrape) = (&self.for_expiry.by_leader, &self.for_scrape.by_leader);
        let others = for_scrape.keys().filter(|id| !for_expiry.contains_key(id));
        let leaders = for_expiry.keys().chain(others).copied();
        leaders.filter(|leader| !self.batches.contains_key(leader))
    }

    fn start_batch(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        groups: &mut Coordinator<Groups>,
        leader: NodeId,
    ) {
        let (purpose, backlog) = if self.for_expiry.by_leader.contains_key(&leader) {
            (Purpose::Expiry, &mut self.for_expiry)
        } else {
            (Purpose::Scrape, &mut self.for_scrape)
        };
        let queries = backlog.take_batch(cx, leader);
        let first = queries[0];
        let is_local = leader == self.node;
        let mut findings = None;
        match first.query.target {
            OffsetTarget::NextRecord(_) if self.searches.is_budget_spent() => {
                backlog.by_leader.remove(&leader);
                return;
            }
            OffsetTarget::NextRecord(from) if is_local => self.searches.read(cx, logs, first, from),
            OffsetTarget::NextRecord(from) => {
                let request = next_record::request(logs.image, first, from);
                self.send(cx, logs.image, leader, request.into());
            }
            OffsetTarget::LogStart | OffsetTarget::HighWatermark if is_local => {
                findings = Some(list_offsets::read_locally(logs, &queries));
            }
            OffsetTarget::LogStart | OffsetTarget::HighWatermark => {
                let request = list_offsets::request(logs.image, &queries);
                self.send(cx, logs.image, leader, request.into());
            }
        }
        self.batches.insert(leader, Batch { purpose, queries });
        if let Some(findings) = findings {
            self.finish(logs.image, groups, leader, findings);
        }
    }

    fn send(&mut self, cx: &mut Cx, image: &Image, leader: NodeId, request: PeerRequest) {
        if let Some((host, port)) = image.broker_address(leader, &self.listener) {
            self.peers.set_address(cx, leader, host, port);
        }
        self.peers.send(cx, leader, request, TIMEOUT, ());
    }

    fn on_reply(
        &mut self,
        cx: &mut Cx,
        image: &Image,
        groups: &mut Coordinator<Groups>,
        reply: Reply<()>,
    ) {
        let leader = reply.from;
        let Ok(response) = reply.outcome else {
            // The leader may be dead, and each further batch would wait for the timeout.
            self.batches.remove(&leader);
            self.for_expiry.by_leader.remove(&leader);
            self.for_scrape.by_leader.remove(&leader);
            return;
        };
        let queries = &self.batches[&leader].queries;
        if let OffsetTarget::NextRecord(from) = queries[0].query.target {
            self.searches.on_response(cx, leader, from, &response);
        } else {
            let findings = list_offsets::read(image, queries, &response);
            self.finish(image, groups, leader, findings);
        }
    }

    /// Ends the batch of `leader`. `findings` are in the order of its queries.
    fn finish(
        &mut self,
        image: &Image,
        groups: &mut Coordinator<Groups>,
        leader: NodeId,
        findings: Vec<Option<Finding>>,
    ) {
        let batch = self.batches.remove(&leader).expect("a result has a batch");
        for (routed, finding) in batch.queries.into_iter().zip(findings) {
            let query = routed.query;
            match (batch.purpose, finding) {
                (Purpose::Scrape, Some(finding)) => _ = self.findings.insert(query, finding),
                (Purpose::Expiry, Some(Finding::At(offset)))
                    if image.topics.by_id(query.topic).is_some() =>
                {
                    let start = LogStart {
                        leader_epoch: routed.leader_epoch,
                        offset,
                    };
                    groups.on_log_start((query.topic, query.partition), start);
                }
                (Purpose::Expiry | Purpose::Scrape, _) => {}
            }
        }
    }
}

impl Backlog {
    fn is_empty(&self) -> bool {
        self.unrouted.is_empty() && self.by_leader.is_empty()
    }

    /// Moves a chunk of queries to their leaders' queues. Queries for a partition without a leader
    /// fail.
    fn route(&mut self, cx: &Cx, image: &Image) {
        if self.unrouted.is_empty() {
            return;
        }
        let count = self.unrouted.len().min(cx.chunks.items(QUERIES_AT_ONCE));
        for query in self.unrouted.drain(..count) {
            if let Some(partition) = image.topics.partition(query.topic, query.partition)
                && image.is_unfenced(partition.leader.0)
            {
                let queue = self.by_leader.entry(partition.leader).or_default();
                queue.push_back(Routed {
                    query,
                    leader_epoch: partition.leader_epoch,
                });
            }
        }
        if self.unrouted.is_empty() {
            self.unrouted.shrink_to_fit();
        }
    }

    /// Takes the first query for `leader`, and those after it that can share its request.
    fn take_batch(&mut self, cx: &Cx, leader: NodeId) -> Vec<Routed> {
        let queue = self.by_leader.get_mut(&leader).expect("it has queries");
        let target = queue[0].query.target;
        let max = match target {
            OffsetTarget::NextRecord(_) => 1,
            OffsetTarget::LogStart | OffsetTarget::HighWatermark => {
                cx.chunks.items(QUERIES_AT_ONCE)
            }
        };
        let next = || queue.pop_front_if(|next| next.query.target == target);
        let batch = std::iter::from_fn(next).take(max).collect();
        if queue.is_empty() {
            self.by_leader.remove(&leader);
        }
        batch
    }
}
