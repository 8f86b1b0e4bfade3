//! The calls of one test, from its first fault to its verdict.

use std::collections::BTreeMap;
use std::time::Instant;

use serde_json::{Value, json};
use tokio::sync::oneshot;
use trialog_chaos::faults::{FaultId, FaultState, Kind, TimedFault};
use trialog_chaos::plan::Plan;
use trialog_chaos::{Report, Run};
use trialog_http::StatusCode;
use trialog_runs::saved_run::RunRecorder;
use trialog_seeds::warn;
use trialog_sim::Verdict;

use super::routes::{Call, Reply};
use crate::args::Args;
use crate::outcome::Outcome;
use crate::relay::Relay;
use crate::results;

pub struct Session<'a> {
    args: &'a Args,
    plan: &'a Plan,
    pub run: Run,
    /// Until the verdict is saved.
    recorder: Option<RunRecorder>,
    phase: Phase,
    faults: BTreeMap<FaultId, Armed>,
    /// The number of injected faults that the log has.
    announced: usize,
    /// Why the run has spent its memory.
    exhaustion: Option<String>,
    started: Instant,
}

enum Phase {
    Testing,
    /// These calls wait for the verdict.
    Concluding(Vec<oneshot::Sender<Reply>>),
    /// The cluster only serves. The result is the object of `--json`.
    Concluded(Verdict, Value),
}

struct Armed {
    description: String,
    /// The application's requests before it was armed.
    requests: BTreeMap<String, u64>,
}

impl<'a> Session<'a> {
    pub fn new(args: &'a Args, plan: &'a Plan, run: Run, recorder: RunRecorder) -> Session<'a> {
        Session {
            args,
            plan,
            run,
            recorder: Some(recorder),
            phase: Phase::Testing,
            faults: BTreeMap::new(),
            announced: 0,
            exhaustion: None,
            started: Instant::now(),
        }
    }

    pub fn has_verdict(&self) -> bool {
        matches!(self.phase, Phase::Concluded(..))
    }

    pub fn on_call(&mut self, call: Call, caller: oneshot::Sender<Reply>) {
        let reply = match call {
            Call::Arm(fault) => self.arm(*fault).and_then(|id| self.describe(id)),
            Call::Describe(id) => self.describe(id),
            Call::Disarm(id) => {
                self.run.disarm(id);
                self.describe(id)
            }
            Call::Verdict => match &mut self.phase {
                Phase::Testing => return self.phase = Phase::Concluding(vec![caller]),
                Phase::Concluding(callers) => return callers.push(caller),
                Phase::Concluded(_, result) => Ok(result.clone()),
            },
        };
        // The caller may have gone.
        drop(caller.send(reply));
    }

    pub fn supervise(&mut self, relay: &mut Relay<'_>) {
        // The list shrinks if a fault has had no effect.
        self.run.faults().iter().skip(self.announced).for_each(warn);
        self.announced = self.run.faults().len();
        if let Err(why) = relay.load.advance(true) {
            warn(&why);
            self.exhaustion = Some(why);
            self.run.abort();
        }
        let report = match self.phase {
            Phase::Concluding(_) => self.run.conclude_test(),
            Phase::Testing | Phase::Concluded(..) => None,
        };
        self.run.take_steps(|incarnation| {
            if let Some(recorder) = &mut self.recorder {
                recorder.record(incarnation);
            }
        });
        if let Some(mut report) = report {
            // A rejection matters only as the reason for a run that has tested too little.
            if !report.lacking.is_empty() {
                report.lacking.splice(..0, relay.rejections.iter().cloned());
            }
            let limit = self.exhaustion.take().or(relay.load.limit(Instant::now()));
            report.lacking.splice(..0, limit);
            self.publish(&report);
        }
    }

    /// Without a verdict, the recordings have no index, and so no use.
    pub fn end(self) -> Verdict {
        if let Some(recorder) = self.recorder {
            let _ = std::fs::remove_dir_all(recorder.directory());
        }
        match self.phase {
            Phase::Concluded(verdict, _) => verdict,
            Phase::Testing | Phase::Concluding(_) => Verdict::Inconclusive,
        }
    }

    fn arm(&mut self, fault: TimedFault) -> Result<FaultId, (StatusCode, String)> {
        if !matches!(self.phase, Phase::Testing) {
            let why = "the verdict has ended the faults of this cluster; arm each fault before it";
            return Err((StatusCode::CONFLICT, why.to_owned()));
        }
        if let Some(why) = &self.exhaustion {
            return Err((StatusCode::CONFLICT, why.clone()));
        }
        if matches!(fault.kind, Kind::Instance(_)) {
            let name = fault.kind.name();
            let why = format!("{name} needs an application that `trialog chaos` has started");
            return Err((StatusCode::BAD_REQUEST, why));
        }
        let armed = Armed {
            description: fault.to_string(),
            requests: self.run.requests(),
        };
        let id = self
            .run
            .arm(fault)
            .map_err(|why| (StatusCode::BAD_REQUEST, format!("invalid fault: {why}")))?;
        self.faults.insert(id, armed);
        Ok(id)
    }

    fn describe(&self, id: FaultId) -> Reply {
        let Some((armed, state)) = self.faults.get(&id).zip(self.run.fault_state(id)) else {
            return Err((StatusCode::NOT_FOUND, format!("there is no fault {}", id.0)));
        };
        let (state, injected) = match state {
            FaultState::Waiting => ("waiting", None),
            FaultState::Injected(fault) => ("injected", Some(fault.description)),
            FaultState::Ended(fault) => ("ended", Some(fault.description)),
            FaultState::Disarmed => ("disarmed", None),
        };
        let mut seen = self.run.requests();
        seen.retain(|request, count| {
            *count -= armed.requests.get(request).unwrap_or(&0);
            *count > 0
        });
        Ok(json!({
            "id": id.0,
            "state": state,
            "description": armed.description,
            "injected": injected,
            "seen": seen,
        }))
    }

    fn publish(&mut self, report: &Report) {
        let recorder = self.recorder.take().expect("a run has one verdict");
        let elapsed = self.started.elapsed();
        let (result, saved) = results::save(report, self.plan, recorder, elapsed, self.args);
        if let Err(failure) = saved {
            warn(failure.message);
        }
        Outcome::of(&result).lines().iter().for_each(warn);
        let concluded = Phase::Concluded(report.verdict(), result.clone());
        if let Phase::Concluding(callers) = std::mem::replace(&mut self.phase, concluded) {
            for caller in callers {
                drop(caller.send(Ok(result.clone())));
            }
        }
    }
}
