//! Runs one scrape: copies the counters, reads the node's gauges chunk by chunk, and encodes both.
//! In between, it waits briefly for the offsets that only other brokers have.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::encoding::text;
use prometheus_client::registry::Registry;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{Instant, sleep};
use trialog_base::config::Config;
use trialog_base::io::{Input, OffsetQuery};
use trialog_core::node::Node;
use trialog_core::node::gauges::{Gauges, Scan, StuckGroups};
use trialog_platform as platform;
use trialog_wire::wire::Str;

use super::catalog::Snapshot;
use super::counters::SharedCounters;
use super::system::{self, LoadMeter};
use crate::driver::Inspection;

/// An event loop that runs no inspection for this long counts as hung.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// A scrape waits this long for the leaders of partitions, and then does without their offsets.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// The first pause between two checks for the leaders' responses. Each further pause is twice as
/// long.
const LEADER_POLL_MIN: Duration = Duration::from_millis(1);
const LEADER_POLL_MAX: Duration = Duration::from_millis(50);

/// The metrics thread's access to the node.
pub struct Scraper {
    config: Arc<Config>,
    counters: SharedCounters,
    inspections: mpsc::Sender<Inspection<Node>>,
    /// Locked for the duration of a scrape, so that only one runs at a time.
    load: Arc<Mutex<LoadMeter>>,
    stuck_groups: Arc<Mutex<StuckGroups>>,
    started_at: Instant,
}

impl Scraper {
    pub fn new(
        config: Config,
        counters: SharedCounters,
        inspections: mpsc::Sender<Inspection<Node>>,
    ) -> Scraper {
        Scraper {
            config: Arc::new(config),
            counters,
            inspections,
            load: Arc::new(Mutex::new(LoadMeter::start())),
            stuck_groups: Arc::default(),
            started_at: Instant::now(),
        }
    }

    /// Runs `read` on the node's thread, between two steps. Returns `None` if the node has stopped or hangs.
    pub async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Node) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, result) = oneshot::channel();
        let inspection: Inspection<Node> = Box::new(move |node| {
            drop(sender.send(read(node)));
            None
        });
        let round_trip = async {
            self.inspections.send(inspection).await.ok()?;
            result.await.ok()
        };
        tokio::time::timeout(INSPECTION_TIMEOUT, round_trip)
            .await
            .ok()?
    }

    /// All metrics in the OpenMetrics text format.
    pub async fn scrape(&self) -> Option<String> {
        let mut load = Arc::clone(&self.load).lock_owned().await;
        let counters = self.counters.copy();
        let (scan, thread) = self
            .inspect(|node| (Scan::start(node), platform::current().thread_id()))
            .await?;
        let mut scan = self.finish(scan).await?;
        let deadline = Instant::now() + LEADER_TIMEOUT;
        let queries = scan.gauges.lag_queries();
        if !queries.is_empty() {
            self.query_leaders(queries, deadline).await?;
            scan.resume_with_lags();
            scan = self.finish(scan).await?;
        }
        let gauges = scan.gauges;
        let stuck_for = self.find_stuck_groups(&gauges, deadline).await?;
        // The copy is older than the scan, so a topic that only the copy has was deleted or moved away.
        let removed = counters
            .topics
            .keys()
            .filter(|topic| gauges.local_topics.binary_search(topic).is_err());
        removed.for_each(|topic| self.counters.remove_topic(topic));
        let config = Arc::clone(&self.config);
        // A hung disk blocks `statvfs`, and must not block the health checks.
        let encode = move || {
            let idle_ratio = thread
                .and_then(system::thread_cpu_seconds)
                .map(|seconds| load.idle_ratio(seconds));
            let mut registry = Registry::default();
            registry.register_collector(Box::new(Snapshot {
                config,
                counters,
                gauges,
                stuck_for,
                idle_ratio,
            }));
            let mut body = String::new();
            text::encode(&mut body, &registry).ok().map(|()| body)
        };
        tokio::task::spawn_blocking(encode).await.ok()?
    }

    /// Advances `scan` until it is done.
    async fn finish(&self, mut scan: Scan) -> Option<Scan> {
        while !scan.is_done() {
            scan = self
                .inspect(|node| {
                    scan.advance(node);
                    scan
                })
                .await?;
        }
        Some(scan)
    }

    /// For how long a record has waited in each group that has one waiting.
    async fn find_stuck_groups(
        &self,
        gauges: &Gauges,
        deadline: Instant,
    ) -> Option<BTreeMap<Str, Duration>> {
        let mut stuck = Arc::clone(&self.stuck_groups).lock_owned().await;
        let queries = stuck.observe(self.started_at.elapsed(), gauges);
        if !queries.is_empty() {
            // A leader that has used up the time must not keep the others from being searched.
            let deadline = deadline.max(Instant::now() + LEADER_TIMEOUT / 4);
            self.query_leaders(queries, deadline).await?;
            let now = self.started_at.elapsed();
            stuck = self
                .inspect(move |node| {
                    stuck.on_results(now, node);
                    stuck
                })
                .await?;
        }
        Some(stuck.waits(self.started_at.elapsed()))
    }

    /// Passes `queries` to the node, and waits until it has their results or until `deadline`.
    async fn query_leaders(&self, queries: Vec<OffsetQuery>, deadline: Instant) -> Option<()> {
        let submit: Inspection<Node> = Box::new(|_| Some(Input::OffsetQueries { queries }));
        let sent = tokio::time::timeout(INSPECTION_TIMEOUT, self.inspections.send(submit));
        sent.await.ok()?.ok()?;
        let mut pause = LEADER_POLL_MIN;
        while self.inspect(Node::has_open_offset_queries).await? && Instant::now() < deadline {
            sleep(pause).await;
            pause = (pause * 2).min(LEADER_POLL_MAX);
        }
        Some(())
    }
}
