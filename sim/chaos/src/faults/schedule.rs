//! Draws the details of faults, and decides when each random fault is injected.
//!
//! The seed shuffles the kinds into rounds, and those that have not hit yet come first. A fault is
//! postponed until the application has sent the kind of request that it waits for. The cluster has
//! one drawn fault at a time, and so has the application. [`super::CallDraw`] has those at calls.

use std::collections::BTreeSet;

use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::text::Nanos;
use trialog_sim_env::plan::NodeTarget;

use super::coverage::Pair;
use super::{Disruption, Hits, Kind, Target, TimedFault};
use crate::history::Action;

/// A drawn fault is skipped if its request does not come in this time. Clients commit and send heartbeats every 5 s at most, by default.
const TRIGGER_TIMEOUT: u64 = 6 * SECOND;
/// A fault of the cluster waits so much longer for an application that is not at work.
const START_TIMEOUT: u64 = 12 * SECOND;
/// A plan with a tail waits this long for the request of its last fault.
const REQUEST_TIMEOUT: u64 = 60 * SECOND;
/// The untargeted faults of a round.
const UNTARGETED: usize = 2;

/// The faults that the user has chosen.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// The kinds that the seed draws from.
    pub kinds: BTreeSet<Kind>,
    /// The faults of a plan.
    pub timed: Vec<TimedFault>,
    /// The faults continue until each kind has hit each kind of request that it can wait for, but
    /// for at most this many nanoseconds.
    pub cover_within: Option<u64>,
    /// The faults end this many nanoseconds after the last one of `timed` has ended.
    pub tail: Option<u64>,
    /// They have exposed a finding in an earlier run.
    pub has_exposed_finding: bool,
}

/// A fault with all its details.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Planned {
    pub kind: Kind,
    /// It waits for one of these, unless there is none.
    actions: &'static [Action],
    pub node: Target,
    /// No plan has named the node.
    pub is_node_drawn: bool,
    pub peer: Target,
    pub duration: u64,
    /// The time from its request to a crash.
    pub delay: u64,
    /// The time from its end to the next fault.
    gap: u64,
}

/// The search for the best moment of the first kill. Drawn faults of the cluster wait during it:
/// they would block the application, which then completes the work that it has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aim {
    /// The kill waits too.
    Searching,
    /// A kill would lose a record now, so it comes at the next request.
    Found,
    /// No such moment has come, so the kill waits for its drawn request.
    NotFound,
}

#[derive(Debug, Default)]
pub struct Schedule {
    aim: Option<Aim>,
    sequences: Vec<Sequence>,
    /// From then on, faults continue only for their coverage.
    until: u64,
}

/// Drawn faults, one after the other.
#[derive(Debug)]
struct Sequence {
    kinds: Vec<Kind>,
    details: Details,
    /// It continues after [`Schedule::until`] only while one of its faults has not hit.
    seeks_coverage: bool,
    /// Their request did not come. They no longer come first, or a rare request would starve the others.
    timed_out: BTreeSet<Pair>,
    /// It has armed a fault that waits for a write or a commit.
    has_targeted_store: bool,
    /// The faults of this round that are left, and the postponed ones of earlier rounds.
    round: Vec<Planned>,
    /// The untargeted kinds that the next rounds take.
    untargeted: Vec<Kind>,
    armed: Option<Planned>,
    armed_at: u64,
    /// When the next fault is armed. It replaces one that still waits.
    next_at: u64,
}

#[derive(Debug)]
struct Details {
    draws: Draws,
    nodes: usize,
    session: u64,
}

impl Selection {
    /// Rejects the faults that a run with so many nodes, and of this duration, cannot have.
    ///
    /// # Errors
    /// The first such fault.
    pub fn validate(&self, nodes: usize, duration: Option<u64>) -> Result<(), String> {
        if let Some(simplest) = self.kinds.iter().min_by_key(|kind| kind.nodes_min()) {
            TimedFault::new(*simplest).validate(nodes)?;
        }
        for fault in &self.timed {
            fault.validate(nodes)?;
            if let Some((at, end)) = fault.at.zip(duration).filter(|(at, end)| at >= end) {
                return Err(format!(
                    "{} is at {}, but the faults end at {}; see --duration",
                    fault.kind.name(),
                    Nanos(at),
                    Nanos(end)
                ));
            }
        }
        Ok(())
    }

    /// Rejects a fault that waits for an instance or a fed record which the run does not have.
    ///
    /// # Errors
    /// The first such fault. One with a deadline comes anyway.
    pub fn validate_anchors(&self, instances: usize, has_feed: bool) -> Result<(), String> {
        for (index, fault) in self.timed.iter().enumerate() {
            let Some(anchor) = fault.on.as_ref().filter(|on| on.deadline.is_none()) else {
                continue;
            };
            if let Some(instance) = anchor.instance.filter(|own| own.get() > instances) {
                return Err(format!(
                    "faults[{index}]: on.instance: the run has no instance {instance}; see --instances"
                ));
            }
            if anchor.record.is_some() && !has_feed {
                return Err(format!(
                    "faults[{index}]: on.record: the run has no feed; see --feed"
                ));
            }
        }
        Ok(())
    }

    /// How long a plan with a tail may wait for its faults. `None` without a tail.
    #[must_use]
    pub fn duration_max(&self) -> Option<u64> {
        let ends = self.timed.iter().map(|fault| {
            let deadline = fault.on.as_ref().and_then(|anchor| anchor.deadline);
            fault.at.unwrap_or(0) + deadline.map_or(0, |time| time.0) + fault.duration.unwrap_or(0)
        });
        Some(self.tail? + ends.max().unwrap_or(0) + REQUEST_TIMEOUT)
    }
}

impl TimedFault {
    pub(crate) fn validate(&self, nodes: usize) -> Result<(), String> {
        let name = self.kind.name();
        if self.kind.nodes_min() > nodes {
            return Err(format!(
                "{name} needs at least {} nodes; see --nodes",
                self.kind.nodes_min()
            ));
        }
        for target in [&self.node, &self.peer] {
            if let Some(Target::Node(NodeTarget::Id(id))) = target
                && !(1..=nodes).contains(id)
            {
                return Err(format!("{name} targets node {id}, expected 1 to {nodes}"));
            }
        }
        Ok(())
    }
}

impl Schedule {
    /// The faults from `start` on. `session` is the broker session timeout.
    pub fn new(
        seed: u64,
        selection: &Selection,
        nodes: usize,
        session: u64,
        start: u64,
        duration: u64,
    ) -> Schedule {
        let details = |label, id| Details {
            draws: Draws::new(seed, label, id),
            nodes,
            session,
        };
        let possible = selection
            .kinds
            .iter()
            .copied()
            .filter(|kind| kind.nodes_min() <= nodes && !matches!(kind, Kind::Dependency(_)));
        let (of_instances, of_cluster) =
            possible.partition(|kind| matches!(kind, Kind::Instance(_)));
        let sequences = [of_cluster, of_instances]
            .into_iter()
            .zip(0..)
            .map(|(kinds, id)| {
                let mut details = details("chaos sequence", id);
                let next_at = start + details.draws.millis(1000, 2000);
                Sequence {
                    kinds,
                    details,
                    seeks_coverage: selection.cover_within.is_some(),
                    round: Vec::new(),
                    untargeted: Vec::new(),
                    armed: None,
                    armed_at: start,
                    timed_out: BTreeSet::new(),
                    has_targeted_store: false,
                    next_at,
                }
            });
        Schedule {
            aim: None,
            sequences: sequences.collect(),
            until: start + duration,
        }
    }

    /// Arms the faults whose time has come. An armed one keeps waiting while the application is not
    /// at work.
    pub fn advance(&mut self, now: u64, hits: &Hits, is_working: bool, aim: Option<Aim>) {
        self.aim = aim;
        for sequence in &mut self.sequences {
            // The application's first write or commit may come after a lesser fault was armed.
            if sequence
                .round
                .iter()
                .any(|fault| sequence.is_urgent(fault, hits))
                && let Some(lesser) = sequence.armed.take()
            {
                sequence.round.insert(0, lesser);
                sequence.next_at = now;
            }
            if let Some(fault) = &sequence.armed
                && !is_working
                && (matches!(fault.kind, Kind::Instance(_))
                    || now < sequence.armed_at + START_TIMEOUT)
            {
                sequence.next_at = now + TRIGGER_TIMEOUT;
            }
            if let Some(fault) = &sequence.armed
                && fault.is_delayed_by(aim)
            {
                sequence.next_at = now + TRIGGER_TIMEOUT;
            }
            if now < sequence.next_at {
                continue;
            }
            if now < self.until {
                sequence
                    .timed_out
                    .extend(sequence.armed.as_ref().map(Planned::pair));
            } else {
                sequence.timed_out.clear();
            }
            sequence.armed_at = now;
            // Its faults could keep the application from the request that the other sequence needs.
            let yields = self.until <= now
                && sequence.seeks_coverage
                && !hits
                    .missing()
                    .any(|(kind, _)| sequence.kinds.contains(&kind));
            sequence.armed = if yields {
                None
            } else {
                sequence.take_next(hits)
            };
            sequence.next_at = now
                + if sequence.armed.is_some() {
                    TRIGGER_TIMEOUT
                } else {
                    SECOND
                };
        }
    }

    /// Takes a fault that waits for this request, or (`None`) for no request.
    /// It must also be of a kind that `suits` the moment.
    pub fn take_due(
        &mut self,
        now: u64,
        action: Option<Action>,
        suits: impl Fn(Kind) -> bool,
    ) -> Option<Planned> {
        let is_due = |fault: &Planned| {
            action.map_or(fault.actions.is_empty(), |action| {
                fault.actions.contains(&action)
            })
        };
        let is_aimed = |fault: &Planned| {
            self.aim == Some(Aim::Found)
                && fault.kind == Kind::Instance(Disruption::Kill)
                && action.is_some_and(|action| fault.kind.actions().contains(&action))
        };
        self.sequences.iter_mut().find_map(|sequence| {
            let fault = sequence.armed.take_if(|fault| {
                (is_due(fault) || is_aimed(fault))
                    && !fault.is_delayed_by(self.aim)
                    && suits(fault.kind)
            })?;
            sequence.next_at = now + fault.duration + fault.gap;
            Some(fault)
        })
    }
}

impl Planned {
    /// Draws what the fault at `index` of a plan omits, and returns it with its time. That is below
    /// `duration` if it is drawn.
    pub fn of_plan(
        fault: &TimedFault,
        seed: u64,
        index: u64,
        nodes: usize,
        session: u64,
        duration: u64,
    ) -> (u64, Planned) {
        let mut details = Details {
            draws: Draws::new(seed, "chaos fault", index),
            nodes,
            session,
        };
        let drawn = details.draw(fault.kind, fault.kind.actions());
        let node = fault.node.clone().unwrap_or(drawn.node.clone());
        let peer = if drawn.peer == node {
            drawn.node
        } else {
            drawn.peer
        };
        let planned = Planned {
            node,
            is_node_drawn: fault.node.is_none(),
            peer: fault.peer.clone().unwrap_or(peer),
            duration: fault.duration.unwrap_or(drawn.duration),
            ..drawn
        };
        let at = fault.at.or(fault.on.as_ref().map(|_| 0));
        (at.unwrap_or_else(|| details.draws.below(duration)), planned)
    }

    fn waits_for_store(&self) -> bool {
        self.actions.iter().any(|action| action.stores())
    }

    fn is_delayed_by(&self, aim: Option<Aim>) -> bool {
        match self.kind {
            Kind::Instance(_) => aim == Some(Aim::Searching),
            _ => aim.is_some(),
        }
    }

    /// Each requested disruption comes once before any is repeated. A kill tests the most, so it is
    /// the first. All faults of the cluster are equal in this order.
    fn disruption_rank(&self, hits: &Hits) -> Option<(bool, bool)> {
        let Kind::Instance(disruption) = self.kind else {
            return None;
        };
        let has_hit = hits.has_hit(|kind, _| kind == self.kind);
        Some((has_hit, !has_hit && disruption != Disruption::Kill))
    }

    /// Among the faults that have not hit, those that exercise another property come first. A second
    /// kind of failover is long and exercises none, and neither does an untargeted fault.
    fn rank(&self, hits: &Hits) -> (bool, bool) {
        let has_failed_over = hits.has_hit(|kind, _| kind.outlasts_session());
        (
            self.actions.is_empty(),
            self.kind.outlasts_session() && has_failed_over,
        )
    }

    /// A drawn fault waits for at most one kind of request.
    fn pair(&self) -> Pair {
        (self.kind, self.actions.first().copied())
    }
}

impl Sequence {
    fn take_next(&mut self, hits: &Hits) -> Option<Planned> {
        let missing = Vec::from_iter(
            hits.missing()
                .filter(|(kind, _)| self.kinds.contains(kind))
                .filter(|pair| !self.timed_out.contains(pair)),
        );
        let applies = |fault: &Planned| {
            hits.applies(fault.pair()) && (missing.is_empty() || missing.contains(&fault.pair()))
        };
        if !self.round.iter().any(applies) {
            self.draw_round();
        }
        let index = self
            .round
            .iter()
            .enumerate()
            .filter(|(_, fault)| self.is_urgent(fault, hits) && applies(fault))
            .min_by_key(|(_, fault)| fault.disruption_rank(hits))
            .map(|(index, _)| index)
            .or_else(|| {
                let candidates = self
                    .round
                    .iter()
                    .enumerate()
                    .filter(|(_, fault)| applies(fault));
                let rank = |fault: &Planned| {
                    (!missing.is_empty()).then(|| (fault.disruption_rank(hits), fault.rank(hits)))
                };
                Some(candidates.min_by_key(|(_, fault)| rank(fault))?.0)
            })?;
        self.has_targeted_store |= self.round[index].waits_for_store();
        Some(self.round.remove(index))
    }

    /// A fault at a write or a commit tests the most, so a short run begins with one.
    fn is_urgent(&self, fault: &Planned, hits: &Hits) -> bool {
        !self.has_targeted_store && fault.waits_for_store() && hits.applies(fault.pair())
    }

    fn draw_round(&mut self) {
        if self.untargeted.is_empty() {
            self.untargeted
                .extend(self.kinds.iter().filter(|kind| kind.actions().is_empty()));
            self.untargeted
                .sort_by_cached_key(|_| self.details.draws.word());
        }
        let untargeted = self
            .untargeted
            .drain(..UNTARGETED.min(self.untargeted.len()))
            .map(|kind| (kind, kind.actions()));
        let targeted = self
            .kinds
            .iter()
            .flat_map(|kind| kind.actions().chunks(1).map(|actions| (*kind, actions)));
        let mut round = Vec::from_iter(
            targeted
                .chain(untargeted)
                .map(|(kind, actions)| self.details.draw(kind, actions)),
        );
        round.sort_by_cached_key(|_| self.details.draws.word());
        // A failover tests the most, so even the shortest run has one.
        if let Some(failover) = round.iter().position(|fault| fault.kind.outlasts_session()) {
            round.swap(0, failover);
        }
        round.retain(|new| {
            !self
                .round
                .iter()
                .any(|old| (old.kind, old.actions) == (new.kind, new.actions))
        });
        self.round.append(&mut round);
    }
}

impl Details {
    fn draw(&mut self, kind: Kind, actions: &'static [Action]) -> Planned {
        let draws = &mut self.draws;
        let node = draws.index(self.nodes);
        let peer = (node + 1 + draws.index(self.nodes - 1)) % self.nodes;
        let (low, high) = kind.duration_ms().unwrap_or_default();
        Planned {
            kind,
            actions,
            node: Target::Node(NodeTarget::Id(node + 1)),
            is_node_drawn: true,
            peer: Target::Node(NodeTarget::Id(peer + 1)),
            duration: draws.millis(low, high)
                + if kind.outlasts_session() {
                    self.session
                } else {
                    0
                },
            // A replicated write takes about this long.
            delay: draws.between(1, 2 * MILLISECOND),
            gap: match kind {
                Kind::Instance(_) => draws.millis(3000, 5000),
                _ => draws.millis(1000, 2500),
            },
        }
    }
}
