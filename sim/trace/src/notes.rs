//! The trace of a small world without complete nodes: lines of text, and the decisions among them.
//!
//! The indentation of a line gives its role: none for an action, two spaces for a result, and four
//! for a message or a disk operation.

use std::collections::BTreeSet;

use trialog_base::decision as reported;
use trialog_sim_base::text::printable;
use trialog_sim_base::{Invariant, Violation};

use crate::clues::{Clues, names_in, numbers_after};
use crate::decision::Decision;
use crate::digest::{Entry, Relevance, digest, kind_of};
use crate::event::{Event, METADATA_LOG};
use crate::suspects::{Rating, Suspects};
use crate::waits::last_decision;

/// One line of a trace.
#[derive(Clone, Debug)]
pub struct Note {
    /// The columns before the text.
    time: String,
    content: Content,
    /// The index of the request that it results from, whose subject it shares.
    request: Option<usize>,
}

#[derive(Clone, Debug)]
enum Content {
    Text(String),
    Decision(Box<Event>),
}

/// What the violations of a small world can concern.
#[derive(Clone, Debug)]
pub enum Subjects {
    /// Only the metadata log.
    Quorum,
    /// These logs.
    Logs(Vec<String>),
    /// These groups or transactional ids of a coordinator.
    Ids(Vec<String>),
}

impl Note {
    /// A line of the world. `request` is the index of the note that it results from.
    #[must_use]
    pub fn text(time: String, text: String, request: Option<usize>) -> Note {
        Note {
            time,
            content: Content::Text(text),
            request,
        }
    }

    /// A decision of `node`.
    #[must_use]
    pub fn decision(time: String, node: i32, decision: reported::Decision) -> Note {
        Note {
            time,
            content: Content::Decision(Box::new(Decision::event(0, node, decision))),
            request: None,
        }
    }

    fn line(&self, subjects: &Subjects) -> String {
        let implied = matches!(subjects, Subjects::Quorum).then_some(METADATA_LOG);
        printable(match &self.content {
            Content::Text(text) => format!("{}{text}", self.time),
            Content::Decision(event) => format!("{}  {}", self.time, event.sentence(implied)),
        })
    }

    fn event(&self) -> Option<&Event> {
        match &self.content {
            Content::Text(_) => None,
            Content::Decision(event) => Some(event),
        }
    }

    fn entry(
        &self,
        subjects: &Subjects,
        clues: &Clues,
        rate: impl Fn(&Event, &Decision) -> Rating,
    ) -> Entry {
        let line = self.line(subjects);
        let text = match &self.content {
            Content::Text(text) => text,
            Content::Decision(event) => {
                let decision = event.decision().expect("the event is a decision");
                return decision.entry(event, rate(event, decision), line);
            }
        };
        let relevance = match (subjects, text.len() - text.trim_start().len()) {
            (Subjects::Ids(_), _) => Relevance::Dialogue,
            (Subjects::Quorum, 0) => Relevance::Fault,
            (Subjects::Logs(_), 0) => Relevance::History,
            (_, 2) => Relevance::Change,
            _ => Relevance::Context,
        };
        let nodes = numbers_after(text, "node");
        Entry {
            relevance,
            count: 1,
            is_of_other_node: clues.names_only_others(nodes.iter().copied()),
            actor: format!("{nodes:?} {:?}", subjects.named_in(text)),
            kind: kind_of(text),
            text: line,
        }
    }
}

impl Subjects {
    /// The lines that explain `violation`, or all lines without one. The first note must be the
    /// world's configuration.
    #[must_use]
    pub fn explain(&self, notes: &[Note], violation: Option<&Violation>) -> Vec<String> {
        let (Some(violation), Some((setup, events))) = (violation, notes.split_first()) else {
            return notes.iter().map(|note| note.line(self)).collect();
        };
        let (affected, clues) = (self.named_in(&violation.message), Clues::of(violation));
        let related = events.iter().filter(|note| {
            let origin = note.request.map_or(*note, |index| &notes[index]);
            let named = self.named_in(&origin.line(self));
            affected.is_empty() || named.is_empty() || !named.is_disjoint(&affected)
        });
        let related = Vec::from_iter(related.enumerate());
        let decisions = (related.iter()).filter_map(|(index, note)| Some((*index, note.event()?)));
        let suspects = Suspects::among(decisions, &clues, |_, _| true);
        let mut entries = Vec::from_iter(related.iter().map(|(index, note)| {
            note.entry(self, &clues, |event, decision| {
                suspects.rate(*index, event, decision, &clues)
            })
        }));
        entries.extend(wait_of(violation, events).map(Entry::essential));
        let subject = match self {
            Subjects::Quorum => METADATA_LOG.to_owned(),
            Subjects::Logs(_) if affected.is_empty() => "the log store".to_owned(),
            Subjects::Ids(_) if affected.is_empty() => "the coordinator".to_owned(),
            Subjects::Logs(_) | Subjects::Ids(_) => Vec::from_iter(affected).join(" and "),
        };
        digest(
            Some(&setup.line(self)),
            &subject,
            entries.len(),
            &[],
            &entries,
        )
    }

    fn named_in(&self, text: &str) -> BTreeSet<&str> {
        let (Subjects::Logs(names) | Subjects::Ids(names)) = self else {
            return BTreeSet::new();
        };
        let names = names.iter().map(String::as_str);
        names
            .filter(|name| names_in(text).any(|word| word == *name))
            .collect()
    }
}

/// The last decision of the node that a violation of progress calls waiting.
fn wait_of(violation: &Violation, notes: &[Note]) -> Option<String> {
    let (before, _) = violation.message.split_once(" waits for ")?;
    let node: i32 = before.rsplit_once("node ")?.1.parse().ok()?;
    let decisions = notes.iter().filter_map(|note| {
        let event = note.event()?;
        let decision = event.decision()?;
        let (time, _action) = note.time.split_once('#')?;
        (event.node == Some(node) && decision.concerns_own_records() && !decision.is_passive())
            .then(|| (time.trim().to_owned(), node, decision))
    });
    let cause = last_decision(decisions).filter(|_| violation.invariant == Invariant::Progress)?;
    Some(printable(format!("WAIT of node {node}. {cause}")))
}

#[cfg(test)]
mod tests {
    use trialog_sim_base::Subject;
    use trialog_wire::ids::Offset;

    use super::*;

    fn note(text: &str, request: Option<usize>) -> Note {
        Note::text(String::new(), text.to_owned(), request)
    }

    fn explain(subjects: &Subjects, notes: &[Note], message: &str) -> String {
        let violation = Violation::new(Invariant::Lost, 0, Subject::World, message.to_owned());
        subjects.explain(notes, Some(&violation)).join("\n")
    }

    #[test]
    fn an_old_decision_about_the_lost_offset_is_shown_without_other_logs() {
        let mut notes = vec![note("setup", None)];
        for offset in 0..100 {
            for topic in ["a", "b"] {
                let offsets = Offset(offset)..Offset(offset + 1);
                let decision = reported::Decision {
                    subject: reported::Subject::records(topic, 0, offsets),
                    action: "commits",
                    reason: "it may",
                    inputs: Vec::new(),
                };
                notes.push(Note::decision(String::new(), 2, decision));
            }
        }
        notes.push(note("    sync-dir /data/0/b-0.1f5d-stray", None));
        let logs = Subjects::Logs(vec!["a-0".to_owned(), "b-0".to_owned()]);
        let text = explain(&logs, &notes, "a-0 lacks offset 7");
        assert!(text.contains("node 2 [a-0]: commits (offset 7)"), "{text}");
        assert!(!text.contains("b-0"), "{text}");
    }

    #[test]
    fn an_old_decision_with_the_words_of_the_violation_is_not_drowned() {
        let decision = |node, action| {
            let decision = reported::Decision {
                subject: reported::Subject::partition("a", 0),
                action,
                reason: "it may",
                inputs: Vec::new(),
            };
            Note::decision(String::new(), node, decision)
        };
        let mut notes = vec![note("setup", None), decision(1, "deletes a stray")];
        notes.extend((0..200).map(|node| decision(node, "accepts a fetch")));
        notes.extend((0..200).map(|node| decision(node, "deletes a segment")));
        let logs = Subjects::Logs(vec!["a-0".to_owned()]);
        let text = explain(&logs, &notes, "the stray of a-0 is gone");
        assert!(text.contains("node 1 [a-0]: deletes a stray"), "{text}");
        assert_eq!(text.matches("accepts a fetch").count(), 1, "{text}");
    }

    #[test]
    fn a_response_has_the_subject_of_its_request() {
        let notes = [
            note("setup", None),
            note("c0 joins g0", None),
            note("c1 joins g1", None),
            note("  c0 gets OK", Some(1)),
            note("  c1 gets OK", Some(2)),
        ];
        let ids = Subjects::Ids(vec!["g0".to_owned(), "g1".to_owned()]);
        let text = explain(&ids, &notes, "g0 is empty");
        assert!(text.ends_with(":\nc0 joins g0\n  c0 gets OK"), "{text}");
    }
}
