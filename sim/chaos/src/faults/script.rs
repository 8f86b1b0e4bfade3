//! The faults that a plan lists or a test arms, from their wait for a request to their end.
//!
//! A fault with a deadline lowers its demands twice. At the deadline, the next matching request
//! will do. [`MATCH_TIMEOUT`] later, the application evidently sends no such request any longer,
//! and any request that suits the fault's kind will do. A fault at a call keeps its dependency and its
//! pattern, and gives up only its instance.

use trialog_sim_base::clock::SECOND;
use trialog_wire::ids::ConnId;

use super::{Anchor, CallFault, Condition, Injected, Kind, Moment, Planned, Request, TimedFault};
use crate::history::{Action, Process};

/// Without a deadline, a condition applies for this long after the rest of its anchor is met.
pub const CONDITION_TIMEOUT: u64 = 10 * SECOND;
/// A saved fault waits this long for its count or its record. Longer would move it into the next fault.
pub const COUNT_TIMEOUT: u64 = 3 * SECOND;
/// Twice the default interval of commits and heartbeats.
const MATCH_TIMEOUT: u64 = 10 * SECOND;

/// Identifies a fault of a plan, or an armed one, within its run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FaultId(pub usize);

/// How far such a fault has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultState {
    /// Its time or its request has not come.
    Waiting,
    /// It is in effect.
    Injected(Injected),
    /// It has had its full effect. The cluster may still be recovering.
    Ended(Injected),
    /// It was withdrawn while it waited.
    Disarmed,
}

/// How well a request has met the anchor of its fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    Exact,
    AfterDeadline,
    OtherRequest,
}

/// A fault whose moment has come. It keeps waiting unless [`Script::on_injected`] follows.
#[derive(Debug)]
pub struct Due {
    pub id: FaultId,
    pub fault: Planned,
    pub fit: Fit,
    /// It has waited for this.
    pub condition: Option<Condition>,
    pub moment: Option<Moment>,
}

#[derive(Debug, Default)]
pub struct Script {
    entries: Vec<Entry>,
    /// The number of faults that came after their deadlines.
    pub late: usize,
}

#[derive(Debug)]
struct Entry {
    written: TimedFault,
    fault: Planned,
    /// The time from `origin` until it starts to wait.
    delay: u64,
    /// `None` until the faults begin, or its leader is injected.
    origin: Option<u64>,
    /// The fault that it follows.
    leader: Option<FaultId>,
    /// The instance that this leader has hit.
    instance: Option<usize>,
    /// The call that it has taken did not have its size or its number.
    has_missed_call: bool,
    /// The matching requests so far.
    count: u64,
    /// One of them had its record.
    has_seen_record: bool,
    /// When only its condition was first lacking.
    ready_at: Option<u64>,
    /// Its condition has held at a matching request.
    has_held: bool,
    state: State,
}

#[derive(Debug)]
enum State {
    Waiting,
    AwaitingResponse(Request, Fit),
    /// Its call has come. Its kind also needs a Kafka request, which must be of this process.
    AwaitingRequest(Option<Process>, Fit),
    /// At a request of this connection, if at any.
    Injected(Box<Injected>, Option<ConnId>),
    Disarmed,
}

impl Script {
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// `fault` is `written` with all details. Its `delay` counts from `origin`, or else from the
    /// beginning of the faults.
    pub fn add(
        &mut self,
        written: TimedFault,
        fault: Planned,
        origin: Option<u64>,
        delay: u64,
    ) -> FaultId {
        let follows = written.on.as_ref().is_some_and(|anchor| anchor.follows);
        let mut entries = self.entries.iter();
        let leader = entries
            .rposition(|entry| matches!(entry.fault.kind, Kind::Dependency(_)))
            .filter(|index| follows && self.entries[*index].is_pending());
        self.entries.push(Entry {
            written,
            fault,
            delay: if leader.is_some() { 0 } else { delay },
            origin: origin.filter(|_| leader.is_none()),
            leader: leader.map(FaultId),
            instance: None,
            has_missed_call: false,
            count: 0,
            has_seen_record: false,
            ready_at: None,
            has_held: false,
            state: State::Waiting,
        });
        FaultId(self.entries.len() - 1)
    }

    /// The faults begin.
    pub fn begin(&mut self, now: u64) {
        for entry in self
            .entries
            .iter_mut()
            .filter(|entry| entry.leader.is_none())
        {
            entry.origin.get_or_insert(now);
        }
    }

    /// The faults that need no request, and whose time has come.
    pub fn due(&self, now: u64) -> Vec<Due> {
        let is_due = |entry: &Entry| {
            entry.written.on.is_none() && entry.fault.kind.actions().is_empty() && entry.waits(now)
        };
        let entries = self.entries.iter().enumerate();
        entries
            .filter(|(_, entry)| is_due(entry))
            .map(|(index, entry)| entry.due(index, Fit::Exact))
            .collect()
    }

    /// Every request counts, even one that no fault may hit.
    pub fn count(&mut self, request: &Request) {
        for entry in &mut self.entries {
            if let Some(anchor) = &entry.written.on
                && matches!(entry.state, State::Waiting)
                && anchor.matches(entry.fault.kind, request)
                && !entry.ignores(request)
            {
                entry.count += 1;
                entry.has_seen_record |= anchor.is_carried_by(request);
            }
        }
    }

    /// The first fault that comes at this request, which must have been counted.
    pub fn on_request(
        &mut self,
        now: u64,
        request: &Request,
        mut holds: impl FnMut(Kind, Condition) -> bool,
    ) -> Option<Due> {
        for (index, entry) in self.entries.iter_mut().enumerate() {
            if let Some(fit) = entry.fit(now, request, &mut holds) {
                if let Some(anchor) = entry
                    .written
                    .on
                    .as_ref()
                    .filter(|_| request.call().is_some())
                {
                    let has_number = anchor.nth.is_none_or(|nth| nth.get() == entry.count);
                    entry.has_missed_call = !has_number || !anchor.has_size_of(request);
                }
                let due = entry.due(index, fit);
                if due.moment != Some(Moment::Response) {
                    return Some(due);
                }
                entry.state = State::AwaitingResponse(request.clone(), fit);
            }
        }
        None
    }

    /// Whether a fault waits for the response to such a request.
    pub fn awaits_response(&self, is_meant: impl Fn(&Request) -> bool) -> bool {
        self.entries.iter().any(|entry| entry.awaits(&is_meant))
    }

    /// The faults that come after the response to such a request, each with its request.
    pub fn on_response(&mut self, is_meant: impl Fn(&Request) -> bool) -> Vec<(Due, Request)> {
        let mut due = Vec::new();
        for (index, entry) in self.entries.iter_mut().enumerate() {
            if let State::AwaitingResponse(request, fit) = &entry.state
                && is_meant(request)
            {
                due.push((entry.due(index, *fit), request.clone()));
                entry.state = State::Waiting;
            }
        }
        due
    }

    /// No response will come to such requests.
    pub fn on_closed(&mut self, is_meant: impl Fn(&Request) -> bool) {
        for entry in &mut self.entries {
            if entry.awaits(&is_meant) {
                entry.state = State::Waiting;
            }
        }
    }

    pub fn on_injected(&mut self, due: &Due, injected: Injected, conn: Option<ConnId>) {
        self.late += usize::from(due.fit != Fit::Exact);
        for follower in &mut self.entries[due.id.0..] {
            if follower.leader == Some(due.id) {
                follower.origin = Some(injected.at_ns);
                follower.instance = injected.instance;
            }
        }
        self.entries[due.id.0].state = State::Injected(Box::new(injected), conn);
    }

    /// The call of a fault has come, and its kind waits for the next Kafka request of that process.
    pub fn defer(&mut self, due: &Due, process: Option<Process>) {
        self.entries[due.id.0].state = State::AwaitingRequest(process, due.fit);
    }

    pub fn written(&self, id: FaultId) -> &TimedFault {
        &self.entries[id.0].written
    }

    /// The last end of this fault and the later ones. `None` unless one has been injected.
    pub fn end_from(&self, id: FaultId) -> Option<u64> {
        let injected = self.entries[id.0..].iter().filter_map(Entry::injected);
        injected.map(Injected::end).max()
    }

    /// An injected fault has had no effect, and waits for the next request.
    pub fn rearm(&mut self, id: FaultId) {
        self.entries[id.0].state = State::Waiting;
    }

    /// Whether a fault has the time to wait for a call or a mark.
    pub fn waits_for_call(&self, now: u64) -> bool {
        let mut waiting = self.entries.iter().filter(|entry| entry.waits(now));
        waiting.any(|entry| match &entry.written.on {
            Some(anchor) => anchor.is_external(),
            None => entry.fault.kind.waits_for(Action::Call),
        })
    }

    /// Whether a fault has the time to wait for this condition.
    pub fn waits_for(&self, now: u64, condition: Condition) -> bool {
        let mut waiting = self.entries.iter().filter(|entry| entry.waits(now));
        waiting
            .any(|entry| entry.written.on.as_ref().and_then(|on| on.condition) == Some(condition))
    }

    pub fn disarm(&mut self, id: FaultId) {
        if let Some(entry) = self
            .entries
            .get_mut(id.0)
            .filter(|entry| entry.is_pending())
        {
            entry.state = State::Disarmed;
        }
    }

    /// `lingers` says whether a fault at a request of this connection has yet to take effect.
    pub fn state(
        &self,
        id: FaultId,
        now: u64,
        lingers: impl Fn(Kind, ConnId) -> bool,
    ) -> Option<FaultState> {
        let entry = self.entries.get(id.0)?;
        Some(match &entry.state {
            State::Waiting | State::AwaitingResponse(..) | State::AwaitingRequest(..) => {
                FaultState::Waiting
            }
            State::Injected(injected, conn)
                if now < injected.end()
                    || conn.is_some_and(|conn| lingers(entry.fault.kind, conn)) =>
            {
                FaultState::Injected((**injected).clone())
            }
            State::Injected(injected, _) => FaultState::Ended((**injected).clone()),
            State::Disarmed => FaultState::Disarmed,
        })
    }

    /// The faults that have not been injected.
    pub fn pending(&self) -> impl Iterator<Item = &TimedFault> {
        let pending = self.entries.iter().filter(|entry| entry.is_pending());
        pending.map(|entry| &entry.written)
    }

    /// The conditions that never held, although their faults came, in words.
    pub fn unmet_conditions(&self) -> impl Iterator<Item = &'static str> {
        let injected = self
            .entries
            .iter()
            .filter(|entry| entry.injected().is_some());
        injected.flat_map(|entry| {
            let condition = entry
                .written
                .on
                .as_ref()
                .and_then(|anchor| anchor.condition);
            let condition = condition
                .filter(|_| !entry.has_held)
                .map(Condition::describe);
            let call = entry
                .has_missed_call
                .then_some("the call has its planned size and number");
            condition.into_iter().chain(call)
        })
    }

    /// The injected faults.
    pub fn injected(&self) -> impl Iterator<Item = (&TimedFault, &Injected)> {
        let entries = self.entries.iter();
        entries.filter_map(|entry| Some((&entry.written, entry.injected()?)))
    }
}

impl Entry {
    fn is_pending(&self) -> bool {
        !matches!(self.state, State::Injected(..) | State::Disarmed)
    }

    fn injected(&self) -> Option<&Injected> {
        match &self.state {
            State::Injected(injected, _) => Some(injected),
            _ => None,
        }
    }

    fn awaits(&self, is_meant: impl Fn(&Request) -> bool) -> bool {
        matches!(&self.state, State::AwaitingResponse(request, _) if is_meant(request))
    }

    fn moment(&self) -> Option<Moment> {
        match (self.fault.kind, &self.state) {
            (Kind::Dependency(CallFault::LostReply), _) => Some(Moment::Response),
            (_, State::AwaitingRequest(..)) => None,
            _ => self.written.on.as_ref().and_then(|anchor| anchor.moment),
        }
    }

    fn waits(&self, now: u64) -> bool {
        matches!(self.state, State::Waiting)
            && self.origin.is_some_and(|origin| origin + self.delay <= now)
    }

    fn due(&self, index: usize, fit: Fit) -> Due {
        let anchor = self.written.on.as_ref();
        Due {
            id: FaultId(index),
            fault: self.fault.clone(),
            fit,
            condition: anchor.and_then(|anchor| anchor.condition),
            moment: self.moment(),
        }
    }

    /// `None` if the fault does not come at this request.
    fn fit(
        &mut self,
        now: u64,
        request: &Request,
        holds: &mut impl FnMut(Kind, Condition) -> bool,
    ) -> Option<Fit> {
        let kind = self.fault.kind;
        if !self.can_hit(request) || self.ignores(request) {
            return None;
        }
        if let State::AwaitingRequest(process, fit) = self.state {
            return (request.process == process && kind.waits_for(request.action)).then_some(fit);
        }
        if !self.waits(now) {
            return None;
        }
        let Some(anchor) = &self.written.on else {
            let is_start = request.call().is_none_or(|call| call.is_start);
            return (is_start && kind.actions().contains(&request.action)).then_some(Fit::Exact);
        };
        let Anchor { nth, deadline, .. } = *anchor;
        let is_match = anchor.matches(kind, request);
        let is_met = is_match
            && anchor
                .condition
                .is_none_or(|condition| holds(kind, condition));
        self.has_held |= is_met;
        if is_match
            && self.has_seen_record
            && anchor.has_size_of(request)
            && nth.is_none_or(|nth| nth.get() <= self.count)
        {
            if is_met {
                return Some(Fit::Exact);
            }
            self.ready_at.get_or_insert(now);
        }
        let Some(deadline) = deadline else {
            let is_late = self.ready_at? + CONDITION_TIMEOUT <= now;
            return (is_match && is_late).then_some(Fit::AfterDeadline);
        };
        let late_by = now.checked_sub(self.origin? + self.delay + deadline.0)?;
        if is_match {
            // The kill of a process that is still starting would prove nothing.
            let is_ready = !matches!(kind, Kind::Instance(_)) || holds(kind, Condition::AtWork);
            (is_ready || late_by >= MATCH_TIMEOUT).then_some(Fit::AfterDeadline)
        } else if anchor.is_external() {
            let of_any_instance = Anchor {
                instance: None,
                ..anchor.clone()
            };
            (late_by >= MATCH_TIMEOUT && of_any_instance.matches(kind, request))
                .then_some(Fit::AfterDeadline)
        } else {
            (late_by >= MATCH_TIMEOUT && kind.waits_for(request.action))
                .then_some(Fit::OtherRequest)
        }
    }

    /// A fault at a test's input would spare the application, so it must name that topic.
    fn ignores(&self, request: &Request) -> bool {
        let anchor = self.written.on.as_ref();
        request.is_test_input && anchor.is_none_or(|anchor| anchor.topic.is_none())
    }

    fn can_hit(&self, request: &Request) -> bool {
        let loses_response = self.fault.kind == Kind::LostResponse && request.call().is_none();
        let needs_response = loses_response || self.moment() == Some(Moment::Response);
        let instance = request.process.map_or(1, |process| process.instance);
        if self.instance.is_some_and(|followed| followed != instance) {
            return false;
        }
        let needs_process = matches!(self.fault.kind, Kind::Instance(_));
        (request.gets_response || !needs_response) && (request.process.is_some() || !needs_process)
    }
}
