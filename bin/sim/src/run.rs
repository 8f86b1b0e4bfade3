//! `trialog sim run`: runs seeds in parallel, prints their results, and saves the failing plans.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use trialog_runs::record::{Batch, Record};
use trialog_runs::source::{Loaded, Source, unwritable};
use trialog_seeds::pool::{self, Timed};
use trialog_seeds::{Seeds, Shard, again, print, warn};
use trialog_sim::{Plan, Report, RunOptions, Verdict, World};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::signals;

use super::report;
use super::summary::{Sections, Summary};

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
    #[command(flatten)]
    sections: Sections,
    /// One JSON object per seed on stdout.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    source: Source,
}

/// How many failing seeds are rerun to print a failure trace.
const TRACES_MAX: u64 = 3;
/// How often the progress is printed if stderr is no terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(30);
/// The exit code after a signal, as shells report Ctrl-C. A job's script must not take it for a verdict.
const INTERRUPTED: u8 = 130;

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
                "{bar:30} {elapsed}: {pos}/{len} seeds, {eta} left; {msg}",
            ),
        },
        last_logged: Instant::now(),
        summary: Summary::default(),
    };
    output.show_progress();
    output
        .progress
        .enable_steady_tick(Duration::from_millis(500));
    let is_stopped = Arc::new(AtomicBool::new(false));
    let stop = Arc::clone(&is_stopped);
    signals::on_stop(move || stop.store(true, Ordering::Relaxed))?;
    pool::silence_panics();
    let start = Instant::now();
    let seeds = shard.seeds([first, last], args.time_limit);
    let run = |seed| {
        let loaded = planner.draw(seed)?;
        let Some(timed) = run_unless_stopped(&loaded.plan, &is_stopped) else {
            return Ok(None);
        };
        let loaded = match args.out.as_deref() {
            Some(out) if timed.report.violation.is_some() => {
                save_failure(loaded, &timed.report, &out.join(seed.to_string()))?
            }
            _ => loaded,
        };
        Ok(Some((loaded, timed)))
    };
    let mut outcome = Ok(());
    let seeds = seeds.take_while(|_| !is_stopped.load(Ordering::Relaxed));
    pool::ordered(seeds, pool::jobs(args.jobs), run, |result| {
        outcome = result.and_then(|run| match run {
            Some((loaded, timed)) => output.add(loaded, &timed),
            None => Ok(()),
        });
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
    if summary.violated < summary.seeds {
        example.warn_of_skipped_faults(|kind| summary.most_injected(kind));
    }
    let is_stopped = is_stopped.load(Ordering::Relaxed);
    if !args.json {
        print_summary(args, &summary, start.elapsed(), is_stopped)?;
    }
    if is_stopped && summary.violated == 0 {
        return Err(Failure {
            code: INTERRUPTED,
            message: String::new(),
        });
    }
    summary.verdict()
}

fn run_unless_stopped(plan: &Plan, is_stopped: &AtomicBool) -> Option<Timed<Report>> {
    let start = Instant::now();
    let report = pool::or_exit(&format!("with seed {}", plan.seed), || {
        let mut world = World::new(plan, RunOptions::default());
        while !is_stopped.load(Ordering::Relaxed) && world.step() {}
        world.is_over().then(|| world.run())
    })?;
    let wall_ms = start.elapsed().as_secs_f64() * 1000.0;
    Some(Timed { report, wall_ms })
}

/// The verdict is the last line, where a reader looks for it.
fn print_summary(
    args: &Args,
    summary: &Summary,
    elapsed: Duration,
    is_stopped: bool,
) -> Result<(), Failure> {
    let mut sections = Vec::new();
    if summary.seeds > 0 {
        sections.push(summary.text(args.sections));
        sections.extend((args.sections.tables).then(|| summary.speed(elapsed.as_secs_f64())));
    }
    let prefix = if is_stopped { "stopped after " } else { "" };
    sections.push(format!("{prefix}{}", summary.counts()));
    print(sections.join("\n\n"))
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
    last_logged: Instant,
    summary: Summary,
}

impl Output<'_> {
    fn add(&mut self, loaded: Loaded, timed: &Timed<Report>) -> Result<(), Failure> {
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
        self.show_progress();
        Ok(())
    }

    fn show_progress(&mut self) {
        self.progress.set_message(format!(
            "{} violated, {} inconclusive",
            self.summary.violated, self.summary.inconclusive
        ));
        let is_logged = self.progress.is_hidden()
            && !self.args.json
            && self.progress.length() != Some(self.summary.seeds);
        if is_logged && self.last_logged.elapsed() >= LOG_INTERVAL {
            self.last_logged = Instant::now();
            warn(format_args!("so far {}", self.summary.counts()));
        }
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
            "seed {seed}: {}, hash {hash}, {operations} operations, {} fault types, commits in {} % of the fault phase",
            report.in_words(),
            record.faults.len(),
            report.commit_percent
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
