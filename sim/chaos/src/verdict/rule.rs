//! Checks a rule on an input topic, and derives the cause of each missing or repeated result from the wire.

use std::collections::BTreeMap;

use trialog_core::collect::set_of;

use super::cause::Diagnosis;
use super::drops::dropped_record;
use super::finding::{Findings, Occasion};
use super::results::{Results, has_succeeded, last_sends, require_ids};
use super::{Backlog, Cause, Ending, Evidence, Workers};
use crate::history::{
    ClientNo, CommitKind, Delivery, Id, Label, Log, Partition, ShareState, Stored,
};
use crate::rule::{Rule, Sink};

#[derive(Clone, Copy)]
struct Input<'a> {
    partition: Partition,
    log: &'a Log,
    record: &'a Stored,
    /// No result has its id.
    is_unmatched: bool,
}

/// The inputs and the results of a rule. An id that the input has n times needs n results.
#[derive(Default)]
struct Comparison<'a> {
    /// The due inputs without a result.
    missing: Vec<Input<'a>>,
    repeated: Vec<Input<'a>>,
    inputs: usize,
    inputs_without_id: usize,
    droppable: usize,
    results: usize,
    matched: usize,
}

/// The evidence on the wire about one input record.
#[derive(Default)]
struct Trail {
    /// The receiver and time of its first and last delivery.
    deliveries: Option<[(ClientNo, u64); 2]>,
    is_redelivered: bool,
    share_state: Option<ShareState>,
}

pub fn backlog(evidence: &Evidence<'_>) -> Backlog {
    let Some((rule, topic)) = rule(evidence) else {
        return Backlog::default();
    };
    let workers = Workers::of(evidence);
    let missing = rule
        .destinations()
        .flat_map(|sinks| compare(evidence, topic, sinks, |_| true).missing);
    let missing = Vec::from_iter(missing.filter(|input| !input.log.is_deleted()));
    let passed = missing
        .iter()
        .filter(|input| workers.have_settled(input.partition, input.record.offset))
        .count();
    Backlog {
        open: missing.len() - passed,
        passed,
    }
}

/// Returns the reasons for which the rule, or a part of the input, was not tested.
pub fn check<'a>(
    evidence: &Evidence<'a>,
    ending: Ending,
    findings: &mut Findings<'a>,
) -> Vec<String> {
    let Some((rule, topic)) = rule(evidence) else {
        return Vec::new();
    };
    let lacking = rule.destinations().filter_map(|sinks| {
        check_destination(evidence, rule, topic, sinks, ending, findings).err()
    });
    Vec::from_iter(set_of(lacking))
}

/// The rule and its input.
fn rule<'a>(evidence: &Evidence<'a>) -> Option<(&'a Rule, &'a str)> {
    evidence.rule.zip(evidence.rule?.matched_input())
}

fn check_destination<'a>(
    evidence: &Evidence<'a>,
    rule: &Rule,
    topic: &str,
    sinks: &[Sink],
    ending: Ending,
    findings: &mut Findings<'a>,
) -> Result<(), String> {
    let history = evidence.history;
    let workers = Workers::of(evidence);
    let comparison = compare(evidence, topic, sinks, |input| {
        Trail::of(evidence, &workers, input).deliveries.is_some()
    });
    match comparison {
        Comparison { inputs: 0, .. } => {
            return Err(format!(
                "{topic} has no records; --feed writes some once the application fetches from it"
            ));
        }
        Comparison {
            inputs_without_id: count @ 1..,
            ..
        } => {
            return Err(format!(
                "{count} records of {topic} lack the field to match by; see --match and --id-pattern"
            ));
        }
        Comparison {
            results: 1..,
            matched: 0,
            ..
        } => return Err("no result has the id of an input record; see --match, --id-pattern and --expected-command".to_owned()),
        Comparison {
            inputs,
            droppable,
            results,
            ..
        } if droppable == inputs && (results == 0 || !rule.is_exactly_once) => {
            return Err(format!("--may-drop matches every record of {topic}"));
        }
        _ => require_ids(sinks, comparison.results)?,
}
    let sent = last_sends(history, sinks);
    let last_send = |input: &Input<'_>| sent.get(&input.record.digest.id?).copied();
    let is_transactional = |input: &Input<'_>| Some(last_send(input)?.is_transactional);
    let missing = set_of(
        comparison
            .missing
            .iter()
            .map(|input| (input.partition, input.record.offset)),
    );
    let dropped = dropped_record(history, &workers, &missing, &sent);
    let mut unfinished = 0;
    for input in &comparison.missing {
        let trail = Trail::of(evidence, &workers, input);
        let is_passed = workers.have_passed(input.partition, input.record.offset);
        let cause = match (trail.share_state, is_transactional(input)) {
            _ if !is_passed && (ending != Ending::Stalled || input.log.is_deleted()) => {
                unfinished += 1;
                continue;
            }
            // A repeated id may have been sent for another input record.
            (None, Some(false))
                if input.is_unmatched && last_send(input).is_some_and(has_succeeded) =>
            {
                Cause::OutputLost
            }
            (None, None) if trail.deliveries.is_some() && dropped.is_some() => Cause::DroppedRecord,
            _ if !is_passed => Cause::NotProcessed,
            _ if trail.deliveries.is_none() => Cause::NeverDelivered,
            (Some(ShareState::Exhausted), _) => Cause::DeliveryLimit,
            (Some(_), _) => Cause::AcknowledgeBeforeProcessing,
            (None, Some(true)) => Cause::NoRewindAfterAbort,
            (None, Some(false)) => Cause::OutputNotStored,
            (None, None) => Cause::CommitBeforeProcessing,
        };
        let diagnosis = Diagnosis {
            cause,
            evidence: dropped.clone().filter(|_| cause == Cause::DroppedRecord),
        };
        report(
            findings,
            &workers,
            diagnosis,
            input,
            trail.deliveries.map(|[_, last]| last),
        );
    }
    for input in comparison.repeated.iter().filter(|_| rule.is_exactly_once) {
        let trail = Trail::of(evidence, &workers, input);
        let commits = set_of(
            workers
                .groups(input.partition)
                .flat_map(|(_, group)| &group.commit_kinds),
        );
        let cause = match is_transactional(input) {
            None => Cause::ExternalEffect,
            Some(false) if !trail.is_redelivered => Cause::OutputWrittenTwice,
            Some(_) if trail.share_state.is_some() => Cause::ExternalEffect,
            Some(false) => Cause::ReprocessedWithoutTransaction,
            Some(true) if commits.contains(&CommitKind::Unfenced) => Cause::UnfencedZombie,
            Some(true) if commits.contains(&CommitKind::Transactional) => {
                Cause::RepeatedTransaction
            }
            Some(true) => Cause::OffsetsOutsideTransaction,
        };
        report(
            findings,
            &workers,
            cause.into(),
            input,
            trail.deliveries.map(|[first, _]| first),
        );
    }
    match unfinished {
        0 => Ok(()),
        _ => Err(format!(
            "the application ended before it had consumed {unfinished} records of {topic}"
        )),
    }
}

fn report<'a>(
    findings: &mut Findings<'a>,
    workers: &Workers<'_>,
    mut diagnosis: Diagnosis,
    input: &Input<'a>,
    delivery: Option<(ClientNo, u64)>,
) {
    let occasion = delivery.map_or(Occasion::After(input.record.at), |(_, at)| {
        Occasion::Interrupted(at)
    });
    let groups = Vec::from_iter(
        workers
            .groups(input.partition)
            .map(|(name, _)| name.as_str()),
    );
    let mut client = delivery.map(|(client, _)| client);
    if groups.len() > 1 {
        client = None;
        diagnosis.evidence = Some(format!(
            "The groups {} read it, and the wire does not show which of them owes the result.",
            groups.join(" and ")
        ));
    } else if let [group] = groups[..]
        && workers.observers().next().is_some()
    {
        diagnosis.evidence.get_or_insert_with(|| {
            format!("The group {group} committed it. The other groups never commit.")
        });
    }
    findings.add(
        diagnosis,
        client,
        input.log,
        Some(input.record.offset),
        occasion,
    );
}

/// Among inputs with the same id, the results belong first to those that were delivered.
fn compare<'a>(
    evidence: &Evidence<'a>,
    topic: &str,
    sinks: &[Sink],
    is_delivered: impl Fn(&Input<'_>) -> bool,
) -> Comparison<'a> {
    let (history, mut comparison) = (evidence.history, Comparison::default());
    let results = Results::of(history, sinks);
    comparison.results = results.total;
    let mut inputs: BTreeMap<Id, Vec<Input<'a>>> = BTreeMap::new();
    for (partition, log) in history.logs.of_topic(topic) {
        for record in log.visible() {
            comparison.inputs += 1;
            comparison.droppable += usize::from(record.label == Label::Droppable);
            match record.digest.id {
                Some(id) => inputs.entry(id).or_default().push(Input {
                    partition,
                    log,
                    record,
                    is_unmatched: results.count(id) == 0,
                }),
                None if record.label == Label::Droppable => {}
                None => comparison.inputs_without_id += 1,
            }
        }
    }
    for (id, mut inputs) in inputs {
        let count = results.count(id);
        if (1..inputs.len()).contains(&count) {
            inputs.sort_by_cached_key(|input| !is_delivered(input));
        }
        comparison.matched += count;
        comparison
            .repeated
            .extend(inputs.iter().take(count.saturating_sub(inputs.len())));
        comparison.missing.extend(
            inputs
                .into_iter()
                .filter(|input| input.record.at <= evidence.cutoff)
                .filter(|input| {
                    input.record.label != Label::Droppable && !results.undecided.contains(&id)
                })
                .skip(count),
        );
    }
    comparison
}

impl Trail {
    fn of(evidence: &Evidence<'_>, workers: &Workers<'_>, input: &Input<'_>) -> Trail {
        let history = evidence.history;
        let offset = input.record.offset;
        let shares = history.shares.partitions.get(&input.partition);
        if let Some(record) =
            shares.and_then(|groups| groups.values().find_map(|records| records.get(&offset)))
        {
            return Trail {
                deliveries: Some(
                    [record.first_delivered_at, record.at].map(|at| (record.client, at)),
                ),
                is_redelivered: record.deliveries > 1,
                share_state: Some(record.state),
            };
        }
        let reads = history.reads.partitions.get(&input.partition);
        let readers = workers.readers(input.partition);
        // Without a group, only its time shows a client that reads the topic back at the end.
        let is_of_worker = |delivery: &&Delivery| match &readers {
            Some(readers) => readers.contains(&delivery.client),
            None => delivery.at <= evidence.now,
        };
        let mut deliveries = reads
            .into_iter()
            .flat_map(|reads| reads.deliveries_of(offset))
            .filter(is_of_worker)
            .map(|delivery| (delivery.client, delivery.at));
        let (first, last) = (deliveries.next(), deliveries.next_back());
        Trail {
            deliveries: first.map(|first| [first, last.unwrap_or(first)]),
            is_redelivered: last.is_some(),
            share_state: None,
        }
    }
}
