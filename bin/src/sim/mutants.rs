//! `trialog sim mutants`: each known bug put back, and how many seeds it takes to find it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use comfy_table::{Table, presets};
use trialog_core::mutant::{self, Mutant};
use trialog_sim::mutants::{self, SearchWorld};
use trialog_sim::{Options, Report, Verdict, Violation};
use trialog_sim_harness::{Plan, SmallWorld};

use super::pool::{self, Timed};
use super::record::ViolationRecord;
use super::{Span, small_world};
use crate::exit::{self, Failure};

/// The arguments of `trialog sim mutants`.
#[derive(clap::Args)]
pub struct Args {
    /// List all mutants instead of searching, with the reason for each one outside the default set.
    #[arg(long, conflicts_with_all = ["only", "world", "seeds", "starts", "jobs", "duration"])]
    list: bool,
    /// Search for these mutants, separated by commas, instead of the default set.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = super::source::mutant)]
    only: Vec<Mutant>,
    /// Search in this small world, such as quorum, instead of each mutant's usual one.
    #[arg(long, value_name = "NAME", requires = "only", conflicts_with = "duration", value_parser = small_world::named)]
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

/// Prints one line for each mutant.
fn list(args: &Args) -> Result<(), Failure> {
    for mutant in mutant::ALL {
        let name = mutant.name();
        let why_missed = mutants::why_missed(mutant);
        if args.json {
            exit::print(serde_json::json!({
                "mutant": name,
                "default": why_missed.is_none(),
                "why_missed": why_missed,
            }))?;
        } else if let Some(why) = why_missed {
            exit::print(format_args!("{name} (needs --only: {why})"))?;
        } else {
            exit::print(name)?;
        }
    }
    Ok(())
}

/// Where the search for a mutant begins, so that the median says more than one lucky seed.
const STARTS: [u64; 5] = [1, 1_000_001, 2_000_001, 3_000_001, 4_000_001];

fn starts(text: &str) -> Result<usize, String> {
    let many = text.parse().ok();
    let many = many.filter(|many| (1..=STARTS.len()).contains(many));
    many.ok_or_else(|| format!("must be between 1 and {}", STARTS.len()))
}

/// The result of the search from one starting point.
#[derive(Default)]
struct Search {
    seeds: u64,
    /// The seeds in which it mattered that the rule was broken, and how often it did in all of them.
    mattered: (u64, u64),
    wall_ms: f64,
    /// The violation, and the command that replays it.
    found: Option<(Violation, String)>,
    /// The commands that replay a small world's seeds which fail without the mutant too.
    alarms: Vec<String>,
}

impl Search {
    fn count(&mut self, mattered: u64, wall_ms: f64) {
        self.seeds += 1;
        self.mattered.0 += u64::from(mattered > 0);
        self.mattered.1 += mattered;
        self.wall_ms += wall_ms;
    }
}

/// Searches for the mutants. Fails if one survives, or if the unmodified node fails on one of the same seeds.
pub fn run(args: &Args) -> Result<(), Failure> {
    if args.list {
        return list(args);
    }
    pool::silence_panics();
    let jobs = pool::jobs(args.jobs);
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(vec![
        "mutant",
        "median",
        "seeds from each start",
        "thread s",
        "invariant",
        "replay",
    ]);
    let mut alive = Vec::new();
    let healthy = Healthy::default();
    // The seeds that were searched, each with the number of nodes in its world.
    let mut seen = BTreeSet::new();
    let mut small_alarms = BTreeSet::new();
    for mutant in mutant::ALL {
        let is_selected = match args.only.as_slice() {
            [] => mutants::why_missed(mutant).is_none(),
            only => only.contains(&mutant),
        };
        if !is_selected {
            continue;
        }
        let world = args.world.map_or(mutants::world(mutant), |world| {
            SearchWorld::Small(world.name)
        });
        let searches: Vec<Search> = STARTS[..args.starts]
            .iter()
            .map(|start| match world {
                SearchWorld::Nodes(nodes) => search(*start, args, jobs, (mutant, nodes), &healthy),
                SearchWorld::Small(name) => search_small(*start, args, jobs, mutant, name),
            })
            .collect();
        for (start, search) in STARTS.iter().zip(&searches) {
            if let SearchWorld::Nodes(nodes) = world {
                seen.extend((*start..*start + search.seeds).map(|seed| (nodes, seed)));
            }
            small_alarms.extend(search.alarms.iter().cloned());
        }
        if searches.iter().any(|search| search.found.is_none()) {
            alive.push(mutant.name());
        }
        let line = Line::of(mutant, &searches);
        match args.json {
            true => exit::print(line.json())?,
            false => {
                eprintln!("{}: {}", mutant.name(), line.in_words());
                table.add_row(line.row());
            }
        }
    }
    if !args.json {
        exit::print(table)?;
    }
    let alarms = seen.iter().filter_map(|&(nodes, seed)| {
        let options = Options {
            duration_ms: args.duration.ms,
            nodes,
            ..Options::default()
        };
        let is_alarm = healthy.run(seed, &options).verdict == Verdict::Violated;
        is_alarm.then(|| replay_line(seed, &options))
    });
    let mut alarms: Vec<String> = alarms.collect();
    if !args.json && !seen.is_empty() {
        exit::print(format_args!(
            "without a mutant, the same {} seeds: {} violated",
            seen.len(),
            alarms.len()
        ))?;
    }
    alarms.extend(small_alarms);
    match (alive.as_slice(), alarms.as_slice()) {
        ([], []) => Ok(()),
        (alive, []) => Err(Failure::failed(format!(
            "not found within {} seeds: {}",
            args.seeds,
            alive.join(", ")
        ))),
        (_, alarms) => Err(Failure::failed(format!(
            "an invariant was violated without a mutant: {}",
            alarms.join("; ")
        ))),
    }
}

/// How to run one seed again.
fn replay_line(seed: u64, options: &Options) -> String {
    let nodes = match options.nodes {
        1 => String::new(),
        many => format!(" --nodes {many}"),
    };
    let mutant = options.mutant.map_or(String::new(), |mutant| {
        format!(" --mutant {}", mutant.name())
    });
    format!(
        "trialog sim replay {seed} --duration {}ms{nodes}{mutant}",
        options.duration_ms
    )
}

/// The runs of healthy nodes, by number of nodes and seed. All searches share them.
#[derive(Default)]
struct Healthy(Mutex<BTreeMap<(usize, u64), Report>>);

impl Healthy {
    fn run(&self, seed: u64, options: &Options) -> Report {
        let reports = || self.0.lock().expect("nothing panics while it is held");
        let key = (options.nodes, seed);
        if let Some(report) = reports().get(&key) {
            return report.clone();
        }
        let probe = Options {
            mutant: None,
            probes: true,
            ..*options
        };
        let report = pool::timed(seed, || trialog_sim::run(seed, &probe)).report;
        reports().insert(key, report.clone());
        report
    }
}

fn search(
    start: u64,
    args: &Args,
    jobs: usize,
    (mutant, nodes): (Mutant, usize),
    healthy: &Healthy,
) -> Search {
    let options = Options {
        duration_ms: args.duration.ms,
        mutant: Some(mutant),
        nodes,
        ..Options::default()
    };
    let mut search = Search::default();
    // A seed says nothing of the mutant if healthy nodes never reach its line, or fail there too.
    let run = |seed| {
        let report = healthy.run(seed, &options);
        match report.reached.contains(&mutant) && report.verdict != Verdict::Violated {
            true => pool::timed(seed, || trialog_sim::run(seed, &options)),
            false => Timed {
                report,
                wall_ms: 0.0,
            },
        }
    };
    let last = start.saturating_add(args.seeds - 1);
    pool::ordered(start..=last, jobs, run, |Timed { report, wall_ms }| {
        search.count(report.mattered, wall_ms);
        let is_violated = |report: &Report| report.verdict == Verdict::Violated;
        if is_violated(&report) && !is_violated(&healthy.run(report.seed, &options)) {
            search.found = report
                .violation
                .zip(Some(replay_line(report.seed, &options)));
        }
        search.found.is_none()
    });
    search
}

/// A storage seed is much cheaper with a mutant than without, so only the failing ones run without it too.
fn search_small(start: u64, args: &Args, jobs: usize, mutant: Mutant, world: &str) -> Search {
    let world = small_world::named(world).expect("the bank names a small world");
    let mut search = Search::default();
    let plans =
        (start..=start.saturating_add(args.seeds - 1)).map(|seed| Plan::new(seed, Some(mutant)));
    let run = |plan| (small_world::timed(world, &plan), plan);
    pool::ordered(plans, jobs, run, |((report, wall_ms), plan)| {
        search.count(report.mattered, wall_ms);
        if let Some(violation) = report.violation {
            let healthy = Plan::new(plan.seed, None);
            match small_world::timed(world, &healthy).0.violation {
                Some(_) => search
                    .alarms
                    .push(small_world::replay_line(world, &healthy)),
                None => search.found = Some((violation, small_world::replay_line(world, &plan))),
            }
        }
        search.found.is_none()
    });
    search
}

/// The report for one mutant.
struct Line {
    mutant: Mutant,
    seeds: Vec<Option<u64>>,
    median: Option<u64>,
    mattered: (u64, u64),
    cpu_s: f64,
    invariants: BTreeSet<&'static str>,
    expected: bool,
    replay: Option<String>,
    violation: Option<ViolationRecord>,
}

impl Line {
    fn of(mutant: Mutant, searches: &[Search]) -> Line {
        let seeds: Vec<Option<u64>> = searches
            .iter()
            .map(|search| search.found.as_ref().map(|_| search.seeds))
            .collect();
        let mut sorted: Vec<u64> = seeds
            .iter()
            .map(|seeds| seeds.unwrap_or(u64::MAX))
            .collect();
        sorted.sort_unstable();
        let median = sorted.get(sorted.len() / 2).copied();
        let found: Vec<&(Violation, String)> = searches
            .iter()
            .filter_map(|search| search.found.as_ref())
            .collect();
        let broken: Vec<trialog_sim::Invariant> = found
            .iter()
            .map(|(violation, _)| violation.invariant)
            .collect();

        Line {
            mutant,
            seeds,
            median: median.filter(|median| *median != u64::MAX),
            mattered: searches.iter().fold((0, 0), |sum, search| {
                (sum.0 + search.mattered.0, sum.1 + search.mattered.1)
            }),
            cpu_s: searches.iter().map(|search| search.wall_ms).sum::<f64>() / 1000.0,
            invariants: broken.iter().map(|invariant| invariant.name()).collect(),
            expected: broken
                .iter()
                .all(|invariant| mutants::expected(mutant).contains(invariant)),
            replay: found.first().map(|(_, replay)| replay.clone()),
            violation: found
                .first()
                .map(|(violation, replay)| ViolationRecord::new(violation, replay.clone())),
        }
    }

    fn invariant(&self) -> String {
        let names: Vec<&str> = self.invariants.iter().copied().collect();
        let other = match self.expected {
            true => "",
            false => " (including unexpected invariants)",
        };
        format!("{}{other}", names.join(", "))
    }

    fn counts(&self) -> String {
        let counts: Vec<String> = self
            .seeds
            .iter()
            .map(|seeds| seeds.map_or("never".to_owned(), |seeds| seeds.to_string()))
            .collect();
        counts.join(" ")
    }

    fn in_words(&self) -> String {
        match self.median {
            Some(median) => format!(
                "found after a median of {median} seeds, by {}",
                self.invariant()
            ),
            None => format!("not found: {}", self.difference()),
        }
    }

    /// Says whether a surviving mutant was never reached, or was reached without a violation.
    fn difference(&self) -> String {
        match self.mattered {
            (0, _) => "its code was never reached".to_owned(),
            (seeds, times) => {
                format!("its code was reached {times} times in {seeds} seeds without a violation")
            }
        }
    }

    fn row(&self) -> Vec<String> {
        vec![
            self.mutant.name().to_owned(),
            self.median
                .map_or("never".to_owned(), |median| median.to_string()),
            self.counts(),
            format!("{:.1}", self.cpu_s),
            self.invariant(),
            self.replay.clone().unwrap_or_default(),
        ]
    }

    fn json(&self) -> serde_json::Value {
        serde_json::json!({
            "mutant": self.mutant.name(),
            "killed": self.seeds.iter().all(Option::is_some),
            "seeds": self.seeds,
            "median_seeds": self.median,
            "mattered": self.mattered.1,
            "mattered_seeds": self.mattered.0,
            "cpu_s": (self.cpu_s * 10.0).round() / 10.0,
            "invariants": self.invariants,
            "expected": self.expected,
            "violation": self.violation,
            "replay": self.replay,
        })
    }
}
