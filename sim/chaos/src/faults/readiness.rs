//! Decides whether a process of the application is at work, so that a fault of it tests something.
//!
//! A client often fetches long before its application has started. A process that is killed at
//! such a fetch, again and again, never gets to a write or a commit.

use std::collections::{BTreeMap, BTreeSet};

use trialog_sim_base::clock::SECOND;

use crate::history::{Action, History, Process};

/// A process makes progress for this long before a fault may hit it.
const HEAD_START: u64 = SECOND;
/// An instance that has only fetched for this long is taken to do nothing else.
const READ_ONLY_AFTER: u64 = 12 * SECOND;
/// The same, if an earlier process of the instance has written or committed.
const START_TIME_MAX: u64 = 30 * SECOND;

#[derive(Debug, Default)]
pub struct Readiness {
    processes: BTreeMap<Process, State>,
    /// The instances that have written or committed.
    storing: BTreeSet<usize>,
    has_disrupted: bool,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Fetching {
        since: u64,
    },
    Storing {
        since: u64,
    },
    /// Its requests until then were sent before its fault.
    Absent {
        until: u64,
    },
}

impl Readiness {
    pub fn on_action(&mut self, now: u64, process: Process, action: Action) {
        if action.stores() {
            self.storing.insert(process.instance);
        }
        let state = self
            .processes
            .entry(process)
            .or_insert(State::Absent { until: now });
        *state = match *state {
            State::Absent { until } if now < until => return,
            State::Absent { .. } | State::Fetching { .. } if action.stores() => {
                State::Storing { since: now }
            }
            State::Absent { .. } if action == Action::Read => State::Fetching { since: now },
            unchanged => unchanged,
        };
    }

    /// A call is work only if the process has fetched, because it also calls while it starts.
    pub fn on_call(&mut self, now: u64, process: Process) {
        if matches!(self.processes.get(&process), Some(State::Fetching { .. })) {
            self.on_action(now, process, Action::Call);
        }
    }

    /// The process is paused until then, or (`u64::MAX`) has ended.
    pub fn on_disrupted(&mut self, process: Process, until: u64) {
        self.has_disrupted = true;
        self.processes.insert(process, State::Absent { until });
    }

    /// Whether the process is paused, or has been told to end.
    pub fn is_disrupted(&self, now: u64, process: Process) -> bool {
        matches!(self.processes.get(&process), Some(State::Absent { until }) if now < *until)
    }

    /// Whether an instance has ended, and has neither fetched nor written since.
    pub fn is_any_restarting(&self) -> bool {
        let is_back = |instance| {
            self.processes.iter().any(|(process, state)| {
                process.instance == instance && !matches!(state, State::Absent { .. })
            })
        };
        self.processes.iter().any(|(process, state)| {
            matches!(state, State::Absent { until: u64::MAX }) && !is_back(process.instance)
        })
    }

    /// The number of instances that have written, committed or called.
    pub fn started_instances(&self) -> usize {
        self.storing.len()
    }

    /// Whether the application has got far enough to show which requests it sends.
    pub fn has_started(&self, now: u64) -> bool {
        !self.storing.is_empty() || self.is_any_working(now)
    }

    /// Whether some process is at work. That is assumed if the run knows none of them.
    pub fn is_any_working(&self, now: u64) -> bool {
        self.processes.is_empty()
            || self
                .processes
                .iter()
                .any(|(process, state)| self.is_working(now, *process, *state))
    }

    /// A consumer that starts at the end of a log skips records if it dies before its first commit.
    /// So the first fault of a run does not wait for that commit.
    ///
    /// An application that only fetches has had its time before the first fault. A further kind of
    /// fault, which `is_new`, does not wait for it again.
    pub fn may_disrupt(&self, now: u64, process: Process, is_new: bool, history: &History) -> bool {
        let tests_reset = history.has_listed_latest && !self.has_disrupted;
        let is_early = self.storing.is_empty() && (tests_reset || (self.has_disrupted && is_new));
        self.processes
            .get(&process)
            .is_some_and(|state| match *state {
                State::Fetching { since } if is_early => since + HEAD_START <= now,
                state => self.is_working(now, process, state),
            })
    }

    fn is_working(&self, now: u64, process: Process, state: State) -> bool {
        match state {
            State::Fetching { since } if self.storing.contains(&process.instance) => {
                since + START_TIME_MAX <= now
            }
            State::Fetching { since } => since + READ_ONLY_AFTER <= now,
            State::Storing { since } => since + HEAD_START <= now,
            State::Absent { .. } => false,
        }
    }
}
