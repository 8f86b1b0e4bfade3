//! Selects the events that explain a violation.
//!
//! Every leader, ISR and replica change of the affected log is kept. Around these go the history of the affected offsets, the faults near
//! their acknowledgement, and the last events of each kind before the violation. A violation that names a transaction follows that
//! instead, and leaves out what preceded it. The decisions that `suspects` finds are always kept.
//!
//! The full text and the report show all of these. The default text is a digest of them, after
//! an outline of the subject's elections, ISR changes and faults.

mod decisions;
mod groups;
mod outline;
mod relevance;
mod share;
mod storage;
#[cfg(test)]
mod tests;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::set_of;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::text::printable;
use trialog_sim_base::{Invariant, Violation};

use self::outline::Outline;
use crate::clues::Clues;
use crate::digest::{digest, heading, wrap};
use crate::event::{Event, Kind, METADATA_LOG, Rank, Replica, Role, Status};
use crate::focus::Focus;
use crate::injection::Injection;
use crate::suspects::Suspects;
use crate::waits::waits;

/// A fault within this time of the broken acknowledgement is near it.
const NEAR: u64 = 3 * SECOND;

/// The events of a simulated run.
#[derive(Clone, Debug)]
pub struct Trace {
    /// In order of time.
    pub events: Vec<Event>,
    pub(crate) failure: Option<Failure>,
    /// Names and describes the bug that the run has enabled.
    pub mutant_notice: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub focus: Focus,
    clues: Clues,
    suspects: Suspects,
    outline: Outline,
    /// The index of the response that made the broken guarantee, if a client got one.
    pub acknowledgement: Option<usize>,
    /// The indexes of the explaining events. The last is the violation.
    pub selected: BTreeSet<usize>,
    /// After a lack of progress, what waits for what. These lines precede the violation.
    waits: Vec<String>,
}

impl Trace {
    /// `client` is the label of the client that the violation concerns.
    pub fn new(
        mut events: Vec<Event>,
        violation: Option<&Violation>,
        client: Option<String>,
    ) -> Trace {
        let failure = violation.map(|violation| {
            let end = events.partition_point(|event| event.at_ns <= violation.at);
            let focus = Focus::of(violation, client, &events[..end]);
            let clues = Clues::of(violation);
            let mut selection = Selection {
                events: &events[..end],
                focus: &focus,
                clues: &clues,
                from: 0,
                selected: set_of([end]),
            };
            let acknowledgement = selection.select(violation);
            let suspects = selection.suspects();
            let mut selected = selection.selected;
            let mut anchors_ns = vec![violation.at];
            anchors_ns.extend(acknowledgement.map(|index| events[index].at_ns));
            let outline = Outline::of(&events[..end], &focus, &clues.nodes, &anchors_ns);
            selected.extend(&outline.shown);
            let mut waits = Vec::new();
            if violation.invariant == Invariant::Progress && focus.has_log {
                waits = self::waits(&events[..end], &focus.partition, violation.at);
            }
            let kind = Kind::Violation {
                invariant: violation.invariant.name(),
                message: violation.message.clone(),
            };
            events.insert(end, Event::new(violation.at, None, kind));
            Failure {
                focus,
                clues,
                suspects,
                outline,
                acknowledgement,
                selected,
                waits,
            }
        });
        Trace {
            events,
            failure,
            mutant_notice: None,
        }
    }

    /// The partition whose log the violation concerns.
    pub fn affected_log(&self) -> Option<&str> {
        Some(&self.failure.as_ref()?.focus.partition)
    }

    /// By the index of each explaining event, how many events of the subject are omitted just before it.
    pub fn gaps(&self) -> BTreeMap<usize, usize> {
        let Some(failure) = &self.failure else {
            return BTreeMap::new();
        };
        let mut next = 0;
        let gaps = failure.selected.iter().map(|&index| {
            let skipped = &self.events[std::mem::replace(&mut next, index + 1)..index];
            (
                index,
                skipped
                    .iter()
                    .filter(|event| failure.focus.includes(event))
                    .count(),
            )
        });
        gaps.collect()
    }

    /// Fewer than 60 lines that explain the violation; none for a run without one.
    #[must_use]
    pub fn explanation(&self) -> Vec<String> {
        let Some(failure) = &self.failure else {
            return Vec::new();
        };
        let omitted: usize = self.gaps().values().sum();
        digest(
            self.preface().as_deref(),
            &printable(failure.focus.subject().to_owned()),
            omitted + failure.selected.len() - failure.outline.shown.len(),
            &failure.outline.lines,
            &failure.entries(&self.events),
        )
    }

    /// [`Trace::explanation`] with every selected event.
    #[must_use]
    pub fn full_explanation(&self) -> Vec<String> {
        let Some(failure) = &self.failure else {
            return Vec::new();
        };
        let omitted: usize = self.gaps().values().sum();
        let mut lines = self.preface().as_deref().map(wrap).unwrap_or_default();
        lines.push(printable(heading(failure.focus.subject(), omitted)));
        for index in &failure.selected {
            let event = &self.events[*index];
            let waits = failure.waits_before(event);
            lines.extend(
                waits
                    .chain([failure.line(event)])
                    .flat_map(|line| wrap(&line)),
            );
        }
        lines
    }

    fn preface(&self) -> Option<String> {
        let notice = self.mutant_notice.as_ref()?;
        Some(format!("MUTANT {notice}"))
    }
}

/// Whether it is a fault that ends a process.
fn is_stop(event: &Event) -> bool {
    matches!(
        event.kind,
        Kind::Fault(Injection::Kill | Injection::PowerLoss { .. } | Injection::Shutdown)
    )
}

struct Selection<'a> {
    events: &'a [Event],
    focus: &'a Focus,
    clues: &'a Clues,
    /// The index before which [`Selection::before`] selects nothing.
    from: usize,
    selected: BTreeSet<usize>,
}

impl Selection<'_> {
    /// Selects the explanation, and returns the broken acknowledgement.
    fn select(&mut self, violation: &Violation) -> Option<usize> {
        let mut acknowledgement = None;
        if let Some(start) = self.named_transactions(violation) {
            self.from = start;
            if self.focus.partition != METADATA_LOG {
                self.changes();
                self.thin_elections();
            }
            let focus = self.focus;
            self.last(2, &|event| {
                focus.includes(event) && event.message().is_some()
            });
            self.last(1, &|event| matches!(event.kind, Kind::Phase(_)));
        } else {
            acknowledgement = self.guarantee(violation.invariant);
            self.changes();
            self.last_transaction();
            // The final read finds a permitted loss long after it happened.
            if violation.invariant != Invariant::PermittedLoss {
                self.recent(violation);
                self.participants(violation);
            }
        }
        self.deliveries(violation);
        self.decisions(violation);
        self.group_of_client();
        self.storage(acknowledgement);
        self.faults(acknowledgement);
        // A node repeats its report of a lasting problem at every start.
        let (events, mut reports) = (self.events, BTreeSet::new());
        self.selected.retain(|index| match events.get(*index) {
            Some(Event {
                kind: Kind::Log { message },
                node,
                group: None,
                ..
            }) => reports.insert((node, message)),
            _ => true,
        });
        acknowledgement
    }

    /// The first matching event after `index`.
    fn after(&self, index: usize, matches: &dyn Fn(&Event) -> bool) -> Option<usize> {
        (index + 1..self.events.len()).find(|index| matches(&self.events[*index]))
    }

    /// Selects the last `count` matching events before index `end`.
    fn before(&mut self, end: usize, count: usize, matches: &dyn Fn(&Event) -> bool) {
        self.selected.extend(
            (self.from..end)
                .rev()
                .filter(|index| matches(&self.events[*index]))
                .take(count),
        );
    }

    fn last(&mut self, count: usize, matches: &dyn Fn(&Event) -> bool) {
        self.before(self.events.len(), count, matches);
    }

    /// Selects the history of the affected offsets, and returns the broken acknowledgement.
    fn guarantee(&mut self, invariant: Invariant) -> Option<usize> {
        let (focus, events) = (self.focus, self.events);
        let confirms = |event: &Event, api: &str| {
            focus.includes(event)
                && event.client.is_some()
                && event
                    .message()
                    .is_some_and(|message| message.api == api && message.body.is_ok())
        };
        if focus.consumed.is_some() {
            self.last(3, &|event| confirms(event, "OffsetCommit"));
            return events.iter().rposition(|event| {
                invariant == Invariant::CommittedOffset && confirms(event, "OffsetCommit")
            });
        }
        let Some(offsets) = focus.offsets else {
            self.last(2, &|event| confirms(event, "Produce"));
            return None;
        };
        let covers = |event: &Event| {
            let range = event.message().and_then(|message| message.body.offsets);
            range.is_some_and(|[first, last]| {
                offsets.iter().any(|offset| (first..=last).contains(offset))
            })
        };
        let side = |replica: &Replica| {
            offsets.map(|offset| {
                [
                    replica.start,
                    replica.end,
                    replica.synced,
                    replica.high_watermark,
                ]
                .map(|position| position > offset)
            })
        };
        // After a permitted loss, other records take the same offsets.
        let is_loss = |event: &Event| {
            invariant == Invariant::PermittedLoss
                && focus.includes(event)
                && matches!(&event.kind, Kind::Replica(change) if change.before.as_ref().is_some_and(|before| (change.now.end..before.end).contains(&offsets[0])))
        };
        let end = events.iter().rposition(is_loss).unwrap_or(events.len());
        self.before(end, 14, &|event| {
            focus.includes(event) && matches!(&event.kind, Kind::Replica(change) if change.before.as_ref().is_some_and(|before| side(before) != side(&change.now)))
        });
        self.last(3, &|event| covers(event) && confirms(event, "Produce"));
        // A deleted topic of the same name had the same offsets.
        let created = events.iter().rposition(|event| {
            focus.includes(event)
                && matches!(&event.kind, Kind::Partition(change) if change.before.is_none())
        });
        let first = |api| {
            (created.unwrap_or(0)..events.len())
                .find(|index| covers(&events[*index]) && confirms(&events[*index], api))
        };
        let acknowledgement = match invariant {
            Invariant::Undeleted => first("DeleteRecords"),
            _ => first("Produce").or_else(|| first("Fetch")),
        }?;
        self.selected.insert(acknowledgement);
        if let Some(records) = events[acknowledgement].message()?.body.field("records") {
            self.last(6, &|event| {
                event
                    .message()
                    .is_some_and(|message| message.body.field("records") == Some(records))
            });
        }
        Some(acknowledgement)
    }

    /// Selects the changes of leaders, ISRs, replicas and members.
    fn changes(&mut self) {
        let focus = self.focus;
        let in_log = |event: &Event| focus.is_in_log(event);
        self.last(usize::MAX, &|event| match &event.kind {
            Kind::Partition(_) | Kind::PartitionDeleted => in_log(event) || focus.includes(event),
            Kind::Replica(change) if in_log(event) => {
                change.before.as_ref().is_some_and(|before| {
                    let is_elected =
                        change.now.role == Role::Leader && !change.now.has_role_of(before);
                    change.now.end < before.end || (is_elected && focus.partition == METADATA_LOG)
                })
            }
            _ => false,
        });
        self.last(2, &|event| {
            matches!(event.kind, Kind::Config { .. }) && focus.includes(event)
        });
        for index in self.selected.clone() {
            if let Some(Event {
                node: Some(node),
                kind: Kind::Replica(change),
                ..
            }) = self.events.get(index)
                && change
                    .before
                    .as_ref()
                    .is_some_and(|before| change.now.end < before.end)
            {
                self.before(index, 2, &|event| {
                    in_log(event)
                        && event.involves(*node)
                        && event
                            .message()
                            .is_some_and(|message| message.peer.is_some() && message.api == "Fetch")
                });
            }
        }
        if focus.group.is_some() {
            self.last(3, &|event| {
                matches!(event.kind, Kind::Coordinator { .. }) && in_log(event)
            });
            self.last(2, &|event| {
                matches!(event.kind, Kind::Replica(_)) && in_log(event)
            });
        }
    }

    /// Selects what led up to the violation.
    fn recent(&mut self, violation: &Violation) {
        let focus = self.focus;
        let is_in_focus = |event: &Event| {
            let has_own_rules = matches!(
                event.kind,
                Kind::File { .. }
                    | Kind::Transaction(_)
                    | Kind::Batch(_)
                    | Kind::Decision(_)
                    | Kind::Cleaning(_)
                    | Kind::Recovery(_)
            );
            focus.includes(event) && !has_own_rules
        };
        self.last(10, &|event| {
            is_in_focus(event) && event.rank() == Rank::Change
        });
        self.last(4, &|event| {
            focus.has_log && focus.group.is_none() && matches!(event.kind, Kind::Broker { .. })
        });
        // The reads and queries of clients say little about a failure between nodes.
        let is_internal = |event: &Event| event.client.is_none() || focus.group.is_some();
        self.last(8, &|event| {
            is_in_focus(event) && is_internal(event) && event.rank() == Rank::Notable
        });
        self.last(8, &|event| {
            is_in_focus(event) && is_internal(event) && event.rank() == Rank::Routine
        });
        self.last(if focus.client.is_some() { 8 } else { 4 }, &is_in_focus);
        self.last(2, &|event| {
            is_in_focus(event)
                && event.message().is_some_and(|message| {
                    message.api == "AlterPartitionReassignments" && message.body.is_ok()
                })
        });
        self.last(6, &|event| {
            focus.topic.is_some()
                && event.topic == focus.topic
                && (event.message()).is_some_and(|message| message.response && message.body.is_ok())
        });
        if violation.invariant == Invariant::Derived {
            let prefix = focus
                .offsets
                .map_or("leader-epoch".to_owned(), |[base, _]| format!("{base:020}"));
            self.last(8, &|event| matches!(&event.kind, Kind::File { name, .. } if name.starts_with(&prefix)));
        }
        if focus.partition == METADATA_LOG {
            self.last(4, &|event| {
                event.at_ns == violation.at
                    && event.rank() > Rank::Io
                    && (focus.has_log || event.message().is_some())
            });
            self.last(2, &|event| {
                focus.has_log
                    && matches!(event.kind, Kind::Log { .. })
                    && event.partition.is_none()
                    && event.group.is_none()
            });
        }
        self.last(1, &|event| matches!(event.kind, Kind::Phase(_)));
        let depends_on_settings = violation.message.contains("timer")
            || matches!(
                violation.invariant,
                Invariant::Isr
                    | Invariant::BrokerSession
                    | Invariant::Election
                    | Invariant::Progress
                    | Invariant::Late
            );
        self.last(1, &|event| {
            depends_on_settings && matches!(event.kind, Kind::Settings { .. })
        });
    }

    /// Selects the last state and request of each replica, or the last requests of each group member.
    fn participants(&mut self, violation: &Violation) {
        let focus = self.focus;
        let nodes: BTreeSet<i32> = set_of(self.events.iter().filter_map(|event| event.node));
        for node in nodes.into_iter().filter(|_| focus.group.is_none()) {
            let is_here = |event: &Event| event.node == Some(node) && focus.includes(event);
            self.last(1, &|event| {
                is_here(event) && matches!(event.kind, Kind::Replica(_))
            });
            self.last(2, &|event| {
                is_here(event) && matches!(event.kind, Kind::Voters { .. })
            });
            self.last(1, &|event| {
                is_here(event)
                    && event
                        .message()
                        .is_some_and(|message| message.outgoing && !message.response)
            });
            if violation.invariant == Invariant::BrokerSession
                && violation.message.contains(&format!("broker {node}"))
            {
                self.last(8, &|event| {
                    event.message().is_some_and(|message| {
                        message.body.field("broker").is_some_and(|id| id == node)
                    })
                });
            }
        }
        let states = self
            .events
            .iter()
            .rev()
            .filter(|event| focus.includes(event))
            .filter_map(|event| match &event.kind {
                Kind::Group(change) => Some(&change.now),
                _ => None,
            });
        for member in states.take(2).flat_map(|group| group.members.values()) {
            for api in [
                "JoinGroup",
                "Heartbeat",
                "ConsumerGroupHeartbeat",
                "StreamsGroupHeartbeat",
            ] {
                self.last(2, &|event| {
                    focus.includes(event)
                        && event.client.as_ref() == Some(&member.client)
                        && event.message().is_some_and(|message| message.api == api)
                });
            }
        }
    }

    /// Selects the faults near the acknowledgement, before each metadata change, and before the violation.
    fn faults(&mut self, acknowledgement: Option<usize>) {
        let events = self.events;
        let clients: BTreeSet<&String> = set_of(
            self.selected
                .iter()
                .filter_map(|index| events.get(*index)?.client.as_ref()),
        );
        let is_fault = |event: &Event| {
            matches!(event.kind, Kind::Fault(_))
                && event.rank() == Rank::Change
                && event
                    .client
                    .as_ref()
                    .is_none_or(|client| clients.contains(client))
        };
        for index in self.selected.clone() {
            if let Some(Kind::Partition(change)) = events.get(index).map(|event| &event.kind) {
                let previous = change.before.iter().flat_map(|before| &before.isr);
                for node in previous.filter(|node| !change.now.isr.contains(node)) {
                    self.before(index, 1, &|event| {
                        is_fault(event) && event.node == Some(*node)
                    });
                }
            }
        }
        if let Some(index) = acknowledgement {
            let Event { at_ns, node, .. } = events[index];
            self.last(usize::MAX, &|event| {
                let Kind::Fault(fault) = &event.kind else {
                    return false;
                };
                let end = event.at_ns.saturating_add(fault.duration_ns().unwrap_or(0));
                is_fault(event) && event.at_ns <= at_ns + NEAR && at_ns <= end.saturating_add(NEAR)
            });
            let is_down = |event: &Event| {
                event.node == node
                    && event.kind
                        == Kind::Process {
                            status: Status::Down,
                        }
            };
            if let Some(stop) = events[index..].iter().position(is_down) {
                self.before(index + stop, 1, &|event| {
                    is_fault(event) && event.node == node
                });
            }
        }
        self.last(6, &is_fault);
        self.last(3, &|event| {
            event.at_ns > 0
                && event.kind
                    == Kind::Process {
                        status: Status::Starting,
                    }
        });
    }
}
