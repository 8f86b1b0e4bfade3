//! The result of a run, and its HTML page.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use trialog_sim_base::Verdict;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_hosted::CALLER_ID;
use trialog_sim_trace as trace;
use trialog_sim_trace::{Event, Kind, Rank};

use crate::faults::{Coverage, Injected, TimedFault};
use crate::history::{Activity, Call, CallOutcome, Calls, Clients};
use crate::transcript::Transcript;
use crate::verdict::{Figures, Finding};

/// The page keeps this many events of each rank below that of a change.
const EVENTS_MAX: usize = 40_000;
/// The page keeps about this many calls, besides those near a fault.
const CALLS_MAX: usize = 5000;
/// So many calls of a lane are kept from a fault on.
const CALLS_AT_FAULT: usize = 8;
const SAMPLE_INTERVAL: u64 = 200 * MILLISECOND;

/// One run.
#[derive(Debug)]
pub struct Report {
    /// Its seed.
    pub seed: u64,
    /// The hash of the cluster's events. It depends on the application's timing.
    pub hash: u64,
    /// The number of those events.
    pub events: u64,
    /// The cluster's time at the end, in nanoseconds.
    pub duration: u64,
    /// The problems.
    pub findings: Vec<Finding>,
    /// The reasons for which the run has tested too little.
    pub lacking: Vec<String>,
    /// What it has tested, and what not.
    pub coverage: Coverage,
    /// Counts of records.
    pub figures: Figures,
    /// The faults, in order.
    pub faults: Vec<Injected>,
    /// Those among them that a plan has listed or a test has armed, in words.
    pub planned: Vec<String>,
    /// How many of those came only after their deadlines.
    pub late_faults: usize,
    /// The conditions of those faults that never held, in words.
    pub unmet_conditions: BTreeSet<&'static str>,
    /// If the run was starved: the longest time for which other work kept it from the CPU.
    pub starved_for: Option<u64>,
    /// The run has waited for all of the application's time to catch up.
    pub has_used_all_recovery: bool,
    /// The user has stated what the application must do, by a rule or a check of any kind.
    pub has_rule: bool,
    /// The name of the application's command.
    pub command: Option<String>,
    /// Its output, if the run keeps payloads.
    pub transcript: Option<Transcript>,
    pub(crate) rule: Option<String>,
    pub(crate) lanes: Value,
    pub(crate) call_lanes: Value,
    pub(crate) timeline: Timeline,
}

/// The events for the page: all changes, and a bounded selection of the others.
#[derive(Debug, Default)]
pub struct Timeline {
    events: Vec<Event>,
    counts: BTreeMap<Rank, usize>,
    /// The index of each replica's last sample, if a newer one may replace it.
    samples: BTreeMap<(Option<i32>, Option<String>), usize>,
}

impl Timeline {
    pub fn add(&mut self, event: Event) {
        let rank = event.rank();
        let is_of_application = event
            .client
            .as_deref()
            .is_some_and(|client| client != CALLER_ID);
        match event.kind {
            // The page has the faults of the run instead of their steps.
            Kind::Fault(_) => return,
            Kind::Replica(_) if rank < Rank::Change => {
                let replica = (event.node, event.partition.clone());
                match self
                    .samples
                    .get(&replica)
                    .and_then(|index| self.events.get_mut(*index))
                {
                    Some(last) if last.at_ns / SAMPLE_INTERVAL == event.at_ns / SAMPLE_INTERVAL => {
                        return *last = event;
                    }
                    _ => self.samples.insert(replica, self.events.len()),
                };
            }
            _ if rank == Rank::Change => {}
            _ if rank == Rank::Notable || (rank == Rank::Routine && is_of_application) => {
                let count = self.counts.entry(rank).or_default();
                *count += 1;
                if *count > EVENTS_MAX {
                    return;
                }
            }
            _ => return,
        }
        self.events.push(event);
    }
}

impl Report {
    /// The first finding that the user has not allowed.
    #[must_use]
    pub fn violation(&self) -> Option<&Finding> {
        self.findings.iter().find(|finding| !finding.allowed)
    }

    /// The outcome.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        match self.violation() {
            Some(_) => Verdict::Violated,
            None if self.lacking.is_empty() => Verdict::Passed,
            None => Verdict::Inconclusive,
        }
    }

    /// Each of [`Report::faults`], as a plan repeats it.
    #[must_use]
    pub fn saved_faults(&self) -> Vec<TimedFault> {
        let saved = self.faults.iter().filter_map(|fault| fault.saved.clone());
        saved.map(|fault| *fault).collect()
    }

    /// The indexes of the faults that may have exposed a finding of this kind. Those that it names
    /// for its first record come first, and those that are only on that record's path last.
    #[must_use]
    pub fn suspects(&self, kind: &str) -> Vec<usize> {
        let rank = |fault: &Injected, finding: &Finding| {
            let at_ms = Some(fault.at_ns / MILLISECOND);
            let mut steps = finding.path.iter();
            let focus = finding.focus.as_ref();
            let signs = [
                focus.is_some_and(|focus| focus.fault.as_ref() == Some(fault)),
                finding.faults.contains(fault),
                steps.any(|step| step.at_ms == at_ms && step.text == fault.description),
            ];
            signs.into_iter().position(|applies| applies)
        };
        let suspects = self.faults.iter().enumerate().filter_map(|(index, fault)| {
            let findings = self.findings.iter().filter(|finding| finding.kind == kind);
            let ranks = findings.filter_map(|finding| rank(fault, finding));
            Some((ranks.min()?, index))
        });
        let suspects = BTreeSet::from_iter(suspects);
        suspects.into_iter().map(|(_, index)| index).collect()
    }

    /// The number of faults of each kind.
    #[must_use]
    pub fn fault_counts(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        self.faults
            .iter()
            .for_each(|fault| *counts.entry(fault.kind.clone()).or_default() += 1);
        counts
    }

    /// The page. `replay` is the command that replays the run.
    #[must_use]
    pub fn html(&self, replay: &str) -> String {
        let findings = self.findings.iter().map(|finding| {
            let focus = finding.focus.as_ref();
            let fault = focus
                .and_then(|focus| focus.fault.as_ref())
                .or(finding.faults.first());
            let at = finding.at_ms * MILLISECOND;
            let times = fault.map(|fault| fault.at_ns).into_iter().chain([at]);
            json!({
                "kind": finding.kind,
                "allowed": finding.allowed,
                "message": finding.message,
                "details": finding.details(),
                "path": finding.path,
                "partition": focus.map(|focus| &focus.partition),
                "at": at,
                "fault": fault.map(|fault| [fault.at_ns, fault.end()]),
                "output": self.transcript.as_ref().map(|lines| lines.around(times)),
            })
        });
        let run = json!({
            "seed": self.seed.to_string(),
            "hash": format!("{:016x}", self.hash),
            "verdict": self.verdict().name(),
            "lacking": self.lacking,
            "coverage": self.coverage,
            "faults": self.fault_counts(),
            "replay": replay,
            "plan": Vec::from_iter(self.faults.iter().map(Injected::to_string)).join("\n"),
            "description": "",
            "command": self.command,
            "figures": format!("{}.", self.figures),
            "rule": self.rule,
            "findings": Vec::from_iter(findings),
            "clients": self.lanes,
            "calls": self.call_lanes,
        });
        let mut events = Vec::from_iter(
            self.faults
                .iter()
                .map(Injected::event)
                .chain(self.timeline.events.iter().cloned()),
        );
        events.sort_by_key(|event| event.at_ns);
        trace::application_html(run, events)
    }
}

/// The activity of each client. The processes of one instance share a lane.
pub fn lanes(clients: &Clients) -> Value {
    let mut lanes: BTreeMap<&str, BTreeMap<u64, Option<&str>>> = BTreeMap::new();
    for client in clients.iter() {
        let lane = lanes.entry(&client.name).or_default();
        for (second, activity) in &client.activity {
            let label = match activity {
                Activity::Requests => "waits",
                Activity::Reads => "reads",
                Activity::Writes => "writes",
                Activity::Errors => "errors",
            };
            lane.insert(*second, Some(label));
            lane.entry(second + 1).or_default();
        }
    }
    let lanes = lanes.into_iter().map(|(name, lane)| {
        let activity = lane
            .into_iter()
            .map(|(second, label)| json!({"at": second * SECOND, "label": label}));
        json!({"name": name, "activity": Vec::from_iter(activity)})
    });
    lanes.collect()
}

/// The calls of each instance to each dependency, and its marks.
pub fn call_lanes(calls: &Calls) -> Value {
    let stride = calls.since(0).count().div_ceil(CALLS_MAX);
    let mut lanes: BTreeMap<_, Vec<&Call>> = BTreeMap::new();
    for call in calls.since(0) {
        let instance = call.process.map_or(1, |process| process.instance);
        let lane = lanes.entry((instance, call.dependency.as_deref()));
        lane.or_default().push(call);
    }
    let lanes = lanes.into_iter().map(|((instance, dependency), calls)| {
        let is_kept = |index: &usize| {
            let mut latest = calls[..=*index].iter().rev().take(CALLS_AT_FAULT);
            index.is_multiple_of(stride) || latest.any(|call| call.fault_at.is_some())
        };
        let kept = (0..calls.len()).filter(is_kept).map(|index| {
            let call = calls[index];
            let replied_at = match call.outcome {
                CallOutcome::Replied(at) => at,
                CallOutcome::Open | CallOutcome::ReplyLost | CallOutcome::Dropped => 0,
            };
            let mut text = call.describe();
            text.extend(dependency.map(|_| format!("; {}", call.describe_outcome())));
            json!({
                "from": call.at,
                "to": replied_at.max(call.at + call.held_for),
                "label": call.label(),
                "text": text,
                "isHit": call.fault_at.is_some(),
            })
        });
        let name = match dependency {
            Some(name) => format!("instance {instance}: calls to {name}"),
            None => format!("instance {instance}: marks"),
        };
        json!({"name": name, "calls": Vec::from_iter(kept)})
    });
    lanes.collect()
}

pub fn seconds(nanos: u64) -> String {
    format!("{}.{} s", nanos / SECOND, nanos % SECOND / (SECOND / 10))
}

pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
