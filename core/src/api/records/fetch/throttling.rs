//! The leader's replication throttle. A held partition returns no records and is not due in its session, so it neither completes a long
//! poll nor delays other partitions. It waits in a queue, and is woken like a partition with new records.

use trialog_base::config::Config;
use trialog_base::event::{Event, Flow};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_metadata::{Delta, Image};
use trialog_partition::fetch::TopicRef;
use trialog_partition::fetch::session::PARTITIONS_PER_FETCH;
use trialog_partition::in_sync::FollowerState;
use trialog_partition::throttle::{Side, Throttle, ThrottleStatus, WaitQueue};
use trialog_partition::{LocalLogs, Partitions};
use trialog_wire::ErrorCode;
use trialog_wire::ids::{LogId, NodeId, RequestId};

use super::Fetches;
use super::reader::Reader;
use super::request::PendingFetch;
use super::slot::Slot;
use crate::api::connection::Connections;
use crate::api::delayed::DelayedOperations;
use crate::instrumentation::Mutant;

/// The waiter to wake when a held partition may continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fetcher {
    Session(i32),
    /// A fetch without a session.
    Request(RequestId),
}

/// A held partition, and the follower that fetches it.
type Held = (LogId, Fetcher, NodeId);

#[derive(Clone, Debug)]
pub(super) struct LeaderThrottle {
    throttle: Throttle,
    held: WaitQueue<Held>,
    /// Held partitions to wake whatever the credit, because their throttle has changed.
    released: Vec<Held>,
}

impl LeaderThrottle {
    pub fn new(config: &Config) -> LeaderThrottle {
        LeaderThrottle {
            throttle: Throttle::new(Side::Leader, config),
            held: WaitQueue::new(),
            released: Vec::new(),
        }
    }

    /// The most bytes that `slot` may read now; `None` if the throttle does not limit it. `is_recorded` is false in the first read of a
    /// fetch, which precedes [`PendingFetch::next_progress`].
    pub fn limit(
        &self,
        cx: &mut Cx,
        logs: &LocalLogs,
        reader: Reader,
        slot: &Slot,
        is_recorded: bool,
    ) -> Option<u64> {
        let Reader::Follower(follower, broker_epoch, _) = reader else {
            return None;
        };
        self.throttle.rate()?;
        let partition = logs.partitions.of(slot.log?)?;
        let state = FollowerState {
            end: slot.result.position.offset,
            start: slot.result.position.log_start,
            broker_epoch,
        };
        let is_in_sync = partition.is_in_sync(follower, state.end)
            && (is_recorded || !logs.falls_behind(cx, partition.log, follower, state));
        let is_listed = self.throttle.applies_to(partition);
        let is_limited = is_listed && !is_in_sync;
        mutate!(cx.mutants, Mutant::IgnoreLeaderThrottle => let is_limited = false);
        mutate!(cx.mutants, Mutant::ThrottleInSyncOnLeader => let is_limited = is_listed);
        mutate!(cx.mutants, Mutant::ThrottleUnlistedPartition => let is_limited = !is_in_sync);
        let limit = is_limited.then(|| self.throttle.allowance(cx.now.mono));
        mutate!(cx.mutants, Mutant::OvershootLeaderThrottle if matches!(limit, Some(1..))
            => return Some(u64::MAX));
        limit
    }

    /// Queues a slot that has read nothing because its limit is 0.
    pub fn hold(&mut self, cx: &mut Cx, slot: &mut Slot, reader: Reader, fetcher: Fetcher) {
        slot.is_held = std::mem::take(&mut slot.result.more);
        if let Some(log) = slot.log.filter(|_| slot.is_held)
            && let Reader::Follower(follower, ..) = reader
        {
            mutate!(cx.mutants, Mutant::ForgetHeldPartition => return);
            self.held.push((log, fetcher, follower));
            cx.wake(Trigger::Fetches);
        }
    }

    /// Charges a limited read in advance, so that concurrent disk reads do not share one allowance.
    pub fn reserve(&mut self, now: Instant, slot: &mut Slot) {
        slot.reserved = self.throttle.reserve(now, slot.bytes);
        // More will not fit, so there is no reason to wait for `min_bytes`.
        if slot.result.more {
            slot.readable = slot.readable.max(u64::from(u32::MAX));
        }
    }

    pub fn refund(&mut self, slot: &mut Slot) {
        self.throttle.refund(std::mem::take(&mut slot.reserved));
    }

    /// Charges the records of a response, and records its high watermarks, which the follower's throttle depends on.
    pub fn settle(&mut self, cx: &mut Cx, logs: &mut LocalLogs, fetch: &mut PendingFetch) {
        let Reader::Follower(follower, ..) = fetch.reader else {
            return;
        };
        for slot in &mut fetch.slots {
            let will_skip = matches!(
                slot.result.error,
                ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE
            );
            mutate!(cx.mutants, Mutant::AwaitFollowerThatSkipped => let will_skip = false);
            // A slot with an error may have no log any more.
            if will_skip
                && let TopicRef::Id(id) = slot.result.key.topic
                && let Some(partition) = logs.partitions.find_mut(id, slot.result.key.partition)
            {
                partition.on_skip(follower);
            }
            if let Some(log) = slot.log
                && slot.result.position.offset < slot.result.high_watermark
                && let Some(partition) = logs.partitions.of_mut(log)
            {
                partition.on_reported(follower, slot.result.high_watermark);
            }
            let bytes = slot.result.records.len() as u64;
            if bytes > 0
                && self.throttle.rate().is_some()
                && let Some(partition) = slot.log.and_then(|log| logs.partitions.of(log))
                && self.throttle.applies_to(partition)
            {
                self.charge(cx, slot, bytes);
                cx.out.event(Event::Traffic {
                    topic: partition.topic.clone(),
                    flow: Flow::ThrottledOut,
                    bytes,
                    records: 0,
                });
            }
            self.refund(slot);
        }
    }

    fn charge(&mut self, cx: &mut Cx, slot: &Slot, bytes: u64) {
        let now = cx.now.mono;
        if slot.reserved.bytes() == 0 {
            mutate!(cx.mutants, Mutant::ExemptInSyncBytes => return);
            self.throttle.charge_in_sync(now, bytes);
        } else {
            self.throttle.charge_reserved(now, slot.reserved, bytes);
        }
    }

    pub fn forget(&mut self, log: LogId, fetcher: Fetcher) {
        let items = (log, fetcher, NodeId(0))..=(log, fetcher, NodeId(i32::MAX));
        for item in self.held.range(items).collect::<Vec<Held>>() {
            self.held.remove(item);
        }
    }

    /// A fetch has ended. Only a session's partitions stay in the queue.
    pub fn forget_request(&mut self, fetch: &PendingFetch) {
        if !self.held.is_empty() && fetch.session.session().is_none() {
            for log in fetch.slots.iter().filter_map(|slot| slot.log) {
                self.forget(log, fetch.fetcher());
            }
        }
    }

    /// True if the fetch has a held partition that the throttle no longer limits.
    pub fn holds_in_vain(&self, cx: &mut Cx, logs: &LocalLogs, fetch: &PendingFetch) -> bool {
        let mut held = fetch.slots.iter().filter(|slot| slot.is_held);
        held.any(|slot| self.limit(cx, logs, fetch.reader, slot, true).is_none())
    }

    pub fn next_wakeup(&self) -> Option<Instant> {
        match self.released.is_empty() {
            true => self.throttle.resumes_at().filter(|_| !self.held.is_empty()),
            false => Some(Instant(0)),
        }
    }
}

impl Fetches {
    /// Applies changed metadata to the throttle. After a change, each held partition is checked again.
    pub fn update_throttle(&mut self, cx: &mut Cx, config: &Config, image: &Image, delta: &Delta) {
        let LeaderThrottle {
            throttle,
            held,
            released,
        } = &mut self.throttling;
        if throttle.update(cx.now.mono, config, image, delta) {
            released.extend(std::iter::from_fn(|| held.pop()));
        }
    }

    /// Releases the held followers of `log` for which the high watermark has begun to wait.
    pub fn release_joining(&mut self, cx: &mut Cx, partitions: &Partitions, log: LogId) {
        let LeaderThrottle { held, released, .. } = &mut self.throttling;
        if held.is_empty() {
            return;
        }
        let Some(partition) = partitions.of(log) else {
            return;
        };
        let (first, last) = (Fetcher::Session(0), Fetcher::Request(RequestId(u64::MAX)));
        cx.wake(Trigger::Fetches);
        let from = released.len();
        let of_log = held.range((log, first, NodeId(0))..=(log, last, NodeId(i32::MAX)));
        released.extend(of_log.filter(|(_, _, follower)| partition.is_joining(*follower)));
        released[from..].iter().for_each(|item| held.remove(*item));
    }

    /// Wakes a chunk of the held partitions, as long as the throttle has credit.
    pub fn resume_held(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
    ) {
        for _ in 0..PARTITIONS_PER_FETCH {
            let throttling = &mut self.throttling;
            let is_due = throttling.next_wakeup().is_some_and(|at| at <= cx.now.mono);
            let next = || throttling.released.pop().or_else(|| throttling.held.pop());
            match is_due.then(next).flatten() {
                Some((log, Fetcher::Request(id), _)) => self.wake(cx, logs, delayed, id, log),
                Some((log, Fetcher::Session(id), _)) => {
                    if let Some(partition) = logs.partitions.of(log)
                        && let Some(key) = self.sessions.mark_due(
                            id,
                            partition.topic_id,
                            &partition.topic,
                            partition.index,
                        )
                    {
                        self.wake_in_session(cx, conns, logs, delayed, id, log, key);
                    }
                }
                None => return,
            }
        }
    }

    pub fn throttle_status(&self) -> ThrottleStatus {
        ThrottleStatus {
            side: Side::Leader,
            rate: self.throttling.throttle.rate(),
            held: self.throttling.held.len(),
        }
    }
}
