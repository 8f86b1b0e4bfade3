//! `trialog sim shrink`: provides threads, progress and a time limit to the search, and saves its result.

use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use trialog_runs::source::{Loaded, Source, plan_path};
use trialog_seeds::{ViolationRecord, again, pool, print};
use trialog_sim::shrink::{Attempt, Failing, Runner, shrink};
use trialog_terminal::exit::{self, Failure};

/// The arguments of `trialog sim shrink`.
#[derive(clap::Args)]
pub struct Args {
    /// A failing seed, with the options of its run, or a plan file.
    #[arg(value_name = "SEED|PLAN")]
    what: String,
    /// Where to write the smaller plan. Default: NAME.shrunk.json beside the plan, or SEED.shrunk.json.
    #[arg(short, long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Stop after this much real time. The file always holds the smallest plan so far.
    #[arg(long = "for", value_name = "TIME", default_value = "60s", value_parser = humantime::parse_duration)]
    time_limit: Duration,
    /// Number of threads. Default: one per core.
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// Print the result as one JSON object.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    source: Source,
}

/// The exit code is 0 if a failing plan was written, and 2 if the run does not fail.
pub fn run(args: &Args) -> Result<(), Failure> {
    let start = Instant::now();
    let loaded = args.source.open(&args.what)?;
    pool::silence_panics();
    let report = pool::timed(loaded.plan.seed, || trialog_sim::run_plan(&loaded.plan)).report;
    loaded.compare(&report);
    if report.violation.is_none() {
        let hint = if report.suspicion.is_some() {
            "; add `--strict` to shrink its suspicion"
        } else if report.risk.lost.is_empty() {
            ""
        } else {
            "; add `--expect no-loss` to shrink its permitted loss"
        };
        return Err(Failure {
            code: 2,
            message: format!("nothing to shrink: the run does not fail{hint}"),
        });
    }
    let input = if args.what.parse::<u64>().is_ok() {
        PathBuf::from(&args.what)
    } else {
        plan_path(&args.what)
    };
    let path = args
        .out
        .clone()
        .unwrap_or_else(|| input.with_extension("shrunk.json"));
    let failing = Failing {
        plan: Loaded::save(loaded.plan, &report, &path)?.plan,
        report,
    };
    let before = Size::of(&failing);
    let progress =
        pool::progress(0, "{elapsed}: {pos} candidates; {msg}").with_message(before.to_string());
    let mut runner = Threads {
        args,
        start,
        path,
        progress,
        last_line: start,
    };
    let best = shrink(failing, &mut runner);
    let (after, candidates, timed_out) = (
        Size::of(&best),
        runner.progress.position(),
        runner.is_expired(),
    );
    runner.progress.finish_and_clear();
    let Loaded { plan, replay, .. } = Loaded::save(best.plan, &best.report, &runner.path)?;
    let violation = ViolationRecord::new(
        best.report.violation.as_ref().expect("a failed run"),
        replay,
    );
    let (file, elapsed) = (runner.path.display().to_string(), start.elapsed());
    if args.json {
        let wall_ms = elapsed.as_millis() as u64;
        return exit::print(
            serde_json::json!({"plan": file, "before": before, "after": after, "candidates": candidates, "wall_ms": wall_ms, "timed_out": timed_out, "violation": violation}),
        );
    }
    exit::print(format_args!("before: {before}\nafter:  {after}"))?;
    plan.faults.iter().try_for_each(exit::print)?;
    let limit = if timed_out {
        "; the time limit ended the search, so shrinking that file may remove more"
    } else {
        ""
    };
    print(format_args!(
        "VIOLATED {} at {} ms: {}\nwrote {file} after {candidates} candidates in {:.1} s{limit}\n{}",
        violation.invariant,
        violation.at_ms,
        violation.message,
        elapsed.as_secs_f64(),
        again(&violation.replay)
    ))
}

#[derive(serde::Serialize)]
struct Size {
    faults: usize,
    clients: usize,
    topics: usize,
    simulated_ms: u64,
}

impl Size {
    fn of(Failing { plan, report }: &Failing) -> Size {
        Size {
            faults: plan.faults.len(),
            clients: plan.clients.ids().len(),
            topics: plan.topics.len(),
            simulated_ms: report.simulated_ms,
        }
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (count, noun) in [
            (self.faults, "fault"),
            (self.clients, "client"),
            (self.topics, "topic"),
        ] {
            write!(f, "{count} {noun}{}, ", if count == 1 { "" } else { "s" })?;
        }
        write!(f, "fails after {:.1} s", self.simulated_ms as f64 / 1000.0)
    }
}

struct Threads<'a> {
    args: &'a Args,
    start: Instant,
    path: PathBuf,
    progress: ProgressBar,
    /// When progress was last printed to a log.
    last_line: Instant,
}

impl Runner for Threads<'_> {
    fn first(&mut self, count: usize, attempt: Attempt<'_>) -> Option<(usize, Failing)> {
        let mut found = None;
        let run = |index| Some((index, pool::or_exit("while shrinking", || attempt(index))?));
        pool::ordered(
            (0..count).take_while(|_| !self.is_expired()),
            pool::jobs(self.args.jobs),
            run,
            |result| {
                self.progress.inc(1);
                found = result;
                found.is_none()
            },
        );
        found
    }

    fn is_expired(&self) -> bool {
        self.start.elapsed() >= self.args.time_limit
    }

    fn improved(&mut self, best: &Failing) {
        // This is for an interrupted search. The final save reports any error.
        let _ = Loaded::save(best.plan.clone(), &best.report, &self.path);
        self.progress.set_message(Size::of(best).to_string());
        if self.progress.is_hidden() && self.last_line.elapsed() >= Duration::from_secs(2) {
            self.last_line = Instant::now();
            exit::say(format_args!(
                "after {} s: {}",
                self.start.elapsed().as_secs(),
                Size::of(best)
            ));
        }
    }
}
