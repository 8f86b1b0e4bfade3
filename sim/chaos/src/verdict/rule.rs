//! Checks the user's rule, and derives the cause of each missing or repeated result from the wire.

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::collect::set_of;

use super::finding::{Findings, Occasion};
use super::{Backlog, Cause, Ending, Evidence};
use crate::history::{
    ClientNo, CommitKind, History, Id, Label, Log, Partition, ShareState, Stored,
};
use crate::rule::{Rule, Sink};

#[derive(Clone, Copy)]
struct Input<'a> {
    partition: Partition,
    log: &'a Log,
    record: &'a Stored,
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
    let Some(rule) = evidence.rule else {
        return Backlog::default();
    };
    let missing = rule
        .destinations()
        .flat_map(|sinks| compare(evidence, rule, sinks).missing);
    let missing = Vec::from_iter(missing.filter(|input| !input.log.is_deleted()));
    let passed = missing
        .iter()
        .filter(|input| is_passed(evidence.history, input))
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
    let Some(rule) = evidence.rule else {
        return Vec::new();
    };
    let lacking = rule
        .destinations()
        .filter_map(|sinks| check_destination(evidence, rule, sinks, ending, findings).err());
    Vec::from_iter(set_of(lacking))
}

fn check_destination<'a>(
    evidence: &Evidence<'a>,
    rule: &Rule,
    sinks: &[Sink],
    ending: Ending,
    findings: &mut Findings<'a>,
) -> Result<(), String> {
    let (history, comparison) = (evidence.history, compare(evidence, rule, sinks));
    match comparison {
        Comparison { inputs: 0, .. } => {
            return Err(format!(
                "{} has no records; --feed writes some once the application fetches from it",
                rule.input
            ));
        }
        Comparison {
            inputs_without_id: count @ 1..,
            ..
        } => {
            return Err(format!(
                "{count} records of {} lack the field to match by; see --match",
                rule.input
            ));
        }
        Comparison {
            results: 1..,
            matched: 0,
            ..
        } => return Err("no result has the id of an input record; see --match".to_owned()),
        Comparison { results: 0, .. } if sinks == [Sink::Command] => {
            return Err("--processed-command printed no id".to_owned());
        }
        Comparison {
            inputs,
            droppable,
            results,
            ..
        } if droppable == inputs && (results == 0 || !rule.is_exactly_once) => {
            return Err(format!("--may-drop matches every record of {}", rule.input));
        }
        Comparison { results: 0, .. } if sinks == [Sink::File] => {
            return Err(
                "the file of processed ids is missing or empty; see --processed".to_owned(),
            );
        }
        _ => {}
    }
    let sent = sent_outputs(history, sinks);
    let is_transactional = |input: &Input<'_>| sent.get(&input.record.digest.id?).copied();
    let mut unfinished = 0;
    for input in &comparison.missing {
        let (trail, is_passed) = (Trail::of(history, input), is_passed(history, input));
        let cause = match (trail.share_state, is_transactional(input)) {
            _ if !is_passed && (ending != Ending::Stalled || input.log.is_deleted()) => {
                unfinished += 1;
                continue;
            }
            _ if !is_passed => Cause::NotProcessed,
            _ if trail.deliveries.is_none() => Cause::NeverDelivered,
            (Some(ShareState::Exhausted), _) => Cause::DeliveryLimit,
            (Some(_), _) => Cause::AcknowledgeBeforeProcessing,
            (None, Some(true)) => Cause::NoRewindAfterAbort,
            (None, Some(false)) => Cause::OutputNotStored,
            (None, None) => Cause::CommitBeforeProcessing,
        };
        report(
            findings,
            cause,
            input,
            trail.deliveries.map(|[_, last]| last),
        );
    }
    for input in comparison.repeated.iter().filter(|_| rule.is_exactly_once) {
        let trail = Trail::of(history, input);
        let groups = history
            .reads
            .partitions
            .get(&input.partition)
            .into_iter()
            .flat_map(|reads| reads.groups.values());
        let commits = set_of(groups.flat_map(|group| &group.commit_kinds));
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
            cause,
            input,
            trail.deliveries.map(|[first, _]| first),
        );
    }
    match unfinished {
        0 => Ok(()),
        _ => Err(format!(
            "the application ended before it had consumed {unfinished} records of {}",
            rule.input
        )),
    }
}

fn report<'a>(
    findings: &mut Findings<'a>,
    cause: Cause,
    input: &Input<'a>,
    delivery: Option<(ClientNo, u64)>,
) {
    let occasion = delivery.map_or(Occasion::After(input.record.at), |(_, at)| {
        Occasion::Interrupted(at)
    });
    findings.add(
        cause,
        delivery.map(|(client, _)| client),
        input.log,
        Some(input.record.offset),
        occasion,
    );
}

fn compare<'a>(evidence: &Evidence<'a>, rule: &Rule, sinks: &[Sink]) -> Comparison<'a> {
    let (history, mut comparison) = (evidence.history, Comparison::default());
    let mut results: BTreeMap<Option<Id>, usize> = BTreeMap::new();
    // These may be results, so their inputs are neither missing nor repeated.
    let mut undecided = BTreeSet::new();
    let mut count = |id| *results.entry(id).or_default() += 1;
    for sink in sinks {
        match sink {
            Sink::Topic(topic) => {
                for (_, log) in history.logs.of_topic(topic) {
                    log.visible().for_each(|record| count(record.digest.id));
                    undecided.extend(log.undecided().filter_map(|record| record.digest.id));
                }
            }
            Sink::File | Sink::Command => history.processed.iter().for_each(|id| count(Some(*id))),
        }
    }
    comparison.results = results.values().sum();
    let mut inputs: BTreeMap<Id, Vec<Input<'a>>> = BTreeMap::new();
    for (partition, log) in history.logs.of_topic(&rule.input) {
        for record in log.visible() {
            comparison.inputs += 1;
            comparison.droppable += usize::from(record.label == Label::Droppable);
            match record.digest.id {
                Some(id) => inputs.entry(id).or_default().push(Input {
                    partition,
                    log,
                    record,
                }),
                None if record.label == Label::Droppable => {}
                None => comparison.inputs_without_id += 1,
            }
        }
    }
    for (id, inputs) in inputs {
        let count = results.get(&Some(id)).copied().unwrap_or(0);
        comparison.matched += count;
        comparison
            .repeated
            .extend(inputs.iter().take(count.saturating_sub(inputs.len())));
        comparison.missing.extend(
            inputs
                .into_iter()
                .filter(|input| input.record.at <= evidence.cutoff)
                .filter(|input| input.record.label != Label::Droppable && !undecided.contains(&id))
                .skip(count),
        );
    }
    comparison
}

/// The ids of the results that the application has sent, and whether it did so in a transaction.
fn sent_outputs(history: &History, sinks: &[Sink]) -> BTreeMap<Id, bool> {
    let logs = sinks
        .iter()
        .filter_map(Sink::topic)
        .flat_map(|topic| history.logs.of_topic(topic));
    let partitions = set_of(logs.map(|(partition, _)| partition));
    let attempts = history
        .sends
        .attempts
        .iter()
        .filter(|attempt| partitions.contains(&attempt.partition));
    attempts
        .flat_map(|attempt| {
            attempt
                .records
                .iter()
                .filter_map(|digest| Some((digest.id?, attempt.is_transactional)))
        })
        .collect()
}

/// Whether every group of the partition is done with the record, so that none will get it again.
fn is_passed(history: &History, input: &Input<'_>) -> bool {
    let offset = input.record.offset;
    let groups = history
        .reads
        .partitions
        .get(&input.partition)
        .into_iter()
        .flat_map(|reads| &reads.groups);
    let deleted = |name| {
        history
            .deleted_offsets
            .get(&input.partition)?
            .get(name)
            .copied()
    };
    let shares = history
        .shares
        .partitions
        .get(&input.partition)
        .into_iter()
        .flat_map(|groups| groups.values());
    let by_shares = shares.map(|records| match records.get(&offset) {
        Some(record) => record.state != ShareState::Unfinished,
        None => records.keys().next().is_some_and(|first| *first > offset),
    });
    groups
        .map(|(name, group)| group.committed.or_else(|| deleted(name)) > Some(offset))
        .chain(by_shares)
        .reduce(|all, one| all && one)
        .unwrap_or(false)
}

impl Trail {
    fn of(history: &History, input: &Input<'_>) -> Trail {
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
        let mut deliveries = reads
            .into_iter()
            .flat_map(|reads| reads.deliveries_of(offset))
            .map(|delivery| (delivery.client, delivery.at));
        let (first, last) = (deliveries.next(), deliveries.next_back());
        Trail {
            deliveries: first.map(|first| [first, last.unwrap_or(first)]),
            is_redelivered: last.is_some(),
            share_state: None,
        }
    }
}
