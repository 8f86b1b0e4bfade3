//! Decides when the broker registers and sends heartbeats, and what they contain (KIP-631).

use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::time::Instant;
use trialog_metadata::Image;
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, ErrorCode,
    RegisterBrokerRecord,
};

use super::previous_epoch::PreviousEpoch;
use super::state::BrokerState;

/// The interval between requests while the broker waits for a change of state.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// If recovery takes longer, the broker has its previous incarnation fenced, so that other brokers lead meanwhile.
const FENCE_PREVIOUS_AFTER: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LifecycleRequest {
    Registration(BrokerRegistrationRequest),
    Heartbeat(BrokerHeartbeatRequest),
}

/// The state that the next request reports.
#[derive(Clone, Copy, Debug)]
pub(super) struct Status<'a> {
    /// The committed metadata.
    pub image: &'a Image,
    /// Every partition of this broker is open or offline.
    pub settled: bool,
    /// Log directories that work.
    pub online: &'a [Uuid],
    /// Log directories that have failed since the start.
    pub offline: &'a [Uuid],
    /// Log directories that take no new replicas; `None` if the metadata version cannot record them.
    pub cordoned: &'a Option<Vec<Uuid>>,
    pub previous: PreviousEpoch,
    /// This process has replaced the registered one, and is not its clone.
    pub is_successor: bool,
}

/// How the last registration or heartbeat has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LastResult {
    Accepted,
    /// No active controller has responded since the start, or since the last accepted request.
    Unreached,
    /// It stays until a controller responds otherwise, so that each rejection is logged once.
    Rejected(ErrorCode),
}

/// In the methods, `alone` means that this node is the entire cluster. Its broker needs no heartbeats once it is unfenced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lifecycle {
    /// `broker.heartbeat.interval.ms`.
    pub(super) interval: Duration,
    /// The broker cannot follow the metadata log, and lets its session expire. A controlled shutdown still sends heartbeats.
    pub(super) is_suspended: bool,
    node: NodeId,
    state: BrokerState,
    /// `None` until the log directories are known.
    registration: Option<BrokerRegistrationRequest>,
    /// The last known active controller.
    controller: Option<NodeId>,
    in_flight: bool,
    /// When the next request is due.
    next_at: Instant,
    /// Since when the registration has waited for the previous epoch.
    waits_since: Option<Instant>,
    last_result: LastResult,
    /// The broker cannot write its metadata log, and requests to be fenced until it can.
    wants_fence: bool,
    /// The next heartbeat reports a change, so even a single node sends it.
    wants_heartbeat: bool,
}

impl Lifecycle {
    pub(super) fn new(config: &Config) -> Lifecycle {
        let interval = config.broker_heartbeat_interval_ms();
        Lifecycle {
            interval: Duration::from_millis(u64::try_from(interval).unwrap_or(0).max(1)),
            registration: None,
            is_suspended: false,
            node: NodeId(config.node_id()),
            state: BrokerState::Starting,
            controller: None,
            in_flight: false,
            next_at: Instant(0),
            waits_since: None,
            last_result: LastResult::Unreached,
            wants_fence: false,
            wants_heartbeat: false,
        }
    }

    pub(super) fn begin(&mut self, registration: BrokerRegistrationRequest) {
        self.registration = Some(registration);
    }

    pub(super) fn has_begun(&self) -> bool {
        self.registration.is_some()
    }

    /// A new controller gets a heartbeat at once, so that it need not wait to learn which brokers are alive.
    pub(super) fn follow(&mut self, now: Instant, controller: NodeId) {
        if self.controller.replace(controller) != Some(controller) {
            self.expedite(now);
        }
    }

    /// Makes the next request due no later than `at`.
    pub fn expedite(&mut self, at: Instant) {
        self.next_at = self.next_at.min(at);
    }

    /// Makes a heartbeat due now, also on a single node.
    pub(super) fn request_heartbeat(&mut self, now: Instant) {
        self.wants_heartbeat = true;
        self.expedite(now);
    }

    /// The registration of this incarnation in the metadata.
    pub fn entry<'a>(&self, image: &'a Image) -> Option<&'a RegisterBrokerRecord> {
        let incarnation = self.registration.as_ref()?.incarnation_id;
        let broker = image.brokers.get(&self.node.0)?;
        (broker.incarnation_id == incarnation).then_some(broker)
    }

    /// True if the broker is registered and no heartbeat is due.
    pub(super) fn is_idle(&self, now: Instant, image: &Image, alone: bool) -> bool {
        let entry = self.entry(image);
        let alone = alone && !self.wants_heartbeat;
        entry.is_some_and(|entry| (alone && !entry.fenced) || self.in_flight || self.next_at > now)
    }

    /// The request to send now, if any. Its result must be reported.
    pub(super) fn next_request(
        &mut self,
        now: Instant,
        status: Status<'_>,
        alone: bool,
    ) -> Option<LifecycleRequest> {
        if matches!(status.previous, PreviousEpoch::Known(_)) && self.waits_since.take().is_some() {
            self.expedite(now);
        }
        if self.in_flight || self.next_at > now {
            return None;
        }
        if self.is_suspended && !self.state.wants_shutdown() {
            self.next_at = now + RETRY_BACKOFF;
            return None;
        }
        let request = match (self.entry(status.image), status.previous) {
            (Some(entry), _) if alone && entry.fenced && !status.settled => return None,
            (Some(entry), _) if alone && !entry.fenced && !self.wants_heartbeat => return None,
            (Some(entry), _) => LifecycleRequest::Heartbeat(self.heartbeat(now, entry, status)),
            // Without its previous epoch this broker looks like a clone, which has to wait for the session to expire.
            (None, PreviousEpoch::Known(-1))
                if self.controller != Some(self.node)
                    && let Some(previous) = self.live_predecessor(status) =>
            {
                self.next_at = now + RETRY_BACKOFF;
                LifecycleRequest::Heartbeat(fence_request(previous, status.image))
            }
            (None, PreviousEpoch::Known(previous_broker_epoch)) => {
                // In a cluster the response may arrive before the record does.
                if !alone {
                    self.next_at = now + RETRY_BACKOFF;
                }
                LifecycleRequest::Registration(BrokerRegistrationRequest {
                    log_dirs: status.online.to_vec(),
                    previous_broker_epoch,
                    ..self.registration.clone()?
                })
            }
            (None, _) if alone => return None,
            (None, _) => LifecycleRequest::Heartbeat(self.fence_previous(now, status)?),
        };
        self.in_flight = true;
        Some(request)
    }

    fn heartbeat(
        &mut self,
        now: Instant,
        entry: &RegisterBrokerRecord,
        status: Status<'_>,
    ) -> BrokerHeartbeatRequest {
        self.wants_heartbeat = false;
        self.state.advance(entry.fenced, status.settled);
        let is_urgent = self.state.requests_change() || is_any_shutting_down(status.image);
        self.next_at = now
            + if is_urgent {
                RETRY_BACKOFF
            } else {
                self.interval
            };
        BrokerHeartbeatRequest {
            want_fence: self.wants_fence || self.state == BrokerState::Starting,
            want_shut_down: self.state.wants_shutdown(),
            offline_log_dirs: status.offline.to_vec(),
            cordoned_log_dirs: status.cordoned.clone(),
            ..fence_request(entry, status.image)
        }
    }

    /// While the controller takes the previous incarnation for alive, its partitions have no working leader.
    fn fence_previous(
        &mut self,
        now: Instant,
        status: Status<'_>,
    ) -> Option<BrokerHeartbeatRequest> {
        self.next_at = now + RETRY_BACKOFF;
        let since = *self.waits_since.get_or_insert(now);
        let previous = self.live_predecessor(status)?;
        let is_due =
            status.previous == PreviousEpoch::Reading && now.since(since) >= FENCE_PREVIOUS_AFTER;
        is_due.then(|| fence_request(previous, status.image))
    }

    /// The registration of the previous incarnation on these log directories, while the controller takes it for alive.
    fn live_predecessor<'a>(&self, status: Status<'a>) -> Option<&'a RegisterBrokerRecord> {
        let previous = status.image.brokers.get(&self.node.0)?;
        let mut dirs = previous.log_dirs.iter();
        // After an early fence, the controller still keeps the id for it.
        let is_reserved = status.is_successor
            && self.last_result == LastResult::Rejected(ErrorCode::DUPLICATE_BROKER_REGISTRATION);
        ((!previous.fenced || is_reserved) && dirs.any(|dir| status.online.contains(dir)))
            .then_some(previous)
    }

    /// The heartbeat of a broker that is closing its logs.
    pub(super) fn last_heartbeat(&mut self, image: &Image) -> Option<BrokerHeartbeatRequest> {
        let entry = self.entry(image)?;
        self.in_flight = true;
        Some(BrokerHeartbeatRequest {
            want_shut_down: true,
            ..fence_request(entry, image)
        })
    }

    /// The metadata has changed. A controlled shutdown waits until every broker reports that it has seen the change.
    pub fn on_metadata(&mut self, now: Instant, image: &Image) {
        if image
            .brokers
            .values()
            .any(|broker| broker.in_controlled_shutdown)
        {
            self.expedite(now);
        }
    }

    /// Requests to be fenced, or withdraws that request.
    pub(super) fn request_fence(&mut self, now: Instant, wants_fence: bool) {
        self.wants_fence = wants_fence;
        self.expedite(now);
    }

    pub(super) fn request_shutdown(&mut self, now: Instant) {
        self.state.request_shutdown();
        self.expedite(now);
    }

    /// True if the broker has requested a controlled shutdown that the controller has not permitted yet.
    pub fn awaits_shutdown(&self) -> bool {
        self.state == BrokerState::ShuttingDown
    }

    /// As [`Lifecycle::on_result`].
    pub(super) fn on_heartbeat_response(
        &mut self,
        now: Instant,
        response: Option<BrokerHeartbeatResponse>,
    ) -> Option<ErrorCode> {
        if response
            .as_ref()
            .is_some_and(|response| response.should_shut_down)
        {
            self.state.permit_shutdown();
        }
        self.on_result(now, response.map(|response| response.error_code))
    }

    /// Takes the error code of a response; `None` if the request failed. Returns a rejection that differs from the last one.
    pub(super) fn on_result(&mut self, now: Instant, code: Option<ErrorCode>) -> Option<ErrorCode> {
        self.in_flight = false;
        let previous = self.last_result;
        self.last_result = match (code, previous) {
            (Some(ErrorCode::NONE), _) => LastResult::Accepted,
            (None | Some(ErrorCode::NOT_CONTROLLER), LastResult::Rejected(_)) => previous,
            (None | Some(ErrorCode::NOT_CONTROLLER), _) => LastResult::Unreached,
            (Some(code), _) => LastResult::Rejected(code),
        };
        match code {
            Some(ErrorCode::NONE) => {}
            // The controller suspects this broker until a heartbeat arrives on a new connection.
            None if previous == LastResult::Accepted => self.next_at = now,
            None | Some(ErrorCode::NOT_CONTROLLER) => self.next_at = now + RETRY_BACKOFF,
            Some(code) => {
                self.next_at = now + RETRY_BACKOFF * 5;
                return (self.last_result != previous).then_some(code);
            }
        }
        None
    }

    /// When the next request is due. A single node needs a timer only for a backoff; otherwise its disk wakes it.
    pub(super) fn next_deadline(
        &self,
        now: Instant,
        image: &Image,
        alone: bool,
    ) -> Option<Instant> {
        let needs_timer =
            !alone || (self.next_at > now && self.entry(image).is_none_or(|entry| entry.fenced));
        (needs_timer && self.has_begun() && !self.in_flight).then_some(self.next_at)
    }
}

fn is_any_shutting_down(image: &Image) -> bool {
    image
        .brokers
        .values()
        .any(|broker| broker.in_controlled_shutdown && !broker.fenced)
}

fn fence_request(entry: &RegisterBrokerRecord, image: &Image) -> BrokerHeartbeatRequest {
    BrokerHeartbeatRequest {
        broker_id: entry.broker_id,
        broker_epoch: entry.broker_epoch,
        current_metadata_offset: image.offset.0,
        want_fence: true,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fenced_broker_requests_to_stay_fenced() {
        let config = Config::single(1, &["/data"], &[]).expect("valid");
        for fenced in [true, false] {
            let mut lifecycle = Lifecycle::new(&config);
            lifecycle.begin(BrokerRegistrationRequest::default());
            let mut image = Image::default();
            let entry = RegisterBrokerRecord {
                fenced,
                ..Default::default()
            };
            image.brokers.insert(1, entry);
            let status = Status {
                image: &image,
                settled: false,
                online: &[],
                offline: &[],
                cordoned: &None,
                is_successor: true,
                previous: PreviousEpoch::Known(-1),
            };
            let request = lifecycle.next_request(Instant(1), status, false);
            let Some(LifecycleRequest::Heartbeat(heartbeat)) = request else {
                panic!("{request:?}");
            };
            assert_eq!(heartbeat.want_fence, fenced);
        }
    }

    /// The controller would take the request for a restart.
    #[test]
    fn a_broker_that_was_unfenced_never_requests_to_stay_fenced() {
        let config = Config::single(1, &["/data"], &[]).expect("valid");
        let mut lifecycle = Lifecycle::new(&config);
        for fenced in [false, true] {
            let entry = RegisterBrokerRecord {
                fenced,
                ..Default::default()
            };
            let status = Status {
                image: &Image::default(),
                settled: false,
                online: &[],
                offline: &[],
                cordoned: &None,
                is_successor: true,
                previous: PreviousEpoch::Known(-1),
            };
            assert!(!lifecycle.heartbeat(Instant(1), &entry, status).want_fence);
        }
    }

    /// A long recovery must not leave the broker's partitions without a leader.
    #[test]
    fn the_previous_incarnation_is_fenced_during_recovery() {
        let config = Config::single(1, &["/data"], &[]).expect("valid");
        let directory = [Uuid([8; 16])];
        let mut lifecycle = Lifecycle::new(&config);
        lifecycle.begin(BrokerRegistrationRequest {
            incarnation_id: Uuid([2; 16]),
            ..Default::default()
        });
        let mut image = Image::default();
        let former = RegisterBrokerRecord {
            broker_epoch: 7,
            fenced: false,
            log_dirs: directory.to_vec(),
            ..Default::default()
        };
        image.brokers.insert(1, former);
        let mut at = |ms: u64, previous| {
            let status = Status {
                image: &image,
                settled: false,
                online: &directory,
                offline: &[],
                cordoned: &None,
                is_successor: true,
                previous,
            };
            let now = Instant(0) + Duration::from_millis(ms);
            lifecycle.on_result(now, Some(ErrorCode::NONE));
            lifecycle.next_request(now, status, false)
        };
        assert_eq!(at(0, PreviousEpoch::Unknown), None);
        assert_eq!(at(500, PreviousEpoch::Reading), None);
        assert_eq!(
            at(2000, PreviousEpoch::Unknown),
            None,
            "the epoch may be an old one"
        );
        let Some(LifecycleRequest::Heartbeat(heartbeat)) = at(2200, PreviousEpoch::Reading) else {
            panic!("no heartbeat");
        };
        assert!(heartbeat.want_fence && heartbeat.broker_epoch == 7);
        let Some(LifecycleRequest::Registration(registration)) = at(2201, PreviousEpoch::Known(7))
        else {
            panic!("it does not register at once");
        };
        assert_eq!(registration.previous_broker_epoch, 7);
        let Some(LifecycleRequest::Heartbeat(heartbeat)) = at(2400, PreviousEpoch::Known(-1))
        else {
            panic!("a broker without its previous epoch must fence first");
        };
        assert!(heartbeat.want_fence && heartbeat.broker_epoch == 7);
    }
}
