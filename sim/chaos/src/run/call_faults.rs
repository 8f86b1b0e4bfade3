//! Injects the faults that wait for a call or a mark, and states what they have tested.
//!
//! The proxy holds the call or its reply while a fault is injected. A kill drops those bytes, and a
//! pause forwards them when it ends. A restart and the faults of the cluster forward them at once.
//! A fault that needs a Kafka request then waits for the same instance's next one.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

use trialog_sim_base::clock::SECOND;
use trialog_sim_base::text::Nanos;

use super::calls::Fate;
use super::{Phase, Run};
use crate::calls::{CallConn, variable_of};
use crate::faults::{
    Anchor, COUNT_TIMEOUT, Call, CallFault, Coverage, Disruption, Due, Fit, Kind, Moment, Planned,
    Request, Script, TimedFault,
};
use crate::history::Action;

const UNLABELED: &str = "those without a known pattern";
/// The instances have joined their group this long after the first one has fetched.
const JOIN_TIME: u64 = 8 * SECOND;

/// The script that a fault belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Plan,
    Draw,
}

impl Run {
    /// Call before the bytes are forwarded.
    pub(super) fn inject_at_call(&mut self, request: &Request) -> Fate {
        let now = self.now();
        self.script.count(request);
        self.dependencies.draw.script.count(request);
        // Only a test arms a fault this early. Its application may call before it writes, as to an outbox.
        if self.is_waiting() && self.script.waits_for_call(now) {
            self.begin_faults();
        }
        // Otherwise, the calls with which an application starts are no work yet.
        if self.is_waiting() || self.history.clients.is_stopping {
            return Fate::Forward;
        }
        self.hits.on_action(now, request.action, true);
        if let Some(process) = request.process {
            self.readiness.on_call(now, process);
        }
        if self.is_healed() {
            return Fate::Forward;
        }
        for source in [Source::Plan, Source::Draw] {
            let mut script = std::mem::take(self.script_of(source));
            let due = self.take_due(&mut script, request);
            *self.script_of(source) = script;
            if let Some(due) = due {
                return self.inject_due(source, &due, request);
            }
        }
        Fate::Forward
    }

    /// Call before the reply is forwarded.
    pub(super) fn inject_at_reply(&mut self, conn: CallConn) -> Fate {
        let mut fate = Fate::Forward;
        for source in [Source::Plan, Source::Draw] {
            let script = self.script_of(source);
            for (due, request) in script.on_response(|request| request.is_call_on(conn)) {
                if !self.is_healed() {
                    fate = fate.max(self.inject_due(source, &due, &request));
                }
            }
        }
        fate
    }

    /// Arms the next drawn fault. After the duration, it does so only for the coverage.
    pub(super) fn advance_call_draw(&mut self) {
        let (Phase::Faults { until, .. }, Some(since)) = (&self.phase, self.faults_from) else {
            return;
        };
        let now = self.now();
        let mut missing = self.hits.missing();
        let is_needed =
            now < *until || missing.any(|(_, action)| action.is_some_and(Action::is_external));
        let mut faults = self.injector.injected.iter();
        let is_disrupted = faults.any(|fault| fault.instance.is_some() && now < fault.end());
        let draw = &mut self.dependencies.draw;
        draw.advance(now, &self.history.calls, since, is_needed && !is_disrupted);
    }

    /// Whether this is a pause at a call, and no other instance could take over yet. One that has
    /// not begun to work by now probably has no partition.
    pub(super) fn lacks_successor(&self, kind: Kind, request: &Request) -> bool {
        let is_early = self
            .faults_from
            .is_some_and(|at| self.now() < at + JOIN_TIME);
        kind == Kind::Instance(Disruption::Pause)
            && request.action.is_external()
            && is_early
            && self.readiness.started_instances() < self.settings.instances.min(2)
    }

    /// Begins the outage of one dependency, or of all. The caller resets the connection `except`.
    pub(super) fn inject_outage(
        &mut self,
        name: Option<&str>,
        duration: u64,
        except: Option<CallConn>,
    ) {
        for index in 0..self.settings.calls.dependencies.len() {
            if name.is_none_or(|name| name == self.settings.calls.dependencies[index]) {
                self.begin_outage(index, self.now() + duration, except);
            }
        }
    }

    /// The dependencies and marks that the run has not seen.
    pub(super) fn lack_of_calls(&self) -> Vec<String> {
        let (settings, state) = (&self.settings.calls, &self.dependencies);
        let names = settings.dependencies.iter().enumerate();
        let uncalled = names.filter(|(index, _)| !state.called.contains(index));
        let mut reasons = Vec::from_iter(uncalled.map(|(_, name)| {
            let variable = variable_of(name);
            format!(
                "no call passed the proxy of {name}, with or without TLS; the application must use the address in {variable} or {{{name}}}"
            )
        }));
        let marks = settings.marks.iter().enumerate();
        let unmatched = marks.filter(|(index, _)| !state.marked.contains(index));
        reasons.extend(
            unmatched.map(|(_, mark)| {
                format!("no line of the application's output matched --mark {mark}")
            }),
        );
        reasons
    }

    /// Why the drawn faults have tested no dependency, if they were to.
    pub(super) fn lack_of_call_faults(&self) -> Option<String> {
        let is_of_dependency = |kind: Kind| matches!(kind, Kind::Dependency(_));
        let mut kinds = self.settings.faults.kinds.iter().copied();
        (kinds.any(is_of_dependency) && !self.hits.has_hit(|kind, _| is_of_dependency(kind))).then(
            || "no fault met a call to a dependency; keep the application at work for longer, and see --until-covered".to_owned(),
        )
    }

    /// What may have kept a planned fault from its call.
    pub(super) fn explain_missing_call(&self, fault: &TimedFault) -> &'static str {
        let is_at_call = |anchor: &&Anchor| anchor.request == Some(Action::Call);
        let Some(anchor) = fault.on.as_ref().filter(is_at_call) else {
            return "";
        };
        let mut encrypted = self.dependencies.encrypted.iter();
        let has_tls = encrypted.any(|index| {
            let name = &self.settings.calls.dependencies[*index];
            anchor.dependency.as_ref().is_none_or(|named| named == name)
        });
        match (has_tls, anchor.pattern.is_some()) {
            (true, true) => {
                ". The proxy saw TLS, which hides every pattern; turn it off, or use `nth` or `bytes`"
            }
            (false, true) => {
                ". The proxy saw no TLS. A driver that has prepared a statement no longer sends its text; use `nth` or `bytes` then"
            }
            (true, false) => ". The proxy saw TLS",
            (false, false) => ". The proxy saw no TLS",
        }
    }

    /// Lists the kinds of call that have had a fault, and the others.
    pub(super) fn list_calls(&self, coverage: &mut Coverage) {
        let mut calls: BTreeMap<(&str, &str), bool> = BTreeMap::new();
        for call in self.history.calls.since(self.faults_from.unwrap_or(0)) {
            if let Some(name) = &call.dependency {
                let label = call.label().unwrap_or(UNLABELED);
                *calls.entry((name, label)).or_default() |= call.fault_at.is_some();
            }
        }
        for name in BTreeSet::from_iter(calls.keys().map(|(name, _)| *name)) {
            // A call without a pattern may be any of the others, once its statement is prepared.
            if calls.get(&(name, UNLABELED)) == Some(&true) {
                calls.retain(|(other, _), is_hit| *is_hit || *other != name);
            }
            for (is_hit, lines) in [
                (true, &mut coverage.covered),
                (false, &mut coverage.not_covered),
            ] {
                let listed = calls
                    .iter()
                    .filter(|((other, _), hit)| (*other, **hit) == (name, is_hit));
                let labels = Vec::from_iter(listed.map(|((_, label), _)| *label));
                if !labels.is_empty() {
                    lines.push(format!("calls to {name}: {}", labels.join(", ")));
                }
            }
        }
    }

    fn script_of(&mut self, source: Source) -> &mut Script {
        match source {
            Source::Plan => &mut self.script,
            Source::Draw => &mut self.dependencies.draw.script,
        }
    }

    fn inject_due(&mut self, source: Source, due: &Due, request: &Request) -> Fate {
        let (now, first, fault) = (self.now(), self.faults().len(), &due.fault);
        let call = request.call().expect("only calls and marks get here");
        let Some(fate) = self.take_effect(due, request, call) else {
            self.script_of(source).defer(due, request.process);
            return Fate::Forward;
        };
        // No node has the role that the fault names.
        if self.faults().len() == first {
            return fate;
        }
        let written = self.script_of(source).written(due.id).clone();
        let (at, anchor) = self.saved_anchor(written, request, call);
        self.injector.save_from(first, at, Some(&anchor));
        self.hits.on_injected(now, fault, Some(request.action));
        let injected = self.faults()[first].clone();
        self.script_of(source).on_injected(due, injected, None);
        if let Some(call) = self.history.calls.get_mut(call.no) {
            call.fault_at = Some(now);
        }
        fate
    }

    /// `None` for a fault that needs a Kafka request of the same instance, which it then waits for.
    fn take_effect(&mut self, due: &Due, request: &Request, call: &Call) -> Option<Fate> {
        let (now, fault) = (self.now(), &due.fault);
        let occasion = self.describe_occasion(due, request, call);
        let until = now + fault.duration;
        let mut target = String::new();
        let fate = match (fault.kind, request.process) {
            (Kind::Dependency(CallFault::LostReply), _) => Fate::Drop,
            (Kind::Dependency(CallFault::HeldCall), _) => Fate::Hold {
                until,
                paused: None,
            },
            (Kind::Dependency(CallFault::Outage), _) => {
                let name = call.dependency.as_deref();
                target = format!(" of {}", name.unwrap_or("every dependency"));
                self.inject_outage(name, fault.duration, call.conn);
                Fate::Drop
            }
            (Kind::Instance(disruption), Some(process)) => {
                let conn = self.dependencies.broker_conns.get(&process).copied();
                let conn = conn.filter(|conn| self.connections.contains_key(conn));
                self.disrupt(process, disruption, fault.duration, conn);
                match disruption {
                    Disruption::Kill => Fate::Drop,
                    Disruption::Pause => Fate::Hold {
                        until,
                        paused: Some(process),
                    },
                    Disruption::Restart => Fate::Forward,
                }
            }
            (Kind::ForcedRebalance, Some(process)) => {
                let members = self.history.clients.take_members_of(process);
                if members.is_empty() {
                    return None;
                }
                self.evictions.add(members, now);
                Fate::Forward
            }
            (Kind::Cluster(_), _) => {
                self.injector
                    .inject_untargeted(&mut self.cluster, fault, &occasion);
                return Some(Fate::Forward);
            }
            _ => return None,
        };
        self.record(fault, request, &target, &occasion);
        Some(fate)
    }

    fn record(&mut self, fault: &Planned, request: &Request, target: &str, occasion: &str) {
        let instance = request.process.map_or(1, |process| process.instance);
        self.injector
            .record(self.now(), fault, None, Some(instance), target, occasion);
    }

    /// Such as ", at a call to db (COMMIT) by instance 2".
    fn describe_occasion(&self, due: &Due, request: &Request, call: &Call) -> String {
        let mut text = match (&call.dependency, due.moment) {
            (None, _) => ", at a mark".to_owned(),
            (Some(name), Some(Moment::Response))
                if due.fault.kind != Kind::Dependency(CallFault::LostReply) =>
            {
                format!(", at the reply to a call to {name}")
            }
            (Some(name), _) => format!(", at a call to {name}"),
        };
        text.extend(call.patterns.first().map(|pattern| format!(" ({pattern})")));
        let instance = self.instance_of(request);
        text.extend(instance.map(|instance| format!(" by instance {instance}")));
        if due.fit != Fit::Exact {
            text.push_str(", after its deadline");
        }
        text
    }

    /// The time and the anchor with which a plan repeats a fault that comes now.
    fn saved_anchor(&self, written: TimedFault, request: &Request, call: &Call) -> (u64, Anchor) {
        let mut anchor = written.on.unwrap_or_default();
        // Neighbouring calls differ, so a count must not give way to a time or a deadline.
        if anchor.nth.is_some() {
            return (written.at.unwrap_or(0), anchor);
        }
        anchor.request = Some(request.action);
        anchor.dependency.clone_from(&call.dependency);
        if !anchor.follows {
            // A call that has met its size may have a pattern that no later one has.
            if anchor.pattern.is_none() && anchor.bytes.is_none() {
                anchor.pattern = call.patterns.first().cloned();
            }
            anchor.instance = self.instance_of(request).and_then(NonZeroUsize::new);
            anchor.deadline.get_or_insert(Nanos(COUNT_TIMEOUT));
        }
        (self.saved_time(true), anchor)
    }
}
