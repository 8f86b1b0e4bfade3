//! Checks on the wire that a fault of an instance has reached it.
//!
//! A signal misses an application in a container, and a user's command may do nothing. So the run
//! watches the connection whose request triggered the fault: the application must close it after a
//! kill or a restart, and send nothing on it during a pause.

use trialog_sim_base::clock::SECOND;
use trialog_wire::ids::ConnId;

use super::{Disruption, Kind};

/// A request this long after a kill suggests that the process has survived.
const SURVIVAL_TIME: u64 = SECOND;
/// The bytes that a killed process has left in its socket arrive within this time.
const KILL_TIMEOUT: u64 = 5 * SECOND;
/// Above the 30 s from SIGTERM to SIGKILL. On a busy machine, a killed process also takes many
/// seconds to close its sockets.
const CLOSE_TIMEOUT: u64 = 40 * SECOND;

#[derive(Debug, Default)]
pub struct Effects {
    watches: Vec<Watch>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Seen,
    /// The application has kept working.
    Absent,
    /// A broker has closed the connection first, or the run has ended.
    Unknown,
}

#[derive(Debug)]
struct Watch {
    conn: ConnId,
    disruption: Disruption,
    at: u64,
    /// Earlier requests may have been sent before a pause.
    silent_from: u64,
    deadline: u64,
    effect: Option<Effect>,
}

impl Effects {
    pub fn watch(&mut self, now: u64, conn: ConnId, disruption: Disruption, duration: u64) {
        let timeout = match disruption {
            Disruption::Kill | Disruption::Restart => CLOSE_TIMEOUT,
            Disruption::Pause => duration,
        };
        self.watches.push(Watch {
            conn,
            disruption,
            at: now,
            silent_from: now + duration / 5,
            deadline: now + timeout,
            effect: None,
        });
    }

    pub fn on_request(&mut self, now: u64, conn: ConnId) {
        for watch in self.watches.iter_mut().filter(|watch| watch.conn == conn) {
            if watch.disruption == Disruption::Kill && watch.at + SURVIVAL_TIME <= now {
                watch.deadline = watch.at + KILL_TIMEOUT;
            }
        }
        self.decide(|watch| {
            (watch.conn == conn && watch.is_pause() && watch.silent_from < now)
                .then_some(Effect::Absent)
        });
    }

    pub fn on_closed_by_application(&mut self, conn: ConnId) {
        self.decide(|watch| (watch.conn == conn && !watch.is_pause()).then_some(Effect::Seen));
    }

    /// The connection has ended in any way.
    pub fn on_closed(&mut self, now: u64, conn: ConnId) {
        self.decide(|watch| (watch.conn == conn).then(|| watch.effect_so_far(now)));
    }

    /// A pause ends by the wall clock, which is ahead of the cluster's on a busy machine.
    pub fn on_resumed(&mut self, now: u64) {
        self.decide(|watch| watch.is_pause().then(|| watch.effect_so_far(now)));
    }

    pub fn advance(&mut self, now: u64) {
        self.decide(|watch| {
            (watch.deadline <= now).then_some(if watch.is_pause() {
                Effect::Seen
            } else {
                Effect::Absent
            })
        });
    }

    /// The application is being stopped, which closes its connections in any case.
    pub fn end(&mut self) {
        self.decide(|_| Some(Effect::Unknown));
    }

    pub fn is_idle(&self) -> bool {
        self.watches.iter().all(|watch| watch.effect.is_some())
    }

    /// The kind and the time of each fault with this effect.
    pub fn with(&self, effect: Effect) -> impl Iterator<Item = (Kind, u64)> {
        let watches = self
            .watches
            .iter()
            .filter(move |watch| watch.effect == Some(effect));
        watches.map(|watch| (Kind::Instance(watch.disruption), watch.at))
    }

    /// A kind of fault that has missed the application, and has never reached it.
    pub fn ineffective_kind(&self) -> Option<Kind> {
        let mut missed = self.with(Effect::Absent).map(|(kind, _)| kind);
        missed.find(|kind| self.with(Effect::Seen).all(|(seen, _)| seen != *kind))
    }

    fn decide(&mut self, effect: impl Fn(&Watch) -> Option<Effect>) {
        for watch in &mut self.watches {
            watch.effect = watch.effect.or_else(|| effect(watch));
        }
    }
}

impl Watch {
    /// The effect, if the observation ends early.
    fn effect_so_far(&self, now: u64) -> Effect {
        if self.is_pause() && self.at + (self.deadline - self.at) / 3 <= now {
            Effect::Seen
        } else {
            Effect::Unknown
        }
    }

    fn is_pause(&self) -> bool {
        self.disruption == Disruption::Pause
    }
}
