//! Rates the decisions of a run: the few that bear most on its violation, and the routine ones.
//!
//! No rule knows a particular decision. A suspect shares words, numbers or its moment with the
//! violation, and a routine decision is one that the run takes all the time.

use std::collections::{BTreeMap, BTreeSet};

use crate::clues::Clues;
use crate::decision::Decision;
use crate::digest::Relevance;
use crate::event::Event;

const SUSPECTS_MAX: usize = 6;
/// Of one action and reason, from different nodes or about different followers.
const SUSPECTS_OF_KIND_MAX: usize = 2;
/// A routine action has at least so many decisions, and at least this percentage of all.
const ROUTINE_MIN: usize = 12;
const ROUTINE_PERCENT_MIN: usize = 4;

#[derive(Clone, Debug, Default)]
pub struct Suspects {
    /// Their indexes in the trace.
    pub indexes: BTreeSet<usize>,
    routine: BTreeSet<&'static str>,
}

impl Suspects {
    /// `events` are in order of time, with their indexes. Only those that are `related` to the
    /// violation's subject, or that have its error code or its moment, can be suspects.
    pub fn among<'a>(
        events: impl Iterator<Item = (usize, &'a Event)>,
        clues: &Clues,
        is_related: impl Fn(usize, &Event) -> bool,
    ) -> Suspects {
        let (mut counts, mut best) = (BTreeMap::new(), BTreeMap::new());
        for (index, event) in events {
            let Some(decision) = event.decision() else {
                continue;
            };
            *counts.entry(decision.action).or_insert(0) += 1;
            let is_related = is_related(index, event);
            if let Some(score) = score(event, decision, clues, is_related) {
                let kind = (decision.action, decision.reason);
                let parties = (event.node, decision.number("follower"));
                let held = best.entry((kind, parties)).or_default();
                *held = (score, index).max(*held);
            }
        }
        let total: usize = counts.values().sum();
        counts.retain(|_, count| *count >= ROUTINE_MIN.max(total * ROUTINE_PERCENT_MIN / 100));
        let mut ranked = Vec::from_iter(best.into_iter().map(|((kind, _), (score, index))| {
            let rarity = usize::from(!counts.contains_key(kind.0));
            (score + rarity, index, kind)
        }));
        ranked.sort_unstable();
        let mut taken = BTreeMap::new();
        let suspects = ranked.into_iter().rev().filter(|(.., kind)| {
            let count = taken.entry(*kind).or_insert(0);
            *count += 1;
            *count <= SUSPECTS_OF_KIND_MAX
        });
        Suspects {
            indexes: (suspects.take(SUSPECTS_MAX).map(|(_, index, _)| index)).collect(),
            routine: counts.into_keys().collect(),
        }
    }

    /// For the decision at `index`, which concerns the violation's subject.
    pub fn relevance(&self, index: usize, decision: &Decision, clues: &Clues) -> Relevance {
        match clues.relevance(decision) {
            _ if self.indexes.contains(&index) => Relevance::Suspect,
            Relevance::Named | Relevance::Decision if self.routine.contains(decision.action) => {
                Relevance::Routine
            }
            relevance => relevance,
        }
    }
}

/// How much a decision has in common with the violation; `None` if it is no suspect.
fn score(event: &Event, decision: &Decision, clues: &Clues, is_related: bool) -> Option<usize> {
    let (has_error, is_last) = (clues.names_error(decision), clues.is_at_violation(event));
    let words = clues.shared_words(decision.action);
    if !(has_error || is_last || (is_related && words > 0)) {
        return None;
    }
    let follower = decision.number("follower");
    let parties = [
        event.node.map(i64::from),
        decision.broker.map(i64::from),
        follower,
    ];
    let named_parties = parties.into_iter().flatten();
    let weights = [
        (4, usize::from(has_error)),
        (2, usize::from(is_last)),
        (2, usize::from(is_related)),
        (2, words),
        (1, clues.shared_words(decision.reason)),
        (
            2,
            usize::from(clues.relevance(decision) != Relevance::Decision),
        ),
        (
            1,
            named_parties.filter(|id| clues.nodes.contains(id)).count(),
        ),
    ];
    Some(weights.iter().map(|(weight, count)| weight * count).sum())
}
