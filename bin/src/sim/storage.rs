//! `trialog sim storage`: runs seeds of the storage world, which crashes the log store after every disk operation.

use std::collections::BTreeMap;
use std::time::Instant;

use trialog_core::mutant::Mutant;
use trialog_sim::storage::{self, Report};

use super::record::ViolationRecord;
use super::{Seeds, again, pool, print};
use crate::exit::{self, Failure};

/// The arguments of `trialog sim storage`.
#[derive(clap::Args)]
pub struct Args {
    /// The seed to run. Default: a random one.
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run the seeds from A to B, inclusive.
    #[arg(long, value_name = "A..B")]
    seeds: Option<Seeds>,
    /// Enable a known bug. `sim mutants --list` lists them.
    #[arg(long, value_name = "NAME", value_parser = super::source::mutant)]
    mutant: Option<Mutant>,
    /// Print the complete trace with every change to the disk, also for a seed that passes.
    #[arg(long)]
    trace: bool,
    /// Number of threads; results do not depend on it. Default: one per core.
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// One JSON object per seed on stdout.
    #[arg(long)]
    json: bool,
}

/// The length of a failure trace without `--trace`.
const LINES_MAX: usize = 50;

/// Runs the seeds. The exit code is 1 if an invariant was violated.
pub fn run(args: &Args) -> Result<(), Failure> {
    let seed = args.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let Seeds { first, last } = args.seeds.unwrap_or(Seeds {
        first: seed,
        last: seed,
    });
    pool::silence_panics();
    let progress = pool::progress(
        (last - first).saturating_add(1),
        "{bar:30} {pos}/{len} seeds, {eta} left",
    );
    let (mut violated, mut crash_points, mut recoveries) = (0, 0, 0);
    let mut outcome = Ok(());
    let run = |seed| timed(seed, args.mutant);
    pool::ordered(
        first..=last,
        pool::jobs(args.jobs),
        run,
        |(report, wall_ms)| {
            violated += u64::from(report.violation.is_some());
            crash_points += report.crash_points;
            recoveries += report.recoveries;
            outcome = progress.suspend(|| print_seed(args, &report, wall_ms));
            progress.inc(1);
            outcome.is_ok()
        },
    );
    progress.finish_and_clear();
    outcome?;
    if !args.json {
        print(format_args!(
            "seeds {first}..{last}: {violated} violated, {crash_points} crash points, {recoveries} recoveries"
        ))?;
    }
    match violated {
        0 => Ok(()),
        _ => Err(Failure::failed("")),
    }
}

/// Runs one seed. Also returns its wall time in milliseconds.
pub fn timed(seed: u64, mutant: Option<Mutant>) -> (Report, f64) {
    let start = Instant::now();
    let report = pool::or_exit(&format!("with storage seed {seed}"), || {
        storage::run(seed, mutant)
    });
    (report, start.elapsed().as_secs_f64() * 1000.0)
}

/// How to run one seed again.
pub fn replay_line(seed: u64, mutant: Option<Mutant>) -> String {
    let mutant = mutant.map_or(String::new(), |mutant| {
        format!(" --mutant {}", mutant.name())
    });
    format!("trialog sim storage --seed {seed}{mutant} --trace")
}

fn print_seed(args: &Args, report: &Report, wall_ms: f64) -> Result<(), Failure> {
    let seed = report.seed;
    let violation = (report.violation.as_ref())
        .map(|violation| ViolationRecord::new(violation, replay_line(seed, args.mutant)));
    let mut trace = Vec::new();
    if args.trace || violation.is_some() {
        trace = storage::explain(report, args.mutant, args.trace);
    }
    if !args.trace && trace.len() > LINES_MAX {
        // The first line has the configuration.
        trace.splice(1..=trace.len() - LINES_MAX, ["...".to_owned()]);
    }
    if args.json {
        let marks = report
            .marks
            .iter()
            .map(|(mark, count)| (format!("{mark:?}"), count));
        return exit::print(serde_json::json!({
            "seed": seed,
            "verdict": report.verdict().name(),
            "hash": format!("{:016x}", report.hash),
            "operations": report.appends,
            "crash_points": report.crash_points,
            "recoveries": report.recoveries,
            "wall_ms": wall_ms as u64,
            "marks": BTreeMap::from_iter(marks),
            "violation": violation,
            "story": trace,
        }));
    }
    if let Some(ViolationRecord {
        invariant,
        at_ms,
        message,
        ..
    }) = &violation
    {
        print(format_args!(
            "seed {seed}: VIOLATED {invariant} at {at_ms} ms: {message}"
        ))?;
    }
    trace
        .iter()
        .try_for_each(|line| print(format_args!("  {line}")))?;
    violation.map_or(Ok(()), |violation| print(again(&violation.replay)))
}
