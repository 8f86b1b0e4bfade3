//! Counts which fault has hit which kind of request, and so what a run has tested.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::Serialize;

use super::{Injected, Kind, Planned, Selection};
use crate::history::Action;

/// A kind of fault at a kind of request, or (`None`) at any time.
pub type Pair = (Kind, Option<Action>);

/// What a run has tested. These are its fields in JSON.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Coverage {
    /// Each selected fault, at each kind of request that the application sends.
    pub faults: Vec<PairCount>,
    /// The faults and checks that the run had, in words.
    pub covered: Vec<String>,
    /// Those that it did not have.
    pub not_covered: Vec<String>,
    /// The entries of `covered` that are properties of the application.
    pub checked: Vec<String>,
    /// Those of `not_covered`, each with the option that would check it.
    pub not_checked: Vec<String>,
    /// The outcome for each property that the run has compared.
    pub properties: Vec<PropertyResult>,
}

/// The outcome for one property.
#[derive(Clone, Debug, Serialize)]
pub struct PropertyResult {
    /// Its stable name.
    pub name: &'static str,
    /// The property, in words.
    pub text: String,
    /// The outcome.
    pub status: Status,
    /// The faults that would exercise it, if none has hit.
    pub needs: Option<&'static str>,
}

/// What a run has shown of a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    /// A fault that can break it has hit, and no finding contradicts it.
    Held,
    /// A finding contradicts it, even if the user allows that finding.
    Violated,
    /// No fault that can break it has hit.
    NotExercised,
}

#[derive(Clone, Debug, Serialize)]
pub struct PairCount {
    pub kind: &'static str,
    pub request: Option<Action>,
    pub hits: u64,
}

#[derive(Debug, Default)]
pub struct Hits {
    /// When each fault was injected.
    times: BTreeMap<Pair, Vec<u64>>,
    /// The kinds of request that the application has sent.
    seen: BTreeSet<Action>,
    /// Those that it has sent while it stopped, when no fault could meet them.
    seen_at_stop: BTreeSet<Action>,
    /// It has sent a write that gets a response, unlike one with `acks=0`.
    awaits_writes: bool,
    /// The times of its first and last write or commit.
    storing: Option<RangeInclusive<u64>>,
    /// When the first fault of each pair so far has ended.
    first_hits_end: u64,
    /// The selected kinds that need more nodes.
    impossible: Vec<Kind>,
}

impl Hits {
    pub fn new(selection: &Selection, nodes: usize) -> Hits {
        let mut hits = Hits::default();
        for &kind in &selection.kinds {
            match kind.actions() {
                _ if kind.nodes_min() > nodes => hits.impossible.push(kind),
                [] => hits.times.extend([((kind, None), Vec::new())]),
                actions => hits.times.extend(
                    actions
                        .iter()
                        .map(|action| ((kind, Some(*action)), Vec::new())),
                ),
            }
            if kind.is_of_instance() {
                let pairs = [Action::Call, Action::Mark].map(|action| (kind, Some(action)));
                hits.times.extend(pairs.map(|pair| (pair, Vec::new())));
            }
        }
        // A fault of a plan comes once, at the first request that suits it.
        let timed = selection
            .timed
            .iter()
            .filter(|fault| !selection.kinds.contains(&fault.kind));
        hits.times
            .extend(timed.map(|fault| ((fault.kind, None), Vec::new())));
        hits
    }

    pub fn on_action(&mut self, now: u64, action: Action, gets_response: bool) {
        self.seen.insert(action);
        self.awaits_writes |= action == Action::Write && gets_response;
        if action.stores() {
            self.on_store(now);
        }
    }

    pub fn on_action_at_stop(&mut self, now: u64, action: Action) {
        self.seen_at_stop.insert(action);
        // The commit with which a consumer closes needs no fault.
        if action == Action::Write {
            self.on_store(now);
        }
    }

    /// Forgets the faults after this time, because they met an idle application. Returns their number.
    pub fn discard_after(&mut self, end: u64) -> usize {
        self.times
            .values_mut()
            .map(|times| times.extract_if(.., |at| *at > end).count())
            .sum()
    }

    /// Forgets a fault whose effect was not seen.
    pub fn discard(&mut self, kind: Kind, at: u64) {
        for (_, times) in self.times.iter_mut().filter(|(pair, _)| pair.0 == kind) {
            times.retain(|time| *time != at);
        }
    }

    /// The time of the first write or commit.
    pub fn first_store_at(&self) -> Option<u64> {
        self.storing.as_ref().map(|times| *times.start())
    }

    /// The time of the last write or commit.
    pub fn last_store_at(&self) -> Option<u64> {
        self.storing.as_ref().map(|times| *times.end())
    }

    /// Whether faults of the instances apply, and none has hit.
    pub fn spared_instances(&self) -> bool {
        let of_instances = self
            .applicable()
            .filter(|((kind, _), _)| matches!(kind, Kind::Instance(_)));
        of_instances.map(|(_, hits)| hits).max() == Some(0)
    }

    /// The selected faults of the instances that have hit no request.
    pub fn missing_disruptions(&self) -> impl Iterator<Item = Kind> {
        self.missing().map(|(kind, _)| kind).filter(|kind| {
            matches!(kind, Kind::Instance(_)) && !self.has_hit(|other, _| other == *kind)
        })
    }

    /// Whether the application has sent a heartbeat.
    pub fn has_members(&self) -> bool {
        self.seen.contains(&Action::Heartbeat)
    }

    pub fn on_injected(&mut self, now: u64, fault: &Planned, action: Option<Action>) {
        let kind = fault.kind;
        if action.is_some() {
            self.times.remove(&(kind, None));
        }
        let hits = self.times.entry((kind, action)).or_default();
        hits.push(now);
        if hits.len() == 1 {
            self.first_hits_end = self.first_hits_end.max(now + fault.duration);
        }
    }

    /// Whether each applicable pair has had a fault of full length.
    pub fn is_complete(&self, now: u64) -> bool {
        self.missing().next().is_none() && self.first_hits_end <= now
    }

    /// Whether the application sends the request that the pair needs.
    pub fn applies(&self, pair: Pair) -> bool {
        match pair {
            (Kind::LostResponse, Some(Action::Write)) => self.awaits_writes,
            (_, action) => action.is_none_or(|action| self.seen.contains(&action)),
        }
    }

    /// Whether such a fault has hit such a request.
    pub fn has_hit(&self, is_meant: impl Fn(Kind, Action) -> bool) -> bool {
        self.applicable().any(|((kind, action), hits)| {
            hits > 0 && action.is_some_and(|action| is_meant(kind, action))
        })
    }

    /// The applicable pairs without a hit.
    pub fn missing(&self) -> impl Iterator<Item = Pair> {
        self.applicable()
            .filter(|(_, hits)| *hits == 0)
            .map(|(pair, _)| pair)
    }

    /// Whether the application writes or commits, and no fault has met such a request. If none of
    /// the selected faults waits for one, any fault between the first and the last one counts.
    pub fn spared_writes(&self, faults: &[Injected]) -> bool {
        let Some(times) = &self.storing else {
            return false;
        };
        let targeted = self
            .applicable()
            .filter(|((_, action), _)| action.is_some_and(Action::stores));
        match targeted.map(|(_, hits)| hits).max() {
            Some(hits) => hits == 0,
            None => !faults
                .iter()
                .any(|fault| *times.start() <= fault.end() && fault.at_ns <= *times.end()),
        }
    }

    pub fn coverage(&self) -> Coverage {
        let mut not_covered = describe(self.missing());
        not_covered.extend(
            self.impossible
                .iter()
                .map(|kind| format!("{}, which needs more nodes", kind.name())),
        );
        not_covered.extend(
            self.seen_at_stop
                .difference(&self.seen)
                .map(|action| format!("{}, which came only at the end", action.describe())),
        );
        let unseen = Action::ALL
            .into_iter()
            .filter(|action| !self.seen.contains(action) && !self.seen_at_stop.contains(action));
        let unseen = Vec::from_iter(unseen.map(Action::describe)).join(", ");
        if !unseen.is_empty() {
            not_covered.push(format!(
                "requests that the application did not send: {unseen}"
            ));
        }
        if !self
            .times
            .keys()
            .any(|(kind, _)| matches!(kind, Kind::Instance(_)))
        {
            not_covered.push("a crash or pause of the application; see --disrupt".to_owned());
        }
        let faults = self.applicable().map(|((kind, request), hits)| PairCount {
            kind: kind.name(),
            request,
            hits,
        });
        let hit = self.applicable().filter(|(_, hits)| *hits > 0);
        Coverage {
            faults: faults.collect(),
            covered: describe(hit.map(|(pair, _)| pair)),
            not_covered,
            ..Coverage::default()
        }
    }

    fn on_store(&mut self, now: u64) {
        let first = self.storing.as_ref().map_or(now, |times| *times.start());
        self.storing = Some(first..=now);
    }

    fn applicable(&self) -> impl Iterator<Item = (Pair, u64)> {
        let counts = self
            .times
            .iter()
            .map(|(pair, hits)| (*pair, hits.len() as u64));
        counts.filter(|(pair, _)| self.applies(*pair))
    }
}

/// One line for each kind of request.
fn describe(pairs: impl Iterator<Item = Pair>) -> Vec<String> {
    let mut kinds: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (kind, action) in pairs {
        kinds.entry(action).or_default().push(kind.name());
    }
    Vec::from_iter(kinds.into_iter().map(|(action, names)| {
        format!(
            "at {}: {}",
            action.map_or("any time", Action::describe),
            names.join(", ")
        )
    }))
}
