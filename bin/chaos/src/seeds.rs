//! `--seeds`, and the repeated replay of a plan: runs this command again for each seed, and sums up
//! their verdicts.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::process::ExitStatus;

use trialog_chaos::plan::Plan;
use trialog_chaos::shrink::Count;
use trialog_net::machine;
use trialog_sim::Verdict;
use trialog_sim::trace::printable;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::counted;

use super::args::Args;
use super::outcome::Outcome;
use super::worker::{self, Event, Worker, Workers};
use super::{junit, settings};

/// A run mostly waits.
const JOBS_PER_CORE: usize = 4;

/// The runs that a command starts as workers.
pub struct Batch {
    seeds: RangeInclusive<u64>,
    /// So many go on at once.
    jobs: usize,
    /// They replay a plan, until one does not pass.
    is_replay: bool,
    /// That of the plan.
    count: Option<Count>,
}

/// The runs of all seeds.
pub struct Results {
    /// In the order of their seeds.
    pub outcomes: Vec<Outcome>,
    pub is_interrupted: bool,
}

impl Batch {
    /// `None` if this process does the only run itself.
    pub fn of(args: &Args, plan: &Plan) -> Option<Batch> {
        let (seeds, jobs) = match args.seeds {
            Some(seeds) => (seeds.range(), jobs(args)),
            None => {
                let count = plan.count.filter(|_| !args.command.is_empty());
                let runs = args.repeat.map(usize::from).or(count.map(Count::replays));
                let further = runs.map_or(0, |runs| runs as u64 - 1);
                if further == 0 && !args.shrink {
                    return None;
                }
                let seed = settings::seed(args, plan);
                // Runs side by side could starve each other, and the count is that of runs that did not.
                (
                    seed..=seed.saturating_add(further),
                    args.jobs.map_or(1, usize::from),
                )
            }
        };
        Some(Batch {
            jobs: seeds.clone().take(jobs).count(),
            is_replay: args.seeds.is_none() && seeds.start() < seeds.end(),
            count: plan.count,
            seeds,
        })
    }

    /// What it means that so many replays have passed.
    fn describe_passes(&self, passes: &[Outcome], args: &Args) -> Option<String> {
        let count = self.count.filter(|_| self.is_replay)?;
        let mut text = format!(". The plan had reproduced its finding in {count}");
        let is_filtered = !args.faults.is_empty() || !args.without.is_empty();
        if is_filtered || !passes.iter().all(Outcome::is_as_planned) {
            text += ", but these replays did not all have the plan's faults as planned, so they prove less";
        } else if !count.is_starved {
            let percent = count.percent_within(passes.len());
            text += &format!(", so that bug would have shown with a probability of {percent} %");
        }
        Some(text)
    }
}

/// The number of runs at once, if there are enough to do.
pub fn jobs(args: &Args) -> usize {
    match args.jobs {
        Some(jobs) => jobs.into(),
        None if may_share_results(args) => 1,
        None => JOBS_PER_CORE * machine::cores(),
    }
}

pub fn run(args: &Args, workers: &Workers, batch: &Batch) -> Result<Results, Failure> {
    let (mut waiting, jobs) = (batch.seeds.clone(), batch.jobs);
    if batch.is_replay {
        let runs = waiting.clone().count();
        exit::say(format_args!(
            "the plan runs up to {runs} times; --repeat sets another number"
        ));
    }
    let is_one_of_several = waiting.start() < waiting.end();
    let options = Vec::from_iter(is_one_of_several.then(|| worker::overlap(jobs)));
    exit::say(format_args!(
        "{} at a time, each in a working folder of its own and without standard input",
        counted(jobs, "seed")
    ));
    if args.jobs.is_none() && args.reset_command.is_none() && may_share_results(args) {
        exit::say(
            "a command that lists ids does not use $TRIALOG_SEED; if each seed has its own database anyway, pass --jobs",
        );
    }
    let mut running = BTreeMap::new();
    let mut outcomes = Vec::new();
    let mut is_interrupted = false;
    let mut rejections = Vec::new();
    let mut is_decided = false;
    loop {
        while running.len() < jobs
            && !is_interrupted
            && !is_decided
            && rejections.is_empty()
            && let Some(seed) = waiting.next()
        {
            running.insert(
                seed,
                workers.start(seed, &options, move |line| relay(seed, &line))?,
            );
        }
        if running.is_empty() {
            break;
        }
        match workers.next_event() {
            Event::Ended(seed, json) => {
                let status = running.remove(&seed).expect("a run ends once").wait()?;
                rejections.extend(worker::rejection(status));
                let outcome = collect(seed, status, &json, args)?;
                is_decided |= batch.is_replay && outcome.verdict() != Verdict::Passed;
                outcomes.push(outcome);
            }
            Event::Interrupt => {
                is_interrupted = true;
                running.values().for_each(Worker::interrupt);
            }
        }
    }
    if let Some(&code) = rejections.first()
        && rejections.len() == outcomes.len()
    {
        return Err(Failure {
            code,
            message: String::new(),
        });
    }
    outcomes.extend(waiting.next().filter(|_| !is_decided).map(|seed| {
        Outcome::absent(
            seed,
            "this seed and the later ones were not started".to_owned(),
        )
    }));
    outcomes.sort_by_key(|outcome| outcome.seed);
    Ok(Results {
        outcomes,
        is_interrupted,
    })
}

/// Seeds that wrote to one database at once would hide each other's losses. One after the other,
/// the second finds the ids of the first, and is rejected.
pub fn may_share_results(args: &Args) -> bool {
    // With an input, the expected ids usually follow from it alone.
    let expected = args
        .expected_command
        .iter()
        .filter(|_| args.input.is_empty());
    let mut commands = expected
        .chain(&args.processed_command)
        .chain(&args.check_command)
        .chain(&args.reset_command);
    commands.any(|text| !text.contains("TRIALOG_SEED"))
}

fn relay(seed: u64, line: &[u8]) {
    // A closed stderr must not block the application.
    let _ = io::stderr().write_all(&[format!("seed {seed} | ").as_bytes(), line].concat());
}

fn collect(seed: u64, status: ExitStatus, json: &str, args: &Args) -> Result<Outcome, Failure> {
    let ended = format!("the run ended with {status}; see its output");
    match serde_json::from_str::<Outcome>(json) {
        Ok(mut outcome) => {
            if args.json {
                exit::print(json.trim_end())?;
            }
            // A worker's paths are absolute, but a user copies this one into a repository.
            if let Ok(folder) = std::env::current_dir()
                && let Some(Ok(plan)) = outcome.plan.as_ref().map(|plan| plan.strip_prefix(folder))
            {
                outcome.plan = Some(plan.to_owned());
            }
            if outcome.verdict() == Verdict::Passed && !status.success() {
                outcome.lacking.push(ended);
            }
            Ok(outcome)
        }
        Err(_) => Ok(Outcome::absent(seed, ended)),
    }
}

/// Prints the verdicts. The error has the exit code of the worst.
pub fn summarize(outcomes: &[Outcome], args: &Args, batch: &Batch) -> Result<(), Failure> {
    let mut worst = Verdict::Passed;
    let mut counts = Vec::new();
    for verdict in [Verdict::Passed, Verdict::Inconclusive, Verdict::Violated] {
        let seeds = outcomes
            .iter()
            .filter(|outcome| outcome.verdict() == verdict);
        let seeds = Vec::from_iter(seeds.map(|outcome| outcome.seed.to_string()));
        if !seeds.is_empty() {
            worst = verdict;
            counts.push(format!(
                "{} {} ({})",
                seeds.len(),
                verdict.name(),
                seeds.join(", ")
            ));
        }
    }
    let runs = counted(
        outcomes.len(),
        if batch.is_replay { "replay" } else { "seed" },
    );
    let mut summary = format!("{runs}: {}", counts.join(", "));
    if worst == Verdict::Passed {
        summary.extend(batch.describe_passes(outcomes, args));
    }
    let has_failed_check = |outcome: &Outcome| {
        outcome
            .targets()
            .iter()
            .any(|target| target.kind == "check-failed")
    };
    if batch.jobs > 1 && outcomes.iter().all(has_failed_check) {
        summary += ". The check has failed in every run. If the runs share a database, each sees the others' results: try --jobs 1 and a --reset-command";
    }
    let saved = args
        .junit
        .as_ref()
        .map_or(Ok(()), |path| junit::write(path, outcomes));
    if args.json {
        exit::say(summary);
    } else {
        let lines = outcomes.iter().enumerate().flat_map(|(index, outcome)| {
            // The passes of one plan differ little.
            let is_last = index + 1 == outcomes.len();
            if batch.is_replay && !is_last && outcome.verdict() == Verdict::Passed {
                return vec![outcome.summary.clone()];
            }
            Vec::from_iter(outcome.lines().into_iter().chain(outcome.replay_line(args)))
        });
        for line in lines.chain([summary]) {
            exit::print(printable(line))?;
        }
    }
    saved.and_then(|()| trialog_seeds::exit_with(worst))
}
