//! `trialog sim run`: runs seeds in parallel, prints their results, and saves the failing plans.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use trialog_sim::{Report, Verdict};

use super::pool::{self, Timed};
use super::record::{Batch, Record, Shard};
use super::source::{Loaded, Source, unwritable};
use super::summary::Summary;
use super::{Seeds, again, print, report};
use crate::exit::{self, Failure};

/// The arguments of `trialog sim run`.
#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("many").args(["seeds", "time_limit"]).multiple(true))]
pub struct Args {
    /// The seed to run. Default: that of the plan, or a random one.
    #[arg(long, conflicts_with_all = ["many", "shard"])]
    seed: Option<u64>,
    /// Run the seeds from A to B, inclusive.
    #[arg(long, value_name = "A..B")]
    seeds: Option<Seeds>,
    /// Start seeds until this much real time has passed, such as 10m. Without --seeds, they follow a random one.
    #[arg(long = "for", value_name = "TIME", value_parser = humantime::parse_duration)]
    time_limit: Option<Duration>,
    /// Run only every Nth seed: those that equal I modulo N. `sim merge` combines the results.
    #[arg(long, value_name = "I/N", requires = "many")]
    shard: Option<Shard>,
    /// Write the results to this directory, with a plan and a report for each failing seed.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Number of threads; results do not depend on it. Default: one per core.
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// Also list the rare branches, APIs and error codes that the seeds reached or missed.
    #[arg(long)]
    coverage: bool,
    /// One JSON object per seed on stdout.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    source: Source,
}

/// How many failing seeds are rerun to print a failure trace.
const TRACES_MAX: u64 = 3;

/// Runs the seeds. The exit code is 1 if an invariant was violated, else 2 if a run was inconclusive.
pub fn run(args: &Args) -> Result<(), Failure> {
    let planner = args.source.planner()?;
    let random = u64::from(rand::random::<u32>());
    let [first, last] = match (args.seeds, args.time_limit) {
        (Some(seeds), _) => [seeds.first, seeds.last],
        (None, Some(_)) => [random, u64::MAX],
        (None, None) => [args.seed.or(planner.seed).unwrap_or(random); 2],
    };
    let example = planner.draw(first)?;
    planner.warn_of_ineffective_settings(&example.plan);
    let shard @ Shard { count, .. } = args.shard.unwrap_or(Shard { index: 0, count: 1 });
    let mut output = Output {
        args,
        batch: Batch {
            options: args.source.flags().trim().to_owned(),
            seeds: args.time_limit.is_none().then_some([first, last]),
            shards: count,
        },
        results: args
            .out
            .as_deref()
            .map(|out| create_results(out, args.shard))
            .transpose()?,
        progress: match args.time_limit {
            Some(_) => pool::progress(0, "{elapsed}: {pos} seeds, {per_sec}; {msg}"),
            None => pool::progress(
                ((last - first) / count).saturating_add(1),
                "{bar:30} {pos}/{len} seeds, {per_sec}, {eta} left; {msg}",
            ),
        },
        summary: Summary::default(),
    };
    pool::silence_panics();
    let start = Instant::now();
    let seeds = shard.seeds([first, last], args.time_limit);
    let run = |seed| {
        let loaded = planner.draw(seed)?;
        let timed = pool::timed(seed, || trialog_sim::run_plan(&loaded.plan));
        match args
            .out
            .as_deref()
            .filter(|_| timed.report.violation.is_some())
        {
            Some(out) => Ok((
                save_failure(loaded, &timed.report, &out.join(seed.to_string()))?,
                timed,
            )),
            None => Ok((loaded, timed)),
        }
    };
    let mut outcome = Ok(());
    pool::ordered(seeds, pool::jobs(args.jobs), run, |result| {
        outcome = result.and_then(|(loaded, timed)| output.add(loaded, &timed));
        outcome.is_ok()
    });
    output.progress.finish_and_clear();
    outcome?;
    let summary = output.summary;
    if summary.violated > TRACES_MAX {
        exit::say(format_args!(
            "printed failure traces for the first {TRACES_MAX} of {} failing seeds; use `sim replay` for the others",
            summary.violated
        ));
    }
    if !args.json {
        print(format_args!(
            "{}\n\n{}",
            summary.text(args.coverage),
            summary.speed(start.elapsed().as_secs_f64())
        ))?;
    }
    if summary.violated < summary.seeds {
        example.warn_of_skipped_faults(|kind| summary.most_injected(kind));
    }
    summary.verdict()
}

fn save_failure(loaded: Loaded, report: &Report, directory: &Path) -> Result<Loaded, Failure> {
    let saved = Loaded::save(loaded.plan, report, &directory.join("plan.json"))?;
    report::write(&saved, &directory.join("report.html"))?;
    Ok(saved)
}

/// Each shard has its own file, so that shards can share a directory.
fn create_results(out: &Path, shard: Option<Shard>) -> Result<(PathBuf, File), Failure> {
    let suffix = shard.map_or_else(String::new, |Shard { index, count }| {
        format!("-{index}-of-{count}")
    });
    let path = out.join(format!("results{suffix}.jsonl"));
    let file = std::fs::create_dir_all(out)
        .and_then(|()| File::create(&path))
        .map_err(|error| unwritable(&path, &error))?;
    Ok((path, file))
}

/// Receives the results in the order of their seeds.
struct Output<'a> {
    args: &'a Args,
    batch: Batch,
    results: Option<(PathBuf, File)>,
    progress: ProgressBar,
    summary: Summary,
}

impl Output<'_> {
    fn add(&mut self, loaded: Loaded, timed: &Timed) -> Result<(), Failure> {
        let trace = if self.summary.violated < TRACES_MAX {
            report::explain(&loaded, &timed.report)
        } else {
            Vec::new()
        };
        let record = Record::new(timed, loaded.replay, trace, self.batch.clone());
        if let Some((path, file)) = &mut self.results {
            file.write_all((record.json() + "\n").as_bytes())
                .map_err(|error| unwritable(path, &error))?;
        }
        if self.args.json {
            self.progress.suspend(|| exit::print(record.json()))?;
        } else if timed.report.verdict != Verdict::Passed
            || self.batch.seeds == Some([record.seed; 2])
        {
            self.progress
                .suspend(|| print(describe(&record, &timed.report)))?;
        }
        self.summary.add(&record);
        self.progress.inc(1);
        self.progress.set_message(format!(
            "{} violated, {} inconclusive",
            self.summary.violated, self.summary.inconclusive
        ));
        Ok(())
    }
}

fn describe(record: &Record, report: &Report) -> String {
    let Record {
        seed,
        hash,
        operations,
        ..
    } = record;
    let Some(violation) = &record.violation else {
        return format!(
            "seed {seed}: {}, hash {hash}, {operations} operations, {} fault types",
            report.in_words(),
            record.faults.len()
        );
    };
    let trace = if record.trace.is_empty() {
        again(&violation.replay)
    } else {
        record.trace.join("\n")
    };
    format!(
        "seed {seed}: VIOLATED {} at {} ms: {}\n{trace}",
        violation.invariant, violation.at_ms, violation.message
    )
}
