//! Checks a rule on an input topic: compares the ids of its records with those of the results.

use std::collections::BTreeMap;

use trialog_core::collect::set_of;

use super::blame::{Blame, Input};
use super::finding::Findings;
use super::path::Trail;
use super::results::{Results, require_ids, require_single_ids};
use super::route::Route;
use super::{Backlog, Ending, Evidence, Workers, workers};
use crate::history::{Id, Label, Located};
use crate::rule::{Rule, Sink};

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

/// A missing result is awaited while any group has a record left, which may lead to it.
pub fn backlog(evidence: &Evidence<'_>) -> Backlog {
    let Some((rule, topic)) = rule(evidence) else {
        return Backlog::default();
    };
    let mut backlog = Backlog::default();
    let workers = Workers::of(evidence);
    for sinks in rule.destinations() {
        let missing = compare(evidence, topic, sinks, |_| true).missing;
        let is_drained = missing.is_empty() || workers::is_drained(evidence, sinks);
        for (input, _) in missing.iter().filter(|(input, _)| !input.log.is_deleted()) {
            if is_drained && workers.have_settled(input.partition, input.record.offset) {
                backlog.passed += 1;
            } else {
                backlog.open += 1;
            }
        }
    }
    backlog
}

pub fn has_exposed_input(evidence: &Evidence<'_>) -> Option<bool> {
    let (rule, topic) = rule(evidence).filter(|(rule, _)| !rule.sinks.contains(&Sink::Command))?;
    let history = evidence.history;
    let workers = Workers::of(evidence);
    let pending =
        set_of(workers::unsettled(history).flat_map(|left| history.ids(&left.record.digest)));
    Some(rule.destinations().any(|sinks| {
        let missing = compare(evidence, topic, sinks, |_| true).missing;
        missing.iter().any(|(input, _)| {
            workers.have_passed(input.partition, input.record.offset)
                && input
                    .record
                    .digest
                    .id
                    .is_some_and(|id| !pending.contains(&id))
        })
    }))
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
    topic: &'a str,
    sinks: &[Sink],
    ending: Ending,
    findings: &mut Findings<'a>,
) -> Result<(), String> {
    let history = evidence.history;
    let workers = Workers::of(evidence);
    let groups = workers.names(topic);
    let comparison = compare(evidence, topic, sinks, |input| {
        Trail::of(history, &workers, &groups, *input, evidence.now).count > 0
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
    if comparison.missing.is_empty() && (comparison.repeated.is_empty() || !rule.is_exactly_once) {
        return Ok(());
    }
    let missing = comparison.missing.iter();
    require_single_ids(
        history,
        sinks,
        missing.filter_map(|(input, _)| input.record.digest.id),
    )?;
    let route = Route::of(history, topic, sinks);
    let blame = Blame {
        evidence,
        route: &route,
        sinks,
    };
    if rule.is_exactly_once {
        blame.repeated(&comparison.repeated, findings);
    }
    match blame.missing(&comparison.missing, ending, findings) {
        0 => Ok(()),
        unfinished => Err(format!(
            "the application ended before it had consumed {unfinished} records of {topic}"
        )),
    }
}

/// Among inputs with the same id, the results belong first to those that were delivered.
fn compare<'a>(
    evidence: &Evidence<'a>,
    topic: &str,
    sinks: &[Sink],
    is_delivered: impl Fn(&Located<'_>) -> bool,
) -> Comparison<'a> {
    let (history, mut comparison) = (evidence.history, Comparison::default());
    let results = Results::of(history, sinks);
    comparison.results = results.total;
    let mut inputs: BTreeMap<Id, Vec<Located<'a>>> = BTreeMap::new();
    for input in history.logs.inputs(topic) {
        let is_droppable = input.record.label == Label::Droppable;
        comparison.inputs += 1;
        comparison.droppable += usize::from(is_droppable);
        match input.record.digest.id {
            Some(id) => inputs.entry(id).or_default().push(input),
            None if is_droppable => {}
            None => comparison.inputs_without_id += 1,
        }
    }
    for (id, mut inputs) in inputs {
        let count = results.count(id);
        if (1..inputs.len()).contains(&count) {
            inputs.sort_by_cached_key(|input| !is_delivered(input));
        }
        comparison.matched += count;
        let repeated = inputs.iter().take(count.saturating_sub(inputs.len()));
        comparison
            .repeated
            .extend(repeated.map(|input| (*input, count)));
        comparison.missing.extend(
            inputs
                .into_iter()
                .filter(|input| input.record.at <= evidence.cutoff)
                .filter(|input| {
                    input.record.label != Label::Droppable && !results.undecided.contains(&id)
                })
                .skip(count)
                .map(|input| (input, count)),
        );
    }
    comparison
}
