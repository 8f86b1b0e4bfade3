//! `--shrink`: runs the plans that a [`Search`] proposes, several at once, and saves the best.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver};
use std::time::Instant;
use std::{fs, io};

use serde_json::json;
use tempfile::TempDir;
use trialog_chaos::faults::TimedFault;
use trialog_chaos::plan::Plan;
use trialog_chaos::shrink::{Job, Search, Setup, Shrunk};
use trialog_runs::source::unwritable;
use trialog_seeds::warn;
use trialog_sim::trace::printable;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::counted;

use super::args::Args;
use super::outcome::Outcome;
use super::worker::{self, Event, Worker, Workers};
use super::{replay, seeds, settings, working_folder};

const SHRUNK_PLAN: &str = "plan.shrunk.json";
/// So many last lines of a run that could not start are shown.
const LINES_MAX: usize = 10;
/// For the search, if the finding came only at the end of the default `--recovery`.
const SHORT_RECOVERY: &str = "--recovery=15s";

struct Runner<'a> {
    args: &'a Args,
    workers: &'a Workers,
    original: Plan,
    /// The file of the best plan so far.
    path: PathBuf,
    search: Search,
    /// By seed.
    running: BTreeMap<u64, Running>,
    /// Each run has a new seed, and so new state if the application names that by its seed.
    next_seed: u64,
    /// No further run starts.
    is_stopped: bool,
}

struct Running {
    job: Job,
    worker: Worker,
    /// Its last lines of output. They arrive when it has ended.
    output: Receiver<VecDeque<Vec<u8>>>,
    is_cancelled: bool,
    _folder: TempDir,
}

/// Keeps the last lines of a worker, and sends them when its output ends.
struct LastLines(VecDeque<Vec<u8>>, mpsc::Sender<VecDeque<Vec<u8>>>);

/// Rejects, before the first run, an application that could not be run again.
pub fn validate(args: &Args) -> Result<(), Failure> {
    if seeds::may_share_results(args) && args.reset_command.is_none() && args.jobs.is_none() {
        return Err(Failure::usage(
            "--shrink runs the application many times, and a command that lists or checks ids does not use $TRIALOG_SEED. Add a --reset-command that clears the application's state, or --jobs if each run has its own anyway",
        ));
    }
    Ok(())
}

/// Shrinks the faults of the first run that has the kind of `--target`, or else any finding.
pub fn run(args: &Args, workers: &Workers, outcomes: &[Outcome]) -> Result<(), Failure> {
    let index_of_chosen = |outcome: &Outcome| {
        let mut targets = outcome.targets().into_iter();
        targets.position(|target| Some(&target.kind) == args.target.as_ref())
    };
    let violated = outcomes
        .iter()
        .filter(|outcome| outcome.violation.is_some());
    let Some(outcome) = violated.min_by_key(|outcome| index_of_chosen(outcome).is_none()) else {
        return Ok(());
    };
    let Some(path) = outcome.plan.as_deref() else {
        exit::say("the finding came without a fault, so there is nothing to shrink");
        return Ok(());
    };
    let (started, chosen) = (Instant::now(), index_of_chosen(outcome));
    if let Some(kind) = args.target.as_ref().filter(|_| chosen.is_none()) {
        exit::say(format_args!("no run had `{kind}`"));
    }
    let original = settings::read_plan(path)?;
    let mut fallbacks = outcome.targets();
    let setup = Setup {
        faults: original.faults.clone(),
        target: fallbacks.remove(chosen.unwrap_or(0)),
        is_target_chosen: chosen.is_some(),
        fallbacks,
        jobs: seeds::jobs(args),
        is_recovery_long: outcome.has_used_all_recovery && args.recovery.is_none(),
    };
    announce(&setup, outcome.seed);
    let mut runner = Runner {
        args,
        workers,
        original,
        path: path.with_file_name(SHRUNK_PLAN),
        search: Search::new(setup),
        running: BTreeMap::new(),
        next_seed: rand::random::<u32>().into(),
        is_stopped: false,
    };
    let searched = runner.run_trials().and_then(|()| runner.save());
    runner.publish(outcome.seed, path, started).and(searched)
}

fn announce(setup: &Setup, seed: u64) {
    exit::say(format_args!(
        "shrinking the {} of seed {seed} for `{}`, {} at a time; Ctrl-C keeps the best plan so far",
        counted(setup.faults.len(), "fault"),
        setup.target.kind,
        counted(setup.jobs, "run")
    ));
    if !setup.fallbacks.is_empty() {
        let kinds = setup.fallbacks.iter().map(|target| target.kind.as_str());
        let kinds = Vec::from_iter(kinds).join("` and `");
        exit::say(format_args!(
            "that run also had `{kinds}`; --target chooses the kind"
        ));
    }
    if setup.is_recovery_long {
        exit::say(format_args!("the search uses {SHORT_RECOVERY}"));
    }
}

impl Runner<'_> {
    /// After an error, it still waits for the runs in progress, which must not outlive it.
    fn run_trials(&mut self) -> Result<(), Failure> {
        let mut result = Ok(());
        loop {
            result = result.and_then(|()| self.start_runs());
            self.is_stopped |= result.is_err();
            self.cancel_unneeded_runs();
            if self.running.is_empty() {
                return result;
            }
            match self.workers.next_event() {
                Event::Ended(seed, json) => result = result.and(self.on_ended(seed, &json)),
                Event::Interrupt => self.is_stopped = true,
            }
        }
    }

    fn start_runs(&mut self) -> Result<(), Failure> {
        while !self.is_stopped
            && let Some(job) = self.search.start_next()
        {
            let plan = self.plan_of(&job.faults);
            let folder =
                write_trial(&plan).map_err(|error| unwritable(&std::env::temp_dir(), &error))?;
            let (sender, output) = mpsc::channel();
            let mut lines = LastLines(VecDeque::new(), sender);
            let on_line = move |line| lines.push(line);
            let overlap = worker::overlap(seeds::jobs(self.args));
            let mut options = vec![overlap, "--trial".into(), folder.path().into()];
            options.extend(job.has_short_recovery.then(|| SHORT_RECOVERY.into()));
            let worker = self.workers.start(self.next_seed, &options, on_line)?;
            let running = Running {
                job,
                worker,
                output,
                is_cancelled: false,
                _folder: folder,
            };
            self.running.insert(self.next_seed, running);
            self.next_seed += 1;
        }
        self.search.take_messages().into_iter().for_each(exit::say);
        Ok(())
    }

    fn cancel_unneeded_runs(&mut self) {
        for run in self.running.values_mut() {
            if run.is_cancelled || (!self.is_stopped && self.search.is_needed(&run.job)) {
                continue;
            }
            run.is_cancelled = true;
            // An abort leaves too little time for the commands that remove a container.
            if self.args.commands.start_command.is_some() {
                run.worker.interrupt();
            } else {
                run.worker.abort();
            }
        }
    }

    fn on_ended(&mut self, seed: u64, json: &str) -> Result<(), Failure> {
        let run = self.running.remove(&seed).expect("a run ends once");
        let status = run.worker.wait()?;
        if run.is_cancelled {
            self.search.on_ended(&run.job, None);
            return Ok(());
        }
        let outcome = serde_json::from_str::<Outcome>(json).ok();
        if let Some(code) = worker::rejection(status) {
            for line in run.output.try_recv().unwrap_or_default() {
                warn(format_args!(
                    "seed {seed} | {}",
                    String::from_utf8_lossy(&line).trim_end()
                ));
            }
            return Err(Failure {
                code,
                message:
                    "a further run could not start, so shrinking has stopped; see --reset-command"
                        .to_owned(),
            });
        }
        // A run without a verdict has not reproduced anything.
        let result = outcome
            .as_ref()
            .map(Outcome::job_result)
            .unwrap_or_default();
        let count = self.search.on_ended(&run.job, Some(&result));
        let verdict = outcome.map_or_else(
            || format!("no verdict ({status})"),
            |outcome| outcome.describe(),
        );
        let plan = match &run.job.faults[..] {
            [fault] => fault.to_string(),
            faults => counted(faults.len(), "fault"),
        };
        warn(format_args!(
            "run {}: {verdict}; reproduced in {count}: {plan}",
            self.search.runs()
        ));
        self.save()
    }

    fn plan_of(&self, faults: &[TimedFault]) -> Plan {
        Plan {
            exposed: Some(self.search.kind().to_owned()),
            ..self.original.with_only(faults.to_vec())
        }
    }

    /// Replaces the file in one step, because a second Ctrl-C ends the process at any time.
    fn save(&self) -> Result<(), Failure> {
        let Some(best) = self.search.best() else {
            // The search may have given up an earlier plan.
            let _ = fs::remove_file(&self.path);
            return Ok(());
        };
        let plan = Plan {
            description: format!("{}: {}.", self.describe(&best), words(&best).join("; ")),
            count: Some(best.count),
            ..self.plan_of(&best.faults)
        };
        let draft = self.path.with_extension("tmp");
        fs::write(&draft, plan.to_json())
            .and_then(|()| fs::rename(&draft, &self.path))
            .map_err(|error| unwritable(&self.path, &error))
    }

    fn describe(&self, best: &Shrunk) -> String {
        format!("Reproduced `{}` in {}", self.search.kind(), best.count)
    }

    fn publish(&self, seed: u64, original: &Path, started: Instant) -> Result<(), Failure> {
        let best = self.search.best();
        let best = best.as_ref();
        let (runs, elapsed) = (self.search.runs(), started.elapsed());
        let effort = format!(
            "{} and {} s{}",
            counted(runs, "run"),
            elapsed.as_secs(),
            if self.is_stopped {
                ", stopped early"
            } else {
                ""
            }
        );
        let path = best.map_or(original, |_| &self.path);
        let mut lines = match best {
            Some(best) => {
                let faults = counted(self.original.faults.len(), "fault");
                let mut lines = vec![format!(
                    "Shrunk {faults} to {} in {effort}:",
                    best.faults.len()
                )];
                lines.extend(words(best).iter().map(|fault| format!("  {fault}")));
                lines.push(format!(
                    "{}. The plan is {}",
                    self.describe(best),
                    path.display()
                ));
                lines
            }
            None => vec![format!(
                "No plan reproduced `{}` in {effort}. The faults of seed {seed} are in {}",
                self.search.kind(),
                path.display()
            )],
        };
        lines.push(format!(
            "Replay it with: {}",
            replay::command(self.args, path)
        ));
        if !self.args.json {
            return lines
                .into_iter()
                .try_for_each(|line| exit::print(printable(line)));
        }
        lines.into_iter().for_each(warn);
        exit::print(json!({"shrunk": {
            "seed": seed,
            "kind": self.search.kind(),
            "plan": best.map(|_| path.display().to_string()),
            "faults": best.map(words).unwrap_or_default(),
            "reproductions": best.map_or(0, |best| best.count.reproductions),
            "runs": best.map_or(0, |best| best.count.runs),
            "is_starved": best.is_some_and(|best| best.count.is_starved),
            "total_runs": runs,
            "wall_ms": elapsed.as_millis() as u64,
            "is_complete": !self.is_stopped,
        }}))
    }
}

impl LastLines {
    fn push(&mut self, line: Vec<u8>) {
        self.0.push_back(line);
        if self.0.len() > LINES_MAX {
            self.0.pop_front();
        }
    }
}

impl Drop for LastLines {
    fn drop(&mut self) {
        // The run may have been collected.
        let _ = self.1.send(std::mem::take(&mut self.0));
    }
}

fn words(plan: &Shrunk) -> Vec<String> {
    plan.faults.iter().map(ToString::to_string).collect()
}

fn write_trial(plan: &Plan) -> io::Result<TempDir> {
    let folder = working_folder::private("trialog-shrink-", &std::env::temp_dir())?;
    fs::write(folder.path().join(replay::PLAN), plan.to_json())?;
    Ok(folder)
}
