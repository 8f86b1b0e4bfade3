//! Rates the decisions of a run: the few that bear most on its violation, and the routine ones.
//!
//! No rule knows a particular decision. A suspect shares words, numbers or its moment with the
//! violation, and a routine decision is one that the run takes all the time. Of the others, the
//! rarer come first.

use std::collections::{BTreeMap, BTreeSet};

use crate::clues::Clues;
use crate::decision::Decision;
use crate::digest::Relevance;
use crate::event::Event;

const SUSPECTS_MAX: usize = 5;
/// A suspect has at least this percentage of the best score.
const SCORE_PERCENT_MIN: usize = 65;
/// Of one action and reason, from different nodes or about different followers.
const SUSPECTS_OF_KIND_MAX: usize = 2;
/// A routine action has at least so many decisions, and at least this percentage of all.
const ROUTINE_MIN: usize = 12;
const ROUTINE_PERCENT_MIN: usize = 4;

/// How a decision competes for the lines of an explanation.
#[derive(Clone, Copy, Debug)]
pub struct Rating {
    pub relevance: Relevance,
    /// How often the run has taken its action.
    pub count: usize,
    /// The violation names nodes, and the decision concerns none of them.
    pub is_of_other_node: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Suspects {
    /// Their indexes in the trace.
    pub indexes: BTreeSet<usize>,
    /// How often the run has taken each action.
    counts: BTreeMap<&'static str, usize>,
    /// A routine action has at least this count.
    routine_min: usize,
}

impl Suspects {
    /// `events` are in order of time, with their indexes. A suspect has two of three things in
    /// common with the violation: its subject (`is_related`), its moment, and a word or error code.
    pub fn among<'a>(
        events: impl Iterator<Item = (usize, &'a Event)>,
        clues: &Clues,
        is_related: impl Fn(usize, &Event) -> bool,
    ) -> Suspects {
        let (mut counts, mut best) = (BTreeMap::new(), BTreeMap::new());
        let mut total = 0;
        for (index, event) in events {
            let Some(decision) = event.decision() else {
                continue;
            };
            *counts.entry(decision.action).or_insert(0) += 1;
            // Reads are so many that nothing else would be routine beside them.
            total += usize::from(!decision.is_passive());
            if clues.is_background(decision) {
                continue;
            }
            let is_related = is_related(index, event);
            if let Some(score) = score(event, decision, clues, is_related) {
                let kind = (decision.action, decision.reason);
                let parties = (event.node, decision.number("follower"));
                let held = best.entry((kind, parties)).or_default();
                *held = (score, index).max(*held);
            }
        }
        let routine_min = ROUTINE_MIN.max(total * ROUTINE_PERCENT_MIN / 100);
        let mut ranked = Vec::from_iter(best.into_iter().map(|((kind, _), (score, index))| {
            let rarity = usize::from(counts[kind.0] < routine_min);
            (score + rarity, index, kind)
        }));
        ranked.sort_unstable();
        let best_score = ranked.last().map_or(0, |(score, ..)| *score);
        ranked.retain(|(score, ..)| score * 100 >= best_score * SCORE_PERCENT_MIN);
        let mut taken = BTreeMap::new();
        let suspects = ranked.into_iter().rev().filter(|(.., kind)| {
            let count = taken.entry(*kind).or_insert(0);
            *count += 1;
            *count <= SUSPECTS_OF_KIND_MAX
        });
        Suspects {
            indexes: (suspects.take(SUSPECTS_MAX).map(|(_, index, _)| index)).collect(),
            counts,
            routine_min,
        }
    }

    /// Rates the decision at `index`, which concerns the violation's subject.
    pub fn rate(&self, index: usize, event: &Event, decision: &Decision, clues: &Clues) -> Rating {
        let count = self.counts.get(decision.action).copied().unwrap_or(0);
        let relevance = match clues.relevance(decision) {
            _ if self.indexes.contains(&index) => Relevance::Suspect,
            _ if clues.is_background(decision) => Relevance::Folded,
            Relevance::Named | Relevance::Decision if count >= self.routine_min => {
                Relevance::Routine
            }
            relevance => relevance,
        };
        Rating {
            relevance,
            count,
            is_of_other_node: clues.names_only_others(parties(event, decision)),
        }
    }
}

/// How much a decision has in common with the violation; `None` if it is no suspect.
fn score(event: &Event, decision: &Decision, clues: &Clues, is_related: bool) -> Option<usize> {
    let (has_error, is_last) = (clues.names_error(decision), clues.is_at_violation(event));
    let words = clues.shared_words(decision.action);
    let has_words = words > 0 || has_error;
    if [is_related, is_last, has_words]
        .into_iter()
        .filter(|holds| *holds)
        .count()
        < 2
    {
        return None;
    }
    let named_parties = parties(event, decision);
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

/// The deciding node, and the broker or follower that it decides about.
fn parties(event: &Event, decision: &Decision) -> impl Iterator<Item = i64> {
    let nodes = [event.node, decision.broker].into_iter().flatten();
    nodes.map(i64::from).chain(decision.number("follower"))
}
