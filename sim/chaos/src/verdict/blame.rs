//! Derives the cause of a missing or repeated result, at the stage of the route at which it arose.

mod handovers;
mod joins;
mod zombies;

use std::collections::BTreeMap;

use trialog_base::collect::set_of;

use super::cause::Diagnosis;
use super::drops::dropped_record;
use super::finding::{Findings, Occasion, Suspect};
use super::path::{self, Step, Trail};
use super::results::has_succeeded;
use super::route::{Hop, Route};
use super::{Cause, Ending, Evidence, calls};
use crate::history::{Attempt, CommitKind, Id, Located, ShareState};
use crate::report::counted;
use crate::rule::Sink;
use joins::Wait;

/// An input record, and the number of results that have its id.
pub type Input<'a> = (Located<'a>, usize);

pub struct Blame<'r, 'a> {
    pub evidence: &'r Evidence<'a>,
    pub route: &'r Route<'a>,
    pub sinks: &'r [Sink],
}

/// One input on its way through the topics.
struct Case<'r, 'a> {
    input: Located<'a>,
    results: usize,
    hops: Vec<Hop<'r, 'a>>,
    /// The hops at which the damage can have arisen. The last one is reported.
    suspects: Vec<Hop<'r, 'a>>,
    /// The hops that a group had to join. One of them is the only suspect.
    sides: Vec<Hop<'r, 'a>>,
    /// The suspect has waited for its partner during a handover.
    wait: Option<Wait<'r, 'a>>,
}

impl<'r, 'a> Blame<'r, 'a> {
    /// Returns the number of inputs that the application can still complete.
    pub fn missing(
        &self,
        inputs: &[Input<'a>],
        ending: Ending,
        findings: &mut Findings<'a>,
    ) -> usize {
        let history = self.evidence.history;
        let opaque = Vec::from_iter(self.route.opaque_stages());
        let is_opaque_drained = opaque.iter().all(|stage| {
            let mut records = history.logs.visible(stage.topic);
            records.all(|copy| {
                stage
                    .workers
                    .have_passed(copy.partition, copy.record.offset)
            })
        });
        let mut unfinished = 0;
        let cases = self.cases(inputs, |hops, _| self.route.dead_ends(hops));
        for cases in by_stage(cases.map(|case| self.narrow_to_side(case))) {
            let stage = cases[0].hop().stage;
            let outputs = self.route.outputs(cases[0].hop(), &cases[0].sides);
            let records = cases.iter().map(|case| case.hop().record);
            let records = set_of(records.map(|copy| (copy.partition, copy.record.offset)));
            let dropped = dropped_record(history, stage, &records, &outputs);
            let commits_outside = commits_outside_transactions(cases[0].hop(), &outputs);
            // Any other loss shows that the stage needs no redelivery to lose a record.
            let skips_redeliveries = cases
                .iter()
                .all(|case| self.is_redelivered_in_vain(case, &outputs))
                && cases.iter().any(|case| self.has_moved_on(case, &records));
            for case in &cases {
                // A send of an earlier process is no excuse: the partner's receiver had to repeat it.
                let wait = case.wait.filter(|wait| {
                    is_passed(case.hop()) && !self.has_sent(wait.until.0, case.output(&outputs))
                });
                let mut suspects = case.suspects.iter().chain(&case.sides);
                let is_passed = is_opaque_drained && suspects.all(is_passed);
                if !is_passed && (ending != Ending::Stalled || case.input.log.is_deleted()) {
                    unfinished += 1;
                    continue;
                }
                let trail = self.trail(case.hop());
                let output = case.output(&outputs);
                let is_traced = case.suspects.len() == 1 && opaque.is_empty();
                let mut diagnosis = match (trail.share_state, output) {
                    // A repeated id may have been sent for another input record.
                    (None, Some(output))
                        if case.results == 0 && has_succeeded(output) && is_traced =>
                    {
                        Cause::OutputLost.into()
                    }
                    _ if !is_traced => Cause::Untraced.because(self.describe_suspects(case)),
                    _ if wait.is_some() => Diagnosis {
                        cause: Cause::LostJoinBuffer,
                        evidence: wait.map(|wait| wait.describe(case.hop())),
                    },
                    (None, _) if skips_redeliveries && is_passed => Cause::SkippedRedelivery.into(),
                    (None, None) if trail.deliveries.is_some() && dropped.is_some() => Diagnosis {
                        cause: Cause::DroppedRecord,
                        evidence: dropped.clone(),
                    },
                    _ if !is_passed => Cause::NotProcessed.into(),
                    // The output was still queued when its transaction was aborted.
                    (None, None) if trail.deliveries.is_some() && commits_outside => {
                        Cause::NoRewindAfterAbort.into()
                    }
                    _ => cause_of_loss(&trail, output).into(),
                };
                let mut suspect = self.suspect(case, &trail, 1, &mut diagnosis);
                if let Some(occasion) = self.interruption(case, diagnosis.cause, &records) {
                    suspect.occasion = occasion;
                }
                if diagnosis.cause == Cause::CommitBeforeProcessing
                    && self.has_moved_on(case, &records)
                    && let Some(occasion) = calls::failure(self.evidence, case.hop().record, &trail)
                {
                    diagnosis.cause = Cause::SkippedAfterFailedCall;
                    suspect.occasion = occasion;
                }
                if !is_traced {
                    suspect.client = None;
                    // The stage is unknown, but one group may work on all of them.
                    let stages = case.suspects.iter().map(|hop| hop.groups);
                    let mut stages = stages.chain(opaque.iter().map(|stage| &stage.groups[..]));
                    suspect.group = suspect
                        .group
                        .filter(|group| stages.all(|groups| groups == [*group]));
                }
                let end = format!(
                    "last seen in {}; it has no result in {}",
                    case.hop().record.log.name,
                    self.describe_sinks()
                );
                let end = match case.results {
                    0 => end,
                    count => format!("{end} beyond the {count} of other inputs with its id"),
                };
                findings.add_input(diagnosis, suspect, case.input, || {
                    self.path(case, output, end)
                });
            }
        }
        unfinished
    }

    pub fn repeated(&self, inputs: &[Input<'a>], findings: &mut Findings<'a>) {
        // Without a redelivery, a stage can only have written its output twice.
        let origin = |hops: &[Hop<'r, 'a>], results| {
            let multipliers = self.route.multipliers(hops, results);
            let redelivered = multipliers.iter().rfind(|hop| self.trail(hop).count > 1);
            Vec::from_iter(redelivered.or(multipliers.last()).copied())
        };
        let has_opaque_stage = self.route.opaque_stages().next().is_some();
        for cases in by_stage(self.cases(inputs, origin)) {
            let outputs = self.route.outputs(cases[0].hop(), &cases[0].sides);
            for case in &cases {
                let Hop { stage, record, .. } = *case.hop();
                let trail = self.trail(case.hop());
                let output = case.output(&outputs);
                let groups = stage.workers.groups(record.partition);
                let commits = set_of(groups.flat_map(|(_, group)| &group.commit_kinds));
                let cause = match output.map(|output| output.is_transactional) {
                    None => Cause::ExternalEffect,
                    Some(false) if trail.count < 2 => Cause::OutputWrittenTwice,
                    Some(_) if trail.share_state.is_some() => Cause::ExternalEffect,
                    Some(false) => Cause::ReprocessedWithoutTransaction,
                    Some(true) if commits.contains(&CommitKind::Unfenced) => Cause::UnfencedZombie,
                    Some(true) if commits.contains(&CommitKind::Transactional) => {
                        Cause::RepeatedTransaction
                    }
                    Some(true) => Cause::OffsetsOutsideTransaction,
                };
                let mut diagnosis = cause.into();
                let mut suspect = self.suspect(case, &trail, 0, &mut diagnosis);
                if cause == Cause::ExternalEffect
                    && let Some(occasion) = calls::retry(self.evidence, record, &trail)
                {
                    diagnosis.cause = Cause::RetriedCall;
                    suspect.occasion = occasion;
                } else if cause == Cause::ExternalEffect && trail.count == 1 {
                    diagnosis = Cause::EffectRepeatedInProcess.into();
                } else if cause == Cause::ExternalEffect {
                    diagnosis = self.zombie(case, &mut suspect).unwrap_or(diagnosis);
                }
                let others = case
                    .hops
                    .iter()
                    .filter(|hop| hop.is_undecided() && hop.stage.is_read);
                if (has_opaque_stage || others.count() > 0) && trail.count < 2 {
                    diagnosis = Cause::UntracedRepeat.because(self.describe_suspects(case));
                    suspect.client = None;
                    suspect.group = None;
                }
                let results = counted(case.results as u64, "result");
                let end = format!("it has {results} in {}", self.describe_sinks());
                findings.add_input(diagnosis, suspect, case.input, || {
                    self.path(case, None, end)
                });
            }
        }
    }

    /// Follows each input.
    fn cases(
        &self,
        inputs: &[Input<'a>],
        suspects: impl Fn(&[Hop<'r, 'a>], usize) -> Vec<Hop<'r, 'a>>,
    ) -> impl Iterator<Item = Case<'r, 'a>> {
        inputs.iter().map(move |&(input, results)| {
            let hops = self.route.hops(input);
            Case {
                input,
                results,
                suspects: suspects(&hops, results),
                hops,
                sides: Vec::new(),
                wait: None,
            }
        })
    }

    fn trail(&self, hop: &Hop<'_, 'a>) -> Trail {
        let Evidence { history, now, .. } = *self.evidence;
        Trail::of(history, &hop.stage.workers, hop.groups, hop.record, now)
    }

    /// Names the receiver of the first (0) or last (1) delivery, unless several groups are suspects.
    fn suspect(
        &self,
        case: &Case<'_, 'a>,
        trail: &Trail,
        delivery: usize,
        diagnosis: &mut Diagnosis,
    ) -> Suspect<'a> {
        let Hop { groups, record, .. } = *case.hop();
        let delivery = trail.deliveries.map(|deliveries| deliveries[delivery]);
        let mut suspect = Suspect {
            client: delivery.map(|(client, _)| client),
            group: None,
            record,
            occasion: delivery.map_or(Occasion::After(record.record.at), |(_, at)| {
                Occasion::Interrupted(at)
            }),
        };
        match *groups {
            [] => {}
            [group] => suspect.group = Some(group),
            _ if diagnosis.cause == Cause::Untraced => {}
            _ => {
                suspect.client = None;
                diagnosis.evidence = Some(format!(
                    "The groups {} read it, and the wire does not show which of them owes the result.",
                    groups.join(" and ")
                ));
            }
        }
        suspect
    }

    fn path(&self, case: &Case<'_, 'a>, output: Option<&Attempt>, end: String) -> Vec<Step> {
        let history = self.evidence.history;
        let mut steps = Vec::new();
        for hop in &case.hops {
            let mut sides = case.sides.iter();
            let hop = sides
                .find(|side| side.stage.topic == hop.stage.topic)
                .unwrap_or(hop);
            let trail = self.trail(hop);
            steps.extend(path::of_stored(history, hop.record, hop.groups, &trail));
        }
        steps.extend(
            output
                .into_iter()
                .flat_map(|output| path::of_attempt(history, output)),
        );
        steps.sort_by_key(|step| step.at_ms);
        steps.push(Step::end(end));
        steps
    }

    fn describe_suspects(&self, case: &Case<'_, 'a>) -> String {
        let readers = |groups: &[&str], is_read| match groups {
            [] if is_read => "a client without a group reads".to_owned(),
            [] => "no client reads".to_owned(),
            [group] => format!("the group {group} reads"),
            _ => format!("the groups {} read", groups.join(" and ")),
        };
        let seen = case.hops.iter().map(|hop| {
            let stage = hop.stage;
            format!(
                "{}, which {}",
                stage.topic,
                readers(&stage.groups, stage.is_read)
            )
        });
        let mut text = format!("Its id is in {}.", Vec::from_iter(seen).join(", and in "));
        for stage in self.route.opaque_stages() {
            let readers = readers(&stage.groups, true);
            text += &format!(
                " The records of {}, which {readers}, have other ids.",
                stage.topic
            );
        }
        text
    }

    fn describe_sinks(&self) -> String {
        Vec::from_iter(self.sinks.iter().map(Sink::describe)).join(" or ")
    }
}

impl<'r, 'a> Case<'r, 'a> {
    fn hop(&self) -> &Hop<'r, 'a> {
        self.suspects.last().expect("the input is a hop")
    }

    fn output(&self, outputs: &BTreeMap<Id, &'a Attempt>) -> Option<&'a Attempt> {
        outputs.get(&self.input.record.digest.id?).copied()
    }
}

/// Groups the cases by the topic of their last suspect, and by the size of its join.
fn by_stage<'r, 'a: 'r>(
    cases: impl Iterator<Item = Case<'r, 'a>>,
) -> impl Iterator<Item = Vec<Case<'r, 'a>>> {
    let mut stages: BTreeMap<(&str, usize), Vec<Case<'r, 'a>>> = BTreeMap::new();
    for case in cases {
        let key = (case.hop().stage.topic, case.sides.len());
        stages.entry(key).or_default().push(case);
    }
    stages.into_values()
}

/// Whether no reader will get the record again.
fn is_passed(hop: &Hop<'_, '_>) -> bool {
    let Located {
        partition, record, ..
    } = hop.record;
    (hop.is_undecided() && !hop.stage.is_read)
        || hop.stage.workers.have_passed(partition, record.offset)
}

/// Whether a stage writes all its outputs in transactions, and commits its offsets without them.
fn commits_outside_transactions(hop: &Hop<'_, '_>, outputs: &BTreeMap<Id, &Attempt>) -> bool {
    let groups = hop.stage.workers.groups(hop.record.partition);
    let groups = groups.filter(|(name, _)| hop.stage.groups.contains(&name.as_str()));
    set_of(groups.flat_map(|(_, group)| &group.commit_kinds)) == [&CommitKind::Plain].into()
        && !outputs.is_empty()
        && outputs.values().all(|output| output.is_transactional)
}

/// The cause for a record that its group has passed for good.
fn cause_of_loss(trail: &Trail, output: Option<&Attempt>) -> Cause {
    match (trail.share_state, output) {
        _ if trail.deliveries.is_none() => Cause::NeverDelivered,
        (Some(ShareState::Exhausted), _) => Cause::DeliveryLimit,
        (Some(_), _) => Cause::AcknowledgeBeforeProcessing,
        (None, Some(output)) if output.is_transactional => Cause::NoRewindAfterAbort,
        (None, Some(_)) => Cause::OutputNotStored,
        (None, None) => Cause::CommitBeforeProcessing,
    }
}
