//! The optional checks of an application's results: unique ids, and the order of each key.
//!
//! Only the first result of an id has a position in the order. So 1, 2, 3, 2, 3 is in order, as
//! after a restart, while 1, 3, 2 is not.

use std::collections::{BTreeMap, BTreeSet};

use super::finding::{Findings, Occasion};
use super::{Cause, Evidence, Scope};
use crate::history::{History, Id, Label, Located, Log, Stored};
use crate::rule::{Inputs, Rule, Sink};

/// A record that must follow those of its key with a lower rank.
#[derive(Clone, Copy)]
struct Ranked<'a> {
    log: &'a Log,
    record: &'a Stored,
    rank: u64,
}

pub fn check<'a>(evidence: &Evidence<'a>, findings: &mut Findings<'a>, scope: &mut Scope) {
    let (history, checks) = (evidence.history, evidence.outputs);
    if checks.is_unique {
        match check_unique(history, &checks.topics, findings) {
            Ok(()) => scope.has_unique_ids = true,
            Err(reason) => scope.lacking.push(reason),
        }
    }
    if checks.is_ordered {
        let rule = evidence.rule.filter(|rule| rule.matched_inputs().is_some());
        let (cause, sequences) = match rule {
            Some(rule) => (Cause::ProcessedOutOfOrder, by_input_offset(history, rule)),
            None => (Cause::WrittenOutOfOrder, by_number(history, &checks.topics)),
        };
        let pairs: usize = sequences
            .iter()
            .map(|sequence| check_order(sequence, cause, findings))
            .sum();
        scope.has_order = pairs > 0;
        if pairs == 0 {
            let advice = match rule {
                Some(_) => "see --feed-keys and --match",
                None => "each needs a key, and a number in its id; see --match",
            };
            scope.lacking.push(format!(
                "--ordered found no two results of one key to compare; {advice}"
            ));
        }
    }
}

fn check_unique<'a>(
    history: &'a History,
    topics: &[String],
    findings: &mut Findings<'a>,
) -> Result<(), String> {
    let mut ids = BTreeSet::new();
    let mut without_id = None;
    for (partition, log) in topics.iter().flat_map(|topic| history.logs.of_topic(topic)) {
        for record in log.visible() {
            let are_new = history
                .ids(&record.digest)
                .map(|id| ids.insert((partition.topic, id)));
            match are_new.min() {
                Some(true) => {}
                Some(false) => findings.add(
                    Cause::IdNotUnique,
                    None,
                    log,
                    Some(record.offset),
                    Occasion::After(record.at),
                ),
                None => without_id = Some(&log.topic),
            }
        }
    }
    match without_id {
        Some(topic) => Err(format!(
            "records of {topic} lack the field that --unique compares; see --match"
        )),
        None if ids.is_empty() => Err(format!("--unique found no record in {}", topics.join(", "))),
        None => Ok(()),
    }
}

/// Returns the number of records that had a predecessor to compare with.
fn check_order<'a>(sequence: &[Ranked<'a>], cause: Cause, findings: &mut Findings<'a>) -> usize {
    let mut keys: BTreeMap<_, BTreeSet<u64>> = BTreeMap::new();
    for &Ranked { log, record, rank } in sequence
        .iter()
        .filter(|entry| entry.record.digest.has_key())
    {
        let ranks = keys
            .entry((&log.name, log.deleted_at, record.digest.key))
            .or_default();
        if ranks.insert(rank) && ranks.last() != Some(&rank) {
            findings.add(
                cause,
                None,
                log,
                Some(record.offset),
                Occasion::After(record.at),
            );
        }
    }
    keys.values().map(|ranks| ranks.len() - 1).sum()
}

/// The records of each partition, ranked by the numbers in their ids.
fn by_number<'a>(history: &'a History, topics: &[String]) -> Vec<Vec<Ranked<'a>>> {
    let logs = topics.iter().flat_map(|topic| history.logs.of_topic(topic));
    Vec::from_iter(logs.map(|(_, log)| {
        Vec::from_iter(log.visible().filter_map(|record| match record.label {
            Label::Number(rank) => Some(Ranked { log, record, rank }),
            Label::None | Label::Droppable => None,
        }))
    }))
}

/// The inputs in the order of their results, for each output partition and for the list of ids.
fn by_input_offset<'a>(history: &'a History, rule: &'a Rule) -> Vec<Vec<Ranked<'a>>> {
    // An id that the input has twice has no rank.
    let mut inputs: BTreeMap<Id, Option<Ranked<'a>>> = BTreeMap::new();
    for Located { log, record, .. } in ordered_inputs(history, rule.inputs()) {
        if let Some(id) = record.digest.id {
            let rank = record.offset.unsigned_abs();
            inputs
                .entry(id)
                .and_modify(|input| *input = None)
                .or_insert(Some(Ranked { log, record, rank }));
        }
    }
    let mut ranked = Vec::new();
    for sinks in rule.destinations() {
        let sequences = Vec::from_iter(sinks.iter().flat_map(|sink| ids_of(history, sink)));
        // A repetition may take another route, where it would look like a late first result.
        let mut routes: BTreeMap<Id, BTreeSet<usize>> = BTreeMap::new();
        for (route, ids) in sequences.iter().enumerate() {
            for id in ids {
                routes.entry(*id).or_default().insert(route);
            }
        }
        ranked.extend(sequences.iter().map(|ids| {
            let ids = ids.iter().filter(|id| routes[*id].len() == 1);
            Vec::from_iter(ids.filter_map(|id| *inputs.get(id)?))
        }));
    }
    ranked
}

/// The records whose order the results must have. A join completes an id when its last record
/// arrives, so only the ids that have the same order in all inputs are bound to it.
fn ordered_inputs<'a>(history: &'a History, inputs: &'a Inputs) -> Vec<Located<'a>> {
    let mut units = history.logs.units(inputs);
    for topic in inputs.topics.iter().skip(1).filter(|_| inputs.is_join) {
        let partners = history.logs.inputs(topic);
        let partners = BTreeMap::from_iter(partners.map(|other| (other.record.digest.id, other)));
        let mut latest = BTreeMap::new();
        units.retain(|unit| {
            let partner = partners[&unit.record.digest.id];
            let key = (unit.partition, unit.record.digest.key);
            let previous = latest.entry(key).or_insert(partner);
            let is_in_order = previous.partition == partner.partition
                && previous.record.offset <= partner.record.offset;
            if is_in_order {
                *previous = partner;
            }
            is_in_order
        });
    }
    units
}

fn ids_of(history: &History, sink: &Sink) -> Vec<Vec<Id>> {
    match sink {
        Sink::Topic(topic) => Vec::from_iter(history.logs.of_topic(topic).map(|(_, log)| {
            Vec::from_iter(log.visible().flat_map(|record| history.ids(&record.digest)))
        })),
        Sink::File | Sink::Command => vec![history.processed.clone()],
    }
}
