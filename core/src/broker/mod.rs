//! This node's life as a broker: it registers with the active controller, says that it is alive, and learns from the metadata when it may lead.
//! KIP-500, KIP-631.
//!
//! Owns what must be said, and when. What the controller answered matters only if it refuses: whether this life is registered, and whether it may
//! lead, stands in the committed metadata. Whoever is the controller, this node or another, is asked the same.

mod conflict;
mod past;

use std::time::Duration;

pub use conflict::Conflict;
pub use past::{Past, is_former_life_whole, previous_epoch};

use crate::config::Config;
use crate::ids::{NodeId, Uuid};
use crate::io::{Cx, Room, Wake};
use crate::metadata::Image;
use crate::peer::{Ask, Peers, SetupTimeout};
use crate::time::Instant;
use crate::wire::{
    AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse, BrokerHeartbeatRequest, BrokerHeartbeatResponse,
    BrokerRegistrationRequest, ErrorCode, RegisterBrokerRecord,
};

/// So long the broker waits until it asks again for what has not happened.
const AGAIN: Duration = Duration::from_millis(100);
/// A broker whose logs take longer to read has its former life fenced, so that others lead meanwhile.
const FORMER_LIFE_STAYS: Duration = Duration::from_secs(1);

/// What is said to the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Said {
    /// A new life begins.
    Registration(BrokerRegistrationRequest),
    /// It goes on.
    Heartbeat(BrokerHeartbeatRequest),
}

/// What an answer is to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Asked {
    Registration,
    Heartbeat,
    InSync,
    Directories,
}

/// What the broker sees when it decides what to say.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The metadata: as the controller has it if that is this node, else what is committed.
    pub image: &'a Image,
    /// Every partition of this broker is open or offline.
    pub settled: bool,
    /// Log directories that work.
    pub online: &'a [Uuid],
    /// Those that failed in this life.
    pub offline: &'a [Uuid],
    /// What it may say of its former life.
    pub past: Past,
}

/// One life of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Life {
    /// Other processes with this broker's id.
    pub conflict: Conflict,
    node: NodeId,
    interval: Duration,
    /// How this life registers; `None` before its log directories are known.
    registration: Option<BrokerRegistrationRequest>,
    peers: Peers<Asked>,
    /// The controller that it speaks to.
    controller: Option<NodeId>,
    /// An answer is awaited.
    asked: bool,
    /// Nothing is said before, unless something has changed.
    next_at: Instant,
    /// Since then it cannot register yet.
    waits_since: Option<Instant>,
    /// What was last refused, so that the log says it once.
    refused: Option<ErrorCode>,
    /// The broker wants to stop: the controller gives its partitions to others first.
    leaves: bool,
    /// Others lead them by now, and everybody knows.
    may_stop: bool,
    /// The broker cannot follow the metadata log, and lets its session expire.
    is_suspended: bool,
    /// The in-sync sets that the controller is asked for, and its answer.
    in_sync: Option<AlterPartitionRequest>,
    in_sync_answer: Option<Option<AlterPartitionResponse>>,
    /// The controller is told where replicas are, and its answer.
    tells_directories: bool,
    directories_answer: Option<Option<AssignReplicasToDirsResponse>>,
}

impl Life {
    /// A life that has not begun.
    #[must_use]
    pub fn new(config: &Config) -> Life {
        let interval = config.int("broker.heartbeat.interval.ms");
        let node = NodeId(config.node_id());
        Life {
            conflict: Conflict::default(),
            node,
            interval: Duration::from_millis(u64::try_from(interval).unwrap_or(0).max(1)),
            registration: None,
            peers: Peers::new(
                Room::Broker,
                format!("broker-{node}"),
                SetupTimeout::of(config),
            ),
            controller: None,
            asked: false,
            next_at: Instant(0),
            waits_since: None,
            refused: None,
            leaves: false,
            may_stop: false,
            is_suspended: false,
            in_sync: None,
            in_sync_answer: None,
            tells_directories: false,
            directories_answer: None,
        }
    }

    /// From now on it registers so.
    pub fn begin(&mut self, registration: BrokerRegistrationRequest) {
        self.registration = Some(registration);
    }

    /// Has it begun?
    #[must_use]
    pub fn has_begun(&self) -> bool {
        self.registration.is_some()
    }

    /// Another controller is active: it hears of this broker at once, and need not wait to know who is alive.
    pub fn turn_to(&mut self, cx: &mut Cx, controller: NodeId) {
        if self.controller.replace(controller) != Some(controller) {
            self.hurry(cx.now.mono);
        }
        self.peers.turn_to(cx, controller);
    }

    /// The channel to the controller.
    pub fn peers(&mut self) -> &mut Peers<Asked> {
        &mut self.peers
    }

    /// This life's entry in the metadata.
    #[must_use]
    pub fn entry<'a>(&self, image: &'a Image) -> Option<&'a RegisterBrokerRecord> {
        let incarnation = self.registration.as_ref()?.incarnation_id;
        let broker = image.brokers.get(&self.node.0)?;
        (broker.incarnation_id == incarnation).then_some(broker)
    }

    /// Is the broker registered, and no heartbeat due? Then [`Life::next`] has nothing to say. Every step asks this.
    #[must_use]
    pub fn is_silent(&self, now: Instant, image: &Image, alone: bool) -> bool {
        self.entry(image).is_some_and(|entry| match alone {
            true => !entry.fenced,
            false => self.asked || self.next_at > now,
        })
    }

    /// What to say to the controller now, if anything. `alone`: it is this node for good, and needs no sign of life.
    pub fn next(&mut self, now: Instant, view: View<'_>, alone: bool) -> Option<Said> {
        if let (Past::Known(_), Some(_)) = (view.past, self.waits_since) {
            self.waits_since = None;
            self.hurry(now);
        }
        let registration = self.registration.as_ref()?;
        if self.asked || (self.next_at > now && !alone) {
            return None;
        }
        if self.is_suspended && !self.leaves {
            self.next_at = now + AGAIN;
            return None;
        }
        let Some(entry) = self.entry(view.image) else {
            self.next_at = now + AGAIN;
            let Past::Known(previous_broker_epoch) = view.past else {
                return self.wait(now, view).filter(|_| !alone);
            };
            return Some(Said::Registration(BrokerRegistrationRequest {
                log_dirs: view.online.to_vec(),
                previous_broker_epoch,
                ..registration.clone()
            }));
        };
        if alone && (!entry.fenced || !view.settled) {
            return None;
        }
        // Who stops waits until everybody has the metadata that says so.
        let brokers = view.image.brokers.values();
        let leaves = brokers.filter(|broker| broker.in_controlled_shutdown && !broker.fenced);
        let waits = (entry.fenced && view.settled) || self.leaves || leaves.count() > 0;
        self.next_at = now + if waits { AGAIN } else { self.interval };
        Some(Said::Heartbeat(BrokerHeartbeatRequest {
            broker_id: self.node.0,
            broker_epoch: entry.broker_epoch,
            current_metadata_offset: view.image.offset.0,
            // A broker that serves goes on while it opens the logs of new partitions.
            want_fence: entry.fenced && !view.settled,
            want_shut_down: self.leaves,
            offline_log_dirs: view.offline.to_vec(),
            ..Default::default()
        }))
    }

    /// It cannot register yet. What it led in its former life nobody leads, as long as the controller takes that for alive.
    fn wait(&mut self, now: Instant, view: View<'_>) -> Option<Said> {
        let since = *self.waits_since.get_or_insert(now);
        let former = view.image.brokers.get(&self.node.0)?;
        let is_ours = former.log_dirs.iter().any(|dir| view.online.contains(dir));
        let is_due = view.past == Past::Reading && now.since(since) >= FORMER_LIFE_STAYS;
        (is_due && is_ours && !former.fenced).then(|| {
            Said::Heartbeat(BrokerHeartbeatRequest {
                broker_id: self.node.0,
                broker_epoch: former.broker_epoch,
                current_metadata_offset: view.image.offset.0,
                want_fence: true,
                ..Default::default()
            })
        })
    }

    /// Stops or resumes the heartbeats. Those of a controlled shutdown are always sent.
    pub fn suspend_heartbeats(&mut self, is_suspended: bool) {
        self.is_suspended = is_suspended;
    }

    /// The broker wants to stop.
    pub fn leave(&mut self, now: Instant) {
        self.leaves = true;
        self.hurry(now);
    }

    /// Does it wait to be told that it may?
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.leaves && !self.may_stop
    }

    /// The controller has answered a heartbeat.
    pub fn heard(&mut self, answer: &BrokerHeartbeatResponse) {
        self.may_stop |= self.leaves && answer.should_shut_down;
    }

    /// Something has changed that the controller should hear of at once.
    pub fn hurry(&mut self, now: Instant) {
        self.next_at = self.next_at.min(now);
    }

    /// Says it to another node.
    pub fn say(&mut self, cx: &mut Cx, to: NodeId, said: Said) {
        self.asked = true;
        let patience = self.interval * 2;
        let (ask, asked) = match said {
            Said::Registration(request) => (Ask::from(request), Asked::Registration),
            Said::Heartbeat(request) => (Ask::from(request), Asked::Heartbeat),
        };
        self.peers.ask(cx, to, ask, patience, asked);
    }

    /// Takes the answers that came. Returns why the controller refuses this broker, once for each reason.
    pub fn take_replies(&mut self, now: Instant) -> Option<ErrorCode> {
        let mut refusal = None;
        while let Some(reply) = self.peers.next_reply() {
            let answer = reply.outcome.ok();
            if reply.waiter == Asked::InSync {
                let answer = answer.and_then(|own| own.read::<AlterPartitionRequest>());
                self.in_sync_answer = Some(answer);
                continue;
            }
            if reply.waiter == Asked::Directories {
                let answer = answer.and_then(|own| own.read::<AssignReplicasToDirsRequest>());
                self.directories_answer = Some(answer);
                continue;
            }
            self.asked = false;
            let code = match reply.waiter {
                Asked::InSync | Asked::Directories => continue,
                Asked::Registration => {
                    let answer = answer.and_then(|own| own.read::<BrokerRegistrationRequest>());
                    answer.map(|answer| answer.error_code)
                }
                Asked::Heartbeat => {
                    let answer = answer.and_then(|own| own.read::<BrokerHeartbeatRequest>());
                    if let Some(answer) = &answer {
                        self.heard(answer);
                    }
                    answer.map(|answer| answer.error_code)
                }
            };
            match code {
                Some(ErrorCode::NONE) => self.refused = None,
                // Nobody answered, or somebody who does not decide: soon there is a controller again.
                None | Some(ErrorCode::NOT_CONTROLLER) => self.next_at = now + AGAIN,
                Some(code) => {
                    self.next_at = now + AGAIN * 5;
                    if self.refused.replace(code) != Some(code) {
                        refusal = Some(code);
                    }
                }
            }
        }
        refusal
    }

    /// Asks for in-sync sets. One request at a time.
    pub fn ask_for_in_sync(&mut self, cx: &mut Cx, to: NodeId, request: AlterPartitionRequest) {
        self.in_sync = Some(request.clone());
        let patience = self.interval * 2;
        self.peers.ask(cx, to, request, patience, Asked::InSync);
    }

    /// Is an answer to that awaited?
    #[must_use]
    pub fn asks_for_in_sync(&self) -> bool {
        self.in_sync.is_some()
    }

    /// What was asked for, and the answer; `None` if there was none.
    pub fn next_in_sync(
        &mut self,
    ) -> Option<(AlterPartitionRequest, Option<AlterPartitionResponse>)> {
        let answer = self.in_sync_answer.take()?;
        Some((self.in_sync.take()?, answer))
    }

    /// Tells where replicas are. One request at a time.
    pub fn tell_directories(
        &mut self,
        cx: &mut Cx,
        to: NodeId,
        request: AssignReplicasToDirsRequest,
    ) {
        self.tells_directories = true;
        let patience = self.interval * 2;
        self.peers
            .ask(cx, to, request, patience, Asked::Directories);
    }

    /// Is an answer to that awaited?
    #[must_use]
    pub fn tells_directories(&self) -> bool {
        self.tells_directories
    }

    /// The answer to that, if it came or never will.
    pub fn next_directories(&mut self) -> Option<Option<AssignReplicasToDirsResponse>> {
        let answer = self.directories_answer.take()?;
        self.tells_directories = false;
        Some(answer)
    }

    /// The broker stops: the controller need not wait for the end of its session to know that it leads no more.
    pub fn say_farewell(&mut self, cx: &mut Cx, to: NodeId, image: &Image) {
        let Some(entry) = self.entry(image) else {
            return;
        };
        let farewell = BrokerHeartbeatRequest {
            broker_id: self.node.0,
            broker_epoch: entry.broker_epoch,
            current_metadata_offset: image.offset.0,
            want_fence: true,
            want_shut_down: true,
            ..Default::default()
        };
        self.say(cx, to, Said::Heartbeat(farewell));
    }

    /// When something is to be said, if there `is_controller` to say it to, or the channel wants to be woken.
    #[must_use]
    pub fn next_wakeup(&self, is_controller: bool) -> Option<(Instant, Wake)> {
        let speaks = is_controller && self.registration.is_some() && !self.asked;
        let due = speaks.then_some((self.next_at, Wake::Broker));
        [due, self.peers.next_wakeup()].into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_broker_that_does_not_serve_yet_asks_to_stay_fenced() {
        let config = Config::single(1, &["/data"], &[]).expect("valid");
        for fenced in [true, false] {
            let mut life = Life::new(&config);
            life.begin(BrokerRegistrationRequest::default());
            let mut image = Image::default();
            let entry = RegisterBrokerRecord {
                fenced,
                ..Default::default()
            };
            image.brokers.insert(1, entry);
            let view = View {
                image: &image,
                settled: false,
                online: &[],
                offline: &[],
                past: Past::Known(-1),
            };
            let said = life.next(Instant(1), view, false);
            let Some(Said::Heartbeat(heartbeat)) = said else {
                panic!("{said:?}");
            };
            assert_eq!(heartbeat.want_fence, fenced);
        }
    }

    /// Others must not wait for a leader as long as a large log is read.
    #[test]
    fn a_former_life_is_fenced_while_the_logs_are_read() {
        let config = Config::single(1, &["/data"], &[]).expect("valid");
        let directory = [Uuid([8; 16])];
        let mut life = Life::new(&config);
        life.begin(BrokerRegistrationRequest {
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
        let mut at = |ms: u64, past| {
            let view = View {
                image: &image,
                settled: false,
                online: &directory,
                offline: &[],
                past,
            };
            life.next(Instant(0) + Duration::from_millis(ms), view, false)
        };
        assert_eq!(at(0, Past::Unknown), None);
        assert_eq!(at(500, Past::Reading), None);
        assert_eq!(at(2000, Past::Unknown), None, "the epoch may be an old one");
        let Some(Said::Heartbeat(farewell)) = at(2200, Past::Reading) else {
            panic!("it says nothing");
        };
        assert!(farewell.want_fence && farewell.broker_epoch == 7);
        let Some(Said::Registration(registration)) = at(2201, Past::Known(7)) else {
            panic!("it does not register at once");
        };
        assert_eq!(registration.previous_broker_epoch, 7);
    }
}
