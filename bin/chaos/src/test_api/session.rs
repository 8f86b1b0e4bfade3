//! The calls of one test, from its first fault to its verdict.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use trialog_chaos::Run;
use trialog_chaos::faults::{FaultId, FaultState, TimedFault};
use trialog_http::StatusCode;

use super::routes::{Call, Caller, Reply};
use crate::args::Args;
use crate::instances::Instances;
use crate::{query, settings};

type Rejection = (StatusCode, String);

pub struct Session<'a> {
    args: &'a Args,
    phase: Phase,
    faults: BTreeMap<FaultId, Armed>,
    /// Why the run has ended the faults by itself.
    failure: Option<String>,
    /// The application has had its time, and the run has stopped its instances.
    is_recovered: bool,
    /// The latest list of processed ids is from before that.
    is_list_early: bool,
}

enum Phase {
    Testing,
    /// The faults are over. These calls wait for the verdict.
    Concluding(Vec<Caller>),
    /// The cluster only serves. The result is the object of `--json`.
    Concluded(Value),
}

struct Armed {
    description: String,
    /// The application's requests before it was armed.
    requests: BTreeMap<String, u64>,
}

impl<'a> Session<'a> {
    pub fn new(args: &'a Args) -> Session<'a> {
        Session {
            args,
            phase: Phase::Testing,
            faults: BTreeMap::new(),
            failure: None,
            is_recovered: false,
            is_list_early: false,
        }
    }

    /// Whether the test may still arm faults.
    pub fn is_testing(&self) -> bool {
        matches!(self.phase, Phase::Testing)
    }

    pub fn awaits_verdict(&self) -> bool {
        matches!(&self.phase, Phase::Concluding(callers) if !callers.is_empty())
    }

    pub fn on_call(
        &mut self,
        call: Call,
        caller: Caller,
        run: &mut Run,
        instances: &mut Instances<'_>,
    ) {
        let reply = match call {
            Call::Arm(fault) => self.arm(*fault, run).and_then(|id| self.describe(id, run)),
            Call::Describe(id) => self.describe(id, run),
            Call::Disarm(id) => {
                run.disarm(id);
                self.describe(id, run)
            }
            Call::StartApplication => self.start(instances),
            Call::Recovery(ids) => self
                .end_faults(ids, run)
                .map(|()| json!({"state": if self.is_recovered { "done" } else { "recovering" }})),
            Call::Verdict(ids) => {
                let ended = self.require_final(ids.as_deref(), instances);
                match (
                    ended.and_then(|()| self.end_faults(ids, run)),
                    &mut self.phase,
                ) {
                    (Err(rejection), _) => Err(rejection),
                    (Ok(()), Phase::Concluding(callers)) => return callers.push(caller),
                    (Ok(()), Phase::Concluded(result)) => Ok(result.clone()),
                    (Ok(()), Phase::Testing) => unreachable!("the faults have ended"),
                }
            }
        };
        // The caller may have gone.
        drop(caller.send(reply));
    }

    /// The run is ending before the test has requested that.
    pub fn on_failure(&mut self, why: &str) {
        self.failure.get_or_insert_with(|| why.to_owned());
    }

    pub fn on_recovered(&mut self) {
        self.is_recovered = true;
    }

    /// Takes a list of ids out of the verdict if the application has gone on after it, because the
    /// list may lack a result or a duplicate. Returns the reason for which the run then cannot pass.
    pub fn discard_stale_list(&self, run: &mut Run) -> Option<String> {
        (self.is_list_early && run.has_worked_since_listing()).then(|| {
            run.skip_rule();
            "the application went on after the test had listed its results; close it first, or list them until the recovery is done, as findings() does with a function".to_owned()
        })
    }

    /// `result` is the object of `--json`.
    pub fn on_verdict(&mut self, result: &Value) {
        let concluded = Phase::Concluded(result.clone());
        if let Phase::Concluding(callers) = std::mem::replace(&mut self.phase, concluded) {
            for caller in callers {
                drop(caller.send(Ok(result.clone())));
            }
        }
    }

    fn require_testing(&self) -> Result<(), Rejection> {
        let why = match &self.failure {
            _ if !self.is_testing() => {
                "the verdict has ended the faults of this cluster; start the application and arm each fault before it"
            }
            Some(why) => why,
            None => return Ok(()),
        };
        Err((StatusCode::CONFLICT, why.to_owned()))
    }

    fn start(&self, instances: &mut Instances<'_>) -> Reply {
        self.require_testing()?;
        if self.args.command.is_empty() {
            let why = "there is no application to start; name it on the command line, after --";
            return Err((StatusCode::BAD_REQUEST, why.to_owned()));
        }
        let started = instances.start();
        started.map_err(|failure| (StatusCode::BAD_REQUEST, failure.message))?;
        Ok(json!({"instances": self.args.instances}))
    }

    /// A list from before the application's end would lack the results that it repeats while it recovers.
    fn require_final(
        &self,
        ids: Option<&[String]>,
        instances: &Instances<'_>,
    ) -> Result<(), Rejection> {
        if ids.is_some() && instances.have_started() && !self.is_recovered {
            let why = "the application may still store results; repeat POST /recovery until it is done, and then read the processed ids again";
            return Err((StatusCode::CONFLICT, why.to_owned()));
        }
        Ok(())
    }

    /// Each list of ids replaces the one before.
    fn end_faults(&mut self, ids: Option<Vec<String>>, run: &mut Run) -> Result<(), Rejection> {
        match (ids, self.args.processed_by_test) {
            _ if matches!(self.phase, Phase::Concluded(_)) => {}
            (Some(ids), true) => {
                query::report_processed(run, run.now(), &ids);
                self.is_list_early = !self.is_recovered;
            }
            (None, false) => {}
            (Some(_), false) => {
                let why =
                    "`processed` needs a rule; start the run with --input and --processed-by-test";
                return Err((StatusCode::BAD_REQUEST, why.to_owned()));
            }
            (None, true) => {
                let why =
                    "with --processed-by-test, the body needs `processed`: the id of each result";
                return Err((StatusCode::BAD_REQUEST, why.to_owned()));
            }
        }
        if self.is_testing() {
            self.phase = Phase::Concluding(Vec::new());
        }
        Ok(())
    }

    fn arm(&mut self, fault: TimedFault, run: &mut Run) -> Result<FaultId, Rejection> {
        self.require_testing()?;
        settings::require_commands(self.args, fault.kind)
            .map_err(|why| (StatusCode::BAD_REQUEST, why))?;
        let armed = Armed {
            description: fault.to_string(),
            requests: run.requests(),
        };
        let id = run
            .arm(fault)
            .map_err(|why| (StatusCode::BAD_REQUEST, format!("invalid fault: {why}")))?;
        self.faults.insert(id, armed);
        Ok(id)
    }

    fn describe(&self, id: FaultId, run: &Run) -> Reply {
        let Some((armed, state)) = self.faults.get(&id).zip(run.fault_state(id)) else {
            return Err((StatusCode::NOT_FOUND, format!("there is no fault {}", id.0)));
        };
        let (state, injected) = match state {
            FaultState::Waiting => ("waiting", None),
            FaultState::Injected(fault) => ("injected", Some(fault.description)),
            FaultState::Ended(fault) => ("ended", Some(fault.description)),
            FaultState::Disarmed => ("disarmed", None),
        };
        let mut seen = run.requests();
        seen.retain(|request, count| {
            // The history keeps only the latest calls.
            *count = count.saturating_sub(*armed.requests.get(request).unwrap_or(&0));
            *count > 0
        });
        Ok(json!({
            "id": id.0,
            "state": state,
            "description": armed.description,
            "injected": injected,
            "seen": seen,
            "failure": self.failure,
        }))
    }
}
