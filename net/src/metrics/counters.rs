//! Counts the node's events. Only the first event of a topic, API or error code allocates.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use trialog_base::acl::ResourceType;
use trialog_base::config::quotas::QuotaKind;
use trialog_base::event::{
    CleanerEvent, ClusterEvent, CompletedRequest, DeletionEvent, Delivery, Event, EvictionReason,
    FailoverReason, FailoverRole, Flow, GroupEvent, LoginEvent, RebalanceReason, ShareEvent,
    StorageEvent,
};
use trialog_partition::throttle::Side;
use trialog_wire::wire::{ApiKey, ErrorCode, Str};

use crate::driver::Observer;
use crate::events::ConnectionWarning;

/// Further topics share one set of counters.
const TOPICS_MAX: usize = 10_000;
/// The upper bounds of the histogram buckets, in microseconds.
const BUCKET_BOUNDS_US: [u64; 15] = [
    250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 10_000_000, 30_000_000,
];

/// The counters of a node. A scrape holds the lock only to copy them.
#[derive(Clone, Default)]
pub struct SharedCounters(Arc<Mutex<Counters>>);

/// Totals since the process started.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    pub requests: BTreeMap<RequestKind, RequestCounters>,
    pub topics: HashMap<Str, TopicCounters>,
    /// The traffic of topics beyond [`TOPICS_MAX`].
    pub other_topics: Option<TopicCounters>,
    pub replication_bytes_in: u64,
    pub replication_bytes_out: u64,
    /// The bytes that counted towards a replication throttle, indexed by [`Side`].
    pub throttled_bytes: [u64; 2],
    /// The number and the sum of delays, indexed by [`QuotaKind`].
    pub throttles: [(u64, Duration); QuotaKind::ALL.len()],
    pub syncs: Histogram,
    pub repairs: u64,
    pub cleaning_passes: u64,
    pub cleaned_bytes_before: u64,
    pub cleaned_bytes_after: u64,
    pub isr_shrinks: u64,
    pub isr_expands: u64,
    pub leader_changes: u64,
    pub unclean_elections: u64,
    pub unverified_leaderships: u64,
    pub missing_committed_records: u64,
    pub controller_changes: u64,
    pub peer_failures: u64,
    /// Indexed by [`FailoverRole`] and [`FailoverReason`].
    pub failovers: [[Histogram; FailoverReason::ALL.len()]; FailoverRole::ALL.len()],
    pub logins: u64,
    pub failed_logins: u64,
    pub denials: BTreeMap<ResourceType, u64>,
    /// By the property that sets the limit.
    pub limit_rejections: BTreeMap<&'static str, u64>,
    /// In the order of [`ConnectionWarning::TLS`].
    pub tls_failures: [u64; ConnectionWarning::TLS.len()],
    pub rebalances: BTreeMap<RebalanceReason, u64>,
    pub evictions: BTreeMap<EvictionReason, u64>,
    /// Indexed by [`Delivery`].
    pub share_records: [u64; Delivery::NAMES.len()],
    pub dead_letter_failures: u64,
}

/// An API, with fetches from consumers and from replicas counted separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestKind {
    api: ApiKey,
    from_replica: bool,
}

/// The completed requests of one kind.
#[derive(Clone, Debug, Default)]
pub struct RequestCounters {
    pub latency: Histogram,
    pub request_bytes: u64,
    pub response_bytes: u64,
    /// As in Kafka, NONE counts the responses without an error.
    pub errors: BTreeMap<ErrorCode, u64>,
}

/// The client traffic of one topic.
#[derive(Clone, Copy, Debug, Default)]
pub struct TopicCounters {
    pub produced: Traffic,
    pub consumed: Traffic,
}

/// Traffic in one direction. A request counts once for each of its partitions.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub succeeded: u64,
    pub failed: u64,
    pub bytes: u64,
    pub records: u64,
}

/// A distribution of durations.
#[derive(Clone, Debug, Default)]
pub struct Histogram {
    /// Not cumulative. The last bucket has no upper bound.
    counts: [u64; BUCKET_BOUNDS_US.len() + 1],
    pub sum: Duration,
}

impl SharedCounters {
    /// The current values.
    pub fn copy(&self) -> Counters {
        self.lock().clone()
    }

    /// Frees the counters of a topic that has left this broker.
    pub fn remove_topic(&self, topic: &Str) {
        self.lock().topics.remove(topic);
    }

    fn lock(&self) -> MutexGuard<'_, Counters> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Observer for SharedCounters {
    fn event(&mut self, event: &Event) {
        match event {
            Event::RequestCompleted(request) => self.lock().count_request(request),
            Event::Traffic {
                topic,
                flow,
                bytes,
                records,
            } => {
                self.lock().count_traffic(
                    topic,
                    *flow,
                    Traffic {
                        succeeded: 1,
                        failed: 0,
                        bytes: *bytes,
                        records: *records,
                    },
                );
            }
            Event::TrafficFailed { topic, flow } => self.lock().count_traffic(
                topic,
                *flow,
                Traffic {
                    failed: 1,
                    ..Traffic::default()
                },
            ),
            Event::Throttled { quota, delay, .. } => {
                let (count, sum) = &mut self.lock().throttles[*quota as usize];
                *count += 1;
                *sum = sum.saturating_add(*delay);
            }
            Event::Cleaner(CleanerEvent::Cleaned {
                bytes_before,
                bytes_after,
                ..
            }) => {
                let mut counters = self.lock();
                counters.cleaning_passes += 1;
                counters.cleaned_bytes_before += bytes_before;
                counters.cleaned_bytes_after += bytes_after;
            }
            Event::Storage(StorageEvent::RepairStarted { .. }) => self.lock().repairs += 1,
            Event::Deletion(deletion) => {
                if let DeletionEvent::Topic { topic, .. } = &**deletion {
                    self.remove_topic(topic);
                }
            }
            Event::Login(LoginEvent::Succeeded { .. }) => self.lock().logins += 1,
            Event::Login(LoginEvent::Failed { .. }) => self.lock().failed_logins += 1,
            Event::Denied(denial) => {
                *self.lock().denials.entry(denial.resource_type).or_default() += 1
            }
            Event::LimitReached { property, .. } => {
                *self.lock().limit_rejections.entry(property).or_default() += 1
            }
            Event::Share(ShareEvent::Records(step, records)) => {
                let count = &mut self.lock().share_records[*step as usize];
                *count = count.wrapping_add(*records);
            }
            Event::Share(ShareEvent::DeadLettersBlocked { .. }) => {
                self.lock().dead_letter_failures += 1
            }
            Event::Cluster(event) => self.lock().count_cluster_event(event),
            Event::Group(_, GroupEvent::RebalanceStarted { reason, .. }) => {
                *self.lock().rebalances.entry(*reason).or_default() += 1
            }
            Event::Group(_, GroupEvent::MemberEvicted { reason, .. }) => {
                *self.lock().evictions.entry(*reason).or_default() += 1
            }
            _ => {}
        }
    }

    fn warned(&mut self, kind: ConnectionWarning) {
        if let Some(index) = ConnectionWarning::TLS.iter().position(|tls| *tls == kind) {
            self.lock().tls_failures[index] += 1;
        }
    }

    fn synced(&mut self, elapsed: Duration) {
        self.lock().syncs.observe(elapsed);
    }
}

impl Counters {
    fn count_request(&mut self, request: &CompletedRequest) {
        let kind = RequestKind {
            api: request.api,
            from_replica: request.from_replica && request.api == ApiKey::Fetch,
        };
        let counters = self.requests.entry(kind).or_default();
        counters.latency.observe(request.latency);
        counters.request_bytes += u64::from(request.request_bytes);
        counters.response_bytes += u64::from(request.response_bytes);
        // A request without a response may have been rejected by closing its connection.
        let success = (request.errors.is_empty() && request.response_bytes > 0)
            .then_some((ErrorCode::NONE, 1));
        for (code, count) in request.errors.iter().chain(success) {
            *counters.errors.entry(code).or_default() += u64::from(count);
        }
    }

    fn count_traffic(&mut self, topic: &Str, flow: Flow, traffic: Traffic) {
        match flow {
            Flow::Produced => self.update_topic(topic, |counters| counters.produced.add(traffic)),
            Flow::Consumed => self.update_topic(topic, |counters| counters.consumed.add(traffic)),
            Flow::ReplicatedIn => self.replication_bytes_in += traffic.bytes,
            Flow::ReplicatedOut => self.replication_bytes_out += traffic.bytes,
            Flow::ThrottledIn => self.throttled_bytes[Side::Follower as usize] += traffic.bytes,
            Flow::ThrottledOut => self.throttled_bytes[Side::Leader as usize] += traffic.bytes,
        }
    }

    fn update_topic(&mut self, topic: &Str, update: impl FnOnce(&mut TopicCounters)) {
        if let Some(counters) = self.topics.get_mut(topic) {
            update(counters);
        } else if self.topics.len() < TOPICS_MAX {
            // The name may be a slice of a large request.
            update(self.topics.entry(topic.detached()).or_default());
        } else {
            update(self.other_topics.get_or_insert_default());
        }
    }

    fn count_cluster_event(&mut self, event: &ClusterEvent) {
        match event {
            ClusterEvent::IsrChanged { isr, previous, .. } => {
                self.isr_shrinks +=
                    u64::from(previous.iter().any(|replica| !isr.contains(replica)));
                self.isr_expands +=
                    u64::from(isr.iter().any(|replica| !previous.contains(replica)));
            }
            ClusterEvent::LeaderChanged { .. } => self.leader_changes += 1,
            ClusterEvent::UncleanElection { .. } => self.unclean_elections += 1,
            ClusterEvent::LeaderUnverified { .. } => self.unverified_leaderships += 1,
            ClusterEvent::CommittedRecordsMissing { .. } => self.missing_committed_records += 1,
            ClusterEvent::ControllerElected { .. } => self.controller_changes += 1,
            ClusterEvent::Failover {
                role,
                reason,
                duration,
                ..
            } => self.failovers[*role as usize][*reason as usize].observe(*duration),
            ClusterEvent::PeerFailed { .. } => self.peer_failures += 1,
            _ => {}
        }
    }
}

impl RequestKind {
    /// The value of Kafka's `request` tag.
    pub fn name(self) -> &'static str {
        match self.api {
            ApiKey::Fetch if self.from_replica => "FetchFollower",
            ApiKey::Fetch => "FetchConsumer",
            api => api.name(),
        }
    }
}

impl Traffic {
    fn add(&mut self, other: Traffic) {
        self.succeeded += other.succeeded;
        self.failed += other.failed;
        self.bytes += other.bytes;
        // An import states its record count, and Prometheus takes a wrap for a restart.
        self.records = self.records.wrapping_add(other.records);
    }
}

impl Histogram {
    fn observe(&mut self, duration: Duration) {
        let micros = duration.as_micros() as u64;
        self.counts[BUCKET_BOUNDS_US.partition_point(|bound| *bound < micros)] += 1;
        self.sum += duration;
    }

    /// The number of observations.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Each bucket's upper bound in seconds, and its count.
    pub fn buckets(&self) -> Vec<(f64, u64)> {
        let bounds = BUCKET_BOUNDS_US.iter().map(|micros| *micros as f64 / 1e6);
        bounds.chain([f64::INFINITY]).zip(self.counts).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_beyond_the_limit_share_counters() {
        let mut shared = SharedCounters::default();
        for index in 0..TOPICS_MAX + 3 {
            shared.event(&Event::Traffic {
                topic: index.to_string().into(),
                flow: Flow::Produced,
                bytes: 10,
                records: 1,
            });
        }
        let counters = shared.copy();
        assert_eq!(counters.topics.len(), TOPICS_MAX);
        assert_eq!(counters.other_topics.unwrap().produced.bytes, 30);
    }

    #[test]
    fn a_bucket_includes_its_upper_bound() {
        let mut histogram = Histogram::default();
        for micros in [0, 250, 251, 60_000_000] {
            histogram.observe(Duration::from_micros(micros));
        }
        let mut buckets = histogram.buckets();
        buckets.retain(|(_, count)| *count > 0);
        assert_eq!(buckets, [(0.00025, 2), (0.0005, 1), (f64::INFINITY, 1)]);
    }
}
