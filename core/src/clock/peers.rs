//! Reads the clocks of the other brokers: when one is unfenced, and then at intervals. While this
//! node's own clock is in doubt it reads them sooner, because clocks are often corrected one by one.
//!
//! A reading keeps advancing with this node's uptime, so it outlasts its broker's failure.
//! A broker without a reading since this node's start or last jump has no vote once it has been
//! silent for `trialog.clock.hold.ms`, so a dead one cannot stop expiry for good. Only the time in
//! which this node follows the metadata counts for that. Otherwise an isolated node would come to
//! trust its own clock.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::io::{Component, Cx, Wake};
use trialog_base::peer::{Peers, Reply, SetupTimeout};
use trialog_base::time::{Instant, WallMs};
use trialog_base::trigger::Trigger;
use trialog_extension::Report;
use trialog_extension::report::clock::ClockReport;
use trialog_metadata::Image;
use trialog_wire::ids::NodeId;
use trialog_wire::{DescribeConfigsRequest, ErrorCode};

use super::Offset;
use super::votes::Votes;

const INTERVAL: Duration = Duration::from_secs(30);
/// A reading lags by the delay of its response, so this must be well within the tolerance.
const TIMEOUT: Duration = Duration::from_secs(10);
const JITTER_MS: u64 = 1000;
/// The shortest wait before a clock is read again.
const REREAD_MIN: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct PeerClocks {
    /// Each request carries the time at which it was sent.
    pub client: Peers<Instant>,
    node: NodeId,
    is_broker: bool,
    /// `inter.broker.listener.name`.
    listener: String,
    /// `trialog.clock.hold.ms`.
    hold: Duration,
    /// The other registered brokers; `None` until the metadata has been current.
    brokers: Option<BTreeMap<NodeId, Broker>>,
    next_round: Instant,
    doubt: Option<Doubt>,
    /// The clock of the latest timestamp in the metadata log.
    recorded: Option<Offset>,
    /// The last forward jump of this node's clock.
    jumped_at: Instant,
    /// The votes may have changed since they were last counted.
    has_changed: bool,
}

/// The other clocks have not confirmed this node's.
#[derive(Clone, Copy, Debug)]
struct Doubt {
    since: Instant,
    reread_at: Instant,
}

#[derive(Clone, Debug, Default)]
struct Broker {
    reading: Reading,
    /// The broker epoch for which this round's request was sent.
    requested_epoch: Option<i64>,
    /// The last request has neither been answered nor failed.
    is_pending: bool,
    /// The rounds that have begun since the broker's last response.
    silent_rounds: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Reading {
    #[default]
    Awaited,
    /// The broker has been silent for too long.
    Lapsed,
    /// The broker runs Apache Kafka or an earlier release, and gets no request until it registers
    /// again.
    Unsupported,
    Taken {
        requested_at: Instant,
        wall: Offset,
        steady: Offset,
    },
}

impl PeerClocks {
    pub(super) fn new(config: &Config, hold: Duration) -> PeerClocks {
        let node = NodeId(config.node_id());
        let client_id = format!("broker-{node}-clock");
        PeerClocks {
            client: Peers::new(Component::Clock, client_id, SetupTimeout::of(config))
                .with_login(config.channel_mechanism(Component::Clock.channel())),
            node,
            is_broker: config.roles().broker,
            listener: config.inter_broker_listener(),
            hold,
            brokers: None,
            next_round: Instant::default(),
            doubt: None,
            recorded: None,
            jumped_at: Instant::default(),
            has_changed: false,
        }
    }

    /// Follows the brokers of `image`, which has been current, and exchanges what is due with them.
    pub(super) fn poll(&mut self, cx: &mut Cx, image: &Image, uptime: Instant) {
        self.follow(cx, image);
        let is_down = |id: NodeId| !image.is_unfenced(id.0);
        self.client.forget(cx, is_down);
        for (&id, broker) in self.brokers.iter_mut().flatten() {
            let epoch = image.brokers.get(&id.0).map(|it| it.broker_epoch);
            if is_down(id) {
                broker.requested_epoch = None;
            } else if broker.requested_epoch != epoch
                && let Some((host, port)) = image.broker_address(id, &self.listener)
            {
                broker.requested_epoch = epoch;
                broker.is_pending = true;
                self.client.set_address(cx, id, host, port);
                let request = ClockReport::request(id.0);
                self.client.send(cx, id, request, TIMEOUT, cx.now.mono);
            }
        }
        while let Some(reply) = self.client.next_reply() {
            let brokers = self.brokers.as_mut();
            let Some(broker) = brokers.and_then(|all| all.get_mut(&reply.from)) else {
                continue;
            };
            broker.is_pending = false;
            if let Some(reading) = Reading::of(&reply, cx.now.mono, uptime) {
                broker.reading = reading.without_jitter(broker.reading);
                broker.silent_rounds = 0;
                self.has_changed = true;
            }
        }
    }

    /// Times out requests, and begins the next round if it is due.
    pub fn on_wakeup(&mut self, cx: &mut Cx, follows_metadata: bool) {
        self.client.on_wakeup(cx);
        if self.reread_timer().is_some_and(|at| at <= cx.now.mono) {
            self.doubt = (self.doubt).map(|doubt| Doubt::new(doubt.since, cx.now.mono));
            self.request_again(cx, |broker| !broker.is_pending);
        }
        if self.round_timer().is_none_or(|at| cx.now.mono < at) {
            return;
        }
        self.begin_round(cx);
        if !follows_metadata {
            return;
        }
        for broker in self.brokers.iter_mut().flat_map(BTreeMap::values_mut) {
            let silence = INTERVAL * broker.silent_rounds;
            let may_lapse = match broker.reading {
                Reading::Awaited => true,
                Reading::Taken { requested_at, .. } => requested_at < self.jumped_at,
                Reading::Lapsed | Reading::Unsupported => false,
            };
            if silence > self.hold && may_lapse {
                broker.reading = Reading::Lapsed;
            }
            // The length of a broker's silence also affects the votes.
            self.has_changed |= may_lapse || broker.silent_rounds > 0;
            broker.silent_rounds = broker.silent_rounds.saturating_add(1);
        }
    }

    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let timers = self.round_timer().into_iter().chain(self.reread_timer());
        let timers = timers.map(|at| (at, Wake::Peers));
        timers.chain(self.client.next_wakeup()).min()
    }

    pub(super) fn set_doubt(&mut self, cx: &mut Cx, is_in_doubt: bool) {
        let is_in_doubt = is_in_doubt && self.round_timer().is_some();
        if is_in_doubt != self.doubt.is_some() {
            self.doubt = is_in_doubt.then(|| Doubt::new(cx.now.mono, cx.now.mono));
            cx.wake(Trigger::Clock);
        }
    }

    /// The metadata log has a timestamp by this `clock`. It counts once the log has been replayed.
    pub(super) fn note_recorded(&mut self, clock: Offset) {
        if self.brokers.is_some() && self.recorded.is_none_or(|it| clock.lead_ms(it).is_some()) {
            self.recorded = Some(clock);
            self.has_changed = true;
        }
    }

    /// This node's clock has jumped forward. If the machine has slept, all readings lag by as much.
    /// That only delays expiry, but they must not set the timestamps back.
    pub(super) fn on_jump(&mut self, cx: &mut Cx) {
        self.jumped_at = cx.now.mono;
        self.doubt = None;
        self.has_changed = true;
        self.begin_round(cx);
    }

    /// The votes, if they may have changed.
    pub(super) fn recount(&mut self) -> Option<Votes> {
        if !std::mem::take(&mut self.has_changed) {
            return None;
        }
        let (mut walls, mut lagging, mut steady_clocks) = (Vec::new(), Vec::new(), Vec::new());
        let mut is_awaited = false;
        for (id, broker) in self.brokers.as_ref()? {
            match broker.reading {
                Reading::Awaited => is_awaited = true,
                Reading::Lapsed | Reading::Unsupported => {}
                Reading::Taken {
                    requested_at,
                    wall,
                    steady,
                } => {
                    if requested_at >= self.jumped_at {
                        walls.push((wall, *id));
                    } else {
                        lagging.push(wall);
                    }
                    steady_clocks.push(steady);
                }
            }
        }
        // One other clock suffices: if this node's clock is wrong, the other clock is right.
        if is_awaited && steady_clocks.is_empty() {
            let mut brokers = self.brokers.iter().flat_map(BTreeMap::values);
            let is_overdue = brokers.any(|broker| broker.silent_rounds > 1);
            return Some(Votes::awaited(self.recorded, is_overdue));
        }
        // A broker may have been stopped because its clock was ahead. Without a majority, that
        // clock must not date this node's data for good.
        let votes = Votes::count(walls, lagging, steady_clocks);
        let mut brokers = self.brokers.iter().flat_map(BTreeMap::values);
        let has_outdated = brokers.any(|broker| {
            matches!(broker.reading, Reading::Taken { .. })
                && INTERVAL * broker.silent_rounds.saturating_sub(1) > self.hold
        });
        Some(if has_outdated {
            votes.majority_only()
        } else {
            votes
        })
    }

    /// A node that is only a controller has no data that expires, and reads no clocks.
    fn follow(&mut self, cx: &Cx, image: &Image) {
        let others = image.brokers.keys().map(|id| NodeId(*id));
        let others = others.filter(|id| self.is_broker && *id != self.node);
        if (self.brokers.as_ref()).is_some_and(|known| known.keys().copied().eq(others.clone())) {
            return;
        }
        let mut known = self.brokers.take().unwrap_or_default();
        if known.is_empty() {
            self.next_round = cx.now.mono + INTERVAL;
        }
        let brokers = others.map(|id| (id, known.remove(&id).unwrap_or_default()));
        self.brokers = Some(brokers.collect());
        self.has_changed = true;
    }

    fn begin_round(&mut self, cx: &mut Cx) {
        self.next_round = cx.now.mono + INTERVAL;
        self.request_again(cx, |_| true);
    }

    fn request_again(&mut self, cx: &mut Cx, is_due: impl Fn(&Broker) -> bool) {
        cx.wake(Trigger::Clock);
        for broker in self.brokers.iter_mut().flat_map(BTreeMap::values_mut) {
            if broker.reading != Reading::Unsupported && is_due(broker) {
                broker.requested_epoch = None;
            }
        }
    }

    fn reread_timer(&self) -> Option<Instant> {
        Some(self.doubt?.reread_at)
    }

    fn round_timer(&self) -> Option<Instant> {
        let brokers = self.brokers.as_ref()?;
        (!brokers.is_empty()).then_some(self.next_round)
    }
}

impl Doubt {
    /// The wait grows with the doubt's age, so a clock that stays wrong costs few requests.
    fn new(since: Instant, now: Instant) -> Doubt {
        let reread_at = now + (now.since(since) / 4).max(REREAD_MIN);
        Doubt { since, reread_at }
    }
}

impl Reading {
    /// `None` if the request has failed.
    fn of(reply: &Reply<Instant>, now: Instant, uptime: Instant) -> Option<Reading> {
        let response = reply.outcome.as_ref().ok()?;
        let response = response.read::<DescribeConfigsRequest>()?;
        let Some(report) = ClockReport::read(&response) else {
            // Only a broker without the report requires a permission for it.
            let codes = [ErrorCode::NONE, ErrorCode::CLUSTER_AUTHORIZATION_FAILED];
            let code = response.results.first()?.error_code;
            return codes.contains(&code).then_some(Reading::Unsupported);
        };
        // After a pause of this process, a response arrives before its timeout fires.
        (now.since(reply.waiter) <= TIMEOUT).then(|| Reading::Taken {
            requested_at: reply.waiter,
            wall: Offset::of(WallMs(report.wall_ms), uptime),
            steady: Offset::of(WallMs(report.steady_ms), uptime),
        })
    }

    /// Keeps the `previous` wall clock if it is close. Otherwise the timestamps of a node that
    /// follows this clock would step back and forth with the latency of each response.
    fn without_jitter(mut self, previous: Reading) -> Reading {
        if let Reading::Taken { wall, .. } = &mut self
            && let Reading::Taken { wall: known, .. } = previous
            && wall.0.abs_diff(known.0) <= JITTER_MS
        {
            *wall = known;
        }
        self
    }
}
