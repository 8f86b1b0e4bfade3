//! Rates the selected events, so that the default text can leave out the least relevant.

use trialog_sim_base::text::printable;

use super::Failure;
use super::outline::is_outage;
use crate::digest::{Entry, Relevance, kind_of};
use crate::event::{Event, Kind, Rank};
use crate::text::seconds;

impl Failure {
    /// The selected events, and the subject's other decisions, which count as their repetitions.
    pub(super) fn entries(&self, events: &[Event]) -> Vec<Entry> {
        let end = self.selected.last().map_or(0, |last| last + 1);
        let mut entries = Vec::new();
        for (index, event) in events.iter().enumerate().take(end) {
            let is_selected = self.selected.contains(&index);
            entries.extend(self.waits_before(event).map(Entry::essential));
            entries.push(match &event.kind {
                Kind::Decision(decision) if is_selected || self.focus.includes(event) => {
                    let mut rating = self.suspects.rate(index, event, decision, &self.clues);
                    if is_selected {
                        rating.relevance = self.relevance(index, event);
                        decision.entry(event, rating, self.line(event))
                    } else {
                        rating.relevance = Relevance::Folded;
                        decision.entry(event, rating, String::new())
                    }
                }
                _ if is_selected => Entry {
                    relevance: self.relevance(index, event),
                    count: 1,
                    is_of_other_node: false,
                    actor: format!("{} {:?}", event.actor(), event.partition),
                    kind: kind_of(&event.description()),
                    text: self.line(event),
                },
                _ => continue,
            });
        }
        entries
    }

    pub(super) fn line(&self, event: &Event) -> String {
        let sentence = event.sentence(Some(self.focus.subject()));
        printable(format!("{:>10}  {sentence}", seconds(event.at_ns)))
    }

    /// The lines about waits, if `event` is the violation.
    pub(super) fn waits_before(&self, event: &Event) -> impl Iterator<Item = String> {
        let is_violation = matches!(event.kind, Kind::Violation { .. });
        let waits = self.waits.iter().filter(move |_| is_violation);
        waits.map(|wait| printable(format!("{:>10}  {wait}", seconds(event.at_ns))))
    }

    fn relevance(&self, index: usize, event: &Event) -> Relevance {
        let focus = &self.focus;
        match &event.kind {
            Kind::Violation { .. } => Relevance::Essential,
            _ if self.acknowledgement == Some(index) => Relevance::Essential,
            // It concerns a deleted topic of the same name.
            _ if index < focus.created && focus.is_in_log(event) => Relevance::Context,
            Kind::Decision(decision) => {
                match self
                    .suspects
                    .rate(index, event, decision, &self.clues)
                    .relevance
                {
                    // A group shares its log with others.
                    Relevance::Decision if focus.group.is_some() && event.group.is_none() => {
                        Relevance::Context
                    }
                    relevance => relevance,
                }
            }
            Kind::Transaction(_)
            | Kind::Batch(_)
            | Kind::Cleaning(_)
            | Kind::Recovery(_)
            | Kind::Group(_)
            | Kind::Offsets { .. }
            | Kind::Disk { .. }
            | Kind::File { .. } => Relevance::History,
            Kind::Replica(change) => match &change.before {
                Some(before) if change.now.end < before.end => Relevance::History,
                _ if self.outline.shown.contains(&index) => Relevance::Folded,
                _ if event.rank() == Rank::Change => Relevance::Change,
                _ => Relevance::Context,
            },
            Kind::Partition(change) => match &change.before {
                Some(before) if change.now.unclean_leader(before).is_some() => Relevance::History,
                _ if self.outline.shown.contains(&index) => Relevance::Folded,
                _ => Relevance::Context,
            },
            Kind::PartitionDeleted
            | Kind::Voters { .. }
            | Kind::Config { .. }
            | Kind::Settings { .. }
            | Kind::Coordinator { .. }
            | Kind::Log { .. } => Relevance::Change,
            // The steps repeat an outage, because their order around it matters.
            Kind::Fault(_) if is_outage(event) && self.outline.relevant.contains(&index) => {
                Relevance::Fault
            }
            Kind::Fault(_) if is_outage(event) && !focus.has_log => Relevance::Context,
            Kind::Fault(_) => Relevance::Folded,
            Kind::Phase(_) => Relevance::Fault,
            Kind::Message(message) => {
                let has_offset = message.body.offsets.is_some_and(|[first, last]| {
                    let mut offsets = self.clues.offsets.iter();
                    offsets.any(|offset| (first..=last).contains(offset))
                });
                let is_of_client = focus.client.is_some() && event.client == focus.client;
                let is_of_group = focus.group.is_some() && event.group == focus.group;
                let is_of_topic = focus.topic.is_some() && event.topic == focus.topic;
                if has_offset || is_of_client || is_of_group || is_of_topic {
                    Relevance::Named
                } else {
                    Relevance::Context
                }
            }
            Kind::Process { .. } | Kind::Broker { .. } | Kind::Io { .. } => Relevance::Context,
        }
    }
}
