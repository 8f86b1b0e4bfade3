//! Draws the faults that wait for a call or a mark, and aims them at the kinds of call that the
//! application makes.
//!
//! A round has each selected kind of fault once. A fault of a dependency may get a *follower* at the
//! same instance's next call, because some mistakes show only while an application handles a failure.
//! The application has one drawn fault at a time, so those that wait for its Kafka requests get a
//! turn after each round.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU64;

use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::SECOND;

use super::anchor::is_similar_size;
use super::{
    Anchor, CallFault, Condition, Disruption, FaultId, Kind, Moment, Planned, Script, Selection,
    TimedFault,
};
use crate::calls::{is_reading_verb, is_verb};
use crate::history::{Action, Call, Calls};

/// The time from the end of a fault to the next one.
const GAP: u64 = SECOND;
/// The faults at Kafka requests have this long to take their turn.
const TURN: u64 = 3 * SECOND;
/// A follower waits this long after the end of its leader.
const FOLLOWER_TIMEOUT: u64 = 5 * SECOND;
/// A fault is aimed by the calls of the first of these periods that has enough of them, or else by
/// those of the last. It then waits for the second time.
const PERIODS: [(u64, u64); 2] = [(SECOND, 3 * SECOND), (10 * SECOND, 6 * SECOND)];
/// A fault that has waited so long, and for so many calls, is aimed again. Its kind of call may have
/// ceased, as when a driver has prepared the statement.
const STALE_AFTER: u64 = SECOND;
const MISSES_MAX: usize = 20;
const SAMPLE_MIN: usize = 4;
const SAMPLE_MAX: usize = 2000;

#[derive(Debug)]
pub struct CallDraw {
    /// The faults that it has armed.
    pub script: Script,
    kinds: Vec<Kind>,
    /// Draws the rounds, which depend on the seed alone.
    draws: Draws,
    /// Chooses among the calls that the application has made.
    aims: Draws,
    round: VecDeque<Step>,
    rounds: u64,
    /// How often each kind has hit each dependency and pattern.
    tries: BTreeMap<(Kind, Option<String>, Option<String>), u64>,
    state: State,
}

/// A fault, and its follower. Their anchors have only their moments.
type Step = (TimedFault, Option<TimedFault>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The faults at Kafka requests have their turn, at least until then.
    Yielding {
        until: u64,
    },
    Resting {
        until: u64,
    },
    /// The first step of the round waits for its call until then. Its follower has the next id.
    Armed {
        leader: FaultId,
        since: u64,
        until: u64,
    },
}

impl CallDraw {
    pub fn new(seed: u64, selection: &Selection) -> CallDraw {
        let kinds = selection.kinds.iter().copied();
        let kinds = kinds.filter(|kind| matches!(kind, Kind::Dependency(_) | Kind::Instance(_)));
        CallDraw {
            script: Script::default(),
            kinds: kinds.collect(),
            draws: Draws::new(seed, "chaos calls", 0),
            aims: Draws::new(seed, "chaos calls", 1),
            round: VecDeque::new(),
            rounds: 0,
            tries: BTreeMap::new(),
            state: State::Yielding { until: 0 },
        }
    }

    /// Whether the drawn faults of instances at Kafka requests must wait.
    pub fn has_turn(&self) -> bool {
        !matches!(self.state, State::Yielding { .. })
    }

    /// Arms the next fault when its time has come, if `may_arm`. Calls before `since` belong to the
    /// application's start.
    pub fn advance(&mut self, now: u64, calls: &Calls, since: u64, may_arm: bool) {
        let may_arm = may_arm && !self.kinds.is_empty();
        self.state = match self.state {
            State::Yielding { until } if until <= now && may_arm => {
                if sample(now, calls, since).0.is_empty() {
                    return;
                }
                State::Resting { until: now + GAP }
            }
            State::Resting { until } if until <= now => {
                let has_disruptions = self.kinds.iter().any(|kind| kind.is_of_instance());
                if self.round.is_empty() {
                    self.draw_round();
                    if self.rounds > 1 && has_disruptions {
                        self.state = State::Yielding { until: now + TURN };
                        return;
                    }
                }
                let armed = may_arm.then(|| self.arm(now, sample(now, calls, since)));
                armed.flatten().unwrap_or(State::Yielding { until: now })
            }
            State::Armed {
                leader,
                since,
                until,
            } => {
                let is_stale = since + STALE_AFTER <= now
                    && calls.since(since).nth(MISSES_MAX).is_some()
                    && !self.script.awaits_response(|_| true);
                self.advance_step(now, leader, if is_stale { now } else { until })
            }
            waiting @ (State::Yielding { .. } | State::Resting { .. }) => waiting,
        };
    }

    fn advance_step(&mut self, now: u64, leader: FaultId, until: u64) -> State {
        let end = self.script.end_from(leader);
        let timeout = end.map_or(until, |end| end + FOLLOWER_TIMEOUT);
        if self.script.pending().next().is_some() && now < timeout {
            return self.state;
        }
        self.script.disarm(leader);
        self.script.disarm(FaultId(leader.0 + 1));
        let Some(end) = end else {
            // The step is aimed again.
            return State::Resting { until: now };
        };
        let TimedFault { kind, on, .. } = self.script.written(leader).clone();
        let aim = on.unwrap_or_default();
        *self
            .tries
            .entry((kind, aim.dependency, aim.pattern))
            .or_default() += 1;
        self.round.pop_front();
        State::Resting { until: end + GAP }
    }

    fn draw_round(&mut self) {
        self.rounds += 1;
        let mut kinds = self.kinds.clone();
        kinds.sort_by_cached_key(|_| self.draws.word());
        let is_first = self.rounds == 1;
        // Even a short run has a lost reply, a pair of faults, and the requested disruptions.
        if is_first {
            kinds.sort_by_key(|kind| match kind {
                Kind::Dependency(CallFault::LostReply) => 0,
                Kind::Dependency(CallFault::Outage) => 1,
                Kind::Dependency(CallFault::HeldCall) => 3,
                _ => 2,
            });
        }
        for kind in kinds {
            let leader = self.draw(kind);
            let is_followed = match kind {
                Kind::Dependency(CallFault::Outage) => is_first || !self.draws.one_in(3),
                // A follower could hide what a plain retry does.
                Kind::Dependency(_) => !is_first && self.draws.one_in(2),
                _ => false,
            };
            let follower = is_followed.then(|| self.draw_follower()).flatten();
            self.round.push_back((leader, follower));
        }
    }

    /// A kill loses what the application has put aside, and a second lost reply hits its retry.
    fn draw_follower(&mut self) -> Option<TimedFault> {
        let kill = Kind::Instance(Disruption::Kill);
        let lost_reply = Kind::Dependency(CallFault::LostReply);
        let mut kinds = vec![kill, Kind::Instance(Disruption::Restart), lost_reply];
        kinds.retain(|kind| self.kinds.contains(kind));
        let kind = if self.rounds == 1 || self.draws.one_in(2) {
            *kinds.first()?
        } else {
            self.draws.choose(kinds)?
        };
        Some(TimedFault {
            on: None,
            ..self.draw(kind)
        })
    }

    fn draw(&mut self, kind: Kind) -> TimedFault {
        let is_at_reply = match kind {
            // The service has then done work of which the application knows nothing.
            Kind::Instance(Disruption::Kill) => !self.draws.one_in(3),
            Kind::Dependency(CallFault::HeldCall) => self.draws.one_in(3),
            // Only a call that is still to arrive can be a zombie's.
            Kind::Instance(Disruption::Pause) => self.rounds > 1 && self.draws.one_in(3),
            _ => false,
        };
        let duration = kind.duration_ms();
        TimedFault {
            duration: duration.map(|(low, high)| self.draws.millis(low, high)),
            on: Some(Anchor {
                moment: is_at_reply.then_some(Moment::Response),
                ..Anchor::default()
            }),
            ..TimedFault::new(kind)
        }
    }

    /// `None` if the application makes no call that suits the next fault.
    fn arm(&mut self, now: u64, (calls, timeout): (Vec<&Call>, u64)) -> Option<State> {
        let (leader, follower) = self.round.front()?.clone();
        let Some(aim) = self.aim(leader.kind, &calls) else {
            // Only marks have come, which the later steps may be able to use.
            if !calls.is_empty() {
                self.round.pop_front();
            }
            return None;
        };
        let moment = leader.on.as_ref().and_then(|anchor| anchor.moment);
        let anchor = Anchor {
            moment: moment.filter(|_| aim.request == Some(Action::Call)),
            condition: Some(Condition::AtWork),
            ..aim.clone()
        };
        let leader = self.add(now, leader, anchor);
        if let Some(follower) = follower {
            let is_at_retry = !follower.kind.is_of_instance();
            let anchor = Anchor {
                pattern: aim.pattern.clone().filter(|_| is_at_retry),
                bytes: aim.bytes.filter(|_| is_at_retry),
                follows: true,
                ..aim
            };
            self.add(now, follower, anchor);
        }
        let until = now + timeout;
        Some(State::Armed {
            leader,
            since: now,
            until,
        })
    }

    fn add(&mut self, now: u64, mut fault: TimedFault, anchor: Anchor) -> FaultId {
        fault.on = Some(anchor);
        // The fault has its duration, and needs no other detail.
        let (_, planned) = Planned::of_plan(&fault, 0, 0, 1, 0, 0);
        self.script.add(fault, planned, Some(now), 0)
    }

    /// Chooses a kind of call. Those that change state, recur and have had no such fault are likelier.
    fn aim(&mut self, kind: Kind, calls: &[&Call]) -> Option<Anchor> {
        let mut classes: Vec<(&Call, u64)> = Vec::new();
        let suits = |call: &&&Call| call.dependency.is_some() || kind.is_of_instance();
        for call in calls.iter().filter(suits) {
            let mut known = classes.iter_mut();
            match known.find(|(known, _)| is_same_class(known, call)) {
                Some((_, count)) => *count += 1,
                None => classes.push((call, 1)),
            }
        }
        let key = |call: &Call| {
            (
                kind,
                call.dependency.clone(),
                call.patterns.first().cloned(),
            )
        };
        let weights = Vec::from_iter(classes.iter().map(|(call, count)| {
            let tries = self.tries.get(&key(call)).copied().unwrap_or(0);
            let recurrence = count.min(&3).pow(2);
            1 + 1000 * importance(call) * recurrence / (1 + tries).pow(3)
        }));
        let mut choice = self.aims.below(weights.iter().sum());
        let index = weights.iter().position(|weight| {
            let is_chosen = choice < *weight;
            choice = choice.saturating_sub(*weight);
            is_chosen
        })?;
        let (call, _) = classes[index];
        Some(anchor_of(call, calls))
    }
}

/// The latest calls, and how long a fault waits for another one like them.
fn sample(now: u64, calls: &Calls, since: u64) -> (Vec<&Call>, u64) {
    let [short, long] = PERIODS.map(|(period, timeout)| {
        let recent = calls.since(since.max(now.saturating_sub(period))).rev();
        (Vec::from_iter(recent.take(SAMPLE_MAX)), timeout)
    });
    if short.0.len() >= SAMPLE_MIN {
        short
    } else {
        long
    }
}

fn is_same_class(one: &Call, other: &Call) -> bool {
    (&one.dependency, one.label()) == (&other.dependency, other.label())
        && (one.dependency.is_none() || is_similar_size(one.first_bytes, other.first_bytes))
}

fn importance(call: &Call) -> u64 {
    match call.label() {
        Some(pattern) if !is_verb(pattern) => 32,
        Some("COMMIT") => 24,
        Some(verb) if is_reading_verb(verb) => 1,
        Some(_) | None => 8,
    }
}

/// It has the call's size only if the pattern does not distinguish the call from the `others`.
fn anchor_of(call: &Call, others: &[&Call]) -> Anchor {
    let pattern = call.patterns.first();
    let is_ambiguous = others.iter().any(|other| {
        other.dependency == call.dependency
            && pattern.is_none_or(|pattern| other.patterns.contains(pattern))
            && !is_similar_size(call.first_bytes, other.first_bytes)
    });
    let is_mark = call.dependency.is_none();
    Anchor {
        request: Some(if is_mark { Action::Mark } else { Action::Call }),
        dependency: call.dependency.clone(),
        pattern: pattern.cloned(),
        bytes: NonZeroU64::new(call.first_bytes).filter(|_| is_ambiguous && !is_mark),
        ..Anchor::default()
    }
}
