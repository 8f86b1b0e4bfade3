//! `trialog sim mutants`: each known bug put back, and how many seeds it takes to find it.

mod line;
mod list;
mod search;
mod trial;

use std::collections::{BTreeMap, BTreeSet};

use comfy_table::{Table, presets};
use trialog_core::mutant::Mutant;
use trialog_runs::Span;
use trialog_seeds::pool;
use trialog_sim::mutants::{self, SearchWorld};
use trialog_sim_harness::SmallWorld;
use trialog_terminal::exit::{self, Failure};

use self::line::Line;
use self::search::{Schedule, Search};
use self::trial::Trials;

/// The arguments of `trialog sim mutants`.
#[derive(clap::Args)]
pub struct Args {
    /// Describe the mutants instead of searching: each bug, its world, the invariants that it should
    /// violate, and why the default search misses it, if it does.
    #[arg(long, conflicts_with_all = ["world", "seeds", "starts", "jobs", "duration"])]
    list: bool,
    /// Search for these mutants, separated by commas, instead of the default set. With --list,
    /// describe only these.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = trialog_runs::source::mutant)]
    only: Vec<Mutant>,
    /// Search in this small world, such as quorum, instead of each mutant's usual one.
    #[arg(long, value_name = "NAME", requires = "only", conflicts_with = "duration", value_parser = crate::small_worlds::named)]
    world: Option<&'static SmallWorld>,
    /// Maximum number of seeds from each starting point.
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Number of starting points, at most 5. More give a more reliable median.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = starts)]
    starts: usize,
    /// Threads. Default: one per core.
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// Simulated time during which faults are injected.
    #[arg(long, default_value = "60s")]
    duration: Span,
    /// One JSON object per mutant on stdout.
    #[arg(long)]
    json: bool,
}

/// Where the search for a mutant begins, so that the median says more than one lucky seed.
const STARTS: [u64; 5] = [1, 1_000_001, 2_000_001, 3_000_001, 4_000_001];

fn starts(text: &str) -> Result<usize, String> {
    let many = text.parse().ok();
    let many = many.filter(|many| (1..=STARTS.len()).contains(many));
    many.ok_or_else(|| format!("must be between 1 and {}", STARTS.len()))
}

/// Searches for the mutants. Fails if one survives, or if the unmodified node fails on one of the same seeds.
pub fn run(args: &Args) -> Result<(), Failure> {
    if args.list {
        return list::print(&args.only, args.json);
    }
    pool::silence_panics();
    let selected = Vec::from_iter(mutants::all().filter(|mutant| match args.only.as_slice() {
        [] => mutants::why_missed(*mutant).is_none(),
        only => only.contains(mutant),
    }));
    let world = |index: usize| {
        args.world.map_or(mutants::world(selected[index]), |world| {
            SearchWorld::Small(world.name)
        })
    };
    let schedule = Schedule {
        mutants: selected.len(),
        starts: &STARTS[..args.starts],
        seeds: args.seeds,
        jobs: pool::jobs(args.jobs),
    };
    let trials = Trials::new(args.duration.ms);
    let mut summary = Summary::default();
    schedule.search(
        |index, seed| trials.run(selected[index], world(index), seed),
        |index, searches| {
            let line = summary.add(selected[index], world(index), searches);
            if args.json {
                return exit::print(line.json());
            }
            eprintln!("{}: {}", selected[index].name(), line.in_words());
            Ok(())
        },
    )?;
    if !args.json {
        summary.print()?;
    }
    summary.verdict(args.seeds)
}

/// The results of all searches.
#[derive(Default)]
struct Summary {
    lines: BTreeMap<Mutant, Line>,
    alive: Vec<&'static str>,
    /// By number of nodes and seed: whether the run without a mutant has failed.
    healthy_runs: BTreeMap<(usize, u64), bool>,
    /// The commands that replay the failures without a mutant, in all worlds.
    alarms: BTreeSet<String>,
}

impl Summary {
    fn add(&mut self, mutant: Mutant, world: SearchWorld, searches: &[Search]) -> &Line {
        for (start, search) in STARTS.into_iter().zip(searches) {
            if let SearchWorld::Nodes(nodes) = world {
                let seeds = start..start + search.seeds;
                self.healthy_runs
                    .extend(seeds.map(|seed| ((nodes, seed), search.alarms.contains_key(&seed))));
            }
            self.alarms.extend(search.alarms.values().cloned());
        }
        if searches.iter().any(|search| search.found.is_none()) {
            self.alive.push(mutant.name());
        }
        self.lines
            .entry(mutant)
            .or_insert(Line::of(mutant, searches))
    }

    fn print(&self) -> Result<(), Failure> {
        let mut table = Table::new();
        table.load_style(presets::NOTHING).set_header(vec![
            "mutant",
            "median",
            "seeds from each start",
            "thread s",
            "invariant",
            "replay",
        ]);
        table.add_rows(self.lines.values().map(Line::row));
        exit::print(table)?;
        if !self.healthy_runs.is_empty() {
            exit::print(format_args!(
                "without a mutant, the same {} seeds: {} violated",
                self.healthy_runs.len(),
                self.healthy_runs
                    .values()
                    .filter(|has_failed| **has_failed)
                    .count()
            ))?;
        }
        Ok(())
    }

    fn verdict(self, seeds: u64) -> Result<(), Failure> {
        if !self.alarms.is_empty() {
            let alarms = Vec::from_iter(self.alarms).join("; ");
            Err(Failure::failed(format!(
                "an invariant was violated without a mutant: {alarms}"
            )))
        } else if !self.alive.is_empty() {
            let alive = self.alive.join(", ");
            Err(Failure::failed(format!(
                "not found within {seeds} seeds: {alive}"
            )))
        } else {
            Ok(())
        }
    }
}
