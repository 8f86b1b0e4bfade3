//! The verdict on an application that runs inside a test, which arms its own faults.
//!
//! The run may not see that application's process. It may have closed its clients, work on a thread
//! of its own, or be idle because the thread that drives it waits for the verdict. So work that is
//! left never counts as a stalled group: it makes the test inconclusive.

use std::collections::BTreeMap;

use trialog_sim_base::clock::SECOND;
use trialog_wire::ids::ConnId;

use super::{Phase, Run};
use crate::faults::{Due, FaultId, Kind, Request};
use crate::history::Action;
use crate::proxy::Connection;
use crate::report::counted;
use crate::verdict::{Backlog, Ending, Figures};

/// A client that has dropped its only connection, as after a timeout, returns within this time.
const RECONNECT_TIME: u64 = 2 * SECOND;

#[derive(Debug, Default)]
pub struct Test {
    /// When the application's latest connection ended, unless a broker ended it.
    closed_at: Option<u64>,
    /// The fault that is to lose the response to a request, and the time of that request. The key
    /// is its connection and its correlation id.
    losses: BTreeMap<(ConnId, i32), (FaultId, u64)>,
}

impl Test {
    pub fn on_closed(&mut self, now: u64, connection: &Connection) {
        self.losses.retain(|(conn, _), _| *conn != connection.id);
        if !connection.is_of_check {
            self.closed_at = connection.is_abandoned.then_some(now);
        }
    }
}

impl Run {
    /// The application runs inside a test. Call this before its first connection.
    pub fn host_test(&mut self) {
        self.test = Some(Test::default());
    }

    /// Ends the faults of the test, once a disrupted instance is back: it may yet repeat its work.
    /// Repeat it until the run [is complete](Run::is_complete), or the application has ended.
    pub fn end_faults_of_test(&mut self) {
        if !self.is_awaiting_instance() {
            self.end_faults();
        }
    }

    /// The number of the application's requests and calls that a fault can wait for, by their description.
    #[must_use]
    pub fn requests(&self) -> BTreeMap<String, u64> {
        let mut requests = BTreeMap::new();
        for ((action, name, _), count) in &self.counts.0 {
            let text = match (action, name) {
                (Action::Write, Some(topic)) if self.is_test_input(topic) => {
                    format!("a write to the input {topic}, which a fault must name as its topic")
                }
                (Action::Write, Some(topic)) => format!("a write to {topic}"),
                (_, Some(group)) => format!("{} of the group {group}", action.describe()),
                (_, None) => action.describe().to_owned(),
            };
            *requests.entry(text).or_default() += count;
        }
        for call in self.history.calls.since(0) {
            let name = call.dependency.as_ref();
            let text = name.map_or("a mark".to_owned(), |name| format!("a call to {name}"));
            *requests.entry(text).or_default() += 1;
        }
        requests
    }

    pub(super) fn is_test_input(&self, topic: &str) -> bool {
        let rule = self.settings.rule.as_ref();
        self.test.is_some() && rule.is_some_and(|rule| rule.inputs().has(topic))
    }

    pub(super) fn watch_lost_response(&mut self, due: &Due, request: &Request) {
        if let Some(test) = &mut self.test
            && due.fault.kind == Kind::LostResponse
            && let Some(key) = request.key()
        {
            test.losses.insert(key, (due.id, self.cluster.now()));
        }
    }

    /// The application has received a response. If a fault was to lose it, it was a rejection, after
    /// which any retry is safe. A test has no second fault, so this one waits for the next request.
    pub(super) fn rearm_lost_response(&mut self, conn: ConnId, correlation_id: i32) {
        let test = self.test.as_mut();
        let Some((id, at)) = test.and_then(|test| test.losses.remove(&(conn, correlation_id)))
        else {
            return;
        };
        self.script.rearm(id);
        self.hits.discard(Kind::LostResponse, at);
        let name = Kind::LostResponse.name();
        let injected = &mut self.injector.injected;
        injected.retain(|fault| fault.kind != name || fault.at_ns != at);
    }

    /// The work for which the recovery waits. In a test, all of it gets the shorter time of work
    /// that the application has moved past, counted from its last progress.
    pub(super) fn backlog(&self, cutoff: u64) -> Backlog {
        let backlog = self.evidence(cutoff, self.now()).backlog();
        if self.test.is_none() {
            return backlog;
        }
        Backlog {
            open: 0,
            passed: backlog.open + backlog.passed + self.repeatable_inputs(cutoff),
        }
    }

    /// A test may have a single record, whose commit is then the request that its fault meets.
    pub(super) fn figures(&self) -> Figures {
        let mut figures = Figures::of(&self.history);
        if self.test.is_some() {
            let last_store_at = self.hits.last_store_at().unwrap_or(0);
            figures.last_record_at = figures.last_record_at.max(last_store_at);
        }
        figures
    }

    /// Whether a test's group has gone on working after the faults, although it may have left since.
    pub(super) fn has_resumed_in_test(&self) -> bool {
        let progress_at = self.history.last_progress_at();
        let mut reads = self.history.reads.partitions.values();
        self.test.is_some()
            && reads.any(|reads| !reads.groups.is_empty())
            && self.faults().iter().all(|fault| fault.at_ns < progress_at)
    }

    /// Whether the application of a test has closed all its clients.
    #[must_use]
    pub fn has_closed_clients(&self) -> bool {
        let closed_at = self.test.as_ref().and_then(|test| test.closed_at);
        let mut connections = self.connections.values();
        closed_at.is_some_and(|at| at + RECONNECT_TIME <= self.now())
            && connections.all(|connection| connection.is_of_check)
    }

    /// The inputs that the application would get again after a restart, if the rule forbids a
    /// second result. An application that never commits keeps its position elsewhere.
    fn repeatable_inputs(&self, cutoff: u64) -> usize {
        let rule = self.settings.rule.as_ref();
        let mut requests = self.counts.0.keys();
        if rule.is_some_and(|rule| rule.is_exactly_once)
            && requests.any(|(action, ..)| *action == Action::Commit)
        {
            self.evidence(cutoff, self.now()).unsettled_inputs()
        } else {
            0
        }
    }

    pub(super) fn describe_work_left(&self) -> Option<String> {
        let Phase::Complete { cutoff, ending, .. } = self.phase else {
            return None;
        };
        let has_open_work = self.evidence(cutoff, self.now()).backlog().open > 0;
        match (ending, self.repeatable_inputs(cutoff) as u64) {
            (Ending::Slow, _) => None,
            (_, count @ 1..) => Some(format!(
                "the application has not committed {}, which it would get again; run it until it has, before the verdict",
                counted(count, "input record")
            )),
            (Ending::CaughtUp, 0) if has_open_work => Some(
                "the application is idle, with an unfinished record or transaction; run it until it has finished, before the verdict, or raise --recovery".to_owned(),
            ),
            (Ending::CaughtUp | Ending::Stalled | Ending::Exited, 0) => None,
        }
    }

    /// The mistakes of a test that explain every other reason for no verdict.
    pub(super) fn lack_of_test(&self) -> Option<String> {
        if self.history.clients.iter().next().is_none() {
            Some(
                "no client connected; the application must be started, and use bootstrap_servers"
                    .to_owned(),
            )
        } else if self.faults().is_empty() {
            let advice = "no fault was injected; arm one before the application does its work";
            Some(self.lack_of_planned_faults().unwrap_or(advice.to_owned()))
        } else {
            None
        }
    }
}
