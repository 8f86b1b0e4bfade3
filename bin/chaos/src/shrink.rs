//! `--shrink`: runs the plans that [`Shrinker`] proposes, several at once, and saves the best.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver};
use std::time::Instant;
use std::{fs, io};

use serde_json::json;
use tempfile::TempDir;
use trialog_chaos::plan::Plan;
use trialog_chaos::shrink::{Candidate, CandidateId, Shrinker, Trial};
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

struct Search<'a> {
    args: &'a Args,
    workers: &'a Workers,
    jobs: usize,
    /// The kind of finding that must return.
    kind: &'a str,
    original: Plan,
    suspects: &'a [usize],
    /// The file of the best plan so far.
    path: PathBuf,
    shrinker: Shrinker,
    has_short_recovery: bool,
    /// The result and the runs of the shrinkers before this one.
    earlier_best: Option<Candidate>,
    earlier_runs: usize,
    /// By seed.
    running: BTreeMap<u64, Running>,
    /// Each run has a new seed, and so new state if the application names that by its seed.
    next_seed: u64,
    /// No further run starts.
    is_stopped: bool,
}

struct Running {
    candidate: CandidateId,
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

/// Shrinks the faults of a run that has a finding.
pub fn run(args: &Args, workers: &Workers, outcome: &Outcome) -> Result<(), Failure> {
    let Some((violation, path)) = outcome.violation.as_ref().zip(outcome.plan.as_deref()) else {
        exit::say("the finding came without a fault, so there is nothing to shrink");
        return Ok(());
    };
    let (started, jobs) = (Instant::now(), seeds::jobs(args));
    let original = settings::read_plan(path)?;
    exit::say(format_args!(
        "shrinking the {} of seed {}, {} at a time; Ctrl-C keeps the best plan so far",
        counted(original.faults.len(), "fault"),
        outcome.seed,
        counted(jobs, "run")
    ));
    let mut search = Search {
        args,
        workers,
        jobs,
        kind: &violation.invariant,
        shrinker: Shrinker::new(original.faults.clone(), &outcome.suspects, jobs),
        has_short_recovery: outcome.has_used_all_recovery && args.recovery.is_none(),
        earlier_best: None,
        earlier_runs: 0,
        original,
        suspects: &outcome.suspects,
        path: path.with_file_name(SHRUNK_PLAN),
        running: BTreeMap::new(),
        next_seed: rand::random::<u32>().into(),
        is_stopped: false,
    };
    let searched = search.run();
    search.publish(outcome.seed, path, started).and(searched)
}

impl Search<'_> {
    /// With a short recovery, an application that is only slow looks faulty. So the result of such
    /// a search is counted again with the whole recovery, and dropped if it never reproduces.
    fn run(&mut self) -> Result<(), Failure> {
        if self.has_short_recovery {
            exit::say(format_args!("the search uses {SHORT_RECOVERY}"));
        }
        self.run_trials()?;
        if !std::mem::take(&mut self.has_short_recovery) || self.is_stopped {
            return Ok(());
        }
        if let Some(best) = self.shrinker.best() {
            exit::say("the best plan runs again, with the default --recovery");
            self.replace_shrinker(Shrinker::recounting(best.faults.clone(), self.jobs));
            self.run_trials()?;
        }
        if self.shrinker.best().is_some() || self.is_stopped {
            return Ok(());
        }
        exit::say("the search begins again, with the default --recovery");
        // There may be no such file.
        let _ = fs::remove_file(&self.path);
        let faults = self.original.faults.clone();
        self.replace_shrinker(Shrinker::new(faults, self.suspects, self.jobs));
        self.run_trials()
    }

    fn replace_shrinker(&mut self, shrinker: Shrinker) {
        self.earlier_best = self.shrinker.best().cloned();
        self.earlier_runs = self.runs();
        self.shrinker = shrinker;
    }

    fn best(&self) -> Option<&Candidate> {
        self.shrinker.best().or(self.earlier_best.as_ref())
    }

    fn runs(&self) -> usize {
        self.earlier_runs + self.shrinker.runs()
    }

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
        while self.running.len() < self.jobs
            && !self.is_stopped
            && let Some(candidate) = self.shrinker.start_next()
        {
            let plan = self.plan_of(self.shrinker.candidate(candidate));
            let folder =
                write_trial(&plan).map_err(|error| unwritable(&std::env::temp_dir(), &error))?;
            let (sender, output) = mpsc::channel();
            let mut lines = LastLines(VecDeque::new(), sender);
            let on_line = move |line| lines.push(line);
            let mut options = vec!["--trial".into(), folder.path().into()];
            options.extend(self.has_short_recovery.then(|| SHORT_RECOVERY.into()));
            let worker = self.workers.start(self.next_seed, &options, on_line)?;
            let running = Running {
                candidate,
                worker,
                output,
                is_cancelled: false,
                _folder: folder,
            };
            self.running.insert(self.next_seed, running);
            self.next_seed += 1;
        }
        Ok(())
    }

    fn cancel_unneeded_runs(&mut self) {
        for run in self.running.values_mut() {
            if run.is_cancelled || (!self.is_stopped && self.shrinker.is_needed(run.candidate)) {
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
            self.shrinker.on_result(run.candidate, Trial::Cancelled);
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
        let (trial, result) = match &outcome {
            Some(outcome) if outcome.reproduces(self.kind) && outcome.is_late() => {
                (Trial::ReproducedLate, self.kind.to_owned())
            }
            Some(outcome) if outcome.reproduces(self.kind) => {
                (Trial::Reproduced, self.kind.to_owned())
            }
            Some(outcome) => (Trial::NotReproduced, outcome.describe()),
            None => (Trial::NotReproduced, format!("no verdict ({status})")),
        };
        self.shrinker.on_result(run.candidate, trial);
        let candidate = self.shrinker.candidate(run.candidate);
        let plan = match &candidate.faults[..] {
            [fault] => fault.to_string(),
            faults => counted(faults.len(), "fault"),
        };
        warn(format_args!(
            "run {}: {result}; reproduced {} of {} times: {plan}",
            self.runs(),
            candidate.reproductions,
            candidate.runs
        ));
        self.save()
    }

    fn plan_of(&self, candidate: &Candidate) -> Plan {
        self.original.with_only(candidate.faults.clone())
    }

    /// Replaces the file in one step, because a second Ctrl-C ends the process at any time.
    fn save(&self) -> Result<(), Failure> {
        let Some(best) = self.best() else {
            return Ok(());
        };
        let plan = Plan {
            description: format!("{}: {}.", self.describe(best), words(best).join("; ")),
            ..self.plan_of(best)
        };
        let draft = self.path.with_extension("tmp");
        fs::write(&draft, plan.to_json())
            .and_then(|()| fs::rename(&draft, &self.path))
            .map_err(|error| unwritable(&self.path, &error))
    }

    fn describe(&self, best: &Candidate) -> String {
        format!(
            "Reproduced `{}` in {} of {}",
            self.kind,
            best.reproductions,
            counted(best.runs, "run")
        )
    }

    fn publish(&self, seed: u64, original: &Path, started: Instant) -> Result<(), Failure> {
        let best = self.best();
        let (runs, elapsed) = (self.runs(), started.elapsed());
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
                self.kind,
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
            "kind": self.kind,
            "plan": best.map(|_| path.display().to_string()),
            "faults": best.map(words).unwrap_or_default(),
            "reproductions": best.map_or(0, |best| best.reproductions),
            "runs": best.map_or(0, |best| best.runs),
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

fn words(candidate: &Candidate) -> Vec<String> {
    candidate.faults.iter().map(ToString::to_string).collect()
}

fn write_trial(plan: &Plan) -> io::Result<TempDir> {
    let folder = working_folder::private("trialog-shrink-", &std::env::temp_dir())?;
    fs::write(folder.path().join(replay::PLAN), plan.to_json())?;
    Ok(folder)
}
