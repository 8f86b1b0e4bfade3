//! Checks a rule whose ids come from the user's list. An id that is listed n times needs n results.

use std::collections::BTreeMap;

use super::finding::{Findings, Occasion};
use super::path::{self, Step};
use super::results::{Results, has_succeeded, last_sends, require_ids, require_single_ids};
use super::{Backlog, Cause, Ending, Evidence, Scope, Workers, workers};
use crate::history::{Entry, Id, Partition};
use crate::report::counted;
use crate::rule::{Rule, Sink};

/// The state of one line of the list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Present,
    Missing,
    /// It has no result, and is not due.
    Late,
    Repeated,
}

pub fn backlog(evidence: &Evidence<'_>) -> Backlog {
    let Some(rule) = rule(evidence) else {
        return Backlog::default();
    };
    let mut missing = 0;
    for sinks in rule.destinations() {
        let Some(lines) = compare(evidence, &Results::of(evidence.history, sinks)) else {
            // The run waits for a reading of the list.
            return Backlog { open: 1, passed: 0 };
        };
        missing += lines
            .iter()
            .filter(|(_, state)| *state == State::Missing)
            .count();
    }
    // Nothing shows that a relay has moved past a row: it may return to it when a lease expires.
    let passed = if is_input_consumed(evidence, rule, Workers::have_settled)
        && rule
            .destinations()
            .all(|sinks| workers::is_drained(evidence, sinks))
    {
        missing
    } else {
        0
    };
    Backlog {
        open: missing - passed,
        passed,
    }
}

pub fn check<'a>(
    evidence: &Evidence<'a>,
    ending: Ending,
    findings: &mut Findings<'a>,
    scope: &mut Scope,
) {
    let Some(rule) = rule(evidence) else { return };
    for sinks in rule.destinations() {
        match check_destination(evidence, rule, sinks, ending, findings) {
            Ok(late) => scope.late_ids = scope.late_ids.max(late),
            Err(reason) => scope.lacking.push(reason),
        }
    }
    scope.lacking.dedup();
}

fn rule<'a>(evidence: &Evidence<'a>) -> Option<&'a Rule> {
    evidence.rule.filter(|rule| rule.matched_inputs().is_none())
}

/// Returns the number of late ids.
fn check_destination<'a>(
    evidence: &Evidence<'a>,
    rule: &Rule,
    sinks: &'a [Sink],
    ending: Ending,
    findings: &mut Findings<'a>,
) -> Result<u64, String> {
    let results = Results::of(evidence.history, sinks);
    let lines = compare(evidence, &results)
        .ok_or("the expected ids could not be read while the application caught up")?;
    let count = |state| lines.iter().filter(|line| line.1 == state).count() as u64;
    let expected = &evidence.history.expected;
    let (due, listed) = (
        expected.due(evidence.cutoff).unwrap_or_default(),
        expected.counts(),
    );
    // An outbox may purge a row that was lost.
    let has_vanished = |(id, count)| listed.get(id) < Some(count) && results.count(*id) < *count;
    if !due.keys().any(|id| listed.contains_key(id)) || due.iter().any(has_vanished) {
        return Err("the list of expected ids is empty, or does not keep its ids; it must also have those that were sent".to_owned());
    }
    require_ids(sinks, results.total)?;
    if results.total > 0 && lines.iter().all(|(entry, _)| results.count(entry.id) == 0) {
        return Err("no result has an expected id; see --match and --id-pattern".to_owned());
    }
    let missing = lines.iter().filter(|(_, state)| *state == State::Missing);
    require_single_ids(evidence.history, sinks, missing.map(|(entry, _)| entry.id))?;
    let is_consumed = is_input_consumed(evidence, rule, Workers::have_passed)
        && workers::is_drained(evidence, sinks);
    let is_final = match ending {
        Ending::CaughtUp | Ending::Stalled => true,
        Ending::Exited => is_consumed || rule.inputs().topics.is_empty(),
        Ending::Slow => false,
    };
    let sent = last_sends(evidence.history, sinks);
    // An id that was never sent gets the time of the one before it in the list.
    let mut sent_at = 0;
    for &(entry, state) in &lines {
        let attempt = sent.get(&entry.id);
        sent_at = attempt.map_or(sent_at, |attempt| attempt.sent_at);
        let cause = match (state, attempt) {
            (State::Repeated, _) if rule.is_exactly_once => Cause::ExpectedRepeated,
            (State::Present | State::Late | State::Repeated, _) => continue,
            (State::Missing, _) if !is_final => continue,
            (State::Missing, Some(_)) if results.count(entry.id) > 0 => Cause::ExpectedNotSent,
            (State::Missing, Some(attempt)) if has_succeeded(attempt) => Cause::OutputLost,
            (State::Missing, Some(_)) => Cause::ExpectedNotStored,
            (State::Missing, None) => Cause::ExpectedNotSent,
        };
        let occasion = match attempt {
            Some(_) if state == State::Repeated => Occasion::After(sent_at),
            Some(attempt) if cause == Cause::OutputLost => {
                Occasion::Exchange(sent_at, attempt.node)
            }
            _ => Occasion::Interrupted(sent_at),
        };
        findings.add_expected(
            cause,
            attempt.map(|attempt| attempt.client),
            &sinks[0],
            entry,
            occasion,
            || {
                let sends = attempt.map(|attempt| path::of_attempt(evidence.history, attempt));
                let results = counted(results.count(entry.id) as u64, "result");
                let end = format!(
                    "the id is expected, and has {results} in {}",
                    sinks[0].describe()
                );
                sends
                    .into_iter()
                    .flatten()
                    .chain([Step::end(end)])
                    .collect()
            },
        );
    }
    match count(State::Missing) {
        missing @ 1.. if !is_final => Err(format!(
            "the application ended before it had reached {}",
            counted(missing, "expected id")
        )),
        _ => Ok(count(State::Late)),
    }
}

/// `None` before the first reading that counts.
fn compare<'a>(evidence: &Evidence<'a>, results: &Results) -> Option<Vec<(&'a Entry, State)>> {
    let expected = &evidence.history.expected;
    let due = expected.due(evidence.cutoff)?;
    let listed = expected.counts();
    let mut seen: BTreeMap<Id, usize> = BTreeMap::new();
    let lines = expected.entries.iter().map(|entry| {
        let occurrence = *seen
            .entry(entry.id)
            .and_modify(|count| *count += 1)
            .or_insert(1);
        let count = results.count(entry.id);
        let state = if count >= listed[&entry.id] + occurrence {
            State::Repeated
        } else if count >= occurrence || results.undecided.contains(&entry.id) {
            State::Present
        } else if due.get(&entry.id) >= Some(&occurrence) {
            State::Missing
        } else {
            State::Late
        };
        (entry, state)
    });
    Some(lines.collect())
}

/// Whether the rule has an input, and the application has committed all of it that is due.
fn is_input_consumed<'a>(
    evidence: &Evidence<'a>,
    rule: &Rule,
    is_done: fn(&Workers<'a>, Partition, i64) -> bool,
) -> bool {
    let workers = Workers::of(evidence);
    let topics = &rule.inputs().topics;
    !topics.is_empty()
        && topics.iter().all(|topic| {
            evidence
                .history
                .logs
                .of_topic(topic)
                .all(|(partition, log)| {
                    log.visible().all(|record| {
                        record.at > evidence.cutoff || is_done(&workers, partition, record.offset)
                    })
                })
        })
}
