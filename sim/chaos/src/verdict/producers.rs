//! Compares the sends of producers with the logs: lost, duplicated, reordered and abandoned records.

use std::collections::BTreeMap;

use trialog_base::collect::set_of;
use trialog_wire::ids::{ProducerId, Uuid};
use trialog_wire::wire::ErrorCode;

use super::cause::Diagnosis;
use super::finding::{Findings, Occasion};
use super::resends::Resends;
use super::sequences::{Resend, Sequences};
use super::{Backlog, Cause, Ending, Evidence, Scope};
use crate::history::{Attempt, History, Log, Outcome, SendNo, Sends};
use crate::report::{counted, seconds};

/// An application may send equal records on purpose, so the checks compare counts: by topic and content.
type Tallies<'a> = BTreeMap<(Uuid, u64), Tally<'a>>;

#[derive(Default)]
struct Tally<'a> {
    /// The sends that are not retries.
    intended: usize,
    /// The log and offset of each stored copy.
    copies: Vec<(&'a Log, i64)>,
    /// The part of the difference that is in a finding already.
    reported: usize,
}

pub fn backlog(evidence: &Evidence<'_>) -> Backlog {
    let History {
        sends,
        clients,
        logs,
        ..
    } = evidence.history;
    let mut backlog = Backlog::default();
    let mut last_acknowledged = BTreeMap::new();
    for (index, attempt) in sends
        .attempts
        .iter()
        .enumerate()
        .filter(|(_, attempt)| logs.exists(attempt.partition))
    {
        match attempt.outcome {
            Outcome::Acknowledged(_) => {
                last_acknowledged.insert((attempt.client, attempt.partition), index);
            }
            Outcome::Pending if attempt.acks != 0 && attempt.sent_at <= evidence.cutoff => {
                backlog.open += attempt.records.len()
            }
            _ => {}
        }
    }
    let resends = Resends::of(evidence.history);
    for send in sends.unrepeated().filter(|send| is_due(evidence, *send)) {
        let attempt = &sends.attempts[send.attempt];
        if !logs.exists(attempt.partition) || resends.has_replaced(send) {
            continue;
        }
        let has_moved_on =
            last_acknowledged.get(&(attempt.client, attempt.partition)) > Some(&send.attempt);
        match has_moved_on || clients[attempt.client].connections == 0 {
            true => backlog.passed += 1,
            false => backlog.open += 1,
        }
    }
    backlog
}

/// Returns the reason for which some sends could not be checked.
pub fn check<'a>(
    evidence: &Evidence<'a>,
    ending: Ending,
    findings: &mut Findings<'a>,
    scope: &mut Scope,
) -> Option<String> {
    let mut tallies = tally(evidence.history);
    let sequences = Sequences::new(evidence.history);
    check_losses(evidence, &sequences, &mut tallies, findings);
    check_duplicates(evidence.history, &sequences, &mut tallies, findings);
    check_order(evidence.history, &sequences, &tallies, findings);
    if ending == Ending::Slow {
        return None;
    }
    scope.has_failed_sends = evidence.cutoff > 0;
    check_abandoned(evidence, &sequences, &tallies, findings, scope)
}

/// Whether the client has had the time to repeat a failed send.
fn is_due(evidence: &Evidence<'_>, send: SendNo) -> bool {
    let History { sends, clients, .. } = evidence.history;
    let first = &sends.attempts[sends.first_send(send).attempt];
    first.sent_at <= evidence.cutoff && !clients[first.client].is_terminated
}

fn content(sends: &Sends, send: SendNo) -> (Uuid, u64) {
    (
        sends.attempts[send.attempt].partition.topic,
        sends.digest(send).content,
    )
}

fn exchange(attempt: &Attempt) -> Occasion {
    Occasion::Exchange(attempt.ended_at, attempt.node)
}

/// Counts the contents of which some send has had no acknowledgement.
fn tally(history: &History) -> Tallies<'_> {
    let sends = &history.sends;
    let plain = || {
        sends
            .iter()
            .filter(|send| !sends.attempts[send.attempt].is_transactional)
    };
    let mut tallies: Tallies<'_> = plain()
        .filter(|send| sends.offset(*send).is_none())
        .map(|send| (content(sends, send), Tally::default()))
        .collect();
    for send in plain().filter(|send| !sends.retries.contains_key(send)) {
        tallies
            .entry(content(sends, send))
            .and_modify(|tally| tally.intended += 1);
    }
    for (partition, log) in history.logs.iter() {
        for record in log
            .visible()
            .filter(|record| record.transaction().is_none())
        {
            tallies
                .entry((partition.topic, record.digest.content))
                .and_modify(|tally| tally.copies.push((log, record.offset)));
        }
    }
    tallies
}

impl Tally<'_> {
    /// Accounts for one missing copy, if any is left.
    fn take_missing(&mut self) -> bool {
        let is_missing = self.copies.len() + self.reported < self.intended;
        self.reported += usize::from(is_missing);
        is_missing
    }
}

fn check_losses<'a>(
    evidence: &Evidence<'a>,
    sequences: &Sequences<'_>,
    tallies: &mut Tallies<'a>,
    findings: &mut Findings<'a>,
) {
    let history = evidence.history;
    let sends = &history.sends;
    for send in sends.iter() {
        let (attempt, offset) = (&sends.attempts[send.attempt], sends.offset(send));
        let Some(log) = history.logs.get(attempt.partition) else {
            continue;
        };
        // An offset below the end without a record was deleted before it could be copied.
        let is_replaced = |offset| {
            log.get(offset).map_or(offset >= log.end, |stored| {
                stored.digest != *sends.digest(send)
            })
        };
        if attempt.acks != 0 && !offset.is_some_and(is_replaced) {
            continue;
        }
        // An earlier attempt may have stored the record.
        if tallies
            .get_mut(&content(sends, send))
            .is_none_or(Tally::take_missing)
        {
            let diagnosis = match attempt.acks {
                0 => Cause::AcksZero.into(),
                1 => Cause::AcksOne.into(),
                _ => offset
                    .and_then(|offset| sequences.explain_loss(send, log.get(offset)?))
                    .or_else(|| unsafe_setting(log))
                    .unwrap_or(Cause::UnexplainedLoss.into()),
            };
            findings.add_send(diagnosis, send, log, offset, exchange(attempt));
        }
    }
}

/// The settings by which a topic may lose committed records.
fn unsafe_setting(log: &Log) -> Option<Diagnosis> {
    let settings = match (log.had_unclean_elections, log.had_relaxed_flush) {
        (true, true) => "unclean elections and relaxed flushing",
        (true, false) => "unclean elections",
        (false, true) => "relaxed flushing",
        (false, false) => return None,
    };
    Some(Cause::TopicSettings.because(format!("The topic had {settings}.")))
}

fn check_duplicates<'a>(
    history: &'a History,
    sequences: &Sequences<'_>,
    tallies: &mut Tallies<'a>,
    findings: &mut Findings<'a>,
) {
    let sends = &history.sends;
    let last_retries =
        BTreeMap::from_iter(sends.retries.iter().map(|(retry, first)| (*first, *retry)));
    for first in sends.retries.values() {
        let attempt = &sends.attempts[first.attempt];
        if let Some(tally) = tallies.get_mut(&content(sends, *first))
            && let Some(&(log, offset)) = tally.copies.get(tally.intended + tally.reported)
        {
            tally.reported += 1;
            let diagnosis = if attempt.producer == ProducerId::NONE {
                Cause::RetryWithoutIdempotence.into()
            } else {
                let (resend, evidence) = sequences.explain_resend(*first, last_retries[first]);
                let cause = match resend {
                    Resend::Unchanged => Cause::ForgottenProducer,
                    Resend::Renumbered => Cause::RenumberedRetry,
                    Resend::NewEpoch => Cause::RetryInNewEpoch,
                    Resend::ByApplication => Cause::ResendAfterTimeout,
                    Resend::Unknown => Cause::UnexplainedResend,
                };
                cause.because(evidence)
            };
            findings.add_send(diagnosis, *first, log, Some(offset), exchange(attempt));
        }
    }
}

fn check_order<'a>(
    history: &'a History,
    sequences: &Sequences<'_>,
    tallies: &Tallies<'a>,
    findings: &mut Findings<'a>,
) {
    let sends = &history.sends;
    let stream = |send: SendNo| {
        (
            sends.attempts[send.attempt].client,
            sends.attempts[send.attempt].partition,
            sends.digest(send).key,
        )
    };
    let retried = set_of(sends.retries.keys().copied().map(stream));
    let stored = sends
        .iter()
        .filter(|send| retried.contains(&stream(*send)))
        .filter_map(|send| {
            let log = history.logs.get(sends.attempts[send.attempt].partition)?;
            let record = log
                .get(sends.offset(send)?)
                .filter(|record| record.digest == *sends.digest(send))?;
            Some((record.offset, send, log))
        });
    let mut stored = Vec::from_iter(stored);
    stored.sort_by_key(|(offset, ..)| *offset);
    let mut latest = BTreeMap::new();
    for (offset, send, log) in stored {
        let first = sends.first_send(send);
        let latest = latest.entry(stream(send)).or_insert(first);
        *latest = first.max(*latest);
        let attempt = &sends.attempts[first.attempt];
        // Sequence numbers keep the application's order, even where a batch first appears on the wire after its successor.
        let is_sequenced =
            attempt.producer != ProducerId::NONE && sends.digest(first) == sends.digest(send);
        let is_only_copy = || {
            tallies
                .get(&content(sends, send))
                .is_some_and(|tally| tally.copies.len() == 1)
        };
        if first < *latest
            && first != send
            && stream(first) == stream(send)
            && !is_sequenced
            && is_only_copy()
        {
            let diagnosis = if attempt.producer == ProducerId::NONE {
                Cause::OvertakenRetry.into()
            } else {
                let (resend, evidence) = sequences.explain_resend(first, send);
                let cause = match resend {
                    Resend::Renumbered | Resend::NewEpoch => Cause::RenumberedOvertakenRetry,
                    Resend::ByApplication => Cause::OvertakenResend,
                    Resend::Unchanged | Resend::Unknown => Cause::UnexplainedOrder,
                };
                cause.because(evidence)
            };
            findings.add_send(diagnosis, first, log, Some(offset), exchange(attempt));
        }
    }
}

fn check_abandoned<'a>(
    evidence: &Evidence<'a>,
    sequences: &Sequences<'_>,
    tallies: &Tallies<'a>,
    findings: &mut Findings<'a>,
    scope: &mut Scope,
) -> Option<String> {
    let resends = Resends::of(evidence.history);
    let History { sends, logs, .. } = evidence.history;
    let mut undecided = 0;
    let mut diagnoses = BTreeMap::new();
    // The application may process its input again, with another result. The rule decides whether that is enough.
    let is_output = |log: &Log| {
        evidence
            .rule
            .is_some_and(|rule| rule.has_output(&log.topic))
    };
    for send in sends.unrepeated().filter(|send| is_due(evidence, *send)) {
        let attempt = &sends.attempts[send.attempt];
        // Another producer, such as a replacement of the failed one, may have written the record.
        let is_absent = tallies
            .get(&content(sends, send))
            .is_some_and(|tally| tally.copies.is_empty());
        if is_absent
            && let Some(log) = logs.get(attempt.partition)
            && !is_output(log)
        {
            if resends.has_replaced(send) {
                scope.resends_with_other_headers += u64::from(!resends.has_id(send));
                continue;
            }
            if !logs.allowed_retry(attempt.partition, attempt.ended_at) {
                undecided += u64::from(!has_failed_by_deletion(attempt, log));
                continue;
            }
            let (diagnosis, occasion) = if attempt.is_invalid() {
                (
                    Cause::InvalidRecord.into(),
                    Occasion::Habit(attempt.ended_at),
                )
            } else {
                let diagnosis = diagnoses.entry(send.attempt).or_insert_with(|| {
                    sequences
                        .explain_rejection(send.attempt)
                        .unwrap_or_else(|| last_failure(attempt))
                });
                (diagnosis.clone(), exchange(attempt))
            };
            findings.add_send(diagnosis, send, log, None, occasion);
        }
    }
    (undecided > 0).then(|| format!("{} had failed, and got no retry before the topic was deleted; check the result of every send, or delete it later", counted(undecided, "record")))
}

fn has_failed_by_deletion(attempt: &Attempt, log: &Log) -> bool {
    log.deleted_at.is_some_and(|at| at <= attempt.ended_at)
        || matches!(
            attempt.outcome,
            Outcome::Rejected(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC_ID)
        )
}

fn last_failure(attempt: &Attempt) -> Diagnosis {
    let failure = match attempt.outcome {
        Outcome::Rejected(code) => code.to_string(),
        _ => "a closed connection".to_owned(),
    };
    Cause::NoRetry.because(format!(
        "The last attempt ended with {failure} at {}.",
        seconds(attempt.ended_at)
    ))
}
