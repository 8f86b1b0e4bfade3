//! Checks a rule on input topics: compares the ids of their records with those of the results.

use std::collections::BTreeMap;

use trialog_base::collect::set_of;

use super::blame::{Blame, Input};
use super::finding::Findings;
use super::path::Trail;
use super::results::{Results, require_ids, require_single_ids};
use super::route::Route;
use super::{Backlog, Ending, Evidence, Workers, workers};
use crate::history::{History, Id, Label, Located};
use crate::rule::{Inputs, Rule, Sink};

/// The inputs and the results of a rule. An id that the inputs have n times needs n results. In a
/// join, it needs as many as the input that has it least often, and may have one for each combination.
#[derive(Default)]
struct Comparison<'a> {
    /// The due inputs without a result.
    missing: Vec<Input<'a>>,
    repeated: Vec<Input<'a>>,
    /// The records of a join that have neither a result nor all their partners.
    waiting: Vec<Input<'a>>,
    inputs: usize,
    /// The ids that every one of several inputs has, and how many of them lack a result.
    shared: usize,
    shared_and_missing: usize,
    droppable: usize,
    results: usize,
    matched: usize,
}

/// A missing result is awaited while any group has a record left, which may lead to it.
pub fn backlog(evidence: &Evidence<'_>) -> Backlog {
    let Some((rule, inputs)) = rule(evidence) else {
        return Backlog::default();
    };
    let mut backlog = Backlog::default();
    let workers = Workers::of(evidence);
    for sinks in rule.destinations() {
        let missing = compare(evidence, inputs, sinks, |_| true).missing;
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
    let (rule, inputs) = rule(evidence).filter(|(rule, _)| !rule.sinks.contains(&Sink::Command))?;
    let history = evidence.history;
    let workers = Workers::of(evidence);
    let pending =
        set_of(workers::unsettled(history).flat_map(|left| history.ids(&left.record.digest)));
    Some(rule.destinations().any(|sinks| {
        let Comparison {
            missing, waiting, ..
        } = compare(evidence, inputs, sinks, |_| true);
        missing.iter().chain(&waiting).any(|(input, _)| {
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
    let Some((rule, inputs)) = rule(evidence) else {
        return Vec::new();
    };
    let lacking = rule.destinations().filter_map(|sinks| {
        check_destination(evidence, rule, inputs, sinks, ending, findings).err()
    });
    Vec::from_iter(set_of(lacking))
}

/// The rule and its inputs.
fn rule<'a>(evidence: &Evidence<'a>) -> Option<(&'a Rule, &'a Inputs)> {
    evidence.rule.zip(evidence.rule?.matched_inputs())
}

fn check_destination<'a>(
    evidence: &Evidence<'a>,
    rule: &Rule,
    inputs: &'a Inputs,
    sinks: &[Sink],
    ending: Ending,
    findings: &mut Findings<'a>,
) -> Result<(), String> {
    let history = evidence.history;
    let workers = Workers::of(evidence);
    for topic in &inputs.topics {
        require_input_ids(history, topic)?;
    }
    let comparison = compare(evidence, inputs, sinks, |input| {
        let groups = workers.names(&input.log.topic);
        Trail::of(history, &workers, &groups, *input, evidence.now).count > 0
    });
    let is_merge = inputs.topics.len() > 1 && !inputs.is_join;
    match comparison {
        Comparison { shared: 0, .. } if inputs.is_join => {
            return Err(format!("no id is in each of {inputs}; see --match and --id-pattern"));
        }
        // A join that the user has not declared has no result at all, or one for two records.
        Comparison { results, shared, shared_and_missing, .. }
            if is_merge && (results == 0 || shared_and_missing * 2 > shared) =>
        {
            return Err(format!(
                "the records of {inputs} have no results of their own; if the application joins them by their ids, add --join"
            ));
        }
        Comparison {
            results: 1..,
            matched: 0,
            ..
        } => return Err("no result has the id of an input record; see --match, --id-pattern and --expected-command".to_owned()),
        Comparison {
            inputs: count,
            droppable,
            results,
            ..
        } if droppable == count && (results == 0 || !rule.is_exactly_once) => {
            return Err(format!("--may-drop matches every record of {inputs}"));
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
    let mut unfinished = 0;
    for topic in &inputs.topics {
        let [missing, repeated] = [&comparison.missing, &comparison.repeated].map(|all| {
            let of_topic = all.iter().filter(|(input, _)| input.log.topic == *topic);
            Vec::from_iter(of_topic.copied())
        });
        let route = Route::of(history, inputs, topic, sinks);
        let blame = Blame {
            evidence,
            route: &route,
            sinks,
        };
        if rule.is_exactly_once {
            blame.repeated(&repeated, findings);
        }
        unfinished += blame.missing(&missing, ending, findings);
    }
    match unfinished {
        0 => Ok(()),
        _ => Err(format!(
            "the application ended before it had consumed {unfinished} records of {inputs}"
        )),
    }
}

fn require_input_ids(history: &History, topic: &str) -> Result<(), String> {
    if history.logs.inputs(topic).next().is_none() {
        return Err(format!(
            "{topic} has no records; --feed writes some once the application fetches from it"
        ));
    }
    let lacks_id = |input: &Located<'_>| input.record.digest.id.is_none() && !is_droppable(input);
    match history.logs.inputs(topic).filter(lacks_id).count() {
        0 => Ok(()),
        count => Err(format!(
            "{count} records of {topic} lack the field to match by; see --match and --id-pattern"
        )),
    }
}

fn is_droppable(input: &Located<'_>) -> bool {
    input.record.label == Label::Droppable
}

/// Among inputs with the same id, the results belong first to those that were delivered.
fn compare<'a>(
    evidence: &Evidence<'a>,
    inputs: &'a Inputs,
    sinks: &[Sink],
    is_delivered: impl Fn(&Located<'_>) -> bool,
) -> Comparison<'a> {
    let (history, mut comparison) = (evidence.history, Comparison::default());
    let results = Results::of(history, sinks);
    comparison.results = results.total;
    let mut by_id: BTreeMap<Id, Vec<Located<'a>>> = BTreeMap::new();
    for input in history.logs.all_inputs(inputs) {
        comparison.inputs += 1;
        comparison.droppable += usize::from(is_droppable(&input));
        if let Some(id) = input.record.digest.id {
            by_id.entry(id).or_default().push(input);
        }
    }
    let is_due = |input: &&Located<'_>| input.record.at <= evidence.cutoff && !is_droppable(input);
    for (id, mut records) in by_id {
        let count = results.count(id);
        let sides = Vec::from_iter(records.chunk_by(|one, other| one.log.topic == other.log.topic));
        let is_shared = sides.len() > 1 && sides.len() == inputs.topics.len();
        let due = |side: &[Located<'_>]| side.iter().filter(is_due).count();
        let (needed, allowed) = if inputs.is_join {
            let least = sides.iter().map(|side| due(side)).min();
            let combinations = sides
                .iter()
                .map(|side| side.len())
                .fold(1, usize::saturating_mul);
            (least.filter(|_| is_shared).unwrap_or(0), combinations)
        } else {
            (due(&records), records.len())
        };
        let lacking = if results.undecided.contains(&id) {
            0
        } else {
            needed.saturating_sub(count)
        };
        if !inputs.is_join && (1..records.len()).contains(&count) {
            records.sort_by_cached_key(|input| !is_delivered(input));
        }
        comparison.matched += count;
        comparison.shared += usize::from(is_shared);
        comparison.shared_and_missing += usize::from(is_shared && lacking > 0);
        let with_count = |input: &Located<'a>| (*input, count);
        let repeated = records.iter().take(count.saturating_sub(allowed));
        comparison.repeated.extend(repeated.map(with_count));
        let due = records.iter().filter(is_due).map(with_count);
        if inputs.is_join && !is_shared && count == 0 {
            comparison.waiting.extend(due);
        } else {
            comparison.missing.extend(due.skip(count).take(lacking));
        }
    }
    comparison
}
