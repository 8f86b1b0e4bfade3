//! Anchors faults in the application's requests: arms those of a test, decides the conditions that
//! they wait for, and writes down each injected fault so that a plan can repeat it.

use std::collections::BTreeMap;
use std::num::{NonZeroU64, NonZeroUsize};

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::text::Nanos;

use super::{Run, aim};
use crate::faults::{
    Anchor, CONDITION_TIMEOUT, COUNT_TIMEOUT, Condition, Disruption, Effect, FaultId, FaultState,
    Injected, Kind, Planned, Request, TimedFault,
};
use crate::history::{Action, Id};
use crate::report::counted;

/// A process has had the time to process a record this long after it has received it.
const PROCESSING_TIME: u64 = SECOND;
/// Older deliveries are not searched for an uncommitted record.
const DELIVERY_AGE_MAX: u64 = 60 * SECOND;
/// A saved fault waits from this long before its original time, because its request may be early.
const LEAD: u64 = 300 * MILLISECOND;
/// The end of a plan waits this long for an instance to start again.
const START_TIMEOUT: u64 = 30 * SECOND;

/// The number of requests so far, by their kind, their group or topic, and their instance.
#[derive(Debug, Default)]
pub struct Counts(pub BTreeMap<(Action, Option<String>, Option<usize>), u64>);

impl Run {
    /// Adds a fault to the running cluster. Its time and its count of requests begin now. If the
    /// faults have ended, they begin again.
    ///
    /// # Errors
    /// The cluster cannot have this fault, or the run is ending.
    pub fn arm(&mut self, mut fault: TimedFault) -> Result<FaultId, String> {
        fault.validate(self.settings.layout.nodes())?;
        fault.validate_calls(&self.settings.calls)?;
        if self.history.clients.is_stopping {
            return Err("the run is ending".to_owned());
        }
        if self.is_healed() {
            self.begin_faults();
        }
        fault.at.get_or_insert(0);
        let id = self.add_to_script(fault, Some(self.now()));
        self.inject_due_faults();
        Ok(id)
    }

    /// `None` if the run has no such fault.
    #[must_use]
    pub fn fault_state(&self, id: FaultId) -> Option<FaultState> {
        self.script.state(id, self.now(), |kind, conn| {
            (kind == Kind::LostResponse && self.connections.contains_key(&conn))
                || (kind == Kind::ForcedRebalance && !self.evictions.is_idle())
        })
    }

    /// Withdraws a fault that still waits; an injected one runs to its end. Returns its new state.
    pub fn disarm(&mut self, id: FaultId) -> Option<FaultState> {
        self.script.disarm(id);
        self.fault_state(id)
    }

    pub(super) fn add_to_script(&mut self, fault: TimedFault, origin: Option<u64>) -> FaultId {
        if let Some(pattern) = fault.on.as_ref().and_then(|anchor| anchor.pattern.as_ref()) {
            self.dependencies.patterns.add(pattern);
        }
        let (delay, planned) = Planned::of_plan(
            &fault,
            self.settings.seed,
            self.script.len() as u64,
            self.settings.layout.nodes(),
            self.session(),
            self.random_faults_duration(),
        );
        self.script.add(fault, planned, origin, delay)
    }

    /// Whether a plan with a tail is over. The tail begins when the last fault has ended, and its
    /// instance is back.
    pub(super) fn advance_tail(&mut self) -> bool {
        let now = self.now();
        let Some(tail) = self.settings.faults.tail else {
            return false;
        };
        let ends = self.faults().iter().map(|fault| fault.end());
        let end = ends.max().unwrap_or(0);
        if self.script.pending().next().is_some() || now < end || self.is_awaiting_instance() {
            self.tail_from = now;
            return false;
        }
        self.tail_from + tail <= now
    }

    /// Whether an instance that a fault has ended is still to start again.
    pub(super) fn is_awaiting_instance(&self) -> bool {
        let end = self.faults().iter().map(Injected::end).max().unwrap_or(0);
        self.readiness.is_any_restarting() && self.now() < end + START_TIMEOUT
    }

    /// Whether the condition holds for a fault of this kind, at this request.
    pub(super) fn holds(&self, condition: Condition, kind: Kind, request: &Request) -> bool {
        match condition {
            Condition::AtWork => {
                self.is_at_work(kind, request) && !self.lacks_successor(kind, request)
            }
            // Results are read with a delay, so a single look would see losses that are none.
            Condition::CommittedWithoutResult => {
                self.is_exposed && self.has_exposed_input() == Some(true)
            }
            Condition::ReceivedWithoutCommit => self.has_uncommitted_delivery(request),
        }
    }

    /// The anchor of a fault that comes now. It has waited for `awaited`, if for any condition.
    pub(super) fn anchor(
        &self,
        kind: Kind,
        request: &Request,
        awaited: Option<Condition>,
    ) -> Anchor {
        let batch = request.batches.first();
        let topic = batch.map(|batch| batch.topic.clone());
        let (id, position) = batch.and_then(|batch| batch.ids.first().copied()).unzip();
        let id = id.and_then(|id| self.text_of(id, request));
        let record = position.flatten().filter(|_| id.is_none());
        let instance = self.instance_of(request);
        let key = (
            request.action,
            request.group.clone().or(topic.clone()),
            instance,
        );
        let nth = self.counts.0.get(&key).copied();
        let condition = self.harmful_condition(kind, request, awaited);
        Anchor {
            request: Some(request.action),
            group: request.group.clone(),
            topic,
            instance: instance.and_then(NonZeroUsize::new),
            nth: nth
                .filter(|_| id.is_none() && record.is_none())
                .and_then(NonZeroU64::new),
            record: record.and_then(NonZeroU64::new),
            id,
            condition,
            deadline: Some(Nanos(match condition {
                None | Some(Condition::AtWork) => COUNT_TIMEOUT,
                Some(Condition::CommittedWithoutResult | Condition::ReceivedWithoutCommit) => {
                    CONDITION_TIMEOUT
                }
            })),
            ..Anchor::default()
        }
    }

    /// The field `at` of a fault that comes now.
    pub(super) fn saved_time(&self, has_anchor: bool) -> u64 {
        let elapsed = self.now() - self.faults_from.unwrap_or(self.now());
        let at = elapsed.saturating_sub(if has_anchor { LEAD } else { 0 });
        at - at % super::TICK
    }

    pub(super) fn count(&mut self, request: &Request) {
        self.script.count(request);
        let instance = self.instance_of(request);
        let mut names = Vec::from_iter(request.batches.iter().map(|batch| Some(&batch.topic)));
        names.dedup();
        if names.is_empty() {
            names.push(request.group.as_ref());
        }
        for name in names {
            let key = (request.action, name.cloned(), instance);
            *self.counts.0.entry(key).or_default() += 1;
        }
    }

    /// The planned faults that never came, or never reached the application.
    pub(super) fn lack_of_planned_faults(&self) -> Option<String> {
        let missed = self.script.injected().filter(|(fault, injected)| {
            let mut absent = self.effects.with(Effect::Absent);
            absent.any(|missed| missed == (fault.kind, injected.at_ns))
        });
        let missed = missed.map(|(fault, _)| fault);
        let mut lacking = self.script.pending().chain(missed);
        let first = lacking.next()?;
        let first = format!("{first}{}", self.explain_missing_call(first));
        Some(match lacking.count() as u64 {
            0 => format!("a planned fault was never injected: {first}"),
            more => format!(
                "{} were never injected, such as: {first}",
                counted(more + 1, "planned fault")
            ),
        })
    }

    /// Why a plan with a tail has not tested an instance, although all of its faults came. No option
    /// for random faults would help.
    pub(super) fn lack_of_planned_hits(&self) -> Option<String> {
        let is_spared = self.hits.spared_instances() || self.missing_disruption().is_some();
        (is_spared && self.lack_of_planned_faults().is_none()).then(|| {
            "a planned fault came after the application's last record, or the wire did not show its effect; keep the application at work for longer, or let --feed write its input".to_owned()
        })
    }

    /// The planned faults that have come, in words.
    pub(super) fn describe_planned_faults(&self) -> Vec<String> {
        let injected = self.script.injected().map(|(_, injected)| injected);
        let mut injected = Vec::from_iter(injected.filter(|fault| self.faults().contains(fault)));
        injected.sort_by_key(|fault| fault.at_ns);
        let describe = |fault: &Injected| {
            let mut unseen = self.effects.with(Effect::Unknown);
            if unseen.any(|(kind, at)| (kind.name(), at) == (&*fault.kind, fault.at_ns)) {
                format!("{fault}; the wire did not show its effect")
            } else {
                fault.to_string()
            }
        };
        injected.into_iter().map(describe).collect()
    }

    /// A plan keeps the state that an instance was in, although the fault may have met it by chance.
    fn harmful_condition(
        &self,
        kind: Kind,
        request: &Request,
        awaited: Option<Condition>,
    ) -> Option<Condition> {
        if !matches!(kind, Kind::Instance(_)) {
            return awaited;
        }
        let mut conditions = awaited.into_iter().filter(|own| *own != Condition::AtWork);
        conditions.next().or_else(|| {
            Some(if self.has_exposed_input() == Some(true) {
                Condition::CommittedWithoutResult
            } else if self.has_uncommitted_delivery(request) {
                Condition::ReceivedWithoutCommit
            } else {
                Condition::AtWork
            })
        })
    }

    fn is_at_work(&self, kind: Kind, request: &Request) -> bool {
        let now = self.now();
        if kind == Kind::Instance(Disruption::Kill)
            && aim::is_idle(now, request.action, &self.history)
        {
            return false;
        }
        let is_new = self.faults().iter().all(|fault| fault.kind != kind.name());
        request.process.is_none_or(|process| {
            self.readiness
                .may_disrupt(now, process, is_new, &self.history)
        })
    }

    fn has_uncommitted_delivery(&self, request: &Request) -> bool {
        let now = self.now();
        self.history.reads.partitions.values().any(|reads| {
            let deliveries = reads.deliveries.iter().rev();
            let mut recent = deliveries.take_while(|delivery| now < delivery.at + DELIVERY_AGE_MAX);
            let processed = recent.find(|delivery| {
                delivery.at + PROCESSING_TIME <= now
                    && self.history.clients[delivery.client].process == request.process
            });
            processed.is_some_and(|delivery| {
                reads.groups.values().any(|group| {
                    group.readers.contains(&delivery.client)
                        && group.committed <= Some(delivery.offsets.start)
                })
            })
        })
    }

    /// A plan names no instance if there is only one.
    pub(super) fn instance_of(&self, request: &Request) -> Option<usize> {
        let process = request.process.filter(|_| self.settings.instances > 1);
        process.map(|process| process.instance)
    }

    /// The id of a record of the request, if the run keeps payloads and has all of its text.
    fn text_of(&self, id: Id, request: &Request) -> Option<String> {
        let attempts = self.history.sends.attempts.iter().rev();
        let mut records = attempts
            .filter(|attempt| Some(attempt.client) == request.client())
            .take(request.batches.len())
            .flat_map(|attempt| &attempt.records);
        let digest = records.find(|digest| digest.id == Some(id))?;
        let text = self.history.logs.id_texts.get(digest)?;
        (Id::of(text.as_bytes()) == id).then(|| text.to_owned())
    }
}
