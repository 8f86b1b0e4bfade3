//! Selects the history of the transactions that a violation concerns: from their beginning to their markers.

use std::collections::BTreeSet;

use trialog_sim_base::{Invariant, Violation};

use super::{Selection, is_stop};
use crate::clues::numbers_after;
use crate::event::{Event, Kind};
use crate::transaction_event::{Batch, Step};

/// A longer history keeps half this number of events at each end.
const HISTORY_MAX: usize = 28;

/// The invariants that a transaction's history can explain. A lost or diverging record needs that of its replicas, even in a transaction.
const TRANSACTIONAL: [Invariant; 6] = [
    Invariant::Atomicity,
    Invariant::TransactionModel,
    Invariant::ExactlyOnce,
    Invariant::Progress,
    Invariant::Fencing,
    Invariant::Protocol,
];

impl Selection<'_> {
    /// Selects the transactions that `violation` names by their number, an offset or their transactional id. Returns their first event.
    pub(super) fn named_transactions(&mut self, violation: &Violation) -> Option<usize> {
        if !TRANSACTIONAL.contains(&violation.invariant) {
            return None;
        }
        let (focus, events, message) = (self.focus, self.events, &violation.message);
        let batches = |matches: &dyn Fn(&Event, &Batch) -> bool| {
            Vec::from_iter((0..events.len()).filter(|index| {
                matches!(&events[*index].kind, Kind::Batch(batch) if matches(&events[*index], batch))
            }))
        };
        let mut named: Vec<Vec<usize>> = numbers_after(message, "transaction")
            .into_iter()
            .map(|number| batches(&|_, batch| batch.transaction.map(i64::from) == Some(number)))
            .collect();
        // The offset in a violation of a group is a committed one, and not one of the group's log.
        if named.is_empty() && focus.group.is_none() {
            for offset in numbers_after(message, "offset") {
                let covering = batches(&|event, batch| {
                    event.concerns(&focus.partition)
                        && (batch.offsets[0]..=batch.offsets[1]).contains(&offset)
                });
                named.push(Vec::from_iter(covering.last().copied()));
            }
        }
        named.retain(|batches| !batches.is_empty());
        if named.is_empty() {
            let last = events.iter().rposition(|event| {
                focus.transactional_id.is_some() && event.transactional_id == focus.transactional_id
            })?;
            // A failed request often follows from how the previous transaction has ended.
            let previous = events[..last].iter().rposition(|event| {
                event.transactional_id == focus.transactional_id
                    && step(event).is_some_and(|step| {
                        matches!(step, Step::PrepareCommit | Step::PrepareAbort)
                    })
            });
            named.push(previous.into_iter().chain([last]).collect());
        }
        let starts = named.iter().filter_map(|anchors| self.history(anchors));
        starts.min()
    }

    /// Keeps the first and last metadata changes of the affected log. A transaction that hangs sees many, which explain nothing.
    pub(super) fn thin_elections(&mut self) {
        let changes = Vec::from_iter(self.selected.iter().copied().filter(|index| {
            self.events.get(*index).is_some_and(|event| {
                matches!(event.kind, Kind::Partition(_)) && event.concerns(&self.focus.partition)
            })
        }));
        for index in changes.iter().skip(4).rev().skip(2) {
            self.selected.remove(index);
        }
    }

    /// Selects the last transaction in the affected partition or group.
    pub(super) fn last_transaction(&mut self) {
        let focus = self.focus;
        let last = self.events.iter().rposition(|event| match &event.kind {
            Kind::Batch(_) => focus.includes(event),
            Kind::Message(message) => message.api == "TxnOffsetCommit" && focus.includes(event),
            _ => false,
        });
        self.history(last.as_slice());
    }

    /// Selects the events of a transactional id around `anchors`, which are in order. Returns the first.
    fn history(&mut self, anchors: &[usize]) -> Option<usize> {
        let events = self.events;
        let (first, last) = (*anchors.first()?, *anchors.last()?);
        let id = events[first].transactional_id.as_ref()?;
        let has_id = |event: &Event| event.transactional_id.as_ref() == Some(id);
        let is_begin = |event: &Event| has_id(event) && step(event) == Some(Step::Begin);
        let start = events[..=first].iter().rposition(is_begin).unwrap_or(first);
        // The coordinator may see several transactions where the producer sees one, so only the producer's next one ends the history.
        let current = events[start..=last]
            .iter()
            .rev()
            .filter(|event| has_id(event))
            .find_map(number);
        let next = self.after(last, &|event| {
            has_id(event) && number(event).is_some_and(|number| Some(number) != current)
        });
        let mut seen = BTreeSet::new();
        let mut history = Vec::from_iter(
            (start..next.unwrap_or(events.len()))
                .filter(|index| has_id(&events[*index]) && is_step(&events[*index], &mut seen)),
        );
        // These steps prepare the next transaction.
        while next.is_some()
            && history
                .pop_if(|index| {
                    *index > last
                        && matches!(
                            step(&events[*index]),
                            Some(Step::Begin | Step::AddPartitions)
                        )
                })
                .is_some()
        {}
        if history.len() > HISTORY_MAX {
            history.drain(HISTORY_MAX / 2..history.len() - HISTORY_MAX / 2);
        }
        let end = history.last().copied().unwrap_or(last);
        self.selected.extend(history);
        for &anchor in anchors {
            let Event {
                kind, partition, ..
            } = &events[anchor];
            if let Kind::Batch(Batch {
                marker: None,
                offsets,
                ..
            }) = kind
            {
                // This marker decides what consumers see, whichever transaction it was meant for.
                let marker = self.after(anchor, &|event| {
                    has_id(event)
                        && event.partition == *partition
                        && matches!(&event.kind, Kind::Batch(batch) if batch.marker.is_some())
                });
                self.selected.extend(marker);
                if partition.as_ref() == Some(&self.focus.partition) {
                    self.last(1, &|event| {
                        let returned = event
                            .message()
                            .filter(|message| message.api == "Fetch")
                            .and_then(|message| message.body.offsets);
                        event.client.is_some()
                            && event.partition == *partition
                            && returned.is_some_and(|[from, to]| (from..=to).contains(&offsets[0]))
                    });
                }
            }
        }
        // A new leader of the coordinator's partition has to continue the transaction.
        let coordinator = events[start..]
            .iter()
            .find(|event| has_id(event) && step(event).is_some());
        let is_complete = events[last..=end.max(last)].iter().any(|event| {
            has_id(event)
                && matches!(
                    step(event),
                    Some(Step::CompleteCommit | Step::CompleteAbort)
                )
        });
        let until = if is_complete { end } else { events.len() };
        let failovers = (start..until).filter(|index| {
            let event = &events[*index];
            coordinator.is_some_and(|coordinator| coordinator.partition == event.partition)
                && matches!(&event.kind, Kind::Partition(change) if change.now.is_election(change.before.as_ref()))
        });
        self.selected.extend(failovers.take(2));
        let stop = self.after(start, &|event| {
            is_stop(event) && coordinator.is_some_and(|coordinator| coordinator.node == event.node)
        });
        self.selected.extend(stop.filter(|stop| *stop < until));
        Some(start)
    }
}

fn step(event: &Event) -> Option<Step> {
    match &event.kind {
        Kind::Transaction(transaction) => Some(transaction.step),
        _ => None,
    }
}

fn number(event: &Event) -> Option<u32> {
    match &event.kind {
        Kind::Batch(batch) => batch.transaction,
        _ => None,
    }
}

/// Whether an event advances its transaction, or is an error that is not in `seen` yet. Other messages repeat what leaders write.
fn is_step<'a>(event: &'a Event, seen: &mut BTreeSet<(&'static str, &'a Option<String>)>) -> bool {
    let Some(message) = event.message() else {
        return true;
    };
    match (message.api, message.response) {
        (api, true) if !message.body.is_ok() => seen.insert((api, &message.body.result)),
        ("EndTxn" | "InitProducerId" | "TxnOffsetCommit", true) => true,
        // Retries repeat the request.
        ("EndTxn", false) => seen.insert(("EndTxn", &event.client)),
        _ => false,
    }
}
