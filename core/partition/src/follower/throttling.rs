//! The follower's replication throttle. A throttled replica that is not in sync leaves the fetch session until it gets a grant: bytes that
//! are charged in advance, and limit its part of one fetch.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::event::{Event, Flow};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_log::LogStore;
use trialog_metadata::{Delta, Image};
use trialog_wire::ids::{LogId, Offset};

use super::{FetcherId, Followers, Phase};
use crate::instrumentation::Mutant;
use crate::throttle::{RESUME_INTERVAL, Reservation, Side, Throttle, ThrottleStatus, WaitQueue};
use crate::{Partition, Partitions};

/// The allowance is not split into smaller grants than this.
const SHARE_BYTES_MIN: u64 = 16 << 10;

#[derive(Clone, Debug)]
pub(super) struct FollowerThrottle {
    throttle: Throttle,
    /// `replica.lag.time.max.ms`.
    lag: Duration,
    /// Exactly the replicas in [`Phase::Held`].
    pub held: WaitQueue<LogId>,
    grants: BTreeMap<LogId, Grant>,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    reservation: Reservation,
    /// The fetcher whose request in flight carries the grant.
    sent_by: Option<FetcherId>,
}

/// A replica's view of whether it is in sync, in the current leader epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SyncState {
    /// The leader's high watermark, once a response has reported it.
    high_watermark: Option<Offset>,
    /// Until then the leader's high watermark may wait for the replica, which has had all committed records.
    awaited_until: Instant,
}

impl SyncState {
    fn has_committed(&self, end: Offset) -> bool {
        self.high_watermark.is_some_and(|offset| end >= offset)
    }
}

impl FollowerThrottle {
    pub fn new(config: &Config) -> FollowerThrottle {
        FollowerThrottle {
            lag: Duration::from_millis(config.replica_lag_time_max_ms().unsigned_abs()),
            throttle: Throttle::new(Side::Follower, config),
            held: WaitQueue::new(),
            grants: BTreeMap::new(),
        }
    }

    pub fn forget(&mut self, log: LogId) {
        self.held.remove(log);
        if let Some(grant) = self.grants.remove(&log) {
            self.throttle.refund(grant.reservation);
        }
    }

    /// The limit for `log` in the request that fetcher `id` is about to send, if it has a grant.
    pub fn send_grant(&mut self, log: LogId, id: FetcherId) -> Option<i32> {
        let grant = self.grants.get_mut(&log)?;
        grant.sent_by = Some(id);
        Some(i32::try_from(grant.reservation.bytes().max(1)).unwrap_or(i32::MAX))
    }

    pub fn next_wakeup(&self) -> Option<Instant> {
        self.throttle.resumes_at().filter(|_| !self.held.is_empty())
    }

    /// Shortens a long poll, so that it does not keep a held replica out of the session after its grant.
    pub fn limit_wait(&self, now: Instant, wait_ms: i32) -> i32 {
        let until_grant = self.next_wakeup().map_or(Duration::MAX, |at| at.since(now));
        let millis = until_grant.max(RESUME_INTERVAL).as_millis();
        wait_ms.min(i32::try_from(millis).unwrap_or(i32::MAX))
    }
}

impl Followers {
    /// Applies changed metadata to the throttle. After a change, each held replica is checked again.
    pub fn update_throttle(&mut self, cx: &mut Cx, config: &Config, image: &Image, delta: &Delta) {
        let throttle = &mut self.throttling.throttle;
        if throttle.update(cx.now.mono, config, image, delta) {
            mutate!(cx.mutants, Mutant::HoldAfterThrottleEnds if !self.throttling.held.is_empty()
                => return);
            while let Some(log) = self.throttling.held.pop() {
                self.set_phase(cx, log, Phase::Ready);
            }
        }
    }

    /// The state of the follower's throttle.
    #[must_use]
    pub fn throttle_status(&self) -> ThrottleStatus {
        ThrottleStatus {
            side: Side::Follower,
            rate: self.throttling.throttle.rate(),
            held: self.throttling.held.len(),
        }
    }

    /// True if the replica waits for a grant.
    #[must_use]
    pub fn is_held(&self, log: LogId) -> bool {
        let replica = self.replicas.get(&log);
        replica.is_some_and(|replica| replica.phase == Phase::Held)
    }

    /// Records the high watermark of a response to a replica that ends at `end`. If the replica had reached the previous one, the leader
    /// may have counted it as caught up at any time until now.
    pub(super) fn note_high_watermark(
        &mut self,
        cx: &mut Cx,
        log: LogId,
        end: Offset,
        new: Offset,
    ) {
        if let Some(replica) = self.replicas.get_mut(&log) {
            if replica.sync.has_committed(end) {
                replica.sync.awaited_until = cx.now.mono + self.throttling.lag;
            }
            replica.sync.high_watermark = Some(new);
        }
    }

    /// True if the leader's high watermark may wait for the replica: it is in the ISR, has all committed records, or recently had them.
    pub(super) fn is_in_sync(&self, cx: &mut Cx, store: &LogStore, partition: &Partition) -> bool {
        let (replica, view) = (self.replicas.get(&partition.log), store.view(partition.log));
        partition.assignment().isr.contains(&self.node)
            || replica.zip(view).is_some_and(|(replica, view)| {
                let has_committed = replica.sync.has_committed(view.end);
                let is_awaited = cx.now.mono < replica.sync.awaited_until;
                mutate!(cx.mutants, Mutant::HoldJoiningFollower if !has_committed
                    => let is_awaited = false);
                has_committed || is_awaited
            })
    }

    /// Holds the replicas that fetcher `id` would add to its next request without a grant.
    pub(super) fn hold_throttled(
        &mut self,
        cx: &mut Cx,
        store: &LogStore,
        partitions: &Partitions,
        id: FetcherId,
    ) {
        let FollowerThrottle {
            throttle, grants, ..
        } = &self.throttling;
        let Some(fetcher) = self.fetchers.get(&id).filter(|_| throttle.rate().is_some()) else {
            return;
        };
        let needs_grant = |log: &LogId| {
            let replica = self.replicas.get(log);
            replica.is_some_and(|replica| replica.fetcher == id && replica.phase == Phase::Ready)
                && !grants.contains_key(log)
                && partitions.of(*log).is_some_and(|partition| {
                    if !throttle.applies_to(partition) {
                        return false;
                    }
                    let is_exempt = self.is_in_sync(cx, store, partition);
                    mutate!(cx.mutants, Mutant::ThrottleInSyncOnFollower => let is_exempt = false);
                    mutate!(cx.mutants, Mutant::IgnoreFollowerThrottle => let is_exempt = true);
                    !is_exempt
                })
        };
        let logs = fetcher.changed.iter().filter(needs_grant);
        for log in logs.collect::<Vec<LogId>>() {
            self.set_phase(cx, log, Phase::Held);
        }
    }

    /// Shares the allowance among the replicas that have waited longest.
    pub(super) fn grant_held(&mut self, cx: &mut Cx) {
        let now = cx.now.mono;
        while !self.throttling.held.is_empty()
            && let allowance @ 1.. = self.throttling.throttle.allowance(now)
            && let Some(log) = self.throttling.held.pop()
        {
            let share = allowance / (self.throttling.held.len() as u64 + 1);
            let min = self
                .replicas
                .get(&log)
                .map_or(0, |replica| replica.grant_min);
            let max = u64::from(self.partition_bytes.max(1).unsigned_abs());
            let bytes = share.max(allowance.min(SHARE_BYTES_MIN)).max(min).min(max);
            let reservation = self.throttling.throttle.reserve(now, bytes);
            let sent_by = None;
            self.throttling.grants.insert(
                log,
                Grant {
                    reservation,
                    sent_by,
                },
            );
            self.set_phase(cx, log, Phase::Ready);
        }
    }

    /// Charges the records that a response has for `partition`.
    pub(super) fn charge_fetched(
        &mut self,
        cx: &mut Cx,
        store: &LogStore,
        partition: &Partition,
        bytes: u64,
    ) {
        if bytes == 0 || !self.throttling.throttle.applies_to(partition) {
            return;
        }
        let reservation = self
            .throttling
            .grants
            .get(&partition.log)
            .map(|grant| grant.reservation);
        if reservation.is_none() && self.is_in_sync(cx, store, partition) {
            self.throttling.throttle.charge_in_sync(cx.now.mono, bytes);
        } else {
            self.throttling.throttle.charge_reserved(
                cx.now.mono,
                reservation.unwrap_or_default(),
                bytes,
            );
        }
        if let Some(replica) = self.replicas.get_mut(&partition.log) {
            replica.grant_min = replica.grant_min.min(bytes);
        }
        cx.out.event(Event::Traffic {
            topic: partition.topic.clone(),
            flow: Flow::ThrottledIn,
            bytes,
            records: 0,
        });
    }

    /// The request of fetcher `id` has ended and its records are charged, so its grants are refunded.
    pub(super) fn settle_grants(&mut self, id: FetcherId, has_records: bool, is_lost: bool) {
        let FollowerThrottle {
            throttle, grants, ..
        } = &mut self.throttling;
        // A replica without any response cannot know whether its fetch made the leader wait for it. It retries with an empty grant.
        for (log, grant) in grants.iter_mut().filter(|_| is_lost) {
            let replica = self.replicas.get(log).filter(|_| grant.sent_by == Some(id));
            if replica.is_some_and(|replica| replica.sync.high_watermark.is_none()) {
                throttle.refund(std::mem::take(&mut grant.reservation));
                grant.sent_by = None;
            }
        }
        for (log, grant) in grants.extract_if(.., |_, grant| grant.sent_by == Some(id)) {
            throttle.refund(grant.reservation);
            if let Some(replica) = self.replicas.get_mut(&log)
                && replica.phase == Phase::Ready
                && let Some(fetcher) = self.fetchers.get_mut(&id)
            {
                // It got no records. Its next batch may exceed the grant, and only the first records of a response may do that.
                if has_records {
                    replica.grant_min = grant.reservation.bytes() * 2;
                }
                fetcher.changed.insert(log);
            }
        }
    }
}
