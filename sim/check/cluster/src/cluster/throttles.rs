//! Replication throttles (KIP-73), checked against the records in the Fetch responses that a broker sends and receives.
//!
//! A response does not show when the broker decided on it, so the model keeps a lower and an upper bound of the throttle's credit. The upper
//! one must have been positive between any two transfers to a replica that is not in sync, which bounds the rate. The liveness phases use the
//! lower one to decide whether a throttle may explain a wait.

use std::collections::BTreeMap;

use trialog_base::config::{BrokerKey, broker_key};
use trialog_partition::Partition;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_machine::machine_of;
use trialog_sim_model::moves::{FOLLOWER, LEADER, ThrottleConfig};
use trialog_sim_model::traffic::Reply;
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset, PartitionIndex};
use trialog_wire::wire::fetch_response::PartitionData;
use trialog_wire::wire::{ErrorCode, FetchRequest, FetchResponse, batch};

use super::{Context, PartitionId, Suspicion, suspect_unless};

/// The credit of one byte. A rate times nanoseconds has this scale.
const BYTE: i128 = SECOND as i128;
const LAG: BrokerKey<i64> = broker_key::REPLICA_LAG_TIME_MAX_MS;

/// The throttles of one broker.
#[derive(Clone, Debug, Default)]
pub(super) struct ThrottleModel {
    leader: Meter,
    follower: Meter,
    /// The offset of the image that the meters follow.
    applied: Option<Offset>,
}

#[derive(Clone, Debug, Default)]
struct Meter {
    config: ThrottleConfig,
    configured_at: u64,
    /// The time of the fields below.
    at: u64,
    /// In [`BYTE`]s.
    credit_min: i128,
    credit_max: i128,
    /// The total credit that `credit_max` has lost to its cap of one window.
    overflow: i128,
    /// When `credit_max` was last positive.
    had_credit_at: u64,
    /// When `credit_min` was last at most half a window.
    was_low_at: u64,
    /// The last transfer of each partition to each follower.
    transfers: BTreeMap<(PartitionId, i32), Transfer>,
    /// The replicas that have received a response. Empty on the leader's side.
    positions: BTreeMap<PartitionId, Position>,
}

/// A follower's position, according to the Fetch responses of one leader epoch.
#[derive(Clone, Copy, Debug)]
struct Position {
    term: (LogId, LeaderEpoch),
    high_watermark: i64,
    /// `replica.lag.time.max.ms` after the last response that found the replica at the previous high watermark.
    exempt_until: u64,
}

#[derive(Clone, Copy, Debug)]
struct Transfer {
    at: u64,
    overflow: i128,
    partition_epoch: i32,
    /// The high watermark in the response, unless the follower was in the ISR or may have been joining it.
    committed: Option<i64>,
}

impl ThrottleModel {
    pub fn stepped(&mut self, cx: Context<'_>, suspicion: &mut Suspicion) {
        let image = cx.node.image();
        if self.applied.replace(image.offset) != Some(image.offset) {
            self.leader
                .configure(cx, ThrottleConfig::of(image, cx.id, LEADER));
            self.follower
                .configure(cx, ThrottleConfig::of(image, cx.id, FOLLOWER));
        }
        // A follower holds a replica by sending nothing, so only its gauge shows that. The checker of responses covers the leader.
        let held = cx.node.throttles()[1].held;
        if held > 0 && !cx.node.is_applying_metadata() {
            let throttled = self.follower.config.replicas.iter();
            let lagging = throttled
                .filter_map(|id| replica(cx, *id))
                .filter(|replica| !replica.assignment().isr.contains(&NodeId(cx.id)))
                .count();
            suspect_unless!(
                suspicion,
                cx,
                held <= lagging,
                Throttle,
                "broker {} holds back {held} replicas, but only {lagging} are throttled and outside the ISR",
                cx.id
            );
            for id in &self.follower.config.replicas {
                if let Some(replica) = replica(cx, *id)
                    && cx.node.is_held(replica.log)
                    && self.follower.position(replica).is_some()
                {
                    check_not_awaited(cx.about(&replica.topic, id.1), suspicion, replica);
                }
            }
        }
    }

    pub fn response_sent(&mut self, cx: Context<'_>, suspicion: &mut Suspicion, reply: &Reply) {
        if self.leader.config.replicas.is_empty() || reply.call.is_from_client() {
            return;
        }
        let request = reply.call.decode::<FetchRequest>();
        let Some((request, response)) = request.zip(reply.decode::<FetchRequest>()) else {
            return;
        };
        if let Some(follower) = follower_of(&request) {
            self.leader.count(cx, suspicion, reply, &response, follower);
        }
    }

    pub fn response_received(&mut self, cx: Context<'_>, suspicion: &mut Suspicion, reply: &Reply) {
        let request = reply.call.decode::<FetchRequest>();
        let follower = request.as_ref().and_then(follower_of);
        let Some(response) = follower.and_then(|_| reply.decode::<FetchRequest>()) else {
            return;
        };
        self.follower.update_positions(cx, &response);
        match self.follower.config.replicas.is_empty() {
            true => {}
            false => self.follower.count(cx, suspicion, reply, &response, cx.id),
        }
    }

    /// Since when the leader's throttle has certainly had credit to spare.
    pub fn leader_has_credit_since(&mut self, cx: Context<'_>) -> Option<u64> {
        self.leader.config.rate?;
        self.leader.advance(cx);
        Some(self.leader.was_low_at)
    }

    /// Whether a replica outside the ISR may be waiting for credit on this broker.
    pub fn may_delay(&mut self, cx: Context<'_>) -> bool {
        let lags_here = |replica: &Partition| {
            replica.follows().is_some() && !replica.assignment().isr.contains(&NodeId(cx.id))
        };
        let lags_elsewhere = |replica: &Partition| {
            let assignment = replica.assignment();
            replica.leads() && assignment.isr.len() < assignment.replicas.len()
        };
        self.leader.may_delay(cx, &lags_elsewhere) || self.follower.may_delay(cx, &lags_here)
    }
}

impl Meter {
    fn configure(&mut self, cx: Context<'_>, config: ThrottleConfig) {
        if config == self.config {
            return;
        }
        self.advance(cx);
        if config.rate != self.config.rate {
            self.credit_min = 0;
        }
        self.config = config;
        (self.configured_at, self.had_credit_at) = (cx.now, cx.now);
        self.credit_max = self.window(cx);
        self.transfers.clear();
    }

    /// The credit of one quota window.
    fn window(&self, cx: Context<'_>) -> i128 {
        let seconds = cx
            .machine
            .property(broker_key::REPLICATION_QUOTA_WINDOW_SIZE_SECONDS);
        i128::from(self.config.rate.unwrap_or(0)) * i128::from(seconds) * BYTE
    }

    fn advance(&mut self, cx: Context<'_>) {
        let accrued = i128::from(self.config.rate.unwrap_or(0)) * i128::from(cx.now - self.at);
        // Clocks drift by less than a thousandth.
        let (drift, window) = (accrued / 1000, self.window(cx));
        if self.credit_min <= window / 2 {
            self.was_low_at = cx.now;
        }
        self.credit_min = window.min(self.credit_min + accrued - drift);
        self.credit_max += accrued + drift;
        self.overflow += (self.credit_max - window).max(0);
        self.credit_max = self.credit_max.min(window);
        self.at = cx.now;
        if self.credit_max > 0 {
            self.had_credit_at = cx.now;
        }
    }

    fn may_delay(&mut self, cx: Context<'_>, lags: &dyn Fn(&Partition) -> bool) -> bool {
        self.advance(cx);
        let throttled = self.config.replicas.iter();
        (self.config.rate == Some(0) || self.credit_min < self.window(cx))
            && throttled.filter_map(|id| replica(cx, *id)).any(lags)
    }

    fn position(&self, replica: &Partition) -> Option<Position> {
        let position = self.positions.get(&(replica.topic_id, replica.index.0))?;
        (position.term == term(replica)).then_some(*position)
    }

    /// Follows all replicas, because a throttle may begin during an exemption. The response's records are not appended yet.
    fn update_positions(&mut self, cx: Context<'_>, response: &FetchResponse) {
        for topic in &response.responses {
            for data in &topic.partitions {
                let id = (topic.topic_id, data.partition_index);
                if data.error_code == ErrorCode::NONE
                    && data.diverging_epoch.epoch < 0
                    && let Some(replica) = replica(cx, id)
                    && let Some(view) = cx.node.store().view(replica.log)
                {
                    let exempt_until = match self.position(replica) {
                        Some(known) if view.end.0 >= known.high_watermark => {
                            let lag = cx.duration(LAG);
                            cx.now + lag + lag / 1000
                        }
                        known => known.map_or(0, |known| known.exempt_until),
                    };
                    let position = Position {
                        term: term(replica),
                        high_watermark: data.high_watermark,
                        exempt_until,
                    };
                    self.positions.insert(id, position);
                }
            }
        }
    }

    fn count(
        &mut self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        reply: &Reply,
        response: &FetchResponse,
        follower: i32,
    ) {
        self.advance(cx);
        for topic in &response.responses {
            for data in &topic.partitions {
                let id = (topic.topic_id, data.partition_index);
                if self.config.replicas.contains(&id)
                    && let Some(replica) = replica(cx, id)
                {
                    let cx = cx.about(&replica.topic, id.1);
                    self.count_partition(cx, suspicion, replica, follower, data, reply.call.at);
                }
            }
        }
        // A request from before a change settles what the previous rate granted.
        if reply.call.at <= self.configured_at {
            self.credit_max = self.window(cx);
            self.transfers.clear();
        }
    }

    fn count_partition(
        &mut self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        replica: &Partition,
        follower: i32,
        data: &PartitionData,
        requested_at: u64,
    ) {
        let records = data.records.clone().unwrap_or_default().to_bytes();
        let Some(Ok(first)) = batch::batches(&records).next() else {
            return;
        };
        let assignment = replica.assignment();
        let is_member = assignment.isr.contains(&NodeId(follower));
        let is_exempt = is_member
            || replica.is_joining(NodeId(follower))
            || self
                .position(replica)
                .is_some_and(|position| cx.now < position.exempt_until);
        let transfer = Transfer {
            at: cx.now,
            overflow: self.overflow,
            partition_epoch: assignment.partition_epoch,
            committed: (!is_exempt).then_some(data.high_watermark),
        };
        let key = ((replica.topic_id, replica.index.0), follower);
        let (bytes, window) = (records.len() as i128 * BYTE, self.window(cx));
        let rate = self.config.rate.unwrap_or(0);
        let is_leader_limited = follower != cx.id
            && requested_at > self.configured_at
            && Some(first.header.last_offset().0) < transfer.committed;
        suspect_unless!(
            suspicion,
            cx,
            !is_leader_limited || records.len() == first.bytes.len() || bytes <= window,
            Throttle,
            "broker {} sent {} bytes in several batches, more than one window of its throttle of {rate} B/s",
            cx.id,
            records.len()
        );
        // Kafka forgets traffic after its windows. That bounds the debt that in-sync replicas cause.
        let debt_max = window
            * i128::from(
                cx.machine
                    .property(broker_key::REPLICATION_QUOTA_WINDOW_NUM),
            );
        let charged = |credit: i128, bytes: i128| (credit - bytes).max(credit.min(-debt_max));
        self.credit_min = match is_member {
            true => charged(self.credit_min, bytes),
            false => self.credit_min - bytes,
        };
        let Some(previous) = self.transfers.insert(key, transfer) else {
            return;
        };
        let is_limited = !is_exempt
            && previous.partition_epoch == transfer.partition_epoch
            && Some(first.header.last_offset().0) < previous.committed;
        // The broker may have charged these bytes right after the previous transfer, and regained credit since.
        let unpaid = (bytes - (self.overflow - previous.overflow)).max(0);
        if !is_limited {
            self.credit_max = charged(self.credit_max, unpaid);
            return;
        }
        suspect_unless!(
            suspicion,
            cx,
            self.had_credit_at > previous.at
                || self.credit_max > 0
                || previous.at == self.configured_at,
            Throttle,
            "broker {} let broker {follower} fetch {} more bytes after {} ms, although its throttle of {rate} B/s was exceeded by {} bytes",
            cx.id,
            records.len(),
            (cx.now - previous.at) / MILLISECOND,
            -self.credit_max / BYTE
        );
        self.credit_max -= unpaid;
    }
}

/// `None` for the consumer's fetch with which a broker checks a stray. No replication throttle
/// applies to that: see Kafka's `KafkaApis.replicationQuota`.
fn follower_of(request: &FetchRequest) -> Option<i32> {
    Some(request.replica_state.replica_id).filter(|id| *id >= 0)
}

/// The leader's high watermark must not be waiting for a replica that its follower holds.
fn check_not_awaited(cx: Context<'_>, suspicion: &mut Suspicion, held: &Partition) {
    let machine = held.follows().and_then(|leader| machine_of(leader.0));
    let Some(leader) = machine.and_then(|at| Context::new(at, cx.machines, cx.ledger, cx.now))
    else {
        return;
    };
    let since = replica(leader, (held.topic_id, held.index.0))
        .filter(|replica| replica.leads() && term(replica).1 == term(held).1)
        .filter(|replica| !awaits_discarded_log(replica, held, NodeId(cx.id)))
        .and_then(|replica| replica.joining_since(NodeId(cx.id)));
    // Both clocks drift.
    let lag = leader.duration(LAG);
    suspect_unless!(
        suspicion,
        cx,
        since.is_none_or(|since| cx.now >= leader.machine.clock.simulated(since) + lag - lag / 500),
        Throttle,
        "broker {} holds back its replica, although the high watermark on broker {} waits for it",
        cx.id,
        leader.id
    );
}

/// A fetch can arrive after a repair has replaced the log that sent it. The leader then waits for
/// that log until it applies the metadata of the repair, or the new log fetches.
fn awaits_discarded_log(leader: &Partition, held: &Partition, follower: NodeId) -> bool {
    leader.assignment().partition_epoch < held.assignment().partition_epoch
        && leader.fetch_offset(follower) > Some(held.written())
}

fn term(replica: &Partition) -> (LogId, LeaderEpoch) {
    (replica.log, replica.assignment().leader_epoch)
}

fn replica<'a>(cx: Context<'a>, (topic, index): PartitionId) -> Option<&'a Partition> {
    cx.node.partitions().find(topic, PartitionIndex(index))
}
