//! `--seeds`: runs this command again for each seed, several at once, and sums up their verdicts.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::process::ExitStatus;

use trialog_net::machine;
use trialog_sim::Verdict;
use trialog_sim::trace::printable;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::counted;

use super::args::Args;
use super::junit;
use super::outcome::Outcome;
use super::worker::{self, Event, Worker, Workers};

/// A run mostly waits.
const JOBS_PER_CORE: usize = 4;

/// The runs of all seeds.
pub struct Results {
    /// In the order of their seeds.
    pub outcomes: Vec<Outcome>,
    pub is_interrupted: bool,
}

/// The number of runs at once, if there are enough to do.
pub fn jobs(args: &Args) -> usize {
    match args.jobs {
        Some(jobs) => jobs.into(),
        None if may_share_results(args) => 1,
        None => JOBS_PER_CORE * machine::cores(),
    }
}

pub fn run(
    args: &Args,
    workers: &Workers,
    mut waiting: RangeInclusive<u64>,
) -> Result<Results, Failure> {
    let jobs = waiting.clone().take(jobs(args)).count();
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
    loop {
        while running.len() < jobs
            && !is_interrupted
            && rejections.is_empty()
            && let Some(seed) = waiting.next()
        {
            running.insert(
                seed,
                workers.start(seed, &[], move |line| relay(seed, &line))?,
            );
        }
        if running.is_empty() {
            break;
        }
        match workers.next_event() {
            Event::Ended(seed, json) => {
                let status = running.remove(&seed).expect("a run ends once").wait()?;
                rejections.extend(worker::rejection(status));
                outcomes.push(collect(seed, status, &json, args)?);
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
    outcomes.extend(waiting.next().map(|seed| {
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
pub fn summarize(outcomes: &[Outcome], args: &Args) -> Result<(), Failure> {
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
    let summary = format!("{}: {}", counted(outcomes.len(), "seed"), counts.join(", "));
    let saved = args
        .junit
        .as_ref()
        .map_or(Ok(()), |path| junit::write(path, outcomes));
    if args.json {
        exit::say(summary);
    } else {
        let lines = outcomes
            .iter()
            .flat_map(|outcome| outcome.lines().into_iter().chain(outcome.replay_line(args)));
        for line in lines.chain([summary]) {
            exit::print(printable(line))?;
        }
    }
    saved.and_then(|()| trialog_seeds::exit_with(worst))
}
