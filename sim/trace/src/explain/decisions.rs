//! Selects the decisions that touch the subject of a violation, by rules that hold for all of them.

use std::collections::BTreeSet;

use trialog_sim_base::Violation;

use super::Selection;
use crate::clues::numbers_after;
use crate::decision::Decision;
use crate::digest::Relevance;
use crate::event::{Event, Kind, METADATA_LOG, topic_of};
use crate::focus::Focus;
use crate::suspects::Suspects;

impl Selection<'_> {
    /// Selects the decisions that have most in common with the violation, however old they are.
    pub(super) fn suspects(&mut self) -> Suspects {
        let (focus, clues) = (self.focus, self.clues);
        let is_related = |index, event: &Event| {
            let broker = event.decision().and_then(|decision| decision.broker);
            broker.is_some_and(|id| clues.nodes.contains(&id.into()))
                || (event.decision()).is_some_and(|decision| clues.names(decision, "connection"))
                || (index >= focus.created
                    && (concerns_subject(focus, event) || focus.is_in_log(event)))
        };
        let suspects = Suspects::among(self.events.iter().enumerate(), clues, is_related);
        self.selected.extend(&suspects.indexes);
        suspects
    }

    pub(super) fn decisions(&mut self, violation: &Violation) {
        let (focus, clues) = (self.focus, self.clues);
        let in_log = |event: &Event| focus.is_in_log(event);
        self.last_decisions(32, &|event, _| concerns_subject(focus, event));
        self.last_decisions(8, &|_, decision| clues.names(decision, "connection"));
        if focus.group.is_some() {
            self.last_decisions(8, &|event, _| in_log(event));
            return;
        }
        for relevance in [Relevance::Offset, Relevance::Named] {
            self.last_decisions(16, &|event, decision| {
                in_log(event) && clues.relevance(decision) == relevance
            });
        }
        let mut brokers = numbers_after(&violation.message, "broker");
        brokers.extend(numbers_after(&violation.message, "node"));
        if brokers.is_empty() && focus.partition != METADATA_LOG {
            brokers = self.replicas();
        }
        self.last_decisions(3, &|_, decision| {
            decision
                .broker
                .is_some_and(|id| brokers.contains(&id.into()))
        });
    }

    /// Selects up to `count` matching decisions: each node's last of each action and reason, so that
    /// a frequent decision does not hide a rare one.
    pub(super) fn last_decisions(
        &mut self,
        count: usize,
        matches: &dyn Fn(&Event, &Decision) -> bool,
    ) {
        let (mut of_nodes, mut actions) = (BTreeSet::new(), BTreeSet::new());
        let (mut first, mut repeated) = (Vec::new(), Vec::new());
        for (index, event) in self.events.iter().enumerate().skip(self.from).rev() {
            if let Kind::Decision(decision) = &event.kind
                && !self.clues.is_background(decision)
                && matches(event, decision)
                && of_nodes.insert((
                    event.node,
                    decision.number("follower"),
                    decision.action,
                    decision.reason,
                ))
            {
                if actions.insert(decision.action) {
                    first.push(index);
                } else {
                    repeated.push(index);
                }
            }
        }
        self.selected
            .extend(first.into_iter().chain(repeated).take(count));
    }

    /// The brokers of the affected partition, if it is replicated.
    fn replicas(&self) -> BTreeSet<i64> {
        let replicas = self
            .events
            .iter()
            .rev()
            .find_map(|event| match &event.kind {
                Kind::Partition(change) if event.concerns(&self.focus.partition) => {
                    Some(&change.now.replicas)
                }
                _ => None,
            });
        let replicas = replicas.filter(|replicas| replicas.len() > 1);
        replicas
            .into_iter()
            .flatten()
            .map(|id| i64::from(*id))
            .collect()
    }
}

fn concerns_subject(focus: &Focus, event: &Event) -> bool {
    focus.includes(event)
        || (focus.transactional_id.is_some() && event.transactional_id == focus.transactional_id)
        || (focus.topic.is_some()
            && event.partition.as_deref().map(topic_of) == focus.topic.as_deref())
}
