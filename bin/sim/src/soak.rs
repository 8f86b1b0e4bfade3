//! `trialog sim soak`: runs fresh seeds of all worlds until its time is up, and saves one shrunk
//! failure for each cause.

mod tally;
mod worlds;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use indicatif::ProgressBar;
use rustix::time::{ClockId, clock_gettime};
use trialog_core::mutant::Mutant;
use trialog_runs::source::unwritable;
use trialog_seeds::{Strict, exit_with, pool, print, warn};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::signals;

use tally::Tally;
use worlds::{Outcome, World};

/// The arguments of `trialog sim soak`.
#[derive(clap::Args)]
pub struct Args {
    /// Start seeds until this much real time has passed, such as 8h. Default: until Ctrl-C.
    #[arg(long = "for", value_name = "TIME", value_parser = humantime::parse_duration)]
    time_limit: Option<Duration>,
    /// Run only these worlds, separated by commas.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    worlds: Vec<World>,
    /// Shrink the first failure of each cause for at most this much real time.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = humantime::parse_duration)]
    shrink_for: Duration,
    /// Stop early after this many causes.
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..))]
    max_causes: u16,
    /// The directory for the summary, and for a folder for each cause.
    #[arg(long, value_name = "DIR", default_value = "soak")]
    out: PathBuf,
    /// The first seed of each world. Default: a random one.
    #[arg(long, value_name = "SEED")]
    first_seed: Option<u64>,
    /// Enable a known bug. `sim mutants --list` lists them.
    #[arg(long, value_name = "NAME", value_parser = trialog_runs::source::mutant)]
    mutant: Option<Mutant>,
    #[command(flatten)]
    strict: Strict,
    /// Number of threads. Default: one per core.
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// Print the summary as one JSON object.
    #[arg(long)]
    json: bool,
}

/// How often the summary is saved, and the progress is printed to a log.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(60);
/// A seed that runs for this long is taken for an endless loop.
const SEED_TIMEOUT: Duration = Duration::from_secs(3600);
/// So many first seeds make it unlikely that two soaks overlap, and every JSON reader keeps them exact.
const FIRST_SEEDS: u64 = 1_000_000_000_000;

/// The exit code is 1 after a failure, else 2 unless most of each world's seeds passed.
pub fn run(args: &Args) -> Result<(), Failure> {
    let mut worlds = World::value_variants().to_vec();
    worlds.retain(|world| args.worlds.is_empty() || args.worlds.contains(world));
    let first_seed = args
        .first_seed
        .unwrap_or_else(|| rand::random_range(0..FIRST_SEEDS));
    let soak = Soak {
        args,
        start: Instant::now(),
        summary_path: args.out.join(format!("summary-{first_seed}.json")),
        tally: Mutex::new(Tally::new(&worlds, first_seed)),
        is_stopped: Arc::default(),
        progress: pool::progress(0, "{elapsed_precise} {wide_msg}"),
    };
    std::fs::create_dir_all(&args.out).map_err(|error| unwritable(&args.out, &error))?;
    soak.save_summary()?;
    let is_stopped = Arc::clone(&soak.is_stopped);
    signals::on_stop(move || is_stopped.store(true, Ordering::Relaxed))?;
    pool::silence_panics();
    warn(format_args!(
        "running seeds from {first_seed}; the results go to {}",
        args.out.display()
    ));
    let outcome = soak.run_threads();
    soak.progress.finish_and_clear();
    if outcome.is_ok() {
        soak.tally().finish();
    }
    let saved = soak.save_summary();
    let tally = soak.tally();
    if args.json {
        exit::print(tally.json())?;
    } else {
        print(tally.text())?;
    }
    outcome.and(saved).and(exit_with(tally.verdict()))
}

struct Soak<'a> {
    args: &'a Args,
    start: Instant,
    summary_path: PathBuf,
    tally: Mutex<Tally>,
    /// A signal has arrived, or a result could not be saved.
    is_stopped: Arc<AtomicBool>,
    progress: ProgressBar,
}

impl Soak<'_> {
    fn run_threads(&self) -> Result<(), Failure> {
        let stop = |_: &Failure| self.is_stopped.store(true, Ordering::Relaxed);
        std::thread::scope(|scope| {
            let work =
                move || pool::or_exit("during the soak", || self.run_seeds()).inspect_err(stop);
            let threads =
                Vec::from_iter((0..pool::jobs(self.args.jobs)).map(|_| scope.spawn(work)));
            let mut last_checkpoint = self.start;
            while !threads.iter().all(|thread| thread.is_finished()) {
                std::thread::sleep(Duration::from_millis(200));
                let line = self.tally().progress();
                if last_checkpoint.elapsed() >= CHECKPOINT_INTERVAL {
                    last_checkpoint = Instant::now();
                    self.save_summary().inspect_err(stop)?;
                    self.exit_if_stuck();
                    if self.progress.is_hidden() {
                        warn(format_args!(
                            "after {} min: {line}",
                            self.start.elapsed().as_secs() / 60
                        ));
                    }
                }
                self.progress.set_message(line);
            }
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().expect("a panic exits"))
        })
    }

    /// A thread in an endless loop cannot be stopped, so the process exits.
    fn exit_if_stuck(&self) {
        if let Some((world, seed)) = self.tally().stuck_seed(SEED_TIMEOUT) {
            exit::say(format_args!(
                "{world} seed {seed} has run for an hour; {} has the other results",
                self.summary_path.display()
            ));
            std::process::exit(70);
        }
    }

    fn run_seeds(&self) -> Result<(), Failure> {
        while let Some((world, seed)) = self.next_seed() {
            let start = thread_cpu_time();
            let (outcome, suspicion) = world.run(seed, self.args.mutant, self.args.strict)?;
            let cpu_time = thread_cpu_time().saturating_sub(start);
            if let Some(suspicion) = &suspicion {
                self.tally().suspicions.add(suspicion);
            }
            let new_cause = self.tally().add(world, seed, &outcome, cpu_time);
            let (Some(cause), Outcome::Failed(failed)) = (new_cause, outcome) else {
                continue;
            };
            let (invariant, message) = (&failed.violation.invariant, &failed.violation.message);
            self.progress.suspend(|| {
                warn(format_args!(
                    "{world} seed {seed}: VIOLATED {invariant}: {message}"
                ))
            });
            self.save_summary()?;
            let directory = self.args.out.join(format!("{invariant}-{world}-{seed}"));
            let start = Instant::now();
            let is_expired = || {
                start.elapsed() >= self.args.shrink_for || self.is_stopped.load(Ordering::Relaxed)
            };
            let shrunk = failed.save(&directory, &is_expired)?;
            self.tally().on_saved(&cause, &directory, shrunk);
            self.save_summary()?;
        }
        Ok(())
    }

    /// However short the time is, every world gets one seed.
    fn next_seed(&self) -> Option<(World, u64)> {
        let mut tally = self.tally();
        let is_late = self
            .args
            .time_limit
            .is_some_and(|limit| self.start.elapsed() >= limit);
        let is_over = (is_late && tally.has_started_all())
            || tally.causes() >= usize::from(self.args.max_causes)
            || self.is_stopped.load(Ordering::Relaxed);
        (!is_over).then(|| tally.start_seed())
    }

    /// Replaces the file atomically, so that a killed soak leaves its last summary.
    fn save_summary(&self) -> Result<(), Failure> {
        let (tally, path) = (self.tally(), &self.summary_path);
        let temporary = path.with_extension("tmp");
        std::fs::write(&temporary, format!("{:#}\n", tally.json()))
            .and_then(|()| std::fs::rename(&temporary, path))
            .map_err(|error| unwritable(path, &error))
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().expect("a panic exits")
    }
}

/// The worlds share CPU time, not real time. On a busy machine one seed can wait for minutes, and
/// its world would get no other for hours.
fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}
