//! `trialog sim storage` and its siblings: run, explain and shrink the seeds of a small world.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::time::{Duration, Instant};

use trialog_base::mutant::MutantId as Mutant;
use trialog_sim_base::Violation;
use trialog_sim_harness::{ActionSet, Detail, Plan, Report, SmallWorld};
use trialog_terminal::exit::{self, Failure};

use super::cause::Cause;
use super::{Seeds, Shard, Strict, Suspicions, ViolationRecord, again, pool, print};

/// The mutants that an executable contains.
pub trait MutantCatalog: 'static {
    /// Parses the value of `--mutant`.
    fn named(name: &str) -> Result<Mutant, String>;
}

/// The arguments of a small world's command.
#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("many").args(["seeds", "time_limit"]).multiple(true))]
pub struct Args<C: MutantCatalog> {
    /// The seed to run. Default: a random one.
    #[arg(long, conflicts_with_all = ["many", "shard"])]
    seed: Option<u64>,
    /// Run the seeds from A to B, inclusive.
    #[arg(long, value_name = "A..B")]
    seeds: Option<Seeds>,
    /// Start seeds until this much real time has passed, such as 10m. Without --seeds, they follow a random one.
    #[arg(long = "for", value_name = "TIME", value_parser = humantime::parse_duration)]
    time_limit: Option<Duration>,
    /// Run only every Nth seed: those that equal I modulo N.
    #[arg(long, value_name = "I/N", requires = "many")]
    shard: Option<Shard>,
    /// Enable a known bug. `sim mutants --list` lists them.
    #[arg(long, value_name = "NAME", value_parser = C::named)]
    mutant: Option<Mutant>,
    #[command(flatten)]
    strict: Strict,
    /// Take only these actions of the seed, such as 1..4,9. Higher numbers extend the run.
    #[arg(long, value_name = "NUMBERS")]
    actions: Option<ActionSet>,
    /// Remove actions from each failing seed, for at most this much real time.
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = humantime::parse_duration)]
    shrink_for: Duration,
    /// Print the complete trace with every message and change to a disk, also for a seed that passes.
    #[arg(long)]
    trace: bool,
    /// Number of threads; results do not depend on it. Default: one per core.
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// One JSON object per seed on stdout.
    #[arg(long)]
    json: bool,
    #[arg(skip)]
    catalog: PhantomData<fn() -> C>,
}

/// Runs the seeds. The exit code is 1 if an invariant was violated, and 2 if no seed ran.
pub fn run(world: &SmallWorld, args: &Args<impl MutantCatalog>) -> Result<(), Failure> {
    let random = u64::from(rand::random::<u32>());
    let [first, last] = match (args.seeds, args.time_limit) {
        (Some(seeds), _) => [seeds.first, seeds.last],
        (None, Some(_)) => [random, u64::MAX],
        (None, None) => [args.seed.unwrap_or(random); 2],
    };
    let shard = args.shard.unwrap_or(Shard { index: 0, count: 1 });
    pool::silence_panics();
    let progress = match args.time_limit {
        Some(_) => pool::progress(0, "{elapsed}: {pos} seeds"),
        None => pool::progress(
            ((last - first) / shard.count).saturating_add(1),
            "{bar:30} {pos}/{len} seeds, {eta} left",
        ),
    };
    let run = |seed| {
        let plan = Plan {
            seed,
            mutant: args.mutant,
            actions: args.actions.clone(),
            strictness: args.strict.strictness(),
        };
        let (report, wall_ms) = timed(world, &plan);
        let start = Instant::now();
        let is_expired = || start.elapsed() >= args.shrink_for;
        (
            pool::or_exit("while shrinking", || {
                shrink(world, (plan, report), &is_expired)
            }),
            wall_ms,
        )
    };
    let (mut violated, mut counts, mut last_run) = (0, BTreeMap::new(), None);
    let (mut suspicions, mut outcome) = (Suspicions::default(), Ok(()));
    let seeds = shard.seeds([first, last], args.time_limit);
    pool::ordered(
        seeds,
        pool::jobs(args.jobs),
        run,
        |((plan, report), wall_ms)| {
            violated += u64::from(report.violation.is_some());
            last_run = Some(plan.seed);
            if let Some(suspicion) = suspicion_of(world, &plan, &report) {
                suspicions.add(&suspicion);
            }
            for (name, count) in &report.counts {
                *counts.entry(*name).or_insert(0) += count;
            }
            outcome = progress.suspend(|| print_seed(world, args, &plan, &report, wall_ms));
            progress.inc(1);
            outcome.is_ok()
        },
    );
    progress.finish_and_clear();
    outcome?;
    let last = last_run.ok_or_else(|| Failure {
        code: 2,
        message: "the shard has none of these seeds".to_owned(),
    })?;
    if !args.json {
        suspicions.paragraphs().try_for_each(print)?;
        let counts = counts
            .iter()
            .map(|(name, count)| format!(", {count} {}", name.replace('_', " ")));
        print(format_args!(
            "seeds {first}..{last}: {violated} violated{}{}",
            String::from_iter(counts),
            suspicions.remark()
        ))?;
    }
    match violated {
        0 => Ok(()),
        _ => Err(Failure::failed("")),
    }
}

/// Runs one plan. Also returns its wall time in milliseconds.
pub fn timed(world: &SmallWorld, plan: &Plan) -> (Report, f64) {
    let start = Instant::now();
    let location = format!("with {} seed {}", world.name, plan.seed);
    let report = pool::or_exit(&location, || (world.run)(plan));
    (report, start.elapsed().as_secs_f64() * 1000.0)
}

/// The smallest plan found that fails for the same cause. A plan that passes stays as it is.
pub fn shrink(
    world: &SmallWorld,
    run: (Plan, Report),
    is_expired: &dyn Fn() -> bool,
) -> (Plan, Report) {
    let Some(cause) = run.1.violation.as_ref().map(Cause::of) else {
        return run;
    };
    let is_same = |violation: &Violation| Cause::of(violation) == cause;
    trialog_sim_harness::shrink(world, run, &is_same, is_expired)
}

/// How to run one plan again.
pub fn replay_line(world: &SmallWorld, plan: &Plan) -> String {
    let mut line = format!("trialog sim {} --seed {}", world.name, plan.seed);
    line.extend(
        plan.mutant
            .map(|mutant| format!(" --mutant {}", mutant.name())),
    );
    line.extend(
        plan.actions
            .iter()
            .map(|actions| format!(" --actions {actions}")),
    );
    line + " --trace"
}

/// The suspicion of a lenient run.
pub fn suspicion_of(world: &SmallWorld, plan: &Plan, report: &Report) -> Option<ViolationRecord> {
    let suspicion = report.suspicion.as_ref()?;
    Some(ViolationRecord::new(suspicion, replay_line(world, plan)))
}

fn print_seed(
    world: &SmallWorld,
    args: &Args<impl MutantCatalog>,
    plan: &Plan,
    report: &Report,
    wall_ms: f64,
) -> Result<(), Failure> {
    let seed = plan.seed;
    let violation = (report.violation.as_ref())
        .map(|violation| ViolationRecord::new(violation, replay_line(world, plan)));
    let mut trace = Vec::new();
    if args.trace {
        trace = (world.explain)(plan, report, Detail::Io);
    } else if violation.is_some() {
        trace = (world.explain)(plan, report, Detail::Decisions);
    }
    if args.json {
        let marks = report
            .marks
            .iter()
            .map(|(mark, count)| (format!("{mark:?}"), count));
        let mut object = serde_json::json!({
            "seed": seed,
            "verdict": report.verdict().name(),
            "hash": format!("{:016x}", report.hash),
            "operations": report.operations,
            "wall_ms": wall_ms as u64,
            "marks": BTreeMap::from_iter(marks),
            "violation": violation,
            "suspicion": suspicion_of(world, plan, report),
            "trace": trace,
        });
        for (name, count) in &report.counts {
            object[*name] = (*count).into();
        }
        return exit::print(object);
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
