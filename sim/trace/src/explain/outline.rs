//! The outline that begins an explanation: the elections, ISR changes and faults of its subject.
//!
//! These are few and far apart, so among the recent events they would lose their lines to details.

use std::collections::BTreeSet;

use trialog_sim_base::text::printable;

use super::{NEAR, is_stop};
use crate::clues::names_in;
use crate::digest::wrap;
use crate::event::{Event, Kind, METADATA_LOG, Rank, Role};
use crate::focus::Focus;
use crate::injection::Injection;
use crate::text::{partition_change, seconds};

/// Without the two headings.
const LINES_MAX: usize = 12;

#[derive(Clone, Debug)]
pub struct Outline {
    /// The indexes of all elections, ISR changes and faults of the subject.
    pub relevant: BTreeSet<usize>,
    /// Those that have a line.
    pub shown: BTreeSet<usize>,
    /// With its heading, and that of the events after it. None if nothing is relevant.
    pub lines: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    /// The leader, the ISR or the replicas change.
    Change,
    /// A fault that stops, isolates or damages a node.
    Outage,
    /// Any other fault, if it is near the acknowledgement or the violation.
    Disturbance,
}

impl Outline {
    /// `events` end at the time of the violation. `nodes` are those that it names.
    pub fn of(
        events: &[Event],
        focus: &Focus,
        nodes: &BTreeSet<i64>,
        anchors_ns: &[u64],
    ) -> Outline {
        let scope = Scope::of(events, focus, nodes);
        let classified = events.iter().enumerate();
        let classified =
            classified.filter_map(|(index, event)| Some((scope.class(event, anchors_ns)?, index)));
        let mut nearest = Vec::from_iter(classified);
        let relevant = BTreeSet::from_iter(nearest.iter().map(|(_, index)| *index));
        nearest.sort_by_key(|&(class, index)| {
            let distances = anchors_ns.iter().map(|at| at.abs_diff(events[index].at_ns));
            (
                class,
                !is_unclean(&events[index]),
                distances.min(),
                usize::MAX - index,
            )
        });
        // The classes take turns, so that a flapping ISR hides no power loss.
        let mut turns = Vec::new();
        for of_class in nearest.chunk_by(|a, b| a.0 == b.0) {
            let stride = if of_class[0].0 == Class::Disturbance {
                3
            } else {
                1
            };
            let positions = of_class.iter().enumerate();
            turns.extend(positions.map(|(position, entry)| (position * stride, *entry)));
        }
        turns.sort_unstable();
        let mut used = 0;
        let fitting = turns.into_iter().map(|(_, (_, index))| index);
        let shown = BTreeSet::from_iter(fitting.take_while(|index| {
            used += lines_of(&events[*index], focus).len();
            used <= LINES_MAX
        }));
        let mut lines = Vec::new();
        if !shown.is_empty() {
            lines.push(match relevant.len() - shown.len() {
                0 => "Elections, ISR changes and faults:".to_owned(),
                omitted => format!("Elections, ISR changes and faults; {omitted} others omitted:"),
            });
            lines.extend((shown.iter()).flat_map(|index| lines_of(&events[*index], focus)));
            lines.push("The steps to the violation:".to_owned());
        }
        Outline {
            relevant,
            shown,
            lines,
        }
    }
}

/// What can affect the subject.
struct Scope<'a> {
    focus: &'a Focus,
    /// `None` if any node can.
    nodes: Option<BTreeSet<i64>>,
    clients: BTreeSet<&'a String>,
    /// The other logs of the run.
    other_logs: BTreeSet<&'a str>,
}

impl<'a> Scope<'a> {
    fn of(events: &'a [Event], focus: &'a Focus, named: &BTreeSet<i64>) -> Scope<'a> {
        let mut nodes = named.clone();
        let mut clients = BTreeSet::from_iter(&focus.client);
        let mut other_logs = BTreeSet::new();
        for event in events {
            if let Kind::Replica(_) = event.kind {
                if focus.is_in_log(event) {
                    nodes.extend(event.node.map(i64::from));
                } else if focus.has_log && focus.topic.is_none() {
                    other_logs.extend(event.partition.as_deref());
                }
            } else if focus.group.is_some() && event.group == focus.group {
                clients.extend(&event.client);
            }
        }
        nodes.extend(focus.node.map(i64::from));
        Scope {
            focus,
            nodes: Some(nodes).filter(|nodes| !nodes.is_empty()),
            clients,
            other_logs,
        }
    }

    fn class(&self, event: &Event, anchors_ns: &[u64]) -> Option<Class> {
        let focus = self.focus;
        let is_change = match &event.kind {
            Kind::Fault(fault) => return self.class_of_fault(event, fault, anchors_ns),
            Kind::Partition(change) => {
                (focus.is_in_log(event) || focus.includes(event))
                    && change.before.as_ref().is_none_or(|before| {
                        let now = &change.now;
                        (now.leader, &now.isr, &now.elr, &now.replicas)
                            != (before.leader, &before.isr, &before.elr, &before.replicas)
                    })
            }
            Kind::PartitionDeleted => focus.is_in_log(event) || focus.includes(event),
            Kind::Replica(change) => {
                focus.partition == METADATA_LOG
                    && focus.topic.is_none()
                    && focus.is_in_log(event)
                    && change.now.role == Role::Leader
                    && (change.before.as_ref()).is_none_or(|old| !change.now.has_role_of(old))
            }
            Kind::Broker { .. } => !focus.has_log && event.node == focus.node,
            _ => false,
        };
        is_change.then_some(Class::Change)
    }

    fn class_of_fault(
        &self,
        event: &Event,
        fault: &Injection,
        anchors_ns: &[u64],
    ) -> Option<Class> {
        let is_in_scope = match (&event.client, event.node, &self.nodes) {
            (Some(client), ..) => self.clients.contains(client),
            (None, Some(node), Some(nodes)) => nodes.contains(&node.into()),
            (None, ..) => true,
        };
        let is_of_other_log = match fault {
            Injection::Corruption { path: name, .. }
            | Injection::DuplicateLog { log: name, .. } => {
                names_in(name).any(|word| self.other_logs.contains(word))
            }
            _ => false,
        };
        if !is_in_scope || is_of_other_log || event.rank() != Rank::Change {
            return None;
        }
        let end = event.at_ns.saturating_add(fault.duration_ns().unwrap_or(0));
        let is_near = |at: &u64| event.at_ns <= at + NEAR && *at <= end.saturating_add(NEAR);
        if is_outage(event) {
            Some(Class::Outage)
        } else {
            anchors_ns.iter().any(is_near).then_some(Class::Disturbance)
        }
    }
}

/// Whether it is the election of a leader that may lack committed records.
fn is_unclean(event: &Event) -> bool {
    matches!(&event.kind, Kind::Partition(change)
        if change.before.as_ref().is_some_and(|before| change.now.unclean_leader(before).is_some()))
}

/// Whether it is a fault that stops, isolates or damages a node.
pub fn is_outage(event: &Event) -> bool {
    let Kind::Fault(fault) = &event.kind else {
        return false;
    };
    is_stop(event)
        || fault.is_lasting()
        || matches!(
            fault,
            Injection::Corruption { .. }
                | Injection::DiskError { .. }
                | Injection::DiskFull { .. }
                | Injection::DisksReplaced
                | Injection::DuplicateLog { .. }
                | Injection::Isolation { .. }
                | Injection::QuorumStateDeleted
        )
}

fn lines_of(event: &Event, focus: &Focus) -> Vec<String> {
    let subject = Some(focus.subject());
    let sentence = match &event.kind {
        Kind::Partition(change) => event.headed(subject, partition_change(change)),
        _ => event.sentence(subject),
    };
    let line = format!("{:>10}  {sentence}", seconds(event.at_ns));
    wrap(&printable(line))
}
