//! Finds the calls and marks that belong to a record, and the faults that have met them.
//!
//! A call belongs to a record if a process that has received the record makes it, and it has the
//! record's id in its plaintext. If no call has the id, those right after the delivery stand in.

use trialog_sim_base::clock::SECOND;

use super::Evidence;
use super::finding::Occasion;
use super::path::{Step, Trail};
use crate::faults::{CallFault, Injected, Kind};
use crate::history::{Call, CallOutcome, History, Located};

/// A call with the id is looked for this long after the delivery.
const ID_TIME: u64 = 60 * SECOND;
/// Any other call or fault counts only this long after it.
const NEARBY_TIME: u64 = 5 * SECOND;
/// A path shows so many calls that have the id, or so many that follow the delivery.
const CALLS_MAX: usize = 3;

/// A call, and whether it has the record's id.
type Found<'a> = (&'a Call, bool);

/// The steps of a record's path that are calls and marks.
pub fn steps(history: &History, located: Located<'_>, trail: &Trail) -> Vec<Step> {
    let calls = of_record(history, located, trail);
    let is_identified = calls.iter().any(|(_, has_id)| *has_id);
    let steps = calls.into_iter().map(|(call, has_id)| {
        let caller = match call.process.filter(|_| history.clients.has_instances) {
            Some(process) => format!("instance {}", process.instance),
            None => "the application".to_owned(),
        };
        let (details, id) = (call.describe(), if has_id { " with its id" } else { "" });
        let outcome = call.describe_outcome();
        let (kind, text) = match &call.dependency {
            Some(name) => ("call", format!("called {name}{id} ({details}): {outcome}")),
            None => ("mark", format!("printed a mark{id} ({details})")),
        };
        Step {
            fault_at: call.fault_at.filter(|_| is_identified),
            ..Step::new(kind, call.at, format!("{caller} {text}"))
        }
    });
    steps.collect()
}

/// The fault after which a process that had the record repeated a call that the service had handled.
pub fn retry(evidence: &Evidence<'_>, located: Located<'_>, trail: &Trail) -> Option<Occasion> {
    let [(_, received_at), _] = trail.deliveries?;
    evidence
        .faults
        .iter()
        .find(|fault| fault.is_of_dependency())?;
    let calls = of_record(evidence.history, located, trail);
    calls.iter().enumerate().find_map(|(index, (call, _))| {
        let fault = fault_at(evidence, call).filter(|_| call.outcome != CallOutcome::Dropped)?;
        // After a second delivery, only the id distinguishes a retry from the work on that delivery.
        let is_retry = |(later, has_id): &Found<'_>| {
            later.process == call.process && (*has_id || trail.count < 2)
        };
        let is_retried = calls[index + 1..].iter().any(is_retry);
        is_retried.then_some(Occasion::InterruptedBy(received_at, fault))
    })
}

/// The fault that kept the record's last receiver from a dependency.
pub fn failure(evidence: &Evidence<'_>, located: Located<'_>, trail: &Trail) -> Option<Occasion> {
    let [_, (_, received_at)] = trail.deliveries?;
    // A refused connection makes no call.
    let outage = Kind::Dependency(CallFault::Outage).name();
    let mut faults = evidence.faults.iter();
    let during_outage = faults.position(|fault| {
        fault.kind == outage && (fault.at_ns..fault.end()).contains(&received_at)
    });
    let fault = during_outage.or_else(|| {
        let mut calls = of_record(evidence.history, located, trail).into_iter();
        calls.find_map(|(call, _)| fault_at(evidence, call))
    })?;
    Some(Occasion::InterruptedBy(received_at, fault))
}

/// Whether a call for the record has reached its service only after this pause.
pub fn is_delayed_by(
    history: &History,
    located: Located<'_>,
    trail: &Trail,
    pause: &Injected,
) -> bool {
    of_record(history, located, trail).iter().any(|(call, _)| {
        call.fault_at == Some(pause.at_ns)
            && matches!(call.outcome, CallOutcome::Replied(at) if at > pause.at_ns)
    })
}

/// The index of the fault of a dependency that has met this call.
fn fault_at(evidence: &Evidence<'_>, call: &Call) -> Option<usize> {
    let mut faults = evidence.faults.iter();
    faults.position(|fault| Some(fault.at_ns) == call.fault_at && fault.is_of_dependency())
}

/// The calls of the first and the last process that have received the record.
fn of_record<'a>(history: &'a History, located: Located<'_>, trail: &Trail) -> Vec<Found<'a>> {
    let receipts = trail.deliveries.into_iter().flatten();
    let mut receipts =
        Vec::from_iter(receipts.map(|(client, at)| (history.clients[client].process, at)));
    receipts.dedup_by_key(|(process, _)| *process);
    let id = located.record.digest.id;
    let has_id = |call: &Call| id.is_some_and(|id| call.ids.contains(&id));
    let mut found = Vec::new();
    for (process, at) in receipts {
        let calls = history.calls.since(at);
        let calls = calls.take_while(|call| call.at <= at + ID_TIME);
        let calls = Vec::from_iter(calls.filter(|call| call.process == process));
        let mut shown = indexes_with_id(&calls, has_id);
        if shown.is_empty() {
            shown = nearby_indexes(&calls, at);
        }
        shown.sort_unstable();
        shown.dedup();
        found.extend(
            shown
                .into_iter()
                .map(|index| (calls[index], has_id(calls[index]))),
        );
    }
    found
}

/// Each call with the id, and the end of its transaction.
fn indexes_with_id(calls: &[&Call], has_id: impl Fn(&Call) -> bool) -> Vec<usize> {
    let with_id = (0..calls.len()).filter(|index| has_id(calls[*index]));
    let with_ends = with_id.take(CALLS_MAX).flat_map(|index| {
        let end = (index + 1..calls.len()).take(CALLS_MAX).find(|later| {
            let call = calls[*later];
            let has_fault = call.fault_at.is_some() && *later == index + 1;
            call.dependency == calls[index].dependency
                && (matches!(call.label(), Some("COMMIT" | "ROLLBACK"))
                    || has_fault && call.ids.is_empty())
        });
        [index].into_iter().chain(end)
    });
    with_ends.collect()
}

/// The first calls after the delivery at `at`, and the first that has met a fault with the one after it.
fn nearby_indexes(calls: &[&Call], at: u64) -> Vec<usize> {
    let nearby = calls.partition_point(|call| call.at <= at + NEARBY_TIME);
    let hit = calls[..nearby]
        .iter()
        .position(|call| call.fault_at.is_some());
    let at_fault = hit
        .into_iter()
        .flat_map(|hit| hit..calls.len().min(hit + 2));
    (0..nearby.min(CALLS_MAX)).chain(at_fault).collect()
}
