//! One run: its state, its start and its verdict. The modules below relay the application's traffic,
//! inject the faults, and move the run from phase to phase.

mod aim;
mod anchors;
mod call_faults;
mod calls;
mod in_test;
mod injection;
mod phases;
mod properties;
mod relay;
mod scope;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use trialog_base::collect::set_of;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_hosted::{Hosted, Layout, Setup, Topic};
use trialog_sim_machine::Incarnation;
use trialog_wire::ids::ConnId;

use crate::calls::{CallOutput, CallSettings};
use crate::evictions::Evictions;
use crate::faults::{
    Disruption, Effects, Hits, Injected, Injector, Readiness, Schedule, Script, Selection,
    TimedFault,
};
use crate::feed::Feeder;
use crate::history::{History, Id, Labeling, Process};
use crate::library::Library;
use crate::proxy::Connection;
use crate::recovery::{Recovery, RecoveryLimits};
use crate::report::{Report, Timeline, call_lanes, lanes};
use crate::rule::{Check, Feed, IdField, Origin, OutputChecks, Rule};
use crate::starvation::{CpuSample, Starvation};
use crate::verdict::{Cause, CheckOutcome, Ending, Evidence, Finding, Scope};
use anchors::Counts;
use calls::Dependencies;
use in_test::Test;

const TICK: u64 = 100 * MILLISECOND;
/// A leader is replaced within this time after the end of its session.
const ELECTION_TIME: u64 = 5 * SECOND;
/// The cluster recovers from any fault within this time.
const HEALING_TIMEOUT: u64 = 120 * SECOND;

/// The parameters of a run. Times are in nanoseconds.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Fixes the order and the details of the faults.
    pub seed: u64,
    /// The nodes and their properties.
    pub layout: Layout,
    /// The topics to create.
    pub topics: Vec<Topic>,
    /// The faults.
    pub faults: Selection,
    /// How long faults are injected. `None`: until [`Run::end_faults`].
    pub duration: Option<u64>,
    /// How long the application may take to catch up after them.
    pub recovery: RecoveryLimits,
    /// The number of its instances.
    pub instances: usize,
    /// Its dependencies and marks.
    pub calls: CallSettings,
    /// Its obligation.
    pub rule: Option<Rule>,
    /// The user's check of its state.
    pub check: Option<Check>,
    /// The checks of its results.
    pub outputs: OutputChecks,
    /// The field by which the rule matches records.
    pub id_field: IdField,
    /// Its input.
    pub feed: Option<Feed>,
    /// The kinds of finding that do not fail the run.
    pub allowed: Vec<String>,
    /// The library of its clients. `None`: their requests show it.
    pub library: Option<&'static Library>,
    /// Findings may show the ids of records.
    pub keeps_payloads: bool,
}

/// A task for the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Write bytes to the application.
    Send(ConnId, Bytes),
    /// Close a connection after the bytes before.
    Close(ConnId),
    /// Disrupt a process at once. It stays down or paused for this long.
    Disrupt(Process, Disruption, u64),
    /// Act on the connections to a dependency.
    Call(CallOutput),
}

/// A run in progress. Times are those of the cluster, in nanoseconds.
#[derive(Debug)]
pub struct Run {
    settings: Settings,
    /// The user has stated a rule or a check, although the run may have to skip it.
    has_rule: bool,
    cluster: Hosted,
    connections: BTreeMap<ConnId, Connection>,
    dependencies: Dependencies,
    history: History,
    hits: Hits,
    effects: Effects,
    readiness: Readiness,
    /// The processes that have been replaced. Their members' ids may become known only later.
    terminated: Vec<Process>,
    /// The time of the latest fault that replaces a leader. It tests nothing unless it runs out.
    failover: Range<u64>,
    phase: Phase,
    /// The faults, once they have ended as covered. An application that they kept from some kind
    /// of request sends it when it recovers, and they then resume.
    suspended: Option<Phase>,
    /// When the faults first began.
    faults_from: Option<u64>,
    script: Script,
    /// The last tick at which a plan with a tail still had a fault ahead or in effect.
    tail_from: u64,
    counts: Counts,
    /// A fault waits for a committed input without a result, and the last tick has found one.
    is_exposed: bool,
    /// Set if the application runs inside a test.
    test: Option<Test>,
    injector: Injector,
    evictions: Evictions,
    feeder: Option<Feeder>,
    timeline: Timeline,
    starvation: Starvation,
    /// The last run of the user's check, and when it ended.
    check: Option<(CheckOutcome, u64)>,
    /// When the cluster is repaired, if that is due.
    heal_at: Option<u64>,
    next_tick: u64,
    outputs: Vec<Output>,
}

#[derive(Debug)]
enum Phase {
    /// The application has neither written nor fetched yet.
    Waiting,
    Faults {
        schedule: Schedule,
        until: u64,
        /// Faults that have not hit by `until` extend the phase up to this time.
        limit: u64,
    },
    /// The cluster recovers.
    Healing { deadline: u64 },
    /// The application catches up.
    Recovery(Recovery),
    Complete {
        cutoff: u64,
        at: u64,
        ending: Ending,
    },
}

impl Run {
    /// Starts the cluster. Its brokers advertise `addresses`, and their clocks begin at `wall_ms`.
    ///
    /// # Errors
    /// A fault lacks its dependency, or the cluster rejects a topic or does not start.
    pub fn start(
        settings: Settings,
        addresses: &[(String, u16)],
        wall_ms: i64,
    ) -> Result<Run, String> {
        let drawn = settings.faults.kinds.iter().copied().map(TimedFault::new);
        for fault in drawn.chain(settings.faults.timed.iter().cloned()) {
            fault.validate_calls(&settings.calls)?;
        }
        let cluster = Hosted::start(Setup {
            seed: settings.seed,
            layout: &settings.layout,
            topics: &settings.topics,
            addresses,
            wall_ms,
            is_observed: true,
        })?;
        let mut history = History {
            id_field: settings.id_field.clone(),
            has_several_ids: settings.outputs.has_several_ids,
            ..History::default()
        };
        history.clients.has_instances = settings.instances > 1;
        history.clients.library = settings.library;
        history.logs.id_texts.is_enabled = settings.keeps_payloads;
        history.calls.keeps_payloads = settings.keeps_payloads;
        history.expected.keeps_texts = settings.keeps_payloads;
        if let Some(Origin::List { inputs }) = settings.rule.as_ref().map(|rule| &rule.origin) {
            history.logs.id_texts.inputs.clone_from(inputs);
        }
        if let Some(check) = &settings.check {
            history.logs.id_texts.inputs.clone_from(&check.inputs);
        }
        history.logs.labelings =
            match &settings.rule {
                Some(Rule {
                    origin: Origin::Topics(inputs),
                    may_drop,
                    ..
                }) => BTreeMap::from_iter(inputs.topics.iter().filter_map(|topic| {
                    Some((topic.clone(), Labeling::Droppable(may_drop.clone()?)))
                })),
                _ => {
                    let ordered = settings
                        .outputs
                        .topics
                        .iter()
                        .filter(|_| settings.outputs.is_ordered);
                    ordered
                        .map(|topic| (topic.clone(), Labeling::Numbers))
                        .collect()
                }
            };
        let mut run = Run {
            hits: Hits::new(&settings.faults, settings.layout.nodes()),
            dependencies: Dependencies::new(&settings),
            feeder: settings
                .feed
                .clone()
                .map(|feed| Feeder::new(feed, &settings.id_field, wall_ms)),
            next_tick: cluster.now().next_multiple_of(TICK),
            has_rule: settings.rule.is_some()
                || settings.check.is_some()
                || !settings.outputs.topics.is_empty(),
            settings,
            cluster,
            history,
            connections: BTreeMap::new(),
            readiness: Readiness::default(),
            effects: Effects::default(),
            terminated: Vec::new(),
            failover: 0..0,
            heal_at: None,
            phase: Phase::Waiting,
            suspended: None,
            faults_from: None,
            script: Script::default(),
            tail_from: 0,
            counts: Counts::default(),
            is_exposed: false,
            test: None,
            injector: Injector::default(),
            evictions: Evictions::default(),
            timeline: Timeline::default(),
            starvation: Starvation::default(),
            check: None,
            outputs: Vec::new(),
        };
        for fault in run.settings.faults.timed.clone() {
            run.add_to_script(fault, None);
        }
        Ok(run)
    }

    /// The cluster's time.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.cluster.now()
    }

    /// When [`Run::advance`] has work.
    #[must_use]
    pub fn next_event_at(&self) -> u64 {
        self.cluster
            .next_event_at()
            .map_or(self.next_tick, |at| at.min(self.next_tick))
    }

    /// Whether the faults still wait for the application's first write or fetch.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        matches!(self.phase, Phase::Waiting)
    }

    /// Whether the faults are over.
    #[must_use]
    pub fn is_healed(&self) -> bool {
        !matches!(self.phase, Phase::Waiting | Phase::Faults { .. })
    }

    /// Whether the application has caught up, or has had its time.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        matches!(self.phase, Phase::Complete { .. })
    }

    /// Until when the user's check may be repeated. `None` while the application or the cluster
    /// has yet to recover.
    #[must_use]
    pub fn check_deadline(&self) -> Option<u64> {
        let Phase::Complete { cutoff, at, ending } = self.phase else {
            return None;
        };
        if ending != Ending::Exited {
            return Some(cutoff + self.settings.recovery.timeout);
        }
        // An application that has ended changes nothing any longer.
        let is_healthy = self.heal_at.is_none() && self.cluster.view().is_healthy();
        (is_healthy || at + HEALING_TIMEOUT <= self.now()).then_some(at)
    }

    /// The user's check has had its last run.
    pub fn on_checked(&mut self, outcome: CheckOutcome) {
        self.check = Some((outcome, self.now()));
    }

    /// Whether a bug in a node has stopped the cluster.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.cluster.view().failure().is_some()
    }

    /// The number of batches that the application has sent.
    #[must_use]
    pub fn batches(&self) -> usize {
        self.history.sends.attempts.len()
    }

    /// The faults so far.
    #[must_use]
    pub fn faults(&self) -> &[Injected] {
        &self.injector.injected
    }

    /// The driver's tasks since the last call.
    pub fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }

    /// Shows each process of a node with its steps since the last call.
    pub fn take_steps(&mut self, visit: impl FnMut(&Incarnation)) {
        self.cluster.take_steps(visit);
    }

    /// The application has listed an id as processed.
    pub fn on_processed(&mut self, id: &[u8]) {
        let (id, now) = (Id::of(id), self.now());
        self.history.processed.push(id);
        self.history.processed_at.entry(id).or_insert(now);
        let listed_at = self.history.listed_at.last().copied().unwrap_or(0);
        self.history.unlisted_at.entry(id).or_insert(listed_at);
    }

    /// The run has all processed ids of a reading that began at `read_at`.
    pub fn on_processed_read(&mut self, read_at: u64) {
        self.history.listed_at.insert(read_at);
    }

    /// Whether the application has received a record or begun a call since the latest such reading.
    #[must_use]
    pub fn has_worked_since_listing(&self) -> bool {
        let history = &self.history;
        history.listed_at.last().is_some_and(|listed_at| {
            let partitions = history.reads.partitions.values();
            let mut deliveries = partitions.filter_map(|reads| reads.deliveries.last());
            deliveries.any(|delivery| delivery.at > *listed_at)
                || history.calls.since(listed_at + 1).next().is_some()
        })
    }

    /// The driver has measured the load. Once the application is being stopped, it no longer matters.
    pub fn on_cpu_sample(&mut self, sample: &CpuSample) {
        if !self.history.clients.is_stopping {
            self.starvation.add(sample);
        }
    }

    /// Forgets the processed ids, because a complete list follows.
    pub fn clear_processed(&mut self) {
        self.history.processed.clear();
    }

    /// The user's complete list of expected ids, from a reading that began at `read_at`.
    pub fn on_expected<'a>(&mut self, read_at: u64, ids: impl Iterator<Item = &'a [u8]>) {
        let recovered_at = match self.phase {
            Phase::Recovery(recovery) if recovery.started_at <= read_at => {
                Some(recovery.started_at)
            }
            _ => None,
        };
        self.history.expected.replace(ids, recovered_at);
    }

    /// The id of each input record, or of each complete set in a join, if the run has a list of
    /// expected ids or a check.
    pub fn input_ids(&self) -> impl Iterator<Item = &[u8]> {
        let logs = &self.history.logs;
        logs.units(&logs.id_texts.inputs)
            .into_iter()
            .filter_map(|input| logs.id_texts.of_input(&input.record.digest))
    }

    /// A list of ids cannot be read, so the checks that need it are left out.
    pub fn skip_rule(&mut self) {
        self.settings.rule = None;
        self.settings.outputs.is_ordered = false;
    }

    /// A process of the application has ended, and will be replaced.
    pub fn on_terminated(&mut self, process: Process) {
        self.history.clients.terminate(process);
        self.readiness.on_disrupted(process, u64::MAX);
        self.terminated.push(process);
        self.drop_paused_calls(process);
    }

    /// No process of the application is paused any longer.
    pub fn on_resumed(&mut self) {
        self.effects.on_resumed(self.now());
        self.release_paused_calls();
    }

    /// Lets the cluster settle without the application, and checks the history. `failure` describes a failure of the application's command.
    pub fn finish(&mut self, failure: Option<String>) -> Report {
        let (cutoff, at, ending) = self.complete();
        let work_left = self.test.as_ref().and_then(|_| self.describe_work_left());
        let waited_until = self.check.as_ref().map_or(at, |(_, ended_at)| *ended_at);
        self.discard_unseen_faults();
        let failure = failure.map(|message| Finding {
            faults: Vec::from_iter(self.faults().last().cloned()),
            ..Finding::new(Cause::CommandFailed, message, self.now())
        });
        let is_settled = self.settle();
        let unverified = self.history.logs.restore(&self.history.sends);
        self.remove_missed_faults();
        let idle_faults = self.discard_idle_faults();
        let (view, figures) = (self.cluster.view(), self.figures());
        let (mut findings, mut scope) = match view.failure() {
            Some(bug) => (
                vec![Finding::new(Cause::BrokerBug, bug.to_owned(), at)],
                Scope::default(),
            ),
            None if !is_settled => (
                Vec::new(),
                Scope {
                    lacking: vec![
                        "the cluster did not recover, so its logs could not be checked".to_owned(),
                    ],
                    ..Scope::default()
                },
            ),
            None => self.evidence(cutoff, at).check(ending, &figures),
        };
        match self
            .check
            .as_ref()
            .map(|(check, ended_at)| check.finding(&self.evidence(cutoff, at), ending, *ended_at))
        {
            Some(Ok(finding)) => {
                scope.has_check = true;
                findings.extend(finding);
            }
            Some(Err(reason)) => scope.lacking.insert(0, reason),
            None if self.settings.check.is_some() => {
                scope
                    .lacking
                    .push("the run ended before --check-command".to_owned());
            }
            None => {}
        }
        let lacking = &mut scope.lacking;
        if let Some(feeder) = &self.feeder
            && lacking.is_empty()
        {
            lacking.extend(feeder.untested(&self.history));
        }
        if lacking.is_empty() {
            lacking.extend(self.lack_of_faults());
        }
        if lacking.is_empty() {
            lacking.extend(self.lack_of_call_faults());
        }
        lacking.splice(..0, self.lack_of_calls());
        lacking.extend(self.lack_of_planned_faults());
        lacking.extend(unverified);
        lacking.splice(..0, self.lack_of_effect());
        // The other findings may be consequences of the failure.
        findings.splice(..0, failure);
        // The application is not to blame for an outage that the run did not inject.
        if let Some(why) = self.proxy_failure() {
            findings.clear();
            scope = Scope {
                lacking: vec![why.to_owned()],
                ..Scope::default()
            };
        }
        for finding in &mut findings {
            finding.allowed |= self
                .settings
                .allowed
                .iter()
                .any(|kind| kind == finding.kind);
        }
        let coverage = self.coverage(&scope, &figures, &findings, idle_faults);
        if scope.lacking.is_empty() {
            scope.lacking.extend(self.lack_of_exercise(&coverage));
        }
        scope.lacking.extend(work_left);
        if let Some(reason) = self.test.as_ref().and_then(|_| self.lack_of_test()) {
            scope.lacking = vec![reason];
        }
        Report {
            seed: self.settings.seed,
            hash: view.hash(),
            events: view.events(),
            duration: self.now(),
            coverage,
            findings,
            lacking: scope.lacking,
            figures,
            faults: self.faults().to_vec(),
            planned: self.describe_planned_faults(),
            late_faults: self.script.late,
            unmet_conditions: set_of(self.script.unmet_conditions()),
            starved_for: self.starvation.delay(),
            has_used_all_recovery: waited_until.saturating_sub(cutoff)
                >= self.settings.recovery.timeout,
            rule: self.settings.rule.as_ref().map(Rule::to_string),
            has_rule: self.has_rule,
            command: None,
            transcript: None,
            lanes: lanes(&self.history.clients),
            call_lanes: call_lanes(&self.history.calls),
            timeline: std::mem::take(&mut self.timeline),
        }
    }

    fn complete(&mut self) -> (u64, u64, Ending) {
        self.effects.end();
        self.end_faults();
        let (cutoff, at, ending) = match self.phase {
            Phase::Complete { cutoff, at, ending } => (cutoff, at, ending),
            _ => (u64::MAX, self.now(), Ending::Exited),
        };
        self.phase = Phase::Complete { cutoff, at, ending };
        (cutoff, at, ending)
    }

    /// Runs until the logs have been complete for a while: a recovered coordinator still has markers to write.
    fn settle(&mut self) -> bool {
        for conn in Vec::from_iter(self.connections.keys().copied()) {
            self.on_close(conn);
        }
        let (deadline, mut unsettled_at) = (self.now() + HEALING_TIMEOUT, self.now());
        while self.now() < deadline && !self.has_failed() {
            self.advance(self.next_tick);
            if self.heal_at.is_some()
                || !self.cluster.view().is_healthy()
                || !self.history.logs.is_complete(self.cluster.view())
            {
                unsettled_at = self.now();
            } else if self.now() >= unsettled_at + 2 * SECOND {
                return true;
            }
        }
        false
    }

    fn evidence(&self, cutoff: u64, now: u64) -> Evidence<'_> {
        Evidence {
            history: &self.history,
            view: self.cluster.view(),
            rule: self.settings.rule.as_ref(),
            outputs: &self.settings.outputs,
            faults: self.faults(),
            has_check: self.settings.check.is_some(),
            has_feed: self.feeder.is_some(),
            cutoff,
            now,
        }
    }
}
