//! One run: relays the application's traffic, and takes it from its first request through the faults to its recovery.

mod aim;
mod properties;
mod scope;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use trialog_core::ids::{ConnId, NodeId};
use trialog_core::wire::{ApiKey, Reader, RequestHeader};
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::machine::Incarnation;
use trialog_sim_hosted::{Hosted, Layout, Received, Setup, Topic};

use crate::endpoints::Endpoints;
use crate::evictions::Evictions;
use crate::faults::{
    Disruption, Effects, Hits, Injected, Injector, Kind, Planned, Readiness, Schedule, Selection,
    Trigger,
};
use crate::feed::Feeder;
use crate::history::{Action, ClientNo, History, Id, Labeling, Process};
use crate::library::Library;
use crate::proxy::{Broken, Connection, with_length};
use crate::recovery::{Recovery, RecoveryLimits};
use crate::report::{Report, Timeline, lanes};
use crate::rule::{Check, Feed, IdField, Origin, OutputChecks, Rule};
use crate::verdict::{Cause, CheckOutcome, Ending, Evidence, Figures, Finding, Scope};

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
}

/// A run in progress. Times are those of the cluster, in nanoseconds.
#[derive(Debug)]
pub struct Run {
    settings: Settings,
    cluster: Hosted,
    connections: BTreeMap<ConnId, Connection>,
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
    injector: Injector,
    evictions: Evictions,
    feeder: Option<Feeder>,
    timeline: Timeline,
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
    /// The cluster rejects a topic, or does not start.
    pub fn start(
        settings: Settings,
        addresses: &[(String, u16)],
        wall_ms: i64,
    ) -> Result<Run, String> {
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
        history.expected.keeps_texts = settings.keeps_payloads;
        if let Some(Origin::List { input }) = settings.rule.as_ref().map(|rule| &rule.origin) {
            history.logs.id_texts.input.clone_from(input);
        }
        if let Some(check) = &settings.check {
            history.logs.id_texts.input.clone_from(&check.input);
        }
        history.logs.labelings = match &settings.rule {
            Some(Rule {
                origin: Origin::Topic(input),
                may_drop,
                ..
            }) => BTreeMap::from_iter(
                may_drop
                    .clone()
                    .map(|pattern| (input.clone(), Labeling::Droppable(pattern))),
            ),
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
        Ok(Run {
            hits: Hits::new(&settings.faults, settings.layout.nodes()),
            feeder: settings
                .feed
                .clone()
                .map(|feed| Feeder::new(feed, &settings.id_field, wall_ms)),
            next_tick: cluster.now().next_multiple_of(TICK),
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
            injector: Injector::default(),
            evictions: Evictions::default(),
            timeline: Timeline::default(),
            check: None,
            outputs: Vec::new(),
        })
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

    /// The application has connected to a broker, from `process` if that is known.
    pub fn on_open(&mut self, broker: NodeId, process: Option<Process>) -> ConnId {
        let limit = self.cluster.view().config().socket_request_max_bytes();
        let conn = self.cluster.connect(broker);
        self.connections
            .insert(conn, Connection::new(conn, broker, process, limit));
        conn
    }

    /// The user's check has connected to a broker. Its requests are not the application's.
    pub fn on_open_by_check(&mut self, broker: NodeId) -> ConnId {
        let conn = self.on_open(broker, None);
        if let Some(connection) = self.connections.get_mut(&conn) {
            connection.is_of_check = true;
        }
        conn
    }

    /// The responses on this connection advertise other ports: the values in place of the keys.
    pub fn translate_ports(&mut self, conn: ConnId, ports: BTreeMap<u16, u16>) {
        if let Some(connection) = self.connections.get_mut(&conn) {
            connection.endpoints = Endpoints::new(ports);
        }
    }

    /// The application has sent bytes.
    pub fn on_bytes(&mut self, conn: ConnId, bytes: &[u8]) {
        self.relay(conn, |run, connection| {
            connection.requests.push(bytes);
            while let Some(frame) = connection.next_request()? {
                if run.would_hide_loss(&frame) {
                    connection.held = Some(frame);
                    break;
                }

                run.effects.on_request(run.now(), conn);
                if let Some((client, action)) =
                    connection.on_request(&frame, run.now(), run.cluster.view(), &mut run.history)
                {
                    run.on_action(connection, client, action);
                }
                run.cluster.send(conn, with_length(&frame));
            }
            Ok(())
        });
    }

    /// The application has closed a connection.
    pub fn on_close(&mut self, conn: ConnId) {
        self.effects.on_closed_by_application(conn);
        self.relay(conn, |_, connection| {
            // The member exists although its process may be dead, and its eviction needs its id.
            connection.is_abandoned = true;
            connection.awaits_member_id().then_some(()).ok_or(Broken)
        });
    }

    /// The application has listed an id as processed.
    pub fn on_processed(&mut self, id: &[u8]) {
        let (id, now) = (Id::of(id), self.now());
        self.history.processed.push(id);
        self.history.processed_at.entry(id).or_insert(now);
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

    /// The id of each input record, if the run has a list of expected ids or a check.
    pub fn input_ids(&self) -> impl Iterator<Item = &[u8]> {
        let logs = &self.history.logs;
        let topic = logs.id_texts.input.iter();
        topic
            .flat_map(|topic| logs.inputs(topic))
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
    }

    /// No process of the application is paused any longer.
    pub fn on_resumed(&mut self) {
        self.effects.on_resumed(self.now());
    }

    /// Ends the faults and the feed, unless they have ended.
    pub fn end_faults(&mut self) {
        self.suspended = None;
        if !self.is_healed() {
            self.heal_at = Some(self.failover.end);
            self.phase = Phase::Healing {
                deadline: self.now().max(self.injector.pauses_end()) + HEALING_TIMEOUT,
            };
        }
    }

    /// The application has ended, or is being stopped. It gets no more faults, and no more time to catch up.
    pub fn end(&mut self, has_exited: bool) {
        self.history.clients.is_stopping = true;
        // An application that ends by itself must have completed its later work too.
        if has_exited && self.is_complete() {
            self.phase = Phase::Complete {
                cutoff: u64::MAX,
                at: self.now(),
                ending: Ending::Exited,
            };
        }
        self.complete();
    }

    /// The run has reached a limit of its own, so the application is not to blame for work that it
    /// has yet to complete.
    pub fn abort(&mut self) {
        if !self.is_complete() {
            self.end_faults();
            self.phase = Phase::Complete {
                cutoff: 0,
                at: self.now(),
                ending: Ending::CaughtUp,
            };
        }
    }

    /// Advances the time to `end`.
    pub fn advance(&mut self, end: u64) {
        while self.next_tick <= end {
            self.run_cluster(self.next_tick);
            self.tick();
            self.next_tick += TICK;
        }
        self.run_cluster(end);
    }

    /// Lets the cluster settle without the application, and checks the history. `failure` describes a failure of the application's command.
    pub fn finish(&mut self, failure: Option<String>) -> Report {
        let (cutoff, at, ending) = self.complete();
        self.discard_unseen_faults();
        let failure = failure.map(|message| Finding {
            faults: Vec::from_iter(self.faults().last().cloned()),
            ..Finding::new(Cause::CommandFailed, message, self.now())
        });
        let is_settled = self.settle();
        let unverified = self.history.logs.restore(&self.history.sends);
        self.remove_missed_faults();
        let idle_faults = self.discard_idle_faults();
        let (view, figures) = (self.cluster.view(), Figures::of(&self.history));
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
        lacking.extend(unverified);
        lacking.splice(..0, self.lack_of_effect());
        // The other findings may be consequences of the failure.
        findings.splice(..0, failure);
        for finding in &mut findings {
            finding.allowed |= self
                .settings
                .allowed
                .iter()
                .any(|kind| kind == finding.kind);
        }
        Report {
            seed: self.settings.seed,
            hash: view.hash(),
            events: view.events(),
            duration: self.now(),
            coverage: self.coverage(&scope, &figures, &findings, idle_faults),
            findings,
            lacking: scope.lacking,
            figures,
            faults: self.faults().to_vec(),
            rule: self.settings.rule.as_ref().map(Rule::to_string),
            command: None,
            transcript: None,
            lanes: lanes(&self.history.clients),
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

    /// Acts on a connection, and closes both its ends if it breaks.
    fn relay(
        &mut self,
        conn: ConnId,
        act: impl FnOnce(&mut Run, &mut Connection) -> Result<(), Broken>,
    ) {
        let Some(mut connection) = self.connections.remove(&conn) else {
            return;
        };
        if act(self, &mut connection).is_ok() {
            self.connections.insert(conn, connection);
        } else {
            connection.on_close(self.now(), &mut self.history);
            self.effects.on_closed(self.now(), conn);
            self.cluster.close(conn);
            self.outputs.push(Output::Close(conn));
        }
    }

    fn run_cluster(&mut self, end: u64) {
        self.cluster.run_until(end);
        while let Some((conn, received)) = self.cluster.receive() {
            self.relay(conn, |run, connection| {
                let Received::Bytes(bytes) = received else {
                    return Err(Broken);
                };
                connection.responses.push(&bytes);
                while let Some(frame) =
                    connection.next_response(run.now(), run.cluster.view(), &mut run.history)?
                {
                    if !connection.is_abandoned {
                        run.outputs.push(Output::Send(conn, frame));
                    } else if !connection.awaits_member_id() {
                        return Err(Broken);
                    }
                }
                Ok(())
            });
        }
        self.cluster
            .take_events()
            .into_iter()
            .for_each(|event| self.timeline.add(event));
    }

    /// Whether the request deletes topics while a failover decides over writes with weak acks.
    fn would_hide_loss(&self, frame: &Bytes) -> bool {
        let attempts = self.history.sends.attempts.iter().rev();
        self.failover.contains(&self.now())
            && RequestHeader::decode(&mut Reader::new(frame.clone()))
                .is_ok_and(|header| header.api == ApiKey::DeleteTopics)
            && attempts
                .take_while(|attempt| attempt.sent_at >= self.failover.start)
                .any(|attempt| attempt.acks != -1)
    }

    fn resume_held_requests(&mut self) {
        let held = self
            .connections
            .iter()
            .filter(|(_, connection)| connection.held.is_some());
        for conn in Vec::from_iter(held.map(|(conn, _)| *conn)) {
            self.on_bytes(conn, &[]);
        }
    }

    fn evict_terminated_members(&mut self) {
        for process in &self.terminated {
            let members = self.history.clients.take_members_of(*process).into_iter();
            // Its successor takes the place of a static member.
            self.evictions.add(
                members.filter(|member| !member.is_static),
                self.cluster.now() + 5 * TICK,
            );
        }
    }

    /// Whether the faults have had their time at `until`, or must go on for their coverage.
    fn may_end_faults(&self, until: u64, limit: u64) -> bool {
        let now = self.now();
        let is_covered = || self.hits.is_complete(now) && self.readiness.has_started(now);
        let is_futile = || self.is_out_of_work() || self.effects.ineffective_kind().is_some();
        limit <= now || (until <= now && (is_covered() || is_futile()))
    }

    fn resume_faults_for_coverage(&mut self) {
        if let Some(Phase::Faults { limit, .. }) = self.suspended
            && self.now() < limit
            && !self.is_complete()
            && self.hits.missing().next().is_some()
            && !self.is_out_of_work()
            && self.effects.ineffective_kind().is_none()
            && let Some(faults) = self.suspended.take()
        {
            self.phase = faults;
            self.heal_at = None;
        }
    }

    fn session(&self) -> u64 {
        self.cluster
            .view()
            .config()
            .broker_session_timeout_ms()
            .unsigned_abs()
            * MILLISECOND
    }

    fn tick(&mut self) {
        self.effects.advance(self.now());
        self.discard_unseen_faults();
        self.resume_faults_for_coverage();
        let (now, is_healed) = (self.now(), self.is_healed());
        self.history.follow_logs(now, self.cluster.view());
        if self.heal_at.take_if(|at| *at <= now).is_some() {
            self.cluster.heal();
        }
        self.resume_held_requests();
        self.evict_terminated_members();
        self.evictions.advance(&mut self.cluster);
        if let Some(feeder) = &mut self.feeder {
            feeder.advance(&mut self.cluster, &self.history, !is_healed);
        }
        let aim = self.aim();
        match self.phase {
            Phase::Faults { until, limit, .. } if self.may_end_faults(until, limit) => {
                let faults = std::mem::replace(&mut self.phase, Phase::Waiting);
                self.end_faults();
                self.suspended = Some(faults);
            }
            Phase::Faults {
                ref mut schedule, ..
            } => {
                schedule.advance(now, &self.hits, self.readiness.is_any_working(now), aim);
                while let Some(fault) = schedule.take_due(now, None, |_| true) {
                    let before = self.injector.injected.len();
                    self.injector.inject_untargeted(&mut self.cluster, &fault);
                    // No node may have the role that a plan names.
                    if self.injector.injected.len() > before {
                        self.hits.on_injected(now, &fault, None);
                    }
                }
            }
            Phase::Healing { deadline } => {
                let is_idle = self.feeder.as_ref().is_none_or(Feeder::is_idle)
                    && self.evictions.is_idle()
                    && self.effects.is_idle()
                    && self.heal_at.is_none()
                    && self.injector.pauses_end() <= now;
                if (is_idle && self.cluster.view().is_healthy()) || deadline <= now {
                    self.phase = Phase::Recovery(Recovery::new(now, self.settings.recovery));
                }
            }
            Phase::Recovery(mut recovery) if (now - recovery.started_at).is_multiple_of(SECOND) => {
                let cutoff = recovery.started_at;
                self.phase = match recovery.advance(now, self.evidence(cutoff, now).backlog()) {
                    Some(ending) => Phase::Complete {
                        cutoff,
                        at: now,
                        ending,
                    },
                    None => Phase::Recovery(recovery),
                };
            }
            Phase::Waiting | Phase::Recovery(_) | Phase::Complete { .. } => {}
        }
    }

    fn on_action(&mut self, connection: &mut Connection, client: ClientNo, action: Action) {
        let now = self.now();
        let process = self.history.clients[client].process;
        if self.history.clients.is_stopping {
            self.hits.on_action_at_stop(now, action);
        } else {
            self.hits
                .on_action(now, action, connection.awaits_response());
        }
        if let Some(process) = process {
            self.readiness.on_action(now, process, action);
        }
        if self.is_waiting() && matches!(action, Action::Read | Action::Write) {
            let Settings {
                seed,
                ref faults,
                ref layout,
                duration,
                ..
            } = self.settings;
            let schedule = Schedule::new(
                seed,
                faults,
                layout.nodes(),
                self.session(),
                now,
                duration.unwrap_or(60 * SECOND),
            );
            self.phase = Phase::Faults {
                schedule,
                until: duration.map_or(u64::MAX, |duration| now + duration),
                limit: faults
                    .cover_within
                    .or(duration)
                    .map_or(u64::MAX, |limit| now + limit),
            };
        }
        let suits = |kind: Kind| match kind {
            Kind::Instance(Disruption::Kill) if aim::is_idle(now, action, &self.history) => false,
            Kind::Instance(_) => process.is_some_and(|process| {
                let mut injected = self.injector.injected.iter();
                let is_new = injected.all(|fault| fault.kind != kind.name());
                self.readiness
                    .may_disrupt(now, process, is_new, &self.history)
            }),
            Kind::LostResponse => connection.awaits_response(),
            _ => true,
        };
        // A request to a broker that is down would waste the fault.
        if let Phase::Faults { schedule, .. } = &mut self.phase
            && self.cluster.view().serves(connection.node)
            && let Some(fault) = schedule.take_due(now, Some(action), suits)
        {
            self.inject(&fault, connection, client, action);
        }
    }

    fn inject(
        &mut self,
        fault: &Planned,
        connection: &mut Connection,
        client: ClientNo,
        action: Action,
    ) {
        let (now, clients) = (self.cluster.now(), &mut self.history.clients);
        let process = clients[client].process;
        match (fault.kind, process) {
            (Kind::LostResponse, _) if !connection.lose_response() => return,
            (Kind::ForcedRebalance, _) => self.evictions.add(clients.take_members(client), now),
            (Kind::Instance(_), None) => return,
            (Kind::Instance(disruption), Some(process)) => {
                self.outputs
                    .push(Output::Disrupt(process, disruption, fault.duration));
                self.effects
                    .watch(now, connection.id, disruption, fault.duration);
                if disruption == Disruption::Pause {
                    self.evictions
                        .add(clients.take_members_of(process), now + 5 * TICK);
                    self.readiness.on_disrupted(process, now + fault.duration);
                } else {
                    self.readiness.on_disrupted(process, u64::MAX);
                }
            }
            _ => {}
        }
        let trigger = Trigger {
            action,
            node: connection.node,
            client: clients[client].name.clone(),
            instance: process.map_or(1, |process| process.instance),
        };
        self.injector
            .inject_targeted(&mut self.cluster, fault, &trigger);
        self.hits.on_injected(now, fault, Some(action));
        if fault.kind.outlasts_session() {
            self.failover = now..now + fault.duration.min(self.session() + ELECTION_TIME);
        }
    }
}
